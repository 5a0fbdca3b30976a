//! Runs servers in alternating rounds under the same load, and handles their failures.

use std::io;
use std::time::Instant;

use super::{FanoutBench, FanoutLoad, PEER_TIME_MAX};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;

/// Sets up the servers and measures them in alternating rounds.
pub(crate) fn run_servers(
    targets: Vec<Target>,
    load: FanoutLoad,
    rounds: usize,
) -> io::Result<Vec<FanoutBench>> {
    let mut benches = set_up(targets, load, &mut |_, error| Err(error))?;
    alternate(&mut benches, load, rounds)?;
    Ok(benches)
}

/// Measures servers that are already set up in alternating rounds.
pub(crate) fn alternate(
    benches: &mut Vec<FanoutBench>,
    load: FanoutLoad,
    rounds: usize,
) -> io::Result<()> {
    run_rounds(benches, load, rounds, &mut |_, error| Err(error))
}

/// Handles a server's failure. An error ends the run; otherwise the run continues without that
/// server.
pub(super) type OnFailure<'a> = dyn FnMut(Kind, io::Error) -> io::Result<()> + 'a;

/// Starts all servers before any client connects, because a slow startup would leave connected
/// clients unattended.
pub(super) fn targets(
    common: &CommonOptions,
    layout: CpuLayout,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<Vec<Target>> {
    let mut targets = vec![Target::first(common, layout)?];
    for &kind in &common.vs {
        match Target::start(kind, layout, common.cores) {
            Ok(target) => targets.push(target),
            Err(error) => on_failure(kind, error)?,
        }
    }
    Ok(targets)
}

/// Connects the subscribers to each server.
pub(super) fn set_up(
    targets: Vec<Target>,
    load: FanoutLoad,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<Vec<FanoutBench>> {
    let progress = Progress::new(format!("fanout, {load}"), targets.len());
    let mut benches = Vec::new();
    for target in targets {
        progress.begin(format_args!("subscribers come to {}", target.name));
        let kind = target.kind;
        match FanoutBench::set_up(target, load.subscribers) {
            Ok(bench) => benches.push(bench),
            Err(error) if benches.is_empty() => return Err(error),
            Err(error) => on_failure(kind, error)?,
        }
        let mut others = IdleServers(&mut benches, &mut []);
        others.ping();
        progress.step();
    }
    Ok(benches)
}

/// Runs alternating rounds and drops servers that fail. A failure of the first server ends the run,
/// because it is the reference.
pub(super) fn run_rounds(
    benches: &mut Vec<FanoutBench>,
    load: FanoutLoad,
    rounds: usize,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<()> {
    let progress = Progress::new(format!("fanout, {load}"), rounds * benches.len());
    for round in 0..rounds {
        let mut turn = 0;
        while turn < benches.len() {
            let name = &benches[turn].target.name;
            progress.begin(format_args!("round {}, {name}", round + 1));
            let (before, rest) = benches.split_at_mut(turn);
            let (bench, after) = rest.split_first_mut().expect("it has a turn");
            let begin = Instant::now();
            let done = bench.round(load, &mut IdleServers(before, after));
            bench.spent += begin.elapsed();
            let done = done.and_then(|()| bench.check_time_budget(rounds));
            progress.step();
            match done {
                Ok(()) => turn += 1,
                Err(error) if turn == 0 => return Err(error),
                Err(error) => on_failure(benches.remove(turn).target.kind, error)?,
            }
        }
    }
    Ok(())
}

impl FanoutBench {
    /// Fails if a third-party server has exceeded its time budget and has rounds left.
    fn check_time_budget(&self, rounds: usize) -> io::Result<()> {
        let done = self.rounds.len();
        if !self.target.kind.is_peer() || done == rounds || self.spent <= PEER_TIME_MAX {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{}: {done} of {rounds} rounds took {:.0?}, more than {PEER_TIME_MAX:.0?}",
            self.target.name, self.spent
        )))
    }
}

/// The servers before and after the one being measured.
pub(super) struct IdleServers<'a>(&'a mut [FanoutBench], &'a mut [FanoutBench]);

impl IdleServers<'_> {
    /// Whether any of them is due for a keepalive ping.
    pub(super) fn is_ping_due(&self) -> bool {
        self.0.iter().chain(&*self.1).any(FanoutBench::is_ping_due)
    }

    /// Pings those that are due.
    pub(super) fn ping(&mut self) {
        let benches = self.0.iter_mut().chain(&mut *self.1);
        let silent = benches.filter(|bench| bench.is_ping_due());
        // Errors surface in the server's own round.
        silent.for_each(|bench| drop(bench.ping_all()));
    }
}
