//! What the cores of one node say to each other: the socket's core asks the home core, the home core answers and hands out bodies.
//!
//! Never leaves the process. Per pair of cores these arrive in the order in which they were said.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::clients::Clients;
use crate::model::names::{ConnectId, DataInfoId, Name, RegisterId, Scope};
use crate::model::publisher::{Order, Publisher};
use crate::model::version::DatumVersion;
use crate::protocol::nacos::Wanted;

use super::EndedBy;
use super::answer::ReplyTo;
use super::refusal::Refusal;

/// One message between two cores.
#[derive(Debug)]
pub enum Lane {
    /// From a socket's core to the home core of a dataInfoId.
    ToHome(ToHome),
    /// From a home core to the core that has the socket.
    ToSocket(ToSocket),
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

/// The part of a datum that a push shows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slice {
    /// All zones: scopes dataCenter and global share one body.
    All,
    /// One zone: scope zone.
    Zone(Name),
    /// One of these two for clients that take long lists packed: that of a zone, or all.
    Packed(Option<Name>),
    /// No publisher at all: what a blacklisted subscriber sees.
    Nothing,
    /// The instances that a Nacos client wants to see of it.
    Instances(Wanted),
    /// All publishers, for whoever reads plain JSON.
    Plain,
    /// All that another data center tells of it.
    Center(Name),
    /// Not a datum but the operator's value of this dataInfoId, for configurators.
    Config,
}

impl Slice {
    /// What a subscriber of this scope and zone sees.
    pub(super) fn seen(scope: Scope, zone: &Name, takes_packed: bool) -> Self {
        let zone = (scope == Scope::Zone).then(|| Name::clone(zone));
        match (zone, takes_packed) {
            (zone, true) => Self::Packed(zone),
            (Some(zone), false) => Self::Zone(zone),
            (None, false) => Self::All,
        }
    }

    /// What this is before it is packed, if it ever is.
    pub(super) fn unpacked(&self) -> Option<Self> {
        match self {
            Self::Packed(None) => Some(Self::All),
            Self::Packed(Some(zone)) => Some(Self::Zone(Name::clone(zone))),
            _ => None,
        }
    }

    /// Which other data center it is of, if it is of one.
    pub fn center(&self) -> Option<&Name> {
        match self {
            Self::Center(center) => Some(center),
            _ => None,
        }
    }

    /// Whether one registration may sit in both: a client's subscriber and its configurator may share an id, and who sees several data centers sits
    /// once for each.
    pub(super) fn is_apart_from(&self, other: &Self) -> bool {
        let differ = (*self == Self::Config) != (*other == Self::Config);
        differ || self.center() != other.center()
    }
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
    /// An operator takes these clients off.
    TakeOff(Arc<[SocketAddr]>),
    /// So many watches were taken; their credits are back.
    Credit(u32),
}
