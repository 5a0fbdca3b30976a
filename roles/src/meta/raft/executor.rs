//! The Raft thread. It has its own executor, so that client and HTTP load cannot delay heartbeats.
//!
//! It has its own links to the other meta nodes. The control executor sends it commands and
//! receives its events through two mailboxes.

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::cluster::link::{Peer, Purpose, Topic};
use rollcall_core::limits;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::consensus::{Consensus, Proposal, Told};
use rollcall_core::meta::founding::Charter;
use rollcall_core::model::names::NodeId;
use rollcall_io::executor::{self, Mailbox, Ringer, RunningCore, rt};
use rollcall_io::links::{Links, Local, Reply, Service};

use super::file::RaftFile;
use super::generation::Resumed;
use super::health::Health;
use super::node::{JOIN_PATIENCE, RaftNode};
use super::peers::{RaftPeers, Unreachable};
use super::proposals::RaftConsensus;

/// The link topic of all requests between meta nodes.
const RAFT: Topic = Topic(1);
/// How often the Raft status is published.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// The retry interval while the event mailbox is full.
const ROOM_EVERY: Duration = Duration::from_millis(10);

/// The configuration of the Raft thread.
#[derive(Clone)]
pub(crate) struct RaftPlan {
    pub(crate) local: Arc<Local>,
    /// The directory of the Raft file.
    pub(crate) directory: PathBuf,
    pub(crate) charter: Charter,
    /// This node's address in the list of meta nodes.
    pub(crate) address: String,
    /// The addresses of the other meta nodes.
    pub(crate) others: Vec<String>,
    /// A dedicated CPU, if one is spare.
    pub(crate) cpu: Option<usize>,
}

impl RaftPlan {
    /// The options for joining `others` as an additional meta node.
    pub(crate) fn among(&self, others: Vec<String>) -> Self {
        let all = others.iter().chain([&self.address]);
        Self {
            charter: Charter::new(&self.charter.name, all),
            others,
            ..self.clone()
        }
    }
}

/// A command for the Raft thread.
enum Order {
    Propose(Proposal, ClusterCommand),
    /// Remove a node from the voters. If it is this node, the thread exits.
    Dismiss(NodeId, oneshot::Sender<Result<(), String>>),
    /// Recover the cluster from this node's state alone.
    BeginAnew(oneshot::Sender<Result<Resumed, String>>),
    /// Hand over leadership and exit.
    Stop,
}

/// A handle to the Raft thread for other executors. Clones refer to the same thread.
#[derive(Clone)]
pub(crate) struct RaftPort {
    orders: Mailbox<Order>,
    told: Mailbox<Told>,
    health: Arc<Mutex<Option<Health>>>,
}

impl RaftPort {
    /// Starts the thread. `ready` receives the result of opening the Raft file.
    pub(crate) fn start(
        plan: RaftPlan,
        ready: SyncSender<Result<(), String>>,
    ) -> io::Result<(Self, RunningCore)> {
        let port = Self {
            orders: Mailbox::new(limits::PROPOSALS_UNDER_WAY_MAX + 1)?,
            told: Mailbox::new(limits::CONSENSUS_TOLD_MAX)?,
            health: Arc::default(),
        };
        let (ringer, cpu, inner) = (Ringer::new()?, plan.cpu, port.clone());
        let main = move |_| run(plan, inner, ready);
        let core = executor::start_beside("raft", cpu, &ringer, main);
        Ok((port, core.map_err(io::Error::other)?))
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending.
    pub(crate) fn propose(
        &self,
        proposal: Proposal,
        command: ClusterCommand,
    ) -> Result<(), Proposal> {
        let order = Order::Propose(proposal, command);
        self.orders.put(order).map_err(|_| proposal)
    }

    /// Waits for the next events, in order. Only one task may call this.
    pub(crate) async fn next(&self) -> impl Iterator<Item = Told> {
        self.told.next().await.into_iter()
    }

    /// The most recently published status.
    pub(crate) fn health(&self) -> Option<Health> {
        let health = self.health.lock();
        health.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes a node from the voters. If it is this node, the thread exits and the Raft file is
    /// deleted.
    pub(crate) async fn dismiss(&self, node: NodeId) -> Result<(), String> {
        self.order(|answer| Order::Dismiss(node, answer)).await
    }

    /// Recovers the cluster from this node's state, after a majority of the meta nodes is
    /// permanently lost.
    pub(crate) async fn begin_anew(&self) -> Result<Resumed, String> {
        self.order(Order::BeginAnew).await
    }

    async fn order<T>(
        &self,
        order: impl FnOnce(oneshot::Sender<Result<T, String>>) -> Order,
    ) -> Result<T, String> {
        let (answer, answered) = oneshot::channel();
        let put = self.orders.put(order(answer));
        put.map_err(|_| "too many Raft requests are pending; retry".to_owned())?;
        let ended = |_| Err("Raft has stopped on this node".to_owned());
        answered.await.unwrap_or_else(ended)
    }

    /// Whether both handles refer to the same thread.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.health, &other.health)
    }

    /// Requests a graceful stop.
    pub(crate) fn stop(&self) {
        // The mailbox has one more slot than there can be proposals.
        let _ = self.orders.put(Order::Stop);
    }

    fn report(&self, health: Health) {
        let held = self.health.lock();
        *held.unwrap_or_else(PoisonError::into_inner) = Some(health);
    }
}

type Node = RaftNode<LinkPeers>;

/// The state of the Raft thread that outlives a restart of its Raft node.
struct Core {
    plan: RaftPlan,
    port: RaftPort,
    door: Rc<Door>,
    links: Links,
}

async fn run(plan: RaftPlan, port: RaftPort, ready: SyncSender<Result<(), String>>) {
    let started = async {
        let core = Core::new(plan, port)?;
        let node = core.start().await?;
        Ok((core, node))
    };
    // Sending fails only if startup has already failed elsewhere.
    match started.await {
        Ok((core, node)) => {
            let _ = ready.send(Ok(()));
            core.serve(node).await;
        }
        Err(why) => drop(ready.send(Err(why))),
    }
}

impl Core {
    fn new(plan: RaftPlan, port: RaftPort) -> Result<Self, String> {
        let door = Rc::new(Door::default());
        let service = Rc::clone(&door) as Rc<dyn Service>;
        let links = Links::start(&plan.local, Purpose::RAFT, service, Vec::new());
        let links =
            links.map_err(|error| format!("cannot start the links between meta nodes: {error}"))?;
        Ok(Self {
            plan,
            port,
            door,
            links,
        })
    }

    /// Starts a Raft node from the file's state.
    async fn start(&self) -> Result<Rc<Node>, String> {
        let plan = &self.plan;
        let me = plan.local.identity().node;
        let peers = LinkPeers {
            me,
            local: Arc::clone(&plan.local),
            address: plan.address.clone(),
            links: self.links.clone(),
        };
        let node = RaftNode::start(&plan.directory, me, plan.charter.clone(), peers).await;
        let node = node.map_err(|error| error.to_string())?;
        if let Some((founding, generation)) = node.standing() {
            // Set before any link opens, because peers refuse a node of an earlier generation.
            let cluster = founding.cluster.0;
            plan.local.belongs_to(cluster, u64::from(generation));
        }
        plan.others.iter().for_each(|other| self.links.keep(other));
        self.door.0.replace(Some(Rc::clone(&node)));
        let (booting, address) = (Rc::clone(&node), plan.address.clone());
        rt::spawn(async move { booting.boot(&address).await });
        rt::spawn(tell(Rc::clone(&node), self.port.clone()));
        rt::spawn(report(
            Rc::clone(&node),
            self.port.clone(),
            self.links.clone(),
        ));
        Ok(node)
    }

    async fn serve(self, node: Rc<Node>) {
        let mut consensus = RaftConsensus(node);
        loop {
            for order in self.port.orders.next().await {
                let node = &consensus.0;
                match order {
                    Order::Propose(proposal, command) => consensus.propose(proposal, command),
                    Order::Dismiss(id, answer) if id == self.plan.local.identity().node => {
                        let dismissed = node.dismiss(id).await;
                        let is_out = dismissed.is_ok();
                        if is_out {
                            node.stop().await;
                            self.forget();
                        }
                        let _ = answer.send(dismissed.map_err(|why| why.to_string()));
                        if is_out {
                            return;
                        }
                    }
                    Order::Dismiss(id, answer) => {
                        let node = Rc::clone(node);
                        rt::spawn(async move {
                            let dismissed = node.dismiss(id).await;
                            let _ = answer.send(dismissed.map_err(|why| why.to_string()));
                        });
                    }
                    Order::BeginAnew(answer) => {
                        let mut resumed = node.begin_anew(&self.plan.address).await;
                        match self.start().await {
                            Ok(next) => consensus = RaftConsensus(next),
                            Err(why) => resumed = Err(format!("cannot restart Raft: {why}")),
                        }
                        // Reconnecting refuses the peers of earlier generations.
                        self.links.cut_all();
                        let _ = answer.send(resumed);
                    }
                    Order::Stop => {
                        node.step_down().await;
                        return node.stop().await;
                    }
                }
            }
        }
    }

    fn forget(&self) {
        if let Err(error) = RaftFile::remove(&self.plan.directory) {
            let directory = self.plan.directory.display();
            tracing::warn!(target: "rollcall::meta::raft_core", %directory, %error, "cannot delete the Raft state; remove raft.redb and raft-owner manually");
        }
    }
}

/// Forwards events to the control executor. While its mailbox is full, events wait in the node's
/// queue, which collapses into one state when it reaches its bound.
async fn tell(node: Rc<Node>, port: RaftPort) {
    let mut consensus = RaftConsensus(node);
    loop {
        consensus.0.told().await;
        while let Some(mut told) = consensus.next() {
            while let Err(back) = port.told.put(told) {
                told = back;
                rt::sleep(ROOM_EVERY).await;
            }
        }
    }
}

/// Publishes the node's status periodically and keeps links to all members.
async fn report(node: Rc<Node>, port: RaftPort, links: Links) {
    while !node.has_ended() {
        port.report(node.health());
        for address in node.others() {
            links.keep(&address);
        }
        rt::beat(REPORT_EVERY).await;
    }
}

/// Serves the requests of other meta nodes.
#[derive(Default)]
struct Door(RefCell<Option<Rc<Node>>>);

impl Service for Door {
    fn answer(&self, _: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply {
        let node = self.0.borrow().clone();
        Box::pin(async move {
            let node = node.filter(|_| topic == RAFT)?;
            node.serve(&body).await.ok()
        })
    }

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {}
}

/// The Raft transport over peer links.
struct LinkPeers {
    me: NodeId,
    local: Arc<Local>,
    address: String,
    links: Links,
}

impl RaftPeers for LinkPeers {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let answer = self.links.ask(to, RAFT, &request, JOIN_PATIENCE);
        answer.await.map_err(|_| Unreachable)
    }

    fn at(&self, address: &str) -> Option<NodeId> {
        if address == self.address {
            Some(self.me)
        } else {
            self.links.at(address)
        }
    }

    fn name_of(&self, node: NodeId) -> Option<String> {
        let linked = self.local.register().links().into_iter();
        let mut known = linked
            .map(|link| link.hello.identity)
            .chain([self.local.identity()]);
        known.find(|it| it.node == node).map(|it| it.name.into())
    }
}
