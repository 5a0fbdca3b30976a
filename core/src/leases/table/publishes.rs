//! Has the session publish leases, and applies its results.

use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::refusal::RefusalKind;

use super::{Effects, LeaseTable, OutgoingOffer};
use crate::leases::event::{LeaseEffect, PublishError};
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Lease, Publication};
use crate::leases::message::CallId;
use crate::leases::request::LeaseReply;

#[derive(Debug)]
pub(super) struct PendingPublish {
    pub(super) key: Arc<LeaseKey>,
    /// The request that waits for the result, and its reply if that is a success.
    waiting: Option<(CallId, LeaseReply)>,
    is_retry: bool,
    /// The cause, unless the lease is overdue.
    cause: Cause,
}

impl LeaseTable {
    /// Publishes the current state of a lease. No request waits for the result.
    pub(super) fn publish(&mut self, key: &Arc<LeaseKey>, cause: Cause, out: &mut Effects) {
        let pending =
            PendingPublish { key: Arc::clone(key), waiting: None, is_retry: false, cause };
        self.start_publish(pending, out);
    }

    /// Publishes a registration, and responds to `call` when it has a result.
    pub(super) fn publish_for(
        &mut self,
        call: CallId,
        reply: LeaseReply,
        key: Arc<LeaseKey>,
        out: &mut Effects,
    ) {
        let (waiting, cause) = (Some((call, reply)), Cause::Registered);
        self.start_publish(PendingPublish { key, waiting, is_retry: false, cause }, out);
    }

    fn start_publish(&mut self, pending: PendingPublish, out: &mut Effects) {
        self.last_number += 1;
        let number = self.last_number;
        out.extend(self.store.update(&pending.key, |lease| {
            lease.on_publish(number, pending.waiting.is_some());
            // Only a client's own registration is rolled back. An offered state stays on its sender.
            if pending.waiting.is_none() || pending.is_retry {
                lease.forget_saved_states();
            }
            LeaseEffect::Publish {
                number,
                key: Arc::clone(&pending.key),
                holder: lease.holder.clone(),
                text: lease.visible_text(),
                lifetime: lease.lifetime(),
                cause: if lease.is_overdue() { Cause::HeartbeatTimeout } else { pending.cause },
            }
        }));
        self.publishing.insert(number, pending);
    }

    /// Returns the offer of a copy if the response to the registration has to wait for it.
    pub(in crate::leases) fn on_published(
        &mut self,
        now: Instant,
        number: u64,
        result: Result<(), PublishError>,
        out: &mut Effects,
    ) -> Option<OutgoingOffer> {
        let mut pending = self.publishing.remove(&number)?;
        let lease = self.store.get(&pending.key);
        let is_latest =
            lease.is_some_and(|lease| lease.publication().pending_number() == Some(number));
        // A request that a later one has overtaken still waits for its own success.
        let needs_retry =
            is_latest || pending.waiting.is_some() && lease.is_some_and(|lease| !lease.is_copy());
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
                self.store
                    .update(&pending.key, |lease| lease.on_replaced_result(number, publication));
            }
            Some(stored) => {
                self.store.update(&pending.key, |lease| lease.on_stored(now, stored));
            }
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
        if self.store.update(key, |lease| lease.roll_back(now)) != Some(true) {
            return self.remove(key, Cause::Refused, out);
        }
        let Some(lease) = self.store.get(key) else {
            return;
        };
        match lease.publication() {
            Publication::Copy | Publication::AwaitingPartner => {
                self.withdraw(key, lease.holder.clone(), Cause::Refused, out);
            }
            // An overlapping registration may have been stored while it was not the latest.
            Publication::Confirmed => self.end_other_clusters(key, out),
            Publication::Registering(_) | Publication::Publishing(_) | Publication::Unconfirmed => {
            }
        }
    }

    /// As in Nacos, an address has one instance of a service, and a registration can move it to
    /// another cluster. It also replaces what its user has registered before the key existed.
    fn end_other_clusters(&mut self, key: &Arc<LeaseKey>, out: &mut Effects) {
        let stamp = self.store.get(key).map_or(0, |lease| lease.stamp);
        let mut others = self.store.find_in_any_cluster(LeaseKey::clone(key));
        if key.client.owner.is_some() {
            let mut former = LeaseKey::clone(key);
            former.client.owner = self.store.former_owner(key);
            let is_of_user = |lease: &Lease| lease.has_login_of(key.client.owner);
            let found = self.store.find_in_any_cluster(former).into_iter();
            others.extend(found.filter(|other| self.store.get(other).is_some_and(is_of_user)));
        }
        for other in others {
            let is_earlier = |lease: &Lease| lease.stamp <= stamp && !lease.is_registering();
            if other != *key && self.store.get(&other).is_some_and(is_earlier) {
                self.ended.insert(&other, stamp);
                self.remove(&other, Cause::Replaced, out);
            }
        }
    }
}
