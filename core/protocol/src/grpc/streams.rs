//! The calls of one connection: what a frame means in each stream state, and how a call fails.
//!
//! The handlers return the errors of the connection. They deal with those of a stream themselves.

use std::rc::Rc;

use bytes::Bytes;

use crate::limits;
use crate::machine::Instant;
use crate::nacos::GrpcMessage;

use super::calls::{Call, CallPhase, CallTable, SendWindow};
use super::error::{CallError, ErrorReply, Http2Error, Http2ErrorCode};
use super::flood::FloodGuard;
use super::frame::{self, BlockStart, DataFrame, SELF_DEPENDENCY, WINDOW_INITIAL};
use super::memory::{GrpcMemory, ReceivedCharge};
use super::message::MessageDecoder;
use super::request::{GrpcMethod, HeaderList};
use super::sender::{Purpose, Sender};
use super::{GrpcEvent, GrpcOutput};

const IDLE_STREAM: Http2Error = Http2Error::Protocol("frame on an idle stream");

/// The calls of one connection, with their unsent messages.
#[derive(Debug)]
pub(super) struct Streams {
    pub(super) calls: CallTable,
    pub(super) sender: Sender,
    pub(super) flood_guard: FloodGuard,
    pub(super) memory: Rc<GrpcMemory>,
    /// The time of the current input.
    pub(super) now: Instant,
    /// The highest stream id that the client has used.
    pub(super) last_id: u32,
    /// The highest stream id that the server has reset. Frames for closed streams up to it are
    /// ignored, because the client may have sent them before it saw a reset.
    last_reset_id: u32,
    /// The id of the bidirectional stream that carries pushes: the oldest one that is open.
    stream_id: Option<u32>,
    /// The last bidirectional stream has ended.
    pub(super) has_stream_ended: bool,
    initial_window: u32,
}

impl Streams {
    pub(super) fn new(memory: Rc<GrpcMemory>) -> Self {
        Self {
            calls: CallTable::default(),
            sender: Sender::default(),
            flood_guard: FloodGuard::default(),
            memory,
            now: Instant::default(),
            last_id: 0,
            last_reset_id: 0,
            stream_id: None,
            has_stream_ended: false,
            initial_window: WINDOW_INITIAL,
        }
    }

    /// Whether the client has not opened this stream yet. Even ids are the server's, which opens
    /// none.
    fn is_idle(&self, id: u32) -> bool {
        id > self.last_id || id.is_multiple_of(2)
    }

    /// Handles a complete header block.
    pub(super) fn on_headers(
        &mut self,
        start: BlockStart,
        headers: &HeaderList,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        let id = start.stream;
        if id.is_multiple_of(2) {
            return Err(Http2Error::Protocol("even stream id"));
        }
        let handled = if id > self.last_id {
            self.last_id = id;
            self.open(start, headers, out)
        } else if let Some(call) = self.calls.find(id) {
            let checked = check_trailers(call, start, headers).map_err(CallError::from);
            checked.and_then(|()| self.on_request_ended(id, out))
        } else if id <= self.last_reset_id && !headers.starts_request() {
            self.flood_guard.spend(self.now);
            Ok(())
        } else if id == self.last_id {
            return Err(Http2Error::StreamClosed);
        } else {
            return Err(Http2Error::Protocol("stream id below an earlier one"));
        };
        if let Err(error) = handled {
            self.fail_with(id, error, !headers.is_head(), out);
        }
        Ok(())
    }

    fn open(
        &mut self,
        start: BlockStart,
        headers: &HeaderList,
        out: &mut impl GrpcOutput,
    ) -> Result<(), CallError> {
        if self.calls.is_full() {
            return Err(CallError::TooManyCalls);
        }
        let call = self.calls.insert(Call {
            id: start.stream,
            phase: CallPhase::Responding(self.now),
            has_request_ended: false,
            has_sent_headers: false,
            accepts_gzip: headers.accepts_gzip && self.memory.compressor().is_some(),
            is_gzip: false,
            window: SendWindow::new(self.initial_window),
            received_bytes: 0,
            content_left: headers.content_length,
        });
        if start.depends_on_itself {
            return Err(SELF_DEPENDENCY.into());
        }
        call.on_content(0, start.ends_stream)?;
        let decoder = |bytes_max| {
            MessageDecoder::new(self.now, bytes_max, headers.has_encoding, &self.memory)
        };
        match headers.grpc_method()? {
            GrpcMethod::Unary => {
                call.phase = CallPhase::Receiving(decoder(limits::GRPC_MESSAGE_BYTES_MAX));
            }
            GrpcMethod::Stream => {
                call.phase = CallPhase::Streaming(decoder(limits::GRPC_RESPONSE_BYTES_MAX));
                call.is_gzip = call.accepts_gzip;
                if self.stream_id.is_none() {
                    self.stream_id = Some(call.id);
                    self.sender.compresses_pushes = call.is_gzip;
                }
                self.sender.write_headers(call, out.own());
            }
        }
        if start.ends_stream {
            self.on_request_ended(start.stream, out)?;
        }
        Ok(())
    }

    pub(super) fn on_data(
        &mut self,
        frame: &DataFrame<'_>,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        match self.receive(frame, out) {
            Ok(()) => Ok(()),
            Err(error) => self.on_stream_error(frame.stream, error, out),
        }
    }

    fn receive(
        &mut self,
        frame: &DataFrame<'_>,
        out: &mut impl GrpcOutput,
    ) -> Result<(), CallError> {
        let (id, mut data) = (frame.stream, frame.data);
        let call = self.calls.find(id).ok_or(Http2Error::StreamClosed)?;
        call.on_content(data.len(), frame.ends_stream)?;
        match &mut call.phase {
            CallPhase::Streaming(decoder) => {
                while let Some(message) = decoder.read(self.now, &mut data)? {
                    out.on_event(GrpcEvent::StreamMessage(&message));
                }
            }
            // The request does not wait for END_STREAM, which Nagle's algorithm may hold back.
            CallPhase::Receiving(decoder) => {
                if let Some(message) = decoder.read(self.now, &mut data)? {
                    if !data.is_empty() || call.content_left.is_some_and(|left| left > 0) {
                        return Err(CallError::MessageCount);
                    }
                    call.phase = CallPhase::Processing {
                        is_reset: false,
                        _request: ReceivedCharge::new(&self.memory, message.len()),
                    };
                    out.on_event(GrpcEvent::Request { call: id, message });
                }
            }
            _ => {}
        }
        if frame.ends_stream {
            return self.on_request_ended(id, out);
        }
        // Only a call that still takes messages gets more window.
        if let CallPhase::Streaming(_) | CallPhase::Receiving(_) = call.phase {
            call.received_bytes += frame.payload_bytes;
            if call.received_bytes >= limits::GRPC_WINDOW_BYTES / 2 {
                frame::write_window_update(id, std::mem::take(&mut call.received_bytes), out.own());
            }
        }
        Ok(())
    }

    fn on_request_ended(&mut self, id: u32, out: &mut impl GrpcOutput) -> Result<(), CallError> {
        match self.calls.find(id).map(|call| &call.phase) {
            Some(CallPhase::Receiving(decoder) | CallPhase::Streaming(decoder))
                if decoder.is_within_message() =>
            {
                return Err(CallError::Truncated);
            }
            Some(CallPhase::Receiving(_)) => return Err(CallError::MessageCount),
            Some(CallPhase::Streaming(_)) => {
                if self.discard(id) {
                    self.reset(id, Http2ErrorCode::Cancel, out.own());
                } else {
                    self.sender.encoder.write_ok(id, out.own());
                    self.end_response(id);
                }
            }
            Some(CallPhase::Responded(_)) => self.calls.remove(id),
            _ => {}
        }
        Ok(())
    }

    /// Handles the client's RST_STREAM.
    pub(super) fn on_reset(&mut self, id: u32) -> Result<(), Http2Error> {
        if self.is_idle(id) {
            return Err(IDLE_STREAM);
        }
        self.close(id);
        Ok(())
    }

    pub(super) fn on_window_update(
        &mut self,
        id: u32,
        increment: u32,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        if self.is_idle(id) {
            return Err(IDLE_STREAM);
        }
        if let Some(Err(error)) = self.calls.find(id).map(|it| it.window.increase(increment)) {
            self.fail(id, error.into(), out);
        }
        Ok(())
    }

    /// Handles the client's `SETTINGS_INITIAL_WINDOW_SIZE`, which also changes the open calls.
    pub(super) fn on_initial_window(&mut self, window: u32) -> Result<(), Http2Error> {
        let previous = std::mem::replace(&mut self.initial_window, window);
        let change = i64::from(window) - i64::from(previous);
        let mut calls = self.calls.iter_mut();
        calls.try_for_each(|call| call.window.adjust(change))
    }

    /// Handles an invalid frame for a stream in any state.
    pub(super) fn on_stream_error(
        &mut self,
        id: u32,
        error: CallError,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        // An idle stream cannot be reset.
        if self.is_idle(id) {
            return Err(match error {
                CallError::Http2(error) if error != Http2Error::StreamClosed => error,
                _ => IDLE_STREAM,
            });
        }
        if self.calls.find(id).is_some() {
            self.fail(id, error, out);
        } else if id > self.last_reset_id {
            // No call is left to refuse. grpc-java can end a request after it has cancelled the answered call.
            let code = match error.reply() {
                ErrorReply::Reset(code) => code,
                ErrorReply::Http(_) | ErrorReply::Status(_) => Http2ErrorCode::Cancel,
            };
            self.flood_guard.spend(self.now);
            self.reset(id, code, out.own());
        }
        Ok(())
    }

    /// Queues the response to a call.
    pub(super) fn respond(&mut self, id: u32, mut message: GrpcMessage, out: &mut impl GrpcOutput) {
        let Some(call) = self.calls.find(id) else {
            return self.calls.remove(id);
        };
        if !matches!(call.phase, CallPhase::Processing { .. }) {
            return;
        }
        call.phase = CallPhase::Responding(self.now);
        message.has_pushed_list &=
            call.accepts_gzip && message.shared.len() >= limits::GRPC_COMPRESS_BYTES_MIN;
        call.is_gzip |= message.has_pushed_list;
        if self.sender.is_overfull() {
            return self.fail(id, CallError::Unread, out);
        }
        self.enqueue(Purpose::Response(id), message);
    }

    pub(super) fn enqueue(&mut self, purpose: Purpose, message: GrpcMessage) {
        self.sender.enqueue(self.now, purpose, message, &self.memory);
    }

    /// The newest call, if it has sent only its headers. Some clients use Nagle's algorithm and
    /// hold back the request until TCP has acknowledged those.
    pub(super) fn call_awaiting_headers(&self) -> Option<u32> {
        let call = self.calls.newest()?;
        let is_waiting = matches!(call.phase, CallPhase::Receiving(_)) && !call.has_sent_headers;
        is_waiting.then_some(call.id)
    }

    /// Writes the queued messages. Returns true if one made progress.
    pub(super) fn write(&mut self, out: &mut impl GrpcOutput) -> bool {
        // The response headers carry the TCP acknowledgement, which would otherwise be delayed.
        if let Some(call) = self.call_awaiting_headers().and_then(|id| self.calls.find(id)) {
            // It is not known yet whether the response will be compressed.
            call.is_gzip = call.accepts_gzip;
            self.sender.write_headers(call, out.own());
        }
        let stream = self.stream_id.filter(|_| !self.has_stream_ended);
        let frames = self.sender.write(self.now, &mut self.calls, stream, out);
        self.flood_guard.on_data_sent(frames);
        frames > 0
    }

    /// Ends a call whose deadline has passed.
    pub(super) fn on_timeout(&mut self, id: u32, out: &mut impl GrpcOutput) {
        match self.calls.find(id).map(|call| &call.phase) {
            Some(CallPhase::Responded(_)) => self.reset(id, Http2ErrorCode::NoError, out.own()),
            Some(CallPhase::Responding(_)) => self.fail(id, CallError::ResponseTimeout, out),
            _ => self.fail(id, CallError::RequestTimeout, out),
        }
    }

    /// Sends the error to the client, and reports it.
    pub(super) fn fail(&mut self, id: u32, error: CallError, out: &mut impl GrpcOutput) {
        self.fail_with(id, error, true, out);
    }

    fn fail_with(&mut self, id: u32, error: CallError, has_body: bool, out: &mut impl GrpcOutput) {
        self.flood_guard.spend(self.now);
        out.on_event(GrpcEvent::Refused(error));
        let (out, is_cut) = (out.own(), self.discard(id));
        let encoder = &mut self.sender.encoder;
        match (error.reply(), self.calls.find(id)) {
            (ErrorReply::Reset(code), _) => self.reset(id, code, out),
            (ErrorReply::Status(status), Some(call)) if !is_cut => {
                encoder.write_status(id, call.has_sent_headers, (status, error), out);
                self.end_response(id);
            }
            (ErrorReply::Http(status), Some(call)) => {
                call.has_sent_headers = true;
                encoder.write_http(id, status, has_body, out);
                if has_body {
                    let (own, shared) = (format!("{error}\n").into(), Bytes::new());
                    self.enqueue(Purpose::Text(id), GrpcMessage::of_parts(own, shared));
                } else {
                    self.end_response(id);
                }
            }
            _ => self.reset(id, Http2ErrorCode::Cancel, out),
        }
    }

    /// Takes the unsent messages from a call that ends. Pushes move on to the next bidirectional
    /// stream that can take them. Returns true if a message has been written in part.
    fn discard(&mut self, id: u32) -> bool {
        let is_next = |it: &&Call| {
            it.id != id
                && matches!(it.phase, CallPhase::Streaming(_))
                && (it.is_gzip || !self.sender.compresses_pushes)
        };
        if self.stream_id == Some(id)
            && let Some(next) = self.calls.iter().find(is_next)
        {
            self.stream_id = Some(next.id);
            return self.sender.rewind_pushes();
        }
        self.sender.discard(id, self.stream_id)
    }

    fn end_response(&mut self, id: u32) {
        self.has_stream_ended |= self.stream_id == Some(id);
        self.calls.on_response_ended(self.now, id);
    }

    fn reset(&mut self, id: u32, code: Http2ErrorCode, out: &mut Vec<u8>) {
        frame::write_reset(id, code, out);
        self.last_reset_id = self.last_reset_id.max(id);
        self.close(id);
    }

    fn close(&mut self, id: u32) {
        self.discard(id);
        self.has_stream_ended |= self.stream_id == Some(id);
        self.calls.on_reset(id);
    }
}

/// Checks a second header block, which is valid only as trailers.
fn check_trailers(call: &mut Call, start: BlockStart, list: &HeaderList) -> Result<(), Http2Error> {
    call.on_content(0, start.ends_stream)?;
    if start.depends_on_itself {
        return Err(SELF_DEPENDENCY);
    }
    if !start.ends_stream {
        return Err(Http2Error::Protocol("trailers without END_STREAM"));
    }
    list.check_trailers()
}
