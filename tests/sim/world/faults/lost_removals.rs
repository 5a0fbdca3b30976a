//! A deregistration that only the client's session node remembers. Random faults almost never get there.
//!
//! A provider moves to another node and deregisters, while its first node still has the old connection
//! and does not hear the owner. Then both copies of the slot are lost. The first node sends the
//! registration to the new owner, and only the removal in the second node's resync keeps it out.

use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::support::tables::Seed;

use super::omissions::OmittedRule;
use crate::world::TICK;
use crate::world::clients::ClusterPublisher;
use crate::world::network::Traffic;
use crate::world::nodes::{SimWorld, node_index};
use crate::world::scenario::Scenario;

const NODES: usize = 5;

/// Fails if the new owner lists the deregistered provider.
pub(crate) fn run_lost_removal(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let scenario =
        Scenario { nodes: NODES, meta_nodes: NODES, copies: 2, ..Scenario::three_nodes() };
    let mut world = SimWorld::of(scenario, seed, omitted, Seed(seed));
    world.calm_down();
    // The lists of their sessions would show the removal too.
    world.subscribers.clear();
    world.run_until_quiet()?;
    let ClusterPublisher { service, id, .. } = world.clients[0].publishers[0];
    let service = world.ids[service].clone();
    let table = world.meta.table().expect("the cluster was founded");
    let holders = Vec::from_iter(table.row(table.slot_of(&service)).holders().map(node_index));
    drop(table);
    let others = Vec::from_iter((0..NODES).filter(|it| !holders.contains(it)));

    world.clients[0].only_node = Some(others[0]);
    world.leave(0, 0);
    run_ticks(&mut world, 20)?;
    world.clients[0].only_node = Some(others[1]);
    world.leave(0, 0);
    // The first node does not notice that close.
    world.closing.clear();
    run_ticks(&mut world, 20)?;

    world.calm = false;
    world.break_direction(holders[0], others[0], Traffic::Data, world.now.monotonic + 100 * TICK);
    let publisher = &mut world.clients[0].publishers[0];
    publisher.version += 1;
    publisher.is_registered = false;
    publisher.resend();
    run_ticks(&mut world, 50)?;
    world.lose_in_flight(holders[0], others[0]);
    world.lose_two(holders[0], holders[1]);
    world.calm_down();
    world.run_until_quiet()?;

    let datum = world.shard_of(&service).and_then(|it| it.datum(&service));
    match datum.and_then(|it| it.find(&RegisterId::new(&id.to_string()))) {
        Some(_) => Err(format!("seed={seed}: {id} is listed after its deregistration")),
        None => Ok(()),
    }
}

fn run_ticks(world: &mut SimWorld, count: usize) -> Result<(), String> {
    (0..count).try_for_each(|_| world.tick(TICK))
}
