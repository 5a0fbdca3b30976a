//! What an isolated node shows, and what becomes of its writes when it heals.

use rollcall_protocol::model::names::NodeId;

use super::*;

const CUT_OFF: bool = true;
const ALONE: bool = false;

/// A cluster with the provider "one" and a subscriber on each node, in which these nodes are cut off.
fn with_cut_off(nodes: &[NodeId]) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.must_send(A, put("one", 600));
    ALL.into_iter().for_each(|node| cluster.watch(node));
    cluster.wait(1_000);
    nodes.iter().for_each(|&node| cluster.isolate(node, CUT_OFF));
    cluster
}

/// Lets the majority remove a node and give its slots to the others.
fn remove(cluster: &mut TestCluster, node: NodeId) {
    cluster.lose(&[node], &Vec::from_iter(ALL.into_iter().filter(|&it| it != node)));
    cluster.wait(1_000);
}

/// Sends a write to a node that is cut off. That applies a deregistration, but also sends its client to another node.
#[track_caller]
fn write_at(cluster: &mut TestCluster, node: NodeId, request: LeaseRequest) {
    let refusal = (request == delete()).then_some(RefusalKind::Unavailable);
    assert_eq!(cluster.send(node, request).err(), refusal);
}

#[track_caller]
fn assert_all_show(cluster: &mut TestCluster, expected: &[&str]) {
    cluster.wait(limits::DEGRADED_AGREEMENT_TIMEOUT.as_millis() as u64);
    assert_eq!(ALL.map(|node| cluster.pushed(node)), [expected; 4]);
}

#[test]
fn an_isolated_node_shows_its_write_and_all_nodes_do_after_the_healing() {
    let writes = [(put("two", 600), &["two"][..]), (delete(), &[]), (register(V1), &[V1, "one"])];
    for node in ALL {
        for (write, expected) in writes.clone() {
            let mut cluster = with_cut_off(&[node]);
            remove(&mut cluster, node);

            write_at(&mut cluster, node, write);

            assert_eq!(cluster.pushed(node), expected, "{node:?}");
            assert_eq!(cluster.listed(), ["one"]);
            let seen = cluster.pushes(node).len();
            cluster.heal(node);
            assert_all_show(&mut cluster, expected);
            assert!(cluster.pushes(node)[seen..].iter().all(|list| list == expected), "{node:?}");
        }
    }
}

#[test]
fn at_the_healing_a_later_write_of_the_majority_wins() {
    let cases = [
        (put("two", 600), delete(), &[][..]),
        (put("two", 600), put("three", 600), &["three"]),
        (delete(), put("one", 600), &["one"]),
    ];
    for node in ALL {
        for (held, of_majority, expected) in cases.clone() {
            let mut cluster = with_cut_off(&[node]);
            remove(&mut cluster, node);
            write_at(&mut cluster, node, held);
            cluster.must_send(if node == B { C } else { B }, of_majority);
            cluster.wait(400_000);

            cluster.heal(node);

            assert_all_show(&mut cluster, expected);
        }
    }
}

#[test]
fn at_the_healing_a_held_write_replaces_an_earlier_one_of_the_majority() {
    let cases = [
        (delete(), put("two", 600), &["two"][..]),
        (put("three", 600), put("two", 600), &["two"]),
        (put("three", 600), delete(), &[]),
    ];
    for (of_majority, held, expected) in cases {
        let mut cluster = with_cut_off(&[D]);
        remove(&mut cluster, D);
        cluster.must_send(B, of_majority);
        cluster.wait(100);
        write_at(&mut cluster, D, held);
        cluster.wait(10_000);

        cluster.heal(D);

        assert_all_show(&mut cluster, expected);
    }
}

#[test]
fn no_delay_on_a_link_makes_a_held_write_later_than_a_deregistration() {
    for link in [(D, A), (A, D)] {
        let mut cluster = with_cut_off(&[D]);
        cluster.must_send(D, put("two", 600));
        cluster.must_send(B, delete());
        cluster.delayed.insert(link);
        cluster.heal(D);
        cluster.wait(20_000);

        cluster.release();

        assert_all_show(&mut cluster, &[]);
    }
}

#[test]
fn a_node_that_rejoins_revives_no_instance_whose_heartbeats_it_has_received() {
    for node in ALL {
        let mut cluster = with_cut_off(&[]);
        cluster.must_send(node, register(V1));
        cluster.wait(1_000);
        cluster.isolate(node, CUT_OFF);
        remove(&mut cluster, node);
        assert_eq!(cluster.send(node, full_beat(V1)), RENEWED);
        assert_eq!(cluster.send(if node == B { C } else { B }, deregister(V1)), ENDED);

        cluster.heal(node);

        assert_all_show(&mut cluster, &["one"]);
    }
}

#[test]
fn among_isolated_nodes_the_later_write_wins_and_in_doubt_a_deregistration() {
    let cases = [
        (delete(), 3_000, put("two", 600), &["two"][..]),
        (delete(), 0, put("two", 600), &[]),
        (put("two", 600), 0, delete(), &[]),
        (put("two", 600), 3_000, delete(), &[]),
    ];
    for [first, second] in [[C, D], [D, C]] {
        for (earlier, pause_ms, later, expected) in cases.clone() {
            let mut cluster = with_cut_off(&[C, D]);
            write_at(&mut cluster, C, earlier);
            cluster.wait(pause_ms);
            write_at(&mut cluster, D, later);

            cluster.heal(first);
            cluster.wait(5_000);
            cluster.heal(second);

            assert_all_show(&mut cluster, expected);
        }
    }
}

#[test]
fn the_order_of_held_writes_outlasts_a_failover() {
    for earlier in [delete(), put("old", 600)] {
        for is_healed_before in [false, true] {
            let mut cluster = with_cut_off(&[C, D]);
            write_at(&mut cluster, C, earlier.clone());
            cluster.wait(3_000);
            write_at(&mut cluster, D, put("new", 600));
            cluster.heal(D);
            if is_healed_before {
                cluster.heal(C);
            } else {
                cluster.lose(&[C], &[A, B]);
            }
            cluster.wait(3_000);

            cluster.lose(&[A], &[B]);
            cluster.wait(3_000);
            cluster.heal(C);

            cluster.wait(3_000);
            assert_eq!(cluster.listed_at(B), ["new"]);
        }
    }
}

#[test]
fn the_age_of_a_held_write_includes_the_stalls_of_its_node() {
    for (later, expected) in [(delete(), &[][..]), (put("new", 600), &["new"])] {
        let mut cluster = with_cut_off(&[C, D]);
        write_at(&mut cluster, D, later);
        cluster.wait(3_000);
        // By the clock of `C`, which has stopped for 10 s, this is the younger write.
        write_at(&mut cluster, C, put("old", 600));
        cluster.node(C).engine.on_stall(std::time::Duration::from_secs(10));

        [D, C].into_iter().for_each(|node| cluster.heal(node));

        assert_all_show(&mut cluster, expected);
    }
}

#[test]
fn a_held_write_replaces_only_what_the_lost_copies_had_written_before_it() {
    for (is_held_first, expected) in [(false, &["two"][..]), (true, &[])] {
        let mut cluster = with_cut_off(&[D]);
        if is_held_first {
            cluster.must_send(D, put("two", 600));
        }
        cluster.must_send(A, delete());
        cluster.lose(&[A, B], &[C]);
        cluster.wait(3_000);
        if !is_held_first {
            cluster.must_send(D, put("two", 600));
        }
        cluster.wait(30_000);

        cluster.heal(D);

        cluster.wait(limits::DEGRADED_AGREEMENT_TIMEOUT.as_millis() as u64);
        assert_eq!(cluster.listed_at(C), expected);
    }
}

#[test]
fn a_write_that_has_waited_for_the_owner_replaces_no_later_held_one() {
    let mut cluster = with_cut_off(&[D]);
    cluster.must_send(D, put("new", 600));

    cluster.node(D).table.on_stall(std::time::Duration::from_secs(3));

    assert_eq!(cluster.send(D, put("old", 600)), UNAVAILABLE);
    assert_eq!(cluster.pushed(D), ["new"]);
}

#[test]
fn the_last_write_at_an_isolated_node_wins() {
    let mut cluster = with_cut_off(&[D]);
    for request in [delete(), put("two", 600), register(EAST), register(WEST)] {
        write_at(&mut cluster, D, request);
    }
    assert_eq!(cluster.pushed(D), [WEST, "two"]);

    cluster.heal(D);

    assert_all_show(&mut cluster, &[WEST, "two"]);
}

#[test]
fn a_write_that_waits_for_the_owner_is_served_once_its_node_is_isolated() {
    let mut cluster = with_cut_off(&[]);
    cluster.cut(D);
    let call = cluster.start(D, register(V1));
    cluster.wait(3_000);

    cluster.isolate(D, CUT_OFF);

    assert_eq!(cluster.response(call), Some(REGISTERED));
    assert_eq!(cluster.pushed(D), [V1, "one"]);
}

#[test]
fn an_isolated_node_shows_a_confirmed_write_that_its_list_lacks() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));

    cluster.isolate(D, CUT_OFF);
    cluster.watch(D);

    assert_eq!(cluster.pushed(D), [V1]);
}

#[test]
fn a_held_registration_is_applied_only_if_its_client_still_renews() {
    for (is_renewed, expected) in [(true, &[V1, "one"][..]), (false, &["one"])] {
        let mut cluster = with_cut_off(&[D]);
        cluster.must_send(D, register(V1));
        for _ in 0..12 {
            cluster.wait(5_000);
            if is_renewed {
                cluster.must_send(D, light_beat(V1));
            }
        }

        cluster.heal(D);

        assert_all_show(&mut cluster, expected);
    }
}

#[test]
fn a_held_deregistration_ends_an_override() {
    let mut cluster = with_cut_off(&[]);
    cluster.must_send(D, register(ADDRESS));
    cluster.apply(&offline(ADDRESS));
    cluster.isolate(D, ALONE);
    assert_eq!(cluster.send(D, deregister(ADDRESS)), ENDED);

    cluster.heal(D);

    assert_all_show(&mut cluster, &["one"]);
    assert_eq!(cluster.end_reasons, [EndReason::Deregistered]);
}

#[test]
fn a_node_that_is_cut_off_expires_nothing_and_calls_no_instance_unknown() {
    let mut cluster = with_cut_off(&[D]);
    cluster.must_send(D, register(V1));

    cluster.wait(100_000);

    assert_eq!(cluster.pushed(D), [V1, "one"]);
    assert_eq!(cluster.send(D, light_beat(NEIGHBOR)), FULL_DUE);
}

#[test]
fn the_last_running_node_expires_only_the_leases_whose_requests_it_has_received() {
    for node in ALL {
        let mut cluster = with_cut_off(&[]);
        for text in [ADDRESS, NEIGHBOR] {
            cluster.must_send(A, register(text));
        }
        cluster.wait(1_000);
        cluster.isolate(node, ALONE);
        cluster.wait(1_000);
        assert_eq!(cluster.send(node, light_beat(ADDRESS)), RENEWED);

        cluster.wait(13_000);
        assert_eq!(cluster.pushed(node), [ADDRESS, NEIGHBOR, "one"], "{node:?}");
        cluster.wait(20_000);
        assert_eq!(cluster.pushed(node), [NEIGHBOR, "one"], "{node:?}");
        assert_eq!(cluster.send(node, light_beat(ADDRESS)), UNKNOWN);
    }
}

#[test]
fn the_last_running_node_keeps_a_lease_that_it_renews_and_owns() {
    let mut cluster = with_cut_off(&[]);
    cluster.must_send(A, register(V1));
    cluster.isolate(A, ALONE);
    for _ in 0..100 {
        assert_eq!(cluster.send(A, light_beat(V1)), RENEWED);
        cluster.wait(5_000);
    }

    cluster.heal(A);

    assert_all_show(&mut cluster, &[V1, "one"]);
}

#[test]
fn a_lease_that_has_expired_at_the_last_running_node_does_not_return() {
    let mut cluster = with_cut_off(&[]);
    cluster.must_send(A, put("one", 5));
    cluster.isolate(A, ALONE);
    cluster.must_send(A, put("one", 5));
    cluster.wait(7_000);
    assert_eq!(cluster.pushed(A), NOTHING);
    let seen = cluster.pushes(A).len();

    cluster.heal(A);

    assert_all_show(&mut cluster, &[]);
    assert!(cluster.pushes(A)[seen..].iter().all(Vec::is_empty));
}

#[test]
fn the_expiry_of_a_held_change_does_not_bring_the_previous_value_back() {
    let mut cluster = with_cut_off(&[]);
    cluster.isolate(A, ALONE);
    cluster.must_send(A, put("two", 3));
    cluster.wait(5_000);
    assert_eq!(cluster.pushed(A), NOTHING);

    cluster.heal(A);

    assert_all_show(&mut cluster, &[]);
}

#[test]
fn a_node_that_is_cut_off_breaks_a_series_of_registrations_and_accepts_one_later() {
    let mut cluster = with_cut_off(&[D]);

    let responses = [(0, V1), (4_000, V1), (20_000, V1), (0, V2)].map(|(pause_ms, text)| {
        cluster.wait(pause_ms);
        cluster.send(D, register(text))
    });

    assert_eq!(responses, [REGISTERED, RENEWED, REGISTERED, RENEWED]);
}

#[test]
fn a_heartbeat_after_a_held_deregistration_does_not_bring_the_previous_value_back() {
    let mut cluster = with_cut_off(&[]);
    cluster.must_send(D, register(V1));
    cluster.isolate(D, ALONE);
    cluster.must_send(D, deregister(V1));
    cluster.must_send(D, full_beat(V2));

    cluster.heal(D);

    assert!(cluster.listed().iter().any(|it| it == V2), "{:?}", cluster.listed());
}

#[test]
fn a_held_registration_outlasts_the_owner_that_has_applied_it_and_its_first_replica() {
    let mut cluster = with_cut_off(&[]);
    cluster.isolate(D, ALONE);
    cluster.must_send(D, register(V1));
    cluster.delayed.insert((A, C));
    cluster.heal(D);
    cluster.wait(100);
    assert_eq!(cluster.listed(), [V1, "one"]);

    cluster.lose(&[A, B], &[C]);

    cluster.wait(1_000);
    assert_eq!(cluster.listed(), [V1, "one"]);
}

#[test]
fn a_held_registration_that_is_sent_again_keeps_no_dead_instance_healthy() {
    let mut cluster = with_cut_off(&[]);
    cluster.isolate(D, ALONE);
    cluster.must_send(D, register(ADDRESS));
    cluster.heal(D);
    cluster.wait(17_000);

    cluster.heal(D);

    cluster.wait(100);
    assert_eq!(cluster.listed(), [UNHEALTHY, "one"]);
}

#[test]
fn a_delayed_write_does_not_replace_a_later_one_that_an_isolated_node_has_held() {
    let mut cluster = with_cut_off(&[]);
    cluster.delayed.insert((C, A));
    let abandoned = cluster.start(C, register(V1));
    cluster.node(C).table.host.abandoned.insert(abandoned);
    cluster.isolate(D, CUT_OFF);
    cluster.must_send(D, register(V2));
    cluster.heal(D);

    cluster.release();

    assert_all_show(&mut cluster, &[V2, "one"]);
}

#[test]
fn a_held_registration_follows_an_earlier_deregistration_also_after_a_planned_move() {
    let mut cluster = with_cut_off(&[D]);
    remove(&mut cluster, D);
    cluster.must_send(A, deregister(V1));
    cluster.wait(5_000);
    cluster.must_send(D, register(V2));
    cluster.hand_over();

    cluster.heal(D);

    assert_all_show(&mut cluster, &[V2, "one"]);
}

#[test]
fn a_heartbeat_restores_a_held_registration_that_a_delayed_earlier_one_has_replaced() {
    let mut cluster = with_cut_off(&[C, D]);
    cluster.must_send(C, register(V1));
    cluster.wait(1_000);
    cluster.must_send(D, register(V2));
    cluster.delayed.insert((C, A));
    [C, D].into_iter().for_each(|node| cluster.heal(node));
    cluster.wait(5_000);
    cluster.release();

    [light_beat(V2), full_beat(V2)].into_iter().for_each(|it| cluster.must_send(A, it));

    assert_all_show(&mut cluster, &[V2, "one"]);
}
