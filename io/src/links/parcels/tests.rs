//! Tests of the data cores of two nodes exchanging messages over loopback.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rollcall_core::cluster::exchange::{ToData, ToSession, Token};
use rollcall_core::cluster::link::{Hello, Reason};
use rollcall_core::cluster::peer_message::Content;
use rollcall_core::cluster::slots::{Counter, Epoch, Slot};
use rollcall_core::model::names::{DataInfoId, Incarnation, RegisterId};
use rollcall_core::model::publisher::{Holder, Order, Publisher};
use rollcall_core::model::version::DatumVersion;

use super::super::Door;
use super::super::tests::{SECRET, identity, run, secret, until};
use super::*;
use crate::executor::rt;
use crate::listener;

/// A node whose data cores all run on one executor.
struct Node {
    local: Arc<Local>,
    cores: Vec<Parcels>,
    address: SocketAddr,
    came: Vec<Vec<Came>>,
}

/// An arrival, without its payload.
#[derive(Debug, PartialEq)]
enum Came {
    Linked(Direction),
    Said(u64),
}

impl Node {
    fn start(id: u64, cores: u16) -> Self {
        let bound = listener::bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), 1);
        let bound = bound.expect("a free port");
        let local = Local::new(identity(id, bound.address), secret(SECRET), None);
        let start = |core| {
            let ringer = Ringer::new().expect("a descriptor");
            Parcels::start(&local, CoreId(core), cores, ringer).expect("a descriptor")
        };
        let parcels = (0..cores).map(start).collect();
        Door::open(&local, bound.listeners).expect("a listener");
        Self {
            local,
            cores: parcels,
            address: bound.address,
            came: (0..cores).map(|_| Vec::new()).collect(),
        }
    }

    fn keep(&mut self, other: &Self) {
        let it = other.local.identity();
        let entry = (it.node, other.address.to_string().into(), it.incarnation);
        let cores = self.cores.iter_mut();
        cores.for_each(|core| core.keep([entry.clone()]));
    }

    fn take(&mut self) {
        for (core, came) in self.cores.iter_mut().zip(&mut self.came) {
            came.extend(core.take().into_iter().map(|arrival| match arrival {
                Arrival::Linked(_, direction) => Came::Linked(direction),
                Arrival::Parcel(_, parcel) => Came::Said(parcel.counter.0),
            }));
        }
    }

    fn linked(&self, core: usize, which: Direction) -> usize {
        let came = self.came[core].iter();
        came.filter(|it| **it == Came::Linked(which)).count()
    }

    fn heard(&self, core: usize) -> Vec<u64> {
        let came = self.came[core].iter();
        came.filter_map(|it| match it {
            Came::Said(number) => Some(*number),
            Came::Linked(_) => None,
        })
        .collect()
    }
}

fn parcel(number: u64) -> Box<Parcel> {
    let content = ToData::NoInterest {
        data_info_id: DataInfoId::new("com.example.Orders", "", ""),
    };
    about(number, Content::ToData(content))
}

fn about(number: u64, content: Content) -> Box<Parcel> {
    Box::new(Parcel {
        slot: Slot(7),
        counter: Counter(number),
        incarnation: Incarnation(1),
        epoch: Epoch::default(),
        content,
    })
}

/// A publisher with one string of `bytes` bytes.
fn publisher(bytes: usize) -> Arc<Publisher> {
    Arc::new(Publisher {
        register_id: RegisterId::new("id"),
        holder: Holder::NOBODY,
        order: Order {
            version: 1,
            timestamp: 1,
            stamp: 1,
        },
        address: SocketAddr::from(([10, 0, 0, 1], 12_200)).into(),
        registered_ms: 1,
        zone: "zone".into(),
        app: "app".into(),
        boxes: [&*"x".repeat(bytes)].into_iter().collect(),
    })
}

/// A registration that carries this publisher.
fn put(number: u64, publisher: &Arc<Publisher>) -> Box<Parcel> {
    let content = ToData::Put {
        data_info_id: DataInfoId::new("com.example.Orders", "", ""),
        token: Token(number),
        publisher: Arc::clone(publisher),
    };
    about(number, Content::ToData(content))
}

/// Waits until each core of `one` has linked to `other` `times` times.
async fn link(one: &RefCell<Node>, other: &RefCell<Node>, times: usize) {
    until(|| {
        let (mut one, mut other) = (one.borrow_mut(), other.borrow_mut());
        one.take();
        other.take();
        let cores = one.cores.len();
        let out: usize = (0..cores)
            .map(|core| one.linked(core, Direction::Out))
            .sum();
        let mut landed = 0;
        for core in 0..other.cores.len() {
            landed += other.linked(core, Direction::In);
        }
        out >= times * cores && landed >= times * cores
    })
    .await;
}

fn pair(cores: (u16, u16)) -> (RefCell<Node>, RefCell<Node>) {
    let (mut one, other) = (Node::start(1, cores.0), Node::start(2, cores.1));
    one.keep(&other);
    (RefCell::new(one), RefCell::new(other))
}

#[test]
fn what_a_core_says_lands_at_one_core_of_the_other_node_in_its_sequence() {
    run(|| async {
        let (one, other) = pair((3, 2));
        link(&one, &other, 1).await;

        for number in 0..1_000 {
            for core in &mut one.borrow_mut().cores {
                core.tell(NodeId(2), parcel(number));
            }
        }
        until(|| {
            let mut other = other.borrow_mut();
            other.take();
            other.heard(0).len() + other.heard(1).len() == 3_000
        })
        .await;

        let other = other.borrow();
        assert_eq!(other.heard(1), (0..1_000).collect::<Vec<_>>());
        assert_eq!(other.heard(0).len(), 2_000);
        assert_eq!(other.came[1][0], Came::Linked(Direction::In));
    });
}

#[test]
fn both_sides_hear_of_the_link_that_follows_a_cut() {
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;

        one.borrow().cores[0].links.cut(NodeId(2));
        one.borrow_mut().cores[0].tell(NodeId(2), parcel(1));
        link(&one, &other, 2).await;
        one.borrow_mut().cores[0].tell(NodeId(2), parcel(2));
        until(|| {
            let mut other = other.borrow_mut();
            other.take();
            !other.heard(0).is_empty()
        })
        .await;

        assert_eq!(other.borrow().heard(0), [2]);
    });
}

#[test]
fn what_a_former_link_still_brings_is_dropped_once_a_newer_one_has_come() {
    let hello = Hello {
        identity: identity(1, ([127, 0, 0, 1], 9614).into()),
        meant: Meant::Address("".into()),
        purpose: Purpose::data(CoreId(0)),
        highest_stamp: 0,
        wall_ms: 0,
    };
    let peer = Peer {
        hello: hello.clone(),
        protocol: 1,
        clock_ahead_ms: None,
    };
    let mut inbox = Inbox::default();
    inbox.leave_former(&hello);
    assert!(inbox.is_newest(&peer, 5));

    // The first of these two links ends before it delivers anything.
    inbox.leave_former(&hello);
    inbox.leave_former(&hello);

    assert!(!inbox.is_newest(&peer, 5));
    assert!(inbox.is_newest(&peer, 6));
    assert!(inbox.is_newest(&peer, 6));
    assert!(!inbox.is_newest(&peer, 5));
}

#[test]
fn another_life_of_a_node_is_not_told_what_its_former_one_was_to_hear() {
    run(|| async {
        let other = Node::start(2, 1);
        let mut one = Node::start(1, 1);
        let it = other.local.identity();
        let address: Box<str> = other.address.to_string().into();
        one.cores[0].keep([(it.node, address, it.incarnation + 1_000)]);

        let count = || one.local.register().counts().refused_by_peer[Reason::Peer.as_str()];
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
            version: DatumVersion::NOTHING_KNOWN,
            publishers: vec![publisher(1 << 20); 100],
        };
        let list = about(1, Content::ToSession(list));

        one.borrow_mut().cores[0].tell(NodeId(2), list.clone());
        one.borrow_mut().cores[0].tell(NodeId(2), parcel(2));
        until(|| !other.borrow().cores[0].is_quiet()).await;
        let arrived = other.borrow_mut().cores[0].take();

        assert!(matches!(&arrived[0], Arrival::Parcel(NodeId(1), it) if *it == list));
        until(|| {
            other.borrow_mut().take();
            other.borrow().heard(0) == [2]
        })
        .await;
    });
}

#[test]
fn whatever_is_said_after_a_cut_arrives_in_its_sequence_and_is_encoded_as_it_leaves() {
    const PARCELS: u64 = 4_000;
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;
        one.borrow().cores[0].links.cut(NodeId(2));
        link(&one, &other, 2).await;

        let publisher = publisher(128 << 10);
        for number in 0..PARCELS {
            one.borrow_mut().cores[0].tell(NodeId(2), put(number, &publisher));
        }
        let longest = Cell::new(0);
        until(|| {
            other.borrow_mut().take();
            let links = one.borrow().local.register().links();
            let queued = links.iter().map(|link| link.queue_bytes).sum();
            longest.set(longest.get().max(queued));
            other.borrow().heard(0).len() as u64 == PARCELS
        })
        .await;

        let other = other.borrow();
        assert_eq!(other.heard(0), (0..PARCELS).collect::<Vec<_>>());
        assert_eq!(other.linked(0, Direction::In), 2);
        assert!(longest.get() < 1 << 20, "{} bytes queued", longest.get());
        let sent = one.borrow().local.register().counts().sent_bytes;
        let received = other.local.register().counts().received_bytes;
        assert!(sent >= PARCELS * (128 << 10) && received >= PARCELS * (128 << 10));
    });
}

#[test]
fn who_takes_nothing_up_for_five_seconds_loses_nothing_and_holds_little() {
    const PARCELS: u64 = 512;
    run(|| async {
        let (one, other) = pair((1, 1));
        link(&one, &other, 1).await;
        let publisher = publisher(128 << 10);
        for number in 0..PARCELS {
            one.borrow_mut().cores[0].tell(NodeId(2), put(number, &publisher));
        }

        rt::sleep(Duration::from_secs(5)).await;
        let held = other.borrow().cores[0].post.inbox.borrow().bytes;
        until(|| {
            other.borrow_mut().take();
            other.borrow().heard(0).len() as u64 == PARCELS
        })
        .await;

        assert!(held <= limits::PARCELS_ARRIVED_BYTES_MAX + (256 << 10));
        assert!(held >= limits::PARCELS_ARRIVED_BYTES_MAX);
        let other = other.borrow();
        assert_eq!(other.heard(0), (0..PARCELS).collect::<Vec<_>>());
        assert_eq!(other.linked(0, Direction::In), 1);
    });
}

/// Sends undecodable stream data.
struct Rubbish(Cell<bool>);

impl Service for Rubbish {
    fn answer(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply {
        Nobody.answer(from, topic, body)
    }

    fn hear(&self, _: &Rc<Peer>, _: Topic, _: Vec<u8>) {}

    fn speak(&self, _: &Peer, _: u64, _: &mut Told, out: &mut Vec<u8>) {
        if !self.0.replace(true) {
            out.extend(b"rubbish");
        }
    }
}

#[test]
fn a_link_that_brings_what_nobody_can_read_is_cut_and_counted() {
    run(|| async {
        let other = Node::start(2, 1);
        let address = "127.0.0.1:1".parse().expect("an address");
        let local = Local::new(identity(1, address), secret(SECRET), None);
        let rubbish = Rc::new(Rubbish(Cell::new(false)));
        let links = Links::start(&local, Purpose::data(CoreId(0)), rubbish, Vec::new());

        let links = links.expect("a descriptor");
        links.keep(&other.address.to_string());

        until(|| other.local.register().counts().unreadable == 1).await;
        until(|| local.register().counts().reconnects == 1 && links.is_up(NodeId(2))).await;
    });
}

#[test]
fn what_a_former_link_still_brings_is_dropped() {
    let post = Post {
        ringer: Ringer::new().expect("a descriptor"),
        outboxes: RefCell::default(),
        inbox: RefCell::default(),
    };
    let peer = Peer {
        hello: Hello {
            identity: identity(2, SocketAddr::from((Ipv4Addr::LOCALHOST, 9614))),
            meant: Meant::Address("".into()),
            purpose: Purpose::data(CoreId(0)),
            highest_stamp: 0,
            wall_ms: 0,
        },
        protocol: 1,
        clock_ahead_ms: None,
    };
    let (mut former, mut newest) = (<(Told, Heard)>::default(), <(Told, Heard)>::default());
    let say = |link, (told, heard): &mut (Told, Heard), number| {
        let mut said = Vec::new();
        told.put(&parcel(number), &mut said);
        told.end(&mut said);
        post.listen(&peer, link, heard, &said)
    };

    let said = [
        say(1, &mut former, 10),
        say(2, &mut newest, 20),
        say(1, &mut former, 11),
        say(2, &mut newest, 21),
    ];

    assert_eq!(said, [Ok(()); 4]);
    assert_eq!(post.inbox.borrow().arrivals.len(), 3);
}
