//! A world without changes, in which the nodes that have no clients restart in turn, and the check
//! that replicas which continue without a snapshot stay equal to their owner.

use std::time::Duration;

use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::resync::VisibleList;
use rollcall_core::data::datum::Datum;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use super::omissions::OmittedRule;
use crate::world::TICK;
use crate::world::nodes::{SimWorld, node_index};
use crate::world::scenario::Scenario;

/// The first nodes have all clients, and do not restart.
const SERVING_NODES: usize = 2;
/// Longer than a stop, the absence of a node, and the moves after its return.
const RESTART_TIME: Duration = Duration::from_secs(20);
const OVERLOADED_TICKS: usize = 1_000;

/// Whether a world has a node to restart, and no faults of its own.
pub(crate) fn is_fit_for_restarts(world: Scenario) -> bool {
    world.nodes > SERVING_NODES
        && world.outage.is_none()
        && !(world.has_operators || world.has_odd_copies)
        && !(world.has_disk_faults || world.has_remote_center)
}

/// Stops and then kills each node without clients. Fails if anything is pushed, or if a node that
/// has every slot gets data again.
pub(crate) fn run_restarts(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    // A node with leases has clients.
    let scenario = Scenario { has_fleet: false, ..Scenario::basic(seed) };
    let mut world = SimWorld::of(scenario, seed, omitted, Seed(seed));
    world.calm_down();
    world.keep_clients_on_first_nodes();
    world.run_until_quiet()?;
    let (pushed, copied) = (world.trace, world.snapshot_entries());
    let has_all_slots = world.scenario.nodes == usize::from(world.scenario.copies);
    for node in SERVING_NODES..world.scenario.nodes {
        for is_orderly in [true, false] {
            if is_orderly {
                world.begin_stop(node, Duration::ZERO);
            } else {
                world.crash(node);
            }
            world.run_until_quiet()?;
            let restart = format!("seed={seed}: restart of n{}, orderly={is_orderly}", node + 1);
            if world.trace != pushed {
                return Err(format!("{restart}: an unchanged list was pushed"));
            }
            if has_all_slots && world.snapshot_entries() != copied {
                return Err(format!("{restart}: a current replica got a snapshot"));
            }
        }
    }
    Ok(())
}

/// Stops and starts one of three nodes while messages and tables are late. Fails unless each publisher
/// crosses a link exactly once, to that node. Only a slot that moves before a link is up costs more.
pub(crate) fn run_overloaded_restart(seed: u64) -> Result<(), String> {
    let mut world = SimWorld::of(Scenario::three_nodes(), seed, None, Seed(seed));
    world.calm_down();
    world.keep_clients_on_first_nodes();
    world.run_until_quiet()?;
    let stored = world.ids.iter().map(|id| world.stored_list(world.node_ids[0], id).1.len());
    let stored: usize = stored.sum();
    let expected = [world.received_publishers(0), world.received_publishers(1), stored];

    world.is_overloaded = true;
    world.links.unsent_digests.clear();
    world.begin_stop(2, Duration::ZERO);
    for _ in 0..OVERLOADED_TICKS {
        world.pause_a_node();
        if let Some(down) = world.down[2].as_mut().filter(|_| seed.is_multiple_of(2)) {
            down.restarts_at = world.now.monotonic;
        }
        world.tick(TICK)?;
    }
    world.run_until_quiet()?;

    let mut received = [0, 1, 2].map(|node| world.received_publishers(node));
    received[2] -= world.publishers_in_unsent_digests();
    if received != expected || stored == 0 {
        return Err(format!(
            "seed={seed}: the nodes received {received:?} publishers, not {expected:?}"
        ));
    }
    Ok(())
}

/// The number of publishers in a message, except in a notice.
pub(in crate::world) fn publishers_in(content: &PeerPayload) -> usize {
    let in_lists =
        |lists: &[VisibleList]| lists.iter().map(|it| it.publishers.len()).sum::<usize>();
    match content {
        PeerPayload::ToData(ToData::Put { .. }) => 1,
        PeerPayload::Resync(resync) => resync.claims.len() + in_lists(&resync.visible),
        PeerPayload::RecoveryResponse(lists, _) => in_lists(lists),
        PeerPayload::ToSession(ToSession::Snapshot { publishers, .. }) => publishers.len(),
        PeerPayload::ToReplica(
            ToReplica::SnapshotPart { entries, .. } | ToReplica::Entries { entries, .. },
        ) => {
            let registrations = entries.iter().flat_map(|it| &it.registration);
            registrations.map(|it| it.claims.len()).sum()
        }
        _ => 0,
    }
}

impl SimWorld {
    pub(in crate::world) fn keep_clients_on_first_nodes(&mut self) {
        for (client, number) in self.clients.iter_mut().zip(0..) {
            client.only_node = Some(number % SERVING_NODES);
        }
        for (subscriber, number) in self.subscribers.iter_mut().zip(0..) {
            subscriber.only_node = Some(number % SERVING_NODES);
        }
    }

    /// Now and then pauses a process, too briefly for its lease to expire.
    fn pause_a_node(&mut self) {
        let (now, until) = (self.now.monotonic, self.later(400));
        let node = self.random.index(self.processes.len());
        if self.random.chance(100)
            && let Some(process) = &mut self.processes[node]
            && process.frozen.end + 5 * TICK < now
        {
            process.frozen = now..until;
        }
    }

    fn received_publishers(&self, node: usize) -> usize {
        let workers = self.process(node).workers.iter();
        workers.map(|it| it.engine.observer.received_publishers).sum()
    }

    fn publishers_in_unsent_digests(&self) -> usize {
        let count_in = |id: &DataInfoId| {
            let slot = self.scenario.slots.slot_of(id.ring_hash());
            let (_, publishers) = self.stored_list(self.node_ids[0], id);
            publishers
                .iter()
                .filter(|it| self.links.unsent_digests.contains(&(it.holder.node, slot)))
                .count()
        };
        self.ids.iter().map(count_in).sum()
    }

    pub(in crate::world) fn run_until_quiet(&mut self) -> Result<(), String> {
        let end = self.now.monotonic + RESTART_TIME;
        while self.now.monotonic < end {
            self.tick(TICK * 2)?;
        }
        self.check_quiet()?;
        self.check_replicas()
    }

    /// The number of snapshot entries that the nodes with clients have received.
    fn snapshot_entries(&self) -> usize {
        let workers = (0..SERVING_NODES).flat_map(|node| &self.process(node).workers);
        workers.map(|it| it.engine.observer.snapshot_entries).sum()
    }

    /// Checks that every replica has the version and the publishers of its owner.
    pub(in crate::world) fn check_replicas(&self) -> Result<(), String> {
        let Some(table) = self.meta.table() else {
            return Ok(());
        };
        for id in &self.ids {
            let row = table.row(table.slot_of(id));
            let of_owner = self.stored_list(row.owner, id);
            for node in row.holders().skip(1) {
                let of_replica = self.stored_list(node, id);
                if of_replica != of_owner {
                    return Err(format!(
                        "seed={}: {node:?} has {of_replica:?} of {id}, and the owner {of_owner:?}",
                        self.seed
                    ));
                }
            }
        }
        Ok(())
    }

    fn stored_list(&self, node: NodeId, id: &DataInfoId) -> (DatumVersion, Vec<&Publisher>) {
        let workers = &self.process(node_index(node)).workers;
        let home = workers[0].engine.peek_session().home(id);
        let datum = workers[home.index()].engine.data().datum(id);
        let publishers = datum.into_iter().flat_map(|it| it.publishers().iter());
        let version = datum.map_or(DatumVersion::UNKNOWN, Datum::version);
        (version, publishers.map(AsRef::as_ref).collect())
    }
}
