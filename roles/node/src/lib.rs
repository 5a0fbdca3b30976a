//! Starts and stops a node: binds all ports, starts the cores, serves, and shuts down gracefully on
//! a signal.
//!
//! This crate joins the roles, and may use all of their crates. It knows nothing of the command line.
#![forbid(unsafe_code)]

mod admin_settings;
mod clock;
mod control;
mod core_client;
mod cores;
mod engine_setup;
mod history;
mod login_setup;
mod membership;
mod ports;
pub mod preflight;
mod release_check;
mod time_scale;

use std::fmt;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_admin::console;
use rollcall_admin::{self as admin, AdminServer, Role};
use rollcall_base::auth::keys;
use rollcall_base::config::{Config, Cores, JournalMode};
use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::data::history::HistoryStore;
use rollcall_base::data::recovery::{Journals, RecoveryError};
use rollcall_base::host;
use rollcall_base::host::memory_shares::MemoryShares;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::is_v1_path;
use rollcall_base::messages::MeshMessage;
use rollcall_base::process::exit::Exit;
use rollcall_base::process::release::Release;
use rollcall_base::tls::NodeTls;
use rollcall_core::cluster::link::Secret;
use rollcall_core::data::journal::Durability;
use rollcall_core::gateway::stored::ListingOptions;
use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::{Name, NodeCore, NodeId};
use rollcall_core::session::{Pacing, SessionIdentity, SessionOptions};
use rollcall_core::support::budget::MemoryBudget;
use rollcall_core::support::listing_memory::ListingMemory;
use rollcall_core::support::tables::Seed;
use rollcall_core::support::transfer_memory::TransferMemory;
use rollcall_io::allocator::SmallPages;
use rollcall_io::executor::{self, CoreAssignment, RunningCore, WakeHandle, Wakeup, rt};
use rollcall_io::file::DataDirectory;
use rollcall_io::host::{memory_bytes, random};
use rollcall_io::http::{HandoffChannel, HttpListener, HttpServer};
use rollcall_io::links::LinkEndpoint;
use rollcall_io::mesh::{self, Mesh};
use rollcall_io::net::{Admission, NetOptions, TransportKind};
use rollcall_io::signal;
use rollcall_io::tls::{LinkTls, PortTls, TlsClientFiles};
use rollcall_meta::store::SettingsStore;
use rollcall_session::apis::ApiOptions;
use rollcall_session::bolt::ClientHandler;
use rollcall_session::bolt::cancel::CancelPolicy;
use rollcall_session::connections::ConnectionLog;
use rollcall_session::dns;
use rollcall_session::gateway::SharedAdmission;
use tikv_jemallocator::Jemalloc;

use admin_settings::AdminSettings;
use control::Control;
use core_client::CoreClient;
use cores::{StartGate, start_cores};
use engine_setup::EngineSetup;
use membership::{ClusterEndpoints, ClusterSetup};
use ports::BoundPorts;

/// jemalloc returns the memory of disconnected clients within seconds, even on an idle node.
/// Pipelined registrations cost 10 % less than with glibc's allocator; single ones and fan-outs
/// cost the same. It is declared here because `--release` does not optimize the crate of `main`.
#[global_allocator]
static ALLOCATOR: SmallPages<Jemalloc> = SmallPages(Jemalloc);

/// How long open HTTP requests may take at shutdown.
const HTTP_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// The error for a meta node that was left out when its cluster was recovered.
const EXCLUDED_BY_RECOVERY: &str = "the cluster was recovered without this meta node (`rollcall meta recover`); restart it with an empty data directory to rejoin";

/// Why a node failed to start or to stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot run on this host. The text gives the problem and the remedy.
    #[error("{0}")]
    Unavailable(String),
    /// A bug in the program.
    #[error("{0}")]
    Internal(String),
}

impl StartError {
    /// The exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Unavailable(_) => Exit::Unavailable,
            Self::Internal(_) => Exit::Internal,
        }
    }

    fn unavailable(reason: impl fmt::Display) -> Self {
        Self::Unavailable(reason.to_string())
    }
}

/// The release of this process. Only this crate knows the commit, so a commit rebuilds no lower one.
pub fn release() -> Release<'static> {
    Release {
        version: env!("CARGO_PKG_VERSION"),
        commit: Some(env!("ROLLCALL_BUILT_FROM")).filter(|it| !it.is_empty()),
    }
}

/// Runs a node until it is stopped.
pub fn run(config: Config) -> Result<(), StartError> {
    executor::prepare_process();
    let control = WakeHandle::new().map_err(StartError::unavailable)?;
    let mut signals = signal::Signals::catch(&control).map_err(StartError::unavailable)?;
    if release_check::check(&config, &mut signals)?.is_break() {
        return stop_during_startup();
    }
    start_and_serve(config, &control, signals)
}

fn start_and_serve(
    mut config: Config,
    control: &WakeHandle,
    mut signals: signal::Signals,
) -> Result<(), StartError> {
    let assignments = assign_cores(&config)?;
    // Held until the process ends.
    let directory = lock_directory(&mut config)?;
    let (store, admin_state) = open_settings(&config, &directory)?;
    let settings_lost = store.is_new() && directory.was_used();
    log_directory_problems(&directory, settings_lost);
    let ports = bind_ports(&config, assignments.len())?;
    // After binding: a previous process's io_uring rings hold its ports, so they have released
    // their locked memory too.
    let runtime =
        host::select_runtime(&config.node, assignments.len()).map_err(StartError::unavailable)?;
    let (meshes, control_mesh) = connect_meshes(&assignments, control);
    let persisted = PersistedState {
        journals: find_journals(&config, &directory, assignments.len())?,
        admin_state: Arc::clone(&admin_state),
        settings_lost,
        root: keys::root_secret(&config.cluster, directory.path())
            .map_err(StartError::unavailable)?,
    };
    let mut plan = CorePlan::new(&config, runtime.host.transport, &ports, persisted);
    plan.start_password_threads(assignments.len())?;
    let (bolt, nacos, addresses) = (ports.bolt[0], ports.nacos(), listening_addresses(&ports));
    let join = |listeners| prepare_cluster(&config, directory.path(), &mut plan, listeners, bolt);
    let mut cluster = ports.links.map(join).transpose()?;
    let raft = cluster.as_mut().map(ClusterSetup::start_raft);
    let raft = raft.transpose().map_err(StartError::Unavailable)?.flatten();
    plan.history = history::start(&config, &plan)?;
    let started = start_cores(&plan, assignments, ports.clients, meshes, &mut signals)?;
    let Some((mut cores, gates)) = started else {
        return stop_during_startup();
    };
    if let Some(cluster) = &mut cluster {
        cluster.recovered = gates.recovered;
    }
    let served = ControlInputs {
        gates,
        facts: plan.initial_facts(&config, bolt, nacos),
        config,
        bolt: ports.bolt,
        other_listeners: ports.other_listeners,
        addresses,
        http: ports.http,
        client_handoff: ports.client_handoff,
        mesh: control_mesh,
        cluster,
        signals,
        store,
        admin_state,
        tls: ports.tls,
        access: plan.nacos.access,
        config_feeds: plan.nacos.config_feeds,
        budget: Arc::clone(&plan.setup.session_options.memory),
        pressure: control::PressureWatch::new(&plan.admission, ports.http_capacity),
    };
    drop(plan.setup); // It holds the settings of the previous run, which may be large.
    let served = executor::run_control(control, |wakeup| {
        drop(runtime);
        plan.memory.admin_buffers.install(None);
        serve(served, wakeup)
    })
    .map_err(StartError::unavailable)?;
    // After an error no core was asked to stop, so they end with the process.
    cores.extend(raft.into_iter().chain(served?));
    join_all(cores, plan.history)
}

fn stop_during_startup() -> Result<(), StartError> {
    tracing::info!(target: "rollcall::node", "stopped during startup");
    Ok(())
}

fn bind_ports(config: &Config, cores: usize) -> Result<BoundPorts, StartError> {
    let mut ports = BoundPorts::bind(config, cores).map_err(StartError::unavailable)?;
    if !config.serves_clients() {
        ports.close_client_listeners();
    }
    Ok(ports)
}

/// Locks the data directory, and selects the cluster secret with which it was used.
fn lock_directory(config: &mut Config) -> Result<DataDirectory, StartError> {
    let directory = release_check::lock_directory(config).map_err(StartError::unavailable)?;
    let is_member = directory.path().join(membership::node_id::FILE).exists();
    keys::keep_undecoded_secret(config, directory.path(), is_member)
        .map_err(StartError::unavailable)?;
    Ok(directory)
}

fn listening_addresses(ports: &BoundPorts) -> Vec<SocketAddr> {
    let others = ports.other_listeners.iter().map(|&(_, address)| address);
    let http = ports.http.iter().flat_map(|(_, listeners)| listeners);
    let links = ports.links.iter().flatten();
    let all = ports.bolt.iter().copied().chain(others);
    let all = all.chain(http.map(HttpListener::local_addr));
    all.chain(links.filter_map(|it| it.local_addr().ok())).collect()
}

/// Connects the cores and the control executor. Returns the cores' meshes, then the control
/// executor's.
fn connect_meshes(
    assignments: &[CoreAssignment],
    control: &WakeHandle,
) -> (Vec<Mesh<MeshMessage>>, Mesh<MeshMessage>) {
    let wake_handles: Vec<_> =
        assignments.iter().map(|assignment| assignment.wake_handle.clone()).collect();
    let mut meshes = mesh::connect(&wake_handles, control);
    let control_mesh = meshes.pop().expect("the last mesh is the control executor's");
    (meshes, control_mesh)
}

fn join_all(cores: Vec<RunningCore>, history: Option<HistoryStore>) -> Result<(), StartError> {
    for core in cores {
        let ended = core.join();
        ended.map_err(|_| StartError::Internal("a core panicked".to_owned()))?;
    }
    history.iter().for_each(HistoryStore::wait_until_written);
    tracing::info!(target: "rollcall::node", "stopped");
    Ok(())
}

/// Prepares cluster mode, and puts the node's id and link identity into `plan`.
fn prepare_cluster(
    config: &Config,
    data: &Path,
    plan: &mut CorePlan,
    listeners: Vec<TcpListener>,
    bolt: SocketAddr,
) -> Result<ClusterSetup, StartError> {
    let tls = plan.links_tls.take();
    let endpoints = ClusterEndpoints { listeners, tls, bolt };
    let cluster = ClusterSetup::new(config, data, plan.incarnation, plan.cores, endpoints);
    let cluster = cluster.map_err(StartError::unavailable)?;
    plan.node = cluster.local().identity().node;
    plan.local = Some(Arc::clone(cluster.local()));
    Ok(cluster)
}

fn assign_cores(config: &Config) -> Result<Vec<CoreAssignment>, StartError> {
    let cpus = executor::available_cpus();
    let cores = match config.node.cores {
        Cores::All => cpus.count().min(limits::CORES_MAX),
        Cores::Count(count) => usize::from(count.get()),
    };
    executor::plan_cores(Some(cores), &cpus).map_err(StartError::unavailable)
}

/// Opens the admin settings. Outside cluster mode they are marked as standalone.
fn open_settings(
    config: &Config,
    directory: &DataDirectory,
) -> Result<(SettingsStore, Arc<MetaState>), StartError> {
    let opened = SettingsStore::open(directory.path());
    let (mut store, mut admin_state) = opened.map_err(StartError::unavailable)?;
    if !config.cluster.is_enabled() && store.cluster().is_some() {
        let written = store.replace(&admin_state, None);
        written.map_err(StartError::unavailable)?;
    }
    time_scale::initialize(config, directory, &mut store, &mut admin_state);
    if !config.cluster.is_enabled() {
        login_setup::create_standalone(config, &mut store, &mut admin_state).map_err(|why| {
            StartError::Unavailable(format!("cannot create the first user: {why}"))
        })?;
    }
    Ok((store, Arc::new(admin_state)))
}

/// Finds the journals without changing them.
fn inspect_journals(
    config: &Config,
    directory: &Path,
    cores: usize,
) -> Result<Journals, StartError> {
    let durability = match config.data.journal {
        JournalMode::Interval => Durability::Interval(config.data.journal_sync),
        JournalMode::Always => Durability::Always,
        JournalMode::Off => Durability::Off,
    };
    let cores = u16::try_from(cores).expect("the core count fits in u16");
    Journals::find(directory, cores, durability).map_err(StartError::unavailable)
}

fn find_journals(
    config: &Config,
    directory: &DataDirectory,
    cores: usize,
) -> Result<Journals, StartError> {
    let journals = inspect_journals(config, directory.path(), cores)?;
    journals.clear_migration_target().map_err(StartError::unavailable)?;
    if !journals.has_previous_run() {
        clock::warn_if_unreliable();
    }
    Ok(journals)
}

/// The state that the node finds in its data directory.
struct PersistedState {
    journals: Journals,
    admin_state: Arc<MetaState>,
    /// The admin settings file is missing from a directory that was used before.
    settings_lost: bool,
    /// The secret from which the secrets of access keys are derived.
    root: Option<Secret>,
}

/// Logs the problems of the data directory.
fn log_directory_problems(directory: &DataDirectory, settings_lost: bool) {
    let path = directory.path().display();
    if let Some(mode) = directory.insecure_mode() {
        let mode = format!("{mode:o}");
        tracing::warn!(target: "rollcall::node", directory = %path, mode, "the data directory is readable by other users; run chmod 700 on it");
    }
    if settings_lost {
        tracing::error!(target: "rollcall::node", directory = %path, "operators.redb is missing: operator settings (switches, blacklist, persistent data, disabled clients) are lost; restore a backup with `rollcall restore`");
    }
}

/// The configuration that all data cores share.
#[derive(Clone)]
struct CorePlan {
    cores: u16,
    node: NodeId,
    incarnation: u64,
    /// The node's identity on peer links; `None` on a standalone node.
    local: Option<Arc<LinkEndpoint>>,
    seed: Seed,
    transport: TransportKind,
    memory: MemoryShares,
    settings: NetOptions,
    admission: Arc<Admission>,
    nacos: ApiOptions,
    dns: dns::DnsOptions,
    nacos_tls: Option<PortTls>,
    links_tls: Option<LinkTls>,
    /// The certificate authorities for other data centers.
    trust: Option<TlsClientFiles>,
    setup: EngineSetup,
    /// `None` if the history is off.
    history: Option<HistoryStore>,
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
        visibility: config.nacos.visibility(),
        pacing: Pacing::every(config.session.push_pacing),
    }
}

fn listing_options(config: &Config) -> ListingOptions {
    ListingOptions {
        zone: Name::from(config.node.zone.as_str()),
        visibility: config.nacos.visibility(),
        ..ListingOptions::default()
    }
}

impl CorePlan {
    fn new(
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
            trust: config.tls.trust(),
            nacos: ApiOptions {
                zone: Name::from(config.node.zone.as_str()),
                visibility: config.nacos.visibility(),
                config_feeds: (0..cores)
                    .map(|_| Arc::new(ConfigStoreFeed::new(Arc::clone(&configs))))
                    .collect(),
                writes: session_options
                    .is_cluster_node
                    .then(|| Arc::clone(&session_options.writes)),
                transfer_memory: TransferMemory::new(&session_options.memory),
                traced_clients: config.nacos.traced.0.clone().into(),
                context_path: config.nacos.context_path.clone(),
                check_names: config.nacos.check_names,
                compress_pushes: config.nacos.compress_pushes,
                probe_networks: config.nacos.probe_networks.0.clone(),
                admin_port: ports.admin_port(),
                is_admin_path: admin::is_nacos_admin_path,
                access: AccessPolicy::from_config(config).with_root(persisted.root),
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
                cancel_policy: CancelPolicy {
                    loopback: config.admin.trust_loopback && !config.is_bolt_weaker_than_admin(),
                    others: config.admin.cancel_address_from.clone().into(),
                },
                listeners: Arc::new(|_| vec![Box::new(ConnectionLog)]),
            },
        }
    }

    fn initial_facts(
        &self,
        config: &Config,
        bolt: SocketAddr,
        nacos: Option<SocketAddr>,
    ) -> admin::NodeFacts {
        let (local, history) = (self.local.clone(), self.history.clone());
        let listings =
            ListingMemory::new(&self.setup.session_options.memory, &self.nacos.transfer_memory);
        control::initial_facts(config, self.cores, bolt, nacos, local, history, listings)
    }

    fn recover_core(
        &self,
        assignment: &CoreAssignment,
        requests: SharedAdmission,
    ) -> Result<ClientHandler, RecoveryError> {
        let me = NodeCore { node: self.node, core: assignment.core };
        let identity = SessionIdentity::new(me, self.incarnation, self.cores);
        self.setup.recover(identity, self.seed, requests)
    }

    fn start_password_threads(&self, cores: usize) -> Result<(), StartError> {
        let count = (cores / limits::CORES_PER_PASSWORD_THREAD).max(1);
        let guard = &self.nacos.access.node_guard;
        let started = (0..count).try_for_each(|_| guard.start_password_thread());
        started.map_err(|error| StartError::Unavailable(format!("cannot start a thread: {error}")))
    }
}

/// Everything that the control executor needs to serve.
struct ControlInputs {
    gates: StartGate,
    facts: rollcall_admin::NodeFacts,
    config: Config,
    bolt: Vec<SocketAddr>,
    other_listeners: Vec<(&'static str, SocketAddr)>,
    /// The addresses of all listeners.
    addresses: Vec<SocketAddr>,
    http: Vec<(Role, Vec<HttpListener>)>,
    /// Hands HTTP connections to the core that serves the `/v1` API, if the node serves clients.
    client_handoff: Option<HandoffChannel>,
    mesh: Mesh<MeshMessage>,
    /// `None` on a standalone node.
    cluster: Option<ClusterSetup>,
    signals: signal::Signals,
    store: SettingsStore,
    /// The content of the settings file.
    admin_state: Arc<MetaState>,
    tls: NodeTls,
    access: AccessPolicy,
    config_feeds: Vec<Arc<ConfigStoreFeed>>,
    budget: Arc<MemoryBudget>,
    pressure: control::PressureWatch,
}

/// Serves until a signal stops the node. Returns the Raft threads that were started meanwhile.
async fn serve(served: ControlInputs, mut wakeup: Wakeup) -> Result<Vec<RunningCore>, StartError> {
    let ControlInputs {
        gates,
        facts,
        config,
        bolt,
        other_listeners,
        addresses,
        http,
        client_handoff,
        mesh,
        cluster,
        mut signals,
        store,
        admin_state,
        tls,
        access,
        config_feeds,
        budget,
        pressure,
    } = served;
    log_listeners(bolt, other_listeners, facts.cores);
    let admin_state = Arc::unwrap_or_clone(admin_state);
    let is_import = cluster.is_some() && store.cluster().is_none();
    let standalone = is_import.then(|| admin_state.clone());
    let tls = Rc::new(tls);
    rt::spawn(Rc::clone(&tls).watch());
    let cores = Rc::new(CoreClient::new(mesh, facts.cores));
    let settings =
        AdminSettings::new(Rc::clone(&cores), config_feeds, store, admin_state, budget, &config);
    let control = Control::new(cores, settings, facts, &config, tls, addresses.into(), pressure);
    let member =
        cluster.map(|cluster| cluster.start(control.local_node(), standalone.unwrap_or_default()));
    let member = member.transpose().map_err(StartError::unavailable)?;
    if let Some(member) = &member {
        control.set_member(Rc::clone(member));
        rt::spawn(release_check::mark_when_joined(Rc::clone(member), config.node.data_dir.clone()));
        member.read_local_log_at_start().await;
    }
    let late_logins = control::LateLoginWatch::new(access.clone());
    // The admin API is available before clients are served.
    let servers = serve_http(&config, access, &control, http, client_handoff)?;
    let can_serve = match &member {
        Some(member) => member.wait_for_table(&mut signals).await,
        None => true,
    };
    if can_serve {
        gates.open();
        for center in config.cluster.data_centers.0 {
            rt::spawn(admin::configure_center(Rc::clone(&control) as _, center));
        }
        control.run(&mut wakeup, &mut signals, late_logins).await;
    }
    for server in servers {
        server.stop(HTTP_SHUTDOWN_TIMEOUT).await;
    }
    member.as_deref().map_or(Ok(Vec::new()), stop_member)
}

fn stop_member(member: &membership::ClusterMember) -> Result<Vec<RunningCore>, StartError> {
    let cores = member.stop();
    if member.is_excluded_by_recovery() {
        return Err(StartError::Unavailable(EXCLUDED_BY_RECOVERY.to_owned()));
    }
    Ok(cores)
}

fn log_listeners(bolt: Vec<SocketAddr>, other_listeners: Vec<(&str, SocketAddr)>, cores: u16) {
    for address in bolt {
        tracing::info!(target: "rollcall::node", role = "session", protocol = "bolt", %address, cores, "listening");
    }
    for (protocol, address) in other_listeners {
        tracing::info!(target: "rollcall::node", role = "session", protocol, %address, "listening");
    }
}

fn serve_http(
    config: &Config,
    access: AccessPolicy,
    control: &Rc<Control>,
    http: Vec<(Role, Vec<HttpListener>)>,
    mut client_handoff: Option<HandoffChannel>,
) -> Result<Vec<HttpServer>, StartError> {
    let node: Rc<dyn rollcall_admin::AdminNode> = Rc::clone(control) as _;
    let admin = AdminServer::new(node, access);
    rt::spawn(admin.record_history());
    let mut servers = Vec::with_capacity(http.len());
    for (role, listeners) in http {
        let client_handoff = client_handoff.take_if(|_| role == Role::Session);
        let server = admin
            .serve(role, listeners, client_handoff, is_v1_path)
            .map_err(StartError::unavailable)?;
        for address in server.addresses() {
            tracing::info!(target: "rollcall::node", role = role.as_str(), protocol = "http", %address, "listening");
        }
        if let (Role::Session, Some(address)) = (role, server.addresses().next()) {
            let url = console::url(address, config.node.advertise.as_ref(), config.tls.http);
            tracing::info!(target: "rollcall::node", %url, "web console available");
        }
        servers.push(server);
    }
    Ok(servers)
}
