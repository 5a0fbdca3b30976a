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

use super::wire::{Phase, Progress};
use super::{HttpLimits, Urgency};

/// The connections of one port.
pub(super) struct Places {
    pub(super) limits: HttpLimits,
    stop: Cell<Stop>,
    open: RefCell<Slab<Open>>,
    all: Rc<Tally>,
    crowds: RefCell<BTreeMap<IpAddr, Rc<Tally>>>,
}

/// Running counts, which would be slow to recompute for each request.
#[derive(Default)]
pub(super) struct Tally {
    /// Connections, excluding those being evicted.
    staying: Cell<usize>,
    /// Connections with an ordinary request in progress.
    at_work: Cell<usize>,
}

impl Tally {
    pub(super) fn begin(&self) {
        self.at_work.set(self.at_work.get() + 1);
    }

    pub(super) fn end(&self) {
        self.at_work.set(self.at_work.get() - 1);
    }
}

/// How a server is being stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The server is running.
    No,
    /// Requests in progress may finish.
    Orderly,
    /// The timeout for a graceful stop has expired.
    AtOnce,
}

/// One open connection.
struct Open {
    crowd: IpAddr,
    of_crowd: Rc<Tally>,
    progress: Rc<Progress>,
    /// How to wake it when it has to end.
    waker: Option<Waker>,
    is_leaving: bool,
}

impl Open {
    /// The sort key for eviction: waiting connections before slow readers, and the oldest first.
    /// `None` for a busy or already evicted connection.
    fn turn_to_go(&self) -> Option<(bool, Instant)> {
        let progress = &self.progress;
        let stalled = progress.stalled_since();
        match progress.phase() {
            _ if self.is_leaving => None,
            _ if stalled.is_some() => stalled.map(|since| (true, since)),
            Phase::Answering(_) | Phase::Telling => None,
            Phase::Opened | Phase::Idle | Phase::Head | Phase::Body | Phase::Over => {
                Some((false, progress.since()))
            }
        }
    }
}

impl Places {
    pub(super) fn new(limits: HttpLimits) -> Rc<Self> {
        Rc::new(Self {
            limits,
            stop: Cell::new(Stop::No),
            open: RefCell::default(),
            all: Rc::default(),
            crowds: RefCell::default(),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.open.borrow().len()
    }

    pub(super) fn stopping(&self) -> Stop {
        self.stop.get()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.get() != Stop::No
    }

    pub(super) fn stop(&self, how: Stop) {
        self.stop.set(how);
        for (_, open) in &mut *self.open.borrow_mut() {
            if let Some(waker) = open.waker.take() {
                waker.wake();
            }
        }
    }

    /// A permit for a connection from `peer`, possibly by evicting another. `None` if all
    /// connections are busy.
    pub(super) fn take(self: &Rc<Self>, peer: IpAddr, progress: &Rc<Progress>) -> Option<Place> {
        let crowd = crowd(peer);
        let of_crowd = Rc::clone(self.crowds.borrow_mut().entry(crowd).or_default());
        // An address at its limit evicts one of its own connections, so that it does not displace
        // other clients.
        if of_crowd.staying.get() >= self.limits.connections_per_address {
            self.send_away(|open| open.crowd == crowd);
        }
        let is_full = self.all.staying.get() >= self.limits.connections;
        if is_full && !self.send_away(|_| true) {
            self.forget_if_gone(crowd);
            return None;
        }
        let tallies = [&self.all, &of_crowd].map(Rc::clone);
        for tally in &tallies {
            tally.staying.set(tally.staying.get() + 1);
        }
        progress.count_in(tallies);
        let key = self.open.borrow_mut().insert(Open {
            crowd,
            of_crowd,
            progress: Rc::clone(progress),
            waker: None,
            is_leaving: false,
        });
        let places = Rc::clone(self);
        Some(Place { places, key })
    }

    /// Evicts the first candidate that matches the filter. Returns whether there was one.
    fn send_away(&self, of: impl Fn(&Open) -> bool) -> bool {
        let mut open = self.open.borrow_mut();
        let candidates = open.iter_mut().filter(|(_, open)| of(open));
        let first = candidates
            .filter_map(|(_, open)| Some((open.turn_to_go()?, open)))
            .min_by_key(|(turn, _)| *turn);
        let Some((_, first)) = first else {
            return false;
        };
        first.is_leaving = true;
        self.no_longer_stays(first);
        if let Some(waker) = first.waker.take() {
            waker.wake();
        }
        true
    }

    /// Removes an address's counts with its last connection.
    fn forget_if_gone(&self, crowd: IpAddr) {
        if let Entry::Occupied(tally) = self.crowds.borrow_mut().entry(crowd)
            && (tally.get().staying.get(), tally.get().at_work.get()) == (0, 0)
        {
            tally.remove();
        }
    }

    fn no_longer_stays(&self, open: &Open) {
        for tally in [&self.all, &open.of_crowd] {
            tally.staying.set(tally.staying.get() - 1);
        }
    }
}

/// The key for per-address limits. IPv6 addresses are grouped by /64, which one client usually
/// controls.
fn crowd(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip => ip,
    }
}

/// A connection's permit, released on drop.
pub(super) struct Place {
    places: Rc<Places>,
    key: usize,
}

impl Place {
    pub(super) fn places(&self) -> &Places {
        &self.places
    }

    /// Registers the waker to call when the connection must end.
    pub(super) fn remember(&self, waker: &Waker) {
        let known = &mut self.places.open.borrow_mut()[self.key].waker;
        if !known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    /// Whether this connection is being evicted for a new one.
    pub(super) fn is_leaving(&self) -> bool {
        self.places.open.borrow()[self.key].is_leaving
    }

    /// Starts handling a request. Returns false if too many of its kind are in progress.
    pub(super) fn begin_answer(&self, urgency: Urgency) -> bool {
        let open = self.places.open.borrow();
        let me = &open[self.key];
        let limits = &self.places.limits;
        let has_room = urgency == Urgency::Vital
            || self.places.all.at_work.get() < limits.ordinary
                && me.of_crowd.at_work.get() < limits.ordinary_per_address;
        if has_room {
            me.progress.enter(Phase::Answering(urgency));
        }
        has_room
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let places = &self.places;
        let open = places.open.borrow_mut().remove(self.key);
        open.progress.enter(Phase::Over);
        if !open.is_leaving {
            places.no_longer_stays(&open);
        }
        places.forget_if_gone(open.crowd);
    }
}
