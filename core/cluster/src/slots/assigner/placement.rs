//! Places each slot on a number of distinct nodes, by quota and then by the ring. A node retains
//! its slots unless it is over quota, or its zone has a copy that another zone lacks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Candidate;
use super::quotas::{quotas, replica_quotas};
use super::ring::HashRing;
use super::zones::count_distinct;
use crate::slots::Slot;

/// The placement of all slots for one role: owner or replica.
pub(super) struct SlotPlacement<'a> {
    nodes: &'a [Candidate],
    ring: &'a HashRing,
    /// The nodes assigned to each slot.
    pub(super) assigned: Vec<Vec<usize>>,
    /// For each slot, the node that is excluded because it is the owner. Empty if no node is
    /// excluded.
    excluded: Vec<usize>,
    loads: Vec<AssignedLoad>,
    /// How many copies of a slot may be in a zone that already has one. `None` if zones do not
    /// matter.
    repeats_max: Option<usize>,
}

/// The assignments of one node.
#[derive(Clone, Default)]
struct AssignedLoad {
    assigned: usize,
    quota: usize,
    /// The number of assignments on each of the node's cores.
    per_core: Vec<usize>,
}

/// Which loads a move must respect: only the nodes', also the receiving core's, or both cores'.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BalanceScope {
    Nodes,
    NextCore,
    BothCores,
}

impl AssignedLoad {
    fn core(&self, slot: Slot) -> usize {
        let cores = u16::try_from(self.per_core.len()).expect("a node's core count fits in u16");
        slot.core(cores).index()
    }

    fn has_room(&self) -> bool {
        self.assigned < self.quota
    }

    fn is_over_quota(&self) -> bool {
        self.assigned > self.quota
    }

    /// Returns the quota of each core under an even split.
    fn core_quota(&self) -> usize {
        self.quota.div_ceil(self.per_core.len())
    }

    fn core_has_room(&self, slot: Slot) -> bool {
        self.per_core[self.core(slot)] < self.core_quota()
    }

    fn is_core_over_quota(&self, slot: Slot) -> bool {
        self.per_core[self.core(slot)] > self.core_quota()
    }

    fn add(&mut self, slot: Slot) {
        let core = self.core(slot);
        self.assigned += 1;
        self.per_core[core] += 1;
    }

    fn remove(&mut self, slot: Slot) {
        let core = self.core(slot);
        self.assigned -= 1;
        self.per_core[core] -= 1;
    }
}

impl<'a> SlotPlacement<'a> {
    pub(super) fn new(
        nodes: &'a [Candidate],
        ring: &'a HashRing,
        assigned: Vec<Vec<usize>>,
        excluded: Vec<usize>,
    ) -> Self {
        let load = |node: &Candidate| AssignedLoad {
            per_core: vec![0; usize::from(node.weight)],
            ..AssignedLoad::default()
        };
        let mut loads: Vec<_> = nodes.iter().map(load).collect();
        for (slot, assigned) in slots(&assigned) {
            assigned.iter().for_each(|&node| loads[node].add(slot));
        }
        Self { nodes, ring, assigned, excluded, loads, repeats_max: None }
    }

    /// Assigns each slot to the given number of nodes. A vacancy goes to one of the slot's
    /// preferred nodes if possible.
    pub(super) fn assign<'b>(&mut self, per_slot: usize, preferred: impl Fn(Slot) -> &'b [usize]) {
        let present: Vec<_> = self.loads.iter().map(|load| load.assigned).collect();
        let quotas = if self.excluded.is_empty() {
            let slots = self.assigned.len();
            let capacity = vec![slots; self.nodes.len()];
            quotas(self.nodes, &present, &capacity, per_slot * slots)
        } else {
            let zones = count_distinct(self.nodes.iter().map(|node| node.zone));
            self.repeats_max = (zones > 1).then(|| (per_slot + 1).saturating_sub(zones));
            replica_quotas(self.nodes, &present, &self.excluded, per_slot)
        };
        for (load, quota) in self.loads.iter_mut().zip(quotas) {
            load.quota = quota;
        }
        for slot in (0..self.assigned.len()).map(slot_at) {
            self.trim(slot, per_slot);
        }
        for slot in (0..self.assigned.len()).map(slot_at) {
            while self.assigned[slot.index()].len() < per_slot {
                let next = self.choose_node(slot, preferred(slot));
                self.assigned[slot.index()].push(next);
                self.loads[next].add(slot);
            }
        }
        let mut offered = (0..self.assigned.len()).map(slot_at).collect();
        (0..self.nodes.len()).for_each(|node| self.fill_quota(node, &mut offered));
    }

    /// Trims a slot to the given number of nodes, and until the missing zones fit. The node
    /// furthest over quota goes first, and the last one on a tie.
    fn trim(&mut self, slot: Slot, per_slot: usize) {
        loop {
            let assigned = &self.assigned[slot.index()];
            let is_spread = self.is_spread(slot, assigned.iter().copied());
            if is_spread && assigned.len() <= per_slot {
                return;
            }
            let may_go = |&index: &usize| is_spread || self.shares_zone(slot, assigned[index]);
            let last = (0..assigned.len())
                .filter(may_go)
                .max_by_key(|&index| self.surplus(assigned[index]));
            let removed =
                self.assigned[slot.index()].remove(last.expect("the slot has at least one node"));
            self.loads[removed].remove(slot);
        }
    }

    /// Chooses the node for a vacancy.
    fn choose_node(&self, slot: Slot, preferred: &[usize]) -> usize {
        let is_eligible = |&node: &usize| {
            let assigned = self.assigned[slot.index()].iter().copied();
            self.is_eligible(slot, node) && self.is_spread(slot, assigned.chain([node]))
        };
        let has_room = |&node: &usize| self.loads[node].has_room() && is_eligible(&node);
        let is_best = |&node: &usize| has_room(&node) && self.loads[node].core_has_room(slot);
        let nearest = |fits: &dyn Fn(&usize) -> bool| {
            // There are far fewer nodes than points on the ring.
            (0..self.nodes.len()).find(fits)?;
            self.ring.clockwise(slot).find(fits)
        };
        let first_choice = preferred.iter().copied().find(has_room);
        first_choice
            .or_else(|| nearest(&is_best))
            .or_else(|| nearest(&has_room))
            .or_else(|| nearest(&is_eligible))
            .expect("there are enough nodes for a slot's replicas")
    }

    /// Fills a node up to its quota with the nearest slots of nodes that are over quota. `offered`
    /// includes all those slots, and only shrinks, because no node goes over quota here.
    fn fill_quota(&mut self, to: usize, offered: &mut Vec<Slot>) {
        if !self.loads[to].has_room() {
            return;
        }
        let is_over_quota = |&node: &usize| self.loads[node].is_over_quota();
        offered.retain(|slot| self.assigned[slot.index()].iter().any(is_over_quota));
        // A node needs few of the slots, so they are sorted only as far as they are visited.
        let distances = offered.iter().map(|&slot| Reverse((self.ring.distance(slot, to), slot)));
        let (mut unvisited, mut nearest) = (BinaryHeap::from_iter(distances), Vec::new());
        for scope in [BalanceScope::BothCores, BalanceScope::NextCore, BalanceScope::Nodes] {
            for rank in 0..offered.len() {
                if !self.loads[to].has_room() {
                    return;
                }
                nearest.extend(unvisited.pop().map(|Reverse((_, slot))| slot));
                let slot = nearest[rank];
                if let Some(index) = self.find_movable(slot, to, scope) {
                    // The remaining nodes keep their rank or move up.
                    let from = self.assigned[slot.index()].remove(index);
                    self.assigned[slot.index()].push(to);
                    self.loads[from].remove(slot);
                    self.loads[to].add(slot);
                }
            }
        }
    }

    /// Returns the index of the slot's assignment that the node `to` may take over.
    fn find_movable(&self, slot: Slot, to: usize, scope: BalanceScope) -> Option<usize> {
        let has_room = scope < BalanceScope::NextCore || self.loads[to].core_has_room(slot);
        if !has_room || !self.is_eligible(slot, to) {
            return None;
        }
        let assigned = &self.assigned[slot.index()];
        let offers = (0..assigned.len()).filter(|&index| {
            let load = &self.loads[assigned[index]];
            let others = assigned.iter().copied().filter(|&it| it != assigned[index]);
            load.is_over_quota()
                && (scope < BalanceScope::BothCores || load.is_core_over_quota(slot))
                && self.is_spread(slot, others.chain([to]))
        });
        offers.max_by_key(|&index| self.surplus(assigned[index]))
    }

    fn is_eligible(&self, slot: Slot, node: usize) -> bool {
        let is_barred = self.excluded.get(slot.index()) == Some(&node);
        !is_barred && !self.assigned[slot.index()].contains(&node)
    }

    /// Returns whether the owner and these replicas leave room for as many zones as possible.
    fn is_spread(&self, slot: Slot, replicas: impl Iterator<Item = usize> + Clone) -> bool {
        self.repeats_max.is_none_or(|repeats_max| {
            let holders = replicas.chain([self.excluded[slot.index()]]);
            let zones = holders.map(|node| self.nodes[node].zone);
            zones.clone().count() - count_distinct(zones) <= repeats_max
        })
    }

    /// Returns whether another copy of the slot is in this node's zone.
    fn shares_zone(&self, slot: Slot, node: usize) -> bool {
        let owner = self.excluded.get(slot.index());
        let mut holders = self.assigned[slot.index()].iter().chain(owner);
        holders.any(|&other| other != node && self.nodes[other].zone == self.nodes[node].zone)
    }

    fn surplus(&self, node: usize) -> usize {
        let load = &self.loads[node];
        load.assigned.saturating_sub(load.quota)
    }
}

fn slot_at(index: usize) -> Slot {
    Slot(u16::try_from(index).expect("slot numbers fit in u16"))
}

fn slots(assigned: &[Vec<usize>]) -> impl Iterator<Item = (Slot, &Vec<usize>)> {
    assigned.iter().enumerate().map(|(index, assigned)| (slot_at(index), assigned))
}
