//! One step of a ramp: a constant rate for some seconds, and how the cluster coped with it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::slices::{SLICE, SliceCounts};

/// Latency grows by this share of the elapsed time if the rate exceeds the capacity by the same share.
const GROWTH_MAX: f64 = 0.05;
/// The same for short steps, whose latencies vary more.
const SHORT_STEP_GROWTH_MAX: f64 = 0.25;
/// A smaller rise of the latency is noise.
const LATENCY_NOISE: Duration = Duration::from_millis(25);
/// The demand for a CPU from which a thread of the generator is saturated.
pub(in crate::load) const GENERATOR_SATURATED_FROM: f64 = 0.9;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::load) enum StepKind {
    /// Doubles the rate, to find the order of magnitude.
    Climb,
    /// Narrows down the capacity.
    Search,
    /// A low rate, until the cluster has worked off the requests of a failed step.
    Settle,
    /// Below the capacity, where nothing should be refused.
    Headroom,
    /// Between the capacity and the overload.
    Rise,
    Overload,
    Recovery,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::load) struct RampStep {
    pub(in crate::load) kind: StepKind,
    /// Operations per second.
    pub(in crate::load) rate: f64,
}

impl RampStep {
    /// Its length in a ramp of about `ramp_seconds`. Each third is a whole number of slices.
    pub(in crate::load) fn length(self, ramp_seconds: f64) -> Duration {
        let share = match self.kind {
            StepKind::Climb | StepKind::Settle => 1.0 / 60.0,
            StepKind::Search | StepKind::Rise => 0.05,
            StepKind::Headroom => 0.07,
            StepKind::Overload | StepKind::Recovery => 1.0 / 6.0,
        };
        let third = ramp_seconds * share / 3.0 / SLICE.as_secs_f64();
        SLICE * 3 * (third.round() as u32).max(1)
    }
}

#[derive(Debug)]
pub(in crate::load) struct StepOutcome {
    pub(in crate::load) step: RampStep,
    /// Since the end of the setup.
    pub(in crate::load) start: Duration,
    pub(in crate::load) slices: Vec<SliceCounts>,
    /// The share of the time in which the generator's busiest thread needed a CPU.
    pub(in crate::load) generator_demand: f64,
    pub(in crate::load) generator_cpu: Duration,
}

impl StepOutcome {
    pub(in crate::load) fn length(&self) -> Duration {
        SLICE * self.slices.len() as u32
    }

    pub(in crate::load) fn total(&self) -> SliceCounts {
        self.slices.iter().sum()
    }

    /// The slices after the first third, in which queues adapt to the rate.
    fn steady_slices(&self) -> &[SliceCounts] {
        &self.slices[self.slices.len() / 3..]
    }

    pub(in crate::load) fn answered_per_second(&self) -> f64 {
        let slices = self.steady_slices();
        let arrived = slices.iter().sum::<SliceCounts>().arrived;
        arrived as f64 / (SLICE * slices.len() as u32).as_secs_f64()
    }

    /// Whether the cluster could go on at this rate. Answers in time do not prove that, because a queue
    /// of 3 s hides a large excess for the length of a step. So the latency must also have stopped growing.
    pub(in crate::load) fn is_sustained(&self) -> bool {
        let (middle, last) = self.steady_slices().split_at(self.slices.len() / 3);
        let [before, after] =
            [middle, last].map(|it| it.iter().sum::<SliceCounts>().mean_latency());
        let growth_max = match self.step.kind {
            StepKind::Climb | StepKind::Settle => SHORT_STEP_GROWTH_MAX,
            _ => GROWTH_MAX,
        };
        let rise_max = (self.length() / 3).mul_f64(growth_max).max(LATENCY_NOISE);
        self.total().is_answered()
            && before.zip(after).is_none_or(|(before, after)| after <= before + rise_max)
    }

    pub(in crate::load) fn is_generator_limited(&self) -> bool {
        let total = self.total();
        self.generator_demand >= GENERATOR_SATURATED_FROM || total.is_significant(total.dropped())
    }
}
