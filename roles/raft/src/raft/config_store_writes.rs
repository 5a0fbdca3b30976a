//! The leader's decisions about writes of config entries, before they enter the log.
//!
//! A write that changes nothing is answered without a log entry. Only the leader can tell, because
//! any other replica may be behind.

use openraft::AsyncRuntime;
use rollcall_meta_core::cluster::{ClusterApplied, ClusterCommand, CommandResult};
use rollcall_meta_core::{AppliedCommand, MetaCommand, UnfilteredConfigs};

use super::network::RaftPeers;
use super::node::RaftNode;
use super::types::Runtime;

impl<P: RaftPeers> RaftNode<P> {
    /// The result of a command that need not be written, and the index that the proposer has to apply
    /// before it responds.
    pub(super) async fn decide_without_log(
        &self,
        command: &ClusterCommand,
    ) -> Option<(u64, CommandResult)> {
        let ClusterCommand::Admin(batch) = command else {
            return None;
        };
        if self.result_if_unchanged(batch).is_none() || !self.read_barrier().await {
            return None;
        }
        // The state may have changed during the barrier.
        self.result_if_unchanged(batch)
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
