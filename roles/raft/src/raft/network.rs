//! The messages between meta nodes, and openraft's network layer on top of any byte transport.

use std::future::{Future, poll_fn};
use std::iter;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError,
    Unreachable as Away,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AsyncRuntime, BasicNode, Entry, EntryPayload};
use rollcall_cluster::link::PieceSize;
use rollcall_meta_core::bootstrap::BootstrapStatus;
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult};
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;
use serde::{Deserialize, Serialize};

use super::acknowledgements::Acknowledgements;
use super::timings::{RPC_TIMEOUT_MAX, RaftTimings};
use super::types::{Instant, LogId, RaftSnapshotMeta, Runtime, Snapshot, TypeConfig, Vote};
use super::validation::{decode_reply, variant_of};
use crate::database::encode;

/// The pause after a node was unreachable. openraft's default of 500 ms is longer than an election.
const BACK_OFF: Duration = Duration::from_millis(50);
/// How often a snapshot transfer starts over before the error goes to openraft.
const SNAPSHOT_TRIES: usize = 3;

/// Carries requests to other meta nodes: over peer links, or over a simulated network in tests.
pub trait RaftPeers: 'static {
    /// Sends a request and returns the response. The caller applies the timeout.
    fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, Unreachable>>;

    /// Like [`Self::call`], for a request that the transport may compress.
    fn call_compressible(
        &self,
        to: NodeId,
        request: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, Unreachable>> {
        self.call(to, request)
    }

    /// The node at a configured address, if it is reachable. It may be this node.
    fn node_at(&self, address: &str) -> Option<NodeId>;

    /// How much longer nodes and disks may take to respond, because a node is starved of CPU.
    fn timeout_extension(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether the connections to a node are known to be closed, as they are when its process has exited.
    fn is_disconnected(&self, _node: NodeId) -> bool {
        false
    }

    /// The name of a node for log messages, if it is known. It may be this node.
    fn name_of(&self, _node: NodeId) -> Option<String> {
        None
    }
}

/// There is no connection to the node, or it was lost before the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("peer unreachable")]
pub struct Unreachable;

/// The bytes are not a valid Raft message, or not the response to the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid Raft message")]
pub struct InvalidRaftMessage;

/// A request from one meta node to another.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    /// Asks for the node's id and configuration.
    Introduce,
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    /// A pre-vote with the sender's last log id. It changes neither term nor vote.
    PreVote(Option<LogId>),
    SnapshotChunk(RaftSnapshotChunk),
    /// Asks the leader to commit a command.
    Propose(ClusterCommand),
    /// The leader steps down and asks the recipient to campaign.
    TakeOver,
    /// Asks the leader to add the sender as a member.
    Join(u64, BasicNode),
    /// Asks the leader to remove a voter.
    RemoveVoter(u64),
}

impl RaftRequest {
    /// Whether the request carries commands, and all of them change the slot table.
    fn has_only_slot_changes(&self) -> bool {
        let is_slot_change = |entry: &Entry<TypeConfig>| matches!(&entry.payload, EntryPayload::Normal(command) if command.lists_slots());
        match self {
            Self::Append(append) => {
                !append.entries.is_empty() && append.entries.iter().all(is_slot_change)
            }
            _ => matches!(self, Self::Propose(command) if command.lists_slots()),
        }
    }
}

/// The response to the request of the same name.
#[derive(Serialize, Deserialize)]
pub(crate) enum RaftResponse {
    Introduce(BootstrapStatus),
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    PreVote(bool),
    SnapshotChunk(ChunkResponse),
    Propose(Result<(u64, CommandResult), Declined>),
    TakeOver,
    Join(Result<(), Declined>),
    RemoveVoter(Result<(), Declined>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RaftSnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: RaftSnapshotMeta,
    /// The length of the whole snapshot.
    pub(crate) total: u64,
    pub(crate) offset: u64,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
}

/// The response to a snapshot chunk.
#[derive(Serialize, Deserialize)]
pub(crate) enum ChunkResponse {
    /// Send the next chunk.
    Next,
    /// An earlier chunk is missing: start over.
    Restart,
    /// The snapshot is complete, or was rejected.
    Done(Box<Result<SnapshotResponse<u64>, Fatal<u64>>>),
}

/// Why a node declines a request that only the leader can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Declined {
    /// The node is not the leader. Holds the leader's id, if it is known.
    #[error("no Raft leader")]
    NotLeader(Option<u64>),
    /// Another membership change is in progress.
    #[error("another Raft membership change is in progress; retry shortly")]
    Busy,
    /// The request may still take effect.
    #[error("no response from a majority of the meta nodes; the change may still take effect")]
    Unknown,
    /// No voter would remain.
    #[error("cannot remove the last meta node")]
    LastVoter,
}

/// Sends a request and waits for the response until the timeout.
pub(crate) async fn send_request<P: RaftPeers>(
    peers: &P,
    to: u64,
    request: &RaftRequest,
    timeout: Duration,
) -> Result<RaftResponse, Unreachable> {
    let encoded = encode(request);
    let variant = variant_of(&encoded);
    let answer = async {
        if request.has_only_slot_changes() {
            peers.call_compressible(NodeId(to), encoded).await
        } else {
            peers.call(NodeId(to), encoded).await
        }
    };
    let answer = Runtime::timeout(timeout + peers.timeout_extension(), answer).await;
    let bytes = answer.map_err(|_| Unreachable)??;
    // An invalid response counts as no response.
    decode_reply(request, variant, &bytes).ok_or(Unreachable)
}

/// Sends a request to several nodes concurrently and returns the responses that arrive in time.
pub(crate) async fn send_to_all<P: RaftPeers>(
    peers: &Rc<P>,
    nodes: impl Iterator<Item = u64>,
    request: RaftRequest,
    timeout: Duration,
) -> Vec<(u64, RaftResponse)> {
    let pending: Vec<_> = nodes
        .map(|id| {
            let (peers, request) = (Rc::clone(peers), request.clone());
            let task = async move { (id, send_request(&*peers, id, &request, timeout).await) };
            Runtime::spawn(task)
        })
        .collect();
    let mut replies = Vec::new();
    for task in pending {
        if let Ok((id, Ok(reply))) = task.await {
            replies.push((id, reply));
        }
    }
    replies
}

/// Creates the client for each other meta node.
pub(crate) struct RaftClientFactory<P> {
    peers: Rc<P>,
    timings: RaftTimings,
    /// Shared by all clients.
    pub(super) acknowledgements: Rc<Acknowledgements>,
}

impl<P> RaftClientFactory<P> {
    pub(super) fn new(peers: Rc<P>, timings: RaftTimings) -> Self {
        Self { peers, timings, acknowledgements: Rc::default() }
    }
}

impl<P: RaftPeers> RaftNetworkFactory<TypeConfig> for RaftClientFactory<P> {
    type Network = RaftClient<P>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> RaftClient<P> {
        RaftClient {
            peers: Rc::clone(&self.peers),
            acknowledgements: Rc::clone(&self.acknowledgements),
            timeout_min: self.timings.election_timeout,
            entries_timeout: self.timings.election_timeout,
            to: target,
            matched: None,
        }
    }
}

/// The client for one other meta node.
pub(crate) struct RaftClient<P> {
    peers: Rc<P>,
    acknowledgements: Rc<Acknowledgements>,
    /// The timeout of an append without entries.
    timeout_min: Duration,
    /// The timeout of an append with entries. It follows the node's response time, which includes a write.
    entries_timeout: Duration,
    to: u64,
    /// The last entry that the node acknowledged to this client.
    matched: Option<LogId>,
}

type RpcFailure<E> = RPCError<u64, BasicNode, E>;

impl<P: RaftPeers> RaftClient<P> {
    async fn request<E: std::error::Error>(
        &self,
        request: &RaftRequest,
        timeout: Duration,
    ) -> Result<RaftResponse, RpcFailure<E>> {
        let answer = send_request(&*self.peers, self.to, request, timeout).await;
        answer.map_err(|error| RPCError::Unreachable(Away::new(&error)))
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RpcFailure<E> {
        RPCError::RemoteError(RemoteError::new(self.to, error))
    }

    /// Gives a disconnected node as much time as a silent one. After each failure, openraft reads and
    /// decodes the missing entries again, which would keep the leader busy for as long as the node is down.
    async fn await_link(&self) -> Result<(), Unreachable> {
        let began_at = Instant::now();
        while self.peers.is_disconnected(NodeId(self.to)) {
            if began_at.elapsed() >= self.timeout_min {
                return Err(Unreachable);
            }
            Runtime::sleep(BACK_OFF).await;
        }
        Ok(())
    }

    /// Sends an append, adapts the timeout to its duration, and records an acknowledgement.
    async fn send_append(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<RaftResponse, RpcFailure<RaftError<u64>>> {
        let (vote, has_entries, sent_at) =
            (request.vote, !request.entries.is_empty(), Instant::now());
        let timeout = if has_entries { self.entries_timeout } else { self.timeout_min };
        let response = self.request(&RaftRequest::Append(request), timeout).await;
        if has_entries {
            self.entries_timeout =
                (3 * sent_at.elapsed()).min(RPC_TIMEOUT_MAX).max(self.timeout_min);
        }
        if let Ok(RaftResponse::Append(Ok(
            AppendEntriesResponse::Success | AppendEntriesResponse::Conflict,
        ))) = response
        {
            self.acknowledgements.record(self.to, vote, sent_at);
        }
        response
    }

    /// Sends all chunks of a snapshot, and starts over if the recipient asks for that.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
    ) -> Result<SnapshotResponse<u64>, RpcFailure<Fatal<u64>>> {
        for _ in 0..SNAPSHOT_TRIES {
            if let Some(response) = self.send_chunks(vote, snapshot).await? {
                return Ok(response);
            }
        }
        Err(RPCError::Network(NetworkError::new(&Unreachable)))
    }

    async fn send_chunks(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
    ) -> Result<Option<SnapshotResponse<u64>>, RpcFailure<Fatal<u64>>> {
        let (data, mut offset) = (&*snapshot.snapshot, 0);
        let mut size = PieceSize::default();
        loop {
            let bytes = data.read(offset, size.bytes().min(limits::RAFT_SNAPSHOT_CHUNK_BYTES));
            let (end, sent_at) = (offset + bytes.len(), Instant::now());
            let chunk = RaftSnapshotChunk {
                vote,
                meta: snapshot.meta.clone(),
                total: data.len() as u64,
                offset: offset as u64,
                bytes,
            };
            match self.request(&RaftRequest::SnapshotChunk(chunk), RPC_TIMEOUT_MAX).await? {
                RaftResponse::SnapshotChunk(ChunkResponse::Next) if end < data.len() => {
                    size.on_piece(sent_at.elapsed());
                    offset = end;
                }
                RaftResponse::SnapshotChunk(ChunkResponse::Done(done)) => {
                    return done.map(Some).map_err(|error| self.remote(error));
                }
                _ => return Ok(None),
            }
        }
    }
}

impl<P: RaftPeers> RaftNetwork<TypeConfig> for RaftClient<P> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcFailure<RaftError<u64>>> {
        if !request.entries.is_empty() {
            self.await_link().await.map_err(|error| RPCError::Unreachable(Away::new(&error)))?;
        }
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        match self.send_append(request).await? {
            RaftResponse::Append(Ok(AppendEntriesResponse::Success)) => {
                self.matched = self.matched.max(last);
                Ok(AppendEntriesResponse::Success)
            }
            // The node has lost entries that it acknowledged. With `loosen-follower-log-revert`, openraft
            // stops counting them and sends them again.
            RaftResponse::Append(Ok(AppendEntriesResponse::Conflict))
                if previous <= self.matched =>
            {
                self.matched = None;
                let node = self.peers.name_of(NodeId(self.to));
                tracing::warn!(target: "rollcall::meta::raft", node, "a meta node has lost Raft entries that it had acknowledged; sending them again");
                Ok(AppendEntriesResponse::Conflict)
            }
            RaftResponse::Append(answer) => answer.map_err(|error| self.remote(error)),
            _ => Err(RPCError::Network(NetworkError::new(&InvalidRaftMessage))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcFailure<RaftError<u64>>> {
        match self.request(&RaftRequest::Vote(request), RPC_TIMEOUT_MAX).await? {
            RaftResponse::Vote(answer) => answer.map_err(|error| self.remote(error)),
            _ => Err(RPCError::Network(NetworkError::new(&InvalidRaftMessage))),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let mut cancel = pin!(cancel);
        let mut sent = pin!(self.send_snapshot(vote, &snapshot));
        let sent = poll_fn(|cx| match cancel.as_mut().poll(cx) {
            Poll::Ready(closed) => Poll::Ready(Err(closed)),
            Poll::Pending => sent.as_mut().poll(cx).map(Ok),
        });
        sent.await?.map_err(|failure| match failure {
            RPCError::Timeout(error) => error.into(),
            RPCError::Unreachable(error) => error.into(),
            RPCError::Network(error) => error.into(),
            RPCError::RemoteError(error) => error.into(),
            RPCError::PayloadTooLarge(error) => NetworkError::new(&error).into(),
        })
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(iter::repeat(BACK_OFF))
    }
}
