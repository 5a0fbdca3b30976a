//! Shows without a lock that the throttle delays no attempt from an address, as is true for nearly every request.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::address_key::AddressKey;

const BUCKETS: usize = 1_024;

/// When the last delay ends, for groups of addresses. An address that shares its group with a delayed one merely
/// has to ask the throttle.
#[derive(Debug)]
pub(super) struct DelayFilter {
    ends_at: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl Default for DelayFilter {
    fn default() -> Self {
        let ends_at = std::iter::repeat_with(AtomicU64::default).take(BUCKETS).collect();
        Self { ends_at, hasher: RandomState::new() }
    }
}

impl DelayFilter {
    /// Records a delay of an address, or of its network.
    pub(super) fn insert(&self, address: IpAddr, ends_at: Instant) {
        self.bucket_of(address).fetch_max(ends_at.0, Ordering::SeqCst);
    }

    /// If this is false, neither the address nor its network is delayed.
    pub(super) fn may_apply(&self, now: Instant, address: IpAddr) -> bool {
        now.0 < self.bucket_of(address).load(Ordering::SeqCst)
    }

    fn bucket_of(&self, address: IpAddr) -> &AtomicU64 {
        &self.ends_at[self.hasher.hash_one(AddressKey::grouped(address)) as usize % BUCKETS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_covers_the_network_of_its_address_until_the_longest_one_ends() {
        let filter = DelayFilter::default();
        let [guesser, neighbor] =
            ["2001:db8::1", "2001:db8::2"].map(|it| it.parse::<IpAddr>().expect("an address"));
        assert!(!filter.may_apply(Instant(1), guesser));

        filter.insert(guesser, Instant(20));
        filter.insert(guesser, Instant(10));

        assert!(filter.may_apply(Instant(19), neighbor));
        assert!(!filter.may_apply(Instant(20), guesser));
    }
}
