//! Grace periods in a cluster. Publishers that no live session holds stay listed for a while: the
//! clients of a failed session node are moving to other nodes, and after a restart of the whole
//! cluster all clients are reconnecting.
//!
//! Moving a slot starts no period again. Each shard times the sessions that it sees leave the table,
//! and an owner sends the deadlines of a slot to its replicas, which may have started later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::deadlines::{GraceGroup, ReplayedDeadline, SlotDeadlines, TimeLeft};
use crate::cluster::slots::{SessionNode, Slot, SlotTable};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::membership::AbsentNode;
use crate::model::names::{ClientClass, DataInfoId, Incarnation};
use crate::model::publisher::Holder;

use super::silence::SilentSessions;
use crate::data::datum::Datum;
use crate::data::report::DataReport;
use crate::data::store::DatumStore;

impl GraceGroup {
    pub(super) fn of(holder: Holder) -> Self {
        Self {
            node: holder.node,
            incarnation: Incarnation(holder.incarnation),
            class: holder.connect_id.client_class(),
        }
    }

    fn is_down(self, table: &SlotTable) -> bool {
        self != Self::of(Holder::OWNER) && table.session(self.node) != Some(self.incarnation)
    }

    /// An operator who has shortened the grace period wants that for all clients.
    fn length(self, configured: Duration) -> Duration {
        if configured >= limits::GRACE {
            configured.max(self.class.grace_min())
        } else {
            configured
        }
    }
}

/// When the claims without a live session expire.
#[derive(Debug, Default)]
pub(in crate::data) struct GracePeriods {
    /// The deadlines of the sessions that this shard saw leave the table, also those that have passed.
    lost: BTreeMap<GraceGroup, Instant>,
    /// The deadlines from a slot's owner or from its takeover. They take precedence.
    slots: BTreeMap<Slot, SlotGraces>,
    /// When to look for expired claims in one slot, or in all.
    checks: BTreeSet<(Instant, Option<Slot>)>,
    replayed: Option<ReplayedGrace>,
    pub(super) silent: SilentSessions,
    /// Until when a lost session may return with the claims that it has accepted meanwhile.
    pub(super) return_expected_until: Instant,
}

/// The deadlines of one slot.
#[derive(Debug, Default)]
struct SlotGraces {
    sessions: Vec<(GraceGroup, Instant)>,
    replayed: Option<ReplayedGrace>,
    holds: Vec<(DataInfoId, Instant)>,
    /// No claim expires earlier. It is not sent to replicas, so repeated moves do not add up.
    not_before: Instant,
}

/// How long publishers stay listed without a live session.
#[derive(Clone, Copy, Debug)]
pub(super) struct GraceLengths {
    /// The grace period for the publishers of a session node that is gone.
    pub(super) session: Duration,
    /// The grace period for the publishers that were replayed from a journal.
    pub(super) restart: Duration,
}

/// The grace period of publishers that were replayed from journals and await their clients. The slots
/// of an owner share it, because its extension depends on all of them.
#[derive(Clone, Copy, Debug)]
struct ReplayedGrace {
    deadline: Instant,
    /// The period is not extended beyond this.
    deadline_max: Instant,
    /// The number of publishers awaited at the takeovers.
    awaited: usize,
    /// The period began at another owner, so `awaited` lacks the publishers that returned there.
    is_inherited: bool,
}

/// The publishers in the slots of an owner, when the grace period of the replayed ones is over.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplayedCounts {
    pub(super) listed: usize,
    pub(super) missing: usize,
}

impl GracePeriods {
    /// Starts the grace periods of a session that has left the table.
    pub(super) fn on_lost(&mut self, now: Instant, session: &SessionNode, grace: Duration) {
        self.return_expected_until = now + limits::MISSING_NODE_TTL;
        self.silent.on_lost(now, session);
        for class in ClientClass::ALL {
            let group = GraceGroup { node: session.node, incarnation: session.incarnation, class };
            let deadline = *self.lost.entry(group).or_insert(now + group.length(grace));
            self.checks.insert((deadline, None));
        }
    }

    pub(super) fn set_silent_sessions(&mut self, now: Now, silent: &[AbsentNode]) {
        self.silent.update(now, silent);
        let running = self.silent.deadlines().filter(|&at| now.monotonic < at);
        self.checks.extend(running.map(|at| (at, None)));
    }

    /// Forgets old deadlines, and those of the sessions in `table`. A session that is up in the same
    /// incarnation was never down: a cluster that restarted from an older table did not know it yet.
    pub(super) fn prune(&mut self, now: Instant, table: &SlotTable) {
        // While grace periods are paused, the deadlines that pass are still needed.
        let checked_until = self.checks.first().map_or(now, |&(at, _)| at.min(now));
        let is_recent = |deadline| checked_until.since(deadline) < limits::PASSED_DEADLINE_TTL;
        self.lost.retain(|group, deadline| group.is_down(table) && is_recent(*deadline));
        self.slots.retain(|_, slot| {
            let not_before = slot.not_before;
            slot.sessions.retain(|&(group, deadline)| {
                group.is_down(table) && is_recent(deadline.max(not_before))
            });
            slot.holds.retain(|&(_, deadline)| is_recent(deadline));
            slot.replayed.take_if(|it| !is_recent(it.deadline));
            !slot.sessions.is_empty() || !slot.holds.is_empty() || slot.replayed.is_some()
        });
    }

    /// The deadlines that the replicas of a slot need, if there are any.
    pub(in crate::data) fn export(
        &self,
        now: Instant,
        slot: Slot,
        table: &SlotTable,
        datums: &DatumStore,
    ) -> Option<SlotDeadlines> {
        let left = |deadline| TimeLeft::until(deadline, now);
        let mut deadlines = SlotDeadlines::default();
        if !self.checks.is_empty() {
            for group in groups_down(slot, table, datums) {
                deadlines.sessions.extend(self.deadline(slot, group).map(|it| (group, left(it))));
            }
        }
        if let Some(replayed) = self.replayed
            && awaited_count(slot, datums) > 0
        {
            deadlines.replayed = Some(ReplayedDeadline {
                left: left(replayed.deadline),
                left_max: left(replayed.deadline_max),
            });
        }
        for service in datums.ids_in_slot(slot) {
            if let Some(deadline) = datums.get(&service).and_then(Datum::held_until) {
                deadlines.holds.push((service, left(deadline)));
            }
        }
        (deadlines != SlotDeadlines::default()).then_some(deadlines)
    }

    /// Stores the deadlines that the owner of a slot has sent.
    pub(in crate::data) fn import(&mut self, now: Instant, slot: Slot, deadlines: SlotDeadlines) {
        let SlotDeadlines { sessions, replayed, holds } = deadlines;
        let graces = SlotGraces {
            sessions: sessions
                .into_iter()
                .map(|(group, left)| (group, left.deadline(now)))
                .collect(),
            replayed: replayed.map(|it| ReplayedGrace {
                deadline: it.left.deadline(now),
                deadline_max: it.left_max.deadline(now),
                awaited: 0,
                is_inherited: true,
            }),
            holds: holds.into_iter().map(|(service, left)| (service, left.deadline(now))).collect(),
            not_before: now,
        };
        self.slots.insert(slot, graces);
    }

    /// When the previous owner would have ended the delay of a mass removal.
    pub(in crate::data) fn inherited_hold(
        &self,
        slot: Slot,
        service: &DataInfoId,
    ) -> Option<Instant> {
        let holds = &self.slots.get(&slot)?.holds;
        holds.iter().find(|(held, _)| held == service).map(|&(_, deadline)| deadline)
    }

    /// Continues the grace periods in a slot that this node has taken over, and starts the unknown ones.
    pub(super) fn on_takeover(
        &mut self,
        now: Instant,
        slot: Slot,
        lengths: GraceLengths,
        table: &SlotTable,
        datums: &DatumStore,
    ) {
        // An owner that may lack updates can attribute a living publisher to a session that its client
        // left long ago. It also adopts publishers that no earlier deadline was meant for.
        let is_exact = table.row(slot).is_clean_takeover;
        let mut graces = SlotGraces {
            not_before: now + lengths.session.min(limits::GRACE_AFTER_TAKEOVER_MIN),
            ..SlotGraces::default()
        };
        for group in groups_down(slot, table, datums) {
            let is_adopted = group == GraceGroup::of(Holder::UNKNOWN);
            let deadline = self
                .deadline(slot, group)
                .filter(|&deadline| is_exact || deadline > now && !is_adopted)
                .unwrap_or(now + group.length(lengths.session));
            graces.sessions.push((group, deadline));
            self.checks.insert((deadline.max(graces.not_before), Some(slot)));
        }
        let inherited = self.slots.remove(&slot).filter(|_| is_exact).and_then(|it| it.replayed);
        if !graces.sessions.is_empty() {
            self.slots.insert(slot, graces);
        }
        let awaited = awaited_count(slot, datums);
        if awaited > 0 {
            self.await_replayed(now, lengths.restart, inherited, awaited);
        }
    }

    fn await_replayed(
        &mut self,
        now: Instant,
        grace: Duration,
        inherited: Option<ReplayedGrace>,
        awaited: usize,
    ) {
        let fresh = ReplayedGrace {
            deadline: now + grace,
            deadline_max: now + grace.max(limits::RESTART_GRACE_MAX),
            awaited: 0,
            is_inherited: false,
        };
        let replayed = self.replayed.get_or_insert(inherited.unwrap_or(fresh));
        replayed.awaited += awaited;
        if let Some(inherited) = inherited {
            // The owners began their periods at slightly different times, and none may be cut short.
            let not_before = now + grace.min(limits::GRACE_AFTER_TAKEOVER_MIN);
            replayed.deadline = replayed.deadline.max(inherited.deadline).max(not_before);
            replayed.is_inherited = true;
        }
    }

    fn deadline(&self, slot: Slot, group: GraceGroup) -> Option<Instant> {
        let of_slot = self
            .slots
            .get(&slot)
            .and_then(|it| it.sessions.iter().find(|(other, _)| *other == group));
        of_slot.map(|(_, deadline)| deadline).or_else(|| self.lost.get(&group)).copied()
    }

    /// Whether the session of `holder` has a grace period in this slot.
    pub(super) fn contains(&self, slot: Slot, holder: Holder) -> bool {
        self.deadline(slot, GraceGroup::of(holder)).is_some()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let check = self.checks.first().map(|&(at, _)| at);
        check.into_iter().chain(self.replayed.map(|it| it.deadline)).min()
    }

    /// Takes the slots in which claims may have expired. `None` stands for all.
    pub(in crate::data) fn take_due_slots(&mut self, now: Instant) -> Option<Vec<Slot>> {
        let mut due = Vec::new();
        while let Some(&(_, slot)) = self.checks.first().filter(|&&(at, _)| at <= now) {
            self.checks.pop_first();
            due.push(slot);
        }
        due.into_iter().collect()
    }

    /// The groups whose claims in a slot have expired.
    pub(super) fn expired_in(&mut self, now: Instant, slot: Slot) -> Vec<GraceGroup> {
        let of_slot = self.slots.get(&slot);
        if let Some(graces) = of_slot.filter(|it| now < it.not_before) {
            self.checks.insert((graces.not_before, Some(slot)));
            return Vec::new();
        }
        of_slot
            .into_iter()
            .flat_map(|it| &it.sessions)
            .map(|&(group, _)| group)
            .chain(self.lost.keys().copied())
            .filter(|&group| self.deadline(slot, group).is_some_and(|at| at <= now))
            .collect()
    }

    pub(in crate::data) fn is_replayed_due(&self, now: Instant) -> bool {
        self.replayed.is_some_and(|it| it.deadline <= now)
    }

    /// Extends the grace period of replayed publishers if most are missing, which points to a
    /// network fault.
    pub(super) fn try_extend(
        &mut self,
        now: Instant,
        grace: Duration,
        counts: ReplayedCounts,
    ) -> Option<DataReport> {
        let ReplayedCounts { listed, missing } = counts;
        let replayed = self.replayed.as_mut()?;
        // The slots may not be those that the period began with.
        let awaited = if replayed.is_inherited { listed } else { replayed.awaited.min(listed) };
        let is_most_missing =
            awaited >= limits::RESTART_GRACE_PUBLISHERS_MIN && missing * 2 > awaited;
        if !is_most_missing || now >= replayed.deadline_max {
            return None;
        }
        replayed.deadline = (now + grace).min(replayed.deadline_max);
        Some(DataReport::RestartGraceExtended { missing, awaited })
    }

    /// Postpones the end of that grace period to `until`, within its limit. Returns false if that time has passed.
    pub(super) fn try_postpone(&mut self, now: Instant, until: Instant) -> bool {
        let Some(replayed) = &mut self.replayed else {
            return false;
        };
        replayed.deadline = until.min(replayed.deadline_max).max(replayed.deadline);
        now < replayed.deadline
    }

    /// Ends that grace period, and returns the number of publishers that it awaited.
    pub(super) fn end_replayed(&mut self) -> usize {
        self.replayed.take().map_or(0, |it| it.awaited)
    }
}

/// The groups with claims in a slot whose sessions are not in the table.
fn groups_down(slot: Slot, table: &SlotTable, datums: &DatumStore) -> BTreeSet<GraceGroup> {
    let mut groups = BTreeSet::new();
    for datum in datums.in_slot(slot) {
        groups.extend(datum.claims().map(|claim| GraceGroup::of(claim.holder)));
    }
    groups.retain(|group| group.is_down(table));
    groups.remove(&GraceGroup::of(Holder::RESTORED));
    groups
}

fn awaited_count(slot: Slot, datums: &DatumStore) -> usize {
    datums.in_slot(slot).map(|it| it.awaited_count as usize).sum()
}
