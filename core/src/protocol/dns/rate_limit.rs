//! Limits the rate of full answers per address, against amplification attacks.
//!
//! Beyond the limit, a response to a spoofed address is no longer than the question.

use std::net::IpAddr;

use ahash::RandomState;

use crate::limits;
use crate::machine::Instant;
use crate::support::tables::Seed;

/// Counts the answers in the current second, by address.
#[derive(Debug)]
pub struct DnsRateLimiter {
    per_second: u32,
    hasher: RandomState,
    /// Addresses that hash to one bucket share its limit. The hash is seeded, so a client cannot
    /// choose a bucket.
    buckets: Box<[RateBucket]>,
}

#[derive(Clone, Copy, Debug, Default)]
struct RateBucket {
    second: u32,
    answers: u32,
}

impl DnsRateLimiter {
    /// Allows `per_second` answers for each address; 0 means no limit.
    pub fn new(seed: Seed, per_second: u32) -> Self {
        Self {
            per_second,
            hasher: seed.hasher(),
            buckets: vec![RateBucket::default(); limits::DNS_RATE_LIMIT_BUCKETS].into(),
        }
    }

    /// Counts an answer, and returns false if the address is over its limit. Loopback addresses are
    /// exempt, because remote hosts cannot spoof them.
    pub fn allow(&mut self, now: Instant, from: IpAddr) -> bool {
        if self.per_second == 0 || from.is_loopback() {
            return true;
        }
        // An IPv6 host can use any address of its /64 network.
        let network = match from {
            IpAddr::V4(address) => u128::from(u32::from(address)),
            IpAddr::V6(address) => u128::from(address) >> 64 | 1 << 127,
        };
        let index = self.hasher.hash_one(network) % self.buckets.len() as u64;
        let bucket = &mut self.buckets[index as usize];
        let second = (now.since(Instant::default()).as_secs() + 1) as u32;
        if bucket.second != second {
            *bucket = RateBucket { second, answers: 0 };
        }
        bucket.answers = bucket.answers.saturating_add(1);
        bucket.answers <= self.per_second
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_address_has_its_share_of_each_second() {
        let mut rates = DnsRateLimiter::new(Seed(1), 2);
        let now = Instant::default() + Duration::from_secs(7);
        let [one, other, here] =
            ["10.0.0.1", "2001:db8::1", "127.0.0.1"].map(|ip| ip.parse().expect("an address"));

        assert_eq!(
            [one; 3].map(|one| rates.allow(now, one)),
            [true, true, false]
        );
        assert!(rates.allow(now, other));
        assert!([here; 9].iter().all(|here| rates.allow(now, *here)));
        assert!(rates.allow(now + Duration::from_secs(1), one));
    }

    #[test]
    fn a_network_of_ipv6_is_one_address() {
        let mut rates = DnsRateLimiter::new(Seed(1), 1);
        let [one, same] = ["2001:db8::1", "2001:db8::2"].map(|ip| ip.parse().expect("an address"));

        assert!(rates.allow(Instant::default(), one));
        assert!(!rates.allow(Instant::default(), same));
    }
}
