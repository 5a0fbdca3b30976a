//! The leases of a degraded list whose clients have sent requests to this node, and the writes that it *holds* for their owner.
//!
//! The node cannot know whether another one gets a client's renewals. It therefore times these leases only while it is the only
//! session node that runs, and never times the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseOutcome, LeaseResponse, LeaseTerms, SentCall, Standing,
};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::model::publisher::{Holder, Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::RefusalKind;

use crate::leases::{
    LeaseKey, UNAWAITED, claim_for, find_claim, first_timeout, terms_of, with_health,
};

/// A call that an isolated node serves.
#[derive(Clone, Copy)]
pub(in crate::session) struct LocalCall<'a> {
    pub(in crate::session) token: Token,
    pub(in crate::session) call: &'a Arc<LeaseCall>,
    pub(in crate::session) ticket: LeaseDate,
    /// When the request was read, in Unix milliseconds.
    pub(in crate::session) read_ms: u64,
    /// The last known list.
    pub(in crate::session) list: Option<&'a Publishers>,
    /// It had all publishers when the node became isolated, and no client can have registered behind a partition since.
    pub(in crate::session) is_whole: bool,
}

#[derive(Debug)]
struct LocalLease {
    /// The latest write, or else the first heartbeat.
    call: Arc<LeaseCall>,
    ticket: LeaseDate,
    /// `None` once it has ended.
    claim: Option<Arc<Publisher>>,
    change: Change,
    /// Its terms, and when its client was last heard here.
    timer: Option<(LeaseTerms, Instant)>,
    /// When it was written here, and the length of the later stalls, in which the clock stops.
    written: (Instant, Duration),
    /// How long that write may have waited to be read. Its client may have gone on at another node.
    waited: Duration,
}

/// How a lease differs from the owner's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    /// Only in its health, which the owner finds out by itself.
    Health,
    /// By a write that only this node has. It `has_replaced` another value, or repeats a write that has.
    Held {
        token: Token,
        ticket: LeaseDate,
        has_replaced: bool,
    },
    /// By a write that the owner's list has from this version on.
    AppliedIn(DatumVersion),
}

/// The local leases of one service. They are bounded by `LEASE_HELD_BYTES_MAX`, the outbox and the last known list.
#[derive(Debug, Default)]
pub(in crate::session) struct LocalLeases {
    leases: BTreeMap<LeaseKey, LocalLease>,
    /// The writes whose clients are answered after the next rebuild, each with what it has replaced.
    waiting: Vec<(Token, LeaseKey, Option<LocalLease>)>,
}

impl LocalLeases {
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Whether a call adds nothing to the held writes.
    pub(super) fn has_room_for(&self, call: &LeaseCall) -> bool {
        let lease = self.leases.get(&LeaseKey::of(&call.id)).filter(|it| it.is_held());
        lease.is_some_and(|it| call.text_bytes() <= it.call.text_bytes())
    }

    /// The claim of the lease that a call names, as subscribers see it here.
    fn find(&self, call: &LeaseCall, list: Option<&Publishers>) -> Option<Arc<Publisher>> {
        let find = |id: &RegisterId| match self.leases.get(&LeaseKey::of(id)) {
            Some(lease) if lease.change != Change::None => lease.claim.clone(),
            _ => find_claim(list?, id).cloned(),
        };
        let is_put = matches!(call.action, LeaseAction::Put(_));
        find(&call.id)
            .or_else(|| find(&call.unscoped_id.as_ref().filter(|_| !is_put)?.scoped_to(None)))
    }

    /// Holds a write, and continues with its outcome. Any other call ends at once.
    pub(super) fn hold(
        &mut self,
        now: Now,
        local: LocalCall<'_>,
    ) -> ControlFlow<LeaseOutcome, LeaseOutcome> {
        let LocalCall { token, call, ticket, read_ms, list, is_whole } = local;
        let found = self.find(call, list);
        let keyless = found.as_ref().filter(|it| !LeaseKey::of(&call.id).matches(&it.register_id));
        let call = &keyless.map_or_else(|| Arc::clone(call), |it| Arc::new(call.about(it)));
        let (key, local) = (LeaseKey::of(&call.id), LocalCall { call, ..local });
        let change = self.leases.get(&key).map(|it| it.change);
        let is_retry = matches!(change, Some(Change::Held { has_replaced: true, .. }));
        let outcome = match (&call.action, &found) {
            (LeaseAction::Heartbeat(_), Some(claim)) => {
                return Break(self.renew(now, local, claim));
            }
            (LeaseAction::Heartbeat(None), None) => {
                return Break(if is_whole { LeaseOutcome::Unknown } else { LeaseOutcome::STALE });
            }
            (LeaseAction::Put(new), Some(it)) if it.boxes == new.boxes && !is_retry => {
                LeaseOutcome::Unchanged
            }
            (LeaseAction::Put(_), Some(_)) => LeaseOutcome::Changed,
            (LeaseAction::Put(_) | LeaseAction::Heartbeat(Some(_)), None) => LeaseOutcome::Added,
            (_, None) if is_whole => LeaseOutcome::Unknown,
            _ => LeaseOutcome::Ended,
        };
        let call = match (&call.action, change) {
            // The owner may still have a lease that has ended here. It would take a heartbeat for a renewal of that.
            (LeaseAction::Heartbeat(Some(it)), Some(Change::Held { .. })) => {
                call.with_action(LeaseAction::Put(it.clone()))
            }
            _ => Arc::clone(call),
        };
        let waited = Duration::from_millis(now.wall_ms.saturating_sub(read_ms));
        if self.leases.get(&key).is_some_and(|it| it.is_held() && it.age(now.monotonic) < waited) {
            let reason = "a later change has overtaken this one; retry";
            return Break(LeaseOutcome::refused(RefusalKind::Unavailable, reason));
        }
        let held = Change::Held { token, ticket, has_replaced: outcome == LeaseOutcome::Changed };
        let timer = call.action.terms().map(|it| (it.clone(), now.monotonic));
        let lease = LocalLease::new(now, &call, found.as_deref(), held);
        let lease = LocalLease { ticket, waited, timer, ..lease };
        self.waiting.push((token, key.clone(), self.leases.insert(key, lease)));
        Continue(outcome)
    }

    fn renew(&mut self, now: Now, local: LocalCall<'_>, claim: &Arc<Publisher>) -> LeaseOutcome {
        let lease = self.leases.entry(LeaseKey::of(&claim.register_id));
        let lease = lease.or_insert_with(|| LocalLease::new(now, local.call, None, Change::None));
        let mut terms = terms_of(claim);
        (lease.claim, lease.ticket) = (Some(Arc::clone(claim)), lease.ticket.max(local.ticket));
        if !std::mem::replace(&mut terms.is_healthy, true) {
            lease.set_health(true);
        }
        let interval_ms = lease.timer.insert((terms, now.monotonic)).0.timers.interval_ms;
        LeaseOutcome::Renewed { interval_ms, wants_full: false }
    }

    /// Shows a write that an owner has confirmed just before the isolation. The last known list may lack it.
    pub(in crate::session) fn on_confirmed(
        &mut self,
        now: Now,
        call: &Arc<LeaseCall>,
        version: DatumVersion,
    ) {
        let key = LeaseKey::of(&call.id);
        if !self.leases.get(&key).is_some_and(LocalLease::is_held) {
            self.leases.insert(key, LocalLease::new(now, call, None, Change::AppliedIn(version)));
        }
    }

    /// The owner has decided on a held write. Returns that with a new ticket if the state that made it stale is the older one.
    pub(super) fn on_decided(
        &mut self,
        now: Instant,
        token: Token,
        response: &LeaseResponse,
    ) -> Option<(Token, SentCall)> {
        let lease = self.leases.get_mut(&LeaseKey::of(&response.held.as_ref()?.call.id))?;
        let is_younger = matches!(lease.call.action, LeaseAction::Put(_) | LeaseAction::End)
            && matches!(response.outcome, LeaseOutcome::Stale(age) if lease.age(now) < age);
        lease.held(now).filter(|(held, _)| *held == token)?;
        match &mut lease.change {
            Change::Held { ticket, .. } if is_younger => *ticket = response.date,
            change => *change = Change::AppliedIn(response.version),
        }
        lease.held(now)
    }

    pub(super) fn on_stall(&mut self, length: Duration) {
        self.leases.values_mut().for_each(|lease| lease.written.1 += length);
    }

    /// The writes that the owner has yet to get.
    pub(super) fn held(&self, now: Instant) -> impl Iterator<Item = (Token, SentCall)> {
        self.leases.values().filter_map(move |lease| lease.held(now))
    }

    pub(super) fn held_claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.leases.values().filter(|it| it.is_held()).filter_map(|it| it.claim.as_ref())
    }

    /// Whether the owner's list with this version has the result of all held writes.
    pub(super) fn are_applied_in(&self, version: DatumVersion) -> bool {
        let lacks =
            |it: &LocalLease| matches!(it.change, Change::AppliedIn(later) if version < later);
        !self.leases.values().any(|it| it.is_held() || lacks(it))
    }

    /// Marks and removes the leases that are due, and returns whether any was. No timer counts from before this node was alone.
    pub(super) fn expire(&mut self, now: Instant, alone_since: Instant) -> bool {
        let mut has_changed = false;
        for lease in self.leases.values_mut() {
            let Some((terms, at)) = &mut lease.timer else {
                continue;
            };
            let (silence, at) = (now.since(alone_since.max(*at)), *at);
            if silence >= terms.timers.removed_after {
                // The owner must learn of it, or it would list the lease again.
                let (token, ticket) = (UNAWAITED, lease.ticket);
                lease.change = Change::Held { token, ticket, has_replaced: false };
                lease.written.0 = at;
                lease.call = lease.call.with_action(LeaseAction::Expire);
                (lease.claim, lease.timer, has_changed) = (None, None, true);
            } else if silence >= first_timeout(terms.timers, terms.is_healthy) {
                (terms.is_healthy, has_changed) = (false, true);
                lease.set_health(false);
            }
        }
        has_changed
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

    /// Whether a publisher of the last known list has changed here. A claim with the same id takes its place if there is room.
    pub(super) fn replaces(&self, listed: &Publisher) -> bool {
        let (id, is_lease) =
            (&listed.register_id, listed.holder == Holder::LEASE || listed.awaits_client());
        let lease = (is_lease && !self.is_empty()).then(|| self.leases.get(&LeaseKey::of(id)));
        let changed = lease.flatten().filter(|it| it.change != Change::None);
        changed.is_some_and(|it| it.claim.as_ref().is_none_or(|claim| claim.register_id != *id))
    }

    /// The claims that the last known list lacks.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let changed = self.leases.values().filter(|lease| lease.change != Change::None);
        changed.filter_map(|lease| lease.claim.as_ref())
    }

    /// Takes the writes that a rebuilt list has decided on, each with whether it had room. The others are undone.
    /// `send` gets the accepted ones, because an owner that is reachable answers the next read itself.
    pub(super) fn take_waiting(
        &mut self,
        now: Instant,
        omitted: &BTreeSet<RegisterId>,
        mut send: impl FnMut(ToData),
    ) -> Vec<(Token, bool)> {
        let decided = Vec::from_iter(self.waiting.iter().map(|(token, key, _)| {
            let lease = self.leases.get(key);
            let claim = lease.and_then(|lease| lease.claim.as_ref());
            let has_room = claim.is_none_or(|claim| !omitted.contains(&claim.register_id));
            let held = lease.and_then(|it| it.held(now)).filter(|it| has_room && it.0 == *token);
            held.into_iter().for_each(|(token, sent)| send(ToData::Lease { token, sent }));
            (*token, has_room)
        }));
        let waiting = std::mem::take(&mut self.waiting).into_iter().zip(&decided);
        for ((_, key, replaced), _) in waiting.rev().filter(|(_, (_, has_room))| !has_room) {
            self.leases.remove(&key);
            self.leases.extend(replaced.map(|lease| (key, lease)));
        }
        decided
    }
}

impl LocalLease {
    fn new(now: Now, call: &Arc<LeaseCall>, previous: Option<&Publisher>, change: Change) -> Self {
        let (call, ticket, waited) = (Arc::clone(call), LeaseDate::LOWEST, Duration::ZERO);
        let claim_with = |terms| Arc::new(claim_for(&call, terms, previous, ticket, now.wall_ms));
        let claim = call.action.terms().map(claim_with);
        Self { call, ticket, claim, change, timer: None, written: (now.monotonic, waited), waited }
    }

    /// The longest that its write can have been at this node.
    fn age(&self, now: Instant) -> Duration {
        now.since(self.written.0) + self.written.1 + self.waited
    }

    fn is_held(&self) -> bool {
        matches!(self.change, Change::Held { .. })
    }

    fn held(&self, now: Instant) -> Option<(Token, SentCall)> {
        let (Change::Held { token, ticket, .. }, (at, stalled)) = (self.change, self.written)
        else {
            return None;
        };
        let age = now.since(self.timer.as_ref().map_or(at, |&(_, renewed_at)| renewed_at));
        let waited = self.waited * u32::from(self.call.action != LeaseAction::End);
        let held_for = now.since(at) + stalled + waited;
        let standing = Standing::Held { ticket, age, held_for };
        Some((token, SentCall { call: Arc::clone(&self.call), standing }))
    }

    fn set_health(&mut self, is_healthy: bool) {
        self.claim = self.claim.take().map(|claim| Arc::new(with_health(&claim, is_healthy)));
        if !self.is_held() {
            self.change = Change::Health;
        }
    }
}
