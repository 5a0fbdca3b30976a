//! Real meta nodes with simulated disks and a simulated network.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::bootstrap::BootstrapConfig;
use rollcall_core::meta::cluster::{ClusterCommand, CommandResult};
use rollcall_core::meta::consensus::{Consensus, ConsensusEvent, NotCommitted, ProposalId};
use rollcall_core::model::names::{DataInfoId, NodeId};

use super::super::super::network::RaftRequest;
use super::super::super::{RaftConsensus, RaftNode, RaftTimings, Unreachable};
use super::super::runtime::Runtime;
use super::super::world::{RecordedState, address};
use super::disk::SimRaftDisk;
use super::executor::{Executor, WORLD};
use super::invariants::RaftInvariants;
use super::network::{Network, SimRaftPeers};
use super::storage::SimStorage;
use crate::meta::database::decode;

pub(super) type Node = RaftNode<SimRaftPeers>;

/// The number of nodes. Each has its own address.
pub(super) const NODE_COUNT: u64 = 3;

/// The whole simulation.
pub(super) struct World {
    pub(super) executor: Rc<Executor>,
    pub(super) network: Network,
    /// The timings of the nodes that start next.
    pub(super) timings: Cell<RaftTimings>,
    /// The duration of an fsync at each node. Zero for a node that is not listed.
    pub(super) sync_durations: RefCell<BTreeMap<u64, Duration>>,
    /// A planted bug: see [`SimStorage::fake_syncs`].
    fakes_syncs: bool,
    /// The id of the node at each position. It changes when the disk is lost.
    pub(super) node_ids: RefCell<BTreeMap<u64, u64>>,
    pub(super) processes: RefCell<BTreeMap<u64, SimRaftProcess>>,
    /// The storage of the nodes that are powered off.
    powered_off: RefCell<BTreeMap<u64, SimStorage>>,
    pub(super) invariants: RefCell<RaftInvariants>,
    pub(super) trace: RefCell<Vec<String>>,
    proposed: Cell<i64>,
}

/// One run of a node.
pub(super) struct SimRaftProcess {
    /// `None` until the node has read its disk.
    pub(super) node: Option<Rc<Node>>,
    pub(super) disk: Rc<SimRaftDisk>,
    pub(super) machine: RecordedState,
}

impl World {
    pub(super) fn new(seed: u64, fakes_syncs: bool) -> Rc<Self> {
        Rc::new(Self {
            executor: Executor::new(seed),
            network: Network::default(),
            timings: Cell::default(),
            sync_durations: RefCell::default(),
            fakes_syncs,
            node_ids: RefCell::new(
                (1..=NODE_COUNT)
                    .map(|position| (position, position))
                    .collect(),
            ),
            processes: RefCell::default(),
            powered_off: RefCell::default(),
            invariants: RefCell::default(),
            trace: RefCell::default(),
            proposed: Cell::default(),
        })
    }

    /// Runs a scenario and checks the invariants after each step.
    pub(super) fn run(self: &Rc<Self>, scenario: impl Future<Output = ()> + 'static) {
        self.executor.run(scenario, || self.after_step());
        self.processes.take();
    }

    fn after_step(self: &Rc<Self>) {
        let (processes, mut invariants) = (self.processes.borrow(), self.invariants.borrow_mut());
        for (id, process) in &*processes {
            if let Some(disk_command) = process.disk.next() {
                let (world, id, drive) = (Rc::clone(self), *id, Rc::clone(&process.disk));
                self.executor.spawn_at(WORLD, async move {
                    let sync_duration = world.sync_durations.borrow().get(&id).copied();
                    drive
                        .execute(
                            disk_command,
                            sync_duration.unwrap_or_default(),
                            &world.executor,
                        )
                        .await;
                    if drive.has_lost_power() {
                        world.lose_power(id);
                    }
                });
            }
            if let Some(node) = &process.node {
                invariants.check_applied(*id, node, process.disk.file.borrow().as_ref());
            }
        }
        let nodes = processes.iter();
        invariants.check_leaders(
            nodes.filter_map(|(id, process)| Some((*id, &**process.node.as_ref()?))),
        );
    }

    pub(super) fn note(&self, what: fmt::Arguments<'_>) {
        let now = self.executor.now();
        self.trace.borrow_mut().push(format!("{now:?} {what}"));
    }

    /// Powers on the node at this position, unless it is running.
    pub(super) fn start(self: &Rc<Self>, position: u64) {
        let id = self.node_ids.borrow()[&position];
        if self.processes.borrow().contains_key(&id) {
            return;
        }
        let storage = self
            .powered_off
            .borrow_mut()
            .remove(&id)
            .unwrap_or_default();
        let (disk, drive) = SimRaftDisk::open(storage, id);
        if self.fakes_syncs {
            drive.storage.fake_syncs();
        }
        if let Some(file) = &*drive.file.borrow() {
            self.invariants.borrow_mut().check_start(id, file);
        }
        self.note(format_args!("{id} starts"));
        let process = SimRaftProcess {
            node: None,
            disk: drive,
            machine: RecordedState::default(),
        };
        self.processes.borrow_mut().insert(id, process);
        let world = Rc::clone(self);
        self.executor.spawn_at(id, async move {
            let charter = BootstrapConfig::new("prod", (1..=NODE_COUNT).map(address));
            let peer = SimRaftPeers(id, Rc::clone(&world));
            let node = match RaftNode::start_on(
                disk,
                NodeId(id),
                charter,
                world.timings.get(),
                peer,
            )
            .await
            {
                Ok(node) => node,
                Err(why) => return world.note(format_args!("{id} does not start: {why}")),
            };
            let process = |process: &mut SimRaftProcess| process.node = Some(Rc::clone(&node));
            world.processes.borrow_mut().get_mut(&id).map(process);
            Runtime::spawn(Self::listen(Rc::clone(&world), id, Rc::downgrade(&node)));
            node.bootstrap(&address(position)).await;
        });
    }

    async fn listen(self: Rc<Self>, id: u64, node: Weak<Node>) {
        while let Some(mut consensus) = node.upgrade().map(RaftConsensus) {
            consensus.0.wait_for_event().await;
            while let Some(event) = consensus.next() {
                self.on_event(id, event);
            }
        }
    }

    fn on_event(&self, id: u64, event: ConsensusEvent) {
        if let Some(process) = self.processes.borrow_mut().get_mut(&id) {
            match &event {
                ConsensusEvent::Committed(index, _) | ConsensusEvent::Snapshot(index, _) => {
                    self.note(format_args!("{id} has {index:?}"));
                }
                event => self.note(format_args!("{id} hears {event:?}")),
            }
            process.machine.on_event(event);
            self.invariants.borrow_mut().check_state(&process.machine);
        }
    }

    /// Kills a node. Some of its unsynced writes are lost.
    pub(super) fn lose_power(&self, id: u64) {
        let Some(process) = self.processes.borrow_mut().remove(&id) else {
            return;
        };
        self.note(format_args!("{id} loses its power"));
        let storage = process.disk.lose_power(&self.executor);
        self.powered_off.borrow_mut().insert(id, storage);
        self.executor.kill(|node| node == id);
    }

    /// Replaces the node at this position with a new node that has an empty disk.
    pub(super) fn wipe(&self, position: u64) {
        let id = self.node_ids.borrow()[&position];
        self.lose_power(id);
        self.powered_off.borrow_mut().remove(&id);
        self.node_ids.borrow_mut().insert(position, id + 10);
        self.note(format_args!("{id} loses its disk"));
    }

    /// Spawns a task on a node, if it is running.
    pub(super) fn at_node<F: Future<Output = ()> + 'static>(
        &self,
        id: u64,
        does: impl FnOnce(Rc<Node>) -> F,
    ) {
        if let Some(node) = self.node(id) {
            self.executor.spawn_at(id, does(node));
        }
    }

    pub(super) fn node(&self, id: u64) -> Option<Rc<Node>> {
        self.processes.borrow().get(&id)?.node.clone()
    }

    /// The running node at this address.
    pub(super) fn node_at(&self, at: &str) -> Option<u64> {
        let node_ids = self.node_ids.borrow();
        let (_, id) = node_ids
            .iter()
            .find(|(position, _)| address(**position) == at)?;
        self.node(*id).map(|_| *id)
    }

    /// Delivers a request to a node and returns its response.
    pub(super) async fn serve(
        self: &Rc<Self>,
        from: u64,
        to: u64,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Unreachable> {
        let (done, answer) = Runtime::oneshot();
        let world = Rc::clone(self);
        self.at_node(to, |node| async move {
            let Ok(answer) = node.serve(&request).await else {
                return assert!(has_entries_of_successor(&request), "an invalid request");
            };
            let (incoming, outgoing) = (decode(&request), decode(&answer));
            let (incoming, outgoing) = (incoming.expect("a request"), outgoing.expect("a reply"));
            world
                .invariants
                .borrow_mut()
                .on_response(to, &incoming, &outgoing);
            let (incoming, outgoing) = (request.len(), answer.len());
            world.note(format_args!(
                "{from} asks {to}: {incoming}, {outgoing} bytes"
            ));
            // The requester may be gone.
            let _ = done.send(answer);
        });
        answer.await.map_err(|_| Unreachable)
    }

    /// Proposes a unique command at a node.
    pub(super) fn propose(&self, at: u64) -> ProposalId {
        let number = self.proposed.get() + 1;
        self.proposed.set(number);
        let proposal = ProposalId(number.unsigned_abs());
        let command = ClusterCommand::Admin(MetaCommand::Put {
            data_info_id: DataInfoId::new(&format!("value-{}", number % 8), "", ""),
            version: number,
            value: format!("of node {at}").into(),
        });
        self.at_node(at, |node| async move {
            RaftConsensus(node).propose(proposal, command);
        });
        proposal
    }

    /// The result of a proposal, once it is known.
    pub(super) fn answer(
        &self,
        at: u64,
        to: ProposalId,
    ) -> Option<Result<CommandResult, NotCommitted>> {
        let processes = self.processes.borrow();
        processes[&at].machine.answers.get(&to).cloned()
    }

    /// Waits for a condition, and panics after the timeout.
    pub(super) async fn until(
        &self,
        what: &str,
        within: Duration,
        condition: impl Fn(&Self) -> bool,
    ) {
        let end = self.executor.now() + within;
        while !condition(self) {
            assert!(self.executor.now() < end, "never came: {what}");
            Runtime::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// openraft may retry an append after its leader was deposed, and then reads what the next leader wrote. The recipient drops that request.
fn has_entries_of_successor(request: &[u8]) -> bool {
    let Some(RaftRequest::Append(append)) = decode(request) else {
        return false;
    };
    let last = append.entries.last();
    last.is_some_and(|entry| entry.log_id.leader_id > append.vote.leader_id)
}
