//! Counts the memory that the gRPC clients of one core hold, and chooses who loses it when a limit
//! is exceeded. A charge lasts until it is dropped, so no path can forget to release one.

use std::cell::{Cell, RefCell, RefMut};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use bytes::Bytes;

use crate::limits;
use crate::machine::Instant;

use super::gzip::ListCompressor;

/// The memory of all gRPC connections of a core.
#[derive(Debug, Default)]
pub struct GrpcMemory {
    received_bytes: Cell<usize>,
    unsent_bytes: Cell<usize>,
    /// The number of charges for each list.
    lists: RefCell<BTreeMap<ListId, usize>>,
    /// The compressor has its own memory limit.
    compressor: Option<RefCell<ListCompressor>>,
}

/// The address and the length of a list. They identify it while a charge keeps it alive.
pub(super) type ListId = (usize, usize);

impl GrpcMemory {
    /// For a core that compresses long pushes to the clients that accept gzip.
    pub fn with_compressor() -> Self {
        Self { compressor: Some(RefCell::default()), ..Self::default() }
    }

    /// The compressor, which the driver advances in each turn.
    pub fn compressor(&self) -> Option<RefMut<'_, ListCompressor>> {
        self.compressor.as_ref().map(RefCell::borrow_mut)
    }

    /// The bytes of incomplete header blocks and messages, and of unanswered requests.
    pub fn received_bytes(&self) -> usize {
        self.received_bytes.get()
    }

    /// The bytes of unsent messages. A list counts once, however many messages share it.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes.get()
    }
}

/// A share of [`GrpcMemory::received_bytes`].
#[derive(Debug)]
pub(super) struct ReceivedCharge {
    memory: Rc<GrpcMemory>,
    bytes: usize,
}

impl ReceivedCharge {
    pub(super) fn new(memory: &Rc<GrpcMemory>, bytes: usize) -> Self {
        memory.received_bytes.update(|total| total + bytes);
        let memory = Rc::clone(memory);
        Self { memory, bytes }
    }

    pub(super) fn set(&mut self, bytes: usize) {
        let previous = std::mem::replace(&mut self.bytes, bytes);
        let total = &self.memory.received_bytes;
        total.update(|total| total - previous + bytes);
    }
}

impl Drop for ReceivedCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Unsent bytes, with their share of [`GrpcMemory::unsent_bytes`].
#[derive(Debug)]
pub(super) struct UnsentBytes {
    memory: Rc<GrpcMemory>,
    pub(super) bytes: Bytes,
}

impl UnsentBytes {
    pub(super) fn new(memory: &Rc<GrpcMemory>, bytes: Bytes) -> Self {
        let memory = Rc::clone(memory);
        let unsent = Self { memory, bytes };
        let is_first = unsent.list_id().is_none_or(|id| {
            let mut lists = unsent.memory.lists.borrow_mut();
            let charges = lists.entry(id).or_default();
            *charges += 1;
            *charges == 1
        });
        if is_first {
            let total = &unsent.memory.unsent_bytes;
            total.update(|total| total + unsent.bytes.len());
        }
        unsent
    }

    /// Charges other bytes in place of these.
    pub(super) fn replace(&mut self, bytes: Bytes) {
        *self = Self::new(&self.memory, bytes);
    }

    /// `None` for bytes that are short, and so are copied for each connection.
    pub(super) fn list_id(&self) -> Option<ListId> {
        let len = self.bytes.len();
        (len >= limits::SHARED_COPY_BELOW).then_some((self.bytes.as_ptr().addr(), len))
    }
}

impl Clone for UnsentBytes {
    fn clone(&self) -> Self {
        Self::new(&self.memory, self.bytes.clone())
    }
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        if let Some(id) = self.list_id()
            && let Entry::Occupied(mut charges) = self.memory.lists.borrow_mut().entry(id)
        {
            *charges.get_mut() -= 1;
            if *charges.get() > 0 {
                return;
            }
            charges.remove();
        }
        let total = &self.memory.unsent_bytes;
        total.update(|total| total - self.bytes.len());
    }
}

/// Memory that one connection holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBytes {
    /// How much.
    pub bytes: usize,
    /// When the connection times out unless it makes progress.
    pub deadline: Instant,
}

impl HeldBytes {
    /// The sum of both, with the earlier deadline.
    pub(super) fn merge(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, deadline: self.deadline.min(other.deadline) }
    }
}

/// The order in which connections lose their memory, which is the same as for Bolt: the largest of
/// the few that are nearest to their deadline. Neither many small holders nor a few large ones can
/// then displace a client that makes progress.
pub fn eviction_order<T>(mut holders: Vec<(HeldBytes, T)>) -> impl Iterator<Item = T> {
    holders.sort_by_key(|(held, _)| Reverse(held.deadline));
    std::iter::from_fn(move || {
        let nearest = holders.len().saturating_sub(limits::EVICTION_CANDIDATES)..holders.len();
        let largest = nearest.max_by_key(|&index| holders[index].0.bytes)?;
        Some(holders.remove(largest).1)
    })
}
