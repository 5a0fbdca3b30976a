//! Carries out the calls of sessions.

use std::time::Duration;

use rollcall_cluster::exchange::{OwnerLimit, Removal, ToSession, Token};
use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseOutcome, LeaseResponse, LeaseTerms, SentCall, Standing,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeCore;
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::RefusalKind;

use super::table::{Lease, WrittenAt, key_of};
use super::writer::{Found, LeaseWriter};
use crate::data::retention::deregistration::Deregistration;
use crate::data::topology::Topology;
use crate::data::{Effect, memory};
use crate::leases::{UNAWAITED, claim_for, first_timeout, redescribed, retimed};
use crate::limits::{self, ClientTimes};

/// A call as the owner gets it.
#[derive(Clone, Copy)]
pub(super) struct Write<'a> {
    pub(super) session: NodeCore,
    pub(super) call: &'a LeaseCall,
    pub(super) standing: Standing,
}

impl Write<'_> {
    /// The time since the client's last request.
    fn age(self) -> Duration {
        match self.standing {
            Standing::Waiting { .. } => Duration::ZERO,
            Standing::Held { age, .. } | Standing::Confirmed { age, .. } => age,
        }
    }

    /// The time on a link is unknown, so in doubt a deregistration counts as later than a held registration.
    fn written_at(self, now: Instant) -> WrittenAt {
        let margin = limits::LEASE_LAG_MIN * u32::from(self.call.action == LeaseAction::End);
        match self.standing {
            Standing::Held { held_for, .. } => WrittenAt::before(now + margin, held_for),
            _ => WrittenAt::before(now, self.age()),
        }
    }

    fn is_held(self) -> bool {
        matches!(self.standing, Standing::Held { .. })
    }

    /// Whether it may replace a state with this date.
    pub(super) fn follows(self, date: LeaseDate) -> bool {
        match self.standing {
            Standing::Waiting { ticket } | Standing::Held { ticket, .. } => date <= ticket,
            Standing::Confirmed { date: own, .. } => date < own,
        }
    }

    pub(super) fn is_waiting(self) -> bool {
        matches!(self.standing, Standing::Waiting { .. })
    }
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Carries out a call, and responds.
    pub(in crate::data) fn on_call(
        &mut self,
        session: NodeCore,
        token: Token,
        sent: SentCall,
        out: &mut Vec<Effect>,
    ) {
        let write = Write { session, call: &sent.call, standing: sent.standing };
        let (outcome, service) = (self.apply(write, out), &write.call.service);
        if token == UNAWAITED && write.is_waiting() {
            return;
        }
        let reveals_nothing = matches!(outcome, LeaseOutcome::Renewed { .. });
        let version =
            self.state.datums.get(service).map_or(DatumVersion::UNKNOWN, |it| it.version());
        let (date, slot) = (self.latest_date(service), self.topology.slot_of(service));
        let held = (!write.is_waiting()).then_some(sent);
        let response = Box::new(LeaseResponse { outcome, date, version, held });
        let send = if reveals_nothing { T::send_at_once } else { T::send };
        send(self.topology, slot, session, ToSession::LeaseDone { token, response }, out);
    }

    pub(super) fn apply(&mut self, write: Write<'_>, out: &mut Vec<Effect>) -> LeaseOutcome {
        let (call, key) = (write.call, key_of(&write.call.service, &write.call.id));
        let found = self.find(&key, &call.id).or_else(|| self.find_former(call));
        let is_confirmed = matches!(write.standing, Standing::Confirmed { .. });
        let found = match found {
            Some(it) if call.action.is_heartbeat() && !is_confirmed => {
                return self.renew(write, it);
            }
            Some(it) if matches!(call.action, LeaseAction::Retime(_)) && it.key != key => {
                let caller = self.state.leases.caller_of(&it.key).unwrap_or(&call.caller).clone();
                let call = LeaseCall { caller, ..call.about(&it.claim) };
                return self.apply(Write { call: &call, ..write }, out);
            }
            found => found,
        };
        let now = self.now.monotonic;
        let known = found.as_ref().and_then(|it| self.state.leases.get(&it.key));
        let held_over = known.and_then(|it| it.held_over).filter(|_| write.is_held());
        let listed = found.as_ref().map(|it| self.written(it));
        let listed = listed.map(|(date, at)| (held_over.unwrap_or(date), at));
        let ended = found.as_ref().is_none_or(|it| it.key != key).then(|| self.tombstone_of(&key));
        let (date, written_at) = listed.max(ended).unwrap_or_default();
        let lease = found.as_ref().and_then(|found| self.state.leases.get_mut(&found.key));
        let is_overtaken = held_over.is_some() && Some(write.written_at(now)) < written_at;
        if !write.follows(date) || is_overtaken {
            // A held registration still shows that its client was alive.
            let is_registration = write.is_held() && call.action.terms().is_some();
            if let Some(lease) = lease.filter(|it| it.is_healthy && is_registration) {
                lease.extend_to(now + first_timeout(lease.timers, true) - write.age());
            }
            return LeaseOutcome::Stale(written_at.map_or(Duration::ZERO, |at| at.age(now)));
        }
        // A request may have reached this owner later than the node that has expired the lease.
        let silence = write.age().saturating_sub(limits::LEASE_LAG_MIN);
        let was_renewed = lease.is_some_and(|it| {
            it.renewed_at.is_some_and(|at| now < at + it.timers.removed_after.min(silence))
        });
        let next = match write.standing {
            Standing::Confirmed { date, .. } => date,
            _ => self.latest_date(&call.service).next(),
        };
        let derived = found.as_ref().and_then(|Found { claim, .. }| match &call.action {
            LeaseAction::Heartbeat(Some(described)) => redescribed(claim, described),
            LeaseAction::Retime(timers) if claim.register_id == call.id => retimed(claim, *timers),
            _ => None,
        });
        match (derived.as_ref().or(call.action.terms()), &call.action, found) {
            (Some(terms), _, found) => {
                self.put(write, terms, found, [date, next]).unwrap_or_else(|it| it)
            }
            (_, LeaseAction::End, found) => self.deregister(write, found, next, out),
            (_, LeaseAction::Expire, Some(found)) if !was_renewed => {
                self.end(&found, self.written(&found), Cause::HeartbeatTimeout);
                LeaseOutcome::Ended
            }
            _ => LeaseOutcome::Unknown,
        }
    }

    /// Writes a lease with a new date. Returns the outcome of a refusal as its error.
    pub(super) fn put(
        &mut self,
        write: Write<'_>,
        terms: &LeaseTerms,
        previous: Option<Found>,
        [replaced, date]: [LeaseDate; 2],
    ) -> Result<LeaseOutcome, LeaseOutcome> {
        let (call, service, age, now) = (write.call, &write.call.service, write.age(), self.now);
        if previous.is_none() && age >= terms.timers.removed_after {
            return Err(LeaseOutcome::Unknown);
        }
        let (key, before) = (key_of(service, &call.id), previous.as_ref().map(|it| &*it.claim));
        let sent_ms = now.wall_ms.saturating_sub(age.as_millis() as u64);
        let mut claim = claim_for(call, terms, before, date, sent_ms);
        let timeout = first_timeout(terms.timers, terms.is_healthy);
        // The renewals of a stored write may have gone to other nodes.
        let left = timeout.saturating_sub(age).max(timeout.min(ClientTimes::LEASE.grace));
        let written_at = write.written_at(now.monotonic);
        let mut lease = Lease {
            caller: Some(call.caller.clone()),
            deadline: now.monotonic + left,
            renewed_at: Some(now.monotonic - age),
            written_at,
            held_over: write.is_held().then_some(replaced),
            charged_bytes: Self::charge_for(service, &claim),
            ..Lease::new(now.monotonic, call.id.clone(), terms.timers, terms.is_healthy)
        };
        let admitted = self.admit(write, &mut lease, &claim, before);
        admitted.inspect_err(|_| self.state.release_if_unused(now.monotonic, service))?;
        if key.1.is_instance() {
            // A slow link can reverse two held writes, so the replaced one may be the client's latest.
            let was_held = self.state.leases.get(&key).is_some_and(|it| it.held_over.is_some());
            let next = before.filter(|_| was_held && write.is_held()).or(Some(&claim));
            lease.descriptions = self.take_descriptions(&key, previous.as_ref(), next);
            // A heartbeat describes what its client has last registered.
            lease.descriptions.earlier.retain(|_| !call.action.is_heartbeat());
            claim.registered = lease.descriptions.stored_in(claim.registered);
        }
        let has_same_timers =
            self.state.leases.get(&key).is_some_and(|it| it.timers == terms.timers);
        let outcome = match before {
            None => LeaseOutcome::Added,
            Some(it) if has_same_timers && it.looks_the_same_as(&claim) => LeaseOutcome::Unchanged,
            Some(_) => LeaseOutcome::Changed,
        };
        self.state.leases.serve(&key, lease);
        self.list(service, claim, Cause::Registered);
        match previous {
            Some(found) if found.key != key => {
                self.end(&found, (date, Some(written_at)), Cause::Replaced)
            }
            Some(it) if it.claim.register_id != call.id => self.unlist(&it, Cause::Replaced),
            _ => {}
        }
        self.record_date(self.topology.slot_start(service), date);
        self.state.stats.leases_republished += u64::from(call.action.is_heartbeat());
        Ok(outcome)
    }

    /// Checks a registration against the bans and the limits, and counts its client. A node has accepted a stored write before.
    fn admit(
        &mut self,
        write: Write<'_>,
        lease: &mut Lease,
        claim: &Publisher,
        previous: Option<&Publisher>,
    ) -> Result<(), LeaseOutcome> {
        let (service, bans) = (&write.call.service, &self.state.leases.bans);
        // A write can be held through any number of changes of the keys.
        let is_denied = write.is_held() && !bans.keys.may_publish(&write.call.caller, service);
        if is_denied || bans.cause((service, claim, lease.caller.as_ref())).is_some() {
            let reason = "the permissions of this client have just changed; retry";
            return Err(LeaseOutcome::refused(RefusalKind::Unavailable, reason));
        }
        if write.is_waiting() && previous.is_none_or(|it| !it.looks_the_same_as(claim)) {
            self.check_room(write, claim, previous).map_err(LeaseOutcome::NoRoom)?;
        }
        match self.state.leases.count_client(service, claim, lease) {
            Err(error) if write.is_waiting() && previous.is_none() => {
                Err(LeaseOutcome::refused(RefusalKind::Busy, &error.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn check_room(
        &mut self,
        write: Write<'_>,
        claim: &Publisher,
        previous: Option<&Publisher>,
    ) -> Result<(), OwnerLimit> {
        let (state, service) = (&mut *self.state, &write.call.service);
        // A lease that gets another id takes the room of its old claim.
        let old_id =
            previous.map(|it| it.register_id.clone()).filter(|it| *it != claim.register_id);
        let renamed = old_id.map(|register_id| Publisher { register_id, ..claim.clone() });
        let claim = renamed.as_ref().unwrap_or(claim);
        let freed = previous.map_or(0, |it| Self::charge_for(service, it));
        let growth = Self::charge_for(service, claim).saturating_sub(freed);
        if T::IS_CLUSTER {
            memory::check_room(state, self.topology, service, claim, write.session.node)?;
        } else if growth > 0 && state.leases.share.as_mut().is_some_and(|it| !it.has_room(growth)) {
            return Err(state.capacity.memory_bound());
        }
        state.datums.get_for_write(service, true).check_capacity(service, claim, &state.capacity)
    }

    /// Even an unknown lease gets a tombstone, because its registration may be under way.
    fn deregister(
        &mut self,
        write @ Write { session, call, standing }: Write<'_>,
        found: Option<Found>,
        date: LeaseDate,
        out: &mut Vec<Effect>,
    ) -> LeaseOutcome {
        let (now, service, key) = (self.now, &call.service, key_of(&call.service, &call.id));
        let written = (date, Some(write.written_at(now.monotonic)));
        if let Some(found) = &found {
            self.end(found, written, Cause::Deregistered);
        }
        if found.as_ref().is_none_or(|found| found.key != key) {
            self.topology.mark_dirty(service, None);
        }
        self.leave_tombstone(key, written, None);
        self.record_date(self.topology.slot_start(service), date);
        // It also ends the grace period of a gRPC connection that had the same instance, and the overrides.
        let id = found.as_ref().map_or(&call.id, |found| &found.claim.register_id);
        let (removal, shard) = (Removal::unclaimed(Holder::LEASE), &mut self.shard());
        match (standing, Deregistration::of(service, id, &removal, Cause::Deregistered)) {
            (Standing::Waiting { .. }, Some(it)) => it.end_older_claims(shard, now, session, out),
            // A connection may have registered the instance since.
            (Standing::Held { .. }, Some(it)) => it.report_if_gone(shard, session, out),
            _ => {}
        }
        found.map_or(LeaseOutcome::Unknown, |_| LeaseOutcome::Ended)
    }
}
