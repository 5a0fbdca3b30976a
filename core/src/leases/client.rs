//! Groups leases by their client.

use std::net::{IpAddr, SocketAddr};

use rollcall_protocol::model::names::{DataInfoId, mix};
use rollcall_protocol::model::publisher::Publisher;

use super::claim::LeaseKey;
use crate::access::cut_offs::LeaseClientId;

impl LeaseClientId {
    /// The client of the lease with this claim.
    pub fn of(service: &DataInfoId, claim: &Publisher) -> Self {
        let key = LeaseKey::of(&claim.register_id);
        let of_service = if key.is_instance() { 0 } else { service.ring_hash() };
        let ip = match SocketAddr::from(claim.address).ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        let parts = [key.id().digest(), of_service, (ip >> u64::BITS) as u64, ip as u64];
        Self(parts.into_iter().fold(0, |sum, part| mix(sum ^ part)))
    }
}
