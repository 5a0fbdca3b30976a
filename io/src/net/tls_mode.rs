//! The TLS layer between received bytes and frames. A client's first byte shows whether it uses
//! TLS.
//!
//! A handshake is the most expensive thing that one client can request, so only a few run per turn.
//! A burst of new clients queues up and does not delay pushes.

use std::collections::VecDeque;

use rollcall_core::limits;

use super::transport::Chunk;
use super::{
    CloseReason, ConnectionPhase, Deadline, FrameService, Framing, Net, SocketEndedBy, SocketKey,
};
use crate::log_limit::LogLimiter;
use crate::tls::{self, TlsBuffers, TlsSession, TlsSessionError};

/// Whether a connection uses TLS.
#[derive(Debug)]
pub(crate) enum ConnectionTls {
    /// The client has not sent anything yet.
    Undetected,
    /// Plaintext.
    Plain,
    /// TLS.
    Tls(Box<TlsSession>),
}

impl ConnectionTls {
    /// Whether application data can be sent.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Undetected => false,
            Self::Plain => true,
            Self::Tls(session) => session.is_open(),
        }
    }

    /// Whether TLS control records are waiting to be sent.
    pub(crate) fn has_control_records(&self) -> bool {
        matches!(self, Self::Tls(session) if session.has_control_records())
    }

    /// Whether a TLS handshake or record is incomplete.
    pub(crate) fn has_partial(&self) -> bool {
        matches!(self, Self::Tls(session) if session.has_partial())
    }

    /// The memory held by incomplete TLS records.
    pub(crate) fn partial_bytes(&self) -> usize {
        match self {
            Self::Tls(session) => session.partial_bytes(),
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
    /// Connections whose handshake waits for a later turn. Each connection is listed once.
    waiting: VecDeque<SocketKey>,
    handshakes_in_turn: usize,
    log_limiter: LogLimiter,
}

impl Default for CoreTlsState {
    fn default() -> Self {
        Self {
            buffers: TlsBuffers::default(),
            waiting: VecDeque::new(),
            handshakes_in_turn: 0,
            log_limiter: LogLimiter::new(limits::TLS_ERROR_LOG_BURST, limits::TLS_ERROR_LOG_WINDOW),
        }
    }
}

impl CoreTlsState {
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}

impl<F: Framing> Net<F> {
    /// Starts a turn with the deferred handshakes. Returns false if there were none.
    pub(super) fn resume_handshakes<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        self.tls.handshakes_in_turn = 0;
        let had_some = self.tls.has_waiting();
        while self.tls.handshakes_in_turn < limits::TLS_HANDSHAKES_PER_TURN
            && let Some(key) = self.tls.waiting.pop_front()
        {
            let now = self.now;
            let Some(connection) = self.slots.find(key) else {
                continue;
            };
            connection.pauses.handshake_queued = false;
            // The wait was not the client's fault, so restart its timers.
            connection.restart_timers(now);
            if connection.phase == ConnectionPhase::Open {
                self.tls.handshakes_in_turn += 1;
                self.process_input(key, None, service);
            }
            self.update_reading(key);
        }
        had_some
    }

    /// Detects TLS from the first byte. Returns false if the connection was refused.
    pub(super) fn detect_tls(&mut self, key: SocketKey, first: u8) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let is_tls = first == tls::FIRST_BYTE;
        match &self.settings.tls {
            Some(port) if is_tls => {
                let Some(session) = port.new_session() else {
                    self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
                    return false;
                };
                connection.tls_mode = ConnectionTls::Tls(Box::new(session));
                self.traffic.tls_opened += 1;
                self.schedule(key, Deadline::Frame);
            }
            Some(port) if port.is_required => {
                let peer = connection.peer;
                self.traffic.refused_plain += 1;
                if let Some(suppressed) = self.tls.log_limiter.allow() {
                    tracing::warn!(target: "rollcall_io::net::speech", %peer, unsaid = suppressed, "connection refused: the client sent plaintext where TLS is required");
                }
                self.abort(key, SocketEndedBy::Us(CloseReason::BadFrame));
                return false;
            }
            _ => connection.tls_mode = ConnectionTls::Plain,
        }
        true
    }

    /// Buffers handshake input for a later turn if this turn's handshake budget is spent. Returns
    /// whether it did.
    pub(super) fn defer_handshake(&mut self, key: SocketKey, chunk: &Chunk) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let ConnectionTls::Tls(session) = &mut connection.tls_mode else {
            return false;
        };
        if !session.is_handshaking() {
            return false;
        }
        if self.tls.handshakes_in_turn < limits::TLS_HANDSHAKES_PER_TURN && !self.tls.has_waiting()
        {
            self.tls.handshakes_in_turn += 1;
            return false;
        }
        let held = session.partial_bytes();
        session.buffer(self.transport.bytes(chunk));
        self.partial_bytes = self.partial_bytes + session.partial_bytes() - held;
        if !std::mem::replace(&mut connection.pauses.handshake_queued, true) {
            // Bounded by the connections: each is there once.
            self.tls.waiting.push_back(key);
            self.update_reading(key);
        }
        self.limit_partial_frames();
        true
    }

    /// Acts on the TLS state after input: schedules output, or closes the connection.
    pub(super) fn after_records(&mut self, key: SocketKey, outcome: Result<(), TlsSessionError>) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let is_over = matches!(&connection.tls_mode, ConnectionTls::Tls(it) if it.is_peer_closed());
        let waits = connection
            .out
            .as_ref()
            .is_some_and(|out| out.unsent_bytes() > 0);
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
