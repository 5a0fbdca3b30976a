//! The versions of the lists that a new owner inherits.
//!
//! An owner with an exact copy of its predecessor's state has every version that was ever sent,
//! each with the list that it names. It keeps those versions, so subscribers get no push. Any other
//! owner may lack a version or have other publishers under it, and renews every list.

use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::DataInfoId;

use super::cluster::ShardCluster;
use crate::data::topology::Topology;
use crate::data::{ShardState, ShardWriter};

/// Keeps or renews the versions in the slots that this node takes over.
pub(super) struct VersionKeeper<'a> {
    writer: ShardWriter<'a, ShardCluster>,
}

impl<'a> VersionKeeper<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        let writer = ShardWriter::new(state, cluster);
        Self { writer }
    }

    /// Gives each list of a slot the version under which this owner serves it.
    pub(super) fn on_takeover(&mut self, now: Now, slot: Slot) {
        let Some(owned) = self.writer.topology.owned(slot) else {
            return;
        };
        let is_exact = owned.base.is_some();
        let handed_over_at = owned.is_following().then_some(owned.started_at);
        let services = self.writer.state.datums.ids_in_slot(slot);
        for service in &services {
            let is_outdated = self.writer.topology.outdated.take(service, handed_over_at);
            if is_exact {
                self.keep(now, service, is_outdated);
            } else {
                self.writer.renew(now, service);
            }
        }
        if is_exact && !services.is_empty() {
            self.writer.state.journal.hold_lists_until_written();
        }
    }

    fn keep(&mut self, now: Now, service: &DataInfoId, is_outdated: bool) {
        let state = &mut *self.writer.state;
        let Some(datum) = state.datums.get(service) else {
            return;
        };
        if datum.was_never_published() {
            state.release_if_unused(now.monotonic, service);
        } else if is_outdated {
            self.writer.renew(now, service);
        } else {
            // A replica does not journal a version that changes no publisher.
            state.journal.append_version(service, datum.version());
        }
    }

    /// Restarts the expiry of the watched empty lists that are due, here and on the replicas. A
    /// successor without such a list would have to push it under a new version.
    pub(super) fn retain_watched_empty_lists(&mut self, now: Instant) {
        let ShardWriter { state, topology } = &mut self.writer;
        let is_watched =
            |it: &&DataInfoId| state.datums.get(it).is_some_and(|it| it.has_interest());
        let expired = state.empty_datums.expired(now);
        let watched: Vec<_> = expired.filter(is_watched).cloned().collect();
        for service in watched {
            topology.mark_dirty(&service, None);
            state.schedule_expiry(now, &service);
        }
    }
}
