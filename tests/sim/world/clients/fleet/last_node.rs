//! Two of three nodes are killed, and providers deregister at the third. They must stay away when the others return.

use std::time::Duration;

use super::checks::SETTLE_TIME;
use super::provider::Intent;
use super::{OVERRIDDEN, SDKS, Sdk};
use crate::world::nodes::SimWorld;
use crate::world::{OutageKind, TICK};

/// The providers deregister within this time, before and after their node is isolated.
const STOPS_WITHIN_MS: u64 = 8_000;
const RETURN_TIME: Duration = Duration::from_secs(25);

pub(crate) fn run_last_node(seed: u64) -> Result<(), String> {
    let mut world = SimWorld::settled_with_fleet(seed, "a0 a0 a0", |_| 0)?;
    let (last, began_at) = (world.random.index(3), world.now.monotonic);
    let outage = Duration::from_secs(12) + world.fleet.delay(20_000);
    let others = (0..3).filter(|&it| it != last).collect();
    world.begin_group_outage(OutageKind::LeaderWithoutMajority, others, outage);
    world.down.iter_mut().flatten().for_each(|it| it.is_host_up = true);
    let apps = (OVERRIDDEN + 1..SDKS.len()).filter(|&it| SDKS[it] != Sdk::Persistent);
    let mut stops =
        Vec::from_iter(apps.map(|it| (it, began_at + world.fleet.delay(STOPS_WITHIN_MS))));
    while world.now.monotonic < began_at + outage + RETURN_TIME {
        let now = world.now.monotonic;
        for (app, _) in stops.extract_if(.., |&mut (_, at)| at <= now) {
            world.fleet.apps[app].provider.change(now, Intent::Deregistered);
        }
        world.tick(2 * TICK)?;
        if now.since(world.fleet.checks.unstable_at) > SETTLE_TIME {
            (0..SDKS.len()).for_each(|app| world.check_stays_away(app));
        }
    }
    world.verdict()
}

impl SimWorld {
    fn check_stays_away(&mut self, app: usize) {
        let provider = &self.fleet.apps[app].provider;
        let has_left =
            provider.intent == Intent::Deregistered && provider.acknowledged == provider.revision;
        let address = provider.address().parse().expect("an address");
        let service = &self.fleet.services[provider.service];
        if has_left && !self.registrations_at(service, &address).is_empty() {
            self.report(format!("a deregistered {:?} instance returns: {provider:?}", SDKS[app]));
        }
    }
}
