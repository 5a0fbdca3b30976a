//! Tests of what a registration sends between three nodes that each have a copy of every slot.

use std::time::Duration;

use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::{OwnerReport, SlotFollower, SlotRow, SlotTableNode, TableVersion};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::mix;
use rollcall_protocol::model::publisher::Publisher;

use super::fixture::{TestEngines, member};
use super::*;
use crate::session::request::{BatchInstance, BatchRequest};
use crate::session::response::ClientResponse;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const OWNER: NodeId = NODES[0];
const FIRST_REPLICA: NodeId = NODES[1];
const FOLLOWER: NodeId = NODES[2];
const INCARNATION: Incarnation = Incarnation(0x9e37_79b9_7f4a_7c15);
const SLOTS: usize = 256;

struct TestCluster {
    nodes: TestEngines,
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
        let setup = TestSetup { incarnation: INCARNATION, ..TestSetup::default() };
        let mut cluster =
            Self { nodes: TestEngines::join(NODES.map(|node| setup.engine(node, 0))) };
        cluster.install(rows);
        for from in NODES {
            for to in NODES {
                cluster.nodes.links.codecs.insert((from, to), Default::default());
            }
        }
        // Let the takeovers and the paced snapshots finish.
        (0..2 * limits::RESYNC_TIMEOUT.as_millis()).for_each(|_| cluster.run());
        cluster.nodes.links.sent.clear();
        cluster.nodes.links.sent_bytes = 0;
        cluster
    }

    fn install(&mut self, rows: Vec<SlotRow>) {
        let members =
            NODES.map(|id| SlotTableNode { has_previous_data: false, ..member(id, INCARNATION) });
        self.nodes.install_table(members.into(), rows);
    }

    /// Registers 200 random letters. The number selects the service, the id and the connection.
    fn register(&mut self, node: NodeId, number: u64, version: i64) {
        let connect_id = ConnectId { slot: number as u32, ..CONNECTION };
        let wall_ms = self.nodes.now.wall_ms;
        let engine = self.nodes.engine(node);
        if version == 1 {
            let peer = ([10, 0, number as u8, 1], mix(number) as u16).into();
            engine.enqueue(Event::Opened { connect_id, stamp: wall_ms << 16, peer, local: peer });
        }
        let seed = mix(number << 8 | version.cast_unsigned());
        let letter = |index| char::from(b'a' + (mix(seed ^ index) % 26) as u8);
        let text: String = (0..200).map(letter).collect();
        let info = RegistrationInfo {
            data_info_id: service(number),
            register_id: register_id(number),
            version,
            timestamp: wall_ms.cast_signed(),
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
        self.nodes.set_time(self.nodes.now.monotonic + Duration::from_millis(1));
        self.nodes.run();
    }

    fn turn(&mut self, node: NodeId) {
        self.nodes.turn(self.nodes.index_of(node));
    }

    fn accepted(&self) -> usize {
        let responses = self.nodes.responses.iter();
        responses.filter(|(_, it)| matches!(it, ClientResponse::Registered { .. })).count()
    }

    fn in_sync_reports(&self) -> usize {
        self.nodes.owner_reports.iter().filter(|it| matches!(it, OwnerReport::InSync(_))).count()
    }

    fn count_sent(&self, is_counted: impl Fn(NodeId, &PeerPayload) -> bool) -> usize {
        self.nodes.links.sent.iter().filter(|(from, it)| is_counted(*from, it)).count()
    }

    /// Returns the publisher, after checking that all nodes have it in the same version of the list.
    fn replicated(&self, number: u64) -> &Publisher {
        let [first, second, third] = NODES.map(|node| {
            let datum = self.nodes.data(node).datum(&service(number));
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
    assert_eq!(cluster.accepted() as u64, COUNT);
    cluster.nodes.links.sent_bytes / cluster.accepted()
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
        assert_eq!(cluster.accepted(), 3);
        let retained =
            cluster.count_sent(|_, it| matches!(it, PeerPayload::RetainedEntries { .. }));
        let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
        assert_eq!((retained, in_full), (2, 2), "one of each per turn");
    }
}

#[test]
fn a_batch_replicates_only_its_changed_instances() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    let (connect_id, peer) = (CONNECTION, ([10, 0, 0, 1], 4_000).into());
    let opened = Event::Opened { connect_id, stamp: 9, peer, local: peer };
    cluster.nodes.engine(FOLLOWER).enqueue(opened);

    for (text_of_first, changed) in [("a", 100), ("b", 1), ("b", 0)] {
        let instances = Vec::from_iter((0..100).map(|number| BatchInstance {
            register_id: register_id(number),
            zone: "zone".into(),
            boxes: Boxes::from_text(if number == 0 { text_of_first } else { "same" }),
        }));
        let batch = Box::new(BatchRequest { instances, dropped: Vec::new() });
        let request = request_event(ClientRequest::Batch(registration(0), batch));
        cluster.nodes.engine(FOLLOWER).enqueue(request);
        cluster.run();

        let sent = std::mem::take(&mut cluster.nodes.links.sent);
        let requests = sent.iter().filter(|(_, it)| matches!(it, PeerPayload::ToData(_)));
        let entries = sent.iter().map(|(_, payload)| match payload {
            PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => entries.len(),
            _ => 0,
        });
        assert_eq!((requests.count(), entries.sum::<usize>()), (1, 2 * changed));
        assert!(matches!(cluster.nodes.responses.pop(), Some((_, ClientResponse::Gateway(_)))));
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
    assert_eq!((cluster.accepted(), gaps), (30, 0));
}

#[test]
fn a_response_that_waits_for_no_replica_is_followed_by_the_whole_record() {
    let without_first = SlotRow { first_replica: None, ..row(0) };
    let mut cluster = TestCluster::new(vec![without_first; 2]);
    cluster.register(FOLLOWER, 7, 1);
    cluster.run();

    let in_full = cluster.count_sent(|_, it| matches!(it, PeerPayload::ToReplica(_)));
    assert_eq!((cluster.nodes.links.sent.len(), in_full), (3, 1));
}

#[test]
fn a_follower_acknowledges_changes_only_once_it_is_the_learner() {
    let mut cluster = TestCluster::new(vec![row(0); 2]);
    cluster.register(OWNER, 7, 1);
    cluster.run();
    assert_eq!(cluster.count_sent(|from, _| from == FOLLOWER), 0);

    let mut learning = row(0);
    learning.followers[0].is_learner = true;
    learning.followers[0].since = cluster.nodes.links.table_version.next();
    cluster.install(vec![learning; 2]);
    cluster.run();
    assert_eq!(cluster.in_sync_reports(), 2, "both slots");

    cluster.register(OWNER, 7, 2);
    cluster.run();
    assert_eq!(cluster.accepted(), 2);
}
