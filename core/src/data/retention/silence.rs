//! Keeps the Bolt publishers of a session node that fell silent beyond their grace period.
//!
//! When a process exits, its connections close and its clients reconnect at once. When a node freezes or
//! loses its network, a Bolt client first has to miss several heartbeats. The kernel of a frozen node even
//! accepts the next connection, so SOFARegistry's Java client can return there until it refreshes its
//! server list. The grace periods of gRPC clients always allow for a silent node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::slots::SessionNode;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::membership::AbsentNode;
use crate::model::names::NodeId;
use crate::model::publisher::Holder;

/// Until when the Bolt clients of each silent incarnation are awaited.
#[derive(Debug, Default)]
pub(super) struct SilentSessions {
    deadlines: BTreeMap<(NodeId, u64), Instant>,
    /// When this shard saw the recently lost sessions leave the table.
    lost_at: BTreeMap<(NodeId, u64), Instant>,
}

impl SilentSessions {
    /// Records the loss of a session. The leader reports only later whether it fell silent.
    pub(super) fn on_lost(&mut self, now: Instant, session: &SessionNode) {
        self.lost_at.retain(|_, at| now.since(*at) < limits::SILENT_NODE_GRACE);
        self.lost_at.insert((session.node, session.incarnation.0), now);
    }

    /// Takes the current list of silent session nodes.
    pub(super) fn update(&mut self, now: Now, silent: &[AbsentNode]) {
        let key = |it: &AbsentNode| (it.node.id, it.node.incarnation);
        self.deadlines.retain(|session, deadline| {
            if silent.iter().any(|it| key(it) == *session) {
                return true;
            }
            // A node that has returned still has to read what its clients sent meanwhile.
            *deadline = (*deadline).min(now.monotonic + limits::CATCH_UP_MAX);
            now.monotonic < *deadline
        });
        for node in silent {
            // The leader's clock may differ, so it counts only for a loss that this shard has not seen.
            let age = match self.lost_at.get(&key(node)) {
                Some(&at) => now.monotonic.since(at),
                None => Duration::from_millis(now.wall_ms.saturating_sub(node.since_ms)),
            };
            let left = limits::SILENT_NODE_GRACE.saturating_sub(age);
            self.deadlines.entry(key(node)).or_insert(now.monotonic + left);
        }
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Instant> {
        self.deadlines.values().copied()
    }

    pub(super) fn awaits(&self, now: Instant, holder: Holder) -> bool {
        let deadline = self.deadlines.get(&(holder.node, holder.incarnation));
        !holder.connect_id.is_gateway() && deadline.is_some_and(|&at| now < at)
    }
}
