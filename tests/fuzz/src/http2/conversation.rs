//! Generates a valid conversation with every framing that HTTP/2 allows, and checks that each
//! message arrives intact in both directions and that the server obeys flow control.

use std::collections::BTreeMap;

use rollcall_protocol::grpc::hpack::HpackField;

use super::super::choices::Choices;
use super::super::hpack::{Encoder, Field};
use super::responses::Responses;
use super::server::{Event, Server};
use super::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PAYLOAD_BYTES_MAX, PING, PREFACE,
    PRIORITY, RESET, SETTINGS, WINDOW_UPDATE, frame,
};

/// The id of the bidirectional stream.
const STREAM: u32 = 1;
/// Keeps a conversation below the limits on calls and on control frames.
const STEPS_MAX: usize = 120;
const WINDOW_INITIAL: i64 = 65_535;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;

/// Runs the conversation that `choices` describes. Returns the bytes that the client sent.
pub fn valid_conversation(choices: &[u8]) -> Vec<u8> {
    let mut client = Client {
        choices: Choices(choices),
        server: Server::new(),
        encoder: Encoder::default(),
        responses: Responses::default(),
        sent: Vec::new(),
        uploads: BTreeMap::new(),
        requests: BTreeMap::new(),
        stream_messages: Vec::new(),
        pushes: Vec::new(),
        windows: BTreeMap::from([(0, WINDOW_INITIAL)]),
        initial_window: WINDOW_INITIAL,
        last_id: STREAM,
        answered_events: 0,
        owed_acknowledgements: 0,
        has_lowered_table: false,
    };
    client.send(PREFACE);
    client.send_settings();
    client.open(STREAM, "/BiRequestStream/requestBiStream", None);
    for _ in 0..STEPS_MAX {
        if !client.choices.is_empty() {
            client.step();
        }
    }
    client.finish();
    client.verify()
}

struct Client<'a> {
    choices: Choices<'a>,
    server: Server,
    encoder: Encoder,
    responses: Responses,
    sent: Vec<u8>,
    /// What is left to send on each stream that the client has not ended.
    uploads: BTreeMap<u32, Vec<u8>>,
    /// The message of each call that was not cancelled.
    requests: BTreeMap<u32, Vec<u8>>,
    stream_messages: Vec<Vec<u8>>,
    pushes: Vec<Vec<u8>>,
    /// What the server may send on each stream, and on the connection under the id 0.
    windows: BTreeMap<u32, i64>,
    initial_window: i64,
    last_id: u32,
    answered_events: usize,
    owed_acknowledgements: usize,
    has_lowered_table: bool,
}

impl Client<'_> {
    fn step(&mut self) {
        let any_id = self.choices.below(self.last_id as usize + 1) as u32 | 1;
        match self.choices.below(16) {
            0..=1 => self.start_call(),
            2..=6 => {
                let index = self.choices.below(self.uploads.len());
                let id = self.uploads.keys().nth(index).copied();
                self.upload_part(id.unwrap_or(STREAM));
            }
            7 => {
                let message = self.choices.bytes(20_000);
                self.uploads.entry(STREAM).or_default().extend(prefixed(&message));
                self.stream_messages.push(message);
            }
            8 => {
                let message = self.choices.bytes(60_000);
                self.server.push(message.clone(), self.pushes.len() as u32);
                self.pushes.push(message);
            }
            9 => self.answered_events = self.server.echo_from(self.answered_events),
            10..=11 => self.server.write(self.choices.pick(&[1, 20_000, usize::MAX])),
            12 => {
                let (id, increment) = (self.choices.pick(&[0, any_id]), self.choices.below(65_536));
                self.grant(id, increment as u32 + 1);
            }
            13 => self.send_settings(),
            14 if self.requests.remove(&any_id).is_some() => {
                self.uploads.remove(&any_id);
                self.send(&frame(RESET, 0, any_id, &[0, 0, 0, 8]));
                self.responses.streams.entry(any_id).or_default().is_reset = true;
            }
            _ => self.send_filler(any_id),
        }
        self.read();
    }

    /// Sends bytes in two pieces, as TCP may.
    fn send(&mut self, bytes: &[u8]) {
        let (first, second) = bytes.split_at(self.choices.below(24).min(bytes.len()));
        for piece in [first, second] {
            assert_eq!(self.server.receive(piece, |_| Ok(())), Ok(()));
        }
        self.sent.extend_from_slice(bytes);
        self.read();
    }

    fn read(&mut self) {
        let output = std::mem::take(&mut self.server.out.bytes);
        self.responses.read(&output, |id, len| {
            for id in [0, id] {
                let window = self.windows.get_mut(&id).expect("an opened stream");
                *window -= len as i64;
                assert!(*window >= 0, "the server exceeds the window of {id}");
            }
        });
    }

    fn send_settings(&mut self) {
        let window = self.choices.pick(&[65_535_u32, 0, 1, 100, 20_000, 1 << 20]);
        let table_bytes = self.choices.pick(&[4_096_u32, 65_536, 4_095, 0]);
        let settings = [(1_u16, table_bytes), (4, 7), (0x99, 1), (5, 1 << 20), (4, window)];
        let entries =
            settings.map(|(name, value)| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat());
        self.send(&frame(SETTINGS, 0, 0, &entries.concat()));
        self.owed_acknowledgements += 1;
        let change = i64::from(window) - self.initial_window;
        self.initial_window += change;
        self.windows.range_mut(1..).for_each(|(_, window)| *window += change);
        if table_bytes < 4_096 && !std::mem::replace(&mut self.has_lowered_table, true) {
            self.responses.expects_size_update = true;
        }
    }

    /// Sends a frame that changes no call.
    fn send_filler(&mut self, id: u32) {
        let filler = match self.choices.below(4) {
            0 => {
                self.owed_acknowledgements += 1;
                frame(PING, 0, 0, &[7; 8])
            }
            1 => frame(PRIORITY, 0, id + 2, &[0, 0, 0, 0, 9]),
            2 => frame(SETTINGS, 1, 0, &[]),
            _ => frame(0x42, 0xff, id, &self.choices.bytes(100)),
        };
        self.send(&filler);
    }

    fn grant(&mut self, id: u32, increment: u32) {
        *self.windows.entry(id).or_default() += i64::from(increment);
        self.send(&frame(WINDOW_UPDATE, 0, id, &increment.to_be_bytes()));
    }

    fn start_call(&mut self) {
        self.last_id += 2;
        let message = self.choices.bytes(60_000);
        let content = prefixed(&message);
        let length = self.choices.one_in(4).then_some(content.len());
        self.open(self.last_id, "/Request/request", length);
        self.uploads.insert(self.last_id, content);
        self.requests.insert(self.last_id, message);
    }

    fn open(&mut self, id: u32, path: &str, content_length: Option<usize>) {
        let field = |name: &str, value: &str| Field::new(name.as_bytes(), value.as_bytes());
        let mut fields =
            vec![field(":method", "POST"), field(":scheme", "http"), field(":path", path)];
        fields.rotate_left(self.choices.below(3));
        let token = "t".repeat(self.choices.below(2_000));
        let optional = [
            field(":authority", "localhost:9848"),
            field(
                "content-type",
                self.choices.pick(&["application/grpc", "application/grpc+proto"]),
            ),
            field("te", "trailers"),
            field("grpc-encoding", self.choices.pick(&["identity", "gzip"])),
            field("x-token", &token),
        ];
        fields.extend(optional.into_iter().filter(|_| !self.choices.one_in(3)));
        fields.extend(content_length.map(|length| field("content-length", &length.to_string())));
        self.windows.insert(id, self.initial_window);
        self.send_block(id, 0, &fields);
    }

    /// Sends a header block in up to three frames.
    fn send_block(&mut self, id: u32, mut flags: u8, fields: &[Field]) {
        let block = self.encoder.encode(fields, &mut self.choices);
        let (mut rest, mut kind) = (&block[..], HEADERS);
        for frames_left in (0..self.choices.pick(&[1, 1, 2, 3])).rev() {
            let len =
                if frames_left == 0 { rest.len() } else { self.choices.below(rest.len() + 1) };
            let mut payload = rest.split_off(..len).unwrap_or_default().to_vec();
            if kind == HEADERS {
                if self.choices.one_in(4) {
                    flags |= HAS_PRIORITY;
                    payload.splice(..0, [0x80, 0, 0, 0, 16]);
                }
                flags |= self.pad(&mut payload);
            }
            flags |= if frames_left == 0 { END_HEADERS } else { 0 };
            self.send(&frame(kind, flags, id, &payload));
            (kind, flags) = (CONTINUATION, 0);
        }
    }

    /// Sometimes pads a payload. Returns the flag for that.
    fn pad(&mut self, payload: &mut Vec<u8>) -> u8 {
        let padding = self.choices.pick(&[None, None, None, Some(0), Some(1), Some(255)]);
        let Some(padding) = padding.filter(|_| payload.len() + 256 <= PAYLOAD_BYTES_MAX) else {
            return 0;
        };
        payload.insert(0, padding);
        payload.resize(payload.len() + usize::from(padding), 0);
        PADDED
    }

    /// Sends one frame of a call. It ends with its last data, an empty frame or trailers.
    fn upload_part(&mut self, id: u32) {
        let Some(mut left) = self.uploads.remove(&id) else {
            return;
        };
        if left.is_empty() && id != STREAM && self.choices.one_in(2) {
            return self.send_block(id, END_STREAM, &[Field::new(b"x-trailer", b"1")]);
        }
        let len = self.choices.pick(&[PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX, 5_000, 7, 2]);
        let mut payload: Vec<_> = left.drain(..len.min(left.len())).collect();
        let is_last = left.is_empty() && id != STREAM && !self.choices.one_in(3);
        let flags = self.pad(&mut payload) | if is_last { END_STREAM } else { 0 };
        self.send(&frame(DATA, flags, id, &payload));
        if !is_last && (id != STREAM || !left.is_empty()) {
            self.uploads.insert(id, left);
        }
    }

    /// Completes all requests, and reads all responses.
    fn finish(&mut self) {
        self.choices = Choices(&[]);
        while let Some(&id) = self.uploads.keys().next() {
            self.upload_part(id);
        }
        self.server.echo_from(self.answered_events);
        for id in self.windows.keys().copied().collect::<Vec<_>>() {
            self.grant(id, 1 << 28);
        }
        self.server.write(usize::MAX);
        self.read();
    }

    fn verify(self) -> Vec<u8> {
        let (connection, memory) = (&self.server.connection, &self.server.memory);
        assert!(!connection.is_finished() && !connection.has_output());
        assert_eq!(connection.next_timeout(), None);
        assert_eq!((memory.received_bytes(), memory.unsent_bytes()), (0, 0));
        assert_eq!(self.responses.acknowledgements, self.owed_acknowledgements);
        for (id, request) in &self.requests {
            let response = &self.responses.streams[id];
            assert_eq!(response.field("grpc-status"), Some(&b"0"[..]));
            assert!(response.has_ended && !response.is_reset && response.data == prefixed(request));
        }
        let pushes: Vec<_> = self.pushes.iter().map(|push| prefixed(push)).collect();
        assert!(self.responses.streams[&STREAM].data == pushes.concat());
        let (mut stream_messages, mut sent_pushes) = (Vec::new(), Vec::new());
        for event in self.server.out.events {
            match event {
                Event::StreamMessage(message) => stream_messages.push(message),
                Event::PushSent(number) => sent_pushes.push(number),
                Event::Refused(error) => panic!("a valid call was refused: {error}"),
                Event::Request(..) => {}
            }
        }
        assert!(stream_messages == self.stream_messages);
        assert!(sent_pushes.into_iter().eq(0..pushes.len() as u32));
        self.sent
    }
}

fn prefixed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}
