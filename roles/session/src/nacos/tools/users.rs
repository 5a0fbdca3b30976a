//! Parses the requests about users, roles and permissions, and checks who sends them.

use rollcall_base::config::MaskedString;
use rollcall_base::messages::catalog::{CatalogQuery, ToolError};
use rollcall_base::messages::users::{
    NameFilter, RolePermission, UserChange, UserQuery, UserRequest, UserRight,
};
use rollcall_core::access::check_name;
use rollcall_io::clock::Clock;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::tools::{NacosPage, ToolApi};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::ToolHandler;
use super::queries::{PAGE_SIZE, required};
use super::responses::Wrapper;
use super::routes::UserOperation;
use crate::nacos::http::{RoutedRequest, malformed};

const NO_ADMIN_BY_REQUEST: &str = "unsupported request: a node creates the first user from [access] first_password or first_password_file; \
    set ROLLCALL__ACCESS__FIRST_PASSWORD or ROLLCALL__ACCESS__FIRST_PASSWORD_FILE on the node";
const LOG_IN_FIRST: &str = "on this route, username names the user to change, so log in first and send only the accessToken";
const NO_NACOS_TOKEN: &str = "permission denied: a token that Nacos has issued is not valid for users, roles and permissions; log in again";

impl UserOperation {
    /// The parameters that are credentials. `username` usually names another user here, and a new
    /// user's password must not count as a wrong guess.
    pub(in crate::nacos) fn credentials(self, form: &Form) -> Form {
        let has_login = self != Self::AddUser
            && form.raw("password").is_some()
            && ambiguous_parameter(form).is_none();
        let login = ["username", "password"].into_iter().filter(|_| has_login);
        let names = ["Authorization", "authorization", "accessToken"].into_iter().chain(login);
        Form::new(names.filter_map(|name| Some((name, form.raw(name)?))))
    }
}

impl ToolHandler {
    pub(in crate::nacos) async fn on_user_request(
        &self,
        operation: UserOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        self.render(request, self.manage_users(operation, request).await)
    }

    async fn manage_users(
        &self,
        operation: UserOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, ToolError> {
        let (form, api) = (request.form, ToolApi::of_path(request.path));
        self.check_subject(operation, request)?;
        let right = self.user_right(operation, request)?;
        let query = parse(operation, form, api)?;
        let wrapper = match query {
            UserQuery::Change(_) => Wrapper::rest_in_v1(api),
            UserQuery::HasPermission(_) => Wrapper::Result,
            _ => Wrapper::of(api),
        };
        let asked = UserRequest { query, right, policy: self.shared.auth.policy.clone() };
        let body = self.ask_catalog(request, CatalogQuery::Users(Box::new(asked))).await?;
        Ok(wrapper.body(body).await)
    }

    /// Refuses a request in which a login could be taken for the user to change.
    fn check_subject(
        &self,
        operation: UserOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<(), Refusal> {
        use UserOperation::{Bind, RemoveUser, Unbind};
        let (form, guard) = (request.form, self.shared.auth.guard.borrow());
        let own_name = guard.key_name(request.caller.principal.as_ref());
        let has_login = form.raw("password").is_some()
            && own_name.is_some_and(|own| form.raw("username") == Some(own));
        let why = match ambiguous_parameter(form) {
            Some(name) => format!("parameter {name} has several values"),
            None if has_login && matches!(operation, Bind | Unbind | RemoveUser) => {
                "parameter username is part of a login".to_owned()
            }
            None => return Ok(()),
        };
        Err(Refusal::new(RefusalKind::Malformed, format!("{why}; {LOG_IN_FIRST}")))
    }

    fn user_right(
        &self,
        operation: UserOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<UserRight, Refusal> {
        if operation == UserOperation::CreateAdmin {
            return Err(admin_by_request());
        }
        // Anyone who has the signing key of Nacos can make such a token, and must not keep access after
        // that key is removed.
        if self.shared.auth.has_nacos_token(&request.http.head, request.form) {
            return Err(Refusal::new(RefusalKind::Denied, NO_NACOS_TOKEN));
        }
        let (guard, caller) = (self.shared.auth.guard.borrow(), request.caller);
        let is_own_password = operation == UserOperation::SetPassword
            && guard
                .key_name(caller.principal.as_ref())
                .is_some_and(|own| request.form.raw("username") == Some(own));
        match UserRight::of_administrator(&guard, caller) {
            Err(_) if is_own_password => UserRight::of_owner(&guard, caller, Clock::now().wall_ms),
            decided => decided,
        }
    }
}

/// A parameter with different values, such as one in the query and one in the form.
fn ambiguous_parameter(form: &Form) -> Option<&'static str> {
    let names = ["username", "password", "newPassword", "role", "resource", "action"];
    names.into_iter().find(|name| form.values(name).any(|it| Some(it) != form.raw(name)))
}

fn admin_by_request() -> Refusal {
    Refusal::new(RefusalKind::Denied, NO_ADMIN_BY_REQUEST)
}

fn parse(operation: UserOperation, form: &Form, api: ToolApi) -> Result<UserQuery, ToolError> {
    use UserOperation::*;
    let (user, role) = (|| name(form, "username"), || name(form, "role"));
    let password = |field| required(form, field).map(|it| MaskedString::new(it.to_owned()));
    let change = |change| Ok(UserQuery::Change(change));
    // Unlike the other v1 lists, these refuse a page or a size of 0.
    let page = || NacosPage::from_form(form, ToolApi::V3, PAGE_SIZE).map_err(malformed);
    match operation {
        CreateAdmin => Err(admin_by_request().into()),
        ListUsers => Ok(UserQuery::Users { user: filter(form, "username")?, page: page()? }),
        ListBindings => Ok(UserQuery::Bindings {
            role: filter(form, "role")?,
            user: filter(form, "username")?,
            page: page()?,
        }),
        // v1 has one path for the list and the check.
        ListPermissions
            if api == ToolApi::V3
                || form.raw("search").is_some()
                || form.raw("resource").is_none() =>
        {
            Ok(UserQuery::Permissions { role: filter(form, "role")?, page: page()? })
        }
        ListPermissions | CheckPermission => Ok(UserQuery::HasPermission(permission(form)?)),
        SearchUsers => Ok(UserQuery::UserNames(user()?)),
        SearchRoles => Ok(UserQuery::RoleNames(role()?)),
        AddUser => change(UserChange::AddUser { name: user()?, password: password("password")? }),
        SetPassword => {
            change(UserChange::SetPassword { name: user()?, password: password("newPassword")? })
        }
        RemoveUser => change(UserChange::RemoveUser { name: user()? }),
        Bind => change(UserChange::Bind { role: role()?, user: user()? }),
        Unbind if optional(form, "username").is_none() => {
            change(UserChange::RemoveRole { role: role()? })
        }
        Unbind => change(UserChange::Unbind { role: role()?, user: user()? }),
        Grant => change(UserChange::Grant(permission(form)?)),
        Revoke => change(UserChange::Revoke(permission(form)?)),
    }
}

/// Unlike [`Form::value`], it takes `None` for a name.
fn optional<'a>(form: &'a Form, parameter: &str) -> Option<&'a str> {
    form.raw(parameter).filter(|it| !it.trim().is_empty())
}

fn name(form: &Form, parameter: &str) -> Result<String, ToolError> {
    let name = required(form, parameter)?;
    check_name(parameter, name)?;
    Ok(name.to_owned())
}

fn filter(form: &Form, parameter: &str) -> Result<NameFilter, ToolError> {
    let is_blur = form.value("search").is_some_and(|it| it.eq_ignore_ascii_case("blur"));
    Ok(match optional(form, parameter) {
        None => NameFilter::Any,
        Some(_) if is_blur => NameFilter::Wildcard(name(form, parameter)?),
        Some(_) => NameFilter::Exact(name(form, parameter)?),
    })
}

fn permission(form: &Form) -> Result<RolePermission, ToolError> {
    Ok(RolePermission {
        role: name(form, "role")?,
        resource: name(form, "resource")?,
        action: name(form, "action")?,
    })
}
