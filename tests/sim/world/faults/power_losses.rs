//! What a power loss must not cost: a publisher that the disks have stays in every list.
//!
//! Every world checks this when all copies of a slot are down. The world in this file also cuts the
//! power of any subset of the nodes, and brings them back in any order.

use std::time::Duration;

use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::support::tables::Seed;

use super::omissions::OmittedRule;
use crate::world::TICK;
use crate::world::checks::invariants::VersionedList;
use crate::world::clients::ClusterPublisher;
use crate::world::nodes::{CLIENTS, SimWorld, node_index};
use crate::world::scenario::Scenario;

const ROUNDS: usize = 3;
/// The nodes return within the time that an owner waits for them.
const RETURN_MS_MAX: u64 = 8_000;
/// One node may stay away for longer, and so may clients, within the restart grace period.
const LATE_RETURN: Duration = Duration::from_secs(25);

/// Whether a world has no faults of its own.
pub(crate) fn is_fit_for_power_losses(world: Scenario) -> bool {
    world.outage.is_none()
        && !(world.has_operators || world.has_odd_copies || world.has_remote_center)
}

/// Cuts the power several times, each time in the middle of changes.
pub(crate) fn run_power_losses(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let mut world = SimWorld::of(Scenario::basic(seed), seed, omitted, Seed(seed));
    world.calm_down();
    world.run_until_quiet()?;
    for _ in 0..ROUNDS {
        world.run_until_fleet_is_checked()?;
        for client in 0..CLIENTS {
            world.clients[client].is_steady = true;
            world.act_as(client);
            world.tick(TICK)?;
        }
        world.cut_power();
        let end = world.now.monotonic + LATE_RETURN;
        while world.now.monotonic < end {
            world.tick(TICK * 2)?;
        }
        world.run_until_quiet()?;
        world.change_grpc_instances();
    }
    world.run_until_fleet_is_checked()
}

impl SimWorld {
    /// Each node loses power, is killed or keeps running. All publishers were fsynced long before.
    fn cut_power(&mut self) {
        let (now, scenario) = (self.now.monotonic, self.scenario);
        let fates = [1, 3, 4][self.random.index(3)];
        let late = self.random.index(2 * scenario.nodes);
        for node in 0..scenario.nodes {
            let journals = match self.random.below(fates) {
                0 | 1 => self.kill_with_torn_writes(node, true),
                2 => self.kill(node),
                _ => continue,
            };
            let is_late = node == late && scenario.meta_nodes >= 3;
            let away = Duration::from_millis(self.random.below(RETURN_MS_MAX));
            let restarts_at = now + if is_late { LATE_RETURN } else { away };
            self.mark_faulty(node, restarts_at);
            let down = self.exit(node, journals);
            (down.is_host_up, down.restarts_at) = (false, restarts_at);
        }
        // Only the Bolt clients were in the middle of changes.
        if let Some(slots) = self.slots_with_lost_writes() {
            self.forget_bolt_history(&slots);
        }
        let are_all_down = self.processes.iter().all(Option::is_none);
        for client in &mut self.clients {
            // A client that returns at once would hide the loss of its publishers.
            if are_all_down && self.random.chance(500) {
                client.reconnects_at = now + LATE_RETURN;
            }
            let connection = client.last_connections.into_iter().max();
            for publisher in &mut client.publishers {
                publisher.stored_connection = connection;
            }
        }
    }

    /// After all copies of a slot were down, it may lack what their disks did not store, but
    /// nothing else.
    pub(in crate::world) fn forget_unwritten(&mut self) {
        let Some(mut slots) = self.slots_with_lost_writes() else {
            return;
        };
        let lost = self.slots_without_current_copy();
        slots.retain(|it| lost.contains(it));
        let publishers = self.clients.iter().flat_map(|it| &it.publishers);
        let stored: Vec<_> = publishers.map(|it| self.stored_connection(it)).collect();
        for publisher in self.clients.iter_mut().flat_map(|it| &mut it.publishers) {
            publisher.stored_above = publisher.confirmed.map_or(0, |it| it.above);
        }
        self.forget_history(&slots);
        let publishers = self.clients.iter_mut().flat_map(|it| &mut it.publishers);
        for (publisher, connection) in publishers.zip(stored) {
            publisher.stored_connection = connection;
        }
    }

    /// The connection of a confirmed publisher that the journals of all its copies have.
    fn stored_connection(&self, publisher: &ClusterPublisher) -> Option<u64> {
        let (_, connection) = publisher.confirmed?.entry?;
        let (service, table) = (&self.ids[publisher.service], self.meta.table()?);
        let register_id = RegisterId::new(&publisher.id.to_string());
        let row = table.row(table.slot_of(service));
        let previous = row.previous_replicas.iter().map(|it| it.node);
        let is_stored = row.holders().chain(previous).all(|node| {
            let down = self.down[node_index(node)].as_ref();
            let journals = down.and_then(|it| it.journals.as_ref());
            journals.is_some_and(|it| it.has(service, &register_id))
        });
        is_stored.then_some(connection)
    }

    /// Checks that a list of any version has the live publishers that the disks had. A surviving node
    /// cannot read those disks, so a list that `is_cached` there may predate a registration.
    pub(in crate::world) fn check_durable(
        &self,
        service: usize,
        pushed: &VersionedList,
        is_cached: bool,
    ) -> Result<(), String> {
        for client in &self.clients {
            let ended = Some(client.closed_through.max(client.stranded_through));
            for one in client.publishers.iter().filter(|it| it.service == service) {
                let is_live = one.is_registered && one.stored_connection > ended;
                let is_later = is_cached && one.stored_above >= pushed.version;
                if is_live && !is_later && !pushed.list.contains_key(&one.id) {
                    return Err(format!("{} is missing, although it was on disk", one.id));
                }
            }
        }
        Ok(())
    }
}
