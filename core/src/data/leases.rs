//! The leases of a shard. [`crate::leases`] has the rules.
//!
//! The claim of a lease is in its datum, and carries its date. The [`LeaseTable`] has the rest: who stands behind it, and when it
//! is due. A replica has the table too, but runs no timer. A journal has only the claims, which await their clients like all
//! others, and become leases again with their next request.

mod bans;
mod clients;
mod dates;
mod descriptions;
mod expiry;
mod renewals;
mod table;
mod takeover;
mod writer;

use std::sync::Arc;

use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::lease::LeaseDate;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;

use super::topology::Standalone;
use super::{Data, ShardWriter};
use crate::leases::KnownDate;
use bans::RevokedCertificates;

pub(super) use table::LeaseTable;
pub(super) use takeover::{Inheritance, Succession};
pub(super) use writer::{LeaseWriter, Write};

impl Data {
    /// Counts the clients of the leases that this shard serves toward the limits of their addresses.
    #[must_use]
    pub fn with_admission(mut self, admission: Arc<Admission>) -> Self {
        self.state.leases.clients.admission = Some(admission);
        self
    }

    /// Loads the latest date of each slot from the journal. It becomes the date of all leases in that slot.
    pub fn recover_lease_dates(&mut self, dates: impl IntoIterator<Item = (u64, LeaseDate)>) {
        for (slot_start, date) in dates {
            self.state.leases.dates.restore(slot_start, date);
            self.state.journal.restore_lease_date(slot_start, date);
        }
    }

    /// The latest date in this shard's copy of the slot that starts at this ring hash. On a single node, that is 0.
    pub(crate) fn lease_date(&self, slot_start: u64) -> KnownDate {
        self.state.leases.dates.known(slot_start)
    }

    /// Records that renewals have waited until now.
    pub(crate) fn on_renewals_delayed(&mut self, now: Instant) {
        self.state.leases.conditions.obstacles.record(now);
    }

    /// Records that this core has stalled, so that its timers must start again.
    pub(crate) fn on_stall(&mut self, now: Instant) {
        self.state.leases.conditions.on_stall(now);
    }

    /// Sets the nodes that this isolated node cannot reach.
    pub(crate) fn set_unreachable(&mut self, now: Instant, nodes: &[NodeId]) {
        self.state.leases.conditions.set_unreachable(now, nodes);
    }

    /// Sets whether renewals may go to nodes that this one cannot reach.
    pub(crate) fn set_cut_off(&mut self, now: Instant, is_cut_off: bool) {
        self.state.leases.conditions.set_cut_off(now, is_cut_off);
    }

    /// Ends the leases that were registered with a certificate whose name is revoked.
    pub fn end_leases_of_certificates(
        &mut self,
        now: Now,
        is_revoked: impl Fn(&str) -> bool + Send + 'static,
    ) {
        let state = &mut self.state;
        state.leases.bans.certificates =
            Some(RevokedCertificates { has_name: Box::new(is_revoked), at_ms: now.wall_ms });
        match self.cluster.as_deref_mut() {
            Some(cluster) => ShardWriter::new(state, cluster).leases().end_banned(now),
            None => ShardWriter::new(state, &mut Standalone).leases().end_banned(now),
        }
    }

    /// The claims of the leases that this shard serves as their owner, in the order of their services.
    pub fn served_leases(&self) -> impl Iterator<Item = (&DataInfoId, &Arc<Publisher>)> {
        let datums = self.state.datums.iter().filter(|(service, _)| self.is_complete(service));
        datums.flat_map(|(service, datum)| datum.lease_claims().map(move |claim| (service, claim)))
    }
}
