//! Persistent instances through failovers and in degraded mode.

use rollcall_cluster::slots::SlotRow;
use rollcall_meta_core::MetaCommand;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::model::probe::ProbeResult::{Passed, Refused};
use rollcall_protocol::nacos::{Instance, NacosService, PersistentInstance};

use super::cluster::{A, B, C, TestCluster, replicated};
use super::copies::read;
use crate::limits;
use crate::persistent::Author;
use crate::session::core_message::Fallback;
use crate::session::tests::node::service;

const PROBED: &str = "10.0.0.7:80?nacos.ephemeral=false";
/// It keeps the list above the protect threshold, so that subscribers get only healthy instances.
const NAMED: &str = "host:80?nacos.ephemeral=false";
const UNLISTED: &str = "unlisted:80?nacos.ephemeral=false";
const ALL: [NodeId; 3] = [A, B, C];

fn stored(text: &str) -> PersistentInstance {
    let id = service("s");
    PersistentInstance {
        service: NacosService {
            namespace: id.instance_id().to_owned(),
            group: id.group().to_owned(),
            name: id.data_id().to_owned(),
        },
        instance: Instance::parse(text).expect(text),
    }
}

fn store(cluster: &mut TestCluster, nodes: &[NodeId], text: &str, version: i64) {
    let command = MetaCommand::Put {
        data_info_id: stored(text).id(0),
        version,
        value: stored(text).value(Some(&Author::default())),
    };
    nodes.iter().for_each(|&it| cluster.apply(it, command.clone()));
}

fn remove(cluster: &mut TestCluster, nodes: &[NodeId], text: &str) {
    let command = MetaCommand::Remove { data_info_id: stored(text).id(0), version: 1 };
    nodes.iter().for_each(|&it| cluster.apply(it, command.clone()));
}

fn with_instances(row: SlotRow) -> TestCluster {
    let mut cluster = TestCluster::with_list_limit(row, 4_000);
    store(&mut cluster, &ALL, NAMED, 1);
    store(&mut cluster, &ALL, PROBED, 1);
    cluster
}

#[test]
fn a_failover_keeps_the_health_and_moves_the_probes() {
    let mut cluster = with_instances(replicated(A, B));
    assert_eq!(cluster.probe(Refused), [A]);
    let subscriber = cluster.subscribe(C);

    cluster.fail_over(replicated(B, C));
    cluster.advance(2 * limits::RESTART_GRACE);

    assert_eq!(cluster.history(subscriber).len(), 1);
    assert_eq!(cluster.list(subscriber), [NAMED]);
    assert_eq!(cluster.probe(Passed), [B]);
    assert_eq!(cluster.list(subscriber), [PROBED, NAMED]);
}

#[test]
fn an_owner_without_a_copy_has_all_instances_in_its_first_list() {
    let mut cluster = with_instances(SlotRow::owned_by(A));
    cluster.cut(A);
    let subscriber = cluster.subscribe(C);

    cluster.fail_over(SlotRow::owned_by(B));

    assert_eq!(cluster.history(subscriber)[0].1, [PROBED, NAMED]);
}

#[test]
fn an_owner_without_a_copy_takes_the_health_from_a_pushed_list() {
    let mut cluster = with_instances(SlotRow::owned_by(A));
    cluster.probe(Refused);
    let subscriber = cluster.subscribe(C);

    cluster.fail_over(SlotRow::owned_by(B));

    assert_eq!(cluster.version(subscriber), cluster.owner_version());
    assert!(cluster.history(subscriber).iter().all(|(_, list)| list == &[NAMED]));
}

#[test]
fn a_new_owner_applies_the_changes_that_the_previous_one_has_missed() {
    let mut cluster = with_instances(replicated(A, B));
    let (subscriber, added) = (cluster.subscribe(C), "other:80?nacos.ephemeral=false");
    remove(&mut cluster, &[B, C], PROBED);
    store(&mut cluster, &[B, C], added, 1);

    cluster.fail_over(replicated(B, C));

    assert_eq!(cluster.list(subscriber), [NAMED, added]);
}

#[test]
fn a_registration_overrules_the_probes_only_if_it_changes_the_health() {
    let mut cluster = with_instances(replicated(A, B));
    let subscriber = cluster.subscribe(C);
    cluster.probe(Refused);

    store(&mut cluster, &ALL, &format!("{PROBED}&a=b"), 2);
    assert_eq!(cluster.list(subscriber), [NAMED]);

    store(&mut cluster, &ALL, &format!("{PROBED}&nacos.healthy=false"), 3);
    store(&mut cluster, &ALL, PROBED, 4);
    assert_eq!(cluster.list(subscriber), [PROBED, NAMED]);
}

#[test]
fn the_deregistration_of_an_ephemeral_instance_leaves_the_persistent_one_at_its_address() {
    let mut cluster = with_instances(replicated(A, B));
    let (subscriber, client) = (cluster.subscribe(C), cluster.open_grpc(B));

    cluster.publish(client, "host#80#DEFAULT", 1);
    cluster.deregister(client, "host#80#DEFAULT");
    cluster.deregister(client, "host#80#DEFAULT");

    assert_eq!(cluster.list(subscriber), [PROBED, NAMED]);
}

#[test]
fn an_instance_waits_for_room_in_its_list() {
    let mut cluster = with_instances(replicated(A, B));
    let subscriber = cluster.subscribe(C);
    let large =
        [1, 2].map(|port| format!("x:{port}?nacos.ephemeral=false&a={}", "b".repeat(1_800)));
    large.iter().for_each(|it| store(&mut cluster, &ALL, it, 1));
    assert_eq!(cluster.list(subscriber), [PROBED, NAMED, &large[0]]);

    remove(&mut cluster, &ALL, &large[0]);
    cluster.probe(Passed);

    assert_eq!(cluster.list(subscriber), [PROBED, NAMED, &large[1]]);
}

#[test]
fn an_isolated_node_probes_only_for_its_own_clients() {
    let mut cluster = with_instances(replicated(A, B));
    let remote = cluster.subscribe(B);
    cluster.isolate(C);
    let local = cluster.subscribe(C);
    assert_eq!(cluster.list(local), [PROBED, NAMED]);

    cluster.probe_from(&[C], Refused);
    assert_eq!(cluster.list(local), [NAMED]);

    cluster.heal(C);
    assert_eq!(cluster.list(local), [PROBED, NAMED]);
    assert!(cluster.history(remote).iter().all(|(_, list)| list.len() == 2));
    assert_eq!(cluster.probe(Passed), [A]);
}

/// `B` has a provider, and falls silent before it lists the instance that `informed` have applied. `C` is the replica.
fn with_unlisted_instance(informed: &[NodeId]) -> TestCluster {
    let mut cluster = with_instances(replicated(B, C));
    let provider = cluster.open(B);
    cluster.publish(provider, "remote", 1);
    cluster.cut(B);
    store(&mut cluster, informed, UNLISTED, 1);
    cluster
}

#[test]
fn an_isolated_node_takes_a_copy_that_lacks_an_instance_and_adds_the_instance() {
    let mut cluster = with_unlisted_instance(&[A, C]);
    cluster.set_unreachable(A, &[B]);

    let subscriber = cluster.subscribe(A);
    cluster.advance(limits::WITHHELD_AFTER_POWER_LOSS);

    assert_eq!(cluster.list(subscriber), [PROBED, NAMED, "remote", UNLISTED]);
    assert!(cluster.history(subscriber).iter().all(|(_, list)| list.len() == 4));
}

#[test]
fn a_read_gets_no_copy_that_lacks_an_instance_which_its_node_has_applied() {
    for informed in [&[A, C][..], &[A]] {
        let mut cluster = with_unlisted_instance(informed);
        let reader = cluster.subscribe(A);

        read(&mut cluster, A, Some(Fallback::AnyCopy));

        assert!(cluster.history(reader).is_empty(), "{informed:?}");
    }
}
