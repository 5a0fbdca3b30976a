//! The known limits of `docs/architecture/failures.md`, as exemptions from the checks of the fleet.
//!
//! An *excuse* lets one instance be missing. It begins with a fault that concerns this instance, and ends
//! shortly after a stable cluster has confirmed the instance again.
//!
//! The manual summarizes the limits that involve clocks. Their exact conditions are:
//!
//! - A changed Nacos instance can keep its earlier values for the grace period if its client changes it at a node
//!   whose clock is behind while its previous connection is still open, or if its first node is so overloaded that
//!   it reads the earlier request last.
//! - The Go and Python SDKs miss a change if their node fails between two lists with the same `lastRefTime`, and
//!   their next node has no later time. That needs a clock that is behind, or versions that are ahead after a
//!   restart.
//! - The Go SDK with its optional refresh drops lists after it has left a node whose clock is 8 s or more ahead of
//!   the owner's, until the clock of its next node has caught up. If it moves to such a node during a failover, it
//!   can lose the latest change until its next refresh.

use std::time::Duration;

use rollcall_cluster::slots::{Slot, SlotRow};
use rollcall_core::leases::LeaseReply;
use rollcall_core::limits;
use rollcall_core::virtual_connections::{CallResult, Reply};
use rollcall_protocol::machine::Instant;

use super::checks::{GRACE_TIME, SETTLE_TIME};
use super::go::REFRESH_INTERVAL;
use super::lists::{Consumer, InstanceList};
use super::{App, OpenCall, SDKS, SERVICES, Sdk};
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::SimWorld;

/// Clocks that differ by less cannot make a refresh overtake the next change.
const REFRESH_SKEW_MS_MIN: u64 = 8_000;

impl SimWorld {
    /// Lets an instance be missing until it has registered again.
    pub(super) fn excuse(&mut self, app: usize, reason: Exemption) {
        let provider = &mut self.fleet.apps[app].provider;
        (provider.excuse, provider.listed_at) = (Some(reason), None);
        provider.excused_at = self.now.monotonic;
        provider.excused_until = self.now.monotonic
            + match (SDKS[app], reason) {
                (Sdk::Python, Exemption::HistoryLost) => limits::ClientTimes::SLOW_GRPC.grace,
                _ => GRACE_TIME,
            };
        provider.confirmed_at = None;
        self.renew_within_excuse(app);
    }

    /// Whether an instance may be missing from a list that is `lag` old.
    pub(super) fn is_excused(&self, app: usize, lag: Duration) -> bool {
        let provider = &self.fleet.apps[app].provider;
        let applies = provider.excused_until + lag >= self.now.monotonic;
        provider.excuse.is_some_and(|reason| self.exempts(reason, applies))
    }

    /// Forgets the lists of these slots so far, because no node may remember them. The providers of nodes that are down, or about
    /// to be lost, may be missing.
    pub(in crate::world) fn forget_fleet_history(&mut self, slots: &[Slot], lost_nodes: &[usize]) {
        self.flush_deliveries();
        self.forget_health(slots);
        let survivors = Vec::from_iter((0..self.processes.len()).filter(|&node| {
            !lost_nodes.contains(&node) && self.is_healthy_member(self.node_ids[node])
        }));
        for service in 0..SERVICES {
            if !self.is_in(slots, &self.fleet.services[service]) {
                continue;
            }
            for app in 0..self.fleet.apps.len() {
                self.fleet.apps[app].consumer.forget(service);
                if self.fleet.apps[app].provider.service == service
                    && !survivors.iter().any(|&node| self.is_published_by(app, node))
                {
                    self.excuse(app, Exemption::HistoryLost);
                }
            }
        }
    }

    /// Whether a node has the connection of an application's instance. A lease is only in the copies of its slot.
    fn is_published_by(&self, app: usize, node: usize) -> bool {
        let App { sdk, provider, grpc, .. } = &self.fleet.apps[app];
        sdk.is_grpc()
            && grpc.confirmed == provider.revision
            && grpc.wire.is_some_and(|(target, _)| target.node == node && self.is_alive(target))
    }

    /// Has the leases of slots that have lost every copy renewed before the run ends. Only that restores them.
    pub(in crate::world) fn renew_leases_in(&mut self, slots: &[Slot]) {
        for app in 0..self.fleet.apps.len() {
            if self.is_in(slots, &self.fleet.services[self.fleet.apps[app].provider.service]) {
                self.renew_within_excuse(app);
            }
        }
    }

    /// Forgets the lists that only the deposed owner of a slot knows.
    pub(in crate::world) fn forget_lost_fleet_lists(&mut self, slot: Slot, row: &SlotRow) {
        self.forget_unreplicated_health(slot, row);
        for app in 0..self.fleet.apps.len() {
            for service in 0..SERVICES {
                if let Some(list) = &self.fleet.apps[app].consumer.newest[service]
                    && self.is_lost_list(&self.fleet.services[service], list.version)
                {
                    self.fleet.apps[app].consumer.forget(service);
                }
            }
        }
    }

    /// Notes a response that confirms a lease.
    pub(super) fn note_confirmation(&mut self, call: OpenCall, result: &CallResult) {
        // The cluster that replaces a wiped one learns of the lease at its next renewal.
        let process = self.processes[call.target.node].as_ref();
        if matches!(result, Ok(Reply::Lease(_)))
            && process.is_some_and(|it| it.cluster != self.meta.cluster)
        {
            return self.excuse(call.app, Exemption::LeaseAtIsolatedNode);
        }
        let provider = &mut self.fleet.apps[call.app].provider;
        let confirms = matches!(
            result,
            Ok(Reply::Lease(
                LeaseReply::Registered { .. }
                    | LeaseReply::Renewed { .. }
                    | LeaseReply::FullHeartbeatDue { .. }
            ))
        );
        if !confirms {
            return;
        }
        if call.sent_at > provider.excused_at.max(self.fleet.checks.unstable_at) {
            provider.confirmed_at.get_or_insert(self.now.monotonic);
        }
    }

    /// Begins and ends the excuses of this tick.
    pub(super) fn review_excuses(&mut self) {
        let now = self.now.monotonic;
        let unstable_at = self.fleet.checks.unstable_at;
        let has_settled = |at: Instant| now.since(at.max(unstable_at)) > SETTLE_TIME;
        for (app, sdk) in SDKS.into_iter().enumerate() {
            let App { provider, grpc, .. } = &mut self.fleet.apps[app];
            provider.overridden_at.take_if(|at| !provider.is_offline && has_settled(*at));
            if provider.excused_until <= now {
                continue;
            }
            if sdk.is_grpc() || sdk == Sdk::Persistent {
                let is_confirmed = if sdk.is_grpc() {
                    grpc.wire.is_some() && grpc.confirmed == provider.revision
                } else {
                    provider.is_written
                };
                provider.confirmed_at = is_confirmed.then(|| provider.confirmed_at.unwrap_or(now));
            }
            if provider.confirmed_at.is_some_and(has_settled) {
                provider.excused_until = now;
            }
        }
    }

    /// Whether a replica's copy has shown a registration that no owner has confirmed. A failover may lose it.
    pub(super) fn is_unconfirmed_in_copy(
        &self,
        app: usize,
        list: &InstanceList,
        next: &InstanceList,
    ) -> bool {
        // The lowest bits of a version are those of its owner's epoch.
        let has_new_owner = list.version.number() % 8 != next.version.number() % 8;
        let provider = &self.fleet.apps[app].provider;
        let mut cores = self.processes.iter().flatten().flat_map(|it| &it.workers);
        has_new_owner
            && SDKS[app] != Sdk::Persistent
            && provider.owner_confirmed < provider.wanted_from
            && cores.any(|it| it.engine.observer.copied_versions.contains(&list.version))
    }

    /// A node whose clock is far ahead of the owner's can date a refreshed list after the next change. The
    /// client's next node does not know that, so the SDK drops lists until the clocks have passed that date.
    pub(super) fn note_if_hidden_by_refresh(&mut self, app: usize, list: &InstanceList) {
        let App { consumer, grpc, .. } = &mut self.fleet.apps[app];
        let Some(cached) = &consumer.cache[list.service] else {
            return;
        };
        let is_hidden = cached.encoded_time < list.encoded_time && list.ref_time <= cached.ref_time;
        if !is_hidden
            || consumer.refresh_skew_ms[list.service] < REFRESH_SKEW_MS_MIN
            || grpc.go.has_stored_refresh[list.service]
        {
            return;
        }
        consumer.allow_stale(&cached.clone(), list, self.now.monotonic);
        self.count(Exemption::RefreshedAhead);
    }

    /// Such a node can also lack the change that the client has got from a node that has just failed. Its refresh then
    /// replaces that change. Returns whether this is the case.
    pub(super) fn excuse_if_refreshed_ahead(
        &mut self,
        app: usize,
        node: usize,
        cached: &InstanceList,
        list: &InstanceList,
    ) -> bool {
        let now = self.now.monotonic;
        let is_ahead = |other_ms: &u64| self.skews_ms[node] >= other_ms + REFRESH_SKEW_MS_MIN;
        let is_excused = self.skews_ms.iter().any(is_ahead)
            && now.since(self.exited_at) < SETTLE_TIME
            && !self.fleet.apps[app].grpc.go.has_stored_refresh[list.service];
        if is_excused {
            self.fleet.apps[app].consumer.allow_stale(cached, list, now);
        }
        self.exempts(Exemption::RefreshedAhead, is_excused)
    }
}

impl Consumer {
    /// Lets the instances in which two lists differ be out of date until the next refresh.
    fn allow_stale(&mut self, one: &InstanceList, other: &InstanceList, now: Instant) {
        for app in (0..SDKS.len()).filter(|it| one.instances.get(it) != other.instances.get(it)) {
            self.stale_until[app] = now + REFRESH_INTERVAL + SETTLE_TIME;
        }
    }
}
