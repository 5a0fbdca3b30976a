//! A Bloom filter of the empty services that were evicted before their expiry.
//!
//! It tells them from unknown services in a few bits each. A false positive makes an unknown service
//! look like an empty one.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, mix};
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::limits;

const HASHES: u64 = 3;

/// Contains a service for one to two lifetimes of an empty datum.
#[derive(Debug, Default)]
pub(super) struct EvictedServices {
    allowance: RemovalAllowance,
    current: FilterGeneration,
    previous: FilterGeneration,
    rotates_at: Instant,
}

#[derive(Debug, Default)]
struct FilterGeneration {
    bits: Vec<u8>,
    expires_at: Instant,
}

impl EvictedServices {
    pub(super) fn new(allowance: RemovalAllowance) -> Self {
        Self { allowance, ..Self::default() }
    }

    pub(super) fn insert(&mut self, now: Instant, service: &DataInfoId) {
        let expires_at = now + limits::EMPTY_DATUM_TTL;
        if self.rotates_at <= now {
            self.previous = std::mem::take(&mut self.current);
            self.current.bits = vec![0; (self.allowance.bytes() / 2).max(1)];
            self.rotates_at = expires_at;
        }
        self.current.expires_at = expires_at;
        for (index, mask) in positions(service.ring_hash(), self.current.bits.len()) {
            self.current.bits[index] |= mask;
        }
    }

    pub(super) fn may_contain(&self, now: Instant, service: &DataInfoId) -> bool {
        [&self.current, &self.previous]
            .into_iter()
            .filter(|generation| now < generation.expires_at)
            .any(|generation| {
                positions(service.ring_hash(), generation.bits.len())
                    .all(|(index, mask)| generation.bits[index] & mask != 0)
            })
    }
}

/// The byte and the mask of each bit that stands for a hash.
fn positions(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let bits = (0..HASHES).map(move |round| mix(hash ^ round));
    bits.map(move |bit| ((bit / 8) as usize % bytes, 1 << (bit % 8)))
}
