//! What an engine asks its driver to do, with one queue per consumer.
//!
//! Each queue's type holds only what that consumer can carry out. Order is kept within a queue; the
//! queues are independent of each other.

use std::net::SocketAddr;

use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::slots::OwnerReport;
use rollcall_meta_core::overrides::Ending;
use rollcall_protocol::model::disk::{DiskOperation, DiskQueue};
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, NodeId};

use crate::data::DataReport;
use crate::session::core_message::{BarrierResult, CoreMessage};
use crate::session::response::{ClientResponse, ReplyTo};

/// The effects that leave an engine. The driver drains all queues in every turn, which bounds them.
#[derive(Debug, Default)]
pub struct Output {
    /// Effects on client connections of this core.
    pub clients: Vec<ClientEffect>,
    /// The results of the barriers of virtual connections, by their numbers.
    pub barriers: Vec<(u32, BarrierResult)>,
    /// Messages to other cores of this node.
    pub cores: Vec<(CoreId, CoreMessage)>,
    /// Changes to the subscriptions in other data centers.
    pub federation: Vec<FederationEffect>,
    /// For each admin request over Bolt, the addresses of the clients that it took offline. To be
    /// logged.
    pub taken_offline: Vec<Vec<SocketAddr>>,
    /// Messages of the session and the shard to other nodes.
    pub peers: Vec<(NodeId, Box<PeerMessage>)>,
    /// Journal operations. The result of each comes back as a data event.
    pub disk: Vec<(DiskQueue, DiskOperation)>,
    /// Conditions of the shard to report to operators.
    pub reports: Vec<DataReport>,
    /// Progress of slot ownership to report to meta.
    pub owner_reports: Vec<OwnerReport>,
    /// Overrides to remove from the operator settings.
    pub ended_overrides: Vec<Ending>,
    /// The services that have switched to another data center or back. To be recorded.
    pub failovers: Vec<(DataInfoId, Option<Name>)>,
}

/// An effect on one client connection.
#[derive(Debug)]
pub enum ClientEffect {
    /// Send the response to a request.
    Response {
        /// The connection that sent the request.
        connect_id: ConnectId,
        /// The framing and id of the request.
        reply_to: ReplyTo,
        response: ClientResponse,
    },
    /// Send a push. [`crate::session::Session::write_push`] produces its bytes.
    Push {
        /// The subscriber's connection.
        connect_id: ConnectId,
        /// Identifies the push on that connection.
        request_id: u32,
    },
    /// Offer the parked request of this connection again: its home core has credit.
    Resume(ConnectId),
    /// Close this connection at an operator's request.
    Close(ConnectId),
}

impl ClientEffect {
    pub fn connect_id(&self) -> ConnectId {
        match *self {
            Self::Response { connect_id, .. }
            | Self::Push { connect_id, .. }
            | Self::Resume(connect_id)
            | Self::Close(connect_id) => connect_id,
        }
    }
}

/// A change to the subscriptions that this core holds in other data centers.
#[derive(Debug)]
pub enum FederationEffect {
    /// Subscribe to a service, and subscribe again after every reconnect.
    Follow {
        /// The remote data center.
        center: Name,
        data_info_id: DataInfoId,
    },
    /// Search this cluster for the list of a service in this remote data center.
    Seek(Name, DataInfoId),
    /// End a subscription in a remote data center.
    Unfollow {
        /// The remote data center.
        center: Name,
        data_info_id: DataInfoId,
    },
}

impl Output {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.local_len() == 0
            && self.barriers.is_empty()
            && self.peers.is_empty()
            && self.disk.is_empty()
            && self.reports.is_empty()
            && self.owner_reports.is_empty()
            && self.ended_overrides.is_empty()
            && self.failovers.is_empty()
    }

    #[inline]
    pub(super) fn respond(
        &mut self,
        connect_id: ConnectId,
        reply_to: ReplyTo,
        response: ClientResponse,
    ) {
        self.clients.push(ClientEffect::Response { connect_id, reply_to, response });
    }

    #[inline]
    pub(super) fn push(&mut self, connect_id: ConnectId, request_id: u32) {
        self.clients.push(ClientEffect::Push { connect_id, request_id });
    }

    /// The number of session effects that the driver carries out on this node.
    #[inline]
    pub(super) fn local_len(&self) -> usize {
        self.clients.len() + self.cores.len() + self.federation.len() + self.taken_offline.len()
    }
}
