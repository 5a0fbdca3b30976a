//! The remote data centers, and the scale of `lastRefTime`.

use serde::{Deserialize, Serialize};

/// `/api/centers`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CenterList {
    /// The name of the local data center.
    pub data_center: String,
    pub others: Vec<RemoteCenter>,
}

#[derive(Serialize, Deserialize)]
pub struct RemoteCenter {
    pub name: String,
    /// Its session servers or discovery URLs.
    pub servers: Vec<Box<str>>,
}

/// `/api/nacos/last-ref-time`.
#[derive(Serialize, Deserialize)]
pub struct TimeScaleSetting {
    /// `milliseconds` or `legacy`.
    pub scale: String,
}
