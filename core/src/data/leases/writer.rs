//! Carries out the calls of sessions, and ends the leases that are silent or have lost their permission.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{OwnerLimit, Removal, ToSession, Token};
use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseCaller, LeaseDate, LeaseOutcome, LeaseResponse, LeaseTerms,
    Standing,
};
use rollcall_cluster::slots::Epoch;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::memory::SERVICE_BYTES;
use rollcall_protocol::model::names::{DataInfoId, NodeCore, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::placeholder;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::bans::Bans;
use super::table::{Lease, TableKey, key_of};
use crate::access::KeyChange;
use crate::access::cut_offs::LeaseClientId;
use crate::data::retention::deregistration::Deregistration;
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter, memory};
use crate::leases::{
    ClaimOrigin, claim_for, find_claim, first_timeout, has_login_of, is_importer, redescribed,
    with_health,
};
use crate::limits::{self, ClientTimes};

/// Says why a lease must end, from its service, its claim and its caller.
type LeaseFilter<'a> =
    dyn Fn(&Bans, &DataInfoId, &Publisher, Option<&LeaseCaller>) -> Option<Cause> + 'a;

/// A call as the owner gets it.
#[derive(Clone, Copy)]
pub(in crate::data) struct Write<'a> {
    pub(in crate::data) session: NodeCore,
    pub(in crate::data) service: &'a DataInfoId,
    pub(in crate::data) call: &'a LeaseCall,
    pub(in crate::data) standing: Standing,
}

impl Write<'_> {
    /// The time since the client's last request.
    pub(super) fn age(self) -> Duration {
        match self.standing {
            Standing::Waiting { .. } => Duration::ZERO,
            Standing::Held { age_ms, .. } | Standing::Confirmed { age_ms, .. } => {
                Duration::from_millis(age_ms.into())
            }
        }
    }

    /// When an isolated node has answered this registration. That orders those which keep the same date.
    pub(super) fn held_at(self, now: Now) -> Option<Instant> {
        match self.standing {
            Standing::Held { held_for_ms, .. } if self.call.action.terms().is_some() => {
                Some(now.monotonic - Duration::from_millis(held_for_ms.into()))
            }
            _ => None,
        }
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

/// The lease that a call names.
pub(super) struct Found {
    pub(super) key: TableKey,
    /// It awaits its client if it was restored from a journal. The table then has no lease for it.
    pub(super) claim: Arc<Publisher>,
}

/// Changes the leases of the slots that this shard serves.
pub(in crate::data) struct LeaseWriter<'a, T>(pub(in crate::data) ShardWriter<'a, T>);

impl<T: Topology> LeaseWriter<'_, T> {
    /// Carries out a call, and responds.
    pub(in crate::data) fn on_call(
        &mut self,
        now: Now,
        token: Token,
        write: Write<'_>,
        out: &mut Vec<Effect>,
    ) {
        let (outcome, service) = (self.apply(now, write, out), write.service);
        let reveals_nothing = outcome.is_renewal();
        let version = self.0.state.datums.get(service).map(|datum| datum.version());
        let response = Box::new(LeaseResponse {
            outcome,
            date: self.latest_date(service),
            version: version.unwrap_or(DatumVersion::UNKNOWN),
        });
        let (slot, done) =
            (self.0.topology.slot_of(service), ToSession::LeaseDone { token, response });
        if reveals_nothing {
            self.0.topology.send_at_once(slot, write.session, done, out);
        } else {
            self.0.topology.send(slot, write.session, done, out);
        }
    }

    pub(super) fn apply(
        &mut self,
        now: Now,
        write: Write<'_>,
        out: &mut Vec<Effect>,
    ) -> LeaseOutcome {
        let Write { service, call, .. } = write;
        let key = key_of(service, &call.id);
        let own = self.find(&key, &call.id);
        let is_own = own.is_some();
        let found = own.or_else(|| self.find_former(service, call));
        let is_new_heartbeat =
            call.action.is_heartbeat() && !matches!(write.standing, Standing::Confirmed { .. });
        if is_new_heartbeat && let Some(found) = found {
            return self.on_heartbeat(now, write, found);
        }
        let mut date = found.as_ref().map_or(LeaseDate::LOWEST, |found| self.date_of(found));
        if !is_own {
            date = date.max(self.date_of_unknown(&key));
        }
        let lease = found.as_ref().and_then(|found| self.0.state.leases.get(&found.key));
        let held_at = write.held_at(now).zip(lease.and_then(|lease| lease.held_at));
        if !write.follows(date) || held_at.is_some_and(|(own, other)| own < other) {
            self.note_alive(now, write, &key);
            return LeaseOutcome::Stale;
        }
        let next = match (write.standing, &call.action) {
            (Standing::Confirmed { date, .. }, _) => date,
            (Standing::Waiting { .. }, _) | (Standing::Held { .. }, LeaseAction::End) => {
                self.latest_date(service).next()
            }
            (Standing::Held { .. }, _) => date,
        };
        match (&call.action, found) {
            (LeaseAction::Heartbeat(Some(described)), Some(found)) => {
                let terms = redescribed(&found.claim, described);
                let terms = terms.as_ref().unwrap_or(described);
                self.put(now, write, terms, Some(found), next).unwrap_or_else(|refusal| refusal)
            }
            (LeaseAction::Put(terms) | LeaseAction::Heartbeat(Some(terms)), found) => {
                self.put(now, write, terms, found, next).unwrap_or_else(|refusal| refusal)
            }
            (LeaseAction::End, found) => self.deregister(now, write, found, next, out),
            (LeaseAction::Expire, Some(found)) if !self.was_renewed(now, write, &found) => {
                self.end(now, &found, date, Cause::HeartbeatTimeout);
                LeaseOutcome::Ended
            }
            (LeaseAction::Expire | LeaseAction::Heartbeat(None), _) => LeaseOutcome::Unknown,
        }
    }

    fn find(&self, key: &TableKey, id: &RegisterId) -> Option<Found> {
        let state = &*self.0.state;
        let datum = state.datums.get(&key.0)?;
        let claim = match state.leases.get(key) {
            Some(lease) => datum.lease_claim(&lease.id)?,
            None if datum.awaited_count > 0 => find_claim(datum.publishers(), id)?,
            None => return None,
        };
        Some(Found { key: key.clone(), claim: Arc::clone(claim) })
    }

    /// The lease that a caller has registered before it had its key. A registration replaces it only if it has the caller's login.
    fn find_former(&self, service: &DataInfoId, call: &LeaseCall) -> Option<Found> {
        let (leases, keyless) = (&self.0.state.leases, call.unscoped_id.as_ref()?.scoped_to(None));
        let key = leases.find_by_login(service, call).unwrap_or_else(|| key_of(service, &keyless));
        let caller = leases.get(&key).and_then(|lease| lease.caller.as_ref());
        let is_of_caller = caller.is_some_and(|caller| has_login_of(caller, call));
        self.find(&key, &keyless)
            .filter(|_| is_of_caller || !matches!(call.action, LeaseAction::Put(_)))
    }

    pub(super) fn date_of(&self, found: &Found) -> LeaseDate {
        LeaseDate::of(&found.claim).unwrap_or_else(|| self.date_of_unknown(&found.key))
    }

    fn date_of_unknown(&self, key: &TableKey) -> LeaseDate {
        self.0.state.leases.dates.of_unknown(self.0.topology.slot_start(&key.0), key)
    }

    pub(super) fn latest_date(&self, service: &DataInfoId) -> LeaseDate {
        let topology = &*self.0.topology;
        let start = LeaseDate::start_of(Epoch(topology.epoch_of(service).unwrap_or(0)));
        start.max(self.0.state.leases.dates.known(topology.slot_start(service)).date())
    }

    /// Whether this owner has received a request within the lease's time, and later than the node that has expired it.
    fn was_renewed(&self, now: Now, expiry: Write<'_>, found: &Found) -> bool {
        let silence = expiry.age().saturating_sub(limits::LEASE_LAG_MIN);
        self.0.state.leases.get(&found.key).is_some_and(|lease| {
            let time = lease.timers.removed_after.min(silence);
            lease.renewed_at.is_some_and(|at| now.monotonic < at + time)
        })
    }

    /// Returns the outcome of a refusal as its error.
    pub(super) fn put(
        &mut self,
        now: Now,
        write: Write<'_>,
        terms: &LeaseTerms,
        previous: Option<Found>,
        date: LeaseDate,
    ) -> Result<LeaseOutcome, LeaseOutcome> {
        let (Write { service, call, .. }, age) = (write, write.age());
        if previous.is_none() && age >= terms.timers.removed_after {
            return Err(LeaseOutcome::Unknown);
        }
        let origin = ClaimOrigin {
            date,
            sent_ms: now.wall_ms.saturating_sub(age.as_millis() as u64),
            previous: previous.as_ref().map(|found| &*found.claim),
        };
        let (key, mut claim) = (key_of(service, &call.id), claim_for(call, terms, origin));
        let mut lease = Lease::new(now.monotonic, call.id.clone(), terms.timers, terms.is_healthy);
        lease.charged_bytes = charge_for::<T>(service, &claim);
        lease.client = self.admit(now, write, &key, &claim, previous.as_ref())?;
        let timeout = first_timeout(terms.timers, terms.is_healthy);
        // The renewals of a stored write may have gone to other nodes.
        let left = timeout.saturating_sub(age).max(timeout.min(ClientTimes::LEASE.grace));
        (lease.deadline, lease.renewed_at) = (now.monotonic + left, Some(now.monotonic - age));
        (lease.caller, lease.held_at) = (Some(call.caller.clone()), write.held_at(now));
        if key.1.is_instance() {
            lease.descriptions = self.take_descriptions(&key, previous.as_ref(), call);
            lease.descriptions.store(&mut claim);
        }
        let leases = &mut self.0.state.leases;
        let outcome = match (&previous, leases.get(&key)) {
            (None, _) => LeaseOutcome::Added,
            (Some(found), Some(known))
                if known.timers == terms.timers && found.claim.looks_the_same_as(&claim) =>
            {
                LeaseOutcome::Unchanged
            }
            (Some(_), _) => LeaseOutcome::Changed,
        };
        leases.insert(key.clone(), lease);
        leases.schedule(&key);
        self.list(now, service, claim, Cause::Registered);
        match previous {
            Some(found) if found.key != key => self.end(now, &found, date, Cause::Replaced),
            Some(found) if found.claim.register_id != call.id => {
                self.unlist(now, service, &found.claim, Cause::Replaced);
            }
            _ => {}
        }
        self.record_date(now, service, date);
        self.0.state.stats.leases_republished += u64::from(call.action.is_heartbeat());
        Ok(outcome)
    }

    /// Checks a registration against the keys and the limits, and counts its client. A node has accepted a stored write before.
    fn admit(
        &mut self,
        now: Now,
        write: Write<'_>,
        key: &TableKey,
        claim: &Publisher,
        previous: Option<&Found>,
    ) -> Result<Option<LeaseClientId>, LeaseOutcome> {
        let Write { service, call, .. } = write;
        let refused = |kind, reason| LeaseOutcome::Refused(Box::new(Refusal::new(kind, reason)));
        if self.0.state.leases.bans.cause(service, claim, Some(&call.caller)).is_some() {
            let reason = "the permissions of this client have just changed; retry".to_owned();
            return Err(refused(RefusalKind::Unavailable, reason));
        }
        let is_renewal = previous.is_some_and(|found| found.claim.looks_the_same_as(claim));
        let has_room = match write.is_waiting() && !is_renewal {
            true => self.check_room(write, claim, previous).map_err(LeaseOutcome::NoRoom),
            false => Ok(()),
        };
        let client =
            has_room.and_then(|()| match self.count_client(key, claim, Some(&call.caller)) {
                Err(reason) if write.is_waiting() && previous.is_none() => {
                    Err(refused(RefusalKind::Busy, reason))
                }
                counted => Ok(counted.unwrap_or_default()),
            });
        client.inspect_err(|_| self.0.state.release_if_unused(now.monotonic, service))
    }

    fn check_room(
        &mut self,
        write: Write<'_>,
        claim: &Publisher,
        previous: Option<&Found>,
    ) -> Result<(), OwnerLimit> {
        let (ShardWriter { state, topology }, service) = (&mut self.0, write.service);
        // A lease that gets another id takes the room of its old claim.
        let renamed =
            previous.filter(|found| found.claim.register_id != claim.register_id).map(|found| {
                Publisher { register_id: found.claim.register_id.clone(), ..claim.clone() }
            });
        let claim = renamed.as_ref().unwrap_or(claim);
        if T::IS_CLUSTER {
            memory::check_room(state, &mut **topology, service, claim, write.session.node)?;
        } else if let Some(share) = &mut state.leases.share {
            let freed = previous.map_or(0, |found| charge_for::<T>(service, &found.claim));
            let growth = charge_for::<T>(service, claim).saturating_sub(freed);
            if growth > 0 && !share.has_room(growth) {
                return Err(state.capacity.memory_bound());
            }
        }
        state.datums.get_for_write(service, true).check_capacity(service, claim, &state.capacity)
    }

    /// Returns the client that a lease counts as, or why its address has no room for it.
    pub(super) fn count_client(
        &mut self,
        (service, key): &TableKey,
        claim: &Publisher,
        caller: Option<&LeaseCaller>,
    ) -> Result<Option<LeaseClientId>, String> {
        if placeholder::name_in(key.id()).is_some() && caller.is_none_or(is_importer) {
            return Ok(None);
        }
        let (client, ip) =
            (LeaseClientId::of(service, claim), SocketAddr::from(claim.address).ip());
        self.0.state.leases.clients.add(client, ip).map_err(|error| error.to_string())?;
        Ok(Some(client))
    }

    /// Even an unknown lease gets a tombstone, because its registration may be under way.
    fn deregister(
        &mut self,
        now: Now,
        write: Write<'_>,
        found: Option<Found>,
        date: LeaseDate,
        out: &mut Vec<Effect>,
    ) -> LeaseOutcome {
        let Write { service, call, .. } = write;
        let key = key_of(service, &call.id);
        if let Some(found) = &found {
            self.end(now, found, date, Cause::Deregistered);
        }
        if found.as_ref().is_none_or(|found| found.key != key) {
            let slot_start = self.0.topology.slot_start(service);
            self.0.state.leases.dates.on_ended(now.monotonic, slot_start, key, date);
            self.0.topology.mark_dirty(service, None);
        }
        self.record_date(now, service, date);
        // It also ends the grace period of a gRPC connection that had the same instance, and the overrides.
        let id = found.as_ref().map_or(&call.id, |found| &found.claim.register_id);
        let removal = removal_of(Holder::LEASE);
        match (write.standing, Deregistration::of(service, id, &removal, Cause::Deregistered)) {
            (Standing::Waiting { .. }, Some(ended)) => {
                ended.end_older_claims(&mut self.0, now, write.session, out);
            }
            // A connection may have registered the instance since.
            (Standing::Held { .. }, Some(ended)) => {
                ended.report_if_gone(&mut self.0, write.session, out);
            }
            _ => {}
        }
        if found.is_some() { LeaseOutcome::Ended } else { LeaseOutcome::Unknown }
    }

    fn record_date(&mut self, now: Now, service: &DataInfoId, date: LeaseDate) {
        let (state, slot_start) = (&mut *self.0.state, self.0.topology.slot_start(service));
        state.leases.dates.on_written(now.wall_ms, slot_start, date);
        // No request outlasts the restart of a single node.
        if T::IS_CLUSTER {
            state.journal.raise_lease_date(slot_start, date);
            state.leases.dates.announce(slot_start);
        }
    }

    fn end(&mut self, now: Now, found: &Found, date: LeaseDate, cause: Cause) {
        let (leases, service) = (&mut self.0.state.leases, &found.key.0);
        let slot_start = self.0.topology.slot_start(service);
        leases.remove(&found.key);
        leases.dates.on_ended(now.monotonic, slot_start, found.key.clone(), date);
        self.unlist(now, service, &found.claim, cause);
    }

    pub(super) fn list(
        &mut self,
        now: Now,
        service: &DataInfoId,
        claim: Publisher,
        cause: Cause,
    ) -> Arc<Publisher> {
        let (state, claim) = (&mut *self.0.state, Arc::new(claim));
        let (datum, id) = (state.datums.get_for_write(service, true), &claim.register_id);
        let (change, _) =
            state.sums.track(service, datum, id, |datum| datum.put(Arc::clone(&claim), None));
        self.0.topology.mark_dirty(service, Some(id));
        self.0.commit(now, service, change, cause);
        claim
    }

    pub(super) fn unlist(
        &mut self,
        now: Now,
        service: &DataInfoId,
        claim: &Publisher,
        cause: Cause,
    ) {
        let (state, id) = (&mut *self.0.state, &claim.register_id);
        let Some(datum) = state.datums.get_mut(service) else {
            return;
        };
        let removal = removal_of(claim.holder);
        let (change, _) = state.sums.track(service, datum, id, |datum| {
            datum.remove(id, &removal, removal.precedence, false)
        });
        self.0.topology.mark_dirty(service, Some(id));
        self.0.commit(now, service, change, cause);
    }

    /// Marks and removes the leases that are due, in batches.
    pub(in crate::data) fn on_timeout(&mut self, now: Now) {
        for _ in 0..limits::LEASES_DUE_PER_TURN {
            let Some(key) = self.0.state.leases.pop_due(now.monotonic) else {
                break;
            };
            self.on_due(now, &key);
            self.0.state.leases.schedule(&key);
        }
        self.0.state.leases.dates.expire(now.monotonic);
    }

    fn on_due(&mut self, now: Now, key: &TableKey) -> Option<()> {
        let Some(found) = self.find(key, key.1.id()) else {
            self.0.state.leases.remove(key);
            return None;
        };
        let leases = &mut self.0.state.leases;
        let is_blocked = leases.conditions.is_cut_off
            || self.0.topology.is_blocked(&key.0, &leases.conditions.unreachable);
        let (lease, left) = leases.confirm_due(now.monotonic, key, is_blocked)?;
        if left.is_zero() {
            self.end(now, &found, self.date_of(&found), Cause::HeartbeatTimeout);
        } else {
            (lease.deadline, lease.is_healthy) = (lease.deadline + left, false);
            self.list(now, &key.0, with_health(&found.claim, false), Cause::HeartbeatTimeout);
        }
        Some(())
    }

    /// Ends the leases of clients that an operator has dropped.
    pub(in crate::data) fn expel(&mut self, now: Now, clients: &ClientSelector) {
        self.end_all(now, &|_, _, claim, _| {
            clients.matches(claim.address.into(), &claim.app).then_some(Cause::Operator)
        });
    }

    /// Takes the clients that may not register.
    pub(in crate::data) fn block(&mut self, clients: ClientSelector) {
        self.0.state.leases.bans.clients = clients;
    }

    /// Ends the leases that a change of the keys does not allow.
    pub(in crate::data) fn revoke(&mut self, now: Now, change: &KeyChange) {
        self.0.state.leases.bans.keys = Some(change.clone());
        self.end_banned(now);
    }

    pub(super) fn end_banned(&mut self, now: Now) {
        self.end_all(now, &Bans::cause);
    }

    fn end_all(&mut self, now: Now, cause_of: &LeaseFilter<'_>) {
        if self.0.state.leases.is_empty() {
            return;
        }
        let services = self.0.state.datums.iter().map(|(service, _)| service);
        let served = services.filter(|service| self.0.topology.may_remove(service));
        for service in Vec::from_iter(served.cloned()) {
            self.end_in(now, &service, cause_of);
        }
    }

    pub(super) fn end_in(&mut self, now: Now, service: &DataInfoId, cause_of: &LeaseFilter<'_>) {
        for claim in self.claims_of(service) {
            let found = Found { key: key_of(service, &claim.register_id), claim };
            let leases = &self.0.state.leases;
            let caller = leases.get(&found.key).and_then(|it| it.caller.as_ref());
            if let Some(cause) = cause_of(&leases.bans, service, &found.claim, caller) {
                self.end(now, &found, self.date_of(&found), cause);
            }
        }
    }

    pub(super) fn claims_of(&self, service: &DataInfoId) -> Vec<Arc<Publisher>> {
        let datum = self.0.state.datums.get(service);
        datum.into_iter().flat_map(|datum| datum.lease_claims().cloned()).collect()
    }
}

/// What a single node charges for a lease. Each may be the only one of its service.
pub(super) fn charge_for<T: Topology>(service: &DataInfoId, claim: &Publisher) -> usize {
    if T::IS_CLUSTER {
        0
    } else {
        claim.weight() + limits::LEASE_BYTES + SERVICE_BYTES + service.len()
    }
}

/// A removal that affects no other claim.
fn removal_of(holder: Holder) -> Removal {
    Removal { holder, precedence: Precedence::UNCLAIMED, may_return: false, successor: None }
}
