//! What holds for a lease between two events. The simulator and the tests check it; a node does not.

use crate::limits;

use super::{Lease, Publication};

impl Lease {
    /// Returns the first invariant that the lease violates.
    pub(in crate::leases) fn check_invariants(&self) -> Result<(), &'static str> {
        if !self.terms.has_health() && self.is_overdue() {
            return Err("a provider is overdue");
        }
        if self.unchecked_renewals >= limits::LEASE_RENEWALS_PER_CHECK {
            return Err("a check was skipped");
        }
        if self.awaits_partner() && !(self.placement.is_first && self.placement.partner.is_some()) {
            return Err("it awaits a partner, but has none or cannot take over");
        }
        if !self.replaced.is_empty() && !self.is_registering() {
            return Err("it has saved states without a pending registration");
        }
        // The oldest state may be settled. Each later one is a registration that awaits its result.
        let mut previous = None;
        for (index, publication) in self.publications().enumerate() {
            if index > 0 && publication.pending_number() <= previous {
                return Err("its saved states are not the pending registrations in their order");
            }
            previous = publication.pending_number();
        }
        Ok(())
    }

    /// Whether it awaits its partner, or would after a refused registration.
    pub(in crate::leases) fn awaits_partner(&self) -> bool {
        self.publications().any(|publication| publication == Publication::AwaitingPartner)
    }

    /// Those of the saved states, oldest first, and then the current one.
    pub(in crate::leases) fn publications(&self) -> impl Iterator<Item = Publication> + '_ {
        self.replaced.iter().map(|state| state.publication).chain([self.publication])
    }
}
