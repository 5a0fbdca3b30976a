//! Starts the data cores. Each recovers its journal and opens its listeners, then waits until the whole node is ready.

use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rollcall_core::data::journal::Durability;
use rollcall_core::limits;
use rollcall_io::executor::{self, Bell, RunningCore, Seat};
use rollcall_io::file::Directory;
use rollcall_io::mesh::Mesh;
use rollcall_io::net::{Net, Settings};
use rollcall_io::signal;

use super::{CorePlan, StartError};
use crate::node::ports::ForClients;
use crate::node::worker::{CoreTransport, Driver, Frontends, Links};
use crate::runtime::messages::Message;
use crate::runtime::systemd;
use crate::session::apis::ClientApis;
use crate::session::dns::Dns;
use crate::session::federation::Centers;
use crate::session::permissions::Rights;

/// How often startup checks for signals while the cores replay their journals.
const LOOK_FOR_SIGNALS: Duration = Duration::from_millis(100);
/// How far each notification extends systemd's startup timeout.
const EXTENDED_BY: Duration = Duration::from_secs(60);

/// A core's startup result: whether it recovered everything that its previous incarnation made
/// visible.
type Ready = Result<bool, StartError>;

/// The channels on which a core reports that it is ready, and waits for permission to serve.
struct Starting {
    ready: mpsc::SyncSender<Ready>,
    go: mpsc::Receiver<()>,
}

/// Holds back the ready cores until the whole node is ready.
pub(super) struct Gates {
    cores: Vec<mpsc::SyncSender<()>>,
    /// All cores recovered their full state.
    pub(super) remember: bool,
}

impl Gates {
    /// Lets all cores serve.
    pub(super) fn open(self) {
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
    seats: Vec<Seat>,
    listeners: Vec<ForClients>,
    meshes: Vec<Mesh<Message>>,
    signals: &mut signal::Signals,
) -> Result<Option<(Vec<RunningCore>, Gates)>, StartError> {
    let (ready, readiness) = mpsc::sync_channel(seats.len());
    let mut cores = Vec::with_capacity(seats.len());
    let mut gates = Vec::with_capacity(seats.len());
    for ((seat, listeners), mesh) in seats.into_iter().zip(listeners).zip(meshes) {
        let (gate, go) = mpsc::sync_channel(1);
        gates.push(gate);
        let (plan, on) = (plan.clone(), seat.clone());
        let starting = Starting {
            ready: ready.clone(),
            go,
        };
        let main = move |bell| run_core(plan, on, listeners, mesh, starting, bell);
        cores.push(executor::start_core(&seat, main).map_err(StartError::unavailable)?);
    }
    drop(ready);
    systemd::still_starting("replaying the journal", EXTENDED_BY);
    let (mut remember, mut told) = (true, Instant::now());
    for _ in &cores {
        match wait_for_one(&readiness, signals, &mut told)? {
            Some(remembers) => remember &= remembers,
            None => return Ok(None),
        }
    }
    let journals = &plan.setup.journals;
    journals.begin_era().map_err(StartError::unavailable)?;
    let cores_wait = Gates {
        cores: gates,
        remember,
    };
    Ok(Some((cores, cores_wait)))
}

/// Waits for the result of one more core, and keeps extending systemd's startup timeout, last
/// extended at `notified_at`. Returns `None` if a signal interrupts.
fn wait_for_one(
    readiness: &mpsc::Receiver<Ready>,
    signals: &mut signal::Signals,
    told: &mut Instant,
) -> Result<Option<bool>, StartError> {
    loop {
        match readiness.recv_timeout(LOOK_FOR_SIGNALS) {
            Ok(said) => return said.map(Some),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                let ended = "a core exited during startup".to_owned();
                return Err(StartError::Internal(ended));
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        if signals.take().is_some() {
            return Ok(None);
        }
        if told.elapsed() >= EXTENDED_BY / 3 {
            *told = Instant::now();
            systemd::still_starting("replaying the journal", EXTENDED_BY);
        }
    }
}

async fn run_core(
    plan: CorePlan,
    seat: Seat,
    listeners: ForClients,
    mesh: Mesh<Message>,
    starting: Starting,
    mut bell: Bell,
) {
    let Starting { ready, go } = starting;
    // Sending fails only if another core has failed and startup is over.
    match open_core(plan, &seat, listeners, mesh, &mut bell).await {
        Ok(driver) => {
            let _ = ready.send(Ok(driver.is_fully_recovered()));
            // This blocks the executor, so no listener serves before the node is ready.
            if go.recv().is_ok() {
                driver.run(bell).await;
            }
        }
        Err(error) => drop(ready.send(Err(error))),
    }
}

/// Recovers a core's journal and opens all its listeners. Startup fails if a listener fails.
async fn open_core(
    plan: CorePlan,
    seat: &Seat,
    listeners: ForClients,
    mesh: Mesh<Message>,
    bell: &mut Bell,
) -> Result<Driver, StartError> {
    let apis = ClientApis::new(
        seat.core,
        seat.ringer.clone(),
        plan.seed,
        plan.nacos.clone(),
        Arc::clone(&plan.admission),
    );
    let driver = prepare_core(&plan, seat, listeners.bolt, &apis, mesh, bell).await?;
    let settings = Settings {
        tls: plan.nacos_tls,
        ..plan.settings
    };
    let served = apis.serve(listeners.nacos, plan.transport, settings);
    served.map_err(|error| listener_failed("gRPC and HTTP", seat, &error))?;
    let dns = Dns::start(
        &apis.gateway,
        listeners.dns,
        plan.seed,
        plan.dns,
        &seat.ringer,
    );
    Ok(driver.with_dns(dns.map_err(|error| listener_failed("DNS", seat, &error))?))
}

fn listener_failed(protocol: &str, seat: &Seat, error: &std::io::Error) -> StartError {
    StartError::Unavailable(format!(
        "cannot serve {protocol} clients on core {}: {error}; raise the limits of open files and locked memory",
        seat.core.0
    ))
}

async fn prepare_core(
    plan: &CorePlan,
    seat: &Seat,
    listeners: Vec<TcpListener>,
    apis: &Rc<ClientApis>,
    mesh: Mesh<Message>,
    bell: &mut Bell,
) -> Result<Driver, StartError> {
    let journals = &plan.setup.journals;
    let mut roles = plan.roles(seat).map_err(StartError::unavailable)?;
    roles.rights = Rights::by(Rc::clone(apis.gateway.keys()));
    let path = journals.path_of(seat.core);
    let files = match journals.durability() {
        Durability::Off => None,
        _ => {
            let ahead = limits::JOURNAL_AHEAD_BYTES / u64::from(journals.cores());
            let files = Directory::open(&path, &seat.ringer, ahead);
            Some(files.map_err(StartError::unavailable)?)
        }
    };
    let admission = Arc::clone(&plan.admission);
    let net = Net::new(
        seat.core,
        plan.transport,
        listeners,
        &seat.ringer,
        admission,
        plan.settings.clone(),
    );
    let net = net.map_err(|error| listener_failed("Bolt", seat, &error))?;
    let links = plan.local.as_ref();
    let links = links.map(|local| Links::new(Arc::clone(local), seat.ringer.clone()));
    let data_center = &plan.setup.rules.data_center;
    let centers = Centers::new(seat.ringer.clone(), data_center, plan.trust.clone());
    let frontends = Frontends {
        bolt: net,
        apis: Rc::clone(apis),
        dns: None,
        centers,
    };
    let transport = CoreTransport::new(mesh, links);
    let mut driver = Driver::new(seat.core, roles, frontends, transport, files);
    match driver.prepare_journal(bell).await {
        Some(failure) if journals.must_move() => Err(StartError::Unavailable(format!(
            "cannot rewrite the journal for a different number of cores: {failure}; free disk space, or start with the previous number of cores"
        ))),
        Some(failure) => {
            tracing::error!(
                target: "rollcall::node::cores",
                core = seat.core.0,
                reason = failure,
                "journal degraded; serving without persistence"
            );
            Ok(driver)
        }
        None => Ok(driver),
    }
}

#[cfg(test)]
mod tests {
    use rollcall_io::executor::Ringer;
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[test]
    fn a_signal_ends_a_start_whose_cores_still_read_their_journals() {
        let control = Ringer::new().expect("a descriptor");
        let mut signals = signal::Signals::catch(&control).expect("handlers");
        let (said, readiness) = mpsc::sync_channel(2);
        said.send(Ok(true)).expect("room");
        let mut told = Instant::now();
        let first = wait_for_one(&readiness, &mut signals, &mut told);
        assert_eq!(first.expect("a core that is ready"), Some(true));

        kill_process(getpid(), Signal::TERM).expect("a signal to ourselves");

        let second = wait_for_one(&readiness, &mut signals, &mut told);
        assert_eq!(second.expect("no fault"), None);
        drop(said);
        assert!(wait_for_one(&readiness, &mut signals, &mut told).is_err());
    }
}
