//! New clusters of three nodes: what their start and a restart cost in Raft writes, and what it means
//! that a node is ready.

use std::time::Duration;

use rollcall_cluster::slots::SlotCount;
use rollcall_protocol::support::tables::Seed;

use super::nodes::SimWorld;
use super::scenario::Scenario;
use super::{NEVER, TICK};

fn new_cluster(seed: u64, slots: SlotCount, zones: usize) -> SimWorld {
    let scenario = Scenario { slots, zones, ..Scenario::three_nodes() };
    let mut world = SimWorld::of(scenario, seed, None, Seed(seed));
    world.calm_down();
    world.is_overloaded = seed % 2 == 1;
    world
}

fn run_until(world: &mut SimWorld, seconds: u64, is_done: impl Fn(&SimWorld) -> bool) {
    let end = world.now.monotonic + Duration::from_secs(seconds);
    while !is_done(world) {
        assert!(world.now.monotonic < end, "seed={}: not done in {seconds} s", world.seed);
        assert_eq!(world.tick(TICK), Ok(()));
    }
}

fn is_replicated(world: &SimWorld) -> bool {
    let mut processes = world.processes.iter().flatten();
    world.is_everyone_ready() && processes.all(|it| it.control().membership.has_been_replicated())
}

#[test]
fn the_start_and_a_restart_of_a_nearly_empty_cluster_take_few_raft_writes() {
    for (seed, zones) in [(0, 3), (1, 1)] {
        let mut world = new_cluster(seed, SlotCount::DEFAULT, zones);
        run_until(&mut world, 10, is_replicated);
        let (epochs, started) = (world.meta.state().version(), world.meta.log.commit_count());

        world.begin_stop(2, Duration::ZERO);
        run_until(&mut world, 10, |world| world.processes[2].is_none());
        run_until(&mut world, 20, is_replicated);

        let restart = world.meta.log.commit_count() - started;
        println!("seed={seed}: {epochs} epochs, then {restart} writes");
        assert!(epochs <= 20 && restart <= 30);
    }
}

#[test]
fn a_cluster_with_a_ready_node_survives_the_loss_of_any_node() {
    for seed in 0..24 {
        let mut world = new_cluster(seed, SlotCount::new(8), 1);
        run_until(&mut world, 10, |world| {
            world.processes.iter().flatten().any(|it| it.ready_since.is_some())
        });
        assert!(world.meta.is_settled(), "seed={seed}: a slot has one copy");

        let lost = seed as usize % 3;
        world.crash(lost).restarts_at = NEVER;
        world.mark_faulty(lost, world.now.monotonic + Duration::from_secs(10));

        // An owner without a copy would wait 10 s for the lost node.
        run_until(&mut world, 7, |world| {
            world.meta.state().nodes().count() == 2 && world.meta.is_settled()
        });
    }
}
