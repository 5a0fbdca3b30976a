//! What holds between a lease and the rest of its core between two events.

use crate::leases::calls::Calls;
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Lease, Publication};

use super::LeaseTable;

impl LeaseTable {
    /// Describes the first violation of an invariant.
    pub(in crate::leases) fn check_invariants(&self, calls: &Calls) -> Result<(), String> {
        for (key, lease) in self.store.iter() {
            if let Err(violation) = self.check_lease(key, lease, calls) {
                return Err(format!("{violation}: {key:?}, {lease:?}"));
            }
        }
        self.store.check_indexes().map_err(str::to_owned)
    }

    /// Whatever a lease waits for must be on its way, or it would neither expire nor move.
    fn check_lease(
        &self,
        key: &LeaseKey,
        lease: &Lease,
        calls: &Calls,
    ) -> Result<(), &'static str> {
        lease.check_invariants()?;
        for number in lease.publications().filter_map(Publication::pending_number) {
            if self.publishing.get(&number).is_none_or(|publish| *publish.key != *key) {
                return Err("it awaits a publish that is not pending");
            }
        }
        if lease.has_offer_in_flight() && !calls.has_offer_of(key) {
            return Err("it awaits the response to an offer that is not pending");
        }
        if lease.awaits_partner() && self.takeover_at.is_none() {
            return Err("it awaits its partner without a timeout");
        }
        if lease.placement != self.homes.place(&key.client.subject) {
            return Err("its placement is not that of the current nodes");
        }
        Ok(())
    }
}
