//! Sends queued output: one send per dirty connection and turn, and at most one in flight.
//!
//! Long sends share a byte budget per turn and go out in pieces, round-robin. Short sends never
//! wait for them.

use std::collections::VecDeque;
use std::io;

use rollcall_core::limits;

use super::outgoing::Flight;
use super::speech::Speech;
use super::{Connection, Deadline, EndedBy, Framing, Key, Net, Phase, Reason, Service};

/// Long sends that are waiting for a later turn.
#[derive(Default)]
pub(super) struct Runway {
    /// At most one entry per connection.
    waiting: VecDeque<(Key, Box<Flight>)>,
    /// The bytes of long sends started in this turn.
    bytes: usize,
}

impl Runway {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl<F: Framing> Net<F> {
    /// Starts a turn with the long sends that the last turn deferred. Returns false if there were
    /// none.
    pub(super) fn launch_waiting(&mut self) -> bool {
        self.runway.bytes = 0;
        let had_some = !self.runway.is_empty();
        while self.runway.bytes < limits::LONG_SENDS_PER_TURN
            && let Some((key, flight)) = self.runway.waiting.pop_front()
        {
            let connection = self.slots.find(key);
            if connection.is_some_and(|connection| connection.phase != Phase::Releasing) {
                self.launch(key, flight)
            } else {
                self.pool.keep_flight(flight)
            }
        }
        had_some
    }

    pub(super) fn start_sends(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for key in dirty.drain(..) {
            self.start_send(key);
        }
        // Only aborts marked connections meanwhile, and they have nothing to send.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
        self.bound_owed();
    }

    /// Aborts the slowest readers until the core's unsent output fits its limit.
    fn bound_owed(&mut self) {
        let mut freed = 0;
        while self.pool.owed() > self.settings.owed_bytes_per_core_max + freed {
            let Some((key, connection)) = self.worst(Deadline::Write, Connection::owed) else {
                return;
            };
            let (peer, bytes) = (connection.peer, connection.flight_bytes);
            tracing::warn!(target: "rollcall_io::net::sending", %peer, bytes, "closing slow reader: unsent data exceeds this core's memory limit");
            // Its send in flight is freed only in a later turn.
            freed += bytes;
            self.cut(key, EndedBy::Us(Reason::SlowReader));
        }
    }

    fn start_send(&mut self, key: Key) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        connection.is_dirty = false;
        let has_own = connection.speech.owes();
        let mut out = match connection.out.take() {
            Some(out) => out,
            None if has_own => self.pool.outgoing(self.settings.owed_bytes_max),
            None => return,
        };
        if out.debt() > self.settings.owed_bytes_cut {
            connection.out = Some(out);
            return self.cut(key, EndedBy::Us(Reason::SlowReader));
        }
        if out.owed() == 0 && !out.wants_room && !has_own {
            return self.pool.keep_outgoing(out);
        }
        self.pool.charge(&mut out);
        let can_say = connection.speech.is_open();
        if connection.flying || connection.phase == Phase::Releasing || !can_say && !has_own {
            connection.out = Some(out);
            return;
        }
        if !can_say {
            // Send only TLS control records. The rest waits for the handshake.
            match out.owed() {
                0 => self.pool.keep_outgoing(out),
                _ => connection.out = Some(out),
            }
            return self.launch_own(key);
        }
        if out.owed() > 0 || has_own {
            let mut flight = self.pool.flight();
            flight.load(&mut out.waiting);
            connection.fly(&flight, self.now);
            self.launch(key, flight);
        }
        let Some(connection) = self.slots.find(key) else {
            return self.pool.keep_outgoing(out);
        };
        if out.wants_room {
            self.writable.push(key);
        }
        if std::mem::replace(&mut connection.stops.no_room, false) {
            connection.received_at = self.now;
            self.resumed.push(key);
        }
        self.pool.keep_outgoing(out);
        self.schedule(key, Deadline::Write);
    }

    pub(super) fn on_sent<S: Service<F>>(
        &mut self,
        key: Key,
        mut flight: Box<Flight>,
        result: io::Result<usize>,
        service: &mut S,
    ) {
        let id = self.id(key);
        let Some(connection) = self.slots.find(key) else {
            return self.pool.keep_flight(flight);
        };
        connection.flying = false;
        let sent = match result {
            Ok(sent) => sent,
            Err(error) => {
                self.pool.keep_flight(flight);
                return self.on_broken(key, &error);
            }
        };
        connection.bytes_out += sent as u64;
        connection.progressed_at = self.now;
        self.traffic.bytes_out += sent as u64;
        self.traffic.sends += 1;
        flight.advance(sent);
        while let Some(tag) = flight.next_sent() {
            if connection.phase == Phase::Open {
                service.sent(id, tag);
            }
        }
        if connection.phase == Phase::Releasing {
            return self.pool.keep_flight(flight);
        }
        if !flight.is_done() {
            connection.flying = true;
            return self.launch(key, flight);
        }
        self.pool.keep_flight(flight);
        self.after_flight(key);
    }

    /// Sends only TLS control records.
    fn launch_own(&mut self, key: Key) {
        let flight = self.pool.flight();
        if let Some(connection) = self.slots.find(key) {
            connection.fly(&flight, self.now);
        }
        self.launch(key, flight);
        self.schedule(key, Deadline::Write);
    }

    /// Sends the next part, or defers it if it is long and this turn's budget is spent. Only the
    /// part being sent is encrypted.
    fn launch(&mut self, key: Key, mut flight: Box<Flight>) {
        let bytes = flight.next_bytes();
        if bytes > limits::SHORT_SEND_BYTES {
            if self.runway.bytes >= limits::LONG_SENDS_PER_TURN {
                // Bounded by the connections.
                return self.runway.waiting.push_back((key, flight));
            }
            self.runway.bytes += bytes;
        }
        if self.settings.tls.is_some()
            && let Some(connection) = self.slots.find(key)
            && let Speech::Tls(conversation) = &mut connection.speech
        {
            self.pool.seal(&mut flight, conversation);
            if !flight.has_records() {
                // The TLS keys are exhausted, or the session failed while this send waited.
                connection.flying = false;
                self.pool.keep_flight(flight);
                return self.cut(key, EndedBy::Us(Reason::LocalError));
            }
        }
        self.transport.send(key, flight);
    }

    fn after_flight(&mut self, key: Key) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if connection.owes() {
            self.mark_dirty(key);
        } else if let Phase::Flushing(untold) = connection.phase {
            self.shut(key, untold);
        }
    }
}
