//! A gRPC connection with the least that the `io` crate puts around it.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rollcall_protocol::bolt::Measured;
use rollcall_protocol::grpc::{
    self, CallError, GrpcConnection, GrpcEvent, GrpcMemory, GrpcOutput, Http2Error, Http2ErrorCode,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::GrpcMessage;

/// A [`GrpcEvent`] that owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Request(u32, Bytes),
    StreamMessage(Vec<u8>),
    Refused(CallError),
    PushSent(u32),
}

#[derive(Default)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    pub(super) events: Vec<Event>,
    marks: usize,
    /// The length of `bytes` at which there is no more room.
    full_at: usize,
}

impl GrpcOutput for Output {
    fn has_room(&mut self) -> bool {
        self.bytes.len() < self.full_at
    }

    fn own(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn shared(&mut self, bytes: Bytes) {
        self.bytes.extend_from_slice(&bytes);
    }

    fn mark(&mut self) {
        self.marks += 1;
    }

    fn on_event(&mut self, event: GrpcEvent<'_>) {
        self.events.push(match event {
            GrpcEvent::Request { call, message } => {
                Event::Request(call, message.into_owned().into())
            }
            GrpcEvent::StreamMessage(message) => Event::StreamMessage(message.to_vec()),
            GrpcEvent::Refused(error) => Event::Refused(error),
        });
    }
}

pub(super) struct Server {
    pub(super) connection: GrpcConnection,
    pub(super) memory: Rc<GrpcMemory>,
    pub(super) out: Output,
    now: Instant,
    /// The incomplete frame, and the length at which it is measured again.
    partial: Vec<u8>,
    needed: usize,
}

impl Server {
    pub(super) fn new() -> Self {
        let memory = Rc::default();
        Self {
            connection: GrpcConnection::new(Rc::clone(&memory)),
            memory,
            out: Output::default(),
            now: Instant(1),
            partial: Vec::new(),
            needed: 1,
        }
    }

    /// Handles the frames that `bytes` completes, and calls `after_frame` after each.
    pub(super) fn receive(
        &mut self,
        bytes: &[u8],
        mut after_frame: impl FnMut(&mut Self) -> Result<(), Http2Error>,
    ) -> Result<(), Http2Error> {
        let joined = [&std::mem::take(&mut self.partial), bytes].concat();
        let mut bytes = &joined[..];
        while !bytes.is_empty() {
            let len = match grpc::measure(bytes)? {
                Measured::Whole { len } => len,
                Measured::Incomplete { needed } => {
                    assert!(needed > bytes.len() && needed >= self.needed);
                    self.needed = needed;
                    break;
                }
            };
            assert!(len >= self.needed, "the server waited beyond the end of a frame");
            self.needed = 1;
            self.connection.on_frame(self.now, &bytes[..len], &mut self.out)?;
            bytes = &bytes[len..];
            after_frame(self)?;
        }
        self.partial = bytes.to_vec();
        Ok(())
    }

    /// Answers the requests among the events from `first` on with their own message. Returns the
    /// number of events.
    pub(super) fn echo_from(&mut self, first: usize) -> usize {
        let events = self.out.events.split_off(first);
        self.out.events.extend_from_slice(&events);
        for event in events {
            if let Event::Request(call, message) = event {
                self.connection.respond(self.now, call, in_two_parts(message), &mut self.out);
            }
        }
        self.out.events.len()
    }

    pub(super) fn push(&mut self, message: Vec<u8>, number: u32) {
        let message = in_two_parts(message.into());
        assert_eq!(self.connection.push(self.now, message, Some(number)), Ok(()));
    }

    /// Writes about `room` bytes, and reports them as sent.
    pub(super) fn write(&mut self, room: usize) {
        self.out.full_at = self.out.bytes.len().saturating_add(room);
        self.connection.write(self.now, &mut self.out);
        for _ in 0..std::mem::take(&mut self.out.marks) {
            self.out.events.extend(self.connection.on_sent(self.now).map(Event::PushSent));
        }
    }

    pub(super) fn wait(&mut self, time: Duration) -> Result<(), Http2Error> {
        self.now = self.now + time;
        if self.connection.next_timeout().is_some_and(|at| at <= self.now) {
            self.connection.handle_timeout(self.now, &mut self.out)?;
        }
        assert!(self.connection.next_timeout().is_none_or(|at| at > self.now));
        self.connection.shrink();
        Ok(())
    }

    /// Sends GOAWAY, checks that no memory stays counted, and returns the output and the events.
    pub(super) fn close(mut self, result: Result<(), Http2Error>) -> (Vec<u8>, Vec<Event>) {
        let code = result.map_or_else(Http2Error::code, |()| Http2ErrorCode::NoError);
        self.connection.go_away(code, "", &mut self.out.bytes);
        assert_eq!((self.memory.received_bytes(), self.memory.unsent_bytes()), (0, 0));
        (self.out.bytes, self.out.events)
    }
}

fn in_two_parts(mut own: Bytes) -> GrpcMessage {
    let shared = own.split_off(own.len() / 3);
    GrpcMessage::of_parts(own, shared)
}
