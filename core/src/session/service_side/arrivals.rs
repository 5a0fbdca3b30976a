//! Renews the lists of subscribers that may have come from an isolated node.
//!
//! Such a client may hold a degraded version above the owner's, and would ignore the owner's list
//! until its next change. Clients do not report their version. So while a session node is missing,
//! or this node is isolated, a list gets a new version shortly after each new subscriber.
//!
//! The owner issues that version, so every later change exceeds it. While a node is missing, a version
//! that changes nothing is *selective*: it is pushed only to the new subscribers that it was requested
//! for, and to each of them once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::slots::{NodeState, SlotTable};
use rollcall_meta_core::membership::AbsentNode;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::degraded::DegradedMode;
use super::interests::{InterestAction, Interests, ListRenewal};
use crate::limits;

/// The services that gained a subscriber while some node may have served degraded lists.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// When each missing session node left the table without an orderly stop.
    missing: BTreeMap<NodeId, Instant>,
    /// The failed session nodes that did not fall silent, and that the cluster expects back.
    awaited: BTreeSet<NodeId>,
    /// Until then, a node that has returned may have lists renewed for all subscribers.
    heals_until: Instant,
    isolated_at: Option<Instant>,
    services: BTreeMap<DataInfoId, Arrival>,
    /// The same services, by the time of their next check.
    due: BTreeSet<(Instant, DataInfoId)>,
}

/// The latest new subscriber of a service.
#[derive(Debug)]
struct Arrival {
    at: Instant,
    /// The highest registration time of the new subscribers, in Unix milliseconds.
    registered_ms: u64,
    /// The version that was renewed after the arrival. Renewal is repeated until it is exceeded.
    renewed: Option<DatumVersion>,
}

impl Arrivals {
    /// Records the session nodes that failed before this node joined.
    pub(super) fn on_joined(&mut self, now: Now, table: &SlotTable, failed: &[AbsentNode]) {
        let missing = failed.iter().filter(|it| table.session(it.node.id).is_none());
        for absent in missing.take(limits::MISSING_NODES_MAX) {
            let age = Duration::from_millis(now.wall_ms.saturating_sub(absent.since_ms));
            if age < limits::MISSING_NODE_TTL {
                self.missing.entry(absent.node.id).or_insert(now.monotonic - age);
            }
        }
    }

    /// Forgets the nodes that were replaced or removed. One that fell silent may still have clients.
    pub(super) fn set_failed(&mut self, failed: &[AbsentNode]) {
        let is_listed = |node: NodeId| failed.iter().any(|it| it.node.id == node);
        self.missing.retain(|&node, _| !self.awaited.contains(&node) || is_listed(node));
        self.awaited = failed.iter().filter(|it| !it.is_silent).map(|it| it.node.id).collect();
    }

    /// Records the session nodes that left or returned between two tables.
    pub(super) fn on_table(&mut self, now: Instant, previous: &SlotTable, table: &SlotTable) {
        for node in previous.sessions().iter().map(|it| it.node) {
            let state = previous.node(node).map(|it| it.state);
            if table.session(node).is_none() && state != Some(NodeState::Leaving) {
                self.missing.insert(node, now);
            }
        }
        if self.missing.keys().any(|&node| table.session(node).is_some()) {
            self.heals_until = now + limits::MISSING_NODE_HEALING_TIME;
        }
        self.awaited.retain(|&node| table.session(node).is_none());
        self.missing.retain(|&node, &mut since| {
            table.session(node).is_none() && now.since(since) < limits::MISSING_NODE_TTL
        });
        while self.missing.len() > limits::MISSING_NODES_MAX {
            self.missing.pop_first();
        }
    }

    pub(super) fn set_isolated(&mut self, now: Instant, is_isolated: bool) {
        self.isolated_at = is_isolated.then(|| self.isolated_at.unwrap_or(now));
    }

    /// Whether a new subscriber may hold a degraded version.
    pub(super) fn are_expected(&self, now: Instant) -> bool {
        self.outage_age(now).is_some()
    }

    /// Whether only new subscribers need a version that changes nothing.
    pub(super) fn are_renewals_selective(&self, now: Instant) -> bool {
        self.isolated_at.is_none() && self.heals_until <= now && self.are_expected(now)
    }

    /// Records a new subscriber.
    pub(super) fn on_arrival(&mut self, now: Instant, id: DataInfoId, registered_ms: u64) {
        let earlier_ms = self.services.get(&id).map_or(0, |it| it.registered_ms);
        let arrival =
            Arrival { at: now, registered_ms: registered_ms.max(earlier_ms), renewed: None };
        // Bounded by the watched services, and by those that were watched at their last check.
        if self.services.insert(id.clone(), arrival).is_none() {
            self.due.insert((now + limits::RENEWAL_DELAY, id));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at)
    }

    /// Has the lists that are due renewed: by their owner, or here if their slot is degraded.
    pub(super) fn renew_due(
        &mut self,
        now: Now,
        interests: &mut Interests,
        degraded: &mut DegradedMode,
        actions: &mut Vec<InterestAction>,
    ) {
        while let Some((data_info_id, renewal)) = self.pop_due(now, interests) {
            interests.set_renewal(&data_info_id, renewal);
            if degraded.slots.contains(&data_info_id) {
                degraded.renew(&data_info_id);
            } else {
                let have = renewal.above.later_by_ms(limits::RENEWAL_STEP_MS);
                let interest = ToData::Interest { data_info_id, have };
                actions.push(InterestAction::ToOwner(interest));
            }
        }
    }

    /// Takes the next list to renew.
    fn pop_due(&mut self, now: Now, interests: &Interests) -> Option<(DataInfoId, ListRenewal)> {
        let Now { monotonic: now, wall_ms } = now;
        while self.next_timeout().is_some_and(|at| at <= now) {
            let (_, id) = self.due.pop_first()?;
            let interval = self.interval(now);
            let arrival = self.services.get_mut(&id)?;
            if interests.shown(&id).is_none() && interests.is_watched(&id) {
                // The first list is late, and may have an old version.
                self.due.insert((now + interval, id));
                continue;
            }
            // A real version would make clients accept the empty list of an unknown service.
            let version =
                interests.shown(&id).map(|it| it.version).filter(|&it| it > DatumVersion::UNKNOWN);
            let Some(version) = version.filter(|&it| arrival.renewed.is_none_or(|old| it <= old))
            else {
                self.services.remove(&id);
                continue;
            };
            let registered_by_ms = if now.since(arrival.at) >= limits::RENEWAL_DELAY {
                arrival.renewed = Some(version);
                arrival.registered_ms
            } else {
                wall_ms.saturating_sub(limits::RENEWAL_DELAY.as_millis() as u64)
            };
            self.due.insert((now + interval, id.clone()));
            return Some((id, ListRenewal { above: version, registered_by_ms }));
        }
        None
    }

    /// The minimum time between two renewals of a list. Each has the list sent and encoded again, and
    /// most clients move early in an outage.
    fn interval(&self, now: Instant) -> Duration {
        let age = self.outage_age(now).unwrap_or_default();
        (age / 4).clamp(limits::RENEWAL_DELAY, limits::RENEWAL_INTERVAL_MAX)
    }

    /// The age of the latest outage in which a node may be serving degraded lists.
    fn outage_age(&self, now: Instant) -> Option<Duration> {
        let period = limits::MISSING_NODE_DELAY..limits::MISSING_NODE_TTL;
        let missing = self.missing.values().map(|&since| now.since(since));
        let isolated = self.isolated_at.map(|since| now.since(since));
        let missing = missing.filter(|age| period.contains(age));
        missing.chain(isolated).min()
    }
}
