//! The checker: compares the list that one consumer holds with the ledger of its topic.
//!
//! A list is wrong if it lacks a change that was acknowledged longer ago than the tolerance, or if it undoes what
//! the previous list of the same node showed. Another node's list may undo only the latest changes. So may a push that
//! overlaps a request.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::findings::{Fault, FaultKind, Finding};
use super::ledger::{Ledger, Revision, Revisions, Step};
use super::list::{Arrival, List, Mark};

/// How far one node's lists may be behind another's. Nacos delays a change by 1 s before it replicates it.
const NODE_LAG_MAX: Duration = Duration::from_secs(3);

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
    /// The highest one whose delivery was timed.
    delivered: u32,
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
    /// The instances that are listed beside a later one of the same provider, and since when.
    superseded: BTreeMap<Mark, Instant>,
    has_foreign: bool,
    /// Where the list came from.
    node: Option<usize>,
    /// Each node's last list, with the version that its next one must reach.
    by_node: Vec<Option<(Arrival, Option<i64>)>>,
    has_gone_back: bool,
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
            superseded: BTreeMap::new(),
            has_foreign: false,
            node: None,
            by_node: Vec::new(),
            has_gone_back: false,
            valid_at: now,
            current_at: None,
            open: BTreeMap::new(),
        }
    }

    /// Takes the registrations of the setup as seen, for a query that has no previous list.
    pub(super) fn assume_setup(&mut self, ledger: &Ledger) {
        for (entry, revisions) in self.entries.iter_mut().zip(&ledger.providers) {
            entry.reached = revisions.get(1).is_some_and(|it| it.due_at.is_none()).into();
        }
    }

    pub(super) fn is_current(&self, ledger: &Ledger) -> bool {
        self.current_at == Some(ledger.changes)
    }

    /// Whether the list lacks any provider of the topic.
    pub(super) fn is_incomplete(&self) -> bool {
        self.entries.iter().any(|it| it.listed == 0)
    }

    /// Whether the list has a foreign instance, or older content of a provider than the previous one.
    pub(super) fn has_wrong_content(&self) -> bool {
        self.has_foreign || self.entries.iter().any(|it| it.listed > 0 && it.is_undone)
    }

    pub(super) fn on_list(
        &mut self,
        ledger: &Ledger,
        list: &List,
        arrival: Arrival,
        out: &mut Observations,
    ) {
        let previous = self.by_node.get(arrival.node).copied().flatten();
        let is_later = previous.is_some_and(|(it, _)| {
            arrival.requested_at.map_or(it.requested_at.is_none(), |at| at >= it.at)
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
        let is_back = !has_foreign && list.version.is_some() && list.version < held;
        self.has_gone_back = is_back && is_later;
        self.by_node.resize(self.by_node.len().max(arrival.node + 1), None);
        self.by_node[arrival.node] =
            Some((arrival, if self.has_gone_back || has_foreign { held } else { list.version }));
        let follows = is_later && self.node == Some(arrival.node);
        for ((entry, revisions), listed) in
            self.entries.iter_mut().zip(&ledger.providers).zip(listed)
        {
            entry.update(revisions, listed, follows, arrival);
            entry.has_changed |= self.node.is_none();
            out.delays.extend(
                entry
                    .take_delivered(revisions, arrival)
                    .iter()
                    .filter_map(|it| Some(arrival.at - it.due_at?)),
            );
        }
        out.is_repeat = !self.entries.iter().any(|it| it.has_changed);
        let since = |mark| self.superseded.get(&mark).copied().unwrap_or(arrival.at);
        self.superseded = superseded.into_iter().map(|it| (it, since(it))).collect();
        (self.has_foreign, self.node) = (has_foreign, Some(arrival.node));
        self.valid_at = arrival.requested_at.unwrap_or(arrival.at);
        self.evaluate(ledger, arrival.at, out);
    }

    /// Returns the newest listed revision of each provider, the older ones, and whether any instance is foreign.
    fn sort_marks(&self, ledger: &Ledger, list: &List) -> (Vec<u32>, Vec<Mark>, bool) {
        let (mut listed, mut superseded, mut has_foreign) =
            (vec![0; self.entries.len()], Vec::new(), list.has_unmarked);
        for &mark in &list.marks {
            let revisions = ledger.providers.get(mark.index).filter(|_| mark.topic == self.topic);
            if revisions.is_none_or(|it| !it.is_registered_at(mark.revision))
                || listed[mark.index] == mark.revision
            {
                has_foreign = true;
                continue;
            }
            let newest = &mut listed[mark.index];
            if *newest > 0 {
                superseded.push(Mark { revision: mark.revision.min(*newest), ..mark });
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
            && (self.node.is_some() || now - self.created_at > self.tolerance)
        {
            self.valid_at = self.valid_at.max(now.checked_sub(lag).unwrap_or(self.valid_at));
            self.evaluate(ledger, now, out);
        }
    }

    /// Reports the faults that have not ended.
    pub(super) fn finish(&mut self, now: Instant, is_open: bool, out: &mut Observations) {
        let open = std::mem::take(&mut self.open).into_values();
        out.ended.extend(open.map(|it| Finding { until: now, is_open, ..it }));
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
            let shown = if entry.listed == 0 { revisions.last_absence } else { entry.listed };
            // A further reconnect does not excuse a provider that is already missing.
            let is_still_missing = entry.listed == 0
                && revisions.get(shown).is_some_and(|it| it.step == Step::Disconnect)
                && self.open.contains_key(&(FaultKind::Missing, Some(index)));
            if shown == revisions.latest() && !is_still_missing {
                continue;
            }
            is_current = false;
            if let Some(since) = overdue_since(revisions, shown)
                .or((entry.is_undone || is_still_missing).then_some(now))
            {
                faults.insert(
                    (kind_of(revisions, entry.listed), Some(index)),
                    if is_new { now } else { since },
                );
            }
        }
        for (mark, &listed_at) in &self.superseded {
            let revisions = &ledger.providers[mark.index];
            faults.extend(overdue_since(revisions, mark.revision).map(|since| {
                ((kind_of(revisions, mark.revision), Some(mark.index)), since.max(listed_at))
            }));
        }
        faults.extend(self.has_foreign.then_some(((FaultKind::Foreign, None), now)));
        faults.extend(self.has_gone_back.then_some(((FaultKind::VersionBack, None), now)));
        self.current_at = is_current.then_some(ledger.changes);
        let ended = self.open.extract_if(.., |fault, _| faults.remove(fault).is_none());
        out.ended.extend(ended.map(|(_, it)| Finding { until: now, ..it }));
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
            node: self.node,
            times_seen: 1,
            is_open: false,
        }
    }
}

impl Entry {
    /// Takes the listed revision from a new list. `follows` is whether that must be newer than the previous one.
    fn update(&mut self, revisions: &Revisions, listed: u32, follows: bool, arrival: Arrival) {
        let (reflected, shown) = match listed {
            0 => (
                (self.reached..=revisions.last_absence)
                    .find(|&it| !revisions.is_registered_at(it))
                    .unwrap_or(0),
                revisions.last_absence,
            ),
            listed => (listed, listed),
        };
        let is_behind = reflected < self.reached;
        let lacks_old_change = || {
            let missed = revisions.get(shown + 1).and_then(|it| it.acknowledged_at);
            missed.is_some_and(|at| arrival.requested_at.unwrap_or(arrival.at) - at > NODE_LAG_MAX)
        };
        *self = Self {
            listed,
            reached: self.reached.max(reflected),
            is_behind,
            is_undone: is_behind
                && (self.is_undone || follows && !self.is_behind || lacks_old_change()),
            has_changed: listed != self.listed,
            ..*self
        };
    }

    /// The revisions that the new list is the first to reflect. An absence fits every deregistration, so it counts for the
    /// last one only if that preceded the request.
    fn take_delivered<'a>(&mut self, revisions: &'a Revisions, arrival: Arrival) -> &'a [Revision] {
        let absent_at = || revisions.get(revisions.last_absence).and_then(|it| it.acknowledged_at);
        let is_last_absence =
            self.listed == 0 && absent_at().is_some_and(|at| Some(at) <= arrival.requested_at);
        let through = self
            .delivered
            .max(self.reached)
            .max(revisions.last_absence * u32::from(is_last_absence));
        let before = std::mem::replace(&mut self.delivered, through);
        &revisions.after(before)[..(through - before) as usize]
    }
}

fn kind_of(revisions: &Revisions, listed: u32) -> FaultKind {
    match listed {
        0 => FaultKind::Missing,
        _ if revisions.after(listed).iter().any(|it| it.step == Step::Deregister) => {
            FaultKind::Dead
        }
        _ => FaultKind::Outdated,
    }
}

#[cfg(test)]
mod tests;
