//! `[meta]`: the role that stores cluster membership and operator settings.

use std::net::IpAddr;
use std::time::Duration;

use rollcall_core::limits;
use serde::Serialize;

use super::listen::Listen;
use super::settings::RawSettings;
use super::{ADDRESS, as_millis};

/// The keys of `[meta]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MetaConfig {
    /// The HTTP address for this role's health checks, metrics and admin API.
    pub http: Listen,
    /// How long the Raft leader may be silent before the other meta nodes elect a new one.
    #[serde(rename = "election_timeout_ms", serialize_with = "as_millis")]
    pub election_timeout: Duration,
    /// How long one write of the Raft log may take before the node stops sending and acknowledging heartbeats.
    #[serde(rename = "write_timeout_ms", serialize_with = "as_millis")]
    pub write_timeout: Duration,
}

impl MetaConfig {
    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        let default = Listen::default_at(bind, 9615);
        Self {
            http: settings.parsed("meta", "http", default, ADDRESS),
            election_timeout: settings.millis(
                "meta",
                "election_timeout_ms",
                limits::RAFT_ELECTION_TIMEOUT,
                200..=5_000,
            ),
            write_timeout: settings.millis(
                "meta",
                "write_timeout_ms",
                limits::RAFT_WRITE_TIMEOUT,
                100..=10_000,
            ),
        }
    }
}
