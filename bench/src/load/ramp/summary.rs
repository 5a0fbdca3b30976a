//! The result of a ramp, as it is saved in JSON. A figure is `None` if the ramp ended before its step.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::search;
use super::slices::{SLICE, SliceCounts};
use super::step::{StepKind, StepOutcome};
use crate::load::workload::RampOperation;
use crate::report::{ms, rounded};

/// A recovered cluster's latency exceeds that before the overload by at most this.
const RECOVERED_LATENCY_MARGIN: Duration = Duration::from_millis(500);
/// A later step contradicts the capacity if it answers this many times as much: twice the resolution of the search.
const EXCEEDED_FROM: f64 = 1.1;
const SLICES_PER_POINT: usize = 6;

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::load) struct RampSummary {
    pub(super) operation: RampOperation,
    pub(in crate::load) capacity_per_second: Option<f64>,
    /// The highest answered rate after the search, if it is clearly above the capacity.
    pub(super) exceeded_capacity_per_second: Option<f64>,
    pub(super) overload_answered_per_second: Option<f64>,
    pub(super) overload_percent_of_capacity: Option<f64>,
    /// Also `None` if the cluster has not recovered.
    pub(super) recovery_seconds: Option<f64>,
    pub(super) refusals_at_70_percent: Option<u64>,
    pub(super) unknown_instance_responses: u64,
    /// The search ended at the generator's limit, so the capacity is a lower bound.
    pub(super) generator_limited: bool,
    /// At the capacity.
    pub(super) generator_cpu_us_per_operation: Option<f64>,
    pub(super) steps: Vec<StepSummary>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StepSummary {
    pub(super) kind: StepKind,
    pub(super) at_seconds: f64,
    pub(super) seconds: f64,
    pub(super) offered_per_second: f64,
    pub(super) sent_per_second: f64,
    pub(super) answered_per_second: f64,
    pub(super) refusals: u64,
    pub(super) mean_ms: Option<f64>,
    pub(super) sustained: bool,
    pub(super) generator_limited: bool,
    /// The operations that were not sent because their client had too many calls open.
    blocked_percent: f64,
    /// The seconds since the setup, each with the rate of answers in time.
    pub(super) timeline: Vec<(f64, f64)>,
}

impl RampSummary {
    pub(in crate::load) fn new(operation: RampOperation, done: &[StepOutcome]) -> Self {
        let find = |kind| search::of_kind(done, kind).next();
        let best = search::highest_sustained(done);
        let capacity = best.map(|it| it.step.rate);
        let overload = find(StepKind::Overload).map(StepOutcome::answered_per_second);
        let headroom = find(StepKind::Headroom).map(StepOutcome::total);
        let usual_latency = headroom.and_then(|it| it.mean_latency()).unwrap_or_default();
        let recovery =
            find(StepKind::Recovery).and_then(|it| recovery_time(&it.slices, usual_latency));
        let cpu_us =
            |it: &StepOutcome| it.generator_cpu.as_secs_f64() * 1e6 / it.total().offered as f64;
        Self {
            operation,
            capacity_per_second: capacity.map(rounded),
            exceeded_capacity_per_second: capacity.and_then(|it| rate_above(it, done)).map(rounded),
            overload_answered_per_second: overload.map(rounded),
            overload_percent_of_capacity: overload
                .zip(capacity)
                .map(|(rate, capacity)| rounded(100.0 * rate / capacity)),
            recovery_seconds: recovery.map(|it| rounded(it.as_secs_f64())),
            refusals_at_70_percent: headroom.map(|it| it.refusals),
            unknown_instance_responses: done.iter().map(|it| it.total().unknown).sum(),
            generator_limited: search::lowest_failed(done)
                .map_or(headroom.is_some(), StepOutcome::is_generator_limited),
            generator_cpu_us_per_operation: best.map(cpu_us).map(rounded),
            steps: done.iter().map(StepSummary::new).collect(),
        }
    }

    pub(super) fn step(&self, kind: StepKind) -> Option<&StepSummary> {
        self.steps.iter().find(|it| it.kind == kind)
    }

    pub(in crate::load) fn warnings(&self) -> Vec<String> {
        let (mut warnings, overload) = (Vec::new(), self.step(StepKind::Overload));
        let limited =
            |effect| format!("the load generator was the limit{effect}. Give it more CPUs.");
        if self.generator_limited {
            warnings.push(limited(", so the capacity may be higher"));
        } else if overload.is_some_and(|it| it.generator_limited) {
            warnings.push(limited(" in the overload, which distorts that figure"));
        }
        if let Some((rate, capacity)) =
            self.exceeded_capacity_per_second.zip(self.capacity_per_second)
        {
            warnings.push(format!(
                "a later step exceeded the capacity: it answered {:.0} % of it in time. The capacity is a lower \
                 bound, and the overload was milder than stated. Warm the cluster up, and repeat the ramp.",
                100.0 * rate / capacity
            ));
        }
        if let Some(percent) = overload.map(|it| it.blocked_percent).filter(|&it| it >= 10.0) {
            warnings.push(format!(
                "{percent:.0} % of the overload was not sent, because the clients had all their calls open. \
                 For a harder test, raise --clients, with a provider or entry for each."
            ));
        }
        if let count @ 1.. = self.unknown_instance_responses {
            warnings
                .push(format!("{count} heartbeats of living instances were answered as unknown"));
        }
        warnings
    }
}

impl StepSummary {
    fn new(outcome: &StepOutcome) -> Self {
        let (total, seconds) = (outcome.total(), outcome.length().as_secs_f64());
        let mut end = outcome.start;
        let point = |slices: &[SliceCounts]| {
            let length = SLICE * slices.len() as u32;
            end += length;
            let rate = slices.iter().sum::<SliceCounts>().arrived as f64 / length.as_secs_f64();
            (rounded(end.as_secs_f64()), rounded(rate))
        };
        Self {
            kind: outcome.step.kind,
            at_seconds: rounded(outcome.start.as_secs_f64()),
            seconds: rounded(seconds),
            offered_per_second: rounded(outcome.step.rate),
            sent_per_second: rounded(total.sent as f64 / seconds),
            answered_per_second: rounded(outcome.answered_per_second()),
            refusals: total.refusals,
            mean_ms: total.mean_latency().map(ms),
            sustained: outcome.is_sustained(),
            generator_limited: outcome.is_generator_limited(),
            blocked_percent: rounded(100.0 * total.blocked as f64 / total.offered as f64),
            timeline: outcome.slices.chunks(SLICES_PER_POINT).map(point).collect(),
        }
    }
}

fn rate_above(capacity: f64, done: &[StepOutcome]) -> Option<f64> {
    let later =
        done.iter().filter(|it| matches!(it.step.kind, StepKind::Rise | StepKind::Overload));
    let highest = later.map(StepOutcome::answered_per_second).reduce(f64::max);
    highest.filter(|&it| it > EXCEEDED_FROM * capacity)
}

/// The time from which all operations are served as usual. That must hold for at least the last fifth of the step.
fn recovery_time(slices: &[SliceCounts], usual_latency: Duration) -> Option<Duration> {
    let is_normal = |it: &SliceCounts| {
        it.is_answered()
            && !it.is_significant(it.refusals)
            && it.mean_latency() <= Some(usual_latency + RECOVERED_LATENCY_MARGIN)
    };
    let normal = slices.iter().rev().take_while(|it| is_normal(it)).count();
    (normal * 5 >= slices.len()).then(|| SLICE * (slices.len() - normal) as u32)
}
