//! Sends queued output: one send per dirty connection and turn, and at most one in flight.
//!
//! Long sends share a byte budget per turn and go out in pieces, round-robin. Short sends never
//! wait for them.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};

use super::outgoing::InFlightSend;
use super::tls_mode::ConnectionTls;
use super::{ConnectionPhase, Deadline, FrameService, Framing, Net, NetConnection, SocketKey};

/// Long sends that are waiting for a later turn.
#[derive(Default)]
pub(super) struct LongSendQueue {
    /// At most one entry per connection.
    waiting: VecDeque<(SocketKey, Box<InFlightSend>)>,
    /// The bytes of long sends started in this turn.
    bytes: usize,
}

impl LongSendQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl<F: Framing> Net<F> {
    /// Starts a turn with the long sends that the last turn deferred. Returns false if there were
    /// none.
    pub(super) fn start_deferred_sends(&mut self) -> bool {
        self.long_sends.bytes = 0;
        let had_some = !self.long_sends.is_empty();
        while self.long_sends.bytes < limits::LONG_SEND_BYTES_PER_TURN
            && let Some((key, in_flight)) = self.long_sends.waiting.pop_front()
        {
            let connection = self.slots.find(key);
            if let Some(connection) = connection.filter(|it| it.phase != ConnectionPhase::Releasing)
            {
                // The response to a health check may wait behind this send.
                self.progress.on_delay(self.now, connection.progressed_at);
                self.send_next_part(key, in_flight)
            } else {
                self.pool.recycle_send(in_flight)
            }
        }
        had_some
    }

    /// Sends the appended output and submits all other pending operations.
    pub fn flush(&mut self) {
        self.start_sends();
        self.transport.submit();
    }

    pub(super) fn start_sends(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for key in dirty.drain(..) {
            self.start_send(key);
        }
        // A connection that became dirty during the loop was aborted and has nothing to send, so
        // one pass is enough.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
        self.limit_buffers();
    }

    /// Aborts the slowest readers among those stalled for `stall_min`, until the unsent output fits
    /// `bytes_max`. Returns the bytes that remain.
    #[cold]
    pub(super) fn close_slow_readers(&mut self, bytes_max: usize, stall_min: Duration) -> usize {
        let mut freed = 0;
        while self.pool.unsent_bytes() > bytes_max + freed {
            let Some((key, connection)) =
                self.pick_victim(Deadline::Write, stall_min, NetConnection::unsent_bytes)
            else {
                break;
            };
            let (peer, bytes) = (connection.peer, connection.in_flight_bytes);
            tracing::warn!(target: "rollcall_io::net::sending", %peer, bytes, "closing slow reader: unsent data exceeds this core's memory limit");
            // Count the send in flight as freed, although the pool releases it only in a later
            // turn. Otherwise this loop would close more readers than necessary.
            freed += bytes;
            self.abort(key, SocketEndedBy::Us(CloseReason::SlowReader));
        }
        self.pool.unsent_bytes().saturating_sub(freed)
    }

    fn start_send(&mut self, key: SocketKey) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        connection.is_dirty = false;
        let has_tls_control = connection.tls_mode.has_control_records();
        let mut out = match connection.out.take() {
            Some(out) => out,
            None if has_tls_control => self.pool.outgoing(self.settings.unsent_bytes_max),
            None => return,
        };
        if out.backlog_bytes() > self.settings.unsent_bytes_abort {
            connection.out = Some(out);
            return self.abort(key, SocketEndedBy::Us(CloseReason::SlowReader));
        }
        if out.unsent_bytes() == 0 && !out.wants_room && !has_tls_control {
            return self.pool.recycle_outgoing(out);
        }
        self.pool.charge(&mut out);
        let can_send = connection.tls_mode.is_open();
        if connection.is_sending
            || connection.phase == ConnectionPhase::Releasing
            || !can_send && !has_tls_control
        {
            connection.out = Some(out);
            return;
        }
        if !can_send {
            // Send only TLS control records. The rest waits for the handshake.
            match out.unsent_bytes() {
                0 => self.pool.recycle_outgoing(out),
                _ => connection.out = Some(out),
            }
            return self.send_tls_control(key);
        }
        if out.unsent_bytes() > 0 || has_tls_control {
            let mut in_flight = self.pool.empty_send();
            in_flight.load(&mut out.waiting);
            connection.on_send_started(&in_flight, self.now);
            self.send_next_part(key, in_flight);
        }
        let Some(connection) = self.slots.find(key) else {
            return self.pool.recycle_outgoing(out);
        };
        if out.wants_room {
            self.writable.push(key);
        }
        if std::mem::replace(&mut connection.pauses.no_room, false) {
            connection.received_at = self.now;
            self.resumed.push(key);
        }
        self.pool.recycle_outgoing(out);
        self.schedule(key, Deadline::Write);
    }

    pub(super) fn on_sent<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        mut in_flight: Box<InFlightSend>,
        result: io::Result<usize>,
        service: &mut S,
    ) {
        let id = self.id(key);
        let Some(connection) = self.slots.find(key) else {
            return self.pool.recycle_send(in_flight);
        };
        connection.is_sending = false;
        let sent = match result {
            Ok(sent) => sent,
            Err(error) => {
                self.pool.recycle_send(in_flight);
                return self.on_broken(key, &error);
            }
        };
        connection.bytes_out += sent as u64;
        connection.progressed_at = self.now;
        self.traffic.bytes_out += sent as u64;
        self.traffic.sends += 1;
        in_flight.advance(sent);
        while let Some(tag) = in_flight.next_sent() {
            if connection.phase == ConnectionPhase::Open {
                service.sent(id, tag);
            }
        }
        if connection.phase == ConnectionPhase::Releasing {
            return self.pool.recycle_send(in_flight);
        }
        if !in_flight.is_done() {
            connection.is_sending = true;
            return self.send_next_part(key, in_flight);
        }
        self.pool.recycle_send(in_flight);
        self.after_send(key);
    }

    /// Sends only TLS control records.
    fn send_tls_control(&mut self, key: SocketKey) {
        let in_flight = self.pool.empty_send();
        if let Some(connection) = self.slots.find(key) {
            connection.on_send_started(&in_flight, self.now);
        }
        self.send_next_part(key, in_flight);
        self.schedule(key, Deadline::Write);
    }

    /// Sends the next part, or defers it if it is long and this turn's budget is spent. Only the
    /// part being sent is encrypted.
    fn send_next_part(&mut self, key: SocketKey, mut in_flight: Box<InFlightSend>) {
        let bytes = in_flight.next_bytes();
        if bytes > limits::SHORT_SEND_BYTES {
            if self.long_sends.bytes >= limits::LONG_SEND_BYTES_PER_TURN {
                // Bounded by the connections.
                return self.long_sends.waiting.push_back((key, in_flight));
            }
            self.long_sends.bytes += bytes;
        }
        if self.settings.tls.is_some()
            && let Some(connection) = self.slots.find(key)
            && let ConnectionTls::Tls(session) = &mut connection.tls_mode
        {
            self.pool.encrypt(&mut in_flight, session);
            if !in_flight.has_records() {
                // The TLS keys are exhausted, or the session failed while this send waited.
                connection.is_sending = false;
                self.pool.recycle_send(in_flight);
                return self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
            }
        }
        self.has_started_send = true;
        self.transport.send(key, in_flight);
    }

    fn after_send(&mut self, key: SocketKey) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if connection.has_unsent() {
            self.mark_dirty(key);
        } else if let ConnectionPhase::Flushing(unreported) = connection.phase {
            self.shut_down_writes(key, unreported);
        }
    }
}
