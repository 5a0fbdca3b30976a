//! Forwards a client's request to the home of its lease, and serves it on this node if the home has failed.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::calls::{Call, ForwardedWrite, too_many_requests};
use super::event::LeaseEffect;
use super::message::{LeaseContent, LeaseWrite};
use super::request::{LeaseAction, LeaseReply};
use super::{Effects, Leases};
use crate::limits;

impl Leases {
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        ticket: u64,
        write: LeaseWrite,
        out: &mut Effects,
    ) {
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

    pub(super) fn on_home_response(
        &mut self,
        now: Instant,
        call: ForwardedWrite,
        response: LeaseContent,
        out: &mut Effects,
    ) {
        match response {
            LeaseContent::Written(reply) => {
                // A registration may have waited for a failover instead.
                if call.is_extended
                    && matches!(
                        reply,
                        LeaseReply::Renewed { .. } | LeaseReply::FullHeartbeatDue { .. }
                    )
                {
                    self.on_lag(now, now.since(call.sent_at));
                }
                out.push(LeaseEffect::Reply(call.ticket, Ok(reply)));
            }
            LeaseContent::Outranked(stamp) if stamp > call.write.stamp && !call.is_old(now) => {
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

    /// Keeps a request waiting for a home that is alive.
    pub(super) fn on_overdue(&mut self, now: Instant, number: u64, call: Call, out: &mut Effects) {
        let Call::Forwarded(mut call) = call else {
            return self.on_unanswered(now, call, out);
        };
        let until = match self.peers.expects_until(now, call.home, call.sent_at) {
            Some(until) if self.may_wait_for(now, call.home) => until,
            _ => return self.fall_back(now, call, out),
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
        !self.table.is_moving(now) && !homes.is_stopping(home) && homes.has_peer(home)
    }

    /// Serves a request that its home has not, unless that home is only slow or the request is too old.
    pub(super) fn fall_back(&mut self, now: Instant, call: ForwardedWrite, out: &mut Effects) {
        if call.is_old(now)
            || self.peers.is_slow(now, call.home) && self.may_wait_for(now, call.home)
        {
            return out.push(LeaseEffect::Reply(call.ticket, Err(home_is_busy())));
        }
        self.serve_here(now, call.ticket, call.write, out);
    }
}

fn home_is_busy() -> Refusal {
    Refusal::new(RefusalKind::Busy, "the node that holds this registration is busy; retry")
}
