//! Drives meta in a world: the model log, the leader, and how far each meta node lags behind
//! the commits. A leader is elected, and commits, only with a connected majority.

use std::cell::Ref;
use std::time::Duration;

use rollcall_cluster::slots::{SlotCount, SlotTable};
use rollcall_meta_core::cluster::{ClusterCommand, ClusterId, ClusterState};
use rollcall_meta_core::consensus::{Consensus, ProposalId};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{Incarnation, NodeId};

use super::nodes::SimWorld;
use super::scenario::OutageKind;
use crate::model_log::ModelLog;

/// The model log and its current leader.
pub(super) struct SimMeta {
    pub(super) cluster: ClusterId,
    pub(super) log: ModelLog,
    pub(super) leader: Option<usize>,
    /// A leader that has lost its majority, and has not learned of a later term.
    stale_leader: Option<usize>,
    /// A new cluster elects its first leader only when all meta nodes are up.
    is_new: bool,
    /// When there last was a leader.
    pub(super) led_at: Instant,
    /// When the next leader is elected.
    elects_at: Instant,
    /// A meta node that has lost its disk, and has not replaced its predecessor as a voter yet.
    pub(super) learner: Option<usize>,
}

impl SimMeta {
    /// Founds a cluster.
    pub(super) fn founded(cluster: ClusterId, slots: SlotCount, now: Instant) -> Self {
        let log = ModelLog::default();
        log.lead(NodeId(0));
        let founded = ClusterCommand::Bootstrap { cluster, slots };
        log.start(NodeId(0)).propose(ProposalId(0), founded);
        log.commit();
        log.depose();
        Self {
            cluster,
            log,
            leader: None,
            stale_leader: None,
            is_new: true,
            led_at: now,
            elects_at: now,
            learner: None,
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

impl SimWorld {
    /// Commits commands, delivers them to the meta nodes, and changes leaders.
    pub(super) fn run_meta(&mut self) {
        if self.scenario.is_standalone {
            // The log stands for its settings file, which needs no majority.
            self.meta.leader = Some(0);
            self.meta.led_at = self.now.monotonic;
            return;
        }
        self.elect();
        self.send_stale_heartbeats();
        if self.calm {
            while self.meta.log.commit() {}
        } else {
            // All nodes share one snapshot, so one that restarts behind a partition would get that of the other side.
            let may_compact =
                self.outage.cut_off.is_empty() || self.scenario.second_fault.is_none();
            match self.random.below(100) {
                0..50 => drop(self.meta.log.commit()),
                50 => drop(self.meta.log.commit_unanswered()),
                51 => drop(self.meta.log.commit_orphan()),
                52 if self.random.chance(300) && may_compact => self.meta.log.compact(),
                _ => {}
            }
        }
        let Some(leader) = self.meta.leader else {
            return;
        };
        for node in 0..self.scenario.meta_nodes {
            let id = self.node_ids[node];
            let is_full = self.outage.is_at(node, OutageKind::FullRaftDisk);
            let is_cut = is_full || !self.network.is_connected(node, leader);
            self.meta.log.cut(id, is_cut);
            if self.is_prompt() || node == leader {
                self.meta.log.inform(id, u64::MAX / 2);
            } else if self.random.chance(100) {
                self.meta.log.inform(id, 1 + self.random.below(20));
                if self.is_running(node) && !is_cut {
                    self.meta.learner.take_if(|learner| *learner == node);
                }
            }
        }
        if self.calm {
            self.meta.learner = None;
        }
    }

    /// Deposes a leader that has no majority, and now and then a healthy one. Elects the next after
    /// a delay.
    fn elect(&mut self) {
        let now = self.now.monotonic;
        if let Some(leader) = self.meta.leader {
            // The remedies for an outage take a leader that stays for a while.
            let is_moody = !self.calm && (!self.outage.is_active() || self.random.chance(200));
            if self.has_majority(leader) && !(is_moody && self.random.chance(2)) {
                self.meta.led_at = now;
                return;
            }
            self.meta.log.depose();
            self.meta.leader = None;
            if !self.has_majority(leader) {
                self.meta.stale_leader = Some(leader);
            }
            self.meta.elects_at = now + Duration::from_millis(self.random.below(500));
        }
        let node = self.random.index(self.scenario.meta_nodes);
        if self.meta.is_new && (0..self.scenario.meta_nodes).all(|voter| self.can_vote(voter)) {
            self.meta.is_new = false;
        }
        if !self.meta.is_new && self.meta.elects_at <= now && self.has_majority(node) {
            self.log(|| format!("n{} is elected", node + 1));
            self.meta.log.lead(self.node_ids[node]);
            self.meta.leader = Some(node);
            // A frozen member names the old leader until the node has noticed that.
            if let Some(frozen) = self.outage.victim_of(OutageKind::FrozenRaftDisk) {
                self.mark_faulty(frozen, now);
            }
        }
    }

    /// As in openraft, a leader without a majority keeps the followers that it still reaches.
    fn send_stale_heartbeats(&mut self) {
        let Some(stale) = self.meta.stale_leader else {
            return;
        };
        let is_replaced = self.meta.leader.is_some_and(|it| self.network.is_connected(stale, it));
        let sends = self.can_vote(stale) && !is_replaced;
        for node in 0..self.scenario.meta_nodes {
            let follows = sends
                && node != stale
                && self.can_vote(node)
                && self.network.is_connected(node, stale);
            self.meta
                .log
                .set_stale_leader(self.node_ids[node], follows.then_some(self.node_ids[stale]));
        }
        self.meta.stale_leader = sends.then_some(stale);
    }

    fn has_majority(&self, node: usize) -> bool {
        let voters = (0..self.scenario.meta_nodes).filter(|&voter| self.can_vote(voter));
        let reached = voters.filter(|&voter| self.network.is_connected(node, voter));
        self.can_vote(node) && 2 * reached.count() > self.scenario.meta_nodes
    }

    fn can_vote(&self, node: usize) -> bool {
        self.is_running(node)
            && self.meta.learner != Some(node)
            && !self.outage.is_at(node, OutageKind::FullRaftDisk)
            && !self.outage.is_at(node, OutageKind::FrozenRaftDisk)
    }

    /// Whether a node's Raft member is frozen. A leader still learns that it has lost its majority.
    pub(super) fn is_raft_silent(&self, node: usize) -> bool {
        self.outage.is_at(node, OutageKind::FrozenRaftDisk)
            && self.process(node).control().membership.raft_leader() != Some(self.node_ids[node])
    }
}
