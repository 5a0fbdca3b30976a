//! Authorizes the requests about leases, passes them to the home core of their service, and repeats the stale ones.

use std::sync::Arc;

use rollcall_cluster::lease::{LeaseAction, LeaseCall, LeaseOutcome};
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::DataInfoId;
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
    service: DataInfoId,
    attempt: LeaseAttempt,
}

impl<H: TableHost> VirtualConnections<H> {
    /// Authorizes a request, and has the owner of its service carry it out.
    pub fn lease(&mut self, caller: &Caller, request: LeaseRequest, call: H::Call) {
        let service = request.service().clone();
        let lease_call = match self.admit_lease(caller, request) {
            Ok(lease_call) => Arc::new(lease_call),
            Err(refusal) => return self.respond(call, Err(refusal)),
        };
        // During a stall, the client may have given up and made later changes at another node.
        let read_ms = self.condition.date_request(self.now, self.cluster.is_cluster);
        let attempt =
            LeaseAttempt { call: lease_call, read_ms: read_ms.unsigned_abs(), ticket: None };
        self.submit_lease(PendingLease { call, service, attempt });
    }

    fn admit_lease(
        &mut self,
        caller: &Caller,
        request: LeaseRequest,
    ) -> Result<LeaseCall, Refusal> {
        let grant = self.options.guard.authorize(caller, Permission::Publish, request.service())?;
        let call = request.into_call(&grant, |id| self.zone_of(id))?;
        let bytes_max = limits::PUBLISHER_BYTES_MAX;
        if call.action.terms().is_some_and(|terms| terms.boxes.bytes().len() > bytes_max) {
            return Err(RefusalReason::PublisherTooLarge { bytes_max }.into());
        }
        if self.lease_calls >= limits::LEASE_CALLS_MAX {
            return Err(Refusal::new(
                RefusalKind::Busy,
                "too many requests are in progress; retry",
            ));
        }
        Ok(call)
    }

    fn submit_lease(&mut self, lease: PendingLease<H::Call>) {
        let (number, service) = (self.next_number(), lease.service.clone());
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
        let ticket = match result {
            LeaseResult::Decided(LeaseOutcome::Stale, date) if is_recent => Some(date),
            LeaseResult::Interrupted(ticket) => Some(ticket),
            LeaseResult::Decided(..) | LeaseResult::Unanswered => None,
        };
        if ticket.is_some() && !call.action.is_heartbeat() && self.host.is_waiting(&lease.call) {
            lease.attempt.ticket = ticket;
            return self.submit_lease(*lease);
        }
        let reply = self.reply_to(&call.action, result);
        self.respond(lease.call, reply.map(Reply::Lease));
    }

    /// A node that is cut off refuses what its front ends take for a renewal, so that the client goes to another node.
    fn reply_to(&self, action: &LeaseAction, result: LeaseResult) -> Result<LeaseReply, Refusal> {
        let timers = action.terms().map(|terms| terms.timers);
        let default_ms = limits::LEASE_INTERVAL_DEFAULT.as_millis() as u32;
        let interval_ms = timers.map_or(default_ms, |timers| timers.interval_ms);
        let outcome = match result {
            LeaseResult::Decided(outcome, _) => outcome,
            LeaseResult::Interrupted(_) | LeaseResult::Unanswered => LeaseOutcome::Stale,
        };
        if *action == LeaseAction::End {
            self.refuse_if_cut_off()?;
        }
        let is_provider = timers.is_some_and(|timers| timers.unhealthy_after.is_none());
        match outcome {
            LeaseOutcome::Renewed { interval_ms } => Ok(LeaseReply::Renewed { interval_ms }),
            LeaseOutcome::DescriptionDue { interval_ms } => {
                Ok(LeaseReply::FullHeartbeatDue { interval_ms })
            }
            LeaseOutcome::Unchanged if is_provider => Ok(LeaseReply::Renewed { interval_ms }),
            // The other nodes would miss the change, and a Nacos client does not repeat one that has succeeded.
            LeaseOutcome::Changed if self.condition.is_cut_off => {
                Ok(LeaseReply::Renewed { interval_ms })
            }
            LeaseOutcome::Unchanged if self.condition.sends_on(self.now.monotonic) => {
                Ok(LeaseReply::Renewed { interval_ms })
            }
            LeaseOutcome::Added | LeaseOutcome::Changed | LeaseOutcome::Unchanged => {
                Ok(LeaseReply::Registered { interval_ms })
            }
            LeaseOutcome::Ended => Ok(LeaseReply::Ended),
            LeaseOutcome::Unknown => Ok(LeaseReply::Unknown),
            LeaseOutcome::Stale if action.is_heartbeat() => {
                Ok(LeaseReply::FullHeartbeatDue { interval_ms })
            }
            LeaseOutcome::Stale => Err(RefusalReason::Unconfirmed.into()),
            LeaseOutcome::NoRoom(limit) => Err(RefusalReason::from(limit).into()),
            LeaseOutcome::Refused(refusal) => Err(*refusal),
        }
    }
}
