//! The consistent-hash ring. Each node has points in proportion to its weight, and a slot prefers
//! the nodes whose points follow it.

use super::Candidate;
use crate::slots::Slot;
use rollcall_protocol::model::names::{NodeId, mix};

/// Ring points per unit of weight. Quotas equalize the shares; this many points spread a departing
/// node's slots over all other nodes.
const POINTS: u64 = 64;

/// Nodes on a circle of 64-bit hashes.
pub(super) struct HashRing {
    /// The sorted points, each with its node's index among the candidates.
    points: Vec<(u64, usize)>,
    /// The sorted points of each node.
    of_node: Vec<Vec<u64>>,
}

impl HashRing {
    pub(super) fn new(nodes: &[Candidate]) -> Self {
        let of_node: Vec<_> = nodes.iter().map(points_of).collect();
        let points = of_node.iter().enumerate();
        let points = points.flat_map(|(node, points)| points.iter().map(move |&at| (at, node)));
        let mut points: Vec<_> = points.collect();
        points.sort_unstable();
        Self { points, of_node }
    }

    /// Iterates once around the ring from a slot. A node appears once for each of its points.
    pub(super) fn clockwise(&self, slot: Slot) -> impl Iterator<Item = usize> + '_ {
        let position = position(slot);
        let start = self.points.partition_point(|&(at, _)| at < position);
        let (before, after) = self.points.split_at(start);
        after.iter().chain(before).map(|&(_, node)| node)
    }

    /// Returns the clockwise distance from a slot to a node's nearest point.
    pub(super) fn distance(&self, slot: Slot, node: usize) -> u64 {
        let position = position(slot);
        let points = &self.of_node[node];
        let next = points.partition_point(|&at| at < position);
        // Wrap around after the last point.
        points[next % points.len()].wrapping_sub(position)
    }
}

/// Scatters consecutive slots, so that adjacent nodes do not get runs of them.
fn position(slot: Slot) -> u64 {
    mix(u64::from(slot.0) + 1)
}

/// A node's points depend only on that node, so a membership change moves no other points.
fn points_of(node: &Candidate) -> Vec<u64> {
    let NodeId(id) = node.id;
    let points = 1..=POINTS * u64::from(node.weight);
    let mut points: Vec<_> = points.map(|point| mix(mix(id).wrapping_add(mix(point)))).collect();
    points.sort_unstable();
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_points_of_the_ring_are_as_specified() {
        let points = points_of(&Candidate { id: NodeId(7), weight: 2, zone: 0 });

        assert_eq!(points.len(), 128);
        assert_eq!(points[0], 0x189_866a_568f_ccfd);
        assert_eq!(points[127], 0xff36_a4f0_b9fc_f708);
        assert_eq!(position(Slot(3)), 0xb7a4_712c_7456_2914);
    }
}
