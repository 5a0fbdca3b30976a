//! Turns the credentials of gateway clients into callers.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rollcall_base::http::access::{bearer, is_operator_certificate};
use rollcall_base::http::browser::may_be_from_page;
use rollcall_core::access::{Caller, Credential, Principal, Protocol};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::{Preparation, RequestHead};
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::auth::{AccessKeys, AdminRole, PasswordClaim};
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::credentials::{PresentedCredentials, is_nacos_token};
use rollcall_protocol::refusal::Refusal;

use super::{Gateway, GrpcClient};

impl Gateway {
    /// Whether any key may have a chosen password.
    pub(crate) fn has_passwords(&self) -> bool {
        self.guard.borrow().keys().has_passwords()
    }

    /// The parameter `password`. Whitespace around it is ignored only for a right generated secret.
    pub(crate) fn form_password<'a>(&self, form: &'a Form) -> Option<&'a str> {
        let (raw, trimmed) = (form.raw("password")?, form.value("password"));
        let (guard, name) = (self.guard.borrow(), form.value("username").unwrap_or_default());
        let is_secret = |it| guard.keys().match_secret(name, it, Clock::now().wall_ms).is_some();
        trimmed.filter(|&it| it == raw || is_secret(it)).or(Some(raw).filter(|it| !it.is_empty()))
    }

    fn http_credentials(&self, head: &RequestHead, form: &Form) -> PresentedCredentials {
        let header = |name: &str| {
            std::str::from_utf8(credential_header(&head.headers, name)?.as_bytes()).ok()
        };
        PresentedCredentials::find(|name| {
            let parameter = match name {
                "password" => self.form_password(form),
                _ => form.value(name),
            };
            parameter.or_else(|| header(name))
        })
    }

    /// Whether a request presents a token with the form of those that Nacos signs.
    pub(crate) fn has_nacos_token(&self, head: &RequestHead, form: &Form) -> bool {
        self.http_credentials(head, form).token.is_some_and(|it| is_nacos_token(&it))
    }

    /// What a request must wait for before [`Self::authenticate_http`] and [`Self::log_in`].
    pub(crate) fn prepare_http(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
        form: &Form,
    ) -> Option<Preparation> {
        let has_password = form.raw("password").is_some()
            || credential_header(&head.headers, "password").is_some()
            || head.headers.contains_key(AUTHORIZATION);
        let presented =
            (has_password || self.has_passwords()).then(|| self.http_credentials(head, form))?;
        let pair = presented.password.as_ref().map(|(name, given)| (&**name, &**given));
        let bearer = presented.bearer.as_deref().filter(|it| !self.access.is_token(it));
        let pairs = pair.into_iter().chain(bearer.and_then(|it| it.split_once(':')));
        let guard = self.guard.borrow();
        let claims = pairs.filter_map(|(name, given)| claim_of(guard.keys(), name, given));
        self.node_guard().prepare_passwords(claims, peer.ip(), 0)
    }

    /// What a call of this size must wait for before [`Self::authenticate_call`].
    pub(crate) fn prepare_call(
        &self,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
        bytes: usize,
    ) -> Option<Preparation> {
        let (name, given) = presented.password.as_ref()?;
        let (guard, identity) = (self.guard.borrow(), connection.identity.borrow());
        if guard.needs_no_check(identity.principal(), Credential::Password(name, given)) {
            return None;
        }
        let claim = claim_of(guard.keys(), name, given);
        // The task of a small call takes more memory than its message.
        let held_bytes = bytes.max(limits::NACOS_EARLY_CALL_BYTES_MAX);
        self.node_guard().prepare_passwords(claim, connection.peer.ip(), held_bytes)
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
        let presented = self.http_credentials(head, form);
        // The admin token is accepted only in its header, whatever form it has.
        let given = bearer(&head.headers);
        let given =
            given.filter(|&it| presented.bearer.as_deref() == Some(it) || self.access.is_token(it));
        let key = given.filter(|it| !self.access.is_token(it));
        let key = key.and_then(|it| it.split_once(':'));
        let of_bearer = key.map(|(name, secret)| Credential::Password(name, secret));
        let key = key.filter(|(name, _)| guard.keys().find(name).is_some());
        let of_key = key.and(of_bearer);
        let credentials = login_credentials(&presented).chain(of_key);
        for credential in credentials.filter(|_| !guard.is_open()) {
            let principal = self.authenticate(peer, credential)?;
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
            && (certificate.is_some_and(|it| is_operator_certificate(it))
                || guard.is_open() && self.access.is_trusted(&head.headers, peer))
            && !may_be_from_page(head);
        let is_operator = has_token.map_err(Refusal::throttled)? || is_trusted;
        let principal = certificate.map(|it| Principal::certificate(&it.name));
        let login = login_credentials(&presented).chain(of_bearer).find_map(|credential| {
            let now_ms = Clock::now().wall_ms;
            self.node_guard().provisional_login(&guard, peer.ip(), credential, now_ms).ok()?
        });
        Ok(Caller { login: login.map(Arc::new), ..caller(principal, is_operator) })
    }

    pub(super) fn authenticate(
        &self,
        peer: SocketAddr,
        credential: Credential<'_>,
    ) -> Result<Option<Principal>, Refusal> {
        let established = &mut self.established.borrow_mut();
        self.node_guard().authenticate(&self.guard.borrow(), established, peer.ip(), credential)
    }

    /// Records the certificate of a gRPC connection.
    pub(crate) fn on_certificate(&self, connection: &GrpcClient, certificate: &PeerCertificate) {
        let principal = Principal::certificate(&certificate.name);
        connection.identity.borrow_mut().switch_to(principal);
        let is_operator = is_operator_certificate(certificate);
        connection.has_operator_certificate.set(is_operator);
    }

    /// Authenticates a gRPC call. A connection keeps its principal until it presents a valid
    /// credential of another key, or another secret of its key.
    pub(crate) fn authenticate_call(
        &self,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
    ) -> Caller {
        let (guard, peer) = (self.guard.borrow(), connection.peer);
        let mut identity = connection.identity.borrow_mut();
        let mut is_new_principal = false;
        for credential in login_credentials(presented).filter(|_| !guard.is_open()) {
            let is_checked = guard.needs_no_check(identity.principal(), credential)
                || connection.login.borrow().is_last_token(credential)
                    && guard.is_authenticated_as(identity.principal(), credential);
            if is_checked {
                break;
            }
            let (node_guard, before) = (self.node_guard(), identity.principal().cloned());
            let checked =
                node_guard.authenticate_connection(&guard, &mut identity, peer.ip(), credential);
            // The call may still be allowed without the credential.
            if let Err(throttled) = checked {
                node_guard.refuse(Protocol::NacosGrpc, peer, &throttled);
            }
            is_new_principal |= identity.principal() != before.as_ref();
            if guard.is_authenticated_as(identity.principal(), credential) {
                break;
            }
        }
        // A call that has waited can outlast the credential of its connection.
        let principal = identity.principal().filter(|it| !guard.has_ended(it));
        let login = self.track_login(connection, presented, principal, is_new_principal);
        let login = login.filter(|it| !guard.has_ended(it));
        let is_trusted = || match connection.is_forwarded.get() {
            true => self.access.is_open,
            false => self.access.is_trusted(&HeaderMap::new(), peer),
        };
        let is_operator = connection.has_operator_certificate.get()
            || guard.admin_role(principal) >= AdminRole::Operate
            || guard.is_open() && is_trusted();
        Caller { login, is_operator, ..Caller::new(principal.cloned(), peer, Protocol::NacosGrpc) }
    }
}

/// The token and then the password, as far as a request has them.
pub(super) fn login_credentials(
    presented: &PresentedCredentials,
) -> impl Iterator<Item = Credential<'_>> {
    let token = presented.token.as_deref().map(Credential::Token);
    let password = presented.password.as_ref();
    let password = password.map(|(name, secret)| Credential::Password(name, secret));
    token.into_iter().chain(password)
}

/// The bcrypt work that a password needs, if any.
fn claim_of(keys: &AccessKeys, name: &str, given: &str) -> Option<PasswordClaim> {
    if keys.is_provisional(name) {
        keys.provisional_claim(name, given)
    } else {
        keys.password_claim(name, given, Clock::now().wall_ms)
    }
}

/// Like `headers.get(name)`, but does not parse the names that every request is searched for.
#[inline]
fn credential_header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    static ACCESS_TOKEN: HeaderName = HeaderName::from_static("accesstoken");
    static USERNAME: HeaderName = HeaderName::from_static("username");
    static PASSWORD: HeaderName = HeaderName::from_static("password");
    match name {
        "Authorization" | "authorization" => headers.get(AUTHORIZATION),
        "accessToken" => headers.get(&ACCESS_TOKEN),
        "username" => headers.get(&USERNAME),
        "password" => headers.get(&PASSWORD),
        _ => headers.get(name),
    }
}
