//! The consistent-hash ring of nodes: each has points by its weight, and a slot is nearest to the nodes of the points that follow it.

use super::Candidate;
use crate::cluster::slots::Slot;
use crate::model::names::{NodeId, mix};

/// Points of a node for each of its weight. Parts are made equal elsewhere; so many make what a node leaves behind fall to all others.
const POINTS: u64 = 64;

/// Nodes on a circle of 64-bit hashes.
pub(super) struct Ring {
    /// Points with the place of their node among the candidates, in order.
    points: Vec<(u64, usize)>,
    /// The points of each node, in order.
    of_node: Vec<Vec<u64>>,
}

impl Ring {
    pub(super) fn new(nodes: &[Candidate]) -> Self {
        let of_node: Vec<_> = nodes.iter().map(points_of).collect();
        let points = of_node.iter().enumerate();
        let points = points.flat_map(|(node, points)| points.iter().map(move |&at| (at, node)));
        let mut points: Vec<_> = points.collect();
        points.sort_unstable();
        Self { points, of_node }
    }

    /// The nodes in the order in which they follow a slot, around the whole circle: some of them often.
    pub(super) fn clockwise(&self, slot: Slot) -> impl Iterator<Item = usize> + '_ {
        let position = position(slot);
        let start = self.points.partition_point(|&(at, _)| at < position);
        let (before, behind) = self.points.split_at(start);
        behind.iter().chain(before).map(|&(_, node)| node)
    }

    /// How far a node is behind a slot.
    pub(super) fn distance(&self, slot: Slot, node: usize) -> u64 {
        let position = position(slot);
        let points = &self.of_node[node];
        let next = points.partition_point(|&at| at < position);
        // Behind the last comes the first.
        points[next % points.len()].wrapping_sub(position)
    }
}

/// Slots that follow each other stand far apart: one node's neighbours get none of them in a row.
fn position(slot: Slot) -> u64 {
    mix(u64::from(slot.0) + 1)
}

/// They depend on the node alone: what joins or leaves moves no other's.
fn points_of(node: &Candidate) -> Vec<u64> {
    let NodeId(id) = node.id;
    let points = 1..=POINTS * u64::from(node.weight);
    let mut points: Vec<_> = points
        .map(|point| mix(mix(id).wrapping_add(mix(point))))
        .collect();
    points.sort_unstable();
    points
}
