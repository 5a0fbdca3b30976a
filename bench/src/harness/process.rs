//! Reads a process's CPU time and memory usage from the kernel.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

/// Returns the user and system CPU time of a process, including exited threads, with nanosecond
/// resolution. Returns zero if the process is gone.
#[expect(
    unsafe_code,
    reason = "no safe wrapper reads the CPU clock of another process, and all else counts in ticks or forgets threads that ended"
)]
pub(crate) fn cpu_time(pid: u32) -> Duration {
    let pid = libc::pid_t::try_from(pid).expect("the kernel numbers processes far below");
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: both calls write only through the given pointers and do not retain them.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid, &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    if is_read { Duration::new(seconds, nanos) } else { Duration::ZERO }
}

/// The scheduler's counters of one thread.
#[derive(Debug)]
pub(crate) struct Thread {
    pub(crate) id: u32,
    pub(crate) name: String,
    /// Its CPU time.
    pub(crate) ran: Duration,
    /// Its time in the run queue.
    pub(crate) waited: Duration,
}

/// Reads the threads of a process. There are none if it is gone.
pub(crate) fn threads(pid: u32) -> Vec<Thread> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task"));
    let threads = tasks.into_iter().flatten().flatten().filter_map(|task| {
        let read = |file| fs::read_to_string(task.path().join(file)).ok();
        let line = read("schedstat")?;
        let mut nanos = line.split(' ').map_while(|nanos| nanos.parse().ok());
        Some(Thread {
            id: task.file_name().to_str()?.parse().ok()?,
            name: read("comm")?.trim_end().to_owned(),
            ran: Duration::from_nanos(nanos.next()?),
            waited: Duration::from_nanos(nanos.next()?),
        })
    });
    threads.collect()
}

/// The CPU time of the threads in which a Java process compiles its code. Zero for other processes.
pub(crate) fn compiler_time(pid: u32) -> Duration {
    // The kernel shortens `C1 CompilerThread0` and `C2 CompilerThread0` to 15 characters.
    let is_compiler = |it: &Thread| it.name.ends_with(" CompilerThre");
    threads(pid).into_iter().filter(is_compiler).map(|it| it.ran).sum()
}

/// How often the threads of a process have blocked, and thus had to be woken.
pub(crate) fn wakeups(pid: u32) -> u64 {
    let status = |thread: &Thread| format!("/proc/{pid}/task/{}/status", thread.id);
    threads(pid).iter().map(|it| field(&status(it), "voluntary_ctxt_switches:")).sum()
}

/// A snapshot of the CPU counters of a process's threads.
#[derive(Debug, Default)]
pub(crate) struct ThreadTimes {
    /// The CPU time of all threads.
    pub(crate) cpu: Duration,
    /// CPU time plus run-queue time, by thread id.
    demand: BTreeMap<u32, Duration>,
}

impl ThreadTimes {
    /// Reads the counters of a process. They are empty if it is gone.
    pub(crate) fn of(pid: u32) -> Self {
        let demand = threads(pid).into_iter();
        let demand = demand.map(|thread| (thread.id, thread.ran + thread.waited));
        Self { demand: demand.collect(), cpu: cpu_time(pid) }
    }

    /// Returns how long the busiest thread has run or waited for a CPU since `before`.
    pub(crate) fn max_demand_since(&self, before: &Self) -> Duration {
        let since = self.demand.iter().map(|(id, demand)| {
            let before = before.demand.get(id).copied().unwrap_or_default();
            demand.saturating_sub(before)
        });
        since.max().unwrap_or_default()
    }
}

/// Resident memory in KiB; zero when the process is gone.
pub(crate) fn resident_kib(pid: u32) -> u64 {
    field(&format!("/proc/{pid}/status"), "VmRSS:")
}

/// The part of the resident memory that is not the program's code or another file, in KiB.
pub(crate) fn anonymous_kib(pid: u32) -> u64 {
    field(&format!("/proc/{pid}/status"), "RssAnon:")
}

/// Peak resident memory in KiB.
pub(crate) fn peak_kib(pid: u32) -> u64 {
    field(&format!("/proc/{pid}/status"), "VmHWM:")
}

/// The host's kernel slab memory in KiB, which includes sockets.
pub(crate) fn kernel_slab_kib() -> u64 {
    field("/proc/meminfo", "Slab:")
}

fn field(path: &str, name: &str) -> u64 {
    let text = fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.trim().split(' ').next());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_thread_that_ended_still_counts() {
        let me = std::process::id();
        let start = cpu_time(me);

        let busy = std::thread::spawn(move || {
            let from = cpu_time(me);
            while cpu_time(me) - from < Duration::from_millis(20) {}
        });
        busy.join().expect("it only counts");

        assert!(cpu_time(me) - start >= Duration::from_millis(20));
    }

    #[test]
    fn only_the_compiler_threads_of_java_count_as_compilers() {
        let time_within = |name: &str| {
            let thread = std::thread::Builder::new().name(name.to_owned()).spawn(|| {
                // The kernel adds up the time of a thread when that leaves its CPU.
                std::thread::sleep(Duration::from_millis(1));
                compiler_time(std::process::id())
            });
            thread.expect("a thread").join().expect("it only reads")
        };

        assert_eq!(time_within("GC Thread#0"), Duration::ZERO);
        assert!(time_within("C2 CompilerThread0") > Duration::ZERO);
    }

    /// The largest process id on Linux.
    const LARGEST_PID: u32 = 1 << 22;

    #[test]
    fn a_process_that_is_gone_used_nothing() {
        assert_eq!(cpu_time(LARGEST_PID + 1), Duration::ZERO);
    }
}
