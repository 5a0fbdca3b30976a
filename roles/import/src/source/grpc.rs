//! Reads a config entry from Nacos as an SDK does. Before Nacos 3, only this returns the ciphertext of an encrypted one.
//!
//! It has as much of HTTP/2 as one call needs. The caller checks the result by its MD5, so response headers are skipped.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_protocol::nacos::payload::{Metadata, Payload};
use serde_json::{Value, json};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
/// Any entry fits, so the window needs no update.
const WINDOW_BYTES: u32 = 1 << 30;
/// The compression flag and the length.
const MESSAGE_HEAD_BYTES: usize = 5;
/// The stream that registers the connection.
const SETUP_STREAM: u32 = 1;
/// The error code until Nacos has registered the connection, which it does not confirm.
const UNREGISTERED: u64 = 301;
const ATTEMPTS_MAX: u32 = 20;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// A connection to the gRPC port.
pub(super) struct GrpcReader<'a> {
    socket: TcpStream,
    address: &'a str,
    /// The address by which Nacos selects a beta.
    client_ip: &'a str,
    token: Option<String>,
}

impl<'a> GrpcReader<'a> {
    pub(super) fn connect(
        address: &'a str,
        client_ip: &'a str,
        token: Option<String>,
    ) -> io::Result<Self> {
        let mut socket = Err(io::Error::other("the host has no address"));
        for resolved in address.to_socket_addrs()? {
            socket = socket
                .or_else(|_| TcpStream::connect_timeout(&resolved, limits::IMPORT_SHORT_TIMEOUT));
        }
        let mut reader = Self { socket: socket?, address, client_ip, token };
        reader.socket.set_nodelay(true)?;
        reader.socket.set_read_timeout(Some(limits::IMPORT_SHORT_TIMEOUT))?;
        reader.socket.set_write_timeout(Some(limits::IMPORT_SHORT_TIMEOUT))?;
        reader.socket.write_all(PREFACE)?;
        let window = WINDOW_BYTES.to_be_bytes();
        reader.send(SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE[..], &window].concat())?;
        reader.send(WINDOW_UPDATE, 0, 0, &window)?;
        let setup = json!({
            "clientVersion": "rollcall-import-nacos", "labels": {"source": "sdk", "module": "config"},
        });
        reader.open(SETUP_STREAM, "/BiRequestStream/requestBiStream")?;
        reader.send(DATA, 0, SETUP_STREAM, &reader.message("ConnectionSetupRequest", &setup))?;
        Ok(reader)
    }

    /// The response to a `ConfigQueryRequest` with this body.
    pub(super) fn query(mut self, request: &Value) -> io::Result<Value> {
        for attempt in 1..=ATTEMPTS_MAX {
            let stream = SETUP_STREAM + 2 * attempt;
            self.open(stream, "/Request/request")?;
            self.send(DATA, END_STREAM, stream, &self.message("ConfigQueryRequest", request))?;
            let data = self.receive(stream)?;
            let json = data.get(MESSAGE_HEAD_BYTES..).and_then(Payload::json_of);
            let response = json.and_then(|it| serde_json::from_slice::<Value>(&it).ok());
            let response = response.ok_or_else(|| io::Error::other("the response is malformed"))?;
            if response["errorCode"] != UNREGISTERED {
                return Ok(response);
            }
            thread::sleep(ATTEMPT_INTERVAL);
        }
        Err(io::Error::other("Nacos has not registered the connection"))
    }

    fn message(&self, kind: &str, body: &Value) -> Vec<u8> {
        let headers =
            BTreeMap::from_iter(self.token.clone().map(|it| ("accessToken".to_owned(), it)));
        let metadata =
            Metadata { r#type: kind.to_owned(), client_ip: self.client_ip.to_owned(), headers };
        let payload = Payload::encode_request(metadata, body.to_string());
        [&[0][..], &(payload.len() as u32).to_be_bytes(), &payload].concat()
    }

    fn open(&mut self, stream: u32, path: &str) -> io::Result<()> {
        let mut block = Vec::new();
        for (name, value) in [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            // A length below 127 takes one byte.
            (":authority", if self.address.len() < 127 { self.address } else { "nacos" }),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ] {
            // A literal that is not indexed.
            block.push(0);
            for text in [name, value] {
                block.push(text.len() as u8);
                block.extend(text.bytes());
            }
        }
        self.send(HEADERS, END_HEADERS, stream, &block)
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> io::Result<()> {
        let length = (payload.len() as u32).to_be_bytes();
        self.socket
            .write_all(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat())
    }

    /// The data of a stream, up to its end.
    fn receive(&mut self, stream: u32) -> io::Result<Vec<u8>> {
        let (mut data, began) = (Vec::new(), Instant::now());
        while began.elapsed() < limits::IMPORT_LONG_TIMEOUT
            && data.len() as u64 <= limits::IMPORT_RESPONSE_BYTES_MAX
        {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head)?;
            let [high, middle, low, kind, flags, id @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.socket.read_exact(&mut payload)?;
            let is_own = u32::from_be_bytes(id) == stream;
            match kind {
                SETTINGS if flags & ACK == 0 => self.send(SETTINGS, ACK, 0, &[])?,
                PING if flags & ACK == 0 => self.send(PING, ACK, 0, &payload)?,
                DATA if is_own => data.append(&mut payload),
                RESET if is_own => return Err(io::Error::other("Nacos has reset the call")),
                GO_AWAY => return Err(io::Error::other("Nacos has closed the connection")),
                _ => {}
            }
            if is_own && matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                return Ok(data);
            }
        }
        Err(io::Error::other("the response does not end"))
    }
}
