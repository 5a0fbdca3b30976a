//! Starts and stops the meta role at runtime. Each node changes its own role on request; the leader
//! removes dead nodes.

use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::consensus::Leadership;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::{RaftHandle, RaftOptions, RecoveryPoint};

use super::member::ClusterMember;

/// How long a node may take to become a voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How often that is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ClusterMember {
    /// Whether this node is a Raft member.
    pub(super) fn runs_meta(&self) -> bool {
        self.raft_handle().is_some()
    }

    /// The addresses of the other live meta nodes.
    pub(super) fn meta_addresses(&self) -> Vec<String> {
        let (state, me) = (self.state(), self.me().id);
        let others = state.nodes().filter(|node| node.id != me);
        let metas = others.filter(|node| node.roles.meta);
        metas.map(|node| node.advertised.links.to_string()).collect()
    }

    /// Starts or stops the meta role on this node.
    pub(super) async fn set_meta_role(self: Rc<Self>, runs: bool) -> Result<(), String> {
        if self.runs_meta() == runs {
            return Ok(());
        }
        let roles = self.me().roles;
        if !(runs || roles.session || roles.data) {
            return Err("meta is the only role of this node; stop the node first, then remove it"
                .to_owned());
        }
        if self.is_changing_roles.replace(true) {
            return Err("a role change is already in progress on this node".to_owned());
        }
        let changed = if runs { self.join_raft().await } else { self.leave_raft().await };
        self.is_changing_roles.set(false);
        changed?;
        let roles = self.me().roles;
        self.local.set_roles(roles);
        tracing::info!(target: "rollcall::cluster::voters", %roles, "node roles changed by an operator");
        Ok(())
    }

    async fn join_raft(self: &Rc<Self>) -> Result<(), String> {
        let handle = self.start_raft(self.raft_options.joining(self.meta_addresses())).await?;
        let (me, started_at) = (self.me().id, Clock::monotonic());
        let is_voter = || {
            handle
                .health()
                .is_some_and(|it| it.voters.contains(&me) && it.leadership != Leadership::NoLeader)
        };
        while !is_voter() {
            if Clock::monotonic().since(started_at) >= PROMOTION_TIMEOUT {
                if handle.remove_voter(me).await.is_err() {
                    handle.stop();
                }
                return Err(
                    "the Raft group did not admit the node in time; see the node's log".to_owned()
                );
            }
            rt::sleep(POLL_INTERVAL).await;
        }
        self.set_raft(Some(handle));
        Ok(())
    }

    async fn start_raft(&self, options: RaftOptions) -> Result<RaftHandle, String> {
        let (ready, readiness) = mpsc::sync_channel(1);
        let (handle, core) =
            RaftHandle::start(options, ready).map_err(|error| error.to_string())?;
        self.sources.raft_threads.borrow_mut().push(core);
        let started = rt::spawn_blocking(move || readiness.recv()).await;
        let started =
            started.map_err(|_| "the thread that waits for Raft to start panicked".to_owned())?;
        started.map_err(|_| "the Raft thread exited during startup".to_owned())??;
        Ok(handle)
    }

    async fn leave_raft(self: &Rc<Self>) -> Result<(), String> {
        let Some(handle) = self.raft_handle() else {
            return Ok(());
        };
        let me = self.me().id;
        self.sources.is_raft_stopping.set(true);
        let removed = handle.remove_voter(me).await;
        if removed.is_ok() {
            self.set_raft(None);
            tracing::warn!(
                target: "rollcall::cluster::voters",
                "this node was removed from the Raft group; remove it from [cluster] meta too, or it will rejoin at its next start"
            );
        }
        self.sources.is_raft_stopping.set(false);
        removed
    }

    /// Removes a dead node from the voters. This node must be a meta node.
    pub(super) async fn remove_voter(&self, node: NodeId) -> Result<(), String> {
        match self.raft_handle() {
            Some(handle) => handle.remove_voter(node).await,
            None => Err("this node is not a meta node".to_owned()),
        }
    }

    /// Recovers the cluster from this node's state, after a majority of the meta nodes is
    /// permanently lost.
    pub(crate) async fn recover_cluster(self: Rc<Self>) -> Result<RecoveryPoint, String> {
        if let Some(leader) = self.leader() {
            let state = self.state();
            let leader = state.node(leader).map_or_else(
                || "a leader".to_owned(),
                |node| format!("leader {} ({})", node.name, node.advertised.links),
            );
            return Err(format!(
                "recovery is not needed: the meta nodes have a majority and {leader}; remove lost nodes with `rollcall meta remove`"
            ));
        }
        match self.raft_handle() {
            Some(handle) => handle.recover().await,
            None => Err("this node is not a meta node; send the request to a meta node".to_owned()),
        }
    }
}
