//! What meta nodes say to each other, over whatever carries bytes between them.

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

/// How long no word is sent to a node that could not be reached. openraft's own half a second is longer than an election.
const BACK_OFF: Duration = Duration::from_millis(50);
/// How often a snapshot is sent from its beginning before the matter is left to Raft.
const SNAPSHOT_TRIES: usize = 3;

/// Carries requests to other meta nodes: connections between nodes, or a network made up for a test.
pub trait RaftPeers: 'static {
    /// Brings a request to a node and its answer back. Whoever calls limits the time.
    fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, Unreachable>>;

    /// Which node answers at an address of the list, if one does; it may be this one.
    fn at(&self, address: &str) -> Option<NodeId>;

    /// The name of a node for log messages, if it is known. It may be this node.
    fn name_of(&self, _node: NodeId) -> Option<String> {
        None
    }
}

/// There is no way to a node, or its answer was lost with the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("peer unreachable")]
pub struct Unreachable;

/// Bytes that are no message of a meta node, or not the answer to what was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid Raft message")]
pub struct Malformed;

/// What one meta node asks of another.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Who are you, and what were you given?
    Introduce,
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    /// Would you vote for me, whose log ends here? Nothing changes by it.
    Canvass(Option<LogId>),
    Piece(Piece),
    /// Give this command a place, as leader.
    Propose(ClusterCommand),
    /// I lead no more: stand for election.
    TakeOver,
    /// Take me in, as leader.
    Join(u64, BasicNode),
    /// Take this node out of the voters, as leader.
    Dismiss(u64),
}

/// What it answers.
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

/// Part of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) vote: Vote,
    pub(crate) meta: Meta,
    /// How long the whole is.
    pub(crate) total: u64,
    /// Where this part begins.
    pub(crate) at: u64,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
}

/// What became of a part of a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) enum Arrived {
    /// The next one, please.
    Next,
    /// What is before it is not here: begin anew.
    Again,
    /// It was the last one, or of no use.
    Done(Box<Result<SnapshotResponse<u64>, Fatal<u64>>>),
}

/// Why a node does not do what only a leader may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Declined {
    /// It does not lead, but perhaps this one does.
    #[error("no Raft leader")]
    NotLeader(Option<u64>),
    /// Another change is under way.
    #[error("another Raft membership change is in progress; retry shortly")]
    Busy,
    /// It may be done yet.
    #[error("no response from a majority of the meta nodes; the change may still take effect")]
    Unknown,
    /// Nobody would be left who votes.
    #[error("cannot remove the last meta node")]
    Last,
}

/// Asks a node; an answer counts only within `patience`.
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
    // An answer that cannot be read is as good as none.
    decode_reply(request, variant, &bytes).ok_or(Unreachable)
}

/// Asks several nodes the same at the same time, and gives what was answered within `patience`.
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

/// Makes the way to each other meta node.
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

/// The way to one other meta node.
pub(crate) struct Way<P> {
    peers: Rc<P>,
    to: u64,
    /// The last entry that the node acknowledged on this way.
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

    /// Sends all pieces, as often as it must.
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
