//! A world in which providers die together with their node, and slots keep moving during their grace period.
//!
//! In other worlds every client returns, and timeouts count from the last fault. Here they count from the
//! loss of the session.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::Seed;

use super::omissions::OmittedRule;
use crate::world::checks::invariants::PublisherId;
use crate::world::nodes::{CLIENTS, SimWorld};
use crate::world::processes::DownNode;
use crate::world::scenario::Scenario;
use crate::world::{NEVER, TICK};

/// The first clients die. The others move from node to node, and must stay listed.
const DEAD_CLIENTS: usize = CLIENTS / 2;
/// The time for a removal to reach every subscriber.
const PUSH_TIME: Duration = Duration::from_millis(500);
/// No node fails this close to the deadline, because a list cannot change during its failover.
const FAILOVER_TIME: Duration = Duration::from_secs(5);

/// Kills a node with some of its clients, and then restarts the nodes in turn. Fails unless those clients
/// leave the lists when their grace period ends.
pub(crate) fn run_moves_in_grace(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let mut world = SimWorld::of(Scenario::three_nodes(), seed, omitted, Seed(seed));
    let mut node = world.random.index(world.processes.len());
    world.calm_down();
    for client in &mut world.clients[..DEAD_CLIENTS] {
        client.only_node = Some(node);
    }
    world.run_until_quiet()?;

    let deadline = world.kill_with_clients(node, |_| ())? + limits::GRACE;
    while world.now.monotonic + FAILOVER_TIME < deadline {
        if world.is_stable() && world.is_everyone_ready() {
            node = (node + 1) % world.processes.len();
            if world.random.chance(500) {
                world.begin_stop(node, Duration::ZERO);
            } else {
                world.crash(node);
            }
        }
        world.tick(TICK)?;
    }
    while world.now.monotonic < deadline + limits::GRACE_AFTER_TAKEOVER_MIN + PUSH_TIME {
        world.tick(TICK)?;
    }
    world.check_dead_are_gone();
    world.run_until_quiet()
}

/// Loses a host whose clients never reconnect. Fails unless they stay listed for as long as a client can
/// need to notice that, and no longer.
pub(crate) fn run_silent_loss(seed: u64) -> Result<(), String> {
    let scenario = Scenario { has_fleet: true, ..Scenario::three_nodes() };
    let mut world = SimWorld::of(scenario, seed, None, Seed(seed));
    let node = world.random.index(world.processes.len());
    world.calm_down();
    for client in &mut world.clients[..DEAD_CLIENTS] {
        client.only_node = Some(node);
    }
    world.run_until_quiet()?;
    let listed = world.listed_dead();
    assert!(!listed.is_empty(), "the seed has no publisher on that node");

    let stay_silent = |down: &mut DownNode| (down.detected_at, down.restarts_at) = (None, NEVER);
    let deadline = world.kill_with_clients(node, stay_silent)?
        + limits::ClientTimes::BOLT_AT_SILENT_NODE.grace;
    while world.now.monotonic + FAILOVER_TIME < deadline {
        world.tick(TICK)?;
    }
    if world.listed_dead() != listed {
        world.report("a client of a silent node is not awaited".to_owned());
    }
    while world.now.monotonic < deadline + FAILOVER_TIME {
        world.tick(TICK)?;
    }
    world.check_dead_are_gone();
    world.tick(TICK)
}

impl SimWorld {
    /// Returns when the session of the node has left the cluster.
    fn kill_with_clients(
        &mut self,
        node: usize,
        adjust: fn(&mut DownNode),
    ) -> Result<Instant, String> {
        let incarnation = self.process(node).incarnation();
        adjust(self.crash(node));
        for client in &mut self.clients[..DEAD_CLIENTS] {
            client.reconnects_at = NEVER;
        }
        while self.meta.incarnation(self.node_ids[node]) == Some(incarnation) {
            self.tick(TICK)?;
        }
        for client in &mut self.clients[..DEAD_CLIENTS] {
            client.closed_through = self.last_number;
        }
        Ok(self.now.monotonic)
    }

    fn listed_dead(&self) -> BTreeSet<PublisherId> {
        self.subscribers
            .iter()
            .filter(|it| it.connection.is_some())
            .flat_map(|it| it.pushed.values())
            .flat_map(|it| it.list.keys().copied())
            .filter(|id| id.client < DEAD_CLIENTS)
            .collect()
    }

    fn check_dead_are_gone(&mut self) {
        if let Some(id) = self.listed_dead().first() {
            self.report(format!("{id} is listed after its grace period"));
        }
    }
}
