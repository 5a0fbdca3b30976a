//! A deterministic simulation of meta nodes with the real openraft, on one thread, with storage and
//! network faults.
//!
//! The nodes, their log and state, and redb are real. The storage under redb, the network, the
//! clock and randomness are simulated. A seed determines a run. `ROLLCALL_SIM_SEED=7 cargo test
//! --workspace --lib a_fresh_seed` replays one, and `ROLLCALL_SIM_SEEDS=1000` sets how many seeds
//! run.

mod drive;
pub(super) mod executor;
mod faults;
mod ledger;
mod medium;
mod network;
mod world;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_core::meta::consensus::{Leadership, NotCommitted};

use super::runtime::Runtime;
use world::{SEATS, World};

/// The default number of seeds.
const SEEDS: u64 = 30;
/// The number of faults in one run.
const FAULTS: usize = 25;
/// A leader must exist within this time after the last fault.
const LED_WITHIN: Duration = Duration::from_secs(8);
/// All nodes must catch up within this time. An interrupted membership change may have to time out
/// first.
const LEVEL_WITHIN: Duration = Duration::from_secs(130);

/// Prints the seed and the trace of a run that fails.
struct Course(u64, Rc<World>);

impl Drop for Course {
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
fn course(seed: u64, disks_lie: bool) -> Vec<String> {
    let course = Course(seed, World::new(seed, disks_lie));
    let world = Rc::clone(&course.1);
    course.1.run(live(world));
    course.1.trace.take()
}

async fn live(world: Rc<World>) {
    (1..=SEATS).for_each(|seat| world.start(seat));
    settle(&world).await;
    let under_way = Rc::new(Cell::new(0));
    for _ in 0..FAULTS {
        world.trouble(&under_way);
        for _ in 0..world.executor.below(5) {
            let seat = 1 + world.executor.below(3) as u64;
            world.propose(world.seats.borrow()[&seat]);
            Runtime::sleep(world.executor.time(0..400_000)).await;
        }
    }
    let minute = Duration::from_secs(60);
    world
        .until("an end", minute, |_| under_way.get() == 0)
        .await;
    settle(&world).await;
    // Acknowledged commands survive a power loss of all nodes at once.
    (1..=SEATS).for_each(|seat| world.lose_power(world.seats.borrow()[&seat]));
    (1..=SEATS).for_each(|seat| world.start(seat));
    settle(&world).await;
}

/// Waits until all nodes know the leader and a command from each has reached all.
async fn settle(world: &Rc<World>) {
    let is_leading = |leadership| matches!(leadership, Leadership::Leads { .. });
    let is_led = |world: &World| {
        let lives = world.lives.borrow();
        lives
            .values()
            .any(|life| is_leading(life.machine.leadership))
    };
    world.until("a leader", LED_WITHIN, is_led).await;
    let knows = |world: &World| {
        let lives = world.lives.borrow();
        lives
            .values()
            .all(|life| life.machine.leadership != Leadership::Nobody)
    };
    world.until("who leads", LEVEL_WITHIN, knows).await;
    let nodes: Vec<_> = world.seats.borrow().values().copied().collect();
    for id in nodes {
        let proposal = world.propose(id);
        let is_taken = |world: &World| {
            let answer = world.answer(id, proposal);
            answer.inspect(|it| assert!(it.is_ok(), "{it:?}")).is_some()
        };
        world.until("an answer", LED_WITHIN, is_taken).await;
    }
    let are_level = |world: &World| {
        let lives = world.lives.borrow();
        let places: BTreeSet<_> = lives.values().map(|life| life.machine.place).collect();
        places.len() == 1
    };
    world.until("all level", LED_WITHIN, are_level).await;
}

#[test]
fn nothing_is_lost_and_one_leads_whatever_fails() {
    let count = std::env::var("ROLLCALL_SIM_SEEDS").ok();
    let count = count.map_or(SEEDS, |count| {
        count.parse().expect("ROLLCALL_SIM_SEEDS is a number")
    });
    for seed in 0..count {
        course(seed, false);
    }
}

#[test]
fn a_fresh_seed_is_one_course_of_events() {
    let seed = std::env::var("ROLLCALL_SIM_SEED").ok();
    let seed = seed.map_or(SEEDS, |seed| {
        seed.parse().expect("ROLLCALL_SIM_SEED is a number")
    });

    let (first, second) = (course(seed, false), course(seed, false));

    let other = first.iter().zip(&second).find(|(one, other)| one != other);
    assert_eq!(other, None, "ROLLCALL_SIM_SEED={seed} differs from itself");
    assert_eq!(first.len(), second.len());
}

/// Checks that the simulation detects lost writes.
#[test]
#[should_panic(expected = "and finds")]
fn a_disk_that_says_too_early_that_it_has_synced_is_found() {
    for seed in 0..SEEDS {
        course(seed, true);
    }
}

#[test]
fn a_node_whose_disk_fails_lets_its_other_tasks_run() {
    for seed in 0..SEEDS {
        let course = Course(seed, World::new(seed, false));
        let world = Rc::clone(&course.1);
        course.1.run(async move {
            (1..=SEATS).for_each(|seat| world.start(seat));
            settle(&world).await;
            // The node's disk fails before it can join.
            world.wipe(3);
            world.start(3);
            let newcomer = Rc::clone(&world.lives.borrow()[&13].drive);
            newcomer.stall.set(Duration::from_millis(100));
            let is_there = |world: &World| world.node(13).is_some();
            world.until("a new node", LED_WITHIN, is_there).await;
            newcomer.medium.fail_after(0);
            Runtime::sleep(LED_WITHIN).await;
            world.lose_power(1);
            Runtime::sleep(LED_WITHIN).await;

            // Without a leader a proposal waits. A campaign writes its vote first, which hits the
            // failed disk.
            let proposal = world.propose(2);
            world.lives.borrow()[&2].drive.medium.fail_after(0);
            world.at_node(2, |node| async move {
                let _ = node.raft.trigger().elect().await;
            });

            let is_broken = |world: &World| {
                let answer = world.answer(2, proposal);
                answer == Some(Err(NotCommitted::Broken))
            };
            world.until("an answer", LED_WITHIN, is_broken).await;
            world.lose_power(2);
            Runtime::sleep(LED_WITHIN).await;
        });
    }
}

#[test]
fn who_hears_a_leader_while_it_asks_for_votes_does_not_stand() {
    for seed in 0..SEEDS {
        let course = Course(seed, World::new(seed, false));
        let world = Rc::clone(&course.1);
        course.1.run(async move {
            (1..=SEATS).for_each(|seat| world.start(seat));
            settle(&world).await;
            let leads = |id: &u64| {
                let leadership = world.lives.borrow()[id].machine.leadership;
                matches!(leadership, Leadership::Leads { .. })
            };
            let leader = (1..=SEATS).find(leads).expect("one leads");
            // This follower misses the heartbeats, so it would grant the third node a pre-vote.
            world
                .network
                .cut
                .borrow_mut()
                .insert((leader, leader % SEATS + 1));

            // Resume at about the time of the followers' pre-vote.
            world.executor.freeze(leader, true);
            Runtime::sleep(world.executor.time(600_000..1_000_000)).await;
            world.executor.freeze(leader, false);

            // The simulation checks continuously that there is at most one leader.
            Runtime::sleep(LED_WITHIN).await;
        });
    }
}
