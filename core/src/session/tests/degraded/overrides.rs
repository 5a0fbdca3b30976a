//! Overrides in a cluster whose nodes apply them at different times, or are cut off.

use std::collections::BTreeMap;

use rollcall_cluster::link::{Advertised, Roles};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::cluster_settings::absent_nodes_id;
use rollcall_meta_core::membership::AbsentNode;
use rollcall_protocol::model::names::{NodeId, mix};

use super::cluster::{A, B, C, Client, TestCluster, replicated};
use crate::limits;
use crate::session::ClosedBy;
use crate::session::tests::overrides::{offline, put_override};

/// A cluster in which `B` owns the service, with a publisher on it and a subscriber on each node.
fn watching() -> (TestCluster, Client, [Client; 3]) {
    let mut cluster = TestCluster::with_list_limit(replicated(B, C), limits::LIST_BYTES_DEFAULT);
    let publisher = cluster.open(B);
    for id in ["a:1", "b:1"] {
        cluster.publish(publisher, id, 1);
    }
    let subscribers = [A, B, C].map(|node| cluster.subscribe(node));
    (cluster, publisher, subscribers)
}

#[test]
fn subscribers_get_an_override_in_whichever_order_the_nodes_apply_it() {
    for order in [[A, B, C], [A, C, B], [B, A, C], [B, C, A], [C, A, B], [C, B, A]] {
        let (mut cluster, _, subscribers) = watching();

        for node in order {
            cluster.apply(node, offline("a:1"));

            let local = subscribers.into_iter().find(|it| it.0 == node).unwrap();
            assert_eq!(cluster.list(local), ["b:1"], "{order:?}");
        }

        let version = cluster.owner_version();
        cluster.advance(4 * limits::RESEND_AFTER);
        assert_eq!(cluster.owner_version(), version);
        assert!(subscribers.iter().all(|&it| cluster.list(it) == ["b:1"]));
    }
}

#[test]
fn a_lost_request_for_a_new_version_is_repeated() {
    let (mut cluster, _, [subscriber, ..]) = watching();
    cluster.cut(A);
    cluster.apply(A, offline("a:1"));

    cluster.reconnect(A);
    cluster.advance(limits::RESEND_AFTER);

    assert_eq!(cluster.list(subscriber), ["b:1"]);
}

#[test]
fn a_degraded_list_obeys_overrides_from_before_and_during_the_isolation() {
    let (mut cluster, _, [subscriber, ..]) = watching();
    cluster.apply(A, offline("c:1"));
    cluster.isolate(A);

    cluster.apply(A, offline("a:1"));
    assert_eq!(cluster.list(subscriber), ["b:1"]);

    let local = cluster.open(A);
    for id in ["c:1", "d:1"] {
        cluster.publish(local, id, 1);
    }
    assert_eq!(cluster.list(subscriber), ["b:1", "d:1"]);

    cluster.heal(A);
    assert_eq!(cluster.list(subscriber), ["b:1", "d:1"]);
    assert!(!cluster.version(subscriber).is_degraded());
}

#[test]
fn only_an_owner_that_is_not_isolated_ends_an_override() {
    for (is_isolated, expected) in [(false, &[B][..]), (true, &[])] {
        let (mut cluster, publisher, _) = watching();
        for node in [A, B, C] {
            cluster.apply(node, offline("a:1"));
        }
        cluster.close(publisher, ClosedBy::Client);
        if is_isolated {
            cluster.isolate(B);
        }

        cluster.advance(limits::OVERRIDE_TTL + limits::OVERRIDE_END_RETRY);

        assert_eq!(cluster.nodes.ending_nodes, expected);
    }
}

pub(super) fn store_absent(version: i64, nodes: &[AbsentNode]) -> MetaCommand {
    MetaCommand::Put {
        data_info_id: absent_nodes_id(),
        version,
        value: serde_json::to_string(nodes).unwrap().into(),
    }
}

/// The record of `A` after its failure.
pub(super) fn failed_node(is_silent: bool) -> AbsentNode {
    let node = NodeRecord {
        id: A,
        incarnation: 7,
        name: "a".into(),
        roles: Roles::ALL,
        advertised: Advertised { links: "10.0.0.1:9614".into(), clients: None },
        zone: "zone".into(),
        weight: 1,
        version: "1".into(),
        has_previous_data: true,
    };
    AbsentNode { node, since_ms: 0, has_failed: true, is_silent }
}

#[test]
fn an_override_outlasts_a_partition_that_hides_its_instance() {
    let absent = failed_node(false);
    let (mut cluster, ..) = watching();
    let publisher = cluster.open(A);
    cluster.publish(publisher, "c:1", 1);
    cluster.apply(B, offline("c:1"));

    cluster.isolate(A);
    cluster.remove(A);
    cluster.apply(B, store_absent(1, &[absent]));
    cluster.advance(5 * limits::OVERRIDE_TTL);
    assert_eq!(cluster.nodes.ending_nodes, []);

    cluster.apply(B, store_absent(2, &[]));
    cluster.advance(limits::OVERRIDE_TTL + limits::OVERRIDE_END_RETRY);
    assert_eq!(cluster.nodes.ending_nodes.first(), Some(&B));
}

/// The changes of the settings, and how many of them each node has applied.
#[derive(Default)]
struct Log {
    commands: Vec<MetaCommand>,
    applied: BTreeMap<NodeId, usize>,
}

impl Log {
    /// Has a node apply its next change. Returns false if it has them all.
    fn advance(&mut self, cluster: &mut TestCluster, node: NodeId) -> bool {
        let applied = self.applied.entry(node).or_default();
        let next = self.commands.get(*applied).cloned();
        *applied += usize::from(next.is_some());
        next.map(|command| cluster.apply(node, command)).is_some()
    }
}

#[test]
fn after_any_mix_of_changes_delays_and_outages_every_subscriber_has_the_overridden_list() {
    const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];
    for seed in 0..100 {
        let (mut cluster, publisher, subscribers) = watching();
        let (mut subscribers, mut log) = (subscribers.to_vec(), Log::default());
        let (mut published, mut disabled) = ([true, true, false], [false; 3]);
        let mut is_isolated = false;
        for step in 2..40 {
            let random = mix(seed * 100 + step);
            let (index, version) = ((random >> 8) as usize % 3, step.cast_signed());
            let (node, address) = ([A, B, C][index], ADDRESSES[index]);
            match random % 10 {
                0..3 => {
                    disabled[index] ^= true;
                    let edits = format!(r#"{{"enabled":{}}}"#, !disabled[index]);
                    let author = r#""operator""#;
                    log.commands.push(put_override(address, version, author, &edits));
                }
                3..7 => _ = log.advance(&mut cluster, node),
                7 => {
                    published[index] ^= true;
                    if published[index] {
                        cluster.publish(publisher, address, version);
                    } else {
                        cluster.unpublish(publisher, address, version);
                    }
                }
                8 => subscribers.push(cluster.subscribe(node)),
                _ => {
                    is_isolated ^= true;
                    if is_isolated {
                        cluster.isolate(A);
                    } else {
                        cluster.heal(A);
                    }
                }
            }
        }

        cluster.heal(A);
        for node in [C, B, A] {
            while log.advance(&mut cluster, node) {}
        }
        cluster.advance(2 * limits::DEGRADED_AGREEMENT_TIMEOUT);

        let listed = (0..3).filter(|&index| published[index] && !disabled[index]);
        let expected: Vec<_> = listed.map(|index| ADDRESSES[index]).collect();
        for subscriber in subscribers {
            assert_eq!(cluster.list(subscriber), expected, "seed {seed}");
        }
    }
}
