//! The readiness of descriptors and the timers of an executor's tasks, on the executor's ring.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use io_uring::{opcode, squeue, types};
use slab::Slab;

use super::ring::{Completion, Lane};
use crate::locked_memory::RingSizes;
use crate::sys;
use crate::wake_handle::WakeHandle;

/// A busy executor submits the queued operations at least this often. Most go with a send or a sleep.
const SUBMIT_INTERVAL_US: u64 = 200;
/// Marks the user data of a kernel timeout. The rest is its deadline.
const TIMEOUT: u64 = 1 << 58;
/// The user data of a cancellation. That of a poll is its key.
const CANCEL: u64 = TIMEOUT - 1;

thread_local! {
    static CURRENT: RefCell<Option<SharedReactor>> = const { RefCell::new(None) };
}

pub(super) type SharedReactor = Rc<RefCell<Reactor>>;

/// A deadline in microseconds since the start of the reactor, and a unique number.
type TimerKey = (u64, u64);

pub(super) struct Reactor {
    lane: Lane,
    completions: VecDeque<Completion>,
    polls: Slab<PollState>,
    timers: BTreeMap<TimerKey, Waker>,
    last_timer: u64,
    /// The deadlines of the timeouts in the kernel. One is added only ahead of the others, and none is cancelled.
    timeouts: BTreeSet<u64>,
    /// Read by the kernel when a timeout is submitted.
    timeout: Box<types::Timespec>,
    started_us: u64,
    submitted_us: u64,
    dropped: u32,
    /// Wakes the task that uses the other lanes.
    event_loop: Option<WakeHandle>,
}

enum PollState {
    Waiting(Waker),
    Ready,
    /// The key stays taken until the kernel has ended the poll.
    Cancelled,
}

/// Opens a lane of this executor's ring. A thread without an executor gets a ring that signals the eventfd.
pub(crate) fn open_lane(eventfd: BorrowedFd<'_>) -> io::Result<Lane> {
    CURRENT.with_borrow(|reactor| match reactor {
        Some(reactor) => reactor.borrow().lane.sibling(),
        None => Lane::of_new_ring(RingSizes::FULL, Some(eventfd)),
    })
}

/// Names the event loop that the completions of lanes wake.
pub(crate) fn set_event_loop(wake_handle: &WakeHandle) {
    if let Some(reactor) = CURRENT.with_borrow(Clone::clone) {
        reactor.borrow_mut().event_loop = Some(wake_handle.clone());
    }
}

impl Reactor {
    /// Creates the reactor of this thread.
    pub(super) fn install(sizes: RingSizes) -> io::Result<()> {
        let reactor = Self {
            lane: Lane::of_new_ring(sizes, None)?,
            completions: VecDeque::new(),
            polls: Slab::new(),
            timers: BTreeMap::new(),
            last_timer: 0,
            timeouts: BTreeSet::new(),
            timeout: Box::default(),
            started_us: sys::monotonic_us(),
            submitted_us: 0,
            dropped: 0,
            event_loop: None,
        };
        CURRENT.set(Some(Rc::new(RefCell::new(reactor))));
        Ok(())
    }

    pub(super) fn uninstall() {
        CURRENT.take();
    }

    pub(super) fn current() -> SharedReactor {
        CURRENT.with_borrow(Clone::clone).expect("tasks run on an executor")
    }

    /// Wakes the tasks whose descriptors or timers are ready. If there are none and `may_sleep`, waits for one.
    pub(super) fn turn(&mut self, may_sleep: bool) {
        let now = self.now_us();
        if !may_sleep && now - self.submitted_us >= SUBMIT_INTERVAL_US {
            self.submitted_us = now;
            self.lane.enter_for_all();
        }
        if self.wake_ready(now) || !may_sleep {
            return;
        }
        if let Some((&(at, _), _)) = self.timers.first_key_value()
            && self.timeouts.first().is_none_or(|&armed| at < armed)
        {
            self.timeouts.insert(at);
            *self.timeout = Duration::from_micros(at - now).into();
            self.push(opcode::Timeout::new(&raw const *self.timeout).build(), TIMEOUT | at);
        }
        self.lane.wait();
        self.submitted_us = self.now_us();
        self.wake_ready(self.submitted_us);
    }

    /// Returns whether a task may have been woken.
    fn wake_ready(&mut self, now: u64) -> bool {
        let has_timer = self.timers.first_key_value().is_some_and(|(&(at, _), _)| at <= now);
        if has_timer {
            // After a stall, input that has arrived must be seen before its timeout.
            self.lane.enter_until_posted();
        }
        self.lane.take(&mut self.completions, usize::MAX);
        let mut has_woken = has_timer || !self.completions.is_empty();
        while let Some(Completion { user_data, .. }) = self.completions.pop_front() {
            match user_data {
                CANCEL => {}
                TIMEOUT.. => drop(self.timeouts.remove(&(user_data - TIMEOUT))),
                key => self.end_poll(key as usize),
            }
        }
        if self.dropped != self.lane.dropped() {
            (self.dropped, has_woken) = (self.lane.dropped(), true);
            self.timeouts.clear();
            (0..self.polls.capacity()).for_each(|key| self.end_poll(key));
        }
        while has_timer
            && let Some(timer) = self.timers.first_entry().filter(|it| it.key().0 <= now)
        {
            timer.remove().wake();
        }
        if self.lane.take_wakeup()
            && let Some(event_loop) = &self.event_loop
        {
            event_loop.wake_if_asleep();
            has_woken = true;
        }
        has_woken
    }

    fn end_poll(&mut self, key: usize) {
        match self.polls.get_mut(key).map(|it| std::mem::replace(it, PollState::Ready)) {
            Some(PollState::Waiting(waker)) => waker.wake(),
            Some(PollState::Cancelled) => drop(self.polls.remove(key)),
            Some(PollState::Ready) | None => {}
        }
    }

    /// Starts to wait for one of these events, and returns the key of the poll.
    pub(super) fn begin_poll(&mut self, fd: RawFd, events: i16, waker: &Waker) -> usize {
        let key = self.polls.insert(PollState::Waiting(waker.clone()));
        self.push(opcode::PollAdd::new(types::Fd(fd), events as u32).build(), key as u64);
        key
    }

    /// Releases the key if the poll has ended.
    pub(super) fn check_poll(&mut self, key: usize, waker: &Waker) -> Poll<()> {
        if let PollState::Waiting(known) = &mut self.polls[key] {
            known.clone_from(waker);
            return Poll::Pending;
        }
        self.polls.remove(key);
        Poll::Ready(())
    }

    /// Ends a poll at once, because it keeps its socket open.
    pub(super) fn cancel_poll(&mut self, key: usize) {
        if let PollState::Ready = std::mem::replace(&mut self.polls[key], PollState::Cancelled) {
            self.polls.remove(key);
            return;
        }
        self.push(opcode::AsyncCancel::new(self.lane.target(key as u64)).build(), CANCEL);
        self.lane.enter_until_posted();
    }

    #[expect(unsafe_code, reason = "the kernel reads the duration of a timeout")]
    fn push(&mut self, entry: squeue::Entry, user_data: u64) {
        // SAFETY: only a timeout points to memory, which is boxed, and read by the call that follows at once.
        unsafe { self.lane.push(entry.user_data(user_data)) };
    }

    fn now_us(&self) -> u64 {
        sys::monotonic_us().saturating_sub(self.started_us)
    }
}

/// A timer of the current reactor.
pub(crate) struct Sleep {
    reactor: SharedReactor,
    key: TimerKey,
    is_registered: bool,
}

impl Sleep {
    pub(super) fn new(duration: Duration) -> Self {
        let reactor = Reactor::current();
        let key = {
            let mut it = reactor.borrow_mut();
            it.last_timer += 1;
            // Both terms are rounded down, and a timer must not end early.
            ((Duration::from_micros(it.now_us()) + duration).as_micros() as u64 + 2, it.last_timer)
        };
        Self { reactor, key, is_registered: false }
    }

    /// Only the reactor ends a timer, so the input that arrived before its deadline is ready too.
    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        let timers = &mut self.reactor.borrow_mut().timers;
        if !std::mem::replace(&mut self.is_registered, true) {
            timers.insert(self.key, context.waker().clone());
            return Poll::Pending;
        }
        let Some(waker) = timers.get_mut(&self.key) else {
            return Poll::Ready(());
        };
        waker.clone_from(context.waker());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if self.is_registered {
            self.reactor.borrow_mut().timers.remove(&self.key);
        }
    }
}
