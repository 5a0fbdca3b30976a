//! Zones, and the loss of one with all its disks. No confirmed change and no pushed list may be lost
//! with it.

use rollcall_cluster::slots::plan::{self, Refill};
use rollcall_cluster::slots::{NodeState, SlotRow};

use crate::world::nodes::{SimWorld, node_index};

impl SimWorld {
    pub(in crate::world) fn zone_of(&self, node: usize) -> usize {
        self.scenario.shape.map_or(node % self.scenario.zones, |it| it.zone_of(node))
    }

    /// Now and then crashes all nodes of a zone, if the majority of the meta nodes is elsewhere.
    pub(in crate::world) fn lose_a_zone(&mut self) {
        let scenario = self.scenario;
        if scenario.zones == 1 || scenario.nodes < 3 || !self.random.chance(10) {
            return;
        }
        let zone = self.random.index(scenario.zones);
        let lost = (0..scenario.nodes).filter(|&node| self.zone_of(node) == zone);
        let lost: Vec<_> = lost.collect();
        let lost_meta = lost.iter().filter(|&&it| it < scenario.meta_nodes).count();
        if 2 * lost_meta >= scenario.meta_nodes || !self.is_safe_to_lose() || !self.is_spread() {
            return;
        }
        self.log(|| format!("zone {zone} is lost"));
        for node in lost {
            self.crash(node).journals = None;
        }
    }

    /// Whether the data nodes are in several zones and the leader has nothing left to plan. Reports
    /// a slot that then has its owner and its first replica in one zone.
    fn is_spread(&mut self) -> bool {
        let (state, table) = (self.meta.state(), self.meta.table().expect("it is stable"));
        let copies = state.settings().replicas().unwrap_or(self.scenario.copies);
        let (zones, nodes) = (state.zones(), table.nodes().iter());
        let data = nodes.filter(|node| node.roles.data && node.state != NodeState::Leaving);
        let is_done = zones.count(data.map(|node| node.id)) > 1
            && plan::next(&table, &zones, usize::from(copies), Refill::All).is_empty();
        let zone_of = |node| self.zone_of(node_index(node));
        let is_near = |row: &&SlotRow| row.first_replica.map(zone_of) == Some(zone_of(row.owner));
        let is_idle = table.rows().all(|(_, row)| row.learner().is_none());
        let near = table.rows().map(|(_, row)| row).find(is_near).cloned();
        drop((state, table));
        if let Some(row) = near.filter(|_| is_done && is_idle) {
            self.report(format!("{row:?} has its first replica in the owner's zone"));
        }
        is_done && is_idle
    }
}
