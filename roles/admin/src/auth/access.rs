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
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, EffectiveKey, PasswordClaim};
use rollcall_protocol::nacos::credentials::is_issued_token;

use super::config_store_rights::{ConfigRights, PROPOSE_DENIED, READ_DENIED, WRITE_DENIED};
use super::login;
use super::member::Member;
use super::route_policy::{ConfigUse, RoutePolicy};

/// How a request was authenticated, and the admin role that this grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdminGrant {
    method: AuthMethod,
    pub(crate) admin_role: AdminRole,
    /// Empty unless the route uses config entries.
    pub(crate) configs: ConfigRights,
    /// The permissions of the caller's key, if it has one.
    pub(crate) member: Option<Member>,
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

pub(crate) const TOKEN_NAME: &str = "admin token";

impl AuthMethod {
    fn with(self, admin_role: AdminRole) -> AdminGrant {
        AdminGrant { method: self, admin_role, configs: ConfigRights::default(), member: None }
    }
}

impl AdminGrant {
    /// How the config history names the caller. Empty without a credential of its own.
    pub(crate) fn credential_name(&self) -> &str {
        match &self.method {
            AuthMethod::Key(name) | AuthMethod::Certificate(name) => name,
            AuthMethod::Token => TOKEN_NAME,
            AuthMethod::Anonymous
            | AuthMethod::Loopback
            | AuthMethod::LocalToken
            | AuthMethod::Open => "",
        }
    }

    /// Moves the rights for config entries out of the grant.
    pub(crate) fn take_configs(&mut self) -> ConfigRights {
        self.configs.shares_token_name =
            !matches!(self.method, AuthMethod::Token) && self.credential_name() == TOKEN_NAME;
        std::mem::take(&mut self.configs)
    }

    /// Whether the caller may see every service, and the name of every config entry.
    pub(crate) fn sees_all(&self) -> bool {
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

    fn config_rights(&self, meta_state: &MetaState) -> ConfigRights {
        match &self.method {
            _ if self.admin_role == AdminRole::Administer => ConfigRights::all(),
            AuthMethod::Key(name) | AuthMethod::Certificate(name) => {
                ConfigRights::of_key(name, meta_state)
            }
            _ => ConfigRights::default(),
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
pub(crate) fn check(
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
        (true, Ok(grant)) => grant.config_rights(meta_state),
        (true, Err(_)) if is_anonymous => anonymous_rights(policy, head, peer, meta_state),
        _ => ConfigRights::default(),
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
) -> ConfigRights {
    let rights = if !needs_key(policy, meta_state)
        && policy.may_administer(&head.headers, peer, meta_state)
    {
        ConfigRights::all()
    } else {
        ConfigRights::of_key(ANONYMOUS, meta_state)
    };
    rights.without_writing()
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
        let key = EffectiveKey::find(meta_state, &certificate.name)?;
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
pub(crate) fn prepare(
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
pub(crate) fn check_secret(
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
    let key = EffectiveKey::find(meta_state, name)?;
    key.match_secret(policy.root_secret.as_ref()?, name, secret, Clock::now().wall_ms)?;
    Some(AuthMethod::Key(name.into()).with(key.power()))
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
                why: "invalid bearer token: send the admin token, or an access key as NAME:SECRET",
            });
        }
        CredentialCheck::Throttled(wait) => return Err(ApiError::TooManyAttempts { wait }),
        CredentialCheck::Missing => (),
    }
    if is_from_browser(headers) {
        return Err(ApiError::Forbidden {
            why: "browser requests need a bearer token for this operation",
        });
    }
    if !policy.may_administer(headers, peer, meta_state) {
        // The caller would be trusted if the registry had no keys.
        if policy.is_trusted(headers, peer) {
            return Err(ApiError::Unauthorized {
                why: "loopback alone gives no rights: send an access key or the token in local.token of the data directory (run commands with sudo), or set [admin] trust_loopback = true",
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
            why: "authentication required: send a bearer token; local requests need one too unless [admin] trust_loopback = true",
        },
        (Some(_), false) => {
            ApiError::Unauthorized { why: "authentication required: send a bearer token" }
        }
        (None, true) => ApiError::Forbidden {
            why: "local admin requests are disabled: set [admin] token or [admin] trust_loopback = true on the node",
        },
        (None, false) => ApiError::Forbidden {
            why: "remote admin requests need credentials: set [admin] token on the node, or use an operator certificate or an access key created with --may",
        },
    }
}

/// The error for a valid key or certificate whose role is insufficient.
pub(crate) fn permission_denied(needs: AdminRole) -> ApiError {
    let why = match needs {
        AdminRole::Nothing | AdminRole::Read => {
            "permission denied: this request needs the read permission (`rollcall access add-key NAME --may read`)"
        }
        AdminRole::Operate => {
            "permission denied: this request needs the operate permission (`rollcall access add-key NAME --may operate`)"
        }
        AdminRole::Administer => {
            "permission denied: this request needs the administer permission (`rollcall access add-key NAME --may administer`)"
        }
    };
    ApiError::Forbidden { why }
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use rollcall_base::config::Config;
    use rollcall_cluster::link::Secret;
    use rollcall_meta_core::MetaCommand;

    use super::*;
    use crate::Role;
    use crate::auth::route_policy::MemberRule;
    use crate::server::routes::{self, Route};

    const FAR: &str = "10.0.0.9:5000";
    const NEAR: &str = "127.0.0.1:5000";
    const TOKEN: (&str, &str) = ("authorization", "Bearer s3cret");

    /// The status with which a request is rejected, if it is.
    fn rejection(
        access: &AccessPolicy,
        path: &str,
        peer: &str,
        headers: &[(&'static str, &'static str)],
    ) -> Option<u16> {
        let mut request = hyper::Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let head = request.body(()).expect("a request").into_parts().0;
        let found = routes::find(Role::Meta, &Method::GET, head.uri.path()).expect("a path");
        let checked = super::check(
            access,
            found.route.policy,
            &head,
            peer.parse().expect("an address"),
            &MetaState::default(),
        );
        checked.err().map(|error| error.status().as_u16())
    }

    fn check(
        access: &AccessPolicy,
        peer: &str,
        headers: &[(&'static str, &'static str)],
    ) -> Option<u16> {
        rejection(access, "/stopPushDataSwitch/open", peer, headers)
    }

    fn with_token() -> AccessPolicy {
        AccessPolicy {
            token: Some(MaskedString::new("s3cret".to_owned())),
            trust_loopback: false,
            ..AccessPolicy::default()
        }
    }

    #[test]
    fn without_a_token_only_the_host_itself_may_change_things() {
        let access = AccessPolicy::default();

        assert_eq!(check(&access, NEAR, &[]), None);
        assert_eq!(check(&access, "[::1]:5000", &[]), None);
        assert_eq!(check(&access, "[::ffff:127.0.0.1]:5000", &[]), None);
        assert_eq!(check(&access, FAR, &[]), Some(403));
        assert_eq!(check(&access, FAR, &[TOKEN]), Some(401));
    }

    #[test]
    fn the_bind_address_counts_as_local() {
        let variables =
            [("ROLLCALL__NODE__BIND", "10.0.0.1"), ("ROLLCALL__ACCESS__OPEN", "bolt,nacos")];
        let variables = variables.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let config = Config::load(None, variables, []).expect("an address");
        let access = AccessPolicy::from_config(&config);

        assert_eq!(check(&access, "10.0.0.1:5000", &[]), None);
        assert_eq!(check(&access, FAR, &[]), Some(403));
    }

    #[test]
    fn a_configured_token_is_required_from_all_hosts() {
        let access = with_token();

        for peer in [FAR, NEAR] {
            assert_eq!(check(&access, peer, &[]), Some(401));
            assert_eq!(check(&access, peer, &[TOKEN]), None);
            let spaced = ("authorization", "bearer  s3cret");
            assert_eq!(check(&access, peer, &[spaced]), None);
        }
        for wrong in
            ["Bearer s3cre", "Bearer s3crett", "Bearer s3creT", "Basic s3cret", "Bearer ", "s3cret"]
        {
            let wrong = ("authorization", wrong);
            assert_eq!(check(&access, FAR, &[wrong]), Some(401), "{wrong:?}");
        }
    }

    #[test]
    fn an_operator_can_trust_loopback_beside_the_token() {
        let access = AccessPolicy { trust_loopback: true, ..with_token() };

        assert_eq!(check(&access, NEAR, &[]), None);
        assert_eq!(check(&access, FAR, &[]), Some(401));
        let guess = ("authorization", "Bearer guess");
        assert_eq!(check(&access, NEAR, &[guess]), Some(401));
        let forwarded = ("x-forwarded-for", "10.0.0.9");
        assert_eq!(check(&access, NEAR, &[forwarded]), Some(401));
        let anonymous = AccessPolicy { trust_loopback: false, ..AccessPolicy::default() };
        assert_eq!(check(&anonymous, NEAR, &[]), Some(403));
    }

    #[test]
    fn a_forwarded_request_is_not_local() {
        let forwarded = ("forwarded", "for=10.0.0.9");

        assert_eq!(check(&AccessPolicy::default(), NEAR, &[forwarded]), Some(403));
    }

    #[test]
    fn a_browser_may_change_nothing_without_the_token() {
        let open = AccessPolicy { is_open: true, ..AccessPolicy::default() };
        let signs = [
            ("origin", "https://example.org"),
            ("origin", "http://127.0.0.1:9615"),
            ("referer", "http://127.0.0.1:9615/"),
            ("sec-fetch-site", "same-origin"),
            ("sec-fetch-mode", "navigate"),
            ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)"),
        ];

        for sign in signs {
            assert_eq!(check(&AccessPolicy::default(), NEAR, &[sign]), Some(403));
            assert_eq!(check(&open, FAR, &[sign]), Some(403), "{sign:?}");
            assert_eq!(check(&with_token(), NEAR, &[sign, TOKEN]), None);
            let read_rejection =
                rejection(&AccessPolicy::default(), "/digest/pushSwitch", FAR, &[sign]);
            assert_eq!(read_rejection, None);
        }
        assert_eq!(check(&open, FAR, &[("user-agent", "curl/8.5.0")]), None);
    }

    #[test]
    fn an_unknown_host_name_is_rejected() {
        let access =
            AccessPolicy { host_names: vec!["registry.example".into()], ..AccessPolicy::default() };
        let host = |name| [("host", name)];

        for ours in [
            "127.0.0.1:9615",
            "10.0.0.1",
            "[::1]:9615",
            "[fd00::1]",
            "localhost:9615",
            "LOCALHOST",
            "Registry.Example.:9615",
        ] {
            assert_eq!(check(&access, NEAR, &host(ours)), None, "{ours}");
        }
        for theirs in ["evil.example:9615", "127.0.0.1.evil.example", "localhost.evil.example", ""]
        {
            let changed = check(&access, NEAR, &host(theirs));
            let questioned = rejection(&access, "/digest/pushSwitch", NEAR, &host(theirs));
            assert_eq!((changed, questioned), (Some(421), Some(421)), "{theirs}");
        }
        let proxied = "http://evil.example/digest/pushSwitch";
        assert_eq!(rejection(&access, proxied, NEAR, &host("localhost")), Some(421));
    }

    #[test]
    fn probes_and_token_holders_may_use_any_host_name() {
        let other = ("host", "rollcall-0.registry.svc");

        assert_eq!(rejection(&with_token(), "/livez", FAR, &[other]), None);
        assert_eq!(check(&with_token(), FAR, &[other, TOKEN]), None);
    }

    #[test]
    fn an_open_admin_api_allows_remote_changes() {
        let access = AccessPolicy { is_open: true, ..AccessPolicy::default() };

        assert_eq!(check(&access, FAR, &[]), None);
    }

    fn configured(key: &str, value: &str) -> AccessPolicy {
        let variable = (format!("ROLLCALL__{key}"), value.to_owned());
        AccessPolicy::from_config(&Config::load(None, [variable], []).expect("a valid setting"))
    }

    #[test]
    fn loopback_is_not_trusted_before_a_node_has_its_first_user_or_the_settings() {
        let first_user = configured("ACCESS__FIRST_PASSWORD", "a-long-password");
        let joining = configured("CLUSTER__META", "127.0.0.1");

        assert_eq!(check(&first_user, NEAR, &[]), Some(401));
        assert_eq!(check(&joining, NEAR, &[]), Some(401));
        assert_eq!(check(&configured("ACCESS__OPEN", ""), NEAR, &[]), None);
    }

    #[test]
    fn allow_unauthenticated_admin_admits_remote_programs_but_no_browser() {
        let key = "ADMIN__ALLOW_UNAUTHENTICATED_ADMIN";
        let (allowed, denied) = (configured(key, "true"), configured(key, "false"));
        let (name, page) = (("host", "registry.example"), ("origin", "http://a.example"));

        assert_eq!(check(&allowed, FAR, &[]), None);
        assert_eq!(check(&allowed, FAR, &[name]), None);
        assert_eq!(check(&allowed, FAR, &[page]), Some(403));
        assert_eq!(check(&allowed, FAR, &[name, page]), Some(421));
        assert!(!allowed.requires_keys);
        assert_eq!(check(&denied, FAR, &[]), Some(403));
        assert_eq!(check(&denied, NEAR, &[name]), Some(421));
    }

    /// Stores one access key per admin role. Returns each role, key name and bearer header.
    fn keys_for_all_roles(root: &Secret) -> (MetaState, Vec<(AdminRole, &'static str, String)>) {
        let mut meta_state = MetaState::default();
        let keys = AdminRole::ALL.map(|admin_role| {
            let (name, key) =
                (admin_role.as_str(), AccessKey::new(Vec::new(), Vec::new(), admin_role, 1));
            let secret = format!("Bearer {name}:{}", key.secret(root, name));
            let put = MetaCommand::Put {
                data_info_id: AccessKey::id(name),
                version: 1,
                value: key.value(),
            };
            meta_state.apply(put).expect("there is room");
            (admin_role, name, secret)
        });
        (meta_state, keys.into())
    }

    /// Checks every route against every kind of caller, so a new route is covered automatically.
    #[test]
    fn with_keys_every_route_requires_its_admin_role() {
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let (meta_state, keys) = keys_for_all_roles(&root);
        let access = AccessPolicy {
            root_secret: Some(root),
            trust_loopback: false,
            ..AccessPolicy::default()
        };
        let allows = |route: &Route, headers: &[(&str, &str)], certificate: [&str; 2]| {
            let mut request = hyper::Request::builder()
                .method(route.method.clone())
                .uri(route.path.replace(['{', '}'], ""));
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let [name, role] = certificate.map(Into::into);
            let request = request.extension(Arc::new(PeerCertificate { name, role }));
            let head = request.body(()).expect("a request").into_parts().0;
            let peer = FAR.parse().expect("an address");
            super::check(&access, route.policy, &head, peer, &meta_state).is_ok()
        };
        let mut open_to = [0; AdminRole::ALL.len()];
        let routes = [Role::Session, Role::Meta, Role::Data].map(routes::table);
        for route in routes.into_iter().flatten() {
            let (path, needs) = (route.path, route.policy.required_role);
            let is_open = needs == AdminRole::Nothing;
            assert_eq!(is_open, route.policy.urgency == Urgency::Vital, "{path}");
            assert!(!route.policy.is_change || needs >= AdminRole::Operate, "{path}");
            let unknown = ["somebody", "client"];
            for (number, (admin_role, name, secret)) in keys.iter().enumerate() {
                let may = *admin_role >= needs;
                open_to[number] += usize::from(may);
                let by_key = may || route.policy.members == MemberRule::AnyKey;
                let bearer = ("authorization", &**secret);
                let by_page = [("origin", "https://example.org")];
                assert_eq!(allows(route, &[bearer], unknown), by_key, "{path} {name}");
                // The certificate of a key that may do nothing is no credential.
                let by_certificate = may || by_key && *admin_role > AdminRole::Nothing;
                assert_eq!(allows(route, &[], [name, "client"]), by_certificate, "{path} {name}");
                assert_eq!(allows(route, &by_page, [name, "client"]), is_open, "{path}");
            }
            for headers in [
                &[][..],
                &[("authorization", "Bearer administer:")],
                &[("authorization", "Bearer administer")],
                &[("x-forwarded-for", "127.0.0.1")],
                &[("host", "evil.example")],
            ] {
                assert_eq!(allows(route, headers, unknown), is_open, "{path} {headers:?}");
            }
            assert!(allows(route, &[], ["somebody", "operator"]), "{path}");
        }
        assert!(open_to.is_sorted_by(|less, more| less < more), "{open_to:?}");
    }

    #[test]
    fn a_token_does_not_show_in_logs() {
        assert!(!format!("{:?}", with_token()).contains("s3cret"));
    }
}
