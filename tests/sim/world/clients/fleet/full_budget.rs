//! The budgets of all nodes stay full for longer than a lease lasts. Consumers must get every list, and a silent
//! lease must become unhealthy before it is removed.

use std::time::Duration;

use rollcall_core::virtual_connections::CallResult;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::support::tables::Seed;

use super::frontend::Request;
use super::provider::Intent;
use super::{CallKind, OpenCall, SDKS, SERVICES, Sdk};
use crate::world::TICK;
use crate::world::nodes::SimWorld;
use crate::world::scenario::Scenario;
use crate::world::shape::Shape;

const FULL_TIME: Duration = Duration::from_secs(40);

pub(crate) fn run_full_budget(seed: u64, shape: &str) -> Result<(), String> {
    let scenario = Scenario { has_fleet: true, has_small_budget: true, ..Scenario::three_nodes() };
    let mut world = SimWorld::of(scenario.with_shape(Shape::parse(shape)), seed, None, Seed(seed));
    world.calm_down();
    (0..750).try_for_each(|_| world.tick(2 * TICK))?;
    let _ballast =
        Vec::from_iter(world.processes.iter_mut().flatten().map(|it| it.memory.exhaust()));
    let silent = SDKS.iter().position(|&it| it == Sdk::Java1).expect("the fleet has every SDK");
    world.fleet.apps[silent].provider.change(world.now.monotonic, Intent::Silent);

    let (end, mut health) = (world.now.monotonic + FULL_TIME, Vec::new());
    while world.now.monotonic < end {
        world.poll_any_list(silent);
        for _ in 0..10 {
            world.tick(2 * TICK)?;
        }
        health.push(world.listed_health_of(silent));
    }

    health.dedup();
    if health != [Some(true), Some(false), None] {
        world.report(format!("the health of a silent lease is {health:?}"));
    }
    world.verdict()
}

impl SimWorld {
    fn poll_any_list(&mut self, app: usize) {
        let node = self.fleet.random.index(self.processes.len());
        let service = self.fleet.random.index(SERVICES);
        if let Ok(target) = self.dial_node(node) {
            self.call(app, CallKind::Query, service, (target, None), Request::Poll(0));
        }
    }

    fn listed_health_of(&self, app: usize) -> Option<bool> {
        let provider = &self.fleet.apps[app].provider;
        let service = &self.fleet.services[provider.service];
        let datum = self.shard_of(service)?.datum(service)?;
        let texts = datum.publishers().iter().flat_map(|it| it.boxes.texts().flatten());
        let mut instances = texts.filter_map(|it| Instance::parse(&it.to_string_lossy()));
        instances.find(|it| it.ip == provider.instance().ip).map(|it| it.healthy)
    }

    /// This applies in every world: the fleet's consumers need far less than their part of a budget.
    pub(super) fn check_read_has_memory(&mut self, call: OpenCall, result: &CallResult) {
        if !matches!(call.kind, CallKind::Write(_) | CallKind::Heartbeat)
            && result.as_ref().is_err_and(|it| it.message.contains("memory limit"))
        {
            self.report(format!("a read is refused for lack of memory: {call:?}"));
        }
    }
}
