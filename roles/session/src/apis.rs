//! The gateway of one core, together with the Nacos and `/v1` front ends on top of it.
//!
//! The worker calls this type for everything that involves more than one of them: startup and
//! shutdown.

use std::cell::RefCell;
use std::net::{IpAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::admission::AdmissionCounts;
use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::stats::Stats;
use rollcall_core::limits;
use rollcall_core::persistent::probes::ProbeNetworks;
use rollcall_core::session::WriteEpoch;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_io::http::HttpServer;
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_protocol::model::names::{CoreId, Name};
use rollcall_protocol::nacos::{ContextPath, Visibility};
use rollcall_protocol::support::tables::Seed;
use rollcall_protocol::support::transfer_memory::TransferMemory;

use super::gateway::{Gateway, GatewayOptions, SharedAdmission, StoredInstances};
use super::http::HttpApi;
use super::http_port::HttpPort;
use super::nacos::Nacos;

pub use super::http_port::HttpSources;

/// The configuration of the gateway and its front ends.
#[derive(Clone, Debug)]
pub struct ApiOptions {
    /// The source of config entries of each core.
    pub config_feeds: Vec<Arc<ConfigStoreFeed>>,
    /// The node's memory for large requests and responses.
    pub transfer_memory: Arc<TransferMemory>,
    /// Lets the cores reuse service names. `None` on a standalone node, whose scans are cheap.
    pub writes: Option<Arc<WriteEpoch>>,
    /// The zone of publishers whose protocol has no zones.
    pub zone: Name,
    /// Which publishers are visible across protocols.
    pub visibility: Visibility,
    /// The client addresses whose Nacos requests are logged.
    pub traced_clients: Arc<[IpAddr]>,
    /// The path under which the Nacos HTTP API is served.
    pub context_path: ContextPath,
    /// Whether Nacos registrations are checked as Nacos checks them.
    pub check_names: Option<bool>,
    /// `[nacos] compress_pushes`.
    pub compress_pushes: bool,
    /// The networks to which health probes are restricted.
    pub probe_networks: ProbeNetworks,
    /// The admin port. Admin requests that arrive on the clients' HTTP port are redirected to it.
    pub admin_port: u16,
    /// Whether a Nacos path belongs to the admin API.
    pub is_admin_path: fn(&str) -> bool,
    /// The access policy, shared with the admin ports.
    pub access: AccessPolicy,
}

/// The listeners of one core for Nacos and `/v1` clients.
#[derive(Debug, Default)]
pub struct ApiListeners {
    /// Empty if the Nacos gRPC port is off.
    pub grpc: Vec<TcpListener>,
    /// `None` if the node serves no clients.
    pub http: Option<HttpSources>,
}

/// The gateway, the Nacos front end and the `/v1` API of one core.
pub struct ClientApis {
    /// The virtual connections of all front ends except Bolt.
    pub gateway: Rc<Gateway>,
    /// The Nacos front end.
    pub nacos: Rc<Nacos>,
    /// The probes of persistent instances.
    pub stored: Rc<StoredInstances>,
    http: Rc<HttpApi>,
    /// Serves both HTTP APIs.
    http_server: RefCell<Option<HttpServer>>,
    admin_port: u16,
    is_admin_path: fn(&str) -> bool,
    context_path: ContextPath,
}

impl ClientApis {
    /// Creates the front ends without listeners. They wake the worker through `wake_handle`.
    pub fn new(
        core: CoreId,
        wake_handle: WakeHandle,
        seed: Seed,
        options: ApiOptions,
        admission: Arc<Admission>,
        requests: SharedAdmission,
    ) -> Rc<Self> {
        let gateway_options = GatewayOptions {
            config_feed: Arc::clone(&options.config_feeds[core.index()]),
            transfer_memory: options.transfer_memory,
            writes: options.writes,
            zone: options.zone,
            visibility: options.visibility,
            access: options.access,
            admission,
            requests,
        };
        let gateway = Rc::new(Gateway::new(core, wake_handle, seed, gateway_options));
        Rc::new(Self {
            stored: StoredInstances::new(Rc::clone(&gateway), options.probe_networks),
            nacos: Rc::new(Nacos::new(
                Rc::clone(&gateway),
                options.traced_clients,
                options.check_names,
                options.compress_pushes,
            )),
            http: Rc::new(HttpApi::new(Rc::clone(&gateway))),
            gateway,
            http_server: RefCell::default(),
            admin_port: options.admin_port,
            is_admin_path: options.is_admin_path,
            context_path: options.context_path,
        })
    }

    /// Starts accepting clients.
    pub fn serve(
        &self,
        listeners: ApiListeners,
        transport: TransportKind,
        settings: NetOptions,
    ) -> std::io::Result<()> {
        let ApiListeners { grpc, http } = listeners;
        let has_no_listeners = grpc.is_empty() && http.iter().all(|it| it.listeners.is_empty());
        if let Some(sources) = http {
            let port = HttpPort {
                is_handoff: false,
                gateway: Rc::clone(&self.gateway),
                nacos: Rc::clone(&self.nacos),
                http: Rc::clone(&self.http),
                admin_port: self.admin_port,
                is_admin_path: self.is_admin_path,
                context_path: self.context_path.clone(),
            };
            self.http_server.replace(Some(port.start(sources)?));
        }
        if has_no_listeners {
            return Ok(());
        }
        self.nacos.serve_grpc(grpc, transport, settings)
    }

    /// Closes the listeners, at the start of a drain.
    pub fn stop_accepting(&self) {
        self.nacos.stop_accepting();
        if let Some(server) = self.http_server.take() {
            rt::spawn(async {
                // Clients whose requests are cut off retry on another node.
                let _ = server.stop(limits::NACOS_LIST_TIMEOUT).await;
            });
        }
    }

    /// The new gRPC and HTTPS connections that could not start at once.
    pub(crate) fn handshake_counts(&self) -> AdmissionCounts {
        let server = self.http_server.borrow();
        let http = server.as_ref().map(|it| it.handshakes().counts()).unwrap_or_default();
        http.plus(self.nacos.handshake_counts())
    }

    /// Adds the HTTP traffic and the waiting HTTPS connections to `stats`.
    pub(crate) fn report_http(&self, stats: &mut Stats) {
        rollcall_io::http::report_traffic(stats);
        if let Some(server) = &*self.http_server.borrow() {
            stats.add_admission(server.handshakes().counts(), server.handshakes().waiting_count());
        }
    }

    /// The longest time for which a ready HTTP connection has been waiting to run.
    pub fn http_lag(&self) -> Duration {
        self.http_server.borrow().as_ref().map_or(Duration::ZERO, HttpServer::lag)
    }
}
