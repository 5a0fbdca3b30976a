//! Time for which a virtual machine wanted a CPU and its host gave that to others.
//!
//! It shows in no load average, and it does not hit servers alike: a CPU that slept waits for its host each time that it is woken.

use std::fs;

use crate::report::Report;

/// From so many percent on, ratios of CPU time were up to a tenth higher.
const NOTED_FROM_PERCENT: u64 = 10;
/// The kernel counts hundredths of seconds: of fewer a share says little.
const TICKS_MIN: u64 = 100;

/// What all CPUs had counted at some time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Steal {
    stolen: u64,
    /// With what was stolen.
    wanted: u64,
}

impl Steal {
    /// Up to now; none where the kernel does not tell.
    pub(crate) fn now() -> Self {
        let text = fs::read_to_string("/proc/stat").unwrap_or_default();
        Self::parse(&text).unwrap_or_default()
    }

    /// How many percent of the time that was wanted since then were stolen; nothing after next to no work.
    pub(crate) fn percent_since(self) -> Option<u64> {
        self.percent_until(Self::now())
    }

    /// Says so if much was stolen since then, while this was measured.
    pub(crate) fn tell(self, what: &str, report: &mut Report) {
        if let Some(percent @ NOTED_FROM_PERCENT..) = self.percent_since() {
            report.note(format!(
                "{what}: this machine waited for its host for {percent} % of the CPU time that it wanted: compare only with runs that waited as much"
            ));
        }
    }

    /// The first line of `/proc/stat`, as in proc_stat(5).
    fn parse(text: &str) -> Option<Self> {
        let words = text.lines().next()?.split_whitespace().skip(1);
        let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        let &[user, nice, system, _idle, _iowait, irq, softirq, stolen] = ticks.first_chunk()?;
        let wanted = user + nice + system + irq + softirq + stolen;
        Some(Self { stolen, wanted })
    }

    fn percent_until(self, later: Self) -> Option<u64> {
        let wanted = later.wanted.saturating_sub(self.wanted);
        (wanted >= TICKS_MIN).then(|| 100 * later.stolen.saturating_sub(self.stolen) / wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_stolen_counts_against_what_was_wanted_and_not_against_idleness() {
        let at = |line| Steal::parse(line).expect("eight numbers");
        let before = at("cpu  1000 0 500 9000 70 0 100 40 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0");

        let later = at("cpu  1100 10 530 99000 900 5 105 90 0 0");
        let soon = at("cpu  1010 0 500 99000 70 0 100 90 0 0");

        assert_eq!(before.percent_until(later), Some(25));
        assert_eq!(before.percent_until(soon), None);
        assert!(Steal::now().wanted > 0);
    }
}
