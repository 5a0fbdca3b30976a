//! The root secret from which the secrets of access keys are derived. Only the nodes of the cluster
//! know it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rollcall_core::cluster::link::Secret;
use rollcall_io::host::random_bytes;

use crate::config::ClusterConfig;

/// The file in which a standalone node keeps the root secret.
const FILE: &str = "access.root";

/// Derives the root secret from the cluster's shared secret; `None` if the cluster has none. A
/// standalone node generates and saves its own.
pub(crate) fn root_secret(cluster: &ClusterConfig, data: &Path) -> io::Result<Option<Secret>> {
    if cluster.is_enabled() {
        let secret = cluster.secret.as_ref();
        return Ok(secret.map(|secret| secret.hardened(cluster.name())));
    }
    let file = data.join(FILE);
    let text = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let generated = random_bytes::<32>()
                .map(|byte| format!("{byte:02x}"))
                .concat();
            let mut options = OpenOptions::new();
            let options = options.write(true).create_new(true).mode(0o600);
            options.open(&file)?.write_all(generated.as_bytes())?;
            generated.into_bytes()
        }
        read => read?,
    };
    Secret::new(&text).map(Some).map_err(io::Error::other)
}
