//! Runs servers in alternating rounds under the same load, and handles their failures.

use std::io;
use std::time::Instant;

use super::{Load, Stage, TURNS_MAX};
use crate::harness::host::Seats;
use crate::harness::kind::Kind;
use crate::harness::options::Common;
use crate::harness::progress::Progress;
use crate::harness::target::Target;

/// Sets up the servers and measures them in alternating rounds.
pub(crate) fn turns(targets: Vec<Target>, load: Load, rounds: usize) -> io::Result<Vec<Stage>> {
    let mut stages = set_up(targets, load, &mut |_, error| Err(error))?;
    alternate(&mut stages, load, rounds)?;
    Ok(stages)
}

/// Measures servers that are already set up in alternating rounds.
pub(crate) fn alternate(stages: &mut Vec<Stage>, load: Load, rounds: usize) -> io::Result<()> {
    take(stages, load, rounds, &mut |_, error| Err(error))
}

/// Handles a server's failure. An error ends the run; otherwise the run continues without that
/// server.
pub(super) type OnFailure<'a> = dyn FnMut(Kind, io::Error) -> io::Result<()> + 'a;

/// Starts all servers before any client connects, because a slow startup would leave connected
/// clients unattended.
pub(super) fn targets(
    common: &Common,
    seats: Seats,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<Vec<Target>> {
    let mut targets = vec![Target::first(common, seats)?];
    for &kind in &common.vs {
        match Target::start(kind, seats, common.cores) {
            Ok(target) => targets.push(target),
            Err(error) => on_failure(kind, error)?,
        }
    }
    Ok(targets)
}

/// Connects the subscribers to each server.
pub(super) fn set_up(
    targets: Vec<Target>,
    load: Load,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<Vec<Stage>> {
    let progress = Progress::new(format!("fanout, {load}"), targets.len());
    let mut stages = Vec::new();
    for target in targets {
        progress.begin(format_args!("subscribers come to {}", target.name));
        let kind = target.kind;
        match Stage::set_up(target, load.subscribers) {
            Ok(stage) => stages.push(stage),
            Err(error) if stages.is_empty() => return Err(error),
            Err(error) => on_failure(kind, error)?,
        }
        let mut others = Others(&mut stages, &mut []);
        others.ping();
        progress.step();
    }
    Ok(stages)
}

/// Runs alternating rounds and drops servers that fail. A failure of the first server ends the run,
/// because it is the reference.
pub(super) fn take(
    stages: &mut Vec<Stage>,
    load: Load,
    rounds: usize,
    on_failure: &mut OnFailure<'_>,
) -> io::Result<()> {
    let progress = Progress::new(format!("fanout, {load}"), rounds * stages.len());
    for round in 0..rounds {
        let mut turn = 0;
        while turn < stages.len() {
            let name = &stages[turn].target.name;
            progress.begin(format_args!("round {}, {name}", round + 1));
            let (before, rest) = stages.split_at_mut(turn);
            let (stage, behind) = rest.split_first_mut().expect("it has a turn");
            let begin = Instant::now();
            let done = stage.round(load, &mut Others(before, behind));
            stage.spent += begin.elapsed();
            let done = done.and_then(|()| stage.is_in_time(rounds));
            progress.step();
            match done {
                Ok(()) => turn += 1,
                Err(error) if turn == 0 => return Err(error),
                Err(error) => on_failure(stages.remove(turn).target.kind, error)?,
            }
        }
    }
    Ok(())
}

impl Stage {
    /// Fails if a third-party server has exceeded its time budget and has rounds left.
    fn is_in_time(&self, rounds: usize) -> io::Result<()> {
        let done = self.rounds.len();
        if !self.target.kind.is_peer() || done == rounds || self.spent <= TURNS_MAX {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{}: {done} of {rounds} rounds took {:.0?}, more than {TURNS_MAX:.0?}",
            self.target.name, self.spent
        )))
    }
}

/// The servers before and after the one being measured.
pub(super) struct Others<'a>(&'a mut [Stage], &'a mut [Stage]);

impl Others<'_> {
    /// Whether any of them is due for a keepalive ping.
    pub(super) fn are_silent(&self) -> bool {
        self.0.iter().chain(&*self.1).any(Stage::is_silent)
    }

    /// Pings those that are due.
    pub(super) fn ping(&mut self) {
        let stages = self.0.iter_mut().chain(&mut *self.1);
        let silent = stages.filter(|stage| stage.is_silent());
        // Errors surface in the server's own round.
        silent.for_each(|stage| drop(stage.ping_all()));
    }
}
