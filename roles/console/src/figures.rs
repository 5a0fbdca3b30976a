//! Formats numbers, sizes and durations for display.
//!
//! Words are in the current language, which is English outside the console.

use super::texts::{sentence, text};

/// An integer with thousands separators.
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A rate per second.
pub fn rate(number: f64) -> String {
    match number {
        0.0 => "0".to_owned(),
        few if few < 10.0 => format!("{few:.1}"),
        many => count(many.round() as u64),
    }
}

/// A size in the largest unit in which it is at least 1.
pub fn bytes(number: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut left, mut unit) = (number as f64, 0);
    while left >= 1024.0 && unit + 1 < UNITS.len() {
        left /= 1024.0;
        unit += 1;
    }
    match unit {
        0 => format!("{number} B"),
        _ => format!("{left:.1} {}", UNITS[unit]),
    }
}

/// A duration, rounded down to its largest unit.
pub fn span(ms: u64) -> String {
    let (key, count) = match ms / 1000 {
        seconds @ 86_400.. => ("duration.days", seconds / 86_400),
        seconds @ 3_600.. => ("duration.hours", seconds / 3_600),
        seconds @ 60.. => ("duration.minutes", seconds / 60),
        seconds => ("duration.seconds", seconds),
    };
    sentence!(key, count = count).into_string()
}

/// The time since `then_ms`, which may be in the future if it comes from another node's clock.
pub fn ago(now_ms: u64, then_ms: u64) -> String {
    match now_ms.saturating_sub(then_ms) {
        0..1000 => text("duration.just_now").to_owned(),
        ms => sentence!("duration.ago", span = span(ms)).into_string(),
    }
}

/// A latency, rounded down to its largest unit.
pub fn latency(nanos: u64) -> String {
    match nanos {
        0..1_000_000 => format!("{} µs", nanos / 1_000),
        1_000_000..1_000_000_000 => format!("{} ms", nanos / 1_000_000),
        _ => format!("{} s", nanos / 1_000_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_display() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0.0, 0.25, 12.6, 1_234.0].map(rate), ["0", "0.2", "13", "1,234"]);
        assert_eq!([12, 2_048, 3 << 20].map(bytes), ["12 B", "2.0 KiB", "3.0 MiB"]);
        assert_eq!([900, 59_000, 7_300_000].map(span), ["0 s", "59 s", "2 h"]);
        assert_eq!((ago(5, 9), ago(61_000, 0)), ("just now".into(), "1 min ago".into()));
        assert_eq!([20_000, 2_000_000, 5_000_000_000].map(latency), ["20 µs", "2 ms", "5 s"]);
    }
}
