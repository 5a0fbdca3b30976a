//! Raft membership changes, one at a time: adds meta nodes, replaces dead ones, records changed
//! addresses, and removes voters at an operator's request.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use openraft::{AsyncRuntime, BasicNode, ChangeMembers};
use rollcall_meta_core::consensus::Leadership;
use rollcall_protocol::model::names::NodeId;

use super::network::{Declined, RaftPeers, RaftRequest, RaftResponse, send_request};
use super::node::{JOIN_TIMEOUT, RaftNode};
use super::types::{Instant, Runtime};

impl<P: RaftPeers> RaftNode<P> {
    /// Asks to be a voter at `address` in the cluster of `via`. The caller may retry.
    pub(super) async fn join(&self, via: NodeId, address: &str) -> Result<(), Declined> {
        let (mut to, mut joined) = (via.0, Err(Declined::Unknown));
        // A follower may name the leader, which may have changed again.
        for _ in 0..3 {
            let request = RaftRequest::Join(self.me, BasicNode::new(address));
            match send_request(&*self.peers, to, &request, JOIN_TIMEOUT).await {
                Ok(RaftResponse::Join(response)) => joined = response,
                _ => break,
            }
            match joined {
                Err(Declined::NotLeader(Some(leader))) if leader != self.me => to = leader,
                _ => break,
            }
        }
        joined
    }

    /// Has the leader remove a voter. A node that removes itself hands over leadership first.
    ///
    /// It waits for a change that is in progress: a new voter sees itself as one before its change has ended.
    pub(crate) async fn remove_voter(&self, id: NodeId) -> Result<(), Declined> {
        let started_at = Instant::now();
        let mut removed = Err(Declined::NotLeader(None));
        while matches!(removed, Err(Declined::NotLeader(_) | Declined::Busy))
            && started_at.elapsed() < JOIN_TIMEOUT
        {
            if id.0 == self.me {
                self.step_down().await;
            }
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

    /// Makes a node a voter at this address. A follower forwards the request, because the node may not know the leader's address.
    pub(super) async fn on_join(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        let leader = match self.leadership() {
            Leadership::Follower(NodeId(leader)) if leader != id => leader,
            _ => return self.one_at_a_time(self.add_voter(id, node)).await,
        };
        let request = RaftRequest::Join(id, node);
        match send_request(&*self.peers, leader, &request, JOIN_TIMEOUT).await {
            Ok(RaftResponse::Join(joined)) => joined,
            _ => Err(Declined::NotLeader(Some(leader))),
        }
    }

    /// On the leader, removes a voter, or the learner that a failed join left. The leader itself is
    /// never removed.
    pub(super) async fn on_remove_voter(&self, id: u64) -> Result<(), Declined> {
        self.one_at_a_time(async {
            let current = self.metrics.borrow().0.membership_config.clone();
            let voters: BTreeSet<_> = current.voter_ids().filter(|it| *it != id).collect();
            if voters.is_empty() {
                return Err(Declined::LastVoter);
            }
            // Its handover has not succeeded yet, and the caller repeats it.
            if id == self.me {
                return Err(Declined::Busy);
            }
            let (name, address) = (self.peers.name_of(NodeId(id)), self.address_of(id));
            let change = if current.membership().learner_ids().any(|it| it == id) {
                ChangeMembers::RemoveNodes(BTreeSet::from([id]))
            } else {
                ChangeMembers::ReplaceAllVoters(voters)
            };
            let changed = self.raft.change_membership(change, false).await;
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

    /// Adds a node as a learner, and promotes it once it has caught up. Its predecessor leaves in the same change.
    async fn add_voter(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        let current = self.metrics.borrow().0.membership_config.clone();
        let mut voters: BTreeSet<_> = current.voter_ids().collect();
        if voters.contains(&id) {
            return self.set_address(id, node).await;
        }
        let address = node.addr.clone();
        self.predecessor_of(id, &address).await?;
        self.confirm_majority().await?;
        // Changes run one at a time, so any other learner is left from an interrupted one.
        let learners = current.membership().learner_ids();
        let abandoned: BTreeSet<_> = learners.filter(|learner| *learner != id).collect();
        if !abandoned.is_empty() {
            let removal = ChangeMembers::RemoveNodes(abandoned);
            let removed = self.raft.change_membership(removal, true).await;
            removed.map_err(|_| Declined::Unknown)?;
        }
        let added = self.raft.add_learner(id, node, true).await;
        added.map_err(|_| Declined::Unknown)?;
        // Decided again: the predecessor may have returned, and the learner's name may have been unknown.
        let predecessor = BTreeSet::from_iter(self.predecessor_of(id, &address).await?);
        let replaced = self.describe(&predecessor);
        voters.retain(|voter| !predecessor.contains(voter));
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

    /// Waits until a majority has acknowledged this leader again. The lease is not enough: it outlasts the loss of the majority, and a
    /// learner that got the log in that time could not be promoted, and would be excluded by the recovery that follows.
    async fn confirm_majority(&self) -> Result<(), Declined> {
        let started_at = Instant::now();
        while self.has_lease() {
            // Read first, so that the age is measured later and errs on the high side.
            let waited = started_at.elapsed();
            let age = self.quorum_acknowledgement_age();
            if age.is_some_and(|age| age <= waited) {
                return Ok(());
            }
            Runtime::sleep(self.timings.heartbeat()).await;
        }
        Err(Declined::NotLeader(None))
    }

    /// Records the address of a voter. Messages are routed by id, so this cannot give one node two votes.
    async fn set_address(&self, id: u64, node: BasicNode) -> Result<(), Declined> {
        let (address, previous) = (node.addr.clone(), self.address_of(id));
        if previous.as_ref() == Some(&address) {
            return Ok(());
        }
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
        let changed = self.raft.change_membership(change, true).await;
        tracing::info!(
            target: "rollcall::meta::voters",
            node = format!("{id:016x}"),
            name = self.peers.name_of(NodeId(id)),
            address,
            previous,
            is_done = changed.is_ok(),
            "changing the address of a meta node in the Raft group"
        );
        changed.map(drop).map_err(|_| Declined::Unknown)
    }

    /// Completes a membership change that a previous leader left in the joint configuration.
    pub(super) fn finish_change(self: &Rc<Self>, leadership: Leadership) {
        let halfway = {
            let (metrics, _) = &*self.metrics.borrow();
            let configurations = metrics.membership_config.membership().get_joint_config();
            configurations.last().filter(|_| configurations.len() > 1).cloned()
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
