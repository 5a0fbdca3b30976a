//! The memory of responses that list much of the registry, such as Prometheus targets.
//!
//! Such a response is built whole, so that it is complete or an error, and is held until its client has
//! read it. Its memory is a part of the node's budget. When that part is full, slow readers lose their
//! responses, so that they cannot keep other clients out. The readers of one listing share its memory.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;

use super::budget::MemoryBudget;
use super::transfer_memory::{TransferKind, TransferMemory, TransferReservation};
use crate::limits;
use crate::machine::Instant;

/// `None` once the memory has been taken back.
type RevocablePieces = Mutex<Option<UnreadPieces>>;

/// The listings of a node.
#[derive(Debug)]
pub struct ListingMemory {
    budget: Arc<MemoryBudget>,
    transfers: Arc<TransferMemory>,
    /// The readers of the listings that hold a reservation, oldest first.
    unread: Mutex<Vec<Weak<RevocablePieces>>>,
}

/// The memory of a listing that is being built. It is released on drop.
#[derive(Debug)]
pub struct ListingReservation {
    node: Arc<ListingMemory>,
    reserved: TransferReservation,
    bytes: usize,
    bytes_max: usize,
}

/// One reader's place in a finished listing. The memory is released with the last reader.
#[derive(Debug)]
pub struct UnreadListing {
    node: Arc<ListingMemory>,
    unread: Arc<RevocablePieces>,
}

#[derive(Clone, Debug)]
struct UnreadPieces {
    listing: Arc<FinishedListing>,
    /// The index of the next piece.
    next: usize,
    /// When the reader becomes slow, unless it takes more pieces.
    slow_at: Instant,
}

#[derive(Debug)]
struct FinishedListing {
    pieces: Vec<Bytes>,
    is_short: bool,
    _reserved: TransferReservation,
}

/// Why a listing has no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListingMemoryError {
    /// It exceeds this many bytes, and would not fit even alone.
    #[error("the response exceeds the limit of {0} bytes; request one namespace or a smaller page")]
    TooLarge(usize),
    /// Other listings have the memory.
    #[error("other large responses are in progress; retry")]
    Busy,
    /// Its reader was slow.
    #[error("the response was read too slowly, and another one needed its memory")]
    Revoked,
}

impl ListingMemory {
    /// `transfers` must belong to `budget`.
    pub fn new(budget: &Arc<MemoryBudget>, transfers: &Arc<TransferMemory>) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(budget),
            transfers: Arc::clone(transfers),
            unread: Mutex::default(),
        })
    }

    /// The memory of all large transfers, of which listings are one kind.
    pub fn transfers(&self) -> &Arc<TransferMemory> {
        &self.transfers
    }

    /// Begins a listing whose size is not known yet. If it runs alone, it may also use the free part of
    /// the budget, and on a full node as much as half of the budget, so that such a node can be monitored.
    pub fn begin(self: &Arc<Self>) -> ListingReservation {
        let room = self.transfers.limit().saturating_add(self.budget.free_bytes());
        ListingReservation {
            node: Arc::clone(self),
            reserved: TransferReservation::default(),
            bytes: 0,
            bytes_max: room.max(self.budget.limit() / 2).min(limits::CATALOG_RESPONSE_BYTES_MAX),
        }
    }

    /// Reserves the memory of rows that a response keeps while it encodes and sends them.
    pub fn reserve(
        &self,
        now: Instant,
        bytes: usize,
    ) -> Result<TransferReservation, ListingMemoryError> {
        let mut reserved = TransferReservation::default();
        self.grow(now, &mut reserved, bytes)?;
        Ok(reserved)
    }

    /// The sum of the reservations.
    pub fn reserved_bytes(&self) -> usize {
        self.transfers.reserved_bytes(TransferKind::Listing)
    }

    /// Raises such a reservation to `bytes`.
    pub fn grow(
        &self,
        now: Instant,
        reserved: &mut TransferReservation,
        bytes: usize,
    ) -> Result<(), ListingMemoryError> {
        while !self.transfers.try_grow(TransferKind::Listing, reserved, bytes) {
            drop(self.take_from_slow_reader(now).ok_or(ListingMemoryError::Busy)?);
        }
        Ok(())
    }

    fn take_from_slow_reader(&self, now: Instant) -> Option<UnreadPieces> {
        let mut readers = lock(&self.unread);
        let (index, taken) = readers.iter().enumerate().find_map(|(index, reader)| {
            let reader = reader.upgrade()?;
            let taken = lock(&reader).take_if(|it| it.slow_at <= now)?;
            Some((index, taken))
        })?;
        readers.remove(index);
        Some(taken)
    }

    fn add_reader(self: &Arc<Self>, pieces: Option<UnreadPieces>) -> UnreadListing {
        let is_revocable = pieces.as_ref().is_some_and(|it| !it.listing.is_short);
        let unread = Arc::new(Mutex::new(pieces));
        if is_revocable {
            // Bounded by the HTTP connections, each of which holds one response.
            lock(&self.unread).push(Arc::downgrade(&unread));
        }
        UnreadListing { node: Arc::clone(self), unread }
    }
}

impl ListingReservation {
    /// Reserves `bytes` more.
    pub fn add(&mut self, now: Instant, bytes: usize) -> Result<(), ListingMemoryError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.bytes_max {
            return Err(ListingMemoryError::TooLarge(self.bytes_max));
        }
        self.node.grow(now, &mut self.reserved, self.bytes)
    }

    /// Ties the reservation to the pieces that it is for. Their reader's time starts at `now`.
    pub fn finish(self, now: Instant, pieces: Vec<Bytes>) -> UnreadListing {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let listing = Arc::new(FinishedListing {
            pieces,
            is_short: bytes < limits::TRANSFER_COUNTED_BYTES_MIN,
            _reserved: self.reserved,
        });
        lock(&self.node.unread).retain(|it| it.strong_count() > 0);
        self.node.add_reader(Some(UnreadPieces {
            listing,
            next: 0,
            slow_at: now + limits::CATALOG_READ_LAG_MAX,
        }))
    }
}

/// Adds a reader, which continues from the same place at its own pace.
impl Clone for UnreadListing {
    fn clone(&self) -> Self {
        let pieces = lock(&self.unread).clone();
        self.node.add_reader(pieces)
    }
}

impl UnreadListing {
    /// Takes all of a listing that is too short for a reservation. Its connection must account for it.
    pub fn take_if_short(&self) -> Option<Vec<Bytes>> {
        let unread = lock(&self.unread).take_if(|it| it.listing.is_short)?;
        Some(unread.listing.pieces.iter().skip(unread.next).cloned().collect())
    }

    /// Takes the next piece. Returns `None` after the last one.
    pub fn next_piece(&self) -> Result<Option<Bytes>, ListingMemoryError> {
        let mut unread = lock(&self.unread);
        let unread = unread.as_mut().ok_or(ListingMemoryError::Revoked)?;
        let piece = unread.listing.pieces.get(unread.next).cloned();
        unread.next += 1;
        let seconds = piece.as_ref().map_or(0, Bytes::len) as f64
            / limits::CATALOG_READ_BYTES_PER_SECOND_MIN as f64;
        unread.slow_at = unread.slow_at + Duration::from_secs_f64(seconds);
        Ok(piece)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::ListingMemoryError::{Busy, Revoked, TooLarge};
    use super::*;

    const MIB: usize = 1 << 20;

    fn node(budget_mib: usize) -> Arc<ListingMemory> {
        let budget = MemoryBudget::new(budget_mib * MIB);
        ListingMemory::new(&budget, &TransferMemory::new(&budget))
    }

    fn build(
        node: &Arc<ListingMemory>,
        second: u64,
        mib: usize,
    ) -> Result<UnreadListing, ListingMemoryError> {
        let (mut reservation, now) = (node.begin(), Instant(0) + Duration::from_secs(second));
        (0..mib).try_for_each(|_| reservation.add(now, MIB))?;
        Ok(reservation.finish(now, vec![Bytes::from(vec![0; MIB]); mib]))
    }

    #[test]
    fn unread_listings_take_an_eighth_of_the_budget_and_count_toward_it() {
        for (budget_mib, count) in [(320, 4), (800, 10), (64_000, 25)] {
            let node = node(budget_mib);

            let unread: Vec<_> = (0..30).filter_map(|_| build(&node, 0, 10).ok()).collect();

            assert_eq!((unread.len(), node.budget.charged_bytes()), (count, count * 10 * MIB));
            assert!(build(&node, 0, 1).is_ok());
            assert_eq!(node.reserve(Instant(0), 10 * MIB).err(), Some(Busy));
            drop(unread);
            assert_eq!((node.reserved_bytes(), node.budget.charged_bytes()), (0, 0));
        }
    }

    #[test]
    fn only_a_slow_reader_loses_its_listing_and_only_if_the_memory_is_needed() {
        let node = node(320);
        let [steady, slow, spared] = [(); 3].map(|()| build(&node, 0, 12).expect("room"));
        for reader in [&steady, &steady, &steady, &steady, &slow] {
            reader.next_piece().expect("a piece");
        }
        assert_eq!(build(&node, 1, 12).err(), Some(Busy));

        let _next = build(&node, 5, 12).expect("the memory of the slow reader");

        assert_eq!(node.reserved_bytes(), 36 * MIB);
        assert_eq!(slow.take_if_short(), None);
        assert_eq!(
            [steady, slow, spared].map(|it| it.next_piece().err()),
            [None, Some(Revoked), None]
        );
    }

    #[test]
    fn readers_share_a_listing_and_only_the_slow_ones_lose_it() {
        let node = node(320);
        let fast = build(&node, 0, 30).expect("room");
        let slow = vec![fast.clone(); 100];
        let read =
            |count| (0..count).filter_map(|_| fast.next_piece().expect("it is kept")).count();
        assert_eq!((read(10), node.reserved_bytes()), (10, 30 * MIB));

        assert_eq!(build(&node, 5, 30).err(), Some(Busy));

        assert!(slow.iter().all(|it| it.next_piece() == Err(Revoked)));
        assert_eq!(read(30), 20);
        drop(fast);
        assert_eq!(node.reserved_bytes(), 0);
    }

    #[test]
    fn a_listing_above_the_share_runs_alone_and_is_limited_by_the_budget() {
        let node = node(320);
        let huge = build(&node, 0, 200).expect("the budget is free");
        assert_eq!(build(&node, 0, 3).err(), Some(Busy));
        drop(huge);
        assert_eq!(build(&node, 0, 257).err(), Some(TooLarge(256 * MIB)));

        let mut registrations = node.budget.charge();
        registrations.set(320 * MIB);

        assert_eq!(build(&node, 0, 200).err(), Some(TooLarge(160 * MIB)));
    }
}
