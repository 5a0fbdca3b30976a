//! The TLS layer between received bytes and frames. A client's first byte shows whether it uses
//! TLS.
//!
//! Key exchanges pass admission control, so only a few run per turn. A core encrypts a shared list 64 KiB at a
//! time, so a slow reader holds no copy of it.

use rollcall_cluster::limits;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};

use super::handshakes::WaitingHello;
use super::{ConnectionPhase, Deadline, FrameService, Framing, Net, SocketKey};
use crate::log_limit::LogLimiter;
use crate::tls::{self, TlsBuffers, TlsSession, TlsSessionError};

/// Whether a connection uses TLS.
#[derive(Debug)]
pub(crate) enum ConnectionTls {
    /// The client has not sent anything yet.
    Undetected,
    /// Plaintext.
    Plain,
    /// Either, before admission control has let the connection start.
    Waiting(Box<WaitingHello>),
    Tls(Box<TlsSession>),
}

impl ConnectionTls {
    /// Whether application data can be sent.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Undetected | Self::Waiting(_) => false,
            Self::Plain => true,
            Self::Tls(session) => session.is_open(),
        }
    }

    /// Whether the connection waits for admission.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Whether TLS control records are waiting to be sent.
    pub(crate) fn has_control_records(&self) -> bool {
        matches!(self, Self::Tls(session) if session.has_control_records())
    }

    /// Whether a TLS handshake or record is incomplete.
    pub(crate) fn has_partial(&self) -> bool {
        self.is_waiting() || matches!(self, Self::Tls(session) if session.has_partial())
    }

    /// The memory held by incomplete TLS records.
    pub(crate) fn partial_bytes(&self) -> usize {
        match self {
            Self::Tls(session) => session.partial_bytes(),
            Self::Waiting(hello) => hello.bytes.capacity(),
            _ => 0,
        }
    }

    /// Schedules a `close_notify`, if the connection uses TLS.
    pub(crate) fn end(&mut self) {
        if let Self::Tls(session) = self {
            session.end();
        }
    }
}

/// A core's shared state for TLS connections.
pub(super) struct CoreTlsState {
    pub(super) buffers: TlsBuffers,
    pub(super) log_limiter: LogLimiter,
}

impl Default for CoreTlsState {
    fn default() -> Self {
        Self {
            buffers: TlsBuffers::default(),
            log_limiter: LogLimiter::new(limits::TLS_ERROR_LOG_BURST, limits::TLS_ERROR_LOG_WINDOW),
        }
    }
}

impl<F: Framing> Net<F> {
    /// Detects TLS from the first byte. Returns false if the connection was refused.
    pub(super) fn detect_tls<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        first: u8,
        service: &mut S,
    ) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let is_tls = first == tls::FIRST_BYTE;
        match &self.settings.tls {
            Some(port) if port.is_required && !is_tls => {
                let peer = connection.peer;
                self.traffic.refused_plain += 1;
                if let Some(suppressed) = self.tls.log_limiter.allow() {
                    tracing::warn!(target: "rollcall_io::net::speech", %peer, unsaid = suppressed, "connection refused: the client sent plaintext where TLS is required");
                }
                // The service counts the close.
                self.announce(key, service);
                self.abort(key, SocketEndedBy::Us(CloseReason::BadFrame));
                false
            }
            _ => {
                self.admit(key, is_tls, service);
                self.slots.find(key).is_some_and(|it| it.phase == ConnectionPhase::Open)
            }
        }
    }

    /// Acts on the TLS state after input: schedules output, or closes the connection.
    pub(super) fn after_records(&mut self, key: SocketKey, outcome: Result<(), TlsSessionError>) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let is_over = matches!(&connection.tls_mode, ConnectionTls::Tls(it) if it.is_peer_closed());
        let waits = connection.out.as_ref().is_some_and(|out| out.unsent_bytes() > 0);
        if connection.tls_mode.has_control_records() || waits && connection.tls_mode.is_open() {
            self.mark_dirty(key);
        }
        let Err(fault) = outcome else {
            if is_over {
                self.on_receive_ended(key, None);
            }
            return self.schedule(key, Deadline::Frame);
        };
        self.traffic.tls_faults += 1;
        let peer = self.slots.find(key).map(|connection| connection.peer);
        if let (Some(peer), Some(suppressed)) = (peer, self.tls.log_limiter.allow()) {
            tracing::warn!(target: "rollcall_io::net::speech", %peer, reason = %fault, unsaid = suppressed, "TLS failed, closing");
        }
        self.end(key, SocketEndedBy::Us(CloseReason::BadFrame));
    }
}
