//! Tests over real sockets: an executor serves, and the test sends raw bytes from its own thread.

mod deferred;
mod handoffs;
mod handshakes;
mod heads;
mod presence;
mod queued;
mod scripted;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::JoinHandle;

use rollcall_protocol::message::Message;
use socket2::{Domain, Socket, Type};

use super::*;
use crate::executor::{WakeHandle, run_control};

/// A timer that a test lets expire, but that must outlast a delay of a thread.
const SHORT_TIMER: Duration = Duration::from_secs(2);

/// A server on a thread of its own.
struct TestHttpServer {
    address: SocketAddr,
    /// Dropped to stop it.
    running: mpsc::Sender<()>,
    thread: JoinHandle<usize>,
}

impl TestHttpServer {
    fn start(limits: HttpLimits) -> Self {
        Self::with(|port| vec![HttpServer::start(vec![port], limits, Echo).expect("a server")])
    }

    /// Runs the servers that the closure starts on a free port.
    fn with(begin: impl FnOnce(HttpListener) -> Vec<HttpServer> + Send + 'static) -> Self {
        let listener =
            HttpListener::bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
        let address = listener.local_addr();
        let (running, stop) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let wake_handle = WakeHandle::new().expect("a descriptor");
            let ran = run_control(&wake_handle, |_| async move {
                let servers = begin(listener);
                while stop.try_recv() == Err(mpsc::TryRecvError::Empty) {
                    sleep(Duration::from_millis(2)).await;
                }
                let mut cut = 0;
                for server in servers {
                    cut += server.stop(SHORT_TIMER).await;
                }
                cut
            });
            ran.expect("an executor")
        });
        Self { address, running, thread }
    }

    fn connect(&self) -> TcpStream {
        self.connect_from([127, 0, 0, 1])
    }

    /// Connects from the given loopback address.
    fn connect_from(&self, ip: [u8; 4]) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let from = SocketAddr::from((ip, 0));
        socket.bind(&from.into()).expect("a loopback address");
        // A small buffer, so that writes to a client that reads nothing soon block.
        socket.set_recv_buffer_size(4 << 10).expect("a small buffer");
        socket.connect(&self.address.into()).expect("a connection");
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        stream
    }

    /// Sends `bytes` and reads until the server closes.
    fn exchange(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect();
        stream.write_all(bytes).expect("room in the socket");
        read_all(&mut stream)
    }

    /// Stops the server and returns how many connections it closed by force.
    fn stop(self) -> usize {
        drop(self.running);
        self.thread.join().expect("no panic")
    }
}

fn read_all(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    stream.read_to_end(&mut text).expect("an orderly end");
    String::from_utf8(text).expect("text")
}

struct Echo;

impl HttpService for Echo {
    type Context = ();

    fn admit(&self, head: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<HttpResponse>> {
        let urgency = match head.uri.path() {
            "/denied" => return Err(Box::new(HttpResponse::new(HttpBody::whole("not you")))),
            "/vital" => Urgency::Vital,
            _ => Urgency::Ordinary,
        };
        Ok(Admitted::Here { context: (), urgency })
    }

    async fn answer(&self, (): (), request: HttpRequest) -> HttpResponse {
        echo(request).await
    }
}

/// Describes the request. `/many` streams, `/endless` never ends, `/broken` fails midway, and
/// `/refused` fails before its first piece.
async fn echo(request: HttpRequest) -> HttpResponse {
    let body = match request.head.uri.path() {
        "/many" => HttpBody::produced(async |mut sink: Sink| {
            for number in 0..1000 {
                sink.send(Bytes::from(format!("line {number}\n"))).await;
            }
            Ok(())
        })
        .await
        .expect("no failure"),
        "/long" => HttpBody::whole("abc".repeat(50_000)),
        "/huge" => HttpBody::whole(vec![b'x'; 64 << 20]),
        "/broken" => HttpBody::produced(async |mut sink: Sink| {
            sink.send(Bytes::from_static(b"begun")).await;
            sink.send(Bytes::from_static(b"more")).await;
            Err(Interrupted(Message::verbatim("a core went away")))
        })
        .await
        .expect("the first piece"),
        "/endless" => HttpBody::produced(async |mut sink: Sink| {
            sink.send(Bytes::from_static(b"one, ")).await;
            sink.send(Bytes::from_static(b"two.")).await;
            std::future::pending().await
        })
        .await
        .expect("the first piece")
        .endless(),
        "/slow" => {
            sleep(SHORT_TIMER / 3).await;
            HttpBody::whole("late")
        }
        "/stall" => {
            std::thread::sleep(rollcall_cluster::limits::STALL_THRESHOLD * 5 / 4);
            HttpBody::empty()
        }
        "/never" => std::future::pending().await,
        "/refused" => {
            match HttpBody::produced(async |_| Err(Interrupted(Message::verbatim("nobody there"))))
                .await
            {
                Ok(_) => HttpBody::whole("unexpected"),
                Err(Interrupted(why)) => HttpBody::whole(why.to_string()),
            }
        }
        path => {
            let local = request.peer.ip().is_loopback() && request.local.ip().is_loopback();
            HttpBody::whole(format!(
                "{} {path} {} {local}",
                request.head.method,
                request.body.len()
            ))
        }
    };
    HttpResponse::new(body)
}

fn quick() -> HttpLimits {
    HttpLimits { receive: SHORT_TIMER, idle: 2 * SHORT_TIMER, ..HttpLimits::default() }
}

#[test]
fn pipelined_requests_are_answered_in_order_on_one_connection() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(
        b"GET /a HTTP/1.1\r\nhost: x\r\n\r\nPOST /b HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\nabc\
          GET /c HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
    );

    let positions =
        ["GET /a 0 true", "POST /b 3 true", "GET /c 0 true"].map(|answer| text.find(answer));
    assert!(positions.iter().all(Option::is_some) && positions.is_sorted(), "{text}");
    assert_eq!(server.stop(), 0);
}

#[test]
fn a_half_closed_client_gets_its_response() {
    let server = TestHttpServer::start(quick());
    let mut stream = server.connect();

    stream
        .write_all(b"GET /slow HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .expect("room in the socket");
    stream.shutdown(Shutdown::Write).expect("a half close");

    assert!(read_all(&mut stream).starts_with("HTTP/1.1 200"));
    server.stop();
}

#[test]
fn a_change_is_refused_only_if_its_client_has_closed_during_a_stall() {
    let server = TestHttpServer::start(HttpLimits::default());
    for (first, closes, is_refused) in
        [("/stall", true, true), ("/stall", false, false), ("/a", true, false)]
    {
        let mut stream = server.connect();
        let requests = format!(
            "GET {first} HTTP/1.1\r\nHost: a\r\n\r\nDELETE /b HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
        );

        stream.write_all(requests.as_bytes()).expect("room in the socket");
        if closes {
            stream.shutdown(Shutdown::Write).expect("a half close");
        }

        let text = read_all(&mut stream);
        assert_eq!(
            (text.contains("HTTP/1.1 408"), text.contains("DELETE /b")),
            (is_refused, !is_refused),
            "{text}"
        );
    }
    server.stop();
}

#[test]
fn a_client_that_closes_after_a_wait_without_a_response_has_given_up() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    for gets_response in [false, true] {
        let mut client = std::net::TcpStream::connect(address).expect("a connection");
        let (mut served, _) = listener.accept().expect("a connection");
        let socket = ClientSocket::new(std::os::fd::AsFd::as_fd(&served), false);
        let started = std::time::Instant::now();

        client.write_all(b"DELETE /b HTTP/1.1\r\n\r\n").expect("room in the socket");
        std::thread::sleep(Duration::from_millis(100));
        assert!(!socket.has_given_up());
        if gets_response {
            served.write_all(b"an earlier response").expect("room in the socket");
        }
        client.shutdown(Shutdown::Write).expect("a half close");

        read_all(&mut served);
        let has_given_up = socket.has_given_up();
        if started.elapsed() < rollcall_cluster::limits::STALL_THRESHOLD / 2 || !gets_response {
            assert_eq!(has_given_up, !gets_response);
        }
    }
}

#[test]
fn a_body_of_many_pieces_arrives_whole_with_its_length() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = get_from(&server, [127, 0, 0, 1], "/long");

    assert!(text.contains("content-length: 150000\r\n"));
    assert!(text.ends_with(&format!("\r\n\r\n{}", "abc".repeat(50_000))));
}

#[test]
fn a_head_answer_has_the_length_and_no_body() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"HEAD /a HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");

    assert!(text.contains("content-length: 14\r\n"), "{text}");
    assert!(text.ends_with("\r\n\r\n"), "{text}");
}

#[test]
fn a_produced_body_arrives_whole() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"GET /many HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");

    assert!(text.contains("transfer-encoding: chunked"), "{text}");
    assert!(text.contains("line 0\n") && text.contains("line 999\n"));
    assert!(text.ends_with("0\r\n\r\n"));
}

#[test]
fn an_endless_response_is_exempt_from_the_request_limit_and_lasts_while_read() {
    let server = TestHttpServer::start(HttpLimits { ordinary: 1, ..quick() });
    let ask = || {
        let mut stream = server.connect();
        let request = b"GET /endless HTTP/1.1\r\nhost: x\r\n\r\n";
        stream.write_all(request).expect("room in the socket");
        let mut received = Vec::new();
        while !received.ends_with(b"\r\n\r\none, two.") {
            let mut piece = [0; 64];
            let len = stream.read(&mut piece).expect("more of it");
            assert!(len > 0, "it ended: {}", String::from_utf8_lossy(&received));
            received.extend_from_slice(&piece[..len]);
        }
        stream
    };
    let (mut silent, mut busy) = (ask(), ask());
    silent.shutdown(Shutdown::Write).expect("a half close");

    let answer = server.exchange(b"GET /a HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    let request = b"GET /a HTTP/1.1\r\nhost: x\r\n\r\n";
    busy.write_all(request).expect("room in the socket");
    assert_eq!(read_all(&mut busy), "");
    assert_eq!(server.stop(), 0);
    assert_eq!(read_all(&mut silent), "");
}

#[test]
fn a_body_that_breaks_off_is_not_taken_for_whole() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"GET /broken HTTP/1.1\r\nhost: x\r\n\r\n");

    assert!(!text.ends_with("0\r\n\r\n"), "{text}");
}

#[test]
fn a_producer_that_fails_at_once_still_gets_an_answer_of_its_own() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"GET /refused HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");

    assert!(text.ends_with("nobody there"), "{text}");
}

#[test]
fn an_oversize_head_is_answered_431() {
    let server = TestHttpServer::start(HttpLimits::default());
    let head = format!("GET / HTTP/1.1\r\nhost: x\r\nlong: {}\r\n\r\n", "a".repeat(20_000));

    let text = server.exchange(head.as_bytes());

    assert!(text.starts_with("HTTP/1.1 431 "), "{text}");
}

#[test]
fn the_number_of_headers_is_limited() {
    let server = TestHttpServer::start(HttpLimits::default());
    let limit = rollcall_cluster::limits::HTTP_HEADERS_MAX;

    for (count, is_refused) in [(limit, false), (limit + 1, true)] {
        let others = "a: b\r\n".repeat(count - 1);
        let head = format!("GET /refused HTTP/1.1\r\nconnection: close\r\n{others}\r\n");
        let text = server.exchange(head.as_bytes());
        assert_eq!(text.starts_with("HTTP/1.1 431 "), is_refused, "{text}");
    }
}

#[test]
fn an_oversize_body_is_answered_413_and_the_answer_arrives() {
    let server = TestHttpServer::start(HttpLimits { body_bytes: 1000, ..HttpLimits::default() });
    let body = "a".repeat(100_000);
    let declared =
        format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let chunked = format!(
        "POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n",
        body.len()
    );

    let answers = [server.exchange(declared.as_bytes()), server.exchange(chunked.as_bytes())];

    for text in answers {
        assert!(text.starts_with("HTTP/1.1 413 "), "{text}");
        assert!(
            text.ends_with(
                "{\"success\":false,\"message\":\"the body is longer than 1000 bytes\",\"code\":\"too_large\"}"
            ),
            "{text}"
        );
    }
}

#[test]
fn what_is_not_http_is_answered_400() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"\x01\x01\x00\x01rubbish\r\n\r\n");

    assert!(text.starts_with("HTTP/1.1 400 "), "{text}");
}

#[test]
fn a_slow_client_is_cut_in_every_phase() {
    let server = TestHttpServer::start(quick());
    let phases: [&[u8]; 4] = [
        b"",
        b"GET /a HT",
        b"POST /a HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nabc",
        b"GET /a HTTP/1.1\r\nhost: x\r\n\r\n",
    ];

    let streams = phases.map(|started| {
        let mut stream = server.connect();
        stream.write_all(started).expect("room in the socket");
        stream
    });
    let answers = streams.map(|mut stream| read_all(&mut stream));

    assert_eq!(answers[0], "");
    for answer in &answers[1..3] {
        assert!(answer.starts_with("HTTP/1.1 408 "), "{answers:?}");
    }
    assert!(answers[3].ends_with("GET /a 0 true"), "{answers:?}");
}

/// A connection that was answered and is kept open.
fn idle_from(server: &TestHttpServer, ip: [u8; 4]) -> TcpStream {
    let mut stream = server.connect_from(ip);
    send_get(&mut stream, "/a");
    let mut answer = Vec::new();
    while !answer.ends_with(b"GET /a 0 true") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("an answer");
        answer.extend(byte);
    }
    stream
}

fn send_get(stream: &mut TcpStream, path: &str) {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("room in the socket");
}

fn get_from(server: &TestHttpServer, ip: [u8; 4], path: &str) -> String {
    let mut stream = server.connect_from(ip);
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("room");
    read_all(&mut stream)
}

fn is_closed(stream: &mut TcpStream) -> bool {
    closes_within(stream, SHORT_TIMER)
}

fn is_open(stream: &mut TcpStream) -> bool {
    !closes_within(stream, Duration::from_millis(100))
}

/// Whether the server closes the connection in this time. Discards unread responses.
fn closes_within(stream: &mut TcpStream, wait: Duration) -> bool {
    stream.set_read_timeout(Some(wait)).expect("a time-out");
    let mut unread = [0; 1 << 10];
    loop {
        match stream.read(&mut unread) {
            Ok(0) => return true,
            Ok(_) => (),
            Err(error) => return error.kind() == io::ErrorKind::ConnectionReset,
        }
    }
}

#[test]
fn a_new_connection_evicts_the_longest_waiting() {
    let server = TestHttpServer::start(HttpLimits { connections: 3, ..HttpLimits::default() });
    let mut mute = server.connect_from([127, 0, 1, 1]);
    let mut idle = idle_from(&server, [127, 0, 1, 2]);
    let mut started = server.connect_from([127, 0, 1, 3]);
    started.write_all(b"GET /a HT").expect("room");

    let _third = idle_from(&server, [127, 0, 1, 4]);
    assert!(is_closed(&mut mute) && is_open(&mut idle));
    let _fourth = idle_from(&server, [127, 0, 1, 5]);
    assert!(is_closed(&mut idle));

    started.write_all(b"TP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").expect("room");
    assert!(read_all(&mut started).ends_with("GET /a 0 true"));
}

#[test]
fn an_address_at_its_limit_evicts_its_own_connection() {
    let server =
        TestHttpServer::start(HttpLimits { connections_per_address: 2, ..HttpLimits::default() });
    let mut other = idle_from(&server, [127, 0, 1, 9]);
    let mut first = idle_from(&server, [127, 0, 1, 1]);
    let mut second = idle_from(&server, [127, 0, 1, 1]);

    let mut third = idle_from(&server, [127, 0, 1, 1]);

    assert!(is_closed(&mut first));
    assert!(is_open(&mut second) && is_open(&mut third) && is_open(&mut other));
}

#[test]
fn an_excess_request_gets_503_and_a_vital_one_is_served() {
    let server =
        TestHttpServer::start(HttpLimits { connections: 4, ordinary: 2, ..HttpLimits::default() });
    let held = [1, 2].map(|number| {
        let mut stream = server.connect_from([127, 0, 1, number]);
        send_get(&mut stream, "/never");
        stream
    });

    let refused = get_from(&server, [127, 0, 1, 3], "/a");
    let vital = get_from(&server, [127, 0, 1, 3], "/vital");

    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    assert!(refused.contains("too many HTTP requests at a time, retry"));
    assert!(refused.contains("retry-after: 1\r\n"), "{refused}");
    assert!(vital.ends_with("GET /vital 0 true"), "{vital}");
    drop(held);
}

#[test]
fn concurrent_requests_are_limited_per_address() {
    let server =
        TestHttpServer::start(HttpLimits { ordinary_per_address: 1, ..HttpLimits::default() });
    let mut held = server.connect_from([127, 0, 1, 1]);
    send_get(&mut held, "/never");

    let same = get_from(&server, [127, 0, 1, 1], "/a");
    let other = get_from(&server, [127, 0, 1, 2], "/a");

    assert!(same.starts_with("HTTP/1.1 503 "), "{same}");
    assert!(other.ends_with("GET /a 0 true"), "{other}");
}

#[test]
fn a_connection_is_refused_when_all_are_at_work() {
    let server = TestHttpServer::start(HttpLimits { connections: 1, ..HttpLimits::default() });
    let mut held = server.connect();
    send_get(&mut held, "/never");
    // The server starts a request it has read before it accepts, so a second connection finds the
    // first busy.
    let refused = loop {
        let answer = get_from(&server, [127, 0, 1, 2], "/a");
        if !answer.ends_with("GET /a 0 true") {
            break answer;
        }
        held = server.connect();
        send_get(&mut held, "/never");
    };

    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    assert!(refused.contains("x-content-type-options: nosniff"));
    assert!(
        refused.ends_with("{\"success\":false,\"message\":\"too many HTTP connections, retry\",\"code\":\"unavailable\"}")
    );
}

#[test]
fn a_refusal_is_sent_before_the_body_is_read() {
    let server = TestHttpServer::start(HttpLimits::default());

    // No byte of the body is ever sent, nor asked for.
    let text = server.exchange(
        b"POST /denied HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 900000\r\n\r\n",
    );

    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    assert!(text.contains("connection: close") && text.ends_with("not you"), "{text}");
}

#[test]
fn no_answer_is_sniffed_for_its_type() {
    let server = TestHttpServer::start(HttpLimits::default());

    for path in ["/a", "/denied", "/many"] {
        let text = get_from(&server, [127, 0, 0, 1], path);
        assert!(text.contains("x-content-type-options: nosniff"), "{text}");
    }
}

#[test]
fn a_reader_of_a_byte_now_and_then_is_cut() {
    let server = TestHttpServer::start(HttpLimits {
        write_stall: Duration::from_millis(300),
        ..HttpLimits::default()
    });
    let mut slow = server.connect();
    send_get(&mut slow, "/huge");

    // Each read makes some progress, but far less than the required minimum.
    let started = Instant::now();
    let mut read = 0;
    let ended = loop {
        let mut bytes = [0; 2 << 10];
        match slow.read(&mut bytes) {
            Ok(0) | Err(_) => break started.elapsed(),
            Ok(some) => read += some,
        }
        assert!(started.elapsed() < Duration::from_secs(60), "still served");
        std::thread::sleep(Duration::from_millis(20));
    };

    assert!(read < 16 << 20, "{read} bytes in {ended:?}");
}

#[test]
fn one_of_two_stalled_readers_is_cut_when_unread_responses_exceed_their_limit() {
    let server =
        TestHttpServer::start(HttpLimits { unsent_bytes: 100 << 20, ..HttpLimits::default() });
    let [mut first, mut second] = [(); 2].map(|()| {
        let mut stream = server.connect();
        let request = b"GET /huge HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        stream.write_all(request).expect("room in the socket");
        stream.peek(&mut [0]).expect("the start of the response");
        stream
    });
    // The server has enforced its limit by the time it answers another request.
    get_from(&server, [127, 0, 0, 1], "/a");

    let read = |stream: &mut TcpStream| {
        let mut piece = stream.take(2 << 20);
        io::copy(&mut piece, &mut io::sink()).expect("an orderly end")
    };
    let mut read = [read(&mut first), read(&mut second)];

    read.sort_unstable();
    assert!(read[0] < 1 << 20 && read[1] == 2 << 20, "{read:?}");
}

#[test]
fn a_connection_beyond_the_configured_limit_gets_503() {
    let admission = rollcall_cluster::admission::connections::Admission::new(
        rollcall_cluster::admission::connections::ConnectionLimits {
            connections: 1,
            ..Default::default()
        },
    );
    let server = TestHttpServer::with(move |port| {
        let ports = vec![port.with_admission(&admission)];
        vec![HttpServer::start(ports, HttpLimits::default(), Echo).expect("a server")]
    });
    let _held = idle_from(&server, [127, 0, 0, 1]);

    let refused = read_all(&mut server.connect());

    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    assert!(refused.contains("which is the limit"), "{refused}");
}

#[test]
fn a_stop_closes_idle_and_silent_connections_and_the_port() {
    let server = TestHttpServer::start(HttpLimits::default());
    let address = server.address;
    let mut silent = server.connect();
    let mut idle = server.connect();
    idle.write_all(b"GET /a HTTP/1.1\r\nhost: x\r\n\r\n").expect("room");
    let mut started = [0; 8];
    idle.read_exact(&mut started).expect("an answer");

    let cut = server.stop();

    assert_eq!(cut, 0);
    assert!(read_all(&mut idle).ends_with("GET /a 0 true"));
    assert_eq!(read_all(&mut silent), "");
    assert!(TcpStream::connect(address).is_err());
}

#[test]
fn a_port_in_use_is_an_error() {
    let held = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = held.local_addr().expect("its address");

    let refused = HttpListener::bind(address).expect_err("the port is taken");

    assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
}

#[test]
fn a_stop_cuts_what_is_not_answered_in_time() {
    let server = TestHttpServer::start(HttpLimits::default());
    let mut waiting = server.connect();
    waiting.write_all(b"GET /never HTTP/1.1\r\nhost: x\r\n\r\n").expect("room");
    // The second connection is accepted after the first, so the first is being served.
    server.exchange(b"GET /a HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");

    let cut = server.stop();

    assert_eq!(cut, 1);
    assert_eq!(read_all(&mut waiting), "");
}
