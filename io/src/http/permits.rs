//! The connection permits of a port, and which connection is evicted for a new one.
//!
//! A client can reopen an idle connection at no loss, so those are evicted first, the
//! longest-waiting one first. Connections with a request in progress stay. Ordinary requests may
//! use only some of the permits; the rest are reserved for vital requests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::rc::Rc;
use std::task::Waker;
use std::time::Instant;

use slab::Slab;

use super::transport::{HttpPhase, HttpProgress};
use super::{HttpLimits, Urgency};

/// The connections of one port.
pub(super) struct HttpPermits {
    pub(super) limits: HttpLimits,
    stop: Cell<StopMode>,
    open: RefCell<Slab<PermitEntry>>,
    all: Rc<ConnectionCounts>,
    by_address: RefCell<BTreeMap<IpAddr, Rc<ConnectionCounts>>>,
}

/// Running counts, which would be slow to recompute for each request.
#[derive(Default)]
pub(super) struct ConnectionCounts {
    /// Connections, excluding those being evicted.
    open: Cell<usize>,
    /// Connections with an ordinary request in progress.
    busy: Cell<usize>,
}

impl ConnectionCounts {
    pub(super) fn begin(&self) {
        self.busy.set(self.busy.get() + 1);
    }

    pub(super) fn end(&self) {
        self.busy.set(self.busy.get() - 1);
    }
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
    address: IpAddr,
    address_counts: Rc<ConnectionCounts>,
    progress: Rc<HttpProgress>,
    /// How to wake it when it has to end.
    waker: Option<Waker>,
    is_evicted: bool,
}

impl PermitEntry {
    /// The sort key for eviction: waiting connections before slow readers, and the oldest first.
    /// `None` for a busy or already evicted connection.
    fn eviction_rank(&self) -> Option<(bool, Instant)> {
        let progress = &self.progress;
        let stalled = progress.stalled_since();
        match progress.phase() {
            _ if self.is_evicted => None,
            _ if stalled.is_some() => stalled.map(|since| (true, since)),
            HttpPhase::Answering(_) | HttpPhase::Streaming => None,
            HttpPhase::Opened
            | HttpPhase::Idle
            | HttpPhase::Head
            | HttpPhase::Body
            | HttpPhase::Finished => Some((false, progress.since())),
        }
    }
}

impl HttpPermits {
    pub(super) fn new(limits: HttpLimits) -> Rc<Self> {
        Rc::new(Self {
            limits,
            stop: Cell::new(StopMode::Running),
            open: RefCell::default(),
            all: Rc::default(),
            by_address: RefCell::default(),
        })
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
            if let Some(waker) = open.waker.take() {
                waker.wake();
            }
        }
    }

    /// A permit for a connection from `peer`, possibly by evicting another. `None` if all
    /// connections are busy.
    pub(super) fn acquire(
        self: &Rc<Self>,
        peer: IpAddr,
        progress: &Rc<HttpProgress>,
    ) -> Option<HttpPermit> {
        let address = address_key(peer);
        let address_counts = Rc::clone(self.by_address.borrow_mut().entry(address).or_default());
        // An address at its limit evicts one of its own connections, so that it does not displace
        // other clients.
        if address_counts.open.get() >= self.limits.connections_per_address {
            self.evict(|open| open.address == address);
        }
        let is_full = self.all.open.get() >= self.limits.connections;
        if is_full && !self.evict(|_| true) {
            self.remove_if_unused(address);
            return None;
        }
        let counters = [&self.all, &address_counts].map(Rc::clone);
        for counts in &counters {
            counts.open.set(counts.open.get() + 1);
        }
        progress.count_in(counters);
        let key = self.open.borrow_mut().insert(PermitEntry {
            address,
            address_counts,
            progress: Rc::clone(progress),
            waker: None,
            is_evicted: false,
        });
        let permits = Rc::clone(self);
        Some(HttpPermit { permits, key })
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
        self.uncount(first);
        if let Some(waker) = first.waker.take() {
            waker.wake();
        }
        true
    }

    /// Removes an address's counts with its last connection.
    fn remove_if_unused(&self, address: IpAddr) {
        if let Entry::Occupied(counts) = self.by_address.borrow_mut().entry(address)
            && (counts.get().open.get(), counts.get().busy.get()) == (0, 0)
        {
            counts.remove();
        }
    }

    fn uncount(&self, open: &PermitEntry) {
        for counts in [&self.all, &open.address_counts] {
            counts.open.set(counts.open.get() - 1);
        }
    }
}

/// The key for per-address limits. IPv6 addresses are grouped by /64, which one client usually
/// controls.
fn address_key(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip => ip,
    }
}

/// A connection's permit, released on drop.
pub(super) struct HttpPermit {
    permits: Rc<HttpPermits>,
    key: usize,
}

impl HttpPermit {
    pub(super) fn permits(&self) -> &HttpPermits {
        &self.permits
    }

    /// Registers the waker to call when the connection must end.
    pub(super) fn register_waker(&self, waker: &Waker) {
        let registered = &mut self.permits.open.borrow_mut()[self.key].waker;
        if !registered
            .as_ref()
            .is_some_and(|registered| registered.will_wake(waker))
        {
            *registered = Some(waker.clone());
        }
    }

    /// Whether this connection is being evicted for a new one.
    pub(super) fn is_evicted(&self) -> bool {
        self.permits.open.borrow()[self.key].is_evicted
    }

    /// Starts handling a request. Returns false if too many of its kind are in progress.
    pub(super) fn begin_request(&self, urgency: Urgency) -> bool {
        let open = self.permits.open.borrow();
        let me = &open[self.key];
        let limits = &self.permits.limits;
        let has_room = urgency == Urgency::Vital
            || self.permits.all.busy.get() < limits.ordinary
                && me.address_counts.busy.get() < limits.ordinary_per_address;
        if has_room {
            me.progress.enter(HttpPhase::Answering(urgency));
        }
        has_room
    }
}

impl Drop for HttpPermit {
    fn drop(&mut self) {
        let permits = &self.permits;
        let open = permits.open.borrow_mut().remove(self.key);
        open.progress.enter(HttpPhase::Finished);
        if !open.is_evicted {
            permits.uncount(&open);
        }
        permits.remove_if_unused(open.address);
    }
}
