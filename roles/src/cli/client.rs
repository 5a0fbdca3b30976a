//! The client through which commands reach a node. The commands add their requests as methods.

use std::borrow::{Borrow, BorrowMut};
use std::ops::{Deref, DerefMut};

use rollcall_base::admin_client::{AdminClient, AdminResponse, Error as StatusError};
use rollcall_base::config::Config;
use rollcall_base::output::warn;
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

    /// The body of a response of the `/v1` API. If the node carried out the request, this prints its
    /// warnings, such as that it did not use the credentials.
    pub(super) fn accept_and_warn(
        &self,
        mut response: AdminResponse,
        path: &str,
    ) -> Result<String, StatusError> {
        let warnings = std::mem::take(&mut response.warnings);
        let body = response.accept(self, path)?;
        warnings.iter().for_each(|it| warn(it));
        Ok(body)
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

impl Borrow<AdminClient> for CommandClient {
    fn borrow(&self) -> &AdminClient {
        &self.0
    }
}

impl BorrowMut<AdminClient> for CommandClient {
    fn borrow_mut(&mut self) -> &mut AdminClient {
        &mut self.0
    }
}
