//! Axis scales: maps values to positions and chooses tick labels.

use super::figures::format_number;

/// The ratio of largest to smallest value from which a logarithmic scale is used, to keep small
/// values distinguishable.
const LOG_SCALE_FROM_RATIO: f64 = 25.0;
/// The approximate number of ticks per axis.
const TICKS: f64 = 5.0;

/// The range and type of one axis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Scale {
    low: f64,
    high: f64,
    is_log: bool,
}

impl Scale {
    /// Returns a linear scale that covers zero and all values, or a logarithmic one if the values
    /// spread widely.
    pub(super) fn auto(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) = ends(values);
        if low > 0.0 && high / low >= LOG_SCALE_FROM_RATIO {
            return Self::logarithmic_between(low, high);
        }
        let high = if high > low.min(0.0) { high } else { low + 1.0 };
        let step = step(high - low.min(0.0));
        Self {
            low: (low.min(0.0) / step).floor() * step,
            high: (high / step).ceil() * step,
            is_log: false,
        }
    }

    pub(super) fn logarithmic(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) = ends(values.filter(|value| *value > 0.0));
        Self::logarithmic_between(low.max(1e-6), high.max(1e-5))
    }

    /// Returns a linear scale with the given ends.
    pub(super) fn between(low: f64, high: f64) -> Self {
        Self { low, high: high.max(low + 1e-9), is_log: false }
    }

    fn logarithmic_between(low: f64, high: f64) -> Self {
        // End at 1, 2 or 5 times a power of ten. Whole decades could leave half the plot empty.
        let low = log_ticks(low / 10.0, low).last().unwrap_or(low);
        let above = |end: &f64| *end > low * 1.001;
        let high = log_ticks(high, high * 10.0).find(above).unwrap_or(high);
        Self { low, high, is_log: true }
    }

    /// Returns the position of a value on the axis, from 0 to 1.
    pub(super) fn position(&self, value: f64) -> f64 {
        let position = if self.is_log {
            (value.max(self.low) / self.low).ln() / (self.high / self.low).ln()
        } else {
            (value - self.low) / (self.high - self.low)
        };
        position.clamp(0.0, 1.0)
    }

    /// Returns the tick values and their labels.
    pub(super) fn ticks(&self) -> Vec<(f64, String)> {
        let named = |value: f64| (value, short(value));
        if !self.is_log {
            let step = step(self.high - self.low);
            let count = ((self.high - self.low) / step).round() as usize;
            return (0..=count)
                .map(|number| named(self.low + number as f64 * step))
                .filter(|(value, _)| *value <= self.high + step * 1e-6)
                .collect();
        }
        let all: Vec<_> = log_ticks(self.low, self.high).collect();
        let decades = (self.high / self.low).log10();
        let is_named = |value: &f64| decades < 3.0 || is_power_of_ten(*value);
        all.into_iter().filter(is_named).map(named).collect()
    }
}

/// Returns the minimum and maximum, or 0 and 1 if there are no values.
fn ends(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let found = values.fold(None, |ends: Option<(f64, f64)>, value| {
        let (low, high) = ends.unwrap_or((value, value));
        Some((low.min(value), high.max(value)))
    });
    found.unwrap_or((0.0, 1.0))
}

/// Returns the tick spacing for an axis of this length: 1, 2 or 5 times a power of ten.
fn step(length: f64) -> f64 {
    let rough = length / TICKS;
    let power = 10_f64.powf(rough.log10().floor());
    let factors = [1.0, 2.0, 5.0, 10.0];
    let factor = factors.into_iter().find(|factor| factor * power >= rough * 0.999);
    factor.unwrap_or(10.0) * power
}

/// Yields 1, 2 and 5 times each power of ten between `low` and `high`.
fn log_ticks(low: f64, high: f64) -> impl Iterator<Item = f64> {
    let first = low.log10().floor() as i32;
    let last = high.log10().ceil() as i32;
    (first..=last)
        .flat_map(|power| [1.0, 2.0, 5.0].map(|factor| factor * 10_f64.powi(power)))
        .filter(move |value| (low * 0.999..=high * 1.001).contains(value))
}

fn is_power_of_ten(value: f64) -> bool {
    let power = value.log10();
    (power - power.round()).abs() < 1e-6
}

/// Formats a number compactly for a tick label.
fn short(value: f64) -> String {
    match value.abs() {
        size if size >= 1e6 => format!("{} M", format_number(value / 1e6)),
        size if size >= 1e4 => format!("{} k", format_number(value / 1e3)),
        _ => format_number(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_values_get_a_linear_scale_from_zero() {
        let scale = Scale::auto([4.0, 9.0].into_iter());

        assert_eq!(scale.position(0.0), 0.0);
        assert_eq!(scale.position(10.0), 1.0);
        let names: Vec<_> = scale.ticks().into_iter().map(|(_, name)| name).collect();
        assert_eq!(names, ["0", "2", "4", "6", "8", "10"]);
    }

    #[test]
    fn widely_spread_values_get_a_log_scale() {
        let scale = Scale::auto([0.7, 600.0].into_iter());

        let names: Vec<_> = scale.ticks().into_iter().map(|(_, name)| name).collect();

        assert_eq!(names, ["1", "10", "100", "1,000"]);
        assert!((scale.position(500.0) - 0.909).abs() < 1e-3);
    }

    #[test]
    fn an_axis_of_one_value_has_a_length() {
        for scale in [
            Scale::auto([0.0].into_iter()),
            Scale::auto([7.0].into_iter()),
            Scale::logarithmic([2.0].into_iter()),
        ] {
            assert!(scale.high > scale.low, "{scale:?}");
        }
    }
}
