//! Chooses the next steps of a ramp from the outcomes so far. It has no clock and no state.

use std::f64::consts::SQRT_2;

use super::step::{RampStep, StepKind, StepOutcome};

/// Rates in operations per second.
const FIRST_RATE: f64 = 50.0;
const RATE_MIN: f64 = 2.0;
const RATE_MAX: f64 = 2e6;
/// The search ends when a rate has failed that is at most this many times the highest sustained one.
const PRECISION: f64 = 1.05;
const SEARCH_STEPS_MAX: usize = 12;
/// After this many in a row, the ramp continues although the cluster has not settled.
const SETTLE_STEPS_MAX: usize = 6;
/// The steps after the search, in multiples of the capacity.
const HEADROOM: f64 = 0.7;
const OVERLOAD_STEPS: [(StepKind, f64); 4] = [
    (StepKind::Rise, 1.5),
    (StepKind::Rise, 2.0),
    (StepKind::Overload, 2.5),
    (StepKind::Recovery, 0.5),
];

/// Returns the steps to run next, without a pause between them. At the end of the ramp there are none.
pub(in crate::load) fn next_steps(done: &[StepOutcome]) -> Vec<RampStep> {
    let one = |kind, rate| vec![RampStep { kind, rate }];
    let has_run = |kind| of_kind(done, kind).next().is_some();
    if has_run(StepKind::Recovery) {
        Vec::new()
    } else if let Some(rate) = settle_rate(done) {
        one(StepKind::Settle, rate)
    } else if let Some(rate) = climb_rate(done) {
        one(StepKind::Climb, rate)
    } else if let Some(rate) = search_rate(done) {
        one(StepKind::Search, rate)
    } else {
        match highest_sustained(done).map(|it| it.step.rate) {
            None => Vec::new(),
            Some(capacity) if !has_run(StepKind::Headroom) => {
                one(StepKind::Headroom, HEADROOM * capacity)
            }
            Some(capacity) => OVERLOAD_STEPS
                .map(|(kind, factor)| RampStep { kind, rate: factor * capacity })
                .into(),
        }
    }
}

/// The step whose rate is the capacity. Those of the climb are too short to count.
pub(in crate::load) fn highest_sustained(done: &[StepOutcome]) -> Option<&StepOutcome> {
    // Every step of the search lies between the bounds that the earlier ones have set.
    of_kind(done, StepKind::Search).rfind(|it| it.is_sustained())
}

pub(in crate::load) fn lowest_failed(done: &[StepOutcome]) -> Option<&StepOutcome> {
    of_kind(done, StepKind::Search).rfind(|it| !it.is_sustained())
}

pub(in crate::load) fn of_kind(
    done: &[StepOutcome],
    kind: StepKind,
) -> impl DoubleEndedIterator<Item = &StepOutcome> {
    done.iter().filter(move |it| it.step.kind == kind)
}

/// A server may still work on requests that were given up, which would fail the next step too.
fn settle_rate(done: &[StepOutcome]) -> Option<f64> {
    let last = done.last()?.total();
    let settle_steps = done.iter().rev().take_while(|it| it.step.kind == StepKind::Settle);
    let has_given_up = last.is_significant(last.sent.saturating_sub(last.answered));
    let sustained = of_kind(done, StepKind::Climb).rfind(|it| it.is_sustained())?;
    (has_given_up && settle_steps.count() < SETTLE_STEPS_MAX).then_some(sustained.step.rate / 10.0)
}

/// The climb ends when a rate has failed twice. One failure may come from a pause or from cold code.
fn climb_rate(done: &[StepOutcome]) -> Option<f64> {
    let mut latest = of_kind(done, StepKind::Climb).rev();
    match latest.next() {
        None => Some(FIRST_RATE),
        Some(last) if last.is_sustained() => {
            Some(2.0 * last.step.rate).filter(|&it| it <= RATE_MAX)
        }
        Some(last) => latest.next().is_none_or(StepOutcome::is_sustained).then_some(last.step.rate),
    }
}

/// Moves away from the end of the climb until one rate is sustained and another is not, and then bisects.
fn search_rate(done: &[StepOutcome]) -> Option<f64> {
    let count = of_kind(done, StepKind::Search).count();
    let stride = if count < 3 { SQRT_2 } else { 2.0 };
    let bounds = [highest_sustained(done), lowest_failed(done)];
    let rate = match bounds.map(|it| it.map(|it| it.step.rate)) {
        [None, None] => of_kind(done, StepKind::Climb).next_back()?.step.rate / 2.0,
        [Some(low), None] => low * stride,
        [None, Some(high)] => high / stride,
        [Some(low), Some(high)] if high <= low * PRECISION => return None,
        [Some(low), Some(high)] => (low * high).sqrt(),
    };
    (count < SEARCH_STEPS_MAX && (RATE_MIN..=RATE_MAX).contains(&rate)).then_some(rate)
}
