//! Makes a process slow with the CPU quota of a cgroup, as a container's CPU limit does.

use std::fs;
use std::path::{Path, PathBuf};

use crate::drivers::require_root;

const V1_ROOT: &str = "/sys/fs/cgroup/cpu";
const V2_ROOT: &str = "/sys/fs/cgroup";
const PROCESSES: &str = "cgroup.procs";
/// A short period makes the process slow rather than paused.
const PERIOD_US: u32 = 50_000;

/// A cgroup with one process. On drop, the process returns to its previous cgroup, and this one is removed.
#[derive(Debug)]
pub struct CpuQuota {
    group: PathBuf,
    previous_group: PathBuf,
}

impl CpuQuota {
    /// Limits a process to this many thousandths of a CPU. Needs root, and the controller `cpu` of cgroup v1 or v2.
    pub fn limit(pid: u32, millicpus: u32) -> Self {
        require_root("CPU quotas");
        let is_v1 = Path::new(V1_ROOT).join("cpu.cfs_quota_us").exists();
        let (root, controller) = if is_v1 { (V1_ROOT, "cpu") } else { (V2_ROOT, "") };
        let quota = Self {
            group: Path::new(root).join(format!("rollcall-test-{pid}")),
            previous_group: Path::new(root).join(group_of(pid, controller)),
        };
        fs::create_dir_all(&quota.group).expect("a writable cgroup file system");
        let quota_us = PERIOD_US / 1_000 * millicpus;
        if is_v1 {
            quota.write("cpu.cfs_period_us", PERIOD_US);
            quota.write("cpu.cfs_quota_us", quota_us);
        } else {
            quota.write("cpu.max", format!("{quota_us} {PERIOD_US}"));
        }
        quota.write(PROCESSES, pid);
        quota
    }

    /// The share of the periods so far in which the process has used up its quota.
    pub fn throttled_percent(&self) -> u64 {
        let text = fs::read_to_string(self.group.join("cpu.stat")).expect("the cgroup exists");
        let count = |name: &str| -> u64 {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.and_then(|it| it.trim().parse().ok()).expect("a count of periods")
        };
        100 * count("nr_throttled") / count("nr_periods").max(1)
    }

    fn write(&self, file: &str, value: impl ToString) {
        let path = self.group.join(file);
        if let Err(error) = fs::write(&path, value.to_string()) {
            panic!(
                "cannot write {}: {error}; is the cgroup controller `cpu` enabled?",
                path.display()
            );
        }
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        let pids = fs::read_to_string(self.group.join(PROCESSES)).unwrap_or_default();
        for pid in pids.lines() {
            // The process may have exited since.
            let _ = fs::write(self.previous_group.join(PROCESSES), pid);
        }
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {error}", self.group.display());
        }
    }
}

/// The cgroup of a process, relative to the root. The line of cgroup v2 names no controller.
fn group_of(pid: u32, controller: &str) -> String {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("a live process");
    let mut groups = text.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let group = groups.find(|(controllers, _)| controllers.split(',').any(|it| it == controller));
    group.expect("the process is in a cgroup").1.to_owned()
}
