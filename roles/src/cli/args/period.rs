//! An argument that says when something ends.

use rollcall_base::config::units;
use rollcall_base::http::time::parse_time;

/// The end of a period. The node's clock measures a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodEnd {
    /// This many milliseconds from now.
    AfterMs(u128),
    /// This Unix time.
    AtMs(u64),
}

impl PeriodEnd {
    /// Parses a duration or a date.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let duration = units::seconds(text).map(|it| Self::AfterMs(it.as_millis()));
        let end = duration.or_else(|_| parse_time(text, 0).map(Self::AtMs));
        end.map_err(|_| "must be a duration such as 6h, or a time such as 2030-01-31T18:00:00Z")
    }

    /// The query parameter for the admin API.
    pub(crate) fn parameter(self) -> String {
        match self {
            Self::AfterMs(ms) => format!("forMs={ms}"),
            Self::AtMs(ms) => format!("untilMs={ms}"),
        }
    }
}
