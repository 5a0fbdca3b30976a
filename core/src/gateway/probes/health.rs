//! The health of one instance. It changes after several probes agree, or at once if the instance
//! itself refuses a probe.

use crate::limits;

/// The outcome of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The instance answered as a healthy one does.
    Passed,
    /// It did not answer, or is busy.
    Failed,
    /// Its port is closed, or it answered with an error.
    Refused,
}

impl ProbeResult {
    /// The outcome of an HTTP probe with this response status.
    pub fn of_status(status: Option<u16>) -> Self {
        match status {
            Some(200) => Self::Passed,
            Some(302 | 503) | None => Self::Failed,
            Some(_) => Self::Refused,
        }
    }
}

/// What the probes of an instance have shown.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::gateway) struct ProbeHealth {
    /// `None` while the instance has the health that it was registered with.
    verdict: Option<bool>,
    /// The number of consecutive probes that contradicted the health.
    contrary_results: u32,
    was_probed: bool,
}

impl ProbeHealth {
    /// The health of an instance that was registered with the health `registered`.
    pub(in crate::gateway) fn is_healthy(self, registered: bool) -> bool {
        self.verdict.unwrap_or(registered)
    }

    /// Records the result of a probe. Returns true if the health changed.
    pub(in crate::gateway) fn record(&mut self, result: ProbeResult, registered: bool) -> bool {
        // The first probe follows the registration closely, and the port may not be open yet.
        let was_probed = std::mem::replace(&mut self.was_probed, true);
        let has_passed = result == ProbeResult::Passed;
        if has_passed == self.is_healthy(registered) {
            self.contrary_results = 0;
            return false;
        }
        self.contrary_results += 1;
        let is_confirmed = self.contrary_results >= limits::NACOS_HEALTH_CHECK_THRESHOLD
            || was_probed && result == ProbeResult::Refused;
        if is_confirmed {
            (self.verdict, self.contrary_results) = (Some(has_passed), 0);
        }
        is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeResult::{Failed, Passed, Refused};
    use super::*;

    /// The positions of the results that change the health.
    fn changes(registered: bool, results: &[ProbeResult]) -> Vec<usize> {
        let mut health = ProbeHealth::default();
        let positions = 0..results.len();
        positions
            .filter(|&at| health.record(results[at], registered))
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
