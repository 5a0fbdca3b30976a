//! Tests of the balance of first replicas.

use super::*;

const BATCH: BatchLimits = BatchLimits { transfers: 16, handoffs: 16 };

/// Returns the table of a cluster that the first node has founded.
fn founded(weights: &[u16], zones: &NodeZones) -> SlotTable {
    let mut nodes =
        weights.iter().zip(1..).map(|(&weight, id)| SlotTableNode { weight, ..node(id, id) });
    let mut table =
        SlotTable::first(TableVersion::default(), SLOTS, nodes.next().expect("a founder"));
    nodes.for_each(|node| join(&mut table, node));
    run_plans_in(&mut table, zones, Refill::All);
    table
}

/// Balances to the end. Asserts that batches are bounded, and that no plan undoes them.
fn balance(table: &mut SlotTable, zones: &NodeZones) {
    for _ in 0..100 {
        let changes = balance_first_replicas(BATCH, table, zones);
        if changes.is_empty() {
            return;
        }
        for change in &changes {
            assert!(apply(table, change));
        }
        assert!(most_transfers(table) <= BATCH.transfers);
        assert_eq!(balance_first_replicas(BATCH, table, zones), []);
        for report in reports(table) {
            apply(table, &report);
        }
        assert_eq!(next(table, zones, REPLICAS, Refill::All), []);
    }
    panic!("balancing has no end");
}

/// The number of slots whose registrations wait for this node.
fn slots_needing(table: &SlotTable, node: NodeId) -> usize {
    table.rows().filter(|(_, row)| row.owner == node || row.first_replica == Some(node)).count()
}

#[test]
fn each_of_three_nodes_is_needed_by_two_thirds_of_the_slots() {
    let zones = NodeZones::default();
    let mut table = founded(&[2, 2, 2], &zones);

    balance(&mut table, &zones);

    for id in 1..=3 {
        let slots = slots_needing(&table, NodeId(id));
        assert!(slots.abs_diff(256 * 2 / 3) <= 2, "n{id}: {slots}");
    }
}

#[test]
fn first_replicas_follow_the_weights() {
    let zones = NodeZones::default();
    let mut table = founded(&[1, 3, 4], &zones);

    balance(&mut table, &zones);

    // The third node owns 128 slots, and the others share them 1 to 3.
    let is_shared = |row: &SlotRow| row.owner == NodeId(3) && row.first_replica == Some(NodeId(1));
    assert_eq!(table.rows().filter(|(_, row)| is_shared(row)).count(), 32);
}

#[test]
fn first_replicas_stay_outside_the_zone_of_their_owner() {
    let zones = NodeZones::new((1..).map(NodeId).zip(["a", "a", "b", "b", "b"]));
    let mut table = founded(&[2; 5], &zones);

    balance(&mut table, &zones);

    for (slot, row) in table.rows() {
        assert!(row.first_replica.is_some_and(|it| zones.are_apart(row.owner, it)), "{slot:?}");
    }
}
