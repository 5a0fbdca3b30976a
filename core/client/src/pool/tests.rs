//! Tests of the pool against a model of the registry.

mod random;

use std::collections::{BTreeMap, VecDeque};

use super::*;
use Delivery::{Acknowledged, Oneway};
use rollcall_protocol::bolt::{Decoded, Head, Status, decode, write_heartbeat_ack};
use rollcall_protocol::model::names::Scope;
use rollcall_protocol::sofa::{
    EventType, PublisherRegister, RegisterResponse, publisher_register, register_response,
};

const SECOND: Duration = Duration::from_secs(1);

fn publisher(service: u64, number: u64) -> RegistrationKey {
    RegistrationKey::Publisher(DataInfoId::new(&service.to_string(), "", ""), number)
}

fn frame(bytes: &[u8]) -> (Frame<'_>, usize) {
    match decode(bytes) {
        Ok(Decoded::Frame { frame, len }) => (frame, len),
        other => panic!("no frame: {other:?}"),
    }
}

/// How the model answers a registration.
#[derive(Clone, Copy, PartialEq)]
enum Answer {
    Accept,
    Reject,
    Refuse,
}

/// The frames that are under way on one connection.
#[derive(Default)]
struct Wire {
    requests: VecDeque<Vec<u8>>,
    responses: VecDeque<Vec<u8>>,
}

/// A pool, its connections, and a registry in which the highest version of an id wins.
struct World {
    pool: ConnectionPool,
    now: Now,
    wires: Vec<Option<Wire>>,
    /// The version and the string of each registration id.
    stored: BTreeMap<String, (i64, Option<String>)>,
}

impl World {
    fn without_servers(size: usize, balancer: Balancer) -> Self {
        let identity = ClientIdentity {
            id: 0x1234_5678_9abc_def0,
            app: "shop".into(),
            zone: "zone".into(),
            key: None,
        };
        let options = PoolOptions { size, balancer, compression: Compression::Zstd };
        Self {
            pool: ConnectionPool::new(&identity, options),
            now: Now { monotonic: Instant(1), wall_ms: 1 },
            wires: (0..size).map(|_| None).collect(),
            stored: BTreeMap::new(),
        }
    }

    fn discover(&mut self) {
        self.pool.replace_servers(self.now.monotonic, ["a:1", "b:1", "c:1"].into_iter());
    }

    fn connected(size: usize) -> Self {
        let mut world = Self::without_servers(size, Balancer::RoundRobin);
        world.discover();
        (0..size).for_each(|member| world.connect(member));
        world
    }

    fn connect(&mut self, member: usize) {
        self.pool.next_server(member).expect("a server");
        self.pool.on_connected(self.now.monotonic, member);
        self.wires[member] = Some(Wire::default());
    }

    fn disconnect(&mut self, member: usize) -> Option<Wire> {
        self.pool.on_disconnected(self.now.monotonic, member);
        self.wires[member].take()
    }

    fn publish(&mut self, key: &RegistrationKey, text: &str, delivery: Delivery) -> bool {
        self.pool.register(self.now.monotonic, key, [text].into_iter().collect(), delivery)
    }

    fn submit(&mut self, delivery: Delivery, bytes: usize) -> Result<CallId, RequestRefusal> {
        let request = Request::new("Echo", vec![7; bytes]);
        self.pool.submit(request, delivery, SECOND, Some(self.now.monotonic + SECOND))
    }

    /// Sends what is due, and returns those frames.
    fn transmit(&mut self, member: usize) -> Vec<Vec<u8>> {
        let mut out = Vec::new();
        if self.pool.poll_transmit(self.now, member, false, &mut out).is_err() {
            self.disconnect(member);
        }
        let (mut rest, mut frames) = (&out[..], Vec::new());
        while !rest.is_empty() {
            let (one, later) = rest.split_at(frame(rest).1);
            frames.push(one.to_vec());
            rest = later;
        }
        if let Some(wire) = &mut self.wires[member] {
            wire.requests.extend(frames.clone());
        }
        frames
    }

    /// Sends what is due, and returns the type of each frame.
    fn transmit_kinds(&mut self, member: usize) -> Vec<&'static str> {
        let kind = |bytes: &Vec<u8>| match frame(bytes).0.kind {
            Kind::OneWay { .. } => "oneway",
            Kind::Heartbeat { .. } => "heartbeat",
            _ => "request",
        };
        self.transmit(member).iter().map(kind).collect()
    }

    /// Has the registry handle a frame, and returns its response.
    fn handle(&mut self, bytes: &[u8], answer: Answer) -> Option<Vec<u8>> {
        let (frame, mut out) = (frame(bytes).0, Vec::new());
        let is_oneway = matches!(frame.kind, Kind::OneWay { .. });
        if matches!(frame.kind, Kind::Heartbeat { .. }) {
            write_heartbeat_ack(&mut out, &frame);
        } else if frame.class == publisher_register::CLASS.as_bytes() {
            let PublisherRegister { base, boxes } =
                PublisherRegister::decode(frame.content).expect("valid");
            let (id, version) = (base.regist_id.expect("an id"), base.version.expect("a version"));
            let text =
                boxes.texts().flatten().next().filter(|_| base.event_type == EventType::Register);
            let stored = self.stored.entry(id.into_owned()).or_default();
            if (is_oneway || answer == Answer::Accept) && version > stored.0 {
                *stored = (version, text.map(|it| it.to_string_lossy().into_owned()));
            }
            let response = RegisterResponse {
                success: answer != Answer::Reject,
                refused: answer == Answer::Refuse,
                version,
                message: Some("why".into()),
                regist_id: None,
            };
            let head = Head::answer(&frame, Status::Success, register_response::CLASS);
            head.write(&mut out, |out| response.encode(out));
        } else {
            Head::answer(&frame, Status::Success, "Echo")
                .write(&mut out, |out| out.extend(frame.content));
        }
        (!is_oneway).then_some(out)
    }

    /// Has the registry handle a member's next frame. Returns false if there is none.
    fn serve(&mut self, member: usize, answer: Answer) -> bool {
        let Some(request) = self.wires[member].as_mut().and_then(|it| it.requests.pop_front())
        else {
            return false;
        };
        let response = self.handle(&request, answer);
        self.wires[member].as_mut().expect("open").responses.extend(response);
        true
    }

    /// Delivers a member's next response. Returns false if there is none.
    fn deliver(&mut self, member: usize) -> bool {
        let Some(response) = self.wires[member].as_mut().and_then(|it| it.responses.pop_front())
        else {
            return false;
        };
        let handled =
            self.pool.on_frame(self.now.monotonic, member, &frame(&response).0, &mut Vec::new());
        handled.expect("valid");
        true
    }

    fn exchange(&mut self, member: usize, answer: Answer) {
        self.transmit(member);
        while self.serve(member, answer) || self.deliver(member) {}
    }

    fn listed(&self) -> Vec<&str> {
        let mut listed: Vec<_> = self.stored.values().filter_map(|it| it.1.as_deref()).collect();
        listed.sort_unstable();
        listed
    }

    fn events(&mut self) -> Vec<CallEvent> {
        self.pool.take_call_events().into_iter().map(|(_, event)| event).collect()
    }
}

fn sent(member: usize, request_id: u32) -> CallEvent {
    CallEvent::Sent { member, request_id }
}

fn failed(failure: CallFailure) -> CallEvent {
    CallEvent::Finished(Err(failure))
}

fn succeeded() -> CallEvent {
    CallEvent::Finished(Ok(Response::default()))
}

const RECEIVED: CallEvent = CallEvent::Received(Status::Success);

#[test]
fn only_members_with_work_connect_and_early_work_is_balanced_after_discovery() {
    let mut world = World::without_servers(4, Balancer::RoundRobin);
    let needed = |world: &World| [0, 1, 2, 3].map(|member| world.pool.needs_server(member));
    assert_eq!(needed(&world), [false; 4]);
    for service in 0..3 {
        world.publish(&publisher(service, 1), "a", Acknowledged);
    }
    assert_eq!(needed(&world), [true, false, false, false]);

    world.discover();

    assert_eq!(needed(&world), [true, true, true, false]);
    let mut servers =
        [0, 1, 2].map(|member| world.pool.next_server(member).expect("one").to_owned());
    servers.sort();
    assert_eq!(servers, ["a:1", "b:1", "c:1"]);
}

#[test]
fn a_service_keeps_its_member_until_its_last_removal_is_acknowledged() {
    let mut world = World::connected(3);
    let (first, second) = (publisher(1, 1), publisher(1, 2));
    let subscriber = RegistrationKey::Subscriber(first.service().clone(), Scope::Zone);
    world.publish(&first, "a", Acknowledged);
    world.exchange(0, Answer::Accept);
    world.disconnect(0);

    world.pool.unregister(world.now.monotonic, &first, Acknowledged);
    world.publish(&second, "b", Acknowledged);
    world.pool.register(world.now.monotonic, &subscriber, Boxes::default(), Acknowledged);

    assert_eq!([1, 2].map(|member| world.transmit(member).len()), [0, 0]);
    world.connect(0);
    assert_eq!(world.transmit(0).len(), 3);
}

#[test]
fn unsent_work_leaves_a_member_that_cannot_connect_and_that_member_keeps_trying() {
    let mut world = World::without_servers(2, Balancer::RoundRobin);
    world.discover();
    world.publish(&publisher(1, 1), "a", Oneway);
    world.submit(Acknowledged, 1).expect("room");
    world.submit(Acknowledged, 1).expect("room");
    world.pool.next_server(0);

    world.disconnect(0);

    world.connect(1);
    assert_eq!(world.transmit_kinds(1), ["oneway", "request", "request"]);
    assert!(world.pool.needs_server(0));
    world.pool.close();
    assert!(world.pool.has_ended(0));
}

#[test]
fn a_call_on_a_registration_outlasts_a_rejection_and_a_reconnect() {
    let mut world = World::connected(1);
    let key = publisher(1, 1);
    world.publish(&key, "a", Acknowledged);
    world.pool.await_registration(key, None);

    world.exchange(0, Answer::Reject);
    world.disconnect(0);
    world.connect(0);
    world.exchange(0, Answer::Accept);

    assert_eq!(world.events(), [sent(0, 1), RECEIVED, sent(0, 2), RECEIVED, succeeded()]);
}

#[test]
fn a_publisher_whose_update_was_refused_is_still_removed() {
    let mut world = World::connected(1);
    let key = publisher(1, 1);
    world.publish(&key, "a", Acknowledged);
    world.exchange(0, Answer::Accept);
    world.publish(&key, "b", Acknowledged);
    world.pool.await_registration(key.clone(), None);
    world.exchange(0, Answer::Refuse);
    assert_eq!(world.events().pop(), Some(failed(CallFailure::Refused("why".into()))));

    world.pool.unregister(world.now.monotonic, &key, Acknowledged);
    world.exchange(0, Answer::Accept);

    assert!(world.listed().is_empty());
}

#[test]
fn a_oneway_registration_is_repeated_as_a_request_after_a_reconnect_or_on_demand() {
    let mut world = World::connected(1);
    let key = publisher(1, 1);
    for text in ["a", "b"] {
        world.publish(&key, text, Oneway);
        assert_eq!(world.transmit_kinds(0), ["oneway"]);
    }
    assert!(!world.publish(&key, "b", Oneway));
    assert!(world.publish(&key, "b", Acknowledged));
    assert_eq!(world.transmit_kinds(0), ["request"]);

    world.publish(&key, "c", Oneway);
    world.disconnect(0);
    world.connect(0);

    assert_eq!(world.transmit_kinds(0), ["request"]);
}

#[test]
fn a_oneway_removal_is_repeated_unless_the_server_has_read_it() {
    let mut world = World::connected(1);
    let key = publisher(1, 1);
    world.publish(&key, "a", Acknowledged);
    world.exchange(0, Answer::Accept);
    world.pool.unregister(world.now.monotonic, &key, Oneway);
    assert_eq!(world.transmit_kinds(0), ["oneway", "heartbeat"]);

    world.disconnect(0);
    world.connect(0);
    world.exchange(0, Answer::Accept);

    assert!(world.listed().is_empty() && !world.pool.needs_server(0));
}

#[test]
fn a_general_request_gets_its_response_or_fails_and_is_never_repeated() {
    let mut world = World::connected(1);
    world.submit(Acknowledged, 2).expect("room");
    world.exchange(0, Answer::Accept);
    world.submit(Acknowledged, 2).expect("room");
    world.transmit(0);
    world.disconnect(0);
    world.submit(Acknowledged, 2).expect("room");
    assert_eq!(world.pool.expire_calls(world.now.monotonic), Some(world.now.monotonic + SECOND));
    assert_eq!(world.pool.expire_calls(world.now.monotonic + SECOND), None);

    world.connect(0);

    assert!(world.transmit(0).is_empty());
    let response = Response { class: "Echo".into(), codec: 1, body: vec![7, 7] };
    let (closed, late) = (failed(CallFailure::Disconnected), failed(CallFailure::TimedOut));
    let expected =
        [sent(0, 1), RECEIVED, CallEvent::Finished(Ok(response)), sent(0, 2), closed, late];
    assert_eq!(world.events(), expected);
}

#[test]
fn a_congested_connection_takes_nothing_and_its_queue_is_bounded() {
    let mut world = World::connected(1);
    world.publish(&publisher(1, 1), "a", Oneway);
    let queued = (0..100).take_while(|_| world.submit(Oneway, 1 << 20).is_ok()).count();
    assert_eq!(queued, (limits::CLIENT_QUEUED_BYTES_MAX >> 20) - 1);
    let mut out = Vec::new();

    let next = world.pool.poll_transmit(world.now, 0, true, &mut out);

    assert!(out.is_empty() && next.expect("alive") > Some(world.now.monotonic));
    assert_eq!(world.transmit_kinds(0), ["oneway"; 2]);
    assert!(world.submit(Oneway, 1 << 20).is_ok());
    let size = limits::FRAME_BYTES_MAX;
    assert_eq!(world.submit(Oneway, size), Err(RequestRefusal::BodyTooLarge(size)));
    let long_class = world.pool.submit(Request::new("x".repeat(70_000), []), Oneway, SECOND, None);
    assert_eq!(long_class, Err(RequestRefusal::ClassLength(70_000)));
}

#[test]
fn a_closed_pool_ends_once_the_server_has_read_its_oneway_requests() {
    let mut world = World::connected(1);
    world.submit(Oneway, 1).expect("room");
    world.pool.close();
    assert!(!world.pool.has_ended(0));

    assert_eq!(world.transmit_kinds(0), ["oneway", "heartbeat"]);

    assert_eq!(world.events(), [sent(0, 1), succeeded()]);
    assert!(!world.pool.has_ended(0));
    world.exchange(0, Answer::Accept);
    assert!(world.pool.has_ended(0));
}
