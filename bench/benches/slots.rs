//! Benchmarks slot lookup and slot assignment.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use rollcall_core::cluster::link::Roles;
use rollcall_core::cluster::slots::assigner::{assign, found};
use rollcall_core::cluster::slots::{Epoch, Node, NodeState, Row, SlotCount, Table};
use rollcall_core::model::names::{DataInfoId, Incarnation, NodeId};

/// Replicas per slot, including the owner.
const COPIES: usize = 3;

fn nodes(count: u64, weight: u16) -> Vec<Node> {
    let nodes = (1..=count).map(|id| Node {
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
    });
    nodes.collect()
}

fn table(nodes: Vec<Node>) -> Table {
    let wanted = found(&nodes, SlotCount::DEFAULT, COPIES);
    Table::founded(nodes, Vec::new(), &wanted)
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
                SlotCount::DEFAULT
                    .slot_of(id.ring_hash())
                    .core(black_box(cores))
            })
        });
    }
    let table = table(nodes(8, 16));
    let mut next = ids.iter().cycle();
    group.bench_function("owner", |b| {
        b.iter(|| {
            table
                .row(table.slot_of(next.next().expect("it cycles")))
                .owner
        })
    });
    group.finish();
}

/// Computes the full assignment: at founding, without a change, when a node joins and when one
/// leaves.
fn assigning(c: &mut Criterion) {
    let mut group = c.benchmark_group("assigner");
    group.sample_size(20);
    for (count, weight) in [(3, 2), (8, 16), (50, 32)] {
        let nodes = nodes(count, weight);
        group.bench_function(format!("found_{count}"), |b| {
            b.iter(|| found(black_box(&nodes), SlotCount::DEFAULT, COPIES))
        });
        let as_wanted = table(nodes.clone());
        group.bench_function(format!("nothing_changed_{count}"), |b| {
            b.iter(|| assign(black_box(&as_wanted), COPIES))
        });
        let rows: Vec<Row> = as_wanted.rows().map(|(_, row)| row.clone()).collect();
        let mut more = nodes.clone();
        more.push(Node {
            id: NodeId(1_000),
            state: NodeState::Join,
            ..nodes[0].clone()
        });
        let joined = Table::new(Epoch::default(), more, Vec::new(), rows.clone());
        group.bench_function(format!("one_joins_{count}"), |b| {
            b.iter(|| assign(black_box(&joined), COPIES))
        });
        let mut fewer = nodes;
        fewer[0].state = NodeState::Leaving;
        let left = Table::new(Epoch::default(), fewer, Vec::new(), rows);
        group.bench_function(format!("one_leaves_{count}"), |b| {
            b.iter(|| assign(black_box(&left), COPIES))
        });
    }
    group.finish();
}

criterion_group!(benches, look_up, assigning);
criterion_main!(benches);
