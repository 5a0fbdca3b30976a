//! One core of a simulated node: the real engine, a simulated disk, and channels to the other
//! cores.

use std::collections::VecDeque;

use rollcall_core::cluster::link::Roles;
use rollcall_core::cluster::slots::assigner::found;
use rollcall_core::cluster::slots::{self, Node, NodeState, SessionNode, SlotCount};
use rollcall_core::data::Data;
use rollcall_core::data::journal::Operation;
use rollcall_core::engine::Engine;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{Incarnation, Member, NodeId};
use rollcall_core::session::lane::Lane;

use crate::disk::{Disk, Done};
use crate::observer::ShardObserver;
use crate::world::Size;

/// The slot count of a world with several nodes. It is small, so that services share slots.
const SLOTS: SlotCount = SlotCount::new(16);

/// The slot table of a world of this size.
pub(crate) fn table_of(size: Size) -> slots::Table {
    let node = |number| Node {
        id: NodeId(number),
        incarnation: Incarnation(number),
        roles: Roles {
            session: true,
            data: true,
            meta: false,
        },
        weight: size.cores,
        state: NodeState::Working,
        remembers: true,
    };
    let nodes: Vec<_> = (1..=size.nodes as u64).map(node).collect();
    let wanted = found(&nodes, SLOTS, 1);
    let sessions = nodes.iter().map(|node| SessionNode {
        node: node.id,
        incarnation: node.incarnation,
    });
    let sessions = sessions.collect();
    slots::Table::founded(nodes, sessions, &wanted)
}

/// One core of one node.
pub(crate) struct Core {
    pub(crate) member: Member,
    pub(crate) engine: Engine<ShardObserver>,
    pub(crate) disk: Option<Disk>,
    /// A result that the `WriteAnsweredEarly` bug reports before the disk has done the write.
    pub(crate) early: Option<Done>,
    /// The write that was reported as done. The disk gets it with the next write.
    pub(crate) unwritten: Option<Operation>,
    /// Whether recovery found a gap: something may have been pushed that the journal lacks.
    pub(crate) is_cautious: bool,
    /// Whether a log segment is missing, and with it the version limits.
    pub(crate) lacks_log: bool,
    /// When the journal was last degraded.
    pub(crate) troubled_at: Option<Instant>,
    pub(crate) lanes: Vec<LaneTo>,
    /// The generation of each connection slot. `free` lists the unused slots.
    generations: Vec<u32>,
    pub(crate) free: Vec<u32>,
}

/// A channel to another core that holds one batch. Further messages wait in the sender's outbox.
#[derive(Default)]
pub(crate) struct LaneTo {
    pub(crate) outbox: VecDeque<Lane>,
    pub(crate) slot: Option<(Instant, Vec<Lane>)>,
    pub(crate) is_congested: bool,
}

impl Core {
    pub(crate) fn new(member: Member, size: Size, engine: Engine<ShardObserver>) -> Self {
        Self {
            member,
            engine,
            disk: None,
            early: None,
            unwritten: None,
            is_cautious: false,
            lacks_log: false,
            troubled_at: None,
            lanes: (0..size.cores).map(|_| LaneTo::default()).collect(),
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

    pub(crate) fn disk_mut(&mut self) -> &mut Disk {
        self.disk.as_mut().expect("a world with disks")
    }

    /// Restarts the process. Only the disk and the connection generations survive.
    pub(crate) fn begin_life(&mut self, engine: Engine<ShardObserver>) {
        self.engine = engine;
        self.lanes.fill_with(LaneTo::default);
        self.early = None;
        self.unwritten = None;
        self.troubled_at = None;
        self.free = (0..self.generations.len() as u32).collect();
    }

    pub(crate) fn generation(&self, slot: u32) -> u32 {
        self.generations[slot as usize]
    }
}
