//! Clients with a light, fixed load, whose latency is measured while other clients keep the server busy.
//!
//! They run with real-time priority, because they share their CPU with those other clients. This keeps
//! the load generator's own delay out of the result. Latency counts from the due time.

use std::io;
use std::sync::mpsc::{SyncSender, TryRecvError, sync_channel};
use std::thread;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::harness::host;
use crate::harness::meter::{Meter, Window};
use crate::harness::target::Target;
use crate::harness::timeline::Timeline;
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
use crate::load::plan::FleetSpec;
use crate::load::tally::Timing;
use crate::load::workload::Protocol;
use crate::report::Report;

/// Enough clients that none has two changes in flight when the server is slow.
const CLIENTS: usize = 100;
const VALUE_BYTES: usize = 64;

/// What is timed beside the registrations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timed {
    /// Heartbeats at the rate of the changes.
    Heartbeats,
    /// The push of each change to the client that made it.
    Pushes,
}

/// Clients that each change a service of their own.
pub(super) struct Bystanders {
    pub(super) timed: Timed,
    /// The changes per second of all clients.
    pub(super) rate: u32,
    pub(super) duration: Duration,
}

/// What they have seen.
pub(super) struct Latencies {
    pub(super) registration: Histogram<u64>,
    pub(super) heartbeat: Histogram<u64>,
    pub(super) push: Histogram<u64>,
    pub(super) timeline: Timeline,
    pub(super) window: Window,
    verdict: io::Result<()>,
    is_realtime: bool,
}

impl Bystanders {
    /// Measures while `disturb` runs on this thread. Its argument returns whether the measurement has ended.
    pub(super) fn measure<T>(
        &self,
        cluster: Cluster,
        disturb: impl FnOnce(&dyn Fn() -> bool) -> io::Result<T>,
    ) -> io::Result<(Latencies, T)> {
        thread::scope(|scope| {
            let (measuring, state) = sync_channel(1);
            let clients = scope.spawn(|| self.run(cluster, measuring));
            let _ = state.recv();
            let disturbance = disturb(&|| state.try_recv() == Err(TryRecvError::Disconnected));
            Ok((clients.join().expect("it does not panic")?, disturbance?))
        })
    }

    /// Sends on `measuring` when the clients are set up, and drops it before they leave.
    fn run(&self, cluster: Cluster, measuring: SyncSender<()>) -> io::Result<Latencies> {
        let is_realtime = host::set_realtime_priority();
        let pids = Some(cluster.pids.clone()).filter(|it| !it.is_empty());
        let fleet = Fleet::start(self.workload(), cluster)?;
        let meter = Meter::of_pids(pids);
        let _ = measuring.send(());
        fleet.apply_load(|| false)?;
        let window = meter.stop();
        let verdict = fleet.drain();
        drop(measuring);
        Ok(Latencies {
            registration: fleet.times(Timing::Register),
            heartbeat: fleet.times(Timing::Heartbeat),
            push: fleet.times(Timing::Pushed),
            timeline: fleet.take_timelines().latencies,
            window,
            verdict,
            is_realtime,
        })
    }

    fn workload(&self) -> FleetSpec {
        let mut spec = FleetSpec::new(CLIENTS, 0);
        spec.workload.change_rate = self.rate.max(1).into();
        spec.workload.duration = self.duration.as_secs_f64();
        spec.options.value_bytes = VALUE_BYTES;
        if self.timed == Timed::Heartbeats {
            spec.options.ping_rate = spec.workload.change_rate;
        }
        for service in 0..CLIENTS {
            spec.add_client(
                Protocol::Bolt,
                0,
                [service],
                (self.timed == Timed::Pushes).then_some(service),
            );
        }
        spec
    }
}

impl Latencies {
    pub(super) fn report_problems(&self, target: &Target, report: &mut Report) {
        let name = &target.name;
        if let Err(error) = &self.verdict {
            report.problem(format!("{name}: {error}"));
        }
        if !self.is_realtime {
            report.doubt(format!(
                "{name}: no real-time priority for the measured clients: their latencies include \
                 the time in which the other clients run"
            ));
        }
    }
}
