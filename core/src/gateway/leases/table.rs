//! The life of the leases that one core holds: registration, renewal and removal.

mod offers;
mod timers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::gateway::homes::{HomeCandidate, Homes};
use crate::gateway::{Caller, Refusal, RefusalKind};
use crate::history::Cause;
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, NodeId};
use crate::model::traffic::ClientTraffic;

use super::ended::EndedLeases;
use super::event::{LeaseEffect, PublishError};
use super::key::{LeaseClient, LeaseKey};
use super::lease::{Freshness, Lease, Publication};
use super::message::{CallId, LeaseContent, LeaseOffer, LeaseWrite, OfferOutcome};
use super::request::{LeaseAction, LeaseReply, LeaseTerms};
use super::store::LeaseStore;
use timers::LeaseTimers;

type Effects = Vec<LeaseEffect>;

#[derive(Debug)]
pub(super) struct LeaseTable {
    homes: Homes,
    store: LeaseStore,
    pub(super) ended: EndedLeases,
    /// The publishes that await their result, by number.
    publishing: BTreeMap<u64, PendingPublish>,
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
struct PendingPublish {
    key: Arc<LeaseKey>,
    /// The request that waits for the result, and its reply if that is a success.
    waiting: Option<(CallId, LeaseReply)>,
    is_retry: bool,
    /// The cause, unless the lease is overdue.
    cause: Cause,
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
        leases.fold(ClientTraffic::default(), |sum, it| sum + it.traffic)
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
        let has_lost_peer = self.homes.peers().any(|peer| homes.peers().all(|it| it != peer));
        if has_lost_peer || has_rejoined {
            self.timers.peer_lost_at = now;
        }
        // The cluster has gone on without this node, so its copies may lack changes that the owners have.
        if self.homes.incarnation().is_some_and(|it| homes.incarnation() != Some(it)) {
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
                lease.doubt();
            }
            if has_rejoined {
                lease.on_rejoined();
            }
            if lease.placement != placement {
                lease.move_to(placement);
                if lease.awaits_partner {
                    self.takeover_at.get_or_insert(now + limits::NACOS_FORWARD_TIMEOUT);
                }
            } else if has_rejoined {
                // The partner could not answer offers while this node was no member.
                lease.sharing.reset_backoff();
            }
        });
        self.homes = homes;
    }

    /// Returns true if a node leaves or joins other than in an orderly restart.
    fn track_nodes(&mut self, homes: &Homes) -> bool {
        let mut is_orderly = true;
        for left in self.homes.missing_in(homes) {
            is_orderly &= left.is_stopping;
            self.stopped_nodes.extend(left.is_stopping.then_some(left.node));
        }
        for joined in homes.missing_in(&self.homes) {
            is_orderly &= self.stopped_nodes.contains(&joined.node);
            self.stopped_nodes.retain(|&it| it != joined.node);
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
            self.store
                .update_all(|_, it| it.freshness = Freshness::after_registration(it.is_awaited));
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Carries out a request, and responds at once or when its registration is confirmed.
    pub(super) fn write(
        &mut self,
        now: Instant,
        call: CallId,
        write: LeaseWrite,
        out: &mut Effects,
    ) {
        let is_remote = call.from.node != self.homes.me().node;
        let result = match &write.request.action {
            LeaseAction::End => Some(Ok(self.end(&write, out))),
            _ if is_remote && (self.is_stopping || self.is_healing(now, call.from.node)) => {
                let reason = "the node is stopping, or was cut off".to_owned();
                Some(Err(Refusal::new(RefusalKind::Unavailable, reason)))
            }
            LeaseAction::Put(terms) => self.put(now, call, &write, terms, out),
            LeaseAction::Renew { in_any_cluster, or_put } => {
                match (self.renew(now, &write, *in_any_cluster, or_put.as_ref(), out), or_put) {
                    (LeaseReply::Unknown, Some(terms)) => self.put(now, call, &write, terms, out),
                    (reply, _) => Some(Ok(reply)),
                }
            }
        };
        out.extend(result.map(|result| self.respond(call, result)));
    }

    fn is_healing(&self, now: Instant, sender: NodeId) -> bool {
        now < self.healing_until
            || self.homes.is_isolated() && self.homes.peers().all(|it| it != sender)
    }

    fn respond(&self, call: CallId, result: Result<LeaseReply, Refusal>) -> LeaseEffect {
        let content = result.map_or_else(LeaseContent::Refused, LeaseContent::Written);
        LeaseEffect::respond(self.homes.me().node, call, content)
    }

    /// Returns `None` if the response waits for the session, or is not for the client.
    fn put(
        &mut self,
        now: Instant,
        call: CallId,
        write: &LeaseWrite,
        terms: &LeaseTerms,
        out: &mut Effects,
    ) -> Option<Result<LeaseReply, Refusal>> {
        let key = LeaseKey::new(&write.request, write.caller.owner_tag());
        let existing = self.store.get(&key);
        let is_renewal = existing.is_some_and(|it| it.is_renewed_by(terms, &write.caller));
        let is_change = existing.is_some() && !is_renewal;
        // The other nodes are about to drop this lease, so its client must go there as with a heartbeat.
        let mut is_sent_on = now < self.sending_on_until && existing.is_some();
        if !is_renewal && self.publishing.len() >= limits::LEASE_CALLS_MAX {
            return Some(Err(super::too_many_requests()));
        }
        // The lease in another cluster that this one replaces may have a stamp ahead of the clock.
        let highest = self.store.highest_stamp_in_any_cluster(key.clone());
        let stamp = write.stamp.max(highest);
        let ended = existing.is_none().then(|| self.ended.stamp_of(&key)).flatten();
        let changed = existing.and_then(|it| it.later_change(terms, write.stamp));
        // A forwarded write that predates a deregistration or another text may have been delayed by a
        // fault. Return the later stamp: a sender that still waits repeats the write with it.
        let me = self.homes.me().node;
        if let Some(stamp) =
            ended.or(changed).filter(|&it| it > write.stamp && call.from.node != me)
        {
            let outcome = LeaseContent::Offered(OfferOutcome::Ended(stamp));
            out.push(LeaseEffect::respond(me, call, outcome));
            return None;
        }
        let placement = self.homes.place(&key.client.subject);
        let key = self.store.find_or_insert(key, || Lease {
            stamp: ended.unwrap_or(0),
            ..Lease::new(write.caller.clone(), terms.clone(), placement)
        });
        let is_cut_off = self.timers.is_cut_off;
        self.store.update(&key, |lease| {
            if is_change {
                lease.save_state();
            }
            is_sent_on = is_sent_on || is_cut_off && !is_renewal && !lease.try_accept_alone(now);
            lease.freshness =
                Freshness::after_registration(!is_cut_off || is_change && !is_sent_on);
            lease.holder = write.caller.clone();
            lease.terms = terms.clone();
            (lease.dispute, lease.awaits_repeat) = (None, false);
            lease.renew(now, stamp);
            lease.registered_stamp = lease.stamp;
            lease.traffic = lease.traffic + write.request.traffic(terms);
        });
        let interval_ms = terms.interval_ms;
        if is_renewal {
            out.extend(self.store.update(&key, |lease| check_if_due(&key, lease)).flatten());
            return Some(Ok(LeaseReply::Renewed { interval_ms }));
        }
        let reply = if is_sent_on {
            LeaseReply::Renewed { interval_ms }
        } else {
            LeaseReply::Registered { interval_ms }
        };
        let (waiting, cause) = (Some((call, reply)), Cause::Registered);
        self.start_publish(PendingPublish { key, waiting, is_retry: false, cause }, out);
        None
    }

    /// The leases that a request names: the caller's own, or else those registered without a key.
    fn resolve(&self, write: &LeaseWrite, in_any_cluster: bool) -> Vec<Arc<LeaseKey>> {
        let find = |owner| {
            let key = LeaseKey::new(&write.request, owner);
            if in_any_cluster {
                self.store.find_in_any_cluster(key)
            } else {
                Vec::from_iter(self.store.find(&key))
            }
        };
        let owner = write.caller.owner_tag();
        let own = find(owner);
        if own.is_empty() && owner.is_some() {
            return find(self.store.former_owner(&LeaseKey::new(&write.request, owner)));
        }
        own
    }

    fn renew(
        &mut self,
        now: Instant,
        write: &LeaseWrite,
        in_any_cluster: bool,
        described: Option<&LeaseTerms>,
        out: &mut Effects,
    ) -> LeaseReply {
        // A client that registers here now would not be listed on the other nodes.
        let is_in_touch = !self.timers.is_cut_off && !self.is_moving(now);
        let (mut shortest_ms, mut is_disputed) = (u32::MAX, false);
        let mut changed = Vec::new();
        let mut renew = |key: &Arc<LeaseKey>, lease: &mut Lease| {
            let has_new_login = lease.adopt_login(&write.caller);
            let cause = if lease.terms.mark_healthy() || lease.is_overdue {
                Some(Cause::HeartbeatResumed)
            } else {
                (lease.is_copy() || has_new_login).then_some(Cause::Registered)
            };
            lease.renew(now, write.stamp);
            lease.traffic = lease.traffic + write.request.traffic(&lease.terms);
            is_disputed |= is_in_touch && lease.needs_registration(described);
            is_disputed |= lease.awaits_repeat && described.is_some();
            shortest_ms = shortest_ms.min(lease.terms.interval_ms);
            match cause {
                Some(cause) => changed.push((Arc::clone(key), cause)),
                None => out.extend(check_if_due(key, lease)),
            }
        };
        // The same leases as in `resolve`.
        let (key_of, owner) = (|it| LeaseKey::new(&write.request, it), write.caller.owner_tag());
        let mut is_known = self.store.update_matching(key_of(owner), in_any_cluster, &mut renew);
        if !is_known && owner.is_some() {
            let former = key_of(self.store.former_owner(&key_of(owner)));
            is_known = self.store.update_matching(former, in_any_cluster, &mut renew);
        }
        for (key, cause) in changed {
            self.publish(&key, cause, out);
        }
        // This makes the client register again.
        if !is_known || is_disputed {
            return LeaseReply::Unknown;
        }
        LeaseReply::Renewed { interval_ms: shortest_ms }
    }

    /// The node to which a deregistered lease is offered, and the lease's stamp, if an offer can outrank the deregistration there.
    pub(super) fn offer_ahead_of(&self, write: &LeaseWrite) -> Option<(NodeId, u64)> {
        if write.request.action != LeaseAction::End || write.is_resent {
            return None;
        }
        let lease = self.store.get(self.resolve(write, true).last()?)?;
        let is_offered =
            lease.placement.is_home && lease.terms.needs_copy() || lease.is_misplaced();
        let is_ahead = is_offered && lease.stamp > write.stamp;
        is_ahead.then_some((lease.placement.partner?.node, lease.stamp))
    }

    fn end(&mut self, write: &LeaseWrite, out: &mut Effects) -> LeaseReply {
        let held = self.resolve(write, false).pop();
        let held = held.or_else(|| self.resolve(write, true).pop());
        let held = held.and_then(|key| Some((self.store.get(&key)?, key)));
        let Some((lease, key)) = held else {
            let key = LeaseKey::new(&write.request, write.caller.owner_tag());
            self.ended.insert(&key, write.stamp);
            return LeaseReply::Unknown;
        };
        if write.is_resent && lease.registered_stamp > write.stamp {
            return LeaseReply::Unknown;
        }
        // Heartbeats since the first attempt belong to a later registration at another node.
        let stamp = if write.is_resent { write.stamp } else { lease.stamp.max(write.stamp) };
        self.ended.insert(&key, stamp);
        self.remove(&key, Cause::Deregistered, out);
        LeaseReply::Ended
    }

    /// Publishes the current state of a lease. No request waits for the result.
    fn publish(&mut self, key: &Arc<LeaseKey>, cause: Cause, out: &mut Effects) {
        let pending =
            PendingPublish { key: Arc::clone(key), waiting: None, is_retry: false, cause };
        self.start_publish(pending, out);
    }

    fn start_publish(&mut self, pending: PendingPublish, out: &mut Effects) {
        self.last_number += 1;
        let number = self.last_number;
        out.extend(self.store.update(&pending.key, |lease| {
            lease.publication = Publication::Pending(number);
            // Only a client's own registration is rolled back. An offered state stays on its sender.
            if pending.waiting.is_none() || pending.is_retry {
                lease.replaced = VecDeque::new();
            }
            lease.unchecked_renewals = 0;
            lease.is_awaited |= pending.waiting.is_some();
            LeaseEffect::Publish {
                number,
                key: Arc::clone(&pending.key),
                holder: lease.holder.clone(),
                text: lease.visible_text(),
                lifetime: lease.terms.lifetime(),
                cause: if lease.is_overdue { Cause::HeartbeatTimeout } else { pending.cause },
            }
        }));
        self.publishing.insert(number, pending);
    }

    /// Returns the offer of a copy if the response to the registration has to wait for it.
    pub(super) fn on_published(
        &mut self,
        now: Instant,
        number: u64,
        result: Result<(), PublishError>,
        out: &mut Effects,
    ) -> Option<OutgoingOffer> {
        let mut pending = self.publishing.remove(&number)?;
        let lease = self.store.get(&pending.key);
        let is_latest = lease.is_some_and(|it| it.publication == Publication::Pending(number));
        // A request that a later one has overtaken still waits for its own success.
        let needs_retry =
            is_latest || pending.waiting.is_some() && lease.is_some_and(|it| !it.is_copy());
        let exceeds_limit = matches!(
            &result,
            Err(PublishError::Refused(why)) if matches!(why.kind, RefusalKind::Busy | RefusalKind::TooLarge)
        );
        let (publication, result) = match result {
            Ok(()) => (Some(Publication::Confirmed), Ok(())),
            Err(PublishError::Superseded(_)) if needs_retry && !pending.is_retry => {
                pending.is_retry = true;
                self.start_publish(pending, out);
                return None;
            }
            // The session keeps it, so it must expire like any other.
            Err(PublishError::Unconfirmed(why)) => (Some(Publication::Unconfirmed), Err(why)),
            Err(PublishError::Superseded(why) | PublishError::Refused(why)) => (None, Err(why)),
        };
        match publication {
            _ if !is_latest => {
                self.store.update(&pending.key, |it| it.on_replaced_result(number, publication));
            }
            Some(stored) => drop(self.store.update(&pending.key, |it| it.on_stored(now, stored))),
            None if exceeds_limit => self.roll_back(now, &pending.key, out),
            None => self.remove(&pending.key, Cause::Refused, out),
        }
        let (call, reply) = pending.waiting?;
        let is_registered = is_latest && result.is_ok();
        let response = Some(self.respond(call, result.map(|()| reply)));
        if is_registered {
            self.end_other_clusters(&pending.key, out);
            if self.store.get(&pending.key).is_some_and(Lease::lacks_copy)
                && let Some(offer) = self.start_offer(now, &pending.key)
            {
                return Some(OutgoingOffer { response, ..offer });
            }
        }
        out.extend(response);
        None
    }

    /// Undoes a registration that exceeds a limit. The session has kept the previous one, if it had any.
    fn roll_back(&mut self, now: Instant, key: &Arc<LeaseKey>, out: &mut Effects) {
        let restored = self
            .store
            .update(key, |it| it.roll_back(now).then(|| (it.publication, it.holder.clone())));
        match restored.flatten() {
            None => self.remove(key, Cause::Refused, out),
            Some((Publication::Copy, holder)) => self.withdraw(key, holder, Cause::Refused, out),
            // An overlapping registration may have been stored while it was not the latest.
            Some((Publication::Confirmed, _)) => self.end_other_clusters(key, out),
            Some((Publication::Pending(_) | Publication::Unconfirmed, _)) => {}
        }
    }

    /// As in Nacos, an address has one instance of a service, and a registration can move it to
    /// another cluster. It also replaces what its user has registered before the key existed.
    fn end_other_clusters(&mut self, key: &Arc<LeaseKey>, out: &mut Effects) {
        let stamp = self.store.get(key).map_or(0, |it| it.stamp);
        let mut others = self.store.find_in_any_cluster(LeaseKey::clone(key));
        if key.client.owner.is_some() {
            let mut former = LeaseKey::clone(key);
            former.client.owner = self.store.former_owner(key);
            let is_of_user = |it: &Lease| it.has_login_of(key.client.owner);
            let found = self.store.find_in_any_cluster(former).into_iter();
            others.extend(found.filter(|it| self.store.get(it).is_some_and(is_of_user)));
        }
        for other in others {
            let is_earlier = |it: &Lease| it.stamp <= stamp && !it.is_awaited;
            if other != *key && self.store.get(&other).is_some_and(is_earlier) {
                self.ended.insert(&other, stamp);
                self.remove(&other, Cause::Replaced, out);
            }
        }
    }

    fn remove(&mut self, key: &Arc<LeaseKey>, cause: Cause, out: &mut Effects) {
        if let Some(lease) = self.store.remove(key).filter(|it| !it.is_copy()) {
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

/// Counts a renewal that publishes nothing, and returns the check that it makes due.
fn check_if_due(key: &Arc<LeaseKey>, lease: &mut Lease) -> Option<LeaseEffect> {
    lease.count_unchecked_renewal().then(|| LeaseEffect::Check {
        key: Arc::clone(key),
        holder: lease.holder.clone(),
        text: lease.visible_text(),
        lifetime: lease.terms.lifetime(),
    })
}
