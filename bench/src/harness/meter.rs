//! Measures the CPU time of the server and the load generator, and detects when the load generator
//! was the bottleneck.
//!
//! A result is not trusted if the client was saturated while the server was not. A side is
//! saturated if it was running or waiting for its CPU for nearly all of the measured time.
//! Run-queue time counts because a client that other programs delay is a slow client. Over
//! loopback, the kernel does each side's receive work on the other side's CPU, so in a fan-out both
//! are busy in turn and neither figure alone shows the bottleneck. Baseline servers follow the same
//! rule: a baseline limited by the client would flatter the server.
//!
//! In a fan-out to thousands, the client spends 95 % of its time in the kernel, so it cannot get
//! much faster and the baselines outrun it. The fan-out scenario then uses such a baseline's CPU
//! time as its latency, which is a lower bound. The ratio errs on the high side, and the report
//! adds a note instead of a doubt.

use std::time::{Duration, Instant};

use crate::harness::process::ThreadTimes;
use crate::harness::target::Target;
use crate::report::{Report, median};

/// The client is saturated at or above this CPU demand.
const CLIENT_SATURATED_FROM: f64 = 0.95;
/// The server has spare capacity below this CPU demand.
const SERVER_SATURATED_FROM: f64 = 0.9;

/// A running measurement: the CPU counters of both sides at its start.
#[derive(Debug)]
pub(crate) struct Meter {
    start: Instant,
    /// Each server's process id and counters.
    server: Option<Vec<(u32, ThreadTimes)>>,
    client: ThreadTimes,
}

/// The CPU usage of both sides during one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// The elapsed wall-clock time.
    pub(crate) wall: Duration,
    /// The server's usage, or `None` if this program did not start it.
    pub(crate) server: Option<CpuUsage>,
    /// The load generator's usage.
    pub(crate) client: CpuUsage,
}

/// The CPU usage of one side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuUsage {
    /// CPU time of all its threads.
    pub(crate) cpu: Duration,
    /// CPU time plus run-queue time of its busiest thread.
    busiest: Duration,
}

impl Meter {
    /// Starts measuring one server.
    pub(crate) fn start(target: &Target) -> Self {
        Self::of_all([target])
    }

    /// Starts measuring several servers that share the work.
    pub(crate) fn of_all<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Self {
        Self::of_pids(targets.into_iter().map(Target::pid).collect())
    }

    /// The same for processes, if they are known.
    pub(crate) fn of_pids(pids: Option<Vec<u32>>) -> Self {
        Self {
            server: pids.map(|all| all.into_iter().map(|id| (id, ThreadTimes::of(id))).collect()),
            client: ThreadTimes::of(std::process::id()),
            start: Instant::now(),
        }
    }

    /// Stops the measurement.
    pub(crate) fn stop(self) -> Window {
        let wall = self.start.elapsed();
        let client = usage_between(&self.client, &ThreadTimes::of(std::process::id()));
        let each = |(id, before): &(u32, ThreadTimes)| usage_between(before, &ThreadTimes::of(*id));
        let server = self.server.map(|all| all.iter().map(each).collect::<Vec<_>>());
        Window { wall, server: server.map(|all| CpuUsage::sum(all.into_iter())), client }
    }
}

fn usage_between(before: &ThreadTimes, after: &ThreadTimes) -> CpuUsage {
    CpuUsage { cpu: after.cpu.saturating_sub(before.cpu), busiest: after.max_demand_since(before) }
}

impl CpuUsage {
    fn sum(parts: impl Iterator<Item = Self> + Clone) -> Self {
        Self {
            cpu: parts.clone().map(|part| part.cpu).sum(),
            busiest: parts.map(|part| part.busiest).sum(),
        }
    }
}

impl Window {
    /// Sums the parts of one round. The time between them is excluded.
    pub(crate) fn sum(parts: &[Self]) -> Self {
        let servers: Option<Vec<_>> = parts.iter().map(|part| part.server).collect();
        Self {
            wall: parts.iter().map(|part| part.wall).sum(),
            server: servers.map(|parts| CpuUsage::sum(parts.into_iter())),
            client: CpuUsage::sum(parts.iter().map(|part| part.client)),
        }
    }

    /// Share of the time in which the server ran.
    pub(crate) fn server_busy(&self) -> Option<f64> {
        Some(self.share(self.server?.cpu))
    }

    /// Share of the time in which the load generator ran.
    pub(crate) fn client_busy(&self) -> f64 {
        self.share(self.client.cpu)
    }

    /// The server's CPU time in microseconds, divided by `count`.
    pub(crate) fn server_us_each(&self, count: usize) -> Option<f64> {
        Some(self.server?.cpu.as_secs_f64() * 1e6 / count as f64)
    }

    /// The load generator's CPU time in microseconds, divided by `count`.
    pub(crate) fn client_us_each(&self, count: usize) -> f64 {
        self.client.cpu.as_secs_f64() * 1e6 / count as f64
    }

    /// Divides the server's usage by the number of its CPUs.
    pub(crate) fn per_cpu(self, cpus: u32) -> Self {
        let each = |used: CpuUsage| CpuUsage { cpu: used.cpu / cpus, busiest: used.busiest / cpus };
        Self { server: self.server.map(each), ..self }
    }

    /// The CPU demand of the load generator's busiest thread, which can use at most one CPU.
    pub(crate) fn client_demand(&self) -> f64 {
        self.share(self.client.busiest)
    }

    /// A lower bound of the server's CPU demand.
    fn server_demand(&self) -> Option<f64> {
        let server = self.server?;
        Some(self.share(server.cpu.max(server.busiest)))
    }

    fn share(&self, time: Duration) -> f64 {
        time.as_secs_f64() / self.wall.as_secs_f64().max(1e-9)
    }
}

/// Adds a doubt to the report if the load generator was the bottleneck.
pub(crate) fn check_bottleneck(load: &str, server: &str, windows: &[Window], report: &mut Report) {
    if let Some(limit) = client_bottleneck(windows) {
        report.doubt(format!("{load}, {server}: {limit}"));
    }
}

/// Explains why the load generator was the bottleneck, if it was and the server's CPU time is
/// known.
pub(crate) fn confirmed_client_bottleneck(windows: &[Window]) -> Option<String> {
    let is_known = windows.iter().all(|window| window.server.is_some());
    client_bottleneck(windows).filter(|_| is_known)
}

/// Explains why the load generator was or may have been the bottleneck, if so.
fn client_bottleneck(windows: &[Window]) -> Option<String> {
    let client = median(windows.iter().map(Window::client_demand));
    if client < CLIENT_SATURATED_FROM {
        return None;
    }
    let server = windows.iter().map(Window::server_demand);
    let server = server.collect::<Option<Vec<_>>>().map(median);
    let percent = |share: f64| share.min(1.0) * 100.0;
    let ran = percent(median(windows.iter().map(Window::client_busy)));
    match server {
        Some(server) if server >= SERVER_SATURATED_FROM => None,
        Some(server) => Some(format!(
            "the load generator was the limit: it wanted its CPU {:.0} % of the time and had it {ran:.0} %, the server wanted only {:.0} %",
            percent(client),
            percent(server)
        )),
        None => Some(format!(
            "the load generator may have been the limit: it wanted its CPU {:.0} % of the time and had it {ran:.0} %, and nothing is known of the server's",
            percent(client)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(client: u64, server: Option<u64>) -> Window {
        let used = |percent| CpuUsage {
            cpu: Duration::from_millis(percent),
            busiest: Duration::from_millis(percent),
        };
        Window { wall: Duration::from_millis(100), server: server.map(used), client: used(client) }
    }

    #[test]
    fn a_saturated_client_with_an_unsaturated_server_is_the_bottleneck() {
        assert!(client_bottleneck(&[window(99, Some(60))]).is_some());
        assert!(client_bottleneck(&[window(99, None)]).is_some());
        assert!(confirmed_client_bottleneck(&[window(99, Some(60))]).is_some());
        assert!(confirmed_client_bottleneck(&[window(99, None)]).is_none());
    }

    #[test]
    fn an_unsaturated_client_or_a_saturated_server_is_no_client_bottleneck() {
        assert_eq!(client_bottleneck(&[window(90, Some(60))]), None);
        assert_eq!(client_bottleneck(&[window(99, Some(97))]), None);
        assert_eq!(client_bottleneck(&[]), None);
    }

    #[test]
    fn parts_of_a_round_are_summed_without_the_gaps() {
        let whole = Window::sum(&[window(40, Some(10)), window(60, Some(90))]);

        assert_eq!(whole.wall, Duration::from_millis(200));
        assert_eq!(whole.client_busy(), 0.5);
        assert_eq!(whole.server_busy(), Some(0.5));
        assert_eq!(Window::sum(&[window(1, None)]).server_busy(), None);
    }

    #[test]
    fn one_disturbed_round_of_three_is_ignored() {
        let rounds = [window(99, Some(20)), window(80, Some(99)), window(80, Some(99))];

        assert_eq!(client_bottleneck(&rounds), None);
    }
}
