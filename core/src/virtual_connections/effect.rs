//! What the virtual connections ask their driver to do.

use std::net::SocketAddr;

use bytes::Bytes;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::Refusal;

use crate::leases::LeaseReply;

/// The response to a call.
pub type CallResult = Result<Reply, Refusal>;

/// What a successful call returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Nothing.
    Done,
    /// A list in the Nacos format.
    List(Bytes),
    /// Such a list, to be sent with this `lastRefTime` in place of its own.
    Redated(Bytes, u64),
    /// The state of a lease.
    Lease(LeaseReply),
}

impl Reply {
    /// A list, with another `lastRefTime` if one is given.
    pub(super) fn with_time(list: Bytes, ref_time: Option<u64>) -> Self {
        match ref_time {
            Some(time) => Self::Redated(list, time),
            None => Self::List(list),
        }
    }

    /// The list of a call that returns one.
    pub fn into_list(self) -> Bytes {
        match self {
            Self::List(list) | Self::Redated(list, _) => list,
            Self::Done | Self::Lease(_) => Bytes::new(),
        }
    }
}

/// An output of the table. `C` identifies a call.
#[derive(Debug)]
pub enum TableEffect<C> {
    /// Answer a call.
    Respond(C, CallResult),
    /// Send a list to a client, and report when it is sent and when it is acknowledged.
    Push(ConnectId, ListUpdate),
    /// Ask an idle gRPC client whether it is alive.
    Probe(ConnectId),
    /// Close the socket of a gRPC connection, and report its end.
    Close(ConnectId, SocketEndedBy),
    /// Forget a connection.
    Ended(ConnectId),
}

/// One version of a service's list.
#[derive(Debug)]
pub struct ListUpdate {
    /// The push number, with which the list is acknowledged.
    pub number: u32,
    pub version: DatumVersion,
    /// The list in the client's format. It is empty if the list is too large to send.
    pub json: Bytes,
    /// The `lastRefTime` to send to a gRPC client in place of the list's own.
    pub ref_time: Option<u64>,
    /// The subscriptions that the list is for.
    pub register_ids: Vec<RegisterId>,
}

impl ListUpdate {
    /// The number of a list that is no push of the session. No push has it, so its acknowledgement does nothing.
    pub(super) const NO_PUSH: u32 = u32::MAX;
}

/// The start or the end of a connection, as the session has just learned of it.
#[derive(Clone, Copy, Debug)]
pub enum ConnectionChange {
    /// A client at the first address has connected to the second.
    Opened(ConnectId, SocketAddr, SocketAddr),
    /// A connection has ended.
    Closed(ConnectId, SocketEndedBy),
}
