//! Closing a connection: who ended it, what is still written, and when its slot is freed.
//!
//! ```text
//! Open ─ end ─► Flushing ─► Lingering ─► Releasing ─► slot free
//!   └─── abort ────────────────────────────┘
//! ```
//! The service is notified once: when nothing more is written, or at once if the peer closed or
//! is not expected to read.

use std::net::Shutdown;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::proxy::ProxyHeaderError;

use super::tls_mode::ConnectionTls;
use super::{ConnectionPhase, Deadline, FrameService, Framing, Net, NetConnection, SocketKey};

impl<F: Framing> Net<F> {
    /// Starts closing an open connection. Queued output is written first if `ended_by` allows it.
    pub(super) fn end(&mut self, key: SocketKey, ended_by: SocketEndedBy) {
        if self
            .slots
            .find(key)
            .is_some_and(|it| it.phase == ConnectionPhase::Open && it.has_partial_proxy_header())
        {
            self.refuse_proxy_header(key, ProxyHeaderError::INCOMPLETE);
        } else if ended_by.flushes() {
            self.flush_and_close(key, ended_by);
        } else {
            self.abort(key, ended_by);
        }
    }

    /// Closes a connection after sending `notice`, which tells the client why. A connection that
    /// would be aborted without the notice gets it only if no other output waits.
    pub fn close_with_notice(&mut self, id: ConnectId, ended_by: SocketEndedBy, notice: &[u8]) {
        let Some(key) = self.key(id) else { return };
        let is_blocked = self.slots.find(key).is_some_and(|it| it.has_unsent());
        if notice.is_empty() || is_blocked && !ended_by.flushes() {
            return self.end(key, ended_by);
        }
        if let Some(out) = self.out(id) {
            out.bytes().extend_from_slice(notice);
            self.flush_and_close(key, ended_by);
        }
    }

    fn flush_and_close(&mut self, key: SocketKey, ended_by: SocketEndedBy) {
        let Some(connection) =
            self.slots.find(key).filter(|connection| connection.phase == ConnectionPhase::Open)
        else {
            return;
        };
        if connection.announcement.is_some() {
            return self.release(key);
        }
        let unreported = if ended_by == SocketEndedBy::Peer || !ended_by.flushes() {
            // Bounded by the connections: each ends once.
            self.ended.push_back((key, ended_by));
            None
        } else {
            Some(ended_by)
        };
        connection.pauses.paused = false;
        connection.pauses.no_room = false;
        connection.phase = ConnectionPhase::Flushing(unreported);
        connection.tls_mode.end();
        if !connection.has_unsent() {
            return self.shut_down_writes(key, unreported);
        }
        connection.close_by = self.now + self.settings.close_flush_max;
        self.mark_dirty(key);
        self.schedule(key, Deadline::Close);
        self.update_reading(key);
    }

    /// Closes the write side after the last byte, and waits for the peer to close. Closing with
    /// unread input would send a reset that destroys the output.
    pub(super) fn shut_down_writes(&mut self, key: SocketKey, unreported: Option<SocketEndedBy>) {
        self.ended.extend(unreported.map(|ended_by| (key, ended_by)));
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if connection.peer_ended {
            return self.release(key);
        }
        connection.phase = ConnectionPhase::Lingering;
        connection.close_by = self.now + self.settings.linger_max;
        self.transport.shutdown(key, Shutdown::Write);
        self.schedule(key, Deadline::Close);
        self.update_reading(key);
    }

    /// Closes a connection in any state, discarding queued output.
    pub(super) fn abort(&mut self, key: SocketKey, ended_by: SocketEndedBy) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        match connection.phase {
            ConnectionPhase::Open if connection.announcement.is_some() => {}
            // Bounded by the connections: each ends once.
            ConnectionPhase::Open => self.ended.push_back((key, ended_by)),
            ConnectionPhase::Flushing(Some(unreported)) => self.ended.push_back((key, unreported)),
            ConnectionPhase::Flushing(None) | ConnectionPhase::Lingering => {}
            ConnectionPhase::Releasing => return,
        }
        if matches!(ended_by, SocketEndedBy::Us(_)) {
            self.transport.reset_on_close(key);
        }
        self.release(key);
    }

    pub(super) fn release(&mut self, key: SocketKey) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        connection.phase = ConnectionPhase::Releasing;
        connection.close_by = self.now + self.settings.release_max;
        self.partial_bytes -= connection.partial_bytes();
        if let ConnectionTls::Waiting(hello) = &connection.tls_mode {
            self.handshakes.withdraw(connection.peer.ip(), hello.arrived_at, key.to_number());
        }
        connection.tls_mode = ConnectionTls::Plain;
        self.pool.recycle_partial(std::mem::take(&mut connection.partial));
        if let Some(out) = connection.out.take() {
            self.pool.recycle_outgoing(out);
        }
        self.transport.release(key);
        self.schedule(key, Deadline::Close);
    }

    /// Aborts all connections, because the dropped completions may have held data or the close of
    /// any of them.
    pub(super) fn on_lost(&mut self) {
        tracing::error!(
            target: "rollcall_io::net::closing",
            connections = self.slots.len(),
            "the kernel ran out of memory and dropped completions; closing this core's connections"
        );
        let keys: Vec<_> = self.slots.iter().map(|(key, _)| key).collect();
        for key in keys {
            self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
        }
    }

    pub(super) fn report_closes<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        let has_closes = !self.ended.is_empty();
        while let Some((key, ended_by)) = self.ended.pop_front() {
            let ended_by = self.progress.cause_of_close(self.now, ended_by);
            service.closed(self.id(key), ended_by);
        }
        has_closes
    }

    /// Handles all expired deadlines. One expires only when the input that arrived before it has been read.
    pub(super) fn handle_deadlines<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        let mut acted = self.retry_accepting(false);
        let expired_until = self.progress.read_until(self.now);
        while let Some((key, deadline)) = self.slots.next_due(expired_until) {
            let Some(key) = key else { continue };
            match self.due(key, deadline) {
                Some(due) if due <= expired_until => {
                    acted = true;
                    self.on_timeout(key, deadline, service);
                }
                Some(_) => self.schedule(key, deadline),
                None => {}
            }
        }
        acted
    }

    /// When this deadline expires for the connection, if it applies.
    fn due(&mut self, key: SocketKey, deadline: Deadline) -> Option<Instant> {
        let connection = self.slots.find(key)?;
        connection.due(deadline, &self.settings)
    }

    /// Picks a connection to abort when memory is short: the largest of the few that are closest to
    /// missing `deadline`, and so make the least progress. It examines only those few, however many
    /// connections there are. It spares those that have been stalled for less than `stall_min`.
    pub(super) fn pick_victim(
        &mut self,
        deadline: Deadline,
        stall_min: Duration,
        size: impl Fn(&NetConnection) -> usize,
    ) -> Option<(SocketKey, &NetConnection)> {
        let mut nearest: Vec<_> = std::iter::from_fn(|| self.take_nearest(deadline))
            .take(limits::EVICTION_CANDIDATES)
            .collect();
        for &key in &nearest {
            self.schedule(key, deadline);
        }
        nearest.retain(|&key| self.stall(key, deadline) >= stall_min);
        let slots = &mut self.slots;
        let size_of = |key: &SocketKey| slots.find(*key).map_or(0, |connection| size(connection));
        let key = nearest.into_iter().max_by_key(size_of)?;
        self.slots.find(key).map(|connection| (key, &*connection))
    }

    /// How much of the timeout of `deadline` the connection has used.
    fn stall(&mut self, key: SocketKey, deadline: Deadline) -> Duration {
        let latest = self.now + self.timeout(deadline);
        self.due(key, deadline).map_or(Duration::ZERO, |due| latest.since(due))
    }

    /// The stall of the connection that is closest to missing `deadline`.
    pub(super) fn longest_stall(&mut self, deadline: Deadline) -> Duration {
        let Some(key) = self.take_nearest(deadline) else {
            return Duration::ZERO;
        };
        self.schedule(key, deadline);
        self.stall(key, deadline)
    }

    /// Removes the heap entry of the connection that is closest to missing `deadline`.
    fn take_nearest(&mut self, deadline: Deadline) -> Option<SocketKey> {
        let latest = self.now + self.timeout(deadline);
        loop {
            let (at, key) = self.slots.take_first(deadline)?;
            let Some(key) = key else { continue };
            match self.due(key, deadline) {
                // The connection has made progress since this entry, so reschedule it.
                Some(due) if due.min(latest) > at => self.schedule(key, deadline),
                Some(_) => return Some(key),
                None => {}
            }
        }
    }

    fn on_timeout<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        deadline: Deadline,
        service: &mut S,
    ) {
        let phase = self.slots.find(key).map(|connection| connection.phase);
        if phase == Some(ConnectionPhase::Releasing) {
            return self.transport.abandon(key);
        }
        let ended_by = match deadline {
            Deadline::Idle => SocketEndedBy::Silent,
            Deadline::Frame => SocketEndedBy::Us(CloseReason::FrameDeadline),
            Deadline::Write | Deadline::Close => {
                return self.abort(key, SocketEndedBy::Us(CloseReason::Stalled));
            }
        };
        let id = self.id(key);
        let notice = service.close_notice(id, ended_by).unwrap_or_default();
        self.close_with_notice(id, ended_by, &notice);
    }

    pub(super) fn timeout(&self, deadline: Deadline) -> Duration {
        match deadline {
            Deadline::Idle => self.settings.idle_close,
            Deadline::Frame => self.settings.frame_deadline,
            Deadline::Write => self.settings.write_stall_max,
            // Use the shortest, because a slot's entry must not be later than any later phase or
            // connection needs.
            Deadline::Close => {
                let settings = &self.settings;
                let shorter = settings.close_flush_max.min(settings.linger_max);
                shorter.min(settings.release_max)
            }
        }
    }
}
