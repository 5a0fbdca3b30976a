//! The inputs and outputs of the session state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::cluster::exchange::{ToData, ToSession};
use crate::cluster::peer_message::Parcel;
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Slot, Table};
use crate::meta::{MetaCommand, MetaState};
use crate::model::clients::Clients;
use crate::model::names::{ConnectId, CoreId, DataInfoId, Name, NodeId};
use crate::model::version::DatumVersion;
use crate::protocol::sofa::Boxes;
use crate::query::Order;

use super::answer::{Answer, ReplyTo};
use super::lane::{Asked, EndedBy, Lane};
use super::request::Request;

/// What can happen to a session core.
#[derive(Debug)]
pub enum Event {
    /// A connection was accepted.
    Opened {
        /// Its identity.
        connect_id: ConnectId,
        /// When, on the clock that orders registrations.
        stamp: u64,
        /// The client's end.
        peer: SocketAddr,
        /// Our end.
        local: SocketAddr,
    },
    /// A client asks something.
    Asked {
        /// Which client.
        connect_id: ConnectId,
        /// How to answer.
        reply_to: ReplyTo,
        /// What it asks.
        request: Request,
    },
    /// A client answered a push.
    Acknowledged {
        /// Which client.
        connect_id: ConnectId,
        /// Which push.
        request_id: u32,
        /// False if the client could not handle it.
        delivered: bool,
    },
    /// The last byte of a push went to the kernel.
    Sent {
        /// To which client.
        connect_id: ConnectId,
        /// Which push.
        request_id: u32,
    },
    /// A connection that had no room for a push has room again.
    Writable(ConnectId),
    /// A connection ended.
    Closed {
        /// Which.
        connect_id: ConnectId,
        /// Whose doing.
        ended_by: EndedBy,
    },
    /// Another core of this node says something.
    FromCore {
        /// Which.
        core: CoreId,
        /// What.
        message: Lane,
    },
    /// An owner shard says something.
    FromData(ToSession),
    /// Another node says something to this session about a slot of this core.
    FromNode {
        /// Which one.
        node: NodeId,
        /// What it says.
        parcel: Box<Parcel>,
    },
    /// Another data center tells of a service there.
    FromCenter(Told),
    /// A newer table is known. A core's owner shard hears of it before its session.
    Table(Arc<Table>),
    /// What was under way between this node and another may be lost.
    Linked(NodeId),
    /// The lane to this core is full, or has room again.
    Congested {
        /// Which.
        core: CoreId,
        /// Whether it is full.
        full: bool,
    },
    /// The operators' data changes.
    Meta(MetaCommand),
    /// The operators' data is another as a whole.
    MetaState(Box<MetaState>),
    /// An operator wants something done once.
    Order(Order),
    /// The node is stopping: what clients lose from here on is not removed.
    Draining,
}

/// What another data center tells of one of its services.
#[derive(Debug)]
pub struct Told {
    /// Which center.
    pub center: Name,
    /// Which service.
    pub data_info_id: DataInfoId,
    /// The version that the center gave.
    pub version: DatumVersion,
    /// Who publishes it there, by zone.
    pub zones: Vec<(String, Boxes)>,
}

impl Told {
    /// What it takes in memory, as far as the other center has a say in that.
    pub fn weight(&self) -> usize {
        let zones = self.zones.iter();
        zones
            .map(|(zone, boxes)| zone.len() + boxes.bytes().len())
            .sum()
    }
}

/// What a session core may do.
#[derive(Debug)]
pub enum Effect {
    /// Answer a request.
    Answer {
        /// Of which connection.
        connect_id: ConnectId,
        /// How.
        reply_to: ReplyTo,
        /// What.
        answer: Answer,
    },
    /// Write a push: `Session::write_push` appends its bytes.
    Push {
        /// To which connection.
        connect_id: ConnectId,
        /// Which.
        request_id: u32,
    },
    /// Offer this connection's waiting request again: there is credit now.
    Resume(ConnectId),
    /// Close this connection, on an operator's word.
    Close(ConnectId),
    /// Tell that an operator's word over Bolt took these clients of this core off.
    TakenOff(Vec<SocketAddr>),
    /// Say something to another core of this node.
    ToCore {
        /// To which.
        core: CoreId,
        /// What.
        message: Lane,
    },
    /// What these clients published before a restart is not to be awaited by this core's shard.
    Expel(Clients),
    /// Tell the shard of this core whether operators want those who are missing to stay listed.
    HoldGraces(bool),
    /// Say something to the shard that owns a service: on this node that of this very core.
    ToData {
        /// What.
        message: ToData,
    },
    /// Be told who publishes a service in another data center, and of each change, also after the connection there was cut.
    Follow {
        /// In which.
        center: Name,
        /// Which service.
        data_info_id: DataInfoId,
    },
    /// Be told of it no more.
    Unfollow {
        /// In which data center.
        center: Name,
        /// Which service.
        data_info_id: DataInfoId,
    },
    /// Say all there is to say about a slot to this core's owner shard.
    Declare {
        /// Of which slot.
        slot: Slot,
        /// All of it.
        declare: Box<Declare>,
    },
    /// Say something to another node.
    ToNode {
        /// To which.
        node: NodeId,
        /// What.
        parcel: Box<Parcel>,
    },
}

impl Effect {
    /// The response to a request.
    pub(super) fn respond(request: Asked, answer: Answer) -> Self {
        Self::Answer {
            connect_id: request.connect_id,
            reply_to: request.reply_to,
            answer,
        }
    }
}
