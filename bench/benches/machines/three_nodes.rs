//! A registration on three nodes with three copies: three engines, and the encoding and decoding of
//! their messages. Values are random, so that no message benefits from the previous one.

use std::ops::Range;
use std::sync::Arc;

use criterion::{BatchSize, Criterion, Throughput};
use rollcall_cluster::link::{HEADER_BYTES, Roles};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder};
use rollcall_cluster::slots::assigner::TargetAssignment;
use rollcall_cluster::slots::{NodeState, SessionNode, SlotTable, SlotTableNode};
use rollcall_core::limits;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_protocol::model::names::{Incarnation, NodeId};

use super::{BATCH, BenchCore, counted, now, register_id, registration, service, set_counting};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const INCARNATION: Incarnation = Incarnation(1);
const SLOTS: usize = 1 << 10;
const TEXT_BYTES: usize = 200;
/// Publishers per connection, and per service.
const GROUP: usize = 10;

/// One direction between two nodes.
#[derive(Default)]
struct BenchLink {
    encoder: PeerEncoder,
    decoder: PeerDecoder,
    frame: Vec<u8>,
}

/// What has crossed the links.
#[derive(Default)]
struct Traffic {
    messages: usize,
    frames: usize,
    bytes: usize,
}

struct BenchCluster {
    cores: [BenchCore; 3],
    /// By sender and receiver.
    links: [[BenchLink; 3]; 3],
    traffic: Traffic,
    elapsed_ms: u64,
    random: u64,
}

impl BenchCluster {
    fn new() -> Self {
        let mut cluster = Self {
            cores: NODES.map(BenchCore::on_node),
            links: Default::default(),
            traffic: Traffic::default(),
            elapsed_ms: 1,
            random: 1,
        };
        let table = Arc::new(table());
        for core in &mut cluster.cores {
            core.engine.install_table(INCARNATION, &table);
        }
        // Let the takeovers and the paced snapshots finish.
        for _ in 0..2 * limits::RESYNC_TIMEOUT.as_millis() {
            cluster.elapsed_ms += 1;
            cluster.run();
        }
        (0..2 * BATCH / GROUP).for_each(|slot| cluster.cores[0].open(slot));
        cluster
    }

    /// Returns the requests of these publishers, each with its connection.
    fn requests(&mut self, numbers: Range<usize>, version: i64) -> Vec<(usize, ClientRequest)> {
        let like = registration(3, 0, version);
        let services: Vec<_> = (0..numbers.end / GROUP).map(service).collect();
        let request = |number: usize| {
            let text: String = (0..TEXT_BYTES).map(|_| self.letter()).collect();
            let info = RegistrationInfo {
                data_info_id: services[number / GROUP].clone(),
                register_id: register_id(3, number),
                ..like.clone()
            };
            let boxes = Some([&*text].into_iter().collect());
            (number / GROUP, ClientRequest::Publisher { info, boxes })
        };
        numbers.map(request).collect()
    }

    fn letter(&mut self) -> char {
        self.random = self.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        char::from(b'a' + ((self.random >> 33) % 26) as u8)
    }

    /// Sends the requests to the first node, and waits for the responses after each `outstanding`.
    fn publish(&mut self, requests: Vec<(usize, ClientRequest)>, outstanding: usize) {
        self.traffic = Traffic::default();
        for (sent, (slot, request)) in (1_usize..).zip(requests) {
            self.cores[0].send_request(slot, request);
            if sent.is_multiple_of(outstanding) {
                self.run();
            }
        }
    }

    fn has_three_copies(&self, number: usize, version: i64) -> bool {
        self.cores.iter().all(|core| {
            let datum = core.engine.data().datum(&service(number / GROUP));
            let publisher = datum.and_then(|it| it.find(&register_id(3, number)));
            publisher.is_some_and(|it| it.precedence.version == version)
        })
    }

    /// Gives turns to the nodes that have input, until no message is in flight.
    fn run(&mut self) {
        let mut has_input = [true; 3];
        while let Some(from) = has_input.iter().position(|it| *it) {
            has_input[from] = false;
            let core = &mut self.cores[from];
            core.engine.set_time(now(self.elapsed_ms));
            core.engine.route_data_effects();
            core.turns();
            core.engine.output.owner_reports.clear();
            for (to, message) in core.engine.output.peers.drain(..) {
                let to = NODES.iter().position(|it| *it == to).expect("a node");
                let link = &mut self.links[from][to];
                link.encoder.encode(&message, &mut link.frame);
                self.traffic.messages += 1;
            }
            for (to, has_input) in has_input.iter_mut().enumerate() {
                *has_input |= self.deliver(from, to);
            }
        }
    }

    /// Delivers the frame of a link. Returns whether there was one.
    fn deliver(&mut self, from: usize, to: usize) -> bool {
        let (link, engine) = (&mut self.links[from][to], &mut self.cores[to].engine);
        if link.frame.is_empty() {
            return false;
        }
        self.traffic.frames += 1;
        self.traffic.bytes += HEADER_BYTES + link.frame.len();
        let decoded = link.decoder.decode(&link.frame, |message| {
            engine.on_peer_message(NODES[from], Box::new(message));
        });
        decoded.expect("the frame was just encoded");
        link.frame.clear();
        true
    }
}

fn table() -> SlotTable {
    let nodes = NODES.map(|id| SlotTableNode {
        id,
        incarnation: INCARNATION,
        roles: Roles::ALL,
        weight: 1,
        state: NodeState::Working,
        has_previous_data: false,
    });
    let sessions = NODES.map(|node| SessionNode { node, incarnation: INCARNATION });
    let target = |slot: usize| TargetAssignment {
        owner: NODES[slot % 3],
        replicas: vec![NODES[(slot + 1) % 3], NODES[(slot + 2) % 3]],
    };
    let targets: Vec<_> = (0..SLOTS).map(target).collect();
    SlotTable::from_targets(nodes.into(), sessions.into(), &targets)
}

/// Counts new and then renewed registrations, with many and with one outstanding. Prints the
/// traffic of each case, which `bench/instructions` reads.
pub(super) fn three_nodes(c: &mut Criterion) {
    let mut cluster = BenchCluster::new();
    set_counting("on");
    for (numbers, outstanding) in [(0..BATCH, BATCH), (BATCH..2 * BATCH, 1)] {
        for (version, name) in [(1, "new"), (2, "renewed")] {
            let requests = cluster.requests(numbers.clone(), version);
            counted(Box::new(|| cluster.publish(requests, outstanding)));
            assert!(cluster.has_three_copies(numbers.end - 1, version));
            let each = |count: usize| count as f64 / BATCH as f64;
            let traffic = &cluster.traffic;
            eprintln!(
                "three nodes: {outstanding:>11} {name:>12} {:>8.2} {:>6.2} {:>5.0}",
                each(traffic.messages),
                each(traffic.frames),
                each(traffic.bytes),
            );
        }
    }
    set_counting("off");

    let mut group = c.benchmark_group("three_nodes");
    group.throughput(Throughput::Elements(BATCH as u64));
    let (cluster, mut version) = (std::cell::RefCell::new(cluster), 2);
    group.bench_function("renewed", |b| {
        b.iter_batched(
            || {
                version += 1;
                cluster.borrow_mut().requests(0..BATCH, version)
            },
            |requests| cluster.borrow_mut().publish(requests, BATCH),
            BatchSize::PerIteration,
        );
    });
    group.finish();
}
