//! The health of the journal's disk: healthy, slow or failed.

use std::time::Duration;

use crate::limits;
use crate::machine::Instant;

/// The health of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Off,
    /// Pushes wait for writes.
    Healthy,
    /// Writes take too long: pushes do not wait for them.
    Behind {
        /// When the last slow write was detected.
        since: Instant,
    },
    /// Nothing written is valid until a snapshot completes.
    Failed {
        retry_at: Instant,
        pause: Duration,
        error: String,
    },
}

impl Condition {
    /// Why the journal is degraded, for health checks.
    pub(super) fn trouble(&self) -> Option<String> {
        match self {
            Self::Off | Self::Healthy => None,
            Self::Behind { .. } => Some(behind()),
            Self::Failed { error, .. } => Some(error.clone()),
        }
    }

    pub(super) fn is_failed(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }

    /// When a failed disk is retried.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        match *self {
            Self::Failed { retry_at, .. } => Some(retry_at),
            Self::Off | Self::Healthy | Self::Behind { .. } => None,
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
        let pause = match self {
            Self::Failed { pause, .. } => (*pause * 2).min(limits::JOURNAL_RETRY_MAX),
            _ => limits::JOURNAL_RETRY_MIN,
        };
        *self = Self::Failed {
            retry_at: now + pause,
            pause,
            error,
        };
    }
}

/// The message for a slow disk.
pub(super) fn behind() -> String {
    let bound = limits::JOURNAL_WRITE_MAX.as_millis();
    format!("slow disk: a journal write takes more than {bound} ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_goes_on_failing_is_tried_ever_more_seldom_up_to_a_bound() {
        let now = Instant::default();
        let mut condition = Condition::Healthy;
        let mut pauses = Vec::new();

        for _ in 0..10 {
            condition.fail(now, "no space left".to_owned());
            pauses.extend(condition.retry_at().map(|at| at.since(now)));
        }

        assert_eq!(pauses[0], limits::JOURNAL_RETRY_MIN);
        assert_eq!(pauses[1], limits::JOURNAL_RETRY_MIN * 2);
        assert_eq!(pauses[9], limits::JOURNAL_RETRY_MAX);
        assert_eq!(condition.trouble().as_deref(), Some("no space left"));
    }

    #[test]
    fn only_a_failed_disk_is_tried_again() {
        let mut condition = Condition::Healthy;

        condition.retry_now(Instant::default());

        assert_eq!((condition.retry_at(), condition.is_failed()), (None, false));
    }
}
