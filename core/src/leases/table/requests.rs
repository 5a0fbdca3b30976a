//! Carries out the registrations and deregistrations of clients.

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
use crate::leases::lease::{Freshness, Heartbeats, Lease, TextSource};
use crate::leases::message::{CallId, LeaseContent, LeaseWrite};
use crate::leases::request::{LeaseAction, LeaseReply, LeaseTerms};
use crate::limits;

/// The terms that a lease is about to get, and what orders them against those on other nodes.
#[derive(Clone, Copy)]
pub(super) struct NewText<'a> {
    pub(super) terms: &'a LeaseTerms,
    pub(super) written_at: Instant,
    pub(super) source: TextSource,
    /// Set if the client has not sent exactly these terms.
    pub(super) heartbeats: Option<Heartbeats>,
}

impl<'a> NewText<'a> {
    /// A request that this node has received may have waited for its home or for this core.
    pub(super) fn of_request(
        now: Instant,
        wall_ms: u64,
        write: &LeaseWrite,
        terms: &'a LeaseTerms,
        is_local: bool,
    ) -> Self {
        let (written_at, source) = if is_local {
            (now - Duration::from_millis(wall_ms.saturating_sub(write.stamp)), TextSource::Client)
        } else {
            (now, TextSource::Peer)
        };
        Self { terms, written_at, source, heartbeats: None }
    }
}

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
            LeaseAction::Put(terms) => {
                let text = NewText::of_request(now, wall_ms, &write, terms, !is_remote);
                self.put(now, call, &write, text, out)
            }
            LeaseAction::Renew { .. } => return self.on_heartbeat(now, wall_ms, call, write, out),
        };
        out.extend(result.map(|result| self.respond(call, result)));
    }

    /// Returns `None` if the response waits for the session, or is not for the client.
    pub(super) fn put(
        &mut self,
        now: Instant,
        call: CallId,
        write: &LeaseWrite,
        text: NewText<'_>,
        out: &mut Effects,
    ) -> Option<Result<LeaseReply, Refusal>> {
        let (key, terms) = (LeaseKey::new(&write.request, write.caller.owner_tag()), text.terms);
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
            (lease.written_at, lease.text_source) = (text.written_at, text.source);
            lease.heartbeats = text.heartbeats.unwrap_or(lease.heartbeats);
            lease.traffic = lease.traffic + write.request.traffic(terms);
        });
        let interval_ms = terms.interval_ms;
        if is_renewal {
            out.extend(self.store.update(&key, |lease| check_if_due(&key, lease)).flatten());
            return Some(Ok(LeaseReply::Renewed { interval_ms }));
        }
        let reply = if is_sent_on {
            LeaseReply::Renewed { interval_ms }
        } else if text.heartbeats.is_some() {
            LeaseReply::FullHeartbeatDue { interval_ms }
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

/// Counts a renewal that publishes nothing, and returns the check that it makes due.
pub(super) fn check_if_due(key: &Arc<LeaseKey>, lease: &mut Lease) -> Option<LeaseEffect> {
    lease.count_unchecked_renewal().then(|| LeaseEffect::Check {
        key: Arc::clone(key),
        holder: lease.holder.clone(),
        text: lease.visible_text(),
        lifetime: lease.lifetime(),
    })
}
