//! Drives meta in a cluster world: the model log, the leader, and how far each node lags behind the
//! commits.

use std::cell::Ref;
use std::time::Duration;

use rollcall_core::cluster::slots::{SlotCount, SlotTable};
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterId, ClusterState};
use rollcall_core::meta::consensus::{Consensus, ProposalId};
use rollcall_core::model::names::{Incarnation, NodeId};

use super::nodes::ClusterWorld;
use crate::model_log::ModelLog;
use crate::world::node_id;

pub(super) const SLOTS: SlotCount = SlotCount::new(8);

/// The model log and its current leader.
pub(super) struct SimMeta {
    pub(super) log: ModelLog,
    pub(super) leader: Option<usize>,
    /// When the next leader is elected.
    elects_at: Instant,
}

impl SimMeta {
    /// Founds the cluster.
    pub(super) fn founded() -> Self {
        let log = ModelLog::default();
        log.lead(NodeId(0));
        let founded = ClusterCommand::Bootstrap {
            cluster: ClusterId(1),
            slots: SLOTS,
        };
        log.start(NodeId(0)).propose(ProposalId(0), founded);
        log.commit();
        log.depose();
        Self {
            log,
            leader: None,
            elects_at: Instant::default(),
        }
    }

    /// The state after all committed commands.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        self.log.newest()
    }

    /// The committed slot table. `None` until a node has joined.
    pub(super) fn table(&self) -> Option<Ref<'_, SlotTable>> {
        Ref::filter_map(self.state(), ClusterState::slots).ok()
    }

    /// The incarnation under which a node is listed.
    pub(super) fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        let state = self.state();
        state.node(node).map(|node| Incarnation(node.incarnation))
    }

    /// Whether the owner of every slot has reported that it is complete, and a replica can take
    /// over.
    pub(super) fn is_settled(&self) -> bool {
        let table = self.table();
        table.is_some_and(|table| table.rows().all(|(_, row)| row.is_settled()))
    }
}

impl ClusterWorld {
    /// Commits commands, delivers them to the nodes, and changes leaders.
    pub(super) fn run_meta(&mut self) {
        self.elect();
        if self.calm {
            while self.meta.log.commit() {}
        } else {
            match self.random.below(100) {
                0..50 => drop(self.meta.log.commit()),
                50 => drop(self.meta.log.commit_unanswered()),
                51 => drop(self.meta.log.commit_orphan()),
                52 if self.random.chance(300) => self.meta.log.compact(),
                _ => {}
            }
        }
        for node in 0..self.processes.len() {
            let leader = self.meta.leader.filter(|leader| *leader != node);
            let is_cut = leader
                .is_some_and(|it| self.is_partitioned(it, node) || self.is_partitioned(node, it));
            self.meta.log.cut(node_id(node), is_cut);
            let is_current = self.calm || self.meta.leader == Some(node);
            if is_current || self.random.chance(100) {
                let entries = if is_current {
                    u64::MAX / 2
                } else {
                    1 + self.random.below(20)
                };
                self.meta.log.inform(node_id(node), entries);
            }
        }
    }

    /// Deposes a leader that is down or frozen, and now and then a healthy one. Elects the next
    /// after a delay.
    fn elect(&mut self) {
        let now = self.now.monotonic;
        let leads = self.meta.leader.is_some_and(|node| self.is_running(node));
        if self.meta.leader.is_some() && (!leads || !self.calm && self.random.chance(2)) {
            self.meta.log.depose();
            self.meta.leader = None;
            self.meta.elects_at = now + Duration::from_millis(self.random.below(500));
        }
        if self.meta.leader.is_none() && self.meta.elects_at <= now {
            let node = self.random.index(self.processes.len());
            if self.is_running(node) {
                self.meta.log.lead(node_id(node));
                self.meta.leader = Some(node);
            }
        }
    }
}
