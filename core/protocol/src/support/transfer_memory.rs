//! The memory for large requests and responses, which all cores share.
//!
//! A limit per core would have to hold the largest entry, and so would not fit a small host. Each kind
//! of transfer has its own limit: a request can hold one kind while it waits for the next, and slow
//! senders delay no reader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::budget::{MemoryBudget, MemoryCharge};
use crate::limits;

/// What memory is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    /// The body of an HTTP request.
    Body,
    /// Entries that are being committed.
    Write,
    /// A response that its client has not read.
    Response,
    /// A listing of the registry that is being built or sent.
    Listing,
}

/// The reservations of a node.
#[derive(Debug)]
pub struct TransferMemory {
    budget: Arc<MemoryBudget>,
    limit: usize,
    /// Transfers take no more than this from the room for registrations and entries.
    charge_max: usize,
    totals: Mutex<TransferTotals>,
}

#[derive(Debug)]
struct TransferTotals {
    by_kind: [usize; 4],
    charge: MemoryCharge,
}

/// Reserved memory, which is released on drop.
#[derive(Debug, Default)]
pub struct TransferReservation {
    source: Option<(Arc<TransferMemory>, TransferKind)>,
    bytes: usize,
}

/// A buffer that keeps its memory reserved. Clones share it.
#[derive(Clone)]
pub struct ReservedBuffer(pub Arc<(Vec<u8>, TransferReservation)>);

impl TransferMemory {
    /// Gives each kind an eighth of the budget.
    pub fn new(budget: &Arc<MemoryBudget>) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(budget),
            limit: (budget.limit() / 8).max(limits::TRANSFER_MEMORY_BYTES_MIN),
            charge_max: budget.limit() / 4,
            totals: Mutex::new(TransferTotals { by_kind: [0; 4], charge: budget.charge() }),
        })
    }

    /// The budget that this memory is part of.
    pub fn budget(&self) -> &Arc<MemoryBudget> {
        &self.budget
    }

    /// The limit of each kind. Listings also have a fixed one.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Reserves memory, if there is room. A transfer above the limit takes all of it, and so runs alone.
    pub fn try_reserve(
        self: &Arc<Self>,
        kind: TransferKind,
        bytes: usize,
    ) -> Option<TransferReservation> {
        let mut reservation = TransferReservation::default();
        self.try_grow(kind, &mut reservation, bytes).then_some(reservation)
    }

    /// Raises a reservation of this kind to `bytes`, if there is room.
    pub(super) fn try_grow(
        self: &Arc<Self>,
        kind: TransferKind,
        reservation: &mut TransferReservation,
        bytes: usize,
    ) -> bool {
        let share = match kind {
            TransferKind::Listing => self.limit.min(limits::CATALOG_RESPONSE_BYTES_MAX),
            TransferKind::Body | TransferKind::Write | TransferKind::Response => self.limit,
        };
        let bytes = bytes.min(share);
        if bytes < limits::TRANSFER_COUNTED_BYTES_MIN || bytes <= reservation.bytes {
            return true;
        }
        let is_small = bytes <= limits::TRANSFER_SMALL_BYTES_MAX;
        let limit = share + if is_small { share / 4 } else { 0 };
        let mut totals = self.lock();
        let others = totals.by_kind[kind as usize] - reservation.bytes;
        // Small transfers must not keep the largest ones waiting forever.
        let is_nearly_alone = others <= limits::TRANSFER_SMALL_BYTES_MAX;
        let has_room = others + bytes <= limit || is_nearly_alone;
        if has_room {
            totals.set(kind, others + bytes, self.charge_max);
            reservation.source.get_or_insert_with(|| (Arc::clone(self), kind));
            reservation.bytes = bytes;
        }
        has_room
    }

    pub(super) fn reserved_bytes(&self, kind: TransferKind) -> usize {
        self.lock().by_kind[kind as usize]
    }

    fn lock(&self) -> MutexGuard<'_, TransferTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TransferTotals {
    fn set(&mut self, kind: TransferKind, bytes: usize, charge_max: usize) {
        self.by_kind[kind as usize] = bytes;
        self.charge.set(self.by_kind.iter().sum::<usize>().min(charge_max));
    }
}

impl Drop for TransferReservation {
    fn drop(&mut self) {
        if let Some((memory, kind)) = self.source.take() {
            let mut totals = memory.lock();
            let total = totals.by_kind[kind as usize] - self.bytes;
            totals.set(kind, total, memory.charge_max);
        }
    }
}

impl TransferReservation {
    /// Ties the reservation to the buffer that it is for.
    pub fn attach(self, buffer: Vec<u8>) -> ReservedBuffer {
        ReservedBuffer(Arc::new((buffer, self)))
    }
}

impl AsRef<[u8]> for ReservedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}

#[cfg(test)]
mod tests {
    use super::TransferKind::{Body, Response};
    use super::*;

    #[test]
    fn a_huge_transfer_delays_only_large_ones_of_its_kind_and_is_charged_until_it_ends() {
        let budget = MemoryBudget::new(64 << 20);
        let memory = TransferMemory::new(&budget);
        let fits = |kind, bytes| memory.try_reserve(kind, bytes).is_some();

        let huge = memory.try_reserve(Body, usize::MAX).expect("it is alone");
        let buffer = huge.attach(Vec::new());
        assert!(!fits(Body, 3 << 20) && fits(Response, 8 << 20));
        let small: Vec<_> = (0..100).map_while(|_| memory.try_reserve(Body, 1 << 20)).collect();
        assert_eq!((small.len(), budget.charged_bytes()), (7, 16 << 20));
        assert!(fits(Body, 100));
        drop((buffer, small));

        assert!(fits(Body, 8 << 20));
        assert_eq!(budget.charged_bytes(), 0);
    }
}
