//! The cache files that an SDK has kept from another registry.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rollcall_tests::ClientKind;
use serde_json::json;

/// The SDKs that load their cache files by default, and discard a list that is not later.
pub(crate) const LOADING_SDKS: [ClientKind; 5] = [
    ClientKind::NacosGo225,
    ClientKind::NacosGo,
    ClientKind::NacosGo235,
    ClientKind::NacosPython2,
    ClientKind::NacosPython,
];

/// Writes a list with the current time and a dead address below an SDK's cache directory.
pub(crate) fn write(cache: &Path, service: &str) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a set clock");
    let name = format!("DEFAULT_GROUP@@{service}");
    let host = json!({
        "ip": "127.9.0.1", "port": 1, "weight": 1.0, "healthy": true, "enabled": true,
        "ephemeral": true, "clusterName": "DEFAULT", "serviceName": name, "metadata": {},
    });
    let list = json!({
        "name": service, "groupName": "DEFAULT_GROUP", "clusters": "", "cacheMillis": 10_000,
        "lastRefTime": now.as_millis(), "hosts": [host],
    });
    let folder = cache.join("naming/public");
    fs::create_dir_all(&folder).expect("a writable folder");
    fs::write(folder.join(name), list.to_string()).expect("a writable folder");
}
