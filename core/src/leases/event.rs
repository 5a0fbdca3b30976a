//! The inputs and outputs of the lease machine.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::load::LoadSigns;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{CoreId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::refusal::Refusal;

use super::key::{LeaseClient, LeaseKey};
use super::message::{CallId, LeaseContent, LeaseMessage};
use super::request::{LeaseReply, LeaseRequest};
use crate::access::Caller;
use crate::leases::homes::Homes;

/// An input of [`super::Leases`].
#[derive(Debug)]
pub enum LeaseEvent {
    /// An authorized request arrived on this core. It gets exactly one [`LeaseEffect::Reply`].
    Request {
        /// Identifies the request until then.
        ticket: u64,
        /// The client.
        caller: Caller,
        request: LeaseRequest,
    },
    /// A message arrived from another core or node.
    Message(Box<LeaseMessage>),
    /// This message of [`LeaseEffect::ToNode`] could not be sent.
    Unsent(Box<LeaseMessage>),
    /// The result of the [`LeaseEffect::Publish`] with this number. Each must get one.
    Published(u64, Result<(), PublishError>),
    /// The result of the [`LeaseEffect::FindListed`] with this number. Each must get one.
    Listed(u64, Listing),
    /// A client's virtual connection was closed, by an operator or a drain.
    Closed(LeaseClient),
    /// The nodes that can be homes have changed.
    Homes(Homes),
    /// The periodic report of this core's condition.
    Probed {
        /// Its links that are up.
        links: Vec<PeerSilence>,
        /// How long its oldest unread HTTP request has waited.
        http_lag: Duration,
    },
    /// A link to or from this node is up. Earlier messages may have been lost.
    Linked(NodeId),
    /// The signs of overload of all nodes have changed.
    ClusterLoad(LoadSigns),
    /// The core has resumed after a stall, during which no client could renew.
    Stalled,
    /// The node has asked its clients to use other nodes.
    AskedToMove,
    /// Whether renewals may go to nodes that this one cannot reach. Leases last longer meanwhile.
    CutOff(bool),
    /// The node is stopping, and takes no more leases from other nodes.
    Stopping,
}

/// Whether a list has a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    Found(Arc<Publisher>),
    Absent,
    /// This node is isolated, and its last known list lacks it.
    AbsentFromLastKnown,
    /// The list has not arrived in time.
    Unknown,
}

/// Why a registration is not confirmed.
#[derive(Clone, Debug)]
pub enum PublishError {
    /// The session keeps the registration, and passes it on when its owner answers.
    Unconfirmed(Refusal),
    /// A removal stamped by a clock that runs ahead won. Another attempt is stamped later.
    Superseded(Refusal),
    /// The registration will not be listed.
    Refused(Refusal),
}

/// An action for the driver of [`super::Leases`].
#[derive(Debug)]
pub enum LeaseEffect {
    /// Answer the request with this ticket.
    Reply(u64, Result<LeaseReply, Refusal>),
    /// Send a message to another core of this node.
    ToCore(CoreId, Box<LeaseMessage>),
    /// Send a message to another node, on this core's link.
    ToNode(NodeId, Box<LeaseMessage>),
    /// Publish a lease on its client's connection, and open that connection if there is none.
    Publish {
        /// Identifies the result.
        number: u64,
        key: Arc<LeaseKey>,
        /// The caller whose permission the registration depends on.
        holder: Caller,
        /// The value.
        text: Arc<str>,
        /// How long it outlasts this node.
        lifetime: Lifetime,
        /// Why it is published.
        cause: Cause,
    },
    /// Have the session publish a lease again if it is not listed. This has no result.
    Check {
        key: Arc<LeaseKey>,
        /// The caller whose permission the registration depends on.
        holder: Caller,
        /// The value.
        text: Arc<str>,
        /// How long it outlasts this node.
        lifetime: Lifetime,
    },
    /// Look for the registration of an unknown lease in its list.
    FindListed {
        /// Identifies the result.
        number: u64,
        key: Box<LeaseKey>,
        /// The sender of the heartbeat.
        caller: Caller,
    },
    /// Remove the registration of a lease.
    Remove {
        key: Arc<LeaseKey>,
        /// The caller that published it.
        holder: Caller,
        /// Why it ends.
        cause: Cause,
    },
    /// Pass the deregistration with this ticket to the owner, because a node that may publish the lease is silent.
    EndAtOwner(u64),
    /// Close the connection of a client that has no published lease left.
    Close(LeaseClient),
}

impl LeaseEffect {
    /// Whether it answers a client, or another core or node.
    pub fn is_response(&self) -> bool {
        match self {
            Self::Reply(..) => true,
            Self::ToCore(_, message) | Self::ToNode(_, message) => message.subject().is_none(),
            _ => false,
        }
    }

    /// Sends the response to a call back to where it came from.
    pub(super) fn respond(me: NodeId, call: CallId, content: LeaseContent) -> Self {
        let message = Box::new(LeaseMessage { call, content });
        if call.from.node == me {
            Self::ToCore(call.from.core, message)
        } else {
            Self::ToNode(call.from.node, message)
        }
    }
}
