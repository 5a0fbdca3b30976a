//! The inputs and outputs of the session state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::history::CauseHint;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_meta_core::overrides::Ending;
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, NodeCore, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use super::core_message::{Barrier, BarrierResult, ClosedBy, CoreMessage, RequestOrigin};
use super::request::ClientRequest;
use super::response::{ClientResponse, ReplyTo};
use crate::access::{KeyChange, Revocation};
use crate::query::AdminCommand;

/// An input of the session.
#[derive(Debug)]
pub enum Event {
    /// A connection was accepted.
    Opened {
        connect_id: ConnectId,
        /// The accept time, on the clock that orders registrations.
        stamp: u64,
        /// The client's address.
        peer: SocketAddr,
        /// The server's address.
        local: SocketAddr,
    },
    /// A client sent a request.
    Request {
        connect_id: ConnectId,
        /// The framing and id for the response.
        reply_to: ReplyTo,
        request: ClientRequest,
    },
    /// A client responded to a push.
    Acknowledged {
        connect_id: ConnectId,
        /// The id of the push.
        request_id: u32,
        /// False if the client could not handle it.
        is_delivered: bool,
    },
    /// The last byte of a push was written to the kernel.
    Sent {
        connect_id: ConnectId,
        /// The id of the push.
        request_id: u32,
    },
    /// A connection whose send buffer was full can take pushes again.
    Writable(ConnectId),
    /// A connection was closed.
    Closed {
        connect_id: ConnectId,
        /// The cause, which decides what happens to its publishers.
        closed_by: ClosedBy,
    },
    /// A message from another core of this node.
    FromCore {
        /// The sender.
        core: CoreId,
        message: CoreMessage,
    },
    /// A message from the data shard of this core.
    FromData(ToSession),
    /// A message from another node about a slot of this core.
    FromNode {
        /// The sender.
        node: NodeId,
        message: Box<PeerMessage>,
    },
    /// A provider list from another data center.
    FromCenter(CenterList),
    /// The result of an [`Effect::Seek`].
    Sought(Box<SoughtList>),
    /// A newer slot table. The core's data shard must receive it before the session.
    Table(Arc<SlotTable>),
    /// This core's link to a node was established. Its earlier messages to that node may be lost.
    Linked(NodeId),
    /// The link from a core of another node was established. That core's earlier messages may be
    /// lost.
    LinkedFrom(NodeCore),
    /// The channel to another core became full, or has room again.
    Congested {
        /// The receiving core.
        core: CoreId,
        /// Whether the channel is full.
        is_full: bool,
    },
    /// The outbox for another core has reached its limit, or is below it again. In between, requests
    /// about the services of that core wait.
    OutboxFull {
        /// The receiving core.
        core: CoreId,
        /// Whether the outbox is full.
        is_full: bool,
    },
    /// A change of the operator settings.
    Meta(MetaCommand),
    /// A replacement for all operator settings.
    MetaState(Box<MetaState>),
    /// The access keys have changed.
    KeysChanged(Arc<Revocation>),
    /// A one-time operator command.
    AdminCommand(AdminCommand),
    /// The node is shutting down. Connections that close afterwards keep their publishers.
    Draining,
    /// A virtual connection asks for a barrier.
    Barrier(Barrier),
}

/// The provider list of a service in another data center.
#[derive(Debug)]
pub struct CenterList {
    /// The data center.
    pub center: Name,
    pub data_info_id: DataInfoId,
    /// It rises with each change of the list, and is `UNKNOWN` while there is no list.
    pub version: DatumVersion,
    /// The published data, by zone.
    pub zones: Vec<(String, Boxes)>,
    /// The Nacos instances by zone, if the data center keeps them out of `zones`. Bolt subscribers
    /// must not get them.
    pub nacos_zones: Option<Vec<(String, Boxes)>>,
    pub state: CenterListState,
}

/// What a follower knows of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CenterListState {
    Current,
    /// It was received, and may have changed since.
    LastKnown,
    /// It was never received, so its lack of instances means nothing.
    Unseen,
    /// It was never received, because the data center denies it or is the wrong cluster.
    Refused,
}

/// The result of a search in this cluster for a remote list that this node lacks.
#[derive(Debug)]
pub struct SoughtList {
    pub center: Name,
    pub service: DataInfoId,
    pub finding: ListFinding,
}

/// What this cluster knows of a service in another data center.
#[derive(Clone, Debug)]
pub enum ListFinding {
    /// The consumers of another node get these instances.
    Served(Vec<Arc<Publisher>>),
    /// No node serves it. The last known names of the data center include it.
    Named,
    /// They do not.
    NotNamed,
    /// They are unknown too.
    Nothing,
}

impl CenterList {
    /// The bytes of memory that the other data center controls: zone names and data.
    pub fn memory_bytes(&self) -> usize {
        let zones = self.zones.iter().chain(self.nacos_zones.iter().flatten());
        zones.map(|(zone, boxes)| zone.len() + boxes.bytes().len()).sum()
    }
}

/// An output of the session.
#[derive(Debug)]
pub enum Effect {
    /// Send a response.
    Response {
        connect_id: ConnectId,
        /// The framing and id of the request.
        reply_to: ReplyTo,
        response: ClientResponse,
    },
    /// Send a push. [`Session::write_push`](super::Session::write_push) produces its bytes.
    Push {
        connect_id: ConnectId,
        /// The id of the push.
        request_id: u32,
    },
    /// Submit the parked request of this connection again: its home core has credit.
    Resume(ConnectId),
    /// Close this connection at an operator's request.
    Close(ConnectId),
    /// Report that an operator dropped the registrations of these clients on this core.
    ClientsDropped(Vec<SocketAddr>),
    /// Send a message to another core of this node.
    ToCore {
        /// The receiver.
        core: CoreId,
        message: CoreMessage,
    },
    /// Make this core's shard drop the publishers of these clients that it recovered after a
    /// restart.
    Expel(ClientSelector),
    /// Tell this core's shard all the clients that may not publish.
    BlockLeases(ClientSelector),
    /// Make this core's shard drop the publishers that have no session and have lost their
    /// permission.
    Revoke(KeyChange),
    /// Notify this core's shard whether operators want missing publishers to stay listed.
    HoldGraces(bool),
    /// Make this core's shard push the list of a service again, with a higher version.
    Renew(DataInfoId),
    /// The same for a service that was never published, and has remote instances.
    IssueVersion(DataInfoId),
    /// Notify this core's shard how much the overrides of a service add to its list.
    ReserveInList {
        data_info_id: DataInfoId,
        /// The added size.
        bytes: usize,
    },
    /// Remove an override from the operator settings. It is repeated until they change.
    EndOverride(Box<Ending>),
    /// Record that a service has failed over to a data center, or uses its local instances again.
    Failover(DataInfoId, Option<Name>),
    /// Give the virtual connections the result of the barrier with this number.
    BarrierPassed(u32, BarrierResult),
    /// Send a message to this core's shard, which owns the service.
    ToData { message: ToData },
    /// Give this core's shard the cause of a message that follows.
    Cause(CauseHint),
    /// Subscribe to a service in another data center, and resubscribe after every reconnect.
    Follow {
        /// The data center.
        center: Name,
        data_info_id: DataInfoId,
    },
    /// End a subscription in another data center.
    Unfollow {
        /// The data center.
        center: Name,
        data_info_id: DataInfoId,
    },
    /// Search this cluster for the list of a service in this data center.
    Seek(Name, DataInfoId),
    /// Send the resync of a slot to this core's shard.
    Resync {
        slot: Slot,
        /// All registrations and recent removals of the slot.
        resync: Box<Resync>,
    },
    /// Send a message to another node.
    ToNode {
        /// The receiver.
        node: NodeId,
        message: Box<PeerMessage>,
    },
}

impl Effect {
    /// The response to a request.
    pub(super) fn respond(request: RequestOrigin, response: ClientResponse) -> Self {
        Self::Response { connect_id: request.connect_id, reply_to: request.reply_to, response }
    }
}
