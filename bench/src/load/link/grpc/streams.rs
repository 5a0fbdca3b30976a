//! The HTTP/2 streams of a gRPC client, with flow control. A general HTTP/2 library needs more CPU for a call
//! than the server does.
//!
//! As in the Java SDK, a call whose caller has given up keeps its stream until the server ends it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Read as _;

use flate2::bufread::GzDecoder;

use super::headers::{RequestHeaders, ResponseHeaders};
use crate::load::link::connection::{CallCodec, Responder};
use crate::load::link::message::{Failure, MESSAGE_BYTES_MAX};
use crate::peers::http2::{
    ACK, DATA, END_STREAM, FRAME_MAX, Frame, GO_AWAY, HEADERS, INITIAL_WINDOW_SIZE, PING, RESET,
    SETTINGS, WINDOW_FIRST, WINDOW_UPDATE, first_frame, first_message, frame,
};

/// The receive window of the Java SDK.
pub(super) const WINDOW_BYTES: u32 = 1 << 20;
const CONTINUATION: u8 = 9;
const HEADER_TABLE_SIZE: u16 = 1;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const CANCEL: u32 = 8;
const STREAM_ID_MAX: u32 = (1 << 31) - 1;

pub(super) struct ClientStreams {
    /// The requests of the server in the last input.
    pub(super) pushed: Vec<Vec<u8>>,
    request_headers: RequestHeaders,
    response_headers: ResponseHeaders,
    open: BTreeMap<u32, OpenStream>,
    open_max: usize,
    next_id: u32,
    /// 0 until the push stream is open.
    push_id: u32,
    initial_send_bytes: i64,
    windows: FlowWindows,
}

/// The flow control of a stream or of the connection.
#[derive(Default)]
struct FlowWindows {
    send_bytes: i64,
    /// Received since the last window update.
    received_bytes: u32,
}

#[derive(Default)]
struct OpenStream {
    id: u32,
    is_call: bool,
    windows: FlowWindows,
    unsent: Vec<u8>,
    partial_message: Vec<u8>,
    responder: Option<Responder<Vec<u8>>>,
}

impl ClientStreams {
    pub(super) fn new(request_headers: RequestHeaders) -> Self {
        Self {
            pushed: Vec::new(),
            request_headers,
            response_headers: ResponseHeaders::default(),
            open: BTreeMap::new(),
            open_max: usize::MAX,
            next_id: 1,
            push_id: 0,
            initial_send_bytes: WINDOW_FIRST.into(),
            windows: FlowWindows { send_bytes: WINDOW_FIRST.into(), received_bytes: 0 },
        }
    }

    pub(super) fn has_pushed(&self) -> bool {
        !self.pushed.is_empty()
    }

    /// The first message opens the stream.
    pub(super) fn send_on_push_stream(
        &mut self,
        message: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        if self.push_id == 0 {
            let stream = self.new_stream(None);
            self.push_id = stream.id;
            self.request_headers.write_push_stream(stream.id, out);
            self.open.insert(stream.id, stream);
        }
        let stream = self.open.get_mut(&self.push_id).ok_or_else(Failure::closed)?;
        if stream.unsent.len() > MESSAGE_BYTES_MAX {
            return Err("the server does not read its push stream".into());
        }
        stream.queue(message);
        stream.send(&mut self.windows, out);
        Ok(())
    }

    fn new_stream(&mut self, responder: Option<Responder<Vec<u8>>>) -> OpenStream {
        let id = self.next_id;
        self.next_id += 2;
        OpenStream {
            id,
            is_call: responder.is_some(),
            windows: FlowWindows { send_bytes: self.initial_send_bytes, received_bytes: 0 },
            responder,
            ..OpenStream::default()
        }
    }

    fn on_frame(&mut self, incoming: &Frame<'_>, out: &mut Vec<u8>) -> Result<(), Failure> {
        match incoming.kind {
            DATA => self.on_data(incoming, out)?,
            HEADERS | CONTINUATION => {
                if let Some(status) = self.response_headers.on_frame(incoming)? {
                    self.on_end(incoming, status.0, out)?;
                }
            }
            RESET => {
                let reason =
                    format!("the server reset a stream with code {}", number_at(incoming, 0)?);
                self.on_end(incoming, Some(reason), out)?;
            }
            SETTINGS if !incoming.has(ACK) => self.on_settings(incoming.payload, out),
            PING if !incoming.has(ACK) => frame(PING, ACK, 0, incoming.payload, out),
            WINDOW_UPDATE => {
                let increment = i64::from(number_at(incoming, 0)?);
                if incoming.stream == 0 {
                    self.windows.send_bytes += increment;
                } else if let Some(stream) = self.open.get_mut(&incoming.stream) {
                    stream.windows.send_bytes += increment;
                }
                self.send_unsent(out);
            }
            GO_AWAY => {
                let code = number_at(incoming, 4)?;
                let detail = incoming.payload[8..].escape_ascii();
                return Err(
                    format!("the server ended the connection with code {code} {detail}").into()
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn on_data(&mut self, incoming: &Frame<'_>, out: &mut Vec<u8>) -> Result<(), Failure> {
        self.windows.on_received(0, incoming.payload, out);
        let Some(stream) = self.open.get_mut(&incoming.stream) else {
            return Ok(());
        };
        stream.windows.on_received(stream.id, incoming.payload, out);
        let mut data: Cow<'_, [u8]> = Cow::Borrowed(incoming.payload);
        if !stream.partial_message.is_empty() {
            stream.partial_message.extend_from_slice(incoming.payload);
            data = Cow::Owned(std::mem::take(&mut stream.partial_message));
        }
        if data.len() > MESSAGE_BYTES_MAX {
            return Err(format!("gRPC message exceeds {MESSAGE_BYTES_MAX} bytes").into());
        }
        let mut used = 0;
        while let Some((message, len)) = first_message(&data[used..]) {
            let is_compressed = data[used] != 0;
            let message = if is_compressed { decompress(message)? } else { message.to_vec() };
            used += len;
            if !stream.is_call {
                self.pushed.push(message);
            } else if let Some(responder) = stream.responder.take() {
                let _ = responder.send(Ok(message));
            }
        }
        stream.partial_message = if used == 0 { data.into_owned() } else { data[used..].to_vec() };
        if incoming.has(END_STREAM) {
            self.on_end(incoming, None, out)?;
        }
        Ok(())
    }

    fn on_end(
        &mut self,
        last: &Frame<'_>,
        reason: Option<String>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let Some(stream) = self.open.remove(&last.stream) else {
            return Ok(());
        };
        let reason = reason.as_deref().unwrap_or("the server ended a gRPC stream");
        if !stream.is_call {
            return Err(reason.into());
        }
        if !stream.unsent.is_empty() && last.kind != RESET {
            frame(RESET, 0, stream.id, &CANCEL.to_be_bytes(), out);
        }
        if let Some(responder) = stream.responder {
            let _ = responder.send(Err(Failure::refusal(reason, false)));
        }
        Ok(())
    }

    fn on_settings(&mut self, settings: &[u8], out: &mut Vec<u8>) {
        for &[high, low, value @ ..] in settings.as_chunks::<6>().0 {
            let value = u32::from_be_bytes(value);
            match u16::from_be_bytes([high, low]) {
                HEADER_TABLE_SIZE => self.request_headers.on_table_size(value as usize),
                MAX_CONCURRENT_STREAMS => self.open_max = value as usize,
                INITIAL_WINDOW_SIZE => {
                    for stream in self.open.values_mut() {
                        stream.windows.send_bytes += i64::from(value) - self.initial_send_bytes;
                    }
                    self.initial_send_bytes = value.into();
                }
                _ => {}
            }
        }
        frame(SETTINGS, ACK, 0, &[], out);
        self.send_unsent(out);
    }

    fn send_unsent(&mut self, out: &mut Vec<u8>) {
        for stream in self.open.values_mut().filter(|it| !it.unsent.is_empty()) {
            stream.send(&mut self.windows, out);
        }
    }
}

impl CallCodec for ClientStreams {
    type Response = Vec<u8>;

    /// Without further stream ids, the client's health checks fail and it reconnects.
    fn has_room(&self) -> bool {
        self.open.len() < self.open_max
            && self.windows.send_bytes > 0
            && self.next_id <= STREAM_ID_MAX
    }

    fn start(&mut self, request: Vec<u8>, responder: Responder<Vec<u8>>, out: &mut Vec<u8>) {
        let mut stream = self.new_stream(Some(responder));
        self.request_headers.write_call(stream.id, out);
        stream.queue(&request);
        stream.send(&mut self.windows, out);
        self.open.insert(stream.id, stream);
    }

    fn on_input(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<usize, Failure> {
        let mut used = 0;
        while let Some((incoming, len)) = first_frame(&input[used..])? {
            used += len;
            self.on_frame(&incoming, out)?;
        }
        Ok(used)
    }
}

impl FlowWindows {
    fn on_received(&mut self, stream: u32, data: &[u8], out: &mut Vec<u8>) {
        self.received_bytes += data.len() as u32;
        if self.received_bytes >= WINDOW_BYTES / 2 {
            let increment = std::mem::take(&mut self.received_bytes);
            frame(WINDOW_UPDATE, 0, stream, &increment.to_be_bytes(), out);
        }
    }
}

impl OpenStream {
    /// Adds an uncompressed message with its length.
    fn queue(&mut self, message: &[u8]) {
        let len = (message.len() as u32).to_be_bytes();
        self.unsent.reserve(1 + len.len() + message.len());
        self.unsent.push(0);
        self.unsent.extend(len);
        self.unsent.extend_from_slice(message);
    }

    /// Sends as much as both windows allow.
    fn send(&mut self, connection: &mut FlowWindows, out: &mut Vec<u8>) {
        let mut left = self.unsent.len();
        let allowed = self.windows.send_bytes.min(connection.send_bytes).clamp(0, left as i64);
        self.windows.send_bytes -= allowed;
        connection.send_bytes -= allowed;
        for part in self.unsent[..allowed as usize].chunks(FRAME_MAX) {
            left -= part.len();
            let flags = if self.is_call && left == 0 { END_STREAM } else { 0 };
            frame(DATA, flags, self.id, part, out);
        }
        if left == 0 {
            self.unsent = Vec::new();
        } else {
            self.unsent.drain(..allowed as usize);
        }
    }
}

fn number_at(frame: &Frame<'_>, offset: usize) -> Result<u32, Failure> {
    let bytes = frame.payload.get(offset..).and_then(|it| it.first_chunk());
    Ok(u32::from_be_bytes(*bytes.ok_or("truncated HTTP/2 frame")?))
}

fn decompress(message: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut content = Vec::new();
    GzDecoder::new(message).take(MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > MESSAGE_BYTES_MAX {
        return Err(format!("compressed gRPC message exceeds {MESSAGE_BYTES_MAX} bytes").into());
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::peers::http2::{END_HEADERS, message};

    fn streams() -> ClientStreams {
        ClientStreams::new(RequestHeaders::new("node".to_owned(), false))
    }

    /// The stream, flags and length of each frame of one kind.
    fn frames(kind: u8, mut bytes: &[u8]) -> Vec<(u32, u8, usize)> {
        let mut found = Vec::new();
        while let Some((it, len)) = first_frame(bytes).expect("valid") {
            found.extend((it.kind == kind).then_some((it.stream, it.flags, it.payload.len())));
            bytes = &bytes[len..];
        }
        found
    }

    #[test]
    fn a_long_request_waits_for_both_windows() {
        let (mut streams, mut out) = (streams(), Vec::new());
        streams.start(vec![0; WINDOW_FIRST as usize], oneshot::channel().0, &mut out);
        assert!(!streams.has_room());

        for (stream, expected) in [(0, vec![]), (1, vec![(1, END_STREAM, 5)])] {
            let (mut input, mut out) = (Vec::new(), Vec::new());
            frame(WINDOW_UPDATE, 0, stream, &100_u32.to_be_bytes(), &mut input);
            streams.on_input(&input, &mut out).expect("valid");
            assert_eq!(frames(DATA, &out), expected);
        }
    }

    #[test]
    fn a_long_response_is_joined_and_reopens_both_windows() {
        let (mut streams, mut input, mut out) = (streams(), Vec::new(), Vec::new());
        let (responder, mut response) = oneshot::channel();
        streams.start(vec![1], responder, &mut out);
        let content = vec![7; 600_000];
        message(1, &content, false, &mut input);

        streams.on_input(&input, &mut out).expect("valid");

        assert_eq!(response.try_recv().expect("answered").ok(), Some(content));
        assert_eq!(frames(WINDOW_UPDATE, &out), [(0, 0, 4), (1, 0, 4)]);
    }

    #[test]
    fn an_error_status_fails_its_call_and_frees_the_stream() {
        let (mut streams, mut input, mut out) = (streams(), Vec::new(), Vec::new());
        let (responder, mut response) = oneshot::channel();
        streams.on_settings(&[0, 3, 0, 0, 0, 1], &mut out);
        streams.start(vec![1], responder, &mut out);
        assert!(!streams.has_room());
        // With a priority, and in two fragments.
        frame(HEADERS, END_STREAM | 0x20, 1, b"\0\0\0\0\x0f\0\x0cgrpc-", &mut input);
        frame(CONTINUATION, END_HEADERS, 1, b"message\x0atoo%20long", &mut input);

        streams.on_input(&input, &mut out).expect("valid");

        let failure = response.try_recv().expect("answered").expect_err("refused");
        assert_eq!(failure.reason, "too long");
        assert!(streams.has_room());
    }
}
