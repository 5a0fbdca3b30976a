//! Benchmarks slot lookup and slot assignment.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use rollcall_cluster::link::Roles;
use rollcall_cluster::slots::assigner::{NodeZones, assign, assign_initial};
use rollcall_cluster::slots::{
    NodeState, SlotCount, SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeId};

/// Replicas per slot, including the owner.
const REPLICAS: usize = 3;

fn nodes(count: u64, weight: u16) -> Vec<SlotTableNode> {
    let nodes = (1..=count).map(|id| SlotTableNode {
        id: NodeId(id),
        incarnation: Incarnation(id),
        roles: Roles { session: true, data: true, meta: false },
        weight,
        state: NodeState::Working,
        has_previous_data: true,
    });
    nodes.collect()
}

fn table(nodes: Vec<SlotTableNode>) -> SlotTable {
    let assigned = assign_initial(&nodes, SlotCount::DEFAULT, REPLICAS);
    SlotTable::from_targets(nodes, Vec::new(), &assigned)
}

fn services() -> Vec<DataInfoId> {
    let service = |number| DataInfoId::new(&format!("com.example.Service{number}"), "", "SOFA");
    (0..1_000).map(service).collect()
}

/// Looks up a service's home core for several core counts, and its owner in a cluster of 8 nodes.
fn look_up(c: &mut Criterion) {
    let ids = services();
    let mut group = c.benchmark_group("slots");
    for cores in [1_u16, 2, 16, 48] {
        let mut next = ids.iter().cycle();
        group.bench_function(format!("home_of_{cores}"), |b| {
            b.iter(|| {
                let id = next.next().expect("it cycles");
                SlotCount::DEFAULT.slot_of(id.ring_hash()).core(black_box(cores))
            })
        });
    }
    let table = table(nodes(8, 16));
    let mut next = ids.iter().cycle();
    group.bench_function("owner", |b| {
        b.iter(|| table.row(table.slot_of(next.next().expect("it cycles"))).owner)
    });
    group.finish();
}

/// Computes the full assignment: at founding, without a change, when a node joins and when one
/// leaves.
fn assignment(c: &mut Criterion) {
    let mut group = c.benchmark_group("assigner");
    group.sample_size(20);
    for (count, weight) in [(3, 2), (8, 16), (50, 32)] {
        let nodes = nodes(count, weight);
        group.bench_function(format!("found_{count}"), |b| {
            b.iter(|| assign_initial(black_box(&nodes), SlotCount::DEFAULT, REPLICAS))
        });
        let balanced = table(nodes.clone());
        group.bench_function(format!("nothing_changed_{count}"), |b| {
            b.iter(|| assign(black_box(&balanced), &NodeZones::default(), REPLICAS))
        });
        let rows: Vec<SlotRow> = balanced.rows().map(|(_, row)| row.clone()).collect();
        let mut more = nodes.clone();
        more.push(SlotTableNode { id: NodeId(1_000), state: NodeState::Join, ..nodes[0].clone() });
        let joined = SlotTable::new(TableVersion::default(), more, Vec::new(), rows.clone());
        group.bench_function(format!("one_joins_{count}"), |b| {
            b.iter(|| assign(black_box(&joined), &NodeZones::default(), REPLICAS))
        });
        let mut fewer = nodes;
        fewer[0].state = NodeState::Leaving;
        let left = SlotTable::new(TableVersion::default(), fewer, Vec::new(), rows);
        group.bench_function(format!("one_leaves_{count}"), |b| {
            b.iter(|| assign(black_box(&left), &NodeZones::default(), REPLICAS))
        });
    }
    group.finish();
}

criterion_group!(benches, look_up, assignment);
criterion_main!(benches);
