//! The memory budget of a node, which all cores share.
//!
//! | Handle | For | If the budget is full |
//! |---|---|---|
//! | [`BudgetShare`] | what the node's own clients register | the registration is refused |
//! | [`ConsumerShare`] | subscriptions and lookups | they may still use half as much as the budget |
//! | [`MemoryCharge`] | what the node must hold: stored and watched lists, history, link queues | it is counted anyway |
//! | [`RemovalAllowance`] | what the node remembers of removed services and instances | no effect: it has its own limit |
//!
//! They update the shared counters only in steps, so the counters are rarely touched. Any one core
//! may still use the whole budget.

mod consumers;
mod removals;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use crate::limits;

pub use consumers::ConsumerShare;
pub use removals::RemovalAllowance;

/// A budget has at least this many chunks, so that the unused ones of all cores are a small part of it.
const CHUNKS_MIN: usize = 1_024;
/// A charge is counted again when it has changed by this part of a chunk.
const STEPS_PER_CHUNK: usize = 64;

/// A node's memory budget.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: usize,
    /// The bytes reserved by all shares.
    reserved: AtomicUsize,
    /// The sum of all charges.
    charged: Arc<AtomicUsize>,
    /// The part of the shares that subscriptions use.
    subscribed: Arc<AtomicUsize>,
    /// The part of the shares and charges for watched lists that this node does not store.
    remote_lists: Arc<AtomicUsize>,
    /// The number of removal allowances.
    removal_tables: AtomicUsize,
    /// The size of the restored publishers that still await their clients. No core has reserved it.
    awaited: AtomicUsize,
    /// The initial size of the restored publishers, while any are awaited. All of them may return,
    /// even if the limit has been lowered since.
    replayed: AtomicUsize,
    /// What the providers of lost session nodes will need here.
    returning: AtomicUsize,
    is_in_cluster: AtomicBool,
}

/// One core's part of the budget, for memory that can be refused.
#[derive(Debug)]
pub struct BudgetShare {
    node: Arc<MemoryBudget>,
    reserved: usize,
    used: usize,
    chunk_bytes: usize,
    /// It has grown without a reservation, and none has succeeded since.
    is_overdrawn: bool,
}

/// Memory that cannot be refused, but leaves less room for registrations. Dropping it releases it.
#[derive(Debug)]
pub struct MemoryCharge {
    total: Arc<AtomicUsize>,
    counted: usize,
    step_bytes: usize,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes for all cores.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            reserved: AtomicUsize::new(0),
            charged: Arc::default(),
            subscribed: Arc::default(),
            remote_lists: Arc::default(),
            removal_tables: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            replayed: AtomicUsize::new(0),
            returning: AtomicUsize::new(0),
            is_in_cluster: AtomicBool::new(false),
        })
    }

    /// Returns the limit for all cores together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Creates an empty share.
    pub fn share(self: &Arc<Self>) -> BudgetShare {
        BudgetShare {
            node: Arc::clone(self),
            reserved: 0,
            used: 0,
            chunk_bytes: self.chunk_bytes(),
            is_overdrawn: false,
        }
    }

    /// Creates an empty charge.
    pub fn charge(self: &Arc<Self>) -> MemoryCharge {
        self.charge_to(&self.charged)
    }

    /// Creates a counter for watched lists that this node does not store. They are charged separately.
    pub fn remote_lists_counter(&self) -> MemoryCharge {
        self.charge_to(&self.remote_lists)
    }

    /// Returns the size of those lists.
    pub fn remote_list_bytes(&self) -> usize {
        self.remote_lists.load(Relaxed)
    }

    fn charge_to(&self, total: &Arc<AtomicUsize>) -> MemoryCharge {
        MemoryCharge {
            total: Arc::clone(total),
            counted: 0,
            step_bytes: self.chunk_bytes() / STEPS_PER_CHUNK,
        }
    }

    /// Returns the sum of all charges.
    pub fn charged_bytes(&self) -> usize {
        self.charged.load(Relaxed)
    }

    /// Returns whether shares and charges together exceed the limit.
    #[inline]
    pub fn is_full(&self) -> bool {
        !self.fits(0)
    }

    /// Returns whether `bytes` fit beside all shares and charges.
    #[inline]
    pub fn fits(&self, bytes: usize) -> bool {
        self.reserved.load(Relaxed) + self.charged_bytes() + bytes <= self.limit
    }

    /// Returns the sum of all shares, which is what the node's own clients use.
    pub fn client_bytes(&self) -> usize {
        self.reserved.load(Relaxed)
    }

    /// Sets the memory that the providers of lost session nodes will need here.
    pub fn reserve_for_returning(&self, bytes: u64) {
        self.returning.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    }

    /// Returns whether a new publisher of a cluster fits, and leaves room for the returning providers. Those
    /// are refused only if the shares alone exceed the limit.
    #[inline]
    pub fn fits_new_publisher(&self, bytes: usize) -> bool {
        let other = self.charged_bytes().max(self.returning.load(Relaxed));
        other.saturating_add(self.reserved.load(Relaxed) + bytes) <= self.limit
    }

    /// Returns what all shares and charges leave of the limit.
    pub fn free_bytes(&self) -> usize {
        self.limit.saturating_sub(self.reserved.load(Relaxed) + self.charged_bytes())
    }

    /// From here on, a share is refused only if the shares alone exceed the limit.
    ///
    /// A client that moves here from another node must keep its publishers, and only their owners
    /// can tell them from new ones. So the owners refuse for a full cluster node.
    pub fn enter_cluster(&self) {
        self.is_in_cluster.store(true, Relaxed);
    }

    /// Records restored publishers of this size that await their clients.
    pub fn add_restored(&self, bytes: usize) {
        self.awaited.fetch_add(bytes, Relaxed);
        self.replayed.fetch_add(bytes, Relaxed);
    }

    /// Records that restored publishers of this size have returned or expired.
    pub fn remove_restored(&self, bytes: usize) {
        self.awaited.fetch_sub(bytes, Relaxed);
    }

    /// Ends the wait for restored publishers that initially had this size.
    pub fn end_restore(&self, bytes: usize) {
        self.replayed.fetch_sub(bytes, Relaxed);
    }

    /// Returns whether a new registration would use memory needed by an awaited publisher.
    #[inline]
    pub fn is_reserved_for_restored(&self) -> bool {
        let awaited = self.awaited.load(Relaxed);
        awaited > 0 && self.reserved.load(Relaxed) + awaited > self.limit
    }

    fn chunk_bytes(&self) -> usize {
        (self.limit / CHUNKS_MIN).clamp(1, limits::BUDGET_CHUNK_BYTES)
    }

    fn reserve(&self, bytes: usize) -> bool {
        let mut limit = self.limit;
        if !self.is_in_cluster.load(Relaxed) {
            limit = limit.saturating_sub(self.charged_bytes());
        }
        // Allow twice the restored size: their services use memory too, and some return with longer
        // names.
        let limit = limit.max(2 * self.replayed.load(Relaxed));
        let more = |reserved: usize| reserved.checked_add(bytes).filter(|&sum| sum <= limit);
        self.reserved.try_update(Relaxed, Relaxed, more).is_ok()
    }
}

impl Default for BudgetShare {
    fn default() -> Self {
        MemoryBudget::new(usize::MAX).share()
    }
}

impl BudgetShare {
    /// Returns the node's limit.
    pub fn limit(&self) -> usize {
        self.node.limit
    }

    /// Returns the bytes that this core uses.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Returns whether some of the used bytes may be above the limit.
    pub fn is_overdrawn(&self) -> bool {
        self.is_overdrawn
    }

    /// Returns whether `bytes` more may be used, reserving them from the node if necessary.
    #[inline]
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let missing = (self.used + bytes).saturating_sub(self.reserved);
        missing == 0 || self.reserve(missing)
    }

    #[cold]
    fn reserve(&mut self, missing: usize) -> bool {
        // Other cores hold little unused memory. Near the limit, reserve only the bytes needed.
        let chunks = missing.next_multiple_of(self.chunk_bytes);
        let reserved = [chunks, missing].into_iter().find(|&bytes| self.node.reserve(bytes));
        self.reserved += reserved.unwrap_or(0);
        self.is_overdrawn &= reserved.is_none();
        reserved.is_some()
    }

    /// Accounts for `bytes` replacing `former`. It never fails: the caller has checked for room, or
    /// cannot refuse the change.
    pub fn replace(&mut self, former: usize, bytes: usize) {
        self.used = self.used + bytes - former;
        if self.used > self.reserved || self.is_overdrawn {
            // Memory above the limit must not become spare room. The addition wraps around.
            self.node.reserved.fetch_add(self.used.wrapping_sub(self.reserved), Relaxed);
            (self.reserved, self.is_overdrawn) = (self.used, true);
        }
        // Retain one chunk, so that small fluctuations do not touch the shared counter.
        let spare = self.reserved - self.used;
        if spare / 2 >= self.chunk_bytes {
            let returned = spare - self.chunk_bytes;
            self.node.reserved.fetch_sub(returned, Relaxed);
            self.reserved -= returned;
        }
    }
}

impl Default for MemoryCharge {
    fn default() -> Self {
        MemoryBudget::new(usize::MAX).charge()
    }
}

impl MemoryCharge {
    /// Sets the size of the charge.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes.abs_diff(self.counted) > self.step_bytes || (bytes == 0) != (self.counted == 0) {
            // The addition wraps around, so it also subtracts.
            let difference = bytes.wrapping_sub(self.counted);
            self.total.fetch_add(difference, Relaxed);
            self.counted = bytes;
        }
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = 4_096;
    const LIMIT: usize = CHUNKS_MIN * CHUNK;

    #[test]
    fn one_core_may_use_nearly_all_and_release_it_to_others() {
        let node = MemoryBudget::new(LIMIT);
        let (mut one, mut other) = (node.share(), node.share());
        assert!(other.has_room(1));
        other.replace(0, 1);

        assert!(one.has_room(LIMIT - CHUNK));
        one.replace(0, LIMIT - CHUNK);
        assert!(!one.has_room(1) && !other.has_room(CHUNK));
        one.replace(LIMIT - CHUNK, 0);

        assert!(other.has_room(LIMIT - 2 * CHUNK));
    }

    #[test]
    fn a_charge_is_never_refused_and_takes_room_until_it_is_dropped() {
        let node = MemoryBudget::new(LIMIT);
        let (mut share, mut charge) = (node.share(), node.charge());

        charge.set(3 * LIMIT);
        assert!(node.is_full() && !share.has_room(1));
        charge.set(LIMIT - 100);
        assert!(!share.has_room(101) && share.has_room(100));
        drop(charge);

        assert_eq!(node.charged_bytes(), 0);
    }

    #[test]
    fn a_full_cluster_node_admits_its_own_clients_up_to_the_limit() {
        let node = MemoryBudget::new(LIMIT);
        node.enter_cluster();
        let (mut share, mut charge) = (node.share(), node.charge());
        charge.set(2 * LIMIT);

        assert!(node.is_full());
        assert!(!share.has_room(LIMIT + 1) && share.has_room(LIMIT));
    }

    #[test]
    fn the_room_for_returning_providers_is_kept_from_new_ones() {
        let node = MemoryBudget::new(1_000);
        node.enter_cluster();
        let mut share = node.share();
        share.replace(0, 400);

        node.reserve_for_returning(500);

        assert!(node.fits_new_publisher(100) && !node.fits_new_publisher(101));
        assert!(share.has_room(600));
    }

    #[test]
    fn the_last_bytes_are_reserved_exactly() {
        let mut share = MemoryBudget::new(100).share();

        assert!(share.has_room(60));
        share.replace(0, 60);

        assert!(!share.has_room(41));
        assert!(share.has_room(40));
    }

    #[test]
    fn only_restored_publishers_may_exceed_a_lowered_limit() {
        let node = MemoryBudget::new(100);
        node.add_restored(300);
        let mut share = node.share();

        assert!(node.is_reserved_for_restored());
        assert!(share.has_room(300));
        share.replace(0, 300);
        node.remove_restored(300);
        node.end_restore(300);

        assert!(!share.has_room(1));
    }
}
