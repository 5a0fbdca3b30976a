//! Checks on Raft messages from peers.
//!
//! openraft trusts its peers: it asserts, indexes and adds with the terms and log indexes in their messages. A message that no correct Raft
//! node can send is therefore dropped here, before openraft sees it. These checks do not make Raft safe against a peer that lies consistently.

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use openraft::{BasicNode, EntryPayload, LogIdOptionExt, Membership};

use super::network::{ChunkResponse, RaftRequest, RaftResponse, RaftSnapshotChunk};
use super::types::{LogId, TypeConfig, Vote};
use crate::database::decode;

/// Upper bound for terms and log indexes, far enough from `u64::MAX` that openraft can add to them.
const NUMBER_MAX: u64 = 1 << 62;
/// Upper bound for a response that can carry an openraft error. Those errors nest, and decoding them recurses once for each level.
const NESTING_REPLY_BYTES_MAX: usize = 4 << 10;

/// The state of the node that receives a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    pub(super) id: u64,
    pub(super) vote: Vote,
    /// The last applied entry. Every later leader has it.
    pub(super) applied: Option<LogId>,
}

impl Recipient {
    /// Whether a correct peer can have sent this request.
    pub(super) fn accepts(&self, request: &RaftRequest) -> bool {
        match request {
            RaftRequest::Append(append) => self.accepts_append(append),
            RaftRequest::Vote(vote) => self.accepts_vote(vote),
            RaftRequest::SnapshotChunk(chunk) => self.accepts_chunk(chunk),
            RaftRequest::Introduce
            | RaftRequest::PreVote(_)
            | RaftRequest::Propose(_)
            | RaftRequest::TakeOver
            | RaftRequest::Join(..)
            | RaftRequest::RemoveVoter(_) => true,
        }
    }

    fn accepts_append(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        let fits = |id: &LogId| {
            self.can_be_in_log_of(&append.vote, id) && are_of_one_log(*id, append.leader_commit)
        };
        let mut named = append.prev_log_id.iter().chain(&append.leader_commit);
        if !self.is_other_leader(&append.vote) || !named.all(fits) {
            return false;
        }
        let mut previous = append.prev_log_id;
        append.entries.iter().all(|entry| {
            let id = entry.log_id;
            let follows = id.index == previous.next_index() && are_of_one_log(id, previous);
            previous = Some(id);
            let has_valid_payload = match &entry.payload {
                EntryPayload::Membership(membership) => is_valid_membership(membership),
                EntryPayload::Blank | EntryPayload::Normal(_) => true,
            };
            follows && fits(&id) && has_valid_payload
        })
    }

    fn accepts_vote(&self, request: &VoteRequest<u64>) -> bool {
        let is_candidate = !request.vote.committed && is_for_other(&request.vote, self.id);
        let last = request.last_log_id;
        is_candidate && last.is_none_or(|last| is_written_by(&request.vote, &last))
    }

    fn accepts_chunk(&self, chunk: &RaftSnapshotChunk) -> bool {
        let membership = &chunk.meta.last_membership;
        let (Some(last), Some(changed)) = (chunk.meta.last_log_id, *membership.log_id()) else {
            return false;
        };
        self.is_other_leader(&chunk.vote)
            && self.can_be_in_log_of(&chunk.vote, &last)
            && changed.index <= last.index
            && are_of_one_log(changed, Some(last))
            && is_valid_membership(membership.membership())
    }

    fn is_other_leader(&self, vote: &Vote) -> bool {
        vote.committed && is_for_other(vote, self.id)
    }

    /// A deposed leader may conflict with applied entries. Its request passes, so that openraft responds with the higher vote.
    fn can_be_in_log_of(&self, leader: &Vote, id: &LogId) -> bool {
        let is_deposed = *leader < self.vote;
        is_written_by(leader, id) && (is_deposed || are_of_one_log(*id, self.applied))
    }
}

/// The variant number that starts an encoded request or response. A request and its response have the same number.
pub(super) fn variant_of(encoded: &[u8]) -> Option<u32> {
    encoded.first_chunk().copied().map(u32::from_le_bytes)
}

/// Decodes the response to `request`, whose number is `variant`. `None` if a correct peer cannot have sent it.
pub(super) fn decode_reply(
    request: &RaftRequest,
    variant: Option<u32>,
    bytes: &[u8],
) -> Option<RaftResponse> {
    let can_nest = matches!(
        request,
        RaftRequest::Append(_) | RaftRequest::Vote(_) | RaftRequest::SnapshotChunk(_)
    );
    if variant_of(bytes) != variant || can_nest && bytes.len() > NESTING_REPLY_BYTES_MAX {
        return None;
    }
    decode(bytes).filter(|reply| is_valid_reply(request, reply))
}

fn is_valid_reply(request: &RaftRequest, reply: &RaftResponse) -> bool {
    let is_higher =
        |vote: &Vote, own: &Vote| vote > own && is_for_other(vote, own.leader_id.node_id);
    match (request, reply) {
        (RaftRequest::Append(append), RaftResponse::Append(Ok(response))) => match response {
            AppendEntriesResponse::Success => true,
            // Meta nodes append all entries of a request or none.
            AppendEntriesResponse::PartialSuccess(_) => false,
            AppendEntriesResponse::Conflict => append.prev_log_id.is_some(),
            AppendEntriesResponse::HigherVote(vote) => is_higher(vote, &append.vote),
        },
        (RaftRequest::Vote(own), RaftResponse::Vote(Ok(response))) => {
            let vote = &response.vote;
            vote.leader_id <= own.vote.leader_id || is_higher(vote, &own.vote)
        }
        (
            RaftRequest::SnapshotChunk(chunk),
            RaftResponse::SnapshotChunk(ChunkResponse::Done(done)),
        ) => match &**done {
            Ok(response) => response.vote <= chunk.vote || is_higher(&response.vote, &chunk.vote),
            Err(_) => true,
        },
        _ => true,
    }
}

fn is_for_other(vote: &Vote, me: u64) -> bool {
    vote.leader_id.node_id != me && vote.leader_id.term <= NUMBER_MAX
}

/// Whether the holder of this vote, or a leader before it, can have written the entry.
fn is_written_by(vote: &Vote, id: &LogId) -> bool {
    id.leader_id <= vote.leader_id && id.index <= NUMBER_MAX
}

/// In one log, an index has one leader, and leaders never go back as the index grows.
fn are_of_one_log(id: LogId, other: Option<LogId>) -> bool {
    other.is_none_or(|other| {
        id.leader_id == other.leader_id
            || id.leader_id.cmp(&other.leader_id) == id.index.cmp(&other.index)
    })
}

fn is_valid_membership(membership: &Membership<u64, BasicNode>) -> bool {
    let configurations = membership.get_joint_config();
    let has_voters = !configurations.is_empty() && configurations.iter().all(|it| !it.is_empty());
    let mut voters = configurations.iter().flatten();
    has_voters && voters.all(|id| membership.get_node(id).is_some())
}

#[cfg(test)]
mod tests;
