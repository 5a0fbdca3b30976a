//! The TLS configuration of a node's ports, with certificate reloading and expiry warnings.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::tls::{
    AlpnProtocol, ClientRevocations, FileStamp, LinkTls, PortTls, TlsCredentials, TlsFileError,
    poll_files,
};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use crate::config::{TlsConfig, TlsMode};

/// A certificate that expires within this many days is reported as a problem.
const RENEW_BEFORE_DAYS: u64 = 14;
/// The seconds in a day.
const DAY: u64 = 24 * 60 * 60;

/// The node's credentials and the TLS mode of each port.
#[derive(Clone, Debug)]
pub struct NodeTls {
    credentials: Option<Arc<TlsCredentials>>,
    config: TlsConfig,
    /// The files' stamps from before they were first read.
    first_stamps: Vec<Option<FileStamp>>,
}

impl NodeTls {
    /// Reads the files that the configuration names.
    pub fn read(config: &TlsConfig) -> Result<Self, TlsFileError> {
        let first_stamps = config.files().map(|it| it.stamps()).unwrap_or_default();
        let credentials = config.files().map(TlsCredentials::read).transpose()?;
        Ok(Self { credentials, config: config.clone(), first_stamps })
    }

    /// TLS for Bolt clients.
    pub fn bolt(&self) -> Option<PortTls> {
        self.port(AlpnProtocol::Bolt, self.config.bolt)
    }

    /// TLS for discovery, the admin API and metrics.
    pub fn http(&self) -> Option<PortTls> {
        self.port(AlpnProtocol::Http, self.config.http)
    }

    /// TLS for Nacos gRPC clients.
    pub fn nacos_grpc(&self) -> Option<PortTls> {
        self.port(AlpnProtocol::Grpc, self.config.nacos)
    }

    /// TLS for Nacos HTTP clients.
    pub fn nacos_http(&self) -> Option<PortTls> {
        self.port(AlpnProtocol::Http, self.config.nacos)
    }

    /// TLS for peer links.
    pub fn links(&self) -> Option<LinkTls> {
        let credentials = Arc::clone(self.credentials.as_ref()?);
        (self.config.links != TlsMode::Off)
            .then_some(LinkTls { credentials, is_required: self.config.links == TlsMode::Require })
    }

    /// The clients whose certificates are revoked from now on.
    pub fn client_revocations(&self) -> ClientRevocations {
        ClientRevocations::new(self.credentials.clone())
    }

    fn port(&self, protocol: AlpnProtocol, demand: TlsMode) -> Option<PortTls> {
        let credentials = Arc::clone(self.credentials.as_ref()?);
        (demand != TlsMode::Off).then_some(PortTls {
            credentials,
            protocol,
            is_required: demand == TlsMode::Require,
        })
    }

    /// The certificate's expiry in milliseconds since the Unix epoch, if there is a certificate.
    pub fn expires_at_ms(&self) -> Option<u64> {
        let credentials = self.credentials.as_ref()?;
        Some(credentials.expires_ms())
    }

    /// A warning if the certificate has expired or expires soon.
    pub fn expiry_warning(&self) -> Option<Message> {
        let left_ms = self.expires_at_ms()?.saturating_sub(Clock::now().wall_ms);
        let days = Duration::from_millis(left_ms).as_secs() / DAY;
        let when = match left_ms {
            0 => message!("certificate_expired", "has expired, so clients reject it"),
            _ if days < RENEW_BEFORE_DAYS => {
                message!("certificate_expires", "expires in {days} days", days)
            }
            _ => return None,
        };
        Some(message!(
            "health_certificate",
            "the TLS certificate of this node {when}: replace the file named by [tls] certificate",
            when
        ))
    }

    /// Reloads the files. That closes the connections whose certificate is revoked or no longer trusted.
    pub fn reload(&self) {
        let Some(credentials) = &self.credentials else {
            return;
        };
        match credentials.reload() {
            Ok(()) => tracing::info!(target: "rollcall::tls", "TLS files reloaded"),
            Err(error) => {
                tracing::error!(target: "rollcall::tls", %error, "cannot reload the TLS files; keeping the previous content of this file until it is fixed");
            }
        }
    }

    /// Reloads the files when they change, and logs expiry warnings. Runs until the node stops.
    pub async fn watch(self: Rc<Self>) {
        let Some(credentials) = &self.credentials else {
            return;
        };
        let mut stamps = self.first_stamps.clone();
        let mut logged = None;
        loop {
            if poll_files(&mut stamps, || credentials.modified_at()).await {
                self.reload();
            }
            let warning = self.expiry_warning();
            if warning != logged
                && let Some(warning) = &warning
            {
                tracing::warn!(target: "rollcall::tls", "{warning}");
            }
            logged = warning;
        }
    }
}
