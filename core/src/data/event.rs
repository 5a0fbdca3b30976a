//! The inputs of the data state machine.

use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::cluster::peer_message::Parcel;
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Slot, Table};
use crate::model::clients::Clients;
use crate::model::names::{DataInfoId, Member, NodeId};

use super::journal::{Failure, Lane};

/// An input of a data shard.
#[derive(Debug)]
pub enum Event {
    /// A request from a session core.
    FromSession {
        /// The sender, which also receives the responses and notices.
        session: Member,
        /// The request.
        message: ToData,
    },
    /// A session core of this node resends all its registrations in a slot.
    Declared {
        /// The sender.
        session: Member,
        /// The slot being resynced.
        slot: Slot,
        /// The session's whole state in that slot.
        declare: Box<Declare>,
    },
    /// A message from another node about a slot of this core.
    FromNode {
        /// The sender.
        node: NodeId,
        /// The message.
        parcel: Box<Parcel>,
    },
    /// A newer slot table. A core's data shard receives it before the core's session does.
    Table(Arc<Table>),
    /// The link to this node was established. Messages in flight before that may be lost.
    Linked(NodeId),
    /// A disk operation has completed.
    Disk {
        /// The disk queue that ran the operation.
        lane: Lane,
        /// The outcome, with a description of the failure.
        result: Result<(), Failure>,
        /// The buffer that was written, returned for reuse.
        buffer: Vec<u8>,
    },
    /// Stop waiting for these clients, and remove their publishers from before the restart.
    Expel(Clients),
    /// An operator pauses or resumes grace periods. While they are paused, publishers stay listed
    /// even if their session is down or their client has not come back.
    HoldGraces(bool),
    /// Data that is pushed along with this list has changed: push it again under a new version.
    Renew(DataInfoId),
    /// The node shuts down cleanly. No event follows.
    Seal,
}
