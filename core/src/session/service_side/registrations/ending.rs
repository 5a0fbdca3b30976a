//! Why a connection's claim ends.

use rollcall_cluster::history::{Cause, CauseHint, HintKind};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Precedence;

use super::RegistrationAction;

/// The cause of a removal, and whether its client may be reconnecting.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClaimEnding {
    pub(super) cause: Cause,
    pub(super) may_return: bool,
}

impl ClaimEnding {
    /// The client closed its connection.
    pub(super) const CLOSED: Self = Self { cause: Cause::ConnectionClosed, may_return: true };
    /// The connection was idle for too long.
    pub(super) const SILENT: Self = Self { cause: Cause::HeartbeatTimeout, may_return: true };

    /// The tombstone that the removal of a claim leaves. A node that hands a registration over, undoes it, or
    /// misses its renewals, does not know that the provider is gone. Its tombstone must not hide
    /// the older claim that another node resyncs later.
    pub(super) fn tombstone(self, claim: Precedence) -> Precedence {
        match self.cause {
            Cause::Moved | Cause::Refused | Cause::HeartbeatTimeout if !self.may_return => {
                Precedence { version: claim.version, ..Precedence::LOWEST }
            }
            _ => claim,
        }
    }

    /// The hint for the owner, unless the removal itself implies the cause.
    pub(super) fn explain(
        self,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> Option<RegistrationAction> {
        (self.cause != Cause::implied_by_removal(self.may_return)).then(|| {
            let hint = CauseHint::new(HintKind::Removal, service, id, self.cause);
            RegistrationAction::Cause(service.clone(), hint)
        })
    }
}

/// An ending that is final.
impl From<Cause> for ClaimEnding {
    fn from(cause: Cause) -> Self {
        let may_return = false;
        Self { cause, may_return }
    }
}
