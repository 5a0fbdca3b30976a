//! A gRPC client that only writes, for the streams and headers that no SDK lets a test choose.

use std::io::Write;
use std::net::TcpStream;

use rollcall_tests::Rollcall;
use rollcall_tests::grpc::{self, DATA, END_STREAM, PREFACE, RST_STREAM, SETTINGS, frame};
use serde_json::json;

pub(super) struct RawGrpc {
    socket: TcpStream,
    next_stream: u32,
}

impl RawGrpc {
    pub(super) fn connect(node: &Rollcall) -> Self {
        let socket = TcpStream::connect(node.nacos_grpc()).expect("the port is open");
        let mut client = Self { socket, next_stream: 1 };
        client.send(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat());
        client
    }

    /// Opens a bidirectional stream, and returns its id.
    pub(super) fn open_stream(&mut self) -> u32 {
        let setup = grpc::encode("ConnectionSetupRequest", &json!({}), None);
        self.begin("/BiRequestStream/requestBiStream", 0, &setup)
    }

    pub(super) fn reset(&mut self, stream: u32) {
        self.send(&frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
    }

    /// Replaces the connection's instances of `shop` with those on these ports.
    pub(super) fn register(&mut self, ports: &[u16], headers: &[(&str, &str)]) {
        let instances = ports.iter().map(|port| json!({"ip": "10.0.0.7", "port": port}));
        let body = json!({"serviceName": "shop", "instances": instances.collect::<Vec<_>>()});
        let mut metadata = field(3, b"BatchInstanceRequest");
        for (name, value) in headers {
            let entry = [field(1, name.as_bytes()), field(2, value.as_bytes())];
            metadata.extend(field(7, &entry.concat()));
        }
        let body = field(2, body.to_string().as_bytes());
        let payload = [field(2, &metadata), field(3, &body)].concat();
        let length = u32::try_from(payload.len()).expect("a small message");
        let message = [&[0][..], &length.to_be_bytes(), &payload].concat();
        self.begin("/Request/request", END_STREAM, &message);
    }

    fn begin(&mut self, path: &str, flags: u8, message: &[u8]) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.send(&[grpc::head(stream, path), frame(DATA, flags, stream, message)].concat());
        stream
    }

    fn send(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).expect("the connection is open");
    }
}

/// A Protocol Buffers field of less than 16 KiB.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let [low, high] = [value.len(), value.len() >> 7].map(|it| it.to_le_bytes()[0]);
    [&[number << 3 | 2, low | 0x80, high][..], value].concat()
}
