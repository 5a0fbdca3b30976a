//! `[data]`: the role that stores the publishers of each service.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use rollcall_core::limits;
use serde::Serialize;

use super::listen::Listen;
use super::settings::RawSettings;
use super::{ADDRESS, as_millis};

/// The keys of `[data]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DataConfig {
    /// The HTTP address for this role's health checks, digests and metrics.
    pub http: Listen,
    /// The durability of the publisher journal.
    pub journal: JournalMode,
    /// The time between fsyncs with [`JournalMode::Interval`].
    #[serde(rename = "journal_sync_ms", serialize_with = "as_millis")]
    pub journal_sync: Duration,
    /// How long publishers recovered after a restart stay listed without their client.
    #[serde(rename = "return_grace_ms", serialize_with = "as_millis")]
    pub return_grace: Duration,
    /// How long disconnected publishers stay listed if a service would lose more than half of its publishers in that time.
    #[serde(rename = "protect_ms", serialize_with = "as_millis")]
    pub protect: Duration,
    /// The size of the history files; 0 turns the history off.
    pub history_bytes_max: u64,
    /// Whether each entry of the history is also logged.
    pub history_log: bool,
}

impl DataConfig {
    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        let section = "data";
        let default = Listen::default_at(bind, 9622);
        let must = "must be interval, always or off";
        let second = Duration::from_secs(1);
        Self {
            http: settings.parsed(section, "http", default, ADDRESS),
            journal: settings.parsed(section, "journal", JournalMode::Interval, must),
            journal_sync: settings.millis(section, "journal_sync_ms", second, 10..=60_000),
            return_grace: settings.millis(
                section,
                "return_grace_ms",
                limits::RESTART_GRACE,
                0..=600_000,
            ),
            protect: settings.millis(
                section,
                "protect_ms",
                limits::LIST_PROTECTION_PERIOD,
                0..=60_000,
            ),
            history_bytes_max: settings.number(
                section,
                "history_bytes_max",
                limits::HISTORY_BYTES_DEFAULT,
                0..=limits::HISTORY_BYTES_MAX,
            ),
            history_log: settings.parsed(section, "history_log", false, "must be true or false"),
        }
    }
}

/// The durability of the publisher journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum JournalMode {
    /// A change is written before it is pushed, and fsynced at the next interval.
    Interval,
    /// A change is fsynced before it is pushed.
    Always,
    /// Nothing is written.
    Off,
}

impl FromStr for JournalMode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "interval" => Ok(Self::Interval),
            "always" => Ok(Self::Always),
            "off" => Ok(Self::Off),
            _ => Err(()),
        }
    }
}
