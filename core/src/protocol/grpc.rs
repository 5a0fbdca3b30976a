//! The server side of gRPC over HTTP/2 (RFC 9113), without I/O. Nacos clients call one unary method
//! and keep one bidirectional stream open.
//!
//! ```text
//! frame ──► on_frame ──► a request or a stream message      write ◄── responses and pushes
//!               └──────► HTTP/2 replies: settings, pings, window updates
//! ```
//!
//! A long message for many clients is shared, not copied. All memory that a client can make the
//! server hold is bounded: headers, calls and partial messages.

mod frame;
mod hpack;
mod message;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

use crate::limits;
use crate::machine::Instant;

use super::nacos::GrpcMessage;
pub use frame::{Http2Error, measure};
use frame::{Http2Frame, Http2FrameType};
use hpack::{GrpcMethod, HpackDecoder};
use message::{GrpcMessageDecoder, PartialBudget};

/// The paths of the two gRPC methods.
const UNARY_PATH: &[u8] = b"/Request/request";
const STREAM_PATH: &[u8] = b"/BiRequestStream/requestBiStream";

/// The largest frame that every HTTP/2 peer must accept.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The largest flow-control window.
const WINDOW_MAX: i64 = (1 << 31) - 1;
/// The initial flow-control window, until settings change it.
const WINDOW_INITIAL: u32 = (1 << 16) - 1;
/// The receive window of the whole connection.
const CONNECTION_WINDOW: u32 = 4 * limits::GRPC_WINDOW_BYTES;
/// The message prefix: a compression flag and a length.
const MESSAGE_PREFIX_BYTES: usize = 5;

/// The identifiers of the HTTP/2 settings in use.
const SETTINGS_MAX_CONCURRENT_STREAMS: u16 = 3;
const SETTINGS_INITIAL_WINDOW_SIZE: u16 = 4;
const SETTINGS_MAX_HEADER_LIST_SIZE: u16 = 6;

/// The HPACK encoding of `:status: 200` and `content-type: application/grpc`.
const RESPONSE_HEADERS: &[u8] = b"\x88\x0f\x10\x10application/grpc";

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrpcStatus(u8);

impl GrpcStatus {
    const OK: Self = Self(0);
    const INVALID_ARGUMENT: Self = Self(3);
    const DEADLINE_EXCEEDED: Self = Self(4);
    const ALREADY_EXISTS: Self = Self(6);
    const RESOURCE_EXHAUSTED: Self = Self(8);
    const UNIMPLEMENTED: Self = Self(12);
}

/// Something that a client sent.
#[derive(Debug, PartialEq, Eq)]
pub enum GrpcEvent<'a> {
    /// A unary request, to be answered on the same call.
    Request {
        /// The HTTP/2 stream id of the call.
        call: u32,
        /// The request message.
        message: Bytes,
    },
    /// The client opened its bidirectional stream.
    StreamOpened,
    /// A message on the bidirectional stream.
    StreamMessage(&'a [u8]),
    /// The bidirectional stream ended, so the client cannot receive pushes.
    StreamEnded,
}

/// A batch of output for one connection.
pub trait GrpcOutput {
    /// Whether more bytes may be appended.
    fn has_room(&mut self) -> bool;
    /// The buffer for bytes that are specific to this connection.
    fn own(&mut self) -> &mut Vec<u8>;
    /// Appends bytes that other connections send too.
    fn shared(&mut self, bytes: Bytes);
    /// Called when a push has been appended in full, with the number it was queued under.
    fn on_push_written(&mut self, message: &GrpcMessage, number: Option<u32>);
}

/// The protocol state of one connection.
#[derive(Debug)]
pub struct GrpcConnection {
    hpack: HpackDecoder,
    calls: BTreeMap<u32, GrpcCall>,
    /// The highest stream id so far.
    last_stream_id: u32,
    /// A header block that awaits CONTINUATION frames.
    partial_headers: Option<HeaderBlock>,
    /// The id of the bidirectional stream.
    stream: Option<u32>,
    /// The send window of the connection, and the initial send window of each call.
    window: i64,
    initial_call_window: i64,
    /// The bytes received since the last window update.
    received_bytes: u32,
    send_queue: VecDeque<QueuedMessage>,
    partial: Rc<PartialBudget>,
}

#[derive(Debug)]
struct GrpcCall {
    target: GrpcMethod,
    decoder: GrpcMessageDecoder,
    window: i64,
    received_bytes: u32,
    /// When the request started, until it is complete.
    receiving_since: Option<Instant>,
    /// The client reset the call and wants no response.
    is_cancelled: bool,
    /// The response headers have been sent.
    has_sent_headers: bool,
}

/// A header block that may span several frames.
#[derive(Debug)]
struct HeaderBlock {
    call: u32,
    ends_stream: bool,
    block: Vec<u8>,
}

/// A message that waits to be sent.
#[derive(Debug)]
struct QueuedMessage {
    /// The call that it answers, or `None` for the bidirectional stream.
    call: Option<u32>,
    message: GrpcMessage,
    number: Option<u32>,
    sent_bytes: usize,
    since: Instant,
}

impl QueuedMessage {
    fn len(&self) -> usize {
        MESSAGE_PREFIX_BYTES + self.message.len()
    }
}

impl GrpcConnection {
    /// Creates the state of a new connection. `partial_bytes` counts the bytes of partial messages
    /// on all connections of the core.
    pub fn new(partial_bytes: Rc<Cell<usize>>) -> Self {
        Self {
            hpack: HpackDecoder::default(),
            calls: BTreeMap::new(),
            last_stream_id: 0,
            partial_headers: None,
            stream: None,
            window: WINDOW_INITIAL.into(),
            initial_call_window: WINDOW_INITIAL.into(),
            received_bytes: 0,
            send_queue: VecDeque::new(),
            partial: PartialBudget::new(partial_bytes),
        }
    }

    /// Handles one frame as delimited by [`measure`]. Passes its messages to `emit`, and appends
    /// HTTP/2 replies to `out`. After an error the connection must be closed.
    pub fn on_frame(
        &mut self,
        now: Instant,
        bytes: &[u8],
        out: &mut Vec<u8>,
        emit: &mut dyn FnMut(GrpcEvent<'_>),
    ) -> Result<(), Http2Error> {
        let Some(frame) = Http2Frame::parse(bytes) else {
            write_settings(out);
            return Ok(());
        };
        if self.partial_headers.is_some() != (frame.kind == Http2FrameType::Continuation) {
            return Err(Http2Error::Protocol);
        }
        match frame.kind {
            Http2FrameType::Data => self.on_data(&frame, out, emit),
            Http2FrameType::Headers => {
                let block = frame.block()?.to_vec();
                let (call, ends_stream) = (frame.stream, frame.ends_stream());
                self.on_header_fragment(
                    now,
                    HeaderBlock {
                        call,
                        ends_stream,
                        block,
                    },
                    &frame,
                    out,
                    emit,
                )
            }
            Http2FrameType::Continuation => {
                let mut headers = self.partial_headers.take().ok_or(Http2Error::Protocol)?;
                headers.block.extend_from_slice(frame.payload);
                let is_same_stream = headers.call == frame.stream;
                is_same_stream.then_some(()).ok_or(Http2Error::Protocol)?;
                self.on_header_fragment(now, headers, &frame, out, emit)
            }
            Http2FrameType::Reset => self.on_reset(&frame, emit),
            Http2FrameType::Settings => self.on_settings(&frame, out),
            Http2FrameType::Ping => {
                if !frame.is_ack() {
                    frame::write(Http2FrameType::Ping, frame::ACK, 0, frame.payload, out);
                }
                Ok(())
            }
            Http2FrameType::WindowUpdate => self.on_window(&frame),
            Http2FrameType::PushPromise => Err(Http2Error::Protocol),
            // After GOAWAY the client closes the connection itself.
            Http2FrameType::GoAway | Http2FrameType::Other => Ok(()),
        }
    }

    /// Handles a fragment of a header block.
    fn on_header_fragment(
        &mut self,
        now: Instant,
        headers: HeaderBlock,
        frame: &Http2Frame<'_>,
        out: &mut Vec<u8>,
        emit: &mut dyn FnMut(GrpcEvent<'_>),
    ) -> Result<(), Http2Error> {
        if headers.block.len() > limits::GRPC_HEAD_BYTES_MAX as usize {
            return Err(Http2Error::HeadersTooLarge);
        }
        if !frame.ends_headers() {
            self.partial_headers = Some(headers);
            return Ok(());
        }
        let HeaderBlock {
            call,
            ends_stream,
            block,
        } = headers;
        let target = self.hpack.read(&block)?;
        if call.is_multiple_of(2) {
            return Err(Http2Error::Protocol);
        }
        if call > self.last_stream_id {
            self.last_stream_id = call;
            self.open(now, call, target, out);
            if self.stream == Some(call) {
                emit(GrpcEvent::StreamOpened);
            }
        } else if !ends_stream {
            // A second header block is valid only as trailers.
            return Err(Http2Error::Protocol);
        }
        if ends_stream {
            self.on_end(call, out, emit)
        } else {
            Ok(())
        }
    }

    fn open(&mut self, now: Instant, call: u32, target: GrpcMethod, out: &mut Vec<u8>) {
        if self.calls.len() >= limits::GRPC_CALLS_MAX as usize {
            return frame::write_reset(call, frame::REFUSED, out);
        }
        let bytes_max = match target {
            GrpcMethod::Stream => limits::GRPC_RESPONSE_BYTES_MAX,
            GrpcMethod::Unary | GrpcMethod::Other => limits::GRPC_MESSAGE_BYTES_MAX,
        };
        let state = GrpcCall {
            target,
            decoder: GrpcMessageDecoder::new(bytes_max, Rc::clone(&self.partial)),
            window: self.initial_call_window,
            received_bytes: 0,
            receiving_since: (target == GrpcMethod::Unary).then_some(now),
            is_cancelled: false,
            has_sent_headers: false,
        };
        self.calls.insert(call, state);
        match target {
            GrpcMethod::Other => self.refuse(call, GrpcStatus::UNIMPLEMENTED, out),
            GrpcMethod::Stream if self.stream.is_some() => {
                self.refuse(call, GrpcStatus::ALREADY_EXISTS, out);
            }
            GrpcMethod::Stream => {
                self.stream = Some(call);
                self.write_response_headers(call, out);
            }
            GrpcMethod::Unary => {}
        }
    }

    fn on_data(
        &mut self,
        frame: &Http2Frame<'_>,
        out: &mut Vec<u8>,
        emit: &mut dyn FnMut(GrpcEvent<'_>),
    ) -> Result<(), Http2Error> {
        let len = u32::try_from(frame.payload.len()).map_err(|_| Http2Error::FrameSize)?;
        self.received_bytes += len;
        if self.received_bytes >= CONNECTION_WINDOW / 2 {
            frame::write_window_update(0, std::mem::take(&mut self.received_bytes), out);
        }
        let Some(call) = self.calls.get_mut(&frame.stream) else {
            // The call was refused or reset while this frame was in flight.
            let has_ended = frame.stream != 0 && frame.stream <= self.last_stream_id;
            return has_ended.then_some(()).ok_or(Http2Error::Protocol);
        };
        // Frames that end the call never reset this count, and a client can repeat them.
        call.received_bytes = call.received_bytes.saturating_add(len);
        if call.received_bytes >= limits::GRPC_WINDOW_BYTES / 2 && !frame.ends_stream() {
            frame::write_window_update(frame.stream, std::mem::take(&mut call.received_bytes), out);
        }
        let (target, has_request) = (call.target, call.receiving_since.is_none());
        let mut request = None;
        let decoded = call.decoder.feed(frame.data()?, |message| match target {
            GrpcMethod::Stream => emit(GrpcEvent::StreamMessage(message)),
            // A unary call has only one request.
            _ if has_request || request.is_some() => {}
            _ => request = Some(Bytes::copy_from_slice(message)),
        });
        match decoded {
            Ok(()) => {}
            Err(status) if target == GrpcMethod::Stream => {
                self.refuse(frame.stream, status, out);
                emit(GrpcEvent::StreamEnded);
            }
            Err(status) => self.refuse(frame.stream, status, out),
        }
        if let (Some(message), Some(call)) = (request, self.calls.get_mut(&frame.stream)) {
            call.receiving_since = None;
            let call = frame.stream;
            emit(GrpcEvent::Request { call, message });
        }
        if frame.ends_stream() {
            self.on_end(frame.stream, out, emit)
        } else {
            Ok(())
        }
    }

    /// Handles the end of the client's side of a call.
    fn on_end(
        &mut self,
        call: u32,
        out: &mut Vec<u8>,
        emit: &mut dyn FnMut(GrpcEvent<'_>),
    ) -> Result<(), Http2Error> {
        if self.stream == Some(call) {
            emit(GrpcEvent::StreamEnded);
        } else if let Some(state) = self.calls.get(&call)
            && state.receiving_since.is_some()
        {
            self.refuse(call, GrpcStatus::INVALID_ARGUMENT, out);
        }
        Ok(())
    }

    fn on_reset(
        &mut self,
        frame: &Http2Frame<'_>,
        emit: &mut dyn FnMut(GrpcEvent<'_>),
    ) -> Result<(), Http2Error> {
        if frame.stream == 0 || frame.stream > self.last_stream_id {
            return Err(Http2Error::Protocol);
        }
        if self.stream == Some(frame.stream) {
            emit(GrpcEvent::StreamEnded);
        }
        let queued = self.send_queue.len();
        self.send_queue.retain(|it| it.call != Some(frame.stream));
        let is_answered = self.send_queue.len() < queued;
        if let Some(call) = self.calls.get_mut(&frame.stream) {
            // The call counts against the limit until it is answered, so resets cannot buy more
            // concurrent requests.
            call.is_cancelled = true;
            if is_answered || call.receiving_since.is_some() {
                self.calls.remove(&frame.stream);
            }
        }
        Ok(())
    }

    fn on_settings(&mut self, frame: &Http2Frame<'_>, out: &mut Vec<u8>) -> Result<(), Http2Error> {
        if frame.is_ack() {
            return Ok(());
        }
        let (settings, rest) = frame.payload.as_chunks::<6>();
        if !rest.is_empty() {
            return Err(Http2Error::FrameSize);
        }
        let is_window =
            |setting: &&[u8; 6]| setting[..2] == SETTINGS_INITIAL_WINDOW_SIZE.to_be_bytes();
        // The last value wins.
        if let Some(&[_, _, v0, v1, v2, v3]) = settings.iter().rfind(is_window) {
            let window = i64::from(u32::from_be_bytes([v0, v1, v2, v3]));
            let more = window - self.initial_call_window;
            self.initial_call_window = window;
            for call in self.calls.values_mut() {
                call.window += more;
            }
            let windows = self.calls.values().map(|call| call.window);
            if windows.chain([window]).any(|window| window > WINDOW_MAX) {
                return Err(Http2Error::FlowControl);
            }
        }
        frame::write(Http2FrameType::Settings, frame::ACK, 0, &[], out);
        Ok(())
    }

    fn on_window(&mut self, frame: &Http2Frame<'_>) -> Result<(), Http2Error> {
        let more = frame.payload.first_chunk().ok_or(Http2Error::FrameSize)?;
        let more = i64::from(u32::from_be_bytes(*more) & 0x7fff_ffff);
        let window = match frame.stream {
            0 => &mut self.window,
            call => match self.calls.get_mut(&call) {
                Some(call) => &mut call.window,
                None => return Ok(()),
            },
        };
        *window += more;
        let is_valid = more > 0 && *window <= WINDOW_MAX;
        is_valid.then_some(()).ok_or(Http2Error::FlowControl)
    }

    /// Queues the response to a call.
    pub fn respond(&mut self, now: Instant, call: u32, message: GrpcMessage) {
        match self.calls.get(&call) {
            Some(state) if state.is_cancelled => drop(self.calls.remove(&call)),
            Some(_) => self.enqueue(now, Some(call), message, None),
            None => {}
        }
    }

    /// Queues a message on the bidirectional stream.
    pub fn push(&mut self, now: Instant, message: GrpcMessage, number: Option<u32>) {
        self.enqueue(now, None, message, number);
    }

    fn enqueue(
        &mut self,
        since: Instant,
        call: Option<u32>,
        message: GrpcMessage,
        number: Option<u32>,
    ) {
        // Bounded by the calls, and by the caller, which checks for room before it pushes.
        self.send_queue.push_back(QueuedMessage {
            call,
            message,
            number,
            sent_bytes: 0,
            since,
        });
    }

    /// Whether there is output to write, including headers that a client waits for.
    pub fn has_output(&self) -> bool {
        !self.send_queue.is_empty() || self.needs_early_headers()
    }

    /// Whether the newest call has sent only its headers. Some clients use Nagle's algorithm and
    /// hold back the request until TCP has acknowledged those.
    fn needs_early_headers(&self) -> bool {
        let newest = self.calls.get(&self.last_stream_id);
        newest.is_some_and(|call| call.receiving_since.is_some() && !call.has_sent_headers)
    }

    /// Writes as much as flow control and `out` allow. Returns true if a queued message made
    /// progress.
    pub fn write(&mut self, out: &mut impl GrpcOutput) -> bool {
        if self.needs_early_headers() {
            // The response headers carry the TCP acknowledgement, which would otherwise be delayed.
            self.write_response_headers(self.last_stream_id, out.own());
        }
        let (mut index, mut has_written) = (0, false);
        while index < self.send_queue.len() {
            match self.write_frame(index, out) {
                Some(true) => drop(self.send_queue.remove(index)),
                Some(false) => {}
                None => {
                    index += 1;
                    continue;
                }
            }
            has_written = true;
        }
        has_written
    }

    /// Writes one frame of the queued message at `index`. Returns whether the message is complete,
    /// or `None` if there is no room.
    fn write_frame(&mut self, index: usize, out: &mut impl GrpcOutput) -> Option<bool> {
        let queued = &mut self.send_queue[index];
        let stream = queued.call.or(self.stream)?;
        let Some(call) = self.calls.get_mut(&stream) else {
            return Some(true);
        };
        let left = queued.len() - queued.sent_bytes;
        let room = self.window.min(call.window).min(FRAME_BYTES_MAX as i64);
        let len = left.min(usize::try_from(room).unwrap_or(0));
        if len == 0 || !out.has_room() {
            return None;
        }
        if !std::mem::replace(&mut call.has_sent_headers, true) {
            frame::write(
                Http2FrameType::Headers,
                frame::END_HEADERS,
                stream,
                RESPONSE_HEADERS,
                out.own(),
            );
        }
        frame::write_header(Http2FrameType::Data, 0, stream, len, out.own());
        message::write(
            &queued.message,
            queued.sent_bytes..queued.sent_bytes + len,
            out,
        );
        queued.sent_bytes += len;
        call.window -= len as i64;
        self.window -= len as i64;
        if len < left {
            return Some(false);
        }
        match queued.call {
            None => out.on_push_written(&queued.message, queued.number),
            Some(_) => {
                write_trailers(stream, GrpcStatus::OK, false, out.own());
                self.calls.remove(&stream);
            }
        }
        Some(true)
    }

    /// Ends the calls whose request or response has stalled. Returns true if there were any.
    pub fn expire_calls(&mut self, now: Instant, out: &mut Vec<u8>) -> bool {
        let is_late = |since: Instant| now.since(since) >= limits::GRPC_CALL_TIMEOUT;
        let calls = self.calls.iter();
        let late = calls.filter(|(_, call)| call.receiving_since.is_some_and(is_late));
        let incomplete: Vec<_> = late.map(|(&call, _)| call).collect();
        for &call in &incomplete {
            self.refuse(call, GrpcStatus::DEADLINE_EXCEEDED, out);
        }
        let late = self.send_queue.iter().filter(|it| is_late(it.since));
        let unread: Vec<_> = late.filter_map(|it| it.call).collect();
        for &call in &unread {
            frame::write_reset(call, frame::CANCEL, out);
            self.calls.remove(&call);
        }
        self.send_queue
            .retain(|it| it.call.is_none_or(|call| !unread.contains(&call)));
        !incomplete.is_empty() || !unread.is_empty()
    }

    fn write_response_headers(&mut self, call: u32, out: &mut Vec<u8>) {
        if let Some(call) = self.calls.get_mut(&call) {
            call.has_sent_headers = true;
        }
        frame::write(
            Http2FrameType::Headers,
            frame::END_HEADERS,
            call,
            RESPONSE_HEADERS,
            out,
        );
    }

    fn refuse(&mut self, call: u32, status: GrpcStatus, out: &mut Vec<u8>) {
        if let Some(state) = self.calls.remove(&call) {
            write_trailers(call, status, !state.has_sent_headers, out);
        }
    }
}

/// Sends the server's settings, in response to the connection preface.
fn write_settings(out: &mut Vec<u8>) {
    let settings = [
        (SETTINGS_MAX_CONCURRENT_STREAMS, limits::GRPC_CALLS_MAX),
        (SETTINGS_INITIAL_WINDOW_SIZE, limits::GRPC_WINDOW_BYTES),
        (SETTINGS_MAX_HEADER_LIST_SIZE, limits::GRPC_HEAD_BYTES_MAX),
    ];
    let settings = settings.map(|(name, value)| {
        let [v0, v1, v2, v3] = value.to_be_bytes();
        let [n0, n1] = name.to_be_bytes();
        [n0, n1, v0, v1, v2, v3]
    });
    frame::write(Http2FrameType::Settings, 0, 0, settings.as_flattened(), out);
    frame::write_window_update(0, CONNECTION_WINDOW - WINDOW_INITIAL, out);
}

/// Ends a call with a status. `with_headers` prepends the response headers, if they were not sent.
fn write_trailers(call: u32, status: GrpcStatus, with_headers: bool, out: &mut Vec<u8>) {
    let mut block = Vec::new();
    if with_headers {
        block.extend_from_slice(RESPONSE_HEADERS);
    }
    let status = status.0.to_string();
    block.extend_from_slice(b"\x00\x0bgrpc-status");
    block.push(status.len() as u8);
    block.extend_from_slice(status.as_bytes());
    let flags = frame::END_HEADERS | frame::END_STREAM;
    frame::write(Http2FrameType::Headers, flags, call, &block, out);
}

/// Appends the GOAWAY frame for a client that violated the protocol.
pub fn write_go_away(error: Http2Error, out: &mut Vec<u8>) {
    let mut last = [0; 8];
    last[4..].copy_from_slice(&error.code().to_be_bytes());
    frame::write(Http2FrameType::GoAway, 0, 0, &last, out);
}
