//! Real meta nodes with simulated disks and a simulated network.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult};
use rollcall_meta_core::consensus::{ConsensusEvent, Leadership, NotCommitted, ProposalId};
use rollcall_protocol::model::names::{DataInfoId, NodeId};

use super::super::super::member::RaftMember;
use super::super::super::network::RaftRequest;
use super::super::super::node::RaftSetup;
use super::super::super::{RaftNode, RaftTimings, Unreachable};
use super::super::runtime::Runtime;
use super::super::world::{RecordedState, address};
use super::disk::{SimRaftDisk, SimRaftStorage};
use super::executor::{Executor, WORLD};
use super::invariants::RaftInvariants;
use super::network::{Network, SimRaftPeers};
use super::storage::SimStorage;
use crate::database::decode;

pub(super) type Node = RaftNode<SimRaftPeers>;
pub(super) type Member = RaftMember<SimRaftPeers, SimRaftStorage>;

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
    /// The address of each position.
    pub(super) addresses: RefCell<BTreeMap<u64, String>>,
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
    pub(super) member: Option<Rc<Member>>,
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
            node_ids: RefCell::new((1..=NODE_COUNT).map(|position| (position, position)).collect()),
            addresses: RefCell::new(
                (1..=NODE_COUNT).map(|position| (position, address(position))).collect(),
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
                        .execute(disk_command, sync_duration.unwrap_or_default(), &world.executor)
                        .await;
                    if drive.has_lost_power() {
                        world.lose_power(id);
                    }
                });
            }
            // A read of this check must not be the one that fails.
            if let Some(node) = self.node(*id).filter(|_| !process.disk.storage.is_faulty()) {
                invariants.check_applied(*id, &node, process.disk.file.borrow().as_ref());
            }
        }
        let running = |id: &u64| Some((*id, self.node(*id)?));
        let nodes: Vec<_> = processes.keys().filter_map(running).collect();
        invariants.check_leaders(nodes.iter().map(|(id, node)| (*id, &**node)));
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
        let storage = self.powered_off.borrow_mut().remove(&id).unwrap_or_default();
        let (disk, drive) = SimRaftDisk::open(storage, id);
        if self.fakes_syncs {
            drive.storage.fake_syncs();
        }
        if let Some(file) = &*drive.file.borrow() {
            self.invariants.borrow_mut().check_start(id, file);
        }
        self.note(format_args!("{id} starts"));
        let process =
            SimRaftProcess { member: None, disk: drive, machine: RecordedState::default() };
        self.processes.borrow_mut().insert(id, process);
        let world = Rc::clone(self);
        self.executor.spawn_at(id, async move {
            let addresses = world.addresses.borrow().clone();
            let setup = RaftSetup {
                me: NodeId(id),
                charter: BootstrapConfig::new("prod", addresses.values()),
                timings: world.timings.get(),
                peers: Rc::new(SimRaftPeers(id, Rc::clone(&world))),
                events: Rc::default(),
            };
            let storage = SimRaftStorage(id, Rc::clone(&world));
            let started = RaftMember::start(disk, storage, setup, addresses[&position].clone());
            let member = match started.await {
                Ok(member) => member,
                Err(why) => {
                    world.note(format_args!("{id} does not start: {why}"));
                    // The process exits, and is started again.
                    return Rc::clone(&world.executor).spawn_at(WORLD, async move {
                        world.lose_power(id);
                        world.start(position);
                    });
                }
            };
            let process = |process: &mut SimRaftProcess| process.member = Some(Rc::clone(&member));
            world.processes.borrow_mut().get_mut(&id).map(process);
            loop {
                world.on_event(id, member.next_event().await);
            }
        });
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

    /// The node with this id, unless it is down or its disk has failed.
    pub(super) fn node(&self, id: u64) -> Option<Rc<Node>> {
        let node = self.member(id)?.node();
        (!node.is_stopped()).then_some(node)
    }

    pub(super) fn member(&self, id: u64) -> Option<Rc<Member>> {
        self.processes.borrow().get(&id)?.member.clone()
    }

    pub(super) fn disk(&self, id: u64) -> Option<Rc<SimRaftDisk>> {
        Some(Rc::clone(&self.processes.borrow().get(&id)?.disk))
    }

    /// The node that has told its consumer that it leads.
    pub(super) fn leader(&self) -> Option<u64> {
        let processes = self.processes.borrow();
        let mut all = processes.iter();
        let leader = all.find(|(_, it)| matches!(it.machine.leadership, Leadership::Leader { .. }));
        leader.map(|(id, _)| *id)
    }

    /// Whether all nodes run, and each knows exactly them as the voters, at their current addresses.
    pub(super) fn is_membership_current(&self) -> bool {
        let (node_ids, addresses) = (self.node_ids.borrow(), self.addresses.borrow());
        let present: BTreeSet<_> = node_ids.values().copied().collect();
        let is_current = |node: Rc<Node>| {
            let known = node.raft.metrics().borrow().membership_config.clone();
            let members = known.membership();
            let has_address = |(position, id): (&u64, &u64)| {
                let entry = members.get_node(id);
                entry.is_some_and(|entry| entry.addr == addresses[position])
            };
            *members.get_joint_config() == [present.clone()] && node_ids.iter().all(has_address)
        };
        present.iter().all(|id| self.node(*id).is_some_and(is_current))
    }

    /// Gives a position an address that no node has had. Its node must be down.
    pub(super) fn change_address(&self, position: u64) {
        let port = self.trace.borrow().len();
        let changed = format!("127.0.1.{position}:{port}");
        self.note(format_args!("position {position} moves to {changed}"));
        self.addresses.borrow_mut().insert(position, changed);
    }

    /// The running node at this address.
    pub(super) fn node_at(&self, at: &str) -> Option<u64> {
        let (node_ids, addresses) = (self.node_ids.borrow(), self.addresses.borrow());
        let (_, id) = node_ids.iter().find(|(position, _)| addresses[*position] == at)?;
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
            world.invariants.borrow_mut().on_response(to, &incoming, &outgoing);
            let (incoming, outgoing) = (request.len(), answer.len());
            world.note(format_args!("{from} asks {to}: {incoming}, {outgoing} bytes"));
            // The requester may be gone.
            let _ = done.send(answer);
        });
        answer.await.map_err(|_| Unreachable)
    }

    /// Proposes a unique command at a node.
    pub(super) fn propose(&self, at: u64) -> ProposalId {
        let number = self.proposed.get() + 1;
        let command = ClusterCommand::Admin(MetaCommand::Put {
            data_info_id: DataInfoId::new(&format!("value-{}", number % 8), "", ""),
            version: number,
            value: format!("of node {at}").into(),
        });
        self.propose_command(at, command)
    }

    /// Proposes this command at a node.
    pub(super) fn propose_command(&self, at: u64, command: ClusterCommand) -> ProposalId {
        let proposal = ProposalId(self.proposed.replace(self.proposed.get() + 1).unsigned_abs());
        if let Some(member) = self.member(at) {
            self.executor.spawn_at(at, async move { member.propose(proposal, command) });
        }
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

/// The name of a node. A successor has the name of its predecessor.
pub(super) fn name(id: u64) -> String {
    format!("n{}", id % 10)
}

/// openraft may retry an append after its leader was deposed, and then reads what the next leader wrote. The recipient drops that request.
fn has_entries_of_successor(request: &[u8]) -> bool {
    let Some(RaftRequest::Append(append)) = decode(request) else {
        return false;
    };
    let last = append.entries.last();
    last.is_some_and(|entry| entry.log_id.leader_id > append.vote.leader_id)
}
