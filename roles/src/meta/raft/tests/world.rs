//! A test cluster: meta nodes with real files on one executor, a network that can be partitioned,
//! and a recorder of each node's events.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Outcome};
use rollcall_core::meta::consensus::{Consensus, Leadership, NotCommitted, Place, Proposal, Told};
use rollcall_core::meta::founding::Charter;
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_io::executor::{Ringer, rt, run_control};
use rollcall_io::raft_runtime::ExecutorRuntime;
use tempfile::TempDir;

use super::super::{RaftConsensus, RaftNode, RaftPeers, Unreachable};

/// The timeout of every wait.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) type Node = RaftNode<Peer>;

/// Runs a test on an executor.
pub(super) fn run<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<World>) -> F) {
    let ringer = Ringer::new().expect("a descriptor");
    run_control(&ringer, |_| test(Rc::new(World::new()))).expect("an executor");
}

/// All nodes and their network.
pub(super) struct World {
    /// The configuration for nodes that start next.
    charter: RefCell<Charter>,
    /// The node at each address.
    there: RefCell<BTreeMap<String, u64>>,
    nodes: RefCell<BTreeMap<u64, Rc<Node>>>,
    cut: RefCell<BTreeSet<(u64, u64)>>,
    delay: Cell<Duration>,
    /// Every nth message is lost; none if zero.
    loses: Cell<u64>,
    passed: Cell<u64>,
    machines: RefCell<BTreeMap<u64, Machine>>,
    disks: RefCell<BTreeMap<u64, Rc<TempDir>>>,
    wakers: RefCell<Vec<Waker>>,
    proposed: Cell<u64>,
    /// The state at each index, as the first node to reach it had it.
    history: RefCell<BTreeMap<Place, ClusterState>>,
}

/// The state that results from one node's consensus events.
#[derive(Clone, Default)]
pub(super) struct Machine {
    pub(super) state: ClusterState,
    pub(super) place: Place,
    pub(super) leadership: Leadership,
    pub(super) jumps: usize,
    pub(super) answers: BTreeMap<Proposal, Result<Outcome, NotCommitted>>,
}

/// One node's end of the network.
pub(super) struct Peer(u64, Rc<World>);

impl RaftPeers for Peer {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let (me, world) = (self.0, &self.1);
        world.pass(me, to.0).await;
        let node = world.nodes.borrow().get(&to.0).cloned();
        let answer = node.ok_or(Unreachable)?.serve(&request).await;
        world.pass(to.0, me).await;
        answer.map_err(|_| Unreachable)
    }

    fn at(&self, address: &str) -> Option<NodeId> {
        let id = *self.1.there.borrow().get(address)?;
        self.1
            .nodes
            .borrow()
            .contains_key(&id)
            .then_some(NodeId(id))
    }
}

impl World {
    fn new() -> Self {
        Self {
            charter: RefCell::new(Charter::new("prod", [""; 0])),
            there: RefCell::default(),
            nodes: RefCell::default(),
            cut: RefCell::default(),
            delay: Cell::default(),
            loses: Cell::default(),
            passed: Cell::default(),
            machines: RefCell::default(),
            disks: RefCell::default(),
            wakers: RefCell::default(),
            proposed: Cell::default(),
            history: RefCell::default(),
        }
    }

    /// Delays a message. Never returns if the message is lost.
    async fn pass(&self, from: u64, to: u64) {
        if !self.delay.get().is_zero() {
            rt::sleep(self.delay.get()).await;
        }
        let passed = self.passed.get() + 1;
        self.passed.set(passed);
        let each = self.loses.get();
        let is_lost = each > 0 && passed.is_multiple_of(each);
        if is_lost || self.cut.borrow().contains(&(from, to)) {
            pending::<()>().await;
        }
    }

    /// Starts a node in its directory and records its events.
    pub(super) async fn start(self: &Rc<Self>, id: u64) -> Rc<Node> {
        let disk = {
            let mut disks = self.disks.borrow_mut();
            let disk = disks.entry(id);
            Rc::clone(disk.or_insert_with(|| Rc::new(tempfile::tempdir().expect("a directory"))))
        };
        let peer = Peer(id, Rc::clone(self));
        let charter = self.charter.borrow().clone();
        let node = RaftNode::start(disk.path(), NodeId(id), charter, peer).await;
        let node = node.expect("a sound file");
        self.nodes.borrow_mut().insert(id, Rc::clone(&node));
        self.machines.borrow_mut().insert(id, Machine::default());
        rt::spawn(Self::listen(Rc::clone(self), id, Rc::downgrade(&node)));
        node
    }

    /// Starts a node at this address and bootstraps it.
    pub(super) async fn boot(self: &Rc<Self>, id: u64, at: &str) {
        self.there.borrow_mut().insert(at.to_owned(), id);
        let (node, at) = (self.start(id).await, at.to_owned());
        rt::spawn(async move { node.boot(&at).await });
    }

    /// Sets the cluster name and size for nodes that start later.
    pub(super) fn give(&self, name: &str, count: u64) {
        self.charter
            .replace(Charter::new(name, (1..=count).map(address)));
    }

    /// Bootstraps a cluster of nodes 1 to `count`. Returns the leader once all nodes know it.
    pub(super) async fn found(self: &Rc<Self>, count: u64) -> u64 {
        self.give("prod", count);
        for id in 1..=count {
            self.boot(id, &address(id)).await;
        }
        let all: Vec<_> = (1..=count).collect();
        let leader = self.leader(&all).await;
        self.until("its name for itself", |machines| {
            machines
                .values()
                .all(|machine| machine.state.founding().is_some())
        })
        .await;
        leader
    }

    /// Stops a node like a kill: it sends and writes nothing more.
    pub(super) async fn kill(&self, id: u64) {
        let node = self.nodes.borrow_mut().remove(&id).expect("it runs");
        node.stop().await;
        self.machines.borrow_mut().remove(&id);
    }

    pub(super) fn node(&self, id: u64) -> Rc<Node> {
        Rc::clone(&self.nodes.borrow()[&id])
    }

    pub(super) fn machine(&self, id: u64) -> Machine {
        self.machines.borrow()[&id].clone()
    }

    /// Partitions a node from all others, or heals the partition.
    pub(super) fn cut(&self, id: u64, is_cut: bool) {
        let mut cut = self.cut.borrow_mut();
        cut.retain(|(from, to)| *from != id && *to != id);
        if is_cut {
            let others = (1..=9).filter(|other| *other != id);
            cut.extend(others.flat_map(|other| [(id, other), (other, id)]));
        }
    }

    /// Sets the latency of every message.
    pub(super) fn slow(&self, delay: Duration) {
        self.delay.set(delay);
    }

    /// Loses every nth message; none if zero.
    pub(super) fn lose(&self, each: u64) {
        self.loses.set(each);
    }

    async fn listen(self: Rc<Self>, id: u64, node: std::rc::Weak<Node>) {
        loop {
            let Some(mut consensus) = node.upgrade().map(RaftConsensus) else {
                return;
            };
            consensus.0.told().await;
            while let Some(told) = consensus.next() {
                self.hear(id, told);
            }
            drop(consensus);
            rt::yield_now().await;
        }
    }

    fn hear(&self, id: u64, told: Told) {
        if let Some(machine) = self.machines.borrow_mut().get_mut(&id) {
            machine.hear(told);
            let mut history = self.history.borrow_mut();
            let first = history
                .entry(machine.place)
                .or_insert_with(|| machine.state.clone());
            assert_eq!(*first, machine.state, "two states at {:?}", machine.place);
        }
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Waits for a condition, which is checked after every event.
    pub(super) async fn until(&self, what: &str, is_so: impl Fn(&BTreeMap<u64, Machine>) -> bool) {
        let met = poll_fn(|cx| {
            if is_so(&self.machines.borrow()) {
                return Poll::Ready(());
            }
            self.wakers.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        });
        let met = ExecutorRuntime::timeout(PATIENCE, met).await;
        assert!(met.is_ok(), "never came: {what}");
    }

    /// Waits until one of these nodes leads and the others follow it.
    pub(super) async fn leader(&self, among: &[u64]) -> u64 {
        let leader = |machines: &BTreeMap<u64, Machine>| {
            let leads = |id: &&u64| matches!(machines[*id].leadership, Leadership::Leads { .. });
            let leader = *among.iter().find(leads)?;
            let follows = Leadership::Follows(NodeId(leader));
            let mut others = among.iter().filter(|id| **id != leader);
            others
                .all(|id| machines[id].leadership == follows)
                .then_some(leader)
        };
        self.until("a leader", |machines| leader(machines).is_some())
            .await;
        leader(&self.machines.borrow()).expect("it was so a moment ago")
    }

    /// Waits until a node knows exactly these voters, with no change in progress.
    pub(super) async fn voters(&self, at: u64, voters: &[u64]) {
        let voters: BTreeSet<_> = voters.iter().copied().collect();
        let mut metrics = self.node(at).raft.metrics();
        let met = metrics.wait_for(|metrics| {
            let known = metrics.membership_config.membership().get_joint_config();
            *known == [voters.clone()]
        });
        let met = ExecutorRuntime::timeout(PATIENCE, met).await;
        assert!(
            met.is_ok_and(|met| met.is_ok()),
            "never came: voters {voters:?}"
        );
    }

    /// Waits until a node sees `newcomer` as a voter. The change is then usually still in progress,
    /// because its last step needs another commit.
    pub(super) async fn halfway(&self, at: u64, newcomer: u64) {
        let mut metrics = self.node(at).raft.metrics();
        let met = metrics.wait_for(|metrics| {
            let known = metrics.membership_config.membership().get_joint_config();
            known.iter().flatten().any(|&voter| voter == newcomer)
        });
        let met = ExecutorRuntime::timeout(PATIENCE, met).await;
        assert!(met.is_ok_and(|met| met.is_ok()), "never came: a change");
    }

    /// Proposes a value at a node.
    pub(super) fn propose(&self, at: u64) -> Proposal {
        self.propose_value("value", format!("of node {at}"), at)
    }

    /// Proposes this value under this name.
    pub(super) fn propose_value(&self, name: &str, value: String, at: u64) -> Proposal {
        let number = self.proposed.get() + 1;
        self.proposed.set(number);
        let command = ClusterCommand::Operators(MetaCommand::Put {
            data_info_id: DataInfoId::new(name, "", ""),
            version: i64::try_from(number).expect("few"),
            value: value.into(),
        });
        RaftConsensus(self.node(at)).propose(Proposal(number), command);
        Proposal(number)
    }

    /// Waits for the result of a proposal.
    pub(super) async fn answer(&self, at: u64, to: Proposal) -> Result<Outcome, NotCommitted> {
        let is_answered =
            |machines: &BTreeMap<u64, Machine>| machines[&at].answers.contains_key(&to);
        self.until("an answer", is_answered).await;
        self.machines.borrow()[&at].answers[&to].clone()
    }

    /// Proposes at a node and asserts that the command is committed.
    pub(super) async fn commit(&self, at: u64) {
        let proposal = self.propose(at);
        let answer = self.answer(at, proposal).await;
        assert!(answer.is_ok(), "{answer:?}");
    }

    /// Waits until these nodes have all applied the same index.
    pub(super) async fn level(&self, among: &[u64]) {
        let newest = |machines: &BTreeMap<u64, Machine>| {
            among
                .iter()
                .map(|id| machines[id].place)
                .max()
                .expect("nodes")
        };
        let is_level = |machines: &BTreeMap<u64, Machine>| {
            among
                .iter()
                .all(|id| machines[id].place == newest(machines))
        };
        self.until("all level", is_level).await;
    }
}

impl Machine {
    pub(super) fn hear(&mut self, told: Told) {
        match told {
            Told::Committed(place, command) => {
                assert!(place > self.place, "{place:?} after {:?}", self.place);
                self.place = place;
                // Every node refuses the same commands.
                let _ = self.state.apply(command);
            }
            Told::Jumped(place, state) => {
                assert!(place >= self.place, "{place:?} after {:?}", self.place);
                (self.place, self.state) = (place, *state);
                self.jumps += 1;
            }
            Told::Leadership(leadership) => {
                assert_ne!(leadership, self.leadership, "told twice");
                self.leadership = leadership;
            }
            Told::Answered(proposal, answer) => {
                let former = self.answers.insert(proposal, answer);
                assert_eq!(former, None, "answered twice");
            }
        }
    }
}

/// The address of a node.
pub(super) fn address(id: u64) -> String {
    format!("127.0.0.{id}:9614")
}
