//! Authentication and authorization of Nacos requests.
//!
//! A Nacos user is an access key, and the password is its secret. Logging in returns a token, which
//! the client sends with each request.

use hyper::StatusCode;
use rollcall_core::auth::Right;
use rollcall_core::protocol::nacos::request::{Asked, Request};
use rollcall_core::protocol::nacos::response::Answer;
use rollcall_core::protocol::nacos::{Form, Service};
use rollcall_io::clock::Clock;

use crate::session::gateway::access::WHO;
use crate::session::gateway::{Connection, Refused};

use super::Nacos;

/// The Nacos error code for a denied request.
const FORBIDDEN: u16 = 403;

impl Nacos {
    /// Checks a permission on a service. The error is the message for the client.
    fn judge(&self, who: Option<&str>, right: Right, service: &Service) -> Result<(), String> {
        if self.gateway.keys().borrow().are_none() {
            return Ok(());
        }
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        self.gateway.judge_id(who, right, &id)
    }

    /// Authenticates a gRPC call by its token, and checks its permission.
    pub(super) fn allow_call(&self, connection: &Connection, asked: &Asked) -> Result<(), Answer> {
        let keys = self.gateway.keys().borrow();
        if let Some(token) = &asked.token
            && let Some(name) = keys.bearer(token, Clock::now().wall_ms)
            && connection.who.borrow().as_deref() != Some(name)
        {
            connection.who.replace(Some(name.into()));
        }
        let Some((right, service)) = required_permission(&asked.request) else {
            return Ok(());
        };
        let judged = self.judge(connection.who.borrow().as_deref(), right, service);
        judged.map_err(|message| {
            self.gateway.count_refused();
            let code = FORBIDDEN;
            Answer::Refused { code, message }
        })
    }

    pub(super) fn allow(
        &self,
        form: &Form,
        right: Right,
        service: &Service,
    ) -> Result<(), Refused> {
        let judged = self.judge(form.value(WHO), right, service);
        judged.map_err(|why| Refused(StatusCode::FORBIDDEN, why))
    }

    /// Exchanges a user name and a password for a token that expires.
    pub(super) fn log_in(&self, form: &Form) -> Result<String, Refused> {
        let keys = self.gateway.keys().borrow();
        if keys.are_none() {
            return Ok("no-rights-are-checked".to_owned());
        }
        let [name, password] =
            ["username", "password"].map(|it| form.value(it).unwrap_or_default());
        let token = keys.log_in(name, password, Clock::now().wall_ms);
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        token.ok_or_else(|| Refused(StatusCode::FORBIDDEN, wrong.to_owned()))
    }
}

/// The permission that a request needs, and the service it applies to. Service names are not
/// secret, so listing them needs none.
fn required_permission(request: &Request) -> Option<(Right, &Service)> {
    match request {
        Request::Publish { service, .. } => Some((Right::Publish, service)),
        Request::Persist { persistent, .. } => Some((Right::Publish, &persistent.service)),
        Request::Subscribe {
            service,
            subscribes: true,
            ..
        }
        | Request::Query { service, .. } => Some((Right::Subscribe, service)),
        _ => None,
    }
}
