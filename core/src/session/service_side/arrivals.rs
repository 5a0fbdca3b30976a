//! Renews the lists of subscribers that may have come from an isolated node.
//!
//! Such a client may hold a degraded version above the owner's, and would ignore the owner's list
//! until its next change. Clients do not report their version. So while a session node is missing,
//! or this node is isolated, a list gets a new version shortly after each new subscriber.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::exchange::ToData;
use crate::cluster::slots::{NodeState, SlotTable};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, NodeId};
use crate::model::version::DatumVersion;

use super::degraded::DegradedMode;
use super::interests::{InterestAction, Interests};

/// The services that gained a subscriber while some node may have served degraded lists.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// When each missing session node left the table without an orderly stop.
    missing: BTreeMap<NodeId, Instant>,
    isolated_at: Option<Instant>,
    services: BTreeMap<DataInfoId, Arrival>,
    /// The same services, by the time of their next check.
    due: BTreeSet<(Instant, DataInfoId)>,
}

/// The latest new subscriber of a service.
#[derive(Debug)]
struct Arrival {
    at: Instant,
    /// The version that was renewed after the arrival. Renewal is repeated until it is exceeded.
    renewed: Option<DatumVersion>,
}

impl Arrivals {
    /// Records the session nodes that left or returned between two tables.
    pub(super) fn on_table(&mut self, now: Instant, previous: &SlotTable, table: &SlotTable) {
        for node in previous.sessions().iter().map(|it| it.node) {
            let state = previous.node(node).map(|it| it.state);
            if table.session(node).is_none() && state != Some(NodeState::Leaving) {
                self.missing.insert(node, now);
            }
        }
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

    /// Records a new subscriber.
    pub(super) fn on_arrival(&mut self, now: Instant, id: DataInfoId) {
        let arrival = Arrival { at: now, renewed: None };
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
        now: Instant,
        interests: &Interests,
        degraded: &mut DegradedMode,
        actions: &mut Vec<InterestAction>,
    ) {
        while let Some((data_info_id, version)) = self.pop_due(now, interests) {
            if degraded.slots.contains(&data_info_id) {
                degraded.renew(&data_info_id);
            } else {
                let have = version.later_by_ms(limits::RENEWAL_STEP_MS);
                let interest = ToData::Interest { data_info_id, have };
                actions.push(InterestAction::ToOwner(interest));
            }
        }
    }

    /// Takes the next list to renew, with its version.
    fn pop_due(
        &mut self,
        now: Instant,
        interests: &Interests,
    ) -> Option<(DataInfoId, DatumVersion)> {
        while self.next_timeout().is_some_and(|at| at <= now) {
            let (_, id) = self.due.pop_first()?;
            let interval = self.interval(now);
            let arrival = self.services.get_mut(&id)?;
            // A real version would make clients accept the empty list of an unknown service.
            let version =
                interests.shown(&id).map(|it| it.version).filter(|&it| it > DatumVersion::UNKNOWN);
            let Some(version) = version.filter(|&it| arrival.renewed.is_none_or(|old| it <= old))
            else {
                self.services.remove(&id);
                continue;
            };
            if now.since(arrival.at) >= limits::RENEWAL_DELAY {
                arrival.renewed = Some(version);
            }
            self.due.insert((now + interval, id.clone()));
            return Some((id, version));
        }
        None
    }

    /// The minimum time between two renewals of a list. Each is a push to all its subscribers, and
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
