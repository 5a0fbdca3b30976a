//! The lists of other data centers, which subscribers of global scope receive beside the local one.
//!
//! This node subscribes to them as a client of the other center's session nodes. They then take the
//! usual path: the home core stores the latest list and encodes it once.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, Name, RegisterId};
use crate::model::publisher::{Holder, Order, Publisher};
use crate::protocol::sofa::Boxes;
use crate::session::event::Told;
use crate::session::options::Rules;
use crate::support::budget::Share;
use crate::support::tables::Seed;

use super::interests::Interests;

/// The lists of other data centers, for the services whose home is this core.
#[derive(Debug)]
pub(super) struct Centers {
    /// Seeds the hash tables of centers that are added later.
    seed: Seed,
    /// The interests by data center. Entries are created on demand, because other cores may learn
    /// of a center earlier or later than this one.
    watched: BTreeMap<Name, Interests>,
    /// The memory budget used by all lists. `weights` has the bytes of each.
    memory: Share,
    weights: BTreeMap<(Name, DataInfoId), usize>,
}

impl Centers {
    pub(super) fn new(seed: Seed, rules: &Rules) -> Self {
        Self {
            seed,
            watched: BTreeMap::new(),
            memory: rules.memory.share(),
            weights: BTreeMap::new(),
        }
    }

    /// Reserves memory for a list that replaces the previous one. Returns false if the budget is
    /// exhausted.
    pub(super) fn make_room(&mut self, told: &Told) -> bool {
        let weight = told.weight();
        let held = (Name::clone(&told.center), told.data_info_id.clone());
        let former = self.weights.get(&held).copied().unwrap_or(0);
        let has_room = self.memory.has_room(weight.saturating_sub(former));
        if has_room {
            self.memory.replace(former, weight);
            self.weights.insert(held, weight);
        }
        has_room
    }

    /// Releases the memory of a list.
    pub(super) fn give_back(&mut self, center: &Name, data_info_id: &DataInfoId) {
        let held = (Name::clone(center), data_info_id.clone());
        let weight = self.weights.remove(&held).unwrap_or(0);
        self.memory.replace(weight, 0);
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Interests> {
        self.watched.values_mut()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.watched
            .values()
            .filter_map(Interests::next_timeout)
            .min()
    }

    /// The size of the cached bodies.
    pub(super) fn held_bytes(&self) -> usize {
        self.watched.values().map(Interests::held_bytes).sum()
    }

    /// The data centers with a due timer.
    pub(super) fn due(&self, now: Instant) -> Vec<Name> {
        let is_due = |interests: &Interests| interests.next_timeout().is_some_and(|at| at <= now);
        let due = self.watched.iter();
        let due = due.filter(|(_, interests)| is_due(interests));
        due.map(|(name, _)| Name::clone(name)).collect()
    }

    /// The interests in a center, created on first use.
    pub(super) fn interests(&mut self, center: &Name, options: &Rules) -> &mut Interests {
        let entry = self.watched.entry(Name::clone(center));
        entry.or_insert_with(|| Interests::new(self.seed, options))
    }

    /// Forgets the centers in which nothing is watched.
    pub(super) fn forget_idle(&mut self) {
        self.watched.retain(|_, interests| !interests.are_none());
    }
}

/// Represents each zone of a remote list as one publisher, because a zone changes as a whole.
pub(super) fn zone_publishers(now: Now, zones: Vec<(String, Boxes)>) -> Vec<Arc<Publisher>> {
    let zones = zones.into_iter();
    zones
        .map(|(zone, boxes)| Arc::new(publisher(now, &zone, boxes)))
        .collect()
}

fn publisher(now: Now, zone: &str, boxes: Boxes) -> Publisher {
    Publisher {
        register_id: RegisterId::new(zone),
        holder: Holder::SOMEBODY,
        order: Order {
            version: 1,
            timestamp: 0,
            stamp: 0,
        },
        address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(),
        zone: Name::from(zone),
        app: Name::from(""),
        registered_ms: now.wall_ms,
        boxes,
    }
}
