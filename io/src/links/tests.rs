//! Tests of nodes in one process that link over loopback, and of peers that must be refused.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use rollcall_cluster::link::{
    Advertised, HEADER_BYTES, Handshake, Hello, LinkFrame, LinkFrameKind, LinkRefusalReason,
    NodeIdentity, ProtocolRange, Roles, Secret,
};

use socket2::{Domain, Socket, Type};

use super::*;
use crate::executor::{self, WakeHandle};
use crate::listener;
use crate::tls::LinkTls;

mod cluster_id;
mod exits;
mod relays;
pub(super) mod tls;

const ECHO: LinkTopic = LinkTopic(1);
const SLOW: LinkTopic = LinkTopic(2);
pub(super) const SECRET: &[u8] = b"correct-horse-battery";
const SOON: Duration = Duration::from_secs(10);

/// Echoes requests and counts notices.
#[derive(Default)]
struct Echo(Cell<usize>);

impl LinkService for Echo {
    fn answer(&self, _: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        Box::pin(async move {
            match topic {
                ECHO => Some(body),
                SLOW => {
                    rt::sleep(SOON).await;
                    None
                }
                _ => None,
            }
        })
    }

    fn on_notice(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) {
        self.0.set(self.0.get() + 1);
    }
}

pub(super) fn identity(node: u64, address: SocketAddr) -> NodeIdentity {
    static NEXT_INCARNATION: AtomicU64 = AtomicU64::new(1);
    NodeIdentity {
        cluster: "prod".into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(node),
        name: format!("n{node}").into(),
        incarnation: NEXT_INCARNATION.fetch_add(1, Ordering::Relaxed),
        roles: Roles::ALL,
        protocols: ProtocolRange::SUPPORTED,
        advertised: Advertised { links: address.to_string().into(), clients: None },
    }
}

pub(super) fn secret(text: &[u8]) -> Option<Secret> {
    Some(Secret::new(text).expect("long enough"))
}

/// A node that listens.
struct TestLinkNode {
    local: Arc<LinkEndpoint>,
    links: Links,
    service: Rc<Echo>,
    address: SocketAddr,
}

impl TestLinkNode {
    fn start(id: u64) -> Self {
        Self::with(id, SECRET)
    }

    fn with(id: u64, text: &[u8]) -> Self {
        Self::with_tls(id, text, None)
    }

    fn without_secret(id: u64) -> Self {
        Self::listen(LinkPurpose::RAFT, |address| {
            LinkEndpoint::new(identity(id, address), None, None)
        })
    }

    fn with_tls(id: u64, text: &[u8], tls: Option<LinkTls>) -> Self {
        Self::listen(LinkPurpose::RAFT, |address| {
            LinkEndpoint::new(identity(id, address), secret(text), tls)
        })
    }

    fn custom(id: u64, purpose: LinkPurpose, change: impl FnOnce(&mut NodeIdentity)) -> Self {
        Self::listen(purpose, |address| {
            let mut identity = identity(id, address);
            change(&mut identity);
            LinkEndpoint::new(identity, secret(SECRET), None)
        })
    }

    fn listen(purpose: LinkPurpose, local: impl FnOnce(SocketAddr) -> Arc<LinkEndpoint>) -> Self {
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        let local = local(bound.address);
        let service = Rc::new(Echo::default());
        let links = Links::start(&local, purpose, Rc::clone(&service) as _, Vec::new());
        PeerListener::open(&local, bound.listeners).expect("a listener");
        Self { local, links: links.expect("a descriptor"), service, address: bound.address }
    }

    fn connect_to(&self, other: &Self) {
        self.links.maintain(&other.address.to_string());
    }

    fn refused(&self, reason: LinkRefusalReason) -> u64 {
        self.local.link_table().counts().refused[reason.as_str()]
    }

    async fn reaches(&self, node: u64) {
        until(|| self.links.is_up(NodeId(node))).await;
    }
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    let started = Clock::monotonic();
    while !condition() {
        assert!(Clock::monotonic().since(started) < 3 * SOON, "never so");
        rt::sleep(Duration::from_millis(2)).await;
    }
}

pub(super) fn run<T: Future<Output = ()> + 'static>(test: impl FnOnce() -> T) {
    let wake_handle = WakeHandle::new().expect("a descriptor");
    let ended = executor::run_control(&wake_handle, |_| test());
    ended.expect("an executor");
}

#[test]
fn a_request_gets_its_reply_or_an_error() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        let early = one.links.request(NodeId(2), ECHO, b"early", SOON).await;
        one.connect_to(&other);
        one.reaches(2).await;
        let large = vec![7; 3 << 20];

        let reply = one.links.request(NodeId(2), ECHO, &large, SOON).await;
        let unserved = one.links.request(NodeId(2), LinkTopic(9), b"", SOON).await;
        let slow = one.links.request(NodeId(2), SLOW, b"", Duration::from_millis(20)).await;
        let long = vec![0; limits::LINK_FRAME_BYTES_MAX + 1];
        let long = one.links.notify(NodeId(2), ECHO, &long);
        one.links.notify(NodeId(2), ECHO, b"heard").expect("room");
        until(|| other.service.0.get() == 1).await;

        assert_eq!(early, Err(LinkRequestError::Unsent(SendError::NotConnected)));
        assert_eq!(reply, Ok(large));
        assert_eq!(unserved, Err(LinkRequestError::Unserved));
        assert_eq!(slow, Err(LinkRequestError::TimedOut));
        assert!(matches!(long, Err(SendError::TooLong { .. })));
    });
}

#[test]
fn what_was_sent_is_counted_also_when_its_link_has_ended() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        one.connect_to(&other);
        one.reaches(2).await;
        let sent = |node: &TestLinkNode| node.local.link_table().counts().sent_bytes;
        let large = vec![7; 3 << 20];

        let reply = one.links.request(NodeId(2), ECHO, &large, SOON).await;
        one.links.release(&other.address.to_string());
        until(|| one.links.nodes().is_empty() && other.links.nodes().is_empty()).await;

        assert_eq!(reply, Ok(large));
        assert!(sent(&one) > 3 << 20, "{}", sent(&one));
        assert!(sent(&other) > 3 << 20, "{}", sent(&other));
    });
}

/// An address where connection attempts time out, because its accept queue is full.
fn silent_address() -> (Socket, SocketAddr, Vec<Socket>) {
    let socket = || Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    let listener = socket();
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    listener.bind(&any.into()).expect("a free port");
    listener.listen(0).expect("a bound socket");
    let address = listener.local_addr().expect("it is bound").as_socket();
    let address = address.expect("of IPv4");
    let connect = || {
        let waiting = socket();
        waiting.set_nonblocking(true).expect("a socket");
        let _ = waiting.connect(&address.into());
        waiting
    };
    (listener, address, (0..2).map(|_| connect()).collect())
}

/// An address that refuses connections, because its socket is bound but does not listen.
fn refusing_address() -> (Socket, SocketAddr) {
    let closed = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a descriptor");
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    closed.bind(&any_port.into()).expect("a free port");
    let address = closed.local_addr().expect("a bound socket").as_socket();
    (closed, address.expect("an IP address"))
}

#[test]
fn an_unreachable_node_is_reached_through_a_relay() {
    run(|| async {
        let (one, relay, other) =
            (TestLinkNode::start(1), TestLinkNode::start(3), TestLinkNode::start(2));
        one.connect_to(&relay);
        relay.connect_to(&other);
        one.reaches(3).await;
        relay.reaches(2).await;
        let target = |node| DialTarget::Node { node: NodeId(node), incarnation: None };

        let silent = silent_address();
        let address = silent.1.to_string();
        one.links.maintain_to(&address, target(2));
        one.reaches(2).await;
        let reply = one.links.request(NodeId(2), ECHO, b"around", SOON).await;
        let nowhere = super::relay::find_route(&one.local, &target(9)).await;

        assert_eq!(reply.as_deref(), Ok(&b"around"[..]));
        let listed = |node: &TestLinkNode, purpose| {
            let links = node.local.link_table().links();
            links
                .into_iter()
                .find(|link| link.purpose == purpose && link.hello.identity.node != NodeId(3))
        };
        let relayed = listed(&one, LinkPurpose::RAFT).and_then(|link| link.relay);
        assert_eq!(relayed.as_deref(), Some("n3"));
        assert!(listed(&relay, LinkPurpose::RELAY).is_some());
        assert!(nowhere.is_none());
        one.links.release(&address);
        until(|| listed(&relay, LinkPurpose::RELAY).is_none()).await;
    });
}

#[test]
fn the_accepting_side_sends_requests_over_the_same_link() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        one.connect_to(&other);
        other.reaches(1).await;

        let reply = other.links.request(NodeId(1), ECHO, b"back", SOON).await;

        assert_eq!(reply.as_deref(), Ok(&b"back"[..]));
        let links = other.local.link_table().links();
        assert_eq!(links.len(), 1);
        assert_eq!(links[0].direction, Direction::In);
        assert_eq!(&*links[0].hello.identity.name, "n1");
    });
}

#[test]
fn a_closed_link_fails_its_requests_and_is_redialed() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        one.connect_to(&other);
        one.reaches(2).await;
        let links = one.links.clone();
        let outcome = Rc::new(RefCell::new(None));
        let result = Rc::clone(&outcome);
        rt::spawn(async move {
            let reply = links.request(NodeId(2), SLOW, b"", SOON).await;
            result.replace(Some(reply));
        });
        rt::sleep(Duration::from_millis(20)).await;

        let lost = one.links.link_to(NodeId(2)).expect("up");
        lost.end(errors::LinkEnd::Released);
        until(|| *outcome.borrow() == Some(Err(LinkRequestError::Ended))).await;
        until(|| one.local.link_table().counts().reconnects == 1).await;
        one.reaches(2).await;
        one.links.release(&other.address.to_string());
        until(|| one.links.nodes().is_empty() && other.links.nodes().is_empty()).await;

        assert!(one.local.link_table().links().is_empty());
    });
}

#[test]
fn an_immediately_refused_link_is_not_a_reconnect() {
    run(|| async {
        let one = TestLinkNode::start(1);
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        // This node completes the handshake but serves no purpose.
        let local = LinkEndpoint::new(identity(2, bound.address), secret(SECRET), None);
        PeerListener::open(&local, bound.listeners).expect("a listener");

        one.links.maintain(&bound.address.to_string());
        let refused = || local.link_table().counts().refused.into_values().sum::<u64>();
        until(|| refused() >= 4).await;

        assert_eq!(one.local.link_table().counts().reconnects, 0);
    });
}

#[test]
fn a_link_lands_on_the_executor_of_its_purpose() {
    run(|| async {
        let one = TestLinkNode::start(1);
        let address = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = address.expect("a free port");
        let local = LinkEndpoint::new(identity(2, bound.address), secret(SECRET), None);
        let (ready, is_ready) = mpsc::sync_channel(1);
        let on_core = Arc::clone(&local);
        let assignments =
            executor::plan_cores(Some(1), &executor::available_cpus()).expect("a CPU");
        let core = executor::start_core(&assignments[0], move |mut wakeup| async move {
            let service = Rc::new(Echo::default());
            let started =
                Links::start(&on_core, LinkPurpose::RAFT, Rc::clone(&service) as _, vec![]);
            let _links = started.expect("a descriptor");
            ready.send(()).expect("the test waits");
            while service.0.get() == 0 {
                wakeup.yield_turn(Clock::monotonic()).await;
            }
        });
        let core = core.expect("an executor");
        is_ready.recv().expect("it starts");
        PeerListener::open(&local, bound.listeners).expect("a listener");

        one.links.maintain(&bound.address.to_string());
        one.reaches(2).await;
        let reply = one.links.request(NodeId(2), ECHO, b"there", SOON).await;
        one.links.notify(NodeId(2), ECHO, b"stop").expect("room");

        assert_eq!(reply.as_deref(), Ok(&b"there"[..]));
        let ended = rt::spawn_blocking(move || core.join().is_ok()).await;
        assert!(ended.expect("no panic"));
    });
}

#[test]
fn a_wrong_secret_and_garbage_are_counted_and_other_links_stay() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        one.connect_to(&other);
        one.reaches(2).await;
        let since = one.local.link_table().links()[0].address;

        let intruder = TestLinkNode::with(3, b"another-secret-of-16");
        intruder.connect_to(&other);
        for bytes in [&b"GET / HTTP/1.1\r\n\r\nand some more\r\n"[..], &[255; 64]] {
            let mut rubbish = TcpStream::connect(other.address).expect("it listens");
            rubbish.write_all(bytes).expect("a fresh socket");
            let response = rt::spawn_blocking(move || rubbish.read(&mut [0; 64])).await;
            assert!(matches!(response.expect("no panic"), Ok(0) | Err(_)), "nothing is told");
        }

        until(|| {
            other.refused(LinkRefusalReason::Secret) >= 1
                && other.refused(LinkRefusalReason::Protocol) == 2
        })
        .await;
        until(|| intruder.refused(LinkRefusalReason::Secret) >= 1).await;
        let links = one.local.link_table().links();
        assert_eq!((links.len(), links[0].address), (1, since));
        assert!(intruder.links.nodes().is_empty());
    });
}

#[test]
fn silent_connections_cannot_lock_out_a_node() {
    run(|| async {
        let (one, two) = (TestLinkNode::start(1), TestLinkNode::start(2));
        let connect = || TcpStream::connect(two.address).expect("it listens");
        let silent: Vec<_> = (0..limits::LINK_HANDSHAKES_MAX + 16).map(|_| connect()).collect();
        until(|| two.refused(LinkRefusalReason::Full) >= 16).await;

        one.connect_to(&two);

        one.reaches(2).await;
        assert_eq!(one.local.link_table().counts().reconnects, 0);
        drop(silent);
    });
}

#[test]
fn two_nodes_with_one_id_are_not_both_taken() {
    run(|| async {
        let (one, first, second) =
            (TestLinkNode::start(1), TestLinkNode::start(2), TestLinkNode::start(2));
        one.connect_to(&first);
        one.reaches(2).await;

        second.connect_to(&one);
        second.connect_to(&first);

        until(|| {
            one.refused(LinkRefusalReason::DuplicateNodeId) >= 1
                && first.refused(LinkRefusalReason::DuplicateNodeId) >= 1
        })
        .await;
        assert_eq!(one.local.link_table().links().len(), 1);
        until(|| second.local.link_table().counts().refused_by_peer["twin"] >= 2).await;
    });
}

#[test]
fn a_node_that_finds_itself_dials_again_and_a_purpose_that_nobody_serves_is_refused() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));
        one.connect_to(&one);
        let presence =
            Links::start(&one.local, LinkPurpose(77), Rc::new(NullLinkService), Vec::new());
        let presence = presence.expect("a descriptor");
        presence.maintain(&other.address.to_string());

        until(|| {
            one.refused(LinkRefusalReason::SelfConnection) >= 3
                && other.refused(LinkRefusalReason::Unserved) >= 1
        })
        .await;
        assert!(one.links.nodes().is_empty());
    });
}

/// Completes a handshake as node 3, without TLS, and then neither reads nor writes.
fn deaf(address: SocketAddr, secret: Option<Secret>) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let mut out = Vec::new();
    let identity = identity(3, "10.0.0.3:9614".parse().expect("an address"));
    let hello = Hello {
        identity,
        target: DialTarget::Address("".into()),
        purpose: LinkPurpose::RAFT,
        highest_stamp: 0,
        wall_ms: Clock::now().wall_ms,
    };
    let mut handshake = Handshake::dial(hello, secret, [3; 32], &mut out);
    let mut received = Vec::new();
    loop {
        socket.write_all(&out).expect("it reads");
        out.clear();
        let mut some = [0; 4096];
        let length = socket.read(&mut some).expect("it answers");
        received.extend_from_slice(&some[..length]);
        let wall_ms = Clock::now().wall_ms;
        let progress = handshake.receive(wall_ms, &received, &mut out).expect("no refusal");
        received.drain(..progress.used);
        if progress.peer.is_some() {
            socket.write_all(&out).expect("it reads");
            return socket;
        }
    }
}

#[test]
fn a_peer_with_the_secret_gets_no_link_in_plaintext() {
    run(|| async {
        let one = TestLinkNode::start(1);
        let address = one.address;

        let _socket =
            rt::spawn_blocking(move || deaf(address, secret(SECRET))).await.expect("no panic");

        until(|| one.refused(LinkRefusalReason::Tls) == 1).await;
        assert!(one.links.nodes().is_empty());
    });
}

#[test]
fn a_peer_that_takes_nothing_fills_a_bounded_queue_and_is_cut() {
    run(|| async {
        let one = TestLinkNode::without_secret(1);
        let address = one.address;
        let socket = rt::spawn_blocking(move || deaf(address, None)).await.expect("no panic");
        one.reaches(3).await;
        let body = vec![0; 8 << 20];

        let mut queued = 0;
        let full = loop {
            match one.links.notify(NodeId(3), ECHO, &body) {
                Ok(()) => queued += body.len(),
                Err(error) => break error,
            }
        };
        let listed = one.local.link_table().links()[0].queue_bytes;
        let requested = one.links.request(NodeId(3), ECHO, &body, SOON).await;
        until(|| one.links.nodes().is_empty()).await;

        assert_eq!(full, SendError::Full);
        assert!(queued <= limits::LINK_QUEUE_BYTES_MAX && listed >= queued);
        assert_eq!(requested, Err(LinkRequestError::Unsent(SendError::Full)));
        drop(socket);
    });
}

#[test]
fn a_frame_that_is_too_long_or_broken_ends_its_link_alone() {
    run(|| async {
        let (one, other) = (TestLinkNode::without_secret(1), TestLinkNode::without_secret(2));
        other.connect_to(&one);
        let address = one.address;
        for flipped in [3, 8] {
            let mut socket =
                rt::spawn_blocking(move || deaf(address, None)).await.expect("no panic");
            one.reaches(3).await;
            let mut frame = Vec::new();
            LinkFrame::bare(1, LinkFrameKind::Heartbeat).encode(&mut frame);
            frame[flipped] ^= 0x80;
            assert_eq!(frame.len(), HEADER_BYTES);

            socket.write_all(&frame).expect("it reads");

            until(|| !one.links.is_up(NodeId(3))).await;
        }
        one.reaches(2).await;
        let reply = one.links.request(NodeId(2), ECHO, b"still", SOON).await;
        assert_eq!(reply.as_deref(), Ok(&b"still"[..]));
    });
}
