//! The result of a run, as it is saved in JSON. Summaries, pages and comparisons are made from this.

use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

use super::findings::Finding;
use super::monitor::Sample;
use super::phases::Outcome;
use super::ramp::summary::RampSummary;
use super::tally::{Counter, Timing};
use crate::report::{quantile_ms, rounded};

/// From these on, the generator distorts the latencies: its busiest thread's demand for a CPU, and its lag.
const BUSY_FROM: f64 = 0.8;
const LATE_FROM_MS: f64 = 20.0;

/// Numbers by name, in the order of their output.
pub(super) type Figures = Map<String, Json>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunResult {
    pub(crate) valid: bool,
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) environment: Figures,
    pub(super) nodes: Vec<String>,
    pub(super) namespace: String,
    pub(super) workload: Figures,
    pub(super) operations: Vec<OperationResult>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ramp: Option<RampSummary>,
    pub(super) totals: Figures,
    pub(super) servers: BTreeMap<String, ServerResult>,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) wrong_lists: Vec<WrongList>,
    /// By quantity and then by series: the seconds since the start, each with a value.
    pub(super) timeline: BTreeMap<String, BTreeMap<String, Vec<(f64, f64)>>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct OperationResult {
    pub(super) operation: String,
    count: u64,
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    p90_ms: f64,
    pub(super) p99_ms: f64,
    max_ms: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ServerResult {
    pub(super) cpu_seconds: f64,
    #[serde(default)]
    compiler_cpu_seconds: f64,
    pub(super) peak_memory_mib: f64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WrongList {
    pub(super) time_utc: String,
    /// From the start of the measurement, so it is negative in the setup.
    pub(super) at_seconds: f64,
    pub(super) duration_seconds: f64,
    pub(super) until_end: bool,
    pub(super) kind: String,
    pub(super) service: String,
    pub(super) provider: Option<String>,
    pub(super) times_seen: usize,
    pub(super) node: Option<String>,
}

impl RunResult {
    pub(crate) fn new(outcome: &Outcome, environment: &Json) -> Self {
        let (run, total) = (&outcome.run, &outcome.samples.total);
        let protocol = run.plan.clients[0].protocol;
        let mut result = Self {
            valid: outcome.problems.is_empty() && outcome.findings.counts.is_empty(),
            problems: outcome.problems.iter().cloned().chain(outcome.findings.summary()).collect(),
            warnings: outcome.warnings.iter().cloned().chain(load_warnings(outcome)).collect(),
            environment: figures(environment),
            nodes: run.cluster.nodes.iter().map(|it| it.address(protocol).to_string()).collect(),
            namespace: run.plan.namespace.clone(),
            workload: figures(&json!(run.plan.workload)),
            operations: operations(outcome),
            ramp: None,
            totals: Figures::new(),
            servers: BTreeMap::new(),
            errors: total.errors.clone(),
            wrong_lists: Vec::new(),
            timeline: BTreeMap::new(),
        };
        result.errors.extend(
            outcome
                .setup
                .errors
                .iter()
                .map(|(message, &count)| (format!("in the setup: {message}"), count)),
        );
        outcome.samples.all.iter().for_each(|it| result.add_sample(outcome, it));
        result.totals = result.totals(outcome);
        result.wrong_lists =
            outcome.findings.all.iter().map(|it| result.describe(outcome, it)).collect();
        result.wrong_lists.sort_by(|a, b| a.at_seconds.total_cmp(&b.at_seconds));
        result.add_ramp(outcome);
        result
    }

    fn add_ramp(&mut self, outcome: &Outcome) {
        let Some(operation) = outcome.run.plan.workload.operation else {
            return;
        };
        let ramp = RampSummary::new(operation, &outcome.steps);
        self.warnings.extend(ramp.warnings());
        if ramp.capacity_per_second.is_none() {
            self.valid = false;
            self.problems.push("the ramp found no rate that is answered in time".to_owned());
        }
        self.ramp = Some(ramp);
    }

    fn totals(&self, outcome: &Outcome) -> Figures {
        let (total, plan, seconds) =
            (&outcome.samples.total, &outcome.run.plan, outcome.window.wall.as_secs_f64());
        let clients = &plan.clients[..plan.workload.clients];
        let readers = (0..clients.len()).filter(|&it| plan.is_reader(it)).count();
        let each = |counter: Counter, clients: usize| {
            let counts = outcome
                .samples
                .all
                .iter()
                .map(|it| it.counts[counter as usize] as f64 * share_under_load(outcome, it));
            (clients > 0).then(|| rounded(counts.sum::<f64>() / clients as f64 / seconds))
        };
        let sum = |of: fn(&ServerResult) -> f64| {
            self.servers.values().map(of).reduce(|a, b| a + b).map(rounded)
        };
        figures(&json!({
            "seconds_measured": rounded(seconds),
            "lists_checked": total.count(Counter::Lists) + outcome.setup.count(Counter::Lists),
            "wrong_lists": outcome.findings.counts.values().sum::<u64>(),
            "failed_attempts": total.count(Counter::Errors) + outcome.setup.count(Counter::Errors),
            "operations_skipped": outcome.skipped,
            "lists_per_consuming_client_per_second": each(Counter::Lists, readers),
            "bytes_received_per_consuming_client_per_second": each(Counter::BytesToReaders, readers),
            "bytes_received_per_client_per_second": each(Counter::BytesReceived, clients.len()),
            "bytes_sent_per_client_per_second": each(Counter::BytesSent, clients.len()),
            "server_cpu_seconds": sum(|it| it.cpu_seconds),
            "server_compiler_cpu_seconds": sum(|it| it.compiler_cpu_seconds).filter(|it| *it > 0.0),
            "server_peak_memory_mib": sum(|it| it.peak_memory_mib),
            "generator_cpu_seconds": rounded(outcome.window.client.cpu.as_secs_f64()),
            "generator_threads": outcome.run.threads.len(),
        }))
    }

    fn add_sample(&mut self, outcome: &Outcome, sample: &Sample) {
        let at = offset(outcome, sample.ended_at);
        let mut plot = |quantity: &str, series: &str, value: f64| {
            self.timeline
                .entry(quantity.to_owned())
                .or_default()
                .entry(series.to_owned())
                .or_default()
                .push((at, rounded(value)));
        };
        // The last sample may be too short for a rate.
        let has_rates = sample.seconds > outcome.samples.all[0].seconds / 2.0;
        for &timing in outcome.samples.total.times.keys() {
            let sampled = sample.timings.get(&timing);
            if timing < Timing::Pushed && has_rates {
                plot(
                    "responses_per_second",
                    timing.name(),
                    sampled.map_or(0.0, |it| it.count as f64 / sample.seconds),
                );
            }
            if let Some(sampled) = sampled {
                let is_delivery = (Timing::Pushed..Timing::GeneratorLag).contains(&timing);
                plot(
                    if is_delivery { "delivery_p99_ms" } else { "response_p99_ms" },
                    timing.name(),
                    sampled.p99_ms,
                );
            }
        }
        plot("failures", "failed attempts", sample.counts[Counter::Errors as usize] as f64);
        plot(
            "failures",
            "faults that consumers saw",
            sample.counts[Counter::Faults as usize] as f64,
        );
        for (name, usage) in &sample.servers {
            if has_rates {
                plot("server_cpu_percent", name, 100.0 * usage.cpu_seconds / sample.seconds);
            }
            plot("server_memory_mib", name, usage.memory_mib);
            let server = self.servers.entry(name.clone()).or_default();
            let share = share_under_load(outcome, sample);
            server.cpu_seconds += usage.cpu_seconds * share;
            server.compiler_cpu_seconds += usage.compiler_seconds * share;
            server.peak_memory_mib = server.peak_memory_mib.max(rounded(usage.memory_mib));
        }
    }

    fn describe(&self, outcome: &Outcome, finding: &Finding) -> WrongList {
        let (plan, (kind, index)) = (&outcome.run.plan, finding.fault);
        let ms = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .saturating_sub(finding.from.elapsed())
            .as_millis();
        WrongList {
            time_utc: format!(
                "{:02}:{:02}:{:02}.{:03}",
                ms / 3_600_000 % 24,
                ms / 60_000 % 60,
                ms / 1_000 % 60,
                ms % 1_000
            ),
            at_seconds: offset(outcome, finding.from),
            duration_seconds: rounded((finding.until - finding.from).as_secs_f64()),
            until_end: finding.is_open,
            kind: kind.name().to_owned(),
            service: plan.name(finding.topic),
            provider: if plan.is_config(finding.topic) {
                Some("config entry".to_owned())
            } else {
                index.map(|it| plan.ip(finding.topic, it).to_string())
            },
            times_seen: finding.times_seen,
            node: finding.node.map(|it| self.nodes[it].clone()),
        }
    }
}

fn operations(outcome: &Outcome) -> Vec<OperationResult> {
    let (total, seconds) = (&outcome.samples.total, outcome.window.wall.as_secs_f64());
    let operations = total.times.iter().map(|(timing, times)| {
        let [p50_ms, p90_ms, p99_ms, max_ms] =
            [0.5, 0.9, 0.99, 1.0].map(|it| quantile_ms(times, it));
        // These go on while the last changes arrive.
        let is_periodic = matches!(timing, Timing::Heartbeat | Timing::Poll);
        let seconds = if is_periodic {
            outcome.samples.all.iter().map(|it| it.seconds).sum()
        } else {
            seconds
        };
        OperationResult {
            operation: timing.name().to_owned(),
            count: times.len(),
            per_second: rounded(times.len() as f64 / seconds),
            p50_ms,
            p90_ms,
            p99_ms,
            max_ms,
        }
    });
    operations.collect()
}

/// Sampling goes on while the last changes arrive, which must not count toward the rates.
fn share_under_load(outcome: &Outcome, sample: &Sample) -> f64 {
    let after = sample.ended_at - (outcome.started_at + outcome.window.wall);
    (1.0 - after.as_secs_f64() / sample.seconds).max(0.0)
}

fn offset(outcome: &Outcome, at: Instant) -> f64 {
    rounded((at - outcome.started_at).as_secs_f64() - (outcome.started_at - at).as_secs_f64())
}

/// Leaves out what was not measured.
fn figures(object: &Json) -> Figures {
    let mut all = object.as_object().cloned().unwrap_or_default();
    all.retain(|_, it| !it.is_null());
    all
}

fn load_warnings(outcome: &Outcome) -> impl Iterator<Item = String> {
    let (demand, lag_ms) = (
        outcome.window.client_demand(),
        quantile_ms(&outcome.samples.total.times(Timing::GeneratorLag), 0.99),
    );
    let (skipped, overtime) =
        (outcome.skipped, outcome.window.wall.as_secs_f64() - outcome.run.plan.workload.duration);
    let limited = (demand >= BUSY_FROM || lag_ms >= LATE_FROM_MS).then(|| {
        format!(
            "the load generator was the limit: its busiest thread needed a CPU {:.0} % of the time, and 1 % of the operations started \
             {lag_ms:.0} ms late or more. The latencies include that. Use more CPUs or several hosts.",
            100.0 * demand.min(1.0)
        )
    });
    let missed = (skipped > 0 || overtime > 1.0).then(|| {
        format!("the requested rates were not reached: {skipped} operations were skipped, and the rest took {:.1} s longer than the run", overtime.max(0.0))
    });
    let debug = cfg!(debug_assertions)
        .then(|| "this is a debug build, so its timings are not representative".to_owned());
    // A ramp and a closed loop reach the limits on purpose, and have their own warnings.
    let workload = &outcome.run.plan.workload;
    let has_fixed_rates = !workload.ramp && workload.closed_loop.is_none();
    [limited, missed].into_iter().flatten().filter(move |_| has_fixed_rates).chain(debug)
}
