//! The state of one accepted socket: buffered input, unsent output, and its closing phase.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_core::machine::Instant;

use super::outgoing::{Flight, Outgoing};
use super::service::EndedBy;
use super::settings::Settings;
use super::slots::Deadline;
use super::speech::Speech;

/// A connection's state between turns. An idle connection holds no buffer.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) peer: SocketAddr,
    pub(crate) speech: Speech,
    pub(crate) opened_at: Instant,
    pub(crate) received_at: Instant,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The incomplete frame or, while paused, all input that the service has not accepted.
    pub(crate) partial: Vec<u8>,
    /// The length that `partial` must reach before it is parsed again.
    pub(crate) needed: usize,
    pub(crate) begun_at: Instant,
    pub(crate) out: Option<Box<Outgoing>>,
    pub(crate) flying: bool,
    /// The length of the send in flight.
    pub(crate) flight_bytes: usize,
    pub(crate) progressed_at: Instant,
    pub(crate) phase: Phase,
    pub(crate) close_by: Instant,
    pub(crate) peer_ended: bool,
    /// Bytes discarded since the connection started closing.
    pub(crate) thrown_away: usize,
    pub(crate) stops: Stops,
    pub(crate) is_dirty: bool,
    /// Turn in which `turn_bytes` were received.
    pub(crate) turn: u64,
    pub(crate) turn_bytes: usize,
}

/// The closing phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Frames are received and sent.
    Open,
    /// The connection is closing, and queued output is being written. Holds the cause if the
    /// service has not been notified yet.
    Flushing(Option<EndedBy>),
    /// The write side is closed, and the peer has yet to close.
    Lingering,
    /// Only the kernel's completions are outstanding.
    Releasing,
}

/// The reasons why reading is paused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stops {
    /// The service declined a frame.
    pub(crate) paused: bool,
    /// The output queue is full.
    pub(crate) no_room: bool,
    /// The connection has used its receive budget for this turn.
    pub(crate) over_budget: bool,
    /// The connection is queued for its TLS handshake.
    pub(crate) in_line: bool,
}

impl Connection {
    /// A connection that was accepted at `now`.
    pub(crate) fn new(peer: SocketAddr, now: Instant) -> Self {
        Self {
            peer,
            speech: Speech::Plain,
            opened_at: now,
            received_at: now,
            bytes_in: 0,
            bytes_out: 0,
            partial: Vec::new(),
            needed: 1,
            begun_at: now,
            out: None,
            flying: false,
            flight_bytes: 0,
            progressed_at: now,
            phase: Phase::Open,
            close_by: now,
            peer_ended: false,
            thrown_away: 0,
            stops: Stops::default(),
            is_dirty: false,
            turn: 0,
            turn_bytes: 0,
        }
    }

    /// Whether to receive. A closing connection receives only to discard.
    pub(crate) fn wants_bytes(&self) -> bool {
        match self.phase {
            Phase::Open => self.takes_frames() && !self.stops.over_budget && !self.peer_ended,
            Phase::Flushing(_) | Phase::Lingering => !self.stops.over_budget && !self.peer_ended,
            Phase::Releasing => false,
        }
    }

    /// Whether frames are passed to the service.
    pub(crate) fn takes_frames(&self) -> bool {
        let Stops {
            paused,
            no_room,
            in_line,
            ..
        } = self.stops;
        self.phase == Phase::Open && !paused && !no_room && !in_line
    }

    /// Whether something is queued or in flight.
    pub(crate) fn owes(&self) -> bool {
        let waits = self.out.as_ref().is_some_and(|out| out.owed() > 0);
        self.flying || self.speech.owes() || waits && self.speech.is_open()
    }

    /// The memory held by incomplete frames and TLS records.
    pub(crate) fn begun_bytes(&self) -> usize {
        self.partial.capacity() + self.speech.begun_bytes()
    }

    fn has_begun(&self) -> bool {
        !self.partial.is_empty() || self.speech.has_begun()
    }

    /// Bytes queued and in flight.
    pub(crate) fn owed(&self) -> usize {
        let flight = if self.flying { self.flight_bytes } else { 0 };
        flight + self.out.as_ref().map_or(0, |out| out.owed())
    }

    /// Records the start of a send.
    pub(crate) fn fly(&mut self, flight: &Flight, now: Instant) {
        self.flying = true;
        self.flight_bytes = flight.len();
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
    pub(crate) fn hear_anew(&mut self, now: Instant) {
        self.received_at = now;
        self.begun_at = now;
        self.progressed_at = now;
    }

    /// When `deadline` passes, if it applies in this state.
    pub(crate) fn due(&self, deadline: Deadline, settings: &Settings) -> Option<Instant> {
        let open = self.phase == Phase::Open;
        match deadline {
            Deadline::Idle => {
                (open && self.takes_frames()).then(|| self.received_at + settings.idle_close)
            }
            Deadline::Frame => (open && self.has_begun()).then(|| {
                if !self.takes_frames() {
                    // Input that this side has paused never times out. It is also the last to be
                    // dropped when memory is short.
                    return Instant(u64::MAX);
                }
                let extra = self.partial.len() as u64 * 1000
                    / settings.frame_bytes_per_second_min.max(1) as u64;
                let whole = self.begun_at + settings.frame_deadline + Duration::from_millis(extra);
                whole.min(self.received_at + settings.frame_deadline)
            }),
            Deadline::Write => self
                .flying
                .then(|| self.progressed_at + settings.write_stall_max),
            Deadline::Close => (!open).then_some(self.close_by),
        }
    }
}
