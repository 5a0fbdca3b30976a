//! Tests the model log against the contract of `Consensus`, under leader changes, lost responses
//! and lagging followers.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterState, CommandResult};
use rollcall_meta_core::consensus::{
    Consensus, ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_protocol::model::names::{DataInfoId, NodeId};

use crate::model_log::{ModelConsensus, ModelLog};
use crate::random::Random;

const NODES: u64 = 3;
const STEPS: usize = 2_000;

/// One process: its replicated state and its pending proposals.
struct ModelProcess {
    consensus: ModelConsensus,
    state: ClusterState,
    log_index: LogIndex,
    leadership: Leadership,
    /// The outcomes of the commands it applied, in order.
    outcomes: Vec<CommandResult>,
    pending: BTreeSet<ProposalId>,
    has_installed_snapshot: bool,
    proposed: u64,
}

/// The state at each log index, as computed by the first process to reach it.
type StateHistory = BTreeMap<LogIndex, ClusterState>;

impl ModelProcess {
    fn new(consensus: ModelConsensus) -> Self {
        Self {
            consensus,
            state: ClusterState::default(),
            log_index: LogIndex(0),
            leadership: Leadership::NoLeader,
            outcomes: Vec::new(),
            pending: BTreeSet::new(),
            has_installed_snapshot: false,
            proposed: 0,
        }
    }

    fn propose(&mut self, command: ClusterCommand) {
        self.proposed += 1;
        let proposal = ProposalId(self.proposed);
        self.pending.insert(proposal);
        self.consensus.propose(proposal, command);
    }

    fn poll(&mut self, history: &mut StateHistory) {
        while let Some(event) = self.consensus.next() {
            match event {
                ConsensusEvent::Committed(log_index, command) => {
                    assert_eq!(log_index.0, self.log_index.0 + 1, "a place was left out");
                    self.log_index = log_index;
                    self.outcomes.push(self.state.apply(command));
                    self.check(history);
                }
                ConsensusEvent::Snapshot(log_index, state) => {
                    assert!(log_index > self.log_index, "a jump back to {log_index:?}");
                    (self.log_index, self.state) = (log_index, *state);
                    self.has_installed_snapshot = true;
                    self.check(history);
                }
                ConsensusEvent::Leadership(leadership) => {
                    assert_ne!(leadership, self.leadership, "told twice");
                    self.leadership = leadership;
                }
                ConsensusEvent::ProposalResult(proposal, answer) => {
                    self.on_answered(proposal, answer)
                }
            }
        }
    }

    fn check(&self, history: &mut StateHistory) {
        let first = history.entry(self.log_index).or_insert_with(|| self.state.clone());
        assert_eq!(*first, self.state, "two states at {:?}", self.log_index);
    }

    fn on_answered(&mut self, proposal: ProposalId, answer: Result<CommandResult, NotCommitted>) {
        assert!(self.pending.remove(&proposal), "{proposal:?} was answered twice");
        // A snapshot may have covered the command, so that it was never applied here.
        if let (Ok(outcome), false) = (answer, self.has_installed_snapshot) {
            assert!(self.outcomes.contains(&outcome), "{outcome:?} before its command");
        }
    }
}

fn random_command(random: &mut Random) -> ClusterCommand {
    ClusterCommand::Admin(MetaCommand::Put {
        data_info_id: DataInfoId::new(&format!("value-{}", random.below(5)), "", ""),
        version: i64::try_from(random.below(1_000)).expect("small"),
        value: "text".into(),
    })
}

/// Runs one seed until every process has caught up, and returns the history.
fn run(seed: u64) -> StateHistory {
    let mut random = Random::new(seed);
    let (log, mut history) = (ModelLog::default(), StateHistory::new());
    let start = |id| ModelProcess::new(log.start(NodeId(id)));
    let mut machines: Vec<_> = (0..NODES).map(start).collect();
    for _ in 0..STEPS {
        let id = random.below(NODES);
        let (node, machine) = (NodeId(id), &mut machines[id as usize]);
        match random.below(100) {
            0..30 => machine.propose(random_command(&mut random)),
            30..55 => drop(log.commit()),
            55..58 => drop(log.commit_unanswered()),
            58..60 => drop(log.commit_orphan()),
            60..75 => log.inform(node, random.below(8)),
            75..90 => machine.poll(&mut history),
            90..93 => log.lead(node),
            93 => log.depose(),
            94..97 => log.cut(node, random.chance(500)),
            97 => log.compact(),
            _ => *machine = start(id),
        }
    }
    settle(&log, &mut machines, &mut history);
    history
}

/// Heals all faults and checks that the processes converge.
fn settle(log: &ModelLog, machines: &mut [ModelProcess], history: &mut StateHistory) {
    (0..NODES).for_each(|id| log.cut(NodeId(id), false));
    while log.commit() {}
    log.lead(NodeId(0));
    for (id, machine) in (0..NODES).zip(&mut *machines) {
        log.inform(NodeId(id), u64::MAX / 2);
        machine.poll(history);
        assert_eq!(machine.pending.len(), 0, "a proposal has no answer");
    }
    let (first, others) = machines.split_first().expect("nodes");
    assert!(matches!(first.leadership, Leadership::Leader { .. }));
    for other in others {
        assert_eq!(other.leadership, Leadership::Follower(NodeId(0)));
        assert_eq!((other.log_index, &other.state), (first.log_index, &first.state));
    }
}

#[test]
fn equal_logs_give_equal_states_and_every_proposal_is_answered_once() {
    for seed in 0..50 {
        let history = run(seed);

        assert!(history.len() > 50, "seed={seed}: nothing happened");
        assert_eq!(run(seed), history, "seed={seed} differs from itself");
    }
}
