//! One core of a made-up node: the real machines, its disk, and its lanes to the others.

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

/// Slots of a world: few, so that each has several services or none.
const SLOTS: SlotCount = SlotCount::new(16);

/// Who has which slot in a world of this size.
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
    /// What its disk is said to have done though it has not.
    pub(crate) early: Option<Done>,
    /// The write that was reported as done. The disk gets it with the next write.
    pub(crate) unwritten: Option<Operation>,
    /// Its start has found that something may have been shown which is not there.
    pub(crate) is_cautious: bool,
    /// It has lost the ceilings of its versions, too.
    pub(crate) lacks_log: bool,
    /// When its disk was last in trouble.
    pub(crate) troubled_at: Option<Instant>,
    pub(crate) lanes: Vec<LaneTo>,
    /// The generation of each slot, and those that are free.
    generations: Vec<u32>,
    pub(crate) free: Vec<u32>,
}

/// A lane with one slot: what does not fit waits in the sender's outbox.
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

    /// A slot that was free, the one that became so last.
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

    /// The process is started again: only its disk, and the numbers of connections, go on.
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
