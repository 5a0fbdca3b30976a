//! The key figures, the table and the plots of a ramp.

use std::fmt;

use serde_json::{Value as Json, json};

use super::step::StepKind;
use super::summary::{RampSummary, StepSummary};
use crate::report::{Plot, Series, format_number};

pub(in crate::load) struct KeyFigure {
    pub(in crate::load) name: &'static str,
    pub(in crate::load) value: String,
    pub(in crate::load) detail: String,
}

impl fmt::Display for KeyFigure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} ({})", self.name, self.value, self.detail)
    }
}

pub(in crate::load) fn key_figures(ramp: &RampSummary) -> Vec<KeyFigure> {
    let rate = |rate| format!("{}/s", format_number(rate));
    let is_lower_bound = ramp.generator_limited || ramp.exceeded_capacity_per_second.is_some();
    let bound = if is_lower_bound { "at least " } else { "" };
    let capacity = ramp.capacity_per_second.map(|it| KeyFigure {
        name: "Capacity",
        value: format!("{bound}{}", rate(it)),
        detail: format!("{} answered within 3 s", ramp.operation.plural()),
    });
    let overload = ramp.overload_answered_per_second.zip(ramp.overload_percent_of_capacity);
    let overload = overload.map(|(answered, percent)| KeyFigure {
        name: "Answered in time at 2.5 times the capacity",
        value: rate(answered),
        detail: format!("{percent:.0} % of the capacity"),
    });
    let recovery = ramp.step(StepKind::Recovery).map(|step| KeyFigure {
        name: "Recovery at half the capacity",
        value: ramp
            .recovery_seconds
            .map_or_else(|| "not recovered".to_owned(), |it| format!("{it} s")),
        detail: format!("observed for {} s", step.seconds),
    });
    let headroom = ramp.step(StepKind::Headroom).map(|step| KeyFigure {
        name: "Refusals at 70 % of the capacity",
        value: format_number(step.refusals as f64),
        detail: format!("{} for {} s", rate(step.offered_per_second), step.seconds),
    });
    let generator = ramp.generator_cpu_us_per_operation.map(|it| KeyFigure {
        name: "Generator CPU per operation",
        value: format!("{} µs", format_number(it)),
        detail: "at the capacity".to_owned(),
    });
    [capacity, overload, recovery, headroom, generator].into_iter().flatten().collect()
}

pub(in crate::load) fn comparable(ramp: &RampSummary) -> [(String, Json); 5] {
    [
        ("capacity_per_second", json!(ramp.capacity_per_second)),
        ("overload_answered_per_second", json!(ramp.overload_answered_per_second)),
        ("overload_percent_of_capacity", json!(ramp.overload_percent_of_capacity)),
        ("recovery_seconds", json!(ramp.recovery_seconds)),
        ("refusals_at_70_percent", json!(ramp.refusals_at_70_percent)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

pub(in crate::load) fn step_rows(ramp: &RampSummary) -> Vec<Json> {
    let row = |step: &StepSummary| {
        let sustained = match (step.sustained, step.generator_limited) {
            (true, _) => "yes",
            (false, false) => "no",
            (false, true) => "no (generator)",
        };
        json!({
            "step": step.kind,
            "offered/s": step.offered_per_second,
            "sent/s": step.sent_per_second,
            "in time/s": step.answered_per_second,
            "refusals": step.refusals,
            "mean ms": step.mean_ms,
            "sustained": sustained,
        })
    };
    ramp.steps.iter().map(row).collect()
}

/// Each ramp has a prefix for the name of its line. The ideal line stays at the highest capacity.
pub(in crate::load) fn answered_against_offered(ramps: &[(&str, &RampSummary)]) -> Plot {
    let mut series = Vec::from_iter(ramps.iter().map(|(label, ramp)| Series {
        name: format!("{label}{}", ramp.operation.plural()),
        lines: vec![curve(ramp)],
    }));
    if let Some(capacity) =
        ramps.iter().filter_map(|(_, it)| it.capacity_per_second).reduce(f64::max)
    {
        let offered = series.iter().flat_map(|it| &it.lines[0]).map(|it| it.0);
        let end = offered.fold(capacity, f64::max);
        let ideal = Series {
            name: "ideal".to_owned(),
            lines: vec![vec![(0.0, 0.0), (capacity, capacity), (end, capacity)]],
        };
        series.insert(0, ideal);
    }
    Plot::over(
        "offered per second",
        "Answered within 3 s against offered".to_owned(),
        "answered per second",
        series,
    )
}

/// Leaves out the search above the capacity: its steps begin with empty queues, and end before a collapse shows.
fn curve(ramp: &RampSummary) -> Vec<(f64, f64)> {
    let shown = ramp.steps.iter().filter(|it| match it.kind {
        StepKind::Climb => it.sustained && Some(it.offered_per_second) < ramp.capacity_per_second,
        StepKind::Search => it.sustained,
        StepKind::Headroom | StepKind::Rise | StepKind::Overload => true,
        StepKind::Settle | StepKind::Recovery => false,
    });
    let mut points = vec![(0.0, 0.0)];
    points.extend(shown.map(|it| (it.offered_per_second, it.answered_per_second)));
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    points
}

pub(in crate::load) fn over_time(ramps: &[(&str, &RampSummary)]) -> Plot {
    let series = ramps.iter().flat_map(|(label, ramp)| {
        let offered = ramp.steps.iter().flat_map(|it| {
            [it.at_seconds, it.at_seconds + it.seconds].map(|at| (at, it.offered_per_second))
        });
        let answered = ramp.steps.iter().map(|it| it.timeline.clone());
        [
            Series {
                name: format!("{label}offered"),
                lines: vec![[(0.0, 0.0)].into_iter().chain(offered).collect()],
            },
            Series { name: format!("{label}answered within 3 s"), lines: answered.collect() },
        ]
    });
    Plot::over("seconds", "The steps of the ramp".to_owned(), "per second", series.collect())
}
