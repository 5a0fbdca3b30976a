//! The TLS configuration of a node's ports, with certificate reloading and expiry warnings.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::tls::{Credentials, LinkTls, PortTls, Protocol, Unusable};

use crate::config::{Demand, TlsConfig};

/// How often the files are checked for changes. SIGHUP reloads them at once.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A certificate that expires within this many days is reported as a problem.
const RENEW_BEFORE_DAYS: u64 = 14;
/// The seconds in a day.
const DAY: u64 = 24 * 60 * 60;

/// The node's credentials and the TLS mode of each port.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    credentials: Option<Arc<Credentials>>,
    config: TlsConfig,
}

impl Tls {
    /// Reads the files that the configuration names.
    pub(crate) fn read(config: &TlsConfig) -> Result<Self, Unusable> {
        let credentials = config.files().map(Credentials::read).transpose()?;
        Ok(Self {
            credentials,
            config: config.clone(),
        })
    }

    /// TLS for Bolt clients.
    pub(crate) fn bolt(&self) -> Option<PortTls> {
        self.port(Protocol::Bolt, self.config.bolt)
    }

    /// TLS for discovery, the admin API and metrics.
    pub(crate) fn http(&self) -> Option<PortTls> {
        self.port(Protocol::Http, self.config.http)
    }

    /// TLS for Nacos gRPC clients.
    pub(crate) fn nacos_grpc(&self) -> Option<PortTls> {
        self.port(Protocol::Grpc, self.config.nacos)
    }

    /// TLS for Nacos HTTP clients.
    pub(crate) fn nacos_http(&self) -> Option<PortTls> {
        self.port(Protocol::Http, self.config.nacos)
    }

    /// TLS for peer links.
    pub(crate) fn links(&self) -> Option<LinkTls> {
        let credentials = Arc::clone(self.credentials.as_ref()?);
        (self.config.links != Demand::Off).then_some(LinkTls {
            credentials,
            is_required: self.config.links == Demand::Require,
        })
    }

    fn port(&self, protocol: Protocol, demand: Demand) -> Option<PortTls> {
        let credentials = Arc::clone(self.credentials.as_ref()?);
        (demand != Demand::Off).then_some(PortTls {
            credentials,
            protocol,
            is_required: demand == Demand::Require,
        })
    }

    /// The certificate's expiry in milliseconds since the Unix epoch, if there is a certificate.
    pub(crate) fn ends_ms(&self) -> Option<u64> {
        let credentials = self.credentials.as_ref()?;
        Some(credentials.ends_ms())
    }

    /// A warning if the certificate has expired or expires soon.
    pub(crate) fn trouble(&self) -> Option<String> {
        let left_ms = self.ends_ms()?.saturating_sub(Clock::now().wall_ms);
        let days = Duration::from_millis(left_ms).as_secs() / DAY;
        let when = match left_ms {
            0 => "has expired, so clients reject it".to_owned(),
            _ if days < RENEW_BEFORE_DAYS => format!("expires in {days} days"),
            _ => return None,
        };
        Some(format!(
            "the TLS certificate of this node {when}: replace the file named by [tls] certificate"
        ))
    }

    /// Reloads the files. Existing connections are not affected.
    pub(crate) fn read_again(&self) {
        let Some(credentials) = &self.credentials else {
            return;
        };
        match credentials.read_again() {
            Ok(()) => tracing::info!(target: "rollcall::tls", "TLS files reloaded"),
            Err(error) => {
                tracing::error!(target: "rollcall::tls", %error, "cannot reload the TLS files; keeping the previous certificate until they are fixed");
            }
        }
    }

    /// Reloads the files when they change, and logs expiry warnings. Runs until the node stops.
    pub(crate) async fn watch(self: Rc<Self>) {
        let Some(credentials) = &self.credentials else {
            return;
        };
        let mut known = credentials.written_at();
        let mut told = None;
        loop {
            rt::sleep(LOOK_EVERY).await;
            let written = credentials.written_at();
            if written != known {
                known = written;
                self.read_again();
            }
            let trouble = self.trouble();
            if trouble != told
                && let Some(trouble) = &trouble
            {
                tracing::warn!(target: "rollcall::tls", "{trouble}");
            }
            told = trouble;
        }
    }
}
