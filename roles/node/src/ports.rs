//! Binds all ports of a node before anything else starts.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use rollcall_admin::Role;
use rollcall_base::config::{Config, Listen, ListenOrOff};
use rollcall_base::host::memory_shares::MemoryShares;
use rollcall_base::tls::NodeTls;
use rollcall_cluster::admission::connections::{Admission, ConnectionLimits};
use rollcall_core::limits;
use rollcall_io::host::memory_bytes;
use rollcall_io::http::{HandoffChannel, HttpCapacity, HttpLimits, HttpListener};
use rollcall_io::listener::{self, BoundPort, ListenError};
use rollcall_io::sockets::udp_server::UdpServerSockets;
use rollcall_session::apis::{ApiListeners, HttpSources};

/// How many system-assigned ports are tried if the port is taken on the second loopback address.
const PORT_ATTEMPTS_MAX: usize = 16;

/// The bound ports of a node.
pub(crate) struct BoundPorts {
    /// The Bolt addresses. The first is advertised to clients.
    pub(crate) bolt: Vec<SocketAddr>,
    /// The addresses of the other client protocols, with their names. Protocols that are off or
    /// whose port is taken are absent.
    pub(crate) other_listeners: Vec<(&'static str, SocketAddr)>,
    /// The listeners of each core.
    pub(crate) clients: Vec<ClientListeners>,
    /// The admin HTTP listeners of each role.
    pub(crate) http: Vec<(Role, Vec<HttpListener>)>,
    /// Hands connections from the admin port to the cores, which serve the `/v1` API, if the node
    /// serves clients.
    pub(crate) client_handoff: Option<HandoffChannel>,
    /// The connection limits and counts of HTTP clients.
    pub(crate) http_capacity: HttpCapacity,
    /// The limits of all other client connections, and the open files of both.
    pub(crate) connections: Arc<Admission>,
    /// The listeners for peer links; `None` on a standalone node.
    pub(crate) links: Option<Vec<TcpListener>>,
    /// The TLS configuration of the ports.
    pub(crate) tls: NodeTls,
}

/// The client listeners of one core.
#[derive(Debug, Default)]
pub(crate) struct ClientListeners {
    pub(crate) bolt: Vec<TcpListener>,
    pub(crate) nacos: ApiListeners,
    pub(crate) dns: UdpServerSockets,
}

/// A port cannot be bound. The text includes the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BindError(String);

impl BoundPorts {
    /// Binds all ports, or none.
    pub(crate) fn bind(config: &Config, cores: usize) -> Result<Self, BindError> {
        let tls = NodeTls::read(&config.tls).map_err(|error| BindError(error.to_string()))?;
        let bolt = bind_bolt(config.session.listen, cores)?;
        let links = config.cluster.is_enabled().then_some(config.cluster.listen);
        let links = links.map(|listen| bind_shared(listen, 1)).transpose()?;
        let roles = [
            (Role::Session, config.session.http),
            (Role::Meta, config.meta.http),
            (Role::Data, config.data.http),
        ];
        let admission = http_admission(config);
        let mut http = Vec::new();
        for (role, listen) in roles {
            let bound = bind_both(listen, bind_http, |bound| bound.local_addr().port())?;
            let bound =
                bound.into_iter().map(|port| port.with_tls(tls.http()).with_admission(&admission));
            http.push((role, bound.collect()));
        }
        let bind_grpc = |listen| bind_shared(listen, cores);
        let bind_nacos_http = |listen| {
            let bind = |address| HttpListener::bind_for_cores(address, cores);
            let bound = bind_both(listen, bind, |bound| bound[0].local_addr().port());
            bound.map_err(|error| BindError(error.to_string()))
        };
        let grpc = bind_optional(config, OptionalPort::NacosGrpc, bind_grpc)?;
        let nacos_http = bind_optional(config, OptionalPort::NacosHttp, bind_nacos_http)?;
        let bind_dns = |listen| {
            let bind = |address| DnsListeners::bind(address, cores);
            let bound = bind_both(listen, bind, |bound| bound.streams.address.port());
            bound.map_err(|error| BindError(error.to_string()))
        };
        let dns = bind_optional(config, OptionalPort::Dns, bind_dns)?;
        let addresses = nacos_http.iter().map(|bound| bound[0].local_addr());
        let addresses = addresses.chain(grpc.iter().map(|bound| bound.address));
        let addresses = addresses.map(|address| ("nacos", address));
        let handoff = HandoffChannel::new(cores).map_err(|error| BindError(error.to_string()));
        let (client_handoff, from_admin_port) = handoff?;
        let connections = Admission::new(connection_limits(config));
        let capacity = client_http_capacity(config, cores).with_files_of(&connections);
        let prepare =
            |port: HttpListener| port.with_tls(tls.nacos_http()).with_admission(&admission);
        let dns_addresses = dns.iter().map(|bound| ("dns", bound.streams.address));
        let other_listeners = addresses.chain(dns_addresses).collect();
        let nacos_http = std::iter::zip(transpose(nacos_http, cores), from_admin_port);
        let nacos_http = nacos_http.map(|(listeners, from_admin_port)| HttpSources {
            listeners: listeners.into_iter().map(prepare).collect(),
            from_admin_port,
            capacity: capacity.clone(),
        });
        Ok(Self {
            other_listeners,
            connections,
            bolt: bolt.iter().map(|bound| bound.address).collect(),
            clients: by_core(bolt, cores)
                .into_iter()
                .zip(by_core(grpc, cores))
                .zip(DnsListeners::by_core(dns, cores))
                .zip(nacos_http.map(Some))
                .map(|(((bolt, grpc), dns), http)| {
                    let nacos = ApiListeners { grpc, http };
                    ClientListeners { bolt, nacos, dns }
                })
                .collect(),
            http,
            tls,
            http_capacity: capacity,
            client_handoff: Some(client_handoff),
            links: links.map(|bound| by_core(bound, 1).into_iter().flatten().collect()),
        })
    }

    pub(crate) fn close_client_listeners(&mut self) {
        self.clients.fill_with(ClientListeners::default);
        self.client_handoff = None;
    }

    /// The first address for Nacos clients.
    pub(crate) fn nacos(&self) -> Option<SocketAddr> {
        let mut listeners = self.other_listeners.iter();
        listeners.find_map(|&(protocol, address)| (protocol == "nacos").then_some(address))
    }

    /// The admin HTTP port of the session role.
    pub(crate) fn admin_port(&self) -> u16 {
        let session_role = self.http.iter().find(|(role, _)| *role == Role::Session);
        let listener = session_role.and_then(|(_, listeners)| listeners.first());
        listener.map_or(0, |listener| listener.local_addr().port())
    }
}

/// Applies the configured limits per address to the connections of all HTTP ports together. They are
/// counted apart from leases and watchers, or a client at its limit could not renew those.
fn http_admission(config: &Config) -> Arc<Admission> {
    Admission::new(ConnectionLimits {
        per_address: config.session.connections_per_ip_max as usize,
        overrides: config.session.connection_limits.0.clone(),
        trusted_proxies: config.access.trusted_proxies.0.clone(),
        ..ConnectionLimits::default()
    })
}

fn connection_limits(config: &Config) -> ConnectionLimits {
    let session = &config.session;
    ConnectionLimits {
        connections: session.connections_max as usize,
        sockets: session.sockets_max as usize,
        per_address: session.connections_per_ip_max as usize,
        per_app: session.connections_per_app_max as usize,
        overrides: session.connection_limits.0.clone(),
        trusted_proxies: config.access.trusted_proxies.0.clone(),
    }
}

/// The limits of Nacos HTTP and `/v1` clients.
fn client_http_capacity(config: &Config, cores: usize) -> HttpCapacity {
    let usual = HttpLimits::default().with_connections(limits::NACOS_HTTP_CONNECTIONS_MAX);
    let buffers = MemoryShares::new(config, memory_bytes(), cores).buffers;
    HttpCapacity::from(HttpLimits {
        connections: usual
            .connections
            .min(config.session.connections_max as usize)
            // Idle HTTP connections give way only to each other, and must not lock out other clients.
            .min((config.session.sockets_max as usize * 3).div_ceil(4)),
        partial_bytes: (buffers.partial.peak_bytes / cores)
            .max(limits::HTTP_PARTIAL_BYTES_PER_CORE_MIN),
        unsent_bytes: buffers.unsent.peak_bytes,
        long_target_bytes: Some(limits::CONFIG_URL_BYTES_MAX),
        ..usual
    })
}

/// The UDP and TCP sockets of DNS, on the same port.
struct DnsListeners {
    datagrams: Vec<UdpSocket>,
    streams: BoundPort,
}

impl DnsListeners {
    fn bind(address: SocketAddr, cores: usize) -> Result<Self, ListenError> {
        let streams = listener::bind_all(address, cores)?;
        let datagrams = listener::bind_datagrams(streams.address, cores)?;
        Ok(Self { datagrams, streams })
    }

    /// Gives each core one socket of each kind and address.
    fn by_core(bound: Vec<Self>, cores: usize) -> Vec<UdpServerSockets> {
        let mut by_core: Vec<_> = (0..cores).map(|_| UdpServerSockets::default()).collect();
        for Self { datagrams, streams } in bound {
            let pairs = datagrams.into_iter().zip(streams.listeners);
            for (core, (datagrams, streams)) in by_core.iter_mut().zip(pairs) {
                core.datagrams.push(datagrams);
                core.streams.push(streams);
            }
        }
        by_core
    }
}

/// A port that can be turned off.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionalPort {
    NacosHttp,
    NacosGrpc,
    Dns,
}

impl OptionalPort {
    /// Its key and value.
    fn setting(self, config: &Config) -> (&'static str, ListenOrOff) {
        match self {
            Self::NacosHttp => ("[nacos] http", config.nacos.http),
            Self::NacosGrpc => ("[nacos] grpc", config.nacos.grpc),
            Self::Dns => ("[dns] listen", config.dns.listen),
        }
    }

    /// Whether other hosts connect to it, or other nodes serve it too. A node without it would look ready
    /// while some clients reach another process.
    fn is_required(self, config: &Config, listen: Listen) -> bool {
        // DNS stays on localhost whatever `--bind` is, so the nodes of one host share that address.
        let is_per_host = self == Self::Dns && matches!(listen, Listen::Localhost(_));
        config.serves_clients()
            && (!listen.is_loopback() || config.cluster.is_enabled() && !is_per_host)
    }
}

/// Binds a port unless it is off. If it is taken and not required, the node starts without it.
fn bind_optional<T>(
    config: &Config,
    port: OptionalPort,
    bind: impl Fn(Listen) -> Result<Vec<T>, BindError>,
) -> Result<Vec<T>, BindError> {
    let (key, ListenOrOff::At(listen)) = port.setting(config) else {
        return Ok(Vec::new());
    };
    bind(listen).or_else(|reason| {
        if port.is_required(config, listen) {
            return Err(BindError(format!("{reason}; to run without it, set {key} to \"off\"")));
        }
        tracing::warn!(target: "rollcall::ports", %reason, "starting without this listener; set {key} to a free port, or to \"off\"");
        Ok(Vec::new())
    })
}

/// Binds a port with one socket per executor.
fn bind_shared(listen: Listen, executors: usize) -> Result<Vec<BoundPort>, BindError> {
    let bind = |address| listener::bind_all(address, executors);
    let bound = bind_both(listen, bind, |bound| bound.address.port());
    bound.map_err(|error| BindError(error.to_string()))
}

fn bind_bolt(listen: Listen, cores: usize) -> Result<Vec<BoundPort>, BindError> {
    let bound = bind_shared(listen, cores)?.into_iter();
    let bound: Result<_, _> = bound.map(BoundPort::defer_accepts).collect();
    bound.map_err(|error| BindError(error.to_string()))
}

fn bind_http(address: SocketAddr) -> Result<HttpListener, HttpBindError> {
    HttpListener::bind(address).map_err(|error| HttpBindError { address, error })
}

#[derive(Debug)]
struct HttpBindError {
    address: SocketAddr,
    error: io::Error,
}

impl From<HttpBindError> for BindError {
    fn from(HttpBindError { address, error }: HttpBindError) -> Self {
        Self(format!(
            "cannot listen on {address}: {error}; stop the process that uses the port, or configure another port"
        ))
    }
}

/// Identifies bind errors after which another port may work.
trait IsInUse {
    fn is_in_use(&self) -> bool;
}

impl IsInUse for HttpBindError {
    fn is_in_use(&self) -> bool {
        self.error.kind() == ErrorKind::AddrInUse
    }
}

impl IsInUse for ListenError {
    fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse { .. })
    }
}

/// Binds one address, or both loopback addresses on the same port if the host has both.
fn bind_both<T, E: IsInUse>(
    listen: Listen,
    bind: impl Fn(SocketAddr) -> Result<T, E>,
    port: impl Fn(&T) -> u16,
) -> Result<Vec<T>, E> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let first = bind(listen.first())?;
        let second = listen.second(port(&first)).filter(|_| has_ipv6_loopback());
        match second.map(&bind).transpose() {
            Ok(second) => return Ok([first].into_iter().chain(second).collect()),
            Err(error)
                if error.is_in_use() && listen.port() == 0 && attempts < PORT_ATTEMPTS_MAX => {}
            Err(error) => return Err(error),
        }
    }
}

fn has_ipv6_loopback() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Gives each core one listener per address.
fn by_core(bound: Vec<BoundPort>, cores: usize) -> Vec<Vec<TcpListener>> {
    let by_address = bound.into_iter().map(|bound| bound.listeners);
    transpose(by_address.collect(), cores)
}

fn transpose<T>(by_address: Vec<Vec<T>>, cores: usize) -> Vec<Vec<T>> {
    let mut by_core: Vec<Vec<T>> = (0..cores).map(|_| Vec::new()).collect();
    for listeners in by_address {
        for (core, listener) in by_core.iter_mut().zip(listeners) {
            core.push(listener);
        }
    }
    by_core
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_binds_both_loopbacks_on_one_port() {
        let config = Config::load(
            None,
            [
                ("ROLLCALL__SESSION__LISTEN".to_owned(), "localhost:0".to_owned()),
                ("ROLLCALL__SESSION__HTTP".to_owned(), "localhost:0".to_owned()),
                ("ROLLCALL__META__HTTP".to_owned(), "127.0.0.1:0".to_owned()),
                ("ROLLCALL__DATA__HTTP".to_owned(), "127.0.0.1:0".to_owned()),
                ("ROLLCALL__NACOS__GRPC".to_owned(), "off".to_owned()),
                ("ROLLCALL__NACOS__HTTP".to_owned(), "off".to_owned()),
                ("ROLLCALL__DNS__LISTEN".to_owned(), "off".to_owned()),
            ],
            [],
        );

        let ports = BoundPorts::bind(&config.expect("valid"), 2).expect("free ports");

        let addresses = if has_ipv6_loopback() { 2 } else { 1 };
        assert_eq!(ports.bolt.len(), addresses);
        assert!(ports.bolt.iter().all(|bolt| bolt.port() == ports.bolt[0].port()));
        let mut cores = ports.clients.iter();
        assert!(cores.all(|core| core.bolt.len() == addresses));
        assert_eq!(ports.http[0].1.len(), addresses);
        for bolt in &ports.bolt {
            std::net::TcpStream::connect(bolt).expect("it listens");
        }
    }
}
