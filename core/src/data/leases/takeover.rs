//! Starts and stops serving the leases of a slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{LeaseDate, Standing, StoredWrite};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::bans::Bans;
use super::descriptions::Descriptions;
use super::table::{Lease, key_of};
use super::writer::{LeaseWriter, Write};
use crate::data::Effect;
use crate::data::topology::Topology;
use crate::leases::terms_of;
use crate::limits::{self, ClientTimes};

/// How an owner has come by its slot. That decides what it knows of the last renewals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data) enum Succession {
    /// The previous owner has sent all deadlines.
    Handover,
    /// This node was the first replica. It lacks the heartbeats of leases whose timeout is within the grace period.
    Failover,
    /// This node may lack anything.
    Recovery,
}

/// What other nodes have reported about the leases of a slot during its takeover.
#[derive(Debug, Default)]
pub(in crate::data) struct Inheritance {
    /// The latest date of any previous replica.
    pub(in crate::data) latest: LeaseDate,
    /// The outboxes of the sessions.
    pub(in crate::data) writes: Vec<(NodeCore, StoredWrite)>,
    /// The lists that were taken from other nodes. They have all writes up to these versions, but no tombstones.
    pub(in crate::data) adopted: BTreeMap<DataInfoId, DatumVersion>,
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Starts the timers in a slot that has just become complete, and adds what the other nodes know.
    pub(in crate::data) fn take_over(
        &mut self,
        now: Now,
        slot_start: u64,
        services: &[DataInfoId],
        succession: Succession,
        reported: LeaseDate,
    ) {
        let state = &mut *self.0.state;
        let dates = state.leases.dates.export(slot_start);
        // The lists of a newer copy show neither its renewals nor its tombstones.
        let unseen_until = if reported > dates.latest { reported } else { LeaseDate::LOWEST };
        state.leases.dates.import(now.wall_ms, slot_start, dates);
        state.leases.dates.restore(slot_start, unseen_until);
        let mut latest = unseen_until;
        for service in services {
            for claim in self.claims_of(service) {
                let date = LeaseDate::of(&claim).unwrap_or_default();
                latest = latest.max(date);
                if self.resume(now, service, &claim, succession) && date < unseen_until {
                    self.list(now, service, claim.restamped(unseen_until.0), Cause::Resync);
                }
            }
            self.end_in(now, service, &Bans::cause);
        }
        let state = &mut *self.0.state;
        if latest > dates.latest {
            state.leases.dates.on_written(now.wall_ms, slot_start, latest);
            state.journal.raise_lease_date(slot_start, latest);
        }
        state.leases.dates.announce(slot_start);
    }

    /// Starts the timer of an inherited claim. Returns false if it removes the claim instead, because a merge of lists has
    /// left an outdated one.
    fn resume(
        &mut self,
        now: Now,
        service: &DataInfoId,
        claim: &Arc<Publisher>,
        succession: Succession,
    ) -> bool {
        let (key, id) = (key_of(service, &claim.register_id), &claim.register_id);
        if succession == Succession::Recovery && self.is_outdated(service, claim) {
            self.0.state.leases.on_claim_removed(service, id);
            self.unlist(now, service, claim, Cause::Resync);
            return false;
        }
        let known = self.0.state.leases.get(&key).filter(|lease| lease.id == *id);
        let caller = known.and_then(|lease| lease.caller.clone());
        let mut lease = match known {
            Some(known) if succession != Succession::Recovery => {
                let mut lease =
                    Lease::new(now.monotonic, id.clone(), known.timers, known.is_healthy);
                lease.deadline = known.deadline;
                lease.descriptions = Descriptions::after(known.descriptions.earlier.clone());
                lease
            }
            _ => {
                let terms = terms_of(claim);
                let mut lease =
                    Lease::new(now.monotonic, id.clone(), terms.timers, terms.is_healthy);
                lease.descriptions = Descriptions::of(claim.registered.lifetime());
                lease
            }
        };
        let least = match succession {
            Succession::Failover | Succession::Recovery if lease.is_healthy => {
                ClientTimes::LEASE.grace
            }
            _ => limits::GRACE_AFTER_TAKEOVER_MIN,
        };
        lease.extend_to(now.monotonic + least);
        lease.client = self.count_client(&key, claim, caller.as_ref()).unwrap_or_default();
        lease.caller = caller;
        self.0.state.leases.insert(key.clone(), lease);
        self.0.state.leases.schedule(&key);
        true
    }

    /// Whether a session saw this claim leave its list, or the lease has a later claim in another cluster.
    fn is_outdated(&self, service: &DataInfoId, claim: &Publisher) -> bool {
        let state = &*self.0.state;
        let Some(datum) = state.datums.get(service) else {
            return false;
        };
        let claims = datum.export_claims(&claim.register_id);
        let other = state.leases.get(&key_of(service, &claim.register_id));
        let other = other.filter(|lease| lease.id != claim.register_id);
        claims.iter().any(|it| it.is_superseded && it.publisher.holder == Holder::LEASE)
            || other.is_some_and(|lease| datum.lease_claim(&lease.id).is_some())
    }

    /// Applies the outboxes of sessions. The confirmed writes go first, because the held ones must not replace them unseen.
    pub(in crate::data) fn apply_stored(
        &mut self,
        now: Now,
        inheritance: Inheritance,
        out: &mut Vec<Effect>,
    ) {
        let Inheritance { mut writes, adopted, .. } = inheritance;
        writes.sort_by_key(|(_, write)| match write.standing {
            Standing::Confirmed { date, .. } => (false, date),
            _ => (true, LeaseDate::LOWEST),
        });
        for (session, StoredWrite { service, call, standing }) in writes {
            if let Standing::Confirmed { version, .. } = standing
                && adopted.get(&service).is_some_and(|&adopted| version <= adopted)
            {
                continue;
            }
            self.apply(now, Write { session, service: &service, call: &call, standing }, out);
        }
    }

    /// Has the deadlines of all leases of a service replicated.
    pub(in crate::data) fn mark_dirty(&mut self, service: &DataInfoId) {
        for claim in self.claims_of(service) {
            self.0.topology.mark_dirty(service, Some(&claim.register_id));
        }
    }

    /// Stops the timers of a service that another node owns from here on.
    pub(in crate::data) fn give_up(&mut self, service: &DataInfoId) {
        for claim in self.claims_of(service) {
            self.0.state.leases.stop_serving(&key_of(service, &claim.register_id));
        }
    }
}
