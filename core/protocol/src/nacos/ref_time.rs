//! `lastRefTime`, by which Nacos clients order the lists of a service.
//!
//! It is computed from the version of a list, so it is the same on every node and never goes back.
//! The Go 2, Python and Rust SDKs drop a list with a lower value than they hold, and the first two
//! also one with an equal value. A virtual connection therefore replaces the value for a new subscriber.

use std::ops::Range;
use std::str::FromStr;

use bytes::Bytes;

use crate::model::version::DatumVersion;

/// The low bits of a version, which distinguish owners. Without them the number stays exact in
/// JavaScript for sixty years.
const OWNERSHIP_BITS: u32 = 3;

/// The `lastRefTime` of an unknown service. It is below that of every list, so that a server without
/// data cannot empty a client's list. It is not 0, which the nginx upstream module takes for a failed
/// request: nginx would not start.
pub const UNKNOWN_REF_TIME: u64 = 1;

/// Above every time in milliseconds, and below every recent value of the legacy scale.
pub const LEGACY_MIN: u64 = 1 << 46;

/// The unit of `lastRefTime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeScale {
    /// The version itself, which is far above any time. Earlier releases know no other scale.
    Legacy,
    /// Unix milliseconds, as in Nacos.
    Milliseconds,
}

impl TimeScale {
    /// The `lastRefTime` of a list.
    #[inline]
    pub fn ref_time(self, version: DatumVersion) -> u64 {
        let ordinal = version.number() >> OWNERSHIP_BITS;
        match (self, version.issued_ms()) {
            (Self::Legacy, Some(_)) => ordinal,
            (Self::Legacy, None) => UNKNOWN_REF_TIME + ordinal,
            // A degraded version follows the owner's versions of the same millisecond.
            (Self::Milliseconds, Some(ms)) => ms + u64::from(version.is_degraded()),
            (Self::Milliseconds, None) => {
                UNKNOWN_REF_TIME + u64::from(version > DatumVersion::UNKNOWN)
            }
        }
    }

    /// The name in commands and in the stored settings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Legacy => "legacy",
            Self::Milliseconds => "milliseconds",
        }
    }
}

impl FromStr for TimeScale {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut all = [Self::Legacy, Self::Milliseconds].into_iter();
        all.find(|it| it.as_str() == text).ok_or(())
    }
}

/// The value for a list that is still current at `wall_ms`, for a client that refreshes it.
///
/// It rises by one between two refreshes. That is so much slower than the clock that the next change
/// has a higher value, even if this node learns of that change late.
pub fn refreshed(ref_time: u64, wall_ms: u64) -> u64 {
    /// Shorter than the `cacheMillis` of a list.
    const STEP_MS: u64 = 8_000;
    let changed_ms = match ref_time {
        LEGACY_MIN.. => {
            DatumVersion::new(ref_time << OWNERSHIP_BITS).issued_ms().unwrap_or(wall_ms)
        }
        _ => ref_time,
    };
    ref_time.saturating_add(wall_ms.saturating_sub(changed_ms) / STEP_MS)
}

/// The value in an encoded service.
pub fn read(service: &[u8]) -> Option<u64> {
    str::from_utf8(&service[digits(service)?]).ok()?.parse().ok()
}

/// Appends the start of an encoded service to `out`, with another value. Returns the rest, which has
/// the instances and stays shared.
pub fn replace(service: &Bytes, ref_time: u64, out: &mut Vec<u8>) -> Bytes {
    let Some(digits) = digits(service) else {
        return service.clone();
    };
    out.reserve(digits.end);
    out.extend_from_slice(&service[..digits.start]);
    serde_json::to_writer(out, &ref_time).expect("a number always serializes");
    service.slice(digits.end..)
}

/// The field precedes the instances. No name can imitate it, because JSON escapes quotes.
fn digits(service: &[u8]) -> Option<Range<usize>> {
    const FIELD: &[u8] = b",\"lastRefTime\":";
    let mut commas = memchr::memchr_iter(b',', service);
    let start = commas.find(|&at| service[at..].starts_with(FIELD))? + FIELD.len();
    let length = service[start..].iter().position(|it| !it.is_ascii_digit())?;
    Some(start..start + length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{Instant, Now};
    use crate::model::names::NodeId;
    use crate::model::version::{DegradedIssuer, VersionClock};

    const NOW: Now = Now { monotonic: Instant(0), wall_ms: 1_800_000_000_000 };

    #[test]
    fn a_refreshed_list_ranks_above_itself_and_never_above_its_successor() {
        for scale in [TimeScale::Legacy, TimeScale::Milliseconds] {
            let changed = |ms| scale.ref_time(DatumVersion::first_at(NOW.wall_ms + ms));
            let at = |ms| refreshed(changed(0), NOW.wall_ms + ms);
            for age_ms in [1, 50, 9_999, 86_400_000] {
                assert!(at(age_ms) < at(age_ms + 10_000));
                assert!(at(age_ms + 7_000) < changed(age_ms));
            }
            let unknown = scale.ref_time(DatumVersion::UNKNOWN);
            assert!((unknown + 1..changed(0)).contains(&refreshed(unknown, NOW.wall_ms)));
        }
    }

    #[test]
    fn only_the_time_of_the_service_is_replaced() {
        let with =
            |time| format!(r#"{{"name":",\"lastRefTime\":1","lastRefTime":{time},"hosts":[]}}"#);
        let (service, mut replaced) = (Bytes::from(with(99)), Vec::new());

        let rest = replace(&service, 100, &mut replaced);

        assert_eq!(read(&service), Some(99));
        assert_eq!([&replaced[..], &rest[..]].concat(), with(100).as_bytes());
    }

    #[test]
    fn a_version_gives_its_time_and_each_degraded_one_a_later_time() {
        let version = VersionClock::new(DatumVersion::UNKNOWN, 1).next(NOW, DatumVersion::MAX);
        let issuer = DegradedIssuer::new(NodeId(1), 1);
        let first = issuer.edited(version, NOW);
        let versions = [version, first, issuer.edited(first, NOW)];

        let times = versions.map(|it| TimeScale::Milliseconds.ref_time(it) - NOW.wall_ms);

        assert_eq!(times, [0, 1, 2]);
        assert_eq!(TimeScale::Legacy.ref_time(version), version.number() / 8);
    }

    #[test]
    fn an_unknown_service_ranks_above_zero_and_below_every_list() {
        for scale in [TimeScale::Legacy, TimeScale::Milliseconds] {
            assert_eq!(scale.ref_time(DatumVersion::UNKNOWN), 1);
            assert!(scale.ref_time(DatumVersion::new(8)) > 1);
        }
    }
}
