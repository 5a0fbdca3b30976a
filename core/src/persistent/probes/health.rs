//! The health of one instance. It changes after several probes agree, or at once if the instance
//! itself refuses a probe.

use rollcall_protocol::model::probe::ProbeResult;

use crate::limits;

/// What the probes of an instance have shown.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::persistent) struct ProbeHealth {
    /// Whether the last probe has passed.
    has_passed: Option<bool>,
    /// The number of consecutive probes with that outcome.
    streak: u32,
}

impl ProbeHealth {
    /// Records the result of a probe. Returns the health, if the latest results prove one.
    pub(in crate::persistent) fn record(&mut self, result: ProbeResult) -> Option<bool> {
        let has_passed = result == ProbeResult::Passed;
        let previous = self.has_passed.replace(has_passed);
        if previous != Some(has_passed) {
            self.streak = 0;
        }
        self.streak = self.streak.saturating_add(1);
        // The first probe may follow the registration closely, when the port is not open yet.
        let is_proven = self.streak >= limits::NACOS_HEALTH_CHECK_THRESHOLD
            || previous.is_some() && result == ProbeResult::Refused;
        is_proven.then_some(has_passed)
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeResult::{Failed, Passed, Refused};
    use super::*;

    /// The positions of the results that change the health.
    fn changes(mut is_healthy: bool, results: &[ProbeResult]) -> Vec<usize> {
        let mut health = ProbeHealth::default();
        let positions = 0..results.len();
        positions
            .filter(|&at| {
                let proven = health.record(results[at]);
                proven.is_some_and(|it| std::mem::replace(&mut is_healthy, it) != it)
            })
            .collect()
    }

    #[test]
    fn health_changes_after_three_consecutive_results() {
        let results = [
            Passed, Failed, Failed, Passed, Failed, Failed, Failed, Failed, Passed, Passed, Passed,
        ];

        assert_eq!(changes(true, &results), [6, 10]);
    }

    #[test]
    fn an_instance_that_was_registered_as_unhealthy_recovers() {
        assert_eq!(changes(false, &[Refused, Passed, Passed, Passed]), [3]);
    }

    #[test]
    fn a_refusal_counts_at_once_unless_it_is_the_first_result() {
        assert_eq!(changes(true, &[Passed, Refused]), [1]);
        assert_eq!(changes(true, &[Refused, Passed, Refused]), [2]);
    }
}
