//! The routes below `/api/access/users` and `/api/access/roles`.

use rollcall_base::admin_api::access::RoleDescription;
use rollcall_base::config::MaskedString;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{AccessKey, ImportState, NacosPermission, RolePermissions};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::input;
use crate::api::{ApiCall, openness, patterns};
use crate::node::AdminNode;
use crate::operations::access::{self, AccessChange, AccessError, AccessOutcome};

/// A change of a user or a role. Each takes `dryRun` and `anyway` too.
#[derive(Clone, Copy, Debug)]
pub enum UserRequest {
    /// `name`, any number of `role`, and `password` in the body.
    AddUser,
    /// `name`.
    RemoveUser,
    /// `name`, and `password` in the body.
    ResetPassword,
    /// `name`, any number of `permission`, and the permissions that a key takes.
    AddRole,
    /// `name`.
    RemoveRole,
    /// `user` and `role`.
    Bind,
    /// `user` and `role`.
    Unbind,
}

/// `/api/access/roles`.
pub async fn list_roles(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let meta = node.meta();
    let roles = meta.roles().iter().map(|(name, role)| {
        let RolePermissions { patterns, may, nacos } = &role.permissions;
        let members = role.members.iter().filter(|it| meta.value(&AccessKey::id(it)).is_some());
        RoleDescription {
            role: name.to_owned(),
            permissions: nacos.iter().map(|it| format!("{}:{}", it.action, it.resource)).collect(),
            patterns: patterns.clone(),
            may: *may,
            members: members.map(ToString::to_string).collect(),
            imported: role.imported.is_some(),
            changed_since_import: role.imported == Some(ImportState::Changed),
        }
    });
    reply::json(&Vec::from_iter(roles))
}

pub async fn change(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: UserRequest,
) -> Result<HttpResponse, ApiError> {
    let options = openness::options(call)?;
    let mut warnings = Vec::new();
    let change = read_change(node, call, request, &mut warnings)?;
    let mut outcome = match access::change(node, &call.access, &change, options).await {
        Ok(outcome) => outcome,
        // A script can repeat these.
        Err(error @ (AccessError::AlreadyBound { .. } | AccessError::NotBound { .. })) => {
            AccessOutcome { warnings: vec![error.to_message()], ..AccessOutcome::default() }
        }
        Err(error) => return openness::fail(error),
    };
    outcome.warnings.splice(..0, warnings);
    Ok(openness::report(outcome, options, None))
}

fn read_change(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: UserRequest,
    warnings: &mut Vec<Message>,
) -> Result<AccessChange, ApiError> {
    let text = |parameter| call.params.required(parameter).map(str::to_owned);
    let password = || {
        let password = input::secret(call, "password")?.ok_or(ApiError::missing("password"));
        password.map(MaskedString::new)
    };
    Ok(match request {
        UserRequest::AddUser => {
            if text("name")?.contains(':') {
                warnings.push(message!("user_name_colon", "a user with a colon in its name can use the console and the SDKs, but not the commands"));
            }
            let roles = all(call, "role").map(str::to_owned).collect();
            AccessChange::AddUser { name: text("name")?, password: password()?, roles }
        }
        UserRequest::RemoveUser => AccessChange::RemoveUser { name: text("name")? },
        UserRequest::ResetPassword => {
            AccessChange::SetPassword { name: text("name")?, password: password()? }
        }
        UserRequest::AddRole => {
            let name = text("name")?;
            let stored = node.meta().roles().find(&name).cloned().unwrap_or_default();
            let stored = |permission| stored.permissions.patterns.of(permission);
            let permissions = RolePermissions {
                patterns: patterns::from_request(call, &stored, warnings),
                may: input::admin_role(call)?,
                nacos: nacos_permissions(call)?,
            };
            AccessChange::SetRole { name, permissions }
        }
        UserRequest::RemoveRole => AccessChange::RemoveRole { name: text("name")? },
        UserRequest::Bind => {
            AccessChange::Bind { user: text("user")?, role: text("role")?, creates_role: false }
        }
        UserRequest::Unbind => AccessChange::Unbind { user: text("user")?, role: text("role")? },
    })
}

/// Reads each `permission=ACTION:RESOURCE`.
fn nacos_permissions(call: &ApiCall) -> Result<Vec<NacosPermission>, ApiError> {
    let mut permissions = Vec::new();
    for text in all(call, "permission") {
        let (action, resource) = text.split_once(':').unwrap_or((text, ""));
        let permission =
            NacosPermission::with_any_action(resource, action, true).map_err(|why| {
                input::invalid(
                    "permission",
                    message!(
                        "permission_text",
                        "{text:?} is not like rw:shop:*:*: {why}",
                        text,
                        why
                    ),
                )
            })?;
        if !permissions.contains(&permission) {
            permissions.push(permission);
        }
    }
    Ok(permissions)
}

/// The values of a parameter that may be repeated.
fn all<'a>(call: &'a ApiCall, parameter: &'a str) -> impl Iterator<Item = &'a str> {
    call.params.pairs().filter(move |(name, _)| *name == parameter).map(|(_, value)| value.trim())
}
