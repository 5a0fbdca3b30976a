//! Tests of replica placement across zones, from the plans to the final table.

use super::*;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns zones in which node `n` has the zone at index `n - 1`.
fn zones(of_nodes: &[usize]) -> NodeZones {
    let nodes = of_nodes.iter().zip(1..);
    NodeZones::new(nodes.map(|(&zone, id)| (NodeId(id), NAMES[zone])))
}

fn equal_node(id: u64) -> SlotTableNode {
    SlotTableNode { weight: 2, ..node(id, id) }
}

/// Returns a settled table of equal nodes that was planned without zones.
fn without_zones(nodes: usize) -> SlotTable {
    let nodes: Vec<_> = (1..=nodes as u64).map(equal_node).collect();
    let targets = assigner::assign_initial(&nodes, SlotCount::new(1 << 10), REPLICAS);
    let mut table = SlotTable::from_targets(nodes, Vec::new(), &targets);
    run_plans(&mut table, Refill::All);
    table
}

fn across(of_nodes: &[usize]) -> (SlotTable, NodeZones) {
    let (mut table, zones) = (without_zones(of_nodes.len()), zones(of_nodes));
    run_plans_in(&mut table, &zones, Refill::All);
    (table, zones)
}

fn zones_of(row: &SlotRow, zones: &NodeZones) -> usize {
    zones.count(row.holders())
}

fn assert_spread(table: &SlotTable, zones: &NodeZones) {
    let nodes = table.nodes().iter().map(|node| node.id);
    let (copies, spread) = (nodes.len().min(REPLICAS), zones.count(nodes).min(REPLICAS));
    for (slot, row) in table.rows() {
        let found = (row.holders().count(), zones_of(row, zones));
        assert_eq!(found, (copies, spread), "{slot:?}");
        let is_apart = |first| zones.are_apart(row.owner, first);
        assert_eq!(row.first_replica.is_some_and(is_apart), spread > 1);
    }
    assert_eq!(assigner::moving_slots(table, zones, REPLICAS), 0);
}

fn copies_on(table: &SlotTable, id: u64) -> usize {
    let holders = table.rows().flat_map(|(_, row)| row.holders());
    holders.filter(|&node| node == NodeId(id)).count()
}

/// Returns the number of copies that are on another node than before.
fn transfers(before: &SlotTable, after: &SlotTable) -> usize {
    let rows = before.rows().zip(after.rows());
    let new = rows.map(|((_, before), (_, after))| {
        let is_new = |node: &NodeId| before.holders().all(|it| it != *node);
        after.holders().filter(is_new).count()
    });
    new.sum()
}

fn kill(table: &mut SlotTable, id: u64) {
    assert!(table.mark_down(NodeId(id), Incarnation(id), table.version().next()));
}

#[test]
fn an_existing_cluster_spreads_its_copies_and_moves_little_else() {
    let (before, zones) = (without_zones(9), zones(&[0, 1, 2, 0, 1, 2, 0, 1, 2]));
    let mut table = before.clone();

    run_plans_in(&mut table, &zones, Refill::All);

    assert_spread(&table, &zones);
    let missing = before.rows().map(|(_, row)| 3 - zones_of(row, &zones));
    let (needed, moved) = (missing.sum::<usize>(), transfers(&before, &table));
    assert!(moved <= needed + needed / 10, "{moved} for {needed}");
    let mut rows = before.rows().zip(table.rows());
    assert!(rows.all(|((_, before), (_, after))| before.epoch == after.epoch));
}

#[test]
fn copies_are_as_even_as_the_zones_allow() {
    let cases: [(&[usize], &[usize]); 5] = [
        (&[0, 1, 2, 0, 1, 2], &[512; 6]),
        (&[0, 0, 1, 1], &[768; 4]),
        (&[0, 1, 1, 2, 2], &[1_024, 512, 512, 512, 512]),
        (&[0, 1, 1, 1, 1], &[1_024, 512, 512, 512, 512]),
        (&[0, 0, 0, 0, 1, 2, 3], &[256, 256, 256, 256, 683, 683, 683]),
    ];
    for (of_nodes, expected) in cases {
        let (table, zones) = across(of_nodes);

        assert_spread(&table, &zones);
        for (&expected, id) in expected.iter().zip(1..) {
            let copies = copies_on(&table, id);
            assert!(copies.abs_diff(expected) <= expected / 32, "{of_nodes:?}: {copies}");
        }
    }
}

#[test]
fn every_slot_has_a_clean_takeover_after_the_loss_of_a_zone() {
    for of_nodes in [&[0, 1, 2, 0, 1, 2][..], &[0, 0, 0, 1, 1]] {
        let (mut table, zones) = across(of_nodes);

        let lost = of_nodes.iter().zip(1..).filter(|(zone, _)| **zone == 0);
        lost.for_each(|(_, id)| kill(&mut table, id));

        assert!(table.rows().all(|(_, row)| row.is_clean_takeover));
        run_plans_in(&mut table, &zones, Refill::All);
        assert_spread(&table, &zones);
    }
}

#[test]
fn no_slot_stays_in_one_zone_while_a_lost_node_is_awaited() {
    let (mut table, zones) = across(&[0, 0, 0, 1, 1, 1]);

    kill(&mut table, 4);
    run_plans_in(&mut table, &zones, Refill::Last);

    for (slot, row) in table.rows() {
        let first = row.first_replica.expect("a first replica");
        assert!(zones.are_apart(row.owner, first), "{slot:?}");
    }
}

#[test]
fn a_node_that_joins_a_zone_moves_little_more_than_its_share() {
    let (before, _) = across(&[0, 1, 2, 0, 1, 2]);
    let (mut table, zones) = (before.clone(), zones(&[0, 1, 2, 0, 1, 2, 1]));

    join(&mut table, equal_node(7));
    run_plans_in(&mut table, &zones, Refill::All);

    assert_spread(&table, &zones);
    let (share, moved) = (copies_on(&table, 7), transfers(&before, &table));
    assert!(moved <= share + share / 5, "{moved} for {share}");
}

#[test]
fn plans_end_with_spread_copies_for_any_zones_and_weights() {
    for seed in 1..60 {
        let (nodes, count) = (2 + mix(seed) % 8, 1 + seed % 5);
        let of_nodes = (1..=nodes).map(|id| (mix(seed ^ mix(id)) % count) as usize);
        let zones = zones(&Vec::from_iter(of_nodes));
        let slots = SlotCount::new(8 << (seed % 3 * 2));
        let mut table = SlotTable::first(TableVersion::default(), slots, node(1, 1));

        for id in 2..=nodes {
            join(&mut table, node(id, id));
            run_plans_in(&mut table, &zones, Refill::All);
            assert_spread(&table, &zones);
        }
        kill(&mut table, 1);
        run_plans_in(&mut table, &zones, Refill::All);

        assert_spread(&table, &zones);
    }
}

#[test]
fn zone_names_ignore_case() {
    let zones = NodeZones::new([(NodeId(1), "east"), (NodeId(2), "EAST"), (NodeId(3), "west")]);

    assert!(!zones.are_apart(NodeId(1), NodeId(2)) && zones.are_apart(NodeId(2), NodeId(3)));
}

#[test]
fn slots_in_too_few_zones_count_as_moving() {
    let (table, zones) = (without_zones(6), zones(&[0, 0, 1, 1, 2, 2]));

    let lacking = table.rows().filter(|(_, row)| zones_of(row, &zones) < 3).count();

    assert!(lacking > 0);
    assert_eq!(assigner::moving_slots(&table, &zones, REPLICAS), lacking);
}
