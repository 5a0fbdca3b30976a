//! Authentication and authorization of gateway clients by access key or client certificate.

use std::sync::Arc;

use hyper::StatusCode;
use rollcall_core::auth::{ANONYMOUS, Permission};
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::protocol::nacos::Form;
use rollcall_core::session::RefusalReason;
use rollcall_io::clock::Clock;
use rollcall_io::http::RequestHead;
use rollcall_io::tls::PeerCertificate;

use crate::admin::auth::access::bearer;
use crate::session::permissions::SharedKeys;

use super::Gateway;
use super::http_error::HttpError;

/// The form parameter that holds the authenticated client's name. The server always overwrites it,
/// so a client cannot forge it.
pub(crate) const PRINCIPAL_PARAMETER: &str = "rollcall.who";

/// The name under which a request was authenticated, or an empty string if it is anonymous.
pub(crate) fn principal_of(form: &Form) -> &str {
    form.value(PRINCIPAL_PARAMETER).unwrap_or_default()
}

impl Gateway {
    /// The access keys for all clients of this core, including Bolt and DNS clients.
    pub(crate) fn keys(&self) -> &SharedKeys {
        &self.keys
    }

    /// The name of the key or certificate that a connection authenticated with.
    pub(crate) fn principal(&self, id: ConnectId) -> Option<Box<str>> {
        self.find(id)?.principal.borrow().clone()
    }

    pub(crate) fn check_permission(
        &self,
        principal: Option<&str>,
        permission: Permission,
        id: &DataInfoId,
    ) -> Result<(), String> {
        if self.keys.borrow().allows(principal, permission, id) {
            Ok(())
        } else {
            Err(RefusalReason::PermissionDenied(principal.unwrap_or(ANONYMOUS).into()).to_string())
        }
    }

    /// Authenticates an HTTP request and records the client's name in its form. The first valid
    /// credential counts: access token, user name and password, bearer secret, client certificate.
    pub(crate) fn authenticate(&self, form: Form, head: &RequestHead) -> Form {
        let keys = self.keys.borrow();
        if keys.is_disabled() {
            return form.with(PRINCIPAL_PARAMETER, "");
        }
        let header = |name| head.headers.get(name)?.to_str().ok();
        let token = form.value("accessToken").or_else(|| header("accessToken"));
        let now_ms = Clock::now().wall_ms;
        let by_token = token.and_then(|token| keys.verify_token(token, now_ms));
        let (name, password) = (form.value("username"), form.value("password"));
        let by_password = name.filter(|name| {
            let token = password.and_then(|password| keys.log_in(name, password, now_ms));
            token.is_some()
        });
        let bearer = bearer(&head.headers).and_then(|presented| presented.split_once(':'));
        let by_secret = bearer.filter(|(name, secret)| keys.log_in(name, secret, now_ms).is_some());
        let by_secret = by_secret.map(|(name, _)| name);
        let presented = head.extensions.get::<Arc<PeerCertificate>>();
        let by_certificate = presented.map(|presented| &*presented.name);
        let principal = by_token.or(by_password).or(by_secret).or(by_certificate);
        let principal = principal.unwrap_or_default().to_owned();
        form.with(PRINCIPAL_PARAMETER, &principal)
    }

    /// Checks that the client of an authenticated form has a permission on a service.
    pub(crate) fn authorize(
        &self,
        form: &Form,
        permission: Permission,
        id: &DataInfoId,
    ) -> Result<(), HttpError> {
        let checked = self.check_permission(form.value(PRINCIPAL_PARAMETER), permission, id);
        checked.map_err(|message| HttpError(StatusCode::FORBIDDEN, message))
    }
}
