//! Performance goals: a measurement, its bounds, and whether it meets them.

use serde_json::{Map, Value as Json, json};

use super::Report;
use super::figures::format_number;

const NOT_MEASURED: &str = "not measured: see the problems";

/// One row of the goals table.
#[derive(Debug)]
pub(crate) struct Goal {
    /// What is measured.
    pub(crate) measure: &'static str,
    /// The result.
    pub(crate) measured: Measured,
    /// The suffix printed after each number.
    pub(crate) unit: &'static str,
    /// The required bound.
    pub(crate) must: Option<Bound>,
    pub(crate) stretch: Option<Bound>,
}

/// The result of measuring a goal.
#[derive(Debug)]
pub(crate) enum Measured {
    /// The measured value.
    Figure(f64),
    /// No value, because a dependency is not installed or the step failed.
    Missing(String),
    /// No value, because this host cannot measure it.
    NotHere(String),
}

/// A limit for a measured value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    /// An inclusive upper bound.
    AtMost(f64),
    /// An inclusive lower bound.
    AtLeast(f64),
}

/// Adds a number that is reported without a pass mark.
pub(crate) fn measurement(
    report: &mut Report,
    measure: &'static str,
    unit: &'static str,
    measured: Option<f64>,
) {
    report.goal(Goal { measure, measured: figure(measured), unit, must: None, stretch: None });
}

/// Adds a goal with upper bounds.
pub(crate) fn at_most(
    report: &mut Report,
    measure: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    must: f64,
    stretch: f64,
) {
    report.goal(Goal {
        measure,
        measured: figure(measured),
        unit,
        must: Some(Bound::AtMost(must)),
        stretch: Some(Bound::AtMost(stretch)),
    });
}

/// Adds a goal with lower bounds.
pub(crate) fn at_least(
    report: &mut Report,
    measure: &'static str,
    unit: &'static str,
    measured: Option<f64>,
    must: f64,
    stretch: f64,
) {
    report.goal(Goal {
        measure,
        measured: figure(measured),
        unit,
        must: Some(Bound::AtLeast(must)),
        stretch: Some(Bound::AtLeast(stretch)),
    });
}

/// Converts an optional value to a result.
pub(crate) fn figure(figure: Option<f64>) -> Measured {
    figure.map_or_else(|| Measured::Missing(NOT_MEASURED.to_owned()), Measured::Figure)
}

impl Bound {
    fn holds(self, figure: f64) -> bool {
        match self {
            Self::AtMost(bound) => figure <= bound,
            Self::AtLeast(bound) => figure >= bound,
        }
    }

    fn format(self, unit: &str) -> String {
        match self {
            Self::AtMost(bound) => format!("≤ {}{unit}", format_number(bound)),
            Self::AtLeast(bound) => format!("≥ {}{unit}", format_number(bound)),
        }
    }
}

impl Goal {
    /// Returns the label of the level that was reached.
    pub(super) fn met(&self) -> &'static str {
        let figure = match self.measured {
            Measured::Figure(figure) => figure,
            Measured::Missing(_) => return "missing",
            Measured::NotHere(_) => return "not here",
        };
        let reached = |bound: Option<Bound>| bound.is_some_and(|bound| bound.holds(figure));
        if self.must.is_none() && self.stretch.is_none() {
            "measured"
        } else if reached(self.stretch) {
            "stretch"
        } else if reached(self.must) {
            "must"
        } else if self.must.is_none() {
            "not yet"
        } else {
            "no"
        }
    }

    /// Converts the goal to a table row.
    pub(super) fn row(&self) -> Map<String, Json> {
        let measured = match &self.measured {
            Measured::Figure(figure) => format!("{}{}", format_number(*figure), self.unit),
            Measured::Missing(reason) | Measured::NotHere(reason) => reason.clone(),
        };
        let bound = |bound: Option<Bound>| {
            bound.map_or_else(|| "-".to_owned(), |bound| bound.format(self.unit))
        };
        let row = json!({
            "measure": self.measure,
            "measured": measured,
            "must": bound(self.must),
            "stretch": bound(self.stretch),
            "met": self.met(),
        });
        match row {
            Json::Object(row) => row,
            other => unreachable!("written as an object: {other}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn met(measured: Measured) -> &'static str {
        let goal = Goal {
            measure: "time against a yardstick",
            measured,
            unit: "x",
            must: Some(Bound::AtMost(1.5)),
            stretch: Some(Bound::AtMost(1.25)),
        };
        goal.met()
    }

    #[test]
    fn a_figure_without_bounds_has_no_pass_mark() {
        let goal = Goal {
            measure: "time against a yardstick",
            measured: Measured::Figure(1.3),
            unit: "x",
            must: None,
            stretch: None,
        };

        let row = goal.row();

        let cells = ["must", "stretch", "met"].map(|column| &row[column]);
        assert_eq!(cells, ["-", "-", "measured"]);
    }

    #[test]
    fn a_goal_says_how_far_it_was_reached() {
        assert_eq!(met(Measured::Figure(1.2)), "stretch");
        assert_eq!(met(Measured::Figure(1.5)), "must");
        assert_eq!(met(Measured::Figure(1.51)), "no");
        assert_eq!(met(Measured::Figure(f64::NAN)), "no");
        assert_eq!(met(Measured::Missing("redis".to_owned())), "missing");
    }
}
