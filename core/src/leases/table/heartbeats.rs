//! Carries out the heartbeats of Nacos instances.
//!
//! An instance stays listed when its home fails or restarts. The next home takes it from the list, because a client that is
//! told to register again does so from the data of its heartbeats. That would enable a disabled instance, and undo a script's change.

use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::requests::{NewText, check_if_due};
use super::{Effects, LeaseTable};
use crate::leases::calls::too_many_requests;
use crate::leases::event::{LeaseEffect, Listing};
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Finding, Heartbeats, Lease, TextSource};
use crate::leases::message::{CallId, LeaseWrite};
use crate::leases::request::{LeaseAction, LeaseReply, LeaseTerms};
use crate::limits;

/// The result of a heartbeat for a known lease.
enum Renewal {
    Done(LeaseReply),
    /// The lease must be registered with these terms.
    Register(LeaseTerms, Heartbeats),
}

impl LeaseTable {
    pub(super) fn on_heartbeat(
        &mut self,
        now: Instant,
        wall_ms: u64,
        call: CallId,
        write: LeaseWrite,
        out: &mut Effects,
    ) {
        if self.try_renew(now, wall_ms, call, &write, out) {
            return;
        }
        if self.unknown.len() >= limits::LEASE_CALLS_MAX {
            return out.push(self.respond(call, Err(too_many_requests())));
        }
        self.last_number += 1;
        let key = Box::new(LeaseKey::new(&write.request, write.caller.owner_tag()));
        let (number, caller) = (self.last_number, write.caller.clone());
        out.push(LeaseEffect::FindListed { number, key, caller });
        self.unknown.insert(number, (call, write));
    }

    /// Continues the heartbeat of a lease that was unknown.
    pub(in crate::leases) fn on_listed(
        &mut self,
        now: Instant,
        wall_ms: u64,
        number: u64,
        listing: &Listing,
        out: &mut Effects,
    ) {
        let Some((call, mut write)) = self.unknown.remove(&number) else {
            return;
        };
        if self.try_renew(now, wall_ms, call, &write, out) {
            return;
        }
        // The client may have registered behind a partition, where it can also renew.
        let is_sent_on = self.timers.is_cut_off && full_heartbeat(&write).is_none();
        let listed = match listing {
            Listing::Found(listed) => self.adopt_listed(&mut write, listed).zip(Some(listed)),
            Listing::Absent => None,
            Listing::AbsentFromLastKnown if !is_sent_on => None,
            Listing::AbsentFromLastKnown | Listing::Unknown => {
                let reason = "the list of the service is not available here; retry";
                let refusal = Refusal::new(RefusalKind::Unavailable, reason);
                return out.push(self.respond(call, Err(refusal)));
            }
        };
        let result = match (listed, full_heartbeat(&write)) {
            (Some((mut terms, listed)), full) => {
                let mut heartbeats = Heartbeats::of_listed(listed.registered.lifetime());
                // Any text that a client has sent to another node is at least as recent.
                let mut written_at = Instant::default();
                if let Some(Finding::Missed(later)) = full.map(|it| heartbeats.on_full(&terms, it))
                {
                    (terms, written_at) = (later, now);
                }
                let text = NewText {
                    terms: &terms,
                    written_at,
                    source: TextSource::Peer,
                    heartbeats: Some(heartbeats),
                };
                self.put(now, call, &write, text, out)
            }
            (None, Some(terms)) => {
                let text = NewText::of_request(now, wall_ms, &write, terms, self.is_local(call));
                self.put(now, call, &write, text, out)
            }
            // This makes the client register again.
            (None, None) => Some(Ok(LeaseReply::Unknown)),
        };
        out.extend(result.map(|result| self.respond(call, result)));
    }

    /// Directs a heartbeat to a listed instance and returns its terms, unless it is no lease, or the list has yet to show its deregistration.
    fn adopt_listed(&self, write: &mut LeaseWrite, listed: &Publisher) -> Option<LeaseTerms> {
        let key = LeaseKey::new(&write.request, write.caller.owner_tag());
        let listed_ms = listed.registered.wall_ms() + limits::DEREGISTRATION_SKEW_MS.unsigned_abs();
        let instance = Instance::parse(&listed.boxes.texts().flatten().next()?.to_string_lossy())?;
        let listed_key = LeaseKey { cluster: instance.cluster.as_str().into(), ..key.clone() };
        let ended = self.ended.stamp_of(&key).max(self.ended.stamp_of(&listed_key));
        let has_ended = ended >= Some(listed_ms.min(write.stamp));
        if has_ended || !instance.ephemeral || listed.holder.connect_id.is_grpc() {
            return None;
        }
        if listed_key != key {
            write.request.cluster = listed_key.cluster;
            write.request.action = LeaseAction::Renew { in_any_cluster: true, or_put: None };
        }
        Some(LeaseTerms::of_instance(&Instance { healthy: true, ..instance }))
    }

    fn is_local(&self, call: CallId) -> bool {
        call.from.node == self.homes.me().node
    }

    /// Returns false if the lease is unknown.
    fn try_renew(
        &mut self,
        now: Instant,
        wall_ms: u64,
        call: CallId,
        write: &LeaseWrite,
        out: &mut Effects,
    ) -> bool {
        let result = match self.renew(now, write, out) {
            None => return false,
            Some(Renewal::Done(reply)) => Some(Ok(reply)),
            Some(Renewal::Register(terms, heartbeats)) => {
                let text = NewText::of_request(now, wall_ms, write, &terms, self.is_local(call));
                self.put(now, call, write, NewText { heartbeats: Some(heartbeats), ..text }, out)
            }
        };
        out.extend(result.map(|result| self.respond(call, result)));
        true
    }

    fn renew(&mut self, now: Instant, write: &LeaseWrite, out: &mut Effects) -> Option<Renewal> {
        // A registration here would not be listed on the other nodes.
        let is_in_touch = !self.timers.is_cut_off && !self.is_moving(now);
        let (mut interval_ms, mut is_full_due, mut registration) = (u32::MAX, false, None);
        let mut changed = Vec::new();
        let mut renew = |key: &Arc<LeaseKey>, lease: &mut Lease| {
            let full = full_heartbeat(write).filter(|_| key.cluster == write.request.cluster);
            let has_recovered = lease.terms.mark_healthy() || lease.is_overdue();
            let finding = match full {
                Some(full) if is_in_touch => lease.heartbeats.on_full(&lease.terms, full),
                _ => Finding::Nothing,
            };
            let has_new_login = lease.adopt_login(&write.caller);
            let cause = if has_recovered {
                Some(Cause::HeartbeatResumed)
            } else if lease.is_copy() || has_new_login || matches!(finding, Finding::OtherLifetime)
            {
                Some(Cause::Registered)
            } else {
                None
            };
            lease.renew(now, write.stamp);
            lease.traffic = lease.traffic + write.request.traffic(&lease.terms);
            if let Finding::Missed(terms) = finding {
                registration = Some(Renewal::Register(terms, lease.heartbeats));
            } else if lease.awaits_repeat() && full.is_some() {
                registration = Some(Renewal::Register(lease.terms.clone(), lease.heartbeats));
            }
            is_full_due |= is_in_touch && lease.heartbeats.take_request();
            interval_ms = interval_ms.min(lease.terms.interval_ms);
            match cause {
                Some(cause) => changed.push((Arc::clone(key), cause)),
                None => out.extend(check_if_due(key, lease)),
            }
        };
        // The same leases as in `resolve`.
        let in_any_cluster =
            matches!(write.request.action, LeaseAction::Renew { in_any_cluster: true, .. });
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
        let reply = match is_full_due {
            true => LeaseReply::FullHeartbeatDue { interval_ms },
            false => LeaseReply::Renewed { interval_ms },
        };
        is_known.then(|| registration.unwrap_or(Renewal::Done(reply)))
    }
}

/// The instance that a heartbeat describes, if it does.
fn full_heartbeat(write: &LeaseWrite) -> Option<&LeaseTerms> {
    match &write.request.action {
        LeaseAction::Renew { or_put, .. } => or_put.as_ref(),
        _ => None,
    }
}
