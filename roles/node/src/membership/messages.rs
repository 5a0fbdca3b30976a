//! The messages between the control executors of nodes.

use rollcall_cluster::link::{LinkTopic, compression};
use rollcall_core::limits;
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult, EncodedState};
use rollcall_meta_core::consensus::{LogIndex, NotCommitted};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::{decode, encode};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

/// A long poll for another leader: [`FollowRequest`], answered by [`FollowResponse`].
pub(super) const FOLLOW: LinkTopic = LinkTopic(1);
/// A [`ClusterCommand`], answered by [`ProposeResponse`].
pub(super) const PROPOSE: LinkTopic = LinkTopic(2);
/// A [`NodeRequest`](super::node_requests::NodeRequest). The response depends on its kind.
pub(super) const NODE_REQUEST: LinkTopic = LinkTopic(3);
/// A [`LeaseRenewal`], without a response.
pub(super) const RENEW: LinkTopic = LinkTopic(4);
/// A [`TransferRequest`], answered by [`TransferResponse`].
pub(super) const TRANSFER: LinkTopic = LinkTopic(7);
/// An `Option<ClockSkew>` from the leader, answered by the Unix time in milliseconds. A node may leave it unserved.
pub(super) const READ_CLOCK: LinkTopic = LinkTopic(11);
/// A `RoundRequest` to the leader, without a response.
pub(super) const ROUND_REQUEST: LinkTopic = LinkTopic(12);

/// A node's heartbeat to the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LeaseRenewal {
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    /// The sender's number of clients.
    pub(super) clients: u64,
}

/// Asks for the commands after a log index.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct FollowRequest {
    pub(super) after: LogIndex,
    /// The leader, as far as the follower knows.
    pub(super) leader: Option<NodeId>,
}

/// The current leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FollowResponse {
    pub(super) leader: Option<NodeId>,
    /// Always empty, but part of the layout.
    pub(super) changes: ClusterChanges,
}

/// The layout of the changes in a [`FollowResponse`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ClusterChanges {
    /// The commands in log order; empty if there are none.
    Commands(Vec<(LogIndex, ClusterCommand)>),
}

/// A log index at or after the command, and the command's outcome.
pub(super) type ProposeResponse = Result<(LogIndex, CommandResult), NotCommitted>;

/// A request for changes, or for a piece of one. No response is much larger than `bytes_max`, so
/// none holds up the link for long.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct TransferRequest {
    pub(super) wanted: Wanted,
    pub(super) bytes_max: usize,
}

/// What a [`TransferRequest`] asks for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Wanted {
    /// A long poll, which ends at a new command, another leader or a timeout.
    Changes(FollowRequest),
    /// The bytes of a payload from this offset on.
    Piece(Payload, usize),
}

/// The response to a [`TransferRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TransferResponse {
    /// The next commands in log order; empty if there are none, or if a snapshot is not ready yet.
    Commands {
        commands: Vec<(LogIndex, ClusterCommand)>,
        /// The follower is still behind after these commands.
        has_more: bool,
    },
    /// The next change must be fetched in pieces.
    Offer(Payload),
    /// The requested bytes.
    Piece(ByteBuf),
    /// The meta node no longer has the requested payload.
    Gone,
    /// Another response, encoded and compressed.
    Compressed(ByteBuf),
}

impl TransferResponse {
    /// Encodes the response and compresses it if it has only slot changes.
    pub(super) fn encode(&self) -> Vec<u8> {
        let encoded = encode(self);
        if let Self::Commands { commands, .. } = self
            && commands.iter().all(|(_, command)| command.lists_slots())
            && let Some(compressed) = compression::compress(&encoded)
        {
            return encode(&Self::Compressed(compressed.into()));
        }
        encoded
    }

    /// Reverses [`Self::encode`].
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        match decode(bytes)? {
            Self::Compressed(compressed) => decode(&compression::decompress(&compressed)?),
            response => Some(response),
        }
    }
}

/// Identifies an encoded change that is fetched in pieces. Equal payloads have the same bytes on
/// every meta node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Payload {
    pub(super) content: PayloadContent,
    pub(super) index: LogIndex,
    pub(super) bytes: usize,
    /// The CRC-32 of the bytes.
    pub(super) checksum: u32,
}

/// What a [`Payload`] decodes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PayloadContent {
    /// The cluster state at the payload's index.
    State,
    /// The [`ClusterCommand`] at that index.
    Command,
}

impl Payload {
    pub(super) fn of_state(index: LogIndex, encoded: &EncodedState) -> Self {
        let mut checksum = crc32fast::Hasher::new();
        encoded.pieces(limits::STATE_PIECE_BYTES_MAX).for_each(|piece| checksum.update(&piece));
        Self {
            content: PayloadContent::State,
            index,
            bytes: encoded.len(),
            checksum: checksum.finalize(),
        }
    }

    pub(super) fn of(content: PayloadContent, index: LogIndex, encoded: &[u8]) -> Self {
        Self { content, index, bytes: encoded.len(), checksum: crc32fast::hash(encoded) }
    }
}
