//! This node's membership in the cluster: its replica of the cluster state, and the actions that
//! follow from changes to it.
//!
//! Consensus events come from the Raft thread on a meta node, and from a meta node over a link
//! elsewhere. Admin commands go to the data cores in commit order once the node is in sync: this
//! incarnation is in the member list, so the node has applied everything that was committed before
//! it started.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::{
    ClusterApplied, ClusterCommand, ClusterRefusal, ClusterState, CommandResult, NodeRecord,
};
use rollcall_core::meta::consensus::{
    ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_core::meta::leases::NodeLeases;
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{RunningCore, rt};
use rollcall_io::links::{LinkEndpoint, Links};
use rollcall_io::signal::Signals;

use super::client_balance::ClientCounts;
use super::follower::MetaFollower;
use super::local_node::LocalNode;
use super::messages::{FollowRequest, FollowResponse, LeaseRenewal, ProposeResponse};
use super::recent::RecentCommands;
use super::slots::SlotManager;
use crate::admin::{ProposalError, ProposalOutcome};
use crate::meta::raft::{LatencyTotals, RaftHandle, RaftOptions, RaftStatus};
use crate::node::admin_settings::AdminSettings;
use crate::node::core_client::{CoreReplies, total_affected};
use crate::runtime::systemd;

/// How often startup checks for signals while it waits for the cluster.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an admin command is retried after the leader is lost.
const ADMIN_COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a command is proposed again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The source of consensus events. Clones refer to the same source.
#[derive(Clone)]
pub(super) enum ConsensusSource {
    Raft(RaftHandle),
    Links(MetaFollower),
}

impl ConsensusSource {
    async fn next(&self) -> Vec<ConsensusEvent> {
        match self {
            Self::Raft(handle) => handle.next().await.collect(),
            Self::Links(follower) => follower.next().await.collect(),
        }
    }

    fn propose(&self, proposal: ProposalId, command: ClusterCommand) -> Result<(), ProposalId> {
        match self {
            Self::Raft(handle) => handle.propose(proposal, command),
            Self::Links(follower) => follower.propose(proposal, command),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Raft(one), Self::Raft(other)) => one.is_same(other),
            (Self::Links(one), Self::Links(other)) => one.is_same(other),
            _ => false,
        }
    }
}

/// A proposal that awaits its result.
pub(super) struct PendingProposal {
    command: ClusterCommand,
    started_at: Instant,
    /// The cores' replies, once the command is committed and sent to them.
    core_replies: Option<CoreReplies>,
    responder: oneshot::Sender<ProposalResult>,
}

/// The result of a proposal, and the replies of this node's cores to the command.
pub(super) struct ProposalResult {
    pub(super) outcome: Result<CommandResult, NotCommitted>,
    core_replies: Option<CoreReplies>,
}

/// The configuration of a cluster member.
pub(super) struct MemberOptions {
    /// The entry that this node wants in the member list.
    pub(super) me: NodeRecord,
    pub(super) raft_options: RaftOptions,
    /// The configured number of replicas of each slot.
    pub(super) replicas: usize,
    /// How long other nodes must have too few clients before this node sheds some.
    pub(super) balance_after: Duration,
    /// The saved admin settings belong to a standalone node.
    pub(super) was_standalone: bool,
}

/// This node as a member of its cluster.
pub(crate) struct ClusterMember {
    pub(super) local: Arc<LinkEndpoint>,
    pub(super) links: Links,
    pub(super) source: RefCell<ConsensusSource>,
    /// Used if the node is, or becomes, a meta node.
    pub(super) raft_options: RaftOptions,
    /// The Raft threads that were started after startup.
    pub(super) raft_threads: RefCell<Vec<RunningCore>>,
    pub(super) node: LocalNode,
    /// The entry that this node wants in the member list.
    pub(super) me: RefCell<NodeRecord>,
    pub(super) state: RefCell<ClusterState>,
    pub(super) last_index: Cell<LogIndex>,
    pub(super) leadership: Cell<Leadership>,
    pub(super) recent: RefCell<RecentCommands>,
    pub(super) pending: RefCell<BTreeMap<ProposalId, PendingProposal>>,
    pub(super) next_proposal: Cell<u64>,
    pub(super) leases: RefCell<NodeLeases>,
    pub(super) slots: SlotManager,
    pub(super) clients: ClientCounts,
    pub(super) is_in_sync: Cell<bool>,
    /// The saved admin settings belong to a standalone node.
    pub(super) was_standalone: Cell<bool>,
    pub(super) is_joining: Cell<bool>,
    pub(super) was_refused: Cell<bool>,
    pub(super) is_importing_settings: Cell<bool>,
    /// An orderly stop has begun. The node stays a member until it leaves.
    pub(super) is_stopping: Cell<bool>,
    /// The node has begun to leave, and neither renews its lease nor joins again.
    pub(super) is_leaving: Cell<bool>,
    pub(super) has_left: Cell<bool>,
    /// The meta role is being started or stopped.
    pub(super) is_changing_roles: Cell<bool>,
    /// Set while the source of consensus events is about to stop.
    pub(super) rejects_proposals: Cell<bool>,
    /// This node, as the leader, is removing dead nodes.
    pub(super) is_removing_nodes: Cell<bool>,
    pub(super) commit_latency: Cell<LatencyTotals>,
    pub(super) wakers: RefCell<Vec<Waker>>,
}

impl ClusterMember {
    pub(super) fn new(
        options: MemberOptions,
        links: Links,
        source: ConsensusSource,
        node: LocalNode,
    ) -> Self {
        let MemberOptions {
            me,
            raft_options,
            replicas,
            balance_after,
            was_standalone,
        } = options;
        Self {
            local: Arc::clone(&raft_options.local),
            slots: SlotManager::new(replicas),
            clients: ClientCounts::new(me.id, balance_after),
            links,
            source: RefCell::new(source),
            raft_options,
            raft_threads: RefCell::default(),
            node,
            me: RefCell::new(me),
            state: RefCell::default(),
            last_index: Cell::default(),
            leadership: Cell::default(),
            recent: RefCell::default(),
            pending: RefCell::default(),
            next_proposal: Cell::default(),
            leases: RefCell::default(),
            is_in_sync: Cell::default(),
            was_standalone: Cell::new(was_standalone),
            is_joining: Cell::default(),
            was_refused: Cell::default(),
            is_importing_settings: Cell::default(),
            is_stopping: Cell::default(),
            is_leaving: Cell::default(),
            has_left: Cell::default(),
            is_changing_roles: Cell::default(),
            rejects_proposals: Cell::default(),
            is_removing_nodes: Cell::default(),
            commit_latency: Cell::default(),
            wakers: RefCell::default(),
        }
    }

    pub(super) fn run(self: &Rc<Self>) {
        rt::spawn(Rc::clone(self).listen(self.source()));
        rt::spawn(Rc::clone(self).maintain_leases());
        rt::spawn(Rc::clone(self).balance_clients());
    }

    /// The current source of consensus events.
    pub(super) fn source(&self) -> ConsensusSource {
        self.source.borrow().clone()
    }

    /// Switches to another source of consensus events.
    pub(super) fn set_source(self: &Rc<Self>, source: ConsensusSource) {
        if let ConsensusSource::Links(previous) = self.source.replace(source.clone()) {
            previous.stop();
        }
        rt::spawn(Rc::clone(self).listen(source));
    }

    /// This node's replica of the cluster state.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        self.state.borrow()
    }

    /// The node's identity on peer links.
    pub(super) fn local(&self) -> &Arc<LinkEndpoint> {
        &self.local
    }

    /// Whether the cluster was recovered without this meta node, which must then exit.
    pub(crate) fn is_excluded_by_recovery(&self) -> bool {
        self.local.is_superseded()
    }

    /// Whether this node is the Raft leader.
    pub(super) fn is_leader(&self) -> bool {
        matches!(self.leadership.get(), Leadership::Leader { .. })
    }

    /// The last applied log index.
    pub(super) fn last_index(&self) -> LogIndex {
        self.last_index.get()
    }

    /// The Raft leader, if one is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.leadership.get() {
            Leadership::NoLeader => None,
            Leadership::Follower(leader) => Some(leader),
            Leadership::Leader { .. } => Some(self.me.borrow().id),
        }
    }

    /// The entry that this node wants in the member list.
    pub(crate) fn me(&self) -> Ref<'_, NodeRecord> {
        self.me.borrow()
    }

    /// Whether the cores have the cluster's admin settings.
    pub(super) fn is_in_sync(&self) -> bool {
        self.is_in_sync.get()
    }

    /// The Raft status, on a meta node.
    pub(super) fn raft_status(&self) -> Option<RaftStatus> {
        match &*self.source.borrow() {
            ConsensusSource::Raft(handle) => handle.health(),
            ConsensusSource::Links(_) => None,
        }
    }

    /// The latency of committed proposals.
    pub(super) fn commit_latency(&self) -> LatencyTotals {
        self.commit_latency.get()
    }

    /// Waits until the node is in sync and its cores have a slot table; no client is served before.
    /// Returns `false` on a signal, or if the cluster was recovered without this node.
    pub(crate) async fn wait_in_sync(&self, signals: &mut Signals) -> bool {
        let condition = || self.is_in_sync.get() && self.has_slot_table();
        let mut logged_at = Clock::monotonic();
        while rt::timeout(SIGNAL_POLL_INTERVAL, self.wait_until(condition))
            .await
            .is_none()
        {
            if signals.take().is_some() || self.local.is_superseded() {
                return false;
            }
            let now = Clock::monotonic();
            if now.since(logged_at) >= limits::META_SYNC_LOG_INTERVAL {
                logged_at = now;
                tracing::warn!(
                    target: "rollcall::cluster::member",
                    "still waiting to join the cluster; clients are not served until then"
                );
                systemd::still_starting(
                    "waiting for the cluster",
                    2 * limits::META_SYNC_LOG_INTERVAL,
                );
            }
        }
        true
    }

    /// Commits an admin command and waits until this node's cores have applied it.
    pub(crate) async fn commit_admin_command(
        self: Rc<Self>,
        command: MetaCommand,
    ) -> Result<ProposalOutcome, ProposalError> {
        let ProposalResult {
            outcome,
            core_replies: affected,
        } = self.propose_with_retry(command).await;
        match outcome.map_err(ProposalError::NotCommitted)? {
            Ok(ClusterApplied::Admin(applied)) => {
                let affected = total_affected(affected.unwrap_or_default()).await;
                affected
                    .map(|affected| ProposalOutcome { applied, affected })
                    .map_err(ProposalError::NoResponse)
            }
            Err(ClusterRefusal::Admin(refusal)) => Err(ProposalError::Refused(refusal)),
            // Another node returned an outcome that does not match the command.
            Ok(_) | Err(_) => Err(ProposalError::NotCommitted(NotCommitted::Unknown)),
        }
    }

    /// Stops the Raft thread, if there is one. Returns the threads started after startup, to be
    /// joined.
    pub(crate) fn stop(&self) -> Vec<RunningCore> {
        if let ConsensusSource::Raft(handle) = &*self.source.borrow() {
            handle.stop();
        }
        self.raft_threads.take()
    }

    /// Serves a long poll: responds as soon as there is a new command or another leader.
    pub(super) async fn on_follow(&self, follow: FollowRequest) -> FollowResponse {
        let has_changed = || self.last_index.get() > follow.after || self.leader() != follow.leader;
        let _ = rt::timeout(limits::META_POLL_TIMEOUT, self.wait_until(has_changed)).await;
        let state = self.state.borrow();
        let recent = self.recent.borrow();
        FollowResponse {
            leader: self.leader(),
            changes: recent.changes_after(follow.after, self.last_index.get(), &state),
        }
    }

    /// Commits a command for a node without the meta role.
    pub(super) async fn on_propose(self: Rc<Self>, command: ClusterCommand) -> ProposeResponse {
        let outcome = self.propose(command).await.outcome?;
        Ok((self.last_index.get(), outcome))
    }

    /// Renews the lease of a node.
    pub(super) fn on_lease_renewal(&self, node: NodeId, renewal: LeaseRenewal) {
        let now = Clock::monotonic();
        let mut leases = self.leases.borrow_mut();
        leases.renew(now, node, renewal.incarnation);
        self.clients.record(node, renewal.clients);
    }

    /// Proposes again if the leader was lost before it responded. Admin commands are idempotent.
    async fn propose_with_retry(&self, command: MetaCommand) -> ProposalResult {
        let started_at = Clock::monotonic();
        loop {
            let result = self.propose(ClusterCommand::Admin(command.clone())).await;
            let is_lost = matches!(result.outcome, Err(NotCommitted::Unknown));
            if !is_lost || Clock::monotonic().since(started_at) >= ADMIN_COMMAND_TIMEOUT {
                return result;
            }
            rt::sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) async fn propose(&self, command: ClusterCommand) -> ProposalResult {
        let lost = |why| ProposalResult {
            outcome: Err(why),
            core_replies: None,
        };
        if self.rejects_proposals.get() {
            return lost(NotCommitted::Busy);
        }
        let proposal = ProposalId(self.next_proposal.get());
        self.next_proposal.set(proposal.0 + 1);
        let (responder, result) = oneshot::channel();
        let pending = PendingProposal {
            command: command.clone(),
            started_at: Clock::monotonic(),
            core_replies: None,
            responder,
        };
        // Bounded by the source's limit of pending proposals.
        self.pending.borrow_mut().insert(proposal, pending);
        if self.source().propose(proposal, command).is_err() {
            self.pending.borrow_mut().remove(&proposal);
            return lost(NotCommitted::Busy);
        }
        result.await.unwrap_or_else(|_| lost(NotCommitted::Unknown))
    }

    /// Handles the events of a source. After the source is replaced, only its proposal results
    /// matter.
    async fn listen(self: Rc<Self>, source: ConsensusSource) {
        loop {
            for event in source.next().await {
                if self.source.borrow().is_same(&source)
                    || matches!(event, ConsensusEvent::ProposalResult(..))
                {
                    self.on_event(event);
                }
            }
            self.reconcile();
        }
    }

    fn on_event(self: &Rc<Self>, event: ConsensusEvent) {
        match event {
            // The previous source has delivered it already.
            ConsensusEvent::Committed(index, _) if index <= self.last_index.get() => {}
            ConsensusEvent::Snapshot(index, _) if index < self.last_index.get() => {}
            ConsensusEvent::Committed(index, command) => {
                self.last_index.set(index);
                self.recent.borrow_mut().add(index, command.clone());
                let leaving = match &command {
                    ClusterCommand::NodeLeft { id, .. } => self.state().node(*id).cloned(),
                    _ => None,
                };
                let outcome = self.state.borrow_mut().apply(command.clone());
                if let Ok(done) = outcome {
                    self.on_committed(command, &done, leaving.as_ref());
                }
            }
            ConsensusEvent::Snapshot(index, state) => {
                self.last_index.set(index);
                self.recent.borrow_mut().reset(index);
                let generation = state.generation();
                let previous = self.state.replace(*state);
                if previous.parameters().is_some() && previous.generation() < generation {
                    tracing::warn!(
                        target: "rollcall::cluster::member",
                        generation,
                        "the cluster was recovered from one meta node; switching to its generation"
                    );
                    // Reconnecting refuses the peers of the earlier generation.
                    self.links.reset_all();
                }
                self.replace_settings();
            }
            ConsensusEvent::Leadership(leadership) => {
                self.leadership.set(leadership);
                if !matches!(leadership, Leadership::Leader { .. }) {
                    self.leases.borrow_mut().step_down();
                }
            }
            ConsensusEvent::ProposalResult(proposal, outcome) => {
                self.on_proposal_result(proposal, outcome)
            }
        }
        self.wake();
    }

    /// Wakes all waiting tasks to check their conditions again.
    pub(super) fn wake(&self) {
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Acts on a committed command. `leaving` is the former entry of the node that it removes.
    fn on_committed(
        &self,
        command: ClusterCommand,
        done: &ClusterApplied,
        leaving: Option<&NodeRecord>,
    ) {
        match command {
            ClusterCommand::Admin(admin_command) => {
                let Some(settings) = self.node.settings.upgrade().filter(|_| self.is_in_sync())
                else {
                    return;
                };
                let core_replies = settings.apply_committed(admin_command.clone());
                self.save(&settings);
                let command = ClusterCommand::Admin(admin_command);
                let mut pending = self.pending.borrow_mut();
                let mut mine = pending.values_mut();
                if let Some(mine) =
                    mine.find(|it| it.core_replies.is_none() && it.command == command)
                {
                    mine.core_replies = Some(core_replies);
                }
            }
            ClusterCommand::Adopt(_) => self.replace_settings(),
            ClusterCommand::NodeJoined(node) if *done != ClusterApplied::Unchanged => {
                tracing::info!(target: "rollcall::cluster::member", node = %node.name, roles = %node.roles, address = &*node.advertised.links, "node joined the cluster");
            }
            ClusterCommand::NodeLeft { id, .. } if *done != ClusterApplied::Unchanged => {
                // A node that is not listed has left already, or never joined.
                let Some(node) = leaving else { return };
                tracing::info!(
                    target: "rollcall::cluster::member",
                    node = format!("{:016x}", id.0),
                    name = &*node.name,
                    address = &*node.advertised.links,
                    "node left the cluster"
                );
            }
            _ => {}
        }
    }

    fn on_proposal_result(
        &self,
        proposal: ProposalId,
        outcome: Result<CommandResult, NotCommitted>,
    ) {
        let Some(pending) = self.pending.borrow_mut().remove(&proposal) else {
            return;
        };
        if outcome.is_ok() {
            let mut commits = self.commit_latency.get();
            commits.add(Clock::monotonic().since(pending.started_at));
            self.commit_latency.set(commits);
        }
        let core_replies = pending.core_replies;
        // The proposer may have been cancelled.
        let _ = pending.responder.send(ProposalResult {
            outcome,
            core_replies,
        });
    }

    /// Replaces the admin settings of this node and its cores with the cluster's.
    pub(super) fn replace_settings(&self) {
        if let Some(settings) = self.node.settings.upgrade().filter(|_| self.is_in_sync()) {
            let operators = self.state.borrow().settings().clone();
            settings.replace(operators);
            self.save(&settings);
        }
    }

    fn save(&self, settings: &Rc<AdminSettings>) {
        if let Some(founding) = self.state.borrow().parameters() {
            settings.save(founding.cluster);
        }
    }

    /// Waits for a condition, which is checked after every consensus event.
    pub(super) async fn wait_until(&self, condition: impl Fn() -> bool) {
        poll_fn(|context| {
            if condition() {
                return Poll::Ready(());
            }
            let mut wakers = self.wakers.borrow_mut();
            // Beyond the bound, return at once. Callers poll again anyway.
            if wakers.len() >= limits::META_FOLLOWERS_MAX {
                return Poll::Ready(());
            }
            wakers.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
