//! The state of each call of a connection (RFC 9113, section 5.1), and the table that holds them.

use std::collections::VecDeque;

use crate::limits;
use crate::machine::Instant;

use super::error::Http2Error;
use super::frame::WINDOW_MAX;
use super::memory::{HeldBytes, ReceivedCharge};
use super::message::MessageDecoder;

/// The capacity that an idle connection's queues keep.
pub(super) const IDLE_CAPACITY: usize = 4;
const WRONG_LENGTH: Http2Error = Http2Error::Protocol("content-length does not match the data");

/// One HTTP/2 stream.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) id: u32,
    pub(super) phase: CallPhase,
    /// Whether the client has sent END_STREAM.
    pub(super) has_request_ended: bool,
    pub(super) has_sent_headers: bool,
    /// Whether the client accepts gzip, and the core compresses.
    pub(super) accepts_gzip: bool,
    /// Whether its response may have compressed messages. That takes longer headers.
    pub(super) is_gzip: bool,
    pub(super) window: SendWindow,
    /// The bytes received since the last window update.
    pub(super) received_bytes: u32,
    /// What `content-length` still announces.
    pub(super) content_left: Option<u64>,
}

/// What the server does with a call.
#[derive(Debug)]
pub(super) enum CallPhase {
    /// It waits for the unary request.
    Receiving(MessageDecoder),
    /// The call is the bidirectional stream.
    Streaming(MessageDecoder),
    /// The service has the request.
    Processing {
        /// A call that was reset counts against the limit until it is answered, so that resets
        /// cannot buy more concurrent requests.
        is_reset: bool,
        _request: ReceivedCharge,
    },
    /// The response is queued, and last made progress at this time.
    Responding(Instant),
    /// The response ended at this time, and the request has not ended yet.
    Responded(Instant),
}

/// How much the client allows the server to send. A change of settings can make it negative.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendWindow(i64);

impl SendWindow {
    pub(super) fn new(bytes: u32) -> Self {
        Self(bytes.into())
    }

    pub(super) fn available(self) -> usize {
        usize::try_from(self.0).unwrap_or(0)
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.0 -= bytes as i64;
    }

    /// Handles a WINDOW_UPDATE frame.
    pub(super) fn increase(&mut self, increment: u32) -> Result<(), Http2Error> {
        match increment {
            0 => Err(Http2Error::Protocol("window update of 0")),
            _ => self.adjust(increment.into()),
        }
    }

    pub(super) fn adjust(&mut self, bytes: i64) -> Result<(), Http2Error> {
        self.0 += bytes;
        let is_valid = self.0 <= WINDOW_MAX.into();
        is_valid.then_some(()).ok_or(Http2Error::FlowControl)
    }
}

impl Call {
    /// Counts `bytes` of the request's content, and its end.
    pub(super) fn on_content(&mut self, bytes: usize, is_last: bool) -> Result<(), Http2Error> {
        if self.has_request_ended {
            return Err(Http2Error::StreamClosed);
        }
        self.has_request_ended = is_last;
        if let Some(left) = &mut self.content_left {
            *left = left.checked_sub(bytes as u64).ok_or(WRONG_LENGTH)?;
            if is_last && *left > 0 {
                return Err(WRONG_LENGTH);
            }
        }
        Ok(())
    }

    /// When the call times out, if it waits for the client.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.phase {
            CallPhase::Receiving(decoder) => Some(decoder.deadline()),
            CallPhase::Streaming(decoder) => {
                decoder.is_within_message().then(|| decoder.deadline())
            }
            CallPhase::Processing { .. } => None,
            // With an open window it only waits its turn, and the connection's timeout applies.
            CallPhase::Responding(at) => {
                (self.window.available() == 0).then(|| *at + limits::WRITE_STALL_MAX)
            }
            CallPhase::Responded(at) => Some(*at + limits::LINGER_MAX),
        }
    }

    /// The memory of its incomplete message, if any.
    pub(super) fn held(&self) -> Option<HeldBytes> {
        match &self.phase {
            CallPhase::Receiving(decoder) | CallPhase::Streaming(decoder) => decoder.held(),
            _ => None,
        }
    }

    pub(super) fn restart_timers(&mut self, now: Instant) {
        match &mut self.phase {
            CallPhase::Receiving(decoder) | CallPhase::Streaming(decoder) => {
                decoder.restart_timers(now);
            }
            CallPhase::Responding(at) | CallPhase::Responded(at) => *at = now,
            CallPhase::Processing { .. } => {}
        }
    }
}

/// The calls of a connection, in the order of their ids.
#[derive(Debug, Default)]
pub(super) struct CallTable(VecDeque<Call>);

impl CallTable {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= limits::GRPC_CALLS_MAX as usize
    }

    /// Adds a call whose id is higher than all others.
    pub(super) fn insert(&mut self, call: Call) -> &mut Call {
        let index = self.0.len();
        // Bounded by the caller, which checks `is_full`.
        self.0.push_back(call);
        &mut self.0[index]
    }

    fn position(&self, id: u32) -> Option<usize> {
        // A frame is mostly for the newest call, and a response for the oldest.
        if self.0.back()?.id == id {
            return Some(self.0.len() - 1);
        } else if self.0.get(1)?.id == id {
            // The client's long-lived stream comes before it.
            return Some(1);
        }
        self.0.binary_search_by_key(&id, |call| call.id).ok()
    }

    /// The call with this id, unless its stream is closed.
    pub(super) fn find(&mut self, id: u32) -> Option<&mut Call> {
        let index = self.position(id)?;
        let call = &mut self.0[index];
        let is_closed = matches!(call.phase, CallPhase::Processing { is_reset: true, .. });
        (!is_closed).then_some(call)
    }

    pub(super) fn remove(&mut self, id: u32) {
        if let Some(index) = self.position(id) {
            self.0.remove(index);
        }
    }

    /// Closes a call that either side has reset.
    pub(super) fn on_reset(&mut self, id: u32) {
        match self.find(id).map(|call| &mut call.phase) {
            Some(CallPhase::Processing { is_reset, .. }) => *is_reset = true,
            Some(_) => self.remove(id),
            None => {}
        }
    }

    /// Records that the server has sent END_STREAM.
    pub(super) fn on_response_ended(&mut self, now: Instant, id: u32) {
        match self.find(id) {
            Some(call) if !call.has_request_ended => call.phase = CallPhase::Responded(now),
            _ => self.remove(id),
        }
    }

    pub(super) fn newest(&self) -> Option<&Call> {
        self.0.back()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Call> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Call> {
        self.0.iter_mut()
    }

    /// Frees the capacity that a burst has left.
    pub(super) fn shrink(&mut self) {
        self.0.shrink_to(IDLE_CAPACITY.max(2 * self.0.len()));
    }
}
