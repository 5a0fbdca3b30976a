//! Tests of the assigner's guarantees: equal shares, minimal movement, and replicas on distinct
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::link::Roles;
use crate::slots::{Slot, TableVersion};
use rollcall_protocol::model::names::{Incarnation, mix};

const REPLICAS: usize = 3;

fn node(id: u64, weight: u16) -> SlotTableNode {
    SlotTableNode {
        id: NodeId(id),
        incarnation: Incarnation(id),
        roles: Roles { session: true, data: true, meta: false },
        weight,
        state: NodeState::Working,
        has_previous_data: true,
    }
}

fn nodes(weights: &[u16]) -> Vec<SlotTableNode> {
    weights.iter().zip(1..).map(|(&weight, id)| node(id, weight)).collect()
}

/// Returns the same assignment with these nodes up.
fn with_nodes(table: &SlotTable, nodes: Vec<SlotTableNode>) -> SlotTable {
    let rows = table.rows().map(|(_, row)| row.clone());
    SlotTable::new(TableVersion::default(), nodes, Vec::new(), rows.collect())
}

fn assign_in_one_zone(table: &SlotTable, replicas: usize) -> Vec<TargetAssignment> {
    assign(table, &NodeZones::default(), replicas)
}

fn initial_table(weights: &[u16], count: SlotCount) -> SlotTable {
    let nodes = nodes(weights);
    let target = assign_initial(&nodes, count, REPLICAS);
    SlotTable::from_targets(nodes, Vec::new(), &target)
}

/// Returns how many slots each node owns, and how many it replicates.
fn shares(target: &[TargetAssignment]) -> BTreeMap<NodeId, (usize, usize)> {
    let mut shares = BTreeMap::<_, (usize, usize)>::new();
    for target in target {
        shares.entry(target.owner).or_default().0 += 1;
        for &replica in &target.replicas {
            shares.entry(replica).or_default().1 += 1;
        }
    }
    shares
}

/// Returns the number of owner changes, and the number of slots that must be transferred to a new
/// node.
fn moved(before: &SlotTable, after: &[TargetAssignment]) -> (usize, usize) {
    let pairs = || before.rows().map(|(_, row)| row).zip(after);
    let owners = pairs().filter(|(row, target)| row.owner != target.owner).count();
    let replicated = pairs().map(|(row, target)| {
        let has: BTreeSet<_> = row.holders().collect();
        let wants = target.replicas.iter().chain([&target.owner]);
        wants.filter(|node| !has.contains(node)).count()
    });
    (owners, replicated.sum())
}

fn assert_on_distinct_nodes(target: &[TargetAssignment], replicas: usize) {
    for (slot, target) in target.iter().enumerate() {
        let holders: BTreeSet<_> = target.replicas.iter().chain([&target.owner]).collect();
        assert_eq!((holders.len(), target.replicas.len() + 1), (replicas, replicas), "slot {slot}");
    }
}

/// Returns pseudo-random node weights.
fn weights(seed: u64) -> Vec<u16> {
    let nodes = 1 + mix(seed) % 9;
    (0..nodes).map(|node| 1 + (mix(seed ^ mix(node + 1)) % 16) as u16).collect()
}

#[test]
fn each_node_owns_its_share_by_weight_to_within_one_slot() {
    for seed in 1..40 {
        for count in [8, 16, 1 << 10] {
            let weights = weights(seed);
            let target = assign_initial(&nodes(&weights), SlotCount::new(count), REPLICAS);

            let parts = shares(&target);
            let all: u32 = weights.iter().map(|&weight| u32::from(weight)).sum();
            for (&weight, id) in weights.iter().zip(1..) {
                let fair = f64::from(u32::from(count) * u32::from(weight)) / f64::from(all);
                let (owned, _) = parts.get(&NodeId(id)).copied().unwrap_or_default();
                assert!((owned as f64 - fair).abs() < 1.0, "{seed}: {owned} of {fair}");
            }
        }
    }
}

#[test]
fn replicas_are_on_distinct_nodes_in_equal_shares() {
    for nodes_up in 1..=8 {
        let nodes = nodes(&vec![2; nodes_up]);
        let target = assign_initial(&nodes, SlotCount::DEFAULT, REPLICAS);

        let replicas = REPLICAS.min(nodes_up);
        assert_on_distinct_nodes(&target, replicas);
        let fair = (replicas - 1) as f64 * 16_384.0 / nodes_up as f64;
        for (node, (_, replicated)) in shares(&target) {
            assert!(
                (replicated as f64 - fair).abs() <= 1.0 + fair / 100.0,
                "{node:?}: {replicated} of {fair}"
            );
        }
    }
}

#[test]
fn a_heavy_node_never_has_a_slot_twice() {
    let target = assign_initial(&nodes(&[16, 1, 1]), SlotCount::DEFAULT, REPLICAS);

    assert_on_distinct_nodes(&target, 3);
}

#[test]
fn the_cores_of_a_node_have_equal_parts() {
    for weights in [[2, 2, 2, 2], [1, 3, 4, 16], [5, 6, 7, 8]] {
        let target = assign_initial(&nodes(&weights), SlotCount::DEFAULT, REPLICAS);
        for (&weight, id) in weights.iter().zip(1..) {
            let mut of_core = vec![0; usize::from(weight)];
            for (slot, target) in SlotCount::DEFAULT.slots().zip(&target) {
                if target.owner == NodeId(id) {
                    of_core[slot.core(weight).index()] += 1;
                }
            }
            let fair = of_core.iter().sum::<usize>() as f64 / f64::from(weight);
            let is_fair = |&of_core: &usize| (of_core as f64 - fair).abs() <= 1.0 + fair / 20.0;
            assert!(of_core.iter().all(is_fair), "{weights:?}: {of_core:?}");
        }
    }
}

#[test]
fn a_node_that_joins_moves_its_own_part_and_no_more() {
    for seed in 1..30 {
        let weights = weights(seed);
        let before = initial_table(&weights, SlotCount::new(1 << 10));
        let mut more = before.nodes().to_vec();
        more.push(SlotTableNode { state: NodeState::Join, ..node(100, 1 + (seed % 5) as u16) });
        let before = with_nodes(&before, more);

        let target = assign_in_one_zone(&before, REPLICAS);

        let (owned, replicated) = shares(&target)[&NodeId(100)];
        let (owners_moved, transfers) = moved(&before, &target);
        let slack = weights.len();
        assert!(owners_moved <= owned + slack, "{seed}: {owners_moved} for {owned}");
        assert!(
            transfers <= owned + replicated + slack + replicated / 10,
            "{seed}: {transfers} for {owned} and {replicated} of {weights:?}"
        );
    }
}

#[test]
fn a_node_that_leaves_moves_only_what_it_had() {
    for seed in 1..30 {
        let mut weights = weights(seed);
        weights.push(3);
        let before = initial_table(&weights, SlotCount::new(1 << 10));
        let mut nodes = before.nodes().to_vec();
        nodes[0].state = NodeState::Leaving;
        let (owned, replicated) = {
            let rows =
                before.rows().map(|(_, row)| TargetAssignment::from_row(row)).collect::<Vec<_>>();
            shares(&rows).get(&NodeId(1)).copied().unwrap_or_default()
        };
        let before = with_nodes(&before, nodes);

        let target = assign_in_one_zone(&before, REPLICAS);

        assert!(!shares(&target).contains_key(&NodeId(1)), "it gets nothing");
        assert_on_distinct_nodes(&target, REPLICAS.min(weights.len() - 1));
        let (owners_moved, transfers) = moved(&before, &target);
        let slack = weights.len();
        assert!(owners_moved <= owned + slack, "{seed}: {owners_moved} for {owned}");
        assert!(
            transfers <= owned + replicated + slack + (owned + replicated) / 5,
            "{seed}: {transfers} for {owned} and {replicated} of {weights:?}"
        );
    }
}

#[test]
fn an_applied_target_is_stable() {
    for seed in 1..60 {
        for count in [8, 1 << 10] {
            let mut table = initial_table(&weights(seed), SlotCount::new(count));
            for change in 0..4 {
                let target = assign_in_one_zone(&table, REPLICAS);
                table = SlotTable::from_targets(table.nodes().to_vec(), Vec::new(), &target);
                assert_eq!(assign_in_one_zone(&table, REPLICAS), target, "{seed}, change {change}");

                let mut nodes = table.nodes().to_vec();
                match change % 2 {
                    0 => nodes.push(node(100 + change, 1 + (seed % 7) as u16)),
                    _ => nodes[change as usize % 2].state = NodeState::Leaving,
                }
                table = with_nodes(&table, nodes);
            }
        }
    }
}

#[test]
fn a_join_chooses_first_replicas_that_have_the_slot() {
    let before = initial_table(&[2, 2, 2, 2], SlotCount::DEFAULT);
    let mut nodes = before.nodes().to_vec();
    nodes.push(node(5, 2));

    let target = assign_in_one_zone(&with_nodes(&before, nodes), REPLICAS);

    for ((slot, row), target) in before.rows().zip(&target) {
        let first = target.replicas[0];
        let had_it = row.holders().any(|holder| holder == first);
        assert!(had_it, "{slot:?}: {first:?} has nothing, and owners wait for it");
    }
}

#[test]
fn the_order_in_which_nodes_are_named_does_not_matter() {
    let nodes = nodes(&[3, 1, 4, 1, 5]);
    let reversed: Vec<_> = nodes.iter().rev().cloned().collect();

    assert_eq!(
        assign_initial(&nodes, SlotCount::DEFAULT, REPLICAS),
        assign_initial(&reversed, SlotCount::DEFAULT, REPLICAS)
    );
}

#[test]
fn a_leaving_owner_is_succeeded_by_a_replica() {
    let before = initial_table(&[2, 2, 2, 2], SlotCount::DEFAULT);
    let mut nodes = before.nodes().to_vec();
    nodes[2].state = NodeState::Leaving;
    let before = with_nodes(&before, nodes);

    let target = assign_in_one_zone(&before, REPLICAS);

    let rows = before.rows().zip(&target).filter(|((_, row), _)| row.owner == NodeId(3));
    let replicated = rows.map(|((_, row), target)| row.has_replica_on(target.owner));
    let (all, with_replica) =
        replicated.fold((0, 0), |(all, with), has| (all + 1, with + usize::from(has)));
    assert!(with_replica * 10 > all * 9, "{with_replica} of {all}");
}

#[test]
fn nothing_moves_without_an_eligible_node() {
    let before = initial_table(&[2, 2], SlotCount::new(8));
    let leaving = before
        .nodes()
        .iter()
        .map(|node| SlotTableNode { state: NodeState::Leaving, ..node.clone() });
    let rows: Vec<_> = before.rows().map(|(_, row)| row.clone()).collect();
    let table =
        SlotTable::new(TableVersion::default(), leaving.collect(), Vec::new(), rows.clone());

    let as_is: Vec<_> = rows.iter().map(TargetAssignment::from_row).collect();
    assert_eq!(assign_in_one_zone(&table, REPLICAS), as_is);
    assert_eq!(before.row(Slot(0)), &rows[0]);
}

#[test]
fn a_weight_counts_as_the_largest_number_of_cores_at_most() {
    let target = assign_initial(&nodes(&[u16::MAX, 256]), SlotCount::new(64), 1);

    assert_eq!(Vec::from_iter(shares(&target).into_values()), [(32, 0); 2]);
}
