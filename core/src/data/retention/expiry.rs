//! Removes the publishers that have no session, once their time is up.

use crate::cluster::slots::Slot;
use crate::history::Cause;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::lifetime::Lifetime;
use crate::model::names::{DataInfoId, NodeCore};
use crate::model::publisher::{Holder, Publisher};

use super::comeback::Comeback;
use super::{Retention, countdowns};
use crate::data::report::DataReport;
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter};

/// Removes the expired claims of lost sessions from a slot that this shard serves.
pub(in crate::data) fn expire_sessions(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    slot: Slot,
) {
    let retention = &mut writer.state.retention;
    let (lost, obstacles) = (&mut retention.lost_sessions, retention.obstacles);
    if lost.defers(now.monotonic, slot) {
        return;
    }
    let is_expired =
        |holder| lost.expiry(slot, holder, obstacles).is_some_and(|at| at <= now.monotonic);
    // Hidden claims go first, so that it is the listed one which may stay for its TTL.
    for (service, id, removal) in
        writer.state.datums.removals_in(slot, is_expired, false).into_iter().rev()
    {
        if !countdowns::try_adopt(writer, now, &service, &id, removal.holder) {
            writer.remove(now, service, id, &removal, Cause::GraceExpired);
        }
    }
}

/// Removes the awaited publishers whose time is up, in batches. Returns whether the comeback was postponed.
pub(in crate::data) fn expire_awaited(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    out: &mut Vec<Effect>,
) -> bool {
    let retention = &mut writer.state.retention;
    if retention.awaited_timeout().is_none_or(|at| now.monotonic < at) {
        return false;
    }
    let due = retention.comeback.take_if(|it| it.expiry(retention.obstacles) <= now.monotonic);
    if let Some(comeback) = due {
        out.extend(end_or_postpone(writer, now, comeback).map(Effect::Report));
    } else if let Some(comeback) = retention.comeback
        && retention.countdowns.is_removal_due(now.monotonic, retention.obstacles)
    {
        // A lease has used up most of its time before this comeback, perhaps behind the same obstacle.
        let until = Census::take(writer, comeback).obstacle_end(
            now.monotonic,
            comeback,
            &writer.state.retention,
        );
        writer.state.retention.obstacles.hold_until(until.min(comeback.deadline));
    }
    let expired = &mut writer.state.retention.expired_services;
    for service in
        expired.split_off(expired.len().saturating_sub(limits::SERVICES_SETTLED_PER_TURN))
    {
        let datum =
            writer.state.datums.get(&service).filter(|_| writer.topology.may_remove(&service));
        let missing =
            datum.into_iter().flat_map(|it| it.awaited()).filter(|it| ends_with_comeback(it));
        let ids = missing.map(|it| it.register_id.clone()).collect();
        writer.restart().remove_all(now, &service, ids, Cause::GraceExpired);
    }
    countdowns::on_timeout(writer, now);
    due.is_some() && writer.state.retention.comeback.is_some()
}

fn ends_with_comeback(publisher: &Publisher) -> bool {
    publisher.awaits_client() && publisher.registered.lifetime() == Lifetime::Default
}

/// Looks for an obstacle at the deadline of a comeback. Returns no report if publishers are still returning.
fn end_or_postpone(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    mut comeback: Comeback,
) -> Option<DataReport> {
    let census = Census::take(writer, comeback);
    let (retention, is_most_missing) =
        (&mut writer.state.retention, census.is_most_missing(comeback));
    let mut obstacles = retention.obstacles;
    obstacles.hold_until(census.obstacle_end(now.monotonic, comeback, retention));
    let Census { listed, missing, expired, services } = census;
    if comeback.expiry(obstacles) <= now.monotonic {
        retention.expired_services.extend(services);
        return Some(DataReport::RestartGraceEnded { removed: expired, awaited: comeback.awaited });
    }
    comeback.is_extended |= is_most_missing;
    (retention.comeback, retention.obstacles) = (Some(comeback), obstacles);
    is_most_missing.then_some(DataReport::RestartGraceExtended {
        missing,
        awaited: comeback.expected_of(listed),
    })
}

/// The publishers that this shard may remove, apart from the leases that need not have returned yet.
#[derive(Default)]
struct Census {
    listed: usize,
    missing: usize,
    /// The missing ones that have no deadline of their own, and their services.
    expired: usize,
    services: Vec<DataInfoId>,
}

impl Census {
    fn take(writer: &ShardWriter<'_, impl Topology>, comeback: Comeback) -> Self {
        let (mut census, topology) = (Self::default(), &*writer.topology);
        let return_grace = Some(writer.state.retention.return_grace);
        let is_lost = |holder| {
            comeback.awaits_sessions
                && holder != Holder::OWNER
                && topology.session_of(holder, NodeCore::default()).is_none()
        };
        for (service, datum) in writer.state.datums.iter().filter(|(it, _)| topology.may_remove(it))
        {
            census.listed += datum.publishers().len();
            if datum.awaited_count == 0 && !comeback.awaits_sessions {
                continue;
            }
            for publisher in
                datum.publishers().iter().filter(|it| it.awaits_client() || is_lost(it.holder))
            {
                let has_time = if publisher.awaits_client() {
                    countdowns::is_running_lease(publisher)
                } else {
                    publisher.registered.lifetime().lease_left() > return_grace
                };
                census.listed -= usize::from(has_time);
                census.missing += usize::from(!has_time);
                census.expired += usize::from(ends_with_comeback(publisher));
            }
            census.services.extend((datum.awaited_count > 0).then(|| service.clone()));
        }
        census
    }

    fn is_most_missing(&self, comeback: Comeback) -> bool {
        let expected = comeback.expected_of(self.listed);
        expected >= limits::RESTART_GRACE_PUBLISHERS_MIN && self.missing * 2 > expected
    }

    /// Until when the missing publishers count as hindered.
    fn obstacle_end(&self, now: Instant, comeback: Comeback, retention: &Retention) -> Instant {
        if self.is_most_missing(comeback) {
            now + retention.return_grace
        } else if self.missing > 0 {
            retention.returning_until
        } else {
            Instant::default()
        }
    }
}
