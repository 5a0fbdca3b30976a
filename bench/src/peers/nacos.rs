//! Nacos clients for Rollcall and r-nacos: Nacos 2 over gRPC, and heartbeats over HTTP.
//!
//! The published value is split across the metadata of a service's instances. The server pushes the
//! whole service on a stream, and clients acknowledge each push.

pub(crate) mod config;

use std::collections::BTreeMap;
use std::io;

use serde_json::{Value as Json, json};

use super::http2::{
    ACK, DATA, END_STREAM, Frame, GO_AWAY, HEADERS, PING, RESET, SETTINGS, call, first_frame,
    first_message, frame, message, preface,
};
use super::{LatestValue, PUBLISHER, PubSubProtocol, Received, invalid};
use crate::harness::clients::Address;
use crate::harness::request_load::RequestProtocol;
use crate::harness::target::Target;

const SERVICE: &str = "com.example.Fanout";
const GROUP: &str = "DEFAULT_GROUP";
/// The push stream, which is the first stream of every connection.
const PUSH_STREAM: u32 = 1;
/// Clients of one service.
#[derive(Debug, Default)]
pub(super) struct Nacos {
    newest: LatestValue,
    /// How many instances the service has.
    instances: usize,
    connections: Vec<Connection>,
}

#[derive(Debug, Default)]
struct Connection {
    /// Whether the server has registered the connection. Until then it refuses every request.
    is_open: bool,
    /// Requests held back until the connection is open.
    waiting: Vec<u8>,
    calls: u32,
    /// The unparsed data of each stream.
    data: BTreeMap<u32, Vec<u8>>,
}

impl Connection {
    /// Appends the request as a unary call, or holds it back until the connection is open.
    fn write_request(&mut self, kind: &str, request: &Json, out: &mut Vec<u8>) {
        self.calls += 1;
        let stream = PUSH_STREAM + 2 * self.calls;
        let out = if self.is_open { out } else { &mut self.waiting };
        call(stream, "/Request/request", out);
        message(stream, &payload(kind, request), true, out);
    }

    /// Handles the response headers or trailers of a call.
    fn on_headers(&mut self, frame: &Frame<'_>, out: &mut Vec<u8>) -> io::Result<Received> {
        let has_started = self.data.contains_key(&frame.stream);
        if frame.has(END_STREAM) {
            if frame.stream == PUSH_STREAM || !has_started {
                return Err(invalid(format!("call {} failed", frame.stream)));
            }
            self.data.remove(&frame.stream);
            return Ok(Received::Nothing);
        }
        self.data.insert(frame.stream, Vec::new());
        if frame.stream == PUSH_STREAM {
            self.is_open = true;
            out.append(&mut self.waiting);
        }
        Ok(Received::Nothing)
    }

    fn on_data(
        &mut self,
        newest: &LatestValue,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> io::Result<Received> {
        let data = self.data.entry(frame.stream).or_default();
        data.extend_from_slice(frame.payload);
        let mut received = Received::Nothing;
        let mut consumed = 0;
        while let Some((bytes, len)) = first_message(&data[consumed..]) {
            let (kind, body) = fields_of(bytes)?;
            match on_message(newest, kind, body, out)? {
                Received::Nothing => {}
                counts => received = counts,
            }
            consumed += len;
        }
        data.drain(..consumed);
        Ok(received)
    }
}

impl Nacos {
    /// Creates clients for a service with the given number of instances.
    pub(super) fn new(instances: usize) -> Self {
        Self {
            instances,
            ..Self::default()
        }
    }

    fn open(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.connections
            .resize_with(connection + 1, Connection::default);
        open(out);
    }

    /// Appends the registration of all instances, each with its part of `text`, if given.
    fn register(&mut self, text: Option<&str>, out: &mut Vec<u8>) {
        let part = |number: usize| {
            let text = text?;
            let len = text.len().div_ceil(self.instances);
            let from = (number * len).min(text.len());
            Some(&text[from..text.len().min(from + len)])
        };
        let instances = (0..self.instances).map(|number| {
            let metadata = part(number).map_or_else(|| json!({}), |part| json!({ "text": part }));
            instance(number, SERVICE, metadata)
        });
        let instances: Vec<_> = instances.collect();
        let mut request = json!({
            "module": "naming", "requestId": "2", "namespace": "public", "serviceName": SERVICE, "groupName": GROUP,
        });
        let kind = match &instances[..] {
            [one] => {
                request["type"] = "registerInstance".into();
                request["instance"] = one.clone();
                "InstanceRequest"
            }
            _ => {
                request["type"] = "batchRegisterInstance".into();
                request["instances"] = instances.into();
                "BatchInstanceRequest"
            }
        };
        self.connections[PUBLISHER].write_request(kind, &request, out);
    }
}

impl PubSubProtocol for Nacos {
    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.open(PUBLISHER, out);
        // Metadata from an instance's first registration is kept forever. Register without any, so
        // that it can change later.
        self.register(None, out);
    }

    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        self.open(subscriber, out);
        let request = json!({
            "module": "naming", "requestId": "1", "namespace": "public", "serviceName": SERVICE, "groupName": GROUP,
            "subscribe": true, "clusters": "",
        });
        self.connections[subscriber].write_request("SubscribeServiceRequest", &request, out);
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        self.newest.set(change, text);
        self.register(Some(text), out);
    }

    /// The server probes a client after 20 s of silence and drops it 3 s later.
    fn must_ping(&self) -> bool {
        true
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        let request = json!({"module": "internal", "requestId": "3"});
        self.connections[PUBLISHER].write_request("HealthCheckRequest", &request, out);
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        let Some((incoming, len)) = first_frame(bytes)? else {
            return Ok(None);
        };
        let at = &mut self.connections[connection];
        let received = match incoming.kind {
            HEADERS => at.on_headers(&incoming, out)?,
            DATA => at.on_data(&self.newest, &incoming, out)?,
            SETTINGS | PING if !incoming.has(ACK) => {
                let back = if incoming.kind == PING {
                    incoming.payload
                } else {
                    &[]
                };
                frame(incoming.kind, ACK, 0, back, out);
                Received::Nothing
            }
            RESET | GO_AWAY => {
                return Err(invalid(format!(
                    "the server ended call {}: {:?}",
                    incoming.stream, incoming.payload
                )));
            }
            _ => Received::Nothing,
        };
        Ok(Some((received, len)))
    }
}

fn on_message(
    newest: &LatestValue,
    kind: &[u8],
    body: &[u8],
    out: &mut Vec<u8>,
) -> io::Result<Received> {
    if kind == b"NotifySubscriberRequest" {
        return on_push(newest, body, out);
    }
    let json: Json = serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    match kind {
        b"ClientDetectionRequest" => {
            write_response("ClientDetectionResponse", &json, out);
            Ok(Received::Nothing)
        }
        _ if json["resultCode"] != 200 => Err(invalid(json.to_string())),
        b"SubscribeServiceResponse" => Ok(Received::Ready(0)),
        b"HealthCheckResponse" => Ok(Received::Pong),
        b"InstanceResponse" | b"BatchInstanceResponse" => Ok(Received::Nothing),
        _ => Ok(Received::Wrong),
    }
}

/// Scans a push for the relevant fields. Parsing all of it would take longer than the server needs
/// to send it.
fn on_push(newest: &LatestValue, body: &[u8], out: &mut Vec<u8>) -> io::Result<Received> {
    let number = after_marker(br#""requestId":""#, body).map_or("", |it| until_quote(it));
    write_response(
        "NotifySubscriberResponse",
        &json!({ "requestId": number }),
        out,
    );
    let mut expected = &newest.text[..];
    let mut rest = body;
    while let Some(found) = after_marker(br#""text":""#, rest) {
        let text = until_quote(found);
        let Some(left) = expected.strip_prefix(text.as_bytes()) else {
            return Ok(Received::Wrong);
        };
        (expected, rest) = (left, &found[text.len()..]);
    }
    let version = after_marker(br#""lastRefTime":"#, body).unwrap_or_default();
    let digits = version.iter().take_while(|byte| byte.is_ascii_digit());
    let version = std::str::from_utf8(&version[..digits.count()]).ok();
    Ok(match version.and_then(|version| version.parse().ok()) {
        Some(version) if expected.is_empty() => Received::Value(version),
        _ => Received::Wrong,
    })
}

fn after_marker<'a>(text: &[u8], bytes: &'a [u8]) -> Option<&'a [u8]> {
    let at = memchr::memmem::find(bytes, text)?;
    Some(&bytes[at + text.len()..])
}

fn until_quote(bytes: &[u8]) -> &str {
    let end = memchr::memchr(b'"', bytes).unwrap_or(bytes.len());
    std::str::from_utf8(&bytes[..end]).unwrap_or_default()
}

/// Appends the connection preface and the setup request.
fn open(out: &mut Vec<u8>) {
    preface(out);
    call(PUSH_STREAM, "/BiRequestStream/requestBiStream", out);
    let setup = json!({"module": "internal", "clientVersion": "Nacos-Rust-Client:v1", "tenant": "", "labels": {}});
    let setup = payload("ConnectionSetupRequest", &setup);
    message(PUSH_STREAM, &setup, false, out);
}

/// Builds the JSON of an instance registration.
fn instance(number: usize, service: &str, metadata: Json) -> Json {
    json!({
        "ip": format!("10.0.0.{}", number + 10), "port": 12200, "weight": 1.0, "healthy": true, "enabled": true, "ephemeral": true,
        "clusterName": "DEFAULT", "serviceName": service, "metadata": metadata,
    })
}

/// Appends the response to a server request.
fn write_response(kind: &str, request: &Json, out: &mut Vec<u8>) {
    let response = json!({"resultCode": 200, "errorCode": 0, "success": true, "requestId": request["requestId"]});
    message(PUSH_STREAM, &payload(kind, &response), false, out);
}

/// Encodes a Nacos `Payload`. Field 2 is the metadata, with the type in its field 3. Field 3 is the
/// body, with the JSON in its field 2.
fn payload(kind: &str, json: &Json) -> Vec<u8> {
    let (mut metadata, mut body, mut out) = (Vec::new(), Vec::new(), Vec::new());
    field(3, kind.as_bytes(), &mut metadata);
    field(2, json.to_string().as_bytes(), &mut body);
    field(2, &metadata, &mut out);
    field(3, &body, &mut out);
    out
}

/// Extracts the type and the JSON body of a payload.
fn fields_of(payload: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let metadata = find(2, payload)?;
    let body = find(3, payload)?;
    Ok((find(3, metadata)?, find(2, body)?))
}

/// Appends a length-delimited protobuf field.
fn field(number: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(number << 3 | LENGTH_DELIMITED);
    let mut len = bytes.len();
    while len >= 0x80 {
        out.push(u8::try_from(len & 0x7f).expect("seven bits") | 0x80);
        len >>= 7;
    }
    out.push(u8::try_from(len).expect("seven bits"));
    out.extend_from_slice(bytes);
}

/// The protobuf wire type of length-delimited fields.
const LENGTH_DELIMITED: u8 = 2;

/// Returns the first field with the given number. All fields before it must be length-delimited.
fn find(field_number: u8, mut message: &[u8]) -> io::Result<&[u8]> {
    while let Some((&tag, rest)) = message.split_first() {
        let mut len = 0;
        let mut digits = 0;
        for &byte in rest {
            len |= usize::from(byte & 0x7f) << (7 * digits).min(usize::BITS - 1);
            digits += 1;
            if byte < 0x80 {
                break;
            }
        }
        let start = digits as usize;
        let bytes = rest.get(start..start.saturating_add(len));
        let Some(bytes) = bytes.filter(|_| tag & 7 == LENGTH_DELIMITED) else {
            return Err(invalid("a message of another form"));
        };
        if tag >> 3 == field_number {
            return Ok(bytes);
        }
        message = &rest[start + len..];
    }
    Ok(&[])
}

/// Clients that re-register an instance with a different value each time. Requests are prepared,
/// and only a few digits change.
#[derive(Debug)]
pub(crate) struct Registrations {
    connections: Vec<RegistrationConnection>,
}

#[derive(Debug)]
struct RegistrationConnection {
    /// A complete encoded call. The stream id appears in both frame headers.
    call: Vec<u8>,
    streams_at: [usize; 2],
    number_at: usize,
    calls: u32,
    is_open: bool,
    /// Whether a request is waiting for the connection to open.
    has_pending_request: bool,
}

/// The placeholder for the changing digits.
const NUMBER: &str = "0000000000";
/// The offset of the stream id in a frame header.
const STREAM_AT: usize = 5;

impl Registrations {
    /// Creates the connections, each with its own service.
    pub(crate) fn new(connections: usize) -> Self {
        let connections = (0..connections).map(|number| {
            let service = format!("com.example.Registration{number}");
            let request = json!({
                "module": "naming", "requestId": "2", "namespace": "public", "serviceName": service, "groupName": GROUP,
                "type": "registerInstance", "instance": instance(0, &service, json!({ "text": NUMBER })),
            });
            let mut bytes = Vec::new();
            call(0, "/Request/request", &mut bytes);
            let second = bytes.len();
            message(0, &payload("InstanceRequest", &request), true, &mut bytes);
            let number_at = bytes.windows(NUMBER.len()).position(|it| it == NUMBER.as_bytes());
            RegistrationConnection {
                streams_at: [STREAM_AT, second + STREAM_AT],
                number_at: number_at.expect("it was written there"),
                call: bytes,
                calls: 0,
                is_open: false,
                has_pending_request: false,
            }
        });
        Self {
            connections: connections.collect(),
        }
    }
}

impl RegistrationConnection {
    fn write_request(&mut self, out: &mut Vec<u8>) {
        self.calls += 1;
        let (stream, number) = (PUSH_STREAM + 2 * self.calls, format!("{:010}", self.calls));
        for at in self.streams_at {
            self.call[at..][..4].copy_from_slice(&stream.to_be_bytes());
        }
        self.call[self.number_at..][..NUMBER.len()].copy_from_slice(number.as_bytes());
        out.extend_from_slice(&self.call);
    }
}

impl RequestProtocol for Registrations {
    fn address(target: &Target) -> io::Result<Address> {
        Ok(target.address)
    }

    fn write_handshake(&mut self, _: usize, out: &mut Vec<u8>) {
        open(out);
    }

    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        let at = &mut self.connections[connection];
        if at.is_open {
            at.write_request(out);
        } else {
            at.has_pending_request = true;
        }
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>> {
        let Some((incoming, len)) = first_frame(bytes)? else {
            return Ok(None);
        };
        let at = &mut self.connections[connection];
        let is_response = incoming.kind == DATA && incoming.stream != PUSH_STREAM;
        match incoming.kind {
            HEADERS if incoming.stream == PUSH_STREAM => {
                at.is_open = true;
                if std::mem::take(&mut at.has_pending_request) {
                    at.write_request(out);
                }
            }
            DATA if is_response && !contains(incoming.payload, br#""resultCode":200"#) => {
                let body = String::from_utf8_lossy(incoming.payload);
                return Err(invalid(format!("a registration is refused: {body}")));
            }
            SETTINGS | PING if !incoming.has(ACK) => {
                let back = if incoming.kind == PING {
                    incoming.payload
                } else {
                    &[]
                };
                frame(incoming.kind, ACK, 0, back, out);
            }
            RESET | GO_AWAY => return Err(invalid("the server ended a call")),
            _ => {}
        }
        Ok(Some((len, is_response)))
    }
}

fn contains(bytes: &[u8], text: &[u8]) -> bool {
    memchr::memmem::find(bytes, text).is_some()
}

/// Clients that send instance heartbeats over persistent HTTP connections.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    requests: Vec<Vec<u8>>,
}

impl Heartbeats {
    /// Creates the connections, each for a different instance of one service.
    pub(crate) fn new(connections: usize) -> Self {
        let beat = |number: usize| {
            let beat = format!(
                "%7B%22serviceName%22%3A%22G%40%40shop%22%2C%22ip%22%3A%2210.0.0.{}%22%2C%22port%22%3A80%2C%22weight%22%3A1%2C%22cluster%22%3A%22DEFAULT%22%2C%22metadata%22%3A%7B%7D%2C%22scheduled%22%3Atrue%7D",
                number + 1
            );
            let path = format!(
                "/nacos/v1/ns/instance/beat?namespaceId=public&serviceName=G%40%40shop&beat={beat}"
            );
            format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
                .into_bytes()
        };
        Self {
            requests: (0..connections).map(beat).collect(),
        }
    }
}

impl RequestProtocol for Heartbeats {
    fn address(target: &Target) -> io::Result<Address> {
        target.address_of_nacos_http()
    }

    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.requests[connection]);
    }

    fn parse_message(
        &mut self,
        _: usize,
        bytes: &[u8],
        _: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>> {
        let Some(head) = bytes.windows(4).position(|it| it == b"\r\n\r\n") else {
            return Ok(None);
        };
        let text = String::from_utf8_lossy(&bytes[..head]).to_ascii_lowercase();
        let len = text
            .lines()
            .find_map(|line| line.strip_prefix("content-length:"));
        let len = len.and_then(|len| len.trim().parse::<usize>().ok());
        let len = len.ok_or_else(|| invalid("an answer without a length"))?;
        let Some(body) = bytes.get(head + 4..head + 4 + len) else {
            return Ok(None);
        };
        if contains(body, b"clientBeatInterval") {
            Ok(Some((head + 4 + len, true)))
        } else {
            Err(invalid(String::from_utf8_lossy(body)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(text: &str) -> Vec<u8> {
        let service = json!({"lastRefTime": 42, "hosts": [{"metadata": {"text": text}}]});
        let request = json!({"requestId": "9", "serviceInfo": service});
        let mut out = Vec::new();
        message(
            PUSH_STREAM,
            &payload("NotifySubscriberRequest", &request),
            false,
            &mut out,
        );
        out
    }

    #[test]
    fn a_push_in_several_frames_is_one_delivery_and_acknowledged() {
        let long = "x".repeat(20_000);
        let mut nacos = Nacos::new(1);
        nacos.open(1, &mut Vec::new());
        nacos.publish(7, &long, &mut Vec::new());
        let bytes = push(&long);
        let mut acknowledged = Vec::new();

        let (first, at) = nacos
            .parse_message(1, &bytes, &mut acknowledged)
            .expect("no fault")
            .expect("a whole frame");
        assert_eq!((first, acknowledged.len()), (Received::Nothing, 0));
        let second = nacos.parse_message(1, &bytes[at..], &mut acknowledged);

        assert_eq!(
            second.expect("no fault"),
            Some((Received::Value(42), bytes.len() - at))
        );
        let (frame, _) = first_frame(&acknowledged)
            .expect("no fault")
            .expect("an answer");
        let (response, _) = first_message(frame.payload).expect("a message");
        assert_eq!(
            fields_of(response).expect("no fault").0,
            b"NotifySubscriberResponse"
        );
    }

    #[test]
    fn no_request_is_sent_before_the_connection_is_open() {
        let mut nacos = Nacos::new(1);
        let mut output = Vec::new();
        nacos.write_handshake(&mut output);
        let greeted = output.len();
        nacos.ping(&mut output);
        assert_eq!(output.len(), greeted);

        let mut headers = Vec::new();
        frame(HEADERS, 0, PUSH_STREAM, &[], &mut headers);
        let received = nacos
            .parse_message(PUBLISHER, &headers, &mut output)
            .expect("no fault");

        assert_eq!(received, Some((Received::Nothing, headers.len())));
        assert!(output.len() > greeted);
    }
}
