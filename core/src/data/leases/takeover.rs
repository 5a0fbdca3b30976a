//! Starts and stops serving the leases of a slot.

use std::collections::BTreeMap;

use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{LeaseDate, SentCall, Standing};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::publisher::Holder;
use rollcall_protocol::model::version::DatumVersion;

use super::bans::Bans;
use super::calls::Write;
use super::table::{Lease, WrittenAt};
use super::writer::{Found, LeaseWriter};
use crate::data::Effect;
use crate::data::topology::Topology;
use crate::leases::KnownDate;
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
    pub(in crate::data) latest: KnownDate,
    /// The confirmed and held writes of the sessions, each with the time of its arrival.
    pub(in crate::data) writes: Vec<(NodeCore, SentCall, Instant)>,
    /// The lists that were taken from other nodes. They have all writes up to these versions, but no tombstones.
    pub(in crate::data) adopted: BTreeMap<DataInfoId, DatumVersion>,
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Starts the timers in a slot that has just become complete. `reported` is the latest date of any previous replica.
    pub(in crate::data) fn take_over(
        &mut self,
        slot_start: u64,
        services: &[DataInfoId],
        succession: Succession,
        reported: KnownDate,
    ) {
        let dates = self.state.leases.dates.export(self.now.monotonic, slot_start);
        // The lists of a newer copy show neither its renewals nor its tombstones.
        let unseen = if reported.date > dates.latest { reported } else { KnownDate::default() };
        self.state.leases.dates.import(self.now, slot_start, dates);
        self.state.leases.dates.restore(self.now, slot_start, unseen);
        let (leases, mut latest) =
            (self.leases_of(services), self.state.leases.dates.known(slot_start));
        leases.iter().for_each(|it| latest.raise(self.now.wall_ms, self.written(it).0));
        for found in leases {
            let (service, date) = (&found.key.0, self.written(&found).0);
            if succession == Succession::Recovery && self.is_outdated(&found) {
                self.state.leases.on_claim_removed(service, &found.claim.register_id);
                self.unlist(&found, Cause::Resync);
                continue;
            }
            self.resume(&found, succession, date.max(unseen.date) <= dates.latest, latest);
            if date < unseen.date {
                self.list(service, found.claim.restamped(unseen.date.0), Cause::Resync);
            }
        }
        self.end_in(services, Bans::cause);
        if latest.date > LeaseDate::LOWEST {
            self.record_date(slot_start, latest.date);
        }
    }

    /// Starts the timer of an inherited claim. Unless it `is_seen`, this copy may lack its latest write, which precedes `latest`.
    fn resume(&mut self, found: &Found, succession: Succession, is_seen: bool, latest: KnownDate) {
        let (Found { key, claim }, at) = (found, WrittenAt::of(self.now, latest));
        let (now, id) = (self.now.monotonic, &claim.register_id);
        let known = self.state.leases.get(key).filter(|lease| lease.id == *id);
        let mut lease = match known.filter(|_| succession != Succession::Recovery) {
            Some(known) => Lease::of_replica(now, id, known.export(now)),
            None => Lease::of_claim(now, claim),
        };
        lease.caller = known.and_then(|it| it.caller.clone());
        (lease.written_at, lease.held_over) =
            known.filter(|_| is_seen).map_or((at, None), |it| (it.written_at, it.held_over));
        let has_grace = succession != Succession::Handover && lease.is_healthy;
        let least =
            if has_grace { ClientTimes::LEASE.grace } else { limits::GRACE_AFTER_TAKEOVER_MIN };
        lease.extend_to(now + least);
        self.state.leases.inherit(key, claim, lease);
    }

    /// Whether a session saw this claim leave its list, or the lease has a later claim in another cluster. Lists were merged.
    fn is_outdated(&self, Found { key, claim }: &Found) -> bool {
        let other = self.state.leases.get(key).filter(|lease| lease.id != claim.register_id);
        self.state.datums.get(&key.0).is_some_and(|datum| {
            let claims = datum.export_claims(&claim.register_id);
            claims.iter().any(|it| it.is_superseded && it.publisher.holder == Holder::LEASE)
                || other.is_some_and(|lease| datum.lease_claim(&lease.id).is_some())
        })
    }

    /// Applies the writes that sessions have stored. The confirmed ones go first, because the held ones must not replace them unseen.
    pub(in crate::data) fn apply_stored(&mut self, mut stored: Inheritance, out: &mut Vec<Effect>) {
        stored.writes.sort_by_key(|(_, write, _)| match write.standing {
            Standing::Confirmed { date, .. } => (false, date),
            _ => (true, LeaseDate::LOWEST),
        });
        for (session, mut write, arrived_at) in stored.writes {
            write.on_waited(self.now.monotonic.since(arrived_at));
            let SentCall { call, standing } = write;
            let adopted = stored.adopted.get(&call.service);
            if !matches!(standing, Standing::Confirmed { version, .. } if Some(&version) <= adopted)
            {
                self.apply(Write { session, call: &call, standing }, out);
            }
        }
    }

    /// Has the deadlines of the leases in these services replicated.
    pub(in crate::data) fn mark_dirty(&mut self, services: &[DataInfoId]) {
        for Found { key, claim } in self.leases_of(services) {
            self.topology.mark_dirty(&key.0, Some(&claim.register_id));
        }
    }

    /// Stops the timers in services that another node owns from here on.
    pub(in crate::data) fn give_up(&mut self, services: &[DataInfoId]) {
        self.leases_of(services).iter().for_each(|it| self.state.leases.stop_serving(&it.key));
    }
}
