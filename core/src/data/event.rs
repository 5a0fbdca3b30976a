//! The inputs of the data state machine.

use std::sync::Arc;

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::history::CauseHint;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::disk::{DiskFailure, DiskQueue};
use rollcall_protocol::model::names::{DataInfoId, NodeCore, NodeId};

use crate::access::KeyChange;

/// An input of a data shard.
#[derive(Debug)]
pub enum Event {
    /// A request from a session core.
    FromSession {
        /// The sender, which also receives the responses and notices.
        session: NodeCore,
        /// The request.
        message: ToData,
    },
    /// A session core of this node resends all its registrations in a slot.
    Resync {
        /// The sender.
        session: NodeCore,
        /// The slot being resynced.
        slot: Slot,
        /// The session's whole state in that slot.
        resync: Box<Resync>,
    },
    /// A message from another node about a slot of this core.
    FromNode {
        /// The sender.
        node: NodeId,
        message: Box<PeerMessage>,
    },
    /// A newer slot table. A core's data shard receives it before the core's session does.
    Table(Arc<SlotTable>),
    /// This core's link to a node was established. Its earlier messages to that node may be lost.
    Linked(NodeId),
    /// The link from a core of another node was established. That core's earlier messages may be
    /// lost.
    LinkedFrom(NodeCore),
    /// A disk operation has completed.
    Disk {
        /// The disk queue that ran the operation.
        queue: DiskQueue,
        /// The outcome, with a description of the failure.
        result: Result<(), DiskFailure>,
        /// The buffer that was written, returned for reuse.
        buffer: Vec<u8>,
    },
    /// Stop waiting for these clients, and remove their publishers from before the restart.
    Expel(ClientSelector),
    /// These are all the clients that may not publish.
    BlockLeases(ClientSelector),
    /// Remove the publishers that have no session and that this change no longer allows.
    Revoke(KeyChange),
    /// The same again, for what keys had published before this time, in Unix milliseconds.
    RevokeMissed(KeyChange, u64),
    /// An operator pauses or resumes grace periods. While they are paused, publishers stay listed
    /// even if their session is down or their client has not come back.
    PauseGraces(bool),
    /// Data that is pushed along with this list has changed: push it again under a new version.
    /// A shard that does not serve the list remembers this for a takeover.
    Renew(DataInfoId),
    /// A watched service has remote instances: give it a version, even if it was never published.
    IssueVersion(DataInfoId),
    /// The overrides of a service add this many bytes to its list.
    ReserveInList(DataInfoId, usize),
    /// The session of this core explains its next request about a registration.
    Cause(CauseHint),
    /// The node shuts down cleanly. No event follows.
    Seal,
}
