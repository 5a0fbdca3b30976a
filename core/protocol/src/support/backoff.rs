//! Exponential backoff with jitter, so that nodes do not all redial at the same moment.

use std::time::Duration;

use crate::limits::{LINK_RETRY_MAX, LINK_RETRY_MIN};

/// The delays between connection attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// Returns the next delay: between half and all of a time that doubles with each attempt.
    /// `random` may be any number.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let doubled = LINK_RETRY_MIN * 2_u32.saturating_pow(self.attempts.min(16));
        self.attempts = self.attempts.saturating_add(1);
        let longest = doubled.min(LINK_RETRY_MAX);
        let half = longest / 2;
        let jitter = random % u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).max(1);
        (half + Duration::from_nanos(jitter)).max(LINK_RETRY_MIN)
    }

    /// Resets the delay to the minimum after a successful connection.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_a_limit_have_jitter_and_reset() {
        let mut backoff = Backoff::default();
        let delays: Vec<_> = (0..40).map(|_| backoff.next_delay(u64::MAX)).collect();

        assert!(delays.iter().all(|delay| (LINK_RETRY_MIN..=LINK_RETRY_MAX).contains(delay)));
        assert!(delays[9] >= LINK_RETRY_MAX / 2);
        let [mut one, mut other] = [backoff; 2];
        assert_ne!(one.next_delay(1), other.next_delay(1_000_000_000));

        backoff.reset();
        assert_eq!(backoff.next_delay(0), LINK_RETRY_MIN);
    }
}
