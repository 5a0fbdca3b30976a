//! What travels on the lanes between the executors of one process.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::peer_message::Parcel;
use rollcall_core::cluster::slots::Table;
use rollcall_core::data::OwnerReport;
use rollcall_core::meta::{MetaCommand, MetaState};
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::protocol::dns::{Found, Sought};
use rollcall_core::protocol::nacos::Form;
use rollcall_core::query::{Answer, Order, Query};
use rollcall_core::session::lane::Lane;
use serde::{Deserialize, Serialize};

/// One message between two executors.
#[derive(Debug)]
pub(crate) enum Message {
    /// From one data core to another: sessions among themselves.
    Lane(Lane),
    /// From one data core to another: what arrived here from another node is about a slot of that core.
    FromNode(NodeId, Box<Parcel>),
    /// From one data core to another: what that node was saying to this one may be lost.
    Linked(NodeId),
    /// From the control executor to a data core.
    ToCore(ToCore),
    /// From a data core to the control executor.
    ToControl(ToControl),
}

/// Pairs an answer of a core with the question of the control executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(crate) u64);

/// The nodes that speak to each other about slots.
#[derive(Debug)]
pub(crate) struct Neighbours {
    /// Who has which slot.
    pub(crate) table: Arc<Table>,
    /// The other nodes: where each is reached, in which life of it.
    pub(crate) others: Vec<(NodeId, Box<str>, u64)>,
    /// The life in which this node is listed.
    pub(crate) incarnation: u64,
    /// All nodes, this one included.
    pub(crate) labels: NodeLabels,
}

/// `name (address)` of each node, for log messages.
pub(crate) type NodeLabels = Arc<BTreeMap<NodeId, String>>;

/// What the control executor wants of a data core.
#[derive(Debug)]
pub(crate) enum ToCore {
    /// Answer this.
    Ask(Ticket, Query),
    /// Apply this to the operators' data.
    Apply(Ticket, MetaCommand),
    /// Go on with this as the operators' data, whatever was known.
    Replace(Box<MetaState>),
    /// This is who has which slot from here on.
    Follow(Arc<Neighbours>),
    /// Do this once.
    Order(Ticket, Order),
    /// Take no new client, and hand over those there are within this time.
    Drain(Duration),
    /// Have some clients connect elsewhere.
    SendAway(Departure),
    /// The answer to what was asked under this number; nothing if it cannot be told.
    Told(u32, Option<AskResponse>),
    /// Follow what a Nacos client asked another node.
    Visit(Ticket, Visit),
    /// End now.
    Stop,
}

/// A request to move clients to another node.
#[derive(Clone, Debug, PartialEq)]
pub struct Departure {
    /// The clients to move.
    pub who: Leaving,
    /// The target node as `host:port`. Clients that cannot be redirected pick a node themselves.
    pub to: Option<Arc<str>>,
}

/// Selects the clients to move.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Leaving {
    /// A fraction of all clients, oldest connection first.
    Part {
        /// The fraction, from 0 to 1.
        part: f64,
        /// Clients that connected after this stamp have moved already, and stay.
        before: u64,
    },
    /// The client with this remote address.
    One(SocketAddr),
}

/// A Nacos HTTP request about an instance that is kept alive by heartbeats. It is forwarded to the
/// node that tracks those heartbeats, so the field order is part of the peer protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Visit {
    /// The HTTP method.
    pub(crate) method: String,
    /// The end of the request path.
    pub(crate) what: String,
    /// The request parameters.
    pub(crate) form: Form,
    /// The client's address.
    pub(crate) peer: SocketAddr,
}

/// What a core cannot tell its clients by itself.
#[derive(Debug)]
pub(crate) enum Ask {
    /// The names of all services in the group of this one, wherever in the cluster they lie.
    Services(DataInfoId),
    /// What these names mean, wherever in the cluster it lies.
    Named(Vec<Sought>),
    /// What another node says to this request.
    Visit(NodeId, Visit),
    /// To have a persistent instance stored for a client at this address, or removed: whether that is done, else why not.
    Store(IpAddr, DataInfoId, Option<Arc<str>>),
}

/// The response to the [`Ask`] variant of the same name.
#[derive(Debug)]
pub(crate) enum AskResponse {
    /// Service names in sorted order.
    Services(Vec<String>),
    /// One result for each name in the request.
    Named(Vec<Found>),
    /// The peer's response as it arrived on the link.
    Visit(Vec<u8>),
    /// Whether the change was committed, or why not.
    Store(Result<(), String>),
}

/// What a data core tells the control executor.
#[derive(Debug)]
pub(crate) enum ToControl {
    /// The answer to a question.
    Answered(Ticket, Answer),
    /// A command or an order is carried out, and met so many connections, and publishers that awaited one.
    Done(Ticket, u64),
    /// What is wrong with this core by now, if anything is.
    Trouble(CoreId, Option<String>),
    /// An owner has come further with a slot.
    Owner(OwnerReport),
    /// A client of this core asks something, under a number, that others know.
    Asked(CoreId, u32, Ask),
    /// What another node's client is to be told, as JSON.
    Visited(Ticket, Vec<u8>),
    /// No client is left.
    Drained,
}
