//! Sends lease messages with a timeout, and passes each request, response and timeout to its handler.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::calls::Call;
use super::event::LeaseEffect;
use super::message::{CallId, LeaseContent, LeaseMessage, OfferOutcome};
use super::{Effects, Leases};
use crate::limits;

impl Leases {
    /// Sends a request to a node, which may be this one.
    pub(super) fn send(
        &mut self,
        now: Instant,
        to: NodeId,
        call: Call,
        what: LeaseContent,
        out: &mut Effects,
    ) {
        let from = self.homes().me();
        // An unready node must not hold a client while its lease runs out on the other nodes.
        let timeout = if to == from.node && !self.table.is_moving(now) {
            limits::LEASE_LOCAL_TIMEOUT
        } else if let Call::Offer { response: Some(_), .. } = call {
            // The node that has forwarded the registration must get the response in time.
            limits::NACOS_FORWARD_TIMEOUT / 4
        } else if matches!(call, Call::Offer { .. } | Call::End { ticket: None, .. })
            && self.peers.is_slow(now, to)
        {
            // No client waits, and a repeat would only add load.
            limits::LEASE_SLOW_NODE_TIMEOUT
        } else {
            limits::NACOS_FORWARD_TIMEOUT
        };
        let number = self.calls.insert(now + timeout, call);
        let message = Box::new(LeaseMessage { call: CallId { from, number }, content: what });
        if to == from.node {
            self.on_message(now, message, out);
        } else {
            out.push(LeaseEffect::ToNode(to, message));
        }
    }

    pub(super) fn on_message(
        &mut self,
        now: Instant,
        message: Box<LeaseMessage>,
        out: &mut Effects,
    ) {
        let (homes, call) = (self.homes(), message.call);
        let me = homes.me();
        // An earlier process of this node may have had more cores.
        if call.from.node == me.node && call.from.core.0 >= homes.cores() {
            return;
        }
        let core = match message.subject() {
            Some(subject) => homes.core_of(subject),
            None if call.from.node == me.node => call.from.core,
            None => return,
        };
        if core != me.core {
            return out.push(LeaseEffect::ToCore(core, message));
        }
        match message.content {
            LeaseContent::Write(write) => self.on_write(now, call, write, out),
            LeaseContent::Offer(offer) => {
                let response = self.table.on_offer(now, self.wall_ms, call, offer, out);
                out.push(LeaseEffect::respond(me.node, call, response));
            }
            response => {
                if let Some(call) = self.calls.take(call.number) {
                    self.on_response(now, call, response, out);
                }
            }
        }
    }

    fn on_response(&mut self, now: Instant, call: Call, response: LeaseContent, out: &mut Effects) {
        match (call, response) {
            (Call::Forwarded(call), response) => self.on_home_response(now, call, response, out),
            (Call::Local { ticket }, LeaseContent::Refused(refusal)) => {
                out.push(LeaseEffect::Reply(ticket, Err(refusal)))
            }
            (Call::Local { ticket }, LeaseContent::Written(reply)) => {
                out.push(LeaseEffect::Reply(ticket, Ok(reply)))
            }
            (Call::End { ticket, write, .. }, LeaseContent::Written(reply)) => {
                if let Some(ticket) = ticket {
                    self.deregistrations.on_reply(ticket, reply, write.is_for_home, out);
                }
            }
            (Call::Offer { key, state, response }, LeaseContent::Offered(outcome)) => {
                out.extend(response);
                self.table.on_offered(now, &key, state, outcome, out);
            }
            (Call::Offer { key, state, response }, LeaseContent::Contested(outcome, rival)) => {
                out.extend(response);
                self.table.on_contested(now, &key, rival);
                self.table.on_offered(now, &key, state, outcome, out);
            }
            (Call::Offer { key, response, .. }, LeaseContent::Outranked(ended)) => {
                self.on_offer_outranked(now, &key, response, ended, out);
            }
            (call, _) => self.on_unanswered(now, call, out),
        }
    }

    pub(super) fn on_unsent(&mut self, now: Instant, message: &LeaseMessage, out: &mut Effects) {
        if message.subject().is_none() {
            return;
        }
        let number = message.call.number;
        if let Some(Call::End { ticket, .. }) = self.calls.get_mut(number) {
            // It is sent again at its deadline, but the client does not wait for that.
            if let Some(ticket) = ticket.take() {
                self.deregistrations.on_unanswered(ticket, out);
            }
        } else if let Some(call) = self.calls.take(number) {
            self.on_unanswered(now, call, out);
        }
    }

    pub(super) fn on_unanswered(&mut self, now: Instant, call: Call, out: &mut Effects) {
        match call {
            Call::Forwarded(call) => self.fall_back(now, call, out),
            Call::Local { ticket } => {
                let reason = "the registration was not confirmed in time; retry";
                let refusal = Refusal::new(RefusalKind::Unavailable, reason.to_owned());
                out.push(LeaseEffect::Reply(ticket, Err(refusal)));
            }
            Call::End { ticket, node, write, resends_left } => {
                if let Some(ticket) = ticket {
                    self.deregistrations.on_unanswered(ticket, out);
                }
                self.resend_end(now, node, write, resends_left, out);
            }
            Call::Offer { key, state, response } => {
                out.extend(response);
                self.table.on_offered(now, &key, state, OfferOutcome::Declined, out);
            }
        }
    }

    /// Handles the responses that this core has sent to itself, from `out[first]` on.
    pub(super) fn deliver_own(&mut self, now: Instant, first: usize, out: &mut Effects) {
        let me = self.homes().me().core;
        if !out[first..]
            .iter()
            .any(|effect| matches!(effect, LeaseEffect::ToCore(core, _) if *core == me))
        {
            return;
        }
        let mut pending = out.split_off(first);
        while !pending.is_empty() {
            for effect in std::mem::take(&mut pending) {
                match effect {
                    LeaseEffect::ToCore(core, message) if core == me => {
                        self.on_message(now, message, &mut pending);
                    }
                    effect => out.push(effect),
                }
            }
        }
    }
}
