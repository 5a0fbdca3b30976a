//! Exponential backoff for failed authentication, which slows down guessing of weak secrets.
//!
//! Only a different secret counts as a new attempt. A job that keeps sending an outdated secret
//! therefore does not lock out others at its address.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The number of wrong secrets that cause no delay, to allow for typing errors.
const FREE: usize = 5;
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// An address's failures expire this long after the last one.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10 * 60);
/// Above this limit, the address with the oldest failure is dropped.
const ADDRESSES_MAX: usize = 1024;

/// Failed authentication attempts by source address.
#[derive(Debug, Default)]
pub(in crate::admin) struct Guesses {
    of: BTreeMap<IpAddr, Guessed>,
    hasher: RandomState,
}

#[derive(Clone, Debug)]
struct Guessed {
    /// The hashes of the first `FREE_ATTEMPTS` wrong secrets.
    known: Vec<u64>,
    /// The number of further attempts.
    more: u32,
    last: Instant,
}

impl Guessed {
    /// One second after the first attempt over the limit, doubling with each further one.
    fn wait(&self) -> Duration {
        let doubled = self.more.checked_sub(1).map(|more| 1 << more.min(6));
        Duration::from_secs(doubled.unwrap_or_default()).min(LONGEST_WAIT)
    }
}

impl Guesses {
    /// How much longer all credentials from this address, right or wrong, are rejected unchecked.
    pub(in crate::admin) fn wait(&self, from: IpAddr, now: Instant) -> Option<Duration> {
        let guessed = self.of.get(&from.to_canonical())?;
        let left = guessed.wait().checked_sub(now - guessed.last)?;
        (!left.is_zero()).then_some(left)
    }

    /// Records a wrong secret.
    pub(in crate::admin) fn was_wrong(&mut self, from: IpAddr, shown: &str, now: Instant) {
        let from = from.to_canonical();
        let is_recent = |guessed: &Guessed| now - guessed.last < FORGOTTEN_AFTER;
        self.of.retain(|_, guessed| is_recent(guessed));
        if self.of.len() >= ADDRESSES_MAX && !self.of.contains_key(&from) {
            let oldest = self.of.iter().min_by_key(|(_, guessed)| guessed.last);
            let oldest = oldest.map(|(address, _)| *address);
            oldest.and_then(|oldest| self.of.remove(&oldest));
        }
        let shown = self.hasher.hash_one(shown);
        let guessed = self.of.entry(from).or_insert(Guessed {
            known: Vec::new(),
            more: 0,
            last: now,
        });
        if guessed.known.contains(&shown) {
            return;
        }
        guessed.last = now;
        if guessed.known.len() < FREE {
            guessed.known.push(shown)
        } else {
            guessed.more += 1
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const STRANGER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));

    #[test]
    fn whoever_guesses_waits_ever_longer_and_nobody_else_does() {
        let other = Ipv4Addr::new(10, 0, 0, 1).into();
        let mut guesses = Guesses::default();
        let mut now = Instant::now();
        let mut waited = Vec::new();

        for guess in 0..14 {
            guesses.was_wrong(STRANGER, &guess.to_string(), now);
            let wait = guesses.wait(STRANGER, now).unwrap_or_default();
            waited.push(wait.as_secs());
            now += wait;
            assert_eq!(guesses.wait(STRANGER, now), None);
        }

        assert_eq!(waited, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(guesses.wait(other, now), None);
        now += FORGOTTEN_AFTER;
        guesses.was_wrong(STRANGER, "once more", now);
        assert_eq!(guesses.wait(STRANGER, now), None);
    }

    #[test]
    fn one_wrong_secret_shown_for_ever_is_no_guess() {
        let mut guesses = Guesses::default();
        let now = Instant::now();

        (0..1_000).for_each(|_| guesses.was_wrong(STRANGER, "outdated", now));

        assert_eq!(guesses.wait(STRANGER, now), None);
    }

    #[test]
    fn many_addresses_take_no_more_memory_than_some() {
        let mut guesses = Guesses::default();
        let now = Instant::now();

        for address in 0..2_000_u32 {
            let at = now + Duration::from_millis(address.into());
            guesses.was_wrong(Ipv4Addr::from(address).into(), "guess", at);
        }

        assert_eq!(guesses.of.len(), ADDRESSES_MAX);
    }
}
