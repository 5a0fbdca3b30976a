//! Exponential backoff with jitter, so that nodes do not all redial at the same moment.

use std::time::Duration;

use crate::limits::{LINK_RETRY_MAX, LINK_RETRY_MIN};

/// The delays between connection attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    tries: u32,
}

impl Backoff {
    /// Returns the next delay: between half and all of a time that doubles with each attempt.
    /// `random` may be any number.
    pub fn pause(&mut self, random: u64) -> Duration {
        let doubled = LINK_RETRY_MIN * 2_u32.saturating_pow(self.tries.min(16));
        self.tries = self.tries.saturating_add(1);
        let longest = doubled.min(LINK_RETRY_MAX);
        let half = longest / 2;
        let jitter = random % u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).max(1);
        (half + Duration::from_nanos(jitter)).max(LINK_RETRY_MIN)
    }

    /// Resets the delay to the minimum after a successful connection.
    pub fn reset(&mut self) {
        self.tries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_bound_differ_and_begin_anew() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..40).map(|_| backoff.pause(u64::MAX)).collect();

        assert!(
            pauses
                .iter()
                .all(|pause| (LINK_RETRY_MIN..=LINK_RETRY_MAX).contains(pause))
        );
        assert!(pauses[9] >= LINK_RETRY_MAX / 2);
        let [mut one, mut other] = [backoff; 2];
        assert_ne!(one.pause(1), other.pause(1_000_000_000));

        backoff.reset();
        assert_eq!(backoff.pause(0), LINK_RETRY_MIN);
    }
}
