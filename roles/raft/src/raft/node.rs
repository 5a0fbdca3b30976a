//! One meta node: openraft behind the `Consensus` trait.
//!
//! This module and its siblings add what openraft leaves open: when to campaign, how voters change,
//! where proposals go, and who counts as the leader. A node counts as the leader only while a
//! majority has acknowledged it within the election timeout. openraft alone lets an isolated leader
//! keep leading, even after a restart.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use openraft::{AsyncRuntime, BasicNode, Config, RaftMetrics, ServerState, SnapshotPolicy};
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_meta_core::consensus::Leadership;
use rollcall_protocol::model::names::NodeId;

use super::acknowledgements::Acknowledgements;
use super::ballot::Ballot;
use super::compaction::{Compaction, SNAPSHOT_EVERY};
use super::disk::RaftDisk;
use super::event_queue::ConsensusEventQueue;
use super::incoming_snapshot::IncomingSnapshot;
use super::log::RaftLog;
use super::network::{
    ChunkResponse, InvalidRaftMessage, RaftClientFactory, RaftPeers, RaftRequest, RaftResponse,
    send_request,
};
use super::state_machine::{ClusterStateMachine, Replica};
use super::succession::MemberNames;
use super::timings::RaftTimings;
use super::types::{Instant, LogId, Runtime, TypeConfig, Vote};
use super::validation::Recipient;
use crate::database::{decode, encode};

/// How long a membership change may take, including a snapshot for the new member.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

type Raft = openraft::Raft<TypeConfig>;
type RaftNodeMetrics = RaftMetrics<u64, BasicNode>;

/// Why a meta node cannot start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RaftStartError(String);

/// What a node is started with, apart from its disk.
pub(super) struct RaftSetup<P> {
    pub(super) me: NodeId,
    pub(super) charter: BootstrapConfig,
    pub(super) timings: RaftTimings,
    pub(super) peers: Rc<P>,
    pub(super) events: Rc<RefCell<ConsensusEventQueue>>,
}

/// One run of openraft on a meta node. It lasts until [`Self::stop`] or the first disk error.
pub struct RaftNode<P> {
    pub(super) me: u64,
    pub(super) charter: BootstrapConfig,
    pub(super) timings: RaftTimings,
    pub(super) raft: Raft,
    pub(super) disk: RaftDisk,
    pub(super) log: RaftLog,
    pub(super) peers: Rc<P>,
    pub(super) events: Rc<RefCell<ConsensusEventQueue>>,
    pub(super) names: Rc<RefCell<MemberNames>>,
    pub(super) replica: Rc<Replica>,
    incoming_snapshot: RefCell<IncomingSnapshot>,
    /// A request for a snapshot or a purge is on its way to openraft.
    is_compacting: Cell<bool>,
    /// The last contact with a leader, or the start of this node.
    pub(super) leader_contact_at: Cell<Instant>,
    /// The vote of the latest leader that contacted this node. It may not be written yet.
    pub(super) leader_vote: Cell<Vote>,
    /// When this node last granted a pre-vote.
    pub(super) pre_voted_at: Cell<Option<Instant>>,
    pub(super) ballot: Ballot,
    pub(super) acknowledgements: Rc<Acknowledgements>,
    /// When this node, as leader, last sent each member a heartbeat without openraft.
    pub(super) heartbeat_sent_at: RefCell<BTreeMap<u64, Instant>>,
    /// The node sends no heartbeats, so that another can be elected.
    pub(super) is_stepping_down: Cell<bool>,
    /// openraft's latest metrics, and the earliest time at which they can have been taken.
    pub(super) metrics: RefCell<(RaftNodeMetrics, Instant)>,
    /// The end of the log at startup. A restarted leader must apply up to here before its state
    /// includes all that it acknowledged.
    last_log_at_start: Option<LogId>,
    pub(super) proposals: Cell<usize>,
    pub(super) is_changing_voters: Cell<bool>,
    pub(super) is_proposing_cluster_id: Cell<bool>,
    /// The node was stopped because of its disk.
    has_failed: Cell<bool>,
    /// The node has stepped down and does not campaign again.
    pub(super) is_leaving: Cell<bool>,
    pub(super) is_stopped: Cell<bool>,
}

fn config(timings: RaftTimings) -> Config {
    let milliseconds = |time: Duration| {
        u64::try_from(time.as_millis()).expect("the duration in milliseconds fits in u64")
    };
    Config {
        cluster_name: "rollcall".to_owned(),
        heartbeat_interval: milliseconds(timings.heartbeat()),
        election_timeout_min: milliseconds(timings.election_duration()),
        election_timeout_max: milliseconds(timings.election_timeout),
        // The `compaction` module triggers snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        // Above the log that is kept after a snapshot, so that it can be sent as entries.
        replication_lag_threshold: 2 * SNAPSHOT_EVERY,
        max_in_snapshot_log_to_keep: SNAPSHOT_EVERY,
        // openraft has no pre-vote, so the `election` module triggers elections.
        enable_elect: false,
        ..Config::default()
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// Starts from an open Raft file, which is closed if that fails.
    pub(super) async fn start(
        disk: RaftDisk,
        setup: &RaftSetup<P>,
    ) -> Result<Rc<Self>, RaftStartError> {
        let started = Self::load(disk.clone(), setup).await;
        if started.is_err() {
            disk.close().await;
        }
        started
    }

    async fn load(disk: RaftDisk, setup: &RaftSetup<P>) -> Result<Rc<Self>, RaftStartError> {
        let failed = |error: &dyn fmt::Display| RaftStartError(error.to_string());
        let (me, timings) = (setup.me, setup.timings);
        let (events, peers) = (Rc::clone(&setup.events), Rc::clone(&setup.peers));
        let (log, names) = (RaftLog::new(disk.clone()), Rc::default());
        let machine =
            ClusterStateMachine::load(disk.clone(), Rc::clone(&events), Rc::clone(&names)).await;
        let machine = machine.map_err(|error| failed(&error))?;
        let replica = machine.replica();
        let last_log_at_start = log.last().await.map_err(|error| failed(&error))?;
        events.borrow_mut().on_log_opened(last_log_at_start.map_or(0, |last| last.index));
        let network = RaftClientFactory::new(Rc::clone(&peers), timings);
        let acknowledgements = Rc::clone(&network.acknowledgements);
        let raft = Raft::new(me.0, Arc::new(config(timings)), network, log.clone(), machine).await;
        let raft = raft.map_err(|error| failed(&error))?;
        let metrics = raft.metrics().borrow().clone();
        let node = Rc::new(Self {
            me: me.0,
            charter: setup.charter.clone(),
            timings,
            raft,
            disk,
            log,
            peers,
            events,
            names,
            replica,
            incoming_snapshot: RefCell::default(),
            is_compacting: Cell::new(false),
            leader_contact_at: Cell::new(Instant::now()),
            leader_vote: Cell::default(),
            pre_voted_at: Cell::default(),
            ballot: Ballot::default(),
            acknowledgements,
            heartbeat_sent_at: RefCell::default(),
            is_stepping_down: Cell::new(false),
            metrics: RefCell::new((metrics, Instant::now())),
            last_log_at_start,
            proposals: Cell::new(0),
            is_changing_voters: Cell::new(false),
            is_proposing_cluster_id: Cell::new(false),
            has_failed: Cell::new(false),
            is_leaving: Cell::new(false),
            is_stopped: Cell::new(false),
        });
        Runtime::spawn(Self::watch(Rc::downgrade(&node)));
        Runtime::spawn(Self::run_election_timer(Rc::downgrade(&node)));
        Ok(node)
    }

    /// Stops Raft and closes the file. Everything acknowledged is already fsynced.
    pub async fn stop(&self) {
        self.shut_down_raft().await;
        self.disk.close().await;
    }

    pub(super) async fn shut_down_raft(&self) {
        self.is_stopped.set(true);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(target: "rollcall::meta::raft", %error, "Raft did not shut down cleanly");
        }
    }

    /// Takes the node out of service at once, without waiting for its disk: it knows no leader, and no proposal waits for it.
    pub(super) fn fail(&self) {
        self.is_stopped.set(true);
        self.has_failed.set(true);
        let mut events = self.events.borrow_mut();
        events.set_leadership(Leadership::NoLeader);
        events.abandon_early_results();
    }

    /// Whether the disk has failed, so that this node applies nothing more.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.get() || self.fatal_error().is_some()
    }

    /// The leader, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        self.current_leadership()
    }

    /// The error that stopped Raft on this node, with the affected file. The node is then not
    /// ready.
    pub fn fatal_error(&self) -> Option<String> {
        // Read the newest metrics, because the caller may run before `watch` has seen them. Once
        // Raft has stopped, there is nothing to wait for.
        let newest = self.raft.metrics();
        let newest = newest.borrow();
        let of_raft = || newest.running_state.as_ref().err().map(ToString::to_string);
        let of_disk = self.disk.first_error().map(|error| error.to_string());
        of_disk.or_else(of_raft).filter(|_| !self.is_stopped.get())
    }

    /// Serves a request from another meta node.
    pub async fn serve(self: &Rc<Self>, request: &[u8]) -> Result<Vec<u8>, InvalidRaftMessage> {
        let request = decode(request).filter(|request| self.recipient().accepts(request));
        let reply = match request.ok_or(InvalidRaftMessage)? {
            RaftRequest::Introduce => RaftResponse::Introduce(self.introduction()),
            RaftRequest::Append(request) => RaftResponse::Append(self.on_append(request).await),
            RaftRequest::Vote(request) => RaftResponse::Vote(self.on_vote(request).await),
            RaftRequest::PreVote(last) => RaftResponse::PreVote(self.on_pre_vote(last).await),
            RaftRequest::SnapshotChunk(chunk) => {
                let arrived =
                    IncomingSnapshot::receive_chunk(&self.incoming_snapshot, &self.raft, chunk)
                        .await;
                if matches!(arrived, ChunkResponse::Next) {
                    self.leader_contact_at.set(Instant::now());
                }
                RaftResponse::SnapshotChunk(arrived)
            }
            RaftRequest::Propose(command) => {
                RaftResponse::Propose(self.commit_as_leader(command).await)
            }
            RaftRequest::TakeOver => {
                Runtime::spawn(Self::take_over(Rc::clone(self)));
                RaftResponse::TakeOver
            }
            RaftRequest::Join(id, node) => RaftResponse::Join(self.on_join(id, node).await),
            RaftRequest::RemoveVoter(id) => {
                RaftResponse::RemoveVoter(self.on_remove_voter(id).await)
            }
        };
        Ok(encode(&reply))
    }

    fn recipient(&self) -> Recipient {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        Recipient { id: self.me, vote: metrics.vote, applied: metrics.last_applied }
    }

    /// Hands over leadership before a stop, and never campaigns again. No entry is lost, and the
    /// new leader is elected as soon as the other nodes may vote.
    pub async fn step_down(&self) {
        self.is_leaving.set(true);
        let Some(best) = self.most_advanced() else {
            return;
        };
        let timeout = self.timings.election_timeout;
        self.is_stepping_down.set(true);
        self.raft.runtime_config().heartbeat(false);
        let _ = send_request(&*self.peers, best, &RaftRequest::TakeOver, timeout).await;
        let mut metrics = self.raft.metrics();
        let led = metrics.wait_for(|metrics| metrics.current_leader != Some(self.me));
        // The candidate and then this node write their votes.
        let _ = Runtime::timeout(3 * timeout + 2 * self.write_duration(), led).await;
        // If no other node could be elected, this node keeps leading until it exits.
        self.raft.runtime_config().heartbeat(true);
        self.is_stepping_down.set(false);
    }

    /// The voter with the most replicated log, if this node leads.
    fn most_advanced(&self) -> Option<u64> {
        let (metrics, _) = &*self.metrics.borrow();
        let voters: BTreeSet<_> = metrics.membership_config.voter_ids().collect();
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != self.me && voters.contains(*id));
        let best = others.max_by_key(|(_, matched)| **matched);
        best.map(|(id, _)| *id)
    }

    /// Waits until an event is queued.
    pub async fn wait_for_event(&self) {
        poll_fn(|cx| self.events.borrow_mut().poll(cx)).await;
    }

    /// Tracks openraft's metrics.
    async fn watch(node: Weak<Self>) {
        let Some(mut metrics) = node.upgrade().map(|node| node.raft.metrics()) else {
            return;
        };
        let mut checked_at = Instant::now();
        let mut valid_for = Duration::ZERO;
        loop {
            let changed = Runtime::timeout(valid_for, metrics.changed()).await;
            let Some(node) = node.upgrade().filter(|node| !node.is_stopped.get()) else {
                return;
            };
            if changed.is_ok() {
                // Borrow only for the clone, because openraft blocks on this lock.
                let newest = metrics.borrow_and_update().clone();
                // Use the time of the previous check. The metrics may be that old if this node was
                // frozen since.
                node.metrics.replace((newest, checked_at));
            }
            checked_at = Instant::now();
            node.on_metrics();
            valid_for = node.leadership_valid_for();
            if let Some(next_heartbeat) = node.send_overdue_heartbeats() {
                valid_for = valid_for.min(next_heartbeat);
            }
            if matches!(changed, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Acts on the current leadership and logs its changes.
    fn on_metrics(self: &Rc<Self>) {
        let leadership = self.current_leadership();
        let has_changed = self.events.borrow_mut().set_leadership(leadership);
        if has_changed {
            self.log_leadership(leadership);
        }
        if self.has_lease() {
            self.ballot.end_election();
        }
        self.finish_change(leadership);
        self.propose_cluster_id(leadership);
        self.compact();
    }

    /// Requests a snapshot or a purge if one is due, and frees a snapshot that is no longer sent.
    fn compact(self: &Rc<Self>) {
        self.replica.expire_served_snapshot();
        if self.is_compacting.get() {
            return;
        }
        let snapshot_index = self.metrics.borrow().0.snapshot.map(|last| last.index);
        let snapshot_bytes = self.disk.snapshot_size().get();
        let step = self.replica.growth.borrow_mut().next_step(snapshot_index, snapshot_bytes);
        // openraft ignores a second request for a snapshot, but publishes its metrics, which would repeat the request at once.
        let is_possible =
            |it: &Compaction| *it != Compaction::Snapshot || !self.replica.is_building_snapshot();
        let Some(step) = step.filter(is_possible) else {
            return;
        };
        self.is_compacting.set(true);
        let node = Rc::clone(self);
        Runtime::spawn(async move {
            // These fail only if Raft has stopped.
            let _ = match step {
                Compaction::Snapshot => node.raft.trigger().snapshot().await,
                Compaction::Purge(index) => node.raft.trigger().purge_log(index).await,
            };
            node.is_compacting.set(false);
        });
    }

    fn log_leadership(&self, leadership: Leadership) {
        let term = self.metrics.borrow().0.current_term;
        let (leadership, leader) = match leadership {
            Leadership::Leader { .. } => ("leader", self.me),
            Leadership::Follower(NodeId(leader)) => ("follower", leader),
            Leadership::NoLeader => {
                return tracing::info!(target: "rollcall::meta::raft", leadership = "none", term, "Raft leader lost");
            }
        };
        tracing::info!(
            target: "rollcall::meta::raft",
            leadership,
            leader = self.peers.name_of(NodeId(leader)),
            address = self.address_of(leader),
            term,
            "Raft leader changed"
        );
    }

    /// The address of a Raft member.
    pub(super) fn address_of(&self, id: u64) -> Option<String> {
        let (metrics, _) = &*self.metrics.borrow();
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some(node.addr.clone())
    }

    /// Raft members for a log message: `n1 (10.0.0.1:9614), 10.0.0.2:9614`. The name of a node is known only while it is connected.
    pub(super) fn describe(&self, ids: &BTreeSet<u64>) -> String {
        let described = ids.iter().map(|&id| {
            let address = self.address_of(id);
            let address = address.as_deref().unwrap_or("unknown address");
            match self.peers.name_of(NodeId(id)) {
                Some(name) => format!("{name} ({address})"),
                None => address.to_owned(),
            }
        });
        described.collect::<Vec<_>>().join(", ")
    }

    /// How long the current view of the leadership stays valid without further messages.
    fn leadership_valid_for(&self) -> Duration {
        let timings = self.timings;
        let rest = match self.quorum_acknowledgement_age() {
            Some(age) => timings.leader_lease().checked_sub(age),
            None => timings.election_timeout.checked_sub(self.leader_contact_at.get().elapsed()),
        };
        // After expiry, poll: openraft does not signal that the same leader is back in contact.
        rest.filter(|rest| !rest.is_zero()).unwrap_or(timings.heartbeat())
    }

    fn current_leadership(&self) -> Leadership {
        let (metrics, _) = &*self.metrics.borrow();
        if self.is_stopped.get() || self.has_failed() {
            return Leadership::NoLeader;
        }
        if metrics.state != ServerState::Leader {
            // Follow a new leader before its vote is written, or it would miss this node's lease renewals.
            let contacted_by = self.leader_vote.get();
            let leader = if contacted_by > metrics.vote {
                Some(contacted_by.leader_id.node_id)
            } else {
                metrics.current_leader
            };
            return leader
                .filter(|leader| *leader != self.me && self.awaits_leader())
                .map_or(Leadership::NoLeader, |leader| Leadership::Follower(NodeId(leader)));
        }
        let term = metrics.current_term;
        let is_caught_up = metrics.last_applied.is_some_and(|applied| {
            applied.leader_id.term == term && Some(applied) >= self.last_log_at_start
        });
        if self.has_lease() && is_caught_up {
            Leadership::Leader { term }
        } else {
            Leadership::NoLeader
        }
    }
}
