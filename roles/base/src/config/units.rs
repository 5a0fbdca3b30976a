//! Durations and sizes with units, for flags, variables, configuration keys and parameters.
//!
//! Each error says what is expected, and reads as the end of a sentence about the value.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
const DURATION: &str = "must be a duration such as 500ms, 5s, 10m, 1h30m or 7d";
const SIZE: &str = "must be a size such as 512KiB, 64MiB, 4GiB or 4GB";

/// Parses a duration such as `5s`, `1.5h` or `1h30m`. A whole number alone counts in `plain_unit`.
pub fn duration(text: &str, plain_unit: Duration) -> Result<Duration, String> {
    let nanos = match text.trim().parse::<u64>() {
        Ok(count) => u128::from(count).checked_mul(plain_unit.as_nanos()),
        Err(_) => sum(text, nanos_in),
    };
    let duration = nanos.and_then(|nanos| {
        let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
        Some(Duration::new(seconds, (nanos % NANOS_PER_SECOND) as u32))
    });
    duration.ok_or_else(|| DURATION.to_owned())
}

/// Parses a duration in which a whole number alone counts seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    duration(text, Duration::from_secs(1))
}

/// Parses a size such as `4GiB`, `4Gi` or `1.5GB`. A whole number alone counts bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    if let Ok(count) = text.parse() {
        return Ok(count);
    }
    match sum(text, bytes_in).map(u64::try_from) {
        Some(Ok(count)) => Ok(count),
        // The JVM reads 4G as 4GiB, and Kubernetes as 4GB.
        None if sum(&format!("{text}iB"), bytes_in).is_some() => Err(format!(
            "has an ambiguous unit: write {text}iB for powers of 1024, or {text}B for powers of 1000"
        )),
        _ => Err(SIZE.to_owned()),
    }
}

/// Converts a value with a unit to the unit in the name of its configuration key: `_ms`, `_s` or
/// `bytes`. Any other value is returned as it is.
pub(super) fn in_unit_of(key: &str, text: &str) -> Result<String, String> {
    let has_word = |word| key.split('_').any(|it| it == word);
    let whole = |unit: Duration, name: &str| {
        let (nanos, unit) = (duration(text, unit)?.as_nanos(), unit.as_nanos());
        let count = nanos.is_multiple_of(unit).then(|| (nanos / unit).to_string());
        count.ok_or_else(|| format!("must be a whole number of {name}"))
    };
    if !text.contains(char::is_alphabetic) {
        Ok(text.to_owned())
    } else if has_word("bytes") {
        bytes(text).map(|count| count.to_string())
    } else if has_word("ms") {
        whole(Duration::from_millis(1), "milliseconds")
    } else if has_word("s") {
        whole(Duration::from_secs(1), "seconds")
    } else {
        Ok(text.to_owned())
    }
}

fn nanos_in(unit: &str) -> Option<u128> {
    // `1M` could be a month.
    if unit == "M" {
        return None;
    }
    let seconds = match &*unit.to_ascii_lowercase() {
        "ms" => return Some(NANOS_PER_SECOND / 1_000),
        "s" | "sec" | "second" | "seconds" => 1,
        "m" | "min" | "minute" | "minutes" => 60,
        "h" | "hour" | "hours" => 60 * 60,
        "d" | "day" | "days" => 24 * 60 * 60,
        _ => return None,
    };
    Some(seconds * NANOS_PER_SECOND)
}

fn bytes_in(unit: &str) -> Option<u128> {
    let unit = unit.to_ascii_lowercase();
    if unit == "b" {
        return Some(1);
    }
    let (prefix, rest) = unit.split_at_checked(1)?;
    let power = u32::try_from("kmgtp".find(prefix)? + 1).ok()?;
    match rest {
        "i" | "ib" => Some(1_024_u128.pow(power)),
        "b" => Some(1_000_u128.pow(power)),
        _ => None,
    }
}

/// Adds up one or more numbers, each followed by a unit. `None` for any other text, and on overflow.
fn sum(text: &str, value_of: fn(&str) -> Option<u128>) -> Option<u128> {
    let (mut rest, mut total) = (text.trim(), 0_u128);
    loop {
        let (number, after) = split_while(rest, |it| it.is_ascii_digit() || it == '.');
        let (unit, after) = split_while(after, |it| it.is_ascii_alphabetic());
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        total = total.checked_add(digits.checked_mul(value_of(unit)?)? / scale)?;
        if after.is_empty() {
            return Some(total);
        }
        rest = after;
    }
}

/// The longest prefix of such characters, and the rest without leading whitespace.
fn split_while(text: &str, is_part: fn(char) -> bool) -> (&str, &str) {
    let (prefix, rest) = text.split_at(text.find(|it| !is_part(it)).unwrap_or(text.len()));
    (prefix, rest.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_unit_or_counts_in_the_plain_one() {
        for (text, millis) in [
            ("5", 5_000),
            ("250ms", 250),
            ("1.5s", 1_500),
            ("2 min", 120_000),
            ("1h30m", 5_400_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(seconds(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(seconds(&u64::MAX.to_string()), Ok(Duration::from_secs(u64::MAX)));
    }

    #[test]
    fn a_size_is_binary_or_decimal_and_never_guessed() {
        for (text, count) in [
            ("7", 7),
            ("7B", 7),
            ("4GiB", 4 << 30),
            ("4Gi", 4 << 30),
            ("1.5 mib", 3 << 19),
            ("2kB", 2_000),
        ] {
            assert_eq!(bytes(text), Ok(count), "{text}");
        }
        assert!(bytes("4G").expect_err("ambiguous").contains("4GiB"));
    }

    #[test]
    fn anything_else_is_an_error() {
        let huge = "9".repeat(38);
        let huge = [format!("{huge}d"), format!("{huge}PiB"), format!("0.{huge}99s")];
        let odd = ["", "s", ".s", "-5s", "1.5", "1.2.3s", "1,5s", "5x", "5s 5", "1M", "5é"];
        for text in odd.into_iter().chain(huge.iter().map(String::as_str)) {
            assert!(seconds(text).is_err() && bytes(text).is_err(), "{text}");
        }
    }
}
