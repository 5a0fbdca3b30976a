//! Tests of forwarding, handovers and copies among three nodes.

use rollcall_cluster::history::Cause;
use rollcall_cluster::link::ProtocolRange;
use rollcall_protocol::model::names::NodeCore;

use super::*;
use crate::leases::message::{CallId, LeaseOffer};

/// Each case on links with each form of the messages.
fn on_all_protocols<T: Copy>(cases: [T; 4]) -> impl Iterator<Item = (u8, T)> {
    (ProtocolRange::SUPPORTED.lowest..=ProtocolRange::SUPPORTED.highest)
        .flat_map(move |protocol| cases.map(|case| (protocol, case)))
}

/// A cluster with one provider, and the provider's home.
fn with_provider() -> (TestCluster, NodeId) {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, put("one", 300));
    cluster.wait(1_000);
    let home = cluster.holder();
    (cluster, home)
}

pub(super) fn other_than(node: NodeId) -> u64 {
    node.0 % 3 + 1
}

#[test]
fn every_core_of_every_node_reaches_the_same_lease() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));

    for node in [1, 1, 2, 2, 3, 3] {
        assert_eq!(cluster.send(node, beat(ADDRESS, LIGHT)), RENEWED);
    }

    assert_eq!(cluster.publishes, 1);
    let node = other_than(cluster.holder());
    assert_eq!(cluster.send(node, deregister(ADDRESS)), LeaseReply::Ended);
    assert!(cluster.is_empty());
}

#[test]
fn the_copy_takes_over_when_the_home_dies_and_keeps_the_deadline() {
    let (mut cluster, home) = with_provider();
    cluster.wait(99_000);

    cluster.kill(home);
    cluster.wait(1_000);
    cluster.kill(cluster.holder());

    cluster.wait(198_900);
    assert_eq!(cluster.texts(), ["one"]);
    cluster.wait(100);
    assert!(cluster.is_empty());
}

#[test]
fn a_copy_that_has_missed_the_deregistration_is_never_published() {
    for unlinked in 1..=2 {
        let (mut cluster, home) = with_provider();
        cluster.unlinked = vec![NodeId((home.0 + unlinked - 1) % 3 + 1)];
        assert_eq!(cluster.send(home.0, delete()), LeaseReply::Ended);
        let publishes = cluster.publishes;

        cluster.kill(home);
        cluster.unlinked.clear();
        cluster.wait(2_000);

        assert_eq!((cluster.texts().len(), cluster.publishes), (0, publishes));
    }
}

#[test]
fn a_copy_that_learns_of_the_deregistration_late_withdraws_only_itself() {
    let mut causes = Vec::new();
    for unlinked in 1..=2 {
        let (mut cluster, home) = with_provider();
        cluster.unlinked = vec![NodeId((home.0 + unlinked - 1) % 3 + 1)];
        cluster.send(home.0, delete());
        cluster.removals.clear();

        cluster.unlinked = (1..=3).map(NodeId).collect();
        cluster.kill(home);
        cluster.wait(1_000);
        cluster.unlinked.clear();
        cluster.wait(5_000);

        assert!(cluster.texts().is_empty());
        causes.append(&mut cluster.removals);
    }

    assert_eq!(causes, [Cause::Moved]);
}

#[test]
fn a_copy_outlasts_a_change_that_its_node_refuses() {
    for unlinked in 1..=2 {
        let (mut cluster, home) = with_provider();
        cluster.unlinked = vec![home];
        cluster.failures = [over_limit(RefusalKind::Busy)].into();

        let reply =
            cluster.request((home.0 + unlinked - 1) % 3 + 1, &caller(None), put("two", 300));
        cluster.kill(home);
        cluster.wait(1_000);

        assert!(matches!(reply, Some(Err(_))));
        assert_eq!(cluster.texts(), ["one"]);
    }
}

#[test]
fn a_refused_change_does_not_put_the_previous_value_above_a_later_one() {
    let (mut cluster, home) = with_provider();
    cluster.unlinked = vec![home];
    cluster.send(other_than(home), put("two", 300));
    cluster.wait(1_000);

    cluster.failures = [over_limit(RefusalKind::Busy)].into();
    cluster.request(home.0, &caller(None), put("three", 300));
    cluster.unlinked.clear();
    cluster.wait(10_000);

    assert_eq!((cluster.holder(), cluster.texts()), (home, vec!["two"]));
}

#[test]
fn a_home_that_has_restarted_gets_its_leases_back() {
    let (mut cluster, home) = with_provider();

    cluster.start(home);
    cluster.wait(1_000);

    assert_eq!(cluster.holder(), home);
}

#[test]
fn a_node_that_has_just_started_does_not_extend_an_older_lease() {
    let (mut cluster, home) = with_provider();
    cluster.wait(199_000);
    cluster.kill(home);
    cluster.wait(1_000);
    let mut offers = Vec::new();
    let (young, core) = (Instant(1_000_000_000), cluster.connections.first().expect("one").0);
    let me = NodeCore { node: home, ..core };
    cluster.start(home);
    let holder = cluster.machines.get_mut(&core).expect("it runs");
    holder.handle_timeout(cluster.now, &mut offers);
    let Some(LeaseEffect::ToNode(_, offer)) = offers.pop() else {
        panic!("no offer");
    };

    let now = Now { monotonic: young, ..cluster.now };
    let mut machine = Leases::new(now, Homes::new(me, cluster::CORES, Vec::new()));
    let homes = cluster.machines[&me].homes().clone();
    machine.handle(now, LeaseEvent::Homes(homes), &mut Vec::new());
    machine.handle(now, LeaseEvent::Message(offer), &mut Vec::new());
    machine.handle_timeout(now, &mut Vec::new());

    assert_eq!(machine.next_timeout(), Some(young + Duration::from_secs(99)));
}

#[test]
fn a_lease_is_handed_over_only_after_its_home_has_confirmed_it() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    let stopping = cluster.holder();
    cluster.unanswered = Some(Vec::new());

    let members = cluster.members.iter_mut();
    members.for_each(|it| it.is_stopping = it.node == stopping);
    cluster.announce_members();
    cluster.wait(3_000);
    assert_eq!(cluster.texts(), [ADDRESS, ADDRESS]);
    for (at, number) in cluster.unanswered.take().expect("it is set") {
        cluster.handle(at, LeaseEvent::Published(number, Ok(())));
    }
    cluster.wait(6_000);

    assert_ne!(cluster.holder(), stopping);
    assert_eq!(cluster.removals, [Cause::Moved]);
    assert_eq!(cluster.send(stopping.0, beat(ADDRESS, LIGHT)), FULL_DUE);
}

#[test]
fn a_request_is_served_here_if_the_home_is_silent_and_the_later_value_wins() {
    let (mut cluster, home) = with_provider();
    cluster.silent = vec![home];

    let reply = cluster.request(other_than(home), &caller(None), put("two", 300));
    assert!(reply.is_none());
    cluster.wait(1_000);
    assert!(matches!(cluster.reply, Some(Ok(_))));
    assert_eq!(cluster.texts(), ["one", "two"]);

    cluster.silent.clear();
    cluster.wait(5_000);
    assert_eq!((cluster.holder(), cluster.texts()), (home, vec!["two"]));
}

#[test]
fn a_request_is_served_here_at_once_without_a_link_or_if_the_home_is_stopping() {
    let (mut cluster, home) = with_provider();
    cluster.unlinked = vec![home];
    cluster.send(other_than(home), put("two", 300));

    cluster.unlinked.clear();
    let cores = cluster.machines.keys().filter(|it| it.node == home);
    for at in Vec::from_iter(cores.copied()) {
        cluster.handle(at, LeaseEvent::Stopping);
    }
    cluster.send(other_than(home), put("three", 300));

    cluster.wait(5_000);
    assert_eq!(cluster.texts(), ["one", "three"]);
}

#[test]
fn a_deregistration_reaches_an_earlier_home() {
    for node in 1..=3 {
        let (mut cluster, home) = with_provider();
        cluster.kill(home);
        cluster.wait(1_000);
        cluster.start(home);

        assert_eq!(cluster.send(node, delete()), LeaseReply::Ended);

        assert!(cluster.is_empty());
    }
}

#[test]
fn a_deregistration_reaches_a_home_that_its_node_does_not_know_yet() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    let home = cluster.holder();
    cluster.kill(home);
    cluster.send(other_than(home), register(ADDRESS));
    let (previous, outdated) = (cluster.holder(), cluster.members.clone());
    let unaware = 6 - home.0 - previous.0;
    cluster.start(home);
    cluster.wait(1_000);
    assert_eq!(cluster.holder(), home);
    let cores = cluster.machines.keys().filter(|it| it.node.0 == unaware);
    for at in Vec::from_iter(cores.copied()) {
        let homes = Homes::new(at, cluster::CORES, outdated.clone());
        cluster.handle(at, LeaseEvent::Homes(homes));
    }

    cluster.send(unaware, deregister(ADDRESS));

    assert!(cluster.is_empty());
}

#[test]
fn a_lease_is_not_reported_as_unknown_while_a_node_is_slow() {
    let mut cluster = TestCluster::new(3);
    cluster.silent = vec![NodeId(2)];

    assert!(cluster.request(1, &caller(None), delete()).is_none());
    cluster.wait(1_000);

    assert_eq!(cluster.reply, Some(Ok(LeaseReply::Ended)));
}

#[test]
fn a_deregistration_is_sent_again_but_spares_a_later_registration() {
    for registers_again in [false, true] {
        let (mut cluster, home) = with_provider();
        cluster.unlinked = vec![home];
        assert_eq!(cluster.send(other_than(home), delete()), LeaseReply::Ended);
        cluster.wait(2_500);
        assert_eq!(cluster.texts(), ["one"]);

        cluster.unlinked.clear();
        if registers_again {
            cluster.send(other_than(home), put("one", 300));
        }
        cluster.wait(2_000);

        assert_eq!(cluster.texts().len(), usize::from(registers_again));
    }
}

#[test]
fn a_node_that_missed_a_deregistration_drops_the_lease_when_it_returns() {
    let (mut cluster, home) = with_provider();
    let everyone = cluster.members.clone();
    cluster.members.retain(|it| it.node != home);
    cluster.announce_members();
    cluster.silent = (1..=3).map(NodeId).collect();
    cluster.request(other_than(home), &caller(None), delete());
    cluster.silent = vec![home];
    cluster.wait(60_000);
    assert_eq!(cluster.holder(), home);

    cluster.silent.clear();
    cluster.members = everyone;
    cluster.announce_members();
    cluster.wait(2_000);

    assert!(cluster.is_empty());
}

#[test]
fn a_registration_after_a_deregistration_stays_whatever_the_clocks_show() {
    let (mut cluster, home) = with_provider();
    cluster.now.wall_ms += 60_000;
    cluster.send(1, delete());
    cluster.now.wall_ms -= 60_000;

    cluster.send(2, put("two", 300));
    cluster.wait(1_000);
    cluster.kill(home);
    cluster.wait(1_000);

    assert_eq!(cluster.texts(), ["two"]);
}

#[test]
fn a_lease_and_its_copy_end_with_their_permission() {
    let mut cluster = TestCluster::new(3);
    cluster.send_as(1, Some("gone"), put("one", 300));
    cluster.send_as(1, Some("stays"), put("two", 300));
    cluster.wait(1_000);

    for at in Vec::from_iter(cluster.machines.keys().copied()) {
        let mut out = Vec::new();
        let machine = cluster.machines.get_mut(&at).expect("it runs");
        machine.retain(|it, _| it.owner_tag() != caller(Some("gone")).owner_tag(), &mut out);
        cluster.perform(at, out);
    }
    assert_eq!(cluster.texts(), ["two"]);

    cluster.kill(cluster.holder());
    cluster.wait(1_000);
    assert_eq!(cluster.texts(), ["two"]);
}

#[test]
fn copies_take_bounded_memory() {
    let mut cluster = TestCluster::new(2);
    let value = "x".repeat(limits::LEASE_COPIES_BYTES_MAX / 4);
    let ttl = Duration::from_secs(300);
    let mut homes = Vec::new();
    for number in 0..24 {
        cluster.send(1, LeaseRequest::put_provider(shop(), &number.to_string(), &value, ttl));
        homes = Vec::from_iter(cluster.published.keys().map(|(_, node)| *node));
    }
    cluster.wait(100);
    let on = |node| homes.iter().filter(|&&it| it == NodeId(node)).count();
    let (busier, other) = if on(1) > on(2) { (1, 2) } else { (2, 1) };

    cluster.kill(NodeId(busier));
    cluster.wait(100);

    let copies = cluster.published.len() - on(other);
    assert!((4..=8).contains(&copies), "{copies} of {}", on(busier));
}

#[test]
fn a_home_that_returns_from_a_partition_publishes_before_the_other_node_withdraws() {
    let (mut cluster, home) = with_provider();
    let all = cluster.members.clone();
    cluster.broadcast(|me| {
        let seen = all.iter().filter(|it| me.node == home || it.node != home);
        LeaseEvent::Homes(Homes::new(me, cluster::CORES, seen.copied().collect()))
    });
    cluster.published.retain(|(_, node), _| *node != home);
    cluster.wait(3_000);
    assert_ne!(cluster.holder(), home);

    cluster.announce_members();

    for _ in 0..10 {
        cluster.wait(100);
        assert!(!cluster.published.is_empty());
    }
    assert_eq!(cluster.holder(), home);
}

#[test]
fn an_unlisted_lease_is_back_within_two_renewals() {
    let kinds = [(register(ADDRESS), beat(ADDRESS, LIGHT)), (put("one", 300), put("one", 300))];
    for (registration, renewal) in kinds {
        let mut cluster = TestCluster::new(3);
        cluster.send(1, registration);
        for _ in 0..3 {
            cluster.published.clear();

            cluster.send(1, renewal.clone());
            cluster.send(2, renewal.clone());

            assert_eq!(cluster.published.len(), 1);
            cluster.send(3, renewal.clone());
        }
    }
}

#[test]
fn a_home_asks_for_a_full_heartbeat_when_a_node_is_lost_and_when_it_returns() {
    for (is_stopping, reply) in [(false, FULL_DUE), (true, RENEWED)] {
        let mut cluster = TestCluster::new(3);
        cluster.send(1, register(ADDRESS));
        let home = cluster.holder();
        let other = NodeId(other_than(home));
        for member in &mut cluster.members {
            member.is_stopping = is_stopping && member.node == other;
        }
        cluster.announce_members();

        for change in [TestCluster::kill, TestCluster::start] {
            change(&mut cluster, other);

            assert_eq!(cluster.send(home.0, beat(ADDRESS, LIGHT)), reply);
            assert_eq!(cluster.texts(), [ADDRESS]);
            cluster.send(home.0, register(ADDRESS));
            assert_eq!(cluster.send(home.0, beat(ADDRESS, LIGHT)), RENEWED);
        }
    }
}

#[test]
fn a_node_that_sends_its_clients_away_fails_an_unconfirmed_request_early() {
    let mut cluster = TestCluster::new(1);
    cluster.unanswered = Some(Vec::new());
    cluster.broadcast(|_| LeaseEvent::AskedToMove);

    assert!(cluster.request(1, &caller(None), put("one", 15)).is_none());
    cluster.wait(1_000);

    assert!(matches!(cluster.reply, Some(Err(it)) if it.kind == RefusalKind::Unavailable));
}

#[test]
fn a_provider_outlives_a_home_that_dies_right_after_its_response() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, put("one", 300));

    cluster.kill(cluster.holder());
    // One step asks the next node, and another publishes the copy.
    cluster.wait(200);

    assert_eq!(cluster.texts(), ["one"]);
}

#[test]
fn a_change_outlives_a_home_that_dies_right_after_its_response() {
    for loses_response in [false, true] {
        let (mut cluster, home) = with_provider();
        if loses_response {
            // The home gets no response to the offer of this renewal.
            cluster.silent = vec![home];
            cluster.send(home.0, put("one", 300));
            cluster.wait(100);
            cluster.silent.clear();
        }

        cluster.send(home.0, put("two", 300));
        cluster.kill(home);
        cluster.wait(200);

        assert_eq!(cluster.texts(), ["two"]);
    }
}

#[test]
fn a_resent_deregistration_spares_a_later_registration_whose_heartbeat_has_reached_the_home() {
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    let home = cluster.holder();
    cluster.unlinked = vec![home];
    cluster.send(other_than(home), deregister(ADDRESS));
    cluster.wait(100);
    cluster.send(other_than(home), register(ADDRESS));
    cluster.wait(4_000);
    cluster.send(home.0, beat(ADDRESS, LIGHT));

    cluster.unlinked.clear();

    for _ in 0..80 {
        cluster.wait(100);
        assert!(!cluster.published.is_empty());
    }
}

#[test]
fn a_registration_with_an_earlier_clock_outranks_a_deregistration_that_its_home_has_missed() {
    for kills_home in [false, true] {
        let home = with_provider().1;
        let mut cluster = TestCluster::new(3);
        cluster.unlinked = vec![home];
        cluster.send(other_than(home), delete());
        cluster.unlinked.clear();
        cluster.now.wall_ms -= 500;

        let reply = cluster.send(other_than(home), put("one", 300));
        if kills_home {
            cluster.kill(home);
        }
        cluster.wait(5_000);

        assert!(matches!(reply, LeaseReply::Registered { .. }), "{reply:?}");
        assert_eq!(cluster.texts(), ["one"]);
    }
}

#[test]
fn a_registration_that_a_fault_has_delayed_does_not_undo_a_later_change() {
    const CHANGED: &str = "10.0.0.7:80?weight=3";
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    let home = cluster.holder();
    cluster.silent = vec![home];
    cluster.request(other_than(home), &caller(None), register(ADDRESS));
    let (at, delayed) = cluster.undelivered.remove(0);
    cluster.silent.clear();
    cluster.wait(5_000);
    cluster.send(home.0, register(CHANGED));

    cluster.handle(at, LeaseEvent::Message(delayed));

    assert_eq!(cluster.texts(), [CHANGED]);
}

#[test]
fn a_change_through_a_node_with_an_earlier_clock_takes_effect() {
    let (mut cluster, home) = with_provider();
    cluster.now.wall_ms -= 60_000;

    let reply = cluster.send(other_than(home), put("two", 300));

    assert!(matches!(reply, LeaseReply::Registered { .. }), "{reply:?}");
    assert_eq!(cluster.texts(), ["two"]);
}

#[test]
fn a_deregistration_with_an_earlier_clock_ends_a_lease_that_is_on_its_way_to_its_home() {
    let home = with_provider().1;
    let mut cluster = TestCluster::new(3);
    cluster.unlinked = vec![home];
    cluster.send(other_than(home), put("one", 300));
    cluster.silent = std::mem::take(&mut cluster.unlinked);
    cluster.wait(200);
    cluster.now.wall_ms -= 500;

    cluster.request(home.0, &caller(None), delete());
    cluster.silent.clear();
    for (at, message) in std::mem::take(&mut cluster.undelivered) {
        cluster.handle(at, LeaseEvent::Message(message));
    }
    cluster.wait(5_000);

    assert_eq!(cluster.texts(), [""; 0]);
}

#[test]
fn a_handover_ends_soon_after_the_home_has_answered_again() {
    let home = with_provider().1;
    let mut cluster = TestCluster::new(3);
    cluster.unlinked = vec![home];
    cluster.send(other_than(home), put("one", 300));
    cluster.wait(20_000);
    cluster.unlinked.clear();
    let is_published_twice = (0..60).any(|_| {
        cluster.wait(100);
        cluster.texts().len() == 2
    });
    assert!(is_published_twice);

    cluster.wait(2_100);

    assert_eq!(cluster.holder(), home);
}

#[test]
fn a_former_copy_brings_no_earlier_value_back_when_the_home_and_its_copy_are_lost() {
    for first in 1..=3 {
        let mut cluster = TestCluster::new(3);
        let others = Vec::from_iter((1..=3).filter(|&it| it != first).map(NodeId));
        others.iter().for_each(|&node| cluster.kill(node));
        cluster.send(first, put("one", 300));
        others.iter().for_each(|&node| cluster.start(node));
        cluster.wait(5_000);
        cluster.send(first, put("two", 300));
        cluster.wait(1_000);

        others.iter().for_each(|&node| cluster.kill(node));
        cluster.wait(5_000);

        assert!(!cluster.texts().contains(&"one"));
    }
}

#[test]
fn the_last_value_of_a_provider_wins_after_a_partition_on_whichever_side_it_was_sent() {
    for (protocol, (cut_off, last)) in on_all_protocols([(1, 1), (1, 2), (2, 1), (2, 2)]) {
        let mut cluster = TestCluster::new(2);
        cluster.protocol = protocol;
        cluster.unlinked = vec![NodeId(1), NodeId(2)];
        for (node, value) in [(3 - last, "earlier"), (last, "later")] {
            cluster.send(node, put(value, 300));
            cluster.wait(2_000);
        }
        for is_cut_off in [true, false] {
            cluster.broadcast(|at| LeaseEvent::CutOff(is_cut_off && at.node == NodeId(cut_off)));
        }

        cluster.members[cut_off as usize - 1].incarnation.0 += 100;
        cluster.announce_members();
        cluster.unlinked.clear();
        cluster.wait(20_000);

        assert_eq!(cluster.texts(), ["later"], "n{cut_off} was cut off, and n{last} got the value");
    }
}

#[test]
fn a_node_that_has_yet_to_rejoin_does_not_undo_a_change_with_its_later_clock() {
    const CHANGED: &str = "10.0.0.7:80?weight=3";
    let mut cluster = TestCluster::new(3);
    cluster.send(1, register(ADDRESS));
    let home = cluster.holder();
    cluster.broadcast(|at| LeaseEvent::CutOff(at.node == home));
    cluster.unlinked = vec![home];
    cluster.now.wall_ms -= 30_000;
    cluster.send(other_than(home), register(CHANGED));

    cluster.members.retain(|it| it.node != home);
    cluster.announce_members();
    cluster.unlinked.clear();
    cluster.wait(5_000);

    assert_eq!(cluster.texts(), [CHANGED]);
}

#[test]
fn a_node_that_rejoins_does_not_publish_its_outdated_copy() {
    let mut cluster = TestCluster::new(2);
    cluster.send(1, put("one", 300));
    let home = cluster.holder();
    cluster.unlinked = vec![NodeId(1), NodeId(2)];
    cluster.send(home.0, put("two", 300));

    cluster.members.iter_mut().for_each(|it| it.incarnation.0 += 100);
    cluster.kill(home);
    cluster.wait(5_000);

    assert!(cluster.is_empty());
}

#[test]
fn the_loss_of_a_peer_revives_no_copy_that_has_run_out_while_its_node_was_cut_off() {
    let mut cluster = TestCluster::new(2);
    cluster.send(1, put("one", 30));
    cluster.broadcast(|_| LeaseEvent::CutOff(true));
    cluster.wait(50_000);

    cluster.kill(cluster.holder());
    cluster.wait(2_000);

    assert!(cluster.is_empty());
}

#[test]
fn a_series_of_handovers_restarts_the_timers_of_a_dead_instance_only_once() {
    for (protocol, (first_s, period_s)) in on_all_protocols([(1, 4), (5, 8), (14, 3), (16, 5)]) {
        let mut cluster = TestCluster::new(3);
        cluster.protocol = protocol;
        cluster.send(1, register(ADDRESS));
        let mut states = Vec::new();

        for second in 0..46 {
            if second >= first_s && (second - first_s) % period_s == 0 && !cluster.is_empty() {
                let home = cluster.holder();
                // The node hands its leases over before it stops, and gets them back afterwards.
                cluster.members.retain(|it| it.node != home);
                cluster.announce_members();
                cluster.wait(500);
                cluster.start(home);
                cluster.wait(500);
            } else {
                cluster.wait(1_000);
            }
            states.push(cluster.texts().concat());
        }

        states.dedup();
        assert_eq!(states, [ADDRESS, UNHEALTHY, ""], "every {period_s} s from {first_s} s");
    }
}

#[test]
fn an_instance_that_was_renewed_after_a_request_to_move_turns_unhealthy() {
    let (mut cluster, home, offer) = empty_home_and_offer(register(ADDRESS));
    cluster.send(1, register(ADDRESS));
    cluster.wait(10_000);
    cluster.broadcast(|_| LeaseEvent::Stalled);
    cluster.broadcast(|_| LeaseEvent::AskedToMove);
    cluster.wait(11_000);
    cluster.send(1, beat(ADDRESS, LIGHT));
    cluster.wait(1_000);

    deliver(&mut cluster, home, LeaseOffer { is_deadline_final: true, ..offer });
    cluster.wait(15_000);

    assert_eq!(cluster.texts(), [UNHEALTHY]);
}

/// A core that holds no lease, and the offer of a lease whose home it is.
fn empty_home_and_offer(request: LeaseRequest) -> (TestCluster, NodeCore, LeaseOffer) {
    let cluster = TestCluster::new(2);
    let is_home = |machine: &&Leases| {
        let homes = machine.homes();
        homes.place(&request.subject).is_home && homes.core_of(&request.subject) == homes.me().core
    };
    let home = cluster.machines.values().find(is_home).expect("a home").homes().me();
    let (key, LeaseAction::Put(terms)) = (LeaseKey::new(&request, None), request.action) else {
        panic!("no registration");
    };
    let offer = LeaseOffer {
        key,
        holder: caller(None),
        terms,
        stamp: cluster.now.wall_ms,
        silence: Duration::ZERO,
        is_deadline_final: false,
        is_outdated: false,
        rival_text: None,
        described: None,
        text_age: Duration::ZERO,
    };
    (cluster, home, offer)
}

/// Delivers an offer from the other of two nodes.
fn deliver(cluster: &mut TestCluster, to: NodeCore, offer: LeaseOffer) {
    let call = CallId { from: NodeCore { node: NodeId(3 - to.node.0), ..to }, number: 0 };
    let message = LeaseMessage { call, content: LeaseContent::Offer(offer) };
    cluster.handle(to, LeaseEvent::Message(Box::new(message)));
}

#[test]
fn an_outdated_text_is_passed_on_as_outdated_until_its_client_renews() {
    let (mut cluster, home, offer) = empty_home_and_offer(put("one", 300));
    let stamp = offer.stamp;
    let passed_on = |cluster: &mut TestCluster| {
        cluster.undelivered.clear();
        cluster.wait(3_000);
        match cluster.undelivered.pop().map(|(_, message)| message.content) {
            Some(LeaseContent::Offer(offer)) => (offer.is_outdated, offer.stamp),
            other => panic!("{other:?}"),
        }
    };
    let other = NodeId(3 - home.node.0);
    cluster.silent = vec![other];

    deliver(&mut cluster, home, LeaseOffer { is_outdated: true, ..offer });
    cluster.start(other);
    assert_eq!(passed_on(&mut cluster), (true, stamp));

    cluster.send(home.node.0, put("one", 300));
    assert_eq!(passed_on(&mut cluster), (false, stamp + 3_000));
}

#[test]
fn a_resent_deregistration_ends_an_outdated_lease_only_if_it_is_the_later_request() {
    for (later_by_ms, texts) in [(-12_000, &[ADDRESS][..]), (1, &[])] {
        let (mut cluster, home, offer) = empty_home_and_offer(register(ADDRESS));
        let write = LeaseWrite {
            caller: caller(None),
            request: deregister(ADDRESS),
            stamp: offer.stamp.saturating_add_signed(later_by_ms),
            is_resent: true,
            is_for_home: false,
        };
        deliver(&mut cluster, home, LeaseOffer { is_outdated: true, ..offer });
        cluster.wait(100);

        let call = CallId { from: NodeCore { node: NodeId(3 - home.node.0), ..home }, number: 1 };
        let message = LeaseMessage { call, content: LeaseContent::Write(write) };
        cluster.handle(home, LeaseEvent::Message(Box::new(message)));

        assert_eq!(cluster.texts(), texts);
    }
}

#[test]
fn the_later_of_two_values_wins_although_its_node_has_the_earlier_clock() {
    let home = with_provider().1.0;
    for other in (1..=3).filter(|&node| node != home) {
        for (first, last) in [(home, other), (other, home)] {
            let mut cluster = TestCluster::new(3);
            cluster.unlinked = Vec::from_iter((1..=3).map(NodeId));
            cluster.send(first, put("earlier", 300));
            cluster.wait(1_100);
            cluster.now.wall_ms -= 1_300;
            cluster.send(last, put("later", 300));
            // The end of an outage restarts the timers of both.
            cluster.broadcast(|_| LeaseEvent::Stalled);

            cluster.unlinked.clear();
            cluster.wait(20_000);

            assert_eq!(cluster.texts(), ["later"], "n{first}, then n{last}");
            cluster.kill(NodeId(home));
            cluster.wait(5_000);
            assert_eq!(cluster.texts(), ["later"], "the copy after n{first}, then n{last}");
        }
    }
}

#[test]
fn a_value_does_not_become_the_later_one_by_a_delay_on_its_way_to_the_home() {
    let home = with_provider().1;
    // The first message is the forwarded request, and the second the offer of its value.
    for (delayed, last) in [(0, other_than(home)), (1, home.0)] {
        let mut cluster = TestCluster::new(3);
        cluster.silent = vec![home];
        cluster.request(other_than(home), &caller(None), put("earlier", 300));
        cluster.wait(1_500);
        let (at, message) = cluster.undelivered.remove(delayed);
        assert_eq!(message.is_offer(), delayed == 1);
        cluster.request(last, &caller(None), put("later", 300));
        cluster.wait(3_000);

        cluster.handle(at, LeaseEvent::Message(message));
        cluster.silent.clear();
        cluster.wait(20_000);

        assert_eq!(cluster.texts(), ["later"]);
    }
}
