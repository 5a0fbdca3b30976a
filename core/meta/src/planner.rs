//! Decides when the leader plans the next slot table changes, and how long it waits before
//! rebuilding a lost node's replicas.
//!
//! Every node that may become leader tracks all tables, so a new leader also knows which nodes are
//! missing and since when.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limits;
use rollcall_cluster::slots::assigner::{NodeZones, TargetAssignment, assign};
use rollcall_cluster::slots::plan::{self, Refill};
use rollcall_cluster::slots::{
    BatchLimits, NodeState, SlotTable, StoredAmount, TableChange, TableVersion,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{Incarnation, NodeId};

/// What a node reports about itself for the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCondition {
    /// How much it stores.
    pub stored: StoredAmount,
    /// Whether its data links with all members have come up.
    pub is_linked: bool,
}

/// The last plan and the missing nodes.
#[derive(Debug, Default)]
pub struct Planner {
    /// The data nodes of the last table, with their incarnations.
    nodes: Vec<(NodeId, Incarnation)>,
    /// When that set last changed.
    same_since: Instant,
    lost: BTreeMap<NodeId, Instant>,
    zones: NodeZones,
    conditions: BTreeMap<NodeId, NodeCondition>,
    has_stopping_node: bool,
    /// The node that plans.
    leader: Option<NodeId>,
    /// The owners whose last replicas the last plan has kept, until they renew their leases.
    awaited_owners: BTreeSet<NodeId>,
    /// Those that have done so since.
    live_owners: BTreeSet<NodeId>,
    last: Option<LastPlan>,
    target: Option<KeptTarget>,
}

/// The target of the moves in progress. The assigner would shift it a little for each table, and every
/// shift costs further rounds.
#[derive(Debug)]
struct KeptTarget {
    replicas: usize,
    leaving: Vec<NodeId>,
    slots: Vec<TargetAssignment>,
}

/// The inputs and result of the last plan.
#[derive(Clone, Copy, Debug)]
struct LastPlan {
    table_version: TableVersion,
    refill: Refill,
    replicas: usize,
    is_stable: bool,
    at: Instant,
    is_empty: bool,
}

impl Planner {
    /// Records a newer slot table.
    pub fn on_table(&mut self, now: Instant, table: &SlotTable) {
        let data = table.nodes().iter().filter(|node| node.roles.data);
        let nodes: Vec<_> = data.map(|node| (node.id, node.incarnation)).collect();
        let is_there = |node: NodeId| nodes.iter().any(|&(id, _)| id == node);
        for &(node, _) in self.nodes.iter().filter(|(node, _)| !is_there(*node)) {
            if self.lost.len() < limits::NODES_MAX {
                self.lost.insert(node, now);
            }
        }
        self.lost.retain(|node, _| !is_there(*node));
        if self.nodes != nodes {
            self.nodes = nodes;
            self.same_since = now;
            self.target = None;
        }
    }

    /// Sets the zones of the nodes in the last table.
    pub fn set_zones(&mut self, zones: NodeZones) {
        self.zones = zones;
    }

    /// Sets what the members have reported.
    pub fn set_conditions(&mut self, conditions: BTreeMap<NodeId, NodeCondition>) {
        if unlinked(&conditions).ne(unlinked(&self.conditions)) {
            self.last = None;
        }
        self.conditions = conditions;
    }

    /// Sets whether a data node is in an orderly stop.
    pub fn set_has_stopping_node(&mut self, has_stopping_node: bool) {
        self.has_stopping_node = has_stopping_node;
    }

    /// Sets the node that plans. It has no lease, and is known to be alive.
    pub fn set_leader(&mut self, leader: NodeId) {
        self.leader = Some(leader);
    }

    /// Notes that a node is alive. Returns whether a change has waited for that.
    pub fn on_lease_renewed(&mut self, node: NodeId) -> bool {
        let was_awaited = self.awaited_owners.remove(&node);
        if was_awaited {
            self.live_owners.insert(node);
            self.last = None;
        }
        was_awaited
    }

    /// Returns the changes that the leader should propose for this replica count: once per table,
    /// and again if they had no effect. While rebalancing is paused, slots stay where they are.
    pub fn next(
        &mut self,
        now: Instant,
        table: &SlotTable,
        replicas: usize,
        is_paused: bool,
    ) -> Vec<TableChange> {
        let refill = if is_paused { Refill::LastOnly } else { self.refill(now) };
        let is_stable = now.since(self.same_since) >= limits::MEMBERSHIP_STABLE_AFTER;
        let is_planned = self.last.is_some_and(|last| {
            let is_lost = now.since(last.at) >= limits::PLAN_RETRY && !last.is_empty;
            let is_same = (last.table_version, last.refill, last.replicas)
                == (table.version(), refill, replicas);
            is_same && last.is_stable == is_stable && !is_lost
        });
        if is_planned {
            return Vec::new();
        }
        let batch = BatchLimits::of(table, |node| Some(self.conditions.get(&node)?.stored));
        let mut changes = self.next_moves(batch, table, replicas, refill);
        if changes.is_empty() && is_stable {
            changes.extend(plan::settled(table));
        }
        // Each restart skews the first replicas, so a rolling update is not held up for them.
        if changes.is_empty() && is_stable && refill == Refill::All {
            changes = plan::balance_first_replicas(batch, table, &self.zones);
        }
        // Nodes that join together take over together, rather than each in rounds of its own.
        let may_wait =
            refill == Refill::All && now.since(self.same_since) < limits::LINK_FAULT_TIMEOUT;
        let planned = changes.len();
        changes.retain_mut(|change| self.keep_linked_handoffs(table, change, may_wait));
        let is_waiting = may_wait && changes.len() < planned;
        self.awaited_owners.clear();
        changes.retain_mut(|change| self.keep_safe_releases(table, change));
        self.live_owners.clear();
        self.last = Some(LastPlan {
            table_version: table.version(),
            refill,
            replicas,
            is_stable,
            at: now,
            is_empty: changes.is_empty() && !is_waiting,
        });
        changes
    }

    /// Notes that the next plan has to wait. An earlier renewal then does not show that an owner is alive.
    pub fn postpone(&mut self) {
        self.live_owners.clear();
    }

    /// Forgets the target, because another leader has its own.
    pub fn step_down(&mut self) {
        self.target = None;
    }

    fn next_moves(
        &mut self,
        batch: BatchLimits,
        table: &SlotTable,
        replicas: usize,
        refill: Refill,
    ) -> Vec<TableChange> {
        let leaving = table.nodes().iter().filter(|node| node.state == NodeState::Leaving);
        let leaving: Vec<_> = leaving.map(|node| node.id).collect();
        // While replicas are not rebuilt, slots cannot follow a fixed target.
        let is_valid = |it: &KeptTarget| {
            refill == Refill::All && it.replicas == replicas && it.leaving == leaving
        };
        if let Some(target) = self.target.take().filter(is_valid) {
            let changes = plan::next_toward(&target.slots, batch, table, &self.zones, refill);
            let is_moving =
                table.rows().any(|(_, row)| !row.is_complete || row.learner().is_some());
            if is_moving || !changes.is_empty() {
                self.target = Some(target);
                return changes;
            }
        }
        let slots = assign(table, &self.zones, replicas);
        let changes = plan::next_toward(&slots, batch, table, &self.zones, refill);
        if refill == Refill::All && !changes.is_empty() {
            self.target = Some(KeptTarget { replicas, leaving, slots });
        }
        changes
    }

    /// Stops waiting for a lost node to return, so that its replicas are rebuilt.
    pub fn forget(&mut self, node: NodeId) {
        self.lost.remove(&node);
    }

    /// A node gets no slot before its links work: some sessions would not reach the slot, and would
    /// send their publishers again later. The other handoffs wait with it if they `may_wait`.
    /// Returns whether anything is left of the change.
    fn keep_linked_handoffs(
        &self,
        table: &SlotTable,
        change: &mut TableChange,
        may_wait: bool,
    ) -> bool {
        let TableChange::Move(slots) = change else {
            return true;
        };
        let is_linked = |node| self.conditions.get(&node).is_none_or(|it| it.is_linked);
        let planned = slots.len();
        slots.retain(|&slot| table.row(slot).first_replica.is_some_and(is_linked));
        if may_wait { slots.len() == planned } else { !slots.is_empty() }
    }

    /// A slot gives up its last replicas only right after its owner has renewed its lease. The owner may
    /// otherwise have failed unnoticed, and then they are the only copies. Returns whether anything is
    /// left of the change.
    fn keep_safe_releases(&mut self, table: &SlotTable, change: &mut TableChange) -> bool {
        let TableChange::Release { node, slots } = change else {
            return true;
        };
        slots.retain(|&slot| {
            let row = table.row(slot);
            let is_safe = row.first_replica.is_some_and(|it| it != *node)
                || self.leader == Some(row.owner)
                || self.live_owners.contains(&row.owner);
            if !is_safe {
                self.awaited_owners.insert(row.owner);
            }
            is_safe
        });
        !slots.is_empty()
    }

    fn refill(&mut self, now: Instant) -> Refill {
        self.lost.retain(|_, since| now.since(*since) < limits::REFILL_AFTER);
        if self.has_stopping_node {
            Refill::LastDuringStop
        } else if self.lost.is_empty() {
            Refill::All
        } else {
            Refill::Last
        }
    }
}

fn unlinked(conditions: &BTreeMap<NodeId, NodeCondition>) -> impl Iterator<Item = NodeId> {
    let unlinked = conditions.iter().filter(|(_, it)| !it.is_linked);
    unlinked.map(|(&node, _)| node)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use rollcall_cluster::link::Roles;
    use rollcall_cluster::slots::{NodeState, SlotCount, SlotTableNode};
    use rollcall_protocol::model::names::Incarnation;

    const START: Instant = Instant(1_000_000_000);
    const SOON: Duration = Duration::from_millis(1);

    fn node(id: u64) -> SlotTableNode {
        SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        }
    }

    /// Returns a table in which each slot has an owner and two replicas.
    fn table() -> SlotTable {
        let nodes: Vec<_> = (1..=4).map(node).collect();
        let targets =
            rollcall_cluster::slots::assigner::assign_initial(&nodes, SlotCount::new(16), 3);
        let mut table = SlotTable::from_targets(nodes, Vec::new(), &targets);
        let rows = table.rows().map(|(slot, row)| (slot, row.epoch));
        let complete = rows.map(|(slot, slot_epoch)| rollcall_cluster::slots::TakeoverReport {
            slot,
            epoch: slot_epoch,
        });
        let complete = TableChange::Complete(complete.collect());
        let version = table.version().next();
        table.apply(&complete, version);
        table
    }

    fn without(table: &SlotTable, id: u64) -> SlotTable {
        let mut table = table.clone();
        let version = table.version().next();
        assert!(table.mark_down(NodeId(id), Incarnation(id), version));
        table
    }

    fn refills(changes: &[TableChange]) -> bool {
        let mut changes = changes.iter();
        changes.any(|it| matches!(it, TableChange::Follow { .. }))
    }

    #[test]
    fn a_table_is_planned_once_and_again_if_the_plan_was_lost() {
        let (mut planner, table) = (Planner::default(), without(&table(), 4));
        planner.on_table(START, &table);

        let planned = planner.next(START, &table, 3, false);
        let at_once = planner.next(START + SOON, &table, 3, false);
        let later = planner.next(START + limits::PLAN_RETRY, &table, 3, false);

        assert!(!planned.is_empty());
        assert!(at_once.is_empty());
        assert_eq!(later, planned);
    }

    #[test]
    fn replicas_of_a_lost_node_are_rebuilt_only_after_a_delay() {
        let (mut planner, table) = (Planner::default(), table());
        planner.on_table(START, &table);
        let fewer = without(&table, 4);
        planner.on_table(START, &fewer);

        let at_once = planner.next(START, &fewer, 3, false);
        let after = planner.next(START + limits::REFILL_AFTER, &fewer, 3, false);

        assert!(!refills(&at_once), "{at_once:?}");
        assert!(refills(&after), "{after:?}");
    }

    #[test]
    fn previous_replicas_are_forgotten_once_membership_is_stable() {
        let (mut planner, table) = (Planner::default(), table());
        planner.on_table(START, &table);
        let mut back = without(&table, 4);
        let version = back.version().next();
        back.join(node(4), version);
        planner.on_table(START, &back);
        // Only forgetting the previous replicas remains.
        let is_settled = |(_, row): (_, &rollcall_cluster::slots::SlotRow)| row.is_settled();
        assert!(back.rows().any(is_settled) && plan::settled(&back).is_some());

        let mut planned = Vec::new();
        let (mut now, end) = (START, START + limits::MEMBERSHIP_STABLE_AFTER);
        while now <= end {
            for id in 1..=4 {
                planner.on_lease_renewed(NodeId(id));
            }
            planned = planner.next(now, &back, 1, false);
            for change in &planned {
                let version = back.version().next();
                back.apply(change, version);
            }
            assert!(now == end || back.rows().any(|(_, row)| !row.previous_replicas.is_empty()));
            now = now + Duration::from_secs(1);
        }

        assert!(matches!(planned[..], [TableChange::Settled(_)]), "{planned:?}");
    }

    #[test]
    fn a_node_takes_over_slots_as_soon_as_its_links_work() {
        let row = rollcall_cluster::slots::SlotRow {
            first_replica: Some(NodeId(2)),
            ..rollcall_cluster::slots::SlotRow::owned_by(NodeId(1))
        };
        let table = SlotTable::new(
            TableVersion::default(),
            vec![node(1), node(2)],
            Vec::new(),
            vec![row; 2],
        );
        let mut planner = Planner::default();

        let [unlinked, linked] = [false, true].map(|is_linked| {
            let stored = StoredAmount::default();
            planner.set_conditions([(NodeId(2), NodeCondition { stored, is_linked })].into());
            planner.next(START, &table, 2, false)
        });

        assert_eq!(unlinked, []);
        assert!(matches!(linked[..], [TableChange::Move(_)]), "{linked:?}");
    }

    #[test]
    fn the_last_replica_is_released_only_when_its_owner_is_known_to_be_alive() {
        let row = rollcall_cluster::slots::SlotRow {
            first_replica: Some(NodeId(2)),
            ..rollcall_cluster::slots::SlotRow::owned_by(NodeId(1))
        };
        let nodes = vec![node(1), SlotTableNode { state: NodeState::Leaving, ..node(2) }];
        let table = SlotTable::new(TableVersion::default(), nodes, Vec::new(), vec![row; 2]);
        let mut planner = Planner::default();

        // The first renewal comes before the drain.
        let [before, of_another, of_owner] = [1, 2, 1].map(|id| {
            planner.on_lease_renewed(NodeId(id));
            planner.next(START, &table, 2, false)
        });

        assert!(before.is_empty() && of_another.is_empty());
        assert!(matches!(of_owner[..], [TableChange::Release { .. }]), "{of_owner:?}");

        assert_eq!(planner.next(START + limits::PLAN_RETRY, &table, 2, false), []);
        assert!(planner.on_lease_renewed(NodeId(1)));
        planner.postpone();
        assert_eq!(planner.next(START + limits::PLAN_RETRY, &table, 2, false), []);
    }

    #[test]
    fn a_node_that_is_back_is_not_waited_for() {
        let (mut planner, table) = (Planner::default(), table());
        planner.on_table(START, &table);
        let fewer = without(&table, 4);
        planner.on_table(START, &fewer);
        let mut back = fewer.clone();
        let version = back.version().next();
        back.join(node(4), version);
        planner.on_table(START + SOON, &back);

        assert_eq!(planner.refill(START + SOON), Refill::All);
    }
}
