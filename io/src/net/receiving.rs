//! Polls the transport, and turns received bytes into frames.
//!
//! A frame that is complete in a receive buffer is passed to the service in place. Only an
//! incomplete frame is copied, into a buffer that grows with the bytes received, never with the
//! announced length.

use std::io;
use std::time::Duration;

use rollcall_protocol::machine::Now;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::ConnectId;

use super::outgoing::Outgoing;
use super::pool::Pool;
use super::tls_mode::ConnectionTls;
use super::transport::{Chunk, SocketEvent, lacks_resource};
use super::{
    ConnectionPhase, Deadline, Flow, FrameLen, FrameService, Framing, Net, NetConnection, SocketKey,
};

/// Why frame parsing stopped.
enum ParseStop<E> {
    /// The next frame needs this many bytes.
    Incomplete { needed: usize },
    /// The service declined the frame.
    Paused,
    /// The output queue is full.
    NoRoom,
    /// The service closed the connection.
    Closed(SocketEndedBy),
    /// The bytes are not a valid frame.
    Bad(E),
}

impl<F: Framing> Net<F> {
    /// Handles pending I/O and timeouts, calling `service`. Returns false if there was nothing to
    /// do.
    pub fn poll<S: FrameService<F>>(&mut self, now: Now, service: &mut S) -> bool {
        self.now = now.monotonic;
        self.turn += 1;
        self.transport.poll(self.now);
        let mut worked = self.start_deferred_sends();
        worked |= self.handle_due_closes();
        worked |= self.close_distrusted(service);
        worked |= self.handle_deferred(service);
        while let Some(event) = self.transport.next_event() {
            worked = true;
            self.on_event(event, service);
        }
        self.progress.on_polled(self.now, self.transport.read_until());
        // After the events, which bring the newest clients and remove those that have left.
        if self.handshakes.has_waiting() {
            worked |= self.release_handshakes(service);
        }
        worked |= self.handle_deadlines(service);
        worked | self.report_closes(service)
    }

    /// Handles the sends that [`Self::flush`] has completed at once, so that they need no turn of their own.
    pub fn finish_sends<S: FrameService<F>>(&mut self, service: &mut S) {
        if !std::mem::take(&mut self.has_started_send) {
            return;
        }
        while let Some(event) = self.transport.next_sent() {
            self.on_event(event, service);
        }
    }

    fn on_event<S: FrameService<F>>(&mut self, event: SocketEvent, service: &mut S) {
        match event {
            SocketEvent::Accepted(socket) => {
                // The new connection may reuse the slot of one whose close is not reported yet.
                self.report_closes(service);
                let _ = self.on_accepted(socket, service);
            }
            SocketEvent::AcceptStopped(error) => self.on_accept_stopped(&error),
            SocketEvent::Received(key, chunk) => self.on_received(key, chunk, service),
            SocketEvent::ReceiveEnded(key, error) => {
                self.open_half_closed(key, service);
                self.on_receive_ended(key, error);
            }
            SocketEvent::Sent(key, flight, result) => self.on_sent(key, flight, result, service),
            SocketEvent::Released(key) => self.on_released(key),
            SocketEvent::Lost => self.on_lost(),
        }
    }

    /// Does the work deferred by earlier turns and by calls between turns.
    fn handle_deferred<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        let waited =
            !self.over_budget.is_empty() || !self.resumed.is_empty() || !self.writable.is_empty();
        for key in std::mem::take(&mut self.over_budget) {
            if let Some(connection) = self.slots.find(key) {
                connection.pauses.over_budget = false;
                self.update_reading(key);
            }
        }
        for key in std::mem::take(&mut self.resumed) {
            self.offer_again(key, service);
        }
        for key in std::mem::take(&mut self.writable) {
            if self
                .slots
                .find(key)
                .is_some_and(|connection| connection.phase == ConnectionPhase::Open)
            {
                service.writable(self.id(key));
            }
        }
        waited | self.report_closes(service)
    }

    fn on_received<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        mut chunk: Chunk,
        service: &mut S,
    ) {
        self.traffic.bytes_in += chunk.len as u64;
        let Some(connection) = self.slots.find(key) else {
            return self.transport.recycle(chunk);
        };
        connection.count_received(self.now, self.turn, chunk.len);
        if connection.turn_bytes >= self.settings.receive_bytes_per_turn_max
            && !connection.pauses.over_budget
        {
            connection.pauses.over_budget = true;
            self.over_budget.push(key);
            let wants_bytes = connection.wants_bytes();
            self.transport.receive(key, wants_bytes);
        }
        if connection.phase != ConnectionPhase::Open {
            connection.discarded_bytes += chunk.len;
            let lingers_on = connection.phase != ConnectionPhase::Lingering
                || connection.discarded_bytes <= self.settings.linger_bytes_max;
            self.transport.recycle(chunk);
            if !lingers_on {
                self.abort(key, SocketEndedBy::Us(CloseReason::BadFrame));
            }
            return;
        }
        let is_undetected = |it: &NetConnection| matches!(it.tls_mode, ConnectionTls::Undetected);
        let may_be_tls = if connection.awaits_proxy_header() {
            if !self.read_proxy_header(key, &mut chunk, service) {
                return self.transport.recycle(chunk);
            }
            self.slots.find(key).is_some_and(|it| is_undetected(it))
        } else {
            is_undetected(connection)
        };
        if may_be_tls {
            let first = self.transport.bytes(&chunk)[0];
            if !self.detect_tls(key, first, service) {
                return self.transport.recycle(chunk);
            }
        }
        if self.awaits_admission(key) {
            self.on_hello(key, chunk)
        } else if may_be_tls {
            super::exchange_keys(|| self.process_input(key, Some(chunk), service))
        } else {
            self.process_input(key, Some(chunk), service)
        }
    }

    fn awaits_admission(&mut self, key: SocketKey) -> bool {
        self.slots.find(key).is_some_and(|it| it.tls_mode.is_waiting())
    }

    /// Passes the frames in the buffered input and `chunk` to the service.
    pub(super) fn process_input<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        chunk: Option<Chunk>,
        service: &mut S,
    ) {
        let id = self.id(key);
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let received = chunk.as_ref().map(|chunk| self.transport.bytes(chunk)).unwrap_or_default();
        let held = connection.partial_bytes();
        let (bytes, records) = match &mut connection.tls_mode {
            ConnectionTls::Tls(session) => {
                let is_new = session.is_handshaking();
                let outcome = session.receive(received, &mut self.tls.buffers);
                if is_new
                    && session.is_open()
                    && let Some(certificate) = session.peer_certificate()
                {
                    service.on_certificate(id, &certificate);
                }
                (self.tls.buffers.plaintext(), Some(outcome))
            }
            _ => (received, None),
        };
        let parsed = if connection.takes_frames() {
            let is_new = connection.partial.is_empty();
            let mut out = connection
                .out
                .take()
                .unwrap_or_else(|| self.pool.outgoing(self.settings.unsent_bytes_max));
            let (frames, rest) =
                parse_frames::<F, S>(id, connection, bytes, &mut out, &mut self.pool, service);
            self.traffic.frames_in += frames;
            connection.out = Some(out);
            Some((rest, is_new || frames > 0))
        } else {
            buffer_rest(connection, bytes, &mut self.pool);
            None
        };
        self.partial_bytes = self.partial_bytes + connection.partial_bytes() - held;
        if let Some(chunk) = chunk {
            self.transport.recycle(chunk);
        }
        if let Some((rest, is_new)) = parsed {
            self.after_offer(key, rest, is_new, service);
        }
        if let Some(outcome) = records {
            self.after_records(key, outcome);
        }
        self.limit_partial_frames();
    }

    /// Offers a paused connection's buffered frames, then resumes reading.
    pub(super) fn offer_again<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let now = self.now;
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        connection.needed = 1;
        connection.frame_started_at = now;
        self.offer_partial(key, service);
        self.update_reading(key);
        self.schedule(key, Deadline::Idle);
        self.schedule(key, Deadline::Frame);
    }

    fn offer_partial<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let id = self.id(key);
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if !connection.takes_frames()
            || connection.partial.is_empty()
            || connection.partial.len() < connection.needed
        {
            return;
        }
        let mut out = connection
            .out
            .take()
            .unwrap_or_else(|| self.pool.outgoing(self.settings.unsent_bytes_max));
        let (taken, frames, rest) = offer::<F, S>(id, &connection.partial, &mut out, service);
        self.traffic.frames_in += frames;
        connection.out = Some(out);
        let held = connection.partial.capacity();
        drop_taken(connection, taken, &mut self.pool);
        self.partial_bytes = self.partial_bytes + connection.partial.capacity() - held;
        self.after_offer(key, rest, taken > 0, service);
    }

    fn after_offer<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        rest: ParseStop<F::Error>,
        is_new: bool,
        service: &mut S,
    ) {
        let id = self.id(key);
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let stops = matches!(rest, ParseStop::Paused | ParseStop::NoRoom);
        match rest {
            ParseStop::Incomplete { needed } => {
                connection.needed = needed;
                if is_new {
                    connection.frame_started_at = self.now;
                }
                if !connection.partial.is_empty() {
                    self.schedule(key, Deadline::Frame);
                }
            }
            ParseStop::Paused => connection.pauses.paused = true,
            ParseStop::NoRoom => connection.pauses.no_room = true,
            ParseStop::Closed(ended_by) => return self.end_after_frame(key, ended_by),
            ParseStop::Bad(error) => {
                if let Some(out) = connection.out.as_deref_mut() {
                    service.bad_frame(id, &error, out);
                }
                return self.end_after_frame(key, SocketEndedBy::Us(CloseReason::BadFrame));
            }
        }
        self.after_append(key);
        if stops {
            self.schedule(key, Deadline::Frame);
            self.update_reading(key);
        }
    }

    fn end_after_frame(&mut self, key: SocketKey, ended_by: SocketEndedBy) {
        self.after_append(key);
        self.end(key, ended_by);
    }

    /// Schedules a flush if there is output, and otherwise returns the queue to the pool.
    fn after_append(&mut self, key: SocketKey) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let Some(out) = connection.out.take() else {
            return;
        };
        if out.unsent_bytes() == 0 {
            return self.pool.recycle_outgoing(out);
        }
        connection.out = Some(out);
        self.mark_dirty(key);
    }

    pub(super) fn on_receive_ended(&mut self, key: SocketKey, error: Option<io::Error>) {
        if self.awaits_admission(key) {
            // A reset takes one packet, and an orderly close two.
            self.transport.reset_on_close(key);
            return self.release(key);
        }
        if let Some(error) = error {
            return self.on_broken(key, &error);
        }
        if self.defer_close(key, None) {
            return;
        }
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        connection.peer_ended = true;
        if connection.phase == ConnectionPhase::Lingering {
            self.release(key);
        }
    }

    /// Handles a socket error: either the peer is gone, or this host lacks a resource, which is not
    /// the peer's fault.
    pub(super) fn on_broken(&mut self, key: SocketKey, error: &io::Error) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if lacks_resource(error) {
            tracing::warn!(target: "rollcall_io::net::receiving", peer = %connection.peer, %error, "connection failed because of a local error");
            self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
            return;
        }
        tracing::trace!(target: "rollcall_io::net::receiving", peer = %connection.peer, %error, "connection broken");
        if !self.defer_close(key, Some(error.kind())) {
            self.abort(key, SocketEndedBy::Peer);
        }
    }

    /// Aborts the connections whose incomplete frames make the least progress, until all fit the
    /// limit. Neither many small frames nor a few large abandoned ones can then block other
    /// clients.
    pub(super) fn limit_partial_frames(&mut self) {
        if self.partial_bytes > self.settings.partial_bytes_max {
            self.close_slow_senders(self.settings.partial_bytes_max, Duration::ZERO);
        }
    }

    /// Aborts connections that have been stalled for `stall_min`, until the incomplete frames fit
    /// `bytes_max`.
    #[cold]
    pub(super) fn close_slow_senders(&mut self, bytes_max: usize, stall_min: Duration) {
        while self.partial_bytes > bytes_max {
            let size = NetConnection::partial_bytes;
            let Some((key, connection)) = self.pick_victim(Deadline::Frame, stall_min, size) else {
                return;
            };
            tracing::warn!(target: "rollcall_io::net::receiving", peer = %connection.peer, bytes = connection.partial.len(), "closing connection: incomplete frames exceed this core's memory limit");
            self.abort(key, SocketEndedBy::Us(CloseReason::PartialLimit));
        }
    }
}

/// Completes the buffered frame, then passes on the following frames in place. Returns the number
/// accepted. Copies only the rest of the buffered frame and what the service did not accept.
fn parse_frames<F: Framing, S: FrameService<F>>(
    id: ConnectId,
    connection: &mut NetConnection,
    bytes: &[u8],
    out: &mut Outgoing,
    pool: &mut Pool,
    service: &mut S,
) -> (u64, ParseStop<F::Error>) {
    let mut bytes = bytes;
    let mut frames = 0;
    let mut needed = connection.needed;
    while !connection.partial.is_empty() {
        let lacking = needed.saturating_sub(connection.partial.len());
        let (lacked, behind) = bytes.split_at(lacking.min(bytes.len()));
        connection.partial.extend_from_slice(lacked);
        bytes = behind;
        if connection.partial.len() < needed {
            return (frames, ParseStop::Incomplete { needed });
        }
        let (taken, offered, rest) = offer::<F, S>(id, &connection.partial, out, service);
        frames += offered;
        drop_taken(connection, taken, pool);
        match rest {
            ParseStop::Incomplete { needed: more } => needed = more,
            rest => {
                buffer_rest(connection, bytes, pool);
                return (frames, rest);
            }
        }
    }
    let (taken, offered, rest) = offer::<F, S>(id, bytes, out, service);
    buffer_rest(connection, &bytes[taken..], pool);
    (frames + offered, rest)
}

/// Passes frames to the service until one is incomplete or declined. Returns the bytes and frames
/// accepted.
fn offer<F: Framing, S: FrameService<F>>(
    id: ConnectId,
    bytes: &[u8],
    out: &mut Outgoing,
    service: &mut S,
) -> (usize, u64, ParseStop<F::Error>) {
    let mut taken = 0;
    let mut frames = 0;
    let rest = loop {
        let left = &bytes[taken..];
        if left.is_empty() {
            break ParseStop::Incomplete { needed: 1 };
        }
        let len = match F::frame_len(left) {
            Ok(FrameLen::Complete(len)) => len,
            Ok(FrameLen::Incomplete { needed }) => break ParseStop::Incomplete { needed },
            Err(error) => break ParseStop::Bad(error),
        };
        assert!(
            0 < len && len <= left.len(),
            "invalid frame length {len} with {} bytes buffered",
            left.len()
        );
        if out.backlog_bytes() >= out.unsent_bytes_max {
            break ParseStop::NoRoom;
        }
        match service.frame(id, &left[..len], out) {
            Flow::Pause => break ParseStop::Paused,
            flow => {
                taken += len;
                frames += 1;
                if let Flow::Close(ended_by) = flow {
                    break ParseStop::Closed(ended_by);
                }
            }
        }
    };
    (taken, frames, rest)
}

fn buffer_rest(connection: &mut NetConnection, rest: &[u8], pool: &mut Pool) {
    if rest.is_empty() {
        return;
    }
    if connection.partial.capacity() == 0 {
        connection.partial = pool.partial();
    }
    connection.partial.extend_from_slice(rest);
}

fn drop_taken(connection: &mut NetConnection, taken: usize, pool: &mut Pool) {
    if taken == connection.partial.len() {
        pool.recycle_partial(std::mem::take(&mut connection.partial));
    } else {
        connection.partial.drain(..taken);
    }
}
