//! The client that stands behind a lease. The owner ends the lease when its credentials lose the permission to publish.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rollcall_meta_core::auth::Proof;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, mix};
use rollcall_protocol::model::publisher::Publisher;

use super::claim::LeaseKey;
use crate::access::cut_offs::LeaseClientId;
use crate::access::{Caller, KeyChange};

impl KeyChange {
    /// Whether it takes a service from the caller of a lease. Without a caller, the lease's id shows the key.
    pub(crate) fn ends_lease(&self, by: Option<&Caller>, id: &RegisterId, of: &DataInfoId) -> bool {
        match by {
            Some(it) => !self.after.may_publish(it, of) && self.before.may_publish(it, of),
            None => self.ends_publisher(id, of),
        }
    }
}

/// Lets the credentials of a heartbeat stand behind a lease. Returns whether that has changed anything.
pub(crate) fn adopt_credentials(holder: &mut Caller, heartbeat: &Caller) -> bool {
    match (&mut holder.principal, &heartbeat.principal) {
        (None, principal) => {
            let login = principal.as_ref().or(heartbeat.login.as_deref());
            let login = login.filter(|&it| Some(it) != holder.login.as_deref());
            login.map(|it| holder.login = Some(Arc::new(it.clone()))).is_some()
        }
        (Some(owner), Some(later)) => {
            let is_same_key = later.name == owner.name && !owner.is_certificate();
            let is_valid = is_same_key && later.proof != Proof::Lasting;
            is_valid && std::mem::replace(&mut owner.proof, later.proof) != later.proof
        }
        (Some(_), None) => false,
    }
}

/// Whether the sender of a call has registered a lease before its key existed.
pub(crate) fn has_login_of(holder: Option<&Caller>, sender: &Caller) -> bool {
    let both = holder.and_then(|it| it.login.as_ref()).zip(sender.principal.as_ref());
    both.is_some_and(|(login, principal)| login.name == principal.name)
}

impl LeaseClientId {
    /// The client of the lease with this claim.
    pub fn of(service: &DataInfoId, claim: &Publisher) -> Self {
        let key = LeaseKey::of(&claim.register_id);
        let of_service = if key.is_instance() { 0 } else { service.ring_hash() };
        let ip = match SocketAddr::from(claim.address).ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        let parts = [key.0.digest(), of_service, (ip >> u64::BITS) as u64, ip as u64];
        Self(parts.into_iter().fold(0, |sum, part| mix(sum ^ part)))
    }
}
