//! Finds, lists and ends the leases of a shard.

use std::sync::Arc;

use rollcall_cluster::exchange::Removal;
use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::{LeaseAction, LeaseCall, LeaseDate};
use rollcall_cluster::slots::Epoch;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::memory::SERVICE_BYTES;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use super::dates::Written;
use super::table::{TableKey, key_of};
use crate::data::topology::Topology;
use crate::data::{ShardState, ShardWriter};
use crate::leases::{find_claim, has_login_of};
use crate::limits;

/// A lease and its claim.
pub(super) struct Found {
    pub(super) key: TableKey,
    /// It awaits its client if it was restored from a journal. The table then has no lease for it.
    pub(super) claim: Arc<Publisher>,
}

/// Changes the leases of the slots that this shard serves.
pub(in crate::data) struct LeaseWriter<'a, T> {
    pub(in crate::data) now: Now,
    pub(in crate::data) state: &'a mut ShardState,
    pub(in crate::data) topology: &'a mut T,
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// What a single node charges for a lease. Each may be the only one of its service.
    pub(super) fn charge_for(service: &DataInfoId, claim: &Publisher) -> usize {
        let bytes = claim.weight() + limits::LEASE_BYTES + SERVICE_BYTES + service.len();
        if T::IS_CLUSTER { 0 } else { bytes }
    }

    pub(super) fn shard(&mut self) -> ShardWriter<'_, T> {
        ShardWriter::new(self.state, self.topology)
    }

    pub(super) fn find(&self, key: &TableKey, id: &RegisterId) -> Option<Found> {
        let datum = self.state.datums.get(&key.0)?;
        let claim = match self.state.leases.get(key) {
            Some(lease) => datum.lease_claim(&lease.id)?,
            None if datum.awaited_count > 0 => find_claim(datum.publishers(), id)?,
            None => return None,
        };
        Some(Found { key: key.clone(), claim: Arc::clone(claim) })
    }

    /// The lease that a caller has registered before it had its key. A registration replaces it only if it has the caller's login.
    pub(super) fn find_former(&self, call: &LeaseCall) -> Option<Found> {
        let (leases, keyless) = (&self.state.leases, call.unscoped_id.as_ref()?.scoped_to(None));
        let key = leases.find_by_login(call).unwrap_or_else(|| key_of(&call.service, &keyless));
        let is_of_caller = has_login_of(leases.caller_of(&key), &call.caller);
        let is_found = is_of_caller || !matches!(call.action, LeaseAction::Put(_));
        self.find(&key, &keyless).filter(|_| is_found)
    }

    pub(super) fn leases_of(&self, services: &[DataInfoId]) -> Vec<Found> {
        let datums = services.iter().filter_map(|it| Some((it, self.state.datums.get(it)?)));
        let claims = datums.flat_map(|(of, datum)| datum.lease_claims().map(move |it| (of, it)));
        claims
            .map(|(of, it)| Found { key: key_of(of, &it.register_id), claim: it.clone() })
            .collect()
    }

    /// The latest write of a lease. A restored claim has the floor.
    pub(super) fn written(&self, Found { key, claim }: &Found) -> Written {
        let at = || self.state.leases.get(key).map(|it| it.written_at);
        LeaseDate::of(claim).map_or_else(|| self.tombstone_of(key), |date| (date, at()))
    }

    pub(super) fn tombstone_of(&self, key: &TableKey) -> Written {
        self.state.leases.dates.of_unknown(self.topology.slot_start(&key.0), key)
    }

    pub(super) fn latest_date(&self, service: &DataInfoId) -> LeaseDate {
        let start = LeaseDate::start_of(Epoch(self.topology.epoch_of(service).unwrap_or(0)));
        start.max(self.state.leases.dates.known(self.topology.slot_start(service)).date)
    }

    pub(super) fn record_date(&mut self, slot_start: u64, date: LeaseDate) {
        self.state.leases.dates.on_written(self.now.wall_ms, slot_start, date);
        // No request outlasts the restart of a single node.
        if T::IS_CLUSTER {
            self.state.journal.raise_lease_date(self.now.wall_ms, slot_start, date);
            self.state.leases.dates.unannounced.insert(slot_start);
        }
    }

    pub(super) fn leave_tombstone(&mut self, key: TableKey, it: Written, found: Option<&Found>) {
        let earlier = self.take_descriptions(&key, found, None).earlier;
        let slot_start = self.topology.slot_start(&key.0);
        self.state.leases.dates.on_ended(self.now.monotonic, slot_start, key, (it, earlier));
    }

    pub(super) fn end(&mut self, found: &Found, written: Written, cause: Cause) {
        self.leave_tombstone(found.key.clone(), written, Some(found));
        self.state.leases.remove(&found.key);
        self.unlist(found, cause);
    }

    pub(super) fn list(
        &mut self,
        of: &DataInfoId,
        claim: Publisher,
        cause: Cause,
    ) -> Arc<Publisher> {
        let (now, claim) = (self.now, Arc::new(claim));
        let (datum, id) = (self.state.datums.get_for_write(of, true), &claim.register_id);
        let (change, _) = self.state.sums.track(of, datum, id, |it| it.put(claim.clone(), None));
        self.topology.mark_dirty(of, Some(id));
        self.shard().commit(now, of, change, cause);
        claim
    }

    pub(super) fn unlist(&mut self, Found { key: (service, _), claim }: &Found, cause: Cause) {
        let (now, id, removal) = (self.now, &claim.register_id, Removal::unclaimed(claim.holder));
        if let Some(datum) = self.state.datums.get_mut(service) {
            let (change, _) = self.state.sums.track(service, datum, id, |datum| {
                datum.remove(id, &removal, removal.precedence, false)
            });
            self.topology.mark_dirty(service, Some(id));
            self.shard().commit(now, service, change, cause);
        }
    }
}
