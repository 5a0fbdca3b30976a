//! Tests of the connection table on a scripted transport, for events that real sockets rarely or
//! never produce.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::connections::{
    Admission, AdmissionError, ConnectionLimits, LimitKey,
};
use rollcall_cluster::limits;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::support::address_key::AddressKey;

use super::outgoing::InFlightSend;
use super::transport::{Chunk, SocketEvent, SocketKey, SocketTransport, TransportErrors};
use super::{Flow, FrameLen, FrameService, Framing, Net, NetOptions, Outgoing};
use crate::buffer_budget::BufferKind;
use crate::buffer_budget::tests::{OtherServer, on_executor};
use crate::tls::{self, AlpnProtocol, PortTls, TlsCredentials, TlsFiles};

/// The state of the scripted kernel.
#[derive(Default)]
struct Kernel {
    events: VecDeque<SocketEvent>,
    /// How many of the next sockets it refuses to register.
    unwatched: usize,
    polled_at: Instant,
    input_lag: Duration,
    /// Whether it completes releases.
    releases: bool,
    /// The sends that it has not completed yet.
    flights: Vec<(SocketKey, Box<InFlightSend>)>,
}

struct Scripted(Rc<RefCell<Kernel>>);

impl SocketTransport for Scripted {
    fn poll(&mut self, now: Instant) {
        self.0.borrow_mut().polled_at = now;
    }
    fn read_until(&self) -> Instant {
        let kernel = self.0.borrow();
        kernel.polled_at - kernel.input_lag
    }
    fn next_event(&mut self) -> Option<SocketEvent> {
        self.0.borrow_mut().events.pop_front()
    }
    fn next_sent(&mut self) -> Option<SocketEvent> {
        None
    }
    fn bytes(&self, _: &Chunk) -> &[u8] {
        &[tls::FIRST_BYTE]
    }
    fn recycle(&mut self, _: Chunk) {}
    fn accept(&mut self, _: bool) {}
    fn close_listeners(&mut self) {}
    fn adopt(&mut self, _: SocketKey, _: OwnedFd) -> io::Result<()> {
        let mut kernel = self.0.borrow_mut();
        if kernel.unwatched > 0 {
            kernel.unwatched -= 1;
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }
    fn receive(&mut self, _: SocketKey, _: bool) {}
    fn send(&mut self, key: SocketKey, in_flight: Box<InFlightSend>) {
        self.0.borrow_mut().flights.push((key, in_flight));
    }
    fn shutdown(&mut self, _: SocketKey, _: Shutdown) {}
    fn reset_on_close(&mut self, _: SocketKey) {}
    fn release(&mut self, key: SocketKey) {
        let mut kernel = self.0.borrow_mut();
        if kernel.releases {
            kernel.events.push_back(SocketEvent::Released(key));
        }
    }
    fn abandon(&mut self, key: SocketKey) {
        self.0.borrow_mut().events.push_back(SocketEvent::Released(key));
    }
    fn submit(&mut self) {}
    fn prepare_sleep(&mut self, _: Instant, _: Option<Instant>) -> bool {
        true
    }
    fn errors(&self) -> TransportErrors {
        TransportErrors::default()
    }
}

struct Bytewise;

impl Framing for Bytewise {
    type Error = ();

    fn frame_len(_: &[u8]) -> Result<FrameLen, ()> {
        Ok(FrameLen::Complete(1))
    }
}

/// Records opened and closed connections.
#[derive(Default)]
struct RecordingService {
    opened: Vec<ConnectId>,
    closed: Vec<(ConnectId, SocketEndedBy)>,
}

impl FrameService<Bytewise> for RecordingService {
    fn opened(&mut self, id: ConnectId, _: SocketAddr, _: SocketAddr) {
        self.opened.push(id);
    }
    fn frame(&mut self, _: ConnectId, _: &[u8], _: &mut Outgoing) -> Flow {
        Flow::Continue
    }
    fn bad_frame(&mut self, _: ConnectId, (): &(), _: &mut Outgoing) {}
    fn sent(&mut self, _: ConnectId, _: u32) {}
    fn writable(&mut self, _: ConnectId) {}
    fn closed(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        self.closed.push((id, ended_by));
    }
}

/// A table with its scripted kernel and its service.
struct TestTable {
    net: Net<Bytewise>,
    kernel: Rc<RefCell<Kernel>>,
    admission: Arc<Admission>,
    service: RecordingService,
    now: Now,
    listener: TcpListener,
    clients: Vec<TcpStream>,
}

impl TestTable {
    fn new() -> Self {
        let kernel = Rc::new(RefCell::new(Kernel { releases: true, ..Kernel::default() }));
        let admission = Admission::new(ConnectionLimits::default());
        let transport = Box::new(Scripted(Rc::clone(&kernel)));
        Self {
            net: Net::with_transport(
                transport,
                CoreId(0),
                Arc::clone(&admission),
                NetOptions::default(),
            ),
            kernel,
            admission,
            service: RecordingService::default(),
            now: Now { monotonic: Instant(1_000_000_000), wall_ms: 0 },
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"),
            clients: Vec::new(),
        }
    }

    fn happens(&mut self, event: SocketEvent) {
        self.kernel.borrow_mut().events.push_back(event);
        self.turn(Duration::ZERO);
    }

    fn connects(&mut self) {
        let accepted = self.new_client();
        self.happens(accepted);
    }

    fn new_client(&mut self) -> SocketEvent {
        let address = self.listener.local_addr().expect("a bound socket");
        let client = TcpStream::connect(address).expect("a listener");
        let (accepted, _) = self.listener.accept().expect("a client");
        self.clients.push(client);
        SocketEvent::Accepted(accepted.into())
    }

    /// Advances the time and runs a turn, plus one more for the work that the first deferred.
    fn turn(&mut self, later: Duration) {
        self.now.monotonic = self.now.monotonic + later;
        for _ in 0..2 {
            self.net.poll(self.now, &mut self.service);
            self.net.flush();
        }
    }

    /// Queues `bytes` bytes for the connection with this index.
    fn queue(&mut self, number: usize, bytes: usize) {
        let out = self.net.out(self.service.opened[number]);
        let out = out.expect("an open connection");
        out.bytes().resize(bytes, 0);
    }

    /// Completes all pending sends. Returns the bytes sent per connection, in order of opening.
    fn takes_all(&mut self) -> Vec<usize> {
        let mut taken = vec![0; self.service.opened.len()];
        let flights = std::mem::take(&mut self.kernel.borrow_mut().flights);
        for (key, in_flight) in flights {
            let mut bytes = 0;
            in_flight.for_each_part(|part| bytes += part.len());
            let ids = &self.service.opened;
            let number = ids.iter().position(|&id| self.net.key(id) == Some(key));
            taken[number.expect("an open connection")] += bytes;
            let sent = SocketEvent::Sent(key, in_flight, Ok(bytes));
            self.kernel.borrow_mut().events.push_back(sent);
        }
        taken
    }

    fn ends(&mut self, error: i32) -> SocketEndedBy {
        self.connects();
        let id = *self.service.opened.last().expect("a connection");
        let key = self.net.key(id).expect("one of this core");
        let error = io::Error::from_raw_os_error(error);
        self.happens(SocketEvent::ReceiveEnded(key, Some(error)));
        let (closed, ended_by) = *self.service.closed.last().expect("an end");
        assert_eq!(closed, id);
        ended_by
    }
}

#[test]
fn a_local_shortage_is_not_a_close_by_the_peer() {
    let mut table = TestTable::new();

    assert_eq!(table.ends(libc::ENOMEM), SocketEndedBy::Us(CloseReason::LocalError));
    assert_eq!(table.ends(libc::ENOBUFS), SocketEndedBy::Us(CloseReason::LocalError));
    assert_eq!(table.ends(libc::ECONNRESET), SocketEndedBy::Peer);
    assert_eq!(table.net.connections(), 0);
}

#[test]
fn a_socket_that_cannot_be_watched_is_one_refused_connection() {
    let mut table = TestTable::new();
    table.connects();
    table.kernel.borrow_mut().unwatched = 1;

    table.connects();
    table.connects();

    assert_eq!(table.service.opened.len(), 2);
    assert_eq!(table.net.connections(), 2);
    assert_eq!(table.net.traffic().refused, 1);
    assert_eq!(table.admission.connections(), 2);
}

#[test]
fn a_refusal_is_counted_by_the_limit_that_it_names() {
    let mut table = TestTable::new();
    table.connects();
    let socket = OwnedFd::from(table.clients.pop().expect("it has connected"));
    let peer = SocketAddr::from(([10, 0, 0, 1], 5000));
    let key = LimitKey::Address(AddressKey::exact(peer.ip()));

    table.net.refuse(&socket, peer, AdmissionError::PerKey { key: key.clone(), limit: 1 });
    table.net.refuse(&socket, peer, AdmissionError::PerKey { key: key.clone(), limit: 1 });
    table.net.refuse(&socket, peer, AdmissionError::Connections { limit: 1 });

    let traffic = table.net.traffic();
    assert_eq!((traffic.refused_of_address, traffic.refused), (2, 1));
}

#[test]
fn a_release_that_the_kernel_never_ends_frees_its_slot() {
    let mut table = TestTable::new();
    table.kernel.borrow_mut().releases = false;
    table.ends(libc::ECONNRESET);
    assert_eq!(table.net.connections(), 1);

    let waited = table.net.next_timeout().expect("a deadline");
    table.turn(waited.since(table.now.monotonic));
    assert_eq!(table.net.connections(), 1, "that is too early");
    table.turn(limits::SOCKET_RELEASE_TIMEOUT);
    table.turn(Duration::ZERO);

    assert_eq!(table.net.connections(), 0);
}

#[test]
fn lost_completions_abort_all_connections() {
    let mut table = TestTable::new();
    table.connects();
    table.connects();

    table.happens(SocketEvent::Lost);

    let by: Vec<_> = table.service.closed.iter().map(|(_, by)| *by).collect();
    assert_eq!(by, [SocketEndedBy::Us(CloseReason::LocalError); 2]);
    assert_eq!(table.net.connections(), 0);
}

#[test]
fn a_keepalive_timeout_and_a_refusal_while_stopping_have_their_own_reasons() {
    let mut table = TestTable::new();
    table.connects();
    let key = table.net.key(table.service.opened[0]).expect("open");

    table.net.on_broken(key, &std::io::ErrorKind::TimedOut.into());
    table.turn(limits::CATCH_UP_QUIET);
    table.net.stop_accepting();
    table.connects();

    assert_eq!(table.service.closed[0].1, SocketEndedBy::Unreachable);
    let traffic = table.net.traffic();
    assert_eq!((traffic.refused_draining, traffic.refused), (1, 0));
}

#[test]
fn a_close_reported_in_the_stalled_turn_is_deferred_too() {
    let mut table = TestTable::new();
    table.connects();
    let key = table.net.key(table.service.opened[0]).expect("one of this core");
    let end = SocketEvent::ReceiveEnded(key, None);
    table.kernel.borrow_mut().events.push_back(end);
    table.net.poll(table.now, &mut table.service);

    table.net.on_stall(table.now);
    table.turn(limits::CATCH_UP_QUIET / 2);
    table.connects();
    assert_eq!(table.service.closed, [], "it is heard, and others are");
    table.turn(limits::CATCH_UP_QUIET);

    assert_eq!(table.service.closed.len(), 1);
    assert_eq!(table.service.closed[0].1, SocketEndedBy::PeerDuringStall);
}

#[test]
fn long_sends_share_a_turn_and_a_short_one_waits_for_none() {
    let mut table = TestTable::new();
    let long = 3 * limits::SEND_BYTES_MAX;
    let readers = 2 * limits::LONG_SEND_BYTES_PER_TURN / limits::SEND_BYTES_MAX;
    for _ in 0..=readers {
        table.connects();
    }
    for number in 0..readers {
        table.queue(number, long);
    }
    table.queue(readers, 100);

    let mut taken = vec![0; readers + 1];
    for turn in 0.. {
        table.net.flush();
        let now = table.takes_all();
        let all: usize = now.iter().sum();
        if all == 0 {
            break;
        }
        assert!(all <= limits::LONG_SEND_BYTES_PER_TURN + 100, "{turn}: {all}");
        assert_eq!(now[readers], if turn == 0 { 100 } else { 0 });
        for (taken, now) in taken.iter_mut().zip(now) {
            *taken += now;
        }
        let most = taken[..readers].iter().max();
        let least = taken[..readers].iter().min();
        assert!(most <= least.map(|least| least + limits::SEND_BYTES_MAX).as_ref());
        assert!(turn > 0 || !table.net.prepare_sleep(table.now, None), "others wait");
        table.net.poll(table.now, &mut table.service);
    }
    assert_eq!(taken[..readers], vec![long; readers]);
}

#[test]
fn a_slow_reader_of_another_protocol_closes_no_reader_of_this_table() {
    on_executor(async || {
        let (other, mut table) = (OtherServer::holding(80_000), TestTable::new());
        table.connects();
        table.queue(0, 150_000);

        let must_close = [(); 2].map(|()| {
            table.turn(Duration::ZERO);
            other.review(BufferKind::Unsent, table.now.monotonic, Duration::from_secs(2))
        });
        table.turn(Duration::ZERO);

        assert_eq!(must_close, [false, true]);
        assert_eq!(table.service.closed, []);
    });
}

#[test]
fn only_the_stalled_reader_makes_room_for_another_protocol() {
    on_executor(async || {
        let (other, mut table) = (OtherServer::holding(120_000), TestTable::new());
        table.connects();
        table.connects();
        table.queue(0, 40_000);
        table.turn(Duration::ZERO);
        table.queue(1, 60_000);
        table.turn(Duration::from_secs(2));

        assert!(!other.review(BufferKind::Unsent, table.now.monotonic, Duration::ZERO));
        table.turn(Duration::ZERO);

        let slow = (table.service.opened[0], SocketEndedBy::Us(CloseReason::SlowReader));
        assert_eq!(table.service.closed, [slow]);
    });
}

#[test]
fn the_idle_timeout_waits_for_unread_input_but_not_for_ever() {
    let margin = Duration::from_secs(2);
    for lag in [10, 1_000].map(Duration::from_secs) {
        let extension = lag.min(limits::INPUT_LAG_EXTENSION_MAX);
        let mut table = TestTable::new();
        table.connects();
        table.kernel.borrow_mut().input_lag = lag;

        table.turn(limits::IDLE_CLOSE);
        table.turn(extension.saturating_sub(margin));
        assert_eq!(table.net.backlog().input_lag, extension);
        assert_eq!(table.service.closed, []);
        table.turn(2 * margin);

        assert_eq!(table.service.closed[0].1, SocketEndedBy::Silent);
    }
}

#[test]
fn a_client_that_leaves_a_lagging_core_gets_a_grace_period() {
    let mut table = TestTable::new();
    let mut close_after = |seconds, lag_s| {
        table.kernel.borrow_mut().input_lag = Duration::from_secs(lag_s);
        for _ in 0..2 * seconds {
            table.turn(Duration::from_millis(500));
        }
        table.ends(libc::ECONNRESET)
    };

    assert_eq!(close_after(5, 1), SocketEndedBy::Peer);
    assert_eq!(close_after(5, 3), SocketEndedBy::PeerDuringStall);
    assert_eq!(close_after(1, 0), SocketEndedBy::PeerDuringStall);
    assert_eq!(close_after(5, 0), SocketEndedBy::Peer);
}

#[test]
fn a_client_that_gave_up_on_a_lagging_core_is_excused_while_new_connections_wait() {
    for (lag_s, expected) in [(0, SocketEndedBy::Peer), (3, SocketEndedBy::PeerDuringStall)] {
        let mut table = TestTable::new();
        table.connects();
        let key = table.net.key(table.service.opened[0]).expect("one of this core");
        for _ in 0..20 {
            table.turn(Duration::from_millis(500));
        }
        table.net.handshakes_mut().set_unserved_newcomers(limits::UNSERVED_NEWCOMERS_MAX);
        table.kernel.borrow_mut().input_lag = Duration::from_secs(lag_s);
        (0..50).for_each(|_| table.connects());
        table.kernel.borrow_mut().input_lag = Duration::ZERO;

        for _ in 0..20 {
            table.turn(Duration::from_millis(500));
        }
        table.happens(SocketEvent::ReceiveEnded(key, None));

        assert_eq!(table.service.closed[0].1, expected);
    }
}

/// The settings of a port with a self-signed certificate.
pub(crate) fn port_tls(is_required: bool) -> PortTls {
    let folder = tempfile::tempdir().expect("a folder");
    let signed =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let files = TlsFiles {
        certificate: folder.path().join("node.pem"),
        key: folder.path().join("node.key"),
        clients: None,
        nodes: None,
    };
    std::fs::write(&files.certificate, signed.cert.pem()).expect("room");
    std::fs::write(&files.key, signed.signing_key.serialize_pem()).expect("room");
    let credentials = TlsCredentials::read(files).expect("good files");
    PortTls { credentials, protocol: AlpnProtocol::Bolt, is_required }
}

/// A table after the turn in which ten clients began a handshake.
fn table_with_hellos() -> (TestTable, Vec<SocketKey>) {
    let mut table = TestTable::new();
    table.net.settings.tls = Some(port_tls(true));
    for _ in 0..10 {
        table.connects();
    }
    let keys = Vec::from_iter(table.net.slots.iter().map(|(key, _)| key));
    let hello = |&key| SocketEvent::Received(key, Chunk { buffer: 0, len: 1, skipped: 0 });
    table.kernel.borrow_mut().events.extend(keys.iter().map(hello));
    table.net.poll(table.now, &mut table.service);
    (table, keys)
}

#[test]
fn an_abandoned_handshake_gets_no_session_and_a_patient_client_is_served() {
    let (mut table, keys) = table_with_hellos();
    assert_eq!(table.net.handshakes().waiting_count(), 8);
    assert!(!table.net.prepare_sleep(table.now, None));

    let closes = keys[3..].iter().map(|&key| SocketEvent::ReceiveEnded(key, None));
    table.kernel.borrow_mut().events.extend(closes);
    table.turn(Duration::from_secs(5));

    assert_eq!(table.service.opened, [0, 1, 2].map(|it| table.net.id(keys[it])));
    assert_eq!(table.service.closed, []);
    assert_eq!((table.net.traffic().tls_opened, table.net.connections()), (3, 3));
    assert_eq!(table.net.partial_bytes(), 3);
    assert_eq!(table.net.handshakes().waiting_count(), 0);
}

#[test]
fn a_stopping_table_starts_no_waiting_handshake() {
    let (mut table, _) = table_with_hellos();

    table.net.stop_accepting();
    table.turn(Duration::ZERO);

    assert_eq!((table.service.opened.len(), table.net.connections()), (2, 2));
    assert_eq!(table.net.traffic().refused_draining, 8);
}

#[test]
fn plaintext_clients_wait_too_and_lose_no_input() {
    let mut table = TestTable::new();
    let accepted = Vec::from_iter((0..10).map(|_| table.new_client()));
    table.kernel.borrow_mut().events.extend(accepted);
    table.net.poll(table.now, &mut table.service);
    assert_eq!((table.service.opened.len(), table.net.handshakes().waiting_count()), (2, 8));

    let keys = Vec::from_iter(table.net.slots.iter().map(|(key, _)| key));
    let request = |&key| SocketEvent::Received(key, Chunk { buffer: 0, len: 1, skipped: 0 });
    let half_close = SocketEvent::ReceiveEnded(keys[9], None);
    table.kernel.borrow_mut().events.extend(keys.iter().map(request).chain([half_close]));
    table.net.poll(table.now, &mut table.service);
    assert_eq!(table.net.traffic().frames_in, 5);

    table.turn(Duration::ZERO);
    table.turn(Duration::ZERO);
    assert_eq!((table.service.opened.len(), table.net.traffic().frames_in), (10, 10));
    assert_eq!(table.net.partial_bytes(), 0);
}
