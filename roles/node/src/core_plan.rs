//! Derives the number of data cores, and the options that they share, from the configuration.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_admin as admin;
use rollcall_base::config::{Config, Cores, JournalMode};
use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::data::history::HistoryStore;
use rollcall_base::data::recovery::RecoveryError;
use rollcall_base::host::memory_shares::MemoryShares;
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::admission::connections::Admission;
use rollcall_core::limits;
use rollcall_core::persistent::ListingOptions;
use rollcall_core::session::introduction::SharedClusterId;
use rollcall_core::session::{EmptyStart, Pacing, SessionIdentity, SessionOptions};
use rollcall_io::clock::Clock;
use rollcall_io::executor::{self, CoreAssignment};
use rollcall_io::host::{memory_bytes, random};
use rollcall_io::links::LinkEndpoint;
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_io::tls::{ClientRevocations, LinkTls, PortTls, TlsClientFiles};
use rollcall_meta_core::UnfilteredConfigs;
use rollcall_protocol::model::names::{Name, NodeCore, NodeId};
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::listing_memory::ListingMemory;
use rollcall_protocol::support::tables::Seed;
use rollcall_protocol::support::transfer_memory::TransferMemory;
use rollcall_session::admission::SharedAdmission;
use rollcall_session::apis::ApiOptions;
use rollcall_session::bolt::ClientHandler;
use rollcall_session::bolt::cancel::CancelPolicy;
use rollcall_session::connections::ConnectionLog;
use rollcall_session::dns;

use crate::control;
use crate::data_directory::PersistedState;
use crate::engine_setup::EngineSetup;
use crate::error::StartError;
use crate::ports::BoundPorts;

/// The configuration that all data cores share.
#[derive(Clone)]
pub(crate) struct CorePlan {
    pub(crate) cores: u16,
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) serves_clients: bool,
    /// The node's identity on peer links; `None` on a standalone node.
    pub(crate) local: Option<Arc<LinkEndpoint>>,
    pub(crate) seed: Seed,
    pub(crate) transport: TransportKind,
    pub(crate) memory: MemoryShares,
    pub(crate) settings: NetOptions,
    pub(crate) admission: Arc<Admission>,
    pub(crate) nacos: ApiOptions,
    pub(crate) dns: dns::DnsOptions,
    pub(crate) nacos_tls: Option<PortTls>,
    pub(crate) links_tls: Option<LinkTls>,
    pub(crate) revocations: ClientRevocations,
    /// The certificate authorities for other data centers.
    pub(crate) trust: Option<TlsClientFiles>,
    pub(crate) setup: EngineSetup,
    /// `None` if the history is off.
    pub(crate) history: Option<HistoryStore>,
}

impl CorePlan {
    pub(crate) fn new(
        config: &Config,
        transport: TransportKind,
        ports: &BoundPorts,
        persisted: PersistedState,
    ) -> Self {
        let cores = u16::try_from(ports.clients.len()).expect("the core count fits in u16");
        let configs = Arc::new(persisted.admin_state.configs().clone());
        let memory = MemoryShares::new(config, memory_bytes(), usize::from(cores));
        let session_options = session_options(config, memory);
        Self {
            cores,
            node: control::STANDALONE_NODE,
            incarnation: random(),
            serves_clients: config.serves_clients(),
            local: None,
            history: None,
            seed: Seed(random()),
            transport,
            memory,
            settings: NetOptions {
                idle_close: config.session.idle_close,
                unsent_bytes_per_core_max: memory.buffers.unsent.peak_bytes,
                partial_bytes_max: memory.buffers.partial.peak_bytes,
                tls: ports.tls.bolt(),
                ..NetOptions::default()
            },
            admission: Arc::clone(&ports.connections),
            dns: dns::DnsOptions::from_config(config),
            nacos_tls: ports.tls.nacos_grpc(),
            links_tls: ports.tls.links(),
            revocations: ports.tls.client_revocations(),
            trust: config.tls.trust(),
            nacos: ApiOptions {
                zone: Name::from(config.node.zone.as_str()),
                visibility: config.nacos.visibility(),
                config_feeds: (0..cores)
                    .map(|_| Arc::new(ConfigStoreFeed::new(Arc::clone(&configs))))
                    .collect(),
                writes: config.cluster.is_enabled().then(|| Arc::clone(&session_options.writes)),
                transfer_memory: TransferMemory::new(&session_options.memory),
                traced_clients: config.nacos.traced.0.clone().into(),
                context_path: config.nacos.context_path.clone(),
                check_names: config.nacos.check_names,
                compress_pushes: config.nacos.compress_pushes,
                probe_networks: config.nacos.probe_networks.0.clone(),
                admin_port: ports.admin_port(),
                is_admin_path: rollcall_admin_server::is_nacos_admin_path,
                access: AccessPolicy {
                    local_token: persisted.local_token,
                    ..AccessPolicy::from_config(config).with_root(persisted.root)
                },
            },
            setup: EngineSetup {
                session_options,
                journals: persisted.journals,
                return_grace: config.data.return_grace,
                protect: config.data.protect,
                has_nacos: config.nacos.is_enabled(),
                admin_state: Arc::new(
                    Arc::unwrap_or_clone(persisted.admin_state).with_configs(Default::default()),
                ),
                listing: listing_options(config),
                settings_lost: persisted.settings_lost,
                zone: Name::from(config.node.zone.as_str()),
                cancel_policy: cancel_policy(config),
                listeners: Arc::new(|_| vec![Box::new(ConnectionLog)]),
            },
        }
    }

    pub(crate) fn initial_facts(
        &self,
        config: &Config,
        bolt: SocketAddr,
        nacos: Option<SocketAddr>,
    ) -> admin::NodeFacts {
        let (local, history) = (self.local.clone(), self.history.clone());
        let listings =
            ListingMemory::new(&self.setup.session_options.memory, &self.nacos.transfer_memory);
        let facts =
            control::initial_facts(config, self.cores, bolt, nacos, local, history, listings);
        admin::NodeFacts { cluster_id: self.setup.session_options.cluster.clone(), ..facts }
    }

    pub(crate) fn recover_core(
        &self,
        assignment: &CoreAssignment,
        requests: SharedAdmission,
    ) -> Result<ClientHandler, RecoveryError> {
        let me = NodeCore { node: self.node, core: assignment.core };
        let identity = SessionIdentity::new(me, self.incarnation, self.cores);
        self.setup.recover(identity, self.seed, requests, Arc::clone(&self.admission))
    }

    pub(crate) fn start_password_threads(&self, cores: usize) -> Result<(), StartError> {
        let count = (cores / limits::CORES_PER_PASSWORD_THREAD).max(1);
        let guard = &self.nacos.access.node_guard;
        let started = (0..count).try_for_each(|_| guard.start_password_thread());
        started.map_err(|error| StartError::Unavailable(format!("cannot start a thread: {error}")))
    }
}

pub(crate) fn assign_cores(config: &Config) -> Result<Vec<CoreAssignment>, StartError> {
    let cpus = executor::available_cpus();
    let cores = match config.node.cores {
        Cores::All => cpus.count().min(limits::CORES_MAX),
        Cores::Count(count) => usize::from(count.get()),
    };
    executor::plan_cores(Some(cores), &cpus).map_err(StartError::unavailable)
}

fn session_options(config: &Config, memory: MemoryShares) -> SessionOptions {
    SessionOptions {
        grace_period: config.session.grace,
        push_interval_min: config.session.push_floor,
        memory: MemoryBudget::new(memory.registered),
        writes: Arc::default(),
        body_cache_bytes_max: memory.bodies,
        list_bytes_max: config.session.list_bytes_max as usize,
        is_cluster_node: config.cluster.is_enabled(),
        data_center: Name::from(config.node.data_center.as_str()),
        cluster: SharedClusterId::default(),
        visibility: config.nacos.visibility(),
        pacing: Pacing::every(config.session.push_pacing),
        empty_start: (config.data.journal == JournalMode::Off).then(|| EmptyStart {
            at_ms: Clock::now().wall_ms,
            return_grace: config.data.return_grace,
        }),
    }
}

fn cancel_policy(config: &Config) -> CancelPolicy {
    let admin = &config.admin;
    CancelPolicy {
        loopback: admin.trusts_loopback_without_keys() && !config.is_bolt_weaker_than_admin(),
        is_loopback_temporary: admin.trust_loopback.is_none(),
        others: admin.cancel_address_from.clone().into(),
    }
}

fn listing_options(config: &Config) -> ListingOptions {
    ListingOptions {
        zone: Name::from(config.node.zone.as_str()),
        visibility: config.nacos.visibility(),
        ..ListingOptions::default()
    }
}
