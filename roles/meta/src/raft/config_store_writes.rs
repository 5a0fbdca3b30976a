//! The leader's decisions about writes of config entries, before they enter the log.
//!
//! A write that changes nothing is answered without a log entry. Only the leader can tell, because
//! any other replica may be behind. The first gray version excludes release 0.5.0, so all nodes must be
//! ready for it.

use std::collections::BTreeSet;

use openraft::AsyncRuntime;
use rollcall_meta_core::cluster::{ClusterApplied, ClusterCommand, ClusterRefusal, CommandResult};
use rollcall_meta_core::config_store::{ConfigRefusal, NodeSupport};
use rollcall_meta_core::{AppliedCommand, MetaCommand, MetaRefusal};
use rollcall_protocol::model::names::NodeId;

use super::network::RaftPeers;
use super::node::RaftNode;
use super::types::Runtime;

impl<P: RaftPeers> RaftNode<P> {
    /// The result of a command that must not or need not be written, and the index that the proposer has to apply
    /// before it responds.
    pub(super) async fn decide_without_log(
        &self,
        command: &ClusterCommand,
    ) -> Option<(u64, CommandResult)> {
        let ClusterCommand::Admin(batch) = command else {
            return None;
        };
        let is_first = self.replica.state().settings().excludes_releases_with(batch);
        if is_first && let Err(refusal) = self.check_support() {
            return Some((0, Err(ClusterRefusal::Admin(MetaRefusal::Config(refusal)))));
        }
        if self.result_if_unchanged(batch).is_none() || !self.read_barrier().await {
            return None;
        }
        // The state may have changed during the barrier.
        self.result_if_unchanged(batch)
    }

    /// Checks the members, and the voters and learners, which count even while they are down.
    fn check_support(&self) -> Result<(), ConfigRefusal> {
        let state = self.replica.state();
        let group = self.raft.metrics().borrow().membership_config.clone();
        let members = state.nodes().map(|node| node.id);
        let nodes: BTreeSet<_> = members.chain(group.nodes().map(|(id, _)| NodeId(*id))).collect();
        let unknown = |id: NodeId| {
            let listed = state.node(id).map(|node| node.label());
            let label = listed.unwrap_or_else(|| self.label_of_voter(id.0));
            NodeSupport { label, protocol: None }
        };
        let others = nodes.into_iter().filter(|id| id.0 != self.me);
        NodeSupport::check_gray(
            others.map(|id| self.peers.support_of(id).unwrap_or_else(|| unknown(id))),
        )
    }

    fn label_of_voter(&self, id: u64) -> String {
        let address = self.address_of(id).unwrap_or_else(|| format!("{id:016x}"));
        match self.names.borrow().get(id) {
            Some(name) => format!("{name} ({address})"),
            None => format!("meta node {address}"),
        }
    }

    fn result_if_unchanged(&self, command: &MetaCommand) -> Option<(u64, CommandResult)> {
        let (batch, context) = command.config_batch()?;
        let state = self.replica.state();
        let results = state.settings().configs().results_if_unchanged(batch, context)?;
        let applied = ClusterApplied::Admin(AppliedCommand::of_configs(results));
        Some((self.replica.last_command()?, Ok(applied)))
    }

    /// Waits until this node has applied all that was committed anywhere before the call. Returns `false` if it may not be the leader.
    async fn read_barrier(&self) -> bool {
        let leadership = self.leadership();
        let barrier = async {
            // openraft's metrics lack the commit index, and a follower may apply an entry before the leader does.
            let committed = self.raft.with_raft_state(|state| state.committed).await.ok()?;
            self.confirm_leadership().await.then_some(())?;
            let mut metrics = self.raft.metrics();
            let applied = metrics.wait_for(|it| it.last_applied >= committed).await;
            applied.ok().map(drop)
        };
        let passed = Runtime::timeout(self.timings.frozen_after(), barrier).await;
        matches!(passed, Ok(Some(()))) && self.leadership() == leadership
    }
}
