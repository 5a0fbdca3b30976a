//! The virtual connections of a core, each with its queued events and its grants.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::nacos::sdk::Sdk;
use slab::Slab;

use super::polls::PolledSubscriptions;
use super::repeats::PushRepeats;
use super::revocation::Reregistration;
use crate::access::{GrantTable, Protocol};
use crate::session::Event;

/// A subscription of a connection. Its id is unique only within its service.
pub(super) type SubscriptionId = (DataInfoId, RegisterId);

/// What is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A Nacos gRPC client.
    Grpc,
    /// The Nacos HTTP clients at one address. They get pushes by UDP unless its port is 0.
    Poller,
    /// A `/v1` request that follows a list. Its response ends with the connection.
    Watch,
    /// The DNS cache.
    Cache,
}

impl ClientKind {
    pub(super) fn protocol(&self) -> Protocol {
        match self {
            Self::Grpc => Protocol::NacosGrpc,
            Self::Watch => Protocol::V1,
            Self::Poller => Protocol::NacosHttp,
            Self::Cache => Protocol::Dns,
        }
    }

    pub(super) fn notices_close(&self) -> bool {
        matches!(self, Self::Grpc | Self::Watch)
    }

    /// Whether it takes lists in the format of the `/v1` API.
    pub(super) fn takes_json(&self) -> bool {
        matches!(self, Self::Watch | Self::Cache)
    }
}

/// An event that the session has yet to get.
pub(super) enum QueuedEvent {
    /// The client reached this address.
    Opened(SocketAddr),
    Session(Event),
    Closed(SocketEndedBy),
}

pub(super) struct Connection<P> {
    pub(super) id: ConnectId,
    pub(super) kind: ClientKind,
    pub(super) peer: SocketAddr,
    pub(super) name: String,
    pub(super) app: Name,
    pub(super) sdk: Sdk,
    /// Its publishers and subscriptions.
    pub(super) grants: GrantTable,
    pub(super) reregistration: Reregistration,
    /// The numbers of the calls that wait for a list.
    pub(super) calls: BTreeSet<(SubscriptionId, u32)>,
    /// When a subscription was last answered without its list.
    pub(super) list_missed_at: Option<Instant>,
    pub(super) repeats: PushRepeats,
    pub(super) polled: PolledSubscriptions,
    pub(super) traffic: ClientTraffic,
    pub(super) opened_at: Instant,
    pub(super) active_at: Instant,
    /// When the unanswered liveness probe was sent.
    pub(super) probed_at: Option<Instant>,
    /// When a client that was sent to another node is disconnected.
    pub(super) redirect_deadline: Option<Instant>,
    /// It is a socket that was open during the core's last stall.
    pub(super) predates_stall: bool,
    /// The timestamp of its latest gRPC registration.
    pub(super) write_timestamp: i64,
    /// It takes no more requests.
    pub(super) is_closing: bool,
    pub(super) events: VecDeque<QueuedEvent>,
    _permit: Option<P>,
}

pub(super) struct Connections<P> {
    core: CoreId,
    slots: Slab<Box<Connection<P>>>,
    next_generation: u32,
    /// Those with queued events, unless they wait for credit.
    pub(super) ready: VecDeque<ConnectId>,
}

impl<P> Connections<P> {
    pub(super) fn new(core: CoreId) -> Self {
        Self { core, slots: Slab::new(), next_generation: 0, ready: VecDeque::new() }
    }

    pub(super) fn open(
        &mut self,
        now: Now,
        kind: ClientKind,
        (peer, local): (SocketAddr, SocketAddr),
        permit: Option<P>,
    ) -> ConnectId {
        let slot =
            u32::try_from(self.slots.vacant_key()).expect("the connection count fits in u32");
        let grpc_bit = ConnectId::GRPC_GENERATION_BIT * u32::from(kind == ClientKind::Grpc);
        let id = ConnectId {
            core: self.core,
            slot: ConnectId::FIRST_VIRTUAL_SLOT + slot,
            generation: self.next_generation | grpc_bit,
        };
        self.next_generation = (self.next_generation + 1) % ConnectId::SLOW_GENERATION_BIT;
        self.slots.insert(Box::new(Connection {
            id,
            kind,
            peer,
            name: format!("{}_{}_{}", now.wall_ms, peer.ip(), peer.port()),
            app: Name::from(""),
            sdk: Sdk::Unknown,
            list_missed_at: None,
            grants: GrantTable::default(),
            reregistration: Reregistration::default(),
            calls: BTreeSet::new(),
            repeats: PushRepeats::default(),
            polled: PolledSubscriptions::new(),
            traffic: ClientTraffic::default(),
            opened_at: now.monotonic,
            active_at: now.monotonic,
            probed_at: None,
            predates_stall: false,
            write_timestamp: 0,
            redirect_deadline: None,
            is_closing: false,
            events: VecDeque::new(),
            _permit: permit,
        }));
        self.queue(id, QueuedEvent::Opened(local));
        id
    }

    /// Puts the gRPC connection that was just opened into the slow class, and returns its new id.
    pub(super) fn mark_slow(&mut self, id: ConnectId) -> ConnectId {
        let generation = id.generation | ConnectId::SLOW_GENERATION_BIT;
        let slow = ConnectId { generation, ..id };
        if let Some(connection) = self.get_mut(id) {
            connection.id = slow;
            self.schedule(slow);
        }
        slow
    }

    pub(super) fn get(&self, id: ConnectId) -> Option<&Connection<P>> {
        let connection = self.slots.get(index_of(id))?;
        (connection.id == id).then_some(connection)
    }

    pub(super) fn get_mut(&mut self, id: ConnectId) -> Option<&mut Connection<P>> {
        let connection = self.slots.get_mut(index_of(id))?;
        (connection.id == id).then_some(connection)
    }

    /// A connection that takes requests.
    pub(super) fn open_mut(&mut self, id: ConnectId) -> Option<&mut Connection<P>> {
        self.get_mut(id).filter(|it| !it.is_closing)
    }

    pub(super) fn remove(&mut self, id: ConnectId) {
        self.slots.try_remove(index_of(id));
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Connection<P>> {
        self.slots.iter().map(|(_, it)| &**it)
    }

    pub(super) fn queue(&mut self, id: ConnectId, event: QueuedEvent) {
        if let Some(connection) = self.get_mut(id) {
            // Bounded by the client's concurrent calls and its pushes.
            connection.events.push_back(event);
            if connection.events.len() == 1 {
                self.schedule(id);
            }
        }
    }

    pub(super) fn send(&mut self, id: ConnectId, event: Event) {
        self.queue(id, QueuedEvent::Session(event));
    }

    pub(super) fn schedule(&mut self, id: ConnectId) {
        // Bounded by the connections: each is queued at most once.
        self.ready.push_back(id);
    }
}

fn index_of(id: ConnectId) -> usize {
    id.slot.wrapping_sub(ConnectId::FIRST_VIRTUAL_SLOT) as usize
}
