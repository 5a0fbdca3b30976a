//! Tests of how long leases and the instances of slow clients stay after a restart.

use std::time::Duration;

use rollcall_protocol::instance_text::has_unavailable;
use rollcall_protocol::model::lifetime::{Lifetime, Seconds};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::Instance;

use super::journal::JournaledShard;
use super::{id, publisher};

fn seconds(count: u64) -> Seconds {
    Duration::from_secs(count).into()
}

fn lease(name: &str, ttl_s: u64) -> Publisher {
    publisher(name, 1, 1, name).with_lifetime(Lifetime::Lease(seconds(ttl_s)))
}

fn restarted_with(publishers: impl IntoIterator<Item = Publisher>) -> JournaledShard {
    let mut node = JournaledShard::new();
    publishers.into_iter().for_each(|it| node.put("s", it));
    node.settle();
    node.kill()
}

fn wait(node: &mut JournaledShard, seconds: u64) {
    (0..seconds).for_each(|_| node.advance(Duration::from_secs(1)));
}

/// The seconds until the list gets shorter.
fn next_removal(node: &mut JournaledShard) -> Option<u64> {
    let listed = node.stored("s");
    (1..=1_000).find(|_| {
        wait(node, 1);
        node.stored("s") < listed
    })
}

#[test]
fn a_lease_gets_its_ttl_or_the_restart_grace_period_and_causes_no_push_meanwhile() {
    for (ttl_s, stay_s) in [(3, 40), (41, 41), (303, 303)] {
        let mut node = restarted_with([lease("a", ttl_s)]);
        let version = node.version("s");

        wait(&mut node, stay_s - 1);

        assert_eq!(node.version("s"), version);
        assert_eq!(next_removal(&mut node), Some(1));
        assert_eq!(node.data.awaited_count(), 0);
    }
}

#[test]
fn repeated_restarts_do_not_keep_a_dead_lease() {
    let mut node = restarted_with([lease("a", 100)]);

    for _ in 0..9 {
        wait(&mut node, 11);
        node = node.kill();
    }

    assert_eq!(next_removal(&mut node), Some(10));
}

#[test]
fn a_renewal_between_two_restarts_gives_a_lease_its_latest_ttl() {
    let mut node = restarted_with([lease("a", 100)]);
    wait(&mut node, 90);

    node.put("s", lease("a", 100));
    node.put("s", lease("a", 200));
    wait(&mut node, 300);

    assert_eq!(next_removal(&mut node.kill()), Some(200));
}

#[test]
fn leases_that_need_no_renewal_yet_keep_no_dead_provider_listed() {
    let long = (0..50).map(|number| lease(&format!("p{number}"), 300));
    let mut node = restarted_with(long.chain([lease("short", 5), publisher("bolt", 1, 1, "x")]));

    wait(&mut node, 40);

    assert_eq!((node.stored("s"), node.data.degraded_reason()), (50, None));
}

#[test]
fn an_obstacle_protects_a_restored_lease() {
    let mut node = restarted_with([lease("a", 60)]);

    node.data.set_obstacle(node.now.monotonic, true);
    wait(&mut node, 100);
    node.data.set_obstacle(node.now.monotonic, false);

    assert_eq!(next_removal(&mut node), Some(30));
}

#[test]
fn a_slow_client_gets_its_whole_grace_period_after_each_restart() {
    let slow = publisher("a", 1, 1, "x").with_lifetime(Lifetime::SlowClient(seconds(80)));
    let mut node = restarted_with([slow]);

    wait(&mut node, 70);

    assert_eq!(next_removal(&mut node.kill()), Some(80));
}

#[test]
fn only_a_client_that_is_late_for_its_own_deadline_postpones_the_removals() {
    for (lifetime, next_s) in [(Lifetime::Default, 5), (Lifetime::SlowClient(seconds(80)), 1)] {
        let returning = || publisher("a", 1, 1, "x").with_lifetime(lifetime);
        let mut node = restarted_with([returning(), publisher("dead", 1, 2, "y")]);
        wait(&mut node, 39);

        node.put("s", returning());

        assert_eq!(next_removal(&mut node), Some(next_s));
    }
}

#[test]
fn a_nacos_instance_turns_unhealthy_and_leaves_by_its_own_timers() {
    let text = "10.0.0.1:80?preserved.heart.beat.timeout=60000&preserved.ip.delete.timeout=90000";
    let text = Instance::parse(text).unwrap().to_string();
    let instance = publisher("a", 1, 1, &text).with_lifetime(Lifetime::Lease(seconds(90)));
    let mut node = restarted_with([instance]);

    for (seconds, is_unhealthy) in [(59, false), (1, true)] {
        wait(&mut node, seconds);
        let mut listed = node.data.datum(&id("s")).unwrap().publishers().iter();
        assert_eq!(has_unavailable(listed.next().unwrap()), is_unhealthy);
    }
    assert_eq!(next_removal(&mut node), Some(30));
}

#[test]
fn leases_that_were_all_missing_are_awaited_again_after_a_second_restart() {
    let mut node = restarted_with((0..30).map(|number| lease(&format!("p{number}"), 30)));
    wait(&mut node, 100);

    let mut node = node.kill();
    wait(&mut node, 100);

    assert_eq!(node.stored("s"), 30);
}

#[test]
fn a_publisher_without_a_client_or_a_timer_violates_the_invariants() {
    for (claim, state) in
        [(publisher("a", 1, 1, "x"), "awaited"), (lease("a", 60), "counting down")]
    {
        let mut node = restarted_with([claim]);
        assert_eq!(node.data.check_invariants(), Ok(()));

        // It stops the timers, as is right only for a frozen shard.
        node.data.state.retention.await_cluster();

        let violation = node.data.check_invariants().unwrap_err();
        assert!(violation.ends_with(&format!("is {state}, but has no timer")), "{violation}");
    }
}
