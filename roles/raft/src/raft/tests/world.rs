//! A test cluster: meta nodes with real files on one executor, a network that can be partitioned,
//! and a recorder of each node's events.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_io::executor::raft_runtime::ExecutorRuntime;
use rollcall_io::executor::{WakeHandle, rt, run_control};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterState, CommandResult};
use rollcall_meta_core::consensus::{
    Consensus, ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use tempfile::TempDir;

use super::super::node::RaftSetup;
use super::super::storage::RaftDirectory;
use super::super::{RaftConsensus, RaftNode, RaftPeers, RaftTimings, Unreachable};

/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Node = RaftNode<TestRaftPeers>;

/// Runs a test on an executor.
pub(super) fn run<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<World>) -> F) {
    let wake_handle = WakeHandle::new().expect("a descriptor");
    run_control(&wake_handle, |_| test(Rc::new(World::new()))).expect("an executor");
}

/// All nodes and their network.
pub(super) struct World {
    /// The configuration for nodes that start next.
    charter: RefCell<BootstrapConfig>,
    /// The node at each address.
    addresses: RefCell<BTreeMap<String, u64>>,
    nodes: RefCell<BTreeMap<u64, Rc<Node>>>,
    cut: RefCell<BTreeSet<(u64, u64)>>,
    delay: Cell<Duration>,
    /// Every nth message is lost; none if zero.
    loss_period: Cell<u64>,
    passed: Cell<u64>,
    machines: RefCell<BTreeMap<u64, RecordedState>>,
    disks: RefCell<BTreeMap<u64, Rc<TempDir>>>,
    wakers: RefCell<Vec<Waker>>,
    proposed: Cell<u64>,
    /// The state at each index, as the first node to reach it had it.
    history: RefCell<BTreeMap<LogIndex, ClusterState>>,
}

/// The state that results from one node's consensus events.
#[derive(Clone, Default)]
pub(super) struct RecordedState {
    pub(super) state: ClusterState,
    pub(super) index: LogIndex,
    pub(super) leadership: Leadership,
    pub(super) snapshots: usize,
    pub(super) answers: BTreeMap<ProposalId, Result<CommandResult, NotCommitted>>,
}

/// One node's end of the network.
pub(super) struct TestRaftPeers(u64, Rc<World>);

impl RaftPeers for TestRaftPeers {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let (me, world) = (self.0, &self.1);
        world.transmit(me, to.0).await;
        let node = world.nodes.borrow().get(&to.0).cloned();
        let answer = node.ok_or(Unreachable)?.serve(&request).await;
        world.transmit(to.0, me).await;
        answer.map_err(|_| Unreachable)
    }

    fn node_at(&self, address: &str) -> Option<NodeId> {
        let id = *self.1.addresses.borrow().get(address)?;
        self.1.nodes.borrow().contains_key(&id).then_some(NodeId(id))
    }
}

impl World {
    fn new() -> Self {
        Self {
            charter: RefCell::new(BootstrapConfig::new("prod", [""; 0])),
            addresses: RefCell::default(),
            nodes: RefCell::default(),
            cut: RefCell::default(),
            delay: Cell::default(),
            loss_period: Cell::default(),
            passed: Cell::default(),
            machines: RefCell::default(),
            disks: RefCell::default(),
            wakers: RefCell::default(),
            proposed: Cell::default(),
            history: RefCell::default(),
        }
    }

    /// Delays a message. Never returns if the message is lost.
    async fn transmit(&self, from: u64, to: u64) {
        if !self.delay.get().is_zero() {
            rt::sleep(self.delay.get()).await;
        }
        let passed = self.passed.get() + 1;
        self.passed.set(passed);
        let each = self.loss_period.get();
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
        let setup = RaftSetup {
            me: NodeId(id),
            charter: self.charter.borrow().clone(),
            timings: RaftTimings::default(),
            peers: Rc::new(TestRaftPeers(id, Rc::clone(self))),
            events: Rc::default(),
        };
        let directory = RaftDirectory {
            path: disk.path().to_owned(),
            node: NodeId(id),
            keys: Default::default(),
        };
        let disk = directory.open().await.expect("a sound file");
        let node = RaftNode::start(disk, &setup).await.expect("a sound file");
        self.nodes.borrow_mut().insert(id, Rc::clone(&node));
        self.machines.borrow_mut().insert(id, RecordedState::default());
        rt::spawn(Self::listen(Rc::clone(self), id, Rc::downgrade(&node)));
        node
    }

    /// Starts a node at this address and bootstraps it.
    pub(super) async fn boot(self: &Rc<Self>, id: u64, at: &str) {
        self.addresses.borrow_mut().insert(at.to_owned(), id);
        let (node, at) = (self.start(id).await, at.to_owned());
        rt::spawn(async move { node.bootstrap(&at).await });
    }

    /// Sets the cluster name and size for nodes that start later.
    pub(super) fn configure(&self, name: &str, count: u64) {
        self.charter.replace(BootstrapConfig::new(name, (1..=count).map(address)));
    }

    /// Bootstraps a cluster of nodes 1 to `count`. Returns the leader once all nodes know it.
    pub(super) async fn bootstrap_cluster(self: &Rc<Self>, count: u64) -> u64 {
        self.configure("prod", count);
        for id in 1..=count {
            self.boot(id, &address(id)).await;
        }
        let all: Vec<_> = (1..=count).collect();
        let leader = self.leader(&all).await;
        self.until("its name for itself", |machines| {
            machines.values().all(|machine| machine.state.parameters().is_some())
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

    /// Copies the directory of a node that is down.
    pub(super) fn copy_disk(&self, id: u64) -> TempDir {
        let copy = tempfile::tempdir().expect("a directory");
        for file in std::fs::read_dir(self.disks.borrow()[&id].path()).expect("a directory") {
            let file = file.expect("a file");
            std::fs::copy(file.path(), copy.path().join(file.file_name())).expect("a copy");
        }
        copy
    }

    pub(super) fn replace_disk(&self, id: u64, disk: TempDir) {
        self.disks.borrow_mut().insert(id, Rc::new(disk));
    }

    pub(super) fn node(&self, id: u64) -> Rc<Node> {
        Rc::clone(&self.nodes.borrow()[&id])
    }

    pub(super) fn machine(&self, id: u64) -> RecordedState {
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
        self.loss_period.set(each);
    }

    async fn listen(self: Rc<Self>, id: u64, node: std::rc::Weak<Node>) {
        loop {
            let Some(mut consensus) = node.upgrade().map(RaftConsensus) else {
                return;
            };
            consensus.0.wait_for_event().await;
            while let Some(event) = consensus.next() {
                self.on_event(id, event);
            }
            drop(consensus);
            rt::yield_now().await;
        }
    }

    fn on_event(&self, id: u64, event: ConsensusEvent) {
        if let Some(machine) = self.machines.borrow_mut().get_mut(&id) {
            machine.on_event(event);
            let mut history = self.history.borrow_mut();
            let first = history.entry(machine.index).or_insert_with(|| machine.state.clone());
            assert_eq!(*first, machine.state, "two states at {:?}", machine.index);
        }
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Waits for a condition, which is checked after every event.
    pub(super) async fn until(
        &self,
        what: &str,
        condition: impl Fn(&BTreeMap<u64, RecordedState>) -> bool,
    ) {
        let met = poll_fn(|cx| {
            if condition(&self.machines.borrow()) {
                return Poll::Ready(());
            }
            self.wakers.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        });
        let met = ExecutorRuntime::timeout(TIMEOUT, met).await;
        assert!(met.is_ok(), "never came: {what}");
    }

    /// Waits until one of these nodes leads and the others follow it.
    pub(super) async fn leader(&self, among: &[u64]) -> u64 {
        let leader = |machines: &BTreeMap<u64, RecordedState>| {
            let leads = |id: &&u64| matches!(machines[*id].leadership, Leadership::Leader { .. });
            let leader = *among.iter().find(leads)?;
            let follows = Leadership::Follower(NodeId(leader));
            let mut others = among.iter().filter(|id| **id != leader);
            others.all(|id| machines[id].leadership == follows).then_some(leader)
        };
        self.until("a leader", |machines| leader(machines).is_some()).await;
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
        let met = ExecutorRuntime::timeout(TIMEOUT, met).await;
        assert!(met.is_ok_and(|met| met.is_ok()), "never came: voters {voters:?}");
    }

    /// Waits until a node sees `newcomer` as a voter. The change is then usually still in progress,
    /// because its last step needs another commit.
    pub(super) async fn halfway(&self, at: u64, newcomer: u64) {
        let mut metrics = self.node(at).raft.metrics();
        let met = metrics.wait_for(|metrics| {
            let known = metrics.membership_config.membership().get_joint_config();
            known.iter().flatten().any(|&voter| voter == newcomer)
        });
        let met = ExecutorRuntime::timeout(TIMEOUT, met).await;
        assert!(met.is_ok_and(|met| met.is_ok()), "never came: a change");
    }

    /// Proposes a value at a node.
    pub(super) fn propose(&self, at: u64) -> ProposalId {
        self.propose_value("value", format!("of node {at}"), at)
    }

    /// Proposes this value under this name.
    pub(super) fn propose_value(&self, name: &str, value: String, at: u64) -> ProposalId {
        let number = self.proposed.get() + 1;
        self.proposed.set(number);
        let command = ClusterCommand::Admin(MetaCommand::Put {
            data_info_id: DataInfoId::new(name, "", ""),
            version: i64::try_from(number).expect("few"),
            value: value.into(),
        });
        RaftConsensus(self.node(at)).propose(ProposalId(number), command);
        ProposalId(number)
    }

    /// Waits for the result of a proposal.
    pub(super) async fn answer(
        &self,
        at: u64,
        to: ProposalId,
    ) -> Result<CommandResult, NotCommitted> {
        let is_answered =
            |machines: &BTreeMap<u64, RecordedState>| machines[&at].answers.contains_key(&to);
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
    pub(super) async fn wait_in_sync(&self, among: &[u64]) {
        let newest = |machines: &BTreeMap<u64, RecordedState>| {
            among.iter().map(|id| machines[id].index).max().expect("nodes")
        };
        let is_in_sync = |machines: &BTreeMap<u64, RecordedState>| {
            among.iter().all(|id| machines[id].index == newest(machines))
        };
        self.until("all level", is_in_sync).await;
    }
}

impl RecordedState {
    pub(super) fn on_event(&mut self, event: ConsensusEvent) {
        match event {
            ConsensusEvent::Committed(index, command) => {
                assert!(index > self.index, "{index:?} after {:?}", self.index);
                self.index = index;
                // Every node refuses the same commands.
                let _ = self.state.apply(command);
            }
            ConsensusEvent::Snapshot(index, state) => {
                assert!(index >= self.index, "{index:?} after {:?}", self.index);
                (self.index, self.state) = (index, *state);
                self.snapshots += 1;
            }
            ConsensusEvent::Leadership(leadership) => {
                assert_ne!(leadership, self.leadership, "told twice");
                self.leadership = leadership;
            }
            ConsensusEvent::ProposalResult(proposal, answer) => {
                let previous = self.answers.insert(proposal, answer);
                assert_eq!(previous, None, "answered twice");
            }
        }
    }
}

/// The address of a node.
pub(super) fn address(id: u64) -> String {
    format!("127.0.0.{id}:9614")
}
