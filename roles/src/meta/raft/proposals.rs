//! Routes a proposal from any meta node to the leader, and the result back.

use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::error::{ClientWriteError, RaftError};
use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, Outcome};
use rollcall_core::meta::consensus::{Consensus, Leadership, NotCommitted, Proposal, Told};
use rollcall_core::model::names::NodeId;

use super::node::{HEARTBEAT, RaftNode};
use super::peers::{Declined, RaftPeers, Reply, Request, ask};
use super::types::{Instant, Runtime};

/// After this time the outcome of a proposal is reported as unknown.
const PROPOSAL_PATIENCE: Duration = Duration::from_secs(5);

/// The `Consensus` implementation of a meta node.
pub struct RaftConsensus<P>(pub Rc<RaftNode<P>>);

impl<P: RaftPeers> Consensus for RaftConsensus<P> {
    fn propose(&mut self, proposal: Proposal, command: ClusterCommand) {
        let node = Rc::clone(&self.0);
        if node.proposals.get() >= limits::PROPOSALS_UNDER_WAY_MAX {
            node.feed.borrow_mut().refuse(proposal, NotCommitted::Busy);
            return;
        }
        node.proposals.set(node.proposals.get() + 1);
        Runtime::spawn(async move {
            let placed = node.place_anywhere(command).await;
            node.proposals.set(node.proposals.get() - 1);
            let mut feed = node.feed.borrow_mut();
            match placed {
                Ok((index, outcome)) => feed.answer(index, proposal, outcome),
                Err(why) => feed.refuse(proposal, why),
            }
        });
    }

    fn next(&mut self) -> Option<Told> {
        self.0.feed.borrow_mut().next()
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// Commits a command if this node is the leader.
    pub(super) async fn place(&self, command: ClusterCommand) -> Result<(u64, Outcome), Declined> {
        if !matches!(self.leadership(), Leadership::Leads { .. }) {
            return Err(Declined::NotLeader(self.metrics.borrow().0.current_leader));
        }
        let written = Runtime::timeout(PROPOSAL_PATIENCE, self.raft.client_write(command));
        match written.await {
            Ok(Ok(written)) => {
                let outcome = written.data.expect("a command has an outcome");
                Ok((written.log_id.index, outcome))
            }
            // Returned only if the entry was not written, or another leader truncated it.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                Err(Declined::NotLeader(to.leader_id))
            }
            _ => Err(Declined::Unknown),
        }
    }

    /// Commits a command through the leader, retrying while there is none.
    async fn place_anywhere(
        &self,
        command: ClusterCommand,
    ) -> Result<(u64, Outcome), NotCommitted> {
        let deadline = Instant::now() + PROPOSAL_PATIENCE;
        let mut metrics = self.raft.metrics();
        loop {
            let placed = match self.leadership() {
                _ if self.has_ended.get() => return Err(NotCommitted::NoLeader),
                _ if self.trouble().is_some() => return Err(NotCommitted::Broken),
                Leadership::Leads { .. } => self.place(command.clone()).await,
                Leadership::Follows(NodeId(leader)) => {
                    let request = Request::Propose(command.clone());
                    match ask(&*self.peers, leader, &request, PROPOSAL_PATIENCE).await {
                        Ok(Reply::Propose(placed)) => placed,
                        _ => return Err(NotCommitted::Unknown),
                    }
                }
                Leadership::Nobody => Err(Declined::NotLeader(None)),
            };
            match placed {
                Ok(placed) => return Ok(placed),
                Err(Declined::Unknown) => return Err(NotCommitted::Unknown),
                Err(_) if Instant::now() >= deadline => return Err(NotCommitted::NoLeader),
                Err(_) => {}
            }
            let pause = HEARTBEAT.min(deadline.saturating_duration_since(Instant::now()));
            let _ = Runtime::timeout(pause, metrics.changed()).await;
        }
    }
}
