//! Host setup: CPU pinning, scheduling priority, and the environment details needed to judge a
//! result.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::statfs;
use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::{Value as Json, json};

use crate::report::Report;

/// The nice value of a run. Values from here to -20 are left to kernel threads.
const NICE: i32 = -10;
/// Enough for several servers with 10,000 clients each. This exceeds the usual hard limit, so only
/// root gets it.
const DESCRIPTORS: u64 = 100_000;

/// The CPUs assigned to the server and to the load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuLayout {
    pub(crate) server: usize,
    /// All CPUs of the server, if its cores run on separate ones.
    server_cpus: Option<CpuSet>,
    /// The load generator's CPU.
    pub(crate) client: usize,
    /// Two CPUs for each side, if the host has at least four.
    pub(crate) dedicated: Option<DedicatedCpus>,
    /// The number of CPUs available to this process.
    pub(crate) cpus: usize,
    /// Those that it can use at the same time.
    pub(crate) usable: &'static [Cpu],
    cpus_per_server: Option<usize>,
}

/// Two CPUs for each side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DedicatedCpus {
    servers: [usize; 2],
    clients: [usize; 2],
}

/// A CPU, which may be one of several hardware threads of a physical core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cpu {
    pub(crate) number: usize,
    /// The lowest number among the CPUs of its physical core.
    pub(crate) physical_core: usize,
}

impl CpuLayout {
    /// Picks the first two CPUs available to this process. Both sides share the CPU if there is
    /// only one.
    pub(crate) fn of_this_host() -> io::Result<Self> {
        static USABLE: OnceLock<Vec<Cpu>> = OnceLock::new();
        let cpus = allowed_cpus()?;
        let server = *cpus.first().expect("this thread runs somewhere");
        let dedicated = cpus.first_chunk().map(|&[first, second, third, fourth]| DedicatedCpus {
            servers: [first, second],
            clients: [third, fourth],
        });
        Ok(Self {
            server,
            server_cpus: None,
            client: cpus.get(1).copied().unwrap_or(server),
            dedicated,
            cpus: cpus.len(),
            usable: USABLE.get_or_init(|| usable_cpus(&cpus)).as_slice(),
            cpus_per_server: None,
        })
    }

    /// Returns a layout with the server on two CPUs and this thread on a third.
    pub(crate) fn with_dedicated(self, apart: DedicatedCpus) -> Self {
        Self {
            server: apart.servers[0],
            server_cpus: Some(cpu_set(apart.servers)),
            client: apart.clients[0],
            ..self
        }
    }

    /// Returns a layout in which the server also uses the load generator's CPU, as when several
    /// nodes run on one machine.
    pub(crate) fn shared(self) -> Self {
        Self { server_cpus: Some(cpu_set([self.server, self.client])), ..self }
    }

    /// Returns a layout with the server on these CPUs.
    pub(crate) fn with_server_cpus(self, cpus: &[Cpu]) -> Self {
        Self { server_cpus: Some(cpu_set(cpus.iter().map(|cpu| cpu.number))), ..self }
    }

    /// Returns a layout in which the load generator uses every CPU, and each server gets the next `cpus` in turn.
    /// Otherwise all nodes would pin their first core to the same CPU.
    pub(crate) fn spread(self, cpus: usize) -> Self {
        Self { cpus_per_server: Some(cpus.clamp(1, self.cpus)), ..self }
    }

    /// Runs `work` on the server's CPUs, so that child processes inherit them, then returns to the
    /// client's CPU.
    pub(crate) fn on_server<R>(self, work: impl FnOnce() -> R) -> io::Result<R> {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        if let Some(count) = self.cpus_per_server {
            let allowed = allowed_cpus()?;
            pin_to(
                allowed
                    .iter()
                    .copied()
                    .cycle()
                    .skip(TAKEN.fetch_add(count, Ordering::Relaxed))
                    .take(count),
            )?;
            let done = work();
            return pin_to(allowed.into_iter()).map(|()| done);
        }
        sched_setaffinity(None, &self.server_cpus.unwrap_or_else(|| cpu_set([self.server])))?;
        let done = work();
        pin(self.client)?;
        Ok(done)
    }
}

/// The allowed CPUs, but no more than the cgroup's quota can keep busy.
fn usable_cpus(allowed: &[usize]) -> Vec<Cpu> {
    let cpu = |&number: &usize| {
        let siblings = first_line(&format!(
            "/sys/devices/system/cpu/cpu{number}/topology/thread_siblings_list"
        ));
        let first = siblings.split([',', '-']).next().and_then(|it| it.parse().ok());
        Cpu { number, physical_core: first.unwrap_or(number) }
    };
    let count = std::thread::available_parallelism().map_or(allowed.len(), usize::from);
    allowed.iter().take(count).map(cpu).collect()
}

fn allowed_cpus() -> io::Result<Vec<usize>> {
    let allowed = sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu)).collect())
}

/// Pins this thread, and the threads and processes it starts later, to one CPU.
pub(crate) fn pin(cpu: usize) -> io::Result<()> {
    pin_to(std::iter::once(cpu))
}

fn pin_to(cpus: impl Iterator<Item = usize>) -> io::Result<()> {
    Ok(sched_setaffinity(None, &cpu_set(cpus))?)
}

fn cpu_set(cpus: impl IntoIterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    cpus.into_iter().for_each(|cpu| set.set(cpu));
    set
}

/// Raises the file descriptor limit to what the largest scenario needs, or as far as the host
/// allows. Returns the limit.
pub(crate) fn raise_descriptors() -> u64 {
    let limits = getrlimit(Resource::Nofile);
    let candidates = [Some(DESCRIPTORS.max(limits.maximum.unwrap_or(0))), limits.maximum];
    for limit in candidates {
        let raised = Rlimit { current: limit, maximum: limit };
        if setrlimit(Resource::Nofile, raised).is_ok() {
            return limit.unwrap_or(u64::MAX);
        }
    }
    limits.current.unwrap_or(u64::MAX)
}

/// Raises the scheduling priority and describes what was granted. With autogroup scheduling, `nice`
/// alone has no effect on other sessions.
pub(crate) fn raise_priority() -> String {
    let nice = setpriority_process(None, NICE).is_ok();
    let grouped = fs::read_to_string("/proc/sys/kernel/sched_autogroup_enabled")
        .is_ok_and(|enabled| enabled.trim() == "1");
    let group = grouped && fs::write("/proc/self/autogroup", NICE.to_string()).is_ok();
    let word = |granted| if granted { "raised" } else { "not raised" };
    let group = if grouped { word(group) } else { "off" };
    format!("nice {}, autogroup {group}", word(nice))
}

/// Reports properties of this host or build that make the results unreliable.
pub(crate) fn warn(layout: CpuLayout, report: &mut Report) {
    if cfg!(debug_assertions) {
        report.note("debug build: it shows that things work, not how fast".to_owned());
    }
    if layout.server == layout.client {
        report
            .doubt("one CPU for both sides: the load generator takes the server's time".to_owned());
    }
}

/// Whether `folder` is on tmpfs.
pub(crate) fn is_tmpfs(folder: &Path) -> bool {
    statfs(folder).is_ok_and(|system| system.f_type == libc::TMPFS_MAGIC)
}

/// Returns the load average over 1, 5 and 15 minutes.
pub(crate) fn load_average() -> Json {
    let line = first_line("/proc/loadavg");
    json!(line.split(' ').take(3).collect::<Vec<_>>().join(" "))
}

/// Gives this thread real-time priority over all normal threads on its CPU. Returns whether that
/// was granted.
#[expect(unsafe_code, reason = "no safe wrapper asks for real-time scheduling")]
pub(crate) fn set_realtime_priority() -> bool {
    let lowest = libc::sched_param { sched_priority: 1 };
    // SAFETY: the call only reads the parameter, which outlives it, and affects only this thread.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const lowest) == 0 }
}

/// Describes the host and the build for the report.
pub(crate) fn environment(layout: CpuLayout, priority: &str, descriptors: u64) -> Json {
    let cpu = fs::read_to_string("/proc/cpuinfo").ok().and_then(|text| {
        let line = text.lines().find(|line| line.starts_with("model name"))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    });
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    json!({
        "command": command_line(),
        "date": output_of("date", &["--utc", "+%Y-%m-%d %H:%M UTC"]),
        "cpu": cpu,
        "cpus": layout.cpus,
        "kernel": first_line("/proc/sys/kernel/osrelease"),
        "pinning": layout.cpus_per_server.is_none().then(|| format!("server on CPU {}, load generator on CPU {}", layout.server, layout.client)),
        "priority": priority,
        "load_average_before": load_average(),
        "descriptors": descriptors,
        "version": env!("CARGO_PKG_VERSION"),
        "commit": output_of("git", &["describe", "--always", "--dirty", "--exclude=*"]),
        "build": build,
        "compiler": output_of("rustc", &["--version"]),
    })
}

/// Returns the command line without the program's directory, and without the key.
fn command_line() -> String {
    let all = Vec::from_iter(std::env::args_os().map(|it| it.to_string_lossy().into_owned()));
    let arguments = all.iter().zip(all.iter().skip(1)).map(|(previous, it)| match it {
        _ if previous == "--key" => "***".to_owned(),
        _ if it.starts_with("--key=") => "--key=***".to_owned(),
        _ => it.clone(),
    });
    std::iter::once("rollcall-bench".to_owned()).chain(arguments).collect::<Vec<_>>().join(" ")
}

fn first_line(path: &str) -> String {
    fs::read_to_string(path)
        .map(|text| text.lines().next().unwrap_or_default().to_owned())
        .unwrap_or_else(|error| error.to_string())
}

/// Runs a program in the source directory, if that exists, and returns its output, or `None` if it fails.
fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(program)
        .args(arguments)
        .current_dir(if source.exists() { source } else { Path::new("/") })
        .output()
        .ok()?;
    let line = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| line.trim().to_owned())
}
