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
use rollcall_core::meta::cluster::{ClusterCommand, Outcome};
use rollcall_core::meta::consensus::{Consensus, NotCommitted, Proposal, Told};
use rollcall_core::meta::founding::Charter;
use rollcall_core::model::names::{DataInfoId, NodeId};

use super::super::super::{RaftConsensus, RaftNode, Unreachable};
use super::super::runtime::Runtime;
use super::super::world::{Machine, address};
use super::drive::Drive;
use super::executor::{Executor, WORLD};
use super::ledger::Ledger;
use super::medium::Medium;
use super::network::{Network, Peer};
use crate::meta::database::decode;

pub(super) type Node = RaftNode<Peer>;

/// The number of nodes. Each has its own address.
pub(super) const SEATS: u64 = 3;

/// The whole simulation.
pub(super) struct World {
    pub(super) executor: Rc<Executor>,
    pub(super) network: Network,
    /// A planted bug: see [`SimStorage::fake_syncs`].
    disks_lie: bool,
    /// The id of the node at each position. It changes when the disk is lost.
    pub(super) seats: RefCell<BTreeMap<u64, u64>>,
    pub(super) lives: RefCell<BTreeMap<u64, Life>>,
    /// The storage of the nodes that are powered off.
    media: RefCell<BTreeMap<u64, Medium>>,
    pub(super) ledger: RefCell<Ledger>,
    pub(super) trace: RefCell<Vec<String>>,
    proposed: Cell<i64>,
}

/// One run of a node.
pub(super) struct Life {
    /// `None` until the node has read its disk.
    pub(super) node: Option<Rc<Node>>,
    pub(super) drive: Rc<Drive>,
    pub(super) machine: Machine,
}

impl World {
    pub(super) fn new(seed: u64, disks_lie: bool) -> Rc<Self> {
        Rc::new(Self {
            executor: Executor::new(seed),
            network: Network::default(),
            disks_lie,
            seats: RefCell::new((1..=SEATS).map(|seat| (seat, seat)).collect()),
            lives: RefCell::default(),
            media: RefCell::default(),
            ledger: RefCell::default(),
            trace: RefCell::default(),
            proposed: Cell::default(),
        })
    }

    /// Runs a scenario and checks the invariants after each step.
    pub(super) fn run(self: &Rc<Self>, life: impl Future<Output = ()> + 'static) {
        self.executor.run(life, || self.look());
        self.lives.take();
    }

    fn look(self: &Rc<Self>) {
        let (lives, mut ledger) = (self.lives.borrow(), self.ledger.borrow_mut());
        for (id, life) in &*lives {
            if let Some(order) = life.drive.next() {
                let (world, id, drive) = (Rc::clone(self), *id, Rc::clone(&life.drive));
                self.executor.spawn_at(WORLD, async move {
                    drive.carry_out(order, &world.executor).await;
                    if drive.has_lost_power() {
                        world.lose_power(id);
                    }
                });
            }
            if let Some(node) = &life.node {
                ledger.look(*id, node, life.drive.file.borrow().as_ref());
            }
        }
        let nodes = lives.iter();
        ledger.compare(nodes.filter_map(|(id, life)| Some((*id, &**life.node.as_ref()?))));
    }

    pub(super) fn note(&self, what: fmt::Arguments<'_>) {
        let now = self.executor.now();
        self.trace.borrow_mut().push(format!("{now:?} {what}"));
    }

    /// Powers on the node at this position, unless it is running.
    pub(super) fn start(self: &Rc<Self>, seat: u64) {
        let id = self.seats.borrow()[&seat];
        if self.lives.borrow().contains_key(&id) {
            return;
        }
        let medium = self.media.borrow_mut().remove(&id).unwrap_or_default();
        let (disk, drive) = Drive::open(medium, id);
        if self.disks_lie {
            drive.medium.lie();
        }
        if let Some(file) = &*drive.file.borrow() {
            self.ledger.borrow_mut().start(id, file);
        }
        self.note(format_args!("{id} starts"));
        let life = Life {
            node: None,
            drive,
            machine: Machine::default(),
        };
        self.lives.borrow_mut().insert(id, life);
        let world = Rc::clone(self);
        self.executor.spawn_at(id, async move {
            let charter = Charter::new("prod", (1..=SEATS).map(address));
            let peer = Peer(id, Rc::clone(&world));
            let node = match RaftNode::go_on(disk, NodeId(id), charter, peer).await {
                Ok(node) => node,
                Err(why) => return world.note(format_args!("{id} does not start: {why}")),
            };
            let life = |life: &mut Life| life.node = Some(Rc::clone(&node));
            world.lives.borrow_mut().get_mut(&id).map(life);
            Runtime::spawn(Self::listen(Rc::clone(&world), id, Rc::downgrade(&node)));
            node.boot(&address(seat)).await;
        });
    }

    async fn listen(self: Rc<Self>, id: u64, node: Weak<Node>) {
        while let Some(mut consensus) = node.upgrade().map(RaftConsensus) {
            consensus.0.told().await;
            while let Some(told) = consensus.next() {
                self.hear(id, told);
            }
        }
    }

    fn hear(&self, id: u64, told: Told) {
        if let Some(life) = self.lives.borrow_mut().get_mut(&id) {
            match &told {
                Told::Committed(place, _) | Told::Jumped(place, _) => {
                    self.note(format_args!("{id} has {place:?}"));
                }
                told => self.note(format_args!("{id} hears {told:?}")),
            }
            life.machine.hear(told);
            self.ledger.borrow_mut().hear(&life.machine);
        }
    }

    /// Kills a node. Some of its unsynced writes are lost.
    pub(super) fn lose_power(&self, id: u64) {
        let Some(life) = self.lives.borrow_mut().remove(&id) else {
            return;
        };
        self.note(format_args!("{id} loses its power"));
        let medium = life.drive.lose_power(&self.executor);
        self.media.borrow_mut().insert(id, medium);
        self.executor.kill(|node| node == id);
    }

    /// Replaces the node at this position with a new node that has an empty disk.
    pub(super) fn wipe(&self, seat: u64) {
        let id = self.seats.borrow()[&seat];
        self.lose_power(id);
        self.media.borrow_mut().remove(&id);
        self.seats.borrow_mut().insert(seat, id + 10);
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
        self.lives.borrow().get(&id)?.node.clone()
    }

    /// The running node at this address.
    pub(super) fn at(&self, at: &str) -> Option<u64> {
        let seats = self.seats.borrow();
        let (_, id) = seats.iter().find(|(seat, _)| address(**seat) == at)?;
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
            let answer = node.serve(&request).await.expect("a message of ours");
            let (asked, said) = (decode(&request), decode(&answer));
            let (asked, said) = (asked.expect("a request"), said.expect("a reply"));
            world.ledger.borrow_mut().note(to, &asked, &said);
            let (asked, said) = (request.len(), answer.len());
            world.note(format_args!("{from} asks {to}: {asked}, {said} bytes"));
            // The requester may be gone.
            let _ = done.send(answer);
        });
        answer.await.map_err(|_| Unreachable)
    }

    /// Proposes a unique command at a node.
    pub(super) fn propose(&self, at: u64) -> Proposal {
        let number = self.proposed.get() + 1;
        self.proposed.set(number);
        let proposal = Proposal(number.unsigned_abs());
        let command = ClusterCommand::Operators(MetaCommand::Put {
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
    pub(super) fn answer(&self, at: u64, to: Proposal) -> Option<Result<Outcome, NotCommitted>> {
        let lives = self.lives.borrow();
        lives[&at].machine.answers.get(&to).cloned()
    }

    /// Waits for a condition, and panics after the timeout.
    pub(super) async fn until(&self, what: &str, within: Duration, is_so: impl Fn(&Self) -> bool) {
        let end = self.executor.now() + within;
        while !is_so(self) {
            assert!(self.executor.now() < end, "never came: {what}");
            Runtime::sleep(Duration::from_millis(20)).await;
        }
    }
}
