//! The memory that all servers of one executor may hold for their clients.
//!
//! Bolt, gRPC and HTTP each charge an account. While the sum exceeds the budget, a task starts a
//! review every few milliseconds. In a review, a server learns how much to free and which of its
//! connections qualify, and closes them in its own order. A server also has limits of its own, which
//! apply without delay.
//!
//! The budget belongs to the executor's thread, so it needs no atomics and no server can miss it.

mod ledger;
#[cfg(test)]
pub(crate) mod tests;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::transfer_memory::{
    TransferKind, TransferMemory, TransferReservation,
};

use crate::clock::Clock;
use crate::executor::{WakeHandle, rt};

use ledger::BufferLedger;
pub use ledger::BufferLimit;
pub(crate) use ledger::Eviction;

thread_local! {
    static BUDGET: Rc<BudgetState> = Rc::default();
}

/// The limits of one executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferBudget {
    /// The limit for output that clients have not read.
    pub unsent: BufferLimit,
    /// The limit for incomplete and unanswered requests.
    pub partial: BufferLimit,
}

impl BufferBudget {
    /// Applies the limits to all servers of the calling executor. `event_loop` wakes the loop that
    /// flushes its connection tables, if it has any.
    pub fn install(self, event_loop: Option<WakeHandle>) {
        BUDGET.with(|budget| {
            budget.unsent.borrow_mut().limit = self.unsent;
            budget.partial.borrow_mut().limit = self.partial;
            budget.event_loop.replace(event_loop);
        });
    }
}

/// Waits for the memory of a transfer that is too large for the budget of one executor. Returns `None` on timeout.
pub async fn reserve_transfer(
    memory: &Arc<TransferMemory>,
    kind: TransferKind,
    bytes: usize,
) -> Option<TransferReservation> {
    let until = Clock::monotonic() + limits::TRANSFER_MEMORY_WAIT;
    loop {
        let reserved = memory.try_reserve(kind, bytes);
        if reserved.is_some() || Clock::monotonic() >= until {
            return reserved;
        }
        rt::sleep(limits::TRANSFER_RETRY_INTERVAL).await;
    }
}

/// One of the two parts of a [`BufferBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BufferKind {
    Unsent,
    Partial,
}

/// The bytes that one server holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BufferUse {
    pub(crate) unsent: usize,
    pub(crate) partial: usize,
}

/// A server that no event loop flushes, so that the budget has to call it.
pub(crate) trait BufferReviewer {
    /// Updates the server's account.
    fn charge(&self);
    /// Does the reviews that are due.
    fn review(&self);
}

#[derive(Default)]
struct BudgetState {
    unsent: RefCell<BufferLedger>,
    partial: RefCell<BufferLedger>,
    event_loop: RefCell<Option<WakeHandle>>,
    reviewers: RefCell<Vec<Weak<dyn BufferReviewer>>>,
    is_reviewing: Cell<bool>,
}

impl BudgetState {
    fn ledger(&self, kind: BufferKind) -> &RefCell<BufferLedger> {
        match kind {
            BufferKind::Unsent => &self.unsent,
            BufferKind::Partial => &self.partial,
        }
    }

    fn is_exceeded(&self) -> bool {
        self.unsent.borrow().is_exceeded() || self.partial.borrow().is_exceeded()
    }

    async fn review_while_exceeded(self: Rc<Self>) {
        while self.is_exceeded() {
            rt::sleep(limits::BUFFER_REVIEW_INTERVAL).await;
            self.start_review();
        }
        self.is_reviewing.set(false);
    }

    fn start_review(&self) {
        let reviewers = self.reviewers.borrow();
        let reviewers = || reviewers.iter().filter_map(Weak::upgrade);
        reviewers().for_each(|it| it.charge());
        self.unsent.borrow_mut().start_review();
        self.partial.borrow_mut().start_review();
        reviewers().for_each(|it| it.review());
        if let Some(event_loop) = &*self.event_loop.borrow() {
            event_loop.wake_if_asleep();
        }
    }
}

/// One server's part of its executor's budget, released on drop.
pub(crate) struct BufferAccount {
    budget: Rc<BudgetState>,
    /// The key in both ledgers.
    key: usize,
    /// Less than this needs no update of the ledgers. It is 0 while they hold a charge.
    ignored_below: Cell<usize>,
}

impl BufferAccount {
    /// Opens an account with the budget of the calling executor.
    pub(crate) fn open() -> Self {
        let budget = BUDGET.with(Rc::clone);
        let [key, same] = [&budget.unsent, &budget.partial].map(|it| it.borrow_mut().open());
        assert_eq!(key, same, "both ledgers have the same accounts");
        let ignored_below = Cell::new(limits::BUFFER_CHARGE_BYTES_MIN);
        Self { budget, key, ignored_below }
    }

    /// Calls `reviewer` in each review, for as long as it exists.
    pub(crate) fn add_reviewer(&self, reviewer: Weak<dyn BufferReviewer>) {
        let mut reviewers = self.budget.reviewers.borrow_mut();
        reviewers.retain(|it| it.strong_count() > 0);
        // Bounded by the servers of the executor.
        reviewers.push(reviewer);
    }

    /// Records what the server holds. Returns whether a review may be due.
    #[inline]
    pub(crate) fn charge(&self, used: BufferUse) -> bool {
        used.unsent + used.partial >= self.ignored_below.get() && self.update_ledgers(used)
    }

    #[inline(never)]
    fn update_ledgers(&self, used: BufferUse) -> bool {
        let (budget, least) = (&self.budget, limits::BUFFER_CHARGE_BYTES_MIN);
        let counted = |bytes| if bytes < least { 0 } else { bytes };
        let (unsent, partial) = (counted(used.unsent), counted(used.partial));
        budget.unsent.borrow_mut().charge(self.key, unsent);
        budget.partial.borrow_mut().charge(self.key, partial);
        self.ignored_below.set(if unsent + partial == 0 { least } else { 0 });
        let is_exceeded = budget.is_exceeded();
        if is_exceeded && !budget.is_reviewing.replace(true) {
            rt::spawn(Rc::clone(budget).review_while_exceeded());
        }
        is_exceeded
    }

    /// See [`BufferLimit::peak_bytes`].
    pub(crate) fn peak_bytes(&self, kind: BufferKind) -> usize {
        self.budget.ledger(kind).borrow().limit.peak_bytes
    }

    /// Whether the server has to call [`Self::review`].
    pub(crate) fn is_review_due(&self, kind: BufferKind) -> bool {
        self.budget.ledger(kind).borrow().is_review_due(self.key)
    }

    /// Records the longest time for which a connection that holds such memory has made no progress.
    /// Returns what the server must free. The server charges again after that.
    pub(crate) fn review(
        &self,
        kind: BufferKind,
        now: Instant,
        longest_stall: Duration,
    ) -> Option<Eviction> {
        let mut ledger = self.budget.ledger(kind).borrow_mut();
        ledger.review(self.key, now, longest_stall)
    }
}

impl Drop for BufferAccount {
    fn drop(&mut self) {
        self.budget.unsent.borrow_mut().close(self.key);
        self.budget.partial.borrow_mut().close(self.key);
    }
}
