//! The deadlines of the claims whose session node is gone. Their clients are moving to other nodes.
//!
//! Moving a slot starts no period again. Each shard times the sessions that it sees leave the table,
//! and an owner sends the deadlines of a slot to its replicas, which may have started later.
//!
//! An owner that was not the first replica may have missed the return of a client. It therefore grants a full grace
//! period if the deadline has passed or is unknown.
//!
//! A provider that deregisters just after its previous node has failed leaves the list when the cluster removes
//! that node. It gets its grace period only if its slot has moved in between. A provider that reconnects with
//! another registration id, but the same address and data, replaces its old entry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::deadlines::{GraceGroup, SlotDeadlines, TimeLeft};
use rollcall_cluster::slots::{SessionNode, Slot, SlotTable};
use rollcall_meta_core::membership::AbsentNode;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{ClientClass, DataInfoId, Incarnation, NodeId};
use rollcall_protocol::model::publisher::Holder;

use super::comeback::Comeback;
use crate::data::datum::Datum;
use crate::data::store::DatumStore;
use crate::expiry::{Deadlines, Obstacles};
use crate::limits::{self, ClientTimes};

/// When the claims without a live session expire.
#[derive(Debug, Default)]
pub(in crate::data) struct LostSessions {
    /// The deadlines of the sessions that this shard saw leave the table, also those that have passed.
    lost: BTreeMap<GraceGroup, Instant>,
    /// The deadlines from a slot's owner or from its takeover. They take precedence.
    slots: BTreeMap<Slot, SlotGraces>,
    /// When to look for expired claims in one slot, or in all.
    checks: Deadlines<Option<Slot>>,
    /// The later deadlines of the Bolt clients of the incarnations that fell silent.
    silent: BTreeMap<(NodeId, u64), Instant>,
    /// Until when a lost session may return with the claims that it has accepted meanwhile.
    pub(super) return_expected_until: Instant,
}

/// The deadlines of one slot.
#[derive(Debug, Default)]
struct SlotGraces {
    sessions: Vec<(GraceGroup, Instant)>,
    comeback: Option<Comeback>,
    holds: Vec<(DataInfoId, Instant)>,
    /// No claim expires earlier. It is not sent to replicas, so repeated moves do not add up.
    not_before: Instant,
}

impl LostSessions {
    /// Starts the grace periods of a session that has left the table.
    pub(super) fn on_lost(&mut self, now: Instant, session: &SessionNode, grace: Duration) {
        self.return_expected_until = now + limits::MISSING_NODE_TTL;
        for class in ClientClass::ALL {
            let group = GraceGroup { node: session.node, incarnation: session.incarnation, class };
            let deadline = *self.lost.entry(group).or_insert(now + group.length(grace));
            self.checks.insert(deadline, class.times(), None);
        }
    }

    /// Takes the current list of silent session nodes, which the leader reports after their loss.
    pub(super) fn set_silent(&mut self, now: Now, silent: &[AbsentNode], grace: Duration) {
        let client = ClientTimes::BOLT_AT_SILENT_NODE;
        let key = |absent: &AbsentNode| (absent.node.id, absent.node.incarnation);
        self.silent.retain(|session, deadline| {
            if silent.iter().any(|absent| key(absent) == *session) {
                return true;
            }
            // A node that has returned still has to read what its clients sent meanwhile.
            *deadline = (*deadline).min(now.monotonic + limits::CATCH_UP_MAX);
            now.monotonic < *deadline
        });
        let length = client.grace_under(grace, limits::GRACE);
        for absent in silent {
            let (node, incarnation) = (absent.node.id, Incarnation(absent.node.incarnation));
            // The leader's clock may differ, so it counts only for a loss that this shard has not seen.
            let age =
                match self.lost.get(&GraceGroup { node, incarnation, class: ClientClass::Other }) {
                    Some(&deadline) => (now.monotonic + grace).since(deadline),
                    None => Duration::from_millis(now.wall_ms.saturating_sub(absent.since_ms)),
                };
            self.silent.entry(key(absent)).or_insert(now.monotonic + length.saturating_sub(age));
        }
        for &deadline in self.silent.values().filter(|&&at| now.monotonic < at) {
            self.checks.insert(deadline, client, None);
        }
    }

    /// Starts all grace periods again, because no client could connect until now.
    pub(super) fn on_outage_ended(&mut self, now: Instant, return_grace: Duration) {
        let of_slots = self
            .slots
            .values_mut()
            .flat_map(|graces| &mut graces.sessions)
            .map(|(group, at)| (&*group, at));
        for (group, deadline) in self.lost.iter_mut().chain(of_slots) {
            let client = group.class.times();
            *deadline =
                (*deadline).max(now + client.grace_under(return_grace, limits::RESTART_GRACE));
            self.checks.insert(*deadline, client, None);
        }
    }

    /// Forgets old deadlines, and those of the sessions in `table`. A session that is up in the same
    /// incarnation was never down: a cluster that restarted from an older table did not know it yet.
    pub(super) fn prune(&mut self, now: Instant, table: &SlotTable) {
        // While grace periods are paused, the deadlines that pass are still needed.
        let checked_until = self.next_timeout(Obstacles::default()).map_or(now, |at| at.min(now));
        let is_recent = |deadline| checked_until.since(deadline) < ClientTimes::AFTER_OUTAGE.cap;
        self.lost.retain(|group, deadline| group.is_down(table) && is_recent(*deadline));
        self.slots.retain(|_, slot| {
            let not_before = slot.not_before;
            slot.sessions.retain(|&(group, deadline)| {
                group.is_down(table) && is_recent(deadline.max(not_before))
            });
            slot.holds.retain(|&(_, deadline)| is_recent(deadline));
            slot.comeback.take_if(|comeback| !is_recent(comeback.deadline));
            !slot.sessions.is_empty() || !slot.holds.is_empty() || slot.comeback.is_some()
        });
    }

    /// The deadlines that the replicas of a slot need.
    pub(super) fn export(
        &self,
        now: Instant,
        slot: Slot,
        table: &SlotTable,
        datums: &DatumStore,
    ) -> SlotDeadlines {
        let left = |deadline| TimeLeft::until(deadline, now);
        let mut deadlines = SlotDeadlines::default();
        if self.has_grace_periods() {
            for group in groups_down(slot, table, datums) {
                if let Some(deadline) = self.deadline(slot, group) {
                    deadlines.sessions.push((group, left(deadline)));
                }
            }
        }
        for service in datums.ids_in_slot(slot) {
            if let Some(deadline) = datums.get(&service).and_then(Datum::held_until) {
                deadlines.holds.push((service, left(deadline)));
            }
        }
        deadlines
    }

    /// Stores the deadlines that the owner of a slot has sent.
    pub(in crate::data) fn import(&mut self, now: Instant, slot: Slot, deadlines: SlotDeadlines) {
        let SlotDeadlines { sessions, replayed, holds } = deadlines;
        let graces = SlotGraces {
            sessions: sessions
                .into_iter()
                .map(|(group, left)| (group, left.deadline(now)))
                .collect(),
            comeback: replayed.map(|sent| Comeback::inherited(now, sent)),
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
    /// Returns the comeback that the previous owner was waiting for.
    pub(super) fn on_takeover(
        &mut self,
        now: Instant,
        slot: Slot,
        grace: Duration,
        table: &SlotTable,
        datums: &DatumStore,
    ) -> Option<Comeback> {
        // An owner that may lack updates can attribute a living publisher to a session that its client
        // left long ago. It also adopts publishers that no earlier deadline was meant for.
        let is_exact = table.row(slot).is_clean_takeover;
        let mut graces = SlotGraces {
            not_before: now + grace.min(limits::GRACE_AFTER_TAKEOVER_MIN),
            ..SlotGraces::default()
        };
        for group in groups_down(slot, table, datums) {
            let is_adopted = group == GraceGroup::of(Holder::UNKNOWN);
            let deadline = match self.deadline(slot, group) {
                Some(deadline) if is_exact || deadline > now && !is_adopted => deadline,
                _ => now + group.length(grace),
            };
            graces.sessions.push((group, deadline));
            self.checks.insert(deadline.max(graces.not_before), group.class.times(), Some(slot));
        }
        let inherited = match self.slots.remove(&slot) {
            Some(previous) if is_exact => previous.comeback,
            _ => None,
        };
        if !graces.sessions.is_empty() {
            self.slots.insert(slot, graces);
        }
        inherited
    }

    fn deadline(&self, slot: Slot, group: GraceGroup) -> Option<Instant> {
        if let Some(graces) = self.slots.get(&slot)
            && let Some(&(_, deadline)) = graces.sessions.iter().find(|(other, _)| *other == group)
        {
            return Some(deadline);
        }
        self.lost.get(&group).copied()
    }

    /// How much of its grace period has passed, if the session of `holder` is lost. The loss is at least that long ago.
    pub(super) fn elapsed(
        &self,
        now: Instant,
        slot: Slot,
        holder: Holder,
        grace: Duration,
    ) -> Option<Duration> {
        let group = GraceGroup::of(holder);
        Some(group.length(grace).saturating_sub(self.deadline(slot, group)?.since(now)))
    }

    /// Whether the session of `holder` has a grace period in this slot.
    pub(super) fn contains(&self, slot: Slot, holder: Holder) -> bool {
        self.deadline(slot, GraceGroup::of(holder)).is_some()
    }

    pub(in crate::data) fn has_grace_periods(&self) -> bool {
        !self.checks.is_empty()
    }

    pub(super) fn next_timeout(&self, obstacles: Obstacles) -> Option<Instant> {
        self.checks.next_expiry(obstacles)
    }

    /// Takes the slots in which claims may have expired. `None` stands for all.
    pub(in crate::data) fn take_due_slots(
        &mut self,
        now: Instant,
        obstacles: Obstacles,
    ) -> Option<Vec<Slot>> {
        let due = Vec::from_iter(std::iter::from_fn(|| self.checks.pop_expired(now, obstacles)));
        due.into_iter().collect()
    }

    /// Whether a slot has been taken over so recently that none of its claims expires. It is then checked again.
    pub(super) fn defers(&mut self, now: Instant, slot: Slot) -> bool {
        match self.slots.get(&slot) {
            Some(graces) if now < graces.not_before => {
                self.checks.insert(graces.not_before, ClientTimes::BOLT, Some(slot));
                true
            }
            _ => false,
        }
    }

    /// When the claims of a connection in a slot expire, if its session is lost.
    pub(super) fn expiry(
        &self,
        slot: Slot,
        holder: Holder,
        obstacles: Obstacles,
    ) -> Option<Instant> {
        let group = GraceGroup::of(holder);
        let deadline = self.deadline(slot, group)?;
        Some(match self.silent.get(&(holder.node, holder.incarnation)) {
            Some(&later) if later > deadline && !holder.connect_id.is_virtual() => {
                obstacles.expiry(later, ClientTimes::BOLT_AT_SILENT_NODE)
            }
            _ => obstacles.expiry(deadline, group.class.times()),
        })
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
