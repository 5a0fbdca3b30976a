//! Leases: registrations that last as long as their client renews them, such as Nacos instances
//! with HTTP heartbeats and `/v1` providers with a TTL.
//!
//! A request may arrive on any core of any node. It is forwarded to the lease's home, which
//! publishes the registration and runs its timers.
//!
//! ```text
//! request ──► any core ──link──► a core of the home node ──mesh──► the home core ──offer──► copy
//!                └── the home has failed: served on this node, and offered to the home later
//! ```
//!
//! - A node that publishes a lease whose home is elsewhere offers it to the home, and withdraws its
//!   own registration only when the home has published it after the offer. Both have one id, so
//!   lists do not change.
//! - A request waits for a home that is slow, as long as its links are alive.
//! - Heartbeats do not repeat a Nacos instance. A home that may have missed a change of one asks
//!   the client to register again.
//! - Every second renewal has the session check that the lease is listed.
//! - The home offers a lease that is renewed rarely to the next node in the order. That node keeps
//!   a copy. When the home leaves the cluster, it offers the copy to the next node, and then publishes it.
//!   A registration waits for its copy.
//! - If no session node has a lease any more, the owner of its service keeps it for its TTL.
//! - A deregistration goes to all nodes, because any of them may hold the lease. They remember it,
//!   and reject later offers of the ended lease. It is also repeated to a node that has just left.

mod calls;
mod ended;
mod event;
mod key;
mod lease;
mod message;
mod peers;
mod request;
mod store;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits;
use crate::machine::{Instant, Machine, Now};
use crate::model::names::{DataInfoId, NodeId};
use crate::model::traffic::ClientTraffic;
use crate::support::budget::RemovalAllowance;

use super::homes::Homes;
use super::{Caller, Refusal, RefusalKind};
use calls::{Call, Calls, ForwardedWrite};
use lease::SharedState;
use message::{CallId, LeaseWrite};
use peers::LeasePeers;
use table::{LeaseTable, OutgoingOffer};

pub use event::{LeaseEffect, LeaseEvent, PublishError};
pub use key::{LeaseClient, LeaseKey};
pub use message::{LeaseContent, LeaseMessage, OfferOutcome};
pub use request::{LeaseAction, LeaseReply, LeaseRequest};

/// How far this machine's clock is ahead of the monotonic one. That one starts with the process,
/// and a lease that another node offers may have been renewed before then.
const CLOCK_LEAD: Duration = limits::NACOS_HEARTBEAT_EXPIRY_MAX;

type Effects = Vec<LeaseEffect>;

/// The lease machine of one core. It routes requests, and holds the leases whose home it is.
#[derive(Debug)]
pub struct Leases {
    table: LeaseTable,
    calls: Calls,
    peers: LeasePeers,
    /// The deregistrations in progress, by ticket.
    endings: BTreeMap<u64, Ending>,
    /// The former peers that may return with their leases, and since when they are missing.
    absent: BTreeMap<NodeId, Instant>,
    /// The wall clock at the latest event.
    wall_ms: u64,
}

#[derive(Debug)]
struct Ending {
    /// The number of nodes that have yet to respond.
    waiting: usize,
    /// A node that may hold the lease could not be asked.
    has_missed_node: bool,
    reply: LeaseReply,
}

impl Leases {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.table.memory_bytes()
    }

    /// Creates a machine without leases.
    pub fn new(now: Now, homes: Homes) -> Self {
        Self {
            table: LeaseTable::new(homes),
            // A response to an earlier process of this node must not match a call.
            calls: Calls::new(now.wall_ms << 20),
            peers: LeasePeers::default(),
            endings: BTreeMap::new(),
            absent: BTreeMap::new(),
            wall_ms: now.wall_ms,
        }
    }

    /// Limits the memory for deregistrations.
    pub(crate) fn with_allowance(mut self, allowance: RemovalAllowance) -> Self {
        self.table.ended.allowance = allowance;
        self
    }

    /// The traffic of the leases that a client's connection publishes.
    pub(crate) fn traffic_of(&self, client: &LeaseClient) -> ClientTraffic {
        self.table.traffic_of(client)
    }

    /// The current view of the nodes.
    pub fn homes(&self) -> &Homes {
        self.table.homes()
    }

    /// Whether renewals wait on this core, or for their homes. All nodes must learn of that.
    pub(crate) fn delays_renewals(&self, now: Instant) -> bool {
        self.peers.is_lagging(now + CLOCK_LEAD)
    }

    /// Ends the leases and copies whose holder may no longer publish their service.
    pub fn retain(
        &mut self,
        is_allowed: impl FnMut(&Caller, &DataInfoId) -> bool,
        out: &mut Vec<LeaseEffect>,
    ) {
        self.table.retain(is_allowed, out);
    }

    fn on_request(&mut self, now: Instant, ticket: u64, write: LeaseWrite, out: &mut Effects) {
        if self.calls.len() >= limits::LEASE_CALLS_MAX {
            return out.push(LeaseEffect::Reply(ticket, Err(too_many_requests())));
        }
        if write.request.action == LeaseAction::End {
            return self.end_everywhere(now, ticket, &write, out);
        }
        match self.homes().place(&write.request.subject).remote_home() {
            Some(home) => {
                let content = LeaseContent::Write(write.clone());
                let call = Call::Forwarded(ForwardedWrite {
                    ticket,
                    write,
                    home: home.node,
                    sent_at: now,
                    is_extended: false,
                });
                self.send(now, home.node, call, content, out);
            }
            None => self.serve_here(now, ticket, write, out),
        }
    }

    fn serve_here(&mut self, now: Instant, ticket: u64, write: LeaseWrite, out: &mut Effects) {
        let (me, content) = (self.homes().me().node, LeaseContent::Write(write));
        self.send(now, me, Call::Local { ticket }, content, out);
    }

    fn end_everywhere(&mut self, now: Instant, ticket: u64, write: &LeaseWrite, out: &mut Effects) {
        let homes = self.homes();
        let nodes: Vec<_> = homes.peers().chain([homes.me().node]).collect();
        let home = homes.place(&write.request.subject).remote_home();
        let home = home.map_or(homes.me().node, |it| it.node);
        let (waiting, reply) = (nodes.len(), LeaseReply::Unknown);
        self.absent.retain(|_, since| now.since(*since) < limits::MISSING_NODE_TTL);
        self.endings
            .insert(ticket, Ending { waiting, reply, has_missed_node: !self.absent.is_empty() });
        for node in nodes {
            let write = LeaseWrite { is_for_home: node == home, ..write.clone() };
            let call = Call::End {
                ticket: Some(ticket),
                node,
                write: write.clone(),
                resends_left: limits::LEASE_END_RESENDS_MAX,
            };
            self.send(now, node, call, LeaseContent::Write(write), out);
        }
        for node in Vec::from_iter(self.absent.keys().copied()) {
            self.resend_end(now, node, write.clone(), limits::LEASE_END_RESENDS_MAX, out);
        }
    }

    fn set_homes(&mut self, now: Instant, homes: Homes) {
        self.absent.extend(self.table.homes().peers().map(|it| (it, now)));
        self.absent.retain(|&node, _| !homes.peers().any(|it| it == node));
        while self.absent.len() > limits::MISSING_NODES_MAX {
            self.absent.pop_first();
        }
        self.table.set_homes(now, homes);
    }

    /// Sends a deregistration for which no client waits, if `node` can still be asked.
    fn resend_end(
        &mut self,
        now: Instant,
        node: NodeId,
        write: LeaseWrite,
        resends_left: u32,
        out: &mut Effects,
    ) {
        // Resends leave room for the requests of clients.
        let has_room = self.calls.len() < limits::LEASE_CALLS_MAX / 2;
        let is_expected = self.homes().peers().any(|it| it == node)
            || self
                .absent
                .get(&node)
                .is_some_and(|&since| now.since(since) < limits::LEASE_ABSENT_NODE_TIME);
        if resends_left == 0 || !has_room || !is_expected {
            return;
        }
        let write = LeaseWrite { is_resent: true, is_for_home: false, ..write };
        let call =
            Call::End { ticket: None, node, write: write.clone(), resends_left: resends_left - 1 };
        self.send(now, node, call, LeaseContent::Write(write), out);
    }

    fn on_write(&mut self, now: Instant, call: CallId, mut write: LeaseWrite, out: &mut Effects) {
        // A deregistration from a removed node has waited for the end of a partition, so it must spare a later registration.
        write.is_resent |=
            write.request.action == LeaseAction::End && self.absent.contains_key(&call.from.node);
        // The sender does not know the home yet, and this node may have handed the lease to it.
        if write.is_for_home
            && let Some(home) = self.homes().place(&write.request.subject).remote_home()
        {
            self.resend_end(now, home.node, write.clone(), limits::LEASE_END_RESENDS_MAX, out);
        }
        if let Some((node, stamp)) = self.table.offer_ahead_of(&write) {
            self.resend_end(
                now,
                node,
                LeaseWrite { stamp, ..write.clone() },
                limits::LEASE_END_RESENDS_MAX,
                out,
            );
        }
        self.table.write(now, call, write, out);
    }

    /// Counts one node's part of a deregistration as done.
    fn on_end_settled(&mut self, ticket: Option<u64>, is_ended: bool, out: &mut Effects) {
        let Some((ticket, ending)) = ticket.and_then(|it| Some((it, self.endings.get_mut(&it)?)))
        else {
            return;
        };
        if is_ended {
            ending.reply = LeaseReply::Ended;
        }
        ending.waiting -= 1;
        if ending.waiting == 0 {
            // The reply `Unknown` goes to the owner in any case.
            if ending.has_missed_node && ending.reply == LeaseReply::Ended {
                out.push(LeaseEffect::EndAtOwner(ticket));
            }
            out.push(LeaseEffect::Reply(ticket, Ok(ending.reply)));
            self.endings.remove(&ticket);
        }
    }

    /// Sends a request to a node, which may be this one.
    fn send(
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

    fn on_message(&mut self, now: Instant, message: Box<LeaseMessage>, out: &mut Effects) {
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
                let outcome = LeaseContent::Offered(
                    if self.table.is_delayed(now, self.wall_ms, call, &offer) {
                        OfferOutcome::Declined
                    } else {
                        self.table.on_offer(now, self.wall_ms, call, offer, out)
                    },
                );
                out.push(LeaseEffect::respond(me.node, call, outcome));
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
                // The home may have restarted. Its previous process's registration is then in its grace period.
                if let Some(ending) = ticket.and_then(|it| self.endings.get_mut(&it)) {
                    ending.has_missed_node |= write.is_for_home && reply == LeaseReply::Unknown;
                }
                self.on_end_settled(ticket, reply == LeaseReply::Ended, out);
            }
            (Call::Offer { key, state, response }, LeaseContent::Offered(outcome)) => {
                self.on_offered(now, (&key, state), response, outcome, out);
            }
            (call, _) => self.on_unanswered(now, call, out),
        }
    }

    fn on_home_response(
        &mut self,
        now: Instant,
        call: ForwardedWrite,
        response: LeaseContent,
        out: &mut Effects,
    ) {
        match response {
            LeaseContent::Written(reply) => {
                // A registration may have waited for a failover instead.
                if call.is_extended && matches!(reply, LeaseReply::Renewed { .. }) {
                    self.on_lag(now, now.since(call.sent_at));
                }
                out.push(LeaseEffect::Reply(call.ticket, Ok(reply)));
            }
            LeaseContent::Offered(OfferOutcome::Ended(stamp))
                if stamp > call.write.stamp && !call.is_old(now) =>
            {
                let write = call.write;
                self.on_request(now, call.ticket, LeaseWrite { stamp, ..write }, out);
            }
            LeaseContent::Refused(refusal)
                if !matches!(refusal.kind, RefusalKind::Unavailable | RefusalKind::Denied) =>
            {
                out.push(LeaseEffect::Reply(call.ticket, Err(refusal)));
            }
            // The home is stopping, has stalled, or has not learned of the caller's key yet.
            _ => self.fall_back(now, call, out),
        }
    }

    /// `response` is that of a registration which has waited for this offer.
    fn on_offered(
        &mut self,
        now: Instant,
        (key, state): (&LeaseKey, SharedState),
        response: Option<LeaseEffect>,
        outcome: OfferOutcome,
        out: &mut Effects,
    ) {
        match (response, outcome) {
            // The forwarded registration predates a deregistration, because it was delayed or the
            // clocks differ. Return a later stamp: a sender that still waits retries with it.
            (Some(LeaseEffect::ToNode(sender, mut message)), OfferOutcome::Ended(stamp)) => {
                message.content =
                    LeaseContent::Offered(OfferOutcome::Ended(stamp.saturating_add(1)));
                out.push(LeaseEffect::ToNode(sender, message));
                return self.table.await_repeat(now, key);
            }
            (Some(response), OfferOutcome::Ended(stamp)) => {
                self.table.raise_above(key, stamp);
                out.push(response);
            }
            (response, _) => out.extend(response),
        }
        self.table.on_offered(now, key, state, outcome, out);
    }

    fn on_unsent(&mut self, now: Instant, message: &LeaseMessage, out: &mut Effects) {
        if message.subject().is_none() {
            return;
        }
        let number = message.call.number;
        if let Some(Call::End { ticket, .. }) = self.calls.get_mut(number) {
            // It is sent again at its deadline, but the client does not wait for that.
            let ticket = ticket.take();
            out.extend(ticket.map(LeaseEffect::EndAtOwner));
            self.on_end_settled(ticket, true, out);
        } else if let Some(call) = self.calls.take(number) {
            self.on_unanswered(now, call, out);
        }
    }

    /// Keeps a request waiting for a home that is alive.
    fn on_overdue(&mut self, now: Instant, number: u64, call: Call, out: &mut Effects) {
        let Call::Forwarded(mut call) = call else {
            return self.on_unanswered(now, call, out);
        };
        let until = self.peers.expects_until(now, call.home, call.sent_at);
        let Some(until) = until.filter(|_| self.may_wait_for(now, call.home)) else {
            return self.fall_back(now, call, out);
        };
        let waited = now.since(call.sent_at);
        if waited >= limits::LEASE_SLOW_NODE_TIMEOUT {
            self.on_lag(now, waited);
            return out.push(LeaseEffect::Reply(call.ticket, Err(home_is_busy())));
        }
        call.is_extended = true;
        let deadline = until.min(now + limits::NACOS_FORWARD_TIMEOUT);
        self.calls.insert_as(number, deadline, Call::Forwarded(call));
    }

    /// An unready node holds no client, and a home that stops or has left will serve none.
    fn may_wait_for(&self, now: Instant, home: NodeId) -> bool {
        let homes = self.homes();
        !self.table.is_moving(now) && !homes.is_stopping(home) && homes.peers().any(|it| it == home)
    }

    /// Serves a request that its home has not, unless that home is only slow or the request is too old.
    fn fall_back(&mut self, now: Instant, call: ForwardedWrite, out: &mut Effects) {
        if call.is_old(now)
            || self.peers.is_slow(now, call.home) && self.may_wait_for(now, call.home)
        {
            return out.push(LeaseEffect::Reply(call.ticket, Err(home_is_busy())));
        }
        self.serve_here(now, call.ticket, call.write, out);
    }

    fn on_unanswered(&mut self, now: Instant, call: Call, out: &mut Effects) {
        match call {
            Call::Forwarded(call) => self.fall_back(now, call, out),
            Call::Local { ticket } => {
                let reason = "the registration was not confirmed in time; retry";
                let refusal = Refusal::new(RefusalKind::Unavailable, reason.to_owned());
                out.push(LeaseEffect::Reply(ticket, Err(refusal)));
            }
            Call::End { ticket, node, write, resends_left } => {
                out.extend(ticket.map(LeaseEffect::EndAtOwner));
                // A slow node may hold the lease, and will end it, so the reply is not `Unknown`.
                self.on_end_settled(ticket, true, out);
                self.resend_end(now, node, write, resends_left, out);
            }
            Call::Offer { key, state, response } => {
                out.extend(response);
                self.table.on_offered(now, &key, state, OfferOutcome::Declined, out);
            }
        }
    }

    fn send_offer(&mut self, now: Instant, outgoing: OutgoingOffer, out: &mut Effects) {
        let OutgoingOffer { partner, stamp, offer, response } = outgoing;
        let call = Call::Offer {
            key: offer.key.clone(),
            state: SharedState::new(partner, stamp),
            response,
        };
        if self.calls.len() >= limits::LEASE_CALLS_MAX {
            return self.on_unanswered(now, call, out);
        }
        self.send(now, partner.node, call, LeaseContent::Offer(offer), out);
    }

    /// Records how long a renewal has waited, on this core or for its home.
    fn on_lag(&mut self, now: Instant, lag: Duration) {
        if lag >= limits::LEASE_LAG_MIN {
            self.peers.on_lag(now);
            self.table.timers.obstacles.record(now);
        }
    }

    fn has_room_for_offers(&self) -> bool {
        self.calls.offers() < limits::LEASE_OFFERS_MAX
    }

    /// Handles the responses that this core has sent to itself, from `out[first]` on.
    fn deliver_own(&mut self, now: Instant, first: usize, out: &mut Effects) {
        let me = self.homes().me().core;
        if !out[first..].iter().any(|it| matches!(it, LeaseEffect::ToCore(core, _) if *core == me))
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

impl Machine for Leases {
    type Event = LeaseEvent;
    type Effect = LeaseEffect;

    fn handle(&mut self, now: Now, event: LeaseEvent, out: &mut Vec<LeaseEffect>) {
        self.wall_ms = now.wall_ms;
        let (stamp, now, first) = (now.wall_ms, now.monotonic + CLOCK_LEAD, out.len());
        match event {
            LeaseEvent::Request { ticket, caller, request } => {
                let write =
                    LeaseWrite { caller, request, stamp, is_resent: false, is_for_home: false };
                self.on_request(now, ticket, write, out);
            }
            LeaseEvent::Message(message) => self.on_message(now, message, out),
            LeaseEvent::Unsent(message) => self.on_unsent(now, &message, out),
            LeaseEvent::Published(number, result) => {
                if let Some(offer) = self.table.on_published(now, number, result, out) {
                    self.send_offer(now, offer, out);
                }
            }
            LeaseEvent::Closed(client) => self.table.on_closed(&client),
            LeaseEvent::Homes(homes) => self.set_homes(now, homes),
            LeaseEvent::Probed { links, http_lag } => {
                self.peers.on_probed(now, &links);
                self.on_lag(now, http_lag);
                if self.peers.is_failover_delayed(&links) {
                    self.table.timers.obstacles.record(now);
                }
            }
            LeaseEvent::Linked(node) => self.peers.on_linked(now, node),
            LeaseEvent::ClusterLoad(signs) => {
                self.peers.set_cluster(now, signs);
                self.table.timers.obstacles.set_ongoing(now, signs.is_obstacle());
            }
            LeaseEvent::Stalled => self.table.on_stall(now),
            LeaseEvent::AskedToMove => self.table.on_asked_to_move(now),
            LeaseEvent::CutOff(is_cut_off) => self.table.set_cut_off(now, is_cut_off),
            LeaseEvent::Stopping => self.table.stop(),
        }
        self.deliver_own(now, first, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let offer = self.table.next_offer_at();
        let offer = offer.filter(|_| self.has_room_for_offers());
        let timeouts =
            [self.table.next_due_at(), self.calls.next_deadline(), offer, self.table.takeover_at()];
        timeouts.into_iter().flatten().min().map(|at| at - CLOCK_LEAD)
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<LeaseEffect>) {
        let (now, first) = (now.monotonic + CLOCK_LEAD, out.len());
        self.table.release_copies_if_due(now);
        for _ in 0..limits::LEASES_DUE_PER_TURN {
            if let Some((number, call)) = self.calls.take_overdue(now) {
                self.on_overdue(now, number, call, out);
            } else if self.table.handle_next_due(now, out) {
                continue;
            } else if self.has_room_for_offers()
                && let Some(offer) = self.table.take_offer(now)
            {
                self.send_offer(now, offer, out);
            } else {
                break;
            }
        }
        self.deliver_own(now, first, out);
    }
}

fn home_is_busy() -> Refusal {
    Refusal::new(RefusalKind::Busy, "the node that holds this registration is busy; retry")
}

fn too_many_requests() -> Refusal {
    let limit = limits::LEASE_CALLS_MAX;
    let reason = format!("too many registrations in progress on one core: limit is {limit}; retry");
    Refusal::new(RefusalKind::Busy, reason)
}

#[cfg(test)]
mod tests;
