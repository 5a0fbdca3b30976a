//! The Nacos and `/v1` front ends of one core, together with the parts that they share.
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
use rollcall_core::virtual_connections::TableOptions;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_io::http::HttpServer;
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_protocol::model::names::{CoreId, Name};
use rollcall_protocol::nacos::{ContextPath, Visibility};
use rollcall_protocol::support::tables::Seed;
use rollcall_protocol::support::transfer_memory::TransferMemory;

use super::admission::SharedAdmission;
use super::auth::ClientAuth;
use super::cluster_queries::ClusterQueries;
use super::config_store::{ClientConfigs, ListenerDriver};
use super::control::ControlClient;
use super::fuzzy_watch::WatchDriver;
use super::gateway::Gateway;
use super::http::HttpApi;
use super::http_port::HttpPort;
use super::instances::ClientInstances;
use super::logins::ConnectionLogins;
use super::nacos::Nacos;
use super::probes::InstanceProbes;
use super::shared::SharedParts;

pub use super::http_port::HttpSources;

/// The configuration of the front ends.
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

/// The Nacos front end and the `/v1` API of one core.
pub struct ClientApis {
    /// What they share with each other and with DNS.
    pub shared: SharedParts,
    /// The Nacos front end.
    pub nacos: Rc<Nacos>,
    pub(crate) control: Rc<ControlClient>,
    pub(crate) listeners: Rc<ListenerDriver>,
    pub(crate) probes: Rc<InstanceProbes>,
    http_port: HttpPort,
    /// Serves both HTTP APIs.
    http_server: RefCell<Option<HttpServer>>,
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
        let ApiOptions { transfer_memory, writes, zone, visibility, .. } = options;
        let control = Rc::new(ControlClient::new(core, wake_handle.clone()));
        let auth = Rc::new(ClientAuth::new(options.access, control.clone()));
        let (guard, memory) = (auth.guard.borrow().clone(), transfer_memory.budget().clone());
        let table = TableOptions { core, seed, zone, visibility, guard, memory };
        let gateway = Rc::new(Gateway::new(wake_handle, auth.clone(), admission.clone(), table));
        let listeners = Rc::new(ListenerDriver::new(gateway.clone()));
        let feed = options.config_feeds[core.index()].clone();
        let configs = ClientConfigs::new(feed, transfer_memory, control.clone(), listeners.clone());
        let configs = Rc::new(configs);
        let watchers = Rc::new(WatchDriver::new(gateway.clone(), control.clone(), configs.clone()));
        let probes = InstanceProbes::new(gateway.clone(), control.clone(), options.probe_networks);
        let shared = SharedParts {
            logins: Rc::new(ConnectionLogins::new(&gateway, listeners.clone(), watchers.clone())),
            configs,
            watchers,
            instances: Rc::new(ClientInstances::new(gateway.clone(), control.clone(), visibility)),
            queries: Rc::new(ClusterQueries::new(&auth, control.clone(), visibility, writes)),
            auth,
            requests,
            admission,
            gateway,
        };
        let ApiOptions { traced_clients, check_names, compress_pushes, .. } = options;
        let nacos =
            Rc::new(Nacos::new(shared.clone(), traced_clients, check_names, compress_pushes));
        let http_port = HttpPort {
            is_handoff: false,
            shared: shared.clone(),
            nacos: Rc::clone(&nacos),
            http: Rc::new(HttpApi::new(shared.clone())),
            admin_port: options.admin_port,
            is_admin_path: options.is_admin_path,
            context_path: options.context_path,
        };
        let http_server = RefCell::default();
        Rc::new(Self { shared, nacos, control, listeners, probes, http_port, http_server })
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
            self.http_server.replace(Some(self.http_port.clone().start(sources)?));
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
