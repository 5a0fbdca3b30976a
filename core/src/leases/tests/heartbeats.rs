//! An instance keeps what its heartbeats lack, and gets the changes that they prove.

use std::sync::Arc;

use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

use super::homes::other_than;
use super::*;

const DISABLED: &str = "10.0.0.7:80?nacos.enabled=false";
const HEAVY: &str = "10.0.0.7:80?weight=5";

impl TestCluster {
    /// Replaces the home by a process without leases. The list keeps what it has published.
    fn restart_home(&mut self) {
        let ((key, home), text) = self.published.first_key_value().expect("a lease");
        let listed = Publisher {
            register_id: key.register_id(),
            holder: Holder::RESTORED,
            precedence: Precedence::unversioned_at(self.now.wall_ms),
            address: caller(None).peer.into(),
            registered: Registered::new(self.now.wall_ms, self.lifetime),
            boxes: Boxes::from_text(text),
            zone: "zone".into(),
            app: "app".into(),
        };
        let (key, home) = (LeaseKey::clone(key), *home);
        self.listings.insert(key, Listing::Found(Arc::new(listed)));
        self.start(home);
    }

    /// Sends heartbeats as the Java SDK does, or only full ones.
    fn beat_often(&mut self, described: &str, are_all_full: bool) {
        let mut is_full = are_all_full;
        for _ in 0..6 {
            let reply = self.send(1, beat(described, is_full));
            assert!([RENEWED, FULL_DUE].contains(&reply), "{reply:?}");
            is_full = are_all_full || reply == FULL_DUE;
            self.wait(5_000);
        }
        assert_eq!(self.send(1, beat(described, is_full)), RENEWED, "the requests end");
    }
}

#[test]
fn a_new_home_keeps_what_the_heartbeats_of_a_listed_instance_lack() {
    for (nodes, are_all_full) in [(1, false), (1, true), (3, false), (3, true)] {
        for texts in [&[DISABLED][..], &[ADDRESS, DISABLED], &[ADDRESS, HEAVY]] {
            let mut cluster = TestCluster::new(nodes);
            for text in texts {
                cluster.send(1, register(text));
            }

            for _ in 0..2 {
                cluster.restart_home();
                cluster.beat_often(ADDRESS, are_all_full);

                assert_eq!(cluster.texts(), texts[texts.len() - 1..]);
            }
        }
    }
}

#[test]
fn a_scripts_change_outlasts_the_loss_and_the_return_of_each_node() {
    for protocol in [16, 17] {
        let mut cluster = TestCluster::new(3);
        cluster.send(1, register(ADDRESS));
        cluster.send(1, register(HEAVY));

        // With more nodes, the lease is handed over.
        for node in 4..12 {
            cluster.protocol = protocol;
            cluster.start(NodeId(node));
            cluster.wait(3_000);
            for _ in 0..4 * (17 - protocol) {
                cluster.send(other_than(cluster.holder()), beat(ADDRESS, LIGHT));
            }
            cluster.protocol = 17;
            cluster.beat_often(ADDRESS, false);

            assert_eq!(cluster.texts(), [HEAVY]);
        }
        assert!(cluster.removals.contains(&Cause::Moved));
        cluster.restart_home();
        cluster.beat_often(ADDRESS, false);
        assert_eq!(cluster.texts(), [HEAVY]);
    }
}

#[test]
fn a_scripts_change_outlasts_a_home_that_has_not_seen_the_heartbeats_of_the_previous_change() {
    const CHANGED_BY_SDK: &str = "10.0.0.7:80?v=2";
    let mut node = TestCluster::new(1);
    for text in [ADDRESS, CHANGED_BY_SDK, HEAVY] {
        node.send(1, register(text));
        for _ in 0..limits::LEASE_FULL_HEARTBEAT_REQUESTS {
            node.send(1, beat(CHANGED_BY_SDK, LIGHT));
        }
    }

    node.restart_home();
    node.beat_often(CHANGED_BY_SDK, false);

    assert_eq!(node.texts(), [HEAVY]);
}

#[test]
fn a_full_heartbeat_restores_the_change_that_a_crash_has_lost() {
    for are_all_full in [false, true] {
        for (before, after) in [(ADDRESS, HEAVY), (HEAVY, ADDRESS)] {
            let mut node = TestCluster::new(1);
            for text in [after, before] {
                node.send(1, register(text));
                node.beat_often(text, are_all_full);
            }

            node.restart_home();
            node.beat_often(after, are_all_full);

            assert_eq!(node.texts(), [after]);
        }
    }
}

#[test]
fn a_missed_change_of_the_weight_leaves_an_instance_disabled() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(DISABLED));
    cluster.start(NodeId(other_than(cluster.holder())));

    cluster.beat_often(HEAVY, false);

    let listed = Vec::from_iter(cluster.texts().into_iter().map(instance));
    assert_eq!(listed, [Instance { weight: 5.0, ..instance(DISABLED) }]);
}

#[test]
fn a_change_while_the_home_is_silent_outranks_the_heartbeats_that_reach_it_first() {
    for text in [DISABLED, HEAVY] {
        let mut cluster = TestCluster::new(3);
        cluster.send(1, register(ADDRESS));
        cluster.wait(1_000);
        let home = cluster.holder();
        cluster.unlinked.push(home);
        cluster.send(other_than(home), register(text));
        cluster.wait(1_000);

        cluster.send(home.0, beat(ADDRESS, LIGHT));
        cluster.unlinked.clear();
        cluster.wait(10_000);
        cluster.beat_often(ADDRESS, false);

        assert_eq!(cluster.texts(), [text]);
    }
}

#[test]
fn a_heartbeat_fails_while_its_list_is_unknown() {
    let mut node = TestCluster::new(1);
    node.listings.insert(LeaseKey::new(&register(ADDRESS), None), Listing::Unknown);

    for is_full in [LIGHT, FULL] {
        let reply = node.request(1, &caller(None), beat(ADDRESS, is_full)).expect("a reply");

        assert_eq!(reply.map_err(|it| it.kind), Err(RefusalKind::Unavailable));
    }
    assert!(node.is_empty());
}

#[test]
fn a_node_that_is_cut_off_tells_no_client_to_register_again() {
    let mut node = TestCluster::new(1);
    node.listings.insert(LeaseKey::new(&register(ADDRESS), None), Listing::AbsentFromLastKnown);
    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), LeaseReply::Unknown);

    node.broadcast(|_| LeaseEvent::CutOff(true));

    let reply = node.request(1, &caller(None), beat(ADDRESS, LIGHT)).expect("a reply");
    assert_eq!(reply.map_err(|it| it.kind), Err(RefusalKind::Unavailable));
}

#[test]
fn a_heartbeat_without_metadata_erases_none() {
    let mut node = TestCluster::new(1);
    for (text, described) in [("10.0.0.7:80?v=1", ADDRESS), ("10.0.0.7:80?weight=5&v=1", HEAVY)] {
        node.send(1, register(text));

        node.beat_often(described, true);

        assert_eq!(Vec::from_iter(node.texts().into_iter().map(instance)), [instance(text)]);
    }
}

#[test]
fn a_delayed_list_revives_no_deregistered_instance() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));
    node.restart_home();
    node.wait(5_000);
    node.send(1, deregister(ADDRESS));
    node.wait(100);

    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), LeaseReply::Unknown);
}

#[test]
fn a_node_of_the_previous_release_gets_a_reply_that_it_knows() {
    let mut cluster = TestCluster::new(3);
    cluster.protocol = 16;
    cluster.send(1, register(ADDRESS));
    cluster.send(1, register(HEAVY));

    assert_eq!(cluster.send(other_than(cluster.holder()), beat(ADDRESS, LIGHT)), RENEWED);
}
