//! Leases: registrations that last as long as their client renews them, such as Nacos instances
//! with HTTP heartbeats and `/v1` providers with a TTL.
//!
//! A request may arrive on any core of any node. It is forwarded to the lease's home, which
//! publishes the registration and runs its timers. `core/src/leases/lease.rs` has the states of a lease and their transitions.
//!
//! ```text
//! request ──► any core ──link──► a core of the home node ──mesh──► the home core ──offer──► copy
//!                └── the home has failed: served on this node, and offered to the home later
//! ```
//!
//! - A node that publishes a lease whose home is elsewhere offers it to the home, and withdraws its
//!   own registration only when the home has published it after the offer. Both have one id, so
//!   lists do not change.
//! - A request waits for a home that is slow, as long as its links are alive.
//! - Heartbeats do not repeat all of a Nacos instance. A home that does not know one takes it from its
//!   list, and one that may have missed a change asks for a full heartbeat.
//! - Every second renewal has the session check that the lease is listed.
//! - The home offers a lease that is renewed rarely to the next node in the order. That node keeps
//!   a copy. When the home leaves the cluster, it offers the copy to the next node, and then publishes it.
//!   A registration waits for its copy, also if it only changes the lease.
//! - If no session node has a lease any more, the owner of its service keeps it for its TTL.
//! - A deregistration goes to all nodes, because any of them may hold the lease. They remember it,
//!   and reject later offers of the ended lease. It is also repeated to a node that has just left.

mod calls;
mod deregistrations;
mod ended;
mod event;
mod forwarding;
pub mod homes;
mod key;
mod lease;
mod message;
mod offering;
mod peers;
mod request;
mod routing;
mod store;
mod table;

use std::time::Duration;

use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::access::Caller;
use crate::limits;
use calls::Calls;
use deregistrations::Deregistrations;
use homes::Homes;
use peers::LeasePeers;
use table::LeaseTable;

pub use event::{LeaseEffect, LeaseEvent, Listing, PublishError};
pub use key::{LeaseClient, LeaseKey};
pub use message::{LeaseContent, LeaseMessage, LeaseTrailer, OfferOutcome};
pub use request::{LeaseAction, LeaseReply, LeaseRequest};

pub(crate) use message::LeaseWrite;

/// How far this machine's clock is ahead of the monotonic one. That one starts with the process,
/// and a lease that another node offers may have been renewed before then.
const CLOCK_LEAD: Duration = limits::NACOS_HEARTBEAT_EXPIRY_MAX;

type Effects = Vec<LeaseEffect>;

/// The lease machine of one core. It routes requests, and holds the leases whose home it is.
#[derive(Debug)]
pub struct Leases {
    table: LeaseTable,
    calls: Calls,
    peers: LeasePeers,
    deregistrations: Deregistrations,
    /// The wall clock at the latest event.
    wall_ms: u64,
}

impl Leases {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.table.memory_bytes()
    }

    /// Creates a machine without leases.
    pub fn new(now: Now, homes: Homes) -> Self {
        Self {
            table: LeaseTable::new(homes),
            // A response to an earlier process of this node must not match a call.
            calls: Calls::new(now.wall_ms << 20),
            peers: LeasePeers::default(),
            deregistrations: Deregistrations::default(),
            wall_ms: now.wall_ms,
        }
    }

    /// Limits the memory for deregistrations.
    pub(crate) fn with_allowance(mut self, allowance: RemovalAllowance) -> Self {
        self.table.ended.allowance = allowance;
        self
    }

    /// The traffic of the leases that a client's connection publishes.
    pub(crate) fn traffic_of(&self, client: &LeaseClient) -> ClientTraffic {
        self.table.traffic_of(client)
    }

    /// The current view of the nodes.
    pub fn homes(&self) -> &Homes {
        self.table.homes()
    }

    /// Whether renewals wait on this core, or for their homes. All nodes must learn of that.
    pub(crate) fn delays_renewals(&self, now: Instant) -> bool {
        self.peers.is_lagging(now + CLOCK_LEAD)
    }

    /// Ends the leases and copies whose holder may no longer publish their service.
    pub fn retain(
        &mut self,
        is_allowed: impl FnMut(&Caller, &DataInfoId) -> bool,
        out: &mut Vec<LeaseEffect>,
    ) {
        self.table.retain(is_allowed, out);
    }

    /// Describes the first violation of an invariant of the leases. It visits all of them, so it is for the simulator and tests.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.table.check_invariants(&self.calls)
    }

    /// Records how long a renewal has waited, on this core or for its home.
    fn on_lag(&mut self, now: Instant, lag: Duration) {
        if lag >= limits::LEASE_LAG_MIN {
            self.peers.on_lag(now);
            self.table.timers.obstacles.record(now);
        }
    }
}

impl Machine for Leases {
    type Event = LeaseEvent;
    type Effect = LeaseEffect;

    fn handle(&mut self, now: Now, event: LeaseEvent, out: &mut Vec<LeaseEffect>) {
        self.wall_ms = now.wall_ms;
        let (stamp, now, first) = (now.wall_ms, now.monotonic + CLOCK_LEAD, out.len());
        match event {
            LeaseEvent::Request { ticket, caller, request } => {
                let write =
                    LeaseWrite { caller, request, stamp, is_resent: false, is_for_home: false };
                self.on_request(now, ticket, write, out);
            }
            LeaseEvent::Message(message) => self.on_message(now, message, out),
            LeaseEvent::Unsent(message) => self.on_unsent(now, &message, out),
            LeaseEvent::Published(number, result) => {
                if let Some(offer) = self.table.on_published(now, number, result, out) {
                    self.send_offer(now, offer, out);
                }
            }
            LeaseEvent::Listed(number, listing) => {
                self.table.on_listed(now, self.wall_ms, number, &listing, out);
            }
            LeaseEvent::Closed(client) => self.table.on_closed(&client),
            LeaseEvent::Homes(homes) => {
                self.deregistrations.on_homes_changed(now, self.table.homes(), &homes);
                self.table.set_homes(now, homes);
            }
            LeaseEvent::Probed { links, http_lag } => {
                self.peers.on_probed(now, &links);
                self.on_lag(now, http_lag);
                if self.peers.is_failover_delayed(&links) {
                    self.table.timers.obstacles.record(now);
                }
            }
            LeaseEvent::Linked(node) => self.peers.on_linked(now, node),
            LeaseEvent::ClusterLoad(signs) => {
                self.peers.set_cluster(now, signs);
                self.table.timers.obstacles.set_ongoing(now, signs.is_obstacle());
            }
            LeaseEvent::Stalled => self.table.on_stall(now),
            LeaseEvent::AskedToMove => self.table.on_asked_to_move(now),
            LeaseEvent::CutOff(is_cut_off) => self.table.set_cut_off(now, is_cut_off),
            LeaseEvent::Stopping => self.table.stop(),
        }
        self.deliver_own(now, first, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let offer = if self.has_room_for_offers() { self.table.next_offer_at() } else { None };
        let timeouts =
            [self.table.next_due_at(), self.calls.next_deadline(), offer, self.table.takeover_at()];
        timeouts.into_iter().flatten().min().map(|at| at - CLOCK_LEAD)
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<LeaseEffect>) {
        let (now, first) = (now.monotonic + CLOCK_LEAD, out.len());
        self.table.release_copies_if_due(now);
        for _ in 0..limits::LEASES_DUE_PER_TURN {
            if let Some((number, call)) = self.calls.take_overdue(now) {
                self.on_overdue(now, number, call, out);
            } else if self.table.handle_next_due(now, out) {
                continue;
            } else if self.has_room_for_offers()
                && let Some(offer) = self.table.take_offer(now)
            {
                self.send_offer(now, offer, out);
            } else {
                break;
            }
        }
        self.deliver_own(now, first, out);
    }
}

#[cfg(test)]
mod tests;
