//! What limits a node at present: load that it sheds, its connection limit, or a CPU quota.
//!
//! These are reports for operators, and no faults. A probe that restarted such a node, or a load balancer
//! that avoided it, would overload the other nodes.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The report of one node, as other nodes and the admin API get it in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodePressure {
    /// The node has recently refused requests, or left them unread past their deadline.
    #[serde(rename = "shedding")]
    pub is_shedding: bool,
    /// The limit on client connections, if it has recently been reached.
    pub reached_connection_limit: Option<usize>,
    /// The lowest CPU quota, in CPUs.
    pub cpu_quota: Option<f64>,
    /// The quota that has recently throttled the node. That of a parent group need not be the lowest.
    pub throttling_cpu_quota: Option<f64>,
    /// The periods in which a quota ran out while the node was subject to it.
    pub throttled_periods: u64,
}

/// The state of one cgroup that has a CPU quota.
#[derive(Clone, Debug, PartialEq)]
pub struct CpuQuota {
    /// The group's directory.
    pub group: PathBuf,
    /// The quota, in CPUs.
    pub cpus: f64,
    /// The interval at which the kernel renews it.
    pub period: Duration,
    /// The periods in which it ran out since the group was created.
    pub throttled_periods: u64,
}

/// Derives a node's report from periodic observations.
#[derive(Debug, Default)]
pub struct PressureTracker {
    report: NodePressure,
    limit_reached_at: Instant,
    throttled_at: Instant,
    quotas: Vec<CpuQuota>,
    quotas_read_at: Option<Instant>,
}

impl NodePressure {
    /// What operators should know, as phrases that follow the node's name. Empty if nothing limits it.
    pub fn phrases(&self) -> Vec<Message> {
        let shedding = self.is_shedding.then(|| {
            let cause = match (self.throttling_cpu_quota, self.cpu_quota) {
                (Some(_), _) => Message::default(),
                (None, Some(_)) => message!("within_cpu_quota", "; it is within its CPU quota"),
                (None, None) => message!("without_cpu_quota", "; it has no CPU quota"),
            };
            message!(
                "sheds_load",
                "sheds load: it refuses requests that it cannot answer in time{cause}",
                cause
            )
        });
        let limit = self.reached_connection_limit.map(|limit| {
            message!("at_connection_limit", "has reached its connection limit of {limit}", limit)
        });
        let throttled = self.throttling_cpu_quota.map(|cpus| {
            message!(
                "throttled",
                "is throttled by a CPU quota of {cpus} CPUs",
                cpus = (cpus * 1e3).round() / 1e3
            )
        });
        [shedding, limit, throttled].into_iter().flatten().collect()
    }
}

impl PressureTracker {
    /// The report as of the last observations.
    pub fn report(&self) -> NodePressure {
        self.report
    }

    /// Records whether the node sheds load. Returns whether that has changed.
    pub fn on_shedding(&mut self, is_shedding: bool) -> bool {
        std::mem::replace(&mut self.report.is_shedding, is_shedding) != is_shedding
    }

    /// Records the connection limit that is reached at this moment, if one is.
    pub fn on_connections(&mut self, now: Instant, reached_limit: Option<usize>) {
        if reached_limit.is_some() {
            self.report.reached_connection_limit = reached_limit;
            self.limit_reached_at = now;
        } else if now.since(self.limit_reached_at) >= limits::PRESSURE_REPORT_TTL {
            self.report.reached_connection_limit = None;
        }
    }

    /// Whether it is time for [`Self::on_quotas`].
    pub fn is_quota_reading_due(&self, now: Instant) -> bool {
        self.quotas_read_at.is_none_or(|at| now.since(at) >= limits::CPU_QUOTA_READ_INTERVAL)
    }

    /// Records the quotas that apply to the process. The first reading of a group is only a baseline,
    /// because its count includes the time before the process joined it.
    pub fn on_quotas(&mut self, now: Instant, quotas: Vec<CpuQuota>) {
        let elapsed = now.since(self.quotas_read_at.replace(now).unwrap_or(now));
        if quotas.is_empty() || now.since(self.throttled_at) >= limits::PRESSURE_REPORT_TTL {
            self.report.throttling_cpu_quota = None;
        }
        let increases = quotas.iter().filter_map(|quota| {
            let earlier = self.quotas.iter().find(|it| it.group == quota.group)?;
            let periods = quota.throttled_periods.checked_sub(earlier.throttled_periods)?;
            Some((quota, u32::try_from(periods).ok()?))
        });
        let duration = |&(quota, periods): &(&CpuQuota, u32)| quota.period.saturating_mul(periods);
        if let Some(worst @ (quota, periods)) = increases.max_by_key(duration) {
            self.report.throttled_periods += u64::from(periods);
            if periods > 1 && duration(&worst) >= elapsed / 100 * limits::CPU_THROTTLED_PERCENT_MIN
            {
                self.report.throttling_cpu_quota = Some(quota.cpus);
                self.throttled_at = now;
            }
        }
        self.report.cpu_quota = quotas.iter().map(|it| it.cpus).reduce(f64::min);
        self.quotas = quotas;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant(0) + Duration::from_secs(second)
    }

    /// Returns the throttling quota and the count of periods after a reading.
    fn read(
        tracker: &mut PressureTracker,
        second: u64,
        groups: &[(&str, f64, u64)],
    ) -> (Option<f64>, u64) {
        let quotas = groups.iter().map(|&(group, cpus, throttled_periods)| CpuQuota {
            group: group.into(),
            cpus,
            period: Duration::from_millis(100),
            throttled_periods,
        });
        tracker.on_quotas(at(second), quotas.collect());
        (tracker.report().throttling_cpu_quota, tracker.report().throttled_periods)
    }

    #[test]
    fn lasting_throttling_is_reported_for_a_while_and_a_burst_is_not() {
        let tracker = &mut PressureTracker::default();

        assert_eq!(read(tracker, 0, &[("a", 0.5, 900)]), (None, 0));
        assert!(!tracker.is_quota_reading_due(at(4)) && tracker.is_quota_reading_due(at(5)));
        assert_eq!(read(tracker, 5, &[("a", 0.5, 903)]), (None, 3));
        assert_eq!(read(tracker, 10, &[("a", 0.5, 943)]), (Some(0.5), 43));
        assert_eq!(read(tracker, 15, &[("a", 0.5, 943)]), (Some(0.5), 43));
        assert_eq!(read(tracker, 20, &[("a", 0.5, 943)]), (None, 43));
    }

    #[test]
    fn a_higher_quota_of_a_parent_group_can_be_the_one_that_throttles() {
        let tracker = &mut PressureTracker::default();
        read(tracker, 0, &[("a/b", 1.0, 0), ("a", 4.0, 0)]);

        assert_eq!(read(tracker, 5, &[("a/b", 1.0, 2), ("a", 4.0, 50)]), (Some(4.0), 50));
        assert_eq!(tracker.report().cpu_quota, Some(1.0));
    }

    #[test]
    fn a_move_to_another_group_neither_raises_nor_lowers_the_count() {
        let tracker = &mut PressureTracker::default();
        read(tracker, 0, &[("a", 1.0, 0)]);

        assert_eq!(read(tracker, 5, &[("b", 2.0, 7_000)]), (None, 0));
        assert_eq!(read(tracker, 10, &[("b", 2.0, 7_050)]), (Some(2.0), 50));
        assert_eq!(read(tracker, 11, &[("b", 2.0, 0)]), (Some(2.0), 50));
        assert_eq!(read(tracker, 12, &[]), (None, 50));
    }

    #[test]
    fn a_connection_that_closes_does_not_end_the_report_of_the_limit_at_once() {
        let mut tracker = PressureTracker::default();

        let reported = [(0, None), (1, Some(4)), (10, None), (11, None)].map(|(second, limit)| {
            tracker.on_connections(at(second), limit);
            tracker.report().reached_connection_limit
        });

        assert_eq!(reported, [None, Some(4), Some(4), None]);
    }

    #[test]
    fn shedding_begins_and_ends_once() {
        let mut tracker = PressureTracker::default();

        let changes = [false, true, true, false, false].map(|it| tracker.on_shedding(it));

        assert_eq!(changes, [false, true, false, true, false]);
    }
}
