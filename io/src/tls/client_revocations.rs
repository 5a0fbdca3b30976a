//! The names of the clients that reloads revoke, for what outlasts a connection, such as a lease.

use std::sync::Arc;

use super::TlsCredentials;
use super::revoked_names::RevocationHistory;

/// One reader's position in the revocations of client certificates. The default never has any.
#[derive(Clone, Debug, Default)]
pub struct ClientRevocations {
    credentials: Option<Arc<TlsCredentials>>,
    version: u64,
}

/// The names that were revoked between two calls of [`ClientRevocations::take`].
#[derive(Debug)]
pub struct RevokedClients {
    history: Arc<RevocationHistory>,
    since_version: u64,
}

impl ClientRevocations {
    /// Starts after the revocations that `credentials` have now.
    pub fn new(credentials: Option<Arc<TlsCredentials>>) -> Self {
        let version = credentials.as_ref().map_or(0, |it| it.trust_version());
        Self { credentials, version }
    }

    /// The names revoked since the last call. Without a reload, this costs one comparison.
    #[inline]
    pub fn take(&mut self) -> Option<RevokedClients> {
        let credentials = self.credentials.as_ref()?;
        let current = credentials.trust_version();
        let since_version = std::mem::replace(&mut self.version, current);
        (since_version != current).then(|| RevokedClients {
            history: Arc::clone(&credentials.current().revoked_clients),
            since_version,
        })
    }
}

impl RevokedClients {
    /// Whether the certificates with this common name are among them.
    pub fn contains(&self, name: &str) -> bool {
        self.history.is_revoked_after(name, self.since_version)
    }
}
