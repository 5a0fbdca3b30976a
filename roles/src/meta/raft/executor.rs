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
use rollcall_core::cluster::link::{LinkPurpose, LinkTopic, Peer};
use rollcall_core::limits;
use rollcall_core::meta::bootstrap::BootstrapConfig;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::consensus::{Consensus, ConsensusEvent, ProposalId};
use rollcall_core::model::names::NodeId;
use rollcall_io::executor::{self, Mailbox, RunningCore, WakeHandle, rt};
use rollcall_io::links::{LinkEndpoint, LinkService, Links, ReplyFuture};

use super::file::RaftFile;
use super::generation::RecoveryPoint;
use super::network::{RaftPeers, Unreachable};
use super::node::{JOIN_TIMEOUT, RaftNode};
use super::proposals::RaftConsensus;
use super::status::RaftStatus;
use super::timings::RaftTimings;

/// The link topic of all requests between meta nodes.
const RAFT: LinkTopic = LinkTopic(1);
/// How often the Raft status is published.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// The retry interval while the event mailbox is full.
const MAILBOX_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The configuration of the Raft thread.
#[derive(Clone)]
pub(crate) struct RaftOptions {
    pub(crate) local: Arc<LinkEndpoint>,
    /// The directory of the Raft file.
    pub(crate) directory: PathBuf,
    pub(crate) charter: BootstrapConfig,
    pub(crate) timings: RaftTimings,
    /// This node's address in the list of meta nodes.
    pub(crate) address: String,
    /// The addresses of the other meta nodes.
    pub(crate) others: Vec<String>,
    /// A dedicated CPU, if one is spare.
    pub(crate) cpu: Option<usize>,
}

impl RaftOptions {
    /// The options for joining `others` as an additional meta node.
    pub(crate) fn joining(&self, others: Vec<String>) -> Self {
        let all = others.iter().chain([&self.address]);
        Self {
            charter: BootstrapConfig::new(&self.charter.name, all),
            others,
            ..self.clone()
        }
    }
}

/// A command for the Raft thread.
enum RaftCommand {
    Propose(ProposalId, ClusterCommand),
    /// Remove a node from the voters. If it is this node, the thread exits.
    RemoveVoter(NodeId, oneshot::Sender<Result<(), String>>),
    /// Recover the cluster from this node's state alone.
    Recover(oneshot::Sender<Result<RecoveryPoint, String>>),
    /// Hand over leadership and exit.
    Stop,
}

/// A handle to the Raft thread for other executors. Clones refer to the same thread.
#[derive(Clone)]
pub(crate) struct RaftHandle {
    commands: Mailbox<RaftCommand>,
    events: Mailbox<ConsensusEvent>,
    health: Arc<Mutex<Option<RaftStatus>>>,
}

impl RaftHandle {
    /// Starts the thread. `ready` receives the result of opening the Raft file.
    pub(crate) fn start(
        options: RaftOptions,
        ready: SyncSender<Result<(), String>>,
    ) -> io::Result<(Self, RunningCore)> {
        let handle = Self {
            commands: Mailbox::new(limits::PROPOSALS_IN_FLIGHT_MAX + 1)?,
            events: Mailbox::new(limits::CONSENSUS_EVENTS_MAX)?,
            health: Arc::default(),
        };
        let (wake_handle, cpu, inner) = (WakeHandle::new()?, options.cpu, handle.clone());
        let main = move |_| run(options, inner, ready);
        let core = executor::start_auxiliary("raft", cpu, &wake_handle, main);
        Ok((handle, core.map_err(io::Error::other)?))
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending.
    pub(crate) fn propose(
        &self,
        proposal: ProposalId,
        command: ClusterCommand,
    ) -> Result<(), ProposalId> {
        let raft_command = RaftCommand::Propose(proposal, command);
        self.commands.put(raft_command).map_err(|_| proposal)
    }

    /// Waits for the next events, in order. Only one task may call this.
    pub(crate) async fn next(&self) -> impl Iterator<Item = ConsensusEvent> {
        self.events.next().await.into_iter()
    }

    /// The most recently published status.
    pub(crate) fn health(&self) -> Option<RaftStatus> {
        let health = self.health.lock();
        health.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes a node from the voters. If it is this node, the thread exits and the Raft file is
    /// deleted.
    pub(crate) async fn remove_voter(&self, node: NodeId) -> Result<(), String> {
        self.request(|answer| RaftCommand::RemoveVoter(node, answer))
            .await
    }

    /// Recovers the cluster from this node's state, after a majority of the meta nodes is
    /// permanently lost.
    pub(crate) async fn recover(&self) -> Result<RecoveryPoint, String> {
        self.request(RaftCommand::Recover).await
    }

    async fn request<T>(
        &self,
        raft_command: impl FnOnce(oneshot::Sender<Result<T, String>>) -> RaftCommand,
    ) -> Result<T, String> {
        let (answer, response) = oneshot::channel();
        let put = self.commands.put(raft_command(answer));
        put.map_err(|_| "too many Raft requests are pending; retry".to_owned())?;
        let ended = |_| Err("Raft has stopped on this node".to_owned());
        response.await.unwrap_or_else(ended)
    }

    /// Whether both handles refer to the same thread.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.health, &other.health)
    }

    /// Requests a graceful stop.
    pub(crate) fn stop(&self) {
        // The mailbox has one more slot than there can be proposals.
        let _ = self.commands.put(RaftCommand::Stop);
    }

    fn publish_status(&self, health: RaftStatus) {
        let held = self.health.lock();
        *held.unwrap_or_else(PoisonError::into_inner) = Some(health);
    }
}

type LinkedRaftNode = RaftNode<LinkPeers>;

/// The state of the Raft thread that outlives a restart of its Raft node.
struct RaftThread {
    options: RaftOptions,
    handle: RaftHandle,
    service: Rc<RaftService>,
    links: Links,
}

async fn run(options: RaftOptions, handle: RaftHandle, ready: SyncSender<Result<(), String>>) {
    let started = async {
        let core = RaftThread::new(options, handle)?;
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

impl RaftThread {
    fn new(options: RaftOptions, handle: RaftHandle) -> Result<Self, String> {
        let raft_service = Rc::new(RaftService::default());
        let service = Rc::clone(&raft_service) as Rc<dyn LinkService>;
        let links = Links::start(&options.local, LinkPurpose::RAFT, service, Vec::new());
        let links =
            links.map_err(|error| format!("cannot start the links between meta nodes: {error}"))?;
        Ok(Self {
            options,
            handle,
            service: raft_service,
            links,
        })
    }

    /// Starts a Raft node from the file's state.
    async fn start(&self) -> Result<Rc<LinkedRaftNode>, String> {
        let options = &self.options;
        let me = options.local.identity().node;
        let peers = LinkPeers {
            me,
            local: Arc::clone(&options.local),
            address: options.address.clone(),
            links: self.links.clone(),
        };
        let node = RaftNode::start(
            &options.directory,
            me,
            options.charter.clone(),
            options.timings,
            peers,
        )
        .await;
        let node = node.map_err(|error| error.to_string())?;
        if let Some((founding, generation)) = node.founding() {
            // Set before any link opens, because peers refuse a node of an earlier generation.
            let cluster = founding.cluster.0;
            options.local.set_cluster(cluster, u64::from(generation));
        }
        options
            .others
            .iter()
            .for_each(|other| self.links.maintain(other));
        self.service.0.replace(Some(Rc::clone(&node)));
        let (booting, address) = (Rc::clone(&node), options.address.clone());
        rt::spawn(async move { booting.bootstrap(&address).await });
        rt::spawn(forward_events(Rc::clone(&node), self.handle.clone()));
        rt::spawn(report_status(
            Rc::clone(&node),
            self.handle.clone(),
            self.links.clone(),
        ));
        Ok(node)
    }

    async fn serve(self, node: Rc<LinkedRaftNode>) {
        let mut consensus = RaftConsensus(node);
        loop {
            for raft_command in self.handle.commands.next().await {
                let node = &consensus.0;
                match raft_command {
                    RaftCommand::Propose(proposal, command) => consensus.propose(proposal, command),
                    RaftCommand::RemoveVoter(id, answer)
                        if id == self.options.local.identity().node =>
                    {
                        let removed = node.remove_voter(id).await;
                        let is_out = removed.is_ok();
                        if is_out {
                            node.stop().await;
                            self.delete_state();
                        }
                        let _ = answer.send(removed.map_err(|why| why.to_string()));
                        if is_out {
                            return;
                        }
                    }
                    RaftCommand::RemoveVoter(id, answer) => {
                        let node = Rc::clone(node);
                        rt::spawn(async move {
                            let removed = node.remove_voter(id).await;
                            let _ = answer.send(removed.map_err(|why| why.to_string()));
                        });
                    }
                    RaftCommand::Recover(answer) => {
                        let mut recovered = node.recover(&self.options.address).await;
                        match self.start().await {
                            Ok(next) => consensus = RaftConsensus(next),
                            Err(why) => recovered = Err(format!("cannot restart Raft: {why}")),
                        }
                        // Reconnecting refuses the peers of earlier generations.
                        self.links.reset_all();
                        let _ = answer.send(recovered);
                    }
                    RaftCommand::Stop => {
                        node.step_down().await;
                        return node.stop().await;
                    }
                }
            }
        }
    }

    fn delete_state(&self) {
        if let Err(error) = RaftFile::remove(&self.options.directory) {
            let directory = self.options.directory.display();
            tracing::warn!(target: "rollcall::meta::raft_core", %directory, %error, "cannot delete the Raft state; remove raft.redb and raft-owner manually");
        }
    }
}

/// Forwards events to the control executor. While its mailbox is full, events wait in the node's
/// queue, which collapses into one state when it reaches its bound.
async fn forward_events(node: Rc<LinkedRaftNode>, handle: RaftHandle) {
    let mut consensus = RaftConsensus(node);
    loop {
        consensus.0.wait_for_event().await;
        while let Some(mut event) = consensus.next() {
            while let Err(back) = handle.events.put(event) {
                event = back;
                rt::sleep(MAILBOX_RETRY_INTERVAL).await;
            }
        }
    }
}

/// Publishes the node's status periodically and keeps links to all members.
async fn report_status(node: Rc<LinkedRaftNode>, handle: RaftHandle, links: Links) {
    while !node.is_stopped() {
        handle.publish_status(node.status());
        for address in node.peer_addresses() {
            links.maintain(&address);
        }
        rt::sleep_aligned(REPORT_EVERY).await;
    }
}

/// Serves the requests of other meta nodes.
#[derive(Default)]
struct RaftService(RefCell<Option<Rc<LinkedRaftNode>>>);

impl LinkService for RaftService {
    fn answer(&self, _: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        let node = self.0.borrow().clone();
        Box::pin(async move {
            let node = node.filter(|_| topic == RAFT)?;
            node.serve(&body).await.ok()
        })
    }

    fn on_notice(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) {}
}

/// The Raft transport over peer links.
struct LinkPeers {
    me: NodeId,
    local: Arc<LinkEndpoint>,
    address: String,
    links: Links,
}

impl RaftPeers for LinkPeers {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let answer = self.links.request(to, RAFT, &request, JOIN_TIMEOUT);
        answer.await.map_err(|_| Unreachable)
    }

    fn node_at(&self, address: &str) -> Option<NodeId> {
        if address == self.address {
            Some(self.me)
        } else {
            self.links.node_at(address)
        }
    }

    fn name_of(&self, node: NodeId) -> Option<String> {
        let linked = self.local.link_table().links().into_iter();
        let mut known = linked
            .map(|link| link.hello.identity)
            .chain([self.local.identity()]);
        known.find(|it| it.node == node).map(|it| it.name.into())
    }
}
