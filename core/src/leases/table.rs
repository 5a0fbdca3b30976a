//! The leases that one core holds, and what the node knows that bears on all of them. The submodules apply requests, the results of
//! publishes, offers and deadlines to them. [`super::lease`] has the states of one lease.
//!
//! A node that is cut off answers renewals and deregistrations with 503, and still applies them. After its first 20
//! s, a registration gets 503 only if its client keeps registering instead of sending heartbeats. The other nodes
//! restart their Nacos heartbeat timeouts once, which gives clients time to move.

mod heartbeats;
mod invariants;
mod offers;
mod publishes;
mod requests;
mod timers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::refusal::Refusal;

use super::Effects;
use super::ended::EndedLeases;
use super::event::LeaseEffect;
use super::key::{LeaseClient, LeaseKey};
use super::lease::Publication;
use super::message::{CallId, LeaseContent, LeaseOffer, LeaseWrite};
use super::request::LeaseReply;
use super::store::LeaseStore;
use crate::access::Caller;
use crate::leases::homes::{HomeCandidate, Homes};
use crate::limits;
use publishes::PendingPublish;
use timers::LeaseTimers;

#[derive(Debug)]
pub(super) struct LeaseTable {
    homes: Homes,
    store: LeaseStore,
    pub(super) ended: EndedLeases,
    /// The publishes that await their result, by number.
    publishing: BTreeMap<u64, PendingPublish>,
    /// The heartbeats of unknown leases that await their [`LeaseEffect::FindListed`], by number.
    unknown: BTreeMap<u64, (CallId, LeaseWrite)>,
    last_number: u64,
    pub(super) timers: LeaseTimers,
    /// The latest nodes that have left in an orderly stop, and have not returned.
    stopped_nodes: VecDeque<NodeId>,
    /// Until when the node refuses renewals, to make its clients move.
    moving_until: Instant,
    /// Until when a node that is cut off answers the registration of a known lease as a renewal.
    sending_on_until: Instant,
    /// Until when forwarded requests may have been on their way since before a partition or a stall.
    healing_until: Instant,
    /// When copies stop waiting for their partners. Overload does not postpone this, because a grace period is running.
    takeover_at: Option<Instant>,
    is_stopping: bool,
}

#[derive(Debug)]
pub(super) struct OutgoingOffer {
    pub(super) partner: HomeCandidate,
    /// The stamp of the offered state on this node.
    pub(super) stamp: u64,
    pub(super) offer: LeaseOffer,
    /// The response to a registration, to be sent when the offer is answered or has timed out.
    pub(super) response: Option<LeaseEffect>,
}

impl LeaseTable {
    pub(super) fn memory_bytes(&self) -> usize {
        self.store.bytes()
    }

    pub(super) fn new(homes: Homes) -> Self {
        Self {
            homes,
            store: LeaseStore::default(),
            ended: EndedLeases::default(),
            publishing: BTreeMap::new(),
            unknown: BTreeMap::new(),
            last_number: 0,
            timers: LeaseTimers::default(),
            stopped_nodes: VecDeque::new(),
            healing_until: Instant::default(),
            moving_until: Instant::default(),
            sending_on_until: Instant::default(),
            takeover_at: None,
            is_stopping: false,
        }
    }

    pub(super) fn traffic_of(&self, client: &LeaseClient) -> ClientTraffic {
        let keys = self.store.published_by(client).into_iter().flatten();
        let leases = keys.filter_map(|key| self.store.get(key));
        leases.fold(ClientTraffic::default(), |sum, lease| sum + lease.traffic)
    }

    pub(super) fn homes(&self) -> &Homes {
        &self.homes
    }

    pub(super) fn set_homes(&mut self, now: Instant, homes: Homes) {
        if homes == self.homes {
            return;
        }
        let has_rejoined =
            homes.incarnation().is_some() && homes.incarnation() != self.homes.incarnation();
        let has_lost_peer = self.homes.peers().any(|peer| !homes.has_peer(peer));
        if has_lost_peer || has_rejoined {
            self.timers.peer_lost_at = now;
        }
        // The cluster has gone on without this node, so its copies may lack changes that the owners have.
        let is_removed =
            self.homes.incarnation().is_some_and(|own| homes.incarnation() != Some(own));
        if is_removed {
            self.timers.removed_at = now;
            let copies = self.store.iter().filter(|(_, lease)| lease.is_copy());
            for key in Vec::from_iter(copies.map(|(key, _)| Arc::clone(key))) {
                self.store.remove(&key);
            }
        }
        // A client may have changed its instance at a node that could not reach this one.
        let may_lack_changes = self.track_nodes(&homes);
        self.store.update_all(|key, lease| {
            let placement = homes.place(&key.client.subject);
            if may_lack_changes {
                lease.heartbeats.doubt();
            }
            // A removed node already offers its leases.
            if is_removed || has_rejoined {
                lease.on_left_behind();
            }
            if lease.placement != placement {
                lease.move_to(placement);
                if lease.publication() == Publication::AwaitingPartner {
                    self.takeover_at.get_or_insert(now + limits::NACOS_FORWARD_TIMEOUT);
                }
            }
        });
        self.homes = homes;
    }

    /// Returns true if a node leaves or joins other than in an orderly restart.
    fn track_nodes(&mut self, homes: &Homes) -> bool {
        let mut is_orderly = true;
        for left in self.homes.missing_in(homes) {
            is_orderly &= left.is_stopping;
            if left.is_stopping {
                self.stopped_nodes.push_back(left.node);
            }
        }
        for joined in homes.missing_in(&self.homes) {
            is_orderly &= self.stopped_nodes.contains(&joined.node);
            self.stopped_nodes.retain(|&node| node != joined.node);
        }
        let excess = self.stopped_nodes.len().saturating_sub(limits::LEASE_STOPPED_NODES_MAX);
        self.stopped_nodes.drain(..excess);
        !is_orderly
    }

    /// Whether the node asks its clients to move.
    pub(super) fn is_moving(&self, now: Instant) -> bool {
        now < self.moving_until
    }

    pub(super) fn on_stall(&mut self, now: Instant) {
        self.timers.outage_ended_at = now;
        self.healing_until = now + limits::NACOS_FORWARD_TIMEOUT;
    }

    pub(super) fn on_asked_to_move(&mut self, now: Instant) {
        self.moving_until = now + limits::HTTP_MOVE_PERIOD;
    }

    pub(super) fn set_cut_off(&mut self, now: Instant, is_cut_off: bool) {
        self.sending_on_until = now + limits::LEASE_SEND_ON_TIME * u32::from(is_cut_off);
        if !is_cut_off && self.timers.is_cut_off {
            self.timers.healed_at = now;
            self.healing_until = now + limits::NACOS_FORWARD_TIMEOUT;
        }
        self.timers.is_cut_off = is_cut_off;
        // The other nodes have gone down, so the clients that were sent there need time to return.
        if !is_cut_off && self.homes.has_unreachable_nodes() {
            self.timers.outage_ended_at = now;
        }
        self.moving_until = self.moving_until.max(now);
        if is_cut_off {
            self.store.update_all(|_, lease| {
                lease.freshness = lease.freshness.after_cut_off(lease.is_registering());
            });
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
    }

    fn is_healing(&self, now: Instant, sender: NodeId) -> bool {
        now < self.healing_until || self.homes.is_isolated() && !self.homes.has_peer(sender)
    }

    fn respond(&self, call: CallId, result: Result<LeaseReply, Refusal>) -> LeaseEffect {
        let content = result.map_or_else(LeaseContent::Refused, LeaseContent::Written);
        LeaseEffect::respond(self.homes.me().node, call, content)
    }

    fn remove(&mut self, key: &Arc<LeaseKey>, cause: Cause, out: &mut Effects) {
        if let Some(lease) = self.store.remove(key)
            && !lease.is_copy()
        {
            self.withdraw(key, lease.holder, cause, out);
        }
    }

    /// Removes the registration of a lease that the store no longer counts as published.
    fn withdraw(&self, key: &Arc<LeaseKey>, holder: Caller, cause: Cause, out: &mut Effects) {
        out.push(LeaseEffect::Remove { key: Arc::clone(key), holder, cause });
        if self.store.published_by(&key.client).is_none() {
            out.push(LeaseEffect::Close(key.client.clone()));
        }
    }

    /// Forgets the leases of a closed connection. Their registrations end with it.
    pub(super) fn on_closed(&mut self, client: &LeaseClient) {
        for key in self.store.published_by(client).cloned().unwrap_or_default() {
            self.store.remove(&key);
        }
    }

    pub(super) fn retain(
        &mut self,
        mut is_allowed: impl FnMut(&Caller, &DataInfoId) -> bool,
        out: &mut Effects,
    ) {
        let leases = self.store.iter();
        let denied = leases.filter(|(key, lease)| !is_allowed(&lease.holder, &key.service));
        for key in Vec::from_iter(denied.map(|(key, _)| Arc::clone(key))) {
            self.remove(&key, Cause::Revoked, out);
        }
    }
}
