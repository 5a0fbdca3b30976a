//! The *churning* clients: Bolt clients with zones and scopes that subscribe and unsubscribe, reject or
//! ignore pushes, fall behind, abandon connections and die.
//!
//! No slot moves in their worlds, so each service has one history, and every push must equal its
//! owner's content at that version. The crash tests of a standalone node use them too.

mod client;
mod connections;
pub(crate) mod crash_points;
pub(crate) mod crashes;
mod invariants;
mod observer;
mod planted;
pub(crate) mod script;
mod thieves;
pub(crate) mod workload;

use std::collections::BTreeMap;

use rollcall_cluster::slots::SlotCount;
use rollcall_core::data::datum::Datum;
use rollcall_core::data::journal::Durability;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::support::tables::Seed;

use crate::world::nodes::SimWorld;
use crate::world::scenario::Scenario;
use crate::world::{NODES_MAX, TICK};
use client::SimClient;
use connections::SimConnection;
use invariants::OwnerHistory;

pub(in crate::world) use crash_points::{CrashTrigger, OperationStage};
pub(in crate::world) use observer::ShardObserver;
pub(crate) use planted::PlantedBug;

/// The slot count of a cluster. It is small, so that services share slots.
const SLOTS: SlotCount = SlotCount::new(16);
/// A new cluster has spread its slots after this many ticks.
const FOUNDING_TICKS: usize = 500;

/// A connection, and the node that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::world) struct ConnectionKey {
    pub(in crate::world) node: usize,
    pub(in crate::world) connect_id: ConnectId,
}

/// The number of nodes and of cores per node. A single node runs standalone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorldSize {
    pub(crate) nodes: usize,
    pub(crate) cores: u16,
}

/// The churning clients of a world, and what their checks remember.
#[derive(Default)]
pub(in crate::world) struct Churn {
    clients: Vec<SimClient>,
    connections: BTreeMap<ConnectionKey, SimConnection>,
    history: OwnerHistory,
    /// Whether clients try to unregister the publishers of others.
    has_thieves: bool,
    has_restarted: bool,
    /// The monotonic clock of each node for connection stamps.
    stamp_clocks: [u64; NODES_MAX],
    /// The number of connections so far.
    connected: u64,
    /// The number of registrations so far, which makes their ids unique.
    registered: u64,
    /// Registrations lost in a power loss, with the recovered version of their service. Each may be
    /// missing until its client has registered it again.
    lost: BTreeMap<String, i64>,
    /// Whether a journal had a gap, after which only the clock keeps new versions above those
    /// already pushed.
    relies_on_clock: bool,
    /// A readable log of what clients receive, if a script is running.
    script_trace: Option<Vec<String>>,
}

impl SimWorld {
    /// Creates a calm world for churning clients, whose nodes are not started yet.
    fn churning(seed: u64, size: WorldSize, durability: Durability, tables: Seed) -> Self {
        let cluster = Scenario {
            nodes: size.nodes,
            meta_nodes: 1,
            slots: SLOTS,
            copies: 1,
            cores: Some(size.cores),
            durability,
            is_churning: true,
            forwards_arrivals: true,
            ..Scenario::three_nodes()
        };
        let mut world =
            Self::empty(if size.nodes == 1 { cluster.standalone() } else { cluster }, seed, tables);
        world.calm = true;
        world
    }

    /// Starts the nodes, and waits until each slot has its final owner.
    fn start_nodes(&mut self) {
        for node in 0..self.scenario.nodes {
            self.set_clock(node);
            self.start(node);
        }
        if !self.scenario.is_standalone {
            let founded = (0..FOUNDING_TICKS).try_for_each(|_| self.tick(TICK));
            assert_eq!(founded.and_then(|()| self.check_quiet()), Ok(()));
        }
        self.observe_shards();
    }

    /// One tick of all churning clients.
    pub(in crate::world) fn run_churning_clients(&mut self) {
        if self.scenario.is_churning {
            self.receive_at_clients();
            invariants::check(self);
            self.note_bypassed_journals();
            self.send_churning_requests();
            self.deliver_to_servers();
            self.replay_old_registrations();
        }
    }

    /// Adds the bytes that leave a core to the digest of a churning world.
    pub(in crate::world) fn digest_effect(&mut self, bytes: &[u8]) {
        if self.scenario.is_churning {
            self.trace = bytes.iter().fold(self.trace, |sum, &byte| {
                (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
        }
    }

    /// The owner's list of a service.
    fn owned_datum(&self, service: usize) -> Option<&Datum> {
        self.shard_of(&self.ids[service])?.datum(&self.ids[service])
    }
}
