//! Operator actions in a cluster world: draining nodes, changing the replication factor, pausing
//! slot moves, and recovering from the loss of meta.

use std::time::Duration;

use rollcall_core::cluster::slots::{Change, NodeState};
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::{MetaCommand, Switch};

use super::nodes::World;
use crate::world::node_id;

const COPIES_MAX: u64 = 3;

impl World {
    /// Takes an operator action now and then.
    pub(super) fn operate(&mut self) {
        if self.random.chance(1) && self.is_safe_to_lose() && self.are_lists_shown() {
            self.begin_anew();
        }
        if !self.random.chance(4) {
            return;
        }
        let node = self.random.index(self.processes.len());
        match self.random.below(8) {
            0..3 if self.may_leave(node) => self.set_state(node, NodeState::Leaving),
            0..5 => self.set_state(node, NodeState::Working),
            5 => {
                let copies = 1 + self.random.below(COPIES_MAX);
                self.set_copies(copies);
            }
            6 => self.set_moves(false),
            _ => self.set_moves(true),
        }
    }

    /// Enables slot moves and two copies per slot, so that the cluster can converge.
    pub(super) fn stop_operating(&mut self) {
        self.set_moves(true);
        self.set_copies(2);
    }

    /// Loses the meta nodes for good and restarts the cluster from the state of one node.
    fn begin_anew(&mut self) {
        let node = self.random.index(self.processes.len());
        if !self.is_running(node) {
            return;
        }
        self.tell(|| format!("the cluster begins anew from what n{} knows", node + 1));
        self.meta.log.begin_anew(node_id(node));
        self.meta.leader = None;
        self.trouble(self.now.monotonic + Duration::from_secs(5));
    }

    /// Whether another data node remains.
    fn may_leave(&self, node: usize) -> bool {
        let table = self.meta.table();
        table.is_some_and(|table| {
            let mut nodes = table.nodes().iter();
            nodes
                .any(|it| it.roles.data && it.state == NodeState::Working && it.id != node_id(node))
        })
    }

    fn set_state(&mut self, node: usize, state: NodeState) {
        let node = node_id(node);
        self.order(ClusterCommand::Slots(Change::State { node, state }));
    }

    fn set_copies(&mut self, copies: u64) {
        let copies = u8::try_from(copies).expect("a few");
        let version = self.draw().cast_signed();
        self.order(ClusterCommand::Operators(MetaCommand::Copies {
            copies,
            version,
        }));
    }

    fn set_moves(&mut self, on: bool) {
        let version = self.draw().cast_signed();
        self.order(ClusterCommand::Operators(MetaCommand::Turn {
            switch: Switch::SlotMoves,
            on,
            version,
        }));
    }

    fn order(&mut self, command: ClusterCommand) {
        self.tell(|| format!("an operator wants {command:?}"));
        self.meta.log.order(command);
    }
}
