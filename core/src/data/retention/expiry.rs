//! Removes the publishers whose grace period in a cluster has ended.

use crate::cluster::deadlines::GraceGroup;
use crate::cluster::slots::Slot;
use crate::history::Cause;
use crate::machine::Now;

use super::graces::ReplayedCounts;
use crate::data::ShardWriter;
use crate::data::report::DataReport;
use crate::data::topology::Topology;

/// Removes the expired claims of lost sessions from a slot that this shard serves.
pub(in crate::data) fn expire_sessions(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    slot: Slot,
) {
    let state = &mut *writer.state;
    let ended_through = state.retention.ended_through(now);
    let expired = state.retention.cluster_graces.expired_in(ended_through, slot);
    if expired.is_empty() {
        return;
    }
    let silent = &state.retention.cluster_graces.silent;
    let is_expired =
        |holder| expired.contains(&GraceGroup::of(holder)) && !silent.awaits(ended_through, holder);
    for (service, register_id, removal) in state.datums.removals_in(slot, is_expired, false) {
        writer.remove(now, service, register_id, &removal, Cause::GraceExpired);
    }
}

/// Removes the replayed publishers that have not come back, or extends their grace period. `slots` are
/// all that this shard serves. Returns no report if the period goes on because publishers are still returning.
pub(in crate::data) fn expire_replayed(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    slots: &[Slot],
) -> Option<DataReport> {
    let state = &mut *writer.state;
    let mut counts = ReplayedCounts { listed: 0, missing: 0 };
    let mut missing = Vec::new();
    for service in slots.iter().flat_map(|&it| state.datums.ids_in_slot(it)) {
        let Some(datum) = state.datums.get(&service) else {
            continue;
        };
        let awaited: Vec<_> = datum.awaited().map(|it| it.register_id.clone()).collect();
        counts.listed += datum.publishers().len();
        counts.missing += awaited.len();
        if !awaited.is_empty() {
            missing.push((service, awaited));
        }
    }
    let (grace, returning_until) = (state.retention.return_grace, state.retention.returning_until);
    let ended_through = state.retention.ended_through(now);
    let graces = &mut state.retention.cluster_graces;
    if let Some(report) = graces.try_extend(now.monotonic, grace, counts) {
        return Some(report);
    }
    if counts.missing > 0 && graces.try_postpone(ended_through, returning_until) {
        return None;
    }
    let awaited = graces.end_replayed();
    for (service, register_ids) in missing {
        writer.restart().remove_all(now, &service, register_ids, Cause::GraceExpired);
    }
    Some(DataReport::RestartGraceEnded { removed: counts.missing, awaited })
}
