//! Turns the credentials of HTTP requests into callers, and issues login tokens.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_base::http::access::{bearer, is_operator_certificate};
use rollcall_base::http::browser::may_be_from_page;
use rollcall_base::messages::ToControl;
use rollcall_core::access::{Caller, Credential, Principal, Protocol};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::{Preparation, RequestHead};
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::auth::{AccessKeys, AdminRole, LoginLink, PasswordClaim};
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::credentials::{OPEN_TOKEN, PresentedCredentials, is_nacos_token};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::ClientAuth;

impl ClientAuth {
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
        let bearer = presented.bearer.as_deref().filter(|it| !self.policy.is_token(it));
        let pairs = pair.into_iter().chain(bearer.and_then(|it| it.split_once(':')));
        let guard = self.guard.borrow();
        let claims = pairs.filter_map(|(name, given)| claim_of(guard.keys(), name, given));
        self.node_guard().prepare_passwords(claims, peer.ip(), 0)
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
            given.filter(|&it| presented.bearer.as_deref() == Some(it) || self.policy.is_token(it));
        let key = given.filter(|it| !self.policy.is_token(it));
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
            Some(given) => self.policy.check_token(given, peer, !guard.is_open()),
            None => Ok(false),
        };
        let certificate = head.extensions.get::<Arc<PeerCertificate>>();
        let is_trusted = given.is_none()
            && (certificate.is_some_and(|it| is_operator_certificate(it))
                || guard.is_open() && self.policy.is_trusted(&head.headers, peer))
            && !may_be_from_page(head);
        let is_operator = has_token.map_err(Refusal::throttled)? || is_trusted;
        let principal = certificate.map(|it| Principal::certificate(&it.name));
        let login = login_credentials(&presented).chain(of_bearer).find_map(|credential| {
            let now_ms = Clock::now().wall_ms;
            self.node_guard().provisional_login(&guard, peer.ip(), credential, now_ms).ok()?
        });
        Ok(Caller { login: login.map(Arc::new), ..caller(principal, is_operator) })
    }

    /// Exchanges a user name and a secret or password for a token. Also returns the time within which
    /// the client should log in again.
    pub(crate) fn log_in(
        &self,
        peer: SocketAddr,
        name: &str,
        password: &str,
    ) -> Result<(String, Duration), Refusal> {
        let result = self.issue_token(peer, name, password);
        // What was sent as a name may be a password.
        let is_known = self.guard.borrow().keys().find(name).is_some();
        let line = AuditLine {
            event: Event::SignIn,
            user: if is_known { name } else { "" },
            address: Some(peer.ip()),
            protocol: Protocol::NacosHttp.as_str(),
            object: &"login",
            outcome: if result.is_ok() { Outcome::Allowed } else { Outcome::Refused },
        };
        line.log_once(());
        result
    }

    fn issue_token(
        &self,
        peer: SocketAddr,
        name: &str,
        password: &str,
    ) -> Result<(String, Duration), Refusal> {
        let guard = self.guard.borrow();
        let (keys, now_ms) = (guard.keys(), Clock::now().wall_ms);
        let credential = Credential::Password(name, password);
        if keys.is_provisional(name) {
            let login =
                self.node_guard().provisional_login(&guard, peer.ip(), credential, now_ms)?;
            let token =
                login.and_then(|it| keys.issue_provisional_token(name, it.generation?, now_ms));
            let token = token.unwrap_or_else(|| OPEN_TOKEN.to_owned());
            return Ok((token, limits::PROVISIONAL_TOKEN_REFRESH));
        }
        let born_ms = if let Some(claim) = keys.password_claim(name, password, now_ms) {
            self.node_guard().check_password(&claim, peer.ip())?
        } else {
            let principal = self.authenticate(peer, credential)?;
            principal.and_then(|_| keys.match_secret(name, password, now_ms))
        };
        if let Some(link) = born_ms.and_then(|it| self.missing_link(keys, name, password, it)) {
            self.control.send(ToControl::LinkLogin(Box::new(link)));
        }
        let token = born_ms.and_then(|born_ms| keys.issue_token(name, born_ms, now_ms));
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        let token = token.ok_or_else(|| Refusal::new(RefusalKind::Denied, wrong))?;
        Ok((token, Duration::from_millis(limits::TOKEN_TTL_MS)))
    }

    /// Returns a link if a right password had provisional logins that its key does not cover.
    fn missing_link(
        &self,
        keys: &AccessKeys,
        name: &str,
        password: &str,
        born_ms: u64,
    ) -> Option<LoginLink> {
        let claim = keys.provisional_claim(name, password)?;
        let password_id = keys.password_id(name, &self.node_guard().hash_to_link(&claim)?)?;
        (!keys.find(name)?.has_generation(password_id)).then(|| LoginLink {
            name: name.to_owned(),
            born_ms,
            password_id,
            is_temporary: false,
        })
    }

    fn authenticate(
        &self,
        peer: SocketAddr,
        credential: Credential<'_>,
    ) -> Result<Option<Principal>, Refusal> {
        let established = &mut self.established.borrow_mut();
        self.node_guard().authenticate(&self.guard.borrow(), established, peer.ip(), credential)
    }
}

/// The token and then the password, as far as a request has them.
pub(crate) fn login_credentials(
    presented: &PresentedCredentials,
) -> impl Iterator<Item = Credential<'_>> {
    let token = presented.token.as_deref().map(Credential::Token);
    let password = presented.password.as_ref();
    let password = password.map(|(name, secret)| Credential::Password(name, secret));
    token.into_iter().chain(password)
}

/// The bcrypt work that a password needs, if any.
pub(crate) fn claim_of(keys: &AccessKeys, name: &str, given: &str) -> Option<PasswordClaim> {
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
