//! Who may change a lease, and how it ends with the permission of its client.

use std::sync::Arc;

use rollcall_meta_core::auth::{AccessKey, Proof};
use rollcall_meta_core::{MetaCommand, OffClient};

use super::*;
use crate::access::tests::{guard, key};
use crate::access::{BoltPrincipals, Guard, KeyChange, Principal, Revocation};
use crate::engine::tests::fixture::TestSetup;
use crate::session::Event;

fn holder_of(principal: Principal) -> Caller {
    Caller { principal: Some(principal), ..anonymous() }
}

fn with_key(name: &str) -> Caller {
    holder_of(Principal::key(name, 1))
}

/// The keys with these names, which may publish everything.
fn keys(names: &[&str]) -> Guard {
    guard(&Vec::from_iter(names.iter().map(|&name| (name, key(&["*"], &[], 1)))))
}

fn set_keys(cluster: &mut TestCluster, after: &Guard) {
    cluster.update_all(|node| {
        let change = KeyChange { before: node.table.guard().clone(), after: after.clone() };
        node.table.set_guard(after.clone());
        node.engine.data_mut().set_keys(after.clone());
        let principals = BoltPrincipals::default();
        let revocation = Revocation { change, principals, spared: [].into() };
        node.engine.enqueue(Event::KeysChanged(Arc::new(revocation)));
    });
}

fn revoke_certificate_a(cluster: &mut TestCluster) {
    cluster.update_all(|node| {
        let now = node.engine.now();
        node.engine.data_mut().end_leases_of_certificates(now, Box::new(|name| name == "a"));
    });
}

fn disable_client(cluster: &mut TestCluster) {
    let off = OffClient { ip: anonymous().peer.ip(), publishers: true, subscribers: false };
    cluster.apply(&MetaCommand::ClientsOff(vec![off]));
}

/// The list after something has happened between the end of one owner's service and the start of the next one's.
fn listed_after_move(mut cluster: TestCluster, happen: impl Fn(&mut TestCluster)) -> Vec<String> {
    cluster.delayed.insert((A, B));
    cluster.hand_over();
    happen(&mut cluster);
    cluster.release();
    cluster.wait(1_000);
    cluster.listed()
}

#[test]
fn another_key_can_neither_renew_end_replace_nor_block_a_lease() {
    let mut node = TestCluster::single();
    node.must_send_as(A, &with_key("a"), register(V1));

    for other in [with_key("b"), anonymous()] {
        assert_eq!(node.send_as(A, &other, light_beat(V1)), UNKNOWN);
        assert_eq!(node.send_as(A, &other, deregister(V1)), UNKNOWN);
        assert_eq!(node.send_as(A, &other, register(V2)), REGISTERED);
        assert_eq!(node.listed(), [V1, V2]);
        assert_eq!(node.send_as(A, &other, deregister(V1)), ENDED);
        assert_eq!(node.listed(), [V1]);
    }
}

#[test]
fn any_publisher_may_renew_and_end_a_lease_without_a_key() {
    for mut cluster in both() {
        cluster.must_send(A, register(ADDRESS));

        assert_eq!(cluster.send_as(A, &with_key("a"), light_beat(ADDRESS)), RENEWED);
        assert_eq!(cluster.send_as(A, &with_key("a"), deregister(ADDRESS)), ENDED);
        assert_eq!(cluster.listed(), NOTHING);
    }
}

#[test]
fn a_key_replaces_the_lease_that_its_user_kept_without_one_also_at_the_next_owner() {
    let early = Caller { login: with_key("a").principal.map(Arc::new), ..anonymous() };
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(ADDRESS));
    cluster.must_send_as(C, &early, light_beat(ADDRESS));
    cluster.lose(&[A], &[B, C]);

    cluster.must_send_as(D, &with_key("b"), register(V1));
    assert_eq!(cluster.listed(), [ADDRESS, V1]);
    cluster.must_send_as(D, &with_key("a"), register(V2));

    assert_eq!(cluster.listed(), [V1, V2]);
    assert_eq!(cluster.take_removals(), [Cause::Replaced]);
}

#[test]
fn a_key_replaces_or_ends_the_lease_that_its_user_has_registered_under_a_certificate() {
    let login = with_key("a").principal.map(Arc::new);
    let early = Caller { login, ..holder_of(Principal::certificate("host")) };
    for (request, cause) in
        [(register(ADDRESS), Cause::Replaced), (deregister(ADDRESS), Cause::Deregistered)]
    {
        let mut node = TestCluster::single();
        node.must_send_as(A, &early, register(ADDRESS));

        node.must_send_as(A, &with_key("b"), request.clone());
        assert_eq!(node.take_removals(), []);
        node.must_send_as(A, &with_key("a"), request);

        assert_eq!(node.take_removals(), [cause]);
    }
}

#[test]
fn the_first_keys_end_a_keyless_lease_unless_its_heartbeats_have_one_of_them() {
    for mut cluster in both() {
        for text in [ADDRESS, NEIGHBOR] {
            cluster.must_send(A, register(text));
        }
        cluster.must_send_as(A, &with_key("a"), light_beat(NEIGHBOR));

        set_keys(&mut cluster, &keys(&["a"]));

        assert_eq!(cluster.listed(), [NEIGHBOR]);
        assert!(cluster.send(A, register(ADDRESS)).is_err());
    }
}

#[test]
fn a_revoked_key_ends_its_leases_also_at_the_next_owner() {
    let failovers = [(&[][..], &[A, B, C][..]), (&[A], &[B, C]), (&[A, B], &[C, D])];
    for (lost, holders) in failovers {
        let mut cluster = TestCluster::new();
        set_keys(&mut cluster, &keys(&["a", "b"]));
        cluster.must_send_as(D, &with_key("a"), register(V1));
        cluster.must_send_as(D, &with_key("b"), register(V2));
        cluster.wait(1_000);
        cluster.lose(lost, holders);

        set_keys(&mut cluster, &keys(&["b"]));

        assert_eq!(cluster.listed(), [V2], "without {lost:?}");
        assert_eq!(cluster.take_removals(), [Cause::Revoked]);
    }
}

#[test]
fn a_registration_that_is_under_way_does_not_outlast_its_key() {
    let mut cluster = TestCluster::new();
    set_keys(&mut cluster, &keys(&["a", "b"]));
    cluster.delayed.insert((D, A));
    let call = cluster.enqueue(D, &with_key("a"), register(V1));
    set_keys(&mut cluster, &keys(&["b"]));
    set_keys(&mut cluster, &keys(&["b", "c"]));

    cluster.release();

    assert_eq!(cluster.response(call), Some(UNAVAILABLE));
    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_lease_rests_on_the_secret_of_its_last_request_also_at_the_next_owner() {
    let with_secret =
        |born_ms| holder_of(Principal::key("a", 1).with_proof(Proof::Secret(born_ms)));
    let rotated = |until_ms| -> AccessKey {
        let mut key = key(&["*"], &[], 1);
        key.rotate(None, 2, until_ms).expect("there is room");
        key
    };
    let requests = [[put(V1, 60), put(V1, 60)], [register(V1), light_beat(V1)]];
    for [first, renewal] in requests {
        let mut cluster = TestCluster::new();
        set_keys(&mut cluster, &guard(&[("a", rotated(u64::MAX))]));
        cluster.must_send_as(D, &with_secret(1), first);
        cluster.must_send_as(D, &with_secret(1), register(NEIGHBOR));
        cluster.must_send_as(A, &with_secret(2), renewal);
        cluster.lose(&[A], &[B, C]);
        assert_eq!(cluster.listed(), [V1, NEIGHBOR]);

        set_keys(&mut cluster, &guard(&[("a", rotated(0))]));

        assert_eq!(cluster.listed(), [V1]);
    }
}

#[test]
fn a_revoked_certificate_ends_only_its_own_leases() {
    for mut cluster in both() {
        cluster.must_send_as(A, &holder_of(Principal::certificate("a")), register(ADDRESS));
        cluster.must_send_as(A, &holder_of(Principal::certificate("b")), register(V1));
        cluster.must_send_as(A, &with_key("a"), register(V2));

        revoke_certificate_a(&mut cluster);

        assert_eq!(cluster.listed(), [V1, V2]);
        assert_eq!(cluster.take_removals(), [Cause::Revoked]);
    }
}

#[test]
fn a_disabled_client_loses_its_leases_and_gets_no_error_until_it_is_enabled() {
    for mut cluster in both() {
        let other = Caller { peer: ([10, 0, 0, 8], 5_000).into(), ..anonymous() };
        cluster.must_send(A, register(ADDRESS));
        cluster.must_send_as(A, &other, register(NEIGHBOR));

        disable_client(&mut cluster);

        assert_eq!(cluster.take_removals(), [Cause::Operator]);
        assert_eq!(cluster.send(A, full_beat(ADDRESS)), FULL_DUE);
        assert_eq!(cluster.send(A, register(ADDRESS)), REGISTERED);
        assert_eq!(cluster.listed(), [NEIGHBOR]);
        cluster.apply(&MetaCommand::ClientsOpen(vec![anonymous().peer.ip()]));
        assert_eq!(cluster.send(A, full_beat(ADDRESS)), REGISTERED);
        assert_eq!(cluster.listed(), [ADDRESS, NEIGHBOR]);
    }
}

#[test]
fn a_registration_that_is_under_way_does_not_outlast_the_disabling_of_its_client() {
    let mut cluster = TestCluster::new();
    cluster.delayed.insert((D, A));
    cluster.start(D, put("one", 600));
    disable_client(&mut cluster);

    cluster.release();

    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_key_that_is_revoked_during_a_move_ends_its_leases() {
    let mut cluster = TestCluster::new();
    set_keys(&mut cluster, &keys(&["a", "b"]));
    cluster.must_send_as(D, &with_key("a"), put("one", 600));

    assert_eq!(listed_after_move(cluster, |it| set_keys(it, &keys(&["b"]))), NOTHING);
}

#[test]
fn a_certificate_that_is_revoked_during_a_move_ends_its_leases() {
    let mut cluster = TestCluster::new();
    cluster.must_send_as(D, &holder_of(Principal::certificate("a")), put("one", 600));

    assert_eq!(listed_after_move(cluster, revoke_certificate_a), NOTHING);
}

#[test]
fn a_client_that_is_disabled_during_a_move_loses_its_leases() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, put("one", 600));

    assert_eq!(listed_after_move(cluster, disable_client), NOTHING);
}

#[test]
fn a_lease_that_was_rebuilt_from_a_list_ends_with_its_key() {
    let mut cluster = TestCluster::with_setup(&[A], TestSetup::default);
    let reader = ("anonymous", key(&[], &["*"], 1));
    cluster.watch(D);
    set_keys(&mut cluster, &guard(&[reader.clone(), ("a", key(&["*"], &[], 1))]));
    cluster.must_send_as(A, &with_key("a"), register(V1));
    cluster.wait(1_000);
    cluster.lose(&[A], &[B]);
    assert_eq!(cluster.listed(), [V1]);

    set_keys(&mut cluster, &guard(&[reader]));

    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_key_stays_revoked_through_further_changes_during_a_move() {
    let mut cluster = TestCluster::new();
    set_keys(&mut cluster, &keys(&["a", "b"]));
    cluster.must_send_as(D, &with_key("a"), put("one", 600));
    cluster.must_send_as(D, &with_key("b"), put("two", 600));

    let listed = listed_after_move(cluster, |it| {
        set_keys(it, &keys(&["b"]));
        set_keys(it, &keys(&["b", "c"]));
    });

    assert_eq!(listed, ["two"]);
}

#[test]
fn a_held_registration_does_not_outlast_its_key_however_often_the_keys_change() {
    let mut cluster = TestCluster::new();
    set_keys(&mut cluster, &keys(&["a", "b"]));
    cluster.isolate(D, true);
    cluster.must_send_as(D, &with_key("a"), put("one", 600));
    cluster.must_send_as(D, &with_key("b"), put("two", 600));
    set_keys(&mut cluster, &keys(&["b"]));
    set_keys(&mut cluster, &keys(&["b", "c"]));
    cluster.wait(limits::REVOCATION_REPEATED_FOR.as_millis() as u64 + 10_000);

    cluster.heal(D);

    assert_eq!(cluster.listed(), ["two"]);
}

#[test]
fn a_certificate_stays_revoked_through_another_revocation_during_a_move() {
    let mut cluster = TestCluster::new();
    cluster.must_send_as(D, &holder_of(Principal::certificate("a")), put("one", 600));

    let listed = listed_after_move(cluster, |it| {
        revoke_certificate_a(it);
        it.update_all(|node| {
            let now = node.engine.now();
            node.engine.data_mut().end_leases_of_certificates(now, Box::new(|name| name == "b"));
        });
    });

    assert_eq!(listed, NOTHING);
}

#[test]
fn the_next_certificate_with_a_revoked_name_registers_at_once() {
    let (mut cluster, holder) = (TestCluster::new(), holder_of(Principal::certificate("a")));
    cluster.must_send_as(D, &holder, put("revoked", 600));
    revoke_certificate_a(&mut cluster);
    cluster.wait(1);

    cluster.must_send_as(D, &holder, put("next", 600));

    assert_eq!(cluster.listed(), ["next"]);
}

#[test]
fn an_owner_that_lacks_a_new_key_ends_none_of_its_leases() {
    let mut cluster = TestCluster::new();
    set_keys(&mut cluster, &keys(&["a"]));
    cluster.wait(limits::REVOCATION_REPEATED_FOR.as_millis() as u64 + 10_000);
    set_keys(&mut cluster, &keys(&["a", "b"]));
    cluster.node(D).table.set_guard(keys(&["a", "b", "new"]));
    cluster.must_send_as(D, &with_key("new"), put("one", 600));

    assert_eq!(listed_after_move(cluster, |_| {}), ["one"]);
}

#[test]
fn a_key_gives_new_timers_to_a_lease_without_a_key_and_leaves_it_to_its_client() {
    let update = instance("10.0.0.7:80?preserved.ip.delete.timeout=90000");
    let mut node = TestCluster::single();
    node.must_send(A, register(V1));

    node.must_send_as(A, &with_key("a"), LeaseRequest::retime_instance(service(), &update));

    assert_eq!(node.listed(), ["10.0.0.7:80?preserved.ip.delete.timeout=90000&v=1"]);
    assert_eq!(node.send(A, light_beat(V1)), RENEWED);
}

#[test]
fn an_isolated_node_holds_the_end_of_a_keyless_lease_and_its_registration_with_a_key() {
    let mut cluster = TestCluster::new();
    cluster.watch(C);
    cluster.must_send(C, register(V1));
    cluster.wait(1_000);
    cluster.isolate(C, false);
    cluster.must_send_as(C, &with_key("a"), deregister(V1));
    cluster.must_send_as(C, &with_key("a"), register(V2));

    cluster.heal(C);

    assert_eq!(cluster.listed(), [V2]);
}

#[test]
fn a_key_that_has_returned_registers_although_the_shard_has_missed_that_change() {
    let mut node = TestCluster::single();
    set_keys(&mut node, &keys(&["a", "b"]));
    set_keys(&mut node, &keys(&["b"]));

    node.update_all(|it| {
        it.table.set_guard(keys(&["a", "b"]));
        it.engine.data_mut().set_keys(keys(&["a", "b"]));
    });

    assert_eq!(node.send_as(A, &with_key("a"), register(V1)), REGISTERED);
}

#[test]
fn a_key_that_returns_before_the_owner_has_seen_its_removal_is_accepted() {
    let (mut cluster, all) = (TestCluster::new(), keys(&["a", "b"]));
    set_keys(&mut cluster, &all);
    let removal = KeyChange { before: all.clone(), after: keys(&["b"]) };

    cluster.node(A).engine.handle_data_event(crate::data::Event::Revoke(removal));

    cluster.must_send_as(D, &with_key("a"), put("one", 600));
    assert_eq!(cluster.listed(), ["one"]);
}
