//! A lease beside the claim of a gRPC connection, or beside a persistent instance, with the same id.

use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, NodeId};
use rollcall_protocol::nacos::{NacosService, PersistentInstance};

use super::cluster::{OTHER_CALL, grant};
use super::*;
use crate::engine::tests::fixture::{TestSetup, ZONE};
use crate::persistent::{Author, ListingOptions};

const GRPC: &str = "10.0.0.7:80?over=grpc";
const PERSISTENT: &str = "10.0.0.7:80?nacos.ephemeral=false";

fn connect(cluster: &mut TestCluster, at: NodeId) -> ConnectId {
    cluster.wait(100);
    let (table, peer) = (&mut cluster.node(at).table, anonymous().peer);
    let id = table.open_grpc(peer, peer);
    table.set_instances(id, &grant(Permission::Publish), &[instance(GRPC)], OTHER_CALL);
    cluster.wait(100);
    id
}

fn store_persistent(cluster: &mut TestCluster, is_stored: bool) {
    let id = service();
    let service = NacosService {
        namespace: id.instance_id().to_owned(),
        group: id.group().to_owned(),
        name: id.data_id().to_owned(),
    };
    let stored = PersistentInstance { service, instance: instance(PERSISTENT) };
    let (data_info_id, value) = (stored.id(0), stored.value(Some(&Author::default())));
    cluster.apply(&match is_stored {
        true => MetaCommand::Put { data_info_id, version: 1, value },
        false => MetaCommand::Remove { data_info_id, version: 1 },
    });
}

fn with_persistent_instance() -> TestCluster {
    let mut cluster = TestCluster::with_nodes(&[A, B, C], TestSetup::default, |node| {
        let options = ListingOptions { zone: ZONE.into(), ..ListingOptions::default() };
        node.engine.persistent().load(options);
    });
    store_persistent(&mut cluster, true);
    assert_eq!(cluster.listed(), [PERSISTENT]);
    cluster
}

#[test]
fn a_client_that_changes_to_grpc_stays_listed_when_its_lease_expires() {
    for mut cluster in both() {
        cluster.must_send(A, register(V1));

        connect(&mut cluster, A);

        assert_eq!(cluster.listed(), [GRPC]);
        let version = cluster.version();
        cluster.wait(40_000);
        assert_eq!(cluster.version(), version);
        assert_eq!(cluster.send(A, light_beat(V1)), UNKNOWN);
    }
}

#[test]
fn a_later_lease_hides_a_connection_only_while_it_is_healthy() {
    for mut cluster in both() {
        connect(&mut cluster, A);

        cluster.must_send(A, register(V1));

        assert_eq!(cluster.listed(), [V1]);
        cluster.assert_changes_after(15_000, &[GRPC]);
        assert_eq!(cluster.send(A, light_beat(V1)), FULL_DUE);
        assert_eq!(cluster.listed(), [V1]);
        assert_eq!(cluster.send(A, deregister(V1)), ENDED);
        assert_eq!(cluster.listed(), [GRPC]);
    }
}

#[test]
fn a_hidden_lease_is_listed_when_the_connection_closes_also_at_the_next_owner() {
    let mut cluster = TestCluster::new();
    cluster.must_send(C, register(V1));
    let id = connect(&mut cluster, D);
    cluster.lose(&[A], &[B, C]);
    assert_eq!(cluster.send(C, light_beat(V1)), RENEWED);
    assert_eq!(cluster.listed(), [GRPC]);

    cluster.node(D).table.on_closed(id, SocketEndedBy::Peer);

    cluster.wait(100);
    assert_eq!(cluster.listed(), [V1]);
}

#[test]
fn a_lease_that_is_renewed_outlasts_a_deregistration_over_grpc() {
    for mut cluster in both() {
        cluster.must_send(A, register(V1));
        let id = connect(&mut cluster, A);

        let table = &mut cluster.node(A).table;
        table.deregister(id, &grant(Permission::Publish), &instance(GRPC), OTHER_CALL);
        cluster.wait(100);

        assert_eq!(cluster.send(A, full_beat(V1)), RENEWED);
        assert_eq!(cluster.listed(), [V1]);
        cluster.wait(30_000);
        assert_eq!(cluster.listed(), NOTHING);
    }
}

#[test]
fn a_registration_over_grpc_is_listed_after_the_deregistration_of_a_lease() {
    for mut cluster in both() {
        cluster.must_send(A, register(V1));
        cluster.must_send(A, deregister(V1));

        connect(&mut cluster, A);

        assert_eq!(cluster.listed(), [GRPC]);
    }
}

#[test]
fn the_requests_about_a_lease_neither_find_nor_end_a_persistent_instance() {
    let mut cluster = with_persistent_instance();

    assert_eq!(cluster.send(D, light_beat(ADDRESS)), UNKNOWN);
    assert_eq!(cluster.send(D, deregister(ADDRESS)), UNKNOWN);
    assert_eq!(cluster.listed(), [PERSISTENT]);

    for end in [Some(deregister(V1)), None] {
        assert_eq!(cluster.send(D, register(V1)), REGISTERED);
        assert_eq!(cluster.listed().len(), 1);
        end.into_iter().for_each(|request| assert_eq!(cluster.send(D, request), ENDED));
        cluster.wait(30_000);
        assert_eq!(cluster.listed(), [PERSISTENT]);
    }
}

#[test]
fn a_lease_outlasts_the_removal_of_a_persistent_instance_also_at_the_next_owner() {
    let mut cluster = with_persistent_instance();
    cluster.must_send(D, register(V1));
    cluster.lose(&[A], &[B, C]);

    store_persistent(&mut cluster, false);

    assert_eq!(cluster.listed(), [V1]);
    assert_eq!(cluster.send(D, light_beat(V1)), RENEWED);
}
