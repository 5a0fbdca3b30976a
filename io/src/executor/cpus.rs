//! The CPUs this process may use, from its affinity mask and its cgroup quotas.

use crate::host::cpu_quotas::CpuQuotaReader;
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
    let quotas = CpuQuotaReader::default().read();
    let quota = quotas.iter().map(|it| whole_cpus(it.cpus)).min();
    let quota = quota.filter(|quota| *quota < allowed.len());
    Cpus { allowed, quota }
}

impl Cpus {
    /// How many data cores these CPUs support.
    pub fn count(&self) -> usize {
        self.quota.unwrap_or(self.allowed.len())
    }
}

fn whole_cpus(quota: f64) -> usize {
    (quota.ceil() as usize).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_rounded_up_to_whole_cpus() {
        assert_eq!([0.5, 1.5, 2.0].map(whole_cpus), [1, 2, 2]);
    }

    #[test]
    fn there_is_always_a_cpu() {
        let cpus = available_cpus();

        assert!(!cpus.allowed.is_empty() && cpus.count() > 0);
    }
}
