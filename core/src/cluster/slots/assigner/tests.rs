//! Tests of the assigner's guarantees: equal shares, minimal movement, and replicas on distinct
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::cluster::link::Roles;
use crate::cluster::slots::{Epoch, Slot};
use crate::model::names::{Incarnation, mix};

const COPIES: usize = 3;

fn node(id: u64, weight: u16) -> Node {
    Node {
        id: NodeId(id),
        incarnation: Incarnation(id),
        roles: Roles {
            session: true,
            data: true,
            meta: false,
        },
        weight,
        state: NodeState::Working,
        remembers: true,
    }
}

fn nodes(weights: &[u16]) -> Vec<Node> {
    weights
        .iter()
        .zip(1..)
        .map(|(&weight, id)| node(id, weight))
        .collect()
}

/// Returns the same assignment with these nodes up.
fn with_nodes(table: &Table, nodes: Vec<Node>) -> Table {
    let rows = table.rows().map(|(_, row)| row.clone());
    Table::new(Epoch::default(), nodes, Vec::new(), rows.collect())
}

fn founded(weights: &[u16], count: SlotCount) -> Table {
    let nodes = nodes(weights);
    let wanted = found(&nodes, count, COPIES);
    Table::founded(nodes, Vec::new(), &wanted)
}

/// Returns how many slots each node owns, and how many it replicates.
fn parts(wanted: &[Wanted]) -> BTreeMap<NodeId, (usize, usize)> {
    let mut parts = BTreeMap::<_, (usize, usize)>::new();
    for wanted in wanted {
        parts.entry(wanted.owner).or_default().0 += 1;
        for &copy in &wanted.copies {
            parts.entry(copy).or_default().1 += 1;
        }
    }
    parts
}

/// Returns the number of owner changes, and the number of slots that must be transferred to a new
/// node.
fn moved(before: &Table, after: &[Wanted]) -> (usize, usize) {
    let pairs = || before.rows().map(|(_, row)| row).zip(after);
    let owners = pairs()
        .filter(|(row, wanted)| row.owner != wanted.owner)
        .count();
    let copied = pairs().map(|(row, wanted)| {
        let has: BTreeSet<_> = row.holders().collect();
        let wants = wanted.copies.iter().chain([&wanted.owner]);
        wants.filter(|node| !has.contains(node)).count()
    });
    (owners, copied.sum())
}

fn assert_on_distinct_nodes(wanted: &[Wanted], copies: usize) {
    for (slot, wanted) in wanted.iter().enumerate() {
        let holders: BTreeSet<_> = wanted.copies.iter().chain([&wanted.owner]).collect();
        assert_eq!(
            (holders.len(), wanted.copies.len() + 1),
            (copies, copies),
            "slot {slot}"
        );
    }
}

/// Returns pseudo-random node weights.
fn weights(seed: u64) -> Vec<u16> {
    let nodes = 1 + mix(seed) % 9;
    (0..nodes)
        .map(|node| 1 + (mix(seed ^ mix(node + 1)) % 16) as u16)
        .collect()
}

#[test]
fn each_node_owns_its_part_by_weight_to_within_one_slot() {
    for seed in 1..40 {
        for count in [8, 16, 1 << 10] {
            let weights = weights(seed);
            let wanted = found(&nodes(&weights), SlotCount::new(count), COPIES);

            let parts = parts(&wanted);
            let all: u32 = weights.iter().map(|&weight| u32::from(weight)).sum();
            for (&weight, id) in weights.iter().zip(1..) {
                let fair = f64::from(u32::from(count) * u32::from(weight)) / f64::from(all);
                let (owned, _) = parts.get(&NodeId(id)).copied().unwrap_or_default();
                assert!(
                    (owned as f64 - fair).abs() < 1.0,
                    "{seed}: {owned} of {fair}"
                );
            }
        }
    }
}

#[test]
fn copies_are_on_as_many_nodes_as_there_are_and_in_equal_parts() {
    for nodes_up in 1..=8 {
        let nodes = nodes(&vec![2; nodes_up]);
        let wanted = found(&nodes, SlotCount::DEFAULT, COPIES);

        let copies = COPIES.min(nodes_up);
        assert_on_distinct_nodes(&wanted, copies);
        let fair = (copies - 1) as f64 * 16_384.0 / nodes_up as f64;
        for (node, (_, copied)) in parts(&wanted) {
            assert!(
                (copied as f64 - fair).abs() <= 1.0 + fair / 100.0,
                "{node:?}: {copied} of {fair}"
            );
        }
    }
}

#[test]
fn a_heavy_node_among_light_ones_leaves_their_copies_to_them() {
    let wanted = found(&nodes(&[16, 1, 1]), SlotCount::DEFAULT, COPIES);

    assert_on_distinct_nodes(&wanted, 3);
}

#[test]
fn the_cores_of_a_node_have_equal_parts() {
    for weights in [[2, 2, 2, 2], [1, 3, 4, 16], [5, 6, 7, 8]] {
        let wanted = found(&nodes(&weights), SlotCount::DEFAULT, COPIES);
        for (&weight, id) in weights.iter().zip(1..) {
            let mut of_core = vec![0; usize::from(weight)];
            for (slot, wanted) in SlotCount::DEFAULT.slots().zip(&wanted) {
                if wanted.owner == NodeId(id) {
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
        let before = founded(&weights, SlotCount::new(1 << 10));
        let mut more = before.nodes().to_vec();
        more.push(Node {
            state: NodeState::Join,
            ..node(100, 1 + (seed % 5) as u16)
        });
        let before = with_nodes(&before, more);

        let wanted = assign(&before, COPIES);

        let (owned, copied) = parts(&wanted)[&NodeId(100)];
        let (owners_moved, copies_made) = moved(&before, &wanted);
        let slack = weights.len();
        assert!(
            owners_moved <= owned + slack,
            "{seed}: {owners_moved} for {owned}"
        );
        assert!(
            copies_made <= owned + copied + slack + copied / 10,
            "{seed}: {copies_made} for {owned} and {copied} of {weights:?}"
        );
    }
}

#[test]
fn a_node_that_leaves_moves_only_what_it_had() {
    for seed in 1..30 {
        let mut weights = weights(seed);
        weights.push(3);
        let before = founded(&weights, SlotCount::new(1 << 10));
        let mut nodes = before.nodes().to_vec();
        nodes[0].state = NodeState::Leaving;
        let (owned, copied) = {
            let rows = before
                .rows()
                .map(|(_, row)| Wanted::as_is(row))
                .collect::<Vec<_>>();
            parts(&rows).get(&NodeId(1)).copied().unwrap_or_default()
        };
        let before = with_nodes(&before, nodes);

        let wanted = assign(&before, COPIES);

        assert!(!parts(&wanted).contains_key(&NodeId(1)), "it gets nothing");
        assert_on_distinct_nodes(&wanted, COPIES.min(weights.len() - 1));
        let (owners_moved, copies_made) = moved(&before, &wanted);
        let slack = weights.len();
        assert!(
            owners_moved <= owned + slack,
            "{seed}: {owners_moved} for {owned}"
        );
        assert!(
            copies_made <= owned + copied + slack + (owned + copied) / 5,
            "{seed}: {copies_made} for {owned} and {copied} of {weights:?}"
        );
    }
}

#[test]
fn what_was_carried_out_is_wanted_again() {
    for seed in 1..60 {
        for count in [8, 1 << 10] {
            let mut table = founded(&weights(seed), SlotCount::new(count));
            for change in 0..4 {
                let wanted = assign(&table, COPIES);
                table = Table::founded(table.nodes().to_vec(), Vec::new(), &wanted);
                assert_eq!(assign(&table, COPIES), wanted, "{seed}, change {change}");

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
fn a_node_that_joins_leaves_to_the_first_replicas_what_they_have() {
    let before = founded(&[2, 2, 2, 2], SlotCount::DEFAULT);
    let mut nodes = before.nodes().to_vec();
    nodes.push(node(5, 2));

    let wanted = assign(&with_nodes(&before, nodes), COPIES);

    for ((slot, row), wanted) in before.rows().zip(&wanted) {
        let first = wanted.copies[0];
        let had_it = row.holders().any(|holder| holder == first);
        assert!(
            had_it,
            "{slot:?}: {first:?} has nothing, and owners wait for it"
        );
    }
}

#[test]
fn the_order_in_which_nodes_are_named_does_not_matter() {
    let nodes = nodes(&[3, 1, 4, 1, 5]);
    let reversed: Vec<_> = nodes.iter().rev().cloned().collect();

    assert_eq!(
        found(&nodes, SlotCount::DEFAULT, COPIES),
        found(&reversed, SlotCount::DEFAULT, COPIES)
    );
}

#[test]
fn an_owner_that_leaves_is_followed_by_a_node_that_has_a_copy() {
    let before = founded(&[2, 2, 2, 2], SlotCount::DEFAULT);
    let mut nodes = before.nodes().to_vec();
    nodes[2].state = NodeState::Leaving;
    let before = with_nodes(&before, nodes);

    let wanted = assign(&before, COPIES);

    let rows = before
        .rows()
        .zip(&wanted)
        .filter(|((_, row), _)| row.owner == NodeId(3));
    let copied = rows.map(|((_, row), wanted)| row.is_copied_by(wanted.owner));
    let (all, with_copy) = copied.fold((0, 0), |(all, with), has| {
        (all + 1, with + usize::from(has))
    });
    assert!(with_copy * 10 > all * 9, "{with_copy} of {all}");
}

#[test]
fn where_no_node_may_have_slots_all_stays() {
    let before = founded(&[2, 2], SlotCount::new(8));
    let leaving = before.nodes().iter().map(|node| Node {
        state: NodeState::Leaving,
        ..node.clone()
    });
    let rows: Vec<_> = before.rows().map(|(_, row)| row.clone()).collect();
    let table = Table::new(
        Epoch::default(),
        leaving.collect(),
        Vec::new(),
        rows.clone(),
    );

    let as_is: Vec<_> = rows.iter().map(Wanted::as_is).collect();
    assert_eq!(assign(&table, COPIES), as_is);
    assert_eq!(before.row(Slot(0)), &rows[0]);
}

#[test]
fn a_weight_counts_as_the_largest_number_of_cores_at_most() {
    let wanted = found(&nodes(&[u16::MAX, 256]), SlotCount::new(64), 1);

    assert_eq!(Vec::from_iter(parts(&wanted).into_values()), [(32, 0); 2]);
}
