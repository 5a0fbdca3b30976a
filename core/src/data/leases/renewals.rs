//! Carries out heartbeats.

use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{LeaseAction, LeaseCall, LeaseCaller, LeaseOutcome, LeaseTerms};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::lifetime::HeartbeatDigest;
use rollcall_protocol::model::publisher::Publisher;

use super::descriptions::Descriptions;
use super::table::{Lease, TableKey};
use super::writer::{Found, LeaseWriter, Write, charge_for};
use crate::data::topology::Topology;
use crate::leases::{
    ClaimOrigin, adopt_credentials, claim_for, digest_of, first_timeout, redescribed, terms_of,
    with_health,
};
use crate::limits::ClientTimes;

impl<T: Topology> LeaseWriter<'_, T> {
    /// Restarts the timers of a lease, and repeats a registration that its heartbeat shows to be lost.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Now,
        write: Write<'_>,
        mut found: Found,
    ) -> LeaseOutcome {
        if found.claim.awaits_client() {
            self.adopt_restored(now, write.call, &mut found);
        }
        let Some(interval_ms) = self.renew(now, write.call, &mut found) else {
            return LeaseOutcome::Unknown;
        };
        if write.is_waiting()
            && found.key.1.matches(&write.call.id)
            && let LeaseAction::Heartbeat(Some(described)) = &write.call.action
            && let Some(terms) = self.find_lost(now, &found, described)
            && write.follows(self.date_of(&found))
        {
            let date = self.latest_date(write.service).next();
            let outcome = self.put(now, write, &terms, Some(found), date);
            return outcome.unwrap_or(LeaseOutcome::Renewed { interval_ms });
        }
        let is_light = write.call.action.terms().is_none();
        let lease = self.0.state.leases.get_mut(&found.key).filter(|_| write.is_waiting());
        if lease.is_some_and(|it| it.descriptions.asks_for_full(now.monotonic, is_light)) {
            LeaseOutcome::DescriptionDue { interval_ms }
        } else {
            LeaseOutcome::Renewed { interval_ms }
        }
    }

    /// Returns the interval of the lease's heartbeats.
    fn renew(&mut self, now: Now, call: &LeaseCall, found: &mut Found) -> Option<u32> {
        let (Found { key, claim }, leases) = (found, &mut self.0.state.leases);
        let lease = leases.get_mut(key)?;
        let was_unknown = lease.caller.is_none();
        let caller = lease.caller.get_or_insert_with(|| match key.1.matches(&call.id) {
            true => call.caller.clone(),
            false => LeaseCaller::default(),
        });
        let has_other_caller = adopt_credentials(caller, &call.caller) || was_unknown;
        let was_healthy = std::mem::replace(&mut lease.is_healthy, true);
        let (timeout, interval_ms) = (first_timeout(lease.timers, true), lease.timers.interval_ms);
        (lease.deadline, lease.is_extended) = (now.monotonic + timeout, false);
        lease.renewed_at = Some(now.monotonic);
        leases.schedule(key);
        if !was_healthy {
            *claim = self.list(now, &key.0, with_health(claim, true), Cause::HeartbeatResumed);
        } else if has_other_caller || timeout > ClientTimes::LEASE.grace {
            // A successor that lacks this heartbeat would wait only for the grace period.
            self.0.topology.mark_dirty(&key.0, Some(&claim.register_id));
        }
        Some(interval_ms)
    }

    /// A held registration that is stale still shows that its client was alive.
    pub(super) fn note_alive(&mut self, now: Now, write: Write<'_>, key: &TableKey) {
        if write.held_at(now).is_some()
            && let Some(lease) = self.0.state.leases.get_mut(key).filter(|it| it.is_healthy)
        {
            let left = first_timeout(lease.timers, true).saturating_sub(write.age());
            lease.extend_to(now.monotonic + left);
        }
    }

    /// Returns the terms of the lost registration that a full heartbeat describes.
    fn find_lost(&mut self, now: Now, found: &Found, terms: &LeaseTerms) -> Option<LeaseTerms> {
        let Found { key, claim } = found;
        let descriptions = &mut self.0.state.leases.get_mut(key)?.descriptions;
        let described = (terms.boxes != claim.boxes).then(|| digest_of(&terms.boxes)).flatten();
        let Some(described) = described.filter(|&it| Some(it) != digest_of(&claim.boxes)) else {
            descriptions.on_matching();
            return None;
        };
        if descriptions.on_differing(described) {
            return redescribed(claim, terms).filter(|terms| terms.boxes != claim.boxes);
        }
        let mut stored = Publisher::clone(claim);
        descriptions.store(&mut stored);
        if stored.registered != claim.registered {
            self.list(now, &key.0, stored, Cause::Resync);
        }
        None
    }

    /// Takes the descriptions of a lease that a call is about to write.
    pub(super) fn take_descriptions(
        &mut self,
        key: &TableKey,
        found: Option<&Found>,
        call: &LeaseCall,
    ) -> Descriptions {
        let Some(found) = found else {
            // A script may have replaced the lease of a running SDK.
            let is_unknown =
                !call.action.is_heartbeat() && self.0.state.leases.dates.has_tombstone(key);
            return Descriptions::after(Vec::from_iter(
                is_unknown.then_some(HeartbeatDigest::UNKNOWN),
            ));
        };
        let mut descriptions = match self.0.state.leases.get_mut(&found.key) {
            Some(lease) => std::mem::take(&mut lease.descriptions),
            None => Descriptions::of(found.claim.registered.lifetime()),
        };
        match &call.action {
            LeaseAction::Put(terms) if terms.boxes == found.claim.boxes => {}
            LeaseAction::Put(_) => {
                digest_of(&found.claim.boxes)
                    .into_iter()
                    .for_each(|it| descriptions.on_replaced(it));
            }
            _ => descriptions.on_matching(),
        }
        descriptions
    }

    /// Makes a restored claim a lease again. A client that had to register would undo what a script has changed.
    fn adopt_restored(&mut self, now: Now, call: &LeaseCall, found: &mut Found) {
        let (terms, restored) = (terms_of(&found.claim), &*found.claim);
        let descriptions = Descriptions::of(restored.registered.lifetime());
        let origin = ClaimOrigin {
            date: self.date_of(found),
            sent_ms: restored.precedence.timestamp.cast_unsigned(),
            previous: Some(restored),
        };
        let call = LeaseCall { id: restored.register_id.clone(), ..call.clone() };
        let mut claim = claim_for(&call, &terms, origin);
        descriptions.store(&mut claim);
        let mut lease = Lease::new(now.monotonic, call.id, terms.timers, terms.is_healthy);
        lease.client = self.count_client(&found.key, &claim, None).unwrap_or_default();
        (lease.charged_bytes, lease.descriptions) =
            (charge_for::<T>(&found.key.0, &claim), descriptions);
        self.0.state.leases.insert(found.key.clone(), lease);
        found.claim = self.list(now, &found.key.0, claim, Cause::Registered);
    }
}
