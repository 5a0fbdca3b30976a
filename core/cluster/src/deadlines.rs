//! The deadlines of a slot's publishers that have no client, as an owner sends them to its replicas.
//!
//! A successor continues them, also if it was not running when they began. They are sent as remaining
//! times, because the clocks of nodes differ.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::slots::SlotTable;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ClientClass, DataInfoId, Incarnation, NodeId};
use rollcall_protocol::model::publisher::Holder;

/// All deadlines of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotDeadlines {
    /// The grace periods of the sessions that are down and have claims in the slot.
    pub sessions: Vec<(GraceGroup, TimeLeft)>,
    /// The grace period of the publishers that were replayed from a journal.
    pub replayed: Option<ReplayedDeadline>,
    /// The delayed mass removals.
    pub holds: Vec<(DataInfoId, TimeLeft)>,
}

/// The claims that share a grace period: those of one kind of client at one incarnation of a session
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GraceGroup {
    /// The session node.
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The kind of client.
    pub class: ClientClass,
}

impl GraceGroup {
    /// The group of this holder's claims.
    pub fn of(holder: Holder) -> Self {
        Self {
            node: holder.node,
            incarnation: Incarnation(holder.incarnation),
            class: holder.connect_id.client_class(),
        }
    }

    /// Whether the table no longer lists the group's session.
    pub fn is_down(self, table: &SlotTable) -> bool {
        ![Holder::OWNER, Holder::LEASE].map(Self::of).contains(&self)
            && table.session(self.node) != Some(self.incarnation)
    }

    /// The grace period, if the shortest one is `configured`.
    pub fn length(self, configured: Duration) -> Duration {
        self.class.times().grace_under(configured, limits::GRACE)
    }
}

/// The end of the grace period of replayed publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedDeadline {
    /// Without a further extension.
    pub left: TimeLeft,
    /// With all extensions.
    pub left_max: TimeLeft,
}

/// The milliseconds until a deadline, or zero if it has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLeft(u32);

impl TimeLeft {
    /// The time from `now` to the deadline.
    pub fn until(deadline: Instant, now: Instant) -> Self {
        Self(u32::try_from(deadline.since(now).as_millis()).unwrap_or(u32::MAX))
    }

    /// The deadline on the receiver's clock.
    pub fn deadline(self, now: Instant) -> Instant {
        now + Duration::from_millis(self.0.into())
    }
}
