//! The peaks of a cluster, as they are saved in JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::load::monitor::{Sample, Usage};
use crate::load::phases::{LoopOutcome, Outcome};
use crate::load::ramp::step::GENERATOR_SATURATED_FROM;
use crate::load::result::{RunResult, WrongList};
use crate::load::tally::{Counter, Timing};
use crate::load::workload::{ClosedLoop, PeakOperation};
use crate::report::{median, rounded};

/// From this share of its CPU time in compiler threads, a Java server is not warm.
const COLD_FROM_PERCENT: f64 = 10.0;
/// A longer read-back has waited for changes that the nodes had not applied.
const BACKLOG_FROM_SECONDS: f64 = 10.0;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PeakResult {
    /// The name of the cluster in reports.
    pub(super) name: String,
    pub(crate) valid: bool,
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) environment: Json,
    pub(super) peaks: Vec<OperationPeak>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct OperationPeak {
    pub(super) operation: PeakOperation,
    pub(super) valid: bool,
    /// Two peaks are comparable if these are equal.
    pub(super) sizes: Json,
    pub(super) median: RoundFigures,
    rounds: Vec<RoundFigures>,
    /// The rate is a lower bound.
    pub(super) generator_limited: bool,
    pub(super) generator_busy_percent: f64,
    read_back_seconds: f64,
    lists_checked: u64,
    errors: BTreeMap<String, u64>,
    wrong_lists: Vec<WrongList>,
}

/// The figures about CPU time need the servers' process ids, because Rollcall's metrics cover only its data cores.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RoundFigures {
    pub(super) per_second: f64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    pub(super) per_cpu_second: Option<f64>,
    pub(super) server_cpus: Option<f64>,
    pub(super) compiler_percent: Option<f64>,
    server_memory_mib: Option<f64>,
}

impl PeakResult {
    pub(crate) fn new(name: String, environment: Json) -> Self {
        Self { name, valid: true, environment, ..Self::default() }
    }

    /// Adds the run of one operation. A run that ended early has only its problems.
    pub(crate) fn add(&mut self, settings: ClosedLoop, outcome: &Outcome) {
        let mut result = RunResult::new(outcome, &self.environment);
        let mut problems = std::mem::take(&mut result.problems);
        let mut warnings = std::mem::take(&mut result.warnings);
        if let Some(looped) = &outcome.looped {
            let peak = OperationPeak::new(settings, outcome, looped, result);
            if peak.median.per_second == 0.0 {
                problems.push("no operation succeeded in most rounds".to_owned());
            }
            warnings.extend(peak.warnings());
            self.peaks.push(OperationPeak { valid: problems.is_empty(), ..peak });
        }
        let title = settings.operation.title();
        self.warnings.extend(warnings.iter().map(|it| format!("{title}: {it}")));
        for problem in problems {
            self.add_problem(settings.operation, &problem);
        }
    }

    pub(crate) fn add_problem(&mut self, operation: PeakOperation, problem: &str) {
        self.valid = false;
        self.problems.push(format!("{}: {problem}", operation.title()));
    }

    pub(super) fn peak(&self, operation: PeakOperation) -> Option<&OperationPeak> {
        self.peaks.iter().find(|it| it.operation == operation)
    }
}

impl OperationPeak {
    fn new(
        settings: ClosedLoop,
        outcome: &Outcome,
        looped: &LoopOutcome,
        result: RunResult,
    ) -> Self {
        let (workload, cluster) = (&outcome.run.plan.workload, &outcome.run.cluster);
        let (timing, records_each) = match settings.operation {
            PeakOperation::ConfigRead => (Timing::ConfigRead, 1),
            PeakOperation::ConfigWrite => (Timing::ConfigWrite, 1),
            PeakOperation::Heartbeat => (Timing::Heartbeat, 1),
            PeakOperation::Push => (Timing::Pushed, workload.consumers),
            PeakOperation::Register => (Timing::Register, 1),
            PeakOperation::Query => (Timing::Query, 1),
        };
        // Sampling goes on after the load.
        let count = (workload.duration / settings.round.as_secs_f64()).round() as usize;
        let samples = outcome.samples.all.iter().take(count);
        let has_pids = !cluster.pids.is_empty();
        let rounds =
            Vec::from_iter(samples.map(|it| RoundFigures::new(it, timing, records_each, has_pids)));
        Self {
            operation: settings.operation,
            valid: result.valid,
            sizes: json!({
                "clients": workload.clients,
                "calls": settings.calls,
                "services": workload.services,
                "providers": workload.providers,
                "consumers": workload.consumers,
                "configs": workload.configs,
                "config_bytes": workload.config_bytes,
            }),
            median: RoundFigures::median_of(&rounds),
            rounds,
            generator_limited: looped.generator_demand >= GENERATOR_SATURATED_FROM,
            generator_busy_percent: rounded(100.0 * looped.generator_demand.min(1.0)),
            read_back_seconds: rounded(looped.read_back_time.as_secs_f64()),
            lists_checked: outcome.setup.count(Counter::Lists)
                + outcome.samples.total.count(Counter::Lists),
            errors: result.errors,
            wrong_lists: result.wrong_lists,
        }
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.generator_limited {
            warnings.push(
                "the load generator was the limit, so the peak may be higher. Give it more CPUs."
                    .to_owned(),
            );
        }
        if let Some(percent) = self.median.compiler_percent.filter(|&it| it >= COLD_FROM_PERCENT) {
            warnings.push(format!(
                "the Java compiler took {percent:.0} % of the servers' CPU time. Raise --warm-up."
            ));
        }
        if self.read_back_seconds >= BACKLOG_FROM_SECONDS {
            warnings.push(format!(
                "reading the changes back took {:.0} s, so the cluster may not sustain this rate",
                self.read_back_seconds
            ));
        }
        if let Some((message, _)) = self.errors.iter().max_by_key(|(_, count)| **count) {
            let count: u64 = self.errors.values().sum();
            warnings.push(format!("{count} attempts failed; the most frequent error: {message}"));
        }
        warnings
    }
}

impl RoundFigures {
    /// An operation records `timing` `records_each` times: a pushed change does so for each consumer.
    fn new(sample: &Sample, timing: Timing, records_each: usize, has_pids: bool) -> Self {
        let times = sample.timings.get(&timing);
        let count = times.map_or(0.0, |it| it.count as f64 / records_each as f64);
        let sum = |of: fn(&Usage) -> f64| sample.servers.values().map(of).reduce(|a, b| a + b);
        let cpu_seconds = sum(|it| it.cpu_seconds).filter(|&it| has_pids && it > 0.0);
        let compiler_seconds = sum(|it| it.compiler_seconds).unwrap_or(0.0);
        Self {
            per_second: rounded(count / sample.seconds),
            p50_ms: times.map(|it| it.p50_ms),
            p99_ms: times.map(|it| it.p99_ms),
            per_cpu_second: cpu_seconds.map(|it| rounded(count / it)),
            server_cpus: cpu_seconds.map(|it| rounded(it / sample.seconds)),
            compiler_percent: cpu_seconds.map(|it| rounded(100.0 * compiler_seconds / it)),
            server_memory_mib: sum(|it| it.memory_mib).map(rounded),
        }
    }

    fn median_of(rounds: &[Self]) -> Self {
        let of = |figure: fn(&Self) -> Option<f64>| {
            let values = Vec::from_iter(rounds.iter().filter_map(figure));
            (!values.is_empty()).then(|| median(values))
        };
        Self {
            per_second: median(rounds.iter().map(|it| it.per_second)),
            p50_ms: of(|it| it.p50_ms),
            p99_ms: of(|it| it.p99_ms),
            per_cpu_second: of(|it| it.per_cpu_second),
            server_cpus: of(|it| it.server_cpus),
            compiler_percent: of(|it| it.compiler_percent),
            server_memory_mib: of(|it| it.server_memory_mib),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::load::monitor::TimingSample;

    /// Two seconds on two servers, with five consumers for each change.
    fn round(deliveries: u64, has_pids: bool) -> RoundFigures {
        let times = TimingSample { count: deliveries, p50_ms: 1.0, p99_ms: 2.0, max_ms: 3.0 };
        let usage = Usage { cpu_seconds: 0.5, compiler_seconds: 0.125, memory_mib: 1.0 };
        let sample = Sample {
            ended_at: Instant::now(),
            seconds: 2.0,
            timings: [(Timing::Pushed, times)].into(),
            counts: Default::default(),
            servers: ["a", "b"].map(|it| (it.to_owned(), usage)).into(),
        };
        RoundFigures::new(&sample, Timing::Pushed, 5, has_pids)
    }

    #[test]
    fn a_peak_is_the_median_round_and_counts_a_pushed_change_once() {
        let peak = RoundFigures::median_of(&[9_000, 10, 1_000].map(|it| round(it, true)));

        assert_eq!((peak.per_second, peak.per_cpu_second), (100.0, Some(200.0)));
        assert_eq!((peak.server_cpus, peak.compiler_percent), (Some(0.5), Some(25.0)));
        assert_eq!(RoundFigures::median_of(&[round(10, false)]).per_cpu_second, None);
    }
}
