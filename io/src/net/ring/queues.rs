//! The submission and completion queues of a ring. Nothing is lost when either is full.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::atomic::{Ordering, fence};

use io_uring::{IoUring, Submitter, cqueue, opcode, squeue, types};
use rollcall_core::limits;

use super::operation::{Completion, RingOperation, user_data};
use crate::net::transport::{SocketKey, TransportErrors};
use crate::runtime::RuntimeBackend;
use crate::sys::build_ring;

/// The most times that shutdown waits for the kernel.
const FINISH_CALLS_MAX: usize = 1_000;

/// A core's ring as two queues.
pub(super) struct RingQueues {
    ring: IoUring,
    /// Entries that found the submission queue full; at most a few per connection.
    backlog: VecDeque<squeue::Entry>,
    completions: VecDeque<Completion>,
    /// Operations the kernel has not finished.
    in_flight: usize,
    /// Operations that were abandoned without a completion.
    lost: usize,
    /// The kernel's count of dropped completions. The flag below is set when it has grown.
    dropped: u32,
    has_dropped: bool,
    pub(super) errors: TransportErrors,
}

impl RingQueues {
    /// Creates queues that signal the given eventfd after [`Self::prepare_sleep`].
    pub(super) fn new(eventfd: BorrowedFd<'_>) -> io::Result<Self> {
        let RuntimeBackend::IoUring(sizes) = RuntimeBackend::current() else {
            return Err(io::Error::other(
                "the ring transport needs the io_uring runtime",
            ));
        };
        let mut ring = build_ring(sizes.submissions, sizes.completions)?;
        ring.submitter().register_eventfd(eventfd.as_raw_fd())?;
        ring.completion().disable_eventfd();
        Ok(Self {
            ring,
            backlog: VecDeque::new(),
            completions: VecDeque::new(),
            in_flight: 0,
            lost: 0,
            dropped: 0,
            has_dropped: false,
            errors: TransportErrors::default(),
        })
    }

    /// The submitter, for registering resources.
    pub(super) fn submitter(&self) -> Submitter<'_> {
        self.ring.submitter()
    }

    /// Queues an operation. Whatever it points to must stay in place until its completion.
    pub(super) fn push(&mut self, entry: squeue::Entry) {
        self.in_flight += 1;
        if !self.backlog.is_empty() || !self.try_push(&entry) {
            // Bounded by the connections: each has a few operations in flight.
            self.backlog.push_back(entry);
        }
    }

    #[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        // SAFETY: the entries point only to boxed send messages and the boxed timer, which live
        // until the completion. Descriptors are closed only after it.
        unsafe { self.ring.submission().push(entry).is_ok() }
    }

    /// Cancels an operation. Its own completion shows the outcome.
    pub(super) fn cancel(&mut self, operation: RingOperation, key: SocketKey) {
        let entry = opcode::AsyncCancel::new(user_data(operation, key)).build();
        self.push(entry.user_data(user_data(RingOperation::Cancel, key)));
    }

    /// Submits queued entries and lets the kernel post completions. Makes no system call if there
    /// are neither.
    pub(super) fn enter(&mut self) {
        while let Some(entry) = self.backlog.front().cloned() {
            if self.try_push(&entry) {
                self.backlog.pop_front();
            } else if !self.call() {
                return;
            }
        }
        let submissions = self.ring.submission();
        let has_work =
            !submissions.is_empty() || submissions.taskrun() || submissions.cq_overflow();
        drop(submissions);
        if has_work {
            self.call();
        }
    }

    fn call(&mut self) -> bool {
        if self.ring.submission().cq_overflow() {
            self.errors.completion_overflows += 1;
        }
        // On EBUSY, EINTR or ENOMEM the entries stay queued for the next call.
        let called = self.ring.submit().is_ok();
        self.errors.failed_submits += u64::from(!called);
        called
    }

    /// Collects completions, up to the limit per turn.
    pub(super) fn poll(&mut self) {
        self.ring.completion().disable_eventfd();
        if self.ring.completion().is_empty() {
            self.enter();
        }
        self.drain();
    }

    /// Whether completions were dropped since the last call.
    pub(super) fn take_lost(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped)
    }

    /// Stops waiting for this many operations.
    pub(super) fn abandon(&mut self, operations: usize) {
        self.in_flight = self.in_flight.saturating_sub(operations);
        self.lost += operations;
    }

    fn drain(&mut self) {
        // The kernel keeps completions that overflow the queue, and drops them only when it is out
        // of memory.
        let dropped = self.ring.completion().overflow();
        let more = dropped.wrapping_sub(std::mem::replace(&mut self.dropped, dropped));
        self.errors.lost_completions += u64::from(more);
        self.has_dropped |= more > 0;
        let room = limits::COMPLETIONS_PER_TURN_MAX.saturating_sub(self.completions.len());
        for entry in self.ring.completion().take(room) {
            let ended = usize::from(!cqueue::more(entry.flags()));
            self.in_flight = self.in_flight.saturating_sub(ended);
            self.completions.push_back(Completion {
                user_data: entry.user_data(),
                result: entry.result(),
                flags: entry.flags(),
            });
        }
    }

    /// The next collected completion.
    pub(super) fn next(&mut self) -> Option<Completion> {
        self.completions.pop_front()
    }

    /// Makes completions wake the core. Returns false if one is already waiting.
    pub(super) fn prepare_sleep(&mut self) -> bool {
        if !self.completions.is_empty() || !self.backlog.is_empty() {
            return false;
        }
        self.ring.completion().enable_eventfd();
        // The kernel checks the flag after posting a completion, so check for completions after
        // setting the flag.
        fence(Ordering::SeqCst);
        let submissions = self.ring.submission();
        let has_work = submissions.cq_overflow() || submissions.taskrun();
        drop(submissions);
        let is_quiet = !has_work && self.ring.completion().is_empty();
        if !is_quiet {
            self.ring.completion().disable_eventfd();
        }
        is_quiet
    }

    /// Cancels all operations. Returns false if the kernel may still access their memory.
    pub(super) fn finish(&mut self) -> bool {
        self.in_flight = self.in_flight.saturating_sub(self.backlog.len());
        self.backlog.clear();
        let cancel = user_data(
            RingOperation::Cancel,
            SocketKey {
                slot: 0,
                generation: 0,
            },
        );
        self.push(
            opcode::AsyncCancel2::new(types::CancelBuilder::any())
                .build()
                .user_data(cancel),
        );
        // Cancelled operations end at once, so the limit is only a safeguard.
        for _ in 0..FINISH_CALLS_MAX {
            self.discard();
            self.enter();
            let is_over = self.in_flight == 0 || self.lost > 0 || self.errors.lost_completions > 0;
            if is_over || self.ring.submit_and_wait(1).is_err() {
                break;
            }
            self.drain();
        }
        self.in_flight == 0 && self.lost == 0 && self.errors.lost_completions == 0
    }

    /// Closes accepted sockets that will never be reported.
    fn discard(&mut self) {
        for completion in self.completions.drain(..) {
            if RingOperation::of(completion.user_data) == Some(RingOperation::Accept)
                && completion.result >= 0
            {
                drop(crate::sys::own_completed(completion.result));
            }
        }
    }
}
