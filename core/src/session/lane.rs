//! What the cores of one node say to each other: the socket's core asks the home core, the home core answers and hands out bodies.
//!
//! Never leaves the process. Per pair of cores these arrive in the order in which they were said.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use crate::model::clients::Clients;
use crate::model::names::{ConnectId, DataInfoId, RegisterId};
use crate::model::publisher::{Order, Publisher};
use crate::model::version::DatumVersion;

use super::answer::ReplyTo;
use super::refusal::Refusal;

pub use crate::query::topic::Slice;

/// One message between two cores.
#[derive(Debug)]
pub enum Lane {
    /// From a socket's core to the home core of a dataInfoId.
    ToHome(ToHome),
    /// From a home core to the core that has the socket.
    ToSocket(ToSocket),
    /// An operator takes these clients off.
    TakeOff(Arc<[SocketAddr]>),
}

/// Which request of which connection is to be answered.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// The connection.
    pub connect_id: ConnectId,
    /// How and where in its conversation.
    pub reply_to: ReplyTo,
    /// The credit that its request takes at another core, and gives back with the answer: one, and more for what is long.
    pub credit: u16,
}

/// Whose doing the end of a connection is: decides what becomes of its publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndedBy {
    /// The client closed it: they go now.
    Peer,
    /// The client was silent too long: they go now.
    Silence,
    /// We did (drain, limit, slow reader, bad input): they await their client for a grace.
    Us,
}

/// To the home core. A request takes credit of the pair of cores, which comes back with its answer.
#[derive(Debug)]
pub enum ToHome {
    /// A client publishes.
    Register {
        /// Who waits for the answer.
        asked: Asked,
        /// Which service.
        data_info_id: DataInfoId,
        /// The whole registration.
        publisher: Arc<Publisher>,
    },
    /// A client takes a publisher back.
    Unregister {
        /// Who waits for the answer.
        asked: Asked,
        /// Which service.
        data_info_id: DataInfoId,
        /// Which publisher.
        register_id: RegisterId,
        /// The order of the word, above that of the registration it ends.
        order: Order,
    },
    /// A connection takes back what it published itself.
    Withdraw {
        /// Who waits for the answer.
        asked: Asked,
        /// Which service.
        data_info_id: DataInfoId,
        /// Which publisher.
        register_id: RegisterId,
    },
    /// This core has subscribers of this part: send its body at once and after each change.
    Watch {
        /// Which service.
        data_info_id: DataInfoId,
        /// Which part.
        slice: Slice,
    },
    /// Its last subscriber left.
    Unwatch {
        /// Which service.
        data_info_id: DataInfoId,
        /// Which part.
        slice: Slice,
    },
    /// A client that may not subscribe was shown an empty list.
    ShownNobody {
        /// The version of that list.
        version: DatumVersion,
    },
    /// A client that was shown empty lists subscribes again: the list of this service must be above all of them.
    LetBack {
        /// Which service.
        data_info_id: DataInfoId,
    },
    /// The newest body again: the core let it go when everybody had it.
    BodyWanted {
        /// Which service.
        data_info_id: DataInfoId,
        /// Which part.
        slice: Slice,
    },
    /// An operator takes clients off: what this connection published for them goes.
    TakenOff {
        /// Which connection; it stays.
        connect_id: ConnectId,
        /// Who is meant.
        clients: Arc<Clients>,
    },
    /// A connection ended, after everything it had asked.
    Closed {
        /// Which.
        connect_id: ConnectId,
        /// Whose doing: decides whether its publishers go now or after a grace.
        ended_by: EndedBy,
    },
}

/// What an answered request means for the number of publishers that its connection declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tally {
    /// One more.
    Added,
    /// As many as before.
    Same,
    /// One less.
    Removed,
}

/// A registration that its home does not take.
#[derive(Debug)]
pub struct Denied {
    /// Of which service.
    pub data_info_id: DataInfoId,
    /// Why.
    pub refusal: Refusal,
}

/// To the socket's core.
#[derive(Debug)]
pub enum ToSocket {
    /// A registration or unregistration is answered; the credit is back.
    Registered {
        /// Which request.
        asked: Asked,
        /// Echoed.
        register_id: RegisterId,
        /// Echoed; a client resends for ever if it differs from what it sent.
        version: i64,
        /// Whether it was taken, or what stands against it.
        outcome: Result<Tally, Box<Denied>>,
    },
    /// The newest body of a part that this core watches.
    Body {
        /// Which service.
        data_info_id: DataInfoId,
        /// Which part.
        slice: Slice,
        /// Its version.
        version: DatumVersion,
        /// The `data` map, encoded once.
        body: Bytes,
    },
    /// An operator has taken off what a connection published.
    TakenOff {
        /// Which connection.
        connect_id: ConnectId,
        /// How many publishers.
        publishers: usize,
    },
    /// So many watches were taken; their credits are back.
    Credit(u32),
}
