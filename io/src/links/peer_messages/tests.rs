//! Tests of the data cores of two nodes exchanging messages over loopback.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rollcall_cluster::exchange::{ToData, ToSession, Token};
use rollcall_cluster::link::{Hello, LinkRefusalReason};
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::super::PeerListener;
use super::super::tests::tls::Authority;
use super::super::tests::{SECRET, identity, run, secret, until};
use super::*;
use crate::executor::rt;
use crate::listener;
use crate::tls::LinkTls;

/// A node whose data cores all run on one executor.
struct TestDataNode {
    local: Arc<LinkEndpoint>,
    cores: Vec<PeerMessenger>,
    address: SocketAddr,
    arrivals: Vec<Vec<TestArrival>>,
}

/// An arrival, without its payload.
#[derive(Debug, PartialEq)]
enum TestArrival {
    Linked(Direction),
    Message(u64),
}

impl TestDataNode {
    fn start(id: u64, cores: u16) -> Self {
        Self::with_tls(id, cores, None)
    }

    fn with_tls(id: u64, cores: u16, tls: Option<LinkTls>) -> Self {
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        let local = LinkEndpoint::new(identity(id, bound.address), secret(SECRET), tls);
        let messengers = (0..cores).map(|core| start_core(&local, core, cores)).collect();
        PeerListener::open(&local, bound.listeners).expect("a listener");
        Self {
            local,
            cores: messengers,
            address: bound.address,
            arrivals: (0..cores).map(|_| Vec::new()).collect(),
        }
    }

    fn connect_to(&mut self, other: &Self) {
        let it = other.local.identity();
        let entry = (it.node, other.address.to_string().into(), it.incarnation);
        let cores = self.cores.iter_mut();
        cores.for_each(|core| core.set_peers([entry.clone()]));
    }

    fn take(&mut self) {
        for (core, arrivals) in self.cores.iter_mut().zip(&mut self.arrivals) {
            arrivals.extend(core.take().into_iter().map(|arrival| match arrival {
                PeerArrival::Linked(..) => TestArrival::Linked(Direction::Out),
                PeerArrival::LinkedFrom(_) => TestArrival::Linked(Direction::In),
                PeerArrival::Message(_, message) => TestArrival::Message(message.epoch.0),
            }));
        }
    }

    fn linked(&self, core: usize, which: Direction) -> usize {
        let arrivals = self.arrivals[core].iter();
        arrivals.filter(|it| **it == TestArrival::Linked(which)).count()
    }

    fn received(&self, core: usize) -> Vec<u64> {
        let arrivals = self.arrivals[core].iter();
        arrivals
            .filter_map(|it| match it {
                TestArrival::Message(number) => Some(*number),
                TestArrival::Linked(_) => None,
            })
            .collect()
    }
}

/// Starts the links of a core on the fastest transport of this host, with a task in place of its event loop.
fn start_core(local: &Arc<LinkEndpoint>, core: u16, cores: u16) -> PeerMessenger {
    let wake_handle = WakeHandle::new().expect("a descriptor");
    let start = |kind| PeerMessenger::start(local, CoreId(core), cores, kind, wake_handle.clone());
    let messenger = start(TransportKind::Ring).or_else(|_| start(TransportKind::Plain));
    let messenger = messenger.expect("a descriptor");
    let sockets = Rc::clone(&messenger.sockets);
    rt::spawn(async move {
        loop {
            sockets.borrow_mut().poll();
            sockets.borrow_mut().flush();
            if sockets.borrow_mut().prepare_sleep() {
                rt::sleep(Duration::from_micros(200)).await;
            } else {
                crate::runtime::yield_to_io().await;
            }
        }
    });
    messenger
}

fn numbered_message(number: u64) -> Box<PeerMessage> {
    let content =
        ToData::NoInterest { data_info_id: DataInfoId::new("com.example.Orders", "", "") };
    about(number, PeerPayload::ToData(content))
}

fn about(number: u64, content: PeerPayload) -> Box<PeerMessage> {
    Box::new(PeerMessage {
        slot: Slot(7),
        epoch: Epoch(number),
        incarnation: Incarnation(1),
        table_version: TableVersion::default(),
        content,
    })
}

/// A publisher with one string of `bytes` bytes.
fn publisher(bytes: usize) -> Arc<Publisher> {
    Arc::new(Publisher {
        register_id: RegisterId::new("id"),
        holder: Holder::RESTORED,
        precedence: Precedence { version: 1, timestamp: 1, stamp: 1 },
        address: SocketAddr::from(([10, 0, 0, 1], 12_200)).into(),
        registered: Registered(1),
        zone: "zone".into(),
        app: "app".into(),
        boxes: [&*"x".repeat(bytes)].into_iter().collect(),
    })
}

/// A registration of this publisher, for a service of its own.
fn put(number: u64, publisher: &Arc<Publisher>) -> Box<PeerMessage> {
    let content = ToData::Put {
        data_info_id: DataInfoId::new(&format!("com.example.Orders{number}"), "", ""),
        token: Token(number),
        publisher: Arc::clone(publisher),
    };
    about(number, PeerPayload::ToData(content))
}

/// Waits until each core of `one` has linked to `other` `times` times.
async fn link(one: &RefCell<TestDataNode>, other: &RefCell<TestDataNode>, times: usize) {
    until(|| {
        let (mut one, mut other) = (one.borrow_mut(), other.borrow_mut());
        one.take();
        other.take();
        let cores = one.cores.len();
        let out: usize = (0..cores).map(|core| one.linked(core, Direction::Out)).sum();
        let mut landed = 0;
        for core in 0..other.cores.len() {
            landed += other.linked(core, Direction::In);
        }
        out >= times * cores && landed >= times * cores
    })
    .await;
}

fn pair(cores: (u16, u16)) -> (RefCell<TestDataNode>, RefCell<TestDataNode>) {
    let (mut one, other) = (TestDataNode::start(1, cores.0), TestDataNode::start(2, cores.1));
    one.connect_to(&other);
    (RefCell::new(one), RefCell::new(other))
}

#[test]
fn messages_of_a_core_arrive_in_order_at_one_remote_core() {
    run(|| async {
        let (one, other) = pair((3, 2));
        link(&one, &other, 1).await;

        for number in 0..1_000 {
            for core in &mut one.borrow_mut().cores {
                core.send([(NodeId(2), numbered_message(number))]);
            }
        }
        until(|| {
            let mut other = other.borrow_mut();
            other.take();
            other.received(0).len() + other.received(1).len() == 3_000
        })
        .await;

        let other = other.borrow();
        assert_eq!(other.received(1), (0..1_000).collect::<Vec<_>>());
        assert_eq!(other.received(0).len(), 2_000);
        assert_eq!(other.arrivals[1][0], TestArrival::Linked(Direction::In));
    });
}

#[test]
fn silences_cover_both_directions_and_the_links_of_a_peer_that_has_rejoined() {
    run(|| async {
        let (mut one, mut other) = (TestDataNode::start(1, 1), TestDataNode::start(2, 1));
        let directions = |node: &TestDataNode| -> Vec<_> {
            let silences = node.cores[0].silences();
            silences.iter().map(|link| link.is_outbound).collect()
        };
        other.connect_to(&one);
        until(|| one.cores[0].links.is_up(NodeId(2))).await;
        assert!(directions(&one).is_empty(), "the peer is not listed");
        one.connect_to(&other);
        until(|| directions(&one) == [false, true]).await;

        other.local.set_incarnation(u64::MAX);
        one.connect_to(&other);

        assert!(directions(&one).is_empty(), "the peer may have restarted");
        until(|| directions(&one) == [false, true]).await;
        assert_eq!(other.local.link_table().counts().reconnects, 0);
    });
}

#[test]
fn both_sides_report_the_link_that_follows_a_reset() {
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;

        one.borrow().cores[0].links.reset(NodeId(2));
        one.borrow_mut().cores[0].send([(NodeId(2), numbered_message(1))]);
        link(&one, &other, 2).await;
        one.borrow_mut().cores[0].send([(NodeId(2), numbered_message(2))]);
        until(|| {
            let mut other = other.borrow_mut();
            other.take();
            !other.received(0).is_empty()
        })
        .await;

        assert_eq!(other.borrow().received(0), [2]);
    });
}

#[test]
fn a_link_that_arrives_before_the_first_slot_table_is_not_refused() {
    run(|| async {
        let (mut one, mut other) = (TestDataNode::start(1, 1), TestDataNode::start(2, 0));
        one.connect_to(&other);
        until(|| one.cores[0].links.is_up(NodeId(2))).await;

        other.cores.push(start_core(&other.local, 0, 1));

        until(|| !other.cores[0].is_quiet()).await;
        let refused = other.local.link_table().counts().refused;
        assert_eq!(refused[LinkRefusalReason::Unserved.as_str()], 0);
    });
}

#[test]
fn a_link_is_superseded_once_a_newer_one_is_up() {
    let hello = Hello {
        identity: identity(1, ([127, 0, 0, 1], 9614).into()),
        target: DialTarget::Address("".into()),
        purpose: LinkPurpose::data(CoreId(0)),
        highest_stamp: 0,
        wall_ms: 0,
    };
    let peer = Peer { hello: hello.clone(), protocol: 1, clock_ahead_ms: None };
    let mut inbox = PeerInbox::default();
    inbox.supersede_previous(&hello);
    assert!(inbox.is_newest(&peer, 5));

    // The first of these two links ends before it delivers anything.
    inbox.supersede_previous(&hello);
    inbox.supersede_previous(&hello);

    assert!(!inbox.is_newest(&peer, 5));
    assert!(inbox.is_newest(&peer, 6));
    assert!(inbox.is_newest(&peer, 6));
    assert!(!inbox.is_newest(&peer, 5));
}

#[test]
fn another_incarnation_refuses_the_link() {
    run(|| async {
        let other = TestDataNode::start(2, 1);
        let mut one = TestDataNode::start(1, 1);
        let it = other.local.identity();
        let address: Box<str> = other.address.to_string().into();
        one.cores[0].set_peers([(it.node, address, it.incarnation + 1_000)]);

        let count = || {
            one.local.link_table().counts().refused_by_peer[LinkRefusalReason::WrongPeer.as_str()]
        };
        until(|| count() > 0).await;

        assert!(one.cores[0].is_quiet() && other.cores[0].is_quiet());
    });
}

#[test]
fn a_list_of_any_length_arrives_whole() {
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;
        let list = ToSession::Snapshot {
            data_info_id: DataInfoId::new("com.example.Orders", "", ""),
            version: DatumVersion::UNKNOWN,
            publishers: vec![publisher(1 << 20); 100],
        };
        let list = about(1, PeerPayload::ToSession(list));

        one.borrow_mut().cores[0].send([(NodeId(2), list.clone())]);
        one.borrow_mut().cores[0].send([(NodeId(2), numbered_message(2))]);
        until(|| !other.borrow().cores[0].is_quiet()).await;
        let arrived = other.borrow_mut().cores[0].take();

        assert!(matches!(&arrived[0], PeerArrival::Message(NodeId(1), it) if *it == list));
        until(|| {
            other.borrow_mut().take();
            other.borrow().received(0) == [2]
        })
        .await;
    });
}

#[test]
fn long_and_short_messages_arrive_in_order_over_tls_after_a_pause() {
    const MESSAGE_COUNT: u64 = 100;
    run(|| async {
        let authority = Authority::new();
        let node = |id| TestDataNode::with_tls(id, 1, Some(authority.tls("*.prod", true)));
        let (one, other) = (RefCell::new(node(1)), RefCell::new(node(2)));
        one.borrow_mut().connect_to(&other.borrow());
        link(&one, &other, 1).await;
        let publishers = [publisher(1 << 20), publisher(10), publisher(100_000)];

        for (number, publisher) in (0..MESSAGE_COUNT).zip(publishers.iter().cycle()) {
            one.borrow_mut().cores[0].send([(NodeId(2), put(number, publisher))]);
        }
        until(|| other.borrow().cores[0].queues.inbox.borrow().was_full).await;
        until(|| {
            other.borrow_mut().take();
            other.borrow().received(0).len() as u64 == MESSAGE_COUNT
        })
        .await;

        assert_eq!(other.borrow().received(0), Vec::from_iter(0..MESSAGE_COUNT));
        assert!(
            one.borrow()
                .local
                .link_table()
                .links()
                .iter()
                .all(|it| it.security == crate::links::LinkSecurity::Certificate)
        );
    });
}

#[test]
fn messages_after_a_reset_arrive_in_order() {
    const MESSAGE_COUNT: u64 = 4_000;
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;
        one.borrow().cores[0].links.reset(NodeId(2));
        link(&one, &other, 2).await;

        let publisher = publisher(128 << 10);
        for number in 0..MESSAGE_COUNT {
            one.borrow_mut().cores[0].send([(NodeId(2), put(number, &publisher))]);
        }
        until(|| {
            other.borrow_mut().take();
            other.borrow().received(0).len() as u64 == MESSAGE_COUNT
        })
        .await;

        let other = other.borrow();
        assert_eq!(other.received(0), (0..MESSAGE_COUNT).collect::<Vec<_>>());
        assert_eq!(other.linked(0, Direction::In), 2);
        let sent = one.borrow().local.link_table().counts().sent_bytes;
        let received = other.local.link_table().counts().received_bytes;
        assert!(sent >= MESSAGE_COUNT * (128 << 10) && received >= MESSAGE_COUNT * (128 << 10));
    });
}

#[test]
fn a_paused_receiver_loses_nothing_and_buffers_little() {
    const MESSAGE_COUNT: u64 = 512;
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;
        let publisher = publisher(128 << 10);
        for number in 0..MESSAGE_COUNT {
            one.borrow_mut().cores[0].send([(NodeId(2), put(number, &publisher))]);
        }

        rt::sleep(Duration::from_secs(5)).await;
        let held = other.borrow().cores[0].queues.inbox.borrow().bytes;
        let backlog = || {
            let link = one.borrow().local.link_table().links().remove(0);
            (link.queue_bytes, link.queue_age)
        };
        until(|| backlog().0 > 8 << 20 && backlog().1 >= Duration::from_secs(5)).await;
        until(|| {
            other.borrow_mut().take();
            other.borrow().received(0).len() as u64 == MESSAGE_COUNT
        })
        .await;

        until(|| backlog() == (0, Duration::ZERO)).await;
        assert!(held <= limits::PEER_INBOX_BYTES_MAX + (256 << 10));
        assert!(held >= limits::PEER_INBOX_BYTES_MAX);
        let other = other.borrow();
        assert_eq!(other.received(0), (0..MESSAGE_COUNT).collect::<Vec<_>>());
        assert_eq!(other.linked(0, Direction::In), 1);
    });
}

/// Sends undecodable stream data.
struct GarbageSender(Cell<bool>);

impl LinkService for GarbageSender {
    fn answer(&self, from: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        NullLinkService.answer(from, topic, body)
    }

    fn on_notice(&self, _: &Rc<Peer>, _: LinkTopic, _: Vec<u8>) {}

    fn write_stream(&self, _: &Peer, _: u64, _: &mut PeerEncoder, out: &mut Vec<u8>) -> u64 {
        if !self.0.replace(true) {
            out.extend(b"rubbish");
        }
        0
    }
}

#[test]
fn an_undecodable_stream_is_closed_and_counted() {
    run(|| async {
        let other = TestDataNode::start(2, 1);
        let address = "127.0.0.1:1".parse().expect("an address");
        let local = LinkEndpoint::new(identity(1, address), secret(SECRET), None);
        let rubbish = Rc::new(GarbageSender(Cell::new(false)));
        let links = Links::start(&local, LinkPurpose::data(CoreId(0)), rubbish, Vec::new());

        let links = links.expect("a descriptor");
        links.maintain(&other.address.to_string());

        until(|| other.local.link_table().counts().unreadable == 1).await;
        until(|| local.link_table().counts().reconnects == 1 && links.is_up(NodeId(2))).await;
    });
}

#[test]
fn late_messages_of_an_old_link_are_dropped() {
    let queues = PeerQueues {
        wake_handle: WakeHandle::new().expect("a descriptor"),
        outboxes: RefCell::default(),
        inbox: RefCell::default(),
    };
    let peer = Peer {
        hello: Hello {
            identity: identity(2, SocketAddr::from((Ipv4Addr::LOCALHOST, 9614))),
            target: DialTarget::Address("".into()),
            purpose: LinkPurpose::data(CoreId(0)),
            highest_stamp: 0,
            wall_ms: 0,
        },
        protocol: 1,
        clock_ahead_ms: None,
    };
    let (mut previous, mut newest) =
        (<(PeerEncoder, PeerDecoder)>::default(), <(PeerEncoder, PeerDecoder)>::default());
    let send = |link, (encoder, decoder): &mut (PeerEncoder, PeerDecoder), number| {
        let mut output = Vec::new();
        encoder.encode(&numbered_message(number), &mut output);
        queues.read_stream(&peer, link, decoder, &output)
    };

    let output = [
        send(1, &mut previous, 10),
        send(2, &mut newest, 20),
        send(1, &mut previous, 11),
        send(2, &mut newest, 21),
    ];

    assert_eq!(output, [Ok(()), Ok(()), Err(StreamError::Superseded), Ok(())]);
    assert_eq!(queues.inbox.borrow().arrivals.len(), 3);
}
