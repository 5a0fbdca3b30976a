//! Exponential backoff for failed authentication, which slows down guessing of weak secrets.
//!
//! Only a different secret counts as a new attempt. A job that keeps sending an outdated secret
//! therefore does not lock out others at its address.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The number of wrong secrets that cause no delay, to allow for typing errors.
const FREE_ATTEMPTS: usize = 5;
const WAIT_MAX: Duration = Duration::from_secs(60);
/// An address's failures expire this long after the last one.
const EXPIRES_AFTER: Duration = Duration::from_secs(10 * 60);
/// Above this limit, the address with the oldest failure is dropped.
const ADDRESSES_MAX: usize = 1024;

/// Failed authentication attempts by source address.
#[derive(Debug, Default)]
pub(in crate::admin) struct AuthThrottle {
    by_address: BTreeMap<IpAddr, FailedAttempts>,
    hasher: RandomState,
}

#[derive(Clone, Debug)]
struct FailedAttempts {
    /// The hashes of the first `FREE_ATTEMPTS` wrong secrets.
    hashes: Vec<u64>,
    /// The number of further attempts.
    excess: u32,
    last: Instant,
}

impl FailedAttempts {
    /// One second after the first attempt over the limit, doubling with each further one.
    fn wait(&self) -> Duration {
        let doubled = self.excess.checked_sub(1).map(|more| 1 << more.min(6));
        Duration::from_secs(doubled.unwrap_or_default()).min(WAIT_MAX)
    }
}

impl AuthThrottle {
    /// How much longer all credentials from this address, right or wrong, are rejected unchecked.
    pub(in crate::admin) fn wait(&self, from: IpAddr, now: Instant) -> Option<Duration> {
        let attempts = self.by_address.get(&from.to_canonical())?;
        let left = attempts.wait().checked_sub(now - attempts.last)?;
        (!left.is_zero()).then_some(left)
    }

    /// Records a wrong secret.
    pub(in crate::admin) fn record_failure(&mut self, from: IpAddr, secret: &str, now: Instant) {
        let from = from.to_canonical();
        let is_recent = |attempts: &FailedAttempts| now - attempts.last < EXPIRES_AFTER;
        self.by_address.retain(|_, attempts| is_recent(attempts));
        if self.by_address.len() >= ADDRESSES_MAX && !self.by_address.contains_key(&from) {
            let oldest = self
                .by_address
                .iter()
                .min_by_key(|(_, attempts)| attempts.last);
            let oldest = oldest.map(|(address, _)| *address);
            oldest.and_then(|oldest| self.by_address.remove(&oldest));
        }
        let secret = self.hasher.hash_one(secret);
        let attempts = self.by_address.entry(from).or_insert(FailedAttempts {
            hashes: Vec::new(),
            excess: 0,
            last: now,
        });
        if attempts.hashes.contains(&secret) {
            return;
        }
        attempts.last = now;
        if attempts.hashes.len() < FREE_ATTEMPTS {
            attempts.hashes.push(secret)
        } else {
            attempts.excess += 1
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));

    #[test]
    fn failures_delay_only_their_address_exponentially() {
        let other = Ipv4Addr::new(10, 0, 0, 1).into();
        let mut throttle = AuthThrottle::default();
        let mut now = Instant::now();
        let mut waited = Vec::new();

        for guess in 0..14 {
            throttle.record_failure(REMOTE, &guess.to_string(), now);
            let wait = throttle.wait(REMOTE, now).unwrap_or_default();
            waited.push(wait.as_secs());
            now += wait;
            assert_eq!(throttle.wait(REMOTE, now), None);
        }

        assert_eq!(waited, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(throttle.wait(other, now), None);
        now += EXPIRES_AFTER;
        throttle.record_failure(REMOTE, "once more", now);
        assert_eq!(throttle.wait(REMOTE, now), None);
    }

    #[test]
    fn repeating_one_wrong_secret_causes_no_delay() {
        let mut throttle = AuthThrottle::default();
        let now = Instant::now();

        (0..1_000).for_each(|_| throttle.record_failure(REMOTE, "outdated", now));

        assert_eq!(throttle.wait(REMOTE, now), None);
    }

    #[test]
    fn the_number_of_addresses_is_bounded() {
        let mut throttle = AuthThrottle::default();
        let now = Instant::now();

        for address in 0..2_000_u32 {
            let at = now + Duration::from_millis(address.into());
            throttle.record_failure(Ipv4Addr::from(address).into(), "guess", at);
        }

        assert_eq!(throttle.by_address.len(), ADDRESSES_MAX);
    }
}
