//! The state of one accepted socket: buffered input, unsent output, and its closing phase.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::SocketEndedBy;

use super::outgoing::{InFlightSend, Outgoing};
use super::proxied::ProxiedSocket;
use super::settings::NetOptions;
use super::slots::Deadline;
use super::tls_mode::ConnectionTls;

/// A connection's state between turns. An idle connection holds no buffer.
#[derive(Debug)]
pub(crate) struct NetConnection {
    pub(crate) peer: SocketAddr,
    pub(crate) proxied: Option<Box<ProxiedSocket>>,
    /// Present until the service knows the connection.
    pub(crate) announcement: Option<Box<Announcement>>,
    pub(crate) tls_mode: ConnectionTls,
    pub(crate) opened_at: Instant,
    pub(crate) received_at: Instant,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The incomplete frame or, while paused, all input that the service has not accepted.
    pub(crate) partial: Vec<u8>,
    /// The length that `partial` must reach before it is parsed again.
    pub(crate) needed: usize,
    pub(crate) frame_started_at: Instant,
    pub(crate) out: Option<Box<Outgoing>>,
    pub(crate) is_sending: bool,
    /// The length of the send in flight.
    pub(crate) in_flight_bytes: usize,
    pub(crate) progressed_at: Instant,
    pub(crate) phase: ConnectionPhase,
    pub(crate) close_by: Instant,
    pub(crate) peer_ended: bool,
    /// Bytes discarded since the connection started closing.
    pub(crate) discarded_bytes: usize,
    pub(crate) pauses: ReadPauses,
    pub(crate) is_dirty: bool,
    /// Turn in which `turn_bytes` were received.
    pub(crate) turn: u64,
    pub(crate) turn_bytes: usize,
}

/// What the service learns about a connection after its PROXY protocol header and its wait for a key exchange.
#[derive(Debug)]
pub(crate) struct Announcement {
    pub(crate) local: SocketAddr,
    pub(crate) is_forwarded: bool,
}

/// The closing phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionPhase {
    /// Frames are received and sent.
    Open,
    /// The connection is closing, and queued output is being written. Holds the cause if the
    /// service has not been notified yet.
    Flushing(Option<SocketEndedBy>),
    /// The write side is closed, and the peer has yet to close.
    Lingering,
    /// Only the kernel's completions are outstanding.
    Releasing,
}

/// The reasons why reading is paused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadPauses {
    /// The service declined a frame.
    pub(crate) paused: bool,
    /// The output queue is full.
    pub(crate) no_room: bool,
    /// The connection has used its receive budget for this turn.
    pub(crate) over_budget: bool,
}

impl NetConnection {
    /// A connection that was accepted at `now`.
    pub(crate) fn new(peer: SocketAddr, now: Instant) -> Self {
        Self {
            peer,
            proxied: None,
            announcement: None,
            tls_mode: ConnectionTls::Plain,
            opened_at: now,
            received_at: now,
            bytes_in: 0,
            bytes_out: 0,
            partial: Vec::new(),
            needed: 1,
            frame_started_at: now,
            out: None,
            is_sending: false,
            in_flight_bytes: 0,
            progressed_at: now,
            phase: ConnectionPhase::Open,
            close_by: now,
            peer_ended: false,
            discarded_bytes: 0,
            pauses: ReadPauses::default(),
            is_dirty: false,
            turn: 0,
            turn_bytes: 0,
        }
    }

    /// Whether its client is still unknown, so that the service has not seen it.
    pub(crate) fn awaits_proxy_header(&self) -> bool {
        self.proxied.as_ref().is_some_and(|it| it.reader.is_some())
    }

    /// Whether only a part of a PROXY protocol header has arrived.
    pub(crate) fn has_partial_proxy_header(&self) -> bool {
        self.awaits_proxy_header() && self.bytes_in > 0
    }

    /// Whether to receive. A closing connection receives only to discard.
    pub(crate) fn wants_bytes(&self) -> bool {
        match self.phase {
            ConnectionPhase::Open => {
                let has_room = match &self.tls_mode {
                    ConnectionTls::Waiting(hello) => {
                        hello.bytes.len() < limits::HANDSHAKE_WAITING_BYTES_MAX
                    }
                    _ => self.takes_frames(),
                };
                has_room && !self.pauses.over_budget && !self.peer_ended
            }
            ConnectionPhase::Flushing(_) | ConnectionPhase::Lingering => {
                !self.pauses.over_budget && !self.peer_ended
            }
            ConnectionPhase::Releasing => false,
        }
    }

    /// Whether frames are passed to the service.
    pub(crate) fn takes_frames(&self) -> bool {
        let ReadPauses { paused, no_room, .. } = self.pauses;
        self.phase == ConnectionPhase::Open && !paused && !no_room && !self.tls_mode.is_waiting()
    }

    /// Whether something is queued or in flight.
    pub(crate) fn has_unsent(&self) -> bool {
        let waits = self.out.as_ref().is_some_and(|out| out.unsent_bytes() > 0);
        self.is_sending || self.tls_mode.has_control_records() || waits && self.tls_mode.is_open()
    }

    /// The memory held by incomplete frames and TLS records.
    pub(crate) fn partial_bytes(&self) -> usize {
        self.partial.capacity() + self.tls_mode.partial_bytes()
    }

    fn has_partial(&self) -> bool {
        !self.partial.is_empty() || self.tls_mode.has_partial() || self.has_partial_proxy_header()
    }

    /// Bytes queued and in flight.
    pub(crate) fn unsent_bytes(&self) -> usize {
        let in_flight = if self.is_sending { self.in_flight_bytes } else { 0 };
        in_flight + self.out.as_ref().map_or(0, |out| out.unsent_bytes())
    }

    /// Records the start of a send.
    pub(crate) fn on_send_started(&mut self, in_flight: &InFlightSend, now: Instant) {
        self.is_sending = true;
        self.in_flight_bytes = in_flight.len();
        self.progressed_at = now;
    }

    /// Records received bytes.
    pub(crate) fn count_received(&mut self, now: Instant, turn: u64, bytes: usize) {
        if self.turn != turn {
            self.turn = turn;
            self.turn_bytes = 0;
        }
        self.turn_bytes += bytes;
        self.bytes_in += bytes as u64;
        self.received_at = now;
    }

    /// Restarts the idle, frame and write timers at `now`.
    pub(crate) fn restart_timers(&mut self, now: Instant) {
        self.received_at = now;
        self.frame_started_at = now;
        self.progressed_at = now;
    }

    /// When `deadline` passes, if it applies in this state.
    pub(crate) fn due(&self, deadline: Deadline, settings: &NetOptions) -> Option<Instant> {
        let open = self.phase == ConnectionPhase::Open;
        match deadline {
            Deadline::Idle => {
                (open && self.takes_frames()).then(|| self.received_at + settings.idle_close)
            }
            Deadline::Frame => (open && self.has_partial()).then(|| {
                if !self.takes_frames() {
                    // Input that this side has paused never times out. It is also the last to be
                    // dropped when memory is short.
                    return Instant(u64::MAX);
                }
                let extra = self.partial.len() as u64 * 1000
                    / settings.frame_bytes_per_second_min.max(1) as u64;
                let whole =
                    self.frame_started_at + settings.frame_deadline + Duration::from_millis(extra);
                whole.min(self.received_at + settings.frame_deadline)
            }),
            Deadline::Write => {
                self.is_sending.then(|| self.progressed_at + settings.write_stall_max)
            }
            Deadline::Close => (!open).then_some(self.close_by),
        }
    }
}
