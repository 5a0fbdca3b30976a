//! Memory estimates for stored items, including their table entries and allocator rounding.
//!
//! Estimates multiply counts instead of walking the data. `rollcall-bench box` compares their sum
//! with the kernel's figure, and `docs/architecture/memory.md` lists the kinds.
//!
//! In a cluster, a record is shared when the node is both its session node and its owner. The number of shared
//! records is estimated from the node's share of the slots.
//!
//! A publisher is one record and its encoded data. Three small entries point to the record: in its connection's
//! registrations, in the service table of the home core, and in the owner's list. A subscription is stored inside
//! its subscriber group, which takes most of its memory. It also has entries in the lookup table and in the tables
//! of its service and its connection.

use crate::model::publisher::{Publisher, Publishers};

/// A publisher record, its two reference counts, and the allocator's rounding of its strings.
const RECORD_BYTES: usize = size_of::<Publisher>() + 16 + 8;
/// A publisher's entry in a list.
const LIST_ENTRY_BYTES: usize = 18;
/// A publisher's entries in its session: one per service and one per connection.
pub const SESSION_ENTRY_BYTES: usize = 76;
/// A tombstone's entries in a table that is two-thirds full and in the expiry queue.
pub const REMOVAL_BYTES: usize = 160;
/// A subscriber, its group, and the group's entries per service and per connection.
pub const SUBSCRIBER_BYTES: usize = 184;
/// A service and its name, at the owner and at the session.
pub const SERVICE_BYTES: usize = 450;
/// The additional memory for a service on each core that has subscribers to it.
pub const TOPIC_BYTES: usize = 200;
/// The additional memory for a subscribed service on its home core.
pub const WATCHED_BYTES: usize = 2_000;

/// The grant of a Nacos instance or subscription, with its entry in a tree whose nodes are half full.
pub const GRANT_BYTES: usize = 460;
/// A virtual connection, with its event queue and the first node of its grants.
pub const VIRTUAL_CONNECTION_BYTES: usize = 2_600;

/// Running totals of the publishers in lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublisherTotals {
    /// The number of publishers.
    pub count: usize,
    text_bytes: usize,
    /// The size of their ids, zones and applications, if it is counted.
    name_bytes: Option<usize>,
}

/// What the session of a core holds of the services whose home is that core.
#[derive(Clone, Copy, Debug)]
pub struct SessionMemory {
    /// The records of the publishers of this node's clients.
    pub record_bytes: usize,
    /// The publishers in the lists that subscribers watch.
    pub viewed: PublisherTotals,
    /// The encoded lists that are cached.
    pub body_bytes: usize,
}

impl PublisherTotals {
    /// Creates totals that also count names. Adding or subtracting a list then visits its
    /// publishers.
    pub fn with_names() -> Self {
        Self { name_bytes: Some(0), ..Self::default() }
    }

    /// Accounts for one publisher replacing another. Either may be absent.
    #[inline]
    pub fn replace(&mut self, old: Option<&Publisher>, new: Option<&Publisher>) {
        self.count += usize::from(new.is_some());
        self.count -= usize::from(old.is_some());
        self.text_bytes += new.map_or(0, Publisher::pushed_bytes);
        self.text_bytes -= old.map_or(0, Publisher::pushed_bytes);
        if let Some(bytes) = &mut self.name_bytes {
            *bytes += new.map_or(0, Publisher::name_bytes);
            *bytes -= old.map_or(0, Publisher::name_bytes);
        }
    }

    /// Adds the publishers of a list.
    pub fn add(&mut self, list: &Publishers) {
        self.count += list.len();
        self.text_bytes += list.pushed_bytes();
        if let Some(bytes) = &mut self.name_bytes {
            *bytes += list.iter().map(|it| it.name_bytes()).sum::<usize>();
        }
    }

    /// Subtracts the publishers of a list that was added before.
    pub fn subtract(&mut self, list: &Publishers) {
        self.count -= list.len();
        self.text_bytes -= list.pushed_bytes();
        if let Some(bytes) = &mut self.name_bytes {
            *bytes -= list.iter().map(|it| it.name_bytes()).sum::<usize>();
        }
    }

    /// Returns the memory of the publishers' list entries.
    pub fn list_entry_bytes(self) -> usize {
        self.count * LIST_ENTRY_BYTES
    }

    /// Returns the memory of the publisher records.
    pub fn record_bytes(self) -> usize {
        self.count * RECORD_BYTES + self.text_bytes + self.name_bytes.unwrap_or(0)
    }
}
