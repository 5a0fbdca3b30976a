//! A model of the Raft log for simulated clusters: one shared log that each node learns of as late
//! as the world decides.
//!
//! It implements `Consensus` and does everything that the trait allows: proposals are lost,
//! responses are lost although their commands commit, followers lag or skip ahead by snapshot, and
//! leaders are deposed without notice.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterState, CommandResult, next_generation};
use rollcall_meta_core::consensus::{
    Consensus, ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_protocol::model::names::NodeId;

/// The result of a proposal, with the log index that its node must reach before it gets the result.
type ProposalAnswer = (LogIndex, ProposalId, Result<CommandResult, NotCommitted>);

/// The world's handle to the log.
#[derive(Clone, Default)]
pub(crate) struct ModelLog(Rc<RefCell<SharedLog>>);

#[derive(Default)]
struct SharedLog {
    /// The commands after `compacted`.
    commands: Vec<ClusterCommand>,
    compacted: u64,
    /// The state at `compacted`. `newest` is the state after all commands.
    base: ClusterState,
    newest: ClusterState,
    leader: Option<NodeId>,
    term: u64,
    in_flight: VecDeque<(NodeId, ProposalId, ClusterCommand)>,
    /// Commands that were in flight to the previous leader. They may still commit.
    orphans: VecDeque<ClusterCommand>,
    nodes: BTreeMap<NodeId, ModelFollower>,
}

/// How much of the log one node has received, and how much it may receive.
#[derive(Default)]
struct ModelFollower {
    is_cut: bool,
    delivered: u64,
    available: u64,
    leadership: Leadership,
    /// The leadership that another node has passed on, if this one does not take part in Raft.
    relayed: Option<Leadership>,
    /// A former leader whose heartbeats still reach this node.
    stale_leader: Option<NodeId>,
    answers: VecDeque<ProposalAnswer>,
}

/// One node's handle to the log.
pub(crate) struct ModelConsensus(NodeId, Rc<RefCell<SharedLog>>);

impl ModelLog {
    /// Starts a process of this node. It receives the log from the beginning.
    pub(crate) fn start(&self, node: NodeId) -> ModelConsensus {
        let mut log = self.0.borrow_mut();
        log.in_flight.retain(|(by, ..)| *by != node);
        log.nodes.insert(node, ModelFollower::default());
        ModelConsensus(node, Rc::clone(&self.0))
    }

    /// Like `start`, but the process needs no leader to receive what its predecessor had.
    pub(crate) fn restart(&self, node: NodeId) -> ModelConsensus {
        let saved = self.0.borrow_mut().node(node).delivered;
        let consensus = self.start(node);
        self.0.borrow_mut().node(node).available = saved;
        consensus
    }

    /// Starts a follower that has the log up to `after`, and learns of the rest only through
    /// [`ModelConsensus::relay`].
    pub(crate) fn start_follower(&self, name: NodeId, after: LogIndex) -> ModelConsensus {
        let mut consensus = self.start(name);
        self.0.borrow_mut().node(name).delivered = after.0;
        consensus.relay(after, None);
        consensus
    }

    /// Makes this node the leader, with all committed commands. The previous leader finds out at
    /// its next poll.
    pub(crate) fn lead(&self, node: NodeId) {
        let mut log = self.0.borrow_mut();
        log.lose_in_flight();
        log.term += 1;
        log.leader = Some(node);
        let newest = log.last();
        log.node(node).available = newest;
    }

    /// Leaves the cluster without a leader.
    pub(crate) fn depose(&self) {
        let mut log = self.0.borrow_mut();
        log.lose_in_flight();
        log.leader = None;
    }

    /// Sets whether this node is partitioned from all others.
    pub(crate) fn cut(&self, node: NodeId, is_cut: bool) {
        self.0.borrow_mut().node(node).is_cut = is_cut;
    }

    /// Sets the former leader that this node names while it reaches no other.
    pub(crate) fn set_stale_leader(&self, node: NodeId, leader: Option<NodeId>) {
        self.0.borrow_mut().node(node).stale_leader = leader;
    }

    /// Commits the oldest proposal, and returns whether there was one. A partitioned leader commits
    /// nothing.
    pub(crate) fn commit(&self) -> bool {
        self.commit_and(|log_index, proposal, outcome| (log_index, proposal, Ok(outcome)))
    }

    /// Like `commit`, but the proposer never learns the outcome.
    pub(crate) fn commit_unanswered(&self) -> bool {
        self.commit_and(|_, proposal, _| (LogIndex(0), proposal, Err(NotCommitted::Unknown)))
    }

    /// Commits a command whose proposer was told that the outcome is unknown. Returns whether there
    /// was one.
    pub(crate) fn commit_orphan(&self) -> bool {
        let mut log = self.0.borrow_mut();
        let stray = log.orphans.pop_front().filter(|_| log.leader.is_some());
        stray.is_some_and(|command| {
            // No node receives the outcome.
            let _ = log.append(command);
            true
        })
    }

    /// Commits an operator's command at once, since an operator retries until there is a leader.
    pub(crate) fn commit_admin_command(&self, command: ClusterCommand) {
        // No node waits for the outcome.
        let _ = self.0.borrow_mut().append(command);
    }

    /// Discards everything except what this node has received, and continues from that in a new
    /// generation.
    pub(crate) fn start_generation(&self, node: NodeId) {
        let mut log = self.0.borrow_mut();
        log.lose_in_flight();
        log.orphans.clear();
        log.leader = None;
        let told = log.node(node).delivered;
        let known = usize::try_from(told.saturating_sub(log.compacted)).expect("few commands");
        let mut state = log.base.clone();
        for command in &log.commands[..known] {
            let _ = state.apply(command.clone());
        }
        state.start_generation();
        log.compacted = next_generation(log.last());
        log.commands.clear();
        (log.base, log.newest) = (state.clone(), state);
    }

    /// The state after all commands.
    pub(crate) fn newest(&self) -> Ref<'_, ClusterState> {
        Ref::map(self.0.borrow(), |log| &log.newest)
    }

    /// The number of committed commands, including those that changed nothing.
    pub(crate) fn commit_count(&self) -> u64 {
        self.0.borrow().last()
    }

    fn commit_and(
        &self,
        answer: impl FnOnce(LogIndex, ProposalId, CommandResult) -> ProposalAnswer,
    ) -> bool {
        let mut log = self.0.borrow_mut();
        if log.leader.is_none_or(|leader| log.node(leader).is_cut) {
            return false;
        }
        let Some((by, proposal, command)) = log.in_flight.pop_front() else {
            return false;
        };
        let outcome = log.append(command);
        let answer = answer(LogIndex(log.last()), proposal, outcome);
        // Bounded by the proposals in flight, of which this was one.
        log.node(by).answers.push_back(answer);
        true
    }

    /// Lets this node receive `places` more entries.
    pub(crate) fn inform(&self, node: NodeId, entries: u64) {
        let mut log = self.0.borrow_mut();
        let last = log.last();
        let follower = log.node(node);
        if !follower.is_cut {
            follower.available = (follower.available + entries).min(last);
        }
    }

    /// Compacts the log. A node that lacks the dropped commands gets a snapshot.
    pub(crate) fn compact(&self) {
        let mut log = self.0.borrow_mut();
        log.compacted = log.last();
        log.base = log.newest.clone();
        log.commands.clear();
    }
}

impl SharedLog {
    fn last(&self) -> u64 {
        self.compacted + self.commands.len() as u64
    }

    fn node(&mut self, node: NodeId) -> &mut ModelFollower {
        self.nodes.entry(node).or_default()
    }

    fn append(&mut self, command: ClusterCommand) -> CommandResult {
        let outcome = self.newest.apply(command.clone());
        self.commands.push(command);
        outcome
    }

    fn lose_in_flight(&mut self) {
        self.orphans.clear();
        for (by, proposal, command) in std::mem::take(&mut self.in_flight) {
            self.node(by).refuse(proposal, NotCommitted::Unknown);
            self.orphans.push_back(command);
        }
    }

    fn leadership_for(&self, node: NodeId, follower: &ModelFollower) -> Leadership {
        if let Some(relayed) = follower.relayed {
            return relayed;
        }
        match self.leader.filter(|_| !follower.is_cut) {
            Some(leader) if leader == node => Leadership::Leader { term: self.term },
            Some(leader) => Leadership::Follower(leader),
            None => follower.stale_leader.map_or(Leadership::NoLeader, Leadership::Follower),
        }
    }

    fn has_event_for(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|me| {
            !me.answers.is_empty()
                || me.delivered < me.available
                || me.leadership != self.leadership_for(node, me)
        })
    }

    /// The next event for a node. A result follows its log entry at once. Commands precede a
    /// leadership change, so a leader has applied everything before its term.
    fn next_for(&mut self, node: NodeId, me: &mut ModelFollower) -> Option<ConsensusEvent> {
        let is_ready = |(log_index, ..): &mut ProposalAnswer| log_index.0 <= me.delivered;
        if let Some((_, proposal, answer)) = me.answers.pop_front_if(is_ready) {
            return Some(ConsensusEvent::ProposalResult(proposal, answer));
        }
        if me.delivered < me.available.min(self.compacted) {
            me.delivered = self.compacted;
            me.available = me.available.max(me.delivered);
            return Some(ConsensusEvent::Snapshot(
                LogIndex(me.delivered),
                Box::new(self.base.clone()),
            ));
        }
        if me.delivered < me.available {
            let command = self.commands[(me.delivered - self.compacted) as usize].clone();
            me.delivered += 1;
            return Some(ConsensusEvent::Committed(LogIndex(me.delivered), command));
        }
        let leadership = self.leadership_for(node, me);
        (leadership != me.leadership).then(|| {
            me.leadership = leadership;
            ConsensusEvent::Leadership(leadership)
        })
    }
}

impl ModelFollower {
    fn refuse(&mut self, proposal: ProposalId, why: NotCommitted) {
        // Bounded by what a node proposes between two polls.
        self.answers.push_back((LogIndex(0), proposal, Err(why)));
    }
}

impl ModelConsensus {
    /// Passes on what another node knows. Proposals go through that node.
    pub(crate) fn relay(&mut self, index: LogIndex, leader: Option<NodeId>) {
        let mut log = self.1.borrow_mut();
        let me = log.node(self.0);
        me.available = me.available.max(index.0);
        me.relayed = Some(leader.map_or(Leadership::NoLeader, Leadership::Follower));
        me.is_cut = leader.is_none();
    }

    /// Refuses proposals until the next `relay`.
    pub(crate) fn disconnect(&mut self) {
        self.1.borrow_mut().node(self.0).is_cut = true;
    }
}

impl Consensus for ModelConsensus {
    fn propose(&mut self, proposal: ProposalId, command: ClusterCommand) {
        let mut log = self.1.borrow_mut();
        let reaches = log.leader.is_some_and(|leader| !log.node(leader).is_cut);
        let is_busy = log.in_flight.len() >= limits::PROPOSALS_IN_FLIGHT_MAX;
        let me = log.node(self.0);
        match () {
            () if me.is_cut || !reaches => me.refuse(proposal, NotCommitted::NoLeader),
            () if is_busy => me.refuse(proposal, NotCommitted::Busy),
            () => log.in_flight.push_back((self.0, proposal, command)),
        }
    }

    fn next(&mut self) -> Option<ConsensusEvent> {
        let log = &mut *self.1.borrow_mut();
        if !log.has_event_for(self.0) {
            return None;
        }
        let mut me = log.nodes.remove(&self.0)?;
        let told = log.next_for(self.0, &mut me);
        log.nodes.insert(self.0, me);
        told
    }
}
