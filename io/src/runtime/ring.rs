//! The one io_uring of an executor, and the lanes through which transports and the journal share it.
//!
//! The top bits of an operation's user data name its lane. The lane that reads the completions sorts them into
//! the queues of their lanes. Nothing is lost when a queue of the kernel is full.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::rc::Rc;
use std::sync::atomic::{Ordering, fence};

use io_uring::{IoUring, Submitter, squeue};
use slab::Slab;

use crate::locked_memory::RingSizes;
use crate::sys::build_ring;

/// The bits of user data that a lane may use.
const USER_BITS: u32 = 59;
/// Newer kernels finish only 20 ready operations in a call. After a call that posts fewer than this, the rest is new.
const POSTED_BY_FULL_CALL_MIN: usize = 10;

/// The result of an operation, or one result of a multishot operation.
pub(crate) struct Completion {
    pub(crate) user_data: u64,
    pub(crate) result: i32,
    pub(crate) flags: u32,
}

struct Ring {
    ring: IoUring,
    /// Entries that found the submission queue full; at most a few per connection.
    backlog: VecDeque<squeue::Entry>,
    lanes: Slab<LaneState>,
    /// The calls that have submitted every entry.
    submits: u64,
}

#[derive(Default)]
struct LaneState {
    completions: VecDeque<Completion>,
    /// Its next completion must wake the event loop.
    is_awaited: bool,
}

/// One user's share of a ring.
pub(crate) struct Lane {
    ring: Rc<RefCell<Ring>>,
    index: usize,
    /// The ring's count of submits when this lane last queued an entry.
    pushed_at: Option<u64>,
    /// No executor sleeps in the ring, so it signals an eventfd.
    signals_eventfd: bool,
    is_leaked: bool,
    /// How often a call found the completion queue overflowed.
    pub(crate) overflows: u64,
    pub(crate) failed_submits: u64,
}

impl Ring {
    #[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        // SAFETY: every entry comes from `Lane::push`, whose caller keeps its memory in place.
        unsafe { self.ring.submission().push(entry).is_ok() }
    }

    /// On EBUSY, EINTR or ENOMEM the remaining entries stay queued for the next call.
    fn submit(&mut self, mut awaited: usize) -> io::Result<()> {
        while let Some(entry) = self.backlog.front().cloned() {
            if self.try_push(&entry) {
                self.backlog.pop_front();
            } else {
                awaited = 0;
                self.ring.submit()?;
            }
        }
        self.ring.submit_and_wait(awaited)?;
        self.submits += u64::from(self.ring.submission().is_empty());
        Ok(())
    }

    /// Whether the kernel has completions that it posts only in a call.
    fn has_unposted(&mut self) -> bool {
        let submissions = self.ring.submission();
        submissions.taskrun() || submissions.cq_overflow()
    }

    /// Most calls find nothing, so only the check is inlined.
    #[inline]
    fn sort_completions(&mut self) {
        if !self.ring.completion().is_empty() {
            self.sort_posted();
        }
    }

    #[inline(never)]
    fn sort_posted(&mut self) {
        for entry in self.ring.completion() {
            if let Some(lane) = self.lanes.get_mut((entry.user_data() >> USER_BITS) as usize) {
                // Bounded by the operations in flight, the receive buffers and the limit of open files.
                lane.completions.push_back(Completion {
                    user_data: entry.user_data() & ((1 << USER_BITS) - 1),
                    result: entry.result(),
                    flags: entry.flags(),
                });
            }
        }
    }
}

impl Lane {
    /// Creates a ring and its first lane. With an eventfd, completions signal it after [`Self::prepare_sleep`].
    pub(super) fn of_new_ring(
        sizes: RingSizes,
        eventfd: Option<BorrowedFd<'_>>,
    ) -> io::Result<Self> {
        // Kernels before 6.1 lack the flags, which only the ring transport needs.
        let plain = |_| IoUring::builder().setup_cqsize(sizes.completions).build(sizes.submissions);
        let mut ring =
            build_ring(sizes.submissions, sizes.completions, eventfd.is_none()).or_else(plain)?;
        if let Some(eventfd) = eventfd {
            ring.submitter().register_eventfd(eventfd.as_raw_fd())?;
            ring.completion().disable_eventfd();
        }
        let ring = Ring { ring, backlog: VecDeque::new(), lanes: Slab::new(), submits: 0 };
        Self::of(Rc::new(RefCell::new(ring)), eventfd.is_some())
    }

    /// Opens another lane of the same ring.
    pub(super) fn sibling(&self) -> io::Result<Self> {
        Self::of(Rc::clone(&self.ring), self.signals_eventfd)
    }

    fn of(ring: Rc<RefCell<Ring>>, signals_eventfd: bool) -> io::Result<Self> {
        if ring.borrow().lanes.len() >= 1 << (u64::BITS - USER_BITS) {
            return Err(io::Error::other("too many users of one ring"));
        }
        let index = ring.borrow_mut().lanes.insert(LaneState::default());
        Ok(Self {
            ring,
            index,
            pushed_at: None,
            signals_eventfd,
            is_leaked: false,
            overflows: 0,
            failed_submits: 0,
        })
    }

    /// A group of provided buffers that no other lane uses.
    pub(crate) fn buffer_group(&self) -> u16 {
        self.index as u16
    }

    pub(crate) fn with_submitter<T>(&self, register: impl FnOnce(&Submitter<'_>) -> T) -> T {
        register(&self.ring.borrow().ring.submitter())
    }

    /// The user data by which the kernel knows an operation of this lane.
    pub(crate) fn target(&self, user_data: u64) -> u64 {
        (self.index as u64) << USER_BITS | user_data
    }

    /// Queues an operation.
    ///
    /// # Safety
    ///
    /// Whatever it points to must stay in place until its completion.
    #[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
    #[inline]
    pub(crate) unsafe fn push(&mut self, entry: squeue::Entry) {
        let user_data = self.target(entry.get_user_data());
        let (entry, mut ring) = (entry.user_data(user_data), self.ring.borrow_mut());
        self.pushed_at = Some(ring.submits);
        if !ring.backlog.is_empty() || !ring.try_push(&entry) {
            // Bounded by the connections: each has a few operations in flight.
            ring.backlog.push_back(entry);
        }
    }

    /// Submits the entries of all lanes if this one has any, and lets the kernel post completions. Makes no system
    /// call if there are neither.
    #[inline]
    pub(crate) fn enter(&mut self) {
        if self.has_work() {
            self.call(0);
        }
    }

    #[inline]
    fn has_work(&self) -> bool {
        let mut ring = self.ring.borrow_mut();
        self.pushed_at == Some(ring.submits) || ring.has_unposted()
    }

    /// Repeats [`Self::enter`] until the kernel has posted all that was ready, or its completion queue is full.
    #[inline]
    pub(crate) fn enter_until_posted(&mut self) {
        if self.has_work() {
            self.call_until_posted();
        }
    }

    #[inline(never)]
    fn call_until_posted(&mut self) {
        self.call(0);
        while self.ring.borrow_mut().has_unposted() {
            let before = self.posted_count();
            self.call(0);
            if self.posted_count() < before + POSTED_BY_FULL_CALL_MIN {
                break;
            }
        }
    }

    fn posted_count(&self) -> usize {
        self.ring.borrow_mut().ring.completion().len()
    }

    /// Like [`Self::enter_until_posted`], but submits if any lane has entries.
    pub(super) fn enter_for_all(&mut self) {
        let has_entries = !self.ring.borrow_mut().ring.submission().is_empty();
        if has_entries {
            self.call(0);
        }
        self.enter_until_posted();
    }

    /// Submits all entries, and sleeps until any lane has a completion. May return spuriously.
    pub(crate) fn wait(&mut self) {
        self.call(1);
    }

    fn call(&mut self, awaited: usize) {
        let mut ring = self.ring.borrow_mut();
        self.overflows += u64::from(ring.ring.submission().cq_overflow());
        self.failed_submits += u64::from(ring.submit(awaited).is_err());
    }

    /// Moves posted completions to `into`, until that has `max`. Ends the effect of [`Self::prepare_sleep`].
    #[inline(always)]
    pub(crate) fn take(&mut self, into: &mut VecDeque<Completion>, max: usize) {
        let mut ring = self.ring.borrow_mut();
        if self.signals_eventfd {
            ring.ring.completion().disable_eventfd();
        }
        ring.sort_completions();
        let LaneState { completions, is_awaited } = &mut ring.lanes[self.index];
        *is_awaited = false;
        if !completions.is_empty() {
            Self::transfer(completions, into, max);
        }
    }

    #[inline(never)]
    fn transfer(
        completions: &mut VecDeque<Completion>,
        into: &mut VecDeque<Completion>,
        max: usize,
    ) {
        if into.is_empty() && completions.len() <= max {
            return std::mem::swap(into, completions);
        }
        into.extend(completions.drain(..max.saturating_sub(into.len()).min(completions.len())));
    }

    /// The number of completions that the kernel has dropped, which it does only when it is out of memory.
    pub(crate) fn dropped(&self) -> u32 {
        self.ring.borrow_mut().ring.completion().overflow()
    }

    /// Makes this lane's next completion wake the event loop. Returns false if one is already waiting.
    pub(crate) fn prepare_sleep(&mut self) -> bool {
        if self.signals_eventfd {
            self.ring.borrow_mut().ring.completion().enable_eventfd();
            // The kernel checks the flag after posting a completion, so check for completions after setting the flag.
            fence(Ordering::SeqCst);
            self.enter();
        }
        let mut ring = self.ring.borrow_mut();
        ring.sort_completions();
        let lane = &mut ring.lanes[self.index];
        lane.is_awaited = lane.completions.is_empty();
        lane.is_awaited
    }

    /// Whether any lane has got a completion since it prepared to sleep.
    pub(super) fn take_wakeup(&self) -> bool {
        let mut is_due = false;
        for (_, lane) in &mut self.ring.borrow_mut().lanes {
            is_due |= !lane.completions.is_empty() && std::mem::take(&mut lane.is_awaited);
        }
        is_due
    }

    /// Keeps the lane from being reused, because completions may still arrive for it.
    pub(crate) fn leak(&mut self) {
        self.is_leaked = true;
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        if !self.is_leaked {
            self.ring.borrow_mut().lanes.remove(self.index);
        }
    }
}
