//! The messages between the executors of one process.

pub mod catalog;
pub mod control;
pub mod users;

use std::net::SocketAddr;

use bytes::Bytes;
use rollcall_core::access::Grant;
use rollcall_core::query::QueryResult;
use rollcall_core::worker::{CoreReport, SiblingMessage, Ticket, ToCore};
use rollcall_meta_core::auth::LoginLink;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::nacos::InstanceFilter;
use rollcall_protocol::refusal::Refusal;

pub use control::{
    ClientConfigWrite, ControlRequest, ControlResponse, GroupNames, NodeReadiness, OverrideRequest,
    PersistentRequest,
};

/// A message between two executors.
#[derive(Debug)]
pub enum MeshMessage {
    /// Between data cores: a message from one worker machine to another.
    Sibling(SiblingMessage),
    /// Between data cores: a poll of a Nacos client with UDP pushes, or its response.
    Poll(Box<PollMessage>),
    /// From the control executor to a data core.
    ToCore(ToCore),
    /// From the control executor: the response to the core's request with this number; `None` if it failed.
    Response(u32, Option<ControlResponse>),
    /// From a data core to the control executor.
    ToControl(ToControl),
}

/// A Nacos HTTP client's request for a list.
#[derive(Debug)]
pub struct NacosPoll {
    /// The permission to read the service.
    pub grant: Grant,
    /// Where changes are pushed. The port is 0 if the client wants none.
    pub udp_address: SocketAddr,
    /// The address of this node that the client connected to.
    pub local: SocketAddr,
    /// Selects the instances of the list.
    pub filter: InstanceFilter,
}

/// Takes a poll to the core that pushes to its client, and the list back.
#[derive(Debug)]
pub enum PollMessage {
    /// A poll on its way to the core that answers it.
    Request {
        /// The core on which the client waits.
        from: CoreId,
        /// What the client asks for.
        poll: NacosPoll,
        /// Identifies the waiting task on its core.
        ticket: usize,
    },
    /// The result on its way back.
    Response {
        /// The encoded list, or why it is refused.
        list: Result<Bytes, Refusal>,
        /// Identifies the waiting task on its core.
        ticket: usize,
    },
}

/// A message from a data core to the control executor.
#[derive(Debug)]
pub enum ToControl {
    /// The answer to an admin query.
    QueryResponse(Ticket, QueryResult),
    /// A report of the worker machine.
    Report(CoreReport),
    /// Why the core is degraded; `None` if it is healthy.
    Health(CoreId, Option<Message>),
    /// A request on behalf of a client, with the number that identifies its response.
    Request(CoreId, u32, ControlRequest),
    /// Record in a key that provisional logins belong to it.
    LinkLogin(Box<LoginLink>),
}
