//! TLS of a node's ports, and what becomes of its certificate while the node runs.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::tls::{Credentials, LinkTls, PortTls, Protocol, Unusable};

use crate::config::{Demand, TlsConfig};

/// How often it is looked whether a file was replaced. Who cannot wait sends SIGHUP.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A certificate that ends so soon is a trouble of the node.
const RENEW_BEFORE_DAYS: u64 = 14;
/// In seconds.
const DAY: u64 = 24 * 60 * 60;

/// What the ports of a node speak.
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

    /// For the clients of SOFARegistry.
    pub(crate) fn bolt(&self) -> Option<PortTls> {
        self.port(Protocol::Bolt, self.config.bolt)
    }

    /// For discovery, operators and metrics.
    pub(crate) fn http(&self) -> Option<PortTls> {
        self.port(Protocol::Http, self.config.http)
    }

    /// For Nacos clients that speak gRPC.
    pub(crate) fn nacos_grpc(&self) -> Option<PortTls> {
        self.port(Protocol::Grpc, self.config.nacos)
    }

    /// For those that speak HTTP.
    pub(crate) fn nacos_http(&self) -> Option<PortTls> {
        self.port(Protocol::Http, self.config.nacos)
    }

    /// For other nodes.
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

    /// When the certificate ends, in milliseconds since 1970, if there is one.
    pub(crate) fn ends_ms(&self) -> Option<u64> {
        let credentials = self.credentials.as_ref()?;
        Some(credentials.ends_ms())
    }

    /// What is wrong with the certificate, or will be soon.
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

    /// Takes up what the files say now; connections stay as they are.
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

    /// Looks for ever whether a file was replaced.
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
