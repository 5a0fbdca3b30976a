//! What ends a lease besides its client and its timers.
//!
//! An owner applies a ban to the leases that it serves. It keeps the ban for the requests that were under way, and for the slots
//! that were moving.

use std::fmt;

use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::LeaseCaller;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use crate::access::KeyChange;
use crate::leases::is_ended_by;

/// The latest ban of each kind.
#[derive(Debug, Default)]
pub(super) struct Bans {
    pub(super) keys: Option<KeyChange>,
    pub(super) certificates: Option<RevokedCertificates>,
    /// The clients that are blacklisted or disabled.
    pub(super) clients: ClientSelector,
}

/// The common names of revoked certificates. A later registration may have a new certificate with the same name.
pub(super) struct RevokedCertificates {
    pub(super) has_name: Box<dyn Fn(&str) -> bool + Send>,
    pub(super) at_ms: u64,
}

impl Bans {
    /// Why a lease may not exist.
    pub(super) fn cause(
        &self,
        service: &DataInfoId,
        claim: &Publisher,
        caller: Option<&LeaseCaller>,
    ) -> Option<Cause> {
        let has_lost_key = self.keys.as_ref().is_some_and(|change| match caller {
            Some(caller) => is_ended_by(change, caller, claim.address.into(), service),
            None => change.ends_publisher(&claim.register_id, service),
        });
        let principal = caller.and_then(|caller| caller.principal.as_ref());
        let certificate = principal.filter(|it| it.generation.is_none());
        let is_revoked =
            self.certificates.as_ref().zip(certificate).is_some_and(|(revoked, it)| {
                claim.precedence.timestamp.cast_unsigned() <= revoked.at_ms
                    && (revoked.has_name)(&it.name)
            });
        if has_lost_key || is_revoked {
            return Some(Cause::Revoked);
        }
        self.clients.matches(claim.address.into(), &claim.app).then_some(Cause::Operator)
    }
}

impl fmt::Debug for RevokedCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RevokedCertificates").field("at_ms", &self.at_ms).finish_non_exhaustive()
    }
}
