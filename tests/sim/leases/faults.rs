//! The faults of a lease world, one at a time, and how they move the deadlines of the invariants.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::NodeId;

use crate::random::Random;

pub(super) const SESSION_NODES: u64 = 3;
/// How long the cluster takes to declare a node down.
const DETECTION_MS: u64 = 1_500;

#[derive(Clone, Copy, Debug)]
pub(super) enum FaultStep {
    /// The node announces an orderly stop.
    Stop(NodeId),
    Exit(NodeId),
    /// The node is removed from the slot table.
    Remove(NodeId),
    Start(NodeId),
    Stall(NodeId, Duration),
    /// The links between two session nodes are down.
    Cut([NodeId; 2], Duration),
    /// All links of a node go down. It keeps running.
    Partition(NodeId),
    /// It reaches the other session nodes again, and joins as a new incarnation.
    Rejoin(NodeId),
    /// Its link to the data node is back too.
    Relink(NodeId),
}

/// When faults last happened or will end.
#[derive(Debug, Default)]
pub(super) struct FaultHistory {
    /// A node exited or was cut off.
    pub(super) lost_at: Instant,
    /// A node resumed after a stall.
    pub(super) resumed_at: Instant,
    /// A stall or a cut ended.
    pub(super) healed_at: Instant,
}

impl FaultHistory {
    /// When the registrations of the node that exited last are gone.
    pub(super) fn graces_end_at(&self) -> Instant {
        self.lost_at + limits::GRACE + Duration::from_millis(DETECTION_MS + 1_000)
    }
}

/// The steps of one random fault, each with its delay in milliseconds.
pub(super) fn random_fault(random: &mut Random) -> Vec<(u64, FaultStep)> {
    let node = NodeId(1 + random.below(SESSION_NODES));
    let other = NodeId(node.0 % SESSION_NODES + 1);
    let length = Duration::from_millis(2_000 + random.below(3_000));
    let back_ms = 4_000 + random.below(20_000);
    let (exit, remove) = (FaultStep::Exit(node), FaultStep::Remove(node));
    let start = FaultStep::Start(node);
    match random.below(7) {
        0 => vec![(0, exit), (DETECTION_MS, remove), (back_ms, start)],
        // It is back before the cluster has noticed.
        1 => vec![(0, exit), (200 + random.below(1_000), start)],
        2 => vec![
            (0, FaultStep::Stop(node)),
            (3_000, exit),
            (3_000, remove),
            (back_ms, start),
        ],
        3 => vec![(0, FaultStep::Stall(node, length))],
        4 => vec![(0, FaultStep::Cut([node, other], length))],
        _ => {
            let healed_ms = 2_500 + random.below(3_000);
            vec![
                (0, FaultStep::Partition(node)),
                (DETECTION_MS, remove),
                (healed_ms, FaultStep::Rejoin(node)),
                (healed_ms + random.below(2_000), FaultStep::Relink(node)),
            ]
        }
    }
}
