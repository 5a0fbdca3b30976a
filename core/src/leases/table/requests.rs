//! Carries out the registrations, heartbeats and deregistrations of clients.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{Effects, LeaseTable};
use crate::leases::calls::too_many_requests;
use crate::leases::event::LeaseEffect;
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Freshness, Lease, TextSource};
use crate::leases::message::{CallId, LeaseContent, LeaseWrite};
use crate::leases::request::{LeaseAction, LeaseReply, LeaseTerms};
use crate::limits;

impl LeaseTable {
    /// Carries out a request, and responds at once or when its registration is confirmed.
    pub(in crate::leases) fn write(
        &mut self,
        now: Instant,
        wall_ms: u64,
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
            LeaseAction::Put(terms) => self.put(now, wall_ms, call, &write, terms, out),
            LeaseAction::Renew { in_any_cluster, or_put } => {
                match (self.renew(now, &write, *in_any_cluster, or_put.as_ref(), out), or_put) {
                    (LeaseReply::Unknown, Some(terms)) => {
                        self.put(now, wall_ms, call, &write, terms, out)
                    }
                    (reply, _) => Some(Ok(reply)),
                }
            }
        };
        out.extend(result.map(|result| self.respond(call, result)));
    }

    /// Returns `None` if the response waits for the session, or is not for the client.
    fn put(
        &mut self,
        now: Instant,
        wall_ms: u64,
        call: CallId,
        write: &LeaseWrite,
        terms: &LeaseTerms,
        out: &mut Effects,
    ) -> Option<Result<LeaseReply, Refusal>> {
        let key = LeaseKey::new(&write.request, write.caller.owner_tag());
        let existing = self.store.get(&key);
        let is_renewal = existing.is_some_and(|lease| lease.is_renewed_by(terms, &write.caller));
        let is_change = existing.is_some() && !is_renewal;
        // The other nodes are about to drop this lease, so its client must go there as with a heartbeat.
        let mut is_sent_on = now < self.sending_on_until && existing.is_some();
        if !is_renewal && self.publishing.len() >= limits::LEASE_CALLS_MAX {
            return Some(Err(too_many_requests()));
        }
        // The lease in another cluster that this one replaces may have a stamp ahead of the clock.
        // A provider has no cluster.
        let highest =
            if is_renewal { 0 } else { self.store.highest_stamp_in_any_cluster(key.clone()) };
        let stamp = write.stamp.max(highest);
        let later = match existing {
            Some(lease) => lease.later_change(terms, write.stamp),
            None => self.ended.stamp_of(&key),
        };
        // A forwarded write that predates a deregistration or another text may have been delayed by a
        // fault. Return the later stamp: a sender that still waits repeats the write with it.
        let me = self.homes.me().node;
        if let Some(stamp) = later
            && stamp > write.stamp
            && call.from.node != me
        {
            out.push(LeaseEffect::respond(me, call, LeaseContent::Outranked(stamp)));
            return None;
        }
        let placement = self.homes.place(&key.client.subject);
        let key = self.store.find_or_insert(key, || {
            Lease::new(write.caller.clone(), terms.clone(), placement, later.unwrap_or(0))
        });
        let is_cut_off = self.timers.is_cut_off;
        let written = time_of_write(now, wall_ms, write, call.from.node == me);
        self.store.update(&key, |lease| {
            if is_change {
                lease.save_state();
            }
            if is_cut_off && !is_renewal && !is_sent_on {
                is_sent_on = !lease.try_accept_alone(now, call.from.node);
            }
            lease.freshness =
                Freshness::after_registration(!is_cut_off || is_change && !is_sent_on);
            lease.register(now, write.caller.clone(), terms.clone(), stamp);
            (lease.written_at, lease.text_source) = written;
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
        self.publish_for(call, reply, key, out);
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
            let cause = if lease.terms.mark_healthy() || lease.is_overdue() {
                Some(Cause::HeartbeatResumed)
            } else if lease.is_copy() || has_new_login {
                Some(Cause::Registered)
            } else {
                None
            };
            lease.renew(now, write.stamp);
            lease.traffic = lease.traffic + write.request.traffic(&lease.terms);
            is_disputed |= is_in_touch && lease.needs_registration(described);
            is_disputed |= lease.awaits_repeat() && described.is_some();
            shortest_ms = shortest_ms.min(lease.terms.interval_ms);
            match cause {
                Some(cause) => changed.push((Arc::clone(key), cause)),
                None => out.extend(check_if_due(key, lease)),
            }
        };
        // The same leases as in `resolve`.
        let key_of = |owner| LeaseKey::new(&write.request, owner);
        let owner = write.caller.owner_tag();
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
    pub(in crate::leases) fn offer_ahead_of(&self, write: &LeaseWrite) -> Option<(NodeId, u64)> {
        if write.request.action != LeaseAction::End || write.is_resent {
            return None;
        }
        let lease = self.store.get(self.resolve(write, true).last()?)?;
        let is_offered =
            lease.placement.is_home && lease.terms.needs_copy() || lease.is_misplaced();
        if !is_offered || lease.stamp <= write.stamp {
            return None;
        }
        Some((lease.placement.partner?.node, lease.stamp))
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
}

/// When the client has sent a request. One that this node has received may have waited for its home or for this core.
fn time_of_write(
    now: Instant,
    wall_ms: u64,
    write: &LeaseWrite,
    is_local: bool,
) -> (Instant, TextSource) {
    if is_local {
        (now - Duration::from_millis(wall_ms.saturating_sub(write.stamp)), TextSource::Client)
    } else {
        (now, TextSource::Peer)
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
