//! Authentication and authorization of gateway clients by access key or client certificate.

use std::sync::Arc;

use hyper::StatusCode;
use rollcall_core::auth::{ANONYMOUS, Right};
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::protocol::nacos::Form;
use rollcall_core::session::Refusal;
use rollcall_io::clock::Clock;
use rollcall_io::http::RequestHead;
use rollcall_io::tls::Shown;

use crate::admin::auth::access::bearer;
use crate::session::permissions::SharedKeys;

use super::Gateway;
use super::http_error::Refused;

/// The form parameter that holds the authenticated client's name. The server always overwrites it,
/// so a client cannot forge it.
pub(crate) const WHO: &str = "rollcall.who";

/// The name under which a request was authenticated, or an empty string if it is anonymous.
pub(crate) fn shown_by(form: &Form) -> &str {
    form.value(WHO).unwrap_or_default()
}

impl Gateway {
    /// The access keys for all clients of this core, including Bolt and DNS clients.
    pub(crate) fn keys(&self) -> &SharedKeys {
        &self.keys
    }

    /// The name of the key or certificate that a connection authenticated with.
    pub(crate) fn who(&self, id: ConnectId) -> Option<Box<str>> {
        self.find(id)?.who.borrow().clone()
    }

    pub(crate) fn judge_id(
        &self,
        who: Option<&str>,
        right: Right,
        id: &DataInfoId,
    ) -> Result<(), String> {
        if self.keys.borrow().may(who, right, id) {
            Ok(())
        } else {
            Err(Refusal::Denied(who.unwrap_or(ANONYMOUS).into()).to_string())
        }
    }

    /// Authenticates an HTTP request and records the client's name in its form. The first valid
    /// credential counts: access token, user name and password, bearer secret, client certificate.
    pub(crate) fn knowing(&self, form: Form, head: &RequestHead) -> Form {
        let keys = self.keys.borrow();
        if keys.are_none() {
            return form.with(WHO, "");
        }
        let in_head = |name| head.headers.get(name)?.to_str().ok();
        let token = form.value("accessToken").or_else(|| in_head("accessToken"));
        let now_ms = Clock::now().wall_ms;
        let by_token = token.and_then(|token| keys.bearer(token, now_ms));
        let (name, password) = (form.value("username"), form.value("password"));
        let by_password = name.filter(|name| {
            let token = password.and_then(|password| keys.log_in(name, password, now_ms));
            token.is_some()
        });
        let bearer = bearer(&head.headers).and_then(|shown| shown.split_once(':'));
        let by_secret = bearer.filter(|(name, secret)| keys.log_in(name, secret, now_ms).is_some());
        let by_secret = by_secret.map(|(name, _)| name);
        let shown = head.extensions.get::<Arc<Shown>>();
        let by_certificate = shown.map(|shown| &*shown.name);
        let who = by_token.or(by_password).or(by_secret).or(by_certificate);
        let who = who.unwrap_or_default().to_owned();
        form.with(WHO, &who)
    }

    /// Checks that the client of an authenticated form has a permission on a service.
    pub(crate) fn allow_id(
        &self,
        form: &Form,
        right: Right,
        id: &DataInfoId,
    ) -> Result<(), Refused> {
        let judged = self.judge_id(form.value(WHO), right, id);
        judged.map_err(|why| Refused(StatusCode::FORBIDDEN, why))
    }
}
