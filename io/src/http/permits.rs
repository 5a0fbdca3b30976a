//! The connections of one server, and which of them is closed when a limit is reached.
//!
//! A client can reopen an idle connection at no loss, so those are evicted first, the
//! longest-waiting one first. Connections with a request in progress stay. Ordinary requests may
//! use only some of the permits; the rest are reserved for vital requests.
//!
//! When memory is short, the address that holds the most loses its oldest connections, so that a
//! slow client does not harm the others.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use rollcall_cluster::limits;
use rollcall_protocol::support::address_key::AddressKey;
use slab::Slab;

use super::buffers::{BufferTotals, ConnectionBuffers};
use super::capacity::{FullLimit, RequestCounts};
use super::pacing::{HttpPacer, PacingTicket};
use super::refusal::Cutoff;
use super::transport::{HttpPhase, HttpProgress};
use super::{HttpCapacity, HttpLimits, HttpRefusal};
use crate::buffer_budget::{BufferAccount, BufferKind, BufferReviewer, BufferUse};
use crate::clock::Clock;

/// The connections of one server.
pub(super) struct HttpPermits {
    capacity: HttpCapacity,
    stop: Cell<StopMode>,
    open: RefCell<Slab<PermitEntry>>,
    buffers: Rc<BufferTotals>,
    account: BufferAccount,
    pub(super) pacer: Rc<HttpPacer>,
}

/// How a server is being stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopMode {
    /// The server is running.
    Running,
    /// Requests in progress may finish.
    Graceful,
    /// The timeout for a graceful stop has expired.
    Immediate,
}

/// One open connection.
struct PermitEntry {
    address: AddressKey,
    progress: Rc<HttpProgress>,
    /// How to wake it when it has to end.
    waker: Option<Waker>,
    is_evicted: bool,
}

impl PermitEntry {
    /// The sort key for eviction: idle connections before slow readers and long polls, and the
    /// oldest first. `None` for a busy or already evicted connection.
    fn eviction_rank(&self) -> Option<(bool, Instant)> {
        let progress = &self.progress;
        let stalled = progress.stalled_since();
        match progress.phase() {
            _ if self.is_evicted => None,
            _ if stalled.is_some() => stalled.map(|since| (true, since)),
            HttpPhase::Answering(_) | HttpPhase::Streaming => None,
            HttpPhase::Waiting => Some((true, progress.since())),
            HttpPhase::Opened
            | HttpPhase::Idle
            | HttpPhase::Head
            | HttpPhase::Body
            | HttpPhase::Finished => Some((false, progress.since())),
        }
    }

    fn held_bytes(&self, kind: BufferKind) -> usize {
        match kind {
            BufferKind::Unsent => self.progress.buffers.response_share(),
            BufferKind::Partial => self.progress.buffers.unfinished_bytes(),
        }
    }

    /// How long its write has been blocked, or its head or body has been incomplete.
    fn stall(&self, kind: BufferKind, now: Instant) -> Duration {
        let since = match kind {
            BufferKind::Unsent => self.progress.stalled_since().unwrap_or(now),
            BufferKind::Partial => self.progress.since(),
        };
        now.saturating_duration_since(since)
    }

    fn cut_off(&mut self, cutoff: Cutoff) {
        self.progress.cut_off(cutoff);
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl HttpPermits {
    pub(super) fn new(capacity: HttpCapacity) -> Rc<Self> {
        let permits = Rc::new(Self {
            capacity,
            stop: Cell::new(StopMode::Running),
            open: RefCell::default(),
            buffers: Rc::default(),
            account: BufferAccount::open(),
            pacer: Rc::default(),
        });
        let reviewer = Rc::downgrade(&permits);
        permits.account.add_reviewer(reviewer);
        permits
    }

    pub(super) fn limits(&self) -> &HttpLimits {
        &self.capacity.limits
    }

    pub(super) fn len(&self) -> usize {
        self.open.borrow().len()
    }

    pub(super) fn stopping(&self) -> StopMode {
        self.stop.get()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.get() != StopMode::Running
    }

    pub(super) fn stop(&self, how: StopMode) {
        self.stop.set(how);
        for (_, open) in &mut *self.open.borrow_mut() {
            open.wake();
        }
    }

    /// A permit for a connection from `peer`, possibly by evicting another of this server.
    pub(super) fn acquire(
        self: &Rc<Self>,
        peer: IpAddr,
        is_proxy: bool,
    ) -> Result<HttpPermit, HttpRefusal> {
        let address = AddressKey::grouped(peer);
        let requests = self.make_room(address, || self.capacity.enter(address, is_proxy))?;
        let buffers = ConnectionBuffers::new(Rc::clone(&self.buffers));
        let progress = Rc::new(HttpProgress::new(requests, buffers));
        let key = self.open.borrow_mut().insert(PermitEntry {
            address,
            progress: Rc::clone(&progress),
            waker: None,
            is_evicted: false,
        });
        Ok(HttpPermit { permits: Rc::clone(self), key, ticket: PacingTicket::default(), progress })
    }

    /// Whether a batch of further connections from `peer` would evict none.
    pub(super) fn has_spare_room(&self, peer: IpAddr) -> bool {
        self.capacity.room_for(AddressKey::grouped(peer)) >= limits::HTTP_BATCH_MIN
    }

    /// Evicts connections until `enter` has counted one of `address`.
    fn make_room(
        &self,
        address: AddressKey,
        enter: impl Fn() -> Result<RequestCounts, FullLimit>,
    ) -> Result<RequestCounts, HttpRefusal> {
        loop {
            let full = match enter() {
                Ok(requests) => return Ok(requests),
                Err(full) => full,
            };
            // An address at its limit evicts one of its own connections, so that it does not
            // displace other clients.
            if !self.evict(|open| full == FullLimit::Port || open.address == address) {
                return Err(HttpRefusal::busy("too many HTTP connections, retry"));
            }
        }
    }

    /// Evicts the first candidate that matches the filter. Returns whether there was one.
    fn evict(&self, filter: impl Fn(&PermitEntry) -> bool) -> bool {
        let mut open = self.open.borrow_mut();
        let candidates = open.iter_mut().filter(|(_, open)| filter(open));
        let first = candidates
            .filter_map(|(_, open)| Some((open.eviction_rank()?, open)))
            .min_by_key(|(rank, _)| *rank);
        let Some((_, first)) = first else {
            return false;
        };
        first.is_evicted = true;
        self.capacity.leave(first.address);
        first.cut_off(Cutoff::Evicted);
        true
    }

    /// Cuts connections off while their buffers exceed a limit. A connection calls this when it has
    /// to wait, so a request or a response that needs no wait is never affected.
    pub(super) fn enforce_memory_limits(&self) {
        let (totals, limits) = (&self.buffers, self.limits());
        let requests_exceed = |limit| totals.unfinished_bytes() > limit;
        let responses_exceed = |limit| totals.unread_bytes() > limit && totals.unread_count() > 1;
        // Freeing an eighth of the limit at a time keeps the scans rare.
        let target = |limit: usize| limit - limit / 8;
        if requests_exceed(limits.partial_bytes) {
            let is_over = || requests_exceed(target(limits.partial_bytes));
            self.shed(BufferKind::Partial, Duration::ZERO, is_over);
        }
        if responses_exceed(limits.unsent_bytes) {
            let is_over = || responses_exceed(target(limits.unsent_bytes));
            self.shed(BufferKind::Unsent, Duration::ZERO, is_over);
        }
        self.charge();
    }

    /// Frees what the budget of the executor requires.
    fn review_buffers(&self, kind: BufferKind, used: fn(&BufferTotals) -> usize) {
        if !self.account.is_review_due(kind) {
            return;
        }
        let stall = self.longest_stall(kind);
        let Some(eviction) = self.account.review(kind, Clock::monotonic(), stall) else {
            return;
        };
        let is_over = || used(&self.buffers) > eviction.keep_bytes;
        // A single response may be larger than the whole budget, as long as its readers make progress.
        let is_exempt = || {
            kind == BufferKind::Unsent
                && self.buffers.unread_count() == 1
                && used(&self.buffers) > self.account.peak_bytes(kind)
        };
        self.shed(kind, eviction.stall_min, || is_over() && !is_exempt());
        if is_exempt() {
            self.shed(kind, limits::BUFFER_STALL_MAX, is_over);
        }
        self.charge();
    }

    fn longest_stall(&self, kind: BufferKind) -> Duration {
        let (open, now) = (self.open.borrow(), Instant::now());
        let holders = open.iter().filter(|(_, it)| it.held_bytes(kind) > 0);
        let stalls = holders.map(|(_, it)| it.stall(kind, now));
        stalls.max().unwrap_or_default()
    }

    /// Cuts off connections that have been stalled for `stall_min`, for as long as `is_over` holds.
    fn shed(&self, kind: BufferKind, stall_min: Duration, is_over: impl Fn() -> bool) {
        let cutoff = match kind {
            BufferKind::Unsent => Cutoff::ResponseMemory,
            BufferKind::Partial => Cutoff::RequestMemory,
        };
        let now = Instant::now();
        let mut open = self.open.borrow_mut();
        let mut by_address = BTreeMap::<AddressKey, usize>::new();
        let mut holders = Vec::new();
        for (_, open) in open.iter_mut() {
            let bytes = open.held_bytes(kind);
            if bytes > 0 && open.stall(kind, now) >= stall_min {
                *by_address.entry(open.address).or_default() += bytes;
                holders.push(open);
            }
        }
        holders.sort_by_cached_key(|it| (Reverse(by_address[&it.address]), it.progress.since()));
        for holder in holders.into_iter().take_while(|_| is_over()) {
            holder.cut_off(cutoff);
        }
    }
}

impl BufferReviewer for HttpPermits {
    fn charge(&self) {
        self.account.charge(BufferUse {
            unsent: self.buffers.unread_bytes(),
            partial: self.buffers.request_bytes(),
        });
    }

    fn review(&self) {
        self.review_buffers(BufferKind::Unsent, BufferTotals::unread_bytes);
        self.review_buffers(BufferKind::Partial, BufferTotals::request_bytes);
    }
}

/// A connection's permit, released on drop.
pub(super) struct HttpPermit {
    permits: Rc<HttpPermits>,
    key: usize,
    ticket: PacingTicket,
    pub(super) progress: Rc<HttpProgress>,
}

impl HttpPermit {
    pub(super) fn permits(&self) -> &HttpPermits {
        &self.permits
    }

    pub(super) fn limits(&self) -> &HttpLimits {
        self.permits.limits()
    }

    /// Counts the connection of a proxy toward the limits of `client`. No request may be in progress.
    pub(super) fn count_toward(&self, client: IpAddr, is_proxy: bool) -> Result<(), HttpRefusal> {
        let (permits, to) = (&self.permits, AddressKey::grouped(client));
        let from = permits.open.borrow()[self.key].address;
        if from != to && !self.is_evicted() {
            let requests =
                permits.make_room(to, || permits.capacity.transfer(from, to, is_proxy))?;
            self.progress.requests.replace(requests);
            permits.open.borrow_mut()[self.key].address = to;
        }
        Ok(())
    }

    /// Ready when the connection may run, with the time that it has waited. One that must end does not wait.
    pub(super) fn poll_turn(&self, context: &Context<'_>) -> Poll<Duration> {
        self.register_waker(context.waker());
        if self.progress.cutoff().is_some() || self.permits.is_stopping() {
            return Poll::Ready(Duration::ZERO);
        }
        let (pacer, is_idle) = (&self.permits.pacer, self.progress.is_idle());
        let waited = ready!(pacer.poll_turn(&self.ticket, is_idle, context));
        if waited >= limits::HTTP_EXCUSED_WAIT_MIN {
            self.progress.excuse(waited);
        }
        Poll::Ready(waited)
    }

    /// Registers the waker to call when the connection must end.
    pub(super) fn register_waker(&self, waker: &Waker) {
        let registered = &mut self.permits.open.borrow_mut()[self.key].waker;
        if !registered.as_ref().is_some_and(|registered| registered.will_wake(waker)) {
            *registered = Some(waker.clone());
        }
    }

    /// Whether this connection is being evicted for a new one.
    pub(super) fn is_evicted(&self) -> bool {
        self.permits.open.borrow()[self.key].is_evicted
    }
}

impl Drop for HttpPermit {
    fn drop(&mut self) {
        let open = self.permits.open.borrow_mut().remove(self.key);
        self.progress.enter(HttpPhase::Finished);
        if !open.is_evicted {
            self.permits.capacity.leave(open.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer_budget::tests::{OtherServer, on_executor};
    use crate::executor::rt;

    fn permits() -> Rc<HttpPermits> {
        HttpPermits::new(HttpCapacity::from(HttpLimits {
            partial_bytes: 80,
            unsent_bytes: 80,
            ..HttpLimits::default()
        }))
    }

    /// One connection from each of the addresses `10.0.0.N`, the oldest first.
    fn connect<const N: usize>(permits: &Rc<HttpPermits>, addresses: [u8; N]) -> [HttpPermit; N] {
        addresses.map(|last| permits.acquire([10, 0, 0, last].into(), false).expect("room"))
    }

    fn cut_off<const N: usize>(connections: &[HttpPermit; N]) -> [bool; N] {
        let connections = connections.each_ref();
        connections.map(|it| it.progress.cutoff().is_some())
    }

    #[test]
    fn the_connections_of_a_proxy_count_toward_their_clients() {
        let permits = HttpPermits::new(HttpCapacity::from(HttpLimits {
            connections_per_address: 1,
            ..HttpLimits::default()
        }));
        let connections =
            [(); 3].map(|()| permits.acquire([10, 0, 0, 1].into(), true).expect("room"));

        for (connection, last) in connections.iter().zip([2_u8, 3, 3]) {
            connection.count_toward([10, 0, 0, last].into(), false).expect("room");
        }

        assert_eq!(cut_off(&connections), [false, true, false]);
    }

    #[test]
    fn the_address_that_holds_the_most_loses_its_oldest_unfinished_request() {
        let permits = permits();
        let connections = connect(&permits, [1, 2, 2, 2, 2]);
        for (connection, bytes) in connections.iter().zip([30, 0, 20, 20, 20]) {
            connection.progress.buffers.add_unfinished(bytes);
        }

        permits.enforce_memory_limits();

        assert_eq!(cut_off(&connections), [false, false, true, false, false]);
        assert_eq!(permits.buffers.unfinished_bytes(), 70);
    }

    #[test]
    fn one_response_may_exceed_the_limit_for_any_number_of_readers() {
        let permits = permits();
        let connections = connect(&permits, [1, 2, 3]);
        let list = bytes::Bytes::from(vec![0; 100]);
        for connection in &connections[..2] {
            connection.progress.buffers.hold_response(list.clone());
        }
        permits.enforce_memory_limits();
        assert_eq!(cut_off(&connections), [false; 3]);

        let copy = vec![0; 100].into();
        connections[2].progress.buffers.hold_response(copy);
        permits.enforce_memory_limits();

        assert_eq!(cut_off(&connections), [false, false, true]);
    }

    #[test]
    fn the_servers_of_an_executor_share_its_budget_without_further_traffic() {
        let fills: [fn(&ConnectionBuffers, usize); 2] =
            [ConnectionBuffers::add_unfinished, |buffers, bytes| {
                buffers.hold_response(vec![0; bytes].into())
            }];
        on_executor(async move || {
            let _budget = OtherServer::holding(0);
            for fill in fills {
                let connections = [150_000, 100_000].map(|bytes| {
                    let server = HttpPermits::new(HttpLimits::default().into());
                    let [connection] = connect(&server, [1]);
                    fill(&connection.progress.buffers, bytes);
                    server.enforce_memory_limits();
                    connection
                });

                for _ in 0..1_000 {
                    if cut_off(&connections) == [false; 2] {
                        rt::sleep(limits::BUFFER_REVIEW_INTERVAL).await;
                    }
                }

                assert_eq!(cut_off(&connections), [true, false]);
            }
        });
    }
}
