//! One row of the table: its holders, each watched by a thread, and the cells that have failed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_tests::{CLOSE_TIMEOUT, eventually, timing};

use super::holders::{self, Access, Holder, MARKER, MovingClients, Outcome, Stage, Watch};
use super::site::Site;

const END_LIMIT: Duration = Duration::from_secs(2);
/// The nodes count in milliseconds of another clock.
const CLOCK_ERROR: Duration = Duration::from_millis(20);

pub(super) struct Scene<'a> {
    pub(super) site: &'a Site,
    pub(super) name: &'static str,
    stage: Stage,
    ending: Cells,
    unaffected: Cells,
    ended_access: Option<Access>,
    /// How many clients a preview must count.
    client_count: usize,
    failures: Vec<String>,
}

/// The holders that must have the same outcome.
struct Cells {
    pending: BTreeSet<String>,
    sender: Sender<(String, Outcome, Instant)>,
    outcomes: Receiver<(String, Outcome, Instant)>,
}

impl<'a> Scene<'a> {
    pub(super) fn new(site: &'a Site, name: &'static str) -> Self {
        let stage = Stage::new(site, name);
        site.publish(&stage.watched, holders::FIRST_PROVIDER);
        site.publish_config(&stage.readable, "first");
        let (ending, unaffected, failures) = (Cells::new(), Cells::new(), Vec::new());
        Self {
            site,
            name,
            stage,
            ending,
            unaffected,
            ended_access: None,
            client_count: 0,
            failures,
        }
    }

    /// Opens every holder that can use the credential that will end.
    pub(super) fn hold_ending(&mut self, access: Access) {
        self.stage.wait_until_accepted(&access);
        for holder in Holder::of(&access) {
            self.ending.watch(format!("{holder:?}"), self.stage.open(holder, &access));
            self.client_count += usize::from(holder.is_client());
        }
        self.ended_access = Some(access);
    }

    /// Opens every holder that can use a credential that must last.
    pub(super) fn hold_unaffected(&mut self, owner: &str, access: &Access) {
        self.stage.wait_until_accepted(access);
        for holder in Holder::of(access) {
            self.unaffected
                .watch(format!("{holder:?} of {owner}"), self.stage.open(holder, access));
        }
    }

    /// Registers providers that will present another secret in time, and must stay listed.
    pub(super) fn hold_moving(&mut self, access: &Access) -> MovingClients {
        let (clients, watches) = self.stage.open_moving(access);
        for (holder, watch) in watches {
            self.unaffected.watch(format!("{holder:?} that has moved to the next secret"), watch);
        }
        clients
    }

    pub(super) fn move_to(&mut self, clients: MovingClients, next: &Access) {
        self.stage.move_to(clients, next);
    }

    /// Ends the credential with a command of `rollcall access`, and returns its output.
    pub(super) fn end_after_dry_run(&mut self, line: &str) -> String {
        let (site, deadline) = (self.site, Instant::now() + CLOSE_TIMEOUT);
        let mut preview = String::new();
        // No response shows that a node holds a long poll.
        eventually("the preview has all clients", || {
            preview = site.access(&format!("{line} --dry-run"));
            counted_clients(&preview) >= self.client_count || Instant::now() > deadline
        });
        if counted_clients(&preview) != self.client_count {
            self.fail(&format!("the preview must count {} clients: {preview}", self.client_count));
        }
        let mut output = String::new();
        self.end(|| output = site.access(line));
        output
    }

    pub(super) fn end(&mut self, change: impl FnOnce()) {
        let began = Instant::now();
        change();
        self.await_ends(began..Instant::now());
    }

    /// Waits for the holders of a credential that ends at some time in this range.
    pub(super) fn await_ends(&mut self, due: Range<Instant>) {
        for (cell, outcome) in self.ending.collect() {
            match outcome {
                Some((Outcome::Ended, at)) if at + CLOCK_ERROR < due.start => {
                    self.fail(&format!("{cell} has ended {:?} early", due.start - at))
                }
                Some((Outcome::Ended, at)) => {
                    let took = at.saturating_duration_since(due.end);
                    timing::report(&format!("{} ends {cell}", self.name), took, END_LIMIT)
                }
                Some((outcome, _)) => self.fail(&format!("{cell} must end: {outcome:?}")),
                None => self.fail(&format!("{cell} has not ended")),
            }
        }
        self.check_refusals();
    }

    /// Checks that the ended credential opens nothing on a new connection.
    pub(super) fn check_refusals(&mut self) {
        let access = self.ended_access.as_ref().expect("an ended credential");
        for failure in self.stage.wrong_refusals(access) {
            self.fail(&failure);
        }
    }

    /// Makes a change that all other holders must receive. Returns the failures of the row.
    pub(super) fn finish(mut self) -> Vec<String> {
        for service in [&self.stage.watched, &self.stage.provided] {
            self.site.publish(service, MARKER);
        }
        self.site.publish_config(&self.stage.awaited, "created");
        self.stage.is_marked.store(true, Ordering::SeqCst);
        for (cell, outcome) in self.unaffected.collect() {
            if !matches!(outcome, Some((Outcome::Served, _))) {
                self.fail(&format!("{cell} must be served: {:?}", outcome.map(|(it, _)| it)));
            }
        }
        self.failures
    }

    fn fail(&mut self, what: &str) {
        println!("failed: {}: {what}", self.name);
        self.failures.push(format!("{}: {what}", self.name));
    }
}

impl Cells {
    fn new() -> Self {
        let (sender, outcomes) = mpsc::channel();
        Self { pending: BTreeSet::new(), sender, outcomes }
    }

    fn watch(&mut self, cell: String, watch: Watch) {
        assert!(self.pending.insert(cell.clone()), "{cell} exists twice");
        let sender = self.sender.clone();
        thread::spawn(move || sender.send((cell, watch(), Instant::now())));
    }

    /// The outcome of each cell with its time, or `None` if it has none in time.
    fn collect(&mut self) -> Vec<(String, Option<(Outcome, Instant)>)> {
        let (deadline, mut collected) = (Instant::now() + CLOSE_TIMEOUT, Vec::new());
        let left = || deadline.saturating_duration_since(Instant::now());
        while !self.pending.is_empty()
            && let Ok((cell, outcome, at)) = self.outcomes.recv_timeout(left())
        {
            self.pending.remove(&cell);
            collected.push((cell, Some((outcome, at))));
        }
        collected.extend(std::mem::take(&mut self.pending).into_iter().map(|cell| (cell, None)));
        collected
    }
}

fn counted_clients(preview: &str) -> usize {
    let count = preview.split_once("would cut off ").and_then(|(_, rest)| rest.split(' ').next());
    count.and_then(|it| it.parse().ok()).unwrap_or_default()
}
