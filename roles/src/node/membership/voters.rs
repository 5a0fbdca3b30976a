//! Starts and stops the meta role at runtime. Each node changes its own role on request; the leader
//! removes dead nodes.

use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::following::Follower;
use super::member::{Member, Source};
use crate::meta::raft::{RaftPlan, RaftPort, Resumed};

/// How long a node may take to become a voter.
const VOTES_WITHIN: Duration = Duration::from_secs(30);
/// How often that is checked.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Member {
    /// Whether this node is a Raft member.
    pub(super) fn runs_meta(&self) -> bool {
        matches!(*self.source.borrow(), Source::Raft(_))
    }

    /// The addresses of the other live meta nodes.
    pub(super) fn metas(&self) -> Vec<String> {
        let (state, me) = (self.state(), self.me().id);
        let others = state.nodes().filter(|node| node.id != me);
        let metas = others.filter(|node| node.roles.meta);
        metas
            .map(|node| node.advertised.links.to_string())
            .collect()
    }

    /// Starts or stops the meta role on this node.
    pub(super) async fn run_meta(self: Rc<Self>, runs: bool) -> Result<(), String> {
        if self.runs_meta() == runs {
            return Ok(());
        }
        let roles = self.me().roles;
        if !(runs || roles.session || roles.data) {
            return Err(
                "meta is the only role of this node; stop the node first, then remove it"
                    .to_owned(),
            );
        }
        if self.is_changing_roles.replace(true) {
            return Err("a role change is already in progress on this node".to_owned());
        }
        let changed = if runs {
            self.begin_to_vote().await
        } else {
            self.vote_no_more().await
        };
        self.is_changing_roles.set(false);
        changed?;
        let roles = {
            let mut me = self.me.borrow_mut();
            me.roles.meta = runs;
            me.roles
        };
        self.local.plays(roles);
        tracing::info!(target: "rollcall::cluster::voters", %roles, "node roles changed by an operator");
        self.tend();
        Ok(())
    }

    async fn begin_to_vote(self: &Rc<Self>) -> Result<(), String> {
        let port = self.start_raft(self.raft_plan.among(self.metas())).await?;
        let (me, begun) = (self.me().id, Clock::monotonic());
        let votes = || {
            port.health()
                .is_some_and(|it| it.voters.contains(&me) && it.leadership != Leadership::Nobody)
        };
        while !votes() {
            if Clock::monotonic().since(begun) >= VOTES_WITHIN {
                if port.dismiss(me).await.is_err() {
                    port.stop();
                }
                return Err(
                    "the Raft group did not admit the node in time; see the node's log".to_owned(),
                );
            }
            rt::sleep(LOOK_EVERY).await;
        }
        self.hear_from(Source::Raft(port));
        Ok(())
    }

    async fn start_raft(&self, plan: RaftPlan) -> Result<RaftPort, String> {
        let (ready, readiness) = mpsc::sync_channel(1);
        let (port, core) = RaftPort::start(plan, ready).map_err(|error| error.to_string())?;
        self.raft_cores.borrow_mut().push(core);
        let started = rt::spawn_blocking(move || readiness.recv()).await;
        let started =
            started.map_err(|_| "the thread that waits for Raft to start panicked".to_owned())?;
        started.map_err(|_| "the Raft thread exited during startup".to_owned())??;
        Ok(port)
    }

    async fn vote_no_more(self: &Rc<Self>) -> Result<(), String> {
        let Source::Raft(port) = self.source() else {
            return Ok(());
        };
        let follower = Follower::start(self.links.clone()).map_err(|error| error.to_string())?;
        let me = self.me().id;
        // The Raft thread exits when the node is removed, so later proposals would get no result.
        self.proposes_nothing.set(true);
        let dismissed = port.dismiss(me).await;
        if dismissed.is_ok() {
            drop(self.under_way.take());
            self.hear_from(Source::Links(follower));
            tracing::warn!(
                target: "rollcall::cluster::voters",
                "this node was removed from the Raft group; remove it from [cluster] meta too, or it will rejoin at its next start"
            );
        } else {
            follower.end();
        }
        self.proposes_nothing.set(false);
        dismissed
    }

    /// Removes a dead node from the voters. This node must be a meta node.
    pub(super) async fn dismiss(&self, node: NodeId) -> Result<(), String> {
        match self.source() {
            Source::Raft(port) => port.dismiss(node).await,
            Source::Links(_) => Err("this node is not a meta node".to_owned()),
        }
    }

    /// Recovers the cluster from this node's state, after a majority of the meta nodes is
    /// permanently lost.
    pub(crate) async fn begin_anew(self: Rc<Self>) -> Result<Resumed, String> {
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
        match self.source() {
            Source::Raft(port) => port.begin_anew().await,
            Source::Links(_) => {
                Err("this node is not a meta node; send the request to a meta node".to_owned())
            }
        }
    }
}
