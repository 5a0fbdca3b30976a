//! Tests of leases on one node. Those with several nodes are in `homes`.

mod cluster;
mod heartbeats;
mod homes;
mod overload;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Proof;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::*;
use crate::access::{Principal, Protocol};
use cluster::TestCluster;

const REGISTERED: LeaseReply = LeaseReply::Registered { interval_ms: 5_000 };
const RENEWED: LeaseReply = LeaseReply::Renewed { interval_ms: 5_000 };
const FULL_DUE: LeaseReply = LeaseReply::FullHeartbeatDue { interval_ms: 5_000 };
const LIGHT: bool = false;
const FULL: bool = true;
const ADDRESS: &str = "10.0.0.7:80";
const UNHEALTHY: &str = "10.0.0.7:80?nacos.healthy=false";

fn shop() -> DataInfoId {
    DataInfoId::new("shop", "", "")
}

fn caller(key: Option<&str>) -> Caller {
    let principal = key.map(|name| Principal::key(name, 1));
    Caller::new(principal, ([10, 0, 0, 7], 5_000).into(), Protocol::V1)
}

fn instance(text: &str) -> Instance {
    Instance::parse(text).expect("an instance")
}

fn register(text: &str) -> LeaseRequest {
    LeaseRequest::put_instance(shop(), &instance(text))
}

fn beat(text: &str, is_full: bool) -> LeaseRequest {
    LeaseRequest::renew_instance(shop(), &instance(text), is_full)
}

fn deregister(text: &str) -> LeaseRequest {
    LeaseRequest::end_instance(shop(), &instance(text))
}

fn put(value: &str, ttl_s: u64) -> LeaseRequest {
    LeaseRequest::put_provider(shop(), "echo", value, Duration::from_secs(ttl_s))
}

fn delete() -> LeaseRequest {
    LeaseRequest::end_provider(shop(), "echo")
}

fn refusal() -> Refusal {
    Refusal::new(RefusalKind::Unavailable, "refused".to_owned())
}

impl TestCluster {
    /// Sends a request that succeeds at once.
    fn send_as(&mut self, node: u64, key: Option<&str>, request: LeaseRequest) -> LeaseReply {
        let reply = self.request(node, &caller(key), request);
        reply.expect("a reply").expect("no refusal")
    }

    fn send(&mut self, node: u64, request: LeaseRequest) -> LeaseReply {
        self.send_as(node, None, request)
    }
}

#[test]
fn an_instance_turns_unhealthy_recovers_and_expires() {
    let mut node = TestCluster::new(1);
    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), LeaseReply::Unknown);
    assert_eq!(node.send(1, register(ADDRESS)), REGISTERED);

    node.wait(14_900);
    assert_eq!(node.texts(), [ADDRESS]);
    node.wait(100);
    assert_eq!(node.texts(), [UNHEALTHY]);
    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), RENEWED);
    assert_eq!(node.texts(), [ADDRESS]);
    node.wait(29_900);
    assert_eq!(node.texts(), [UNHEALTHY]);
    node.wait(100);

    assert_eq!(node.removals, [Cause::HeartbeatTimeout]);
    assert!(node.is_empty());
}

#[test]
fn metadata_sets_the_timers_up_to_their_limit() {
    let mut node = TestCluster::new(1);
    let quick = "10.0.0.7:80?preserved.heart.beat.interval=700&preserved.ip.delete.timeout=2000";
    let slow =
        "10.0.0.8:80?preserved.heart.beat.interval=0&preserved.ip.delete.timeout=99999999999";
    node.send(1, register(quick));
    assert_eq!(node.send(1, register(slow)), REGISTERED);

    let interval_ms = 700;
    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), LeaseReply::Renewed { interval_ms });
    node.wait(2_000);
    assert_eq!(node.texts(), [slow]);
    node.wait(3_598_000);
    assert!(node.is_empty());
}

#[test]
fn a_full_heartbeat_registers_an_unknown_instance_but_changes_no_known_one() {
    let mut node = TestCluster::new(1);

    assert_eq!(node.send(1, beat("10.0.0.7:80?v=1", FULL)), REGISTERED);
    assert_eq!(node.send(1, beat("10.0.0.7:80?v=2", FULL)), RENEWED);

    assert_eq!(node.texts(), ["10.0.0.7:80?v=1"]);
}

#[test]
fn an_address_has_one_instance_whichever_cluster_a_request_names() {
    let mut node = TestCluster::new(1);
    let [east, west] = ["10.0.0.7:80?nacos.cluster=E", "10.0.0.7:80?nacos.cluster=W"];
    for text in [east, west, "10.0.0.7:81"] {
        node.send(1, register(text));
    }
    assert_eq!(node.texts(), [west, "10.0.0.7:81"]);
    assert_eq!(node.removals, [Cause::Replaced], "a move ends no override");

    node.wait(20_000);
    assert_eq!(node.send(1, beat(east, FULL)), RENEWED);
    node.wait(10_000);
    assert_eq!(node.texts(), [west]);

    assert_eq!(node.send(1, deregister(ADDRESS)), LeaseReply::Ended);
    assert!(node.is_empty());
}

#[test]
fn an_instance_moves_to_another_cluster_right_after_a_burst_of_heartbeats() {
    let mut node = TestCluster::new(1);
    let [east, west] = ["10.0.0.7:80?nacos.cluster=E", "10.0.0.7:80?nacos.cluster=W"];
    node.send(1, register(east));
    for _ in 0..10 {
        node.send(1, beat(east, LIGHT));
    }

    node.send(1, register(west));

    assert_eq!(node.texts(), [west]);
}

#[test]
fn a_heartbeat_makes_an_instance_healthy_that_was_registered_as_unhealthy() {
    let mut node = TestCluster::new(1);
    node.send(1, register(UNHEALTHY));
    assert_eq!(node.texts(), [UNHEALTHY]);

    for _ in 0..2 {
        assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), RENEWED);
    }

    assert_eq!((node.texts(), node.publishes), (vec![ADDRESS], 2));
}

#[test]
fn a_provider_is_published_again_only_when_its_value_changes() {
    let mut node = TestCluster::new(1);
    assert_eq!(node.send(1, put("one", 15)), REGISTERED);
    node.wait(10_000);
    assert_eq!(node.send(1, put("one", 15)), RENEWED);
    node.wait(14_900);
    assert_eq!((node.texts(), node.publishes), (vec!["one"], 1));

    assert_eq!(node.send(1, put("two", 15)), REGISTERED);
    assert_eq!(node.texts(), ["two"]);
    assert_eq!(node.send(1, delete()), LeaseReply::Ended);

    assert_eq!(node.send(1, delete()), LeaseReply::Unknown);
    assert_eq!(node.removals, [Cause::Deregistered]);
    assert!(node.is_empty());
}

#[test]
fn another_key_can_neither_renew_end_replace_nor_block_a_lease() {
    let mut node = TestCluster::new(1);
    node.send_as(1, Some("a"), register(ADDRESS));

    for other in [Some("b"), None] {
        assert_eq!(node.send_as(1, other, beat(ADDRESS, LIGHT)), LeaseReply::Unknown);
        assert_eq!(node.send_as(1, other, deregister(ADDRESS)), LeaseReply::Unknown);
        assert_eq!(node.send_as(1, other, register("10.0.0.7:80?v=2")), REGISTERED);
        assert_eq!(node.texts(), [ADDRESS, "10.0.0.7:80?v=2"]);
        assert_eq!(node.send_as(1, other, deregister(ADDRESS)), LeaseReply::Ended);
        assert_eq!(node.texts(), [ADDRESS]);
    }
}

#[test]
fn any_publisher_may_renew_and_end_a_lease_without_a_key() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));

    assert_eq!(node.send_as(1, Some("a"), beat(ADDRESS, LIGHT)), RENEWED);
    assert_eq!(node.send_as(1, Some("a"), deregister(ADDRESS)), LeaseReply::Ended);
    assert!(node.is_empty());
}

#[test]
fn a_stall_restarts_the_timers() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));
    node.send(1, put("one", 15));

    node.skip(60_000);
    node.broadcast(|_| LeaseEvent::Stalled);

    node.wait(14_900);
    assert_eq!(node.texts(), [ADDRESS, "one"]);
    node.wait(100);
    assert_eq!(node.texts(), [UNHEALTHY]);
}

#[test]
fn the_ttl_counts_from_the_response() {
    let mut node = TestCluster::new(1);
    node.unanswered = Some(Vec::new());
    assert!(node.request(1, &caller(None), put("one", 1)).is_none());

    node.wait(5_000);
    for (at, number) in node.unanswered.take().expect("it is set") {
        node.handle(at, LeaseEvent::Published(number, Ok(())));
    }

    assert!(matches!(node.reply, Some(Ok(_))));
    node.wait(900);
    assert_eq!(node.texts(), ["one"]);
    node.wait(100);
    assert!(node.is_empty());
}

#[test]
fn an_unconfirmed_registration_fails_is_sent_again_and_expires() {
    let mut node = TestCluster::new(1);
    node.failures = [(); 2].map(|()| PublishError::Unconfirmed(refusal())).into();

    for _ in 0..2 {
        assert!(matches!(node.request(1, &caller(None), put("one", 15)), Some(Err(_))));
    }

    assert_eq!((node.texts(), node.publishes), (vec!["one"], 2));
    node.wait(15_000);
    assert!(node.is_empty());
}

#[test]
fn a_superseded_registration_is_retried_once_and_a_refused_one_leaves_nothing() {
    let mut node = TestCluster::new(1);
    let superseded = || PublishError::Superseded(refusal());
    node.failures = [superseded()].into();
    assert_eq!(node.send(1, put("one", 15)), REGISTERED);

    for failures in [vec![superseded(), superseded()], vec![PublishError::Refused(refusal())]] {
        node.failures = failures.into();
        assert!(matches!(node.request(1, &caller(None), put("two", 15)), Some(Err(_))));
        assert!(node.is_empty());
    }
}

fn over_limit(kind: RefusalKind) -> PublishError {
    PublishError::Refused(Refusal::new(kind, "over the limit"))
}

#[test]
fn a_change_that_exceeds_a_limit_leaves_the_lease_as_it_was() {
    for (nodes, kind) in [(1, RefusalKind::Busy), (3, RefusalKind::TooLarge)] {
        let mut cluster = TestCluster::new(nodes);
        cluster.send(1, register(ADDRESS));

        cluster.failures = [over_limit(kind)].into();
        let reply = cluster.request(1, &caller(None), register("10.0.0.7:80?v=2"));

        assert!(matches!(reply, Some(Err(refusal)) if refusal.kind == kind));
        assert_eq!(cluster.send(1, beat(ADDRESS, LIGHT)), FULL_DUE);
        assert_eq!(cluster.texts(), [ADDRESS]);
        cluster.wait(15_000);
        assert_eq!(cluster.texts(), [UNHEALTHY]);

        cluster.failures = [over_limit(kind)].into();
        cluster.request(1, &caller(None), register("10.0.0.7:80?v=2"));

        assert_eq!(cluster.send(1, beat(ADDRESS, LIGHT)), FULL_DUE);
        assert_eq!(cluster.texts(), [ADDRESS]);
        cluster.wait(30_000);
        assert_eq!(cluster.removals, [Cause::HeartbeatTimeout]);
    }
}

#[test]
fn a_new_registration_that_exceeds_a_limit_leaves_nothing() {
    let mut node = TestCluster::new(1);
    node.failures = [over_limit(RefusalKind::Busy)].into();

    assert!(matches!(node.request(1, &caller(None), put("one", 15)), Some(Err(_))));

    assert!(node.is_empty());
}

#[test]
fn overlapping_changes_leave_the_last_one_that_was_stored() {
    const VALUES: [&str; 3] = ["two", "three", "four"];
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    for (order, stored_bits) in orders.into_iter().flat_map(|it| (0..8).map(move |bits| (it, bits)))
    {
        let is_stored = |index: usize| stored_bits >> index & 1 == 1;
        let mut node = TestCluster::new(1);
        node.send(1, put("one", 15));
        node.unanswered = Some(Vec::new());
        for value in VALUES {
            node.request(1, &caller(None), put(value, 15));
        }

        let publishes = node.unanswered.take().expect("it is set");
        for index in order {
            let (at, number) = publishes[index];
            let result = if is_stored(index) { Ok(()) } else { Err(over_limit(RefusalKind::Busy)) };
            node.handle(at, LeaseEvent::Published(number, result));
        }

        let last = (0..VALUES.len()).rfind(|&it| is_stored(it)).map_or("one", |it| VALUES[it]);
        assert_eq!(node.send(1, put(last, 15)), RENEWED, "{order:?}, {stored_bits:03b}");
        node.wait(15_000);
        assert_eq!(node.removals, [Cause::HeartbeatTimeout]);
    }
}

#[test]
fn overlapping_registrations_that_are_superseded_each_succeed() {
    let mut node = TestCluster::new(1);
    node.unanswered = Some(Vec::new());
    for _ in 0..2 {
        assert!(node.request(1, &caller(None), put("one", 15)).is_none());
    }

    for (at, number) in node.unanswered.take().expect("it is set") {
        let superseded = Err(PublishError::Superseded(refusal()));
        node.handle(at, LeaseEvent::Published(number, superseded));

        assert!(matches!(node.reply.take(), Some(Ok(REGISTERED))));
    }
    assert_eq!(node.texts(), ["one"]);
}

#[test]
fn a_retry_does_not_revive_a_lease_that_has_ended() {
    let mut node = TestCluster::new(1);
    node.unanswered = Some(Vec::new());
    node.request(1, &caller(None), put("one", 15));
    node.send(1, delete());

    for (at, number) in node.unanswered.take().expect("it is set") {
        node.handle(at, LeaseEvent::Published(number, Err(PublishError::Superseded(refusal()))));
    }

    assert!(node.texts().is_empty() && node.is_empty());
}

#[test]
fn a_closed_connection_takes_its_leases_with_it() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));

    let (at, client) = node.connections.pop_first().expect("a connection");
    node.handle(at, LeaseEvent::Closed(client));

    assert_eq!(node.send(1, beat(ADDRESS, LIGHT)), LeaseReply::Unknown);
    assert!(node.is_empty());
}

#[test]
fn an_instance_that_was_asked_to_move_is_removed_instead_of_turning_unhealthy() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));

    node.broadcast(|_| LeaseEvent::AskedToMove);
    node.wait(15_000);

    assert!(node.is_empty());
}

#[test]
fn a_silent_instance_stays_until_its_node_is_no_longer_cut_off() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));

    node.broadcast(|_| LeaseEvent::CutOff(true));
    node.wait(100_000);
    assert!(!node.is_empty());

    node.broadcast(|_| LeaseEvent::CutOff(false));
    node.wait(1_000);
    assert!(node.is_empty());
}

#[test]
fn a_rejoin_does_not_revive_an_instance_that_died_while_the_node_was_cut_off() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));
    node.broadcast(|_| LeaseEvent::CutOff(true));
    node.wait(50_000);

    node.members.iter_mut().for_each(|it| it.incarnation.0 += 100);
    node.announce_members();
    node.broadcast(|_| LeaseEvent::CutOff(false));
    node.wait(1_000);

    assert!(node.is_empty());
}

#[test]
fn a_lease_that_ran_out_behind_a_partition_has_moved_if_the_cluster_removed_its_node() {
    for (rejoins, cause) in [(1, Cause::Moved), (0, Cause::HeartbeatTimeout)] {
        let mut node = TestCluster::new(1);
        node.send(1, register(ADDRESS));
        node.send(1, put("one", 60));
        node.broadcast(|_| LeaseEvent::CutOff(true));
        node.wait(50_000);

        node.members.iter_mut().for_each(|it| it.incarnation.0 += rejoins);
        node.announce_members();
        node.broadcast(|_| LeaseEvent::CutOff(false));
        node.wait(30_000);

        assert_eq!(node.removals, [cause, Cause::HeartbeatTimeout]);
    }
}

#[test]
fn a_node_that_is_cut_off_breaks_a_series_of_registrations_and_accepts_the_retry() {
    let mut node = TestCluster::new(1);
    node.broadcast(|_| LeaseEvent::CutOff(true));

    let accepted = [30_000, 1_000, 4_000, 0, 20_000].map(|pause_ms| {
        node.wait(pause_ms);
        matches!(node.send(1, register(ADDRESS)), LeaseReply::Registered { .. })
    });

    assert_eq!(accepted, [true, true, false, true, true]);
}

#[test]
fn nodes_that_are_cut_off_together_all_send_a_series_of_registrations_on() {
    // The client returns to the first node, or keeps using the last.
    for (pause_ms, node) in [(1_000, 1), (17_000, 3)] {
        let mut cluster = TestCluster::new(3);
        cluster.broadcast(|_| LeaseEvent::CutOff(true));

        let steps = [(30_000, 2), (4_000, 1), (0, 2), (3_000, 3), (pause_ms, node)];
        let replies = steps.map(|(pause_ms, node)| {
            cluster.wait(pause_ms);
            cluster.send(node, register(ADDRESS))
        });

        assert_eq!(replies, [REGISTERED, RENEWED, RENEWED, RENEWED, REGISTERED]);
    }
}

#[test]
fn a_dead_instance_leaves_a_node_that_stays_cut_off() {
    let mut node = TestCluster::new(1);
    node.send(1, register(ADDRESS));

    node.broadcast(|_| LeaseEvent::CutOff(true));
    node.wait(195_000);

    assert!(node.is_empty());
}

#[test]
fn a_turn_handles_a_bounded_number_of_deadlines_and_only_those_that_are_due() {
    let mut node = TestCluster::new(1);
    let count = 4 * limits::LEASES_DUE_PER_TURN;
    for number in 0..2 * count {
        let ttl = Duration::from_secs(if number < count { 1 } else { 100 });
        node.send(1, LeaseRequest::put_provider(shop(), &number.to_string(), "x", ttl));
    }

    node.wait(1_000);
    assert_eq!(node.removals.len(), 2 * limits::LEASES_DUE_PER_TURN);
    node.wait(1_000);

    assert_eq!(node.removals.len(), count);
    let next = node.machines.values().filter_map(Leases::next_timeout).min();
    assert_eq!(next, Some(node.now.monotonic + Duration::from_secs(98)));
}

#[test]
fn requests_beyond_the_limit_are_refused() {
    let mut node = TestCluster::new(1);
    node.unanswered = Some(Vec::new());
    for _ in 0..limits::LEASE_CALLS_MAX {
        assert!(node.request(1, &caller(None), put("one", 15)).is_none());
    }

    let reply = node.request(1, &caller(None), put("one", 15));

    assert!(matches!(reply, Some(Err(refusal)) if refusal.kind == RefusalKind::Busy));
}

#[test]
fn a_truncated_message_is_malformed() {
    let mut cluster = TestCluster::new(2);
    let machine = cluster.machines.values_mut().next().expect("a core");
    let mut out = Vec::new();
    let event = LeaseEvent::Request { ticket: 1, caller: caller(Some("a")), request: delete() };
    machine.handle(cluster.now, event, &mut out);

    let LeaseEffect::ToNode(_, message) = &out[0] else {
        panic!("{out:?}");
    };
    let keys = rollcall_meta_core::auth::AccessKeys::default();
    for protocol in [16, 17] {
        let bytes = message.encode(protocol);
        let decode = |length| LeaseMessage::decode(&bytes[..length], protocol, &keys);
        assert!(decode(bytes.len()).is_some());
        assert!((0..bytes.len()).all(|length| decode(length).is_none()));
    }
}

#[test]
fn a_registration_with_a_key_replaces_the_lease_that_its_user_kept_without_one() {
    let early = Caller { login: caller(Some("a")).principal.map(Into::into), ..caller(None) };
    for node in 1..=3 {
        let mut cluster = TestCluster::new(3);
        cluster.send(node, register(ADDRESS));
        cluster.request(node, &early, beat(ADDRESS, LIGHT));
        cluster.wait(1_000);

        cluster.send_as(node, Some("b"), register(ADDRESS));
        assert!(cluster.removals.is_empty());
        cluster.send_as(node, Some("a"), register(ADDRESS));

        assert_eq!(cluster.removals, [Cause::Replaced]);
    }
}

#[test]
fn a_key_replaces_or_ends_the_lease_that_its_user_has_registered_under_a_certificate() {
    let login = caller(Some("a")).principal.map(Into::into);
    let early = Caller { principal: Some(Principal::certificate("host")), login, ..caller(None) };
    for (request, cause) in
        [(register(ADDRESS), Cause::Replaced), (deregister(ADDRESS), Cause::Deregistered)]
    {
        let mut cluster = TestCluster::new(1);
        cluster.request(1, &early, register(ADDRESS));
        cluster.wait(1_000);

        cluster.send_as(1, Some("b"), request.clone());
        assert!(cluster.removals.is_empty());
        cluster.send_as(1, Some("a"), request);

        assert_eq!(cluster.removals, [cause]);
    }
}

#[test]
fn a_lease_and_its_copy_rest_on_the_secret_of_the_last_request_at_any_node() {
    let with_secret = |born_ms| Caller {
        principal: Some(Principal::key("a", 1).with_proof(Proof::Secret(born_ms))),
        ..caller(None)
    };
    let requests = [[put("one", 60), put("one", 60)], [register(ADDRESS), beat(ADDRESS, LIGHT)]];
    for ([first, renewal], node) in requests.iter().flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
        let mut cluster = TestCluster::new(3);
        let secrets = |cluster: &mut TestCluster| {
            let mut proofs = Vec::new();
            for machine in cluster.machines.values_mut() {
                let record = |holder: &Caller, _: &DataInfoId| {
                    proofs.push(holder.proofs()[0]);
                    true
                };
                machine.retain(record, &mut Vec::new());
            }
            proofs.dedup();
            proofs
        };
        cluster.request(node, &with_secret(1), first.clone());
        cluster.wait(1_000);
        assert_eq!(secrets(&mut cluster), [Proof::Secret(1)]);

        cluster.request(node, &with_secret(2), renewal.clone());
        cluster.wait(1_000);

        assert_eq!(secrets(&mut cluster), [Proof::Secret(2)]);
        assert!(cluster.removals.is_empty());
    }
}
