//! Authentication and authorization of Nacos requests.
//!
//! A Nacos user is an access key, and the password is its secret. Logging in returns a token, which
//! the client sends with each request.

use hyper::StatusCode;
use rollcall_core::auth::Permission;
use rollcall_core::protocol::nacos::request::{NacosCall, NacosRequest};
use rollcall_core::protocol::nacos::response::NacosResponse;
use rollcall_core::protocol::nacos::{Form, NacosService};
use rollcall_io::clock::Clock;

use crate::session::gateway::access::PRINCIPAL_PARAMETER;
use crate::session::gateway::{GatewayConnection, HttpError};

use super::Nacos;

/// The Nacos error code for a denied request.
const FORBIDDEN: u16 = 403;

impl Nacos {
    /// Checks a permission on a service. The error is the message for the client.
    fn check_permission(
        &self,
        principal: Option<&str>,
        permission: Permission,
        service: &NacosService,
    ) -> Result<(), String> {
        if self.gateway.keys().borrow().is_disabled() {
            return Ok(());
        }
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        self.gateway.check_permission(principal, permission, &id)
    }

    /// Authenticates a gRPC call by its token, and checks its permission.
    pub(super) fn authorize_call(
        &self,
        connection: &GatewayConnection,
        call: &NacosCall,
    ) -> Result<(), NacosResponse> {
        let keys = self.gateway.keys().borrow();
        if let Some(token) = &call.token
            && let Some(name) = keys.verify_token(token, Clock::now().wall_ms)
            && connection.principal.borrow().as_deref() != Some(name)
        {
            connection.principal.replace(Some(name.into()));
        }
        let Some((permission, service)) = required_permission(&call.request) else {
            return Ok(());
        };
        let checked = self.check_permission(
            connection.principal.borrow().as_deref(),
            permission,
            service,
        );
        checked.map_err(|message| {
            self.gateway.count_refused();
            let code = FORBIDDEN;
            NacosResponse::Refused { code, message }
        })
    }

    pub(super) fn authorize(
        &self,
        form: &Form,
        permission: Permission,
        service: &NacosService,
    ) -> Result<(), HttpError> {
        let checked = self.check_permission(form.value(PRINCIPAL_PARAMETER), permission, service);
        checked.map_err(|message| HttpError(StatusCode::FORBIDDEN, message))
    }

    /// Exchanges a user name and a password for a token that expires.
    pub(super) fn log_in(&self, form: &Form) -> Result<String, HttpError> {
        let keys = self.gateway.keys().borrow();
        if keys.is_disabled() {
            return Ok("no-rights-are-checked".to_owned());
        }
        let [name, password] =
            ["username", "password"].map(|it| form.value(it).unwrap_or_default());
        let token = keys.log_in(name, password, Clock::now().wall_ms);
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        token.ok_or_else(|| HttpError(StatusCode::FORBIDDEN, wrong.to_owned()))
    }
}

/// The permission that a request needs, and the service it applies to. Service names are not
/// secret, so listing them needs none.
fn required_permission(request: &NacosRequest) -> Option<(Permission, &NacosService)> {
    match request {
        NacosRequest::Publish { service, .. } => Some((Permission::Publish, service)),
        NacosRequest::Persist { persistent, .. } => {
            Some((Permission::Publish, &persistent.service))
        }
        NacosRequest::Subscribe {
            service,
            subscribes: true,
            ..
        }
        | NacosRequest::Query { service, .. } => Some((Permission::Subscribe, service)),
        _ => None,
    }
}
