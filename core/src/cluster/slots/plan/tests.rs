//! Tests that run plans to completion, with owners that report immediately.

use std::collections::BTreeSet;

use super::super::assigner::Wanted;
use super::super::{Complete, Epoch, Level, Node, SlotCount};
use super::*;
use crate::cluster::link::Roles;
use crate::model::names::{Incarnation, mix};

const COPIES: usize = 3;
const SLOTS: SlotCount = SlotCount::new(256);

fn node(id: u64, life: u64) -> Node {
    Node {
        id: NodeId(id),
        incarnation: Incarnation(life),
        roles: Roles {
            session: true,
            data: true,
            meta: false,
        },
        weight: 1 + (id % 3) as u16,
        state: NodeState::Join,
        remembers: true,
    }
}

fn apply(table: &mut Table, change: &Change) -> bool {
    table.apply(change, table.epoch().next())
}

fn join(table: &mut Table, node: Node) {
    table.join(node, table.epoch().next());
}

/// Returns the reports of all owners for this table.
fn reports(table: &Table) -> [Change; 2] {
    let incomplete = table.rows().filter(|(_, row)| !row.is_complete);
    let complete = incomplete.map(|(slot, row)| Complete {
        slot,
        counter: row.counter,
    });
    let level = table.rows().filter_map(|(slot, row)| {
        let learner = row.learner()?;
        Some(Level {
            slot,
            counter: row.counter,
            learner: learner.node,
            incarnation: table.node(learner.node)?.incarnation,
            since: learner.since,
        })
    });
    [
        Change::Complete(complete.collect()),
        Change::Level(level.collect()),
    ]
}

/// Returns the highest number of slots being transferred to one node.
fn most_under_way(table: &Table) -> usize {
    let counts = table.nodes().iter().map(|node| {
        let rows = table.rows();
        rows.filter(|(_, row)| under_way(row).any(|it| it == node.id))
            .count()
    });
    counts.max().unwrap_or(0)
}

/// Applies plans until there is nothing left to plan.
fn carry_out(table: &mut Table, refill: Refill) {
    for _ in 0..2_000 {
        let changes = next(table, COPIES, refill);
        // A follower becomes a learner without a plan when the first replica is lost.
        let bound = limits::SLOTS_UNDER_WAY_MAX.max(most_under_way(table));
        let before: Vec<BTreeSet<_>> = table
            .rows()
            .map(|(_, row)| row.holders().collect())
            .collect();
        for change in &changes {
            assert!(apply(table, change), "planned and does not fit: {change:?}");
        }
        assert!(most_under_way(table) <= bound);
        for ((_, row), before) in table.rows().zip(before) {
            let full = COPIES.min(table.nodes().len());
            let kept = row.holders().filter(|node| before.contains(node)).count();
            assert!(kept >= before.len().min(full), "a copy went too early");
        }
        let reported = reports(table).map(|report| apply(table, &report));
        if changes.is_empty() && reported == [false, false] {
            return;
        }
    }
    panic!("the plans have no end");
}

fn assert_as_wanted(table: &Table) {
    for ((slot, row), wanted) in table.rows().zip(assigner::assign(table, COPIES)) {
        let Wanted { owner, copies } = wanted;
        assert_eq!(row.owner, owner, "{slot:?}");
        let has: BTreeSet<_> = row.holders().skip(1).collect();
        assert_eq!(has, copies.into_iter().collect(), "{slot:?}");
        assert!(row.first_replica.is_some() || table.nodes().len() == 1);
        assert!(row.is_complete && row.learner().is_none());
    }
}

#[test]
fn while_operators_want_it_nothing_moves_but_a_slot_that_one_node_has_is_copied() {
    let mut table = cluster(2);
    join(&mut table, node(3, 3));
    assert!(next(&table, COPIES, Refill::LastOnly).is_empty());

    table.lose(NodeId(2), Incarnation(2), table.epoch().next());
    carry_out(&mut table, Refill::LastOnly);

    assert!(table.rows().all(|(_, row)| row.holders().count() == 2));
    assert!(table.rows().all(|(_, row)| row.owner == NodeId(1)));
}

#[test]
fn a_node_that_leaves_for_good_hands_everything_over_and_nobody_is_short() {
    let mut table = cluster(4);
    let leaves = Change::State {
        node: NodeId(2),
        state: NodeState::Leaving,
    };
    assert!(apply(&mut table, &leaves));

    carry_out(&mut table, Refill::All);

    let has = |row: &Row| row.holders().any(|node| node == NodeId(2));
    assert!(!table.rows().any(|(_, row)| has(row)));
    assert!(table.rows().all(|(_, row)| row.holders().count() == COPIES));
}

fn cluster(nodes: u64) -> Table {
    let mut table = Table::first(Epoch::default(), SLOTS, node(1, 1));
    for id in 2..=nodes {
        join(&mut table, node(id, id));
    }
    carry_out(&mut table, Refill::All);
    table
}

#[test]
fn nodes_that_join_get_their_part_in_batches() {
    for nodes in 1..=6 {
        let table = cluster(nodes);

        assert_as_wanted(&table);
        let states = table.nodes().iter().map(|node| node.state);
        assert!(states.into_iter().all(|state| state == NodeState::Working));
    }
}

#[test]
fn a_node_that_leaves_hands_everything_over_also_while_others_are_missing() {
    for refill in [Refill::All, Refill::Last] {
        let mut table = cluster(4);
        let (node, state) = (NodeId(2), NodeState::Leaving);
        apply(&mut table, &Change::State { node, state });

        carry_out(&mut table, refill);

        assert_as_wanted(&table);
        assert!(
            table
                .rows()
                .all(|(_, row)| row.holders().all(|it| it != node))
        );
    }
}

#[test]
fn what_a_lost_node_had_is_not_copied_before_its_time_unless_it_is_the_last() {
    let mut table = cluster(4);
    let lose = |table: &mut Table, id: u64| {
        let epoch = table.epoch().next();
        assert!(table.lose(NodeId(id), Incarnation(id), epoch));
    };
    lose(&mut table, 2);
    let holders =
        |table: &Table| -> usize { table.rows().map(|(_, row)| row.holders().count()).sum() };
    for report in reports(&table) {
        apply(&mut table, &report);
    }
    let left = holders(&table);

    carry_out(&mut table, Refill::Last);

    assert_eq!(holders(&table), left);
    lose(&mut table, 3);
    carry_out(&mut table, Refill::Last);
    assert!(table.rows().all(|(_, row)| row.holders().count() >= 2));
    carry_out(&mut table, Refill::All);
    assert_as_wanted(&table);
}

#[test]
fn whatever_happens_on_the_way_the_plans_lead_to_what_is_wanted() {
    for seed in 0..30 {
        let mut table = cluster(3);
        for step in 0..12 {
            let number = mix(seed << 32 | step);
            let id = 1 + number % 5;
            let life = table.node(NodeId(id)).map(|node| node.incarnation);
            match (number / 8 % 3, life) {
                (0, Some(incarnation)) if table.nodes().len() > 1 => {
                    let epoch = table.epoch().next();
                    table.lose(NodeId(id), incarnation, epoch);
                }
                _ => {
                    join(&mut table, node(id, number));
                }
            }
            for change in next(&table, COPIES, Refill::All) {
                apply(&mut table, &change);
            }
            let [complete, level] = reports(&table);
            let report = if number & 64 == 0 { complete } else { level };
            apply(&mut table, &report);
        }

        carry_out(&mut table, Refill::All);

        assert_as_wanted(&table);
    }
}
