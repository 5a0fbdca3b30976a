//! The registry's addresses and the client's options.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rollcall_client_core::limits;
use rollcall_client_core::{ClientIdentity, PoolOptions};
use rollcall_protocol::model::names::DEFAULT_ZONE;
use rollcall_protocol::sofa::Signer;

use crate::{Balancer, CallInfo, CallStep, Compression, Error, Event};

#[cfg(feature = "tls")]
use crate::tls::Tls;

/// The default timeout for an acknowledgement.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The registry's addresses and the client's options.
///
/// A string with one address, such as `"10.0.0.1:9603"`, or several separated by commas, converts to [`Settings::discover`].
///
/// ```
/// use std::time::Duration;
/// use rollcall_client::Settings;
///
/// let settings = Settings::discover(["10.0.0.1:9603", "10.0.0.2:9603"])
///     .app("shop")
///     .zone("east-1")
///     .key("shop", "the secret that `rollcall access add-key` printed")
///     .patience(Duration::from_secs(2))
///     .on_event(|event| eprintln!("registry: {event:?}"));
/// ```
#[derive(Clone)]
pub struct Settings {
    /// The nodes to fetch the server list from. Empty if the servers are given directly.
    pub(crate) discovery_nodes: Vec<Box<str>>,
    pub(crate) servers: Vec<Box<str>>,
    app: String,
    zone: String,
    key: Option<Signer>,
    pub(crate) patience: Duration,
    pub(crate) pool: PoolOptions,
    on_event: Option<OnEvent>,
    pub(crate) on_call: Option<OnCall>,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Tls>,
}

type OnEvent = Arc<dyn Fn(&Event) + Send + Sync>;
pub(crate) type OnCall = Arc<dyn Fn(&CallInfo, &CallStep) + Send + Sync>;

impl Settings {
    /// Fetches the server list from these nodes. Give the HTTP port of each, 9603 by default. The client refreshes the list before each
    /// connection and every 30 seconds, so servers can be added and removed.
    pub fn discover<T: AsRef<str>>(nodes: impl IntoIterator<Item = T>) -> Self {
        Self::with(addresses(nodes), Vec::new())
    }

    /// Connects directly to one of these servers, without discovery. Give the Bolt port of session nodes, 9600 by default.
    /// An address may have a weight for the [`Balancer`], as in `10.0.0.1:9600?weight=50`. The default is 100.
    pub fn servers<T: AsRef<str>>(servers: impl IntoIterator<Item = T>) -> Self {
        Self::with(Vec::new(), addresses(servers))
    }

    fn with(discovery_nodes: Vec<Box<str>>, servers: Vec<Box<str>>) -> Self {
        Self {
            discovery_nodes,
            servers,
            app: String::new(),
            zone: DEFAULT_ZONE.to_owned(),
            key: None,
            patience: DEFAULT_TIMEOUT,
            pool: PoolOptions {
                size: 1,
                balancer: Balancer::default(),
                compression: Compression::Zstd,
            },
            on_event: None,
            on_call: None,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Sets the application name that operators see for this client.
    #[must_use]
    pub fn app(mut self, app: impl Into<String>) -> Self {
        self.app = app.into();
        self
    }

    /// Sets the client's zone. Its publishers are listed in this zone, and subscriptions with [`Scope::Zone`](crate::Scope::Zone) see only
    /// this zone. The default is `DEFAULT_ZONE`.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = zone.into();
        self
    }

    /// Sets the access key, for a registry that requires one. The secret is used to sign requests and is never sent.
    #[must_use]
    pub fn key(mut self, name: &str, secret: &str) -> Self {
        self.key = Some(Signer::new(name, secret));
        self
    }

    /// Sets how long [`publish`](crate::Client::publish), [`republish`](crate::Publisher::republish) and
    /// [`unregister`](crate::Publisher::unregister) wait for an acknowledgement, and the default timeout of a
    /// [`Call`](crate::Call). The default is 5 seconds.
    #[must_use]
    pub fn patience(mut self, timeout: Duration) -> Self {
        self.patience = timeout;
        self
    }

    /// Sets a callback for every [`Event`]. It runs on the client's background thread or task, so it must return quickly.
    #[must_use]
    pub fn on_event(mut self, call: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.on_event = Some(Arc::new(call));
        self
    }

    /// Sets the number of connections in the pool, from 1 to 64. The default is 1.
    ///
    /// The connections are spread over the servers. Each is opened when it first has something to send, and is reopened in the
    /// background if it fails. All registrations of one service use the same connection, so they stay in order.
    ///
    /// ```no_run
    #[doc = include_str!("../examples/pool.rs")]
    /// ```
    #[must_use]
    pub fn connections(mut self, count: usize) -> Self {
        self.pool.size = count;
        self
    }

    /// Sets how the pool chooses the connection of a service or a general request. The default is [`Balancer::Random`].
    #[must_use]
    pub fn balancer(mut self, balancer: Balancer) -> Self {
        self.pool.balancer = balancer;
        self
    }

    /// Sets the format in which the server compresses long lists. The default is [`Compression::Zstd`]. A server without that format
    /// uses zstd or no compression.
    ///
    /// ```no_run
    #[doc = include_str!("../examples/snappy.rs")]
    /// ```
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.pool.compression = compression;
        self
    }

    /// Sets a hook for every [`CallStep`] of every call. It mostly runs on the client's background threads or tasks, so it must
    /// return quickly. A panic in it is ignored.
    ///
    /// With or without a hook, each call has a `tracing` span with the target `rollcall_client::call` and the level `DEBUG`.
    ///
    /// ```no_run
    #[doc = include_str!("../examples/trace_calls.rs")]
    /// ```
    #[must_use]
    pub fn on_call(mut self, hook: impl Fn(&CallInfo, &CallStep) + Send + Sync + 'static) -> Self {
        self.on_call = Some(Arc::new(hook));
        self
    }

    /// Uses TLS for all connections, including discovery.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Validates the addresses, the pool size and the TLS files.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let (size, limit) = (self.pool.size, limits::CLIENT_CONNECTIONS_MAX);
        if !(1..=limit).contains(&size) {
            let text = format!("{size} connections: must be 1 to {limit}");
            return Err(Error::Settings(text));
        }
        let servers = || self.servers.iter().map(|server| without_weight(server));
        let all = || self.discovery_nodes.iter().map(|it| &**it).chain(servers());
        if all().next().is_none() {
            let text = "no registry address: give at least one, like 127.0.0.1:9603";
            return Err(Error::Settings(text.to_owned()));
        }
        for address in all() {
            let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(_))) || address.contains('/') {
                let text = format!("invalid registry address {address:?}: must be host:port");
                return Err(Error::Settings(text));
            }
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            tls.config()?;
        }
        Ok(())
    }

    /// Whether an event callback is set.
    pub(crate) fn has_event_callback(&self) -> bool {
        self.on_event.is_some()
    }

    pub(crate) fn emit(&self, event: &Event) {
        if let Some(call) = &self.on_event {
            call(event);
        }
    }

    pub(crate) fn identity(&self, id: u64) -> ClientIdentity {
        ClientIdentity {
            id,
            app: self.app.as_str().into(),
            zone: self.zone.as_str().into(),
            key: self.key.clone(),
        }
    }
}

/// Strips a valid weight from an address.
fn without_weight(server: &str) -> &str {
    match server.split_once("?weight=") {
        Some((address, weight)) if weight.parse::<u32>().is_ok() => address,
        _ => server,
    }
}

fn addresses<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Vec<Box<str>> {
    texts.into_iter().map(|text| text.as_ref().trim().into()).collect()
}

impl From<&str> for Settings {
    fn from(nodes: &str) -> Self {
        Self::discover(nodes.split(',').filter(|node| !node.trim().is_empty()))
    }
}

impl From<String> for Settings {
    fn from(nodes: String) -> Self {
        nodes.as_str().into()
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("tellers", &self.discovery_nodes)
            .field("servers", &self.servers)
            .field("app", &self.app)
            .field("zone", &self.zone)
            .field("key", &self.key)
            .field("patience", &self.patience)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_are_none_are_refused_with_what_they_should_be() {
        let fault = |nodes: &str| Settings::from(nodes).check().err().map(|it| it.to_string());

        assert_eq!(fault("10.0.0.1:9603, [::1]:9603"), None);
        for nodes in ["http://10.0.0.1:9603", "10.0.0.1", "10.0.0.1:9603,registry:web"] {
            let fault = fault(nodes).expect("a fault");
            assert!(fault.ends_with("must be host:port"), "{fault}");
        }
        assert!(fault(" ").expect("a fault").contains("like 127.0.0.1:9603"));
    }

    #[test]
    fn weights_and_the_pool_size_are_checked() {
        let pool = |server: &str, size| Settings::servers([server]).connections(size).check();

        assert_eq!(pool("10.0.0.1:9600?weight=0", 64), Ok(()));
        assert!(pool("10.0.0.1:9600?weight=-1", 1).is_err());
        assert!(pool("10.0.0.1:9600", 0).is_err());
        assert!(pool("10.0.0.1:9600", 65).is_err());
    }

    #[test]
    fn secrets_are_not_shown() {
        let settings = Settings::from("10.0.0.1:9603").key("shop", "hush");
        assert!(!format!("{settings:?}").contains("hush"));
    }
}
