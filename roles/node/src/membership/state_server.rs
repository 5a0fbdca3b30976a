//! Serves the cluster state and its changes to the nodes that follow this meta node.
//!
//! A follower gets the commands that it lacks, or a snapshot if they are no longer retained. It
//! fetches a snapshot or a large command in pieces. All followers share one encoded
//! snapshot, and the server keeps nothing else about them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use rollcall_cluster::link::LinkTopic;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterState, EncodedState};
use rollcall_meta_core::consensus::LogIndex;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::{decode, encode};

use super::change_signal::ChangeSignal;
use super::messages::{
    ClusterChanges, FOLLOW, FollowRequest, FollowResponse, Payload, PayloadContent, TRANSFER,
    TransferRequest, TransferResponse, Wanted,
};
use super::recent::RecentCommands;

/// A handle to the server. Clones refer to the same server.
#[derive(Clone, Default)]
pub(super) struct StateServer(Rc<ServerState>);

#[derive(Default)]
struct ServerState {
    recent: RefCell<RecentCommands>,
    leader: Cell<Option<NodeId>>,
    snapshot: RefCell<Option<(Payload, EncodedState)>>,
    is_encoding: Cell<bool>,
    /// When a follower that is catching up was last served.
    used_at: Cell<Instant>,
    changed: ChangeSignal,
}

impl StateServer {
    /// Creates a server that retains up to this many bytes of commands while a follower catches up.
    pub(super) fn new(backlog_bytes_max: usize) -> Self {
        let server = Self::default();
        server.0.recent.borrow_mut().extended_bytes_max = Some(backlog_bytes_max);
        server
    }

    /// Records a command that this node has applied.
    pub(super) fn on_committed(&self, index: LogIndex, command: &ClusterCommand) {
        self.0.recent.borrow_mut().add(index, command);
        self.0.changed.notify();
    }

    /// Records that this node's state was replaced by the one at `index`.
    pub(super) fn on_snapshot(&self, index: LogIndex) {
        self.0.recent.borrow_mut().reset(index);
        self.0.changed.notify();
    }

    /// Sets the leader, as this node's own Raft knows it. Passing on what another meta node reported
    /// would let two of them confirm a dead leader to each other.
    pub(super) fn on_leader(&self, leader: Option<NodeId>) {
        if self.0.leader.replace(leader) != leader {
            self.0.changed.notify();
        }
    }

    /// Answers a request on [`FOLLOW`] or [`TRANSFER`]. `state` returns a copy of the current state
    /// and its log index.
    pub(super) async fn answer(
        &self,
        topic: LinkTopic,
        body: &[u8],
        state: impl Fn() -> (LogIndex, ClusterState),
    ) -> Option<Vec<u8>> {
        match topic {
            FOLLOW => Some(encode(&self.on_follow(decode(body)?).await)),
            TRANSFER => Some(self.on_transfer(decode(body)?, state).await.encode()),
            _ => None,
        }
    }

    /// Waits for a new command or another leader, or until the poll times out.
    async fn wait_for_change(&self, follow: FollowRequest) {
        let server = &self.0;
        let has_changed = || {
            server.recent.borrow().last_index() > follow.after
                || server.leader.get() != follow.leader
        };
        let change = server.changed.wait_until(has_changed);
        rt::timeout(limits::META_POLL_TIMEOUT, change).await;
    }

    /// Serves a poll for the leader.
    async fn on_follow(&self, follow: FollowRequest) -> FollowResponse {
        self.wait_for_change(follow).await;
        FollowResponse {
            leader: self.0.leader.get(),
            changes: ClusterChanges::Commands(Vec::new()),
        }
    }

    async fn on_transfer(
        &self,
        request: TransferRequest,
        state: impl Fn() -> (LogIndex, ClusterState),
    ) -> TransferResponse {
        let bytes_max = request.bytes_max.min(limits::STATE_PIECE_BYTES_MAX);
        let follow = match request.wanted {
            Wanted::Changes(follow) => follow,
            Wanted::Piece(payload, offset) => {
                let piece = self.piece(payload, offset, bytes_max);
                return piece
                    .map_or(TransferResponse::Gone, |piece| TransferResponse::Piece(piece.into()));
            }
        };
        self.wait_for_change(follow).await;
        if !self.0.recent.borrow().has_all_after(follow.after) {
            return self.offer_snapshot(state).await;
        }
        if let Some((index, encoded)) = self.0.recent.borrow().after(follow.after).next()
            && encoded.len() > bytes_max
        {
            return TransferResponse::Offer(Payload::of(PayloadContent::Command, index, encoded));
        }
        let (commands, has_more) = self.batch(follow.after, bytes_max);
        TransferResponse::Commands { commands, has_more }
    }

    /// The next commands, and whether more follow them.
    fn batch(&self, after: LogIndex, bytes_max: usize) -> (Vec<(LogIndex, ClusterCommand)>, bool) {
        let commands = self.0.recent.borrow().batch(after, bytes_max);
        let last_index = self.0.recent.borrow().last_index();
        let has_more = commands.last().is_some_and(|(last, _)| *last < last_index);
        if has_more {
            self.retain_for_catch_up();
        }
        (commands, has_more)
    }

    fn piece(&self, payload: Payload, offset: usize, bytes_max: usize) -> Option<Vec<u8>> {
        self.retain_for_catch_up();
        let (recent, snapshot) = (self.0.recent.borrow(), self.0.snapshot.borrow());
        let encoded = match payload.content {
            PayloadContent::Command => recent.at(payload.index)?,
            PayloadContent::State => {
                let (_, encoded) = snapshot.as_ref().filter(|(held, _)| *held == payload)?;
                return Some(encoded.read(offset, bytes_max));
            }
        };
        let rest = encoded.get(offset..)?;
        Some(rest[..rest.len().min(bytes_max)].to_vec())
    }

    async fn offer_snapshot(
        &self,
        state: impl Fn() -> (LogIndex, ClusterState),
    ) -> TransferResponse {
        let server = &self.0;
        self.retain_for_catch_up();
        if self.usable_snapshot().is_none() && !server.is_encoding.replace(true) {
            drop(server.snapshot.take());
            let (index, state) = state();
            rt::spawn(self.clone().encode_snapshot(index, state));
        }
        let encoded = server.changed.wait_until(|| !server.is_encoding.get());
        rt::timeout(limits::META_POLL_TIMEOUT, encoded).await;
        match self.usable_snapshot() {
            Some(payload) => TransferResponse::Offer(payload),
            None => TransferResponse::Commands { commands: Vec::new(), has_more: true },
        }
    }

    /// The encoded snapshot, if the retained commands continue from it.
    fn usable_snapshot(&self) -> Option<Payload> {
        let payload = self.0.snapshot.borrow().as_ref()?.0;
        let is_continued = self.0.recent.borrow().has_all_after(payload.index);
        is_continued.then_some(payload)
    }

    /// Encodes on another thread, because this one must keep up with the leases.
    async fn encode_snapshot(self, index: LogIndex, state: ClusterState) {
        let snapshot = rt::on_thread(move || {
            let encoded = EncodedState::of(&state);
            (Payload::of_state(index, &encoded), encoded)
        });
        let snapshot = snapshot.await;
        if snapshot.is_none() {
            tracing::warn!(target: "rollcall::cluster::member", "cannot start a thread to encode the cluster state; retrying");
            rt::sleep(limits::META_POLL_TIMEOUT).await;
        }
        self.0.snapshot.replace(snapshot);
        self.0.is_encoding.set(false);
        self.retain_for_catch_up();
        self.0.changed.notify();
    }

    /// Keeps the snapshot and a longer backlog until no follower has needed them for a while.
    fn retain_for_catch_up(&self) {
        self.0.used_at.set(Clock::monotonic());
        if self.0.recent.borrow_mut().set_extended(true) {
            return;
        }
        let server = Rc::clone(&self.0);
        rt::spawn(async move {
            let idle = || Clock::monotonic().since(server.used_at.get());
            while idle() < limits::META_CATCH_UP_IDLE {
                rt::sleep(limits::META_CATCH_UP_IDLE.saturating_sub(idle())).await;
            }
            drop(server.snapshot.take());
            server.recent.borrow_mut().set_extended(false);
        });
    }
}
