//! One publisher as everyone holds it, and the set of them that a datum is.
//!
//! The record is made once, at the socket's core, and never changed: registration, datum and the session's view share it.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::model::boxes::Boxes;
use crate::model::names::{Address, ConnectId, CoreId, Name, NodeId, RegisterId, mix};
use crate::support::sets::SmallSet;

/// What one takes beside its strings and names: the record, and its places in the tables of session, owner and connection.
const OVERHEAD_BYTES: usize = 300;

/// Which of two claims to one registration id is shown where several sessions make one: compared field by field, from the top.
///
/// Never by order of arrival: the stamp is given once, when the connection is accepted. Nor by a clock alone, as both may be wrong: a claim that
/// loses is kept, and takes the place of the winner when that goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Order {
    /// The client's version of the registration: 1, then one more for each change.
    pub version: i64,
    /// The client's clock.
    pub timestamp: i64,
    /// When the connection was accepted.
    pub stamp: u64,
}

impl Order {
    /// What a session goes by among its own connections: the client's clock may have been set back.
    pub fn on_session(self) -> (i64, u64) {
        (self.version, self.stamp)
    }

    /// Whether a removal of this order forbids a claim of lower version, whenever it came.
    pub fn forbids_version_of(self, claim: Self) -> bool {
        claim.version < self.version
    }

    /// The lowest removal that forbids a claim of this order which arrives after it.
    pub fn least_forbidding(self) -> Self {
        Self {
            version: self.version,
            timestamp: self.timestamp.saturating_add(1),
            stamp: self.stamp.saturating_add(1),
        }
    }

    /// Whether a removal of this order forbids a claim that arrives after it: of the same version only one that is older by both clocks.
    pub fn forbids_late(self, claim: Self) -> bool {
        let is_older = claim.timestamp < self.timestamp && claim.stamp < self.stamp;
        self.forbids_version_of(claim) || claim.version == self.version && is_older
    }
}

/// Whose registration it is: this connection of this node. Packed, so that four bytes do not take the place of eight in each publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(Rust, packed(4))]
pub struct Holder {
    /// The session node.
    pub node: NodeId,
    /// The random number that node's process drew at its start.
    pub incarnation: u64,
    /// The connection.
    pub connect_id: ConnectId,
}

impl Holder {
    /// Of a publisher that was read from a journal and awaits its client: no connection of any session.
    pub const NOBODY: Self = Self {
        node: NodeId(0),
        incarnation: 0,
        connect_id: ConnectId {
            core: CoreId(0),
            slot: 0,
            generation: 0,
        },
    };

    /// Of a publisher that a list shows, while nobody living can say who holds it by now.
    pub const SOMEBODY: Self = Self {
        incarnation: 1,
        ..Self::NOBODY
    };

    /// Whether both are connections of one session node, in one life of its process.
    pub fn is_of_same_session(self, other: Self) -> bool {
        (self.node, self.incarnation) == (other.node, other.incarnation)
    }

    /// Whether both are connections of one node, in whichever life.
    pub fn is_of_same_node(self, other: Self) -> bool {
        let (one, other) = (self.node, other.node);
        one == other
    }

    /// Whether this is no connection of any session.
    pub fn is_nobody(self) -> bool {
        self == Self::NOBODY
    }
}

/// What one client publishes under one registration id. What most publishers have alike stands behind what differs: so it is said once between
/// nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publisher {
    /// The client's id of the registration.
    pub register_id: RegisterId,
    /// Who declared it.
    pub holder: Holder,
    /// What it is newer than.
    pub order: Order,
    /// The client's address and port.
    pub address: Address,
    /// When this node took it, in milliseconds since 1970.
    pub registered_ms: u64,
    /// The published strings, as a push carries them.
    pub boxes: Boxes,
    /// The client's zone.
    pub zone: Name,
    /// The client's application.
    pub app: Name,
}

impl Publisher {
    /// The same, as of a connection that was accepted then.
    #[must_use]
    pub fn restamped(&self, stamp: u64) -> Self {
        Self {
            order: Order {
                stamp,
                ..self.order
            },
            ..self.clone()
        }
    }

    /// Makes it one that a session declares in this life.
    pub fn live_anew(self: &mut Arc<Self>, incarnation: u64) {
        if self.holder.incarnation != incarnation {
            Arc::make_mut(self).holder.incarnation = incarnation;
        }
    }

    /// Whether it is known from before a restart, and its client has not come back.
    pub fn awaits_client(&self) -> bool {
        self.holder.is_nobody()
    }

    /// A number that is another for every other claim, the same on all nodes.
    pub fn digest(&self) -> u64 {
        let Order {
            version,
            timestamp,
            stamp,
        } = self.order;
        let parts = [
            self.register_id.digest(),
            version.cast_unsigned(),
            timestamp.cast_unsigned(),
            stamp,
            u64::from(self.boxes.fingerprint()),
        ];
        parts.into_iter().fold(0, |sum, part| mix(sum ^ part))
    }

    /// What its strings take in a push.
    pub fn pushed_bytes(&self) -> usize {
        self.boxes.bytes().len()
    }

    /// What it takes in memory. Its zone and application count although others may share them: whoever invents some for each has them alone.
    pub fn weight(&self) -> usize {
        let names = self.register_id.text_bytes() + self.zone.len() + self.app.len();
        OVERHEAD_BYTES + names + self.pushed_bytes()
    }

    /// Whether a subscriber could tell the two apart.
    pub fn shows_the_same_as(&self, other: &Self) -> bool {
        self.zone == other.zone && self.boxes == other.boxes
    }
}

/// What was there stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept;

/// The publishers of one dataInfoId, by zone; the order of both levels is that of the ids, the same on every holder.
#[derive(Debug, Default)]
pub struct Publishers {
    zones: SmallVec<[Zone; 1]>,
    /// What all of them take in a push.
    pushed_bytes: usize,
}

/// The publishers of one zone.
#[derive(Debug)]
pub struct Zone {
    name: Name,
    places: SmallSet<Place>,
}

/// One publisher. What comes first of its id stands beside it: whoever looks for one looks at hardly any other.
#[derive(Debug)]
struct Place {
    head: u64,
    publisher: Arc<Publisher>,
}

impl Place {
    fn of(publisher: Arc<Publisher>) -> Self {
        let head = publisher.register_id.head();
        Self { head, publisher }
    }
}

/// What has a place by its registration id.
trait Placed {
    /// What is looked at first of that, and all of it.
    fn place(&self) -> (u64, &RegisterId);
}

impl Placed for Place {
    fn place(&self) -> (u64, &RegisterId) {
        (self.head, &self.publisher.register_id)
    }
}

impl Placed for RegisterId {
    fn place(&self) -> (u64, &RegisterId) {
        (self.head(), self)
    }
}

impl Ord for dyn Placed + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for dyn Placed + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Placed + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn Placed + '_ {}

impl Ord for Place {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for Place {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Place {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Place {}

impl<'a> Borrow<dyn Placed + 'a> for Place {
    fn borrow(&self) -> &(dyn Placed + 'a) {
        self
    }
}

impl Zone {
    /// What it is called.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// All of it.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Publisher>> + Clone {
        self.places.iter().map(|place| &place.publisher)
    }

    fn get(&self, register_id: &RegisterId) -> Option<&Arc<Publisher>> {
        let place = self.places.get::<dyn Placed>(register_id)?;
        Some(&place.publisher)
    }
}

impl Publishers {
    /// The one with this id.
    pub fn find(&self, register_id: &RegisterId) -> Option<&Arc<Publisher>> {
        self.zones.iter().find_map(|zone| zone.get(register_id))
    }

    /// Puts it in the place of whatever had its id, and returns that.
    pub fn put(&mut self, publisher: Arc<Publisher>) -> Option<Arc<Publisher>> {
        match self.put_unless(publisher, |_| false) {
            Ok(replaced) => replaced,
            Err(Kept) => unreachable!("nothing is kept"),
        }
    }

    /// Puts it in the place of whatever had its id, and returns that, unless it is to be kept.
    pub fn put_unless(
        &mut self,
        publisher: Arc<Publisher>,
        is_kept: impl FnOnce(&Publisher) -> bool,
    ) -> Result<Option<Arc<Publisher>>, Kept> {
        let mut zones = self.zones.iter_mut();
        let held = zones.find_map(|zone| zone.places.get_mut::<dyn Placed>(&publisher.register_id));
        let moved = match held.map(|place| &mut place.publisher) {
            Some(held) if is_kept(held) => return Err(Kept),
            Some(held) if held.zone == publisher.zone => {
                self.pushed_bytes += publisher.pushed_bytes();
                self.pushed_bytes -= held.pushed_bytes();
                return Ok(Some(std::mem::replace(held, publisher)));
            }
            Some(_) => self.remove(&publisher.register_id),
            None => None,
        };
        self.pushed_bytes += publisher.pushed_bytes();
        let zone = match self.search(&publisher.zone) {
            Ok(place) => &mut self.zones[place],
            Err(place) => {
                let name = Name::clone(&publisher.zone);
                let places = SmallSet::default();
                self.zones.insert(place, Zone { name, places });
                &mut self.zones[place]
            }
        };
        zone.places.replace(Place::of(publisher));
        Ok(moved)
    }

    /// Takes the one with this id out; a zone leaves with its last publisher.
    pub fn remove(&mut self, register_id: &RegisterId) -> Option<Arc<Publisher>> {
        let mut zones = self.zones.iter_mut().enumerate();
        let (place, removed) = zones.find_map(|(place, zone)| {
            let removed = zone.places.take::<dyn Placed>(register_id)?;
            Some((place, removed.publisher))
        })?;
        self.pushed_bytes -= removed.pushed_bytes();
        if self.zones[place].places.is_empty() {
            self.zones.remove(place);
        }
        if self.zones.is_empty() {
            // What was emptied keeps memory.
            self.zones = SmallVec::new();
        }
        Some(removed)
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.zones.iter().map(|zone| zone.places.len()).sum()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// What all of them take in a push.
    pub fn pushed_bytes(&self) -> usize {
        self.pushed_bytes
    }

    /// Each zone with its publishers.
    pub fn zones(&self) -> &[Zone] {
        &self.zones
    }

    /// The publishers of one zone.
    pub fn zone(&self, name: &str) -> Option<&Zone> {
        let place = self.search(name).ok()?;
        Some(&self.zones[place])
    }

    /// Where a zone is, or would be.
    fn search(&self, name: &str) -> Result<usize, usize> {
        self.zones.binary_search_by(|zone| (*zone.name).cmp(name))
    }

    /// All of them that follow this zone and id.
    pub fn behind(
        &self,
        after: Option<&(Name, RegisterId)>,
    ) -> impl Iterator<Item = &Arc<Publisher>> {
        let first = after.map_or(0, |(zone, _)| self.search(zone).unwrap_or_else(|next| next));
        self.zones[first..].iter().flat_map(move |zone| {
            let last = after.filter(|(of, _)| *of == zone.name);
            let last = last.map(|(_, register_id)| register_id as &dyn Placed);
            zone.places.behind(last).map(|place| &place.publisher)
        })
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.zones.iter().flat_map(Zone::iter)
    }
}

impl FromIterator<Arc<Publisher>> for Publishers {
    fn from_iter<I: IntoIterator<Item = Arc<Publisher>>>(publishers: I) -> Self {
        let publishers: Vec<_> = publishers.into_iter().collect();
        let mut all = Self::default();
        match publishers.first().map(|first| Name::clone(&first.zone)) {
            // As most lists are, and a start makes hundreds of thousands.
            Some(name) if publishers.iter().all(|it| it.zone == name) => {
                let places = publishers.into_iter().map(Place::of).collect();
                all.zones.push(Zone { name, places });
                all.pushed_bytes = all.iter().map(|it| it.pushed_bytes()).sum();
            }
            _ => publishers.into_iter().for_each(|it| drop(all.put(it))),
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn millions_of_them_fit_into_a_machine() {
        // With what an `Arc` adds, the size of its class in memory.
        assert_eq!(size_of::<Publisher>() + 16, 160);
    }
}
