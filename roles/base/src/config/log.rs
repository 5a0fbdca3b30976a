//! `[log]`: logging to standard error.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};
use tracing_subscriber::EnvFilter;

use super::settings::RawSettings;

/// The keys of `[log]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogConfig {
    /// The log level, or levels by module.
    pub filter: LogFilter,
    /// The format of log lines.
    pub format: LogFormat,
    /// One in this many services is traced from the publisher to the subscribers; 0 traces none.
    #[serde(rename = "follow_one_in")]
    pub trace_one_in: u32,
}

impl LogConfig {
    pub(super) fn read(settings: &mut RawSettings) -> Self {
        let filter =
            "must be error, warn, info, debug, trace, off, or a list such as info,rollcall=debug";
        Self {
            filter: settings.parsed("log", "filter", LogFilter("info".to_owned()), filter),
            format: settings.parsed(
                "log",
                "format",
                LogFormat::Auto,
                "must be auto, human or json",
            ),
            trace_one_in: settings.number("log", "trace_one_in", 0, 0..=1_000_000),
        }
    }
}

/// A filter that is known to parse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter(String);

impl LogFilter {
    /// The filter for the `tracing` subscriber. openraft is off unless the filter names it: while a
    /// meta node is down it logs twenty errors a second, and Rollcall logs the useful part itself.
    pub fn to_env_filter(&self) -> EnvFilter {
        EnvFilter::new(format!("openraft=off,{}", self.0))
    }
}

impl FromStr for LogFilter {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        // A bare word that is not a level would be read as a module name and silence the log.
        let bare = |part: &str| !part.contains(['=', '[', ':']);
        let level =
            |part: &str| part.eq_ignore_ascii_case("off") || part.parse::<tracing::Level>().is_ok();
        let mistyped = text.split(',').map(str::trim).any(|part| bare(part) && !level(part));
        if mistyped || EnvFilter::try_new(text).is_err() {
            Err(())
        } else {
            Ok(Self(text.to_owned()))
        }
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for LogFilter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human on a terminal, JSON elsewhere.
    Auto,
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "auto" => Ok(Self::Auto),
            "human" => Ok(Self::Human),
            "json" => Ok(Self::Json),
            _ => Err(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_logs_only_if_the_filter_names_it() {
        let directives = |text: &str| {
            let filter: LogFilter = text.parse().expect("a filter");
            filter.to_env_filter().to_string()
        };

        assert!(directives("info").contains("openraft=off"));
        assert!(directives("info,openraft=debug").contains("openraft=debug"));
        assert!(!directives("info,openraft=debug").contains("openraft=off"));
    }
}
