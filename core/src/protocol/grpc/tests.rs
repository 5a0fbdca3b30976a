//! Tests of the gRPC server state, driven by a client that sends raw frames.

use super::*;

const NOW: Instant = Instant(1);
const MESSAGE: &[u8] = b"what is it";

/// A frame: its type, flags, stream id and payload.
type ClientFrame<'a> = (Http2FrameType, u8, u32, &'a [u8]);

/// A frame that the server sent.
#[derive(Debug, PartialEq, Eq)]
enum ServerFrame {
    Head(u32),
    Data(u32, usize),
    End(u32, u8),
    Reset(u32),
    Window(u32),
    Other(Http2FrameType),
}

struct FrameClient {
    server: GrpcConnection,
    /// The bytes of partial messages on the client's core.
    partial_bytes: Rc<Cell<usize>>,
    /// The events that the server emitted.
    events: Vec<String>,
    out: RecordedOutput,
}

#[derive(Default)]
struct RecordedOutput {
    bytes: Vec<u8>,
    pushes: Vec<Option<u32>>,
    is_full: bool,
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

    fn on_push_written(&mut self, _: &GrpcMessage, number: Option<u32>) {
        self.pushes.push(number);
    }
}

impl FrameClient {
    /// A client whose bidirectional stream is open.
    fn new() -> Self {
        let mut client = Self::without_preface();
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        client.send_frame(Http2FrameType::Settings, 0, 0, &[]);
        client.call(1, STREAM_PATH);
        client.received();
        client
    }

    fn without_preface() -> Self {
        let partial = Rc::default();
        Self {
            server: GrpcConnection::new(Rc::clone(&partial)),
            partial_bytes: partial,
            events: Vec::new(),
            out: RecordedOutput::default(),
        }
    }

    fn send(&mut self, frame: &[u8]) {
        self.try_send(frame).expect("no fault");
    }

    fn try_send(&mut self, frame: &[u8]) -> Result<(), Http2Error> {
        assert_eq!(
            measure(frame),
            Ok(crate::protocol::bolt::Measured::Whole { len: frame.len() })
        );
        let events = &mut self.events;
        let mut emit = |it: GrpcEvent<'_>| {
            events.push(match it {
                GrpcEvent::Request { call, message } => {
                    format!("{call}: {}", String::from_utf8_lossy(&message))
                }
                GrpcEvent::StreamMessage(message) => String::from_utf8_lossy(message).into_owned(),
                GrpcEvent::StreamOpened => return,
                GrpcEvent::StreamEnded => "over".to_owned(),
            });
        };
        self.server
            .on_frame(NOW, frame, &mut self.out.bytes, &mut emit)
    }

    fn send_frame(&mut self, kind: Http2FrameType, flags: u8, stream: u32, payload: &[u8]) {
        self.try_send_frame(kind, flags, stream, payload)
            .expect("no fault");
    }

    fn try_send_frame(
        &mut self,
        kind: Http2FrameType,
        flags: u8,
        stream: u32,
        payload: &[u8],
    ) -> Result<(), Http2Error> {
        let mut bytes = Vec::new();
        frame::write(kind, flags, stream, payload, &mut bytes);
        self.try_send(&bytes)
    }

    fn call(&mut self, stream: u32, path: &[u8]) {
        self.send_frame(
            Http2FrameType::Headers,
            frame::END_HEADERS,
            stream,
            &to(path),
        );
    }

    fn request(&mut self, call: u32) {
        self.call(call, UNARY_PATH);
        self.send_frame(
            Http2FrameType::Data,
            frame::END_STREAM,
            call,
            &message(MESSAGE),
        );
    }

    fn write(&mut self) {
        self.server.write(&mut self.out);
    }

    fn received(&mut self) -> Vec<ServerFrame> {
        let bytes = std::mem::take(&mut self.out.bytes);
        let (mut rest, mut received) = (&bytes[..], Vec::new());
        while let Ok(crate::protocol::bolt::Measured::Whole { len }) = measure(rest) {
            let frame = Http2Frame::parse(&rest[..len]).expect("a frame");
            received.push(match frame.kind {
                Http2FrameType::Headers if frame.ends_stream() => {
                    ServerFrame::End(frame.stream, frame.payload[frame.payload.len() - 1] - b'0')
                }
                Http2FrameType::Headers => ServerFrame::Head(frame.stream),
                Http2FrameType::Data => ServerFrame::Data(frame.stream, frame.payload.len()),
                Http2FrameType::Reset => ServerFrame::Reset(frame.stream),
                Http2FrameType::WindowUpdate => ServerFrame::Window(frame.stream),
                kind => ServerFrame::Other(kind),
            });
            rest = &rest[len..];
        }
        assert!(rest.is_empty());
        received
    }
}

fn to(path: &[u8]) -> Vec<u8> {
    [&[0x83, 0x04, path.len() as u8], path].concat()
}

fn message(text: &[u8]) -> Vec<u8> {
    let len = (text.len() as u32).to_be_bytes();
    [&[0], &len[..], text].concat()
}

/// A response of `len` bytes, most of them shared.
fn answer(len: usize) -> GrpcMessage {
    GrpcMessage {
        own: Bytes::from_static(b"own"),
        shared: Bytes::from(vec![7; len - 3]),
    }
}

#[test]
fn a_request_is_answered_and_stream_messages_arrive_one_by_one() {
    let mut client = FrameClient::new();

    client.request(3);
    let sent = [message(b"one"), message(b"two")].concat();
    client.send_frame(Http2FrameType::Data, 0, 1, &sent[..11]);
    client.send_frame(Http2FrameType::Data, 0, 1, &sent[11..]);

    assert_eq!(client.events, ["3: what is it", "one", "two"]);
    assert_eq!(client.received(), []);
    client.server.respond(NOW, 3, answer(20));
    client.server.push(NOW, answer(30), Some(7));
    client.write();
    let expected = [
        ServerFrame::Head(3),
        ServerFrame::Data(3, 25),
        ServerFrame::End(3, 0),
        ServerFrame::Data(1, 35),
    ];
    assert_eq!(client.received(), expected);
    assert_eq!(client.out.pushes, [Some(7)]);
    assert!(!client.server.has_output());
}

#[test]
fn flow_control_limits_one_call_without_blocking_others() {
    let mut client = FrameClient::new();
    client.request(3);
    // Sets the window of each call to 10 bytes.
    client.send_frame(Http2FrameType::Settings, 0, 0, &[0, 4, 0, 0, 0, 10]);
    client.received();

    client.server.push(NOW, answer(40_000), Some(1));
    client.server.respond(NOW, 3, answer(5));
    client.write();

    let first = [
        ServerFrame::Data(1, 10),
        ServerFrame::Head(3),
        ServerFrame::Data(3, 10),
        ServerFrame::End(3, 0),
    ];
    assert_eq!(client.received(), first);
    client.send_frame(
        Http2FrameType::WindowUpdate,
        0,
        1,
        &40_000_u32.to_be_bytes(),
    );
    client.write();
    let rest = [16_384, 16_384, 40_005 - 10 - 2 * 16_384].map(|len| ServerFrame::Data(1, len));
    assert_eq!(client.received(), rest);
    assert_eq!(client.out.pushes, [Some(1)]);
}

#[test]
fn a_client_that_delays_its_request_gets_response_headers_early() {
    let mut client = FrameClient::new();
    client.call(3, UNARY_PATH);

    client.write();

    assert_eq!(client.received(), [ServerFrame::Head(3)]);
    client.send_frame(
        Http2FrameType::Data,
        frame::END_STREAM,
        3,
        &message(MESSAGE),
    );
    client.server.respond(NOW, 3, answer(10));
    client.write();
    assert_eq!(
        client.received(),
        [ServerFrame::Data(3, 15), ServerFrame::End(3, 0)]
    );
}

#[test]
fn an_invalid_call_ends_with_its_status_and_affects_no_other() {
    let mut client = FrameClient::new();
    let long = [0, 0xff, 0, 0, 0];
    client.call(3, b"/other");
    client.call(5, STREAM_PATH);
    client.call(7, UNARY_PATH);
    client.send_frame(Http2FrameType::Data, frame::END_STREAM, 7, b"half");
    client.call(9, UNARY_PATH);
    client.send_frame(Http2FrameType::Data, 0, 9, &long);
    client.call(11, UNARY_PATH);
    client.send_frame(Http2FrameType::Data, 0, 11, &[1, 0, 0, 0, 0]);
    // Data in flight for calls that have ended is ignored.
    client.send_frame(Http2FrameType::Data, 0, 9, b"more");

    let ends = [(3, 2), (5, 6), (7, 3), (9, 8), (11, 2)];
    assert_eq!(
        client.received(),
        ends.map(|(call, status)| ServerFrame::End(call, status))
    );
    assert_eq!(client.events, [""; 0]);
    client.request(13);
    assert_eq!(client.events, ["13: what is it"]);
}

#[test]
fn cancelled_calls_count_against_the_concurrency_limit() {
    let mut client = FrameClient::new();
    let most = limits::GRPC_CALLS_MAX;
    let calls = (1..most + 10).map(|number| 1 + 2 * number);

    for call in calls {
        client.request(call);
        client.send_frame(Http2FrameType::Reset, 0, call, &[0; 4]);
    }

    // The bidirectional stream counts as one call.
    assert_eq!(client.events.len(), most as usize - 1);
    assert_eq!(client.received().len(), 10);
    for number in 1..most {
        client.server.respond(NOW, 1 + 2 * number, answer(10));
    }
    client.write();
    assert_eq!(client.received(), []);
    client.request(2 * most + 101);
    assert_eq!(client.events.len(), most as usize);
}

#[test]
fn cancelling_a_call_with_a_queued_response_frees_it() {
    let mut client = FrameClient::new();
    client.send_frame(Http2FrameType::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    let most = 2 * limits::GRPC_CALLS_MAX;

    for call in (1..=most).map(|number| 1 + 2 * number) {
        client.request(call);
        client.server.respond(NOW, call, answer(10));
        client.send_frame(Http2FrameType::Reset, 0, call, &[0; 4]);
    }

    assert_eq!(client.events.len(), most as usize);
}

#[test]
fn stalled_requests_and_responses_time_out() {
    let mut client = FrameClient::new();
    client.call(3, UNARY_PATH);
    client.request(5);
    client.send_frame(Http2FrameType::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    client.server.respond(NOW, 5, answer(10));
    client.write();
    client.received();
    let out = &mut client.out.bytes;

    let soon = NOW + limits::GRPC_CALL_TIMEOUT / 2;
    assert!(!client.server.expire_calls(soon, out));
    let late = NOW + limits::GRPC_CALL_TIMEOUT;
    assert!(client.server.expire_calls(late, out));

    assert_eq!(
        client.received(),
        [ServerFrame::End(3, 4), ServerFrame::Reset(5)]
    );
    assert!(!client.server.has_output());
}

#[test]
fn the_end_of_its_stream_is_the_end_of_a_client() {
    for end in [
        (Http2FrameType::Data, frame::END_STREAM, &[][..]),
        (Http2FrameType::Reset, 0, &[0; 4]),
    ] {
        let mut client = FrameClient::new();
        let (kind, flags, payload) = end;
        client.send_frame(kind, flags, 1, payload);
        assert_eq!(client.events, ["over"], "{kind:?}");
    }
}

#[test]
fn long_requests_are_received_with_window_updates() {
    let mut client = FrameClient::new();
    let text = vec![b'x'; 200_000];
    client.call(3, UNARY_PATH);

    for part in message(&text).chunks(FRAME_BYTES_MAX) {
        client.send_frame(Http2FrameType::Data, 0, 3, part);
    }

    assert_eq!(client.events[0].len(), 3 + text.len());
    let received = client.received();
    assert!(
        received.contains(&ServerFrame::Window(0)) && received.contains(&ServerFrame::Window(3))
    );
    assert_eq!(client.partial_bytes.get(), 0);
}

#[test]
fn many_short_partial_requests_count_against_the_budget() {
    let mut client = FrameClient::new();
    let partial = &message(&[0; 60_000])[..FRAME_BYTES_MAX];
    let calls = (1..100).map(|number| 1 + 2 * number);

    for call in calls.clone() {
        client.call(call, UNARY_PATH);
        client.send_frame(Http2FrameType::Data, 0, call, partial);
    }

    let free = limits::GRPC_RESPONSE_BYTES_MAX;
    assert_eq!(client.partial_bytes.get(), 99 * FRAME_BYTES_MAX - free);
    client
        .partial_bytes
        .set(client.partial_bytes.get() + limits::GRPC_PARTIAL_BYTES_MAX);
    client.received();
    client.send_frame(Http2FrameType::Data, 0, 3, b"more");
    client.request(201);
    assert_eq!(client.received(), [ServerFrame::End(3, 8)]);
    assert_eq!(client.events, ["201: what is it"]);
    for call in calls.skip(1) {
        client.send_frame(Http2FrameType::Reset, 0, call, &[0; 4]);
    }
    assert_eq!(client.partial_bytes.get(), limits::GRPC_PARTIAL_BYTES_MAX);
}

#[test]
fn each_protocol_violation_has_its_error() {
    let whole = frame::END_HEADERS;
    let long = vec![0; FRAME_BYTES_MAX];
    let faults: [(Http2Error, &[ClientFrame<'_>]); 9] = [
        (
            Http2Error::Protocol,
            &[(Http2FrameType::Headers, whole, 2, &[0x83])],
        ),
        (
            Http2Error::Protocol,
            &[(Http2FrameType::Continuation, whole, 3, &[0x83])],
        ),
        (
            Http2Error::Protocol,
            &[
                (Http2FrameType::Headers, 0, 3, &[0x83]),
                (Http2FrameType::Ping, 0, 0, &[0; 8]),
            ],
        ),
        (Http2Error::Protocol, &[(Http2FrameType::Data, 0, 9, &[])]),
        (
            Http2Error::Protocol,
            &[(Http2FrameType::PushPromise, 0, 1, &[])],
        ),
        (
            Http2Error::Compression,
            &[(Http2FrameType::Headers, whole, 3, &[0x80])],
        ),
        (
            Http2Error::FlowControl,
            &[(Http2FrameType::WindowUpdate, 0, 0, &[0; 4])],
        ),
        (
            Http2Error::FlowControl,
            &[(
                Http2FrameType::WindowUpdate,
                0,
                0,
                &[0x7f, 0xff, 0xff, 0xff],
            )],
        ),
        // A header block that never ends.
        (
            Http2Error::HeadersTooLarge,
            &[
                (Http2FrameType::Headers, 0, 3, &long),
                (Http2FrameType::Continuation, 0, 3, &long),
            ],
        ),
    ];
    for (fault, frames) in faults {
        let mut client = FrameClient::new();
        let sent = frames.iter().map(|&(kind, flags, stream, payload)| {
            client.try_send_frame(kind, flags, stream, payload)
        });
        assert_eq!(sent.last(), Some(Err(fault)), "{frames:?}");
    }
    assert_eq!(measure(b"PRI / HTTP/1.1"), Err(Http2Error::Preface));
    assert_eq!(measure(&[0xff; 3]), Err(Http2Error::FrameSize));
    let mut out = Vec::new();
    write_go_away(Http2Error::FlowControl, &mut out);
    assert_eq!(out[9..], [0, 0, 0, 0, 0, 0, 0, 3]);
}

#[test]
fn a_push_waits_while_the_output_is_full() {
    let mut client = FrameClient::new();
    client.out.is_full = true;

    client.server.push(NOW, answer(10), Some(1));
    client.write();

    assert_eq!(client.received(), []);
    assert!(client.server.has_output());
    client.out.is_full = false;
    client.write();
    assert_eq!(client.received(), [ServerFrame::Data(1, 15)]);
}

#[test]
fn data_after_the_end_of_a_request_cannot_overflow_its_byte_count() {
    let mut client = FrameClient::new();
    client.request(3);
    let events = client.events.clone();
    let call = client.server.calls.get_mut(&3).expect("an open call");
    call.received_bytes = u32::MAX - 1;

    client.send_frame(
        Http2FrameType::Data,
        frame::END_STREAM,
        3,
        &message(MESSAGE),
    );

    assert_eq!(client.server.calls[&3].received_bytes, u32::MAX);
    assert_eq!(client.events, events);
}
