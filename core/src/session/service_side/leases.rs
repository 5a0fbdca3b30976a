//! Passes the calls about leases to the owner of their service, or serves them while its slot is degraded.
//!
//! A session stores requests, and never a lease. [`crate::leases`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseOutcome, LeaseResponse, Standing,
};
use rollcall_cluster::slots::Slot;
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::machine::{Instant, earliest};
use rollcall_protocol::model::names::{CoreId, DataInfoId};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::budget::RemovalAllowance;

use super::ServiceHandler;
use super::degraded::{LastKnown, LocalCall};
use super::lease_outbox::LeaseOutbox;
use crate::data::Data;
use crate::leases::{KnownDate, LeaseAttempt, LeaseResult};
use crate::limits;
use crate::session::core_message::{BarrierResult, CoreMessage, ToHome, ToSocket};

/// Marks a heartbeat whose response nothing waits for.
const UNAWAITED: Token = Token(0);

/// The calls in progress on the services whose home is this core. Each core that reads them has at most `LEASE_CALLS_MAX`.
#[derive(Debug, Default)]
pub(super) struct LeaseCalls {
    /// Those that wait for the dates of this core's shard.
    arrived: Vec<(Requester, DataInfoId, LeaseAttempt)>,
    /// Each kind has one timeout, so the first of each is the next to time out.
    writes: BTreeMap<Token, PendingCall>,
    heartbeats: BTreeMap<Token, PendingCall>,
    pub(super) outbox: LeaseOutbox,
    /// The dates that owners have sent in responses and announcements.
    dates: BTreeMap<Slot, KnownDate>,
    /// The latest heartbeat that has timed out.
    timed_out: u64,
    /// An owner has answered such a heartbeat, so it is slow and not dead.
    pub(super) has_late_response: bool,
}

/// The core that has read a call, and the number of its barrier.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requester {
    pub(super) core: CoreId,
    pub(super) number: u32,
}

#[derive(Debug)]
struct PendingCall {
    requester: Requester,
    service: DataInfoId,
    call: Arc<LeaseCall>,
    ticket: LeaseDate,
    until: Instant,
    /// Set if this isolated node holds it. It is the answer once the degraded list shows the write.
    held_as: Option<LeaseOutcome>,
}

impl LeaseCalls {
    pub(super) fn new(allowance: RemovalAllowance) -> Self {
        Self { outbox: LeaseOutbox::new(allowance), ..Self::default() }
    }

    pub(super) fn on_arrival(
        &mut self,
        from: Requester,
        service: DataInfoId,
        attempt: LeaseAttempt,
    ) {
        self.arrived.push((from, service, attempt));
    }

    pub(super) fn has_arrivals(&self) -> bool {
        !self.arrived.is_empty()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let first = |calls: &BTreeMap<Token, PendingCall>| calls.values().next().map(|it| it.until);
        earliest([first(&self.writes), first(&self.heartbeats), self.outbox.next_timeout()])
    }
}

impl PendingCall {
    fn message(&self, token: Token) -> ToData {
        ToData::Lease {
            data_info_id: self.service.clone(),
            token,
            call: Arc::clone(&self.call),
            standing: Standing::Waiting { ticket: self.ticket },
        }
    }
}

impl ServiceHandler<'_> {
    /// Gives the calls that have arrived their tickets, and passes them on.
    pub(in crate::session) fn serve_lease_calls(&mut self, shard: &Data) {
        for (requester, service, attempt) in std::mem::take(&mut self.side.leases.arrived) {
            let LeaseAttempt { call, read_ms, ticket } = attempt;
            let ticket = ticket.unwrap_or_else(|| {
                let (identity, is_cluster) = (&self.context.identity, self.side.cluster.is_some());
                let slot = identity.slot(&service);
                let start =
                    if is_cluster { *identity.slot_count().hashes(slot).start() } else { 0 };
                let received = self.side.leases.dates.get(&slot).copied().unwrap_or_default();
                let ticket = |known: KnownDate| known.ticket(self.now.wall_ms, read_ms);
                ticket(shard.lease_date(start)).max(ticket(received))
            });
            let timeout = match call.action.is_heartbeat() {
                true => limits::LEASE_LAG_MIN,
                false => limits::REGISTRATION_RESPONSE_TIMEOUT,
            };
            let until = self.now.monotonic + timeout;
            self.start_lease_call(
                PendingCall { requester, service, call, ticket, until, held_as: None },
                shard,
            );
        }
    }

    fn start_lease_call(&mut self, mut pending: PendingCall, shard: &Data) {
        let call = &pending.call;
        if call.action != LeaseAction::End
            && !self.context.is_allowed(RegistrationSide::Publisher, call.peer.ip(), "")
        {
            // A blocked client gets no error, which would only make it try again.
            let outcome =
                if call.action.is_heartbeat() { LeaseOutcome::Stale } else { LeaseOutcome::Added };
            return self.decide(&pending, outcome);
        }
        let token = self.side.leases.outbox.next_token();
        if !self.side.degraded.slots.contains(&pending.service) {
            self.send_to_owner(pending.message(token));
        } else {
            let (outcome, is_held) = self.serve_isolated(token, &pending, shard);
            if !is_held {
                return self.decide(&pending, outcome);
            }
            pending.held_as = Some(outcome);
        }
        let leases = &mut self.side.leases;
        match pending.call.action.is_heartbeat() {
            true => leases.heartbeats.insert(token, pending),
            false => leases.writes.insert(token, pending),
        };
    }

    /// Applies a call to the degraded list of its service. Returns its outcome, and whether it is a write that this node holds.
    fn serve_isolated(
        &mut self,
        token: Token,
        pending: &PendingCall,
        shard: &Data,
    ) -> (LeaseOutcome, bool) {
        let PendingCall { service, call, ticket, .. } = pending;
        if call.action.is_heartbeat() {
            // The owner may not know yet that its slot is blocked.
            let light =
                LeaseCall { action: LeaseAction::Heartbeat(None), ..LeaseCall::clone(call) };
            let (call, standing) = (Arc::new(light), Standing::Waiting { ticket: *ticket });
            let data_info_id = service.clone();
            self.send_to_owner(ToData::Lease { data_info_id, token: UNAWAITED, call, standing });
        }
        let side = &mut *self.side;
        if !side.leases.outbox.can_hold(service, call) {
            let reason =
                "this node is isolated, and has no room for more changes; use another node";
            let refusal = Refusal::new(RefusalKind::Unavailable, reason);
            return (LeaseOutcome::Refused(Box::new(refusal)), false);
        }
        let shown = side.interests.shown(service);
        let last_known = LastKnown {
            list: shown.map(|it| &it.publishers).or(shard.datum(service).map(|it| it.publishers())),
            is_whole: shard.has_whole_slot(service) || side.interests.version(service).is_some(),
            is_cut_off: self.context.is_cut_off,
        };
        let local = LocalCall { token, call, ticket: *ticket };
        side.degraded.on_lease_call(self.now, service, local, last_known, &mut side.leases.outbox)
    }

    /// Answers the held writes that the degraded lists show, and refuses those that had no room.
    pub(super) fn answer_visible_leases(&mut self) {
        for (token, refusal) in std::mem::take(&mut self.side.degraded.visible_leases) {
            // An owner that is reachable answers the next read itself.
            if let Some(message) = self.side.leases.outbox.held_message(self.now.monotonic, token) {
                self.send_to_owner(message);
            }
            let leases = &mut self.side.leases;
            let pending = leases.writes.remove(&token).or_else(|| leases.heartbeats.remove(&token));
            if let Some(mut pending) = pending
                && let Some(outcome) = refusal.map(LeaseOutcome::NoRoom).or(pending.held_as.take())
            {
                self.context.options.writes.on_write();
                self.decide(&pending, outcome);
            }
        }
    }

    pub(super) fn on_lease_done(&mut self, token: Token, response: LeaseResponse) {
        let LeaseResponse { outcome, date, version } = response;
        let (now, leases) = (self.now, &mut self.side.leases);
        let held = leases.outbox.release(token);
        if let Some((service, call)) = &held {
            self.side.degraded.on_lease_applied(service, call, version);
        }
        let Some(pending) =
            leases.heartbeats.remove(&token).or_else(|| leases.writes.remove(&token))
        else {
            leases.has_late_response |=
                outcome.is_renewal() && held.is_none() && (1..=leases.timed_out).contains(&token.0);
            return;
        };
        let is_write = match outcome {
            LeaseOutcome::Added | LeaseOutcome::Changed | LeaseOutcome::Unchanged => true,
            _ => pending.call.action == LeaseAction::End && outcome != LeaseOutcome::Stale,
        };
        if self.side.cluster.is_some() {
            let slot = self.context.identity.slot(&pending.service);
            leases.dates.entry(slot).or_default().raise(now.wall_ms, date);
            if is_write && held.is_none() {
                let write = (pending.service.clone(), Arc::clone(&pending.call));
                leases.outbox.on_confirmed(now.monotonic, write, date, version);
            }
        }
        if is_write && outcome != LeaseOutcome::Unchanged {
            self.context.options.writes.on_write();
            self.side.copy_reads.on_write(&pending.service);
            self.note_written(&pending.service);
        }
        self.answer_lease(pending.requester, LeaseResult::Decided(outcome, date));
    }

    /// Takes an owner's announcement, and passes the dates of other cores' slots on.
    pub(super) fn on_lease_dates(&mut self, dates: Vec<(Slot, LeaseDate)>) {
        let mut of_others = BTreeMap::<CoreId, Vec<_>>::new();
        let count = self.context.identity.slot_count().get();
        for (slot, date) in dates.into_iter().filter(|(slot, _)| slot.0 < count) {
            let core = slot.core(self.context.identity.cores);
            if self.context.is_local(core) {
                self.side.leases.dates.entry(slot).or_default().raise(self.now.wall_ms, date);
            } else {
                of_others.entry(core).or_default().push((slot, date));
            }
        }
        for (core, dates) in of_others {
            self.context.send_to_core(
                core,
                CoreMessage::ToHome(ToHome::LeaseDates(dates)),
                self.out,
            );
        }
    }

    /// Sends the held writes and the unanswered calls of these slots again, each with the ticket that it had.
    pub(super) fn repeat_lease_calls(&mut self, slots: &BTreeSet<Slot>) {
        let (side, identity) = (&*self.side, &self.context.identity);
        let is_selected = |service: &DataInfoId| {
            slots.contains(&identity.slot(service)) && !side.degraded.slots.contains(service)
        };
        let mut messages = side.leases.outbox.held_messages(self.now.monotonic, is_selected);
        let pending = side.leases.writes.iter().chain(&side.leases.heartbeats);
        let pending = pending.filter(|(_, it)| it.held_as.is_none() && is_selected(&it.service));
        messages.extend(pending.map(|(&token, pending)| pending.message(token)));
        messages.into_iter().for_each(|message| self.send_to_owner(message));
    }

    /// Returns the writes that wait for a slot which has become degraded. Only their own cores know whether the clients still wait.
    pub(super) fn interrupt_lease_writes(&mut self) {
        let (writes, slots) = (&mut self.side.leases.writes, &self.side.degraded.slots);
        let interrupted =
            writes.extract_if(.., |_, it| it.held_as.is_none() && slots.contains(&it.service));
        for (_, pending) in Vec::from_iter(interrupted) {
            self.answer_lease(pending.requester, LeaseResult::Interrupted(pending.ticket));
        }
    }

    pub(super) fn handle_lease_timeouts(&mut self) {
        let now = self.now.monotonic;
        self.side.leases.outbox.expire(now, self.context.is_isolated);
        let pop_overdue = |calls: &mut BTreeMap<Token, PendingCall>| {
            Some(calls.first_entry().filter(|first| first.get().until <= now)?.remove_entry())
        };
        while let Some((_, pending)) = pop_overdue(&mut self.side.leases.writes) {
            self.answer_lease(pending.requester, LeaseResult::Unanswered);
        }
        while let Some((token, pending)) = pop_overdue(&mut self.side.leases.heartbeats) {
            self.side.leases.timed_out = token.0;
            self.answer_lease(pending.requester, LeaseResult::Unanswered);
        }
    }

    fn decide(&mut self, pending: &PendingCall, outcome: LeaseOutcome) {
        self.answer_lease(pending.requester, LeaseResult::Decided(outcome, pending.ticket));
    }

    fn answer_lease(&mut self, Requester { core, number }: Requester, result: LeaseResult) {
        let result = BarrierResult::Lease(Box::new(result));
        self.send_to_socket(core, ToSocket::BarrierPassed { number, result });
    }
}
