//! Operator actions in a world: draining nodes, changing the replication factor, pausing
//! slot moves, and recovering from the loss of meta.

use std::time::Duration;

use rollcall_cluster::slots::{NodeState, TableChange};
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::{MetaCommand, Switch, drained};

use crate::world::nodes::SimWorld;

const COPIES_MAX: u64 = 3;

impl SimWorld {
    /// Takes an operator action now and then.
    pub(in crate::world) fn operate(&mut self) {
        if self.random.chance(1) && self.is_safe_to_lose() && self.are_lists_cached() {
            self.restore_cluster();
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
    pub(in crate::world) fn stop_operating(&mut self) {
        self.set_moves(true);
        self.set_copies(2);
    }

    /// Loses the meta nodes for good and restarts the cluster from the state of one node.
    fn restore_cluster(&mut self) {
        let node = self.random.index(self.scenario.meta_nodes);
        if !self.is_running(node) {
            return;
        }
        self.log(|| format!("the cluster begins anew from what n{} knows", node + 1));
        self.meta.log.start_generation(self.node_ids[node]);
        self.meta.leader = None;
        self.mark_unstable(self.now.monotonic + Duration::from_secs(5));
    }

    /// Whether another data node remains.
    fn may_leave(&self, node: usize) -> bool {
        let table = self.meta.table();
        table.is_some_and(|table| {
            let mut nodes = table.nodes().iter();
            nodes.any(|it| {
                it.roles.data && it.state == NodeState::Working && it.id != self.node_ids[node]
            })
        })
    }

    fn set_state(&mut self, node: usize, state: NodeState) {
        let node = self.node_ids[node];
        let (data_info_id, version) = (drained::id(node), self.next_number().cast_signed());
        self.commit_command(ClusterCommand::Admin(match state {
            NodeState::Leaving => MetaCommand::Put { data_info_id, version, value: "true".into() },
            NodeState::Join | NodeState::Working => MetaCommand::Remove { data_info_id, version },
        }));
        self.commit_command(ClusterCommand::Slots(TableChange::State { node, state }));
    }

    fn set_copies(&mut self, copies: u64) {
        let copies = u8::try_from(copies).expect("a few");
        let version = self.next_number().cast_signed();
        self.commit_command(ClusterCommand::Admin(MetaCommand::SetReplicas { copies, version }));
    }

    fn set_moves(&mut self, on: bool) {
        let version = self.next_number().cast_signed();
        self.commit_command(ClusterCommand::Admin(MetaCommand::SetSwitch {
            switch: Switch::SlotMoves,
            on,
            version,
        }));
    }

    fn commit_command(&mut self, command: ClusterCommand) {
        self.log(|| format!("an operator wants {command:?}"));
        self.meta.log.commit_admin_command(command);
    }
}
