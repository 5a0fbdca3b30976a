//! Messages between the session cores of one node.
//!
//! The socket's core sends requests to the home core, which returns responses and push bodies.
//! These messages never leave the process, and arrive in order for each pair of cores.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::LeaseDate;
use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, DataInfoId, Name, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::refusal::RefusalReason;
use super::response::ReplyTo;
use crate::access::Revocation;
use crate::leases::{LeaseAttempt, LeaseResult};

pub use crate::query::topic::Projection;

/// A message between two cores.
#[derive(Debug)]
pub enum CoreMessage {
    /// From the socket's core to the home core of a service.
    ToHome(ToHome),
    /// From a home core to the socket's core.
    ToSocket(ToSocket),
    /// To every core: an operator drops the registrations of the clients with these addresses.
    DropClients(Arc<[SocketAddr]>),
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Copy, Debug)]
pub struct RequestOrigin {
    pub connect_id: ConnectId,
    /// The framing and id of the request.
    pub reply_to: ReplyTo,
    /// The credit that the request holds at another core until it is answered: one, or more for a
    /// large request.
    pub credit: u16,
}

impl RequestOrigin {
    /// 1 for a Bolt client. The other front ends count their requests themselves.
    #[inline]
    pub(super) fn counted_requests(self) -> u64 {
        u64::from(!self.connect_id.is_virtual())
    }
}

/// Why a connection was closed. This decides what happens to its publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedBy {
    /// The client closed it. Its publishers are removed at once.
    Client,
    /// The client was idle for too long. Its publishers are removed at once.
    IdleTimeout,
    /// The server closed it (limit, slow reader, bad input). Its publishers stay for a grace period.
    Server,
    /// The server sent the client to another node. This is like `Server`, but degraded lists keep
    /// its publishers, because an isolated node cannot see them register elsewhere.
    Redirect,
}

impl From<SocketEndedBy> for ClosedBy {
    fn from(ended_by: SocketEndedBy) -> Self {
        match ended_by {
            // A client without the permission may not publish again, so it gets no grace period.
            SocketEndedBy::Peer
            | SocketEndedBy::Unreachable
            | SocketEndedBy::Us(CloseReason::NoRight) => Self::Client,
            SocketEndedBy::Silent => Self::IdleTimeout,
            SocketEndedBy::Us(CloseReason::Drain) => Self::Redirect,
            // An operator closes a connection to make the client reconnect, so its publishers get a
            // grace period. So do those of a client that left during a stall of this core, which
            // may have been the cause.
            SocketEndedBy::Operator | SocketEndedBy::Us(_) | SocketEndedBy::PeerDuringStall => {
                Self::Server
            }
        }
    }
}

/// Orders the reads of a service behind the writes that this node has acknowledged.
#[derive(Debug)]
pub struct Barrier {
    /// Identifies the result on the sending core.
    pub number: u32,
    pub service: DataInfoId,
    /// Which side of that order it stands for.
    pub kind: BarrierKind,
}

/// What a barrier is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BarrierKind {
    /// Its result is the lowest version that a read may return. There is none if the owner does not answer.
    Read(ListRead),
    /// Its result is the list, if the home core has it encoded and knows that a read may return it.
    Lookup(Box<ListLookup>),
    /// The owner has a change from another node, which this node is about to acknowledge.
    Write,
    /// A request about a lease. Later reads include its effect.
    Lease(Box<LeaseAttempt>),
}

/// What a read asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListRead {
    /// The form of the list.
    pub projection: Projection,
    /// How long it may wait for a paced list.
    pub kind: ReadKind,
    /// Set once the client has waited too long for the owner.
    pub fallback: Option<Fallback>,
}

/// How a read gets a version that pacing holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// It is encoded at once.
    Query,
    /// New subscribers that closely follow each other share one encoding.
    Subscription,
    /// The client waits for a change, and gets the next push.
    LongPoll,
}

/// The nodes whose copy of a list may answer a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// It gets a head start, because it has every change that the owner has confirmed.
    FirstReplica,
    /// This includes the owner, which may only be waiting for its first replica.
    AnyCopy,
}

/// A read without a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListLookup {
    /// The form of the list.
    pub projection: Projection,
    /// The client's address.
    pub peer: SocketAddr,
    /// The client's application.
    pub app: Name,
    /// Whether the response gets a higher `lastRefTime` for the time since the last change.
    pub is_refresh: bool,
    /// Whether the client's pushes are stopped. The session of its core sets this.
    pub is_pinned: bool,
}

/// The list that a service had when pushes were stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedList {
    pub version: DatumVersion,
    /// The encoded list.
    pub body: Bytes,
    /// That list is lost, as after a restart, and this is a later one.
    pub is_substitute: bool,
}

/// The home core's response to a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BarrierResult {
    /// The lowest version that a read may return.
    Floor(DatumVersion),
    /// The same, but the list may be a replica's copy or the last known one.
    UnconfirmedFloor(DatumVersion),
    /// That version of a long list has arrived. No push announces it, so the read must ask for it.
    ListReady,
    /// The result of a lookup. Without a list, the client must subscribe to get one.
    LookedUp(Option<Bytes>),
    /// Precedes the result of a read: no push may answer it, so it needs a lookup.
    PushesStopped,
    /// The result of a lookup by a client whose pushes are stopped.
    Pinned(Box<PinnedList>),
    /// The result of [`BarrierKind::Lease`].
    Lease(Box<LeaseResult>),
}

/// A gRPC call that replaces its connection's instances of a service.
#[derive(Debug)]
pub struct BatchCall {
    /// The request to answer.
    pub origin: RequestOrigin,
    pub data_info_id: DataInfoId,
    /// All instances that the connection has afterwards.
    pub instances: Vec<Arc<Publisher>>,
    /// The connection's other instances, each with the cause of its removal.
    pub dropped: Vec<(RegisterId, Cause)>,
}

/// A message to the home core. A request holds credit of this pair of cores until it is answered.
#[derive(Debug)]
pub enum ToHome {
    /// A client publishes.
    Register {
        /// The request to answer.
        origin: RequestOrigin,
        data_info_id: DataInfoId,
        /// The publisher record.
        publisher: Arc<Publisher>,
    },
    /// A client replaces its instances of a service.
    Batch(Box<BatchCall>),
    /// A client unregisters a publisher, whichever connection holds it.
    Unregister {
        /// The request to answer.
        origin: RequestOrigin,
        data_info_id: DataInfoId,
        /// The registration id of the publisher.
        register_id: RegisterId,
        /// The precedence of the request, which must not be below that of the registration.
        precedence: Precedence,
    },
    /// A connection withdraws its own claim on a registration id.
    Withdraw {
        /// The request to answer.
        origin: RequestOrigin,
        data_info_id: DataInfoId,
        /// The registration id of the publisher.
        register_id: RegisterId,
        /// The reason, for the history.
        cause: Cause,
    },
    /// A barrier. It holds no credit; the calls of the sender's clients bound it.
    Barrier(Barrier),
    /// The latest dates of leases in the receiver's slots, from an owner's announcement.
    LeaseDates(Vec<(Slot, LeaseDate)>),
    /// The provider has asked for the withdrawal that follows, so its overrides end.
    Deregistering {
        connect_id: ConnectId,
        data_info_id: DataInfoId,
        /// The registration id of the publisher.
        register_id: RegisterId,
    },
    /// The sender has subscribers of a topic, and wants its body at once and after every change.
    Watch { data_info_id: DataInfoId, projection: Projection },
    /// The sender's last subscriber of a topic left.
    Unwatch { data_info_id: DataInfoId, projection: Projection },
    /// A blocked client was sent an empty list.
    EmptyListPushed {
        /// The version of that list.
        version: DatumVersion,
    },
    /// An unblocked client subscribes. The version of the service must exceed that of every empty
    /// list.
    ClientUnblocked { data_info_id: DataInfoId },
    /// A client subscribed that may hold a version from an isolated node.
    SubscriberArrived {
        /// When its core accepted it, in Unix milliseconds.
        registered_ms: u64,
        data_info_id: DataInfoId,
    },
    /// The sender needs the latest body again. It dropped the body when all subscribers had
    /// received it.
    RequestBody { data_info_id: DataInfoId, projection: Projection },
    /// An operator drops the publishers that a connection holds for some clients.
    DropPublishers {
        /// The connection, which stays open.
        connect_id: ConnectId,
        /// The affected clients.
        clients: Arc<ClientSelector>,
    },
    /// The access keys have changed for the sender's connections. This follows all requests that
    /// the previous keys allowed.
    Revoke(Arc<Revocation>),
    /// A connection was closed. This follows all of its requests.
    Closed {
        connect_id: ConnectId,
        /// The cause, which decides whether its publishers are removed at once or after a grace
        /// period.
        closed_by: ClosedBy,
    },
}

/// How a request changed the number of publishers of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountChange {
    /// One more.
    Added,
    /// No change.
    Unchanged,
    /// One fewer.
    Removed,
}

/// A refusal, with the service that it concerns.
#[derive(Debug)]
pub struct ServiceRefusal {
    pub data_info_id: DataInfoId,
    pub refusal: RefusalReason,
    /// The effect that the request has all the same.
    pub count_change: CountChange,
}

impl ServiceRefusal {
    /// A refusal of a request that has no effect.
    pub(super) fn new(data_info_id: DataInfoId, refusal: RefusalReason) -> Self {
        Self { data_info_id, refusal, count_change: CountChange::Unchanged }
    }
}

/// A message to the socket's core.
#[derive(Debug)]
pub enum ToSocket {
    /// The result of a registration or removal. Returns the request's credit.
    Registered {
        origin: RequestOrigin,
        /// Echoed from the request.
        register_id: RegisterId,
        /// Echoed from the request. A client retries forever if this differs from what it sent.
        version: i64,
        /// The effect on the publisher count, or the refusal.
        outcome: Result<CountChange, Box<ServiceRefusal>>,
    },
    /// The result of a batch. Returns the request's credit.
    Answered {
        origin: RequestOrigin,
        /// The result, or the refusal.
        outcome: Result<(), Box<ServiceRefusal>>,
    },
    /// A batch has changed the number of a connection's publishers.
    PublishersCounted {
        connect_id: ConnectId,
        /// The number of added publishers, less that of removed ones.
        change: isize,
    },
    /// The latest body of a topic that the receiver watches.
    Body {
        data_info_id: DataInfoId,
        projection: Projection,
        /// The version of the body, and which subscribers need it.
        versions: BodyVersions,
        /// The encoded list, shared by all pushes.
        body: Bytes,
    },
    /// Publishers of a connection were dropped at an operator's request.
    PublishersDropped {
        connect_id: ConnectId,
        /// The number of dropped publishers.
        publishers: usize,
    },
    /// Publishers of a connection were dropped because they lost their permission.
    PublishersRevoked {
        connect_id: ConnectId,
        /// The id and the service of each.
        publishers: Vec<(RegisterId, DataInfoId)>,
    },
    /// The result of a barrier.
    BarrierPassed {
        /// Identifies the barrier.
        number: u32,
        result: BarrierResult,
    },
    /// Returns the credit of watch requests, and of requests whose response is delayed.
    Credit(u32),
}

/// The version of a body, and which subscribers need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyVersions {
    pub version: DatumVersion,
    /// Subscribers that have this version have the same list.
    pub changed: DatumVersion,
    /// Subscribers that have this version need no push yet. `None` if the list is not paced.
    pub released: Option<DatumVersion>,
    /// Subscribers that await a renewal need it if they had registered by this time, in Unix milliseconds.
    pub renews_until_ms: u64,
    /// When new subscribers can get the later version that is held back from them. The default if there is none.
    pub outdated_until: Instant,
}

impl BodyVersions {
    /// A version that all subscribers need at once.
    pub fn for_all(version: DatumVersion) -> Self {
        Self {
            version,
            changed: version,
            released: None,
            renews_until_ms: 0,
            outdated_until: Instant::default(),
        }
    }
}
