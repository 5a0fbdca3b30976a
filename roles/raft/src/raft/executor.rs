//! The Raft thread. It has its own executor, so that client and HTTP load cannot delay heartbeats.
//!
//! It has its own links to the other meta nodes. The control executor sends it commands and
//! receives its events through two mailboxes.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_cluster::link::{LinkPurpose, LinkTopic, Peer, compression};
use rollcall_io::encryption::Keyring;
use rollcall_io::executor::{self, Mailbox, RunningCore, WakeHandle, rt};
use rollcall_io::links::{LinkEndpoint, LinkService, Links, ReplyFuture};
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::consensus::{ConsensusEvent, Leadership, LocalLog, LogIndex, ProposalId};
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;

use super::file::RaftFile;
use super::generation::RecoveryPoint;
use super::member::RaftMember;
use super::network::{RaftPeers, Unreachable};
use super::node::{JOIN_TIMEOUT, RaftSetup};
use super::status::RaftStatus;
use super::storage::RaftDirectory;
use super::timings::RaftTimings;
use crate::dialer::MetaDialer;

/// The link topic of the requests between meta nodes.
const RAFT: LinkTopic = LinkTopic(1);
/// The topic of the same requests if they are compressed.
const COMPRESSED_RAFT: LinkTopic = LinkTopic(2);
/// How often the Raft status is published while there are no events.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// The retry interval while the event mailbox is full.
const MAILBOX_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The configuration of the Raft thread.
#[derive(Clone)]
pub struct RaftOptions {
    /// This node's end of the links to its peers.
    pub local: Arc<LinkEndpoint>,
    /// The directory of the Raft file.
    pub directory: PathBuf,
    /// The keys of that file.
    pub keys: Keyring,
    /// The cluster name and the meta nodes that this node was started with.
    pub charter: BootstrapConfig,
    /// The heartbeat interval and the timeouts.
    pub timings: RaftTimings,
    /// This node's address in the list of meta nodes.
    pub address: String,
    /// The addresses of the other meta nodes.
    pub others: Vec<String>,
    /// A dedicated CPU, if one is spare.
    pub cpu: Option<usize>,
}

impl RaftOptions {
    /// The options for joining `others` as an additional meta node.
    pub fn joining(&self, others: Vec<String>) -> Self {
        let all = others.iter().chain([&self.address]);
        Self { charter: BootstrapConfig::new(&self.charter.name, all), others, ..self.clone() }
    }
}

/// A command for the Raft thread.
enum RaftCommand {
    Propose(ProposalId, ClusterCommand),
    /// Remove a node from the voters. If it is this node, the thread exits.
    RemoveVoter(NodeId, oneshot::Sender<Result<(), String>>),
    /// Recover the cluster from this node's state alone.
    Recover(oneshot::Sender<Result<RecoveryPoint, String>>),
    ReadLog(oneshot::Sender<Result<LocalLog, String>>),
    /// Hand over leadership and exit.
    Stop,
}

/// A handle to the Raft thread for other executors. Clones refer to the same thread.
///
/// While the disk does not work, the handle reports no leader, fails all proposals, and has the cause in its status. Events continue after
/// the last delivered index when Raft resumes.
#[derive(Clone)]
pub struct RaftHandle {
    commands: Mailbox<RaftCommand>,
    events: Mailbox<ConsensusEvent>,
    health: Arc<Mutex<Option<RaftStatus>>>,
    saved_index: Arc<AtomicU64>,
}

impl RaftHandle {
    /// Starts the thread. `ready` receives the result of opening the Raft file.
    pub fn start(
        options: RaftOptions,
        ready: SyncSender<Result<(), String>>,
    ) -> io::Result<(Self, RunningCore)> {
        let handle = Self {
            commands: Mailbox::new(limits::PROPOSALS_IN_FLIGHT_MAX + 1)?,
            events: Mailbox::new(limits::CONSENSUS_EVENTS_MAX)?,
            health: Arc::default(),
            saved_index: Arc::default(),
        };
        let (wake_handle, cpu, inner) = (WakeHandle::new()?, options.cpu, handle.clone());
        let main = move |_| run(options, inner, ready);
        let core = executor::start_auxiliary("raft", cpu, &wake_handle, main);
        Ok((handle, core.map_err(io::Error::other)?))
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending.
    pub fn propose(&self, proposal: ProposalId, command: ClusterCommand) -> Result<(), ProposalId> {
        let raft_command = RaftCommand::Propose(proposal, command);
        self.commands.put(raft_command).map_err(|_| proposal)
    }

    /// Waits for the next events, in order. Only one task may call this.
    pub async fn next(&self) -> impl Iterator<Item = ConsensusEvent> {
        self.events.next().await.into_iter()
    }

    /// Lets a snapshot replace the log up to `index`, because the config history no longer needs it.
    pub fn release_log(&self, index: LogIndex) {
        self.saved_index.store(index.0, Ordering::Release);
    }

    /// The most recently published status.
    pub fn health(&self) -> Option<RaftStatus> {
        let health = self.health.lock();
        health.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes a node from the voters. If it is this node, the thread exits and the Raft file is
    /// deleted.
    pub async fn remove_voter(&self, node: NodeId) -> Result<(), String> {
        self.request(|answer| RaftCommand::RemoveVoter(node, answer)).await
    }

    /// Recovers the cluster from this node's state, after a majority of the meta nodes is
    /// permanently lost.
    pub async fn recover(&self) -> Result<RecoveryPoint, String> {
        self.request(RaftCommand::Recover).await
    }

    /// Reads this node's log, which needs no leader.
    pub async fn read_log(&self) -> Result<LocalLog, String> {
        self.request(RaftCommand::ReadLog).await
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
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.health, &other.health)
    }

    /// Requests a graceful stop.
    pub fn stop(&self) {
        // The mailbox has one more slot than there can be proposals.
        let _ = self.commands.put(RaftCommand::Stop);
    }

    fn publish_status(&self, health: RaftStatus) {
        let held = self.health.lock();
        *held.unwrap_or_else(PoisonError::into_inner) = Some(health);
    }
}

type LinkedRaftMember = RaftMember<LinkPeers, RaftDirectory>;

/// The state of the Raft thread.
struct RaftThread {
    options: RaftOptions,
    handle: RaftHandle,
    links: Links,
    member: Rc<LinkedRaftMember>,
}

async fn run(options: RaftOptions, handle: RaftHandle, ready: SyncSender<Result<(), String>>) {
    // Sending fails only if startup has already failed elsewhere.
    match RaftThread::start(options, handle).await {
        Ok(thread) => {
            let _ = ready.send(Ok(()));
            thread.serve().await;
        }
        Err(why) => drop(ready.send(Err(why))),
    }
}

impl RaftThread {
    /// Starts the member from the file's state, and then its links.
    async fn start(options: RaftOptions, handle: RaftHandle) -> Result<Rc<Self>, String> {
        let raft_service = Rc::new(RaftService::default());
        let service = Rc::clone(&raft_service) as Rc<dyn LinkService>;
        let links = Links::start(&options.local, LinkPurpose::RAFT, service, Vec::new());
        let links =
            links.map_err(|error| format!("cannot start the links between meta nodes: {error}"))?;
        let me = options.local.identity().node;
        let setup = RaftSetup {
            me,
            charter: options.charter.clone(),
            timings: options.timings,
            peers: Rc::new(LinkPeers {
                me,
                local: Arc::clone(&options.local),
                address: options.address.clone(),
                links: links.clone(),
            }),
            events: Rc::default(),
        };
        setup.events.borrow_mut().saved_index = Some(Arc::clone(&handle.saved_index));
        let directory =
            RaftDirectory { path: options.directory.clone(), node: me, keys: options.keys.clone() };
        let disk = directory.open().await?;
        let member = RaftMember::start(disk, directory, setup, options.address.clone()).await;
        let member = member.map_err(|error| error.to_string())?;
        let _ = raft_service.0.set(Rc::clone(&member));
        let thread = Rc::new(Self { options, handle, links, member });
        // Set before any link opens, because peers refuse a node of an earlier generation.
        thread.set_cluster();
        rt::spawn(Rc::clone(&thread).forward_events());
        rt::spawn(Rc::clone(&thread).report_status());
        Ok(thread)
    }

    fn set_cluster(&self) {
        if let Some((founding, generation)) = self.member.node().founding() {
            let cluster = founding.cluster.0;
            self.options.local.set_cluster(cluster, u64::from(generation));
        }
    }

    async fn serve(self: Rc<Self>) {
        let me = self.options.local.identity().node;
        loop {
            for raft_command in self.handle.commands.next().await {
                match raft_command {
                    RaftCommand::Propose(proposal, command) => {
                        self.member.propose(proposal, command);
                    }
                    RaftCommand::RemoveVoter(id, answer) if id == me => {
                        let removed = self.member.remove_voter(id).await;
                        let is_out = removed.is_ok();
                        if is_out {
                            self.member.stop().await;
                            self.delete_state();
                        }
                        let _ = answer.send(removed);
                        if is_out {
                            return;
                        }
                    }
                    RaftCommand::RemoveVoter(id, answer) => {
                        let member = Rc::clone(&self.member);
                        rt::spawn(async move {
                            let _ = answer.send(member.remove_voter(id).await);
                        });
                    }
                    RaftCommand::Recover(answer) => {
                        let thread = Rc::clone(&self);
                        rt::spawn(async move {
                            let _ = answer.send(thread.recover().await);
                        });
                    }
                    RaftCommand::ReadLog(answer) => {
                        let thread = Rc::clone(&self);
                        rt::spawn(async move {
                            let _ = answer.send(thread.read_log().await);
                        });
                    }
                    RaftCommand::Stop => return self.member.stop().await,
                }
            }
        }
    }

    async fn recover(&self) -> Result<RecoveryPoint, String> {
        let recovered = self.member.recover().await;
        self.set_cluster();
        // Reconnecting refuses the peers of earlier generations.
        self.links.reset_all();
        recovered
    }

    async fn read_log(&self) -> Result<LocalLog, String> {
        let node = self.member.running_node()?;
        node.replica.local_log(&node.disk).await.map_err(|error| error.to_string())
    }

    fn delete_state(&self) {
        if let Err(error) = RaftFile::remove(&self.options.directory) {
            let directory = self.options.directory.display();
            tracing::warn!(target: "rollcall::meta::raft_core", %directory, %error, "cannot delete the Raft state; remove raft.redb and raft-owner manually");
        }
    }

    /// Forwards events to the control executor. While its mailbox is full, events wait in the member's
    /// queue, which collapses into one state when it reaches its bound.
    async fn forward_events(self: Rc<Self>) {
        loop {
            let mut event = self.member.next_event().await;
            // The status must not be older than the cluster state that it is shown with.
            self.handle.publish_status(self.member.status());
            while let Err(back) = self.handle.events.put(event) {
                event = back;
                rt::sleep(MAILBOX_RETRY_INTERVAL).await;
            }
        }
    }

    /// Publishes the member's status periodically and keeps links to all members.
    async fn report_status(self: Rc<Self>) {
        let me = self.options.local.identity().node;
        let mut dialer = MetaDialer::start(self.links.clone(), self.options.others.clone());
        loop {
            let status = self.member.status();
            let others: BTreeSet<_> = status
                .voter_addresses
                .iter()
                .filter(|(id, address)| **id != me && **address != self.options.address)
                .map(|(_, address)| address.clone())
                .collect();
            others.iter().for_each(|other| self.links.maintain(other));
            let has_leader = status.leadership != Leadership::NoLeader;
            dialer.update(&others, has_leader && status.voters.contains(&me));
            self.handle.publish_status(status);
            rt::sleep_aligned(REPORT_EVERY).await;
        }
    }
}

/// Serves the requests of other meta nodes.
#[derive(Default)]
struct RaftService(OnceCell<Rc<LinkedRaftMember>>);

impl LinkService for RaftService {
    fn answer(&self, _: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        let node = self.0.get().map(|member| member.node());
        Box::pin(async move {
            let node = node.filter(|node| !node.is_stopped())?;
            let body = match topic {
                RAFT => body,
                COMPRESSED_RAFT => compression::decompress(&body)?,
                _ => return None,
            };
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

    async fn call_compressible(
        &self,
        to: NodeId,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Unreachable> {
        let Some(compressed) = compression::compress(&request) else {
            return self.call(to, request).await;
        };
        let answer = self.links.request(to, COMPRESSED_RAFT, &compressed, JOIN_TIMEOUT);
        answer.await.map_err(|_| Unreachable)
    }

    fn node_at(&self, address: &str) -> Option<NodeId> {
        if address == self.address { Some(self.me) } else { self.links.node_at(address) }
    }

    fn timeout_extension(&self) -> Duration {
        self.local.timeout_extension()
    }

    fn is_disconnected(&self, node: NodeId) -> bool {
        !self.links.is_up(node)
    }

    fn name_of(&self, node: NodeId) -> Option<String> {
        let linked = self.local.link_table().links().into_iter();
        let mut known = linked.map(|link| link.hello.identity).chain([self.local.identity()]);
        known.find(|it| it.node == node).map(|it| it.name.into())
    }
}
