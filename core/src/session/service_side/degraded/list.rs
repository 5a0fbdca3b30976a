//! The content of a degraded list: the last known list of a service, with the registrations and
//! removals of this node's clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::Removal;
use rollcall_protocol::list_size::{ListMeter, ListScale};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use super::leases::LocalLeases;
use crate::limits;
use crate::session::identity::SessionIdentity;

/// Where a last known list comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListSource {
    /// The session's view, or another node's copy. Its holders may be outdated, because no notice follows when a client
    /// moves to another node.
    View,
    /// The copy that this core's shard owns or replicates.
    Shard,
}

#[derive(Debug)]
struct KnownList {
    source: ListSource,
    version: DatumVersion,
    publishers: Publishers,
}

/// What a degraded list is built from, besides the local claims.
#[derive(Debug, Default)]
pub(super) struct DegradedList {
    /// The newest list seen. It is retained, because the shard may drop its copy.
    base: Option<KnownList>,
    /// The local removals that apply to `base`.
    removed: BTreeMap<RegisterId, (Holder, Precedence)>,
    /// The publishers of `base` that have registered here since the owner fell silent.
    registered: BTreeSet<RegisterId>,
    /// The local claims in the latest list. Those of clients that were sent away end with the isolation, and the
    /// owner may get them from another node a moment later.
    merged: Vec<Arc<Publisher>>,
}

/// A last known list with the local changes.
pub(super) struct MergedList {
    pub(super) publishers: Publishers,
    /// The local claims that an owner would have no room for.
    pub(super) omitted: BTreeSet<RegisterId>,
}

impl DegradedList {
    /// The last known list, if there is one.
    pub(super) fn base(&self) -> Option<&Publishers> {
        self.base.as_ref().map(|base| &base.publishers)
    }

    /// The version of the last known list, if there is one.
    pub(super) fn base_version(&self) -> Option<DatumVersion> {
        self.base.as_ref().map(|base| base.version)
    }

    /// The number of publishers in the last known list.
    pub(super) fn len(&self) -> usize {
        self.base.as_ref().map_or(0, |base| base.publishers.len())
    }

    /// Whether the last known list looks like this one.
    pub(super) fn has_base_like(&self, publishers: &Publishers) -> bool {
        let base = self.base.as_ref();
        base.is_some_and(|base| look_the_same(&base.publishers, publishers))
    }

    /// Whether anything is recorded that the claims and the shard do not show.
    pub(super) fn has_history(&self) -> bool {
        let has_only_copy = self.base.as_ref().is_some_and(|it| it.source == ListSource::View);
        has_only_copy || !self.removed.is_empty() || !self.registered.is_empty()
    }

    /// Takes a list as the last known one, if it is newer.
    pub(super) fn offer(
        &mut self,
        source: ListSource,
        version: DatumVersion,
        publishers: &Publishers,
    ) {
        if Some(version) > self.base_version() {
            if let Some(base) = &self.base {
                // A registration that is new in the list may have followed the local one.
                self.registered.retain(|id| {
                    let precedence = |list: &Publishers| list.find(id).map(|it| it.precedence);
                    precedence(&base.publishers) == precedence(publishers)
                });
            }
            self.base = Some(KnownList {
                source,
                version,
                publishers: publishers.iter().cloned().collect(),
            });
        }
    }

    /// Records a registration that the owner has not confirmed.
    pub(super) fn on_registered(&mut self, publisher: &Publisher) {
        let id = &publisher.register_id;
        // Bounded by the last known list: `merge` drops the others.
        self.registered.insert(id.clone());
    }

    /// Records that a local client unregistered, or that its claim ended with its connection.
    pub(super) fn on_removed(&mut self, register_id: &RegisterId, removal: &Removal) {
        // Bounded by the last known list: `merge` drops the others.
        let entry = self.removed.entry(register_id.clone());
        let (_, highest) = entry.or_insert((removal.holder, removal.precedence));
        *highest = removal.precedence.max(*highest);
    }

    /// Builds the list. `claims` are the active claims of this session.
    pub(super) fn merge(
        &mut self,
        mut claims: Vec<Arc<Publisher>>,
        leases: &LocalLeases,
        identity: &SessionIdentity,
        service: &DataInfoId,
        bytes_max: usize,
    ) -> MergedList {
        let base = self.base.as_ref();
        let is_known = |id: &RegisterId| base.is_some_and(|it| it.publishers.find(id).is_some());
        self.removed.retain(|id, _| is_known(id));
        self.registered.retain(is_known);
        self.merged.clone_from(&claims);
        let mut publishers = self.remaining(&claims, leases, identity);
        claims.extend(leases.claims().cloned());
        let mut meter = ListMeter::new(service, publishers.iter().map(Arc::as_ref));
        let mut omitted = BTreeSet::new();
        // If the list is full, the earlier registrations stay in it.
        claims.sort_unstable_by(|one, other| {
            (one.registered.wall_ms(), &one.register_id)
                .cmp(&(other.registered.wall_ms(), &other.register_id))
        });
        for claim in claims {
            let listed = publishers.find(&claim.register_id);
            if listed.is_some_and(|listed| outranks(listed, &claim)) {
                continue;
            }
            if has_room(service, &publishers, &mut meter, &claim, bytes_max) {
                meter.add(&claim);
                if let Some(replaced) = publishers.put(claim) {
                    meter.remove(&replaced);
                }
            } else {
                omitted.insert(claim.register_id.clone());
            }
        }
        MergedList { publishers, omitted }
    }

    /// The publishers of the last known list that no local client has removed.
    fn remaining(
        &self,
        claims: &[Arc<Publisher>],
        leases: &LocalLeases,
        identity: &SessionIdentity,
    ) -> Publishers {
        let Some(base) = &self.base else {
            return Publishers::default();
        };
        let claimed: BTreeSet<_> = claims.iter().map(|it| &it.register_id).collect();
        // The owner confirmed this removal but delayed it, or the copy lags behind.
        let was_withdrawn = |listed: &Publisher| {
            let (node, incarnation) = (listed.holder.node, listed.holder.incarnation);
            base.source == ListSource::Shard
                && (node, incarnation) == (identity.me.node, identity.incarnation)
                && !claimed.contains(&listed.register_id)
        };
        let listed = base.publishers.iter();
        let remaining =
            listed.filter(|it| !self.is_removed(it) && !was_withdrawn(it) && !leases.replaces(it));
        remaining.cloned().collect()
    }

    /// Whether a local removal applies to a publisher. If it is listed through another node, the
    /// client must have come here from there. Otherwise only its old connection has closed.
    fn is_removed(&self, listed: &Publisher) -> bool {
        let removal =
            self.removed.get(&listed.register_id).filter(|_| listed.holder != Holder::LEASE);
        let Some(&(holder, removal)) = removal else {
            return false;
        };
        let Precedence { version, timestamp, stamp } = listed.precedence;
        let came_here = self.registered.contains(&listed.register_id)
            || removal == Precedence::UNCLAIMED
            || timestamp <= removal.timestamp && stamp <= removal.stamp;
        listed.awaits_client()
            || listed.holder.is_same_node(holder)
            || version < removal.version
            || version == removal.version && came_here
    }

    /// Whether an owner's list has the local changes that the overlay shows.
    pub(super) fn agrees(
        &self,
        owners: &Publishers,
        overlay: &Publishers,
        claims: &[Arc<Publisher>],
    ) -> bool {
        let is_kept = |claim: &Arc<Publisher>| {
            overlay.find(&claim.register_id).is_none_or(|shown| {
                owners.find(&claim.register_id).is_some_and(|listed| {
                    listed.looks_the_same_as(shown)
                        || listed.looks_the_same_as(claim)
                        || listed.precedence > shown.precedence
                })
            })
        };
        let claimed: BTreeSet<_> = claims.iter().map(|it| &it.register_id).collect();
        let stays_removed = |id: &RegisterId| {
            claimed.contains(id) || owners.find(id).is_none_or(|it| !self.is_removed(it))
        };
        let ended = self
            .merged
            .iter()
            .filter(|it| it.holder != Holder::OWNER && !claimed.contains(&it.register_id));
        claims.iter().chain(ended).all(is_kept) && self.removed.keys().all(stays_removed)
    }
}

/// Whether a client registered a higher version at another node than it holds here.
fn outranks(listed: &Publisher, claim: &Publisher) -> bool {
    !listed.awaits_client()
        && !listed.holder.is_same_node(claim.holder)
        && listed.precedence.supersedes_version_of(claim.precedence)
}

/// Whether a claim fits within the limits that an owner applies to a list.
fn has_room(
    service: &DataInfoId,
    publishers: &Publishers,
    meter: &mut ListMeter,
    claim: &Publisher,
    bytes_max: usize,
) -> bool {
    let zones = publishers.zones().len();
    if zones >= limits::ZONES_PER_DATUM_MAX && publishers.zone(&claim.zone).is_none() {
        return false;
    }
    if meter.has_ample_room(claim, bytes_max) {
        return true;
    }
    let scale = ListScale::new(service);
    let replaced = publishers.find(&claim.register_id);
    let growth = scale.size(claim).saturating_sub(replaced.map_or(0, |it| scale.size(it)));
    let listed = || publishers.iter().map(Arc::as_ref);
    meter.has_room(service, listed, growth, bytes_max) || growth == 0
}

/// Whether two lists are the same to a subscriber.
pub(super) fn look_the_same(one: &Publishers, other: &Publishers) -> bool {
    let mut pairs = one.iter().zip(other.iter());
    one.len() == other.len()
        && pairs.all(|(a, b)| a.register_id == b.register_id && a.looks_the_same_as(b))
}

/// How long changes are merged after this list was built. Building takes time in proportion to its
/// length.
pub(super) fn merge_interval(publishers: &Publishers) -> Duration {
    let extra_ms = publishers.len() / limits::DEGRADED_PUBLISHERS_PER_MS;
    limits::DEGRADED_MERGE_INTERVAL + Duration::from_millis(extra_ms as u64)
}
