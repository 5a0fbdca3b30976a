//! The checker: compares the list that one consumer holds with the ledger of its topic.
//!
//! A list is wrong if it lacks a change that was acknowledged longer ago than the tolerance, or if it undoes what
//! the previous list of the same node showed. Lists of different nodes have no order, and neither have a push and
//! the response to a request that it overlaps.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::findings::{Fault, FaultKind, Finding};
use super::ledger::{Ledger, Revisions, Step};
use super::list::{Arrival, List, Mark};

/// What the checks have found since their caller last took it.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The time from when a change was due until a list had it.
    pub(super) delays: Vec<Duration>,
    pub(super) ended: Vec<Finding>,
    /// The number of faults that have begun.
    pub(super) begun: u64,
    pub(super) is_repeat: bool,
}

/// What a consumer has seen of one provider.
#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// The listed revision, or 0.
    listed: u32,
    /// The highest revision that any list has reflected.
    reached: u32,
    is_behind: bool,
    /// It fell behind in a list that had to be newer.
    is_undone: bool,
    has_changed: bool,
}

#[derive(Debug)]
pub(super) struct View {
    topic: usize,
    tolerance: Duration,
    created_at: Instant,
    entries: Vec<Entry>,
    /// The instances that are listed beside a later one of the same provider.
    superseded: Vec<Mark>,
    has_foreign: bool,
    last: Option<(Arrival, Option<i64>)>,
    /// The version from which the list has gone back.
    fell_from: Option<i64>,
    /// The list must have what was acknowledged one tolerance before this.
    valid_at: Instant,
    /// The ledger's number of changes, if the list had all of them.
    current_at: Option<u64>,
    open: BTreeMap<Fault, Finding>,
}

impl View {
    pub(super) fn new(topic: usize, providers: usize, tolerance: Duration, now: Instant) -> Self {
        Self {
            topic,
            tolerance,
            created_at: now,
            entries: vec![Entry::default(); providers],
            superseded: Vec::new(),
            has_foreign: false,
            last: None,
            fell_from: None,
            valid_at: now,
            current_at: None,
            open: BTreeMap::new(),
        }
    }

    pub(super) fn is_current(&self, ledger: &Ledger) -> bool {
        self.current_at == Some(ledger.changes)
    }

    pub(super) fn on_list(
        &mut self,
        ledger: &Ledger,
        list: &List,
        arrival: Arrival,
        out: &mut Observations,
    ) {
        let previous = self.last.filter(|(it, _)| it.node == arrival.node);
        let is_later = previous.is_some_and(|(it, _)| {
            arrival
                .requested_at
                .map_or(it.requested_at.is_none(), |at| at >= it.at)
        });
        let (listed, superseded, has_foreign) = self.sort_marks(ledger, list);
        let held = previous.and_then(|(_, version)| version);
        if !is_later
            && arrival.requested_at.is_some()
            && held.is_some()
            && (list.version <= held || has_foreign)
        {
            // A push has overtaken this response.
            if has_foreign {
                self.report_once(FaultKind::Foreign, arrival.at, out);
            }
            return;
        }
        if list.is_discarded_if_older && list.version < held {
            return self.report_once(FaultKind::VersionBack, arrival.at, out);
        }
        let highest = self
            .fell_from
            .filter(|_| previous.is_some())
            .max(held.filter(|_| is_later && !self.has_foreign));
        self.fell_from =
            highest.filter(|&it| !has_foreign && list.version.is_some_and(|version| version < it));
        for ((entry, revisions), listed) in
            self.entries.iter_mut().zip(&ledger.providers).zip(listed)
        {
            let before = entry.update(revisions, listed, is_later);
            entry.has_changed |= self.last.is_none();
            let delivered = revisions
                .after(before)
                .iter()
                .take((entry.reached - before) as usize);
            out.delays
                .extend(delivered.filter_map(|it| Some(arrival.at - it.due_at?)));
        }
        out.is_repeat = !self.entries.iter().any(|it| it.has_changed);
        (self.superseded, self.has_foreign, self.last) =
            (superseded, has_foreign, Some((arrival, list.version)));
        self.valid_at = arrival.requested_at.unwrap_or(arrival.at);
        self.evaluate(ledger, arrival.at, out);
    }

    /// Returns the newest listed revision of each provider, the older ones, and whether any instance is foreign.
    fn sort_marks(&self, ledger: &Ledger, list: &List) -> (Vec<u32>, Vec<Mark>, bool) {
        let (mut listed, mut superseded, mut has_foreign) =
            (vec![0; self.entries.len()], Vec::new(), list.has_unmarked);
        for &mark in &list.marks {
            let revisions = ledger
                .providers
                .get(mark.index)
                .filter(|_| mark.topic == self.topic);
            if revisions.is_none_or(|it| !it.is_registered_at(mark.revision))
                || listed[mark.index] == mark.revision
            {
                has_foreign = true;
                continue;
            }
            let newest = &mut listed[mark.index];
            if *newest > 0 {
                superseded.push(Mark {
                    revision: mark.revision.min(*newest),
                    ..mark
                });
            }
            *newest = mark.revision.max(*newest);
        }
        (listed, superseded, has_foreign)
    }

    /// Finds the changes that are overdue although no list arrives. `lag` is the consumer's poll interval.
    pub(super) fn on_tick(
        &mut self,
        ledger: &Ledger,
        now: Instant,
        lag: Duration,
        out: &mut Observations,
    ) {
        if !self.is_current(ledger)
            && (self.last.is_some() || now - self.created_at > self.tolerance)
        {
            self.valid_at = self
                .valid_at
                .max(now.checked_sub(lag).unwrap_or(self.valid_at));
            self.evaluate(ledger, now, out);
        }
    }

    /// Reports the faults that have not ended.
    pub(super) fn finish(&mut self, now: Instant, is_open: bool, out: &mut Observations) {
        let open = std::mem::take(&mut self.open).into_values();
        out.ended.extend(open.map(|it| Finding {
            until: now,
            is_open,
            ..it
        }));
    }

    fn evaluate(&mut self, ledger: &Ledger, now: Instant, out: &mut Observations) {
        let (mut faults, mut is_current) = (BTreeMap::new(), self.superseded.is_empty());
        let overdue_since = |revisions: &Revisions, shown: u32| {
            let missed = revisions.get(shown + 1)?.acknowledged_at?;
            (self.valid_at - missed > self.tolerance).then_some(missed.max(self.created_at))
        };
        for (index, (entry, revisions)) in
            self.entries.iter_mut().zip(&ledger.providers).enumerate()
        {
            let is_new = std::mem::take(&mut entry.has_changed);
            let shown = if entry.listed == 0 {
                revisions.last_absence
            } else {
                entry.listed
            };
            if shown == revisions.latest() {
                continue;
            }
            is_current = false;
            if let Some(since) = overdue_since(revisions, shown).or(entry.is_undone.then_some(now))
            {
                faults.insert(
                    (kind_of(revisions, entry.listed), Some(index)),
                    if is_new { now } else { since },
                );
            }
        }
        for mark in &self.superseded {
            let revisions = &ledger.providers[mark.index];
            faults.extend(
                overdue_since(revisions, mark.revision)
                    .map(|since| ((kind_of(revisions, mark.revision), Some(mark.index)), since)),
            );
        }
        faults.extend(
            self.has_foreign
                .then_some(((FaultKind::Foreign, None), now)),
        );
        faults.extend(
            self.fell_from
                .map(|_| ((FaultKind::VersionBack, None), now)),
        );
        self.current_at = is_current.then_some(ledger.changes);
        let ended = self
            .open
            .extract_if(.., |fault, _| faults.remove(fault).is_none());
        out.ended
            .extend(ended.map(|(_, it)| Finding { until: now, ..it }));
        for (fault, since) in faults {
            out.begun += 1;
            self.open.insert(fault, self.finding(fault, since));
        }
    }

    /// Reports a list that the consumer does not keep.
    fn report_once(&self, kind: FaultKind, at: Instant, out: &mut Observations) {
        out.begun += 1;
        out.ended.push(self.finding((kind, None), at));
    }

    fn finding(&self, fault: Fault, from: Instant) -> Finding {
        Finding {
            topic: self.topic,
            fault,
            from,
            until: from,
            node: self.last.map(|(it, _)| it.node),
            consumers: 1,
            is_open: false,
        }
    }
}

impl Entry {
    /// Takes the listed revision from a new list. Returns the one that was reached before.
    fn update(&mut self, revisions: &Revisions, listed: u32, is_later: bool) -> u32 {
        let reflected = match listed {
            0 => (self.reached..=revisions.last_absence)
                .find(|&it| !revisions.is_registered_at(it))
                .unwrap_or(0),
            listed => listed,
        };
        let (before, is_behind) = (self.reached, reflected < self.reached);
        *self = Self {
            listed,
            reached: before.max(reflected),
            is_behind,
            is_undone: is_behind && (self.is_undone || is_later && !self.is_behind),
            has_changed: listed != self.listed,
        };
        before
    }
}

fn kind_of(revisions: &Revisions, listed: u32) -> FaultKind {
    match listed {
        0 => FaultKind::Missing,
        _ if revisions
            .after(listed)
            .iter()
            .any(|it| it.step == Step::Deregister) =>
        {
            FaultKind::Dead
        }
        _ => FaultKind::Outdated,
    }
}

#[cfg(test)]
mod tests;
