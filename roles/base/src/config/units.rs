//! Durations and sizes with units, for flags, variables, configuration keys and parameters.
//!
//! Each error says what is expected, and reads as the end of a sentence about the value.

use std::time::Duration;

use bytesize::ByteSize;

/// `humantime` panics on a sum of exactly 2^64 seconds, which takes more digits than this.
const DURATION_DIGITS_MAX: usize = 16;
const DURATION: &str = "must be a duration such as 500ms, 5s, 10m, 1h30m or 7d";
const SIZE: &str = "must be a size such as 512KiB, 64MiB, 4GiB or 4GB";

/// Parses a duration such as `5s`, `1.5h` or `1h30m`. A whole number alone counts in `plain_unit`.
pub fn duration(text: &str, plain_unit: Duration) -> Result<Duration, String> {
    let duration = match text.trim().parse::<u64>() {
        Ok(count) => {
            let nanos = plain_unit.as_nanos().saturating_mul(count.into());
            (nanos <= Duration::MAX.as_nanos()).then(|| Duration::from_nanos_u128(nanos))
        }
        Err(_) if is_unclear(text) => None,
        Err(_) => humantime::parse_duration(&text.to_ascii_lowercase()).ok(),
    };
    duration.ok_or_else(|| DURATION.to_owned())
}

/// `1M` may be a minute or a month, and `humantime` would read `1 30m` as 130 minutes.
fn is_unclear(text: &str) -> bool {
    text.split(|it: char| !it.is_alphabetic()).any(|unit| unit == "M")
        || text.split(char::is_alphabetic).any(|number| number.split_whitespace().count() > 1)
        || text.bytes().filter(u8::is_ascii_digit).count() > DURATION_DIGITS_MAX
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
    // `bytesize` saturates on overflow.
    let count = text.parse().ok().map(|ByteSize(count)| count).filter(|it| *it < u64::MAX);
    match count {
        Some(count) if text.ends_with(['B', 'b', 'I', 'i']) => Ok(count),
        // The JVM reads 4G as 4GiB, and Kubernetes as 4GB.
        Some(_) if text.ends_with(char::is_alphabetic) => Err(format!(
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
            ("1m 30s", 90_000),
            ("1.5H", 5_400_000),
            ("10MIN", 600_000),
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
            ("3MB", 3_000_000),
            ("1TB", 1_000_000_000_000),
            ("1Ti", 1 << 40),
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
        let misread = ["1h30M", "1 30m", "18446744073709551615s1000ms", "18446744073709551616"];
        for text in odd.into_iter().chain(misread).chain(huge.iter().map(String::as_str)) {
            assert!(seconds(text).is_err() && bytes(text).is_err(), "{text}");
        }
    }
}
