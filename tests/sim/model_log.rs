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
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Outcome, next_generation};
use rollcall_core::meta::consensus::{Consensus, Leadership, NotCommitted, Place, Proposal, Told};
use rollcall_core::model::names::NodeId;

/// The result of a proposal, with the log index that its node must reach before it gets the result.
type Answer = (Place, Proposal, Result<Outcome, NotCommitted>);

/// The world's handle to the log.
#[derive(Clone, Default)]
pub(crate) struct ModelLog(Rc<RefCell<Log>>);

#[derive(Default)]
struct Log {
    /// The commands after `compacted`.
    commands: Vec<ClusterCommand>,
    compacted: u64,
    /// The state at `compacted`. `newest` is the state after all commands.
    base: ClusterState,
    newest: ClusterState,
    leader: Option<NodeId>,
    term: u64,
    under_way: VecDeque<(NodeId, Proposal, ClusterCommand)>,
    /// Commands that were in flight to the previous leader. They may still commit.
    strays: VecDeque<ClusterCommand>,
    nodes: BTreeMap<NodeId, Follower>,
}

/// How much of the log one node has received, and how much it may receive.
#[derive(Default)]
struct Follower {
    is_cut: bool,
    told: u64,
    known: u64,
    leadership: Leadership,
    answers: VecDeque<Answer>,
}

/// One node's handle to the log.
pub(crate) struct ModelConsensus(NodeId, Rc<RefCell<Log>>);

impl ModelLog {
    /// Starts a process of this node. It receives the log from the beginning.
    pub(crate) fn start(&self, node: NodeId) -> ModelConsensus {
        let mut log = self.0.borrow_mut();
        log.under_way.retain(|(by, ..)| *by != node);
        log.nodes.insert(node, Follower::default());
        ModelConsensus(node, Rc::clone(&self.0))
    }

    /// Makes this node the leader, with all committed commands. The previous leader finds out at
    /// its next poll.
    pub(crate) fn lead(&self, node: NodeId) {
        let mut log = self.0.borrow_mut();
        log.lose_under_way();
        log.term += 1;
        log.leader = Some(node);
        let newest = log.last();
        log.node(node).known = newest;
    }

    /// Leaves the cluster without a leader.
    pub(crate) fn depose(&self) {
        let mut log = self.0.borrow_mut();
        log.lose_under_way();
        log.leader = None;
    }

    /// Sets whether this node is partitioned from all others.
    pub(crate) fn cut(&self, node: NodeId, is_cut: bool) {
        self.0.borrow_mut().node(node).is_cut = is_cut;
    }

    /// Commits the oldest proposal, and returns whether there was one. A partitioned leader commits
    /// nothing.
    pub(crate) fn commit(&self) -> bool {
        self.commit_and(|place, proposal, outcome| (place, proposal, Ok(outcome)))
    }

    /// Like `commit`, but the proposer never learns the outcome.
    pub(crate) fn commit_unanswered(&self) -> bool {
        self.commit_and(|_, proposal, _| (Place(0), proposal, Err(NotCommitted::Unknown)))
    }

    /// Commits a command whose proposer was told that the outcome is unknown. Returns whether there
    /// was one.
    pub(crate) fn commit_stray(&self) -> bool {
        let mut log = self.0.borrow_mut();
        let stray = log.strays.pop_front().filter(|_| log.leader.is_some());
        stray.is_some_and(|command| {
            // No node receives the outcome.
            let _ = log.take(command);
            true
        })
    }

    /// Commits an operator's command at once, since an operator retries until there is a leader.
    pub(crate) fn order(&self, command: ClusterCommand) {
        // No node waits for the outcome.
        let _ = self.0.borrow_mut().take(command);
    }

    /// Discards everything except what this node has received, and continues from that in a new
    /// generation.
    pub(crate) fn begin_anew(&self, node: NodeId) {
        let mut log = self.0.borrow_mut();
        log.lose_under_way();
        log.strays.clear();
        log.leader = None;
        let told = log.node(node).told;
        let known = usize::try_from(told.saturating_sub(log.compacted)).expect("few commands");
        let mut state = log.base.clone();
        for command in &log.commands[..known] {
            let _ = state.apply(command.clone());
        }
        state.begin_anew();
        log.compacted = next_generation(log.last());
        log.commands.clear();
        (log.base, log.newest) = (state.clone(), state);
    }

    /// The state after all commands.
    pub(crate) fn newest(&self) -> Ref<'_, ClusterState> {
        Ref::map(self.0.borrow(), |log| &log.newest)
    }

    fn commit_and(&self, answer: impl FnOnce(Place, Proposal, Outcome) -> Answer) -> bool {
        let mut log = self.0.borrow_mut();
        if log.leader.is_none_or(|leader| log.node(leader).is_cut) {
            return false;
        }
        let Some((by, proposal, command)) = log.under_way.pop_front() else {
            return false;
        };
        let outcome = log.take(command);
        let answer = answer(Place(log.last()), proposal, outcome);
        // Bounded by the proposals in flight, of which this was one.
        log.node(by).answers.push_back(answer);
        true
    }

    /// Lets this node receive `places` more entries.
    pub(crate) fn inform(&self, node: NodeId, places: u64) {
        let mut log = self.0.borrow_mut();
        let last = log.last();
        let follower = log.node(node);
        if !follower.is_cut {
            follower.known = (follower.known + places).min(last);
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

impl Log {
    fn last(&self) -> u64 {
        self.compacted + self.commands.len() as u64
    }

    fn node(&mut self, node: NodeId) -> &mut Follower {
        self.nodes.entry(node).or_default()
    }

    fn take(&mut self, command: ClusterCommand) -> Outcome {
        let outcome = self.newest.apply(command.clone());
        self.commands.push(command);
        outcome
    }

    fn lose_under_way(&mut self) {
        self.strays.clear();
        for (by, proposal, command) in std::mem::take(&mut self.under_way) {
            self.node(by).refuse(proposal, NotCommitted::Unknown);
            self.strays.push_back(command);
        }
    }

    fn leadership_for(&self, node: NodeId, follower: &Follower) -> Leadership {
        match self.leader {
            _ if follower.is_cut => Leadership::Nobody,
            Some(leader) if leader == node => Leadership::Leads { term: self.term },
            Some(leader) => Leadership::Follows(leader),
            None => Leadership::Nobody,
        }
    }

    /// The next event for a node. A result follows its log entry at once. Commands precede a
    /// leadership change, so a leader has applied everything before its term.
    fn next_for(&mut self, node: NodeId, me: &mut Follower) -> Option<Told> {
        let is_ready = |(place, ..): &mut Answer| place.0 <= me.told;
        if let Some((_, proposal, answer)) = me.answers.pop_front_if(is_ready) {
            return Some(Told::Answered(proposal, answer));
        }
        if me.told < me.known.min(self.compacted) {
            me.told = self.compacted;
            me.known = me.known.max(me.told);
            return Some(Told::Jumped(Place(me.told), Box::new(self.base.clone())));
        }
        if me.told < me.known {
            let command = self.commands[(me.told - self.compacted) as usize].clone();
            me.told += 1;
            return Some(Told::Committed(Place(me.told), command));
        }
        let leadership = self.leadership_for(node, me);
        (leadership != me.leadership).then(|| {
            me.leadership = leadership;
            Told::Leadership(leadership)
        })
    }
}

impl Follower {
    fn refuse(&mut self, proposal: Proposal, why: NotCommitted) {
        // Bounded by what a node proposes between two polls.
        self.answers.push_back((Place(0), proposal, Err(why)));
    }
}

impl Consensus for ModelConsensus {
    fn propose(&mut self, proposal: Proposal, command: ClusterCommand) {
        let mut log = self.1.borrow_mut();
        let reaches = log.leader.is_some_and(|leader| !log.node(leader).is_cut);
        let is_busy = log.under_way.len() >= limits::PROPOSALS_UNDER_WAY_MAX;
        let me = log.node(self.0);
        match () {
            () if me.is_cut || !reaches => me.refuse(proposal, NotCommitted::NoLeader),
            () if is_busy => me.refuse(proposal, NotCommitted::Busy),
            () => log.under_way.push_back((self.0, proposal, command)),
        }
    }

    fn next(&mut self) -> Option<Told> {
        let log = &mut *self.1.borrow_mut();
        let mut me = log.nodes.remove(&self.0)?;
        let told = log.next_for(self.0, &mut me);
        log.nodes.insert(self.0, me);
        told
    }
}
