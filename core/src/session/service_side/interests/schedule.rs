//! Decides when the bodies of a watched service are sent: at once, merged, paced, or for a read.

use std::collections::BTreeSet;

use bytes::Bytes;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name};
use rollcall_protocol::model::version::DatumVersion;

use super::failover::AvailabilityCheck;
use super::sender::{BodySender, Outcome};
use super::{InterestAction, Interests, ListRules, WaitingRead};
use crate::limits;
use crate::query::topic::Projection;
use crate::session::core_message::{ListRead, ReadKind};

impl Interests {
    /// Schedules a body for a core that dropped it.
    pub(in crate::session::service_side) fn request_body(
        &mut self,
        core: CoreId,
        data_info_id: DataInfoId,
        projection: Projection,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        watched.waiting.insert((projection, core));
        if watched.shown().is_some() {
            self.mark_changed(data_info_id);
        }
    }

    /// The cached body of the owner's current list, if its version is at least `floor`.
    pub(in crate::session::service_side) fn look_up(
        &mut self,
        now: Instant,
        core: CoreId,
        id: &DataInfoId,
        projection: &Projection,
        floor: DatumVersion,
    ) -> Option<Bytes> {
        let watched = self.watched.get_mut(id)?;
        let version = watched.view.as_ref()?.projection_version(projection);
        // A core that has missed this body could push an older one after the response.
        let is_behind =
            self.congested.contains_key(&core) || watched.waiting.iter().any(|it| it.1 == core);
        if version < floor || watched.overlay.is_some() || is_behind {
            return None;
        }
        watched.expiry.restart(now);
        watched.bodies.get(projection)?.bytes_of(version)
    }

    /// Notes that a looked-up list gets a `lastRefTime` by this clock. The next list must exceed that.
    pub(in crate::session::service_side) fn on_refresh(&mut self, id: &DataInfoId, wall_ms: u64) {
        if let Some(watched) = self.watched.get_mut(id) {
            watched.ref_times.on_refresh(wall_ms);
        }
    }

    /// Lets a read bypass the pacing of a list. A long poll waits for the next push, if its barrier lasts that long.
    pub(in crate::session::service_side) fn on_read(
        &mut self,
        now: Instant,
        id: &DataInfoId,
        read: &ListRead,
        waiting: WaitingRead,
    ) {
        let Some(watched) = self.watched.get_mut(id) else {
            return;
        };
        let Some(body) = watched.bodies.get_mut(&read.projection) else {
            watched.first_read_floor = watched.first_read_floor.max(waiting.floor);
            return;
        };
        let Some(pace) = &mut body.pace else {
            body.read_floor = body.read_floor.max(waiting.floor);
            return;
        };
        if !(read.kind == ReadKind::LongPoll
            && pace.until.since(now) <= limits::READ_BARRIER_TIMEOUT / 2)
            && pace.add_read(waiting, read.kind)
        {
            self.mark_changed(id.clone());
        }
    }

    /// Holds back the bodies for a core whose channel is full.
    pub(in crate::session::service_side) fn on_congested(&mut self, core: CoreId) {
        self.congested.entry(core).or_default();
    }

    /// Schedules the bodies that a core missed while its channel was full.
    pub(in crate::session::service_side) fn on_uncongested(&mut self, core: CoreId) {
        for (data_info_id, projection) in self.congested.remove(&core).into_iter().flatten() {
            self.request_body(core, data_info_id, projection);
        }
    }

    pub(super) fn send_due_bodies(
        &mut self,
        now: Instant,
        is_degraded: &dyn Fn(&DataInfoId) -> bool,
        rules: ListRules<'_>,
        stats: &mut Stats,
        actions: &mut Vec<InterestAction>,
    ) {
        while let Some(id) = pop_due(&mut self.postponed, now) {
            if let Some(watched) = self.watched.get_mut(&id) {
                watched.postponed_until = None;
            }
            // Bounded by the watched services: each is in `changed` or `postponed` at most once.
            self.changed.push_back(id);
        }
        while let Some(id) = pop_due(&mut self.held, now) {
            if self.watched.get(&id).is_some_and(|it| it.ref_times.is_holding()) {
                self.mark_changed(id);
            }
        }
        while let Some(id) = pop_due(&mut self.resumed, now) {
            self.mark_changed(id);
        }
        while let Some(id) = self.changed.pop_front() {
            if !self.postpone(now, &id) {
                self.send_bodies(now, &id, is_degraded, rules, stats, actions);
            }
        }
    }

    /// Postpones a service whose bodies were sent too recently, unless a core is waiting for one.
    /// Returns whether it did.
    fn postpone(&mut self, now: Instant, data_info_id: &DataInfoId) -> bool {
        let Some(watched) = self.watched.get_mut(data_info_id) else {
            return false;
        };
        let until = watched
            .merges_until
            .filter(|until| *until > now)
            .filter(|_| watched.waiting.is_empty());
        if let Some(until) = until {
            watched.postponed_until = Some(until);
            self.postponed.insert((until, data_info_id.clone()));
        }
        until.is_some()
    }

    pub(super) fn mark_changed(&mut self, data_info_id: DataInfoId) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        // Bounded by the watched services: each is in `changed` or `postponed` at most once.
        if !std::mem::replace(&mut watched.is_changed, true) {
            self.changed.push_back(data_info_id);
        } else if !watched.waiting.is_empty()
            && let Some(at) = watched.postponed_until.take()
        {
            self.postponed.remove(&(at, data_info_id.clone()));
            self.changed.push_back(data_info_id);
        }
    }

    #[cold]
    fn decide_failover(
        &mut self,
        now: Instant,
        check: AvailabilityCheck<'_>,
        actions: &mut Vec<InterestAction>,
    ) {
        let id = check.service;
        let Some(watched) = self.watched.get_mut(id) else {
            return;
        };
        let local = watched.overlay.as_deref().or(watched.view.as_ref());
        let (Some(failover), Some(local)) = (&mut watched.failover, local) else {
            return;
        };
        watched.interested.keys().chain(watched.bodies.keys()).for_each(|it| failover.serve(it));
        let decision = failover.decide(now, local, check);
        if decision.needs_version {
            actions.push(InterestAction::RenewForFailover(id.clone()));
        }
        if decision.has_switched {
            let center = failover.in_use().map(|it| Name::clone(&it.center));
            actions.push(InterestAction::FailoverChanged(id.clone(), center));
        }
        actions.extend(decision.sought.into_iter().map(|it| InterestAction::Seek(it, id.clone())));
        if let Some(at) = decision.repeats_at {
            // Bounded by the watched services: each adds the same time until that has come.
            self.resumed.insert((at, id.clone()));
        }
        if failover.is_unused() {
            watched.failover = None;
            self.with_failover.remove(id);
        }
    }

    /// Sends the bodies of a changed service, and schedules those that must wait.
    fn send_bodies(
        &mut self,
        now: Instant,
        id: &DataInfoId,
        is_degraded: &dyn Fn(&DataInfoId) -> bool,
        rules: ListRules<'_>,
        stats: &mut Stats,
        actions: &mut Vec<InterestAction>,
    ) {
        if !self.with_failover.is_empty() {
            self.decide_failover(now, AvailabilityCheck { service: id, rules }, actions);
        }
        let Some(watched) = self.watched.get_mut(id) else {
            return;
        };
        let hold = watched.hold_nacos_lists(now, rules.meta).filter(|_| !is_degraded(id));
        if let Some(hold) = hold {
            hold.schedule(id, &mut self.held, actions);
        }
        let sender = BodySender {
            now,
            id,
            rules,
            is_degraded,
            holds_nacos_lists: hold.is_some(),
            cache: &mut self.cache,
            congested: &mut self.congested,
            stats,
            actions,
            outcome: Outcome::default(),
        };
        let outcome = sender.send(watched);
        if let Some(at) = outcome.resumes_at {
            // Bounded by the projections of the watched services: each adds the same time until that has come.
            self.resumed.insert((at, id.clone()));
        }
        if outcome.is_merging
            && let Some(until) = watched.defer_until_merged()
        {
            self.postponed.insert((until, id.clone()));
        }
    }
}

fn pop_due(services: &mut BTreeSet<(Instant, DataInfoId)>, now: Instant) -> Option<DataInfoId> {
    services.first().filter(|(at, _)| *at <= now)?;
    services.pop_first().map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rollcall_meta_core::MetaState;
    use rollcall_protocol::model::publisher::Publisher;
    use rollcall_protocol::support::tables::Seed;

    use super::*;
    use crate::session::SessionOptions;
    use crate::session::core_message::ToSocket;

    #[test]
    fn a_read_is_not_paced_if_its_list_becomes_long_while_it_waits() {
        let (options, meta) = (SessionOptions::default(), MetaState::default());
        let rules = ListRules { options: &options, meta: &meta, overrides: None };
        let (id, core, start) = (DataInfoId::new("s", "", "G"), CoreId(0), Instant::default());
        let version = |number: u64| (0..number).fold(DatumVersion::UNKNOWN, |it, _| it.successor());
        let is_sent = |interests: &mut Interests, number, bytes| {
            let list = vec![Arc::new(Publisher::sample(&[&"x".repeat(bytes)]))];
            let mut actions = Vec::new();
            interests.on_snapshot(id.clone(), version(number), list, &mut actions);
            interests.send_due_bodies(
                start + Duration::from_millis(10 * number),
                &|_| false,
                rules,
                &mut Stats::default(),
                &mut actions,
            );
            matches!(actions[..], [InterestAction::ToSocket(_, ToSocket::Body { .. })])
        };
        for is_first_read in [false, true] {
            let mut interests = Interests::new(Seed(1), &options);
            interests.watch(start, core, id.clone(), Projection::Json, &mut Vec::new());
            assert!(is_first_read || is_sent(&mut interests, 1, 1));

            let read =
                ListRead { projection: Projection::Json, kind: ReadKind::Query, fallback: None };
            interests.on_read(
                start,
                &id,
                &read,
                WaitingRead { core, number: 1, floor: version(3) },
            );

            assert!(!is_first_read || is_sent(&mut interests, 1, 1));
            let sent =
                [2, 3, 4].map(|it| is_sent(&mut interests, it, limits::PACED_LIST_BYTES_MIN));
            assert_eq!(sent, [true, true, false]);
        }
    }
}
