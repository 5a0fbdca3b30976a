//! Tests of the client against a scripted server.

use super::line::UNANSWERED_MAX;
use super::*;
use crate::model::names::RegisterId;
use crate::protocol::bolt::{Decoded, decode};
use crate::protocol::sofa::received_data::{Prefix, encode_body, write_prefix};
use crate::protocol::sofa::{
    Acknowledgement, BaseRegister, ConfiguratorRegister, Credentials, EventType, PublisherRegister,
    SubscriberRegister, acknowledgement, configurator_register, publisher_register,
};

const SILENCE: Duration = Duration::from_secs(15);

fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn subscriber(name: &str) -> Registration {
    Registration::Subscriber(service(name), Scope::DataCenter)
}

fn publisher(name: &str) -> Registration {
    Registration::Publisher(service(name), 1)
}

fn boxes(text: &str) -> Boxes {
    [text].into_iter().collect()
}

/// A registration as a server reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Said {
    request: u32,
    what: String,
    register_id: String,
    version: i64,
}

impl Said {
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
            what: format!("{sign}{}", base.data_id.expect("a name")),
            register_id: base.regist_id.expect("an id").into_owned(),
            version: base.version.expect("a version"),
        }
    }
}

/// A client with a fake clock.
struct Dialogue {
    client: Client,
    now: Now,
}

impl Dialogue {
    fn new() -> Self {
        let who = Identity {
            id: 0x1234_5678_9abc_def0,
            app: "shop".into(),
            zone: "zone".into(),
            key: Some(Signer::new("orders", "secret")),
        };
        let now = Now {
            monotonic: Instant(1_000_000_000),
            wall_ms: 1_800_000_000_000,
        };
        let client = Client::new(who, SILENCE);
        Self { client, now }
    }

    fn connected() -> Self {
        let mut new = Self::new();
        new.client.connected(new.now.monotonic);
        new
    }

    fn register(&mut self, registration: Registration, text: Option<&str>) {
        let boxes = text.map(boxes).unwrap_or_default();
        self.client
            .register(self.now.monotonic, registration, boxes);
    }

    fn after(&mut self, time: Duration) -> &mut Self {
        self.now.monotonic = self.now.monotonic + time;
        self
    }

    fn says(&mut self) -> Vec<Said> {
        let mut bytes = Vec::new();
        let lives = self.client.go_on(self.now, &mut bytes);
        lives.expect("the server is not silent");
        let (mut bytes, mut said) = (&bytes[..], Vec::new());
        while let Ok(Decoded::Frame { frame, len }) = decode(bytes) {
            if matches!(frame.kind, Kind::Request { .. }) {
                said.push(Said::read(&frame));
            }
            bytes = &bytes[len..];
        }
        said
    }

    fn says_what(&mut self) -> Vec<String> {
        self.says().into_iter().map(|said| said.what).collect()
    }

    /// Delivers a frame, and returns the event and the client's response.
    fn hears(&mut self, bytes: &[u8]) -> (Option<Heard>, Vec<u8>) {
        let Ok(Decoded::Frame { frame, .. }) = decode(bytes) else {
            panic!("no frame");
        };
        let mut answer = Vec::new();
        let heard = self.client.hear(self.now.monotonic, &frame, &mut answer);
        (heard.expect("sense"), answer)
    }

    fn is_answered(&mut self, said: &Said, success: bool, refused: bool) -> Option<Heard> {
        let head = Head {
            kind: Kind::Response {
                status: Status::Success,
            },
            ..Head::request(Protocol::V1, said.request, 0, register_response::CLASS)
        };
        let response = RegisterResponse {
            success,
            refused,
            version: said.version,
            message: Some("full".into()),
            regist_id: None,
        };
        let mut bytes = Vec::new();
        head.write(&mut bytes, |out| response.encode(out));
        self.hears(&bytes).0
    }

    fn is_taken(&mut self, said: &[Said]) {
        for said in said {
            let heard = self.is_answered(said, true, false);
            assert!(matches!(heard, Some(Heard::Taken(_))), "{heard:?}");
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
        out.extend(encode_body(std::iter::once((
            "zone",
            std::iter::once(&boxes(text)),
        ))));
    });
    out
}

#[test]
fn each_server_is_told_all_by_the_same_ids_and_publishers_come_first() {
    let mut one = Dialogue::connected();
    one.register(subscriber("a"), None);
    one.register(subscriber("a"), None);
    one.register(publisher("b"), Some("10.0.0.1:80"));
    let first = one.says();
    one.is_taken(&first);
    assert_eq!(one.says(), []);
    assert_eq!(one.client.wants(), 2);

    one.client.connected(one.now.monotonic);
    let again = one.says();

    let ids = |said: &[Said]| {
        let mut ids: Vec<_> = said.iter().map(|it| it.register_id.clone()).collect();
        ids.sort();
        ids
    };
    let what: Vec<_> = again.iter().map(|it| &*it.what).collect();
    assert_eq!(what, ["+b", "+a"]);
    assert_eq!(ids(&first), ids(&again));
    assert!(
        again
            .iter()
            .all(|it| RegisterId::new(&it.register_id).is_uuid())
    );
}

#[test]
fn a_server_is_told_in_slices_and_what_comes_meanwhile() {
    let mut one = Dialogue::new();
    let count = 2 * UNANSWERED_MAX + 10;
    (0..count).for_each(|number| one.register(subscriber(&format!("{number:04}")), None));
    one.client.connected(one.now.monotonic);

    let first = one.says();
    assert_eq!(first.len(), UNANSWERED_MAX);
    assert_eq!(one.says(), []);
    one.register(subscriber("0000 and a bit"), None);
    let mut told = first.len();
    let mut slice = first;
    while !slice.is_empty() {
        one.is_taken(&slice);
        slice = one.says();
        told += slice.len();
    }

    assert_eq!(told, count + 1);
}

#[test]
fn changes_while_an_answer_is_awaited_are_said_as_one() {
    let mut one = Dialogue::connected();
    one.register(publisher("a"), Some("1"));
    let first = one.says();
    (2..9).for_each(|text| one.register(publisher("a"), Some(&text.to_string())));
    assert_eq!(one.says(), []);

    let heard = one.is_answered(&first[0], true, false);

    assert_eq!(heard, None);
    let second = one.says();
    assert_eq!(second.len(), 1);
    assert_eq!((first[0].version, second[0].version), (1, 8));
    one.is_taken(&second);
}

#[test]
fn what_is_not_taken_is_said_again_after_a_while_and_what_is_refused_once_it_has_changed() {
    let mut one = Dialogue::connected();
    one.register(publisher("a"), Some("1"));
    let first = one.says();
    let refused = |is_for_good| {
        Some(Heard::Refused {
            registration: publisher("a"),
            why: "full".to_owned(),
            is_for_good,
        })
    };
    assert_eq!(one.is_answered(&first[0], false, false), refused(false));
    assert_eq!(one.says(), []);

    let next = one.client.next_timeout().expect("a time");
    one.now.monotonic = next;
    let second = one.says();
    assert_eq!(second[0].version, first[0].version);
    assert_eq!(one.is_answered(&second[0], true, true), refused(true));

    one.client.connected(one.now.monotonic);
    assert_eq!(one.after(SILENCE / 2).says(), []);
    one.register(publisher("a"), Some("2"));
    assert_eq!(one.says_what(), ["+a"]);
}

#[test]
fn what_is_not_answered_is_said_again() {
    let mut one = Dialogue::connected();
    one.register(subscriber("a"), None);
    let first = one.says();

    let again = one.after(limits::CLIENT_ANSWER_MAX).says();

    assert_eq!(again[0].register_id, first[0].register_id);
    // The first response arrives late, and is ignored.
    assert_eq!(one.is_answered(&first[0], true, false), None);
    one.is_taken(&again);
}

#[test]
fn a_publisher_that_is_taken_back_while_no_server_is_there_is_taken_back_at_the_next() {
    let mut one = Dialogue::connected();
    one.register(publisher("a"), Some("1"));
    one.register(subscriber("b"), None);
    let said = one.says();
    one.is_taken(&said);
    one.client.disconnected();
    one.client.unregister(one.now.monotonic, &publisher("a"));
    one.client.unregister(one.now.monotonic, &subscriber("b"));
    assert!(one.client.takes_anything_back());

    one.client.connected(one.now.monotonic);
    let said = one.says();

    assert_eq!(said[0].what, "-a");
    assert_eq!(said.len(), 1);
    one.is_taken(&said);
    assert!(!one.client.takes_anything_back());
}

/// A server that saw no change would push no list.
#[test]
fn who_subscribes_again_at_once_is_taken_back_in_between() {
    let mut one = Dialogue::connected();
    one.register(subscriber("a"), None);
    let said = one.says();
    one.is_taken(&said);
    let take_back = |one: &mut Dialogue| {
        one.client.unregister(one.now.monotonic, &subscriber("a"));
    };
    take_back(&mut one);
    one.register(subscriber("a"), None);
    assert_eq!(one.client.wants(), 1);

    let back = one.says();
    assert_eq!(back[0].what, "-a");
    assert_eq!(one.is_answered(&back[0], true, false), None);
    let again = one.says();
    assert_eq!(again[0].what, "+a");
    one.is_taken(&again);

    // Closing the connection has the same effect.
    take_back(&mut one);
    one.register(subscriber("a"), None);
    one.client.connected(one.now.monotonic);
    assert_eq!(one.says_what(), ["+a"]);
    take_back(&mut one);
    one.register(subscriber("a"), None);
    take_back(&mut one);
    assert_eq!(one.client.wants(), 0);
}

#[test]
fn a_silent_server_is_asked_whether_it_lives_and_given_up_after_three_misses() {
    let mut one = Dialogue::connected();
    assert_eq!(one.says(), []);
    let mut beats = Vec::new();
    for _ in 0..limits::CLIENT_BEATS_MISSED_MAX {
        assert_eq!(one.client.next_timeout(), Some(one.now.monotonic + SILENCE));
        one.after(SILENCE);
        one.client.go_on(one.now, &mut beats).expect("patience");
    }
    one.after(SILENCE);
    assert_eq!(one.client.go_on(one.now, &mut beats), Err(Silent));

    let Ok(Decoded::Frame { frame, .. }) = decode(&beats) else {
        panic!("no heartbeat");
    };
    let mut answer = Vec::new();
    write_heartbeat_ack(&mut answer, &frame);
    one.hears(&answer);
    assert_eq!(one.client.go_on(one.now, &mut beats), Ok(()));
}

#[test]
fn a_list_is_taken_and_one_that_nobody_follows_any_more_is_taken_and_forgotten() {
    let mut one = Dialogue::connected();
    one.register(subscriber("a"), None);

    let (list, answer) = one.hears(&push(&service("a"), 9, "10.0.0.1:80"));
    let (other, other_answer) = one.hears(&push(&service("b"), 9, "10.0.0.1:80"));

    let expected = Heard::List {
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
fn a_registration_shows_whose_key_its_client_has() {
    let mut one = Dialogue::connected();
    let registrations = [
        publisher("a"),
        subscriber("a"),
        Registration::Configurator(service("a")),
    ];
    for registration in registrations {
        one.register(registration, Some("1"));
        let mut bytes = Vec::new();
        one.client.go_on(one.now, &mut bytes).expect("it lives");

        let Ok(Decoded::Frame { frame, .. }) = decode(&bytes) else {
            panic!("no frame");
        };
        let shown = Credentials::of(&frame).expect("credentials");
        let signer = Signer::new("orders", "secret");
        assert_eq!(shown, signer.sign("DEFAULT_INSTANCE_ID", one.now.wall_ms));
        assert_eq!(Said::read(&frame).what, "+a");
    }
}
