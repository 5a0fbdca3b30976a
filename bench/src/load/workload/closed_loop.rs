//! The settings of a closed loop, in which a client starts an operation when its previous one has ended.
//!
//! Such a load follows the pace of the cluster, so it finds the peak without a search and without overload.

use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// They are measured in this order. Those with the most data come last, because a server frees memory late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PeakOperation {
    /// A client reads a random config entry.
    ConfigRead,
    /// A client changes a config entry.
    ConfigWrite,
    /// An HTTP client renews an instance.
    Heartbeat,
    /// A provider changes, and every consumer of its service receives the list.
    Push,
    /// A provider registers again with other metadata.
    Register,
    /// A client queries a random service.
    Query,
}

impl PeakOperation {
    /// The order in reports.
    pub(crate) const REPORTED: [Self; 6] = [
        Self::Register,
        Self::Query,
        Self::Push,
        Self::Heartbeat,
        Self::ConfigRead,
        Self::ConfigWrite,
    ];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::ConfigRead => "Config reads",
            Self::ConfigWrite => "Config writes",
            Self::Heartbeat => "HTTP heartbeats",
            Self::Push => "Pushed changes",
            Self::Register => "Registrations",
            Self::Query => "Queries",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedLoop {
    pub(crate) operation: PeakOperation,
    /// How many operations of a client overlap.
    pub(crate) calls: u8,
    /// How long the load runs before the measurement.
    pub(crate) warm_up: Duration,
    /// The measurement is divided into rounds of this length.
    pub(crate) round: Duration,
}
