//! Tests of the gRPC server state, driven by a client that sends raw frames.

mod calls;
mod gzip;
mod limits;
mod violations;

use std::rc::Rc;

use bytes::Bytes;

use crate::bolt::Measured;
use crate::machine::Instant;
use crate::nacos::GrpcMessage;

use super::frame::{self, DATA, END_HEADERS, END_STREAM, HEADERS, RESET, SETTINGS};
use super::hpack::{HpackDecoder, HpackField};
use super::request::{STREAM_PATH, UNARY_PATH};
use super::{CallError, GrpcConnection, GrpcEvent, GrpcMemory, GrpcOutput, Http2Error, measure};

const START: Instant = Instant(1);
const MESSAGE: &[u8] = b"request";

/// A frame that the server sent.
#[derive(Debug, PartialEq, Eq)]
enum Sent {
    /// Headers with this HTTP status.
    Head(u32, u32),
    Data(u32, usize),
    /// The end of a response, with its gRPC status if it has one.
    End(u32, Option<u32>),
    Reset(u32, u32),
    Window(u32),
    Other(u8),
}

/// A header field as `name: value`.
#[derive(Clone)]
struct TextField(String, String);

impl HpackField for TextField {
    fn new(name: &[u8], value: &[u8]) -> Self {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Self(text(name), text(value))
    }

    fn with_value(&self, value: &[u8]) -> Self {
        Self::new(self.0.as_bytes(), value)
    }
}

#[derive(Default)]
struct RecordedOutput {
    bytes: Vec<u8>,
    marks: usize,
    is_full: bool,
    /// The requests and stream messages.
    messages: Vec<String>,
    refusals: Vec<CallError>,
}

impl GrpcOutput for RecordedOutput {
    fn has_room(&mut self) -> bool {
        !self.is_full
    }

    fn own(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn shared(&mut self, bytes: Bytes) {
        self.bytes.extend_from_slice(&bytes);
    }

    fn mark(&mut self) {
        self.marks += 1;
    }

    fn on_event(&mut self, event: GrpcEvent<'_>) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match event {
            GrpcEvent::Request { call, message } => {
                self.messages.push(format!("{call}: {}", text(&message)));
            }
            GrpcEvent::StreamMessage(message) => self.messages.push(text(message)),
            GrpcEvent::Refused(error) => self.refusals.push(error),
        }
    }
}

struct FrameClient {
    server: GrpcConnection,
    memory: Rc<GrpcMemory>,
    now: Instant,
    out: RecordedOutput,
    /// All response headers so far, as `name: value`.
    headers: Vec<String>,
    /// The payloads of all DATA frames so far.
    data: Vec<u8>,
}

impl FrameClient {
    /// A client whose bidirectional stream is open, with the id 1.
    fn new() -> Self {
        Self::on_core(&Rc::default())
    }

    fn on_core(memory: &Rc<GrpcMemory>) -> Self {
        let mut client = Self::without_preface(memory);
        client.try_send_bytes(frame::PREFACE).expect("valid");
        client.send(SETTINGS, 0, 0, &[]);
        client.call(1, STREAM_PATH);
        client.received();
        client
    }

    fn without_preface(memory: &Rc<GrpcMemory>) -> Self {
        Self {
            server: GrpcConnection::new(Rc::clone(memory)),
            memory: Rc::clone(memory),
            now: START,
            out: RecordedOutput::default(),
            headers: Vec::new(),
            data: Vec::new(),
        }
    }

    fn try_send_bytes(&mut self, bytes: &[u8]) -> Result<(), Http2Error> {
        assert_eq!(measure(bytes), Ok(Measured::Whole { len: bytes.len() }));
        self.server.on_frame(self.now, bytes, &mut self.out)
    }

    fn try_send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Result<(), Http2Error> {
        let mut bytes = Vec::new();
        frame::write(kind, flags, id, &[payload], &mut bytes);
        self.try_send_bytes(&bytes)
    }

    #[track_caller]
    fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        assert_eq!(self.try_send(kind, flags, id, payload), Ok(()));
    }

    fn call(&mut self, id: u32, path: &[u8]) {
        self.send(HEADERS, END_HEADERS, id, &post(path, &[]));
    }

    fn request(&mut self, id: u32) {
        self.call(id, UNARY_PATH);
        self.send(DATA, END_STREAM, id, &message(MESSAGE));
    }

    fn reset(&mut self, id: u32) {
        self.send(RESET, 0, id, &[0, 0, 0, 8]);
    }

    fn set_initial_window(&mut self, bytes: u32) {
        self.send(SETTINGS, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat());
        self.received();
    }

    fn respond(&mut self, id: u32, message: GrpcMessage) {
        self.server.respond(self.now, id, message, &mut self.out);
    }

    fn push(&mut self, message: GrpcMessage, number: u32) {
        assert_eq!(self.server.push(self.now, message, Some(number)), Ok(()));
    }

    /// Reports all output as sent, and returns the numbers of the pushes in it.
    fn sent_pushes(&mut self) -> Vec<u32> {
        let marks = 0..std::mem::take(&mut self.out.marks);
        marks.filter_map(|_| self.server.on_sent(self.now)).collect()
    }

    /// Lets the server write, and returns its frames since the last call.
    fn received(&mut self) -> Vec<Sent> {
        self.server.write(self.now, &mut self.out);
        let bytes = std::mem::take(&mut self.out.bytes);
        let (mut rest, mut received) = (&bytes[..], Vec::new());
        while let Ok(Measured::Whole { len }) = measure(rest) {
            let (frame, after) = rest.split_at(len);
            self.describe(frame, &mut received);
            rest = after;
        }
        assert!(rest.is_empty());
        received
    }

    fn describe(&mut self, bytes: &[u8], received: &mut Vec<Sent>) {
        let number = |bytes: &[u8]| u32::from_be_bytes(*bytes.first_chunk().expect("four bytes"));
        let (kind, id, payload) = (bytes[3], number(&bytes[5..]), &bytes[9..]);
        let mut grpc_status = None;
        match kind {
            HEADERS => {
                let on_field = |TextField(name, value)| {
                    match &*name {
                        ":status" => {
                            received.push(Sent::Head(id, value.parse().expect("a status")))
                        }
                        "grpc-status" => grpc_status = value.parse().ok(),
                        _ => {}
                    }
                    self.headers.push(format!("{name}: {value}"));
                };
                assert!(HpackDecoder::default().decode(payload, on_field).is_ok());
            }
            DATA => {
                self.data.extend_from_slice(payload);
                received.push(Sent::Data(id, payload.len()));
            }
            RESET => received.push(Sent::Reset(id, number(payload))),
            frame::WINDOW_UPDATE => received.push(Sent::Window(id)),
            _ => received.push(Sent::Other(kind)),
        }
        if matches!(kind, HEADERS | DATA) && bytes[4] & END_STREAM != 0 {
            received.push(Sent::End(id, grpc_status));
        }
    }
}

/// A header block of short literal fields.
fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let field = |&(name, value): &(&str, &str)| [vec![0], text(name), text(value)].concat();
    fields.iter().flat_map(field).collect()
}

/// The method POST, the scheme http, the path and further fields.
fn post(path: &[u8], fields: &[(&str, &str)]) -> Vec<u8> {
    [&[0x83, 0x86, 0x04, path.len() as u8], path, &block(fields)].concat()
}

fn message(text: &[u8]) -> Vec<u8> {
    let len = (text.len() as u32).to_be_bytes();
    [&[0], &len[..], text].concat()
}

/// A response of `len` bytes, most of them shared.
fn answer(len: usize) -> GrpcMessage {
    GrpcMessage::of_parts(Bytes::from_static(b"own"), Bytes::from(vec![7; len - 3]))
}

/// The frames of a call that fails at once with this gRPC status.
fn trailers_only(id: u32, status: u32) -> [Sent; 2] {
    [Sent::Head(id, 200), Sent::End(id, Some(status))]
}
