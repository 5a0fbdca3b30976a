//! The leases of a degraded list whose clients have sent requests to this node.
//!
//! The node cannot know whether another one gets a client's renewals. It therefore times these leases only while it is the only
//! session node that runs, and never times the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::exchange::Token;
use rollcall_cluster::lease::{LeaseAction, LeaseCall, LeaseDate, LeaseOutcome, LeaseTimers};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use crate::leases::{
    ClaimOrigin, LeaseKey, claim_for, find_claim, first_timeout, terms_of, with_health,
};
use crate::session::service_side::lease_outbox::LeaseOutbox;

/// A call that an isolated node serves.
#[derive(Clone, Copy)]
pub(in crate::session) struct LocalCall<'a> {
    pub(in crate::session) token: Token,
    pub(in crate::session) call: &'a Arc<LeaseCall>,
    pub(in crate::session) ticket: LeaseDate,
}

/// What an isolated node knows of a list.
#[derive(Clone, Copy)]
pub(in crate::session) struct LastKnown<'a> {
    pub(in crate::session) list: Option<&'a Publishers>,
    /// It had all publishers when the node became isolated.
    pub(in crate::session) is_whole: bool,
    /// Clients may have registered behind a partition since.
    pub(in crate::session) is_cut_off: bool,
}

#[derive(Debug)]
struct LocalLease {
    /// The latest write, or else the first heartbeat.
    call: Arc<LeaseCall>,
    ticket: LeaseDate,
    /// `None` once it has ended.
    claim: Option<Arc<Publisher>>,
    change: Change,
    /// The held write, or an earlier one with the same value, has replaced another value.
    has_replaced: bool,
    timer: Option<Timer>,
}

/// How a lease differs from the owner's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    /// Only in its health, which the owner finds out by itself.
    Health,
    Held,
    /// By a write that the owner's list has from this version on.
    AppliedIn(DatumVersion),
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    timers: LeaseTimers,
    is_healthy: bool,
    renewed_at: Instant,
}

/// The local leases of one service. They are bounded by the held writes, the outbox and the last known list.
#[derive(Debug, Default)]
pub(super) struct LocalLeases {
    leases: BTreeMap<LeaseKey, LocalLease>,
    /// The writes whose clients are answered after the next rebuild, each with what it has replaced.
    waiting: Vec<(Token, LeaseKey, Option<LocalLease>)>,
}

impl Timer {
    /// No timer counts from before this node was alone.
    fn is_due(self, now: Instant, alone_since: Instant) -> bool {
        self.renewed_at.max(alone_since) + first_timeout(self.timers, self.is_healthy) <= now
    }
}

impl LocalLeases {
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The key and the claim of the lease that a call names, as subscribers see it here.
    fn find(&self, call: &LeaseCall, list: Option<&Publishers>) -> Option<Arc<Publisher>> {
        let find = |id: &RegisterId| match self.leases.get(&LeaseKey::of(id)) {
            Some(lease) if lease.change != Change::None => lease.claim.clone(),
            _ => find_claim(list?, id).cloned(),
        };
        let keyless =
            call.unscoped_id.as_ref().filter(|_| !matches!(call.action, LeaseAction::Put(_)));
        find(&call.id).or_else(|| find(&keyless?.scoped_to(None)))
    }

    /// Returns the outcome of a call, and whether it is a write that is held.
    pub(super) fn on_call(
        &mut self,
        now: Now,
        service: &DataInfoId,
        local: LocalCall<'_>,
        last_known: LastKnown<'_>,
        outbox: &mut LeaseOutbox,
    ) -> (LeaseOutcome, bool) {
        let LocalCall { token, call, ticket } = local;
        let found = self.find(call, last_known.list);
        let key = LeaseKey::of(found.as_ref().map_or(&call.id, |claim| &claim.register_id));
        let is_retry =
            self.leases.get(&key).is_some_and(|it| it.change == Change::Held && it.has_replaced);
        let is_absent = last_known.is_whole && !last_known.is_cut_off;
        let outcome = match (&call.action, &found) {
            (LeaseAction::Heartbeat(_), Some(claim)) => {
                outbox.on_heartbeat(now.monotonic, service, call);
                let interval_ms = self.renew(now.monotonic, local, claim);
                return (LeaseOutcome::Renewed { interval_ms }, false);
            }
            (LeaseAction::Heartbeat(None), None) if is_absent => {
                return (LeaseOutcome::Unknown, false);
            }
            (LeaseAction::Heartbeat(None), None) => return (LeaseOutcome::Stale, false),
            (LeaseAction::Put(terms), Some(claim)) if claim.boxes == terms.boxes && !is_retry => {
                LeaseOutcome::Unchanged
            }
            (LeaseAction::Put(_), Some(_)) => LeaseOutcome::Changed,
            (LeaseAction::Put(_) | LeaseAction::Heartbeat(Some(_)), None) => LeaseOutcome::Added,
            (LeaseAction::End | LeaseAction::Expire, None) if is_absent => LeaseOutcome::Unknown,
            (LeaseAction::End | LeaseAction::Expire, _) => LeaseOutcome::Ended,
        };
        // The owner still has a lease that has ended here. It would take a heartbeat for a renewal of that.
        let has_ended = self.leases.get(&key).is_some_and(|it| it.change == Change::Held);
        let call = &match &call.action {
            LeaseAction::Heartbeat(Some(terms)) if has_ended => {
                let action = LeaseAction::Put(terms.clone());
                Arc::new(LeaseCall { action, ..LeaseCall::clone(call) })
            }
            _ => Arc::clone(call),
        };
        let mut lease = LocalLease::new(now, call, found.as_deref(), Change::Held);
        (lease.ticket, lease.has_replaced) = (ticket, outcome == LeaseOutcome::Changed);
        lease.timer = call.action.terms().map(|terms| Timer {
            timers: terms.timers,
            is_healthy: terms.is_healthy,
            renewed_at: now.monotonic,
        });
        let replaced = self.leases.insert(key.clone(), lease);
        self.waiting.push((token, key, replaced));
        outbox.hold(now.monotonic, token, (service.clone(), Arc::clone(call)), ticket);
        (outcome, true)
    }

    /// Returns the interval of the lease's heartbeats.
    fn renew(&mut self, now: Instant, local: LocalCall<'_>, claim: &Arc<Publisher>) -> u32 {
        let lease = self.leases.entry(LeaseKey::of(&claim.register_id)).or_insert(LocalLease {
            call: Arc::clone(local.call),
            ticket: local.ticket,
            claim: None,
            change: Change::None,
            has_replaced: false,
            timer: None,
        });
        let terms = terms_of(claim);
        (lease.claim, lease.ticket) = (Some(Arc::clone(claim)), lease.ticket.max(local.ticket));
        lease.timer = Some(Timer { timers: terms.timers, is_healthy: true, renewed_at: now });
        if !terms.is_healthy {
            lease.set_health(true);
        }
        terms.timers.interval_ms
    }

    /// Shows a write that an owner has confirmed just before the isolation. The last known list may lack it.
    pub(super) fn on_confirmed(&mut self, now: Now, call: &Arc<LeaseCall>, version: DatumVersion) {
        let key = LeaseKey::of(&call.id);
        if self.leases.get(&key).is_none_or(|lease| lease.change != Change::Held) {
            self.leases.insert(key, LocalLease::new(now, call, None, Change::AppliedIn(version)));
        }
    }

    /// The owner has decided on a held write.
    pub(super) fn on_applied(&mut self, call: &Arc<LeaseCall>, version: DatumVersion) {
        let unscoped = call.unscoped_id.iter().map(|id| id.scoped_to(None));
        for id in unscoped.chain([call.id.clone()]) {
            if let Some(lease) = self.leases.get_mut(&LeaseKey::of(&id))
                && Arc::ptr_eq(&lease.call, call)
            {
                lease.change = Change::AppliedIn(version);
            }
        }
    }

    /// Whether the owner's list with this version has the result of all held writes.
    pub(super) fn are_applied_in(&self, version: DatumVersion) -> bool {
        self.leases.values().all(|lease| match lease.change {
            Change::None | Change::Health => true,
            Change::Held => false,
            Change::AppliedIn(applied) => applied <= version,
        })
    }

    pub(super) fn has_due(&self, now: Instant, alone_since: Instant) -> bool {
        self.leases.values().any(|lease| lease.timer.is_some_and(|it| it.is_due(now, alone_since)))
    }

    /// Marks and removes the leases that are due. The owner learns of a removal, or it would list the lease again.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        alone_since: Instant,
        service: &DataInfoId,
        outbox: &mut LeaseOutbox,
    ) {
        for lease in self.leases.values_mut() {
            let Some(timer) = lease.timer.as_mut().filter(|it| it.is_due(now, alone_since)) else {
                continue;
            };
            timer.is_healthy = false;
            if !timer.is_due(now, alone_since) {
                lease.set_health(false);
                continue;
            }
            let (action, renewed_at) = (LeaseAction::Expire, timer.renewed_at);
            lease.call = Arc::new(LeaseCall { action, ..LeaseCall::clone(&lease.call) });
            (lease.claim, lease.timer, lease.change) = (None, None, Change::Held);
            let (token, write) = (outbox.next_token(), (service.clone(), Arc::clone(&lease.call)));
            outbox.hold(renewed_at, token, write, lease.ticket);
        }
    }

    /// Forgets the writes that the last known list has.
    pub(super) fn on_base(&mut self, version: DatumVersion) {
        self.leases.retain(|_, lease| {
            if matches!(lease.change, Change::AppliedIn(applied) if applied <= version) {
                lease.change = Change::None;
            }
            lease.change != Change::None || lease.timer.is_some()
        });
    }

    /// Whether a publisher of the last known list has changed here.
    pub(super) fn replaces(&self, listed: &Publisher) -> bool {
        if self.leases.is_empty() || listed.holder != Holder::LEASE && !listed.awaits_client() {
            return false;
        }
        let lease = self.leases.get(&LeaseKey::of(&listed.register_id));
        // A claim with the same id takes its place, if there is room for that.
        lease.is_some_and(|lease| {
            lease.change != Change::None
                && lease.claim.as_ref().is_none_or(|claim| claim.register_id != listed.register_id)
        })
    }

    /// The claims that the last known list lacks.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let changed = self.leases.values().filter(|lease| lease.change != Change::None);
        changed.filter_map(|lease| lease.claim.as_ref())
    }

    /// Takes the writes that a rebuilt list has decided on, each with whether it had room. The others are undone.
    pub(super) fn take_waiting(
        &mut self,
        now: Instant,
        service: &DataInfoId,
        omitted: &BTreeSet<RegisterId>,
        outbox: &mut LeaseOutbox,
    ) -> Vec<(Token, bool)> {
        let (mut decided, mut undone) = (Vec::new(), BTreeMap::new());
        for (token, key, replaced) in std::mem::take(&mut self.waiting) {
            let claim = self.leases.get(&key).and_then(|lease| lease.claim.as_ref());
            let has_room = claim.is_none_or(|claim| !omitted.contains(&claim.register_id));
            if !has_room {
                outbox.release(token);
                undone.entry(key).or_insert(replaced);
            }
            decided.push((token, has_room));
        }
        for (key, replaced) in undone {
            self.leases.remove(&key);
            if let Some(lease) = replaced {
                if lease.change == Change::Held {
                    let write = (service.clone(), Arc::clone(&lease.call));
                    let token = outbox.next_token();
                    outbox.hold(now, token, write, lease.ticket);
                }
                self.leases.insert(key, lease);
            }
        }
        decided
    }
}

impl LocalLease {
    fn new(now: Now, call: &Arc<LeaseCall>, previous: Option<&Publisher>, change: Change) -> Self {
        let origin = ClaimOrigin { date: LeaseDate::LOWEST, sent_ms: now.wall_ms, previous };
        let claim = call.action.terms().map(|terms| Arc::new(claim_for(call, terms, origin)));
        let (call, ticket) = (Arc::clone(call), LeaseDate::LOWEST);
        Self { call, ticket, claim, change, has_replaced: false, timer: None }
    }

    fn set_health(&mut self, is_healthy: bool) {
        self.claim = self.claim.take().map(|claim| Arc::new(with_health(&claim, is_healthy)));
        if self.change != Change::Held {
            self.change = Change::Health;
        }
    }
}
