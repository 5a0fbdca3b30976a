//! Starts the data cores. Each recovers its journal and opens its listeners, then waits until the whole node is ready.

use std::cell::RefCell;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rollcall_base::messages::MeshMessage;
use rollcall_base::process::systemd;
use rollcall_cluster::admission::AdmissionControl;
use rollcall_core::data::journal::Durability;
use rollcall_core::follower::Follower;
use rollcall_core::limits;
use rollcall_io::executor::mesh::Mesh;
use rollcall_io::executor::{self, CoreAssignment, RunningCore, Wakeup, signal};
use rollcall_io::file::AsyncDirectory;
use rollcall_io::host;
use rollcall_io::listener::{RefusedPort, Refuser};
use rollcall_io::net::{Net, NetOptions};
use rollcall_session::apis::ClientApis;
use rollcall_session::dns::Dns;
use rollcall_session::federation::Federation;
use rollcall_session::permissions::BoltPermissions;
use rollcall_session::worker::{CoreLinks, Frontends, Worker};

use crate::core_plan::CorePlan;
use crate::engine_setup::Recovered;
use crate::error::StartError;
use crate::ports::ClientListeners;

/// How often startup checks for signals while the cores replay their journals.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How far each notification extends systemd's startup timeout.
const STARTUP_EXTENSION: Duration = Duration::from_secs(60);

type CoreStartResult = Result<Recovered, StartError>;

/// The channels on which a core reports that it is ready, and waits for permission to serve.
struct StartupChannels {
    ready: mpsc::SyncSender<CoreStartResult>,
    go: mpsc::Receiver<()>,
}

/// Holds back the ready cores until the whole node is ready.
pub(super) struct StartGate {
    cores: Vec<mpsc::SyncSender<()>>,
    refuser: Refuser,
    awaits_settings: Arc<AtomicBool>,
    pub(super) recovered: Recovered,
}

impl StartGate {
    /// Stops refusing clients, and lets all cores serve.
    pub(super) fn open(self) {
        self.awaits_settings.store(false, Ordering::Relaxed);
        let connections = self.refuser.stop();
        if connections > 0 {
            tracing::info!(target: "rollcall::node", connections, "refused Nacos connections during startup");
        }
        for gate in self.cores {
            // A core that has failed since then ends the process.
            let _ = gate.send(());
        }
    }
}

/// Starts every core and waits until each has its journal and its sockets. Returns `None` if a
/// signal interrupts; the next start then replays the journals again.
pub(super) fn start_cores(
    plan: &CorePlan,
    assignments: Vec<CoreAssignment>,
    listeners: Vec<ClientListeners>,
    meshes: Vec<Mesh<MeshMessage>>,
    signals: &mut signal::Signals,
) -> Result<Option<(Vec<RunningCore>, StartGate)>, StartError> {
    let refuser = refuse_nacos_clients(&listeners).map_err(StartError::unavailable)?;
    let (ready, readiness) = mpsc::sync_channel(assignments.len());
    let mut cores = Vec::with_capacity(assignments.len());
    let mut gates = Vec::with_capacity(assignments.len());
    for ((assignment, listeners), mesh) in assignments.into_iter().zip(listeners).zip(meshes) {
        let (gate, go) = mpsc::sync_channel(1);
        gates.push(gate);
        let (plan, on) = (plan.clone(), assignment.clone());
        let starting = StartupChannels { ready: ready.clone(), go };
        let main = move |wakeup| run_core(plan, on, listeners, mesh, starting, wakeup);
        cores.push(executor::start_core(&assignment, main).map_err(StartError::unavailable)?);
    }
    drop(ready);
    systemd::still_starting("replaying the journal", STARTUP_EXTENSION);
    let mut recovered = Recovered { has_previous_data: true, publishers: 0 };
    let mut notified_at = Instant::now();
    for _ in &cores {
        match wait_for_one(&readiness, signals, &mut notified_at)? {
            Some(core) => {
                recovered.has_previous_data &= core.has_previous_data;
                recovered.publishers += core.publishers;
            }
            None => return Ok(None),
        }
    }
    let journals = &plan.setup.journals;
    journals.commit_generation().map_err(StartError::unavailable)?;
    let awaits_settings = Arc::clone(&plan.nacos.access.awaits_settings);
    let cores_wait = StartGate { cores: gates, refuser, awaits_settings, recovered };
    Ok(Some((cores, cores_wait)))
}

/// Refuses the clients of the Nacos ports, so that they try another node while this one starts.
fn refuse_nacos_clients(listeners: &[ClientListeners]) -> std::io::Result<Refuser> {
    let mut ports = Vec::new();
    for ClientListeners { nacos, .. } in listeners {
        for grpc in &nacos.grpc {
            ports.push(RefusedPort::resetting(grpc)?);
        }
        for http in nacos.http.iter().flat_map(|it| &it.listeners) {
            ports.push(http.refused_with("the node is starting; use another node")?);
        }
    }
    Refuser::start(ports)
}

/// Waits for the result of one more core, and keeps extending systemd's startup timeout, last
/// extended at `notified_at`. Returns `None` if a signal interrupts.
fn wait_for_one(
    readiness: &mpsc::Receiver<CoreStartResult>,
    signals: &mut signal::Signals,
    notified_at: &mut Instant,
) -> Result<Option<Recovered>, StartError> {
    loop {
        match readiness.recv_timeout(SIGNAL_POLL_INTERVAL) {
            Ok(ready) => return ready.map(Some),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                let ended = "a core exited during startup".to_owned();
                return Err(StartError::Internal(ended));
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        if signals.take().is_some() {
            return Ok(None);
        }
        if notified_at.elapsed() >= STARTUP_EXTENSION / 3 {
            *notified_at = Instant::now();
            systemd::still_starting("replaying the journal", STARTUP_EXTENSION);
        }
    }
}

async fn run_core(
    plan: CorePlan,
    assignment: CoreAssignment,
    listeners: ClientListeners,
    mesh: Mesh<MeshMessage>,
    starting: StartupChannels,
    mut wakeup: Wakeup,
) {
    let StartupChannels { ready, go } = starting;
    // Sending fails only if another core has failed and startup is over.
    match open_core(plan, &assignment, listeners, mesh, &mut wakeup).await {
        Ok(worker) => {
            let _ = ready.send(Ok(Recovered {
                has_previous_data: worker.has_previous_data(),
                publishers: worker.restored_publishers(),
            }));
            // This blocks the executor, so no listener serves before the node is ready.
            if go.recv().is_ok() {
                worker.run(wakeup).await;
            }
        }
        Err(error) => drop(ready.send(Err(error))),
    }
}

/// Recovers a core's journal and opens all its listeners. Startup fails if a listener fails.
async fn open_core(
    plan: CorePlan,
    assignment: &CoreAssignment,
    listeners: ClientListeners,
    mesh: Mesh<MeshMessage>,
    wakeup: &mut Wakeup,
) -> Result<Worker, StartError> {
    let event_loop = assignment.wake_handle.clone();
    plan.memory.buffers.install(Some(event_loop));
    // The other half of this budget is left to the requests that are still arriving.
    let requests = AdmissionControl::new(plan.seed, plan.memory.buffers.partial.share_bytes / 2);
    let apis = ClientApis::new(
        assignment.core,
        assignment.wake_handle.clone(),
        plan.seed,
        plan.nacos.clone(),
        Arc::clone(&plan.admission),
        Rc::new(RefCell::new(requests)),
    );
    let worker = prepare_core(&plan, assignment, listeners.bolt, &apis, mesh, wakeup).await?;
    let settings = NetOptions { tls: plan.nacos_tls, ..plan.settings };
    let served = apis.serve(listeners.nacos, plan.transport, settings);
    served.map_err(|error| listener_failed("gRPC and HTTP", assignment, &error))?;
    let dns = Dns::start(&apis.shared, listeners.dns, plan.seed, plan.dns, &assignment.wake_handle);
    Ok(worker.with_dns(dns.map_err(|error| listener_failed("DNS", assignment, &error))?))
}

fn listener_failed(
    protocol: &str,
    assignment: &CoreAssignment,
    error: &std::io::Error,
) -> StartError {
    StartError::Unavailable(format!(
        "cannot serve {protocol} clients on core {}: {error}; raise the limits of open files and locked memory",
        assignment.core.0
    ))
}

async fn prepare_core(
    plan: &CorePlan,
    assignment: &CoreAssignment,
    listeners: Vec<TcpListener>,
    apis: &Rc<ClientApis>,
    mesh: Mesh<MeshMessage>,
    wakeup: &mut Wakeup,
) -> Result<Worker, StartError> {
    let journals = &plan.setup.journals;
    let mut handler = plan
        .recover_core(assignment, Rc::clone(&apis.shared.requests))
        .map_err(StartError::unavailable)?;
    handler.permissions = BoltPermissions::new(
        Rc::clone(&apis.shared.auth.guard),
        Arc::clone(apis.shared.auth.node_guard()),
    );
    let path = journals.path_of(assignment.core);
    let files = match journals.durability() {
        Durability::Off => None,
        _ => {
            let ahead = limits::JOURNAL_PREALLOCATE_BYTES / u64::from(journals.cores());
            let files = AsyncDirectory::open(&path, &assignment.wake_handle, ahead);
            Some(files.map_err(StartError::unavailable)?)
        }
    };
    let admission = Arc::clone(&plan.admission);
    let net = Net::new(
        assignment.core,
        plan.transport,
        listeners,
        &assignment.wake_handle,
        admission,
        plan.settings.clone(),
    );
    let net = net.map_err(|error| listener_failed("Bolt", assignment, &error))?;
    let links = plan.local.as_ref().map(|local| {
        let charge = plan.setup.session_options.memory.charge();
        CoreLinks::new(Arc::clone(local), plan.transport, assignment.wake_handle.clone(), charge)
    });
    let keeps_connections = assignment.core.0 == 0 && plan.serves_clients;
    let follower = Follower::new(&plan.setup.session_options, keeps_connections, host::random());
    let federation = Federation::new(assignment.wake_handle.clone(), follower, plan.trust.clone());
    let revocations = plan.revocations.clone();
    let frontends =
        Frontends { bolt: net, apis: Rc::clone(apis), dns: None, federation, revocations };
    let mut worker =
        Worker::new(handler, frontends, mesh, links, files).with_history(plan.history.clone());
    match worker.prepare_journal(wakeup).await {
        Some(failure) if journals.needs_migration() => Err(StartError::Unavailable(format!(
            "cannot rewrite the journal for a different number of cores: {failure}; free disk space, or start with the previous number of cores"
        ))),
        Some(failure) => {
            tracing::error!(
                target: "rollcall::node::cores",
                core = assignment.core.0,
                reason = failure,
                "journal degraded; serving without persistence"
            );
            Ok(worker)
        }
        None => Ok(worker),
    }
}

#[cfg(test)]
mod tests {
    use rollcall_io::executor::WakeHandle;
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[test]
    fn a_signal_interrupts_startup_during_journal_replay() {
        let control = WakeHandle::new().expect("a descriptor");
        let mut signals = signal::Signals::catch(&control).expect("handlers");
        let (ready, readiness) = mpsc::sync_channel(2);
        ready.send(Ok(Recovered::default())).expect("room");
        let mut notified_at = Instant::now();
        let first = wait_for_one(&readiness, &mut signals, &mut notified_at);
        assert_eq!(first.expect("a core that is ready"), Some(Recovered::default()));

        kill_process(getpid(), Signal::TERM).expect("a signal to ourselves");

        let second = wait_for_one(&readiness, &mut signals, &mut notified_at);
        assert_eq!(second.expect("no fault"), None);
        drop(ready);
        assert!(wait_for_one(&readiness, &mut signals, &mut notified_at).is_err());
    }
}
