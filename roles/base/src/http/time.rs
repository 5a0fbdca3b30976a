//! The times that a history query takes and returns.

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::parsing::Parsed;

use crate::config::units;

const EXPECTED: Message = message!(
    "parameter_time",
    "must be an age such as 10m, a UTC time such as 2026-03-01T03:12:00Z, or a Unix time"
);
/// A plain number below this is an age in seconds.
const UNIX_SECONDS_MIN: u64 = 1_000_000_000;
/// A plain number from this on is in milliseconds.
const UNIX_MS_MIN: u64 = 100_000_000_000;
const PRINTED: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
/// RFC 3339, in which all that follows the date is optional. The `+` of an offset arrives as a space
/// in a query that is not encoded.
const ACCEPTED: &[BorrowedFormatItem<'_>] = format_description!(
    version = 2,
    "[year]-[month padding:none]-[day padding:none][optional [\
        [first [T][t][ ]][hour padding:none]:[minute][optional [:[second][optional [.[subsecond]]]]]\
        [optional [[first [Z][z]\
            [[offset_hour sign:mandatory]:[offset_minute]][ [offset_hour]:[offset_minute]]]]]]]"
);

/// Formats Unix milliseconds as in RFC 3339.
pub fn utc(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    time.unwrap_or(OffsetDateTime::UNIX_EPOCH).format(PRINTED).unwrap_or_default()
}

/// Parses an age, a date with an optional time and offset, or a Unix time, into Unix milliseconds.
pub fn parse_time(text: &str, now_ms: u64) -> Result<u64, Message> {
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
    let mut parsed = Parsed::new().with_hour_24(0)?.with_offset_hour(0)?;
    parsed.parse_items(text.as_bytes(), ACCEPTED).ok().filter(|rest| rest.is_empty())?;
    let time = OffsetDateTime::try_from(parsed).ok()?;
    u64::try_from(time.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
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
            ("2026-03-01T03:12", 250),
            ("2026-3-1 3:12", 250),
            ("2026-03-01t03:12:00.2z", 50),
            ("2026-03-01T11:12:00 08:00", 250),
            ("2026-03-01T02:42-00:30", 250),
            ("2026-03-01", 11_520_250),
        ] {
            assert_eq!(parse_time(text, NOW_MS), Ok(NOW_MS - earlier_ms), "{text}");
        }
        for text in ["", "soon", "-5m", "03:12", "2026-02-30", "2026-03-01T25:00", "1960-01-01"] {
            assert_eq!(parse_time(text, NOW_MS), Err(EXPECTED), "{text}");
        }
        for end in ["T", "T03", "T03:12+08", "T03:12 PM", "T03:12Z+08:00", "T03:12:60"] {
            assert_eq!(parse_time(&format!("2026-03-01{end}"), NOW_MS), Err(EXPECTED), "{end}");
        }
    }
}
