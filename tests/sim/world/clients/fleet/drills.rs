//! Three nodes with one ordinary fault at a time. The long quiet times between the faults let the
//! checks of timers, queries and the history apply.

use std::time::Duration;

use rollcall_protocol::support::tables::Seed;

use super::provider::Intent;
use super::{FIRST_STEADY, OVERRIDDEN};
use crate::world::TICK;
use crate::world::faults::omissions::OmittedRule;
use crate::world::network::Traffic;
use crate::world::nodes::SimWorld;
use crate::world::scenario::Scenario;

const FAULTS: usize = 5;
const FAULT_INTERVAL: Duration = Duration::from_secs(100);

pub(crate) fn run_drills(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let scenario = Scenario { has_fleet: true, is_drill: true, ..Scenario::three_nodes() };
    let mut world = SimWorld::of(scenario, seed, omitted, Seed(seed));
    // Until a link is up in both directions, a node does not know whether its peer sends causes.
    for _ in 0..200 {
        world.tick(TICK)?;
    }
    for round in 0..=FAULTS {
        if round > 0 && world.is_stable() {
            world.inject_one_fault();
        }
        let end = world.now.monotonic + FAULT_INTERVAL / if round == 0 { 5 } else { 1 };
        let window_ms = [2_000, 10_000][world.random.index(2)];
        let mut stops_at = Some(world.now.monotonic + world.fleet.delay(window_ms));
        while world.now.monotonic < end {
            if stops_at.take_if(|at| *at <= world.now.monotonic).is_some() {
                world.deregister_all();
            }
            world.act_in_fleet(25);
            world.tick(TICK * 2)?;
        }
    }
    world.calm_down();
    world.run_until_fleet_is_checked()?;
    world.check_quiet()
}

impl SimWorld {
    /// Stops the applications that may stop, in the middle of a failover.
    fn deregister_all(&mut self) {
        for app in OVERRIDDEN + 1..FIRST_STEADY {
            let provider = &mut self.fleet.apps[app].provider;
            if provider.is_wanted() && provider.is_written {
                provider.change(self.now.monotonic, Intent::Deregistered);
                self.log(|| format!("a{app} wants {:?}", self.fleet.apps[app].provider));
            }
        }
    }

    fn inject_one_fault(&mut self) {
        let node = self.random.index(self.processes.len());
        self.fleet.checks.drilled_node = Some(node);
        let back_at = self.now.monotonic + self.fleet.delay(40_000);
        match self.random.below(8) {
            0 => self.crash(node).is_host_up = true,
            1 => {
                self.mark_faulty(node, back_at);
                let down = self.crash(node);
                (down.is_host_up, down.restarts_at) = (false, back_at);
            }
            2 => self.begin_stop(node, Duration::from_secs(3)),
            3 => self.freeze(node, 5_000),
            4 => self.block(node, (node + 1) % self.processes.len(), 5_000),
            5 => self.cut_off(node),
            _ => self.cut_off_briefly(node),
        }
    }

    /// Cuts a node off for long enough to be declared dead, but not to send its clients away.
    pub(in crate::world) fn cut_off_briefly(&mut self, node: usize) {
        let until = self.now.monotonic + Duration::from_millis(2_500) + self.fleet.delay(2_000);
        for other in 0..self.processes.len() {
            self.break_direction(node, other, Traffic::All, until);
            self.break_direction(other, node, Traffic::All, until);
        }
    }
}
