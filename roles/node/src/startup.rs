//! The steps of a node's start, in their order, and the wait for its threads at the end.

use std::net::{SocketAddr, TcpListener};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use rollcall_base::auth::keys;
use rollcall_base::config::Config;
use rollcall_base::data::history::HistoryStore;
use rollcall_base::host;
use rollcall_base::messages::MeshMessage;
use rollcall_io::executor::mesh::{self, Mesh};
use rollcall_io::executor::{self, CoreAssignment, RunningCore, WakeHandle, signal};
use rollcall_io::file::DataDirectory;
use rollcall_io::http::HttpListener;
use rollcall_meta_core::cluster::ClusterId;

use crate::core_plan::{CorePlan, assign_cores};
use crate::cores::start_cores;
use crate::data_directory::{
    PersistedState, check_settings_lost, create_local_token, find_journals, lock_directory,
    log_directory_problems, open_settings,
};
use crate::error::StartError;
use crate::membership::{ClusterEndpoints, ClusterSetup};
use crate::ports::BoundPorts;
use crate::serving::{ControlInputs, serve};
use crate::{control, history, standalone_id, upgrade};

pub(crate) fn run(
    config: Config,
    control: &WakeHandle,
    signals: signal::Signals,
) -> Result<(), StartError> {
    match upgrade::wait(&config, control, signals)? {
        ControlFlow::Continue(signals) => start_and_serve(config, control, signals),
        ControlFlow::Break(()) => stop_during_startup(),
    }
}

fn start_and_serve(
    mut config: Config,
    control: &WakeHandle,
    mut signals: signal::Signals,
) -> Result<(), StartError> {
    let assignments = assign_cores(&config)?;
    let (directory, checked) = lock_directory(&mut config)?; // Locked until the process ends.
    let settings_lost = check_directory(&config, &directory)?;
    let (store, admin_state) = open_settings(&config, &directory, checked)?;
    let (ports, path) = (bind_ports(&config, assignments.len())?, directory.path());
    let local_token = create_local_token(path, &admin_addresses(&ports));
    // After binding: a previous process's io_uring rings hold its ports, so they have released
    // their locked memory too.
    let runtime =
        host::select_runtime(&config.node, assignments.len()).map_err(StartError::unavailable)?;
    let (meshes, control_mesh) = connect_meshes(&assignments, control);
    let persisted = PersistedState {
        journals: find_journals(&config, &directory, assignments.len())?,
        admin_state: Arc::clone(&admin_state),
        settings_lost,
        local_token: local_token.as_ref().map(|it| it.token.clone()),
        root: keys::root_secret(&config, path).map_err(StartError::unavailable)?,
    };
    let mut plan = CorePlan::new(&config, runtime.host.transport, &ports, persisted);
    set_cluster_id(&plan, &config, path, store.cluster());
    plan.start_password_threads(assignments.len())?;
    let (bolt, nacos, addresses) = (ports.bolt[0], ports.nacos(), listening_addresses(&ports));
    let join = |listeners| prepare_cluster(&config, directory.path(), &mut plan, listeners, bolt);
    let mut cluster = ports.links.map(join).transpose()?;
    let raft = start_raft(cluster.as_mut())?;
    plan.history = history::start(&config, &plan)?;
    let started = start_cores(&plan, assignments, ports.clients, meshes, &mut signals)?;
    let Some((mut cores, gates)) = started else {
        return stop_during_startup();
    };
    if let Some(cluster) = &mut cluster {
        (cluster.recovered, cluster.has_settings) = (gates.recovered, store.cluster().is_some());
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
    drop(local_token); // The admin ports are closed.
    // After an error no core was asked to stop, so they end with the process.
    cores.extend(raft.into_iter().chain(served?));
    join_all(cores, plan.history)
}

/// Returns whether the settings are lost, which only a node of a cluster survives.
fn check_directory(config: &Config, directory: &DataDirectory) -> Result<bool, StartError> {
    let settings_lost = check_settings_lost(config, directory.was_used())?;
    log_directory_problems(directory, settings_lost);
    Ok(settings_lost)
}

fn start_raft(cluster: Option<&mut ClusterSetup>) -> Result<Option<RunningCore>, StartError> {
    cluster.map_or(Ok(None), ClusterSetup::start_raft).map_err(StartError::Unavailable)
}

/// Sets the id that followers see. A cluster node keeps the `stored` one until it has joined.
fn set_cluster_id(plan: &CorePlan, config: &Config, directory: &Path, stored: Option<ClusterId>) {
    let id = match config.cluster.is_enabled() {
        true => stored,
        false => Some(standalone_id::load_or_create(directory, &config.node.data_center)),
    };
    if let Some(id) = id {
        plan.setup.session_options.cluster.set(id);
    }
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

fn admin_addresses(ports: &BoundPorts) -> Vec<SocketAddr> {
    ports.http.iter().flat_map(|(_, listeners)| listeners).map(HttpListener::local_addr).collect()
}

fn listening_addresses(ports: &BoundPorts) -> Vec<SocketAddr> {
    let others = ports.other_listeners.iter().map(|&(_, address)| address);
    let links = ports.links.iter().flatten();
    let all = ports.bolt.iter().copied().chain(others);
    let all = all.chain(admin_addresses(ports));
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

fn join_all(cores: Vec<RunningCore>, history: Option<HistoryStore>) -> Result<(), StartError> {
    for core in cores {
        let ended = core.join();
        ended.map_err(|_| StartError::Internal("a core panicked".to_owned()))?;
    }
    history.iter().for_each(HistoryStore::wait_until_written);
    tracing::info!(target: "rollcall::node", "stopped");
    Ok(())
}
