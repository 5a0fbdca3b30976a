//! Tests of slow homes, and of renewals that a node is too busy to read.

use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::load::LoadSigns;

use super::*;

impl TestCluster {
    fn probe(&mut self, http_lag: Duration) {
        let links = Vec::from_iter(self.members.iter().map(|it| PeerSilence {
            node: it.node,
            is_outbound: true,
            silent_for: Duration::ZERO,
        }));
        self.broadcast(|_| LeaseEvent::Probed { links: links.clone(), http_lag });
    }

    /// Lets time pass while all links carry heartbeats.
    fn wait_linked(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.wait(500);
            self.probe(Duration::ZERO);
        }
    }

    fn set_overloaded(&mut self, delays_heartbeats: bool) {
        let signs = LoadSigns { delays_heartbeats, ..LoadSigns::default() };
        self.broadcast(|_| LeaseEvent::ClusterLoad(signs));
    }

    /// Reports the silence of a node's links, while the cluster is starved of CPU or not.
    fn probe_silence(&mut self, node: NodeId, silent_for: Duration, is_slow: bool) {
        self.broadcast(|_| LeaseEvent::ClusterLoad(LoadSigns { is_slow, ..LoadSigns::default() }));
        self.broadcast(|_| LeaseEvent::Probed {
            links: vec![PeerSilence { node, is_outbound: true, silent_for }],
            http_lag: Duration::ZERO,
        });
    }

    fn is_refused_as_busy(&self) -> bool {
        matches!(&self.reply, Some(Err(it)) if it.kind == RefusalKind::Busy)
    }

    fn delays_renewals(&self) -> bool {
        self.machines.values().any(|it| it.delays_renewals(self.now.monotonic))
    }
}

/// A cluster with one instance, and a node that is not its home.
fn with_instance() -> (TestCluster, u64) {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    cluster.probe(Duration::ZERO);
    let other = cluster.holder().0 % 3 + 1;
    (cluster, other)
}

/// The same cluster, with a request that the home has not read.
fn with_unread(request: LeaseRequest) -> TestCluster {
    let (mut cluster, other) = with_instance();
    cluster.silent = vec![cluster.holder()];
    assert!(cluster.request(other, &caller(None), request).is_none());
    cluster
}

#[test]
fn a_heartbeat_waits_for_a_slow_home_and_the_lag_is_reported() {
    let mut cluster = with_unread(beat(ADDRESS, LIGHT));
    cluster.wait_linked(6);
    assert_eq!(cluster.reply, None);

    let (home, message) = cluster.undelivered.pop().expect("the heartbeat");
    cluster.handle(home, LeaseEvent::Message(message));

    assert_eq!(cluster.reply, Some(Ok(RENEWED)));
    assert!(cluster.delays_renewals());
}

#[test]
fn a_request_that_a_living_home_never_reads_is_refused_and_not_published() {
    for request in [beat(ADDRESS, LIGHT), beat(ADDRESS, FULL), register(ADDRESS)] {
        let mut cluster = with_unread(request);

        cluster.wait_linked(limits::LEASE_SLOW_NODE_TIMEOUT.as_secs());

        assert!(cluster.is_refused_as_busy(), "{:?}", cluster.reply);
        assert_eq!(cluster.publishes, 1);
    }
}

#[test]
fn a_request_is_served_here_when_the_links_fall_silent_unless_it_is_old() {
    let mut cluster = with_unread(register(ADDRESS));
    cluster.wait(2_000);
    assert_eq!(cluster.reply, Some(Ok(REGISTERED)));

    let mut cluster = with_unread(register(ADDRESS));
    cluster.wait_linked(2);
    cluster.wait(2_000);
    assert!(cluster.is_refused_as_busy());
}

#[test]
fn a_request_that_was_lost_with_its_link_is_not_awaited() {
    let mut cluster = with_unread(register(ADDRESS));
    let home = cluster.holder();
    cluster.wait(100);

    cluster.broadcast(|_| LeaseEvent::Linked(home));
    cluster.wait_linked(1);

    assert_eq!(cluster.reply, Some(Ok(REGISTERED)));
}

#[test]
fn in_overload_only_the_home_calls_an_instance_unknown() {
    let (mut cluster, other) = with_instance();
    cluster.set_overloaded(true);
    for node in 1..=3 {
        assert_eq!(cluster.send(node, beat("10.0.0.8:80", LIGHT)), LeaseReply::Unknown);
    }

    cluster.wait(3_000);
    cluster.broadcast(|_| LeaseEvent::Stalled);
    cluster.reply = cluster.request(other, &caller(None), beat(ADDRESS, LIGHT));

    assert!(cluster.is_refused_as_busy());
}

#[test]
fn a_deregistration_is_not_repeated_every_second_to_a_slow_node() {
    let mut cluster = with_unread(deregister(ADDRESS));
    cluster.set_overloaded(true);

    cluster.wait_linked(8);

    assert_eq!(cluster.reply, Some(Ok(LeaseReply::Ended)));
    assert_eq!(cluster.undelivered.len(), 2);
}

#[test]
fn an_instance_stays_healthy_until_its_client_could_renew_after_an_overload() {
    for is_own_lag in [false, true] {
        let (mut cluster, _) = with_instance();
        cluster.set_overloaded(!is_own_lag);
        for _ in 0..60 {
            cluster.wait(1_000);
            cluster.probe(limits::LEASE_LAG_MIN * u32::from(is_own_lag));
        }
        assert_eq!(cluster.delays_renewals(), is_own_lag);
        cluster.set_overloaded(false);

        cluster.wait_linked(limits::ClientTimes::LEASE.retry.as_secs() - 1);
        assert_eq!(cluster.texts(), [ADDRESS]);
        cluster.wait_linked(1);
        assert!(cluster.is_empty());
    }
}

#[test]
fn a_dead_instance_ends_in_an_overload_that_does_not() {
    let (mut cluster, _) = with_instance();
    cluster.set_overloaded(true);
    let bound = limits::NACOS_HEARTBEAT_TIMEOUT + limits::ClientTimes::LEASE.cap;

    cluster.wait_linked(bound.as_secs() - 1);
    assert_eq!(cluster.texts(), [ADDRESS]);
    cluster.wait_linked(1);

    assert_eq!(cluster.removals, [Cause::HeartbeatTimeout]);
}

#[test]
fn an_instance_stays_healthy_through_a_failover_that_a_lack_of_cpu_delays() {
    let (mut cluster, other) = with_instance();
    cluster.wait(7_000);
    cluster.probe_silence(NodeId(other), Duration::from_secs(2), true);
    // The signs of a lost leader end with the election, which precedes its removal.
    cluster.broadcast(|_| LeaseEvent::ClusterLoad(LoadSigns::default()));

    cluster.wait(11_000);
    cluster.kill(NodeId(other));
    cluster.wait(10_000);

    assert_eq!(cluster.texts(), [ADDRESS]);
    assert_eq!(cluster.publishes, 1);
}

#[test]
fn a_dead_instance_turns_unhealthy_later_only_with_both_a_slow_and_a_silent_node() {
    for (is_slow, silent_ms, healthy_ms) in
        [(true, 2_000, 27_000), (true, 1_000, 15_000), (false, 2_000, 15_000)]
    {
        let (mut cluster, other) = with_instance();
        cluster.wait(7_000);

        cluster.probe_silence(NodeId(other), Duration::from_millis(silent_ms), is_slow);

        cluster.wait(healthy_ms - 7_100);
        assert_eq!(cluster.texts(), [ADDRESS]);
        cluster.wait(100);
        assert_eq!(cluster.texts(), [UNHEALTHY]);
    }
}

#[test]
fn a_copy_waits_only_a_second_for_a_slow_node() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, put("one", 300));
    cluster.set_overloaded(true);
    cluster.wait_linked(1);
    cluster.silent = (1..=3).map(NodeId).collect();

    cluster.kill(cluster.holder());
    cluster.wait_linked(1);

    assert_eq!(cluster.texts(), ["one"]);
}

#[test]
fn refused_registrations_are_an_obstacle_for_leases_too() {
    let (mut cluster, _) = with_instance();
    let signs = LoadSigns { delays_registrations: true, ..LoadSigns::default() };

    cluster.broadcast(|_| LeaseEvent::ClusterLoad(signs));
    cluster.wait_linked(60);

    assert_eq!(cluster.texts(), [ADDRESS]);
}

#[test]
fn overload_at_the_end_of_a_partition_keeps_no_lease_that_was_due() {
    let (mut cluster, _) = with_instance();
    cluster.broadcast(|_| LeaseEvent::CutOff(true));
    cluster.wait_linked(50);
    assert_eq!(cluster.texts(), [ADDRESS]);

    cluster.set_overloaded(true);
    cluster.broadcast(|_| LeaseEvent::CutOff(false));
    cluster.wait(100);

    assert!(cluster.is_empty());
}
