//! Removes the publishers that have no session, once their time is up.

use rollcall_cluster::history::Cause;
use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::comeback::{Comeback, ComebackPhase, Outage};
use super::{Retention, countdowns};
use crate::data::report::DataReport;
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter};
use crate::limits;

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
    // Hidden claims go first, so that none takes the place of the listed one.
    for (service, id, removal) in
        writer.state.datums.removals_in(slot, is_expired, false).into_iter().rev()
    {
        writer.remove(now, service, id, &removal, Cause::GraceExpired);
    }
}

/// Removes the awaited publishers whose time is up, in batches. Returns whether the comeback was postponed.
pub(in crate::data) fn expire_awaited(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    out: &mut Vec<Effect>,
) -> bool {
    let retention = &writer.state.retention;
    if retention.awaited_timeout().is_none_or(|at| now.monotonic < at) {
        return false;
    }
    let mut is_postponed = false;
    if let ComebackPhase::Running(comeback) = retention.comeback {
        if comeback.expiry(retention.obstacles) <= now.monotonic {
            is_postponed = end_or_postpone(writer, now, comeback, out);
        } else if retention.countdowns.is_removal_due(now.monotonic, retention.obstacles) {
            // A lease has used up most of its time before this comeback, perhaps behind the same obstacle.
            let until =
                Census::take(writer, comeback).obstacle_end(now.monotonic, comeback, retention);
            writer.state.retention.obstacles.hold_until(until.min(comeback.deadline));
        }
    }
    remove_expired(writer, now);
    countdowns::on_timeout(writer, now);
    is_postponed
}

/// Removes a batch of the publishers whose comeback has ended.
fn remove_expired(writer: &mut ShardWriter<'_, impl Topology>, now: Now) {
    let expired = &mut writer.state.retention.expired_services;
    for service in
        expired.split_off(expired.len().saturating_sub(limits::SERVICES_SETTLED_PER_TURN))
    {
        if let Some(datum) = writer.state.datums.get(&service)
            && writer.topology.may_remove(&service)
        {
            let missing = datum.awaited().filter(|claim| ends_with_comeback(claim));
            let ids = missing.map(|claim| claim.register_id.clone()).collect();
            writer.restart().remove_all(now, &service, ids, Cause::GraceExpired);
        }
    }
}

fn ends_with_comeback(publisher: &Publisher) -> bool {
    publisher.awaits_client() && publisher.registered.lifetime().time_left().is_none()
}

/// Looks for an obstacle at the deadline of a comeback. Returns whether one postpones it.
fn end_or_postpone(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    mut comeback: Comeback,
    out: &mut Vec<Effect>,
) -> bool {
    let census = Census::take(writer, comeback);
    let (retention, is_most_missing) =
        (&mut writer.state.retention, census.is_most_missing(comeback));
    let mut obstacles = retention.obstacles;
    obstacles.hold_until(census.obstacle_end(now.monotonic, comeback, retention));
    let Census { listed, missing, expired, services } = census;
    if comeback.expiry(obstacles) <= now.monotonic {
        retention.comeback = ComebackPhase::Idle;
        retention.expired_services.extend(services);
        let report = DataReport::RestartGraceEnded { removed: expired, awaited: comeback.awaited };
        out.push(Effect::Report(report));
        return false;
    }
    // Publishers that are still returning are no reason for a report.
    if is_most_missing {
        comeback.is_extended = true;
        let awaited = comeback.expected_of(listed);
        out.push(Effect::Report(DataReport::RestartGraceExtended { missing, awaited }));
    }
    (retention.comeback, retention.obstacles) = (ComebackPhase::Running(comeback), obstacles);
    true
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
        let awaits_sessions = comeback.outage == Outage::SessionTier;
        let is_lost = |holder: Holder| {
            awaits_sessions
                && !holder.is_owner()
                && topology.session_of(holder, NodeCore::default()).is_none()
        };
        for (service, datum) in writer.state.datums.iter() {
            if !topology.may_remove(service) {
                continue;
            }
            census.listed += datum.publishers().len();
            if datum.awaited_count == 0 && !awaits_sessions {
                continue;
            }
            for publisher in datum.publishers().iter() {
                let has_time = if publisher.awaits_client() {
                    countdowns::is_running_lease(publisher)
                } else if is_lost(publisher.holder) {
                    false
                } else {
                    continue;
                };
                if has_time {
                    census.listed -= 1;
                } else {
                    census.missing += 1;
                }
                census.expired += usize::from(ends_with_comeback(publisher));
            }
            if datum.awaited_count > 0 {
                census.services.push(service.clone());
            }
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
