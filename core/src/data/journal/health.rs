//! The health of the journal's disk: healthy, slow or failed.

use std::time::Duration;

use rollcall_protocol::machine::Instant;

use crate::limits;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JournalHealth {
    Off,
    /// Pushes wait for writes.
    Healthy,
    /// Writes take too long: pushes do not wait for them.
    Slow {
        /// When the last slow write was detected.
        since: Instant,
    },
    /// Nothing written is valid until a snapshot completes.
    Failed {
        retry_at: Instant,
        backoff: Duration,
        error: String,
    },
}

impl JournalHealth {
    pub(super) fn is_failed(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }

    /// When a failed disk is retried.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        match *self {
            Self::Failed { retry_at, .. } => Some(retry_at),
            Self::Off | Self::Healthy | Self::Slow { .. } => None,
        }
    }

    /// Retries a failed disk at `now` instead of after its backoff.
    pub(super) fn retry_now(&mut self, now: Instant) {
        if let Self::Failed { retry_at, .. } = self {
            *retry_at = now;
        }
    }

    /// Records a failure. The backoff doubles with each consecutive one, up to a limit.
    pub(super) fn fail(&mut self, now: Instant, error: String) {
        let backoff = match self {
            Self::Failed { backoff, .. } => (*backoff * 2).min(limits::JOURNAL_RETRY_MAX),
            _ => limits::JOURNAL_RETRY_MIN,
        };
        *self = Self::Failed { retry_at: now + backoff, backoff, error };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retry_backoff_of_a_failing_disk_grows_up_to_a_limit() {
        let now = Instant::default();
        let mut health = JournalHealth::Healthy;
        let mut backoffs = Vec::new();

        for _ in 0..10 {
            health.fail(now, "no space left".to_owned());
            backoffs.extend(health.retry_at().map(|at| at.since(now)));
        }

        assert_eq!(backoffs[0], limits::JOURNAL_RETRY_MIN);
        assert_eq!(backoffs[1], limits::JOURNAL_RETRY_MIN * 2);
        assert_eq!(backoffs[9], limits::JOURNAL_RETRY_MAX);
    }

    #[test]
    fn only_a_failed_disk_is_retried() {
        let mut health = JournalHealth::Healthy;

        health.retry_now(Instant::default());

        assert_eq!((health.retry_at(), health.is_failed()), (None, false));
    }
}
