//! When a silent lease becomes unhealthy, and when it is removed.

use rollcall_cluster::history::Change;
use rollcall_cluster::load::LoadSigns;

use super::*;

fn set_overload(cluster: &mut TestCluster, delays_registrations: bool) {
    let load = LoadSigns { delays_registrations, ..LoadSigns::default() };
    cluster.update_all(|node| node.engine.set_cluster_load(load));
}

/// A cluster with an instance whose last heartbeat is this old, and followed its registration by 10 s.
fn silent_for(ms: u64) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(ADDRESS));
    cluster.wait(10_000);
    cluster.must_send(D, light_beat(ADDRESS));
    cluster.wait(ms);
    cluster
}

#[test]
fn an_instance_turns_unhealthy_recovers_and_expires() {
    for mut cluster in both() {
        cluster.must_send(A, register(ADDRESS));

        cluster.assert_changes_after(15_000, &[UNHEALTHY]);
        assert_eq!(cluster.send(A, light_beat(ADDRESS)), FULL_DUE);
        assert_eq!(cluster.listed(), [ADDRESS]);
        cluster.assert_changes_after(15_000, &[UNHEALTHY]);
        cluster.assert_changes_after(15_000, &[]);

        let history = [
            (Change::Added, Cause::Registered),
            (Change::Unhealthy, Cause::HeartbeatTimeout),
            (Change::Healthy, Cause::HeartbeatResumed),
            (Change::Unhealthy, Cause::HeartbeatTimeout),
            (Change::Removed, Cause::HeartbeatTimeout),
        ];
        assert_eq!(cluster.take_changes(), history);
        assert_eq!(cluster.send(A, light_beat(ADDRESS)), UNKNOWN);
    }
}

#[test]
fn metadata_sets_the_timers_up_to_their_limit() {
    let mut node = TestCluster::single();
    let quick = "10.0.0.7:80?preserved.heart.beat.interval=700&preserved.ip.delete.timeout=2000";
    let slow =
        "10.0.0.8:80?preserved.heart.beat.interval=0&preserved.ip.delete.timeout=99999999999";
    node.must_send(A, register(quick));
    assert_eq!(node.send(A, register(slow)), REGISTERED);

    assert_eq!(node.send(A, light_beat(ADDRESS)), Ok(LeaseReply::Renewed { interval_ms: 700 }));
    node.assert_changes_after(2_000, &[slow]);
    node.wait(20_000);
    node.assert_changes_after(3_578_000, &[]);
}

#[test]
fn a_heartbeat_makes_an_instance_healthy_that_was_registered_as_unhealthy() {
    let mut node = TestCluster::single();
    node.must_send(A, register(UNHEALTHY));
    assert_eq!(node.listed(), [UNHEALTHY]);

    assert_eq!(node.send(A, light_beat(ADDRESS)), RENEWED);

    assert_eq!(node.listed(), [ADDRESS]);
    node.assert_changes_after(15_000, &[UNHEALTHY]);
}

#[test]
fn the_ttl_of_the_latest_renewal_counts() {
    for (mut cluster, ttl_s) in both().into_iter().zip([3, 100]) {
        cluster.must_send(A, put("one", 60));
        cluster.wait(10_000);

        cluster.must_send(A, put("one", ttl_s));

        cluster.assert_changes_after(ttl_s * 1_000, &[]);
    }
}

#[test]
fn a_stall_restarts_the_timers() {
    let mut node = TestCluster::single();
    node.must_send(A, register(ADDRESS));
    node.must_send(A, put("one", 15));

    node.skip(60_000);
    node.update_all(|it| {
        let now = it.engine.now().monotonic;
        it.engine.data_mut().renewal_conditions().on_stall(now);
    });

    assert_eq!(node.listed(), [ADDRESS, "one"]);
    node.assert_changes_after(15_000, &[UNHEALTHY]);
}

#[test]
fn an_instance_stays_healthy_until_its_client_could_renew_after_an_overload() {
    let mut cluster = silent_for(10_000);
    set_overload(&mut cluster, true);
    cluster.wait(60_000);

    set_overload(&mut cluster, false);

    assert_eq!(cluster.listed(), [ADDRESS]);
    cluster.assert_changes_after(20_000, &[]);
}

#[test]
fn delayed_renewals_are_an_obstacle() {
    let mut cluster = silent_for(5_000);

    cluster.update_all(|it| {
        let now = it.engine.now().monotonic;
        it.engine.data_mut().renewal_conditions().obstacles.record(now);
    });

    cluster.assert_changes_after(20_000, &[UNHEALTHY]);
}

#[test]
fn a_dead_instance_ends_in_an_overload_that_does_not() {
    let mut cluster = silent_for(0);

    set_overload(&mut cluster, true);

    cluster.assert_changes_after(195_000, &[UNHEALTHY]);
    cluster.assert_changes_after(15_000, &[]);
}

#[test]
fn the_loss_of_session_nodes_postpones_a_deadline_only_once() {
    let mut cluster = silent_for(10_000);

    cluster.lose(&[D], &[A, B, C]);
    cluster.wait(10_000);
    cluster.lose(&[C], &[A, B]);

    assert_eq!(cluster.listed(), [ADDRESS]);
    cluster.assert_changes_after(5_000, &[UNHEALTHY]);
}

#[test]
fn a_heartbeat_that_a_broken_link_has_lost_costs_no_instance_its_health() {
    let mut cluster = silent_for(10_000);
    cluster.heal(D);
    cluster.cut(D);
    cluster.must_send(D, light_beat(ADDRESS));

    cluster.heal(D);

    cluster.wait(14_000);
    assert_eq!(cluster.listed(), [ADDRESS]);
    cluster.wait(1_000);
    assert_eq!(cluster.listed(), [UNHEALTHY]);
}

#[test]
fn the_first_link_from_a_node_postpones_nothing() {
    let mut cluster = silent_for(10_000);

    cluster.heal(D);

    cluster.wait(5_000);
    assert_eq!(cluster.listed(), [UNHEALTHY]);
}

#[test]
fn after_a_failover_a_healthy_instance_has_the_grace_period() {
    let mut cluster = silent_for(14_000);

    cluster.lose(&[A], &[B, C]);

    assert_eq!(cluster.listed(), [ADDRESS]);
    cluster.assert_changes_after(15_000, &[UNHEALTHY]);
    cluster.assert_changes_after(15_000, &[]);
}

#[test]
fn a_failover_gives_an_unhealthy_instance_no_more_time() {
    let mut cluster = silent_for(20_000);

    cluster.lose(&[A], &[B, C]);

    assert_eq!(cluster.listed(), [UNHEALTHY]);
    cluster.assert_changes_after(10_000, &[]);
}

#[test]
fn a_new_owner_knows_the_last_heartbeat_of_an_instance_with_a_long_timeout() {
    let slow = "10.0.0.7:80?preserved.heart.beat.timeout=60000&preserved.ip.delete.timeout=60000";
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(slow));
    cluster.wait(40_000);
    cluster.must_send(D, light_beat(ADDRESS));
    cluster.wait(10_000);

    cluster.lose(&[A], &[B, C]);

    cluster.assert_changes_after(50_000, &[]);
}

#[test]
fn planned_moves_keep_the_deadlines() {
    let mut cluster = silent_for(4_000);

    cluster.hand_over();
    cluster.wait(4_000);
    cluster.hand_over();

    assert_eq!(cluster.listed(), [ADDRESS]);
    cluster.assert_changes_after(7_000, &[UNHEALTHY]);
    cluster.hand_over();
    cluster.assert_changes_after(15_000, &[]);
}

#[test]
fn a_heartbeat_that_meets_a_planned_move_reaches_the_new_owner() {
    let mut cluster = silent_for(10_000);
    cluster.delayed.insert((D, A));
    let call = cluster.start(D, light_beat(ADDRESS));

    cluster.hand_over();

    assert_eq!(cluster.response(call), Some(RENEWED));
    cluster.assert_changes_after(15_000, &[UNHEALTHY]);
}

#[test]
fn a_replica_runs_no_timer() {
    let mut cluster = silent_for(0);

    cluster.cut(B);
    cluster.cut(C);
    cluster.wait(60_000);

    assert_eq!([B, C].map(|node| cluster.listed_at(node)), [[ADDRESS]; 2]);
}

#[test]
fn a_deposed_owner_removes_a_renewed_lease_from_no_list() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, put("one", 15));
    ALL.into_iter().for_each(|node| cluster.watch(node));
    let renew = |cluster: &mut TestCluster| {
        for _ in 0..8 {
            assert_eq!(cluster.send(D, put("one", 15)), RENEWED);
            cluster.wait(5_000);
        }
    };

    cluster.lose(&[A], &[B, C]);
    renew(&mut cluster);
    cluster.heal(A);
    renew(&mut cluster);

    for node in ALL {
        assert!(cluster.pushes(node).iter().all(|list| list == &["one"]), "{node:?}");
    }
}

#[test]
fn a_round_of_timeouts_removes_a_bounded_number_of_leases_and_only_those_that_are_due() {
    let (mut node, count) = (TestCluster::single(), 4 * limits::LEASES_DUE_PER_TURN);
    for number in 0..2 * count {
        let ttl = Duration::from_secs(if number < count { 1 } else { 100 });
        let request = LeaseRequest::put_provider(service(), &number.to_string(), "x", ttl);
        node.enqueue(A, &anonymous(), request);
    }
    node.run();
    node.skip(1_000);

    node.node(A).engine.handle_timeouts();
    assert_eq!(node.listed().len(), 2 * count - limits::LEASES_DUE_PER_TURN);

    node.run();
    assert_eq!(node.listed().len(), count);
}

#[test]
fn a_data_node_expires_no_lease_while_it_is_cut_off_from_a_session_node() {
    let mut cluster = TestCluster::new();
    cluster.remove_session_role(A);
    cluster.must_send(D, put("one", 20));
    cluster.cut(D);
    cluster.node(A).engine.set_unreachable(&[D]);

    cluster.wait(300_000);
    assert_eq!(cluster.listed(), ["one"]);

    cluster.node(A).engine.set_unreachable(&[]);
    cluster.wait(31_000);
    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn an_owner_that_has_yet_to_notice_its_isolation_marks_no_instance_for_its_subscribers() {
    let mut cluster = TestCluster::new();
    cluster.watch(A);
    cluster.must_send(D, register(ADDRESS));
    cluster.wait(7_000);
    cluster.cut(A);
    cluster.node(A).engine.set_silent_peers(vec![B, C, D]);
    cluster.wait(9_000);

    cluster.isolate(A, true);

    assert_eq!(cluster.pushed(A), [ADDRESS]);
}

#[test]
fn a_provider_outlasts_the_renewals_that_two_silent_nodes_may_have_confirmed() {
    for (silent_count, listed_for_ms) in [(1, 20_000), (2, 35_000)] {
        let mut cluster = TestCluster::new();
        cluster.node(A).engine.data_mut().renewal_conditions().may_be_split = silent_count > 1;

        cluster.must_send(A, put("one", 20));

        cluster.assert_changes_after(listed_for_ms, &[]);
    }
}

#[test]
fn a_first_replica_that_stays_silent_keeps_a_dead_provider_only_up_to_the_cap() {
    let mut cluster = TestCluster::new();
    cluster.must_send(A, put("one", 30));

    cluster.node(A).engine.set_silent_peers(vec![B]);

    cluster.assert_changes_after(180_000, &[]);
}

#[test]
fn a_removed_node_that_sends_its_clients_away_refuses_a_write_at_once() {
    let mut cluster = TestCluster::new();
    let table = &mut cluster.node(D).table;
    table.set_cluster(crate::virtual_connections::ClusterView {
        is_removed: true,
        ..table.cluster()
    });
    table.ask_to_move(std::time::Duration::ZERO);

    let call = cluster.start(D, put("one", 30));

    assert_eq!(cluster.response(call), Some(Err(RefusalKind::Unavailable)));
}

#[test]
fn a_split_that_ends_while_a_provider_has_time_for_another_reason_adds_none() {
    let mut cluster = TestCluster::new();
    cluster.node(A).engine.data_mut().renewal_conditions().may_be_split = true;
    cluster.must_send(A, put("one", 20));
    cluster.wait(19_000);
    cluster.node(A).engine.on_stall(Duration::from_secs(2));
    cluster.wait(10_000);

    cluster.node(A).engine.data_mut().renewal_conditions().may_be_split = false;

    cluster.assert_changes_after(10_000, &[]);
}
