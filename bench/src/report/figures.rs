//! Statistics and number formatting for reports.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Converts a duration to rounded milliseconds.
pub(crate) fn ms(duration: Duration) -> f64 {
    rounded(duration.as_secs_f64() * 1e3)
}

/// Returns a quantile of a latency histogram, in milliseconds.
pub(crate) fn quantile_ms(times: &Histogram<u64>, quantile: f64) -> f64 {
    rounded(times.value_at_quantile(quantile) as f64 / 1e6)
}

/// Rounds to three decimal places.
pub(crate) fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

/// Returns the median, or zero if there are no values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}

/// Formats a size in KiB if it is a multiple of 1,024, otherwise in bytes.
pub(crate) fn bytes(bytes: usize) -> String {
    if bytes >= 1 << 10 && bytes.is_multiple_of(1 << 10) {
        format!("{} KiB", bytes >> 10)
    } else {
        format!("{bytes} B")
    }
}

/// Formats a number with about three significant digits and thousands separators.
pub(crate) fn format_number(value: f64) -> String {
    let digits = match value.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        size if size >= 1.0 => 2,
        _ => 3,
    };
    let text = format!("{value:.digits$}");
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let (sign, whole) = whole.strip_prefix('-').map_or(("", whole), |whole| ("-", whole));
    let mut grouped = String::new();
    for (index, digit) in whole.char_indices() {
        if index > 0 && (whole.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{sign}{grouped}{point}{fraction}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_does_not_depend_on_the_sequence() {
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([]), 0.0);
    }

    #[test]
    fn numbers_keep_their_significant_digits() {
        let formatted: Vec<_> =
            [0.0, 0.1234, 1.5, 12.34, 531_207.4, -1_000.0].map(format_number).into();

        assert_eq!(formatted, ["0", "0.123", "1.5", "12.3", "531,207", "-1,000"]);
    }

    #[test]
    fn lengths_have_a_unit() {
        assert_eq!([128, 1 << 10, 65_536].map(bytes), ["128 B", "1 KiB", "64 KiB"]);
    }
}
