//! Why a list is not current.

use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::Name;

use crate::session::introduction::ServerStatus;

/// The most characters of a server's or the host's message that are kept.
const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub(super) enum Cause {
    Unreachable(Message),
    OwnCluster,
    SecondName(Name),
    Blocked,
    PushesStopped,
    Degraded,
    Refused(Arc<str>),
    NoMemory,
    Unanswered,
    Behind,
    Rebuilt,
}

impl ToMessage for Cause {
    fn to_message(&self) -> Message {
        match self {
            Self::Unreachable(cause) => {
                message!("center_unreachable", "unreachable: {cause}", cause)
            }
            Self::OwnCluster => message!("center_is_own", "its address leads to this cluster"),
            Self::SecondName(name) => message!(
                "center_is_duplicate",
                "it is the same cluster as data center {name}",
                name
            ),
            Self::Blocked => message!(
                "center_blacklisted",
                "it has blacklisted or disabled this node as a subscriber"
            ),
            Self::PushesStopped => message!("center_pushes_stopped", "it has stopped pushes"),
            Self::Degraded => message!("center_cut_off", "the server is cut off from its cluster"),
            Self::Refused(detail) => message!(
                "center_subscription_refused",
                "it refused the subscription: {detail}",
                detail
            ),
            Self::NoMemory => message!(
                "center_no_memory",
                "this node has no memory for the list; see [session] published_bytes_max"
            ),
            Self::Unanswered => message!("center_no_list", "it has not sent the list"),
            Self::Behind => {
                message!("center_older_list", "the server has only an older or partial list")
            }
            Self::Rebuilt => message!(
                "center_rebuilt",
                "it was rebuilt or has lost the list; the former providers stay while they may return"
            ),
        }
    }
}

impl Cause {
    /// What keeps all lists of a connection from being current.
    pub(super) fn of_status(status: ServerStatus) -> Option<Self> {
        let causes = [
            (status.is_blocked, Self::Blocked),
            (status.is_degraded, Self::Degraded),
            (status.is_push_stopped, Self::PushesStopped),
        ];
        causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
    }

    /// Whether the list counts as refused. Otherwise it is stale.
    pub(super) fn is_refusal(&self) -> bool {
        self.is_wrong_cluster() || matches!(self, Self::Blocked | Self::Refused(_) | Self::NoMemory)
    }

    pub(super) fn is_wrong_cluster(&self) -> bool {
        matches!(self, Self::OwnCluster | Self::SecondName(_))
    }

    /// Whether only the details differ.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

/// A cause, and since when its subject has not been current.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) cause: Cause,
    pub(super) since: Instant,
}

pub(super) fn shortened(message: &str) -> Arc<str> {
    message.chars().take(MESSAGE_CHARS_MAX).collect::<String>().into()
}
