//! The leases of a shard. [`crate::leases`] has the rules.
//!
//! The claim of a lease is in its datum, and carries its date. The [`LeaseTable`] has the rest: who stands behind it, and when it
//! is due. A replica has the table too, but runs no timer. A journal has only the claims, which await their clients like all
//! others, and become leases again with their next request.

mod bans;
mod calls;
mod dates;
mod descriptions;
mod expiry;
mod renewals;
mod table;
mod takeover;
mod writer;

use std::sync::Arc;

use rollcall_cluster::admission::connections::Admission;
use rollcall_protocol::machine::Now;

use self::bans::Bans;
use super::Data;
use super::topology::Standalone;
use crate::access::Guard;
use crate::leases::KnownDate;

pub(super) use table::{Lease, LeaseTable, key_of};
pub(super) use takeover::{Inheritance, Succession};
pub(super) use writer::LeaseWriter;

impl Data {
    /// Counts the clients of the leases that this shard serves toward the limits of their addresses.
    #[must_use]
    pub fn with_admission(mut self, admission: Arc<Admission>) -> Self {
        self.state.leases.admission = Some(admission);
        self
    }

    /// Loads the latest date of each slot from the journal. It becomes the date of all leases in that slot.
    pub fn recover_lease_dates(
        &mut self,
        now: Now,
        dates: impl IntoIterator<Item = (u64, KnownDate)>,
    ) {
        for (slot_start, date) in dates {
            self.state.leases.dates.restore(now, slot_start, date);
            self.state.journal.restore_lease_date(slot_start, date);
        }
    }

    /// The latest date in this shard's copy of the slot that starts at this ring hash. On a single node, that is 0.
    pub(crate) fn lease_date(&self, slot_start: u64) -> KnownDate {
        self.state.leases.dates.known(slot_start)
    }

    pub(crate) fn set_keys(&mut self, keys: Guard) {
        self.state.leases.bans.keys = keys;
    }

    pub(crate) fn renewal_conditions(&mut self) -> &mut expiry::RenewalConditions {
        &mut self.state.leases.conditions
    }

    /// Ends the leases that were registered with a certificate whose name is revoked.
    pub fn end_leases_of_certificates(&mut self, now: Now, is_revoked: bans::IsRevoked) {
        let state = &mut self.state;
        state.leases.bans.add_certificates(now.wall_ms, is_revoked);
        match self.cluster.as_deref_mut() {
            Some(topology) => LeaseWriter { now, state, topology }.end_all(Bans::cause),
            None => LeaseWriter { now, state, topology: &mut Standalone }.end_all(Bans::cause),
        }
    }
}
