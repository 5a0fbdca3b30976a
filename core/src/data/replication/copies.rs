//! Decides whether this shard's copy of a list may answer a read that the owner has left waiting.
//!
//! The copy keeps its version, so it must be a whole list that an owner has replicated.
//!
//! A replica other than the first can lack the last changes, so it never answers a lookup with an empty list. An
//! owner that has lost contact with all its replicas may have been replaced, so it withholds any list that it has
//! changed since then.

use rollcall_cluster::resync::VisibleList;
use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use super::cluster::ShardCluster;
use crate::data::ShardState;
use crate::data::datum::Datum;
use crate::data::topology::Topology;
use crate::limits;

/// The list of a service, unless it may be partial or unconfirmed.
pub(super) fn usable_copy(
    state: &ShardState,
    cluster: &ShardCluster,
    now: Instant,
    service: DataInfoId,
) -> Option<VisibleList> {
    if !cluster.has_whole_slot(&service) || cluster.may_be_outdated(&service) {
        return None;
    }
    // Only an owner can issue a version above the evicted one.
    if state.may_have_evicted(now, &service) {
        return None;
    }
    let datum = state.datums.get(&service);
    let version = datum.map_or(DatumVersion::UNKNOWN, Datum::version);
    // An owner whose first replica is silent may have been replaced. Its own changes would then outrank
    // the lists of its successor.
    let slot = cluster.table.slot_of(&service);
    let owned = cluster.owned(slot);
    if owned.is_some_and(|it| version > it.replicated_version) {
        return None;
    }
    // Any other node may have missed a confirmed registration, and an empty list does the most harm.
    let has_all_confirmed = cluster.table.row(slot).first_replica == Some(cluster.identity.me.node)
        || owned.is_some_and(|it| !it.is_complete());
    let is_empty = datum.is_none_or(|it| it.publishers().is_empty());
    if is_empty && !has_all_confirmed {
        return None;
    }
    let is_recovering =
        state.retention.recovery.is_withholding() || now < cluster.owners_withhold_until;
    if is_recovering && (is_empty || datum.is_some_and(|it| it.awaited_count > 0)) {
        return None;
    }
    Some(VisibleList {
        data_info_id: service,
        version,
        publishers: datum.into_iter().flat_map(|it| it.publishers().iter()).cloned().collect(),
    })
}

/// Notes a slot that its owner has recovered. A replica does not know whether that was after a power
/// loss, and must not reveal the lists that the owner withholds then.
pub(super) fn on_snapshot(cluster: &mut ShardCluster, now: Instant, slot: Slot) {
    if !cluster.table.row(slot).is_clean_takeover {
        cluster.owners_withhold_until = now + limits::WITHHELD_AFTER_POWER_LOSS;
    }
}
