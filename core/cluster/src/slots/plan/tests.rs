//! Tests that run plans to completion, with owners that report immediately.

use super::super::assigner::TargetAssignment;
use super::super::{InSyncReport, SlotCount, SlotTableNode, TableVersion, TakeoverReport};
use super::*;
use crate::limits;
use crate::link::Roles;
use rollcall_protocol::model::names::{Incarnation, mix};

mod first_replicas;
mod zones;

const REPLICAS: usize = 3;
const SLOTS: SlotCount = SlotCount::new(256);

fn node(id: u64, incarnation: u64) -> SlotTableNode {
    SlotTableNode {
        id: NodeId(id),
        incarnation: Incarnation(incarnation),
        roles: Roles { session: true, data: true, meta: false },
        weight: 1 + (id % 3) as u16,
        state: NodeState::Join,
        has_previous_data: true,
    }
}

fn apply(table: &mut SlotTable, change: &TableChange) -> bool {
    table.apply(change, table.version().next())
}

fn join(table: &mut SlotTable, node: SlotTableNode) {
    table.join(node, table.version().next());
}

/// Returns the reports of all owners for this table.
fn reports(table: &SlotTable) -> [TableChange; 2] {
    let incomplete = table.rows().filter(|(_, row)| !row.is_complete);
    let complete = incomplete.map(|(slot, row)| TakeoverReport { slot, epoch: row.epoch });
    let in_sync = table.rows().filter_map(|(slot, row)| {
        let learner = row.learner()?;
        Some(InSyncReport {
            slot,
            epoch: row.epoch,
            learner: learner.node,
            incarnation: table.node(learner.node)?.incarnation,
            since: learner.since,
        })
    });
    [TableChange::Complete(complete.collect()), TableChange::InSync(in_sync.collect())]
}

/// Returns the highest number of slots being transferred to one node.
fn most_transfers(table: &SlotTable) -> usize {
    let counts = table.nodes().iter().map(|node| {
        let rows = table.rows();
        rows.filter(|(_, row)| transfer_targets(row).any(|it| it == node.id)).count()
    });
    counts.max().unwrap_or(0)
}

/// Applies plans until there is nothing left to plan.
fn run_plans(table: &mut SlotTable, refill: Refill) {
    run_plans_in(table, &NodeZones::default(), refill);
}

fn run_plans_in(table: &mut SlotTable, zones: &NodeZones, refill: Refill) {
    for _ in 0..2_000 {
        let changes = next(table, zones, REPLICAS, refill);
        // A follower becomes a learner without a plan when the first replica is lost.
        let bound = limits::SLOT_TRANSFERS_MAX.max(most_transfers(table));
        let before: Vec<BTreeSet<_>> =
            table.rows().map(|(_, row)| row.holders().collect()).collect();
        for change in &changes {
            assert!(apply(table, change), "planned and does not fit: {change:?}");
        }
        assert!(most_transfers(table) <= bound);
        for ((_, row), before) in table.rows().zip(before) {
            let full = REPLICAS.min(table.nodes().len());
            let retained = row.holders().filter(|node| before.contains(node)).count();
            assert!(retained >= before.len().min(full), "a copy went too early");
        }
        let reported = reports(table).map(|report| apply(table, &report));
        if changes.is_empty() && reported == [false, false] {
            return;
        }
    }
    panic!("the plans have no end");
}

fn assert_at_target(table: &SlotTable) {
    for ((slot, row), target) in
        table.rows().zip(assigner::assign(table, &NodeZones::default(), REPLICAS))
    {
        let TargetAssignment { owner, replicas } = target;
        assert_eq!(row.owner, owner, "{slot:?}");
        let has: BTreeSet<_> = row.holders().skip(1).collect();
        assert_eq!(has, replicas.into_iter().collect(), "{slot:?}");
        assert!(row.first_replica.is_some() || table.nodes().len() == 1);
        assert!(row.is_complete && row.learner().is_none());
    }
}

#[test]
fn while_paused_only_slots_with_one_holder_are_replicated() {
    let mut table = cluster(2);
    join(&mut table, node(3, 3));
    assert!(next(&table, &NodeZones::default(), REPLICAS, Refill::LastOnly).is_empty());

    table.mark_down(NodeId(2), Incarnation(2), table.version().next());
    run_plans(&mut table, Refill::LastOnly);

    assert!(table.rows().all(|(_, row)| row.holders().count() == 2));
    assert!(table.rows().all(|(_, row)| row.owner == NodeId(1)));
}

#[test]
fn a_leaving_node_hands_everything_over_without_losing_replicas() {
    let mut table = cluster(4);
    let leaves = TableChange::State { node: NodeId(2), state: NodeState::Leaving };
    assert!(apply(&mut table, &leaves));

    run_plans(&mut table, Refill::All);

    let has = |row: &SlotRow| row.holders().any(|node| node == NodeId(2));
    assert!(!table.rows().any(|(_, row)| has(row)));
    assert!(table.rows().all(|(_, row)| row.holders().count() == REPLICAS));
}

#[test]
fn a_stopping_node_hands_its_roles_over_and_no_data_is_copied_for_it() {
    let mut table = cluster(5);
    let (node, state) = (NodeId(2), NodeState::Leaving);
    let holders = |row: &SlotRow| row.holders().collect::<BTreeSet<_>>();
    let before: Vec<_> = table.rows().map(|(_, row)| holders(row)).collect();
    apply(&mut table, &TableChange::State { node, state });

    run_plans(&mut table, Refill::LastDuringStop);

    for ((slot, row), before) in table.rows().zip(before) {
        assert!(row.is_settled(), "{slot:?}");
        assert!(row.owner != node && row.first_replica != Some(node));
        assert!(!before.contains(&node) || holders(row) == before);
    }
}

#[test]
fn a_slot_that_a_stop_would_leave_with_one_holder_gets_another() {
    let mut table = cluster(5);
    table.mark_down(NodeId(1), Incarnation(1), table.version().next());
    run_plans(&mut table, Refill::Last);
    let (node, state) = (NodeId(2), NodeState::Leaving);
    apply(&mut table, &TableChange::State { node, state });

    run_plans(&mut table, Refill::LastDuringStop);

    let staying = |row: &SlotRow| row.holders().filter(|it| *it != node).count();
    assert!(table.rows().all(|(_, row)| staying(row) >= 2));
}

fn cluster(nodes: u64) -> SlotTable {
    let mut table = SlotTable::first(TableVersion::default(), SLOTS, node(1, 1));
    for id in 2..=nodes {
        join(&mut table, node(id, id));
    }
    run_plans(&mut table, Refill::All);
    table
}

#[test]
fn nodes_that_join_get_their_part_in_batches() {
    for nodes in 1..=6 {
        let table = cluster(nodes);

        assert_at_target(&table);
        let states = table.nodes().iter().map(|node| node.state);
        assert!(states.into_iter().all(|state| state == NodeState::Working));
    }
}

#[test]
fn a_node_that_leaves_hands_everything_over_also_while_others_are_missing() {
    for refill in [Refill::All, Refill::Last] {
        let mut table = cluster(4);
        let (node, state) = (NodeId(2), NodeState::Leaving);
        apply(&mut table, &TableChange::State { node, state });

        run_plans(&mut table, refill);

        assert_at_target(&table);
        assert!(table.rows().all(|(_, row)| row.holders().all(|it| it != node)));
    }
}

#[test]
fn a_lost_replica_is_not_rebuilt_early_unless_one_holder_remains() {
    let mut table = cluster(4);
    let lose = |table: &mut SlotTable, id: u64| {
        let version = table.version().next();
        assert!(table.mark_down(NodeId(id), Incarnation(id), version));
    };
    lose(&mut table, 2);
    let holders =
        |table: &SlotTable| -> usize { table.rows().map(|(_, row)| row.holders().count()).sum() };
    for report in reports(&table) {
        apply(&mut table, &report);
    }
    let left = holders(&table);

    run_plans(&mut table, Refill::Last);

    assert_eq!(holders(&table), left);
    lose(&mut table, 3);
    run_plans(&mut table, Refill::Last);
    assert!(table.rows().all(|(_, row)| row.holders().count() >= 2));
    run_plans(&mut table, Refill::All);
    assert_at_target(&table);
}

#[test]
fn plans_converge_despite_joins_and_failures() {
    for seed in 0..30 {
        let mut table = cluster(3);
        for step in 0..12 {
            let number = mix(seed << 32 | step);
            let id = 1 + number % 5;
            let current = table.node(NodeId(id)).map(|node| node.incarnation);
            match (number / 8 % 3, current) {
                (0, Some(incarnation)) if table.nodes().len() > 1 => {
                    let version = table.version().next();
                    table.mark_down(NodeId(id), incarnation, version);
                }
                _ => {
                    join(&mut table, node(id, number));
                }
            }
            for change in next(&table, &NodeZones::default(), REPLICAS, Refill::All) {
                apply(&mut table, &change);
            }
            let [complete, in_sync] = reports(&table);
            let report = if number & 64 == 0 { complete } else { in_sync };
            apply(&mut table, &report);
        }

        run_plans(&mut table, Refill::All);

        assert_at_target(&table);
    }
}

#[test]
fn every_slot_gets_a_first_replica_after_the_loss_of_a_node_overtakes_a_plan() {
    let plan = |table: &SlotTable| next(table, &NodeZones::default(), REPLICAS, Refill::All);
    for refill in [Refill::Last, Refill::LastOnly] {
        for (dead, rounds) in (1..=5).flat_map(|dead| (0..6).map(move |it| (dead, it))) {
            let mut table = cluster(1);
            (2..=5).for_each(|id| join(&mut table, node(id, id)));
            for _ in 0..rounds {
                for change in reports(&table).into_iter().chain(plan(&table)) {
                    apply(&mut table, &change);
                }
            }
            let overtaken = plan(&table);

            table.mark_down(NodeId(dead), Incarnation(dead), table.version().next());
            for change in overtaken {
                apply(&mut table, &change);
            }
            run_plans(&mut table, refill);

            let lacking = table.rows().find(|(_, row)| row.first_replica.is_none());
            assert_eq!(lacking, None, "n{dead} after {rounds} rounds, {refill:?}");
        }
    }
}

#[test]
fn the_count_of_moving_slots_agrees_with_the_assigner() {
    let zones = NodeZones::default();
    let check = |table: &SlotTable| {
        let rows = table.rows().zip(assigner::assign(table, &zones, REPLICAS));
        let moving = rows.filter(|((_, row), target)| row.owner != target.owner);
        assert_eq!(assigner::moving_slots(table, &zones, REPLICAS), moving.count());
    };
    for nodes in 1..=7 {
        let mut table = cluster(nodes);
        check(&table);
        join(&mut table, node(9, 9));
        check(&table);
        table.mark_down(NodeId(2), Incarnation(2), table.version().next());
        check(&table);
        for node in [1, 9].map(NodeId) {
            apply(&mut table, &TableChange::State { node, state: NodeState::Leaving });
            check(&table);
        }
    }
}
