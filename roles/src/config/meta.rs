//! `[meta]`: the role that stores cluster membership and operator settings.

use std::net::IpAddr;

use serde::Serialize;

use super::ADDRESS;
use super::listen::Listen;
use super::settings::RawSettings;

/// The keys of `[meta]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MetaConfig {
    /// The HTTP address for this role's health checks, metrics and admin API.
    pub http: Listen,
}

impl MetaConfig {
    pub(super) fn read(settings: &mut RawSettings, bind: Option<IpAddr>) -> Self {
        let default = Listen::default_at(bind, 9615);
        Self {
            http: settings.parsed("meta", "http", default, ADDRESS),
        }
    }
}
