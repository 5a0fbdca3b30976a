//! A Raft member that outlives failures of its disk.
//!
//! openraft stops at the first storage error, and redb refuses all writes after one. The member then closes the file, and starts another
//! node from it once the disk works. To the other members that is a restart: votes and entries are fsynced before they are acknowledged.
//! All nodes of a member share one event queue, so its consumer sees one sequence of events.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::consensus::{Consensus, ConsensusEvent, ProposalId};
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;

use super::disk::RaftDisk;
use super::generation::RecoveryPoint;
use super::network::RaftPeers;
use super::node::{RaftNode, RaftSetup, RaftStartError};
use super::proposals::RaftConsensus;
use super::status::RaftStatus;
use super::storage::RaftStorage;
use super::types::{Instant, Runtime};

/// One member of the Raft group. It runs until [`Self::stop`].
pub(super) struct RaftMember<P, S> {
    setup: RaftSetup<P>,
    storage: S,
    /// This node's address in the list of meta nodes.
    address: String,
    /// The latest node. It is stopped while the disk does not work.
    node: RefCell<Rc<RaftNode<P>>>,
    /// The latest error, from a failure until a node has run for one check.
    failure: RefCell<Option<String>>,
    /// The attempts to restart since the failure.
    attempts: Cell<u32>,
    is_stopped: Cell<bool>,
}

impl<P: RaftPeers, S: RaftStorage> RaftMember<P, S> {
    /// Starts from the open file of `storage`, and forms or joins the cluster.
    pub(super) async fn start(
        disk: RaftDisk,
        storage: S,
        setup: RaftSetup<P>,
        address: String,
    ) -> Result<Rc<Self>, RaftStartError> {
        let node = RaftNode::start(disk, &setup).await?;
        let member = Rc::new(Self {
            setup,
            storage,
            address,
            node: RefCell::new(Rc::clone(&node)),
            failure: RefCell::default(),
            attempts: Cell::default(),
            is_stopped: Cell::default(),
        });
        member.run(node);
        Ok(member)
    }

    /// The latest node, which may be stopped.
    pub(super) fn node(&self) -> Rc<RaftNode<P>> {
        Rc::clone(&self.node.borrow())
    }

    /// The running node, or why there is none.
    pub(super) fn running_node(&self) -> Result<Rc<RaftNode<P>>, String> {
        let node = self.node();
        if node.is_stopped() {
            let stopped = || "Raft has stopped on this node".to_owned();
            return Err(self.status().fatal_error.unwrap_or_else(stopped));
        }
        Ok(node)
    }

    /// Proposes a command. Its result is an event, also while the disk does not work.
    pub(super) fn propose(&self, proposal: ProposalId, command: ClusterCommand) {
        RaftConsensus(self.node()).propose(proposal, command);
    }

    /// Waits for the next event. Only one task may call this.
    pub(super) async fn next_event(&self) -> ConsensusEvent {
        loop {
            poll_fn(|cx| self.setup.events.borrow_mut().poll(cx)).await;
            if let Some(event) = self.setup.events.borrow_mut().next() {
                return event;
            }
        }
    }

    /// The current status.
    pub(super) fn status(&self) -> RaftStatus {
        let mut status = self.node().status();
        let cause = status.fatal_error.take();
        let cause = cause.or_else(|| self.failure.borrow().clone());
        status.fatal_error = cause.map(|cause| {
            format!("cannot write the Raft log: {cause}; free space or repair the disk, and Raft resumes by itself")
        });
        status
    }

    /// Has the leader remove a voter.
    pub(super) async fn remove_voter(&self, id: NodeId) -> Result<(), String> {
        let removed = self.running_node()?.remove_voter(id).await;
        removed.map_err(|why| why.to_string())
    }

    /// Recovers the cluster from this member's state, and restarts as its only voter.
    pub(super) async fn recover(self: &Rc<Self>) -> Result<RecoveryPoint, String> {
        let recovered = self.running_node()?.recover(&self.address).await;
        if let Err(why) = self.restart().await {
            self.on_failure(why.clone());
            Runtime::spawn(Rc::clone(self).restart_with_backoff());
            return Err(format!("cannot restart Raft: {why}"));
        }
        recovered
    }

    /// Hands over leadership, and stops for good. Does not wait for a frozen disk.
    pub(super) async fn stop(&self) {
        self.is_stopped.set(true);
        if let Ok(node) = self.running_node() {
            node.step_down().await;
            let _ = Runtime::timeout(node.timings.frozen_after(), node.stop()).await;
        }
    }

    /// Starts the tasks of a node.
    fn run(self: &Rc<Self>, node: Rc<RaftNode<P>>) {
        Runtime::spawn(Rc::clone(self).supervise(Rc::clone(&node)));
        let address = self.address.clone();
        Runtime::spawn(async move {
            node.bootstrap(&address).await;
            node.maintain_entry(&address).await;
        });
    }

    /// Watches a node until it is stopped or fails.
    async fn supervise(self: Rc<Self>, node: Rc<RaftNode<P>>) {
        let (mut metrics, mut was_frozen) = (node.raft.metrics(), false);
        let cause = loop {
            let ended = metrics.wait_for(|metrics| metrics.running_state.is_err());
            let has_ended = Runtime::timeout(limits::RAFT_DISK_CHECK_INTERVAL, ended).await.is_ok();
            if node.is_stopped() {
                return;
            }
            let ended = || has_ended.then(|| "Raft ended unexpectedly".to_owned());
            if let Some(cause) = node.fatal_error().or_else(ended) {
                break cause;
            }
            let stalled_for = node.disk.stalled_for();
            let is_frozen =
                stalled_for >= node.timings.frozen_after() + node.peers.timeout_extension();
            // One check proves nothing, because the whole process may have been paused.
            if is_frozen && was_frozen {
                break node.disk.frozen_error().to_string();
            }
            was_frozen = is_frozen;
            if stalled_for < limits::RAFT_DISK_CHECK_INTERVAL {
                self.on_working();
            }
        };
        self.on_failure(cause);
        self.restart_with_backoff().await;
    }

    fn on_working(&self) {
        if self.failure.take().is_some() {
            let attempts = self.attempts.take();
            tracing::info!(target: "rollcall::meta::raft", attempts, "Raft resumed on this node");
        }
    }

    fn on_failure(&self, cause: String) {
        if self.failure.borrow().is_none() {
            tracing::error!(
                target: "rollcall::meta::raft",
                trouble = cause,
                "Raft stopped on this node; it resumes by itself when the disk works again"
            );
        }
        self.failure.replace(Some(cause));
        self.node().fail();
    }

    /// Closes the file of the failed node, and retries until another node runs.
    async fn restart_with_backoff(self: Rc<Self>) {
        let mut failed_at = Instant::now();
        self.node().stop().await;
        loop {
            let attempts = self.attempts.get();
            self.attempts.set(attempts.saturating_add(1));
            let delay = restart_delay(self.setup.timings.election_timeout, attempts);
            Runtime::sleep_until(failed_at + delay).await;
            let Err(why) = self.restart().await else {
                return;
            };
            self.failure.replace(Some(why));
            failed_at = Instant::now();
        }
    }

    /// Starts another node from the file, unless the member has stopped.
    async fn restart(self: &Rc<Self>) -> Result<(), String> {
        if self.is_stopped.get() {
            return Ok(());
        }
        let disk = self.storage.reopen().await?;
        let node = RaftNode::start(disk, &self.setup).await;
        let node = node.map_err(|error| error.to_string())?;
        if self.is_stopped.get() {
            node.stop().await;
        } else {
            self.node.replace(Rc::clone(&node));
            self.run(node);
        }
        Ok(())
    }
}

/// The pause before a restart. It outlasts an election: a leader that restarted sooner would lead again, on a disk that may fail again.
fn restart_delay(election_timeout: Duration, attempts: u32) -> Duration {
    let shortest = 2 * election_timeout;
    let doubled = shortest.saturating_mul(2_u32.saturating_pow(attempts));
    doubled.min(limits::RAFT_RESTART_DELAY_MAX).max(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restart_delay_doubles_up_to_its_limit_and_outlasts_an_election() {
        let delay_ms = |timeout_ms, attempts| {
            restart_delay(Duration::from_millis(timeout_ms), attempts).as_millis()
        };

        let delays = [0, 1, 2, u32::MAX].map(|attempts| delay_ms(700, attempts));

        assert_eq!(delays, [1_400, 2_800, 5_000, 5_000]);
        assert_eq!(delay_ms(10_000, 3), 20_000);
    }
}
