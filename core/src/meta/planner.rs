//! Decides when the leader plans the next slot table changes, and how long it waits before
//! rebuilding a lost node's replicas.
//!
//! Every node that may become leader tracks all tables, so a new leader also knows which nodes are
//! missing and since when.

use std::collections::BTreeMap;

use crate::cluster::slots::plan::{self, Refill};
use crate::cluster::slots::{Change, Epoch, Table};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{Incarnation, NodeId};

/// The last plan and the missing nodes.
#[derive(Debug, Default)]
pub struct Planner {
    /// The data nodes of the last table, with their incarnations.
    nodes: Vec<(NodeId, Incarnation)>,
    /// When that set last changed.
    same_since: Instant,
    lost: BTreeMap<NodeId, Instant>,
    last: Option<Plan>,
}

/// The inputs and result of the last plan.
#[derive(Clone, Copy, Debug)]
struct Plan {
    epoch: Epoch,
    refill: Refill,
    copies: usize,
    is_calm: bool,
    at: Instant,
    is_empty: bool,
}

impl Planner {
    /// Records a newer slot table.
    pub fn follow(&mut self, now: Instant, table: &Table) {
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
        }
    }

    /// Returns the changes that the leader should propose for this replica count: once per table,
    /// and again if they had no effect. While rebalancing is paused, slots stay where they are.
    pub fn next(
        &mut self,
        now: Instant,
        table: &Table,
        copies: usize,
        is_kept: bool,
    ) -> Vec<Change> {
        let refill = if is_kept {
            Refill::LastOnly
        } else {
            self.refill(now)
        };
        let is_calm = now.since(self.same_since) >= limits::NODES_CALM;
        let is_planned = self.last.is_some_and(|last| {
            let is_lost = now.since(last.at) >= limits::PLANNED_AGAIN_AFTER && !last.is_empty;
            let is_same = (last.epoch, last.refill, last.copies) == (table.epoch(), refill, copies);
            is_same && last.is_calm == is_calm && !is_lost
        });
        if is_planned {
            return Vec::new();
        }
        let mut changes = plan::next(table, copies, refill);
        if changes.is_empty() && is_calm {
            changes.extend(plan::settled(table));
        }
        self.last = Some(Plan {
            epoch: table.epoch(),
            refill,
            copies,
            is_calm,
            at: now,
            is_empty: changes.is_empty(),
        });
        changes
    }

    fn refill(&mut self, now: Instant) -> Refill {
        self.lost
            .retain(|_, since| now.since(*since) < limits::REFILL_AFTER);
        if self.lost.is_empty() {
            Refill::All
        } else {
            Refill::Last
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{Node, NodeState, SlotCount};
    use crate::model::names::Incarnation;

    const START: Instant = Instant(1_000_000_000);
    const SOON: Duration = Duration::from_millis(1);

    fn node(id: u64) -> Node {
        Node {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        }
    }

    /// Returns a table in which each slot has an owner and two replicas.
    fn table() -> Table {
        let nodes: Vec<_> = (1..=4).map(node).collect();
        let wanted = crate::cluster::slots::assigner::found(&nodes, SlotCount::new(16), 3);
        let mut table = Table::founded(nodes, Vec::new(), &wanted);
        let rows = table.rows().map(|(slot, row)| (slot, row.counter));
        let complete =
            rows.map(|(slot, counter)| crate::cluster::slots::Complete { slot, counter });
        let complete = Change::Complete(complete.collect());
        let epoch = table.epoch().next();
        table.apply(&complete, epoch);
        table
    }

    fn without(table: &Table, id: u64) -> Table {
        let mut table = table.clone();
        let epoch = table.epoch().next();
        assert!(table.lose(NodeId(id), Incarnation(id), epoch));
        table
    }

    fn refills(changes: &[Change]) -> bool {
        let mut changes = changes.iter();
        changes.any(|it| matches!(it, Change::Follow { .. }))
    }

    #[test]
    fn a_table_is_planned_for_once_and_again_where_that_came_to_nothing() {
        let (mut planner, table) = (Planner::default(), without(&table(), 4));
        planner.follow(START, &table);

        let planned = planner.next(START, &table, 3, false);
        let at_once = planner.next(START + SOON, &table, 3, false);
        let later = planner.next(START + limits::PLANNED_AGAIN_AFTER, &table, 3, false);

        assert!(!planned.is_empty());
        assert!(at_once.is_empty());
        assert_eq!(later, planned);
    }

    #[test]
    fn a_node_that_was_lost_may_come_back_before_others_get_all_its_copies() {
        let (mut planner, table) = (Planner::default(), table());
        planner.follow(START, &table);
        let fewer = without(&table, 4);
        planner.follow(START, &fewer);

        let at_once = planner.next(START, &fewer, 3, false);
        let after = planner.next(START + limits::REFILL_AFTER, &fewer, 3, false);

        assert!(!refills(&at_once), "{at_once:?}");
        assert!(refills(&after), "{after:?}");
    }

    #[test]
    fn what_keepers_had_is_given_up_once_the_nodes_have_been_the_same_for_long() {
        let (mut planner, table) = (Planner::default(), table());
        planner.follow(START, &table);
        let mut back = without(&table, 4);
        let epoch = back.epoch().next();
        back.join(node(4), epoch);
        planner.follow(START, &back);
        // Only forgetting the previous replicas remains.
        let is_settled = |(_, row): (_, &crate::cluster::slots::Row)| row.is_settled();
        assert!(back.rows().any(is_settled) && plan::settled(&back).is_some());

        let mut planned = Vec::new();
        let (mut now, end) = (START, START + limits::NODES_CALM);
        while now <= end {
            planned = planner.next(now, &back, 1, false);
            for change in &planned {
                let epoch = back.epoch().next();
                back.apply(change, epoch);
            }
            assert!(now == end || back.rows().any(|(_, row)| !row.keepers.is_empty()));
            now = now + Duration::from_secs(1);
        }

        assert!(matches!(planned[..], [Change::Settled(_)]), "{planned:?}");
    }

    #[test]
    fn a_node_that_is_back_is_not_waited_for() {
        let (mut planner, table) = (Planner::default(), table());
        planner.follow(START, &table);
        let fewer = without(&table, 4);
        planner.follow(START, &fewer);
        let mut back = fewer.clone();
        let epoch = back.epoch().next();
        back.join(node(4), epoch);
        planner.follow(START + SOON, &back);

        assert_eq!(planner.refill(START + SOON), Refill::All);
    }
}
