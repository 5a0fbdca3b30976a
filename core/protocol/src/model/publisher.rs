//! The publisher record, and the set of publishers that forms a datum.
//!
//! A record is created once, on the core that owns the socket, and is immutable. The registration,
//! the datum and the session's view share it.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::limits;
use crate::model::boxes::Boxes;
use crate::model::lifetime::{Lifetime, Registered};
use crate::model::names::{CompactAddress, ConnectId, CoreId, Name, NodeId, RegisterId, mix};
use crate::support::sets::SmallSet;

/// The memory of a publisher besides its strings and names: the record, and its entries in the
/// session's, owner's and connection's tables.
pub const OVERHEAD_BYTES: usize = 300;

/// Decides which claim is visible when several sessions claim one registration id. Fields are
/// compared in declaration order.
///
/// Arrival order never decides, since the stamp is assigned once, when the connection is accepted.
/// A clock alone does not decide either, since both clocks may be wrong: the losing claim is
/// retained, and replaces the winner when the winner is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Order")]
pub struct Precedence {
    /// The client's version of the registration. It starts at 1 and increases with each change.
    pub version: i64,
    /// The client's timestamp.
    pub timestamp: i64,
    /// The stamp assigned when the connection was accepted.
    pub stamp: u64,
}

impl Precedence {
    /// The precedence of a removal that affects no other claim.
    pub const LOWEST: Self = Self { stamp: 1, ..Self::UNCLAIMED };

    /// The precedence of a deregistration on a connection that has not registered the instance.
    pub const UNCLAIMED: Self = Self { version: 1, stamp: 0, timestamp: 0 };

    /// That of a registration without versions, on a connection that is accepted at this time.
    pub fn unversioned_at(wall_ms: u64) -> Self {
        Self { version: 1, timestamp: wall_ms.cast_signed(), stamp: wall_ms << 16 }
    }

    /// Returns a precedence that is earlier by as much as the clocks of two linked nodes can differ.
    pub fn backdated(self) -> Self {
        let skew = Self::unversioned_at(limits::LINK_CLOCK_SKEW_MAX.as_millis() as u64);
        Self {
            timestamp: self.timestamp.saturating_sub(skew.timestamp),
            stamp: self.stamp.saturating_sub(skew.stamp).max(Self::LOWEST.stamp),
            ..self
        }
    }

    /// Returns the key that orders claims among one session's connections. It omits the client's
    /// clock, which may have been set back.
    pub fn session_key(self) -> (i64, u64) {
        (self.version, self.stamp)
    }

    /// Returns whether a removal with this precedence supersedes a claim because of its lower
    /// version, whenever the claim arrived.
    pub fn supersedes_version_of(self, claim: Self) -> bool {
        claim.version < self.version
    }

    /// Whether a publisher from the journal is a later version of a claim. A client that has started its
    /// versions again has a later timestamp.
    pub fn is_later_version_of(self, claim: Self) -> bool {
        self.version > claim.version && self.timestamp >= claim.timestamp
    }

    /// Returns the lowest removal that supersedes a claim with this precedence that arrives after
    /// it.
    pub fn lowest_superseding(self) -> Self {
        Self {
            version: self.version,
            timestamp: self.timestamp.saturating_add(1),
            stamp: self.stamp.saturating_add(1),
        }
    }

    /// Returns whether a removal with this precedence supersedes a claim that arrives after it. A
    /// claim of the same version must be older by both clocks.
    pub fn supersedes_late(self, claim: Self) -> bool {
        let is_older = claim.timestamp < self.timestamp && claim.stamp < self.stamp;
        self.supersedes_version_of(claim) || claim.version == self.version && is_older
    }
}

/// The connection that holds a registration. The struct is packed to save four bytes of padding in
/// each publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(Rust, packed(4))]
pub struct Holder {
    /// The session node.
    pub node: NodeId,
    /// The incarnation of the session node.
    pub incarnation: u64,
    /// The connection.
    pub connect_id: ConnectId,
}

impl Holder {
    /// The holder of a publisher that was restored from the journal and awaits its client. It
    /// matches no connection.
    pub const RESTORED: Self = Self {
        node: NodeId(0),
        incarnation: 0,
        connect_id: ConnectId { core: CoreId(0), slot: 0, generation: 0 },
    };

    /// The holder of a listed publisher whose connection no live node can identify.
    pub const UNKNOWN: Self = Self { incarnation: 1, ..Self::RESTORED };

    /// The holder of a persistent instance, which the owner of its slot lists without a session.
    pub const OWNER: Self = Self {
        incarnation: 2,
        connect_id: ConnectId {
            core: CoreId(0),
            slot: ConnectId::FIRST_VIRTUAL_SLOT,
            generation: 0,
        },
        ..Self::RESTORED
    };

    /// The holder of a lease, which the owner lists without a session too. The stamp of its precedence is its date.
    pub const LEASE: Self = Self { node: NodeId(u64::MAX), ..Self::OWNER };

    /// Returns whether the owner of the slot holds the claim itself, so that it depends on no session.
    pub fn is_owner(self) -> bool {
        self == Self::OWNER || self == Self::LEASE
    }

    /// Returns whether both connections belong to the same incarnation of one session node.
    pub fn is_same_session(self, other: Self) -> bool {
        (self.node, self.incarnation) == (other.node, other.incarnation)
    }

    /// Returns whether both connections belong to one node, in any incarnation.
    pub fn is_same_node(self, other: Self) -> bool {
        let (one, other) = (self.node, other.node);
        one == other
    }

    /// Returns whether this is the placeholder holder of a restored publisher.
    pub fn is_restored(self) -> bool {
        self == Self::RESTORED
    }
}

/// The data that one client publishes under one registration id.
///
/// Fields that most publishers have in common come last, so that delta encoding between nodes omits
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publisher {
    /// The client's id of the registration.
    pub register_id: RegisterId,
    /// The connection that registered it.
    pub holder: Holder,
    /// Its precedence over other claims to the same id.
    #[serde(rename = "order")]
    pub precedence: Precedence,
    /// The client's address and port.
    pub address: CompactAddress,
    /// When this node accepted the registration, and how long it outlasts this node.
    #[serde(rename = "registered_ms")]
    pub registered: Registered,
    /// The published strings, as a push carries them.
    pub boxes: Boxes,
    /// The client's zone.
    pub zone: Name,
    /// The client's application.
    pub app: Name,
}

impl Publisher {
    /// Returns a clone with another connection stamp.
    #[must_use]
    pub fn restamped(&self, stamp: u64) -> Self {
        Self { precedence: Precedence { stamp, ..self.precedence }, ..self.clone() }
    }

    /// Returns a clone with another lifetime.
    pub fn with_lifetime(&self, lifetime: Lifetime) -> Self {
        Self { registered: Registered::new(self.registered.wall_ms(), lifetime), ..self.clone() }
    }

    /// Returns a clone with other strings.
    pub fn with_boxes(&self, boxes: Boxes) -> Self {
        Self {
            register_id: self.register_id.clone(),
            boxes,
            zone: Name::clone(&self.zone),
            app: Name::clone(&self.app),
            ..*self
        }
    }

    /// Sets the holder's incarnation, cloning the record if it is shared.
    #[inline]
    pub fn set_incarnation(self: &mut Arc<Self>, incarnation: u64) {
        if self.holder.incarnation != incarnation {
            self.replace_incarnation(incarnation);
        }
    }

    #[cold]
    fn replace_incarnation(self: &mut Arc<Self>, incarnation: u64) {
        Arc::make_mut(self).holder.incarnation = incarnation;
    }

    /// Returns whether the publisher was restored after a restart and its client has not registered
    /// again.
    #[inline]
    pub fn awaits_client(&self) -> bool {
        self.holder.is_restored()
    }

    /// Returns a hash of the claim that is the same on all nodes.
    #[inline]
    pub fn digest(&self) -> u64 {
        let Precedence { version, timestamp, stamp } = self.precedence;
        let parts = [
            self.register_id.digest(),
            version.cast_unsigned(),
            timestamp.cast_unsigned(),
            stamp,
            u64::from(self.boxes.fingerprint()),
        ];
        parts.into_iter().fold(0, |sum, part| mix(sum ^ part))
    }

    /// Returns the size of the publisher's strings in a push.
    pub fn pushed_bytes(&self) -> usize {
        self.boxes.bytes().len()
    }

    /// Returns the publisher's memory use. The zone and application count even though they may be
    /// shared, because a client can invent new ones for each publisher.
    #[inline]
    pub fn weight(&self) -> usize {
        OVERHEAD_BYTES + self.name_bytes() + self.pushed_bytes()
    }

    /// Returns the size of the registration id, zone and application.
    #[inline]
    pub fn name_bytes(&self) -> usize {
        self.register_id.text_bytes() + self.zone.len() + self.app.len()
    }

    /// Returns whether the two publishers look identical to a subscriber.
    #[inline]
    pub fn looks_the_same_as(&self, other: &Self) -> bool {
        self.boxes == other.boxes && self.zone == other.zone
    }
}

/// The existing publisher was retained instead of replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotReplaced;

/// The publishers of one dataInfoId, by zone. Zones are sorted by name and publishers by id, so the
/// order is the same on every node.
#[derive(Clone, Debug, Default)]
pub struct Publishers {
    zones: SmallVec<Zone, 1>,
    /// The total size of the publishers' strings in a push.
    pushed_bytes: usize,
}

/// The publishers of one zone.
#[derive(Clone, Debug)]
pub struct Zone {
    name: Name,
    entries: SmallSet<ZoneEntry>,
}

/// A publisher in a zone. Its id's sort prefix is stored inline, so that a search rarely
/// dereferences other publishers.
#[derive(Clone, Debug)]
struct ZoneEntry {
    sort_prefix: u64,
    publisher: Arc<Publisher>,
}

impl ZoneEntry {
    fn new(publisher: Arc<Publisher>) -> Self {
        let sort_prefix = publisher.register_id.sort_prefix();
        Self { sort_prefix, publisher }
    }

    #[inline]
    fn compare(&self, prefix: u64, id: &RegisterId) -> Ordering {
        if self.sort_prefix == prefix {
            return self.publisher.register_id.cmp(id);
        }
        if self.sort_prefix < prefix { Ordering::Less } else { Ordering::Greater }
    }

    /// Returns a function that compares an entry with this id.
    fn order_for(register_id: &RegisterId) -> impl Fn(&Self) -> Ordering {
        let prefix = register_id.sort_prefix();
        move |entry| entry.compare(prefix, register_id)
    }
}

impl Ord for ZoneEntry {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.compare(other.sort_prefix, &other.publisher.register_id)
    }
}

impl PartialOrd for ZoneEntry {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ZoneEntry {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ZoneEntry {}

impl Zone {
    /// Returns the zone's name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Iterates over the zone's publishers.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Publisher>> + Clone {
        self.entries.iter().map(|entry| &entry.publisher)
    }

    fn get(&self, register_id: &RegisterId) -> Option<&Arc<Publisher>> {
        let entry = self.entries.get(ZoneEntry::order_for(register_id))?;
        Some(&entry.publisher)
    }
}

impl Publishers {
    /// Returns the publisher with this id.
    pub fn find(&self, register_id: &RegisterId) -> Option<&Arc<Publisher>> {
        self.zones.iter().find_map(|zone| zone.get(register_id))
    }

    /// Inserts a publisher, and returns the one with the same id that it replaces.
    pub fn put(&mut self, publisher: Arc<Publisher>) -> Option<Arc<Publisher>> {
        match self.put_unless(publisher, |_| false) {
            Ok(replaced) => replaced,
            Err(NotReplaced) => unreachable!("the predicate never keeps the old publisher"),
        }
    }

    /// Like [`Self::put`], but fails if the predicate says to retain the existing publisher.
    pub fn put_unless(
        &mut self,
        publisher: Arc<Publisher>,
        should_retain: impl FnOnce(&Publisher) -> bool,
    ) -> Result<Option<Arc<Publisher>>, NotReplaced> {
        let mut vacancy = None;
        let existing = self.zones.iter_mut().find_map(|zone| {
            let found = zone.entries.find_mut(ZoneEntry::order_for(&publisher.register_id));
            if let Err(position) = found
                && zone.name == publisher.zone
            {
                vacancy = Some(position);
            }
            found.ok()
        });
        let moved = match existing.map(|found| &mut found.publisher) {
            Some(existing) if should_retain(existing) => return Err(NotReplaced),
            Some(existing) if existing.zone == publisher.zone => {
                self.pushed_bytes += publisher.pushed_bytes();
                self.pushed_bytes -= existing.pushed_bytes();
                return Ok(Some(std::mem::replace(existing, publisher)));
            }
            Some(_) => self.remove(&publisher.register_id),
            None => None,
        };
        self.pushed_bytes += publisher.pushed_bytes();
        let zone = match self.search(&publisher.zone) {
            Ok(found) => &mut self.zones[found],
            Err(found) => {
                let name = Name::clone(&publisher.zone);
                let entries = SmallSet::default();
                self.zones.insert(found, Zone { name, entries });
                &mut self.zones[found]
            }
        };
        match vacancy {
            Some(vacancy) => zone.entries.insert(vacancy, ZoneEntry::new(publisher)),
            None => drop(zone.entries.replace(ZoneEntry::new(publisher))),
        }
        Ok(moved)
    }

    /// Removes the publisher with this id. A zone is removed with its last publisher.
    pub fn remove(&mut self, register_id: &RegisterId) -> Option<Arc<Publisher>> {
        let mut zones = self.zones.iter_mut().enumerate();
        let (index, removed) = zones.find_map(|(index, zone)| {
            let removed = zone.entries.take(ZoneEntry::order_for(register_id))?;
            Some((index, removed.publisher))
        })?;
        self.pushed_bytes -= removed.pushed_bytes();
        if self.zones[index].entries.is_empty() {
            self.zones.remove(index);
        }
        if self.zones.is_empty() {
            // An emptied vector would retain its allocation.
            self.zones = SmallVec::new();
        }
        Some(removed)
    }

    /// Returns the number of publishers.
    #[inline]
    pub fn len(&self) -> usize {
        self.zones.iter().map(|zone| zone.entries.len()).sum()
    }

    /// Returns whether there are no publishers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// Returns the total size of the publishers' strings in a push.
    pub fn pushed_bytes(&self) -> usize {
        self.pushed_bytes
    }

    /// Returns the zones with their publishers.
    #[inline]
    pub fn zones(&self) -> &[Zone] {
        &self.zones
    }

    /// Returns the publishers of one zone.
    #[inline]
    pub fn zone(&self, name: &str) -> Option<&Zone> {
        let index = self.search(name).ok()?;
        Some(&self.zones[index])
    }

    /// Returns the index of a zone, or the index at which to insert it.
    fn search(&self, name: &str) -> Result<usize, usize> {
        self.zones.binary_search_by(|zone| (*zone.name).cmp(name))
    }

    /// Iterates over the publishers that sort after this zone and id.
    pub fn iter_after(
        &self,
        after: Option<&(Name, RegisterId)>,
    ) -> impl Iterator<Item = &Arc<Publisher>> {
        let first = after.map_or(0, |(zone, _)| self.search(zone).unwrap_or_else(|next| next));
        self.zones[first..].iter().flat_map(move |zone| {
            let last = after
                .filter(|(of, _)| *of == zone.name)
                .map(|(_, register_id)| ZoneEntry::order_for(register_id));
            zone.entries.iter_after(last).map(|entry| &entry.publisher)
        })
    }

    /// Iterates over all publishers.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.zones.iter().flat_map(Zone::iter)
    }
}

impl FromIterator<Arc<Publisher>> for Publishers {
    fn from_iter<I: IntoIterator<Item = Arc<Publisher>>>(publishers: I) -> Self {
        let publishers: Vec<_> = publishers.into_iter().collect();
        let mut all = Self::default();
        match publishers.first().map(|first| Name::clone(&first.zone)) {
            // Fast path: most lists have one zone, and startup builds hundreds of thousands of
            // them.
            Some(name) if publishers.iter().all(|it| it.zone == name) => {
                let entries = publishers.into_iter().map(ZoneEntry::new).collect();
                all.zones.push(Zone { name, entries });
                all.pushed_bytes = all.iter().map(|it| it.pushed_bytes()).sum();
            }
            _ => publishers.into_iter().for_each(|it| drop(all.put(it))),
        }
        all
    }
}

#[cfg(any(test, feature = "fixtures"))]
impl Publisher {
    /// A keyless publisher of these strings.
    pub fn sample(texts: &[&str]) -> Self {
        Self {
            register_id: RegisterId::new("sample"),
            holder: Holder::UNKNOWN,
            precedence: Precedence { version: 1, timestamp: 1, stamp: 1 },
            address: std::net::SocketAddr::from(([10, 0, 0, 1], 4_000)).into(),
            registered: Registered(1),
            boxes: texts.iter().copied().collect(),
            zone: Name::from("zone"),
            app: Name::from("app"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publisher_fills_its_allocator_size_class() {
        // With the `Arc` header, the record exactly fills its allocator size class.
        assert_eq!(size_of::<Publisher>() + 16, 160);
    }
}
