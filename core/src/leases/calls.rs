//! The requests that a core has sent and that await their response, ordered by deadline.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::event::LeaseEffect;
use super::key::LeaseKey;
use super::lease::SharedState;
use super::message::LeaseWrite;
use crate::limits;

/// A client's request that awaits the response of its home.
#[derive(Debug)]
pub(super) struct ForwardedWrite {
    pub(super) ticket: u64,
    pub(super) write: LeaseWrite,
    pub(super) home: NodeId,
    pub(super) sent_at: Instant,
    /// It has outlasted the ordinary timeout, because the home was alive.
    pub(super) is_extended: bool,
}

impl ForwardedWrite {
    /// Whether its client may have given up, so that it must not be carried out again.
    pub(super) fn is_old(&self, now: Instant) -> bool {
        self.is_extended && now.since(self.sent_at) > limits::LEASE_FALLBACK_AGE_MAX
    }
}

/// Why a request was sent.
#[derive(Debug)]
pub(super) enum Call {
    /// A client's request on this node.
    Local { ticket: u64 },
    /// A client's request on its home node. This node serves it if that one has failed.
    Forwarded(ForwardedWrite),
    /// One node's part of a deregistration.
    End {
        /// `None` once the client no longer waits for this node.
        ticket: Option<u64>,
        node: NodeId,
        write: LeaseWrite,
        resends_left: u32,
    },
    /// An offer of this state of a lease.
    Offer {
        key: LeaseKey,
        state: SharedState,
        /// The response to a registration, which waits for its copy.
        response: Option<LeaseEffect>,
    },
}

#[derive(Debug)]
pub(super) struct Calls {
    by_number: BTreeMap<u64, (Instant, Box<Call>)>,
    deadlines: BTreeSet<(Instant, u64)>,
    last_number: u64,
    offers: usize,
}

impl Calls {
    /// Numbers follow `last_number`.
    pub(super) fn new(last_number: u64) -> Self {
        Self { by_number: BTreeMap::new(), deadlines: BTreeSet::new(), last_number, offers: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.by_number.len()
    }

    /// How many of the calls are offers.
    pub(super) fn offers(&self) -> usize {
        self.offers
    }

    pub(super) fn has_offer_of(&self, lease: &LeaseKey) -> bool {
        let mut calls = self.by_number.values().map(|(_, call)| &**call);
        calls.any(|call| matches!(call, Call::Offer { key, .. } if key == lease))
    }

    /// Adds a call, and returns its number.
    pub(super) fn insert(&mut self, deadline: Instant, call: Call) -> u64 {
        self.last_number = self.last_number.wrapping_add(1);
        self.insert_as(self.last_number, deadline, call);
        self.last_number
    }

    /// Adds a call under a number that is not in use, such as the one that it was taken from.
    pub(super) fn insert_as(&mut self, number: u64, deadline: Instant, call: Call) {
        self.offers += usize::from(matches!(call, Call::Offer { .. }));
        self.by_number.insert(number, (deadline, Box::new(call)));
        self.deadlines.insert((deadline, number));
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Call> {
        self.by_number.get_mut(&number).map(|(_, call)| &mut **call)
    }

    pub(super) fn take(&mut self, number: u64) -> Option<Call> {
        let (deadline, call) = self.by_number.remove(&number)?;
        self.deadlines.remove(&(deadline, number));
        self.offers -= usize::from(matches!(*call, Call::Offer { .. }));
        Some(*call)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(at, _)| at)
    }

    pub(super) fn take_overdue(&mut self, now: Instant) -> Option<(u64, Call)> {
        let &(_, number) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        Some((number, self.take(number)?))
    }
}

pub(super) fn too_many_requests() -> Refusal {
    let limit = limits::LEASE_CALLS_MAX;
    let reason = format!("too many registrations in progress on one core: limit is {limit}; retry");
    Refusal::new(RefusalKind::Busy, reason)
}
