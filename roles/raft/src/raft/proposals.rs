//! Routes a proposal from any meta node to the leader, and the result back.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::error::{ClientWriteError, RaftError};
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult};
use rollcall_meta_core::consensus::{
    Consensus, ConsensusEvent, Leadership, NotCommitted, ProposalId,
};
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;

use super::network::{Declined, RaftPeers, RaftRequest, RaftResponse, send_request};
use super::node::RaftNode;
use super::types::{Instant, Runtime};

/// After this time the outcome of a proposal is reported as unknown, unless the leader is unchanged.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How many such periods a proposal may take under one leader. Proposals are written one at a time, so they queue on a slow disk.
const PROPOSAL_PERIODS_MAX: u32 = 3;

/// The `Consensus` implementation of a meta node.
pub struct RaftConsensus<P>(pub Rc<RaftNode<P>>);

impl<P: RaftPeers> Consensus for RaftConsensus<P> {
    fn propose(&mut self, proposal: ProposalId, command: ClusterCommand) {
        let node = Rc::clone(&self.0);
        if node.proposals.get() >= limits::PROPOSALS_IN_FLIGHT_MAX {
            node.events.borrow_mut().refuse(proposal, NotCommitted::Busy);
            return;
        }
        node.proposals.set(node.proposals.get() + 1);
        Runtime::spawn(async move {
            let committed = node.commit_via_leader(command).await;
            node.proposals.set(node.proposals.get() - 1);
            let mut events = node.events.borrow_mut();
            match committed {
                // The command may not reach this node for a long time.
                Ok(_) if node.has_failed() => events.refuse(proposal, NotCommitted::Unknown),
                Ok((index, outcome)) => events.complete(index, proposal, outcome),
                Err(why) => events.refuse(proposal, why),
            }
        });
    }

    fn next(&mut self) -> Option<ConsensusEvent> {
        self.0.events.borrow_mut().next()
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// Commits a command if this node is the leader.
    pub(super) async fn commit_as_leader(
        &self,
        command: ClusterCommand,
    ) -> Result<(u64, CommandResult), Declined> {
        if !matches!(self.leadership(), Leadership::Leader { .. }) {
            return Err(Declined::NotLeader(self.metrics.borrow().0.current_leader));
        }
        if let Some(decided) = self.decide_without_log(&command).await {
            return Ok(decided);
        }
        let written = self.wait_for_commit(self.raft.client_write(command));
        match written.await {
            Some(Ok(written)) => {
                let outcome = written.data.expect("a command has an outcome");
                Ok((written.log_id.index, outcome))
            }
            // Returned only if the entry was not written, or another leader truncated it.
            Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                Err(Declined::NotLeader(to.leader_id))
            }
            _ => Err(Declined::Unknown),
        }
    }

    /// Waits for the result of a proposal. `None` after the timeout.
    async fn wait_for_commit<T>(&self, result: impl Future<Output = T>) -> Option<T> {
        let (mut result, leadership) = (pin!(result), self.leadership());
        for _ in 0..PROPOSAL_PERIODS_MAX {
            if let Ok(result) = Runtime::timeout(PROPOSAL_TIMEOUT, result.as_mut()).await {
                return Some(result);
            }
            if self.leadership() != leadership {
                break;
            }
        }
        None
    }

    /// Commits a command through the leader, retrying while there is none.
    async fn commit_via_leader(
        &self,
        command: ClusterCommand,
    ) -> Result<(u64, CommandResult), NotCommitted> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let mut metrics = self.raft.metrics();
        loop {
            let committed = match self.leadership() {
                _ if self.has_failed() => return Err(NotCommitted::LogFailed),
                _ if self.is_stopped.get() => return Err(NotCommitted::NoLeader),
                Leadership::Leader { .. } => self.commit_as_leader(command.clone()).await,
                Leadership::Follower(NodeId(leader)) => {
                    let request = RaftRequest::Propose(command.clone());
                    let timeout = PROPOSAL_PERIODS_MAX * PROPOSAL_TIMEOUT;
                    let response = send_request(&*self.peers, leader, &request, timeout);
                    match self.wait_for_commit(response).await {
                        Some(Ok(RaftResponse::Propose(committed))) => committed,
                        _ => return Err(NotCommitted::Unknown),
                    }
                }
                Leadership::NoLeader => Err(Declined::NotLeader(None)),
            };
            match committed {
                Ok(committed) => return Ok(committed),
                Err(Declined::Unknown) => return Err(NotCommitted::Unknown),
                Err(_) if Instant::now() >= deadline => return Err(NotCommitted::NoLeader),
                Err(_) => {}
            }
            let pause =
                self.timings.heartbeat().min(deadline.saturating_duration_since(Instant::now()));
            let _ = Runtime::timeout(pause, metrics.changed()).await;
        }
    }
}
