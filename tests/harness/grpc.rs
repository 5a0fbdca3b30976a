//! A raw client of the Nacos gRPC API. It answers the server's requests in the background, as the SDKs do.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value as Json, json};

use crate::WAIT_TIMEOUT;

/// What an HTTP/2 client sends first.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The frame type for content.
pub const DATA: u8 = 0;
/// The frame type for headers and trailers.
pub const HEADERS: u8 = 1;
/// The frame type that aborts a stream.
pub const RST_STREAM: u8 = 3;
/// The frame type for settings.
pub const SETTINGS: u8 = 4;
/// The frame type that the peer echoes.
pub const PING: u8 = 6;
/// The frame type that announces a close.
pub const GO_AWAY: u8 = 7;
/// The frame type that grants window.
pub const WINDOW_UPDATE: u8 = 8;
/// The flag of a sender's last frame on a stream.
pub const END_STREAM: u8 = 1;
/// The flag of the last frame of a header block.
pub const END_HEADERS: u8 = 4;
/// The flag of the response to settings or to a ping.
pub const ACK: u8 = 1;
const FRAME_BYTES_MAX: usize = 16_384;
/// The window of a new connection.
pub const WINDOW_DEFAULT: u32 = 65_535;
const WINDOW_MAX: u32 = (1 << 31) - 1;
/// The stream on which the server sends requests.
pub const PUSH_STREAM: u32 = 1;

/// One connection. It closes on drop.
#[derive(Debug)]
pub struct NacosGrpcClient {
    /// The access token for further calls.
    pub token: Option<String>,
    writer: Writer,
    last_stream: u32,
    omits_ids: Arc<AtomicBool>,
    responses: Receiver<(String, Json)>,
    pushes: Receiver<Json>,
    resets: Receiver<Json>,
    notifications: Receiver<Json>,
}

impl NacosGrpcClient {
    /// Connects and opens the client's stream.
    pub fn connect(server: SocketAddr) -> Self {
        Self::connect_as(server, "raw")
    }

    /// Connects and opens the stream of a client of this application.
    pub fn connect_as(server: SocketAddr, app: &str) -> Self {
        let client = Self::connect_without_stream(server);
        client.open_stream();
        client.set_up(app);
        client
    }

    /// Connects and opens the stream of a client that reports this `clientVersion`.
    pub fn connect_with_sdk(server: SocketAddr, version: &str) -> Self {
        let client = Self::connect_without_stream(server);
        client.open_stream();
        client.set_up_with_sdk("raw", version);
        client
    }

    /// Connects and opens the stream of a client that declares this address and tag for gray releases.
    /// Either may be empty.
    pub fn connect_declaring(server: SocketAddr, address: &str, tag: &str) -> Self {
        let client = Self::connect_without_stream(server);
        client.open_stream();
        client.set_up_declaring(address, tag);
        client
    }

    /// Introduces the client on its stream, with this address and tag.
    pub fn set_up_declaring(&self, address: &str, tag: &str) {
        let setup = json!({"clientVersion": "raw", "labels": {"app_Vipserver-Tag": tag}});
        let metadata = [field(3, b"ConnectionSetupRequest"), field(8, address.as_bytes())];
        self.writer.send(&frame(DATA, 0, PUSH_STREAM, &message(&metadata.concat(), &setup)));
    }

    /// Opens the stream on which the server sends requests.
    pub fn open_stream(&self) {
        let head = head(PUSH_STREAM, "/BiRequestStream/requestBiStream");
        self.writer.send(&head);
    }

    /// Introduces the client on its stream.
    pub fn set_up(&self, app: &str) {
        self.set_up_with_sdk(app, "raw");
    }

    fn set_up_with_sdk(&self, app: &str, version: &str) {
        let setup = json!({"clientVersion": version, "labels": {"AppName": app}});
        let setup = encode("ConnectionSetupRequest", &setup, None);
        self.writer.send(&frame(DATA, 0, PUSH_STREAM, &setup));
    }

    /// Connects like a proxy that uses a connection for each call.
    pub fn connect_without_stream(server: SocketAddr) -> Self {
        Self::try_connect(server).expect("the gRPC port accepts connections")
    }

    /// Connects without a stream. Returns `None` if a reset arrives first.
    pub fn try_connect(server: SocketAddr) -> Option<Self> {
        let socket = TcpStream::connect(server).ok()?;
        socket.set_nodelay(true).expect("a socket");
        let writer = Writer(Arc::new(Mutex::new(socket.try_clone().expect("a socket"))));
        writer.send(&preface_with_open_windows());
        let (response_sender, responses) = mpsc::channel();
        let (push_sender, pushes) = mpsc::channel();
        let (reset_sender, resets) = mpsc::channel();
        let (notification_sender, notifications) = mpsc::channel();
        let omits_ids = Arc::default();
        let reader = Reader {
            omits_ids: Arc::clone(&omits_ids),
            socket,
            writer: writer.clone(),
            responses: response_sender,
            pushes: push_sender,
            resets: reset_sender,
            notifications: notification_sender,
        };
        thread::spawn(move || reader.run());
        Some(Self {
            token: None,
            writer,
            last_stream: PUSH_STREAM,
            omits_ids,
            responses,
            pushes,
            resets,
            notifications,
        })
    }

    /// Makes a call and returns the response. That is null if the call or the connection ends without one.
    pub fn call(&mut self, kind: &str, body: &Json) -> Json {
        self.start_call(kind, body);
        self.response()
    }

    /// Sends a call without waiting for its response.
    pub fn start_call(&mut self, kind: &str, body: &Json) {
        let bytes = self.encode_call(kind, body);
        self.writer.send(&bytes);
    }

    /// Sends calls in one write, so that they overlap. Returns their responses in the same order.
    pub fn call_at_once(&mut self, calls: &[(&str, Json)]) -> Vec<Json> {
        let mut bytes = Vec::new();
        for (number, (kind, body)) in calls.iter().enumerate() {
            let mut body = body.clone();
            body["requestId"] = format!("{number:05}").into();
            bytes.extend(self.encode_call(kind, &body));
        }
        self.writer.send(&bytes);
        let mut responses: Vec<_> = calls.iter().map(|_| self.response()).collect();
        responses.sort_by_key(|it| it["requestId"].to_string());
        responses
    }

    fn encode_call(&mut self, kind: &str, body: &Json) -> Vec<u8> {
        self.last_stream += 2;
        let message = encode(kind, body, self.token.as_deref());
        let mut bytes = head(self.last_stream, "/Request/request");
        let mut chunks = message.chunks(FRAME_BYTES_MAX).peekable();
        while let Some(chunk) = chunks.next() {
            let flags = chunks.peek().map_or(END_STREAM, |_| 0);
            bytes.extend(frame(DATA, flags, self.last_stream, chunk));
        }
        bytes
    }

    /// Waits for the response to the call that was started.
    pub fn response(&self) -> Json {
        self.typed_response().1
    }

    /// Like [`Self::response`], with the type of the response.
    pub fn typed_response(&self) -> (String, Json) {
        receive(&self.responses).unwrap_or_default()
    }

    /// Waits for a `ConnectResetRequest`. Returns `None` once the connection has ended.
    pub fn next_reset(&self) -> Option<Json> {
        receive(&self.resets)
    }

    /// The gRPC address to which the server has redirected this client, if it has.
    pub fn redirected_to(&self) -> Option<SocketAddr> {
        let reset = self.resets.try_recv().ok()?;
        let port: u16 = reset["serverPort"].as_str()?.parse().ok()?;
        let ip = reset["serverIp"].as_str()?.parse().ok()?;
        Some(SocketAddr::new(ip, port + 1_000))
    }

    /// Registers an ephemeral instance, such as `{"ip": "10.0.0.1", "port": 80}`.
    pub fn register(&mut self, service: &str, instance: &Json) -> Json {
        let body =
            json!({"serviceName": service, "type": "registerInstance", "instance": instance});
        self.call("InstanceRequest", &body)
    }

    /// Deregisters an ephemeral instance.
    pub fn deregister(&mut self, service: &str, instance: &Json) -> Json {
        let body =
            json!({"serviceName": service, "type": "deregisterInstance", "instance": instance});
        self.call("InstanceRequest", &body)
    }

    /// Subscribes to a service in the default group.
    pub fn subscribe(&mut self, service: &str) -> Json {
        let body = json!({"serviceName": service, "subscribe": true, "clusters": ""});
        self.call("SubscribeServiceRequest", &body)
    }

    /// Acknowledges further lists without their `requestId`, as the Node SDK does.
    pub fn omit_request_ids(&self) {
        self.omits_ids.store(true, Ordering::Relaxed);
    }

    /// Waits for the next pushed `serviceInfo`. Returns `None` once the connection has ended.
    pub fn next_push(&self) -> Option<Json> {
        receive(&self.pushes)
    }

    /// Reads pushes until one lists exactly the instances with these ports, given in ascending order.
    pub fn wait_for_ports(&self, ports: &[u16]) {
        crate::eventually(&format!("a push lists the ports {ports:?}"), || {
            let push = self.next_push().expect("the connection is open");
            let hosts = push["hosts"].as_array().expect("a list").iter();
            let mut listed: Vec<_> = hosts.map(|host| host["port"].clone()).collect();
            listed.sort_by_key(Json::as_u64);
            listed == ports
        });
    }

    /// Waits for the next `ConfigChangeNotifyRequest` or message of a fuzzy watch, which is not acknowledged in the background.
    /// Returns `None` once the connection has ended.
    pub fn next_notification(&self) -> Option<Json> {
        receive(&self.notifications)
    }

    /// Acknowledges such a notification.
    pub fn acknowledge(&self, notification: &Json) {
        let response = json!({"requestId": notification["requestId"], "resultCode": 200});
        let response = encode("ConfigChangeNotifyResponse", &response, None);
        self.writer.send(&frame(DATA, 0, PUSH_STREAM, &response));
    }
}

impl Drop for NacosGrpcClient {
    fn drop(&mut self) {
        // The server may have closed it already.
        let _ = self.writer.0.lock().map(|it| it.shutdown(Shutdown::Both));
    }
}

fn receive<T>(messages: &Receiver<T>) -> Option<T> {
    match messages.recv_timeout(WAIT_TIMEOUT) {
        Err(RecvTimeoutError::Timeout) => panic!("the gRPC server is silent"),
        received => received.ok(),
    }
}

#[derive(Clone, Debug)]
struct Writer(Arc<Mutex<TcpStream>>);

impl Writer {
    /// If the connection has ended, the reader reports it.
    fn send(&self, bytes: &[u8]) {
        let _ = self.0.lock().map(|mut socket| socket.write_all(bytes));
    }
}

struct Reader {
    omits_ids: Arc<AtomicBool>,
    socket: TcpStream,
    writer: Writer,
    responses: Sender<(String, Json)>,
    pushes: Sender<Json>,
    resets: Sender<Json>,
    notifications: Sender<Json>,
}

impl Reader {
    /// Reads until the connection ends.
    fn run(mut self) -> io::Result<()> {
        let mut received = BTreeMap::<u32, Vec<u8>>::new();
        let mut ended = BTreeSet::from([PUSH_STREAM]);
        loop {
            let mut header = [0; 9];
            self.socket.read_exact(&mut header)?;
            let [l0, l1, l2, kind, flags, stream @ ..] = header;
            let stream = u32::from_be_bytes(stream);
            let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
            self.socket.read_exact(&mut payload)?;
            match kind {
                SETTINGS if flags & ACK == 0 => self.writer.send(&frame(SETTINGS, ACK, 0, &[])),
                PING if flags & ACK == 0 => self.writer.send(&frame(PING, ACK, 0, &payload)),
                DATA => received.entry(stream).or_default().extend(payload),
                _ => {}
            }
            while let Some((_, request)) = take_message(received.entry(PUSH_STREAM).or_default()) {
                self.on_request(request);
            }
            let has_ended = kind == RST_STREAM || kind == HEADERS && flags & END_STREAM != 0;
            if has_ended && ended.insert(stream) {
                let response = take_message(&mut received.remove(&stream).unwrap_or_default());
                let _ = self.responses.send(response.unwrap_or_default());
            }
        }
    }

    fn on_request(&self, mut request: Json) {
        if request.get("serverIp").is_some() {
            return drop(self.resets.send(request));
        }
        if request["module"] == "config" || request.get("syncType").is_some() {
            return drop(self.notifications.send(request));
        }
        let list = request.get_mut("serviceInfo").map(Json::take);
        let kind = match list {
            Some(_) => "NotifySubscriberResponse",
            None => "ClientDetectionResponse",
        };
        let mut response = json!({"resultCode": 200});
        if !self.omits_ids.load(Ordering::Relaxed) {
            response["requestId"] = request["requestId"].take();
        }
        let response = encode(kind, &response, None);
        self.writer.send(&frame(DATA, 0, PUSH_STREAM, &response));
        if let Some(list) = list {
            let _ = self.pushes.send(list);
        }
    }
}

/// The first bytes of a client that never has to grant more window.
pub fn preface_with_open_windows() -> Vec<u8> {
    let initial_window = [&[0, 4][..], &WINDOW_MAX.to_be_bytes()].concat();
    let increment = (WINDOW_MAX - WINDOW_DEFAULT).to_be_bytes();
    [PREFACE, &frame(SETTINGS, 0, 0, &initial_window), &frame(WINDOW_UPDATE, 0, 0, &increment)]
        .concat()
}

/// An HTTP/2 frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = length_of(payload);
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn length_of(bytes: &[u8]) -> [u8; 4] {
    let length = u32::try_from(bytes.len()).expect("a small message");
    length.to_be_bytes()
}

/// The HEADERS frame of a call, with names from HPACK's static table.
pub fn head(stream: u32, path: &str) -> Vec<u8> {
    let literal = |text: &str| [&length_of(text.as_bytes())[3..], text.as_bytes()].concat();
    let block = [
        &[0x83, 0x86, 0x04][..],
        &literal(path),
        &[0x01],
        &literal("localhost"),
        &[0x0f, 0x10],
        &literal("application/grpc"),
    ];
    frame(HEADERS, END_HEADERS, stream, &block.concat())
}

/// A length-delimited Protocol Buffers field.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![number << 3 | 2], value.len());
    while length > 0x7f {
        bytes.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    bytes.push(length.to_le_bytes()[0]);
    bytes.extend(value);
    bytes
}

/// A Nacos payload as a gRPC message.
pub fn encode(kind: &str, body: &Json, token: Option<&str>) -> Vec<u8> {
    let mut metadata = field(3, kind.as_bytes());
    if let Some(token) = token {
        let header = [field(1, b"accessToken"), field(2, token.as_bytes())];
        metadata.extend(field(7, &header.concat()));
    }
    message(&metadata, body)
}

fn message(metadata: &[u8], body: &Json) -> Vec<u8> {
    let body = field(2, body.to_string().as_bytes());
    let payload = [field(2, metadata), field(3, &body)].concat();
    [&[0][..], &length_of(&payload), &payload].concat()
}

/// Removes the first gRPC message if it is complete, and returns its type and its JSON body.
fn take_message(bytes: &mut Vec<u8>) -> Option<(String, Json)> {
    let [_, length @ ..] = *bytes.first_chunk::<5>()?;
    let end = 5 + u32::from_be_bytes(length) as usize;
    let payload = bytes.get(5..end)?;
    let body = serde_json::from_slice(find_field(find_field(payload, 3), 2));
    let kind = String::from_utf8_lossy(find_field(find_field(payload, 2), 3)).into_owned();
    bytes.drain(..end);
    Some((kind, body.expect("a JSON body")))
}

/// The value of a field in a message that has only length-delimited fields.
fn find_field(mut message: &[u8], number: u8) -> &[u8] {
    loop {
        let (tag, rest) = message.split_first().expect("the field is present");
        let digits = 1 + rest.iter().take_while(|byte| **byte > 0x7f).count();
        let length = rest[..digits].iter().rev();
        let length = length.fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
        let (value, rest) = rest[digits..].split_at(length);
        if tag >> 3 == number {
            return value;
        }
        message = rest;
    }
}
