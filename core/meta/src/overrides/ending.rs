//! The automatic end of one entry of an override.
//!
//! Time passes between the decision and its commit, in which the instance may register again and
//! get a new override. So an ending remembers the override that it was decided for, and removes
//! only what is unchanged.

use crate::limits;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;

use super::record::{Author, Override, Scope};

/// A decision to end an entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Ending {
    pub service: DataInfoId,
    pub address: InstanceAddress,
    /// Why the entry ends.
    pub reason: EndReason,
    /// The scope of the entry, or the owner that deregistered.
    pub(super) scope: Scope,
    pub(super) seen: Override,
}

/// Why an entry ends without being lifted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndReason {
    /// The provider deregistered the instance.
    Deregistered,
    /// The instance has been gone for [`limits::OVERRIDE_TTL`].
    Gone,
    /// The author may not publish the service any more.
    Revoked,
}

impl Override {
    /// Returns the override after an ending.
    #[must_use]
    pub fn ended(&self, ending: &Ending) -> Self {
        let (scope, mut next) = (ending.scope, self.clone());
        let entry = self.entry(scope);
        if entry != ending.seen.entry(scope) || entry.is_some_and(|it| it.is_pinned) {
            return next;
        }
        let shared = [self, &ending.seen].map(|it| {
            let all = it.entry(Scope::All)?;
            Some((&all.edits, all.registration(scope)))
        });
        if ending.reason == EndReason::Deregistered && shared[0] == shared[1] {
            next.release(scope, &Author::Operator);
        } else {
            next.take(scope);
        }
        next.pruned()
    }
}

impl ToMessage for EndReason {
    fn to_message(&self) -> Message {
        match self {
            Self::Deregistered => {
                message!("override_deregistered", "the provider deregistered the instance")
            }
            Self::Gone => {
                let seconds = limits::OVERRIDE_TTL.as_secs();
                message!("override_expired", "the instance has been gone for {seconds} s", seconds)
            }
            Self::Revoked => {
                message!("override_revoked", "its author may not publish the service any more")
            }
        }
    }
}
