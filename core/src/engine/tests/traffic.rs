//! Tests of what a registration sends between three nodes that each have a copy of every slot.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::cluster::link::{HEADER_BYTES, Roles};
use crate::cluster::peer_message::{PeerDecoder, PeerEncoder};
use crate::cluster::slots::{
    NodeState, OwnerReport, SessionNode, SlotFollower, SlotRow, SlotTableNode, TableVersion,
};
use crate::model::names::mix;
use crate::model::publisher::Publisher;
use crate::session::response::ClientResponse;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const OWNER: NodeId = NODES[0];
const FIRST_REPLICA: NodeId = NODES[1];
const FOLLOWER: NodeId = NODES[2];
const INCARNATION: Incarnation = Incarnation(0x9e37_79b9_7f4a_7c15);
const SLOTS: usize = 256;

struct TestCluster {
    now: Now,
    engines: BTreeMap<NodeId, Engine>,
    links: BTreeMap<(NodeId, NodeId), (PeerEncoder, PeerDecoder)>,
    table_version: TableVersion,
    /// The sender and payload of each message, and the size of all frames.
    sent: Vec<(NodeId, PeerPayload)>,
    sent_bytes: usize,
    accepted: usize,
    in_sync_reports: usize,
}

/// The row of a slot that `NODES[owner]` owns. The next node is its first replica.
fn row(owner: usize) -> SlotRow {
    let follower = SlotFollower {
        node: NODES[(owner + 2) % 3],
        since: TableVersion::default(),
        is_learner: false,
    };
    SlotRow {
        first_replica: Some(NODES[(owner + 1) % 3]),
        followers: vec![follower],
        ..SlotRow::owned_by(NODES[owner % 3])
    }
}

fn service(number: u64) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{number}:1.0@DEFAULT"), "", "SOFA")
}

fn register_id(number: u64) -> RegisterId {
    let (high, low) = (mix(number + 1) >> 32, mix(!number) >> 16);
    RegisterId::new(&format!("{high:08x}-0000-4000-8000-{low:012x}"))
}

impl TestCluster {
    fn new(rows: Vec<SlotRow>) -> Self {
        let now = engine().now();
        let engine = |node| {
            let (core, cores, seed) = (CoreId(0), 1, Seed(7));
            let me = NodeCore { node, core };
            let session = Session::new(SessionIdentity::new(me, INCARNATION.0, cores), seed);
            let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
            let options = EngineOptions { me, cores, seed };
            (node, Engine::new(options, now, session, data, NoObserver))
        };
        let mut cluster = Self {
            now,
            engines: NODES.map(engine).into(),
            links: BTreeMap::new(),
            table_version: TableVersion::default(),
            sent: Vec::new(),
            sent_bytes: 0,
            accepted: 0,
            in_sync_reports: 0,
        };
        cluster.install(rows);
        for from in NODES {
            for to in NODES {
                cluster.links.insert((from, to), Default::default());
            }
        }
        // Let the takeovers and the paced snapshots finish.
        (0..2 * limits::RESYNC_TIMEOUT.as_millis()).for_each(|_| cluster.run());
        cluster.sent.clear();
        cluster.sent_bytes = 0;
        cluster
    }

    fn install(&mut self, rows: Vec<SlotRow>) {
        self.table_version = self.table_version.next();
        let nodes = NODES.map(|id| SlotTableNode {
            id,
            incarnation: INCARNATION,
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: false,
        });
        let sessions = NODES.map(|node| SessionNode { node, incarnation: INCARNATION });
        let table = SlotTable::new(self.table_version, nodes.into(), sessions.into(), rows);
        let table = Arc::new(table);
        for engine in self.engines.values_mut() {
            engine.install_table(INCARNATION, &table);
        }
    }

    /// Registers 200 random letters. The number selects the service, the id and the connection.
    fn register(&mut self, node: NodeId, number: u64, version: i64) {
        let connect_id = ConnectId { slot: number as u32, ..CONNECTION };
        let engine = self.engines.get_mut(&node).expect("a node");
        if version == 1 {
            let peer = ([10, 0, number as u8, 1], mix(number) as u16).into();
            engine.enqueue(Event::Opened {
                connect_id,
                stamp: self.now.wall_ms << 16,
                peer,
                local: peer,
            });
        }
        let seed = mix(number << 8 | version.cast_unsigned());
        let letter = |index| char::from(b'a' + (mix(seed ^ index) % 26) as u8);
        let text: String = (0..200).map(letter).collect();
        let info = RegistrationInfo {
            data_info_id: service(number),
            register_id: register_id(number),
            version,
            timestamp: self.now.wall_ms.cast_signed(),
            ..registration(0)
        };
        let boxes = Some([&*text].into_iter().collect());
        let Event::Request { reply_to, request, .. } =
            request_event(ClientRequest::Publisher { info, boxes })
        else {
            unreachable!("a request");
        };
        engine.enqueue(Event::Request { connect_id, reply_to, request });
    }

    /// Lets a millisecond pass, and runs turns until no node has work.
    fn run(&mut self) {
        self.now.monotonic = self.now.monotonic + Duration::from_millis(1);
        self.now.wall_ms += 1;
        while NODES.map(|node| self.turn(node)).contains(&true) {}
    }

    /// Sends each message in a frame of its own, which is the worst case.
    fn turn(&mut self, node: NodeId) -> bool {
        let engine = self.engines.get_mut(&node).expect("a node");
        engine.set_time(self.now);
        engine.route_data_effects();
        engine.settle();
        let was_due = engine.handle_due();
        let output = std::mem::take(&mut engine.output);
        let reports = output.owner_reports.iter();
        self.in_sync_reports += reports.filter(|it| matches!(it, OwnerReport::InSync(_))).count();
        for effect in &output.clients {
            self.accepted += usize::from(matches!(
                effect,
                ClientEffect::Response { response: ClientResponse::Registered { .. }, .. }
            ));
        }
        for (to, message) in &output.peers {
            let (encoder, decoder) = self.links.get_mut(&(node, *to)).expect("a link");
            let mut frame = Vec::new();
            encoder.encode(message, &mut frame);
            self.sent_bytes += HEADER_BYTES + frame.len();
            self.sent.push((node, message.content.clone()));
            let receiver = self.engines.get_mut(to).expect("a node");
            let decoded = decoder.decode(&frame, |it| receiver.on_peer_message(node, it.into()));
            assert_eq!(decoded, Ok(()));
        }
        was_due || !output.peers.is_empty()
    }

    fn count_sent(&self, is_counted: impl Fn(NodeId, &PeerPayload) -> bool) -> usize {
        self.sent.iter().filter(|(from, it)| is_counted(*from, it)).count()
    }

    /// Returns the publisher, after checking that all nodes have it in the same version of the list.
    fn replicated(&self, number: u64) -> &Publisher {
        let [first, second, third] = NODES.map(|node| {
            let datum = self.engines[&node].data().datum(&service(number));
            let datum = datum.expect("a copy");
            (datum.version(), datum.find(&register_id(number)))
        });
        assert_eq!([first, first], [second, third]);
        first.1.expect("a publisher")
    }
}

/// The bytes per registration, if each is alone, and has its own service and connection.
fn bytes_each() -> usize {
    const COUNT: u64 = 900;
    let mut cluster = TestCluster::new((0..SLOTS).map(row).collect());
    for number in 0..COUNT {
        cluster.register(NODES[number as usize % 3], number, 1);
        cluster.run();
        cluster.replicated(number);
    }
    assert_eq!(cluster.accepted as u64, COUNT);
    cluster.sent_bytes / cluster.accepted
}

#[test]
fn a_registration_of_200_random_bytes_costs_at_most_700_bytes_between_nodes() {
    let bytes = bytes_each();

    assert!(bytes <= 700, "{bytes}");
}

#[test]
fn a_record_does_not_return_to_its_node_even_if_the_client_has_replaced_it() {
    for node in [FIRST_REPLICA, FOLLOWER] {
        let mut cluster = TestCluster::new(vec![row(0); SLOTS]);
        cluster.register(node, 7, 1);
        cluster.turn(node);
        cluster.register(node, 7, 2);
        cluster.register(node, 7, 3);
        cluster.turn(OWNER);
        cluster.run();

        assert_eq!(cluster.replicated(7).precedence.version, 3);
        assert_eq!(cluster.accepted, 3);
        let retained =
            cluster.count_sent(|_, it| matches!(it, PeerPayload::RetainedEntries { .. }));
        let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
        assert_eq!((retained, in_full), (2, 2), "one of each per turn");
    }
}

#[test]
fn changes_from_several_nodes_in_one_turn_reach_all_copies() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    for number in 0..30 {
        cluster.register(NODES[number as usize % 3], number, 1);
    }
    cluster.turn(FIRST_REPLICA);
    cluster.turn(FOLLOWER);
    cluster.run();

    (0..30).for_each(|number| assert_eq!(cluster.replicated(number).precedence.version, 1));
    let gaps = cluster.count_sent(|_, it| matches!(it, PeerPayload::ReplicaGap(_)));
    assert_eq!((cluster.accepted, gaps), (30, 0));
}

#[test]
fn a_response_that_waits_for_no_replica_is_followed_by_the_whole_record() {
    let without_first = SlotRow { first_replica: None, ..row(0) };
    let mut cluster = TestCluster::new(vec![without_first; 2]);
    cluster.register(FOLLOWER, 7, 1);
    cluster.run();

    let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
    assert_eq!((cluster.sent.len(), in_full), (3, 1));
}

#[test]
fn a_follower_acknowledges_changes_only_once_it_is_the_learner() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    cluster.register(OWNER, 7, 1);
    cluster.run();
    assert_eq!(cluster.count_sent(|from, _| from == FOLLOWER), 0);

    let mut learning = row(0);
    learning.followers[0].is_learner = true;
    learning.followers[0].since = cluster.table_version.next();
    cluster.install(vec![learning; 2]);
    cluster.run();
    assert_eq!(cluster.in_sync_reports, 2, "both slots");

    cluster.register(OWNER, 7, 2);
    cluster.run();
    assert_eq!(cluster.accepted, 2);
}
