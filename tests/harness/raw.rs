//! A Bolt client on a plain socket, which sends exactly what a test specifies and records every
//! frame.
//!
//! It controls how pushes are acknowledged, when it reads and which port it connects from. No
//! third-party client allows that.

use std::collections::{BTreeSet, VecDeque};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::WAIT_TIMEOUT;
use crate::frame::{Frame, FrameKind, HEARTBEAT};
use crate::hessian::Value;
use crate::messages::{self, List, PushedConfig, RegisterResult, Registration};
use crate::text::Text;
use crate::waiting::timeout_report;

/// How a raw client responds to a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    /// A successful result.
    Success,
    /// A failed result.
    Failure,
    /// A Bolt error status.
    Error,
    /// No response.
    Never,
}

/// The size of one read.
const CHUNK_BYTES: u32 = 64 << 10;

/// A connection to a session.
#[derive(Debug)]
pub struct RawClient {
    stream: TcpStream,
    bytes: Vec<u8>,
    /// The number of leading bytes of `bytes` that are already decoded.
    decoded_bytes: usize,
    received: VecDeque<Frame>,
    next_id: u32,
    is_closed: bool,
    /// The pause after each 64 KiB read.
    read_pause: Duration,
    /// How pushes are acknowledged.
    pub acknowledge: Acknowledge,
}

impl RawClient {
    /// Connects from an ephemeral port.
    pub fn connect(session: SocketAddr) -> Self {
        Self::try_connect(session).expect("the Bolt port is open")
    }

    /// Connects from this local address, such as another one in 127.0.0.0/8.
    pub fn connect_from(ip: IpAddr, session: SocketAddr) -> Self {
        let socket = Socket::new(Domain::for_address(session), Type::STREAM, None);
        let socket = socket.expect("a socket");
        let bound = socket.bind(&SocketAddr::new(ip, 0).into());
        let connected = bound.and_then(|()| socket.connect(&session.into()));
        connected.expect("the Bolt port is open");
        Self::from_stream(socket.into()).expect("a connected socket")
    }

    /// Retries until one of these sessions accepts the connection.
    pub fn reconnect(sessions: &[SocketAddr]) -> Self {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            for &session in sessions {
                match Self::try_connect(session) {
                    Ok(client) => return client,
                    Err(error) => assert!(Instant::now() < deadline, "{session}: {error}"),
                }
            }
            // Pause between attempts, as a real client does.
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Tries to connect. A session at its connection limit may close the connection before the
    /// setup here completes.
    pub fn try_connect(session: SocketAddr) -> std::io::Result<Self> {
        Self::from_stream(TcpStream::connect_timeout(&session, WAIT_TIMEOUT)?)
    }

    /// Connects a slow reader with a small receive buffer, limited to `bytes_per_second`.
    pub fn connect_slowly(session: SocketAddr, bytes_per_second: u32) -> Self {
        let socket = Socket::new(Domain::for_address(session), Type::STREAM, None);
        let socket = socket.expect("a descriptor is left");
        socket.set_recv_buffer_size(64 << 10).expect("a socket");
        socket.connect(&session.into()).expect("the Bolt port is open");
        let client = Self::from_stream(socket.into()).expect("a socket");
        let read_pause = Duration::from_secs(1) * CHUNK_BYTES / bytes_per_second;
        Self { read_pause, ..client }
    }

    fn from_stream(stream: TcpStream) -> std::io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            bytes: Vec::new(),
            decoded_bytes: 0,
            received: VecDeque::new(),
            next_id: 0,
            is_closed: false,
            read_pause: Duration::ZERO,
            acknowledge: Acknowledge::Success,
        })
    }

    /// The client address that the session sees.
    pub fn address(&self) -> SocketAddr {
        self.stream.local_addr().expect("a connected socket")
    }

    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the session reads");
    }

    /// Sends raw bytes to a session that may already have closed the connection.
    pub fn try_send_bytes(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends a request and returns its ID.
    pub fn send(&mut self, message: &Value) -> u32 {
        let frame = self.request(message);
        self.send_bytes(&frame.encode());
        frame.id
    }

    /// Builds a request frame with the next ID.
    pub fn request(&mut self, message: &Value) -> Frame {
        let Value::Object(class, _) = message else { panic!("{message:?} is no message") };
        self.next_id += 1;
        Frame::request(self.next_id, class, message.encode())
    }

    /// Sends a registration and waits for the response.
    pub fn register(&mut self, message: &Value) -> RegisterResult {
        let id = self.send(message);
        self.registered(id)
    }

    /// Sends a registration and expects success.
    pub fn register_ok(&mut self, message: &Value) {
        let answer = self.register(message);
        assert!(answer.success && !answer.refused, "refused: {answer:?}");
    }

    /// Publishes one string to each service, with a registration ID made of `name` and the service.
    pub fn publish_all(&mut self, services: &[String], name: &str, version: i64, value: &str) {
        for service in services {
            let registration = Registration::new(service, &format!("{name} of {service}"));
            let registration = registration.version(version);
            self.register_ok(&registration.publish(Some(&[value.into()])));
        }
    }

    /// Subscribes to each service with global scope, which covers all zones.
    pub fn subscribe_all(&mut self, services: &[String]) {
        for service in services {
            let registration = Registration::new(service, &format!("subscriber of {service}"));
            self.register_ok(&registration.subscribe("global"));
        }
    }

    /// Reads lists until each service has had one with exactly these strings. Returns all lists in
    /// arrival order.
    pub fn lists_until(&mut self, services: &[String], strings: &[&str]) -> Vec<List> {
        let mut wanted: Vec<_> = strings.iter().map(|text| Text::from(*text)).collect();
        wanted.sort();
        let mut lists = Vec::new();
        let mut missing: BTreeSet<_> = services.iter().map(|it| Text::from(it.as_str())).collect();
        while !missing.is_empty() {
            let list = self.list();
            if list.strings() == wanted {
                missing.remove(&list.data_id);
            }
            lists.push(list);
        }
        lists
    }

    /// Waits for the response to a registration.
    pub fn registered(&mut self, id: u32) -> RegisterResult {
        let answer = self.response(id);
        assert_eq!(
            answer.kind,
            FrameKind::Response(0),
            "{}",
            String::from_utf8_lossy(&answer.content)
        );
        RegisterResult::of(&Value::decode(&answer.content))
    }

    /// Waits for the response to a request.
    pub fn response(&mut self, id: u32) -> Frame {
        self.wait_for_frame(WAIT_TIMEOUT, &format!("the answer to request {id}"), |frame| {
            matches!(frame.kind, FrameKind::Response(_)) && frame.id == id
        })
    }

    /// Waits for the next pushed list.
    pub fn list(&mut self) -> List {
        List::of(&Value::decode(&self.push("ReceivedData").content))
    }

    /// Waits for the next pushed list. Returns `None` if the session closes the connection.
    pub fn list_or_close(&mut self) -> Option<List> {
        loop {
            let frame = self.next_frame()?;
            if is_push(&frame, "ReceivedData") {
                return Some(List::of(&Value::decode(&frame.content)));
            }
        }
    }

    /// Reads lists until one has exactly these strings.
    pub fn list_of(&mut self, strings: &[&str]) -> List {
        let mut wanted: Vec<_> = strings.iter().map(|text| Text::from(*text)).collect();
        wanted.sort();
        self.list_until(|list| list.strings() == wanted)
    }

    /// Reads lists until one matches.
    pub fn list_until(&mut self, is_match: impl Fn(&List) -> bool) -> List {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let list = self.list();
            if is_match(&list) {
                return list;
            }
            assert!(
                Instant::now() < deadline,
                "{}\nthe last list: {list:?}",
                timeout_report("a list matches")
            );
        }
    }

    /// Removes and returns the lists that were received but not yet consumed.
    pub fn take_received_lists(&mut self) -> Vec<List> {
        let (lists, others) =
            self.received.drain(..).partition(|frame| is_push(frame, "ReceivedData"));
        self.received = others;
        lists.iter().map(|frame: &Frame| List::of(&Value::decode(&frame.content))).collect()
    }

    /// Waits for the next pushed configuration value.
    pub fn config(&mut self) -> PushedConfig {
        PushedConfig::of(&Value::decode(&self.push("ReceivedConfigData").content))
    }

    /// Waits for the next push of a class and acknowledges it as configured.
    pub fn push(&mut self, class: &str) -> Frame {
        self.wait_for_frame(WAIT_TIMEOUT, class, |frame| is_push(frame, class))
    }

    /// Sends a heartbeat and waits for the response. By then, everything the session sent earlier
    /// has been received.
    pub fn heartbeat(&mut self) -> Frame {
        self.next_id += 1;
        let id = self.next_id;
        self.send_bytes(&Frame::heartbeat(id).encode());
        self.wait_for_frame(WAIT_TIMEOUT, "a heartbeat's answer", |frame| {
            frame.command == HEARTBEAT && frame.id == id
        })
    }

    /// Waits for the next frame of any type. Returns `None` if the session closes the connection.
    pub fn next_frame(&mut self) -> Option<Frame> {
        if let Some(frame) = self.received.pop_front() {
            return Some(frame);
        }
        self.read(Instant::now() + WAIT_TIMEOUT, "anything")
    }

    /// Reads until the session closes the connection, which must happen in time. Returns the
    /// unconsumed frames.
    pub fn until_closed(&mut self, within: Duration) -> Vec<Frame> {
        let deadline = Instant::now() + within;
        while let Some(frame) = self.read(deadline, "the close") {
            self.received.push_back(frame);
        }
        self.received.drain(..).collect()
    }

    /// Shuts down the connection, like a client that exits cleanly.
    pub fn close(self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// A second handle to the socket, for a thread that writes while this one reads.
    pub fn writer(&self) -> TcpStream {
        self.stream.try_clone().expect("a descriptor is left")
    }

    fn wait_for_frame(
        &mut self,
        within: Duration,
        wanted: &str,
        is_match: impl Fn(&Frame) -> bool,
    ) -> Frame {
        if let Some(index) = self.received.iter().position(&is_match) {
            return self.received.remove(index).expect("a valid index");
        }
        let deadline = Instant::now() + within;
        loop {
            let frame = self
                .read(deadline, wanted)
                .unwrap_or_else(|| panic!("the session closed before {wanted}"));
            if is_match(&frame) {
                return frame;
            }
            self.received.push_back(frame);
        }
    }

    /// Reads the next frame from the socket and acknowledges it if it is a push. Returns `None` if
    /// the session closed the connection.
    fn read(&mut self, deadline: Instant, wanted: &str) -> Option<Frame> {
        loop {
            if let Some((frame, length)) = Frame::decode(&self.bytes[self.decoded_bytes..]) {
                self.decoded_bytes += length;
                self.respond(&frame);
                return Some(frame);
            }
            self.bytes.drain(..std::mem::take(&mut self.decoded_bytes));
            if self.is_closed {
                return None;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero(),
                "{}\nreceived: {:?}",
                timeout_report(&format!("{wanted} arrives")),
                self.received
            );
            self.stream.set_read_timeout(Some(left)).expect("a socket");
            let mut chunk = [0; CHUNK_BYTES as usize];
            match self.stream.read(&mut chunk) {
                Ok(0) => self.is_closed = true,
                Ok(length) => {
                    self.bytes.extend(&chunk[..length]);
                    let share = u32::try_from(length).expect("a chunk is short");
                    std::thread::sleep(self.read_pause * share / CHUNK_BYTES);
                }
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                    ) => {}
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
                    ) =>
                {
                    self.is_closed = true
                }
                Err(error) => panic!("reading from the session: {error}"),
            }
        }
    }

    fn respond(&mut self, frame: &Frame) {
        if frame.kind != FrameKind::Request {
            return;
        }
        let answer = match self.acknowledge {
            _ if frame.command == HEARTBEAT => frame.response(0, "", Vec::new()),
            Acknowledge::Success => acknowledgement(frame, true),
            Acknowledge::Failure => acknowledgement(frame, false),
            Acknowledge::Error => frame.response(2, "", Vec::new()),
            Acknowledge::Never => return,
        };
        // The session may be closing the connection. The next read detects that.
        let _ = self.stream.write_all(&answer.encode());
    }
}

/// The response to a push.
pub fn acknowledgement(push: &Frame, success: bool) -> Frame {
    push.response(0, &messages::class("Result"), messages::result(success).encode())
}

fn is_push(frame: &Frame, class: &str) -> bool {
    frame.kind == FrameKind::Request && frame.class == messages::class(class)
}
