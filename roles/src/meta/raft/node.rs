//! One meta node: Raft behind the seam `Consensus`.
//!
//! openraft decides; here and beside it is what it leaves to us: when to stand for election, who votes, where proposals go, and who leads. That is
//! only whoever a majority heard within the last election time-out: openraft has a leader lead on alone, and again after a restart.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::future::poll_fn;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesResponse;
use openraft::{AsyncRuntime, BasicNode, Config, RaftMetrics, ServerState, SnapshotPolicy};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::meta::founding::Charter;
use rollcall_core::model::names::NodeId;
use rollcall_io::executor::rt;

use super::arriving::Arriving;
use super::disk::Disk;
use super::feed::Feed;
use super::file::RaftFile;
use super::log::Log;
use super::peers::{Arrived, Malformed, RaftPeers, Reply, Request, Ways, ask};
use super::replica::Replica;
use super::types::{Instant, LogId, Runtime, TypeConfig};
use super::validation::Recipient;
use crate::meta::database::{decode, encode};

/// How often a leader is heard.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(150);
/// Who heard a leader within this time votes for nobody else, and stands for no election.
pub(super) const ELECTION_MAX: Duration = Duration::from_millis(700);
/// What is drawn between this and the maximum says how much longer a node waits before it stands: up to 200 ms.
pub(super) const ELECTION_MIN: Duration = Duration::from_millis(500);
/// A leader that a majority did not acknowledge for so long leads no more: the others may have elected another one after [`ELECTION_MAX`].
const LEADS_FOR: Duration = Duration::from_millis(600);
/// How long a change of the voters may take, a snapshot for the new one among it.
pub(super) const JOIN_PATIENCE: Duration = Duration::from_secs(60);
/// A part of a snapshot is to be written within.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(10);
/// Commands between two snapshots; so many more are kept for who is behind.
const SNAPSHOT_EVERY: u64 = 4_096;

type Raft = openraft::Raft<TypeConfig>;
type Metrics = RaftMetrics<u64, BasicNode>;

/// Why a meta node does not start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(String);

/// One meta node. It ends with [`Self::stop`].
pub struct RaftNode<P> {
    pub(super) me: u64,
    pub(super) charter: Charter,
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    pub(super) log: Log,
    pub(super) peers: Rc<P>,
    pub(super) feed: Rc<RefCell<Feed>>,
    arriving: RefCell<Arriving>,
    /// When a leader was heard last, or this node began.
    pub(super) heard: Cell<Instant>,
    /// When the last election began that this node knows of.
    pub(super) elected_at: Cell<Option<Instant>>,
    /// The newest that openraft said of itself, and when.
    pub(super) metrics: RefCell<(Metrics, Instant)>,
    /// Where the log ended at the start: a leader that restarts has applied what it acknowledged only from here on.
    began_at: Option<LogId>,
    pub(super) proposals: Cell<usize>,
    pub(super) is_changing: Cell<bool>,
    pub(super) is_drawing: Cell<bool>,
    is_in_trouble: Cell<bool>,
    /// It has handed leadership over, and takes it no more.
    pub(super) is_leaving: Cell<bool>,
    pub(super) has_ended: Cell<bool>,
}

fn config() -> Config {
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).expect("small");
    Config {
        cluster_name: "rollcall".to_owned(),
        heartbeat_interval: milliseconds(HEARTBEAT),
        election_timeout_min: milliseconds(ELECTION_MIN),
        election_timeout_max: milliseconds(ELECTION_MAX),
        install_snapshot_timeout: milliseconds(SNAPSHOT_PATIENCE),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        // Above the policy, so that what a snapshot leaves can be sent as entries.
        replication_lag_threshold: 2 * SNAPSHOT_EVERY,
        max_in_snapshot_log_to_keep: SNAPSHOT_EVERY,
        // It does not ask before it stands: we do.
        enable_elect: false,
        ..Config::default()
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// Goes on with what is in this directory. Node ids are drawn once and never used again for an empty directory.
    pub async fn start(
        directory: &Path,
        me: NodeId,
        charter: Charter,
        peers: P,
    ) -> Result<Rc<Self>, StartError> {
        let failed = |error: &dyn fmt::Display| StartError(error.to_string());
        let directory = directory.to_owned();
        let opened = rt::spawn_blocking(move || RaftFile::open(&directory, me.0)).await;
        let opened = opened
            .map_err(|_| StartError("the thread that opens the Raft log panicked".to_owned()))?;
        let file = opened.map_err(|error| failed(&error))?;
        let disk = Disk::start(file).map_err(|error| failed(&error))?;
        Self::go_on(disk, me, charter, peers).await
    }

    /// Goes on with what is on this disk.
    pub(super) async fn go_on(
        disk: Disk,
        me: NodeId,
        charter: Charter,
        peers: P,
    ) -> Result<Rc<Self>, StartError> {
        let failed = |error: &dyn fmt::Display| StartError(error.to_string());
        let (log, feed, peers) = (Log::new(disk.clone()), Rc::default(), Rc::new(peers));
        let replica = Replica::load(disk.clone(), Rc::clone(&feed)).await;
        let replica = replica.map_err(|error| failed(&error))?;
        let began_at = log.last().await.map_err(|error| failed(&error))?;
        let ways = Ways(Rc::clone(&peers));
        let raft = Raft::new(me.0, Arc::new(config()), ways, log.clone(), replica).await;
        let raft = raft.map_err(|error| failed(&error))?;
        let metrics = raft.metrics().borrow().clone();
        let node = Rc::new(Self {
            me: me.0,
            charter,
            raft,
            disk,
            log,
            peers,
            feed,
            arriving: RefCell::default(),
            heard: Cell::new(Instant::now()),
            elected_at: Cell::default(),
            metrics: RefCell::new((metrics, Instant::now())),
            began_at,
            proposals: Cell::new(0),
            is_changing: Cell::new(false),
            is_drawing: Cell::new(false),
            is_in_trouble: Cell::new(false),
            is_leaving: Cell::new(false),
            has_ended: Cell::new(false),
        });
        Runtime::spawn(Self::watch(Rc::downgrade(&node)));
        Runtime::spawn(Self::stand(Rc::downgrade(&node)));
        Ok(node)
    }

    /// Ends it and closes its file; what it was told is on the medium already.
    pub async fn stop(&self) {
        self.end_raft().await;
        self.disk.close().await;
    }

    pub(super) async fn end_raft(&self) {
        self.has_ended.set(true);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(target: "rollcall::meta::raft", %error, "Raft did not shut down cleanly");
        }
    }

    /// Who leads, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        self.judge()
    }

    /// What keeps this node from taking part, with the file that is at fault; it is not ready then.
    pub fn trouble(&self) -> Option<String> {
        // The newest word, as whoever asks may do so before `watch` has looked: once Raft has ended there is nothing to wait for.
        let newest = self.raft.metrics();
        let newest = newest.borrow();
        let is_wanted = !self.has_ended.get();
        let trouble = newest.running_state.as_ref().err();
        trouble.filter(|_| is_wanted).map(ToString::to_string)
    }

    /// Answers what another meta node asks.
    pub async fn serve(self: &Rc<Self>, request: &[u8]) -> Result<Vec<u8>, Malformed> {
        let request = decode(request).filter(|request| self.recipient().accepts(request));
        let reply = match request.ok_or(Malformed)? {
            Request::Introduce => Reply::Introduce(self.introduction()),
            Request::Append(request) => {
                // Heard when it comes, as writing it may take long, and again when that is done.
                if request.vote >= self.raft.metrics().borrow().vote {
                    self.heard.set(Instant::now());
                }
                let answer = self.raft.append_entries(request).await;
                if !matches!(answer, Err(_) | Ok(AppendEntriesResponse::HigherVote(_))) {
                    self.heard.set(Instant::now());
                }
                Reply::Append(answer)
            }
            Request::Vote(request) => Reply::Vote(self.raft.vote(request).await),
            Request::Canvass(last) => Reply::Canvass(self.would_vote_for(last).await),
            Request::Piece(piece) => {
                let arrived = Arriving::take(&self.arriving, &self.raft, piece).await;
                if matches!(arrived, Arrived::Next) {
                    self.heard.set(Instant::now());
                }
                Reply::Piece(arrived)
            }
            Request::Propose(command) => Reply::Propose(self.place(command).await),
            Request::TakeOver => {
                Runtime::spawn(Self::take_over(Rc::clone(self)));
                Reply::TakeOver
            }
            Request::Join(id, node) => Reply::Join(self.admit(id, node).await),
            Request::Dismiss(id) => Reply::Dismiss(self.expel(id).await),
        };
        Ok(encode(&reply))
    }

    fn recipient(&self) -> Recipient {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        Recipient {
            id: self.me,
            vote: metrics.vote,
            applied: metrics.last_applied,
        }
    }

    /// Hands leadership over, if this node leads, and takes it no more: for a node that is about to stop. Nothing is lost by it, and nobody waits
    /// longer than the others must before they may vote.
    pub async fn step_down(&self) {
        self.is_leaving.set(true);
        let Some(best) = self.most_advanced() else {
            return;
        };
        self.raft.runtime_config().heartbeat(false);
        let _ = ask(&*self.peers, best, &Request::TakeOver, ELECTION_MAX).await;
        let mut metrics = self.raft.metrics();
        let led = metrics.wait_for(|metrics| metrics.current_leader != Some(self.me));
        let _ = Runtime::timeout(3 * ELECTION_MAX, led).await;
        // Where nobody else could be elected the cluster keeps its leader until it is gone.
        self.raft.runtime_config().heartbeat(true);
    }

    /// The follower that has most of the log, if this node leads.
    fn most_advanced(&self) -> Option<u64> {
        let (metrics, _) = &*self.metrics.borrow();
        let voters: BTreeSet<_> = metrics.membership_config.voter_ids().collect();
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != self.me && voters.contains(*id));
        let best = others.max_by_key(|(_, matched)| **matched);
        best.map(|(id, _)| *id)
    }

    /// Waits until there is something to be told.
    pub async fn told(&self) {
        poll_fn(|cx| self.feed.borrow_mut().poll(cx)).await;
    }

    /// Follows what openraft says of itself.
    async fn watch(node: Weak<Self>) {
        let Some(mut metrics) = node.upgrade().map(|node| node.raft.metrics()) else {
            return;
        };
        let mut looked_at = Instant::now();
        let mut holds_for = HEARTBEAT;
        loop {
            let changed = Runtime::timeout(holds_for, metrics.changed()).await;
            let Some(node) = node.upgrade().filter(|node| !node.has_ended.get()) else {
                return;
            };
            if changed.is_ok() {
                // Held for as long as it takes to copy it: openraft waits for it.
                let newest = metrics.borrow_and_update().clone();
                // It was said after the last look, perhaps right after: a node that was frozen may have slept since.
                node.metrics.replace((newest, looked_at));
            }
            looked_at = Instant::now();
            node.follow();
            holds_for = node.holds_for();
            if matches!(changed, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Does what follows from who leads, and tells what operators want to know.
    fn follow(self: &Rc<Self>) {
        let leadership = self.judge();
        let has_changed = self.feed.borrow_mut().lead(leadership);
        if has_changed {
            self.log_leadership(leadership);
        }
        self.finish_change(leadership);
        self.draw(leadership);
        if let Some(trouble) = self.trouble()
            && !self.is_in_trouble.replace(true)
        {
            tracing::error!(
                target: "rollcall::meta::raft",
                trouble,
                "Raft stopped on this node; fix the cause and restart the node"
            );
        }
    }

    fn log_leadership(&self, leadership: Leadership) {
        let term = self.metrics.borrow().0.current_term;
        let (leadership, leader) = match leadership {
            Leadership::Leads { .. } => ("leader", self.me),
            Leadership::Follows(NodeId(leader)) => ("follower", leader),
            Leadership::Nobody => {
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

    /// How long what this node just judged stays true where nothing is heard.
    fn holds_for(&self) -> Duration {
        let (metrics, said_at) = &*self.metrics.borrow();
        let rest = match metrics.millis_since_quorum_ack {
            Some(age) => LEADS_FOR.checked_sub(Duration::from_millis(age) + said_at.elapsed()),
            None => ELECTION_MAX.checked_sub(self.heard.get().elapsed()),
        };
        // Where it has ended, a leader that is heard again is no change that openraft tells of.
        rest.filter(|rest| !rest.is_zero()).unwrap_or(HEARTBEAT)
    }

    fn judge(&self) -> Leadership {
        let (metrics, said_at) = &*self.metrics.borrow();
        if metrics.state != ServerState::Leader || metrics.running_state.is_err() {
            let leader = metrics.current_leader.filter(|leader| *leader != self.me);
            let is_heard = self.heard.get().elapsed() < ELECTION_MAX;
            return leader
                .filter(|_| is_heard)
                .map_or(Leadership::Nobody, |leader| {
                    Leadership::Follows(NodeId(leader))
                });
        }
        let acknowledged = metrics.millis_since_quorum_ack.map(Duration::from_millis);
        let is_heard = acknowledged.is_some_and(|age| age + said_at.elapsed() < LEADS_FOR);
        let term = metrics.current_term;
        let is_level = metrics.last_applied.is_some_and(|applied| {
            applied.leader_id.term == term && Some(applied) >= self.began_at
        });
        if is_heard && is_level {
            Leadership::Leads { term }
        } else {
            Leadership::Nobody
        }
    }
}
