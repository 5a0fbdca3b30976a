//! Passes new clients through the port's [`HandshakeQueue`].
//!
//! In a storm of reconnects most clients give up before their turn. A waiting client therefore has no TLS
//! session, and the service does not know it. Its socket is still read, so that a close takes it out of
//! the queue. The later messages of a handshake never wait.

use std::cell::Cell;
use std::time::Duration;

use rollcall_cluster::admission::{AdmissionDecision, HandshakeQueue};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::support::tables::Seed;

use super::tls_mode::ConnectionTls;
use super::transport::Chunk;
use super::{Deadline, FrameService, Framing, Net, SocketKey};
use crate::clock::Clock;
use crate::host;
use crate::tls::PortTls;

thread_local! {
    static KEY_EXCHANGE_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Creates the queue for the new connections of a port on the calling thread.
pub(crate) fn new_handshake_queue() -> HandshakeQueue {
    let other_work = || Clock::thread_cpu_time().saturating_sub(KEY_EXCHANGE_TIME.get());
    HandshakeQueue::new(Seed(host::random()), other_work)
}

/// Runs a step of a TLS handshake, and leaves its CPU time out of the pace of this thread's queues.
pub(crate) fn exchange_keys<T>(step: impl FnOnce() -> T) -> T {
    let before = Clock::thread_cpu_time();
    let result = step();
    let used = Clock::thread_cpu_time().saturating_sub(before);
    KEY_EXCHANGE_TIME.set(KEY_EXCHANGE_TIME.get() + used);
    result
}

/// What a client has sent before its admission.
#[derive(Debug)]
pub(crate) struct WaitingHello {
    pub(super) bytes: Vec<u8>,
    pub(super) arrived_at: Instant,
    is_tls: bool,
}

impl<F: Framing> Net<F> {
    /// The connections that wait for admission.
    pub fn handshakes(&self) -> &HandshakeQueue {
        &self.handshakes
    }

    /// The same queue, for setting its pace.
    pub fn handshakes_mut(&mut self) -> &mut HandshakeQueue {
        &mut self.handshakes
    }

    /// Opens a connection whose client and encryption are known, or lets it wait.
    #[cold]
    pub(super) fn admit<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        is_tls: bool,
        service: &mut S,
    ) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let hello = WaitingHello { bytes: Vec::new(), arrived_at: self.now, is_tls };
        connection.tls_mode = ConnectionTls::Waiting(Box::new(hello));
        if self.handshakes.admit(self.now, self.turn, connection.peer.ip(), key.to_number()) {
            self.open(key, service);
        }
    }

    /// Keeps the input of a waiting connection.
    #[cold]
    pub(super) fn on_hello(&mut self, key: SocketKey, chunk: Chunk) {
        if let Some(connection) = self.slots.find(key)
            && let ConnectionTls::Waiting(hello) = &mut connection.tls_mode
        {
            let held = hello.bytes.capacity();
            hello.bytes.extend_from_slice(self.transport.bytes(&chunk));
            self.partial_bytes += hello.bytes.capacity() - held;
        }
        self.transport.recycle(chunk);
        self.schedule(key, Deadline::Frame);
        self.update_reading(key);
        self.limit_partial_frames();
    }

    /// Opens a plaintext connection whose input has ended after a short wait. Its client has not given
    /// up, and may still await the response.
    pub(super) fn open_half_closed<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        if let Some(connection) = self.slots.find(key)
            && let ConnectionTls::Waiting(hello) = &connection.tls_mode
            && !hello.is_tls
            && !self.handshakes.is_behind(self.now)
        {
            self.handshakes.withdraw(connection.peer.ip(), hello.arrived_at, key.to_number());
            self.open(key, service);
        }
    }

    /// Opens or refuses the waiting connections whose turn it is. Returns false if there were none.
    #[cold]
    pub(super) fn release_handshakes<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        self.deferred_closes.note_accepted(self.now);
        if self.handshakes.is_behind(self.now) {
            self.progress.on_slow_admission(self.now);
        }
        let decisions = self.handshakes.release(self.now, self.turn);
        let has_decided = !decisions.is_empty();
        for decision in decisions {
            match decision {
                AdmissionDecision::Start(it) => self.open(SocketKey::from_number(it), service),
                AdmissionDecision::Refuse(it) => {
                    self.abort(SocketKey::from_number(it), SocketEndedBy::Us(CloseReason::Limit))
                }
            }
        }
        has_decided
    }

    /// Reports a waiting connection to the service, and handles what it has sent so far.
    fn open<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let held = connection.partial_bytes();
        let ConnectionTls::Waiting(hello) = &mut connection.tls_mode else {
            return;
        };
        let has_tls_input = hello.is_tls && !hello.bytes.is_empty();
        connection.tls_mode = if hello.is_tls {
            let Some(mut session) = self.settings.tls.as_ref().and_then(PortTls::new_session)
            else {
                return self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
            };
            session.set_first_input(std::mem::take(&mut hello.bytes));
            self.traffic.tls_opened += 1;
            ConnectionTls::Tls(Box::new(session))
        } else {
            connection.partial.extend_from_slice(&hello.bytes);
            ConnectionTls::Plain
        };
        self.partial_bytes = self.partial_bytes + connection.partial_bytes() - held;
        // The wait was not the client's fault.
        connection.restart_timers(self.now);
        self.announce(key, service);
        if has_tls_input {
            exchange_keys(|| self.process_input(key, None, service));
        }
        self.offer_again(key, service);
    }
}
