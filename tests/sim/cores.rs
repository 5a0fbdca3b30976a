//! One core of a simulated node: the real engine, a simulated disk, and channels to the other
//! cores.

use std::collections::VecDeque;

use rollcall_core::cluster::link::Roles;
use rollcall_core::cluster::slots::assigner::assign_initial;
use rollcall_core::cluster::slots::{self, NodeState, SessionNode, SlotCount, SlotTableNode};
use rollcall_core::data::Data;
use rollcall_core::data::journal::DiskOperation;
use rollcall_core::engine::Engine;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{Incarnation, NodeCore, NodeId};
use rollcall_core::session::core_message::CoreMessage;

use crate::disk::{DiskResult, SimDisk};
use crate::observer::ShardObserver;
use crate::world::WorldSize;

/// The slot count of a world with several nodes. It is small, so that services share slots.
const SLOTS: SlotCount = SlotCount::new(16);

/// The slot table of a world of this size.
pub(crate) fn table_of(size: WorldSize) -> slots::SlotTable {
    let node = |number| SlotTableNode {
        id: NodeId(number),
        incarnation: Incarnation(number),
        roles: Roles { session: true, data: true, meta: false },
        weight: size.cores,
        state: NodeState::Working,
        has_previous_data: true,
    };
    let nodes: Vec<_> = (1..=size.nodes as u64).map(node).collect();
    let wanted = assign_initial(&nodes, SLOTS, 1);
    let sessions =
        nodes.iter().map(|node| SessionNode { node: node.id, incarnation: node.incarnation });
    let sessions = sessions.collect();
    slots::SlotTable::from_targets(nodes, sessions, &wanted)
}

/// One core of one node.
pub(crate) struct SimCore {
    pub(crate) member: NodeCore,
    pub(crate) engine: Engine<ShardObserver>,
    pub(crate) disk: Option<SimDisk>,
    /// A result that the `WriteAnsweredEarly` bug reports before the disk has done the write.
    pub(crate) early_result: Option<DiskResult>,
    /// The write that was reported as done. The disk gets it with the next write.
    pub(crate) unwritten: Option<DiskOperation>,
    /// Whether recovery found a gap: something may have been pushed that the journal lacks.
    pub(crate) has_gap: bool,
    /// Whether a log segment is missing, and with it the version limits.
    pub(crate) lacks_log: bool,
    /// When the journal was last degraded.
    pub(crate) degraded_at: Option<Instant>,
    pub(crate) channels: Vec<SimChannel>,
    /// The generation of each connection slot. `free` lists the unused slots.
    generations: Vec<u32>,
    pub(crate) free: Vec<u32>,
}

/// A channel to another core that holds one batch. Further messages wait in the sender's outbox.
#[derive(Default)]
pub(crate) struct SimChannel {
    pub(crate) outbox: VecDeque<CoreMessage>,
    pub(crate) slot: Option<(Instant, Vec<CoreMessage>)>,
    pub(crate) is_congested: bool,
}

impl SimCore {
    pub(crate) fn new(member: NodeCore, size: WorldSize, engine: Engine<ShardObserver>) -> Self {
        Self {
            member,
            engine,
            disk: None,
            early_result: None,
            unwritten: None,
            has_gap: false,
            lacks_log: false,
            degraded_at: None,
            channels: (0..size.cores).map(|_| SimChannel::default()).collect(),
            generations: Vec::new(),
            free: Vec::new(),
        }
    }

    /// Allocates a connection slot, reusing the one freed last. Returns the slot and its
    /// generation.
    pub(crate) fn take_slot(&mut self) -> (u32, u32) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.generations.push(0);
            u32::try_from(self.generations.len() - 1).expect("few connections")
        });
        let generation = &mut self.generations[slot as usize];
        *generation += 1;
        (slot, *generation)
    }

    pub(crate) fn data(&self) -> &Data {
        self.engine.data()
    }

    pub(crate) fn disk_mut(&mut self) -> &mut SimDisk {
        self.disk.as_mut().expect("a world with disks")
    }

    /// Restarts the process. Only the disk and the connection generations survive.
    pub(crate) fn restart(&mut self, engine: Engine<ShardObserver>) {
        self.engine = engine;
        self.channels.fill_with(SimChannel::default);
        self.early_result = None;
        self.unwritten = None;
        self.degraded_at = None;
        self.free = (0..self.generations.len() as u32).collect();
    }

    pub(crate) fn generation(&self, slot: u32) -> u32 {
        self.generations[slot as usize]
    }
}
