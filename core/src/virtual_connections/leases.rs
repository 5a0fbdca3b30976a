//! Authorizes the requests about leases, passes them to the home core of their service, and repeats the stale ones.

use std::sync::Arc;

use rollcall_cluster::lease::{LeaseAction, LeaseOutcome};
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::requests::Pending;
use super::{Reply, TableHost, VirtualConnections};
use crate::access::Caller;
use crate::leases::{LeaseAttempt, LeaseReply, LeaseRequest, LeaseResult};
use crate::limits;
use crate::session::RefusalReason;
use crate::session::core_message::{Barrier, BarrierKind};

/// A call that awaits the result of its latest attempt.
pub(super) struct PendingLease<C> {
    call: C,
    attempt: LeaseAttempt,
}

impl<H: TableHost> VirtualConnections<H> {
    /// Authorizes a request, and has the owner of its service carry it out.
    pub fn lease(&mut self, caller: &Caller, request: LeaseRequest, call: H::Call) {
        match self.admit_lease(caller, request) {
            Ok(attempt) => self.submit_lease(PendingLease { call, attempt }),
            Err(refusal) => self.respond(call, Err(refusal)),
        }
    }

    fn admit_lease(&mut self, by: &Caller, request: LeaseRequest) -> Result<LeaseAttempt, Refusal> {
        let grant = self.options.guard.authorize(by, Permission::Publish, &request.service)?;
        self.refuse_if_removed()?;
        let call = request.into_call(&grant, |id| self.zone_of(id))?;
        let bytes_max = limits::PUBLISHER_BYTES_MAX;
        if call.action.terms().is_some_and(|terms| terms.boxes.bytes().len() > bytes_max) {
            return Err(RefusalReason::PublisherTooLarge { bytes_max }.into());
        }
        if self.lease_calls >= limits::LEASE_CALLS_MAX {
            let reason = "too many requests are in progress; retry";
            return Err(Refusal::new(RefusalKind::Busy, reason));
        }
        // During a stall, the client may have given up and made later changes at another node.
        let read_ms = self.condition.date_request(self.now, self.cluster.is_cluster).unsigned_abs();
        Ok(LeaseAttempt { call: Arc::new(call), read_ms, ticket: None })
    }

    fn submit_lease(&mut self, lease: PendingLease<H::Call>) {
        let (number, service) = (self.next_number(), lease.attempt.call.service.clone());
        let kind = BarrierKind::Lease(Box::new(lease.attempt.clone()));
        self.barriers.push(Barrier { number, service, kind });
        self.pending.insert(number, Pending::Lease(Box::new(lease)));
        self.lease_calls += 1;
    }

    pub(super) fn on_lease_result(&mut self, number: u32, result: LeaseResult) {
        let Some(Pending::Lease(mut lease)) = self.pending.remove(&number) else {
            return;
        };
        self.lease_calls -= 1;
        let LeaseAttempt { call, read_ms, .. } = &lease.attempt;
        let is_recent = self.now.wall_ms.abs_diff(*read_ms) < limits::LEASE_RETRY_AGE_MS_MAX;
        let (outcome, ticket) = match result {
            LeaseResult::Decided(it @ LeaseOutcome::Stale(_), date) if is_recent => {
                (it, Some(date))
            }
            LeaseResult::Decided(outcome, _) => (outcome, None),
            LeaseResult::Interrupted(ticket) => (LeaseOutcome::STALE, Some(ticket)),
        };
        if ticket.is_some() && !call.action.is_heartbeat() && self.host.is_waiting(&lease.call) {
            lease.attempt.ticket = ticket;
            return self.submit_lease(*lease);
        }
        let reply = self.reply_to(&call.action, outcome);
        self.respond(lease.call, reply.map(Reply::Lease));
    }

    /// A node that is cut off refuses what its front ends take for a renewal, so that the client goes to another node.
    fn reply_to(&self, action: &LeaseAction, outcome: LeaseOutcome) -> Result<LeaseReply, Refusal> {
        let timers = action.terms().map(|terms| terms.timers);
        let default_ms = limits::LEASE_INTERVAL_DEFAULT.as_millis() as u32;
        let interval_ms = timers.map_or(default_ms, |timers| timers.interval_ms);
        if *action == LeaseAction::End {
            self.refuse_if_cut_off()?;
        }
        let is_provider = timers.is_some_and(|timers| timers.unhealthy_after.is_none());
        let is_renewal = match outcome {
            LeaseOutcome::Unchanged => is_provider || self.condition.sends_on(self.now.monotonic),
            // The other nodes would miss the change, and a Nacos client does not repeat one that has succeeded.
            LeaseOutcome::Changed => self.condition.is_cut_off,
            _ => false,
        };
        match outcome {
            _ if is_renewal => Ok(LeaseReply::Renewed { interval_ms }),
            LeaseOutcome::Renewed { interval_ms, wants_full } => Ok(match wants_full {
                true => LeaseReply::FullHeartbeatDue { interval_ms },
                false => LeaseReply::Renewed { interval_ms },
            }),
            LeaseOutcome::Added | LeaseOutcome::Changed | LeaseOutcome::Unchanged => {
                Ok(LeaseReply::Registered { interval_ms })
            }
            LeaseOutcome::Ended => Ok(LeaseReply::Ended),
            LeaseOutcome::Unknown => Ok(LeaseReply::Unknown),
            LeaseOutcome::Stale(_) if action.is_heartbeat() => {
                Ok(LeaseReply::FullHeartbeatDue { interval_ms })
            }
            LeaseOutcome::Stale(_) => Err(RefusalReason::Unconfirmed.into()),
            LeaseOutcome::NoRoom(limit) => Err(RefusalReason::from(limit).into()),
            LeaseOutcome::Refused(refusal) => Err(*refusal),
        }
    }
}
