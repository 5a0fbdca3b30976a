//! The state of each client connection whose socket is on this core.

use std::net::SocketAddr;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{CompactAddress, ConnectId, CoreId, Name};
use thin_vec::ThinVec;

use super::in_flight::UnacknowledgedIds;
use super::index::{ConnectionIndex, GroupIndex, TableIndex};
use super::paged_slab::PagedSlab;
use crate::limits;
use crate::session::response::ReplyTo;

#[derive(Debug)]
pub struct ClientConnection {
    pub connect_id: ConnectId,
    /// The accept time, on the clock that orders registrations.
    pub stamp: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The server address that the client connected to.
    pub local: SocketAddr,
    /// The framing of the latest request. Pushes use the same.
    pub framing: Option<ReplyTo>,
    /// The applications that it has registered for.
    apps: ConnectionApps,
    /// The zone of the latest registration.
    pub(super) zone: Option<Name>,
    /// The subscriber groups of this connection.
    pub(super) groups: Vec<GroupIndex>,
    pub(super) unacknowledged: UnacknowledgedIds,
    /// The send buffer is full. Its groups wait until it drains.
    pub(super) is_blocked: bool,
    /// A timer to check its unacknowledged pushes is already set.
    pub(super) ack_check_due: bool,
    /// The home cores that received a publisher of this connection, and must learn when it closes.
    homes: CoreSet,
    /// The number of subscribers and configurators.
    pub(super) subscriptions: usize,
    /// The number of configurators.
    pub(super) configurators: usize,
    /// The number of publishers, according to the replies of the home cores.
    pub(super) publishers: usize,
    /// The accept time in Unix milliseconds.
    pub(super) opened_ms: u64,
}

impl ClientConnection {
    pub(in crate::session) fn has_publishers(&self) -> bool {
        self.publishers > 0
    }

    pub(super) fn has_room_for_subscription(&self) -> bool {
        self.subscriptions < limits::REGISTRATIONS_PER_CONNECTION_MAX
    }

    #[inline]
    pub(super) fn remember_home(&mut self, home: CoreId) {
        self.homes.insert(home);
    }

    /// The application of the latest registration.
    pub(super) fn app(&self) -> Option<&Name> {
        self.apps.last.as_ref()
    }

    #[inline]
    pub(super) fn remember_zone(&mut self, zone: &Name) {
        if !zone.is_empty() && self.zone.as_ref() != Some(zone) {
            self.zone = Some(Name::clone(zone));
        }
    }

    #[inline]
    pub(super) fn remember_app(&mut self, app: &Name) {
        if self.apps.last.as_ref() != Some(app)
            && let Some(previous) = self.apps.last.replace(Name::clone(app))
        {
            let others = &mut self.apps.others;
            if others.len() < limits::APPS_PER_CONNECTION_MAX && !others.contains(&previous) {
                others.push(previous);
            }
        }
    }

    /// Whether the connection's address, or one of its applications, is among these clients.
    fn belongs_to(&self, clients: &ClientSelector) -> bool {
        let mut apps = self.apps.others.iter().chain(&self.apps.last);
        clients.matches(self.peer, "") || apps.any(|app| clients.matches(self.peer, app))
    }

    /// The home cores that received a publisher of this connection.
    pub(in crate::session) fn homes(&self) -> impl Iterator<Item = CoreId> + use<> {
        self.homes.iter()
    }
}

/// The applications of a connection. Usually there is only one.
#[derive(Debug, Default)]
struct ConnectionApps {
    last: Option<Name>,
    others: ThinVec<Name>,
}

/// A set of this node's cores.
#[derive(Clone, Copy, Debug, Default)]
struct CoreSet([u64; limits::CORES_MAX.div_ceil(64)]);

impl CoreSet {
    fn insert(&mut self, core: CoreId) {
        self.0[core.index() / 64] |= 1 << (core.index() % 64);
    }

    fn iter(self) -> impl Iterator<Item = CoreId> {
        let cores = 0..u16::try_from(limits::CORES_MAX).expect("the core limit fits in u16");
        cores
            .map(CoreId)
            .filter(move |core| self.0[core.index() / 64] >> (core.index() % 64) & 1 == 1)
    }
}

/// The connections of one core, indexed by the slot in their id.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    /// Bolt connections, then virtual connections.
    by_slot: [Vec<Option<ConnectionIndex>>; 2],
    entries: PagedSlab<ClientConnection>,
    /// The number of virtual connections.
    virtual_count: usize,
}

impl ConnectionTable {
    pub(super) fn open(
        &mut self,
        now_ms: u64,
        connect_id: ConnectId,
        stamp: u64,
        peer: SocketAddr,
        local: SocketAddr,
    ) {
        let index = self.entries.insert(ClientConnection {
            connect_id,
            stamp,
            // Normalized like the address in its publisher records.
            peer: CompactAddress::from(peer).into(),
            local,
            framing: None,
            apps: ConnectionApps::default(),
            zone: None,
            groups: Vec::new(),
            unacknowledged: Vec::new(),
            is_blocked: false,
            ack_check_due: false,
            homes: CoreSet::default(),
            subscriptions: 0,
            configurators: 0,
            publishers: 0,
            opened_ms: now_ms,
        });
        self.virtual_count += usize::from(connect_id.is_virtual());
        let (slots, slot) = self.slots(connect_id);
        if slot >= slots.len() {
            slots.resize(slot + 1, None);
        }
        slots[slot] = Some(ConnectionIndex::of(index));
    }

    /// The slot table for this kind of connection, and the connection's position in it.
    fn slots(&mut self, connect_id: ConnectId) -> (&mut Vec<Option<ConnectionIndex>>, usize) {
        let slots = &mut self.by_slot[usize::from(connect_id.is_virtual())];
        (slots, slot_position(connect_id))
    }

    /// Finds exactly this connection, not an earlier or later one in the same slot.
    pub(super) fn find(&self, connect_id: ConnectId) -> Option<ConnectionIndex> {
        let slots = &self.by_slot[usize::from(connect_id.is_virtual())];
        let index = slots.get(slot_position(connect_id)).copied().flatten()?;
        (self.entries[index.position()].connect_id == connect_id).then_some(index)
    }

    pub(super) fn get_mut(&mut self, index: ConnectionIndex) -> &mut ClientConnection {
        &mut self.entries[index.position()]
    }

    pub(super) fn get(&self, index: ConnectionIndex) -> &ClientConnection {
        &self.entries[index.position()]
    }

    pub(super) fn close(&mut self, connect_id: ConnectId) -> Option<ClientConnection> {
        let index = self.find(connect_id)?;
        let (slots, slot) = self.slots(connect_id);
        slots[slot] = None;
        self.virtual_count -= usize::from(connect_id.is_virtual());
        Some(self.entries.remove(index.position()))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of virtual connections, which are those that do not use Bolt.
    pub(super) fn virtual_count(&self) -> usize {
        self.virtual_count
    }

    /// Scans the table from `start`, including vacant positions.
    pub(super) fn scan_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<&ClientConnection>)> {
        self.entries.scan_from(start)
    }

    pub(super) fn of_clients(
        &self,
        clients: &ClientSelector,
    ) -> impl Iterator<Item = &ClientConnection> {
        let candidates = (!clients.is_empty()).then(|| self.iter());
        candidates.into_iter().flatten().filter(|it| it.belongs_to(clients))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ClientConnection> {
        self.entries.iter().map(|(_, connection)| connection)
    }
}

fn slot_position(connect_id: ConnectId) -> usize {
    (connect_id.slot % ConnectId::FIRST_VIRTUAL_SLOT) as usize
}
