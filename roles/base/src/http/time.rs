//! The times that a history query takes and returns.

use time::{Date, Month, OffsetDateTime};

use crate::config::units;

const EXPECTED: &str =
    "must be an age such as 10m, a UTC time such as 2026-03-01T03:12:00Z, or a Unix time";
/// A plain number below this is an age in seconds.
const UNIX_SECONDS_MIN: u64 = 1_000_000_000;
/// A plain number from this on is in milliseconds.
const UNIX_MS_MIN: u64 = 100_000_000_000;

/// Formats Unix milliseconds as in RFC 3339.
pub fn utc(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((ms / 1_000).cast_signed());
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
    let (month, ms) = (u8::from(month), ms % 1_000);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Parses an age, a date with an optional time and offset, or a Unix time, into Unix milliseconds.
pub fn parse_time(text: &str, now_ms: u64) -> Result<u64, &'static str> {
    let before_now = |ms: u128| now_ms.saturating_sub(u64::try_from(ms).unwrap_or(u64::MAX));
    match text.parse::<u64>() {
        Ok(seconds @ ..UNIX_SECONDS_MIN) => Ok(before_now(u128::from(seconds) * 1_000)),
        Ok(seconds @ ..UNIX_MS_MIN) => Ok(seconds * 1_000),
        Ok(ms) => Ok(ms),
        Err(_) => {
            let age = || units::seconds(text).ok().map(|it| before_now(it.as_millis()));
            parse_date_time(text).or_else(age).ok_or(EXPECTED)
        }
    }
}

fn parse_date_time(text: &str) -> Option<u64> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let [year, month, day] = date.split('-').collect::<Vec<_>>()[..] else {
        return None;
    };
    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
    let midnight_ms = date.midnight().assume_utc().unix_timestamp() * 1_000;
    // The `+` of an offset arrives as a space in a query that is not encoded.
    let local_ms = match (time.split_once(['+', ' ']), time.split_once('-')) {
        (Some((time, offset)), _) => clock_ms(time)? - clock_ms(offset)?,
        (_, Some((time, offset))) => clock_ms(time)? + clock_ms(offset)?,
        _ => clock_ms(time.trim_end_matches(['Z', 'z']))?,
    };
    u64::try_from(midnight_ms + local_ms).ok()
}

/// Parses `HH:MM[:SS[.fraction]]`.
fn clock_ms(text: &str) -> Option<i64> {
    let (hour, rest) = text.split_once(':')?;
    let (minute, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let below = |text: &str, end: u8| text.parse::<u8>().ok().filter(|it| *it < end).map(i64::from);
    let seconds = seconds.parse::<f64>().ok().filter(|it| (0.0..60.0).contains(it));
    let ms = seconds.map(|it| (it * 1_000.0).round() as i64)?;
    Some((below(hour, 24)? * 60 + below(minute, 60)?) * 60_000 + ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_772_334_720_250;

    #[test]
    fn a_printed_time_is_read_back() {
        assert_eq!(utc(NOW_MS), "2026-03-01T03:12:00.250Z");
        assert_eq!(parse_time(&utc(NOW_MS), 0), Ok(NOW_MS));
    }

    #[test]
    fn ages_dates_and_unix_times_are_accepted() {
        for (text, earlier_ms) in [
            ("10m", 600_000),
            ("90", 90_000),
            ("1772334720", 250),
            ("1772334720250", 0),
            ("2026-03-01 03:12", 250),
            ("2026-03-01T11:12:00+08:00", 250),
            ("2026-02-28T22:12:00-05:00", 250),
            ("2026-03-01", 11_520_250),
        ] {
            assert_eq!(parse_time(text, NOW_MS), Ok(NOW_MS - earlier_ms), "{text}");
        }
        for text in ["", "soon", "-5m", "03:12", "2026-02-30", "2026-03-01T25:00", "1960-01-01"] {
            assert_eq!(parse_time(text, NOW_MS), Err(EXPECTED), "{text}");
        }
    }
}
