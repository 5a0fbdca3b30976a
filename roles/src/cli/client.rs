//! The client through which commands reach a node. The commands add their requests as methods.

use std::ops::{Deref, DerefMut};

use rollcall_base::admin_client::AdminClient;
use rollcall_base::config::Config;
use rollcall_io::tls::TlsClientFiles;

/// An [`AdminClient`] with the operations of the command line.
#[derive(Clone, Debug)]
pub struct CommandClient(AdminClient);

impl CommandClient {
    /// A client with the credentials and TLS settings from `config`.
    pub fn for_command(address: String, config: &Config) -> Self {
        Self(AdminClient::for_command(address, config))
    }

    /// A client without credentials.
    pub(super) fn anonymous(address: String, trust: Option<TlsClientFiles>) -> Self {
        Self(AdminClient::anonymous(address, trust))
    }
}

impl Deref for CommandClient {
    type Target = AdminClient;

    fn deref(&self) -> &AdminClient {
        &self.0
    }
}

impl DerefMut for CommandClient {
    fn deref_mut(&mut self) -> &mut AdminClient {
        &mut self.0
    }
}
