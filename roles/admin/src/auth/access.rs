//! Decides who may use which admin route under the node's [`AccessPolicy`].

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use rollcall_base::config::MaskedString;
use rollcall_base::http::access::{AccessPolicy, bearer, is_operator_certificate};
use rollcall_base::http::browser::is_from_browser;
use rollcall_base::http::reply::ApiError;
use rollcall_core::access::{GuessTarget, SecretKind};
use rollcall_io::clock::Clock;
use rollcall_io::http::{OverTls, Preparation, RequestHead, Urgency};
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_meta_core::auth::{AccessKey, AdminRole, PasswordClaim, Rights};
use rollcall_protocol::message;
use rollcall_protocol::nacos::credentials::is_issued_token;

use super::login;
use super::member::Member;
use super::route_policy::{ConfigUse, RoutePolicy};
use crate::config_store::{PROPOSE_DENIED, READ_DENIED, WRITE_DENIED};

/// How a request was authenticated, and the admin role that this grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminGrant {
    method: AuthMethod,
    pub admin_role: AdminRole,
    /// Empty unless the route uses config entries.
    pub configs: Rights,
    /// The permissions of the caller's key, if it has one.
    pub member: Option<Member>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AuthMethod {
    /// No credentials: the route is open to all.
    Anonymous,
    /// The admin token.
    Token,
    /// The token in the node's data directory.
    LocalToken,
    /// The secret of the named access key.
    Key(Box<str>),
    /// A client certificate with this name.
    Certificate(Box<str>),
    /// The request comes from this host, which is trusted.
    Loopback,
    /// The admin API is open to all.
    Open,
}

pub const TOKEN_NAME: &str = "admin token";

impl AuthMethod {
    fn with(self, admin_role: AdminRole) -> AdminGrant {
        AdminGrant { method: self, admin_role, configs: Rights::default(), member: None }
    }
}

impl AdminGrant {
    /// How the config history names the caller. Empty without a credential of its own.
    pub fn credential_name(&self) -> &str {
        match &self.method {
            AuthMethod::Key(name) | AuthMethod::Certificate(name) => name,
            AuthMethod::Token => TOKEN_NAME,
            AuthMethod::Anonymous
            | AuthMethod::Loopback
            | AuthMethod::LocalToken
            | AuthMethod::Open => "",
        }
    }

    /// How the audit log names the caller. Empty without any credential.
    pub fn user(&self) -> &str {
        match self.method {
            AuthMethod::LocalToken => "local token",
            _ => self.credential_name(),
        }
    }

    /// Whether the caller is a user with the name under which the admin token's drafts are stored.
    pub fn shares_token_name(&self) -> bool {
        !matches!(self.method, AuthMethod::Token) && self.credential_name() == TOKEN_NAME
    }

    /// Whether the caller may see every service, and the name of every config entry.
    pub fn sees_all(&self) -> bool {
        self.configs.lists_all
    }

    fn with_member(self, meta_state: &MetaState) -> Self {
        let member = match &self.method {
            AuthMethod::Key(name) => Member::find(name, false, meta_state),
            AuthMethod::Certificate(name) => Member::find(name, true, meta_state),
            _ => None,
        };
        Self { member, ..self }
    }

    fn config_rights(&self) -> Rights {
        match &self.member {
            _ if self.admin_role == AdminRole::Administer => Rights::all_configs(),
            Some(member) => member.rights.clone(),
            None => Rights::default(),
        }
    }
}

impl fmt::Display for AdminGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.method {
            AuthMethod::Anonymous => f.write_str("none"),
            AuthMethod::Token => f.write_str("token"),
            AuthMethod::LocalToken => f.write_str("local token"),
            AuthMethod::Key(name) => write!(f, "key {name}"),
            AuthMethod::Certificate(name) => write!(f, "certificate {name}"),
            AuthMethod::Loopback => f.write_str("loopback"),
            AuthMethod::Open => f.write_str("anybody"),
        }
    }
}

/// The result of checking a request's credentials.
enum CredentialCheck {
    Valid(AdminGrant),
    Invalid,
    Missing,
    /// The address sent too many wrong secrets, and must wait this long.
    Throttled(Duration),
}

/// Marks a request whose bearer token the node itself has added, after it verified the secret.
#[derive(Clone, Copy)]
pub(super) struct VerifiedSecret;

/// Authorizes a request for `route`.
pub fn check(
    policy: &AccessPolicy,
    route: RoutePolicy,
    head: &RequestHead,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> Result<AdminGrant, ApiError> {
    let credentials = authenticate(policy, head, peer, meta_state);
    if let CredentialCheck::Throttled(wait) = credentials
        && route.urgency != Urgency::Vital
    {
        return Err(ApiError::TooManyAttempts { wait });
    }
    // Vital routes accept any host name: clients, probes and scrapers use arbitrary names, and
    // the responses are not secret.
    if !matches!(credentials, CredentialCheck::Valid(_)) && route.urgency != Urgency::Vital {
        policy.check_host(head)?;
    }
    // What clients need to read a list, a key or TLS, is needed here too.
    let lacks_tls = (policy.requires_tls_for_http || policy.requires_tls_for_bolt)
        && head.extensions.get::<OverTls>().is_none()
        && !policy.is_local(&head.headers, peer);
    let free = if lacks_tls || needs_key(policy, meta_state) {
        AdminRole::Nothing
    } else {
        AdminRole::Read
    };
    let needs = route.required_role;
    let is_anonymous = matches!(credentials, CredentialCheck::Missing) && !lacks_tls;
    let granted = grant(policy, credentials, &head.headers, peer, meta_state);
    let granted = granted.map(|it| it.with_member(meta_state));
    let mut configs = match (route.configs.is_some(), &granted) {
        (true, Ok(grant)) => grant.config_rights(),
        (true, Err(_)) if is_anonymous => anonymous_rights(policy, head, peer, meta_state),
        _ => Rights::default(),
    };
    let permission = route.config_permission();
    let member = granted.as_ref().ok().and_then(|it| it.member.as_ref());
    let has_permission = match permission {
        Some(permission) => configs.has_any(permission),
        None => member.is_some_and(|it| route.members.admits(it)),
    };
    let grant = match granted {
        Ok(grant) if grant.admin_role >= needs || has_permission => grant,
        _ if needs <= free || has_permission => AuthMethod::Anonymous.with(AdminRole::Nothing),
        Ok(_) if route.configs == Some(ConfigUse::Propose) => return Err(PROPOSE_DENIED),
        Ok(_) if route.carries_configs() => return Err(WRITE_DENIED),
        Ok(_) if permission.is_some() => return Err(READ_DENIED),
        Ok(_) => return Err(route.members.denial().unwrap_or(permission_denied(needs))),
        Err(error) => return Err(error),
    };
    configs.lists_all = grant.admin_role.max(free) >= AdminRole::Read;
    Ok(AdminGrant { configs, ..grant })
}

/// The rights of a request that has no credentials and is not trusted. While no key exists, a
/// browser may read entries from an address whose programs are trusted.
fn anonymous_rights(
    policy: &AccessPolicy,
    head: &RequestHead,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> Rights {
    let rights = if !needs_key(policy, meta_state)
        && policy.may_administer(&head.headers, peer, meta_state)
    {
        Rights::all_configs()
    } else {
        Rights::find(meta_state, None)
    };
    rights.read_only()
}

fn needs_key(policy: &AccessPolicy, meta_state: &MetaState) -> bool {
    policy.requires_keys || is_closed(meta_state)
}

fn authenticate(
    policy: &AccessPolicy,
    head: &RequestHead,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> CredentialCheck {
    let by_certificate = |is_trusted: bool| {
        // Ignore a browser's certificate: it is sent automatically, whichever page triggers the
        // request.
        let certificate = head.extensions.get::<Arc<PeerCertificate>>();
        let certificate = certificate.filter(|_| !is_from_browser(&head.headers))?;
        let by = AuthMethod::Certificate(certificate.name.clone());
        if is_operator_certificate(certificate) {
            return Some(CredentialCheck::Valid(by.with(AdminRole::Administer)));
        }
        let key = Member::find(&certificate.name, true, meta_state)?.key;
        let uses_configs = [&key.read_config, &key.write_config, &key.propose_config]
            .iter()
            .any(|it| !it.is_empty());
        // A provider's certificate must not cost a trusted caller its role.
        let is_member = key.has_permissions() && !is_trusted;
        let is_of_use = key.power() > AdminRole::Nothing || uses_configs || is_member;
        is_of_use.then(|| CredentialCheck::Valid(by.with(key.power())))
    };
    // Commands send the local token unasked, so it yields to a certificate, and changes nothing on a
    // node without keys.
    let given = bearer(&head.headers);
    let Some(given) = given.filter(|it| !policy.is_local_token(it)) else {
        if given.is_some() && policy.is_secured(meta_state) {
            let grant = AuthMethod::LocalToken.with(AdminRole::Administer);
            return by_certificate(true).unwrap_or(CredentialCheck::Valid(grant));
        }
        let is_trusted = policy.may_administer(&head.headers, peer, meta_state);
        return by_certificate(is_trusted).unwrap_or(CredentialCheck::Missing);
    };
    let checked = if head.extensions.get::<VerifiedSecret>().is_some() {
        Ok(identify(policy, given, meta_state))
    } else {
        let verified = check_secret(policy, given, peer, meta_state);
        verified.map(|it| identify(policy, it?.reveal(), meta_state))
    };
    match checked {
        Ok(Some(grant)) => CredentialCheck::Valid(grant),
        Ok(None) => CredentialCheck::Invalid,
        Err(wait) => CredentialCheck::Throttled(wait),
    }
}

/// The claim of a credential that has the form `name:password`.
fn password_claim(
    policy: &AccessPolicy,
    given: &str,
    meta_state: &MetaState,
) -> Option<PasswordClaim> {
    let (name, password) = given.split_once(':').filter(|_| !policy.is_token(given))?;
    let (key, root) = (AccessKey::find(meta_state, name)?, policy.root_secret.as_ref()?);
    key.password_claim(root, name, password, Clock::now().wall_ms)
}

/// What a request must wait for before [`check_secret`].
pub fn prepare(
    policy: &AccessPolicy,
    given: &str,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> Option<Preparation> {
    let claim = password_claim(policy, given, meta_state);
    policy.node_guard.prepare_passwords(claim, peer.ip(), 0)
}

/// Checks the admin token, or an access key given as `name:secret` or `name:password`. Returns a
/// right credential, with the derived secret in place of a password. The error is how long the
/// address must wait.
pub fn check_secret(
    policy: &AccessPolicy,
    given: &str,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> Result<Option<MaskedString>, Duration> {
    if let (Some(claim), Some(root)) =
        (password_claim(policy, given, meta_state), &policy.root_secret)
    {
        let born_ms = login::check_claim(policy, &claim, peer)?;
        return Ok(born_ms.map(|born_ms| login::credential(root, &claim.name, born_ms)));
    }
    let is_right = match identify(policy, given, meta_state).map(|it| it.method) {
        // A Nacos client that was redirected here is not guessing.
        None if is_issued_token(given) => Ok(false),
        Some(AuthMethod::Key(_)) => {
            policy.judge(GuessTarget::of_bearer(given), given, peer, Some(SecretKind::Generated))
        }
        _ => policy.check_token(given, peer, needs_key(policy, meta_state)),
    }?;
    Ok(is_right.then(|| MaskedString::new(given.to_owned())))
}

/// Returns the grant of a bearer token, if it is right.
fn identify(policy: &AccessPolicy, given: &str, meta_state: &MetaState) -> Option<AdminGrant> {
    if policy.is_token(given) {
        return Some(AuthMethod::Token.with(AdminRole::Administer));
    }
    let (name, secret) = given.rsplit_once(':')?;
    let key = AccessKey::find(meta_state, name)?;
    key.match_secret(policy.root_secret.as_ref()?, name, secret, Clock::now().wall_ms)?;
    let member = Member::find(name, false, meta_state)?;
    Some(AuthMethod::Key(name.into()).with(member.key.power()))
}

fn grant(
    policy: &AccessPolicy,
    credentials: CredentialCheck,
    headers: &HeaderMap,
    peer: SocketAddr,
    meta_state: &MetaState,
) -> Result<AdminGrant, ApiError> {
    match credentials {
        CredentialCheck::Valid(grant) => return Ok(grant),
        CredentialCheck::Invalid => {
            return Err(ApiError::Unauthorized {
                why: message!(
                    "invalid_token",
                    "invalid bearer token: send the admin token, or an access key as NAME:SECRET"
                ),
            });
        }
        CredentialCheck::Throttled(wait) => return Err(ApiError::TooManyAttempts { wait }),
        CredentialCheck::Missing => (),
    }
    if is_from_browser(headers) {
        return Err(ApiError::Forbidden {
            why: message!(
                "browser_needs_token",
                "browser requests need a bearer token for this operation"
            ),
        });
    }
    if !policy.may_administer(headers, peer, meta_state) {
        // The caller would be trusted if the registry had no keys.
        if policy.is_trusted(headers, peer) {
            return Err(ApiError::Unauthorized {
                why: message!(
                    "loopback_without_rights",
                    "loopback alone gives no rights: send an access key or the token in local.token of the data directory (run commands with sudo), or set [admin] trust_loopback = true"
                ),
            });
        }
        return Err(missing_credentials(policy, policy.is_local(headers, peer)));
    }
    let method = if policy.is_open { AuthMethod::Open } else { AuthMethod::Loopback };
    Ok(method.with(AdminRole::Administer))
}

fn missing_credentials(policy: &AccessPolicy, is_local: bool) -> ApiError {
    match (&policy.token, is_local) {
        (Some(_), true) => ApiError::Unauthorized {
            why: message!(
                "needs_token_locally",
                "authentication required: send a bearer token; local requests need one too unless [admin] trust_loopback = true"
            ),
        },
        (Some(_), false) => ApiError::Unauthorized {
            why: message!("needs_token", "authentication required: send a bearer token"),
        },
        (None, true) => ApiError::Forbidden {
            why: message!(
                "local_admin_disabled",
                "local admin requests are disabled: set [admin] token or [admin] trust_loopback = true on the node"
            ),
        },
        (None, false) => ApiError::Forbidden {
            why: message!(
                "remote_needs_credentials",
                "remote admin requests need credentials: set [admin] token on the node, or use an operator certificate or an access key created with --may"
            ),
        },
    }
}

/// The error for a valid key or certificate whose role is insufficient.
pub(crate) fn permission_denied(needs: AdminRole) -> ApiError {
    let why = match needs {
        AdminRole::Nothing | AdminRole::Read => {
            message!(
                "needs_read",
                "permission denied: this request needs the read permission (`rollcall access add-key NAME --may read`)"
            )
        }
        AdminRole::Operate => {
            message!(
                "needs_operate",
                "permission denied: this request needs the operate permission (`rollcall access add-key NAME --may operate`)"
            )
        }
        AdminRole::Administer => {
            message!(
                "needs_administer",
                "permission denied: this request needs the administer permission (`rollcall access add-key NAME --may administer`)"
            )
        }
    };
    ApiError::Forbidden { why }
}
