//! The course of a run: probe, register, subscribe, measure, wait for the last changes, clean up.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::cluster::Cluster;
use super::context::{Run, lock};
use super::findings::Findings;
use super::monitor::{self, Samples};
use super::plan::Plan;
use super::ramp::step::StepOutcome;
use super::ramp_pacer::Pacer;
use super::stage::Stage;
use super::tally::{Counter, Tally};
use super::worker::{Order, Workers, runtime};
use super::workload::{Protocol, Workload};
use super::{probe, schedule};
use crate::harness::interrupt::sleep_until;
use crate::harness::meter::{Meter, Window};
use crate::harness::netns::NetnsGuard;
use crate::harness::progress::StatusLine;
use crate::harness::{host, interrupt, wire};

/// A phase fails if no operation ends for this long. A closed loop adds the tolerance, which its read-back may need.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Disrupts the cluster during the measurement, which lasts until this returns. It runs on the thread that
/// called [`execute`], because a server ends with the thread that started it.
pub(crate) type Disruption<'a> = &'a mut dyn FnMut() -> io::Result<()>;

/// What is left of a phase. A lower value is progress: operations only increase when further clients begin.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Remaining {
    clients: usize,
    operations: u64,
}

impl fmt::Display for Remaining {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.clients > 0 {
            write!(formatter, "{} clients and ", self.clients)?;
        }
        write!(formatter, "{} operations", self.operations)
    }
}

/// Everything that a run has measured.
pub(crate) struct Outcome {
    pub(super) run: Arc<Run>,
    pub(super) started_at: Instant,
    /// From the start of the measurement until the last response.
    pub(crate) window: Window,
    pub(crate) setup: Tally,
    pub(crate) samples: Samples,
    pub(crate) findings: Findings,
    /// Operations that were due while too many others were in progress.
    pub(crate) skipped: u64,
    /// The finished steps of a ramp.
    pub(super) steps: Vec<StepOutcome>,
    /// `None` unless a closed loop has run to its end.
    pub(super) looped: Option<LoopOutcome>,
    /// Why the run has failed, apart from its findings.
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// What a closed loop has measured beside its samples.
pub(super) struct LoopOutcome {
    /// The share of the time in which the generator's busiest thread needed a CPU.
    pub(super) generator_demand: f64,
    pub(super) read_back_time: Duration,
}

/// Checks that a workload can run, before any server is started for it.
pub(crate) fn check(workload: &Workload) -> Result<(), String> {
    Plan::new(workload.clone(), 0, None).map(drop)
}

pub(crate) fn execute(
    workload: Workload,
    cluster: &Cluster,
    threads: usize,
    disruption: Option<Disruption<'_>>,
) -> io::Result<Outcome> {
    // New threads inherit the namespace.
    let _netns = cluster.netns_pid.map(NetnsGuard::enter).transpose()?;
    let plan = Plan::new(workload, wire::random_id(), cluster.namespace.as_deref())
        .map_err(io::Error::other)?;
    let sockets = plan
        .clients
        .iter()
        .map(|it| if it.protocol == Protocol::Http { 4 * cluster.nodes.len() } else { 1 });
    let (needed, limit) =
        ((sockets.sum::<usize>() + 4 * threads + 32) as u64, host::raise_descriptors());
    if needed > limit {
        return Err(io::Error::other(format!(
            "the clients need up to {needed} open files: limit is {limit}; raise it with ulimit -n"
        )));
    }
    let run = Arc::new(Run::new(plan, cluster.clone(), threads));
    let warnings = probe(&run)?;
    warnings.iter().for_each(|it| eprintln!("warning: {it}"));
    let phases = Phases { run: &run, workers: Workers::start(&run)?, status: StatusLine::new() };
    let outcome = phases.set_up().and_then(|()| phases.measure(disruption));
    let leftover = phases.clean_up();
    let mut outcome =
        outcome.inspect_err(|_| leftover.iter().for_each(|it| eprintln!("warning: {it}")))?;
    outcome.warnings = warnings.into_iter().chain(leftover).collect();
    Ok(outcome)
}

struct Phases<'a> {
    run: &'a Arc<Run>,
    workers: Workers,
    status: StatusLine,
}

impl Phases<'_> {
    fn set_up(&self) -> io::Result<()> {
        let check = || match self.run.denial.get() {
            Some(reason) => Err(io::Error::other(format!(
                "the cluster refuses the clients: {reason}; check --key and its permissions"
            ))),
            None => interrupt::check(),
        };
        for (stage, what) in [(Stage::Register, "registering"), (Stage::Subscribe, "subscribing")] {
            if let Some(left) = self.complete(Some(stage), what, check)? {
                let tally = self.run.take_tally();
                let cause = tally.most_frequent_error().unwrap_or("no response");
                return Err(io::Error::other(format!("{what} failed with {left} left: {cause}")));
            }
        }
        self.await_lists()?;
        self.workers.order(Order::Stall);
        self.run.plan.workload.closed_loop.map_or(Ok(()), |it| self.start_loop(it.warm_up))
    }

    /// Starts a closed loop once the nodes have the data, and returns after the warm-up.
    fn start_loop(&self, warm_up: Duration) -> io::Result<()> {
        self.carry_out(Order::ReadBack, "reading the data back")?;
        let started_at = *self.run.measured_from.get_or_init(Instant::now);
        self.workers.order(Order::StartLoop);
        while let Some(left) = warm_up.checked_sub(started_at.elapsed()) {
            self.status.show(format!("warming up: {} s left", left.as_secs()));
            sleep_until(Instant::now() + left.min(Duration::from_secs(1)))?;
        }
        Ok(())
    }

    /// Lets the closed loop run for the duration, stops it, and reads its changes back.
    fn finish_loop(&self, started_at: Instant) -> io::Result<LoopOutcome> {
        let meter = Meter::of_pids(None);
        sleep_until(started_at + Duration::from_secs_f64(self.run.plan.workload.duration))?;
        let generator_demand = meter.stop().client_demand();
        self.run.has_loop_ended.store(true, Ordering::Relaxed);
        self.carry_out(Order::Check, "waiting for responses")?;
        let answered_at = Instant::now();
        self.carry_out(Order::ReadBack, "reading the changes back")?;
        Ok(LoopOutcome { generator_demand, read_back_time: answered_at.elapsed() })
    }

    /// Gives an order, and waits until no operation is in progress.
    fn carry_out(&self, order: Order, what: &str) -> io::Result<()> {
        self.workers.order(order);
        match self.complete(None, what, interrupt::check)? {
            Some(left) => Err(io::Error::other(format!("{what} failed with {left} left"))),
            None => Ok(()),
        }
    }

    fn measure(&self, disruption: Option<Disruption<'_>>) -> io::Result<Outcome> {
        self.run.measured_from.get_or_init(Instant::now);
        let run = self.run;
        let ((ready, is_ready), (stop, is_stopped)) = (oneshot::channel(), oneshot::channel());
        thread::scope(|scope| {
            let monitor = scope.spawn(move || {
                runtime()
                    .map(|it| it.block_on(monitor::watch(run, &self.status, ready, is_stopped)))
            });
            if is_ready.blocking_recv().is_err() {
                return Err(monitor.join().expect("it does not panic").expect_err("it has ended"));
            }
            let (setup, mut looped) = (run.take_tally(), None);
            let meter = Meter::of_pids(Some(run.cluster.pids.clone()).filter(|it| !it.is_empty()));
            let (started_at, mut skipped, mut steps) = (Instant::now(), 0, Vec::new());
            let applied = if run.plan.workload.ramp {
                Pacer::new(run, &self.workers, &self.status).run(&mut steps)
            } else if run.plan.workload.closed_loop.is_some() {
                self.finish_loop(started_at).map(|it| looped = Some(it))
            } else if let Some(disrupt) = disruption {
                thread::scope(|scope| {
                    let load = scope.spawn(|| self.apply_load(started_at, &mut skipped));
                    disrupt().and(load.join().expect("it does not panic"))
                })
            } else {
                self.apply_load(started_at, &mut skipped)
            };
            let unanswered = applied.and_then(|()| {
                // The threads begin their queued operations before they answer.
                self.workers.order(Order::Check);
                self.complete(None, "waiting for responses", interrupt::check)
            });
            let window = meter.stop();
            let mut problems = match unanswered.and_then(|it| self.await_lists().map(|()| it)) {
                Ok(None) => Vec::new(),
                Ok(Some(left)) => vec![format!("{left} never succeeded")],
                Err(error) => vec![format!("the run ended early: {error}")],
            };
            self.workers.order(Order::StopConsuming);
            drop(stop);
            let (samples, findings) = (
                monitor.join().expect("it does not panic")?,
                std::mem::take(&mut *lock(&run.findings)),
            );
            if let count @ 1.. = samples.total.count(Counter::Abandoned) {
                problems.push(format!("{count} queries failed at every attempt"));
            }
            // HTTP clients without changes have no operation that must succeed.
            if samples.total.count(Counter::Errors) > 0 && probe(run).is_err() {
                problems.push("no node was reachable at the end of the run".to_owned());
            }
            Ok(Outcome {
                run: Arc::clone(run),
                started_at,
                window,
                setup,
                samples,
                findings,
                skipped,
                steps,
                looped,
                problems,
                warnings: Vec::new(),
            })
        })
    }

    /// This thread keeps the time, because the timers of the workers are only exact to a millisecond.
    fn apply_load(&self, started_at: Instant, skipped: &mut u64) -> io::Result<()> {
        for (time, (client, operation)) in schedule::operations(&self.run.plan) {
            sleep_until(started_at + time)?;
            *skipped += u64::from(!self.workers.submit(client, operation, started_at + time));
        }
        sleep_until(started_at + Duration::from_secs_f64(self.run.plan.workload.duration))
    }

    /// Takes the clients through a stage, if one is given, and waits while operations keep ending. Returns
    /// what is left if they stop.
    fn complete(
        &self,
        stage: Option<Stage>,
        what: &str,
        check: impl Fn() -> io::Result<()>,
    ) -> io::Result<Option<Remaining>> {
        let (mut least, mut progress_at) = (None, Instant::now());
        let is_loop = self.run.plan.workload.closed_loop.is_some();
        let timeout = if is_loop { STALL_TIMEOUT + self.run.tolerance() } else { STALL_TIMEOUT };
        loop {
            check()?;
            let clients = stage.map_or(0, |it| self.workers.advance(it));
            let left = Remaining { clients, operations: self.run.pending() };
            if left == Remaining::default() {
                return Ok(None);
            }
            if least.is_none_or(|least| left < least) {
                (least, progress_at) = (Some(left), Instant::now());
            } else if progress_at.elapsed() > timeout {
                return Ok(Some(left));
            }
            self.status.show(format!("{what}: {left} left"));
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until every list has every change, or until the checker has reported those that do not.
    fn await_lists(&self) -> io::Result<()> {
        let workload = &self.run.plan.workload;
        let lag = if workload.protocols.weight(Protocol::Http) > 0 {
            workload.poll_interval
        } else {
            0.0
        };
        let deadline = Instant::now() + Duration::from_secs_f64(workload.tolerance + lag);
        loop {
            let (is_last, behind) = (Instant::now() > deadline, self.workers.order(Order::Check));
            if behind == 0 || is_last {
                return Ok(());
            }
            self.status.show(format!("waiting for {behind} lists to have the last changes"));
            sleep_until(Instant::now() + 2 * POLL_INTERVAL)?;
        }
    }

    /// Returns a warning if something may be left.
    fn clean_up(&self) -> Option<String> {
        self.run.is_cleaning_up.store(true, Ordering::Relaxed);
        self.workers.order(Order::StopConsuming);
        let plan = &self.run.plan;
        let left = if plan.workload.configs > 0 {
            "config entries"
        } else {
            "until they expire, instances of services"
        };
        let remaining = self.complete(Some(Stage::Deregister), "cleaning up", || Ok(()));
        (!matches!(remaining, Ok(None))).then(|| {
            format!(
                "the cleanup is incomplete: {left} named {}* may be left in the namespace {}",
                plan.name_prefix(),
                plan.namespace
            )
        })
    }
}

fn probe(run: &Arc<Run>) -> io::Result<Vec<String>> {
    runtime()?.block_on(probe::probe_nodes(run)).map_err(io::Error::other)
}
