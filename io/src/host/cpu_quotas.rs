//! Reads the CPU quotas that apply to this process, and how often each has run out.
//!
//! A quota can change, and a process can be moved to another cgroup, so each reading checks both.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rollcall_cluster::pressure::CpuQuota;

use crate::host::cgroup;

/// Remembers where the groups are, because the mount table can be long.
#[derive(Debug, Default)]
pub struct CpuQuotaReader {
    groups: String,
    directories: Vec<PathBuf>,
}

impl CpuQuotaReader {
    /// The quotas of the process's cgroup and of its visible ancestors.
    pub fn read(&mut self) -> Vec<CpuQuota> {
        self.read_groups(cgroup::own_groups(), cgroup::mount_table)
    }

    fn read_groups(&mut self, groups: String, mounts: impl FnOnce() -> String) -> Vec<CpuQuota> {
        if groups != self.groups {
            self.directories = cgroup::directories("cpu", &groups, &mounts());
            self.groups = groups;
        }
        self.directories.iter().filter_map(|it| read_quota(it)).collect()
    }
}

fn read_quota(group: &Path) -> Option<CpuQuota> {
    let read = |name: &str| fs::read_to_string(group.join(name)).ok();
    // `max` in cgroup v2 and `-1` in v1 do not parse, and mean no quota.
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let (quota_us, period_us) = match read("cpu.max") {
        Some(text) => {
            let (quota, period) = text.split_once(' ')?;
            (number(quota)?, number(period)?)
        }
        None => (number(&read("cpu.cfs_quota_us")?)?, number(&read("cpu.cfs_period_us")?)?),
    };
    let statistics = read("cpu.stat").unwrap_or_default();
    let throttled = statistics.lines().find_map(|it| number(it.strip_prefix("nr_throttled ")?));
    (period_us > 0).then(|| CpuQuota {
        group: group.to_owned(),
        cpus: quota_us as f64 / period_us as f64,
        period: Duration::from_micros(period_us),
        throttled_periods: throttled.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_of_a_parent_is_found_after_a_move_and_a_change_in_both_versions() {
        for (hierarchy, file_system, file, [none, half, two]) in [
            ("0:", "cgroup2 cgroup2 rw", "cpu.max", ["max 50000", "25000 50000", "100000 50000"]),
            ("1:cpu", "cgroup cgroup rw,cpu", "cpu.cfs_quota_us", ["-1", "25000", "100000"]),
        ] {
            let root = tempfile::tempdir().expect("a directory");
            let set = |group: &str, quota: &str| {
                let group = root.path().join(group);
                fs::create_dir_all(&group).expect("writable");
                for (name, text) in [
                    (file, quota),
                    ("cpu.cfs_period_us", "50000"),
                    ("cpu.stat", "nr_periods 9\nnr_throttled 7"),
                ] {
                    fs::write(group.join(name), format!("{text}\n")).expect("writable");
                }
            };
            let mut reader = CpuQuotaReader::default();
            let mut read_in = |group: &str| {
                let mounts =
                    || format!("33 32 0:30 / {} rw - {file_system}", root.path().display());
                let quotas = reader.read_groups(format!("{hierarchy}:/{group}\n"), mounts);
                Vec::from_iter(
                    quotas.iter().map(|it| (it.cpus, it.period.as_millis(), it.throttled_periods)),
                )
            };
            set("free", none);
            set("pod", two);
            set("pod/node", none);

            assert_eq!(read_in("free"), []);
            assert_eq!(read_in("pod/node"), [(2.0, 50, 7)]);
            set("pod/node", half);
            assert_eq!(read_in("pod/node"), [(2.0, 50, 7), (0.5, 50, 7)]);
        }
    }
}
