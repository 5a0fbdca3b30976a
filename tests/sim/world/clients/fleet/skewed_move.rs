//! One clock is far ahead, and a node is cut off. Its clients move, and then change or deregister their instances.
//! The lists must show those changes at once, and keep them when the node returns with its old claims.

use std::time::Duration;

use rollcall_protocol::nacos::Instance;

use super::provider::Intent;
use super::{FIRST_STEADY, OVERRIDDEN, SDKS, Sdk};
use crate::world::nodes::SimWorld;
use crate::world::{OutageKind, TICK};

const SKEW_MS: u64 = 30_000;
/// By this time the clients have left the node.
const MOVE_TIME: Duration = Duration::from_secs(12);
/// The node returns before the grace periods of its closed connections end.
const OUTAGE_TIME: Duration = Duration::from_secs(22);
const RUN_TIME: Duration = Duration::from_secs(50);

/// Cuts off the first of three nodes. The nodes in `ahead` have the fast clock.
pub(crate) fn run_skewed_move(seed: u64, ahead: &[usize]) -> Result<(), String> {
    let skew_ms_of = |node| SKEW_MS * u64::from(ahead.contains(&node));
    let mut world = SimWorld::settled_with_fleet(seed, "a0 a0 a0", skew_ms_of)?;
    world.change_instances(false);
    (0..100).try_for_each(|_| world.tick(TICK))?;
    world.fleet.checks.drilled_node = Some(0);
    let began_at = world.now.monotonic;
    world.begin_group_outage(OutageKind::Partition, vec![0], OUTAGE_TIME);
    while world.now.monotonic < began_at + MOVE_TIME {
        world.tick(2 * TICK)?;
    }
    world.change_instances(seed.is_multiple_of(2));
    while world.now.monotonic < began_at + RUN_TIME {
        world.tick(2 * TICK)?;
        (0..SDKS.len()).for_each(|app| world.check_confirmed_change(app));
    }
    world.verdict()
}

impl SimWorld {
    fn change_instances(&mut self, some_stop: bool) {
        for (number, app) in self.fleet.apps.iter_mut().enumerate() {
            let may_stop = (OVERRIDDEN + 1..FIRST_STEADY).contains(&number) && app.sdk.is_grpc();
            let intent =
                if some_stop && may_stop { Intent::Deregistered } else { Intent::Registered };
            app.provider.change(self.now.monotonic, intent);
        }
    }

    fn check_confirmed_change(&mut self, app: usize) {
        let provider = &self.fleet.apps[app].provider;
        let service = &self.fleet.services[provider.service];
        let is_confirmed = SDKS[app] != Sdk::Persistent
            && provider.acknowledged == provider.revision
            && provider.split_at.is_none_or(|at| at < provider.changed_at);
        let owner = self.shard_of(service).filter(|it| is_confirmed && it.is_complete(service));
        let Some(datum) = owner.and_then(|it| it.datum(service)) else {
            return;
        };
        let wanted = provider.instance();
        let texts = datum.publishers().iter().flat_map(|it| it.boxes.texts().flatten());
        let instances = texts.filter_map(|it| Instance::parse(&it.to_string_lossy()));
        let weights = Vec::from_iter(instances.filter(|it| it.ip == wanted.ip).map(|it| it.weight));
        if weights != Vec::from_iter(provider.is_wanted().then_some(wanted.weight)) {
            let sdk = SDKS[app];
            self.report(format!(
                "a confirmed {sdk:?} change is hidden by {weights:?}: {provider:?}"
            ));
        }
    }
}
