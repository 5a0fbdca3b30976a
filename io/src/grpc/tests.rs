//! Tests of a core's memory limits for gRPC, with real sockets and small limits.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use rollcall_cluster::admission::connections::ConnectionLimits;
use rollcall_protocol::nacos::GrpcMessage;

use super::*;
use crate::buffer_budget::tests::OtherServer;
use crate::executor;

const LIMIT: usize = 100_000;
const NOW: Now = Now { monotonic: Instant(1), wall_ms: 0 };
/// The preface, settings that close the window of every call, and the headers of a call.
const CALL: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0\
    \0\0\x14\x01\x04\0\0\0\x01\x83\x86\x04\x10/Request/request";

/// Answers with a list of a thousand bytes per byte of the request. An empty request gets one list
/// that all clients share.
struct ListService {
    shared_list: Bytes,
    requests: RefCell<usize>,
    refused: RefCell<Vec<SocketAddr>>,
}

impl GrpcService for ListService {
    type Connection = (SocketAddr, Rc<GrpcSendQueue>);

    fn opened(
        &self,
        peer: SocketAddr,
        _: SocketAddr,
        queue: Rc<GrpcSendQueue>,
    ) -> Rc<Self::Connection> {
        Rc::new((peer, queue))
    }

    fn on_request(
        self: &Rc<Self>,
        connection: &Rc<Self::Connection>,
        call: u32,
        request: Cow<'_, [u8]>,
    ) {
        *self.requests.borrow_mut() += 1;
        let shared = match request.len() {
            0 => self.shared_list.clone(),
            len => vec![0; 1_000 * len].into(),
        };
        let own = Bytes::new();
        connection.1.respond(call, GrpcMessage::of_parts(own, shared));
    }

    fn on_refused(&self, (peer, _): &Self::Connection, _: &Refusal) {
        self.refused.borrow_mut().push(*peer);
    }

    fn on_stream_message(&self, _: &Self::Connection, _: &[u8]) {}
    fn sent(&self, _: &Self::Connection, _: u32) {}
    fn on_writable(&self, _: &Self::Connection) {}
    fn closed(self: &Rc<Self>, _: &Self::Connection, _: SocketEndedBy) {}
}

struct Core {
    server: GrpcServer<ListService>,
    service: Rc<ListService>,
    address: SocketAddr,
}

impl Core {
    fn run(test: fn(Self)) {
        let control = WakeHandle::new().expect("a descriptor");
        let wake_handle = control.clone();
        let main = |_| async move {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
            listener.set_nonblocking(true).expect("a socket");
            let address = listener.local_addr().expect("an address");
            let service = Rc::new(ListService {
                shared_list: vec![0; LIMIT * 3 / 4].into(),
                requests: RefCell::default(),
                refused: RefCell::default(),
            });
            let options = NetOptions {
                partial_bytes_max: LIMIT,
                unsent_bytes_per_core_max: LIMIT,
                ..NetOptions::default()
            };
            let server = GrpcServer::new(
                CoreId(0),
                vec![listener],
                TransportKind::Plain,
                options,
                &wake_handle,
                Admission::new(ConnectionLimits::default()),
                Rc::clone(&service),
            );
            test(Self { server: server.expect("a server"), service, address });
        };
        executor::run_control(&control, main).expect("an executor");
    }

    /// Starts a call with a message of `len` bytes, sends `sent` of them, and lets the server read.
    fn call(&mut self, len: u32, sent: usize) -> TcpStream {
        let mut bytes = CALL.to_vec();
        let content = [&[0][..], &len.to_be_bytes(), &vec![0; sent]].concat();
        for part in content.chunks(1_000) {
            let [_, l0, l1, l2] = (part.len() as u32).to_be_bytes();
            bytes.extend([l0, l1, l2, 0, 0, 0, 0, 0, 1]);
            bytes.extend(part);
        }
        let expected = self.server.net.traffic().bytes_in + bytes.len() as u64;
        let mut client = TcpStream::connect(self.address).expect("the server listens");
        client.write_all(&bytes).expect("the kernel has room");
        while self.server.net.traffic().bytes_in < expected {
            self.turn();
        }
        // The last turn's output is sent in the next.
        self.turn();
        client
    }

    fn turn(&mut self) {
        self.server.poll(NOW);
        self.server.flush();
        std::thread::sleep(Duration::from_millis(1));
    }

    fn assert_refused_only(&mut self, client: &mut TcpStream, text: &str) {
        let peer = client.local_addr().expect("an address");
        assert_eq!(*self.service.refused.borrow(), [peer]);
        client.set_nonblocking(true).expect("a socket");
        let mut received = Vec::new();
        for _ in 0..60_000 {
            self.turn();
            // This keeps what it has read before it would block.
            let _ = client.read_to_end(&mut received);
            if String::from_utf8_lossy(&received).contains(text) {
                return;
            }
        }
        panic!("no {text:?} in {received:?}");
    }
}

#[test]
fn the_largest_incomplete_message_is_refused_when_small_ones_fill_the_core() {
    Core::run(|mut core| {
        let mut largest = core.call(30_001, 30_000);

        let _small: Vec<_> = (0..8).map(|_| core.call(9_001, 9_000)).collect();

        core.assert_refused_only(&mut largest, "exceed this core's memory limit");
        assert_eq!(core.server.clients.memory.received_bytes(), 8 * 9_001);
    });
}

#[test]
fn the_client_with_most_unread_bytes_is_closed_when_the_core_is_full() {
    Core::run(|mut core| {
        let mut clients = [30, 50, 30].map(|len| core.call(len, len as usize));

        core.assert_refused_only(&mut clients[1], "unread messages exceed");
        assert_eq!(core.server.clients.memory.unsent_bytes(), 60_000);
    });
}

#[test]
fn a_list_that_many_clients_wait_for_counts_once() {
    Core::run(|mut core| {
        let _clients: Vec<_> = (0..10).map(|_| core.call(0, 0)).collect();

        assert_eq!(*core.service.requests.borrow(), 10);
        assert_eq!(*core.service.refused.borrow(), []);
        assert_eq!(core.server.clients.memory.unsent_bytes(), LIMIT * 3 / 4);
    });
}

#[test]
fn a_stalled_client_makes_room_for_the_healthy_clients_of_another_protocol() {
    Core::run(|mut core| {
        let reader = core.call(50, 50);
        let sender = core.call(40_001, 40_000);
        let other = OtherServer::holding(180_000);
        core.turn();
        let monotonic = NOW.monotonic + Duration::from_secs(2);

        for (kind, client) in [(BufferKind::Unsent, &reader), (BufferKind::Partial, &sender)] {
            assert!(!other.review(kind, monotonic, Duration::ZERO));
            core.server.poll(Now { monotonic, ..NOW });
            core.server.flush();

            let peer = client.local_addr().expect("an address");
            assert_eq!(core.service.refused.take(), [peer]);
            assert!(!other.review(kind, monotonic, Duration::ZERO));
        }
    });
}
