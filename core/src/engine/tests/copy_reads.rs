//! Tests of the queries that a node answers from its own copy.

use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::slots::SlotRow;
use rollcall_protocol::nacos::InstanceFilter;

use super::trio::*;
use super::*;
use crate::session::SessionOptions;
use crate::session::core_message::{Barrier, BarrierKind, BarrierResult, ListLookup, Projection};

/// A cluster in which the provider of each service has the address `first:1`.
fn cluster_of(services: u64, row: SlotRow, session: SessionOptions) -> TestCluster {
    let mut cluster =
        TestCluster::with_setup(vec![row; SLOTS], TestSetup { session, ..TestSetup::default() });
    for number in 0..services {
        cluster.publish(OWNER, number, 1, "first:1");
        cluster.run();
    }
    // Writes are recorded from a core's first barrier on.
    for node in NODES {
        cluster.barrier(node, u64::MAX - 1, BarrierKind::Write);
    }
    cluster.run();
    cluster.nodes.advance(2 * limits::READ_BARRIER_TIMEOUT);
    cluster.nodes.barriers.clear();
    cluster.nodes.links.sent.clear();
    cluster.nodes.links.sent_bytes = 0;
    cluster
}

fn one_service() -> TestCluster {
    cluster_of(1, row(0), SessionOptions::default())
}

impl TestCluster {
    fn barrier(&mut self, node: NodeId, number: u64, kind: BarrierKind) {
        let barrier = Barrier { number: 1, service: service(number), kind };
        self.nodes.engine(node).enqueue(Event::Barrier(barrier));
    }

    fn begin_query(&mut self, node: NodeId, number: u64) {
        let filter = InstanceFilter { clusters: "".into(), only_healthy: false, is_grouped: false };
        let lookup = ListLookup {
            projection: Projection::Instances(filter),
            peer: ([10, 9, 0, 1], 1).into(),
            app: Name::new(),
            is_refresh: false,
            is_pinned: false,
        };
        self.barrier(node, number, BarrierKind::Lookup(Box::new(lookup)));
    }

    /// The host in each list that a query has got, or `subscribe` if it must do that.
    fn answers(&mut self) -> Vec<String> {
        let lists = self.nodes.barriers.drain(..).filter_map(|it| match it {
            BarrierResult::LookedUp(list) => Some(list),
            _ => None,
        });
        let host = |list: bytes::Bytes| {
            let json = rollcall_protocol::nacos::service_info::standalone(&list);
            let json: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
            json["hosts"][0]["ip"].as_str().expect("a host").to_owned()
        };
        lists.map(|it| it.map_or_else(|| "subscribe".to_owned(), host)).collect()
    }

    fn query(&mut self, node: NodeId, number: u64) -> Vec<String> {
        self.begin_query(node, number);
        self.run();
        self.answers()
    }

    fn checks(&self) -> usize {
        self.count_sent(|_, it| matches!(it, PeerPayload::ToData(ToData::CheckCopy { .. })))
    }

    fn sent_lists(&self) -> usize {
        self.count_sent(|_, it| matches!(it, PeerPayload::ToSession(ToSession::Snapshot { .. })))
    }

    fn cached_bytes(&mut self, node: NodeId) -> u64 {
        self.nodes.engine(node).session().refresh_stats().bodies_bytes
    }
}

#[test]
fn each_node_answers_from_its_copy_and_then_from_its_cache() {
    let mut cluster = one_service();

    for node in NODES.into_iter().chain(NODES) {
        assert_eq!(cluster.query(node, 0), ["first"]);
    }

    assert_eq!((cluster.checks(), cluster.sent_lists()), (2, 0));
    for node in NODES {
        assert_eq!(cluster.nodes.engine(node).session().refresh_stats().bodies_encoded, 1);
    }
}

#[test]
fn a_cached_copy_follows_its_owner() {
    let mut cluster = one_service();
    assert_eq!(cluster.query(FOLLOWER, 0), ["first"]);

    cluster.publish(OWNER, 0, 2, "second:1");
    cluster.run();

    assert_eq!(cluster.query(FOLLOWER, 0), ["subscribe"]);
}

#[test]
fn a_copy_that_has_missed_a_change_answers_no_query() {
    let mut cluster = one_service();
    cluster.nodes.links.cut.insert(FOLLOWER);
    cluster.publish(OWNER, 0, 2, "second:1");
    cluster.run();
    cluster.nodes.links.cut.clear();

    assert_eq!(cluster.query(FOLLOWER, 0), ["subscribe"]);
    assert_eq!(cluster.query(FIRST_REPLICA, 0), ["second"]);
}

#[test]
fn a_change_that_the_first_replica_lacks_answers_no_query() {
    let mut cluster = one_service();
    cluster.nodes.links.cut.insert(FIRST_REPLICA);
    cluster.publish(OWNER, 0, 2, "second:1");
    cluster.run();
    let version =
        |node| cluster.nodes.data(node).datum(&service(0)).map(data::datum::Datum::version);
    assert_eq!(version(FOLLOWER), version(OWNER));

    for node in [OWNER, FOLLOWER] {
        assert!(cluster.query(node, 0).is_empty());
        cluster.nodes.advance(limits::COPY_CHECK_TIMEOUT);
        assert_eq!(cluster.answers(), ["subscribe"]);
    }
}

#[test]
fn a_list_from_before_an_acknowledged_write_is_not_cached() {
    let mut cluster = one_service();
    cluster.begin_query(FOLLOWER, 0);
    cluster.turn(FOLLOWER);

    cluster.barrier(FOLLOWER, 0, BarrierKind::Write);
    cluster.run();

    assert_eq!(cluster.answers(), ["first"]);
    assert_eq!(cluster.cached_bytes(FOLLOWER), 0);
}

#[test]
fn a_query_subscribes_without_a_check_if_its_copy_is_of_no_use() {
    let mut two_copies =
        cluster_of(1, SlotRow { followers: Vec::new(), ..row(0) }, SessionOptions::default());
    assert_eq!(two_copies.query(FOLLOWER, 0), ["subscribe"]);
    assert_eq!(two_copies.checks(), 0);

    let mut cluster = one_service();
    cluster.publish(OWNER, 1, 1, &format!("long:1?a={}", "x".repeat(limits::COPY_READ_BYTES_MAX)));
    cluster.run();
    let (long, unknown) = (1, 2);
    for number in [long, unknown] {
        assert_eq!(cluster.query(FOLLOWER, number), ["subscribe"]);
    }
    cluster.nodes.engine(FOLLOWER).set_silent_peers(vec![OWNER]);
    assert_eq!(cluster.query(FOLLOWER, 0), ["subscribe"]);
    assert_eq!(cluster.checks(), 0);
}

#[test]
fn a_full_cache_keeps_its_size_and_still_takes_a_popular_service() {
    const SERVICES: u64 = 200;
    let options = SessionOptions { body_cache_bytes_max: 20_000, ..SessionOptions::default() };
    let mut cluster = cluster_of(SERVICES + 1, row(0), options);
    let query_all = |cluster: &mut TestCluster| {
        cluster.nodes.links.sent_bytes = 0;
        for number in 0..SERVICES {
            assert_eq!(cluster.query(FOLLOWER, number), ["first"]);
        }
        cluster.cached_bytes(FOLLOWER)
    };

    let sizes = [(); 3].map(|()| query_all(&mut cluster));

    assert!(sizes.iter().all(|it| it.abs_diff(sizes[0]) < 100 && *it > 1_000), "{sizes:?}");
    let bytes_each = cluster.nodes.links.sent_bytes as u64 / SERVICES;
    assert!(bytes_each <= 80, "{bytes_each} B, with a frame for each message");
    assert_eq!(cluster.sent_lists(), 0);
    let before = cluster.checks();
    for _ in 0..1_000 {
        assert_eq!(cluster.query(FOLLOWER, SERVICES), ["first"]);
    }
    assert!(cluster.checks() - before <= limits::FULL_CACHE_ADMITS_ONE_IN as usize);
}

#[test]
fn a_query_subscribes_if_its_check_fails() {
    let mut cluster = one_service();
    cluster.begin_query(FOLLOWER, 0);
    let engine = cluster.nodes.engine(FOLLOWER);
    engine.settle();
    engine.handle_due();
    let (owner, check) = engine.output.peers.pop().expect("a check");
    let PeerPayload::ToData(ToData::CheckCopy { token, .. }) = check.content else {
        panic!("{check:?}");
    };

    let content = PeerPayload::ToSession(ToSession::CopyChecked { token, is_current: false });
    let response = PeerMessage { content, ..*check };
    engine.on_peer_message(owner, Box::new(response));
    cluster.run();

    assert_eq!(cluster.answers(), ["subscribe"]);
}
