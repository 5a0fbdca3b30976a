//! Progress with slow links and slow disks, and the time of a failover without them.

use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::consensus::Leadership;
use rollcall_meta_core::limits;

use super::super::super::RaftTimings;
use super::super::runtime::Runtime;
use super::world::{NODE_COUNT, World};
use super::{for_each_seed, start_fast_cluster};

/// The limit for an election or a few commands. An election takes up to six writes in sequence.
const TIMEOUT: Duration = Duration::from_secs(20);

fn set_round_trip(world: &World, round_trip_ms: u64) {
    let one_way_micros = round_trip_ms * 500;
    world.network.micros.replace(one_way_micros..one_way_micros + 1_000);
}

fn set_syncs(world: &World, syncs_ms: [u64; 3]) {
    let durations = (1..).zip(syncs_ms.map(Duration::from_millis));
    world.sync_durations.replace(durations.collect());
}

fn leaderships(world: &World) -> Vec<(u64, Leadership)> {
    let processes = world.processes.borrow();
    processes.iter().map(|(id, process)| (*id, process.machine.leadership)).collect()
}

/// Waits for a leader. It must then stay, on all nodes, while they propose at once and while they are idle.
async fn assert_steady_progress(world: &World) -> u64 {
    let is_led = |world: &World| {
        let all = leaderships(world);
        world.leader().is_some() && all.iter().all(|(_, it)| *it != Leadership::NoLeader)
    };
    world.until("a leader", TIMEOUT, is_led).await;
    let before = leaderships(world);
    for _ in 0..2 {
        let proposals: Vec<_> = before.iter().map(|(id, _)| (*id, world.propose(*id))).collect();
        let are_committed = |world: &World| {
            assert_eq!(leaderships(world), before);
            proposals.iter().all(|(id, proposal)| {
                let answer = world.answer(*id, *proposal);
                answer.inspect(|it| assert!(it.is_ok(), "{it:?}")).is_some()
            })
        };
        world.until("the commits", TIMEOUT, are_committed).await;
        for _ in 0..100 {
            Runtime::sleep(Duration::from_millis(20)).await;
            assert_eq!(leaderships(world), before);
        }
    }
    world.leader().expect("the leader is unchanged")
}

/// Forms a cluster, replaces its leader and takes the former leader back.
async fn form_and_fail_over(world: Rc<World>, round_trip_ms: u64, syncs_ms: [u64; 3]) {
    set_round_trip(&world, round_trip_ms);
    set_syncs(&world, syncs_ms);
    (1..=NODE_COUNT).for_each(|position| world.start(position));
    let first = assert_steady_progress(&world).await;
    world.lose_power(first);
    assert_steady_progress(&world).await;
    world.start(first);
    Runtime::sleep(Duration::from_secs(5)).await;
    assert_steady_progress(&world).await;
}

#[test]
fn raft_works_with_round_trips_up_to_300_ms() {
    for round_trip_ms in [160, 240, 300] {
        for_each_seed(|world| form_and_fail_over(world, round_trip_ms, [0; 3]));
    }
}

#[test]
fn raft_works_with_fsyncs_up_to_500_ms() {
    for syncs_ms in [[150; 3], [300; 3], [500; 3], [500, 0, 500], [0, 500, 0]] {
        for_each_seed(|world| form_and_fail_over(world, 1, syncs_ms));
    }
}

#[test]
fn raft_works_with_slow_links_and_slow_fsyncs_together() {
    for syncs_ms in [[500; 3], [500, 0, 500], [0, 500, 0], [100, 300, 500]] {
        for_each_seed(|world| form_and_fail_over(world, 300, syncs_ms));
    }
}

#[test]
fn a_longer_election_timeout_allows_a_longer_round_trip() {
    for_each_seed(|world| {
        world.timings.set(RaftTimings {
            election_timeout: Duration::from_millis(1_840),
            ..RaftTimings::default()
        });
        form_and_fail_over(world, 800, [0; 3])
    });
}

#[test]
fn a_leader_stays_when_links_and_disks_become_slow() {
    for_each_seed(|world| async move {
        let first = start_fast_cluster(&world).await;

        set_round_trip(&world, 300);
        set_syncs(&world, [500; 3]);

        assert_eq!(assert_steady_progress(&world).await, first);
    });
}

#[test]
fn a_silent_leader_is_replaced_within_a_second_on_a_fast_network() {
    for_each_seed(|world| async move {
        let first = start_fast_cluster(&world).await;
        Runtime::sleep(world.executor.time(500_000..1_000_000)).await;

        world.lose_power(first);

        let is_led = |world: &World| world.leader().is_some();
        world.until("a new leader", Duration::from_secs(1), is_led).await;
    });
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced() {
    for_each_seed(|world| async move {
        let first = start_fast_cluster(&world).await;

        let hour = Duration::from_secs(3_600);
        world.sync_durations.borrow_mut().insert(first, hour);
        world.propose(first);

        let is_replaced = |world: &World| world.leader().is_some_and(|id| id != first);
        world.until("a new leader", Duration::from_secs(4), is_replaced).await;
    });
}

/// Starts a cluster whose nodes know that they are starved of CPU, and returns its leader.
async fn start_starved_cluster(world: &Rc<World>) -> u64 {
    let leader = start_fast_cluster(world).await;
    world.network.timeout_extension.set(limits::LOAD_TIMEOUT_EXTENSION);
    Runtime::sleep(Duration::from_secs(1)).await;
    leader
}

#[test]
fn a_starved_leader_stays_although_its_heartbeats_are_late() {
    for_each_seed(|world| async move {
        let first = start_starved_cluster(&world).await;

        set_round_trip(&world, 2_000);

        assert_eq!(assert_steady_progress(&world).await, first);
    });
}

#[test]
fn a_starved_leader_that_exits_is_replaced_without_the_extension() {
    for_each_seed(|world| async move {
        let first = start_starved_cluster(&world).await;

        world.lose_power(first);

        let is_led = |world: &World| world.leader().is_some();
        world.until("a new leader", Duration::from_secs(2), is_led).await;
    });
}

#[test]
fn a_starved_leader_that_stays_silent_is_replaced() {
    for_each_seed(|world| async move {
        let first = start_starved_cluster(&world).await;

        let paths = (1..=NODE_COUNT).flat_map(|other| [(first, other), (other, first)]);
        world.network.cut.borrow_mut().extend(paths);

        let is_replaced = |world: &World| world.leader().is_some_and(|id| id != first);
        world.until("a new leader", Duration::from_secs(8), is_replaced).await;
    });
}
