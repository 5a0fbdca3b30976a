//! The sources of consensus events, and the proposals that await their results.
//!
//! Events come from the Raft thread on a meta node, and from other meta nodes over links. The
//! membership machine decides which of them run, and where proposals go.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_admin::{ProposalError, ProposalOutcome};
use rollcall_cluster::slots::TableChange;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{RunningCore, rt};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::{
    ClusterApplied, ClusterCommand, ClusterRefusal, CommandResult, CommitSize,
};
use rollcall_meta_core::consensus::{ConsensusEvent, LogIndex, NotCommitted, ProposalId};
use rollcall_meta_core::membership::{Event, Source};
use rollcall_protocol::machine::Instant;
use rollcall_raft::raft::{LatencyTotals, RaftHandle, RaftStatus};

use super::follower::MetaFollower;
use super::member::ClusterMember;
use super::messages::ProposeResponse;
use crate::core_client::{CoreReplies, total_affected};

/// How long an admin command is retried after the leader is lost.
const ADMIN_COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The running sources and their pending proposals.
#[derive(Default)]
pub(super) struct ConsensusSources {
    raft: RefCell<Option<RaftHandle>>,
    follower: RefCell<Option<MetaFollower>>,
    /// The Raft threads that were started after startup.
    pub(super) raft_threads: RefCell<Vec<RunningCore>>,
    /// Set while the Raft thread is about to exit, so that later proposals would get no result.
    pub(super) is_raft_stopping: Cell<bool>,
    pending: RefCell<BTreeMap<ProposalId, PendingProposal>>,
    /// The number of commands that are being committed in pieces.
    pub(super) uploads: Cell<usize>,
    commit_size: Cell<CommitSize>,
    pub(super) commit_latency: Cell<LatencyTotals>,
}

/// A proposal that awaits its result.
struct PendingProposal {
    source: Source,
    started_at: Instant,
    /// The size of the command. `None` if it is committed in pieces, which are proposals of their own.
    bytes: Option<usize>,
    /// Set for an admin command.
    admin_command: Option<MetaCommand>,
    /// The cores' replies, once the admin command is committed and sent to them.
    core_replies: Option<CoreReplies>,
    /// `None` for a proposal of the membership machine.
    responder: Option<oneshot::Sender<ProposalResult>>,
}

/// The result of a proposal, and the replies of this node's cores to the command.
pub(super) struct ProposalResult {
    pub(super) outcome: Result<CommandResult, NotCommitted>,
    core_replies: Option<CoreReplies>,
}

impl ConsensusSources {
    /// The most bytes to commit at once.
    pub(super) fn commit_bytes_max(&self) -> usize {
        self.commit_size.get().at(Clock::monotonic())
    }

    /// Hands the cores' replies to the proposer of a committed command, if that is this node.
    pub(super) fn on_applied(&self, command: &MetaCommand, core_replies: CoreReplies) {
        let mut pending = self.pending.borrow_mut();
        let mut waiting = pending.values_mut().filter(|it| it.core_replies.is_none());
        if let Some(mine) = waiting.find(|it| it.admin_command.as_ref() == Some(command)) {
            mine.core_replies = Some(core_replies);
        }
    }

    fn on_result(&self, proposal: ProposalId, outcome: &Result<CommandResult, NotCommitted>) {
        let Some(pending) = self.pending.borrow_mut().remove(&proposal) else {
            return;
        };
        // A write that changes no config entry is answered without a commit.
        let is_committed = match outcome {
            Ok(result) if pending.admin_command.as_ref().is_some_and(MetaCommand::is_config) => {
                matches!(result, Ok(ClusterApplied::Admin(it)) if it.changed_configs() > 0)
            }
            other => other.is_ok(),
        };
        let now = Clock::monotonic();
        let elapsed = now.since(pending.started_at);
        if let Some(bytes) = pending.bytes {
            let committed_bytes = if is_committed { bytes } else { 0 };
            self.commit_size.update(|size| size.after_commit(now, committed_bytes, elapsed));
            if is_committed {
                let mut commits = self.commit_latency.get();
                commits.add(elapsed);
                self.commit_latency.set(commits);
            }
        }
        if let Some(responder) = pending.responder {
            // The proposer may have been cancelled.
            let _ = responder.send(ProposalResult {
                outcome: outcome.clone(),
                core_replies: pending.core_replies,
            });
        }
    }

    /// Hands a command to a source. Returns `false` if that takes no more.
    fn submit(&self, source: Source, proposal: ProposalId, command: ClusterCommand) -> bool {
        match (source, &*self.raft.borrow(), &*self.follower.borrow()) {
            (Source::Raft, Some(raft), _) => {
                !self.is_raft_stopping.get() && raft.propose(proposal, command).is_ok()
            }
            (Source::Links, _, Some(follower)) => follower.propose(proposal, command).is_ok(),
            _ => false,
        }
    }
}

impl ClusterMember {
    /// This node's Raft member, on a meta node.
    pub(super) fn raft_handle(&self) -> Option<RaftHandle> {
        self.sources.raft.borrow().clone()
    }

    /// The Raft status, on a meta node.
    pub(super) fn raft_status(&self) -> Option<RaftStatus> {
        self.raft_handle()?.health()
    }

    /// Starts to use a Raft member, or stops because it has exited.
    pub(super) fn set_raft(self: &Rc<Self>, raft: Option<RaftHandle>) {
        self.sources.raft.replace(raft.clone());
        let mut pending = self.sources.pending.borrow_mut();
        pending.retain(|_, it| it.source != Source::Raft);
        drop(pending);
        self.handle(Event::MetaRole(raft.is_some()));
        let (Some(raft), member) = (raft, Rc::clone(self)) else {
            return;
        };
        rt::spawn(async move {
            loop {
                for event in raft.next().await {
                    let is_current = member.raft_handle().is_some_and(|it| it.is_same(&raft));
                    member.on_consensus(Source::Raft, is_current, event);
                }
            }
        });
    }

    /// Starts polling the meta nodes.
    pub(super) fn start_following(self: &Rc<Self>, after: LogIndex) {
        let follower = MetaFollower::start(self.links.clone(), after);
        self.sources.follower.replace(Some(follower.clone()));
        self.name_meta_nodes();
        let member = Rc::clone(self);
        rt::spawn(async move {
            while let Some(events) = follower.next().await {
                for event in events {
                    let current = member.sources.follower.borrow().clone();
                    let is_current = current.is_some_and(|it| it.is_same(&follower));
                    member.on_consensus(Source::Links, is_current, event);
                }
            }
        });
    }

    /// Passes the meta nodes of the member list to the follower, if one is running.
    pub(super) fn name_meta_nodes(&self) {
        if let Some(follower) = &*self.sources.follower.borrow() {
            let state = self.state();
            let metas = state.nodes().filter(|node| node.roles.meta);
            follower.set_meta_nodes(metas.map(|node| node.id));
        }
    }

    pub(super) fn stop_following(&self) {
        if let Some(follower) = self.sources.follower.take() {
            follower.stop();
        }
    }

    /// A source that was stopped still delivers its results, and the commands before them. Only its
    /// view of the leader is outdated.
    pub(super) fn on_consensus(
        self: &Rc<Self>,
        source: Source,
        is_current: bool,
        event: ConsensusEvent,
    ) {
        match &event {
            ConsensusEvent::ProposalResult(proposal, outcome) => {
                self.sources.on_result(*proposal, outcome)
            }
            ConsensusEvent::Leadership(_) if !is_current => return,
            _ => {}
        }
        self.handle(Event::Consensus(source, event));
    }

    /// Stops the Raft thread, if there is one. Returns the threads started after startup, to be
    /// joined.
    pub(crate) fn stop(&self) -> Vec<RunningCore> {
        if let Some(raft) = self.raft_handle() {
            raft.stop();
        }
        self.sources.raft_threads.take()
    }

    /// Proposes a command, in pieces if it exceeds `bytes_max`. The result goes to the machine, and to `responder` if there is one.
    pub(super) fn submit(
        self: &Rc<Self>,
        source: Source,
        proposal: ProposalId,
        command: ClusterCommand,
        bytes_max: usize,
        responder: Option<oneshot::Sender<ProposalResult>>,
    ) {
        let bytes = bincode::serialized_size(&command).map_or(usize::MAX, |it| it as usize);
        let is_split = matches!(command, ClusterCommand::Admin(_))
            && bytes > bytes_max
            && self.state().settings().is_upgraded();
        let pending = PendingProposal {
            source,
            started_at: Clock::monotonic(),
            bytes: (!is_split).then_some(bytes),
            admin_command: match &command {
                ClusterCommand::Admin(command) => Some(command.clone()),
                _ => None,
            },
            core_replies: None,
            responder,
        };
        // Bounded by the sources' limits of pending proposals.
        self.sources.pending.borrow_mut().insert(proposal, pending);
        if is_split && let ClusterCommand::Admin(command) = &command {
            return rt::spawn(Rc::clone(self).upload(source, proposal, command.clone()));
        }
        if !self.sources.submit(source, proposal, command) {
            let busy = ConsensusEvent::ProposalResult(proposal, Err(NotCommitted::Busy));
            self.on_consensus(source, true, busy);
        }
    }

    async fn propose_to(
        self: &Rc<Self>,
        source: Source,
        command: ClusterCommand,
        bytes_max: usize,
    ) -> ProposalResult {
        let (responder, result) = oneshot::channel();
        let proposal = self.machine.borrow_mut().next_proposal_id();
        self.submit(source, proposal, command, bytes_max, Some(responder));
        result
            .await
            .unwrap_or(ProposalResult { outcome: Err(NotCommitted::Unknown), core_replies: None })
    }

    pub(super) async fn propose(self: &Rc<Self>, command: ClusterCommand) -> ProposalResult {
        let source = self.machine().source();
        self.propose_to(source, command, self.sources.commit_bytes_max()).await
    }

    /// Commits a command for another node. It is never passed on over a link, so it cannot circle.
    pub(super) async fn on_propose(self: Rc<Self>, command: ClusterCommand) -> ProposeResponse {
        let outcome =
            self.propose_to(Source::Raft, command, limits::COMMAND_PIECE_BYTES_MAX).await.outcome?;
        Ok((self.last_index(), outcome))
    }

    /// Commits an admin command and waits until this node's cores have applied it.
    pub(crate) async fn commit_admin_command(
        self: Rc<Self>,
        command: MetaCommand,
    ) -> Result<ProposalOutcome, ProposalError> {
        let is_config = command.is_config();
        let result = self.propose_with_retry(command).await;
        match result.outcome.map_err(ProposalError::NotCommitted)? {
            Ok(ClusterApplied::Admin(applied)) => {
                // Without a command of its own, the result rests on earlier ones.
                let barrier =
                    || Some(self.node.settings.upgrade().filter(|_| is_config)?.sync_cores());
                let replies = result.core_replies.or_else(barrier);
                let affected = total_affected(replies.unwrap_or_default()).await;
                affected
                    .map(|affected| ProposalOutcome { applied, affected })
                    .map_err(ProposalError::NoResponse)
            }
            Err(ClusterRefusal::Admin(refusal)) => Err(ProposalError::Refused(refusal)),
            // Another node returned an outcome that does not match the command.
            Ok(_) | Err(_) => Err(ProposalError::NotCommitted(NotCommitted::Unknown)),
        }
    }

    /// Proposes again if the leader was lost before it responded, or if the meta node that took the
    /// command cannot write its log and another may. A batch of configuration writes is applied only
    /// once, and the other admin commands are idempotent.
    async fn propose_with_retry(self: &Rc<Self>, mut command: MetaCommand) -> ProposalResult {
        let started_at = Clock::monotonic();
        loop {
            let mut result = self.propose(ClusterCommand::Admin(command.clone())).await;
            let is_lost =
                matches!(result.outcome, Err(NotCommitted::Unknown | NotCommitted::LogFailed));
            if let MetaCommand::ConfigBatch(batch) | MetaCommand::RecordedBatch(batch, _) =
                &mut command
            {
                // The failure of a retry says nothing about the earlier proposal.
                if batch.is_retry && !matches!(result.outcome, Ok(Ok(_))) {
                    result.outcome = Err(NotCommitted::Unknown);
                }
                batch.is_retry |= result.outcome == Err(NotCommitted::Unknown);
            }
            // While nodes lack CPU, a lost leader is replaced this much later.
            let timeout = ADMIN_COMMAND_TIMEOUT + self.local.timeout_extension();
            if !is_lost || Clock::monotonic().since(started_at) >= timeout {
                return result;
            }
            rt::sleep(limits::PROPOSAL_RETRY).await;
        }
    }

    /// Commits a change of the slot table that an operator requested.
    pub(crate) async fn change_slots(
        self: Rc<Self>,
        change: TableChange,
    ) -> Result<(), ProposalError> {
        let result = self.propose(ClusterCommand::Slots(change)).await;
        let outcome = result.outcome.map_err(ProposalError::NotCommitted)?;
        let unknown = |_| ProposalError::NotCommitted(NotCommitted::Unknown);
        outcome.map(drop).map_err(unknown)
    }
}
