//! Raft membership changes, one at a time: adds meta nodes, replaces wiped ones, and removes voters
//! at an operator's request.

use std::collections::BTreeSet;
use std::rc::Rc;

use openraft::{AsyncRuntime, BasicNode};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;

use super::network::{Declined, RaftPeers, RaftRequest, RaftResponse, send_request};
use super::node::{JOIN_TIMEOUT, RaftNode};
use super::types::{Instant, Runtime};

impl<P: RaftPeers> RaftNode<P> {
    /// Asks to join the cluster of `via` at `address`. Returns whether it succeeded; the caller may
    /// retry.
    pub async fn join(&self, via: NodeId, address: &str) -> bool {
        let (mut to, mut hops) = (via.0, 0);
        // A follower names the leader, which may have changed again.
        while hops < 3 {
            let request = RaftRequest::Join(self.me, BasicNode::new(address));
            match send_request(&*self.peers, to, &request, JOIN_TIMEOUT).await {
                Ok(RaftResponse::Join(Ok(()))) => return true,
                Ok(RaftResponse::Join(Err(Declined::NotLeader(Some(leader))))) => to = leader,
                _ => return false,
            }
            hops += 1;
        }
        false
    }

    /// Has the leader remove a voter. A node that removes itself hands over leadership first.
    pub(crate) async fn remove_voter(&self, id: NodeId) -> Result<(), Declined> {
        if id.0 == self.me {
            self.step_down().await;
        }
        let started_at = Instant::now();
        let mut removed = Err(Declined::NotLeader(None));
        while matches!(removed, Err(Declined::NotLeader(_))) && started_at.elapsed() < JOIN_TIMEOUT
        {
            removed = match self.leadership() {
                Leadership::Leader { .. } => self.on_remove_voter(id.0).await,
                Leadership::Follower(leader) => {
                    let request = RaftRequest::RemoveVoter(id.0);
                    match send_request(&*self.peers, leader.0, &request, JOIN_TIMEOUT).await {
                        Ok(RaftResponse::RemoveVoter(removed)) => removed,
                        _ => Err(Declined::Unknown),
                    }
                }
                Leadership::NoLeader => Err(Declined::NotLeader(None)),
            };
            if removed.is_err() {
                Runtime::sleep(self.timings.heartbeat()).await;
            }
        }
        if removed.is_err() {
            self.is_leaving.set(false);
        }
        removed
    }

    /// On the leader, adds a node as a learner and promotes it once it has caught up. It replaces
    /// any member with the same address.
    pub(super) async fn on_join(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        self.one_at_a_time(self.add_voter(id, node)).await
    }

    /// On the leader, removes a voter. The leader itself is never removed.
    pub(super) async fn on_remove_voter(&self, id: u64) -> Result<(), Declined> {
        self.one_at_a_time(async {
            let current = self.metrics.borrow().0.membership_config.clone();
            let voters: BTreeSet<_> = current.voter_ids().filter(|it| *it != id).collect();
            if voters.is_empty() || id == self.me {
                return Err(Declined::LastVoter);
            }
            let (name, address) = (self.peers.name_of(NodeId(id)), self.address_of(id));
            let changed = self.raft.change_membership(voters, false).await;
            tracing::info!(
                target: "rollcall::meta::voters",
                node = format!("{id:016x}"),
                name,
                address,
                is_done = changed.is_ok(),
                "removing a meta node from the Raft group"
            );
            changed.map(drop).map_err(|_| Declined::Unknown)
        })
        .await
    }

    async fn one_at_a_time(
        &self,
        change: impl Future<Output = Result<(), Declined>>,
    ) -> Result<(), Declined> {
        if !matches!(self.leadership(), Leadership::Leader { .. }) {
            let leader = self.metrics.borrow().0.current_leader;
            return Err(Declined::NotLeader(leader));
        }
        if self.is_changing_voters.replace(true) {
            return Err(Declined::Busy);
        }
        let changed = Runtime::timeout(JOIN_TIMEOUT, change).await;
        self.is_changing_voters.set(false);
        changed.unwrap_or(Err(Declined::Unknown))
    }

    async fn add_voter(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        let current = self.metrics.borrow().0.membership_config.clone();
        let is_same =
            |(other, current): &(&u64, &BasicNode)| **other != id && current.addr == node.addr;
        let replaced: BTreeSet<_> = current.nodes().filter(is_same).map(|(id, _)| *id).collect();
        // The joining node claims the leader's address, and the leader is never removed.
        if replaced.contains(&self.me) {
            return Err(Declined::Unknown);
        }
        let mut voters: BTreeSet<_> = current
            .voter_ids()
            .filter(|id| !replaced.contains(id))
            .collect();
        if voters.contains(&id) {
            return Ok(());
        }
        let (address, replaced) = (node.addr.clone(), self.describe(&replaced));
        let added = self.raft.add_learner(id, node, true).await;
        added.map_err(|_| Declined::Unknown)?;
        voters.insert(id);
        let promoted = self.raft.change_membership(voters, false).await;
        tracing::info!(
            target: "rollcall::meta::voters",
            node = format!("{id:016x}"),
            name = self.peers.name_of(NodeId(id)),
            address,
            replaced,
            is_done = promoted.is_ok(),
            "adding a meta node to the Raft group"
        );
        promoted.map(drop).map_err(|_| Declined::Unknown)
    }

    /// Completes a membership change that a previous leader left in the joint configuration.
    pub(super) fn finish_change(self: &Rc<Self>, leadership: Leadership) {
        let halfway = {
            let (metrics, _) = &*self.metrics.borrow();
            let configurations = metrics.membership_config.membership().get_joint_config();
            configurations
                .last()
                .filter(|_| configurations.len() > 1)
                .cloned()
        };
        let leads = matches!(leadership, Leadership::Leader { .. });
        let Some(voters) = halfway.filter(|_| leads && !self.is_changing_voters.replace(true))
        else {
            return;
        };
        let node = Rc::clone(self);
        Runtime::spawn(async move {
            let change = node.raft.change_membership(voters, false);
            let ended = Runtime::timeout(JOIN_TIMEOUT, change).await;
            tracing::info!(
                target: "rollcall::meta::voters",
                is_done = matches!(ended, Ok(Ok(_))),
                "completing an interrupted Raft membership change"
            );
            node.is_changing_voters.set(false);
        });
    }
}
