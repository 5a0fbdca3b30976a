//! Starts and stops a node: binds all ports, starts the cores, serves, and shuts down gracefully on
//! a signal.

mod admin_settings;
pub(crate) mod control;
mod core_client;
mod cores;
pub(crate) mod membership;
pub(crate) mod ports;
pub(crate) mod worker;

use std::fmt;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::link::Secret;
use rollcall_core::data::journal::Durability;
use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::{Member, Name, NodeId};
use rollcall_core::protocol::nacos::Worlds;
use rollcall_core::session::{Place, Rules};
use rollcall_core::support::budget::Budget;
use rollcall_core::support::tables::Seed;
use rollcall_io::executor::{self, Bell, Ringer, RunningCore, Seat, rt};
use rollcall_io::file::DataDirectory;
use rollcall_io::host::{memory_bytes, random};
use rollcall_io::http::{HttpListener, HttpServer, Passage};
use rollcall_io::links::Local;
use rollcall_io::mesh::{self, Mesh};
use rollcall_io::net::{Admission, Most, Settings, TransportKind};
use rollcall_io::signal;
use rollcall_io::tls::{LinkTls, PortTls, Trust};

use crate::admin::console;
use crate::admin::{self, Access, Admin, Role};
use crate::config::{Config, Cores, Journal};
use crate::data::clock;
use crate::data::recovery::{Journals, RecoveryError};
use crate::meta::store::Operators;
use crate::node::admin_settings::AdminSettings;
use crate::node::control::Control;
use crate::node::core_client::CoreClient;
use crate::node::membership::{Cluster, ClusterEndpoints};
use crate::node::ports::Ports;
use crate::node::worker::setup::Setup;
use crate::runtime::exit::Exit;
use crate::runtime::host;
use crate::runtime::keys;
use crate::runtime::memory_shares::Shares;
use crate::runtime::messages::Message;
use crate::runtime::systemd;
use crate::runtime::tls::Tls;
use crate::session::apis::ApiOptions;
use crate::session::bolt::Roles;
use crate::session::bolt::cancel::MayCancel;
use crate::session::connections::ConnectionLog;
use crate::session::dns;
use crate::session::http::is_plain;
use cores::{Gates, start_cores};

/// How long open HTTP requests may take at shutdown.
const HTTP_PATIENCE: Duration = Duration::from_millis(500);

/// The error for a meta node that was left out when its cluster was recovered.
const OUTLIVED: &str = "the cluster was recovered without this meta node (`rollcall meta recover`); restart it with an empty data directory to rejoin";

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

/// Runs a node until it is stopped.
pub fn run(config: Config) -> Result<(), StartError> {
    executor::prepare_process();
    let control = Ringer::new().map_err(StartError::unavailable)?;
    let mut signals = signal::Signals::catch(&control).map_err(StartError::unavailable)?;
    let seats = seats(&config)?;
    // Held until the process ends.
    let directory = DataDirectory::lock(&config.node.data_dir).map_err(StartError::unavailable)?;
    let (operators, set) = operators(&config, &directory)?;
    let operators_lost = operators.is_new() && directory.was_used();
    tell_of(&directory, operators_lost);
    let mut ports = Ports::bind(&config, seats.len()).map_err(StartError::unavailable)?;
    if !config.serves_clients() {
        ports.close_to_clients();
    }
    // After binding: a previous process's io_uring rings hold its ports, so they have released
    // their locked memory too.
    let runtime =
        host::select_runtime(&config.node, seats.len()).map_err(StartError::unavailable)?;

    let ringers: Vec<_> = seats.iter().map(|seat| seat.ringer.clone()).collect();
    let mut meshes = mesh::connect(&ringers, &control);
    let control_mesh = meshes.pop().expect("the control executor has the last");
    let former = FormerLife {
        journals: journals(&config, &directory, seats.len())?,
        operators: Arc::clone(&set),
        operators_lost,
        root: keys::root(&config.cluster, directory.path()).map_err(StartError::unavailable)?,
    };
    let mut plan = CorePlan::new(&config, runtime.host.transport, &ports, former);
    let (data, bolt) = (directory.path(), ports.bolt[0]);
    let join = |listeners| cluster(&config, data, &mut plan, listeners, bolt);
    let mut cluster = ports.links.map(join).transpose()?;
    let raft = cluster.as_mut().map(Cluster::start_raft);
    let raft = raft.transpose().map_err(StartError::Unavailable)?.flatten();
    let started = start_cores(&plan, seats, ports.clients, meshes, &mut signals)?;
    let Some((mut cores, gates)) = started else {
        tracing::info!(target: "rollcall::node", "stopped during startup");
        return Ok(());
    };
    if let Some(cluster) = &mut cluster {
        cluster.remembers = gates.remember;
    }
    cores.extend(raft);
    let served = Served {
        gates,
        facts: control::initial_facts(&config, plan.cores, bolt, plan.local),
        config,
        bolt: ports.bolt,
        others: ports.others,
        http: ports.http,
        to_clients: ports.to_clients,
        mesh: control_mesh,
        cluster,
        signals,
        operators,
        set,
        tls: ports.tls,
        root: plan.nacos.root,
    };
    let served = executor::run_control(&control, |bell| {
        drop(runtime);
        serve(served, bell)
    })
    .map_err(StartError::unavailable)?;
    // After an error no core was asked to stop, so they end with the process.
    cores.extend(served?);
    join_all(cores)
}

fn join_all(cores: Vec<RunningCore>) -> Result<(), StartError> {
    for core in cores {
        let ended = core.join();
        ended.map_err(|_| StartError::Internal("a core panicked".to_owned()))?;
    }
    tracing::info!(target: "rollcall::node", "stopped");
    Ok(())
}

/// Prepares cluster mode, and puts the node's id and link identity into `plan`.
fn cluster(
    config: &Config,
    data: &Path,
    plan: &mut CorePlan,
    listeners: Vec<TcpListener>,
    bolt: SocketAddr,
) -> Result<Cluster, StartError> {
    let tls = plan.links_tls.take();
    let endpoints = ClusterEndpoints {
        listeners,
        tls,
        bolt,
    };
    let cluster = Cluster::new(config, data, plan.incarnation, plan.cores, endpoints);
    let cluster = cluster.map_err(StartError::unavailable)?;
    plan.node = cluster.local().identity().node;
    plan.local = Some(Arc::clone(cluster.local()));
    Ok(cluster)
}

fn seats(config: &Config) -> Result<Vec<Seat>, StartError> {
    let cpus = executor::available_cpus();
    let cores = match config.node.cores {
        Cores::All => cpus.count().min(limits::CORES_MAX),
        Cores::Count(count) => usize::from(count.get()),
    };
    executor::plan_cores(Some(cores), &cpus).map_err(StartError::unavailable)
}

/// Opens the admin settings. Outside cluster mode they are marked as standalone.
fn operators(
    config: &Config,
    directory: &DataDirectory,
) -> Result<(Operators, Arc<MetaState>), StartError> {
    let opened = Operators::open(directory.path());
    let (mut operators, set) = opened.map_err(StartError::unavailable)?;
    if !config.cluster.is_on() && operators.cluster().is_some() {
        let alone = operators.replace(&set, None);
        alone.map_err(StartError::unavailable)?;
    }
    Ok((operators, Arc::new(set)))
}

fn journals(
    config: &Config,
    directory: &DataDirectory,
    cores: usize,
) -> Result<Journals, StartError> {
    let durability = match config.data.journal {
        Journal::Interval => Durability::Interval(config.data.journal_sync),
        Journal::Always => Durability::Always,
        Journal::Off => Durability::Off,
    };
    let cores = u16::try_from(cores).expect("seats are numbered in 16 bits");
    let journals = Journals::find(directory.path(), cores, durability);
    let journals = journals.map_err(StartError::unavailable)?;
    journals.make_room().map_err(StartError::unavailable)?;
    if !journals.has_former() {
        clock::warn_of_doubts();
    }
    Ok(journals)
}

/// The state that the node finds in its data directory.
struct FormerLife {
    journals: Journals,
    operators: Arc<MetaState>,
    /// The admin settings file is missing from a directory that was used before.
    operators_lost: bool,
    /// The secret from which the secrets of access keys are derived.
    root: Option<Secret>,
}

/// Logs the problems of the data directory.
fn tell_of(directory: &DataDirectory, operators_lost: bool) {
    let path = directory.path().display();
    if let Some(mode) = directory.is_open_to_others() {
        let mode = format!("{mode:o}");
        tracing::warn!(target: "rollcall::node", directory = %path, mode, "the data directory is readable by other users; run chmod 700 on it");
    }
    if operators_lost {
        tracing::error!(target: "rollcall::node", directory = %path, "operators.redb is missing: admin settings (switches, blacklist, persistent data, disabled clients) are lost; restore a backup with `rollcall restore`");
    }
}

/// The configuration that all data cores share.
#[derive(Clone)]
struct CorePlan {
    cores: u16,
    node: NodeId,
    incarnation: u64,
    /// The node's identity on peer links; `None` on a standalone node.
    local: Option<Arc<Local>>,
    seed: Seed,
    transport: TransportKind,
    settings: Settings,
    admission: Arc<Admission>,
    nacos: ApiOptions,
    dns: dns::Rules,
    nacos_tls: Option<PortTls>,
    links_tls: Option<LinkTls>,
    /// The certificate authorities for other data centers.
    trust: Option<Trust>,
    setup: Setup,
}

impl CorePlan {
    fn new(config: &Config, transport: TransportKind, ports: &Ports, former: FormerLife) -> Self {
        let cores = u16::try_from(ports.clients.len()).expect("seats are numbered in 16 bits");
        let node = NodeId(1);
        let session = &config.session;
        let worlds = Worlds {
            are_apart: !config.nacos.shares_services,
            clusters_are_zones: config.nacos.clusters_are_zones,
        };
        let memory = Shares::new(config, memory_bytes(), usize::from(cores));
        Self {
            cores,
            node,
            incarnation: random(),
            local: None,
            seed: Seed(random()),
            transport,
            settings: Settings {
                idle_close: config.session.idle_close,
                owed_bytes_per_core_max: memory.owed,
                partial_bytes_max: memory.partial,
                tls: ports.tls.bolt(),
                ..Settings::default()
            },
            admission: Admission::new(Most {
                connections: session.connections_max as usize,
                per_address: session.connections_per_ip_max as usize,
                per_app: session.connections_per_app_max as usize,
                of: session.connections_max_of.0.clone(),
            }),
            dns: dns::Rules::of(config),
            nacos_tls: ports.tls.nacos_grpc(),
            links_tls: ports.tls.links(),
            trust: config.tls.trust(),
            nacos: ApiOptions {
                zone: Name::from(config.node.zone.as_str()),
                worlds,
                traced: config.nacos.traced.0.clone().into(),
                operators_port: ports.of_operators(),
                root: former.root,
                demands_keys: config.access.demands_keys(),
            },
            setup: Setup {
                rules: Rules {
                    grace: config.session.grace,
                    push_floor: config.session.push_floor,
                    memory: Budget::new(memory.registered),
                    bodies_bytes_max: memory.bodies,
                    data_center: Name::from(config.node.data_center.as_str()),
                    worlds,
                },
                list_bytes_max: config.session.list_bytes_max as usize,
                journals: former.journals,
                return_grace: config.data.return_grace,
                protect: config.data.protect,
                operators: former.operators,
                operators_lost: former.operators_lost,
                zone: Name::from(config.node.zone.as_str()),
                may_cancel: MayCancel {
                    loopback: config.admin.trust_loopback,
                    others: config.admin.cancel_address_from.clone().into(),
                },
                listeners: Arc::new(|_| vec![Box::new(ConnectionLog)]),
            },
        }
    }

    fn roles(&self, seat: &Seat) -> Result<Roles, RecoveryError> {
        let me = Member {
            node: self.node,
            core: seat.core,
        };
        let place = Place::alone(me, self.incarnation, self.cores);
        self.setup.recover(place, self.seed)
    }
}

/// Everything that the control executor needs to serve.
struct Served {
    gates: Gates,
    facts: crate::admin::Facts,
    config: Config,
    bolt: Vec<SocketAddr>,
    others: Vec<(&'static str, SocketAddr)>,
    http: Vec<(Role, Vec<HttpListener>)>,
    /// Hands HTTP connections to the core that serves the `/v1` API, if the node serves clients.
    to_clients: Option<Passage>,
    mesh: Mesh<Message>,
    /// `None` on a standalone node.
    cluster: Option<Cluster>,
    signals: signal::Signals,
    operators: Operators,
    /// The content of the settings file.
    set: Arc<MetaState>,
    tls: Tls,
    root: Option<Secret>,
}

/// Serves until a signal stops the node. Returns the Raft threads that were started meanwhile.
async fn serve(served: Served, mut bell: Bell) -> Result<Vec<RunningCore>, StartError> {
    let Served {
        gates,
        facts,
        config,
        bolt,
        others,
        http,
        to_clients,
        mesh,
        cluster,
        mut signals,
        operators,
        set,
        tls,
        root,
    } = served;
    for address in bolt {
        tracing::info!(target: "rollcall::node", role = "session", protocol = "bolt", %address, cores = facts.cores, "listening");
    }
    for (protocol, address) in others {
        tracing::info!(target: "rollcall::node", role = "session", protocol, %address, "listening");
    }
    let set = MetaState::clone(&set);
    let was_alone = operators.cluster().is_none();
    let tls = Rc::new(tls);
    rt::spawn(Rc::clone(&tls).watch());
    let cores = Rc::new(CoreClient::new(mesh, facts.cores));
    let settings = AdminSettings::new(Rc::clone(&cores), operators, set);
    let control = Control::new(cores, settings, facts, config.session.drain, tls);
    let member = cluster.map(|cluster| cluster.start(control.local_node(), was_alone));
    let member = member.transpose().map_err(StartError::unavailable)?;
    if let Some(member) = &member {
        control.set_member(Rc::clone(member));
    }
    // The admin API is available before clients are served.
    let servers = serve_http(&config, root, &control, http, to_clients)?;
    let can_serve = match &member {
        Some(member) => member.in_step(&mut signals).await,
        None => true,
    };
    if can_serve {
        gates.open();
        tracing::info!(target: "rollcall::node", "ready");
        systemd::ready("serving");
        for center in config.cluster.data_centers.0 {
            rt::spawn(admin::configure_center(Rc::clone(&control) as _, center));
        }
        control.run(&mut bell, &mut signals).await;
    }
    for server in servers {
        server.stop(HTTP_PATIENCE).await;
    }
    let Some(member) = member else {
        return Ok(Vec::new());
    };
    let cores = member.stop();
    if member.is_outlived() {
        return Err(StartError::Unavailable(OUTLIVED.to_owned()));
    }
    Ok(cores)
}

fn serve_http(
    config: &Config,
    root: Option<Secret>,
    control: &Rc<Control>,
    http: Vec<(Role, Vec<HttpListener>)>,
    mut to_clients: Option<Passage>,
) -> Result<Vec<HttpServer>, StartError> {
    let node: Rc<dyn crate::admin::Node> = Rc::clone(control) as _;
    let access = Access {
        root,
        ..Access::of(config)
    };
    let admin = Admin::new(node, access);
    rt::spawn(admin.remember());
    let mut servers = Vec::with_capacity(http.len());
    for (role, listeners) in http {
        let to_clients = to_clients.take_if(|_| role == Role::Session);
        let server = admin
            .serve(role, listeners, to_clients, is_plain)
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
