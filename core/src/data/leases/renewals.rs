//! Carries out heartbeats.

use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{LeaseCall, LeaseOutcome};
use rollcall_protocol::model::publisher::Publisher;

use super::calls::Write;
use super::descriptions::Descriptions;
use super::table::{Lease, TableKey, key_of};
use super::writer::{Found, LeaseWriter};
use crate::access::Caller;
use crate::data::Data;
use crate::data::topology::Topology;
use crate::leases::{
    adopt_credentials, claim_for, digest_of, first_timeout, redescribed, terms_of, with_health,
};
use crate::limits::{self, ClientTimes};

impl Lease {
    /// The response to a heartbeat. Around the end of each period of the lease's life, it asks for a full one. An SDK has one switch
    /// for all its instances, so another one may send that. The requests therefore go on, whatever has arrived.
    fn renewed(&self, now_ms: u64, claim: &Publisher) -> LeaseOutcome {
        let (period_ms, window_ms) = limits::LEASE_DESCRIPTION_PERIOD_AND_WINDOW_MS;
        let interval_ms = self.timers.interval_ms;
        let age_ms = now_ms.abs_diff(claim.registered.wall_ms()) + window_ms / 2;
        let wants_full =
            age_ms >= period_ms && age_ms % period_ms < window_ms.max(interval_ms.into());
        LeaseOutcome::Renewed { interval_ms, wants_full }
    }
}

impl Data {
    /// The response to a heartbeat that only restarts timers, by this shard's copy. The lease must outlast the loss of one.
    pub(crate) fn predict_renewal(&self, now_ms: u64, call: &LeaseCall) -> Option<LeaseOutcome> {
        let lease = self.state.leases.get(&key_of(&call.service, &call.id))?;
        let claim = self.owners_datum(&call.service)?.lease_claim(&lease.id)?;
        let is_plain = lease.is_healthy
            && call.action.terms().is_none_or(|it| it.boxes == claim.boxes)
            && first_timeout(lease.timers, true).as_millis() / 3 >= lease.timers.interval_ms.into();
        is_plain.then(|| lease.renewed(now_ms, claim))
    }
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Restarts the timers of a lease, and repeats a registration that its heartbeat shows to be lost.
    pub(super) fn renew(&mut self, write: Write<'_>, mut found: Found) -> LeaseOutcome {
        let (now, call, is_own) =
            (self.now.monotonic, write.call, found.key.1.matches(&write.call.id));
        if found.claim.awaits_client() {
            found.claim = self.adopt_restored(call, &found);
        }
        let (Found { key, claim }, leases) = (&mut found, &mut self.state.leases);
        let Some(lease) = leases.get_mut(key) else {
            return LeaseOutcome::Unknown;
        };
        let was_unknown = lease.caller.is_none();
        let caller = lease.caller.get_or_insert_with(|| match is_own {
            true => call.caller.clone(),
            false => Caller::anonymous(call.caller.peer, call.caller.protocol),
        });
        let has_other_caller = adopt_credentials(caller, &call.caller) || was_unknown;
        let was_healthy = std::mem::replace(&mut lease.is_healthy, true);
        let timeout = first_timeout(lease.timers, true);
        (lease.deadline, lease.renewed_at, lease.is_extended) = (now + timeout, Some(now), false);
        let described = call.action.terms();
        let is_lost = write.is_waiting()
            && is_own
            && described.is_some_and(|it| lease.descriptions.shows_loss(claim, it));
        lease.descriptions.is_from_sdk |= write.is_waiting() && described.is_none();
        let renewed = lease.renewed(self.now.wall_ms, claim);
        let registered = lease.descriptions.stored_in(claim.registered);
        leases.schedule(key);
        if !was_healthy || registered != claim.registered {
            let healthy = if was_healthy { (**claim).clone() } else { with_health(claim, true) };
            let cause = if was_healthy { Cause::Resync } else { Cause::HeartbeatResumed };
            *claim = self.list(&key.0, Publisher { registered, ..healthy }, cause);
        } else if has_other_caller || timeout > ClientTimes::LEASE.grace {
            // A successor that lacks this heartbeat would wait only for the grace period.
            self.topology.mark_dirty(&key.0, Some(&claim.register_id));
        }
        let lost = described.filter(|_| is_lost).and_then(|it| redescribed(claim, it));
        let Some(terms) = lost.filter(|it| it.boxes != found.claim.boxes) else {
            return renewed;
        };
        let dates = [self.written(&found).0, self.latest_date(&call.service).next()];
        let written = write.follows(dates[0]).then(|| self.put(write, &terms, Some(found), dates));
        written.and_then(Result::ok).unwrap_or(renewed)
    }

    /// Takes the descriptions of a lease that is about to get the `next` claim, or to end.
    pub(super) fn take_descriptions(
        &mut self,
        key: &TableKey,
        found: Option<&Found>,
        next: Option<&Publisher>,
    ) -> Descriptions {
        let Some(Found { key, claim }) = found else {
            // A script may have replaced the lease of a running SDK.
            let ended = self.state.leases.dates.ended(key);
            return Descriptions::after(ended.map(|it| it.1.clone()).unwrap_or_default());
        };
        let known = self.state.leases.get_mut(key).map(|it| std::mem::take(&mut it.descriptions));
        let mut descriptions = known.unwrap_or_else(|| Descriptions::of(claim));
        let is_replaced = key.1.is_instance() && next.is_none_or(|it| it.boxes != claim.boxes);
        if let Some(digest) = is_replaced.then(|| digest_of(&claim.boxes)).flatten() {
            descriptions.on_replaced(digest);
        }
        descriptions
    }

    /// Makes a restored claim a lease again. A client that had to register would undo what a script has changed.
    fn adopt_restored(&mut self, call: &LeaseCall, found: &Found) -> Arc<Publisher> {
        let (service, restored) = (&found.key.0, &*found.claim);
        let ((date, at), sent_ms) =
            (self.written(found), restored.precedence.timestamp.cast_unsigned());
        let (call, terms) = (call.about(restored), terms_of(restored));
        let mut claim = claim_for(&call, &terms, Some(restored), date, sent_ms);
        let mut lease = Lease::of_claim(self.now.monotonic, restored);
        lease.written_at = at.unwrap_or(lease.written_at);
        claim.registered = lease.descriptions.stored_in(claim.registered);
        lease.charged_bytes = Self::charge_for(service, &claim);
        self.state.leases.inherit(&found.key, &claim, lease);
        self.list(service, claim, Cause::Registered)
    }
}
