//! Tests of the gRPC server state, driven by a client that sends raw frames.

use super::*;

const NOW: Instant = Instant(1);
const MESSAGE: &[u8] = b"what is it";

/// A frame: its type, flags, stream id and payload.
type Said<'a> = (Kind, u8, u32, &'a [u8]);

/// A frame that the server sent.
#[derive(Debug, PartialEq, Eq)]
enum Came {
    Head(u32),
    Data(u32, usize),
    End(u32, u8),
    Reset(u32),
    Window(u32),
    Other(Kind),
}

struct Client {
    server: Conversation,
    /// The bytes of partial messages on the client's core.
    begun: Rc<Cell<usize>>,
    /// The events that the server emitted.
    heard: Vec<String>,
    out: Sent,
}

#[derive(Default)]
struct Sent {
    bytes: Vec<u8>,
    told: Vec<Option<u32>>,
    is_full: bool,
}

impl Out for Sent {
    fn has_room(&mut self) -> bool {
        !self.is_full
    }

    fn own(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn shared(&mut self, bytes: Bytes) {
        self.bytes.extend_from_slice(&bytes);
    }

    fn told(&mut self, _: &Message, number: Option<u32>) {
        self.told.push(number);
    }
}

impl Client {
    /// A client whose bidirectional stream is open.
    fn new() -> Self {
        let mut client = Self::silent();
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        client.say(Kind::Settings, 0, 0, &[]);
        client.call(1, STREAM);
        client.came();
        client
    }

    fn silent() -> Self {
        let begun = Rc::default();
        Self {
            server: Conversation::new(Rc::clone(&begun)),
            begun,
            heard: Vec::new(),
            out: Sent::default(),
        }
    }

    fn send(&mut self, frame: &[u8]) {
        self.try_send(frame).expect("no fault");
    }

    fn try_send(&mut self, frame: &[u8]) -> Result<(), Fault> {
        assert_eq!(
            measure(frame),
            Ok(crate::protocol::bolt::Measured::Whole { len: frame.len() })
        );
        let heard = &mut self.heard;
        let mut tell = |it: Heard<'_>| {
            heard.push(match it {
                Heard::Asked { call, message } => {
                    format!("{call}: {}", String::from_utf8_lossy(&message))
                }
                Heard::Said(message) => String::from_utf8_lossy(message).into_owned(),
                Heard::Over => "over".to_owned(),
            });
        };
        self.server.hear(NOW, frame, &mut self.out.bytes, &mut tell)
    }

    fn say(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        self.try_say(kind, flags, stream, payload)
            .expect("no fault");
    }

    fn try_say(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Result<(), Fault> {
        let mut bytes = Vec::new();
        frame::write(kind, flags, stream, payload, &mut bytes);
        self.try_send(&bytes)
    }

    fn call(&mut self, stream: u32, path: &[u8]) {
        self.say(Kind::Headers, frame::WHOLE_HEAD, stream, &to(path));
    }

    fn ask(&mut self, call: u32) {
        self.call(call, CALL);
        self.say(Kind::Data, frame::END, call, &message(MESSAGE));
    }

    fn write(&mut self) {
        self.server.write(&mut self.out);
    }

    fn came(&mut self) -> Vec<Came> {
        let bytes = std::mem::take(&mut self.out.bytes);
        let (mut rest, mut came) = (&bytes[..], Vec::new());
        while let Ok(crate::protocol::bolt::Measured::Whole { len }) = measure(rest) {
            let frame = Frame::of(&rest[..len]).expect("a frame");
            came.push(match frame.kind {
                Kind::Headers if frame.ends() => {
                    Came::End(frame.stream, frame.payload[frame.payload.len() - 1] - b'0')
                }
                Kind::Headers => Came::Head(frame.stream),
                Kind::Data => Came::Data(frame.stream, frame.payload.len()),
                Kind::Reset => Came::Reset(frame.stream),
                Kind::Window => Came::Window(frame.stream),
                kind => Came::Other(kind),
            });
            rest = &rest[len..];
        }
        assert!(rest.is_empty());
        came
    }
}

fn to(path: &[u8]) -> Vec<u8> {
    [&[0x83, 0x04, path.len() as u8], path].concat()
}

fn message(text: &[u8]) -> Vec<u8> {
    let len = (text.len() as u32).to_be_bytes();
    [&[0], &len[..], text].concat()
}

/// A response of `len` bytes, most of them shared.
fn answer(len: usize) -> Message {
    Message {
        own: Bytes::from_static(b"own"),
        shared: Bytes::from(vec![7; len - 3]),
    }
}

#[test]
fn a_question_is_answered_and_what_is_said_on_the_stream_is_heard_message_by_message() {
    let mut client = Client::new();

    client.ask(3);
    let said = [message(b"one"), message(b"two")].concat();
    client.say(Kind::Data, 0, 1, &said[..11]);
    client.say(Kind::Data, 0, 1, &said[11..]);

    assert_eq!(client.heard, ["3: what is it", "one", "two"]);
    assert_eq!(client.came(), []);
    client.server.answer(NOW, 3, answer(20));
    client.server.say(NOW, answer(30), Some(7));
    client.write();
    let expected = [
        Came::Head(3),
        Came::Data(3, 25),
        Came::End(3, 0),
        Came::Data(1, 35),
    ];
    assert_eq!(client.came(), expected);
    assert_eq!(client.out.told, [Some(7)]);
    assert!(!client.server.owes());
}

#[test]
fn no_more_is_said_than_the_client_takes_and_others_do_not_wait_for_it() {
    let mut client = Client::new();
    client.ask(3);
    // Sets the window of each call to 10 bytes.
    client.say(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 10]);
    client.came();

    client.server.say(NOW, answer(40_000), Some(1));
    client.server.answer(NOW, 3, answer(5));
    client.write();

    let first = [
        Came::Data(1, 10),
        Came::Head(3),
        Came::Data(3, 10),
        Came::End(3, 0),
    ];
    assert_eq!(client.came(), first);
    client.say(Kind::Window, 0, 1, &40_000_u32.to_be_bytes());
    client.write();
    let rest = [16_384, 16_384, 40_005 - 10 - 2 * 16_384].map(|len| Came::Data(1, len));
    assert_eq!(client.came(), rest);
    assert_eq!(client.out.told, [Some(1)]);
}

#[test]
fn a_client_that_holds_back_its_question_is_answered_with_the_head_of_an_answer() {
    let mut client = Client::new();
    client.call(3, CALL);

    client.write();

    assert_eq!(client.came(), [Came::Head(3)]);
    client.say(Kind::Data, frame::END, 3, &message(MESSAGE));
    client.server.answer(NOW, 3, answer(10));
    client.write();
    assert_eq!(client.came(), [Came::Data(3, 15), Came::End(3, 0)]);
}

#[test]
fn what_cannot_be_answered_ends_with_its_status_and_hurts_no_other_call() {
    let mut client = Client::new();
    let long = [0, 0xff, 0, 0, 0];
    client.call(3, b"/other");
    client.call(5, STREAM);
    client.call(7, CALL);
    client.say(Kind::Data, frame::END, 7, b"half");
    client.call(9, CALL);
    client.say(Kind::Data, 0, 9, &long);
    client.call(11, CALL);
    client.say(Kind::Data, 0, 11, &[1, 0, 0, 0, 0]);
    // Data in flight for calls that have ended is ignored.
    client.say(Kind::Data, 0, 9, b"more");

    let ends = [(3, 2), (5, 6), (7, 3), (9, 8), (11, 2)];
    assert_eq!(
        client.came(),
        ends.map(|(call, status)| Came::End(call, status))
    );
    assert_eq!(client.heard, [""; 0]);
    client.ask(13);
    assert_eq!(client.heard, ["13: what is it"]);
}

#[test]
fn whoever_asks_and_gives_up_asks_no_more_than_others_at_a_time() {
    let mut client = Client::new();
    let most = limits::GRPC_CALLS_MAX;
    let calls = (1..most + 10).map(|number| 1 + 2 * number);

    for call in calls {
        client.ask(call);
        client.say(Kind::Reset, 0, call, &[0; 4]);
    }

    // The bidirectional stream counts as one call.
    assert_eq!(client.heard.len(), most as usize - 1);
    assert_eq!(client.came().len(), 10);
    for number in 1..most {
        client.server.answer(NOW, 1 + 2 * number, answer(10));
    }
    client.write();
    assert_eq!(client.came(), []);
    client.ask(2 * most + 101);
    assert_eq!(client.heard.len(), most as usize);
}

#[test]
fn whoever_gives_up_while_its_answer_waits_may_ask_again() {
    let mut client = Client::new();
    client.say(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    let most = 2 * limits::GRPC_CALLS_MAX;

    for call in (1..=most).map(|number| 1 + 2 * number) {
        client.ask(call);
        client.server.answer(NOW, call, answer(10));
        client.say(Kind::Reset, 0, call, &[0; 4]);
    }

    assert_eq!(client.heard.len(), most as usize);
}

#[test]
fn a_call_that_is_late_ends_and_one_whose_answer_is_not_taken_too() {
    let mut client = Client::new();
    client.call(3, CALL);
    client.ask(5);
    client.say(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    client.server.answer(NOW, 5, answer(10));
    client.write();
    client.came();
    let out = &mut client.out.bytes;

    let soon = NOW + limits::GRPC_CALL_MAX / 2;
    assert!(!client.server.give_up_on_late(soon, out));
    let late = NOW + limits::GRPC_CALL_MAX;
    assert!(client.server.give_up_on_late(late, out));

    assert_eq!(client.came(), [Came::End(3, 4), Came::Reset(5)]);
    assert!(!client.server.owes());
}

#[test]
fn the_end_of_its_stream_is_the_end_of_a_client() {
    for end in [(Kind::Data, frame::END, &[][..]), (Kind::Reset, 0, &[0; 4])] {
        let mut client = Client::new();
        let (kind, flags, payload) = end;
        client.say(kind, flags, 1, payload);
        assert_eq!(client.heard, ["over"], "{kind:?}");
    }
}

#[test]
fn long_questions_come_in_and_what_was_taken_is_said() {
    let mut client = Client::new();
    let text = vec![b'x'; 200_000];
    client.call(3, CALL);

    for part in message(&text).chunks(FRAME_BYTES_MAX) {
        client.say(Kind::Data, 0, 3, part);
    }

    assert_eq!(client.heard[0].len(), 3 + text.len());
    let came = client.came();
    assert!(came.contains(&Came::Window(0)) && came.contains(&Came::Window(3)));
    assert_eq!(client.begun.get(), 0);
}

#[test]
fn many_short_questions_that_are_begun_count_as_long_ones_do() {
    let mut client = Client::new();
    let begun = &message(&[0; 60_000])[..FRAME_BYTES_MAX];
    let calls = (1..100).map(|number| 1 + 2 * number);

    for call in calls.clone() {
        client.call(call, CALL);
        client.say(Kind::Data, 0, call, begun);
    }

    let free = limits::GRPC_ANSWER_BYTES_MAX;
    assert_eq!(client.begun.get(), 99 * FRAME_BYTES_MAX - free);
    client
        .begun
        .set(client.begun.get() + limits::GRPC_PARTIAL_BYTES_MAX);
    client.came();
    client.say(Kind::Data, 0, 3, b"more");
    client.ask(201);
    assert_eq!(client.came(), [Came::End(3, 8)]);
    assert_eq!(client.heard, ["201: what is it"]);
    for call in calls.skip(1) {
        client.say(Kind::Reset, 0, call, &[0; 4]);
    }
    assert_eq!(client.begun.get(), limits::GRPC_PARTIAL_BYTES_MAX);
}

#[test]
fn whoever_does_not_keep_to_the_protocol_is_told_why() {
    let whole = frame::WHOLE_HEAD;
    let long = vec![0; FRAME_BYTES_MAX];
    let faults: [(Fault, &[Said<'_>]); 9] = [
        (Fault::Protocol, &[(Kind::Headers, whole, 2, &[0x83])]),
        (Fault::Protocol, &[(Kind::Continuation, whole, 3, &[0x83])]),
        (
            Fault::Protocol,
            &[(Kind::Headers, 0, 3, &[0x83]), (Kind::Ping, 0, 0, &[0; 8])],
        ),
        (Fault::Protocol, &[(Kind::Data, 0, 9, &[])]),
        (Fault::Protocol, &[(Kind::Push, 0, 1, &[])]),
        (Fault::Heads, &[(Kind::Headers, whole, 3, &[0x80])]),
        (Fault::Window, &[(Kind::Window, 0, 0, &[0; 4])]),
        (
            Fault::Window,
            &[(Kind::Window, 0, 0, &[0x7f, 0xff, 0xff, 0xff])],
        ),
        // A header block that never ends.
        (
            Fault::TooMuch,
            &[
                (Kind::Headers, 0, 3, &long),
                (Kind::Continuation, 0, 3, &long),
            ],
        ),
    ];
    for (fault, frames) in faults {
        let mut client = Client::new();
        let said = frames
            .iter()
            .map(|&(kind, flags, stream, payload)| client.try_say(kind, flags, stream, payload));
        assert_eq!(said.last(), Some(Err(fault)), "{frames:?}");
    }
    assert_eq!(measure(b"PRI / HTTP/1.1"), Err(Fault::Other));
    assert_eq!(measure(&[0xff; 3]), Err(Fault::TooLong));
    let mut out = Vec::new();
    farewell(Fault::Window, &mut out);
    assert_eq!(out[9..], [0, 0, 0, 0, 0, 0, 0, 3]);
}

#[test]
fn what_answers_no_question_is_not_kept_while_nothing_can_leave() {
    let mut client = Client::new();
    client.out.is_full = true;

    client.server.say(NOW, answer(10), Some(1));
    client.write();

    assert_eq!(client.came(), []);
    assert!(client.server.owes());
    client.out.is_full = false;
    client.write();
    assert_eq!(client.came(), [Came::Data(1, 15)]);
}

#[test]
fn data_after_the_end_of_a_request_cannot_overflow_its_byte_count() {
    let mut client = Client::new();
    client.ask(3);
    let heard = client.heard.clone();
    let call = client.server.calls.get_mut(&3).expect("an open call");
    call.taken = u32::MAX - 1;

    client.say(Kind::Data, frame::END, 3, &message(MESSAGE));

    assert_eq!(client.server.calls[&3].taken, u32::MAX);
    assert_eq!(client.heard, heard);
}
