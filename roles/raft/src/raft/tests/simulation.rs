//! A deterministic simulation of meta nodes with the real openraft, on one thread, with storage and
//! network faults.
//!
//! The nodes, their log and state, and redb are real. The storage under redb, the network, the
//! clock and randomness are simulated. A seed determines a run. `ROLLCALL_SIM_SEED=7 cargo test
//! --workspace --tests a_fresh_seed` replays one, and `ROLLCALL_SIM_SEEDS=1000` sets how many seeds
//! run.

mod config_store;
mod disk;
pub(super) mod executor;
mod faults;
mod identity;
mod invariants;
mod network;
mod recovery;
mod slowness;
mod storage;
mod world;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::consensus::{Leadership, NotCommitted};

use super::runtime::Runtime;
use world::{NODE_COUNT, SimRaftProcess, World};

/// The default number of seeds.
const SEEDS: u64 = 30;
/// The number of seeds for a scripted scenario.
const SCRIPTED_SEEDS: u64 = 2;
/// The number of faults in one run.
const FAULTS: usize = 25;
/// A leader must exist within this time after the last fault.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);
/// All nodes must catch up within this time. An interrupted membership change may have to time out
/// first.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(130);

/// Prints the seed and the trace of a run that fails.
struct SeededRun(u64, Rc<World>);

impl Drop for SeededRun {
    fn drop(&mut self) {
        if thread::panicking() {
            for line in &*self.1.trace.borrow() {
                eprintln!("{line}");
            }
            eprintln!("ROLLCALL_SIM_SEED={}", self.0);
        }
    }
}

/// Runs one seed and returns its trace.
fn run_seed(seed: u64, disks_lie: bool) -> Vec<String> {
    let run = SeededRun(seed, World::new(seed, disks_lie));
    let world = Rc::clone(&run.1);
    run.1.run(run_scenario(world));
    run.1.trace.take()
}

/// Runs a scripted scenario with a few seeds.
fn for_each_seed<F: Future<Output = ()> + 'static>(scenario: impl Fn(Rc<World>) -> F) {
    for seed in 0..SCRIPTED_SEEDS {
        let run = SeededRun(seed, World::new(seed, false));
        run.1.run(scenario(Rc::clone(&run.1)));
    }
}

/// Forms a cluster without any fault, and returns its leader.
async fn start_fast_cluster(world: &Rc<World>) -> u64 {
    (1..=NODE_COUNT).for_each(|position| world.start(position));
    settle(world).await;
    world.leader().expect("a settled cluster")
}

async fn run_scenario(world: Rc<World>) {
    (1..=NODE_COUNT).for_each(|position| world.start(position));
    settle(&world).await;
    let active_faults = Rc::new(Cell::new(0));
    for _ in 0..FAULTS {
        world.inject_fault(&active_faults);
        for _ in 0..world.executor.below(5) {
            let position = 1 + world.executor.below(3) as u64;
            world.propose(world.node_ids.borrow()[&position]);
            Runtime::sleep(world.executor.time(0..400_000)).await;
        }
    }
    let minute = Duration::from_secs(60);
    world.until("an end", minute, |_| active_faults.get() == 0).await;
    settle(&world).await;
    restart_all(&world).await;
}

/// Checks that acknowledged commands survive a power loss of all nodes at once.
async fn restart_all(world: &Rc<World>) {
    (1..=NODE_COUNT).for_each(|position| world.lose_power(world.node_ids.borrow()[&position]));
    (1..=NODE_COUNT).for_each(|position| world.start(position));
    settle(world).await;
}

/// Waits until all nodes work, vote and know the leader, and a command from each has reached all.
async fn settle(world: &Rc<World>) {
    let is_led = |world: &World| world.leader().is_some();
    world.until("a leader", LEADER_TIMEOUT, is_led).await;
    let knows = |world: &World| {
        let is_ready = |process: &SimRaftProcess| {
            let status = process.member.as_ref().map(|member| member.status());
            status.is_some_and(|status| status.is_ready())
                && process.machine.leadership != Leadership::NoLeader
        };
        world.is_membership_current() && world.processes.borrow().values().all(is_ready)
    };
    world.until("who leads", CATCH_UP_TIMEOUT, knows).await;
    let nodes: Vec<_> = world.node_ids.borrow().values().copied().collect();
    for id in nodes {
        let proposal = world.propose(id);
        let is_taken = |world: &World| {
            let answer = world.answer(id, proposal);
            answer.inspect(|it| assert!(it.is_ok(), "{it:?}")).is_some()
        };
        world.until("an answer", LEADER_TIMEOUT, is_taken).await;
    }
    let are_in_sync = |world: &World| {
        let processes = world.processes.borrow();
        let indexes: BTreeSet<_> =
            processes.values().map(|process| process.machine.index).collect();
        indexes.len() == 1
    };
    world.until("all level", LEADER_TIMEOUT, are_in_sync).await;
}

#[test]
fn nothing_is_lost_and_one_leads_whatever_fails() {
    let count = std::env::var("ROLLCALL_SIM_SEEDS").ok();
    let count = count.map_or(SEEDS, |count| count.parse().expect("ROLLCALL_SIM_SEEDS is a number"));
    for seed in 0..count {
        run_seed(seed, false);
    }
}

#[test]
fn a_fresh_seed_is_deterministic() {
    let seed = std::env::var("ROLLCALL_SIM_SEED").ok();
    let seed = seed.map_or(SEEDS, |seed| seed.parse().expect("ROLLCALL_SIM_SEED is a number"));

    let (first, second) = (run_seed(seed, false), run_seed(seed, false));

    let other = first.iter().zip(&second).find(|(one, other)| one != other);
    assert_eq!(other, None, "ROLLCALL_SIM_SEED={seed} differs from itself");
    assert_eq!(first.len(), second.len());
}

/// Checks that the simulation detects lost writes.
#[test]
#[should_panic(expected = "and finds")]
fn a_disk_that_fakes_fsync_is_detected() {
    for seed in 0..SEEDS {
        run_seed(seed, true);
    }
}

#[test]
fn a_node_whose_disk_fails_lets_its_other_tasks_run() {
    for seed in 0..SEEDS {
        let run = SeededRun(seed, World::new(seed, false));
        let world = Rc::clone(&run.1);
        run.1.run(async move {
            (1..=NODE_COUNT).for_each(|position| world.start(position));
            settle(&world).await;
            // The node's disk fails before it can join.
            world.wipe(3);
            world.start(3);
            let newcomer = Rc::clone(&world.processes.borrow()[&13].disk);
            newcomer.stall.set(Duration::from_millis(100));
            let is_there = |world: &World| world.node(13).is_some();
            world.until("a new node", LEADER_TIMEOUT, is_there).await;
            newcomer.storage.fail_after(0);
            Runtime::sleep(LEADER_TIMEOUT).await;
            world.lose_power(1);
            Runtime::sleep(LEADER_TIMEOUT).await;

            // Without a leader a proposal waits. A campaign writes its vote first, which hits the
            // failed disk.
            let proposal = world.propose(2);
            world.processes.borrow()[&2].disk.storage.fail_after(0);
            world.at_node(2, |node| async move {
                let _ = node.raft.trigger().elect().await;
            });

            let is_broken = |world: &World| {
                let answer = world.answer(2, proposal);
                answer == Some(Err(NotCommitted::LogFailed))
            };
            world.until("an answer", LEADER_TIMEOUT, is_broken).await;
            world.lose_power(2);
            Runtime::sleep(LEADER_TIMEOUT).await;
        });
    }
}

#[test]
fn a_heartbeat_during_the_pre_vote_cancels_the_campaign() {
    for seed in 0..SEEDS {
        let run = SeededRun(seed, World::new(seed, false));
        let world = Rc::clone(&run.1);
        run.1.run(async move {
            (1..=NODE_COUNT).for_each(|position| world.start(position));
            settle(&world).await;
            let leads = |id: &u64| {
                let leadership = world.processes.borrow()[id].machine.leadership;
                matches!(leadership, Leadership::Leader { .. })
            };
            let leader = (1..=NODE_COUNT).find(leads).expect("one leads");
            // This follower misses the heartbeats, so it would grant the third node a pre-vote.
            world.network.cut.borrow_mut().insert((leader, leader % NODE_COUNT + 1));

            // Resume at about the time of the followers' pre-vote.
            world.executor.freeze(leader, true);
            Runtime::sleep(world.executor.time(600_000..1_000_000)).await;
            world.executor.freeze(leader, false);

            // The simulation checks continuously that there is at most one leader.
            Runtime::sleep(LEADER_TIMEOUT).await;
        });
    }
}

#[test]
fn a_leader_sends_no_entries_to_a_node_that_is_down() {
    let run = SeededRun(1, World::new(1, false));
    let world = Rc::clone(&run.1);
    run.1.run(async move {
        (1..=NODE_COUNT).for_each(|position| world.start(position));
        settle(&world).await;
        world.lose_power(3);
        Runtime::sleep(LEADER_TIMEOUT).await;
        let heartbeat_bytes = world.network.undeliverable_bytes_max.get();

        let proposal = world.propose(1);
        Runtime::sleep(LEADER_TIMEOUT).await;

        assert!(matches!(world.answer(1, proposal), Some(Ok(_))));
        assert_eq!(world.network.undeliverable_bytes_max.get(), heartbeat_bytes);
    });
}
