//! Decides which HTTP requests are trusted, and which host names this node accepts.
//!
//! Without a configured token or an access key, requests from this host may make changes. Otherwise
//! all requests need credentials by default, because behind a sidecar, port-forward or proxy every
//! request comes from this host.
//!
//! A browser request is never trusted without a token. Any web page can trigger one, even under its
//! own host name after pointing that name at this node (DNS rebinding).

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, FORWARDED, HOST, HeaderName, HeaderValue};
use rollcall_cluster::link::Secret;
use rollcall_core::access::{Attempt, GuessTarget, SecretKind, Verdict};
use rollcall_io::http::RequestHead;
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::AccessKeys;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_protocol::support::networks::Networks;
use rollcall_protocol::{message, proxy};

use super::browser::is_from_browser;
use super::reply::ApiError;
use crate::auth::node_guard::NodeGuard;
use crate::config::{Config, MaskedString, TlsMode};

/// The certificate role that grants full admin access.
const OPERATOR: &str = "operator";

const FORWARDED_FOR: HeaderName = HeaderName::from_static(proxy::FORWARDED_FOR);
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The access policy of the admin server. The client ports apply parts of it.
#[derive(Clone)]
pub struct AccessPolicy {
    /// The admin bearer token.
    pub token: Option<MaskedString>,
    /// Whether any program may make changes without a token.
    pub is_open: bool,
    /// The token in the data directory, for commands on this host.
    pub local_token: Option<MaskedString>,
    /// Whether programs on this host may make changes without a token.
    pub trust_loopback: bool,
    /// Whether that trust ends when the registry is [secured](Self::is_secured).
    pub is_trust_temporary: bool,
    /// Whether a first user is configured.
    pub has_first_user: bool,
    /// Set while a starting node of a cluster cannot know whether the cluster has access keys.
    pub awaits_settings: Arc<AtomicBool>,
    /// This host's addresses other than loopback. The kernel drops remote packets that claim one as
    /// their source.
    pub local_ips: Vec<IpAddr>,
    /// The host names that requests may use, in lower case. IP addresses and `localhost` are always
    /// accepted.
    pub host_names: Vec<String>,
    /// Whether programs other than browsers may use any host name, as `allow_unauthenticated_admin = true` promises.
    pub accepts_any_host_name: bool,
    /// The proxies that may name their clients.
    pub trusted_proxies: Networks,
    /// The header in which those proxies name the console's user.
    pub console_user_header: Option<HeaderName>,
    /// The secret from which the secrets of access keys are derived.
    pub root_secret: Option<Secret>,
    /// Whether reading anything beyond the vital routes needs credentials even while no access key
    /// exists.
    pub requires_keys: bool,
    /// Whether unauthenticated remote clients may use the client API on the session port.
    pub allows_remote_clients: bool,
    /// Whether the Nacos ports or the admin ports require TLS.
    pub requires_tls_for_http: bool,
    /// Whether the Bolt port requires TLS.
    pub requires_tls_for_bolt: bool,
    /// The throttle and the refusal counters, shared by all copies of this policy.
    pub node_guard: Arc<NodeGuard>,
}

impl Default for AccessPolicy {
    fn default() -> Self {
        Self {
            token: None,
            is_open: false,
            local_token: None,
            trust_loopback: true,
            is_trust_temporary: false,
            has_first_user: false,
            awaits_settings: Arc::default(),
            local_ips: Vec::new(),
            host_names: Vec::new(),
            accepts_any_host_name: false,
            trusted_proxies: Networks::default(),
            console_user_header: None,
            root_secret: None,
            requires_keys: false,
            allows_remote_clients: true,
            requires_tls_for_http: false,
            requires_tls_for_bolt: false,
            node_guard: Arc::default(),
        }
    }
}

impl AccessPolicy {
    /// The policy that `config` describes.
    pub fn from_config(config: &Config) -> Self {
        let (admin, tls) = (&config.admin, &config.tls);
        let listened = [config.session.http, config.meta.http, config.data.http];
        let advertised = config.node.advertise.iter();
        let advertised = advertised.map(|advertise| advertise.host().to_ascii_lowercase());
        Self {
            token: admin.token.clone(),
            is_open: config.open_admin_setting().is_some(),
            local_token: None,
            trust_loopback: admin.trusts_loopback_without_keys(),
            is_trust_temporary: admin.trust_loopback.is_none(),
            has_first_user: config.access.first_user.is_some(),
            awaits_settings: Arc::new(AtomicBool::new(config.cluster.is_enabled())),
            local_ips: listened.map(|it| it.first().ip().to_canonical()).to_vec(),
            host_names: advertised.chain(admin.host_names.clone()).collect(),
            accepts_any_host_name: admin.allow_unauthenticated_admin == Some(true),
            trusted_proxies: config.access.trusted_proxies.0.clone(),
            console_user_header: config.access.console_user_header.clone().map(|it| it.0),
            root_secret: None,
            requires_keys: config.access.requires_keys(),
            allows_remote_clients: config.allows_remote_http_clients(),
            requires_tls_for_http: [tls.nacos, tls.http].contains(&TlsMode::Require),
            requires_tls_for_bolt: tls.bolt == TlsMode::Require,
            node_guard: Arc::default(),
        }
    }

    /// Sets the secret from which the secrets of access keys are derived.
    pub fn with_root(mut self, root_secret: Option<Secret>) -> Self {
        self.root_secret = root_secret;
        self
    }

    /// The access keys of a node that has loaded none.
    pub fn empty_keys(&self) -> AccessKeys {
        if self.requires_keys {
            AccessKeys::required(self.root_secret.clone())
        } else {
            AccessKeys::new(self.root_secret.clone())
        }
    }

    /// Checks that a client may reach the client API, which then checks its access key.
    pub fn check_client(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
        meta_state: &MetaState,
    ) -> Result<(), ApiError> {
        if is_from_browser(&head.headers) {
            self.check_host(head)?;
        }
        let is_allowed = self.allows_remote_clients || is_closed(meta_state);
        if is_allowed || self.is_local(&head.headers, peer) {
            Ok(())
        } else {
            Err(ApiError::Forbidden {
                why: message!(
                    "remote_clients_denied",
                    "clients on other hosts are not allowed: create an access key (`rollcall access add-key`), or add \"nacos\" to [access] open"
                ),
            })
        }
    }

    /// Whether a request to the `/v1` API needs TLS. That API has no setting of its own, and offers
    /// what the other ports offer. If only Bolt requires TLS, programs on this host are exempt.
    pub fn requires_tls_for_v1(&self, headers: &HeaderMap, peer: SocketAddr) -> bool {
        self.requires_tls_for_http || self.requires_tls_for_bolt && !self.is_local(headers, peer)
    }

    /// Checks a bearer token that names no key, like [`Self::judge`]. It is not a guess if
    /// the node has no secret at all.
    pub fn check_token(
        &self,
        given: &str,
        peer: SocketAddr,
        needs_key: bool,
    ) -> Result<bool, Duration> {
        // It cannot be guessed, and the clients of a proxy on this host must not get it blocked.
        if self.is_local_token(given) {
            return Ok(true);
        }
        if self.token.is_none() && !needs_key {
            return Ok(false);
        }
        let right = self.is_token(given).then_some(SecretKind::Chosen);
        self.judge(GuessTarget::of_bearer(given), given, peer, right)
    }

    /// Whether this is the admin token or the local one. The caller must not reveal the result without
    /// [`Self::check_token`].
    pub fn is_token(&self, given: &str) -> bool {
        self.token.as_ref().is_some_and(|it| it.matches(given)) || self.is_local_token(given)
    }

    /// Whether this is the token in the data directory.
    pub fn is_local_token(&self, given: &str) -> bool {
        self.local_token.as_ref().is_some_and(|it| it.matches(given))
    }

    /// Counts an attempt in the throttle of wrong secrets, and returns whether it is `right`. The error is
    /// how long the address must wait.
    pub fn judge(
        &self,
        target: GuessTarget,
        given: &str,
        peer: SocketAddr,
        right: Option<SecretKind>,
    ) -> Result<bool, Duration> {
        let (name, secret) = given.split_once(':').unwrap_or((given, ""));
        let attempt = Attempt::new(target, [name, secret], right);
        match self.node_guard.judge(peer.ip(), &attempt) {
            Verdict::Wait(wait) => Err(wait),
            Verdict::Right | Verdict::Wrong(_) => Ok(right.is_some()),
        }
    }

    /// Whether the registry has had an access key, is about to get one, or may have one that this
    /// node has not received. The local token then takes the place of the trust in loopback.
    pub fn is_secured(&self, meta_state: &MetaState) -> bool {
        self.has_first_user || self.awaits_settings.load(Ordering::Relaxed) || is_closed(meta_state)
    }

    /// Whether a program may make admin changes without credentials.
    pub fn may_administer(
        &self,
        headers: &HeaderMap,
        peer: SocketAddr,
        meta_state: &MetaState,
    ) -> bool {
        let has_trust_ended = self.is_trust_temporary && self.is_secured(meta_state);
        self.is_open || !has_trust_ended && self.is_trusted(headers, peer)
    }

    /// Whether a program is an operator without credentials, while the registry has had no key.
    pub fn is_trusted(&self, headers: &HeaderMap, peer: SocketAddr) -> bool {
        self.is_open || self.trust_loopback && self.is_local(headers, peer)
    }

    /// Whether the request originates on this host. One that a local proxy forwarded does not.
    pub fn is_local(&self, headers: &HeaderMap, peer: SocketAddr) -> bool {
        let is_forwarded =
            || [FORWARDED, FORWARDED_FOR, REAL_IP].iter().any(|name| headers.contains_key(name));
        let peer = peer.ip().to_canonical();
        (peer.is_loopback() || self.local_ips.contains(&peer)) && !is_forwarded()
    }

    /// Rejects unknown host names, which defeats DNS rebinding. A request without a host name
    /// passes, because browsers always send one.
    pub fn check_host(&self, head: &RequestHead) -> Result<(), ApiError> {
        if self.accepts_any_host_name && !is_from_browser(&head.headers) {
            return Ok(());
        }
        let hosts = head.headers.get_all(HOST).iter();
        let hosts = hosts.map(|host: &HeaderValue| host.to_str().ok());
        let mut names = hosts.chain(head.uri.host().map(Some));
        if names.all(|name| name.is_some_and(|name| self.is_own_host_name(name))) {
            Ok(())
        } else {
            Err(ApiError::Misdirected {
                why: message!(
                    "unknown_host",
                    "unknown name in the Host header: use the node's IP address, or add the name to [admin] host_names"
                ),
            })
        }
    }

    /// Whether `host`, with or without a port, is a name of this node.
    pub fn is_own_host_name(&self, host: &str) -> bool {
        let name = match host.strip_prefix('[') {
            Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
            None => host.rsplit_once(':').map_or(host, |(name, _)| name),
        };
        if host.parse::<IpAddr>().is_ok() || name.parse::<IpAddr>().is_ok() {
            return true;
        }
        is_same_name(name, "localhost") || self.is_listed_host_name(name)
    }

    /// Whether the configuration lists this name, which has no port.
    pub fn is_listed_host_name(&self, name: &str) -> bool {
        self.host_names.iter().any(|listed| is_same_name(name, listed))
    }
}

impl fmt::Debug for AccessPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("has_token", &self.token.is_some())
            .field("is_open", &self.is_open)
            .field("trust_loopback", &self.trust_loopback)
            .field("host_names", &self.host_names)
            .finish()
    }
}

fn is_same_name(given: &str, own: &str) -> bool {
    given.strip_suffix('.').unwrap_or(given).eq_ignore_ascii_case(own)
}

/// The bearer token of the `Authorization` header.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    // A name or a password need not be ASCII.
    let value = std::str::from_utf8(headers.get(AUTHORIZATION)?.as_bytes()).ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Whether a certificate grants full admin access.
pub fn is_operator_certificate(certificate: &PeerCertificate) -> bool {
    &*certificate.role == OPERATOR
}
