//! Measures CPU steal time: the time a virtual machine waited for its hypervisor.
//!
//! Steal time does not appear in the load average, and it affects servers unequally: a sleeping CPU
//! waits for the hypervisor on every wakeup.

use std::fs;

use crate::report::Report;

/// The threshold for a note. From this percentage on, CPU time ratios were measured up to 10 %
/// higher.
const NOTED_FROM_PERCENT: u64 = 10;
/// The minimum number of 10 ms ticks for a meaningful percentage.
const TICKS_MIN: u64 = 100;

/// A snapshot of the tick counters of all CPUs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StealTime {
    stolen: u64,
    /// Busy ticks, including stolen ones.
    demanded: u64,
}

impl StealTime {
    /// Reads the current counters. They are zero if the kernel does not provide them.
    pub(crate) fn now() -> Self {
        let text = fs::read_to_string("/proc/stat").unwrap_or_default();
        Self::parse(&text).unwrap_or_default()
    }

    /// Returns the percentage of demanded CPU time stolen since this snapshot, or `None` if there
    /// was too little work.
    pub(crate) fn percent_since(self) -> Option<u64> {
        self.percent_until(Self::now())
    }

    /// Adds a note to the report if much time was stolen since this snapshot.
    pub(crate) fn note_if_high(self, what: &str, report: &mut Report) {
        if let Some(percent @ NOTED_FROM_PERCENT..) = self.percent_since() {
            report.note(format!(
                "{what}: this machine waited for its host for {percent} % of the CPU time that it wanted: compare only with runs that waited as much"
            ));
        }
    }

    /// Parses the first line of `/proc/stat`; see proc_stat(5).
    fn parse(text: &str) -> Option<Self> {
        let words = text.lines().next()?.split_whitespace().skip(1);
        let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        let &[user, nice, system, _idle, _iowait, irq, softirq, stolen] = ticks.first_chunk()?;
        let demanded = user + nice + system + irq + softirq + stolen;
        Some(Self { stolen, demanded })
    }

    fn percent_until(self, later: Self) -> Option<u64> {
        let demanded = later.demanded.saturating_sub(self.demanded);
        (demanded >= TICKS_MIN).then(|| 100 * later.stolen.saturating_sub(self.stolen) / demanded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_is_relative_to_demanded_time_and_ignores_idle_time() {
        let at = |line| StealTime::parse(line).expect("eight numbers");
        let before = at("cpu  1000 0 500 9000 70 0 100 40 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0");

        let later = at("cpu  1100 10 530 99000 900 5 105 90 0 0");
        let soon = at("cpu  1010 0 500 99000 70 0 100 90 0 0");

        assert_eq!(before.percent_until(later), Some(25));
        assert_eq!(before.percent_until(soon), None);
        assert!(StealTime::now().demanded > 0);
    }
}
