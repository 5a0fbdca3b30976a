//! Maps the credentials and requests of gateway clients onto the guard.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::{Method, StatusCode};
use rollcall_core::auth::{AdminRole, Permission};
use rollcall_core::gateway::{
    Caller, Credential, Grant, Principal, Protocol, Refusal, RefusalKind,
};
use rollcall_core::model::names::{DataInfoId, OwnerTag};
use rollcall_core::protocol::nacos::Form;
use rollcall_io::clock::Clock;
use rollcall_io::http::RequestHead;
use rollcall_io::tls::PeerCertificate;

use crate::admin::auth::access::{bearer, is_operator_certificate};
use crate::admin::browser::is_from_browser;
use crate::runtime::node_guard::NodeGuard;
use crate::session::permissions::SharedGuard;

use super::Gateway;
use super::connection::GatewayConnection;
use super::http_error::HttpError;

/// The token that a login returns while access control is off.
const OPEN_TOKEN: &str = "no-rights-are-checked";

impl Gateway {
    /// The guard of this core, which its Bolt front end shares.
    pub(crate) fn guard(&self) -> &SharedGuard {
        &self.guard
    }

    /// The throttle and the refusal counters of the node.
    pub(crate) fn node_guard(&self) -> &Arc<NodeGuard> {
        &self.access.node_guard
    }

    /// Checks the head of a request to a client API, on whichever port it arrived.
    pub(crate) fn admit_http(
        &self,
        protocol: Protocol,
        head: &RequestHead,
        peer: SocketAddr,
        is_tls: bool,
    ) -> Result<(), HttpError> {
        let forbidden = |reason: &str| Err(HttpError(StatusCode::FORBIDDEN, reason.to_owned()));
        if protocol == Protocol::V1
            && !is_tls
            && self.access.requires_tls_for_v1(&head.headers, peer)
        {
            return forbidden(
                "TLS is required: the /v1 API needs it while [tls] bolt, nacos or http is \"require\"",
            );
        }
        if !is_from_browser(&head.headers) {
            return Ok(());
        }
        // A web page must not publish on behalf of its visitor, or read through its own host name.
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            return forbidden("write requests from browsers are not allowed on this API");
        }
        let checked = self.access.check_host(head);
        checked.map_err(|error| HttpError(error.status(), error.to_string()))
    }

    /// Authenticates an HTTP request. The first valid credential counts: access token, user name and
    /// password, bearer secret, client certificate. A request with none is anonymous.
    pub(crate) fn authenticate_http(
        &self,
        protocol: Protocol,
        head: &RequestHead,
        peer: SocketAddr,
        form: &Form,
    ) -> Result<Caller, Refusal> {
        let guard = self.guard.borrow();
        let caller = |principal: Option<Principal>, is_operator: bool| Caller {
            is_operator: is_operator || guard.admin_role(principal.as_ref()) >= AdminRole::Operate,
            ..Caller::new(principal, peer, protocol)
        };
        let header = |name| head.headers.get(name)?.to_str().ok();
        let token = form.value("accessToken").or_else(|| header("accessToken"));
        let password = form.value("username").zip(form.value("password"));
        let given = bearer(&head.headers);
        let key = given.filter(|it| !self.access.is_token(it));
        let key = key.and_then(|it| it.split_once(':'));
        let key = key.filter(|(name, _)| guard.keys().find(name).is_some());
        let passwords = password.into_iter().chain(key);
        let passwords = passwords.map(|(name, secret)| Credential::Password(name, secret));
        let credentials = token.map(Credential::Token).into_iter().chain(passwords);
        for credential in credentials.filter(|_| !guard.is_open()) {
            let principal = self
                .node_guard()
                .authenticate(&guard, peer.ip(), credential)?;
            if principal.is_some() {
                return Ok(caller(principal, false));
            }
        }
        let has_token = match given.filter(|_| key.is_none()) {
            Some(given) => self.access.check_token(given, peer, !guard.is_open()),
            None => Ok(false),
        };
        let certificate = head.extensions.get::<Arc<PeerCertificate>>();
        let is_trusted = given.is_none()
            && !is_from_browser(&head.headers)
            && (certificate.is_some_and(|it| is_operator_certificate(it))
                || guard.is_open() && self.access.is_trusted(&head.headers, peer));
        let is_operator = has_token.map_err(Refusal::throttled)? || is_trusted;
        let principal = certificate.map(|it| Principal::certificate(&it.name));
        Ok(caller(principal, is_operator))
    }

    /// Exchanges the name and the secret of a key for a token that expires.
    pub(crate) fn log_in(
        &self,
        peer: SocketAddr,
        name: &str,
        password: &str,
    ) -> Result<String, Refusal> {
        let guard = self.guard.borrow();
        if guard.is_open() {
            return Ok(OPEN_TOKEN.to_owned());
        }
        let credential = Credential::Password(name, password);
        let principal = self
            .node_guard()
            .authenticate(&guard, peer.ip(), credential)?;
        let token =
            principal.and_then(|_| guard.keys().log_in(name, password, Clock::now().wall_ms));
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        token.ok_or_else(|| Refusal::new(RefusalKind::Denied, wrong))
    }

    /// Records the certificate of a gRPC connection.
    pub(crate) fn on_certificate(
        &self,
        connection: &GatewayConnection,
        certificate: &PeerCertificate,
    ) {
        let principal = Principal::certificate(&certificate.name);
        connection.identity.borrow_mut().switch_to(principal);
        let is_operator = is_operator_certificate(certificate);
        connection.has_operator_certificate.set(is_operator);
    }

    /// Authenticates a gRPC call. A connection keeps its principal until it presents the valid token
    /// of another key.
    pub(crate) fn authenticate_call(
        &self,
        connection: &GatewayConnection,
        token: Option<&str>,
    ) -> Caller {
        let (guard, peer) = (self.guard.borrow(), connection.peer);
        let mut identity = connection.identity.borrow_mut();
        if let Some(token) = token.map(Credential::Token)
            && !guard.is_open()
            && !guard.is_authenticated_as(identity.principal(), token)
        {
            let node_guard = self.node_guard();
            let checked =
                node_guard.authenticate_connection(&guard, &mut identity, peer.ip(), token);
            // The call may still be allowed without the token.
            if let Err(throttled) = checked {
                node_guard.refuse(Protocol::NacosGrpc, peer, &throttled);
            }
        }
        let principal = identity.principal();
        let is_operator = connection.has_operator_certificate.get()
            || guard.admin_role(principal) >= AdminRole::Operate
            || guard.is_open() && self.access.is_trusted(&hyper::HeaderMap::new(), peer);
        Caller {
            is_operator,
            ..Caller::new(principal.cloned(), peer, Protocol::NacosGrpc)
        }
    }

    /// Checks the names of a service, and the caller's permission on it.
    pub(crate) fn authorize(
        &self,
        caller: &Caller,
        permission: Permission,
        service: &DataInfoId,
    ) -> Result<Grant, Refusal> {
        self.guard.borrow().authorize(caller, permission, service)
    }

    /// Checks that a caller may ask for something that names no service.
    pub(crate) fn authorize_listing(&self, caller: &Caller) -> Result<(), Refusal> {
        self.guard.borrow().authorize_listing(caller)
    }

    /// Whether a listing shows the caller the service `name` in the namespace and group of `group`.
    pub(crate) fn is_visible(&self, caller: &Caller, group: &DataInfoId, name: &str) -> bool {
        let guard = self.guard.borrow();
        let service = || DataInfoId::new(name, group.instance_id(), group.group());
        guard.is_open() || guard.is_visible(caller, &service())
    }

    /// The tag of the registrations that a caller may replace or remove as their owner. The holder
    /// of a removed key has none.
    pub(crate) fn owner_tag(&self, caller: &Caller) -> Option<OwnerTag> {
        let principal = caller.principal.as_ref()?;
        let has_key = self.guard.borrow().key_name(Some(principal)).is_some();
        (has_key || principal.generation.is_none()).then(|| principal.owner_tag())
    }

    /// A number that changes whenever the access keys do.
    pub(crate) fn keys_version(&self) -> u64 {
        self.keys_version.get()
    }

    /// Counts a refused request and logs it, with a rate limit.
    pub(crate) fn refuse(&self, protocol: Protocol, peer: SocketAddr, refusal: &Refusal) {
        if protocol != Protocol::Dns {
            self.refused_count.update(|count| count + 1);
        }
        self.node_guard().refuse(protocol, peer, refusal);
    }

    /// Like [`Self::refuse`], for an HTTP error.
    pub(crate) fn refuse_http(&self, protocol: Protocol, peer: SocketAddr, error: &HttpError) {
        let kind = RefusalKind::from_http_status(error.0.as_u16());
        self.refuse(protocol, peer, &Refusal::new(kind, &*error.1));
    }
}
