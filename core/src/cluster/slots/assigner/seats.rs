//! Places each slot on a number of distinct nodes, by quota and then by the ring. A node retains
//! its slots unless it is over quota.

use super::Candidate;
use super::quotas::quotas;
use super::ring::Ring;
use crate::cluster::slots::Slot;

/// The placement of all slots for one role: owner or replica.
pub(super) struct Seats<'a> {
    nodes: &'a [Candidate],
    ring: &'a Ring,
    /// The nodes assigned to each slot.
    pub(super) held: Vec<Vec<usize>>,
    /// For each slot, the node that is excluded because it is the owner. Empty if no node is
    /// excluded.
    barred: Vec<usize>,
    loads: Vec<Load>,
}

/// The assignments of one node.
#[derive(Clone, Default)]
struct Load {
    seats: usize,
    quota: usize,
    /// The number of assignments on each of the node's cores.
    of_core: Vec<usize>,
}

/// Which loads a move must respect: only the nodes', also the receiving core's, or both cores'.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Care {
    Nodes,
    NextCore,
    BothCores,
}

impl Load {
    fn core(&self, slot: Slot) -> usize {
        let cores = u16::try_from(self.of_core.len()).expect("a node's weight is its cores");
        slot.core(cores).index()
    }

    fn has_room(&self) -> bool {
        self.seats < self.quota
    }

    fn has_too_many(&self) -> bool {
        self.seats > self.quota
    }

    /// Returns the quota of each core under an even split.
    fn core_quota(&self) -> usize {
        self.quota.div_ceil(self.of_core.len())
    }

    fn core_has_room(&self, slot: Slot) -> bool {
        self.of_core[self.core(slot)] < self.core_quota()
    }

    fn core_has_too_many(&self, slot: Slot) -> bool {
        self.of_core[self.core(slot)] > self.core_quota()
    }

    fn add(&mut self, slot: Slot) {
        let core = self.core(slot);
        self.seats += 1;
        self.of_core[core] += 1;
    }

    fn remove(&mut self, slot: Slot) {
        let core = self.core(slot);
        self.seats -= 1;
        self.of_core[core] -= 1;
    }
}

impl<'a> Seats<'a> {
    pub(super) fn new(
        nodes: &'a [Candidate],
        ring: &'a Ring,
        held: Vec<Vec<usize>>,
        barred: Vec<usize>,
    ) -> Self {
        let load = |node: &Candidate| Load {
            of_core: vec![0; usize::from(node.weight)],
            ..Load::default()
        };
        let mut loads: Vec<_> = nodes.iter().map(load).collect();
        for (slot, held) in slots(&held) {
            held.iter().for_each(|&node| loads[node].add(slot));
        }
        Self {
            nodes,
            ring,
            held,
            barred,
            loads,
        }
    }

    /// Assigns each slot to the given number of nodes. A vacancy goes to one of the slot's
    /// preferred nodes if possible.
    pub(super) fn settle<'b>(&mut self, each: usize, heirs: impl Fn(Slot) -> &'b [usize]) {
        let present: Vec<_> = self.loads.iter().map(|load| load.seats).collect();
        let mut may_have = vec![self.held.len(); self.nodes.len()];
        self.barred.iter().for_each(|&node| may_have[node] -= 1);
        let quotas = quotas(self.nodes, &present, &may_have, each * self.held.len());
        for (load, quota) in self.loads.iter_mut().zip(quotas) {
            load.quota = quota;
        }
        for slot in (0..self.held.len()).map(slot_at) {
            self.dismiss(slot, each);
        }
        for slot in (0..self.held.len()).map(slot_at) {
            while self.held[slot.index()].len() < each {
                let next = self.next(slot, heirs(slot));
                self.held[slot.index()].push(next);
                self.loads[next].add(slot);
            }
        }
        (0..self.nodes.len()).for_each(|node| self.fetch(node));
    }

    /// Trims a slot to the given number of nodes. The node furthest over quota goes first, and the
    /// last one on a tie.
    fn dismiss(&mut self, slot: Slot, each: usize) {
        while self.held[slot.index()].len() > each {
            let held = &self.held[slot.index()];
            let last = (0..held.len()).max_by_key(|&place| self.too_many(held[place]));
            let gone = self.held[slot.index()].remove(last.expect("more than none"));
            self.loads[gone].remove(slot);
        }
    }

    /// Chooses the node for a vacancy.
    fn next(&self, slot: Slot, heirs: &[usize]) -> usize {
        let may = |&node: &usize| self.may_have(slot, node);
        let has_room = |&node: &usize| may(&node) && self.loads[node].has_room();
        let is_best = |&node: &usize| has_room(&node) && self.loads[node].core_has_room(slot);
        let around = || self.ring.clockwise(slot);
        let heir = heirs.iter().copied().find(has_room);
        heir.or_else(|| around().find(is_best))
            .or_else(|| around().find(has_room))
            .or_else(|| around().find(may))
            .expect("there are more nodes than seats of a slot")
    }

    /// Fills a node up to its quota with the nearest slots of nodes that are over quota.
    fn fetch(&mut self, to: usize) {
        if !self.loads[to].has_room() {
            return;
        }
        let mut nearest: Vec<_> = (0..self.held.len()).map(slot_at).collect();
        nearest.sort_by_cached_key(|&slot| self.ring.distance(slot, to));
        for care in [Care::BothCores, Care::NextCore, Care::Nodes] {
            for &slot in &nearest {
                if !self.loads[to].has_room() {
                    return;
                }
                if let Some(place) = self.offered(slot, to, care) {
                    // The remaining nodes keep their rank or move up.
                    let from = self.held[slot.index()].remove(place);
                    self.held[slot.index()].push(to);
                    self.loads[from].remove(slot);
                    self.loads[to].add(slot);
                }
            }
        }
    }

    /// Returns the index of the slot's assignment that the node `to` may take over.
    fn offered(&self, slot: Slot, to: usize, care: Care) -> Option<usize> {
        let is_welcome = care < Care::NextCore || self.loads[to].core_has_room(slot);
        if !is_welcome || !self.may_have(slot, to) {
            return None;
        }
        let held = &self.held[slot.index()];
        let offers = (0..held.len()).filter(|&place| {
            let load = &self.loads[held[place]];
            load.has_too_many() && (care < Care::BothCores || load.core_has_too_many(slot))
        });
        offers.max_by_key(|&place| self.too_many(held[place]))
    }

    fn may_have(&self, slot: Slot, node: usize) -> bool {
        let is_barred = self.barred.get(slot.index()) == Some(&node);
        !is_barred && !self.held[slot.index()].contains(&node)
    }

    fn too_many(&self, node: usize) -> usize {
        let load = &self.loads[node];
        load.seats.saturating_sub(load.quota)
    }
}

fn slot_at(place: usize) -> Slot {
    Slot(u16::try_from(place).expect("slots are numbered in 16 bits"))
}

fn slots(held: &[Vec<usize>]) -> impl Iterator<Item = (Slot, &Vec<usize>)> {
    held.iter()
        .enumerate()
        .map(|(place, held)| (slot_at(place), held))
}
