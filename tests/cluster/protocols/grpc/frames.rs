//! An HTTP/2 client that sends any frame and grants no window unless it is told to.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use rollcall_tests::WAIT_TIMEOUT;
use rollcall_tests::grpc::{self, DATA, END_STREAM, GO_AWAY, HEADERS, PING, PREFACE, SETTINGS};
use serde_json::{Value as Json, json};

pub(super) const UNARY: &str = "/Request/request";
/// The id of the bidirectional stream.
pub(super) const STREAM: u32 = 1;

/// A frame from the server.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: Vec<u8>,
}

impl Frame {
    /// Whether a header block has this field. The server writes errors as plain literals.
    pub(super) fn has_field(&self, name: &str, value: &str) -> bool {
        let field = block(&[(name, value)]);
        self.payload.windows(field.len()).any(|it| it == field)
    }

    /// The last stream id and the error code of a GOAWAY frame.
    pub(super) fn go_away(&self) -> Option<(u32, u32)> {
        let (numbers, _) = self.payload.as_chunks();
        let number = |index: usize| u32::from_be_bytes(numbers[index]);
        (self.kind == GO_AWAY).then(|| (number(0), number(1)))
    }
}

/// A header block of short literal fields.
pub(super) fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let field = |&(name, value): &(&str, &str)| [vec![0], text(name), text(value)].concat();
    fields.iter().flat_map(field).collect()
}

pub(super) struct FrameClient {
    socket: BufReader<TcpStream>,
    last_id: u32,
}

impl FrameClient {
    /// Connects, sends these settings and opens the client's stream.
    pub(super) fn connect(server: SocketAddr, settings: &[u8]) -> Self {
        let socket = TcpStream::connect(server).expect("the node listens");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        socket.set_nodelay(true).expect("a socket");
        let mut client = Self { socket: BufReader::new(socket), last_id: STREAM };
        let setup = grpc::encode("ConnectionSetupRequest", &json!({}), None);
        client.send_bytes(&[PREFACE, &grpc::frame(SETTINGS, 0, 0, settings)].concat());
        client.send_bytes(&grpc::head(STREAM, "/BiRequestStream/requestBiStream"));
        client.send(DATA, 0, STREAM, &setup);
        client
    }

    /// If the server has closed the connection, the next read shows it.
    pub(super) fn send_bytes(&mut self, bytes: &[u8]) {
        let _ = self.socket.get_mut().write_all(bytes);
    }

    pub(super) fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.send_bytes(&grpc::frame(kind, flags, stream, payload));
    }

    pub(super) fn next_id(&mut self) -> u32 {
        self.last_id += 2;
        self.last_id
    }

    /// Sends the headers of a unary call, and returns its id.
    pub(super) fn open(&mut self) -> u32 {
        let id = self.next_id();
        self.send_bytes(&grpc::head(id, UNARY));
        id
    }

    pub(super) fn start_call(&mut self, kind: &str, body: &Json) -> u32 {
        let id = self.open();
        self.send(DATA, END_STREAM, id, &grpc::encode(kind, body, None));
        id
    }

    /// Makes a health check, and asserts that it succeeds.
    pub(super) fn check_health(&mut self) -> u32 {
        let id = self.start_call("HealthCheckRequest", &json!({}));
        let end = self.end_of(id);
        assert!(end.has_field("grpc-status", "0"), "{end:?}");
        id
    }

    /// The next frame, or `None` once the server has closed the connection in an orderly way.
    pub(super) fn next_frame(&mut self) -> Option<Frame> {
        let mut header = [0; 9];
        let len = self.socket.read(&mut header[..1]).expect("no reset");
        (len > 0).then_some(())?;
        self.socket.read_exact(&mut header[1..]).expect("a header");
        let [l0, l1, l2, kind, flags, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
        self.socket.read_exact(&mut payload).expect("a payload");
        let stream = u32::from_be_bytes(stream);
        Some(Frame { kind, flags, stream, payload })
    }

    /// Skips frames until one matches.
    #[track_caller]
    pub(super) fn until(&mut self, is_match: impl Fn(&Frame) -> bool) -> Frame {
        let found = std::iter::from_fn(|| self.next_frame()).find(is_match);
        found.expect("the frame arrives before the connection closes")
    }

    /// The trailers of a call.
    #[track_caller]
    pub(super) fn end_of(&mut self, id: u32) -> Frame {
        self.until(|it| it.stream == id && it.kind == HEADERS && it.flags & END_STREAM != 0)
    }

    /// Waits for the close, and returns the last stream id and the code of the GOAWAY before it.
    pub(super) fn go_away(&mut self) -> Option<(u32, u32)> {
        std::iter::from_fn(|| self.next_frame()).last()?.go_away()
    }

    /// Waits until the server has handled all frames so far, or has sent GOAWAY.
    pub(super) fn ping(&mut self) -> Frame {
        self.send(PING, 0, 0, b"sentinel");
        self.until(|it| it.kind == GO_AWAY || it.kind == PING && it.payload == b"sentinel")
    }
}
