//! Requests that wait for their response, and the work that the registrations leave to the service
//! side.

use std::time::Duration;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::history::CauseHint;
use rollcall_protocol::model::names::{CoreId, DataInfoId, RegisterId};

use crate::limits;
use crate::session::core_message::{CountChange, RequestOrigin, ServiceRefusal};
use crate::session::refusal::RefusalReason;

/// A request that has not been answered yet.
#[derive(Debug)]
pub(in crate::session) struct PendingResponse {
    pub(in crate::session) origin: RequestOrigin,
    pub(in crate::session) register_id: RegisterId,
    pub(in crate::session) version: i64,
    pub(in crate::session) count_change: CountChange,
    /// The number of resend intervals that the request has waited.
    pub(super) intervals: u8,
    pub(in crate::session) kind: ResponseKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum ResponseKind {
    /// The response echoes the request.
    Single,
    /// It counts toward the response to a recorded batch.
    BatchPart,
}

impl PendingResponse {
    pub(in crate::session) fn new(
        origin: RequestOrigin,
        register_id: RegisterId,
        version: i64,
    ) -> Self {
        Self {
            origin,
            register_id,
            version,
            count_change: CountChange::Unchanged,
            intervals: 0,
            kind: ResponseKind::Single,
        }
    }

    pub(in crate::session) fn for_part(origin: RequestOrigin, register_id: RegisterId) -> Self {
        Self { kind: ResponseKind::BatchPart, ..Self::new(origin, register_id, 0) }
    }

    /// How long the request has waited, in whole resend intervals.
    pub(super) fn waited(&self) -> Duration {
        limits::RESEND_AFTER * u32::from(self.intervals)
    }

    /// Whether the client of this deregistration cannot have registered again, as far as clocks can tell. A gRPC client waits
    /// for this response.
    pub(super) fn precludes_new_claim(&self) -> bool {
        let skew = Duration::from_millis(limits::DEREGISTRATION_SKEW_MS.unsigned_abs());
        self.origin.connect_id.is_grpc() || self.waited() < skew
    }

    pub(in crate::session) fn accepted(self) -> RegistrationAction {
        let outcome = Ok(self.count_change);
        RegistrationAction::Respond { pending: self, outcome }
    }

    pub(super) fn refused(
        self,
        data_info_id: DataInfoId,
        refusal: RefusalReason,
    ) -> RegistrationAction {
        let mut denied = ServiceRefusal::new(data_info_id, refusal);
        let is_kept = match self.kind {
            ResponseKind::BatchPart => denied.refusal.is_stored(),
            _ => denied.refusal == RefusalReason::Unconfirmed,
        };
        if is_kept {
            denied.count_change = self.count_change;
        }
        RegistrationAction::Respond { pending: self, outcome: Err(Box::new(denied)) }
    }
}

/// Work that the registrations leave to the service side.
#[derive(Debug)]
pub(in crate::session) enum RegistrationAction {
    Respond {
        pending: PendingResponse,
        outcome: Result<CountChange, Box<ServiceRefusal>>,
    },
    ToOwner(ToData),
    /// The cause of the removal that follows.
    Cause(DataInfoId, CauseHint),
    /// A response is delayed. Its credit returns early, so that it blocks no other client.
    ReturnCredit {
        core: CoreId,
        credit: u16,
    },
    /// A request waits for a change in a degraded slot.
    AnswerWhenVisible {
        data_info_id: DataInfoId,
        token: Token,
    },
}
