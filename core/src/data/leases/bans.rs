//! What ends a lease besides its client and its timers.
//!
//! An owner applies a ban to the leases that it serves. It keeps the ban for the requests that were under way, and for the slots
//! that were moving.

use std::collections::VecDeque;
use std::fmt;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use super::writer::LeaseWriter;
use crate::access::{Caller, Guard, KeyChange};
use crate::data::topology::Topology;
use crate::limits;

/// Whether the certificates with a common name are revoked.
pub(super) type IsRevoked = Box<dyn Fn(&str) -> bool + Send>;

/// A lease's service, its claim and its caller.
type Holding<'a> = (&'a DataInfoId, &'a Publisher, Option<&'a Caller>);

#[derive(Default)]
pub(in crate::data) struct Bans {
    /// The current keys. A frozen shard gets them too, although it gets no change.
    pub(super) keys: Guard,
    /// The keys before each recent change. A session can have a key before this shard, so a denial alone ends no lease.
    pub(super) changes: VecDeque<(Instant, Guard)>,
    /// Each covers the registrations up to its time. A later one may have a new certificate with the same name.
    certificates: VecDeque<(u64, IsRevoked)>,
    /// The clients that are blacklisted or disabled.
    pub(in crate::data) clients: ClientSelector,
}

impl Bans {
    pub(super) fn add_certificates(&mut self, now_ms: u64, is_revoked: IsRevoked) {
        self.certificates.push_front((now_ms, is_revoked));
        self.certificates.truncate(limits::LEASE_BANS_MAX);
    }

    /// Why a lease may not exist.
    pub(super) fn cause(&self, (service, claim, caller): Holding<'_>) -> Option<Cause> {
        let since = |before: &Guard| KeyChange { before: before.clone(), after: self.keys.clone() };
        let mut changes = self.changes.iter().map(|(_, before)| since(before));
        let has_lost_key = changes.any(|it| it.ends_lease(caller, &claim.register_id, service));
        let certificate =
            caller.and_then(|it| it.principal.as_ref().filter(|it| it.is_certificate()));
        let sent_ms = claim.precedence.timestamp.cast_unsigned();
        let mut revocations = self.certificates.iter().filter(|(until_ms, _)| sent_ms <= *until_ms);
        if has_lost_key || certificate.is_some_and(|it| revocations.any(|(_, has)| has(&it.name))) {
            return Some(Cause::Revoked);
        }
        self.clients.matches(claim.address.into(), &claim.app).then_some(Cause::Operator)
    }
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Ends the leases of clients that an operator has dropped.
    pub(in crate::data) fn expel(&mut self, clients: &ClientSelector) {
        self.end_all(|_, (_, claim, _)| {
            clients.matches(claim.address.into(), &claim.app).then_some(Cause::Operator)
        });
    }

    pub(in crate::data) fn revoke_keys(&mut self, change: KeyChange) {
        let changes = &mut self.state.leases.bans.changes;
        if changes.len() == limits::LEASE_BANS_MAX {
            changes.remove(1);
        }
        changes.push_back((self.now.monotonic + limits::REVOCATION_REPEATED_FOR, change.before));
        self.end_all(Bans::cause);
    }

    pub(super) fn end_all(&mut self, cause_of: impl Fn(&Bans, Holding<'_>) -> Option<Cause>) {
        let datums = self.state.datums.iter().take_while(|_| !self.state.leases.is_empty());
        let served = datums.map(|(service, _)| service).filter(|it| self.topology.may_remove(it));
        self.end_in(&Vec::from_iter(served.cloned()), cause_of);
    }

    pub(super) fn end_in(
        &mut self,
        services: &[DataInfoId],
        cause_of: impl Fn(&Bans, Holding<'_>) -> Option<Cause>,
    ) {
        for found in self.leases_of(services) {
            let lease = (&found.key.0, &*found.claim, self.state.leases.caller_of(&found.key));
            if let Some(cause) = cause_of(&self.state.leases.bans, lease) {
                self.end(&found, self.written(&found), cause);
            }
        }
    }
}

impl fmt::Debug for Bans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bans").finish_non_exhaustive()
    }
}
