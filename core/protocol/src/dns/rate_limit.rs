//! Rate limits, in total and per client address.

use std::net::IpAddr;
use std::time::Duration;

use ahash::RandomState;

use crate::limits;
use crate::machine::Instant;
use crate::support::address_key::AddressKey;
use crate::support::tables::Seed;

/// Counts the events of the current period.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateWindow {
    /// The number of the period.
    period: u32,
    events: u32,
}

impl RateWindow {
    /// Counts an event, and returns false if this period has had more than `limit`.
    pub fn allow(&mut self, now: Instant, limit: u32, period: Duration) -> bool {
        let period = (now.since(Instant::default()).as_secs() / period.as_secs().max(1)) as u32;
        if self.period != period {
            *self = Self { period, events: 0 };
        }
        self.events = self.events.saturating_add(1);
        self.events <= limit
    }
}

/// Counts the events of the current second, by address.
#[derive(Debug)]
pub struct DnsRateLimiter {
    per_second: u32,
    hasher: RandomState,
    /// Addresses that hash to one bucket share its limit. The hash is seeded, so a client cannot
    /// choose a bucket.
    buckets: Box<[RateWindow]>,
}

impl DnsRateLimiter {
    /// Allows `per_second` events for each address; 0 means no limit.
    pub fn new(seed: Seed, per_second: u32) -> Self {
        Self {
            per_second,
            hasher: seed.hasher(),
            buckets: vec![RateWindow::default(); limits::DNS_RATE_LIMIT_BUCKETS].into(),
        }
    }

    /// Counts an event, and returns false if the address is over its limit.
    pub fn allow(&mut self, now: Instant, from: IpAddr) -> bool {
        if self.per_second == 0 {
            return true;
        }
        let index = self.hasher.hash_one(AddressKey::grouped(from)) % self.buckets.len() as u64;
        self.buckets[index as usize].allow(now, self.per_second, Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_its_share_of_each_second() {
        let mut rates = DnsRateLimiter::new(Seed(1), 2);
        let now = Instant::default() + Duration::from_secs(7);
        let [one, other] = ["10.0.0.1", "2001:db8::1"].map(|ip| ip.parse().expect("an address"));

        assert_eq!([one; 3].map(|one| rates.allow(now, one)), [true, true, false]);
        assert!(rates.allow(now, other));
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
