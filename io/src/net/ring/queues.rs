//! The operations of one transport in the core's ring.

use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;

use io_uring::{cqueue, opcode, squeue};
use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;

use super::operation::{RingOperation, user_data};
use crate::net::input_lag::ReadRounds;
use crate::net::transport::{SocketKey, TransportErrors};
use crate::runtime::{Completion, Lane, RuntimeBackend, open_lane};

/// The most times that shutdown waits for the kernel.
const FINISH_CALLS_MAX: usize = 1_000;

/// A lane, with the count of its operations.
pub(super) struct RingQueues {
    pub(super) lane: Lane,
    completions: VecDeque<Completion>,
    /// How many more of them this turn may handle.
    left_in_turn: usize,
    /// How many of them belong to the current round and are left for later turns.
    left_in_round: usize,
    pub(super) rounds: ReadRounds,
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
        if RuntimeBackend::current() == RuntimeBackend::Epoll {
            return Err(io::Error::other("the ring transport needs the io_uring runtime"));
        }
        let lane = open_lane(eventfd)?;
        Ok(Self {
            dropped: lane.dropped(),
            lane,
            completions: VecDeque::new(),
            left_in_turn: 0,
            left_in_round: 0,
            rounds: ReadRounds::default(),
            in_flight: 0,
            lost: 0,
            has_dropped: false,
            errors: TransportErrors::default(),
        })
    }

    /// Queues an operation. Whatever it points to must stay in place until its completion.
    #[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
    pub(super) fn push(&mut self, entry: squeue::Entry) {
        self.in_flight += 1;
        // SAFETY: the entries point only to boxed send messages and the boxed timer, which live
        // until the completion. Descriptors are closed only after it.
        unsafe { self.lane.push(entry) };
    }

    /// Queues an update of the timer. It has no completion unless it fails, because that would end the
    /// sleep that submits it.
    #[expect(unsafe_code, reason = "the kernel reads the duration of the timer")]
    pub(super) fn push_timer_update(&mut self, entry: squeue::Entry) {
        let data = user_data(RingOperation::TimerUpdate, SocketKey { slot: 0, generation: 0 });
        // SAFETY: the entry points to the boxed timer, which lives until the timer's own completion.
        unsafe { self.lane.push(entry.flags(squeue::Flags::SKIP_SUCCESS).user_data(data)) };
    }

    /// Cancels an operation. Its own completion shows the outcome.
    pub(super) fn cancel(&mut self, operation: RingOperation, key: SocketKey) {
        let entry = opcode::AsyncCancel::new(self.lane.target(user_data(operation, key))).build();
        self.push(entry.user_data(user_data(RingOperation::Cancel, key)));
    }

    /// Collects the completions.
    pub(super) fn poll(&mut self, now: Instant) {
        self.lane.enter_until_posted();
        self.lane.take(&mut self.completions, usize::MAX);
        self.left_in_turn = limits::COMPLETIONS_PER_TURN_MAX;
        if self.rounds.on_poll(now) {
            self.left_in_round = self.completions.len();
        }
        self.left_in_round = self.left_in_round.saturating_sub(self.left_in_turn);
        if self.left_in_round == 0 {
            self.rounds.end_round();
        }
        let dropped = self.lane.dropped();
        let more = dropped.wrapping_sub(std::mem::replace(&mut self.dropped, dropped));
        self.errors.lost_completions += u64::from(more);
        self.has_dropped |= more > 0;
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

    /// The next collected completion, up to the limit per turn.
    pub(super) fn next(&mut self) -> Option<Completion> {
        self.left_in_turn = self.left_in_turn.checked_sub(1)?;
        let completion = self.completions.pop_front()?;
        let has_ended = !cqueue::more(completion.flags)
            && RingOperation::of(completion.user_data) != Some(RingOperation::TimerUpdate);
        self.in_flight = self.in_flight.saturating_sub(usize::from(has_ended));
        Some(completion)
    }

    /// The number of receive buffers in the completions that are left for later turns.
    pub(super) fn buffers_held(&self) -> usize {
        self.completions.iter().filter_map(|it| cqueue::buffer_select(it.flags)).count()
    }

    /// The next posted completion, if it is that of a send and no earlier turn has left any.
    pub(super) fn next_sent(&mut self) -> Option<Completion> {
        if self.left_in_round > 0 {
            return None;
        }
        if self.completions.is_empty() {
            self.lane.take(&mut self.completions, usize::MAX);
        }
        let operation = RingOperation::of(self.completions.front()?.user_data);
        (operation == Some(RingOperation::Send)).then(|| self.next())?
    }

    /// Makes completions wake the core. Returns false if one is already waiting.
    pub(super) fn prepare_sleep(&mut self) -> bool {
        self.completions.is_empty() && self.lane.prepare_sleep()
    }

    /// Waits for the operations, which must all be cancelled. Returns false if the kernel may still access their memory.
    pub(super) fn finish(&mut self) -> bool {
        self.left_in_turn = usize::MAX;
        // Cancelled operations end at once, so the limit is only a safeguard.
        for _ in 0..FINISH_CALLS_MAX {
            self.lane.enter_until_posted();
            self.lane.take(&mut self.completions, usize::MAX);
            while let Some(completion) = self.next() {
                // An accepted socket that will never be reported.
                if RingOperation::of(completion.user_data) == Some(RingOperation::Accept)
                    && completion.result >= 0
                {
                    drop(crate::sys::own_completed(completion.result));
                }
            }
            if self.lost > 0 || self.lane.dropped() > 0 {
                break;
            }
            let group = self.lane.buffer_group();
            if self.in_flight == 0 {
                if self.lane.with_submitter(|it| it.unregister_buf_ring(group)).is_ok() {
                    return true;
                }
                break;
            }
            self.lane.wait();
        }
        self.lane.leak();
        false
    }
}
