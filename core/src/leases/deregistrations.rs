//! Sends a deregistration to every node that may hold its lease, and combines their responses.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::calls::Call;
use super::event::LeaseEffect;
use super::message::{CallId, LeaseContent, LeaseWrite};
use super::request::{LeaseAction, LeaseReply};
use super::{Effects, Leases};
use crate::leases::homes::Homes;
use crate::limits;

#[derive(Debug, Default)]
pub(super) struct Deregistrations {
    /// Those in progress, by ticket.
    endings: BTreeMap<u64, Ending>,
    /// The former peers that may return with their leases, and since when they are missing.
    absent: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct Ending {
    /// The number of nodes that have yet to respond.
    waiting: usize,
    /// A node that may hold the lease could not be asked.
    has_missed_node: bool,
    reply: LeaseReply,
}

impl Deregistrations {
    pub(super) fn on_homes_changed(&mut self, now: Instant, before: &Homes, after: &Homes) {
        self.absent.extend(before.peers().map(|node| (node, now)));
        self.absent.retain(|&node, _| !after.has_peer(node));
        while self.absent.len() > limits::MISSING_NODES_MAX {
            self.absent.pop_first();
        }
    }

    fn may_return(&self, now: Instant, node: NodeId) -> bool {
        match self.absent.get(&node) {
            Some(&since) => now.since(since) < limits::LEASE_ABSENT_NODE_TIME,
            None => false,
        }
    }

    fn start(&mut self, now: Instant, ticket: u64, waiting: usize) {
        self.absent.retain(|_, since| now.since(*since) < limits::MISSING_NODE_TTL);
        let has_missed_node = !self.absent.is_empty();
        self.endings
            .insert(ticket, Ending { waiting, has_missed_node, reply: LeaseReply::Unknown });
    }

    pub(super) fn on_unanswered(&mut self, ticket: u64, out: &mut Effects) {
        out.push(LeaseEffect::EndAtOwner(ticket));
        // A slow node may hold the lease, and will end it, so the reply is not `Unknown`.
        self.on_reply(ticket, LeaseReply::Ended, false, out);
    }

    /// Counts one node's part of a deregistration as done.
    pub(super) fn on_reply(
        &mut self,
        ticket: u64,
        reply: LeaseReply,
        is_from_home: bool,
        out: &mut Effects,
    ) {
        let Some(ending) = self.endings.get_mut(&ticket) else {
            return;
        };
        match reply {
            LeaseReply::Ended => ending.reply = LeaseReply::Ended,
            // The home may have restarted. Its previous process's registration is then in its grace period.
            LeaseReply::Unknown if is_from_home => ending.has_missed_node = true,
            _ => {}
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
}

impl Leases {
    pub(super) fn end_everywhere(
        &mut self,
        now: Instant,
        ticket: u64,
        write: &LeaseWrite,
        out: &mut Effects,
    ) {
        let homes = self.homes();
        let nodes: Vec<_> = homes.peers().chain([homes.me().node]).collect();
        let home = homes.place(&write.request.subject).remote_home();
        let home = home.map_or(homes.me().node, |home| home.node);
        self.deregistrations.start(now, ticket, nodes.len());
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
        for node in Vec::from_iter(self.deregistrations.absent.keys().copied()) {
            self.resend_end(now, node, write.clone(), limits::LEASE_END_RESENDS_MAX, out);
        }
    }

    /// Sends a deregistration for which no client waits, if `node` can still be asked.
    pub(super) fn resend_end(
        &mut self,
        now: Instant,
        node: NodeId,
        write: LeaseWrite,
        resends_left: u32,
        out: &mut Effects,
    ) {
        // Resends leave room for the requests of clients.
        let has_room = self.calls.len() < limits::LEASE_CALLS_MAX / 2;
        let is_expected = self.homes().has_peer(node) || self.deregistrations.may_return(now, node);
        if resends_left == 0 || !has_room || !is_expected {
            return;
        }
        let write = LeaseWrite { is_resent: true, is_for_home: false, ..write };
        let call =
            Call::End { ticket: None, node, write: write.clone(), resends_left: resends_left - 1 };
        self.send(now, node, call, LeaseContent::Write(write), out);
    }

    /// Carries out a request. A deregistration is first passed to the nodes that its sender may not reach in time.
    pub(super) fn on_write(
        &mut self,
        now: Instant,
        call: CallId,
        mut write: LeaseWrite,
        out: &mut Effects,
    ) {
        // A deregistration from a removed node has waited for the end of a partition, so it must spare a later registration.
        write.is_resent |= write.request.action == LeaseAction::End
            && self.deregistrations.absent.contains_key(&call.from.node);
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
        self.table.write(now, self.wall_ms, call, write, out);
    }
}
