//! Tests the model log against the contract of `Consensus`, under leader changes, lost responses
//! and lagging followers.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Outcome};
use rollcall_core::meta::consensus::{Consensus, Leadership, NotCommitted, Place, Proposal, Told};
use rollcall_core::model::names::{DataInfoId, NodeId};

use crate::model_log::{ModelConsensus, ModelLog};
use crate::random::Random;

const NODES: u64 = 3;
const STEPS: usize = 2_000;

/// One process: its replicated state and its pending proposals.
struct Machine {
    consensus: ModelConsensus,
    state: ClusterState,
    place: Place,
    leadership: Leadership,
    /// The outcomes of the commands it applied, in order.
    outcomes: Vec<Outcome>,
    waiting: BTreeSet<Proposal>,
    has_jumped: bool,
    proposed: u64,
}

/// The state at each log index, as computed by the first process to reach it.
type History = BTreeMap<Place, ClusterState>;

impl Machine {
    fn new(consensus: ModelConsensus) -> Self {
        Self {
            consensus,
            state: ClusterState::default(),
            place: Place(0),
            leadership: Leadership::Nobody,
            outcomes: Vec::new(),
            waiting: BTreeSet::new(),
            has_jumped: false,
            proposed: 0,
        }
    }

    fn propose(&mut self, command: ClusterCommand) {
        self.proposed += 1;
        let proposal = Proposal(self.proposed);
        self.waiting.insert(proposal);
        self.consensus.propose(proposal, command);
    }

    fn listen(&mut self, history: &mut History) {
        while let Some(told) = self.consensus.next() {
            match told {
                Told::Committed(place, command) => {
                    assert_eq!(place.0, self.place.0 + 1, "a place was left out");
                    self.place = place;
                    self.outcomes.push(self.state.apply(command));
                    self.check(history);
                }
                Told::Jumped(place, state) => {
                    assert!(place > self.place, "a jump back to {place:?}");
                    (self.place, self.state) = (place, *state);
                    self.has_jumped = true;
                    self.check(history);
                }
                Told::Leadership(leadership) => {
                    assert_ne!(leadership, self.leadership, "told twice");
                    self.leadership = leadership;
                }
                Told::Answered(proposal, answer) => self.on_answered(proposal, answer),
            }
        }
    }

    fn check(&self, history: &mut History) {
        let first = history
            .entry(self.place)
            .or_insert_with(|| self.state.clone());
        assert_eq!(*first, self.state, "two states at {:?}", self.place);
    }

    fn on_answered(&mut self, proposal: Proposal, answer: Result<Outcome, NotCommitted>) {
        assert!(
            self.waiting.remove(&proposal),
            "{proposal:?} was answered twice"
        );
        // A snapshot may have covered the command, so that it was never applied here.
        if let (Ok(outcome), false) = (answer, self.has_jumped) {
            assert!(
                self.outcomes.contains(&outcome),
                "{outcome:?} before its command"
            );
        }
    }
}

fn some_command(random: &mut Random) -> ClusterCommand {
    ClusterCommand::Operators(MetaCommand::Put {
        data_info_id: DataInfoId::new(&format!("value-{}", random.below(5)), "", ""),
        version: i64::try_from(random.below(1_000)).expect("small"),
        value: "text".into(),
    })
}

/// Runs one seed until every process has caught up, and returns the history.
fn run(seed: u64) -> History {
    let mut random = Random::new(seed);
    let (log, mut history) = (ModelLog::default(), History::new());
    let start = |id| Machine::new(log.start(NodeId(id)));
    let mut machines: Vec<_> = (0..NODES).map(start).collect();
    for _ in 0..STEPS {
        let id = random.below(NODES);
        let (node, machine) = (NodeId(id), &mut machines[id as usize]);
        match random.below(100) {
            0..30 => machine.propose(some_command(&mut random)),
            30..55 => drop(log.commit()),
            55..58 => drop(log.commit_unanswered()),
            58..60 => drop(log.commit_stray()),
            60..75 => log.inform(node, random.below(8)),
            75..90 => machine.listen(&mut history),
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
fn settle(log: &ModelLog, machines: &mut [Machine], history: &mut History) {
    (0..NODES).for_each(|id| log.cut(NodeId(id), false));
    while log.commit() {}
    log.lead(NodeId(0));
    for (id, machine) in (0..NODES).zip(&mut *machines) {
        log.inform(NodeId(id), u64::MAX / 2);
        machine.listen(history);
        assert_eq!(machine.waiting.len(), 0, "a proposal has no answer");
    }
    let (first, others) = machines.split_first().expect("nodes");
    assert!(matches!(first.leadership, Leadership::Leads { .. }));
    for other in others {
        assert_eq!(other.leadership, Leadership::Follows(NodeId(0)));
        assert_eq!((other.place, &other.state), (first.place, &first.state));
    }
}

#[test]
fn whoever_was_told_the_same_holds_the_same_and_every_proposal_is_answered_once() {
    for seed in 0..50 {
        let history = run(seed);

        assert!(history.len() > 50, "seed={seed}: nothing happened");
        assert_eq!(run(seed), history, "seed={seed} differs from itself");
    }
}
