//! `lastRefTime`, by which Nacos clients order the lists of a service.
//!
//! It is computed from the version of a list, so it is the same on every node and never goes back.
//! All clients drop a list with a lower value than they hold, and the Go and Python clients also
//! drop one with an equal value.

use std::str::FromStr;

use crate::model::version::DatumVersion;

/// The low bits of a version, which distinguish owners. Without them the number stays exact in
/// JavaScript for sixty years.
const OWNERSHIP_BITS: u32 = 3;

/// The unit of `lastRefTime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeScale {
    /// The version itself, which is far above any time. Earlier releases know no other scale.
    Legacy,
    /// Unix milliseconds, as in Nacos.
    Milliseconds,
}

impl TimeScale {
    /// The `lastRefTime` of a list. That of an unknown service is 0 on both scales, so that a server
    /// without data cannot empty a client's list.
    pub fn ref_time(self, version: DatumVersion) -> u64 {
        match self {
            Self::Legacy => version.number() >> OWNERSHIP_BITS,
            // A degraded version follows the owner's versions of the same millisecond.
            Self::Milliseconds => match version.issued_ms() {
                Some(ms) => ms + u64::from(version.is_degraded()),
                None => u64::from(version > DatumVersion::UNKNOWN),
            },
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{Instant, Now};
    use crate::model::names::NodeId;
    use crate::model::version::{DegradedIssuer, VersionClock};

    const NOW: Now = Now {
        monotonic: Instant(0),
        wall_ms: 1_800_000_000_000,
    };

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
    fn an_unknown_service_ranks_below_every_list() {
        for scale in [TimeScale::Legacy, TimeScale::Milliseconds] {
            assert_eq!(scale.ref_time(DatumVersion::UNKNOWN), 0);
            assert!(scale.ref_time(DatumVersion::new(8)) > 0);
        }
    }
}
