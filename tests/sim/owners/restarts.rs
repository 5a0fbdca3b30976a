//! A world without changes, in which the nodes that have no clients restart in turn, and the check
//! that replicas which continue without a snapshot stay equal to their owner.

use std::time::Duration;

use rollcall_core::data::datum::Datum;
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_core::model::publisher::Publisher;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::support::tables::Seed;

use super::TICK;
use super::nodes::{ClusterWorld, node_index};
use super::omissions::OmittedRule;
use super::scenario::Scenario;

/// The first nodes have all clients, and do not restart.
const SERVING_NODES: usize = 2;
/// Longer than a stop, the absence of a node, and the moves after its return.
const RESTART_TIME: Duration = Duration::from_secs(20);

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
    let mut world = ClusterWorld::new(seed, omitted, Seed(seed));
    world.calm_down();
    for (client, number) in world.clients.iter_mut().zip(0..) {
        client.only_node = Some(number % SERVING_NODES);
    }
    for (subscriber, number) in world.subscribers.iter_mut().zip(0..) {
        subscriber.only_node = Some(number % SERVING_NODES);
    }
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
            let restart = format!(
                "seed={seed}: restart of n{}, orderly={is_orderly}",
                node + 1
            );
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

impl ClusterWorld {
    pub(super) fn run_until_quiet(&mut self) -> Result<(), String> {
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
    pub(super) fn check_replicas(&self) -> Result<(), String> {
        let table = self.meta.table().expect("the cluster was founded");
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
