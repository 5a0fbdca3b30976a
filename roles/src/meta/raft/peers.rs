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
use openraft::{AsyncRuntime, BasicNode};
use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, Outcome};
use rollcall_core::meta::founding::Introduction;
use rollcall_core::model::names::NodeId;
use serde::{Deserialize, Serialize};

use super::types::{LogId, Meta, Runtime, Snapshot, TypeConfig, Vote};
use super::validation::{decode_reply, variant_of};
use crate::meta::database::encode;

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

    /// The node at a configured address, if it is reachable. It may be this node.
    fn at(&self, address: &str) -> Option<NodeId>;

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
pub struct Malformed;

/// A request from one meta node to another.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for the node's id and configuration.
    Introduce,
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    /// A pre-vote with the sender's last log id. It changes neither term nor vote.
    Canvass(Option<LogId>),
    Piece(Piece),
    /// Asks the leader to commit a command.
    Propose(ClusterCommand),
    /// The leader steps down and asks the recipient to campaign.
    TakeOver,
    /// Asks the leader to add the sender as a member.
    Join(u64, BasicNode),
    /// Asks the leader to remove a voter.
    Dismiss(u64),
}

/// The response to the request of the same name.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Introduce(Introduction),
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Canvass(bool),
    Piece(Arrived),
    Propose(Result<(u64, Outcome), Declined>),
    TakeOver,
    Join(Result<(), Declined>),
    Dismiss(Result<(), Declined>),
}

/// A chunk of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) vote: Vote,
    pub(crate) meta: Meta,
    /// The length of the whole snapshot.
    pub(crate) total: u64,
    /// The offset of this chunk.
    pub(crate) at: u64,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
}

/// The response to a snapshot chunk.
#[derive(Serialize, Deserialize)]
pub(crate) enum Arrived {
    /// Send the next chunk.
    Next,
    /// An earlier chunk is missing: start over.
    Again,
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
    Last,
}

/// Sends a request and waits for the response until the timeout.
pub(crate) async fn ask<P: RaftPeers>(
    peers: &P,
    to: u64,
    request: &Request,
    patience: Duration,
) -> Result<Reply, Unreachable> {
    let encoded = encode(request);
    let variant = variant_of(&encoded);
    let answer = peers.call(NodeId(to), encoded);
    let answer = Runtime::timeout(patience, answer).await;
    let bytes = answer.map_err(|_| Unreachable)??;
    // An invalid response counts as no response.
    decode_reply(request, variant, &bytes).ok_or(Unreachable)
}

/// Sends a request to several nodes concurrently and returns the responses that arrive in time.
pub(crate) async fn ask_all<P: RaftPeers>(
    peers: &Rc<P>,
    nodes: impl Iterator<Item = u64>,
    request: Request,
    patience: Duration,
) -> Vec<(u64, Reply)> {
    let under_way: Vec<_> = nodes
        .map(|id| {
            let (peers, request) = (Rc::clone(peers), request.clone());
            let asked = async move { (id, ask(&*peers, id, &request, patience).await) };
            Runtime::spawn(asked)
        })
        .collect();
    let mut replies = Vec::new();
    for asked in under_way {
        if let Ok((id, Ok(reply))) = asked.await {
            replies.push((id, reply));
        }
    }
    replies
}

/// Creates the client for each other meta node.
pub(crate) struct Ways<P>(pub(crate) Rc<P>);

impl<P: RaftPeers> RaftNetworkFactory<TypeConfig> for Ways<P> {
    type Network = Way<P>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Way<P> {
        Way {
            peers: Rc::clone(&self.0),
            to: target,
            matched: None,
        }
    }
}

/// The client for one other meta node.
pub(crate) struct Way<P> {
    peers: Rc<P>,
    to: u64,
    /// The last entry that the node acknowledged to this client.
    matched: Option<LogId>,
}

type Failure<E> = RPCError<u64, BasicNode, E>;

impl<P: RaftPeers> Way<P> {
    async fn ask<E: std::error::Error>(
        &self,
        request: &Request,
        option: &RPCOption,
    ) -> Result<Reply, Failure<E>> {
        let answer = ask(&*self.peers, self.to, request, option.hard_ttl()).await;
        answer.map_err(|error| RPCError::Unreachable(Away::new(&error)))
    }

    fn remote<E: std::error::Error>(&self, error: E) -> Failure<E> {
        RPCError::RemoteError(RemoteError::new(self.to, error))
    }

    /// Sends all chunks of a snapshot, and starts over if the recipient asks for that.
    async fn send(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
        option: &RPCOption,
    ) -> Result<SnapshotResponse<u64>, Failure<Fatal<u64>>> {
        for _ in 0..SNAPSHOT_TRIES {
            if let Some(response) = self.send_once(vote, snapshot, option).await? {
                return Ok(response);
            }
        }
        Err(RPCError::Network(NetworkError::new(&Unreachable)))
    }

    async fn send_once(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
        option: &RPCOption,
    ) -> Result<Option<SnapshotResponse<u64>>, Failure<Fatal<u64>>> {
        let (data, mut at) = (&*snapshot.snapshot, 0);
        loop {
            let end = data.len().min(at + limits::RAFT_SNAPSHOT_PIECE_BYTES);
            let piece = Piece {
                vote,
                meta: snapshot.meta.clone(),
                total: data.len() as u64,
                at: at as u64,
                bytes: data[at..end].to_vec(),
            };
            match self.ask(&Request::Piece(piece), option).await? {
                Reply::Piece(Arrived::Next) if end < data.len() => at = end,
                Reply::Piece(Arrived::Done(done)) => {
                    return done.map(Some).map_err(|error| self.remote(error));
                }
                _ => return Ok(None),
            }
        }
    }
}

impl<P: RaftPeers> RaftNetwork<TypeConfig> for Way<P> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure<RaftError<u64>>> {
        let previous = request.prev_log_id;
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(previous);
        match self.ask(&Request::Append(request), &option).await? {
            Reply::Append(Ok(AppendEntriesResponse::Success)) => {
                self.matched = self.matched.max(last);
                Ok(AppendEntriesResponse::Success)
            }
            // The node has lost entries that it acknowledged. openraft asserts that this never happens.
            Reply::Append(Ok(AppendEntriesResponse::Conflict)) if previous <= self.matched => {
                Err(RPCError::Unreachable(Away::new(&Malformed)))
            }
            Reply::Append(answer) => answer.map_err(|error| self.remote(error)),
            _ => Err(RPCError::Network(NetworkError::new(&Malformed))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failure<RaftError<u64>>> {
        match self.ask(&Request::Vote(request), &option).await? {
            Reply::Vote(answer) => answer.map_err(|error| self.remote(error)),
            _ => Err(RPCError::Network(NetworkError::new(&Malformed))),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let mut cancel = pin!(cancel);
        let mut sent = pin!(self.send(vote, &snapshot, &option));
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
