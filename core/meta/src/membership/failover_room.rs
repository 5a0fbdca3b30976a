//! Whether the session nodes have memory for the clients of one that fails.
//!
//! Each node reports how much of its budget its clients use. Each owner reports the size of the listed publishers
//! whose session node is lost. The leader passes both on, and every node draws two conclusions:
//!
//! - It warns if the loss of one session node would not fit.
//! - After a loss, it reserves its part of the memory that the returning providers need. Owners then refuse
//!   new providers earlier, as for a full node.
//!
//! Clients choose their next node without regard to its budget, so each survivor gets an equal part.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Turn;
use super::board::HealthBoard;
use super::event::Action;
use super::steady_clock::SteadyTime;
use crate::cluster::ClusterState;
use crate::limits;
use rollcall_protocol::model::names::{CoreId, NodeId};

/// A node's memory budget, and the part that its own clients use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientMemory {
    /// The bytes of their publishers and subscriptions.
    pub used_bytes: u64,
    /// The budget.
    pub limit_bytes: u64,
}

/// The figures in a node's health report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMemory {
    /// `None` without the session role.
    pub clients: Option<ClientMemory>,
    /// What the publishers in its slots will need when they return from a lost session node.
    pub returning_bytes: u64,
}

/// The figures in the leader's summary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverRoom {
    /// The session nodes that have reported their memory.
    pub sessions: Vec<(NodeId, ClientMemory)>,
    /// The sum of what the owners report.
    pub returning_bytes: u64,
}

/// The loss of a session node that would not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// The node whose loss would fit least.
    pub lost: NodeId,
    /// By how much the others would exceed their budgets.
    pub missing_bytes: u64,
}

impl FailoverRoom {
    /// Collects the members' reports, on the leader.
    pub(super) fn collect(state: &ClusterState, board: &HealthBoard) -> Self {
        let mut room = Self::default();
        for node in state.nodes() {
            let memory = board.of(node).map(|report| report.memory).unwrap_or_default();
            room.sessions.extend(memory.clients.map(|clients| (node.id, clients)));
            room.returning_bytes = room.returning_bytes.saturating_add(memory.returning_bytes);
        }
        room
    }

    /// The worst loss, if any would not fit. The only session node has no other to fit into.
    pub fn shortfall(&self) -> Option<Shortfall> {
        let survivors = self.sessions.len().checked_sub(1).filter(|&count| count > 0)? as u64;
        let shortfalls = self.sessions.iter().map(|&(lost, moving)| {
            let others = self.sessions.iter().filter(|(node, _)| *node != lost);
            let excesses = others.map(|(_, other)| {
                let free = other.limit_bytes.saturating_sub(other.used_bytes);
                (moving.used_bytes / survivors).saturating_sub(free)
            });
            Shortfall { lost, missing_bytes: excesses.sum() }
        });
        shortfalls.max_by_key(|it| it.missing_bytes).filter(|it| it.missing_bytes > 0)
    }
}

/// This node's figures, and the memory that it reserves.
#[derive(Debug, Default)]
pub(super) struct FailoverReserve {
    pub(super) clients: ClientMemory,
    pub(super) returning_bytes: BTreeMap<CoreId, u64>,
    /// What the clients of each failed node last used, for as long as providers may return.
    lost_bytes: BTreeMap<NodeId, u64>,
    /// When the owners have counted the publishers of those nodes at the latest.
    counted_at: SteadyTime,
    /// Their highest count since the first of those failures.
    counted_bytes_max: u64,
    reserved_bytes: u64,
}

impl FailoverReserve {
    pub(super) fn report(&self, turn: &Turn<'_>) -> NodeMemory {
        NodeMemory {
            clients: turn.me.roles.session.then_some(self.clients),
            returning_bytes: self.returning_bytes.values().sum(),
        }
    }

    /// A node has exited, or is removed as failed.
    pub(super) fn on_failed(&mut self, time: SteadyTime, node: NodeId, room: &FailoverRoom) {
        if let Some((_, clients)) = room.sessions.iter().find(|(session, _)| *session == node) {
            self.lost_bytes.insert(node, clients.used_bytes);
            self.counted_at = time + limits::RETURNING_COUNT_DELAY_MAX;
        }
    }

    /// The memory of the clients that have yet to return. Their subscriptions take room too, which no
    /// owner counts, so they are assumed to return in step with the publishers.
    fn expected_bytes(&mut self, time: SteadyTime, counted_bytes: u64) -> u64 {
        let lost_bytes = self.lost_bytes.values().copied().fold(0, u64::saturating_add);
        self.counted_bytes_max = self.counted_bytes_max.max(counted_bytes);
        if time < self.counted_at {
            return lost_bytes.max(counted_bytes);
        }
        if counted_bytes == 0 {
            self.lost_bytes.clear();
            self.counted_bytes_max = 0;
            return 0;
        }
        let missing_share = counted_bytes as f64 / self.counted_bytes_max as f64;
        counted_bytes.max((lost_bytes as f64 * missing_share) as u64)
    }

    fn is_being_removed(&self, time: SteadyTime, node: NodeId) -> bool {
        time < self.counted_at && self.lost_bytes.contains_key(&node)
    }

    pub(super) fn advance(&mut self, turn: &mut Turn<'_>, room: &FailoverRoom) {
        let total = self.expected_bytes(turn.time, room.returning_bytes);
        let mut reserved_bytes = 0;
        if total > 0 && turn.me.roles.session {
            let sessions = turn.state().nodes().filter(|it| it.roles.session);
            let survivors = sessions.filter(|it| !self.is_being_removed(turn.time, it.id)).count();
            let part = total / survivors.max(1) as u64;
            // The margin covers an uneven spread, and the new providers that owners admit before they learn that this node is full.
            reserved_bytes = part.saturating_add(part / 4);
        }
        if std::mem::replace(&mut self.reserved_bytes, reserved_bytes) != reserved_bytes {
            turn.out.push(Action::ReserveForReturning(reserved_bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortfall(nodes: &[(u64, u64)]) -> Option<(u64, u64)> {
        let sessions = (0..).zip(nodes).map(|(node, &(used_bytes, limit_bytes))| {
            (NodeId(node), ClientMemory { used_bytes, limit_bytes })
        });
        let room = FailoverRoom { sessions: sessions.collect(), returning_bytes: 0 };
        room.shortfall().map(|it| (it.lost.0, it.missing_bytes))
    }

    #[test]
    fn a_loss_fits_if_each_survivor_has_room_for_its_part() {
        assert_eq!(shortfall(&[]), None);
        assert_eq!(shortfall(&[(99, 100)]), None);
        assert_eq!(shortfall(&[(50, 100), (50, 100)]), None);
        assert_eq!(shortfall(&[(57, 100), (57, 100)]), Some((1, 14)));
        assert_eq!(shortfall(&[(66, 100), (66, 100), (66, 100)]), None);
        assert_eq!(shortfall(&[(70, 100), (70, 100), (70, 100)]), Some((2, 10)));
        assert_eq!(shortfall(&[(300, 1_000), (0, 1_000), (0, 100)]), Some((0, 50)));
        assert_eq!(shortfall(&[(u64::MAX, 0), (u64::MAX, 0), (1, 0)]), Some((1, u64::MAX - 1)));
    }
}
