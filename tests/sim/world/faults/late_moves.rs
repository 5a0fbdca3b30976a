//! A world that counts the pushes of a failover in which no list changes.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_protocol::support::tables::Seed;

use crate::world::clients::ClusterSubscriber;
use crate::world::nodes::{SERVICES, SimWorld};
use crate::world::scenario::Scenario;
use crate::world::{NEVER, TICK};

const MOVED_SUBSCRIBERS: u32 = 8;
const MOVE_INTERVAL: Duration = Duration::from_millis(1_500);

/// Loses a node whose subscribers then connect to the others one by one. Fails if one of their
/// subscriptions gets more than two lists, or any other subscription gets one.
pub(crate) fn run_late_moves(seed: u64) -> Result<(), String> {
    let mut world = SimWorld::of(Scenario::three_nodes(), seed, None, Seed(seed));
    let node = world.random.index(world.processes.len());
    world.calm_down();
    // A simulated provider's data names its connection, so its move would change a list.
    for client in &mut world.clients {
        client.only_node = Some((node + 1) % 3);
    }
    world.run_until_quiet()?;
    world.subscribers.iter_mut().for_each(|it| it.pushes = [0; SERVICES]);
    let connections = Vec::from_iter(world.subscribers.iter().map(|it| it.connection));

    let down = world.crash(node);
    down.restarts_at = NEVER;
    down.detected_at = down.detected_at.filter(|_| seed.is_multiple_of(2));
    let mut moves_at = world.now.monotonic;
    for _ in 0..MOVED_SUBSCRIBERS {
        moves_at = moves_at + MOVE_INTERVAL;
        world.subscribers.push(ClusterSubscriber::new(world.meta.cluster, moves_at));
    }
    while world.now.monotonic < moves_at + 5 * limits::RENEWAL_DELAY {
        world.tick(TICK)?;
    }

    for (index, one) in world.subscribers.iter().enumerate() {
        let expected = if connections.get(index) == Some(&one.connection) { 0..=0 } else { 1..=2 };
        if !one.pushes.iter().all(|it| expected.contains(it)) {
            return Err(format!(
                "seed={seed}: s{index} got {:?} lists, not {expected:?}",
                one.pushes
            ));
        }
    }
    let is_renewed = world.subscribers.iter().any(|it| it.pushes.contains(&2));
    is_renewed.then_some(()).ok_or(format!("seed={seed}: no list was renewed"))
}
