//! Raft membership changes, one at a time: adds meta nodes, replaces wiped ones, and removes voters
//! at an operator's request.

use std::collections::BTreeSet;
use std::rc::Rc;

use openraft::{AsyncRuntime, BasicNode};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;

use super::node::{HEARTBEAT, JOIN_PATIENCE, RaftNode};
use super::peers::{Declined, RaftPeers, Reply, Request, ask};
use super::types::{Instant, Runtime};

impl<P: RaftPeers> RaftNode<P> {
    /// Asks to join the cluster of `via` at `address`. Returns whether it succeeded; the caller may
    /// retry.
    pub async fn join(&self, via: NodeId, address: &str) -> bool {
        let (mut to, mut hops) = (via.0, 0);
        // A follower names the leader, which may have changed again.
        while hops < 3 {
            let request = Request::Join(self.me, BasicNode::new(address));
            match ask(&*self.peers, to, &request, JOIN_PATIENCE).await {
                Ok(Reply::Join(Ok(()))) => return true,
                Ok(Reply::Join(Err(Declined::NotLeader(Some(leader))))) => to = leader,
                _ => return false,
            }
            hops += 1;
        }
        false
    }

    /// Has the leader remove a voter. A node that removes itself hands over leadership first.
    pub(crate) async fn dismiss(&self, id: NodeId) -> Result<(), Declined> {
        if id.0 == self.me {
            self.step_down().await;
        }
        let begun = Instant::now();
        let mut dismissed = Err(Declined::NotLeader(None));
        while matches!(dismissed, Err(Declined::NotLeader(_))) && begun.elapsed() < JOIN_PATIENCE {
            dismissed = match self.leadership() {
                Leadership::Leads { .. } => self.expel(id.0).await,
                Leadership::Follows(leader) => {
                    let request = Request::Dismiss(id.0);
                    match ask(&*self.peers, leader.0, &request, JOIN_PATIENCE).await {
                        Ok(Reply::Dismiss(dismissed)) => dismissed,
                        _ => Err(Declined::Unknown),
                    }
                }
                Leadership::Nobody => Err(Declined::NotLeader(None)),
            };
            if dismissed.is_err() {
                Runtime::sleep(HEARTBEAT).await;
            }
        }
        if dismissed.is_err() {
            self.is_leaving.set(false);
        }
        dismissed
    }

    /// On the leader, adds a node as a learner and promotes it once it has caught up. It replaces
    /// any member with the same address.
    pub(super) async fn admit(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        self.one_at_a_time(self.change(id, node)).await
    }

    /// On the leader, removes a voter. The leader itself is never removed.
    pub(super) async fn expel(&self, id: u64) -> Result<(), Declined> {
        self.one_at_a_time(async {
            let held = self.metrics.borrow().0.membership_config.clone();
            let voters: BTreeSet<_> = held.voter_ids().filter(|it| *it != id).collect();
            if voters.is_empty() || id == self.me {
                return Err(Declined::Last);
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
        if !matches!(self.leadership(), Leadership::Leads { .. }) {
            let leader = self.metrics.borrow().0.current_leader;
            return Err(Declined::NotLeader(leader));
        }
        if self.is_changing.replace(true) {
            return Err(Declined::Busy);
        }
        let changed = Runtime::timeout(JOIN_PATIENCE, change).await;
        self.is_changing.set(false);
        changed.unwrap_or(Err(Declined::Unknown))
    }

    async fn change(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        let held = self.metrics.borrow().0.membership_config.clone();
        let is_same = |(other, held): &(&u64, &BasicNode)| **other != id && held.addr == node.addr;
        let replaced: BTreeSet<_> = held.nodes().filter(is_same).map(|(id, _)| *id).collect();
        // The joining node claims the leader's address, and the leader is never removed.
        if replaced.contains(&self.me) {
            return Err(Declined::Unknown);
        }
        let mut voters: BTreeSet<_> = held
            .voter_ids()
            .filter(|id| !replaced.contains(id))
            .collect();
        if voters.contains(&id) {
            return Ok(());
        }
        let (address, replaced) = (node.addr.clone(), self.describe(&replaced));
        let learns = self.raft.add_learner(id, node, true).await;
        learns.map_err(|_| Declined::Unknown)?;
        voters.insert(id);
        let votes = self.raft.change_membership(voters, false).await;
        tracing::info!(
            target: "rollcall::meta::voters",
            node = format!("{id:016x}"),
            name = self.peers.name_of(NodeId(id)),
            address,
            replaced,
            is_done = votes.is_ok(),
            "adding a meta node to the Raft group"
        );
        votes.map(drop).map_err(|_| Declined::Unknown)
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
        let leads = matches!(leadership, Leadership::Leads { .. });
        let Some(voters) = halfway.filter(|_| leads && !self.is_changing.replace(true)) else {
            return;
        };
        let node = Rc::clone(self);
        Runtime::spawn(async move {
            let change = node.raft.change_membership(voters, false);
            let ended = Runtime::timeout(JOIN_PATIENCE, change).await;
            tracing::info!(
                target: "rollcall::meta::voters",
                is_done = matches!(ended, Ok(Ok(_))),
                "completing an interrupted Raft membership change"
            );
            node.is_changing.set(false);
        });
    }
}
