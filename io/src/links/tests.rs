//! Tests of nodes in one process that link over loopback, and of peers that must be refused.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use rollcall_core::cluster::link::{
    Advertised, Frame, HEAD_BYTES, Handshake, Hello, Identity, Kind, Protocols, Reason, Roles,
    Secret,
};

use socket2::{Domain, Socket, Type};

use super::*;
use crate::executor::{self, Ringer};
use crate::listener;
use crate::tls::LinkTls;

mod tls;

const ECHO: Topic = Topic(1);
const SLOW: Topic = Topic(2);
pub(super) const SECRET: &[u8] = b"correct-horse-battery";
const SOON: Duration = Duration::from_secs(10);

/// Echoes requests and counts notices.
#[derive(Default)]
struct Echo(Cell<usize>);

impl Service for Echo {
    fn answer(&self, _: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply {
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

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {
        self.0.set(self.0.get() + 1);
    }
}

pub(super) fn identity(node: u64, address: SocketAddr) -> Identity {
    static LIVES: AtomicU64 = AtomicU64::new(1);
    Identity {
        cluster: "prod".into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(node),
        name: format!("n{node}").into(),
        incarnation: LIVES.fetch_add(1, Ordering::Relaxed),
        roles: Roles::ALL,
        protocols: Protocols::OURS,
        advertised: Advertised {
            links: address.to_string().into(),
            clients: None,
        },
    }
}

pub(super) fn secret(text: &[u8]) -> Option<Secret> {
    Some(Secret::new(text).expect("long enough"))
}

/// A node that listens.
struct Node {
    local: Arc<Local>,
    links: Links,
    service: Rc<Echo>,
    address: SocketAddr,
}

impl Node {
    fn start(id: u64) -> Self {
        Self::with(id, SECRET)
    }

    fn with(id: u64, text: &[u8]) -> Self {
        Self::speaking(id, text, None)
    }

    fn speaking(id: u64, text: &[u8], tls: Option<LinkTls>) -> Self {
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        let local = Local::new(identity(id, bound.address), secret(text), tls);
        let service = Rc::new(Echo::default());
        let links = Links::start(&local, Purpose::RAFT, Rc::clone(&service) as _, Vec::new());
        Door::open(&local, bound.listeners).expect("a listener");
        Self {
            local,
            links: links.expect("a descriptor"),
            service,
            address: bound.address,
        }
    }

    fn keep(&self, other: &Self) {
        self.links.keep(&other.address.to_string());
    }

    fn refused(&self, reason: Reason) -> u64 {
        self.local.register().counts().refused[reason.as_str()]
    }

    async fn reaches(&self, node: u64) {
        until(|| self.links.is_up(NodeId(node))).await;
    }
}

pub(super) async fn until(is_so: impl Fn() -> bool) {
    let started = Clock::monotonic();
    while !is_so() {
        assert!(Clock::monotonic().since(started) < 3 * SOON, "never so");
        rt::sleep(Duration::from_millis(2)).await;
    }
}

pub(super) fn run<T: Future<Output = ()> + 'static>(test: impl FnOnce() -> T) {
    let ringer = Ringer::new().expect("a descriptor");
    let ended = executor::run_control(&ringer, |_| test());
    ended.expect("an executor");
}

#[test]
fn a_request_finds_its_reply_and_one_that_has_none_says_so() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        let early = one.links.ask(NodeId(2), ECHO, b"early", SOON).await;
        one.keep(&other);
        one.reaches(2).await;
        let large = vec![7; 3 << 20];

        let reply = one.links.ask(NodeId(2), ECHO, &large, SOON).await;
        let unserved = one.links.ask(NodeId(2), Topic(9), b"", SOON).await;
        let slow = one
            .links
            .ask(NodeId(2), SLOW, b"", Duration::from_millis(20))
            .await;
        let long = vec![0; limits::LINK_FRAME_BYTES_MAX + 1];
        let long = one.links.tell(NodeId(2), ECHO, &long);
        one.links.tell(NodeId(2), ECHO, b"heard").expect("room");
        until(|| other.service.0.get() == 1).await;

        assert_eq!(early, Err(AskError::Unsent(SendError::NotConnected)));
        assert_eq!(reply, Ok(large));
        assert_eq!(unserved, Err(AskError::Unserved));
        assert_eq!(slow, Err(AskError::Silent));
        assert!(matches!(long, Err(SendError::TooLong { .. })));
    });
}

#[test]
fn what_was_sent_is_counted_also_when_its_link_has_ended() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        one.keep(&other);
        one.reaches(2).await;
        let sent = |node: &Node| node.local.register().counts().sent_bytes;
        let large = vec![7; 3 << 20];

        let reply = one.links.ask(NodeId(2), ECHO, &large, SOON).await;
        one.links.let_go(&other.address.to_string());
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

#[test]
fn a_node_to_which_there_is_no_way_is_reached_through_another_that_knows_it() {
    run(|| async {
        let (one, relay, other) = (Node::start(1), Node::start(3), Node::start(2));
        one.keep(&relay);
        relay.keep(&other);
        one.reaches(3).await;
        relay.reaches(2).await;
        let meant = |node| Meant::Node {
            node: NodeId(node),
            incarnation: None,
        };

        let silent = silent_address();
        let address = silent.1.to_string();
        one.links.keep_to(&address, meant(2));
        one.reaches(2).await;
        let reply = one.links.ask(NodeId(2), ECHO, b"around", SOON).await;
        let nowhere = super::relay::find_way(&one.local, &meant(9)).await;

        assert_eq!(reply.as_deref(), Ok(&b"around"[..]));
        let listed = |node: &Node, purpose| {
            let links = node.local.register().links();
            links
                .into_iter()
                .find(|link| link.purpose == purpose && link.hello.identity.node != NodeId(3))
        };
        let relayed = listed(&one, Purpose::RAFT).and_then(|link| link.relay);
        assert_eq!(relayed.as_deref(), Some("n3"));
        assert!(listed(&relay, Purpose::RELAY).is_some());
        assert!(nowhere.is_none());
        one.links.let_go(&address);
        until(|| listed(&relay, Purpose::RELAY).is_none()).await;
    });
}

#[test]
fn the_dialled_side_asks_over_the_link_that_it_was_given() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        one.keep(&other);
        other.reaches(1).await;

        let reply = other.links.ask(NodeId(1), ECHO, b"back", SOON).await;

        assert_eq!(reply.as_deref(), Ok(&b"back"[..]));
        let links = other.local.register().links();
        assert_eq!(links.len(), 1);
        assert_eq!(links[0].direction, Direction::In);
        assert_eq!(&*links[0].hello.identity.name, "n1");
    });
}

#[test]
fn a_link_that_is_let_go_fails_what_waits_and_one_that_is_lost_is_dialled_again() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        one.keep(&other);
        one.reaches(2).await;
        let links = one.links.clone();
        let outcome = Rc::new(RefCell::new(None));
        let said = Rc::clone(&outcome);
        rt::spawn(async move {
            let reply = links.ask(NodeId(2), SLOW, b"", SOON).await;
            said.replace(Some(reply));
        });
        rt::sleep(Duration::from_millis(20)).await;

        let lost = one.links.link_to(NodeId(2)).expect("up");
        lost.end(link::End::LetGo);
        until(|| *outcome.borrow() == Some(Err(AskError::Ended))).await;
        until(|| one.local.register().counts().reconnects == 1).await;
        one.reaches(2).await;
        one.links.let_go(&other.address.to_string());
        until(|| one.links.nodes().is_empty() && other.links.nodes().is_empty()).await;

        assert!(one.local.register().links().is_empty());
    });
}

#[test]
fn a_link_that_is_refused_at_once_is_none_that_was_lost() {
    run(|| async {
        let one = Node::start(1);
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        // This node completes the handshake but serves no purpose.
        let local = Local::new(identity(2, bound.address), secret(SECRET), None);
        Door::open(&local, bound.listeners).expect("a listener");

        one.links.keep(&bound.address.to_string());
        let refused = || local.register().counts().refused.into_values().sum::<u64>();
        until(|| refused() >= 4).await;

        assert_eq!(one.local.register().counts().reconnects, 0);
    });
}

#[test]
fn a_link_lands_on_the_executor_of_its_purpose() {
    run(|| async {
        let one = Node::start(1);
        let address = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = address.expect("a free port");
        let local = Local::new(identity(2, bound.address), secret(SECRET), None);
        let (ready, is_ready) = mpsc::sync_channel(1);
        let on_core = Arc::clone(&local);
        let seats = executor::plan_cores(Some(1), &executor::available_cpus()).expect("a CPU");
        let core = executor::start_core(&seats[0], move |mut bell| async move {
            let service = Rc::new(Echo::default());
            let started = Links::start(&on_core, Purpose::RAFT, Rc::clone(&service) as _, vec![]);
            let _links = started.expect("a descriptor");
            ready.send(()).expect("the test waits");
            while service.0.get() == 0 {
                bell.pass(Clock::monotonic()).await;
            }
        });
        let core = core.expect("an executor");
        is_ready.recv().expect("it starts");
        Door::open(&local, bound.listeners).expect("a listener");

        one.links.keep(&bound.address.to_string());
        one.reaches(2).await;
        let reply = one.links.ask(NodeId(2), ECHO, b"there", SOON).await;
        one.links.tell(NodeId(2), ECHO, b"stop").expect("room");

        assert_eq!(reply.as_deref(), Ok(&b"there"[..]));
        let ended = rt::spawn_blocking(move || core.join().is_ok()).await;
        assert!(ended.expect("no panic"));
    });
}

#[test]
fn who_knows_another_secret_and_who_speaks_rubbish_is_counted_and_the_others_stay() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        one.keep(&other);
        one.reaches(2).await;
        let since = one.local.register().links()[0].address;

        let stranger = Node::with(3, b"another-secret-of-16");
        stranger.keep(&other);
        for bytes in [&b"GET / HTTP/1.1\r\n\r\nand some more\r\n"[..], &[255; 64]] {
            let mut rubbish = TcpStream::connect(other.address).expect("it listens");
            rubbish.write_all(bytes).expect("a fresh socket");
            let told = rt::spawn_blocking(move || rubbish.read(&mut [0; 64])).await;
            assert!(
                matches!(told.expect("no panic"), Ok(0) | Err(_)),
                "nothing is told"
            );
        }

        until(|| other.refused(Reason::Secret) >= 1 && other.refused(Reason::Rubbish) == 2).await;
        until(|| stranger.local.register().counts().refused_by_peer["secret"] >= 1).await;
        let links = one.local.register().links();
        assert_eq!((links.len(), links[0].address), (1, since));
        assert!(stranger.links.nodes().is_empty());
    });
}

#[test]
fn strangers_that_say_nothing_hold_no_place_against_a_node() {
    run(|| async {
        let (one, two) = (Node::start(1), Node::start(2));
        let connect = || TcpStream::connect(two.address).expect("it listens");
        let silent: Vec<_> = (0..2 * limits::LINK_HANDSHAKES_MAX)
            .map(|_| connect())
            .collect();
        let too_many = limits::LINK_HANDSHAKES_MAX as u64;
        until(|| two.refused(Reason::Full) >= too_many).await;

        one.keep(&two);

        one.reaches(2).await;
        assert_eq!(
            two.refused(Reason::Silence),
            0,
            "nobody had to wait for that"
        );
        drop(silent);
    });
}

#[test]
fn two_nodes_with_one_id_are_not_both_taken() {
    run(|| async {
        let (one, first, second) = (Node::start(1), Node::start(2), Node::start(2));
        one.keep(&first);
        one.reaches(2).await;

        second.keep(&one);
        second.keep(&first);

        until(|| one.refused(Reason::Twin) >= 1 && first.refused(Reason::Twin) >= 1).await;
        assert_eq!(one.local.register().links().len(), 1);
        until(|| second.local.register().counts().refused_by_peer["twin"] >= 2).await;
    });
}

#[test]
fn a_node_that_finds_itself_dials_no_more_and_a_purpose_that_nobody_serves_is_refused() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        one.keep(&one);
        let presence = Links::start(&one.local, Purpose(77), Rc::new(Nobody), Vec::new());
        let presence = presence.expect("a descriptor");
        presence.keep(&other.address.to_string());

        until(|| one.refused(Reason::Myself) == 1 && other.refused(Reason::Unserved) >= 1).await;
        assert!(one.links.nodes().is_empty());
    });
}

/// Completes a handshake as node 3, and then neither reads nor writes.
fn deaf(address: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let mut out = Vec::new();
    let hello = Hello {
        identity: identity(3, "10.0.0.3:9614".parse().expect("an address")),
        meant: Meant::Address("".into()),
        purpose: Purpose::RAFT,
        highest_stamp: 0,
        wall_ms: Clock::now().wall_ms,
    };
    let mut handshake = Handshake::dial(hello, secret(SECRET), [3; 32], &mut out);
    let mut received = Vec::new();
    loop {
        socket.write_all(&out).expect("it reads");
        out.clear();
        let mut some = [0; 4096];
        let length = socket.read(&mut some).expect("it answers");
        received.extend_from_slice(&some[..length]);
        let wall_ms = Clock::now().wall_ms;
        let progress = handshake
            .receive(wall_ms, &received, &mut out)
            .expect("no refusal");
        received.drain(..progress.used);
        if progress.peer.is_some() {
            socket.write_all(&out).expect("it reads");
            return socket;
        }
    }
}

#[test]
fn a_peer_that_takes_nothing_fills_a_bounded_queue_and_is_cut() {
    run(|| async {
        let one = Node::start(1);
        let address = one.address;
        let socket = rt::spawn_blocking(move || deaf(address))
            .await
            .expect("no panic");
        one.reaches(3).await;
        let body = vec![0; 8 << 20];

        let mut queued = 0;
        let full = loop {
            match one.links.tell(NodeId(3), ECHO, &body) {
                Ok(()) => queued += body.len(),
                Err(error) => break error,
            }
        };
        let listed = one.local.register().links()[0].queue_bytes;
        let asked = one.links.ask(NodeId(3), ECHO, &body, SOON).await;
        until(|| one.links.nodes().is_empty()).await;

        assert_eq!(full, SendError::Full);
        assert!(queued <= limits::LINK_QUEUE_BYTES_MAX && listed >= queued);
        assert_eq!(asked, Err(AskError::Unsent(SendError::Full)));
        drop(socket);
    });
}

#[test]
fn a_frame_that_is_too_long_or_broken_ends_its_link_alone() {
    run(|| async {
        let (one, other) = (Node::start(1), Node::start(2));
        other.keep(&one);
        let address = one.address;
        for flipped in [3, 8] {
            let mut socket = rt::spawn_blocking(move || deaf(address))
                .await
                .expect("no panic");
            one.reaches(3).await;
            let mut frame = Vec::new();
            Frame::bare(1, Kind::Alive).encode(&mut frame);
            frame[flipped] ^= 0x80;
            assert_eq!(frame.len(), HEAD_BYTES);

            socket.write_all(&frame).expect("it reads");

            until(|| !one.links.is_up(NodeId(3))).await;
        }
        one.reaches(2).await;
        let reply = one.links.ask(NodeId(2), ECHO, b"still", SOON).await;
        assert_eq!(reply.as_deref(), Ok(&b"still"[..]));
    });
}
