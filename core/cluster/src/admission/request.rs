//! What admission control knows about a request, and what it decides.

use rollcall_protocol::bolt::Frame;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::config_store::response::ConfigResponseKind;
use rollcall_protocol::nacos::failure::CallType;
use rollcall_protocol::nacos::preview::CallPreview;
use rollcall_protocol::sofa::{configurator_register, publisher_register, subscriber_register};
use rollcall_protocol::support::address_key::AddressKey;

/// The resource that limits a request. A class without room holds up no other class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkClass {
    /// A subscription, a query or a config read. It needs this core, and room to send its response.
    Read,
    /// A registration or deregistration, which the owner of its service must confirm.
    Registration,
    /// A change of a config entry or a persistent instance, which Raft must commit.
    StoredWrite,
    /// A new connection, with its TLS key exchange if it has one.
    Handshake,
}

impl WorkClass {
    /// All classes.
    pub const ALL: [Self; 4] = [Self::Read, Self::Registration, Self::StoredWrite, Self::Handshake];

    /// The class of a gRPC call. A health check has none, and never waits.
    #[inline]
    pub fn of_call(call: CallPreview<'_>) -> Option<Self> {
        match call.call_type {
            CallType::Check => None,
            CallType::Instance if call.is_persistent => Some(Self::StoredWrite),
            CallType::Instance | CallType::BatchInstance => Some(Self::Registration),
            CallType::Config(ConfigResponseKind::Publish | ConfigResponseKind::Remove) => {
                Some(Self::StoredWrite)
            }
            CallType::Ai(call) if call.is_release() => Some(Self::StoredWrite),
            CallType::Ai(call) if !call.is_query() => Some(Self::Registration),
            _ => Some(Self::Read),
        }
    }

    /// The class of a Bolt request. Only the three kinds of registration have one.
    #[inline]
    pub fn of_frame(frame: &Frame<'_>) -> Option<Self> {
        let is = |class: &str| frame.class == class.as_bytes();
        if is(publisher_register::CLASS) {
            return Some(Self::Registration);
        }
        (is(subscriber_register::CLASS) || is(configurator_register::CLASS)).then_some(Self::Read)
    }

    /// The position in [`Self::ALL`].
    #[inline]
    pub fn index(self) -> usize {
        self as usize
    }

    /// Its share of a turn, in ordinary requests.
    #[inline]
    pub(super) fn cost(self) -> u64 {
        if self == Self::Handshake { 8 } else { 1 }
    }
}

/// The unit of fairness: each source gets its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestSource {
    /// A connection. Its requests of one class start in the order in which they arrived.
    Connection(ConnectId),
    /// An address that opens a connection for each concurrent request. Once its oldest request is stale,
    /// its newest reads and handshakes start first.
    Address(AddressKey),
}

/// What a front end can tell about a request without decoding it.
#[derive(Clone, Copy, Debug)]
pub struct RequestTraits {
    /// Its client.
    pub source: RequestSource,
    /// The resource that limits it.
    pub class: WorkClass,
    /// Whether it is a deregistration, which goes before new work.
    pub is_deregistration: bool,
    /// Whether its client retries after a refusal. If not, it waits until it can start.
    pub is_refusable: bool,
    /// The memory that it holds while it waits.
    pub bytes: usize,
}

/// The end of a request's wait.
#[derive(Debug, PartialEq, Eq)]
pub enum AdmissionDecision<T> {
    /// The driver must handle the request.
    Start(T),
    /// The driver must refuse it. It has had no effect.
    Refuse(T),
}
