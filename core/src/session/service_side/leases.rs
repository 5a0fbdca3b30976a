//! Passes the calls about leases to the owner of their service, or serves them while its slot is degraded.
//!
//! A session stores requests, and never a lease. [`crate::leases`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseOutcome, LeaseResponse, SentCall, Standing,
};
use rollcall_cluster::slots::Slot;
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};

use super::ServiceHandler;
use super::degraded::LocalCall;
use super::lease_outbox::LeaseOutbox;
use crate::data::Data;
use crate::leases::{KnownDate, LeaseAttempt, LeaseResult, UNAWAITED};
use crate::limits;
use crate::session::core_message::{BarrierResult, CoreMessage, ToHome, ToSocket};

/// The timeouts of writes and of heartbeats.
const TIMEOUTS: [Duration; 2] = [limits::REGISTRATION_RESPONSE_TIMEOUT, limits::LEASE_LAG_MIN];

/// The calls in progress on the services whose home is this core. Each core that reads them has at most `LEASE_CALLS_MAX`.
#[derive(Debug, Default)]
pub(super) struct LeaseCalls {
    /// Those that wait for the dates of this core's shard, each with the core that has read it and the number of its barrier.
    pub(super) arrived: Vec<(CoreId, u32, LeaseAttempt)>,
    /// The writes, and the heartbeats. Each kind has one timeout, so the first of each is the next to time out.
    pending: [BTreeMap<Token, PendingCall>; 2],
    last_token: u64,
    pub(super) outbox: LeaseOutbox,
    /// The dates that owners have sent in responses and announcements.
    dates: BTreeMap<Slot, KnownDate>,
    /// Until when the heartbeats for each owner need no response. The next one then shows whether that owner is slow.
    responsive_until: BTreeMap<NodeId, Instant>,
    /// The latest call that has timed out.
    timed_out: u64,
    /// An owner has answered a heartbeat after its timeout, so it is slow and not dead.
    pub(super) has_late_response: bool,
}

#[derive(Debug)]
struct PendingCall {
    core: CoreId,
    number: u32,
    call: Arc<LeaseCall>,
    ticket: LeaseDate,
    until: Instant,
    /// Set if this isolated node holds it. It is the answer once the degraded list shows the write.
    held_as: Option<LeaseOutcome>,
}

impl LeaseCalls {
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let firsts = self.pending.iter().filter_map(|calls| Some(calls.values().next()?.until));
        firsts.chain(self.outbox.next_timeout()).min()
    }

    fn take(&mut self, token: Token) -> Option<PendingCall> {
        self.pending.iter_mut().find_map(|calls| calls.remove(&token))
    }
}

fn waiting(token: Token, call: Arc<LeaseCall>, ticket: LeaseDate) -> ToData {
    ToData::Lease { token, sent: SentCall { call, standing: Standing::Waiting { ticket } } }
}

impl ServiceHandler<'_> {
    /// Gives the calls that have arrived their tickets, and passes them on.
    pub(in crate::session) fn serve_lease_calls(&mut self, shard: &Data) {
        for (core, number, attempt) in std::mem::take(&mut self.side.leases.arrived) {
            self.start_lease_call(core, number, attempt, shard);
        }
    }

    fn ticket(&self, service: &DataInfoId, read_ms: u64, shard: &Data) -> LeaseDate {
        let (slot, slots) =
            (self.context.identity.slot(service), self.context.identity.slot_count());
        let start = self.side.cluster.as_ref().map_or(0, |_| *slots.hashes(slot).start());
        let received = self.side.leases.dates.get(&slot).copied().unwrap_or_default();
        let ticket = |known: KnownDate| known.ticket(self.now.wall_ms, read_ms);
        ticket(shard.lease_date(start)).max(ticket(received))
    }

    fn start_lease_call(&mut self, core: CoreId, number: u32, attempt: LeaseAttempt, shard: &Data) {
        let LeaseAttempt { call, read_ms, ticket } = attempt;
        let ticket = ticket.unwrap_or_else(|| self.ticket(&call.service, read_ms, shard));
        let is_heartbeat = call.action.is_heartbeat();
        let until = self.now.monotonic + TIMEOUTS[usize::from(is_heartbeat)];
        let mut pending =
            PendingCall { core, number, call: call.clone(), ticket, until, held_as: None };
        if call.action != LeaseAction::End
            && !self.context.is_allowed(RegistrationSide::Publisher, call.caller.peer.ip(), "")
        {
            // A blocked client gets no error, which would only make it try again.
            let outcome = if is_heartbeat { LeaseOutcome::STALE } else { LeaseOutcome::Added };
            return self.answer_lease(&pending, LeaseResult::Decided(outcome, ticket));
        }
        self.side.leases.last_token += 1;
        let token = Token(self.side.leases.last_token);
        if !self.side.degraded.slots.contains(&call.service) {
            let owner = self.side.cluster.as_ref().map(|it| it.owner_of(&call.service));
            let until = owner.and_then(|it| self.side.leases.responsive_until.get(&it));
            if is_heartbeat
                && Some(&self.now.monotonic) < until
                && let Some(outcome) = shard.predict_renewal(self.now.wall_ms, &call)
            {
                self.send_to_owner(waiting(UNAWAITED, call, ticket));
                return self.answer_lease(&pending, LeaseResult::Decided(outcome, ticket));
            }
            self.send_to_owner(waiting(token, call, ticket));
        } else {
            if is_heartbeat {
                // The owner may not know yet that its slot is blocked.
                let light = call.with_action(LeaseAction::Heartbeat(None));
                self.send_to_owner(waiting(UNAWAITED, light, ticket));
            }
            let (side, service) = (&mut *self.side, &call.service);
            let shown = side.interests.shown(service).map(|it| &it.publishers);
            let list = shown.or(shard.datum(service).map(|it| it.publishers()));
            let has_all =
                shard.has_whole_slot(service) || side.interests.version(service).is_some();
            let is_whole = has_all && !self.context.is_cut_off;
            let local = LocalCall { token, call: &call, ticket, read_ms, list, is_whole };
            match side.degraded.on_lease_call(self.now, local) {
                Continue(held_as) => pending.held_as = Some(held_as),
                Break(it) => return self.answer_lease(&pending, LeaseResult::Decided(it, ticket)),
            }
        }
        self.side.leases.pending[usize::from(is_heartbeat)].insert(token, pending);
    }

    /// Answers the held writes that the degraded lists show, and refuses those that had no room.
    pub(super) fn answer_visible_leases(&mut self) {
        for (token, refusal) in std::mem::take(&mut self.side.degraded.visible_leases) {
            if let Some(mut pending) = self.side.leases.take(token)
                && let Some(outcome) = refusal.map(LeaseOutcome::NoRoom).or(pending.held_as.take())
            {
                self.context.options.writes.on_write();
                self.answer_lease(&pending, LeaseResult::Decided(outcome, pending.ticket));
            }
        }
    }

    pub(super) fn on_lease_done(&mut self, token: Token, response: LeaseResponse) {
        let now = self.now;
        if let Some((token, sent)) = self.side.degraded.on_decided(now.monotonic, token, &response)
        {
            return self.send_to_owner(ToData::Lease { token, sent });
        }
        let LeaseResponse { outcome, date, version, held } = response;
        let (leases, is_held) = (&mut self.side.leases, held.is_some());
        let is_registered = matches!(
            outcome,
            LeaseOutcome::Added | LeaseOutcome::Changed | LeaseOutcome::Unchanged
        );
        let standing = Standing::Confirmed { date, version, age: Duration::ZERO };
        match held {
            Some(write) if write.call.action == LeaseAction::End => {
                leases.outbox.keep(now.monotonic, write)
            }
            Some(SentCall { call, .. }) if is_registered && call.action.terms().is_some() => {
                leases.outbox.keep(now.monotonic, SentCall { call, standing })
            }
            _ => {}
        }
        let Some(pending) = leases.take(token) else {
            let is_late = !is_held && (1..=leases.timed_out).contains(&token.0);
            leases.has_late_response |= is_late && matches!(outcome, LeaseOutcome::Renewed { .. });
            return;
        };
        let (call, service) = (&pending.call, &pending.call.service);
        let is_write = is_registered
            || call.action == LeaseAction::End && !matches!(outcome, LeaseOutcome::Stale(_));
        if let Some(cluster) = &self.side.cluster {
            let until = now.monotonic + limits::LEASE_PREDICTION_TIME;
            leases.responsive_until.insert(cluster.owner_of(service), until);
            let slot = self.context.identity.slot(service);
            leases.dates.entry(slot).or_default().raise(now.wall_ms, date);
            // New timers must not be applied to an earlier value.
            if is_write && !is_held && !matches!(call.action, LeaseAction::Retime(_)) {
                leases.outbox.keep(now.monotonic, SentCall { call: Arc::clone(call), standing });
            }
        }
        if is_write && outcome != LeaseOutcome::Unchanged {
            self.context.options.writes.on_write();
            self.side.copy_reads.on_write(service);
            self.note_written(service);
        }
        self.answer_lease(&pending, LeaseResult::Decided(outcome, date));
    }

    /// Takes an owner's announcement, and passes the dates of other cores' slots on.
    pub(super) fn on_lease_dates(&mut self, dates: Vec<(Slot, LeaseDate)>) {
        let (identity, mut of_others) = (&self.context.identity, BTreeMap::<_, Vec<_>>::new());
        for (slot, date) in dates.into_iter().filter(|it| it.0.0 < identity.slot_count().get()) {
            match slot.core(identity.cores) {
                core if !self.context.is_local(core) => {
                    of_others.entry(core).or_default().push((slot, date))
                }
                _ => self.side.leases.dates.entry(slot).or_default().raise(self.now.wall_ms, date),
            }
        }
        for (core, dates) in of_others {
            let message = CoreMessage::ToHome(ToHome::LeaseDates(dates));
            self.context.send_to_core(core, message, self.out);
        }
    }

    /// Sends the held writes and the unanswered calls of these slots again, each with the ticket that it had.
    pub(super) fn repeat_lease_calls(&mut self, slots: &BTreeSet<Slot>) {
        let (side, identity) = (&*self.side, &self.context.identity);
        let held = side
            .degraded
            .held_writes(self.now.monotonic)
            .map(|(token, sent)| ToData::Lease { token, sent });
        let pending = side.leases.pending.iter().flatten().filter(|(_, it)| it.held_as.is_none());
        let pending = pending.map(|(&token, it)| waiting(token, Arc::clone(&it.call), it.ticket));
        let messages = held.chain(pending).filter(|it| {
            let service = it.data_info_id();
            slots.contains(&identity.slot(service)) && !side.degraded.slots.contains(service)
        });
        Vec::from_iter(messages).into_iter().for_each(|message| self.send_to_owner(message));
    }

    /// Shows the confirmed writes of slots that have become degraded, and returns those that wait. Only their own cores know
    /// whether the clients still wait.
    pub(super) fn isolate_leases(&mut self, slots: &BTreeSet<Slot>) {
        let (side, identity) = (&mut *self.side, &self.context.identity);
        let is_selected = |call: &LeaseCall| slots.contains(&identity.slot(&call.service));
        for SentCall { call, standing } in side.leases.outbox.stored(self.now.monotonic) {
            if let Standing::Confirmed { version, .. } = standing
                && is_selected(&call)
            {
                side.degraded.schedule(&call.service).leases.on_confirmed(self.now, &call, version);
            }
        }
        let [writes, _] = &mut side.leases.pending;
        let interrupted =
            writes.extract_if(.., |_, it| it.held_as.is_none() && is_selected(&it.call));
        for (_, pending) in Vec::from_iter(interrupted) {
            self.answer_lease(&pending, LeaseResult::Interrupted(pending.ticket));
        }
    }

    pub(super) fn handle_lease_timeouts(&mut self) {
        let now = self.now.monotonic;
        self.side.leases.outbox.expire(now, self.context.is_isolated);
        while let Some((token, pending)) = self.side.leases.pending.iter_mut().find_map(|calls| {
            Some(calls.first_entry().filter(|first| first.get().until <= now)?.remove_entry())
        }) {
            let slot = self.context.identity.slot(&pending.call.service);
            // A wait for a takeover is no sign of overload.
            if self.side.cluster.as_ref().is_none_or(|it| it.table.row(slot).is_complete) {
                self.side.leases.timed_out = self.side.leases.timed_out.max(token.0);
            }
            self.answer_lease(&pending, LeaseResult::Decided(LeaseOutcome::STALE, pending.ticket));
        }
    }

    fn answer_lease(&mut self, to: &PendingCall, result: LeaseResult) {
        let result = BarrierResult::Lease(Box::new(result));
        self.send_to_socket(to.core, ToSocket::BarrierPassed { number: to.number, result });
    }
}
