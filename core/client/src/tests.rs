//! Tests of the client against a scripted server.

use super::connection::UNANSWERED_MAX;
use super::*;
use rollcall_protocol::bolt::{Decoded, decode};
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::sofa::received_data::{Prefix, encode_body, write_prefix};
use rollcall_protocol::sofa::{
    Acknowledgement, BaseRegister, ConfiguratorRegister, Credentials, EventType, PublisherRegister,
    SubscriberRegister, acknowledgement, configurator_register, publisher_register,
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn subscriber(name: &str) -> RegistrationKey {
    RegistrationKey::Subscriber(service(name), Scope::DataCenter)
}

fn publisher(name: &str) -> RegistrationKey {
    RegistrationKey::Publisher(service(name), 1)
}

fn boxes(text: &str) -> Boxes {
    [text].into_iter().collect()
}

/// A registration as a server reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SentRegistration {
    request: u32,
    summary: String,
    register_id: String,
    version: i64,
}

impl SentRegistration {
    fn read(frame: &Frame<'_>) -> Self {
        let base: BaseRegister<'_> = if frame.class == publisher_register::CLASS.as_bytes() {
            PublisherRegister::decode(frame.content).expect("one").base
        } else if frame.class == configurator_register::CLASS.as_bytes() {
            let register = ConfiguratorRegister::decode(frame.content);
            register.expect("one").base
        } else {
            SubscriberRegister::decode(frame.content).expect("one").base
        };
        let sign = match base.event_type {
            EventType::Register => "+",
            _ => "-",
        };
        Self {
            request: frame.request_id,
            summary: format!("{sign}{}", base.data_id.expect("a name")),
            register_id: base.regist_id.expect("an id").into_owned(),
            version: base.version.expect("a version"),
        }
    }
}

/// A client with a fake clock.
struct TestClient {
    client: ClientMachine,
    now: Now,
}

impl TestClient {
    fn new() -> Self {
        let identity = ClientIdentity {
            id: 0x1234_5678_9abc_def0,
            app: "shop".into(),
            zone: "zone".into(),
            key: Some(Signer::new("orders", "secret")),
        };
        let now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };
        let client = ClientMachine::new(identity, HEARTBEAT_INTERVAL);
        Self { client, now }
    }

    fn connected() -> Self {
        let mut new = Self::new();
        new.client.on_connected(new.now.monotonic);
        new
    }

    fn register(&mut self, registration: RegistrationKey, text: Option<&str>) {
        let boxes = text.map(boxes).unwrap_or_default();
        self.client.register(self.now.monotonic, registration, boxes);
    }

    fn after(&mut self, time: Duration) -> &mut Self {
        self.now.monotonic = self.now.monotonic + time;
        self
    }

    fn sent(&mut self) -> Vec<SentRegistration> {
        let mut bytes = Vec::new();
        let result = self.client.poll_transmit(self.now, &mut bytes);
        result.expect("the server is not silent");
        let (mut bytes, mut sent) = (&bytes[..], Vec::new());
        while let Ok(Decoded::Frame { frame, len }) = decode(bytes) {
            if matches!(frame.kind, Kind::Request { .. }) {
                sent.push(SentRegistration::read(&frame));
            }
            bytes = &bytes[len..];
        }
        sent
    }

    fn sent_summaries(&mut self) -> Vec<String> {
        self.sent().into_iter().map(|sent| sent.summary).collect()
    }

    /// Delivers a frame, and returns the event and the client's response.
    fn receive(&mut self, bytes: &[u8]) -> (Option<ServerEvent>, Vec<u8>) {
        let Ok(Decoded::Frame { frame, .. }) = decode(bytes) else {
            panic!("no frame");
        };
        let mut answer = Vec::new();
        let event = self.client.on_frame(self.now.monotonic, &frame, &mut answer);
        (event.expect("sense"), answer)
    }

    fn respond(
        &mut self,
        sent: &SentRegistration,
        success: bool,
        refused: bool,
    ) -> Option<ServerEvent> {
        let head = Head {
            kind: Kind::Response { status: Status::Success },
            ..Head::request(Protocol::V1, sent.request, 0, register_response::CLASS)
        };
        let response = RegisterResponse {
            success,
            refused,
            version: sent.version,
            message: Some("full".into()),
            regist_id: None,
        };
        let mut bytes = Vec::new();
        head.write(&mut bytes, |out| response.encode(out));
        self.receive(&bytes).0
    }

    fn accept(&mut self, sent: &[SentRegistration]) {
        for sent in sent {
            let event = self.respond(sent, true, false);
            assert!(matches!(event, Some(ServerEvent::Accepted(_))), "{event:?}");
        }
    }
}

fn push(service: &DataInfoId, version: i64, text: &str) -> Vec<u8> {
    let register_id = RegisterId::new("any");
    let prefix = Prefix {
        data_info_id: service,
        segment: "west",
        scope: Scope::DataCenter,
        version,
        local_zone: "zone",
    };
    let mut out = Vec::new();
    Head::request(Protocol::V1, 7, 100, received_data::CLASS).write(&mut out, |out| {
        write_prefix(out, &prefix, [register_id].iter());
        out.extend(encode_body(std::iter::once(("zone", std::iter::once(&boxes(text))))));
    });
    out
}

#[test]
fn each_server_gets_all_registrations_with_the_same_ids_publishers_first() {
    let mut one = TestClient::connected();
    one.register(subscriber("a"), None);
    one.register(subscriber("a"), None);
    one.register(publisher("b"), Some("10.0.0.1:80"));
    let first = one.sent();
    one.accept(&first);
    assert_eq!(one.sent(), []);
    assert_eq!(one.client.registration_count(), 2);

    one.client.on_connected(one.now.monotonic);
    let again = one.sent();

    let ids = |sent: &[SentRegistration]| {
        let mut ids: Vec<_> = sent.iter().map(|it| it.register_id.clone()).collect();
        ids.sort();
        ids
    };
    let what: Vec<_> = again.iter().map(|it| &*it.summary).collect();
    assert_eq!(what, ["+b", "+a"]);
    assert_eq!(ids(&first), ids(&again));
    assert!(again.iter().all(|it| RegisterId::new(&it.register_id).is_uuid()));
}

#[test]
fn registrations_are_sent_in_slices_including_new_ones() {
    let mut one = TestClient::new();
    let count = 2 * UNANSWERED_MAX + 10;
    (0..count).for_each(|number| one.register(subscriber(&format!("{number:04}")), None));
    one.client.on_connected(one.now.monotonic);

    let first = one.sent();
    assert_eq!(first.len(), UNANSWERED_MAX);
    assert_eq!(one.sent(), []);
    one.register(subscriber("0000 and a bit"), None);
    let mut sent_count = first.len();
    let mut slice = first;
    while !slice.is_empty() {
        one.accept(&slice);
        slice = one.sent();
        sent_count += slice.len();
    }

    assert_eq!(sent_count, count + 1);
}

#[test]
fn changes_during_a_pending_request_are_coalesced() {
    let mut one = TestClient::connected();
    one.register(publisher("a"), Some("1"));
    let first = one.sent();
    (2..9).for_each(|text| one.register(publisher("a"), Some(&text.to_string())));
    assert_eq!(one.sent(), []);

    let event = one.respond(&first[0], true, false);

    assert_eq!(event, None);
    let second = one.sent();
    assert_eq!(second.len(), 1);
    assert_eq!((first[0].version, second[0].version), (1, 8));
    one.accept(&second);
}

#[test]
fn a_missing_response_holds_a_change_back_only_briefly() {
    let mut one = TestClient::connected();
    one.register(publisher("a"), Some("1"));
    let first = one.sent();
    one.register(publisher("a"), Some("2"));

    let second = one.after(super::connection::SUPERSEDED_TIMEOUT).sent();

    assert_eq!(second[0].version, 2);
    assert_eq!(one.respond(&first[0], true, false), None);
    one.accept(&second);
}

#[test]
fn a_rejection_is_retried_after_a_delay_and_a_refusal_after_a_change() {
    let mut one = TestClient::connected();
    one.register(publisher("a"), Some("1"));
    let first = one.sent();
    let refused = |is_permanent| {
        Some(ServerEvent::Refused {
            registration: publisher("a"),
            reason: "full".to_owned(),
            is_permanent,
        })
    };
    assert_eq!(one.respond(&first[0], false, false), refused(false));
    assert_eq!(one.sent(), []);

    let next = one.client.next_timeout().expect("a time");
    one.now.monotonic = next;
    let second = one.sent();
    assert_eq!(second[0].version, first[0].version);
    assert_eq!(one.respond(&second[0], true, true), refused(true));

    one.client.on_connected(one.now.monotonic);
    assert_eq!(one.after(HEARTBEAT_INTERVAL / 2).sent(), []);
    one.register(publisher("a"), Some("2"));
    assert_eq!(one.sent_summaries(), ["+a"]);
}

#[test]
fn an_unanswered_registration_is_resent() {
    let mut one = TestClient::connected();
    one.register(subscriber("a"), None);
    let first = one.sent();

    let again = one.after(limits::CLIENT_RESPONSE_TIMEOUT).sent();

    assert_eq!(again[0].register_id, first[0].register_id);
    // The first response arrives late, and is ignored.
    assert_eq!(one.respond(&first[0], true, false), None);
    one.accept(&again);
}

#[test]
fn a_publisher_removed_while_disconnected_is_removed_at_the_next_server() {
    let mut one = TestClient::connected();
    one.register(publisher("a"), Some("1"));
    one.register(subscriber("b"), None);
    let sent = one.sent();
    one.accept(&sent);
    one.client.on_disconnected();
    one.client.unregister(one.now.monotonic, &publisher("a"));
    one.client.unregister(one.now.monotonic, &subscriber("b"));
    assert!(one.client.has_pending_removals());

    one.client.on_connected(one.now.monotonic);
    let sent = one.sent();

    assert_eq!(sent[0].summary, "-a");
    assert_eq!(sent.len(), 1);
    one.accept(&sent);
    assert!(!one.client.has_pending_removals());
}

/// A server that saw no change would push no list.
#[test]
fn an_immediate_resubscription_unregisters_first() {
    let mut one = TestClient::connected();
    one.register(subscriber("a"), None);
    let sent = one.sent();
    one.accept(&sent);
    let unsubscribe = |one: &mut TestClient| {
        one.client.unregister(one.now.monotonic, &subscriber("a"));
    };
    unsubscribe(&mut one);
    one.register(subscriber("a"), None);
    assert_eq!(one.client.registration_count(), 1);

    let back = one.sent();
    assert_eq!(back[0].summary, "-a");
    assert_eq!(one.respond(&back[0], true, false), None);
    let again = one.sent();
    assert_eq!(again[0].summary, "+a");
    one.accept(&again);

    // Closing the connection has the same effect.
    unsubscribe(&mut one);
    one.register(subscriber("a"), None);
    one.client.on_connected(one.now.monotonic);
    assert_eq!(one.sent_summaries(), ["+a"]);
    unsubscribe(&mut one);
    one.register(subscriber("a"), None);
    unsubscribe(&mut one);
    assert_eq!(one.client.registration_count(), 0);
}

#[test]
fn a_silent_server_is_given_up_after_three_heartbeats() {
    let mut one = TestClient::connected();
    assert_eq!(one.sent(), []);
    let mut heartbeats = Vec::new();
    for _ in 0..limits::CLIENT_MISSED_HEARTBEATS_MAX {
        assert_eq!(one.client.next_timeout(), Some(one.now.monotonic + HEARTBEAT_INTERVAL));
        one.after(HEARTBEAT_INTERVAL);
        one.client.poll_transmit(one.now, &mut heartbeats).expect("patience");
    }
    one.after(HEARTBEAT_INTERVAL);
    assert_eq!(one.client.poll_transmit(one.now, &mut heartbeats), Err(HeartbeatTimeout));

    let Ok(Decoded::Frame { frame, .. }) = decode(&heartbeats) else {
        panic!("no heartbeat");
    };
    let mut answer = Vec::new();
    write_heartbeat_ack(&mut answer, &frame);
    one.receive(&answer);
    assert_eq!(one.client.poll_transmit(one.now, &mut heartbeats), Ok(()));
}

#[test]
fn every_push_is_acknowledged_but_only_subscribed_ones_are_delivered() {
    let mut one = TestClient::connected();
    one.register(subscriber("a"), None);

    let (list, answer) = one.receive(&push(&service("a"), 9, "10.0.0.1:80"));
    let (other, other_answer) = one.receive(&push(&service("b"), 9, "10.0.0.1:80"));

    let expected = ServerEvent::List {
        data_info_id: service("a"),
        scope: Scope::DataCenter,
        data_center: "west".to_owned(),
        version: DatumVersion::new(9),
        zones: vec![("zone".to_owned(), boxes("10.0.0.1:80"))],
    };
    assert_eq!((list, other), (Some(expected), None));
    let Ok(Decoded::Frame { frame, .. }) = decode(&answer) else {
        panic!("no answer");
    };
    assert_eq!(frame.request_id, 7);
    assert_eq!(acknowledgement(&frame), Acknowledgement::Delivered);
    assert_eq!(answer, other_answer);
}

#[test]
fn a_registration_carries_the_clients_credentials() {
    let mut one = TestClient::connected();
    let registrations =
        [publisher("a"), subscriber("a"), RegistrationKey::Configurator(service("a"))];
    for registration in registrations {
        one.register(registration, Some("1"));
        let mut bytes = Vec::new();
        one.client.poll_transmit(one.now, &mut bytes).expect("it lives");

        let Ok(Decoded::Frame { frame, .. }) = decode(&bytes) else {
            panic!("no frame");
        };
        let credentials = Credentials::of(&frame).expect("credentials");
        let signer = Signer::new("orders", "secret");
        assert_eq!(credentials, signer.sign("DEFAULT_INSTANCE_ID", one.now.wall_ms));
        assert_eq!(SentRegistration::read(&frame).summary, "+a");
    }
}
