//! The `received` and `responded` spans of Bolt requests, for the log filter `rollcall::calls=trace`.
//!
//! Their fields `request_id` and `class` equal those of the client's span, and `peer` is the client's
//! `local`. Each span holds one event with the same fields, because the JSON log shows no spans.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_core::engine::ClientEffect;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_protocol::bolt::{self, Decoded, Frame, Kind, Status};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::sofa::{PushResult, RegisterResponse, register_response, result};

/// Traces the Bolt requests of one core.
#[derive(Debug, Default)]
pub struct CallTracer {
    unanswered: BTreeMap<(ConnectId, u32), TracedRequest>,
}

/// A request that was received while tracing was on.
#[derive(Debug)]
pub(super) struct TracedRequest {
    request_id: u32,
    class: String,
    peer: SocketAddr,
    is_oneway: bool,
    received_at: Instant,
}

impl CallTracer {
    /// Whether requests are traced. Unless the log filter has a `trace` level, this is one comparison.
    #[inline]
    pub(super) fn is_on() -> bool {
        tracing::enabled!(target: "rollcall::calls", tracing::Level::TRACE)
    }

    /// Traces a request that the front end has handled. `response` is what it answered at once, if
    /// anything.
    pub(super) fn on_request(
        &mut self,
        connect_id: ConnectId,
        request: TracedRequest,
        response: &[u8],
    ) {
        request.trace_received();
        if !response.is_empty() {
            request.trace_responded(response);
        } else if !request.is_oneway && self.unanswered.len() < limits::TRACED_REQUESTS_MAX {
            self.unanswered.insert((connect_id, request.request_id), request);
        }
    }

    /// Traces the responses among the effects of one turn.
    #[inline]
    pub fn on_effects(&mut self, effects: &[ClientEffect]) {
        if !self.unanswered.is_empty() {
            self.trace_responses(effects);
        }
    }

    #[cold]
    fn trace_responses(&mut self, effects: &[ClientEffect]) {
        for effect in effects {
            if let ClientEffect::Response { connect_id, reply_to, response } = effect
                && !reply_to.one_way
                && let Some(request) = self.unanswered.remove(&(*connect_id, reply_to.request_id))
            {
                let mut frame = Vec::new();
                response.encode(*reply_to, &mut frame);
                request.trace_responded(&frame);
            }
        }
    }

    /// Forgets the unanswered requests of a connection.
    pub(super) fn on_closed(&mut self, connect_id: ConnectId) {
        let requests = (connect_id, 0)..=(connect_id, u32::MAX);
        let closed = self.unanswered.extract_if(requests, |_, _| true);
        closed.for_each(drop);
    }
}

impl TracedRequest {
    pub(super) fn new(frame: &Frame<'_>, peer: SocketAddr) -> Self {
        Self {
            request_id: frame.request_id,
            class: String::from_utf8_lossy(frame.class).into_owned(),
            peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            is_oneway: matches!(frame.kind, Kind::OneWay { .. }),
            received_at: Clock::monotonic(),
        }
    }

    fn trace_received(&self) {
        let (request_id, class, peer) = (self.request_id, &*self.class, self.peer);
        let span =
            tracing::trace_span!(target: "rollcall::calls", "received", request_id, class, %peer);
        let _entered = span.enter();
        tracing::trace!(target: "rollcall::calls", request_id, class, %peer, oneway = self.is_oneway, "request received");
    }

    fn trace_responded(&self, response: &[u8]) {
        let (request_id, class, peer) = (self.request_id, &*self.class, self.peer);
        let elapsed = Clock::monotonic().since(self.received_at);
        let elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let error = error_of(response);
        let span =
            tracing::trace_span!(target: "rollcall::calls", "responded", request_id, class, %peer);
        let _entered = span.enter();
        tracing::trace!(target: "rollcall::calls", request_id, class, %peer, elapsed_us, error, "response sent");
    }
}

/// The error that a response frame reports, if any.
fn error_of(response: &[u8]) -> Option<String> {
    let Ok(Decoded::Frame { frame, .. }) = bolt::decode(response) else {
        return None;
    };
    if let Kind::Response { status } = frame.kind
        && status != Status::Success
    {
        return Some(status.name().to_owned());
    }
    let message = if frame.class == register_response::CLASS.as_bytes() {
        let response = RegisterResponse::decode(frame.content).ok()?;
        (response.refused || !response.success).then_some(response.message)?
    } else if frame.class == result::CLASS.as_bytes() {
        let response = PushResult::decode(frame.content).ok()?;
        (!response.success).then_some(response.message)?
    } else {
        return None;
    };
    Some(message.unwrap_or_default().into_owned())
}
