//! The health of one instance, which changes only after several probes agree.

use crate::limits;

/// What the probes of an instance have shown. An instance starts as reachable.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::gateway) struct ProbeHealth {
    is_unreachable: bool,
    /// The number of consecutive probes that contradicted `is_unreachable`.
    contrary_results: u32,
}

impl ProbeHealth {
    pub(in crate::gateway) fn is_reachable(self) -> bool {
        !self.is_unreachable
    }

    /// Records the result of a probe. Returns true if the health changed.
    pub(in crate::gateway) fn record(&mut self, is_reachable: bool) -> bool {
        if is_reachable == self.is_reachable() {
            self.contrary_results = 0;
            return false;
        }
        self.contrary_results += 1;
        let is_confirmed = self.contrary_results >= limits::NACOS_HEALTH_CHECK_THRESHOLD;
        if is_confirmed {
            (self.is_unreachable, self.contrary_results) = (!is_reachable, 0);
        }
        is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_changes_after_three_consecutive_results() {
        let mut health = ProbeHealth::default();

        let results = [
            true, false, false, true, false, false, false, false, true, true, true,
        ];
        let results = results.map(|is_reachable| health.record(is_reachable));

        let changes: Vec<_> = (0..results.len()).filter(|&at| results[at]).collect();
        assert_eq!(changes, [6, 10]);
        assert!(health.is_reachable());
    }
}
