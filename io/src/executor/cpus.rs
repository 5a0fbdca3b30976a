//! The CPUs this process may use, from its affinity mask and its cgroup quotas.

use std::fs;
use std::path::Path;

use crate::cgroup;
use crate::sys;

/// The CPUs that a process may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cpus {
    /// The CPUs in the affinity mask, which a cpuset narrows. CPU 0 if the mask is unavailable.
    pub allowed: Vec<usize>,
    /// How many CPUs may be used at once, if a cgroup quota allows fewer than all. The scheduler
    /// chooses which.
    pub quota: Option<usize>,
}

/// Reads the CPUs that this process may use.
pub fn available_cpus() -> Cpus {
    let mut allowed = sys::allowed_cpus().unwrap_or_default();
    if allowed.is_empty() {
        allowed.push(0);
    }
    let quota = cgroup::lowest_limit("cpu", quota_v2, quota_v1).map(|quota| quota.max(1));
    let quota = quota.filter(|quota| *quota < allowed.len());
    Cpus { allowed, quota }
}

impl Cpus {
    /// How many data cores these CPUs support.
    pub fn count(&self) -> usize {
        self.quota.unwrap_or(self.allowed.len())
    }
}

fn quota_v2(group: &Path) -> Option<usize> {
    parse_v2(&fs::read_to_string(group.join("cpu.max")).ok()?)
}

fn parse_v2(text: &str) -> Option<usize> {
    let (quota, period) = text.trim().split_once(' ')?;
    whole_cpus(quota, period)
}

fn quota_v1(group: &Path) -> Option<usize> {
    let quota = fs::read_to_string(group.join("cpu.cfs_quota_us")).ok()?;
    let period = fs::read_to_string(group.join("cpu.cfs_period_us")).ok()?;
    whole_cpus(quota.trim(), period.trim())
}

/// Rounds a quota up to whole CPUs. `max` and `-1` do not parse, and mean no quota.
fn whole_cpus(quota: &str, period: &str) -> Option<usize> {
    let quota: usize = quota.parse().ok()?;
    let period: usize = period.parse().ok().filter(|&period| period > 0)?;
    Some(quota.div_ceil(period))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_rounded_up_to_whole_cpus() {
        assert_eq!(parse_v2("150000 100000\n"), Some(2));
        assert_eq!(parse_v2("50000 100000\n"), Some(1));
        assert_eq!(parse_v2("max 100000\n"), None);
        assert_eq!(whole_cpus("-1", "100000"), None);
    }

    #[test]
    fn there_is_always_a_cpu() {
        let cpus = available_cpus();

        assert!(!cpus.allowed.is_empty() && cpus.count() > 0);
    }
}
