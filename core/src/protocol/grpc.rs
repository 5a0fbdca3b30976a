//! gRPC as a server hears and says it (RFC 9113): clients call one method, and keep one stream on which both sides speak by themselves.
//!
//! ```text
//! frame ──► hear ──► a question, or what is said on the stream          write ◄── answers, and what the client is told
//!              └───► what HTTP/2 wants answered: settings, pings, how much more may come
//! ```
//!
//! No byte of a long message is copied that many are told. All that a client can have us keep is bounded: its heads, its calls, what it began.

mod frame;
mod heads;
mod message;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

use crate::limits;
use crate::machine::Instant;

use super::nacos::Message;
pub use frame::{Fault, measure};
use frame::{Frame, Kind};
use heads::{Heads, Target};
use message::{Coming, Partial};

/// What clients call.
const CALL: &[u8] = b"/Request/request";
const STREAM: &[u8] = b"/BiRequestStream/requestBiStream";

/// Longest frame that every peer takes.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The most that a window may come to.
const WINDOW_MAX: i64 = (1 << 31) - 1;
/// What a window is before anybody says otherwise.
const WINDOW_FIRST: u32 = (1 << 16) - 1;
/// What may come on a connection before we took some of it.
const WINDOW_OF_ALL: u32 = 4 * limits::GRPC_WINDOW_BYTES;
/// Whether a message is compressed, and its length.
const MESSAGE_HEAD_BYTES: usize = 5;

/// The settings that are of interest, by their numbers.
const CALLS_MAX: u16 = 3;
const WINDOW_OF_CALL: u16 = 4;
const HEAD_BYTES_MAX: u16 = 6;

/// `:status` 200, and `content-type` `application/grpc`.
const ANSWER_HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";

/// How a call ended, in the numbers of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status(u8);

impl Status {
    const OK: Self = Self(0);
    const INVALID_ARGUMENT: Self = Self(3);
    const DEADLINE_EXCEEDED: Self = Self(4);
    const ALREADY_EXISTS: Self = Self(6);
    const RESOURCE_EXHAUSTED: Self = Self(8);
    const UNIMPLEMENTED: Self = Self(12);
}

/// What a client says.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard<'a> {
    /// A question, to be answered under this number.
    Asked {
        /// Of the call.
        call: u32,
        /// What is asked.
        message: Bytes,
    },
    /// Something on its stream.
    Said(&'a [u8]),
    /// The end of its stream: it can be told nothing any more.
    Over,
}

/// Where bytes go that leave together.
pub trait Out {
    /// Whether more may be appended now.
    fn has_room(&mut self) -> bool;
    /// Where to append bytes of one's own.
    fn own(&mut self) -> &mut Vec<u8>;
    /// Appends bytes that others send, too.
    fn shared(&mut self, bytes: Bytes);
    /// All of a message is there that the client is told on its stream, under this number.
    fn told(&mut self, message: &Message, number: Option<u32>);
}

/// One connection.
#[derive(Debug)]
pub struct Conversation {
    heads: Heads,
    calls: BTreeMap<u32, Call>,
    /// The highest number that a call had.
    last: u32,
    /// A head of which more is to come.
    begun: Option<Begun>,
    /// The call on which the client is told things.
    stream: Option<u32>,
    /// How much may be said before the client has taken some of it, in all, and at first on a call.
    window: i64,
    window_of_call: i64,
    /// Bytes that came, and that the client does not know to be taken.
    taken: u32,
    waiting: VecDeque<Saying>,
    partial: Rc<Partial>,
}

#[derive(Debug)]
struct Call {
    target: Target,
    coming: Coming,
    window: i64,
    taken: u32,
    /// When its question was begun, until that is whole.
    begun_at: Option<Instant>,
    /// The client wants no answer any more.
    is_given_up: bool,
    /// The head of the answer is said.
    is_begun: bool,
}

/// A head in several frames.
#[derive(Debug)]
struct Begun {
    call: u32,
    ends: bool,
    block: Vec<u8>,
}

/// What waits to be said.
#[derive(Debug)]
struct Saying {
    /// None for the stream.
    call: Option<u32>,
    message: Message,
    number: Option<u32>,
    said: usize,
    since: Instant,
}

impl Saying {
    fn len(&self) -> usize {
        MESSAGE_HEAD_BYTES + self.message.len()
    }
}

impl Conversation {
    /// One that begins; `begun` counts bytes of messages that all clients of a core have begun.
    pub fn new(begun: Rc<Cell<usize>>) -> Self {
        Self {
            heads: Heads::default(),
            calls: BTreeMap::new(),
            last: 0,
            begun: None,
            stream: None,
            window: WINDOW_FIRST.into(),
            window_of_call: WINDOW_FIRST.into(),
            taken: 0,
            waiting: VecDeque::new(),
            partial: Partial::new(begun),
        }
    }

    /// Takes a frame as [`measure`] cuts them, tells what is said in it, and appends what HTTP/2 wants answered. After a fault there is nothing
    /// more to be heard.
    pub fn hear(
        &mut self,
        now: Instant,
        bytes: &[u8],
        out: &mut Vec<u8>,
        tell: &mut dyn FnMut(Heard<'_>),
    ) -> Result<(), Fault> {
        let Some(frame) = Frame::of(bytes) else {
            greet(out);
            return Ok(());
        };
        if self.begun.is_some() != (frame.kind == Kind::Continuation) {
            return Err(Fault::Protocol);
        }
        match frame.kind {
            Kind::Data => self.on_data(&frame, out, tell),
            Kind::Headers => {
                let block = frame.block()?.to_vec();
                let (call, ends) = (frame.stream, frame.ends());
                self.on_block(now, Begun { call, ends, block }, &frame, out, tell)
            }
            Kind::Continuation => {
                let mut begun = self.begun.take().ok_or(Fault::Protocol)?;
                begun.block.extend_from_slice(frame.payload);
                let is_of_it = begun.call == frame.stream;
                is_of_it.then_some(()).ok_or(Fault::Protocol)?;
                self.on_block(now, begun, &frame, out, tell)
            }
            Kind::Reset => self.on_reset(&frame, tell),
            Kind::Settings => self.on_settings(&frame, out),
            Kind::Ping => {
                if !frame.is_answer() {
                    frame::write(Kind::Ping, frame::ACK, 0, frame.payload, out);
                }
                Ok(())
            }
            Kind::Window => self.on_window(&frame),
            Kind::Push => Err(Fault::Protocol),
            // Its last word: it closes the connection.
            Kind::GoAway | Kind::Other => Ok(()),
        }
    }

    /// A part of a head came.
    fn on_block(
        &mut self,
        now: Instant,
        begun: Begun,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
        tell: &mut dyn FnMut(Heard<'_>),
    ) -> Result<(), Fault> {
        if begun.block.len() > limits::GRPC_HEAD_BYTES_MAX as usize {
            return Err(Fault::TooMuch);
        }
        if !frame.is_whole_head() {
            self.begun = Some(begun);
            return Ok(());
        }
        let Begun { call, ends, block } = begun;
        let target = self.heads.read(&block)?;
        if call.is_multiple_of(2) {
            return Err(Fault::Protocol);
        }
        if call > self.last {
            self.last = call;
            self.open(now, call, target, out);
        } else if !ends {
            // A second head can only end a call.
            return Err(Fault::Protocol);
        }
        if ends {
            self.on_end(call, out, tell)
        } else {
            Ok(())
        }
    }

    fn open(&mut self, now: Instant, call: u32, target: Target, out: &mut Vec<u8>) {
        if self.calls.len() >= limits::GRPC_CALLS_MAX as usize {
            return frame::reset(call, frame::REFUSED, out);
        }
        let bytes_max = match target {
            Target::Stream => limits::GRPC_ANSWER_BYTES_MAX,
            Target::Call | Target::Other => limits::GRPC_MESSAGE_BYTES_MAX,
        };
        let known = Call {
            target,
            coming: Coming::new(bytes_max, Rc::clone(&self.partial)),
            window: self.window_of_call,
            taken: 0,
            begun_at: (target == Target::Call).then_some(now),
            is_given_up: false,
            is_begun: false,
        };
        self.calls.insert(call, known);
        match target {
            Target::Other => self.refuse(call, Status::UNIMPLEMENTED, out),
            Target::Stream if self.stream.is_some() => {
                self.refuse(call, Status::ALREADY_EXISTS, out);
            }
            Target::Stream => {
                self.stream = Some(call);
                self.begin_answer(call, out);
            }
            Target::Call => {}
        }
    }

    fn on_data(
        &mut self,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
        tell: &mut dyn FnMut(Heard<'_>),
    ) -> Result<(), Fault> {
        let len = u32::try_from(frame.payload.len()).map_err(|_| Fault::TooLong)?;
        self.taken += len;
        if self.taken >= WINDOW_OF_ALL / 2 {
            frame::window(0, std::mem::take(&mut self.taken), out);
        }
        let Some(call) = self.calls.get_mut(&frame.stream) else {
            // It was refused or given up while this was under way.
            let is_over = frame.stream != 0 && frame.stream <= self.last;
            return is_over.then_some(()).ok_or(Fault::Protocol);
        };
        // Frames that end the call never reset this count, and a client can repeat them.
        call.taken = call.taken.saturating_add(len);
        if call.taken >= limits::GRPC_WINDOW_BYTES / 2 && !frame.ends() {
            frame::window(frame.stream, std::mem::take(&mut call.taken), out);
        }
        let (target, is_asked) = (call.target, call.begun_at.is_none());
        let mut asked = None;
        let taken = call.coming.take(frame.data()?, |message| match target {
            Target::Stream => tell(Heard::Said(message)),
            // One question is all that a call has.
            _ if is_asked || asked.is_some() => {}
            _ => asked = Some(Bytes::copy_from_slice(message)),
        });
        match taken {
            Ok(()) => {}
            Err(status) if target == Target::Stream => {
                self.refuse(frame.stream, status, out);
                tell(Heard::Over);
            }
            Err(status) => self.refuse(frame.stream, status, out),
        }
        if let (Some(message), Some(call)) = (asked, self.calls.get_mut(&frame.stream)) {
            call.begun_at = None;
            let call = frame.stream;
            tell(Heard::Asked { call, message });
        }
        if frame.ends() {
            self.on_end(frame.stream, out, tell)
        } else {
            Ok(())
        }
    }

    /// The client says nothing more on a call.
    fn on_end(
        &mut self,
        call: u32,
        out: &mut Vec<u8>,
        tell: &mut dyn FnMut(Heard<'_>),
    ) -> Result<(), Fault> {
        if self.stream == Some(call) {
            tell(Heard::Over);
        } else if let Some(known) = self.calls.get(&call)
            && known.begun_at.is_some()
        {
            self.refuse(call, Status::INVALID_ARGUMENT, out);
        }
        Ok(())
    }

    fn on_reset(
        &mut self,
        frame: &Frame<'_>,
        tell: &mut dyn FnMut(Heard<'_>),
    ) -> Result<(), Fault> {
        if frame.stream == 0 || frame.stream > self.last {
            return Err(Fault::Protocol);
        }
        if self.stream == Some(frame.stream) {
            tell(Heard::Over);
        }
        let waited = self.waiting.len();
        self.waiting.retain(|it| it.call != Some(frame.stream));
        let is_answered = self.waiting.len() < waited;
        if let Some(call) = self.calls.get_mut(&frame.stream) {
            // It has its place until it is answered: nobody asks more by giving up.
            call.is_given_up = true;
            if is_answered || call.begun_at.is_some() {
                self.calls.remove(&frame.stream);
            }
        }
        Ok(())
    }

    fn on_settings(&mut self, frame: &Frame<'_>, out: &mut Vec<u8>) -> Result<(), Fault> {
        if frame.is_answer() {
            return Ok(());
        }
        let (settings, rest) = frame.payload.as_chunks::<6>();
        if !rest.is_empty() {
            return Err(Fault::TooLong);
        }
        let is_window = |setting: &&[u8; 6]| setting[..2] == WINDOW_OF_CALL.to_be_bytes();
        // The last word counts.
        if let Some(&[_, _, v0, v1, v2, v3]) = settings.iter().rfind(is_window) {
            let window = i64::from(u32::from_be_bytes([v0, v1, v2, v3]));
            let more = window - self.window_of_call;
            self.window_of_call = window;
            for call in self.calls.values_mut() {
                call.window += more;
            }
            let windows = self.calls.values().map(|call| call.window);
            if windows.chain([window]).any(|window| window > WINDOW_MAX) {
                return Err(Fault::Window);
            }
        }
        frame::write(Kind::Settings, frame::ACK, 0, &[], out);
        Ok(())
    }

    fn on_window(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        let more = frame.payload.first_chunk().ok_or(Fault::TooLong)?;
        let more = i64::from(u32::from_be_bytes(*more) & 0x7fff_ffff);
        let window = match frame.stream {
            0 => &mut self.window,
            call => match self.calls.get_mut(&call) {
                Some(call) => &mut call.window,
                None => return Ok(()),
            },
        };
        *window += more;
        let is_right = more > 0 && *window <= WINDOW_MAX;
        is_right.then_some(()).ok_or(Fault::Window)
    }

    /// Answers a call.
    pub fn answer(&mut self, now: Instant, call: u32, message: Message) {
        match self.calls.get(&call) {
            Some(known) if known.is_given_up => drop(self.calls.remove(&call)),
            Some(_) => self.wait(now, Some(call), message, None),
            None => {}
        }
    }

    /// Tells the client something on its stream.
    pub fn say(&mut self, now: Instant, message: Message, number: Option<u32>) {
        self.wait(now, None, message, number);
    }

    fn wait(&mut self, since: Instant, call: Option<u32>, message: Message, number: Option<u32>) {
        // Bounded by the calls, and by whoever asks for room before it tells something.
        self.waiting.push_back(Saying {
            call,
            message,
            number,
            said: 0,
            since,
        });
    }

    /// Whether something waits to be said, or a client waits to be heard.
    pub fn owes(&self) -> bool {
        !self.waiting.is_empty() || self.is_waited_for()
    }

    /// Whether a call has its head and no more. Some clients hold the rest back until the kernel has acknowledged that (`nacos.md` 6.3).
    fn is_waited_for(&self) -> bool {
        let newest = self.calls.get(&self.last);
        newest.is_some_and(|call| call.begun_at.is_some() && !call.is_begun)
    }

    /// Writes what may leave. True if some of it did.
    pub fn write(&mut self, out: &mut impl Out) -> bool {
        if self.is_waited_for() {
            // An acknowledgement goes with it at once.
            self.begin_answer(self.last, out.own());
        }
        let (mut place, mut has_said) = (0, false);
        while place < self.waiting.len() {
            match self.write_of(place, out) {
                Some(true) => drop(self.waiting.remove(place)),
                Some(false) => {}
                None => {
                    place += 1;
                    continue;
                }
            }
            has_said = true;
        }
        has_said
    }

    /// Writes one frame of what waits there: whether that is all of it, or nothing if there is no room.
    fn write_of(&mut self, place: usize, out: &mut impl Out) -> Option<bool> {
        let saying = &mut self.waiting[place];
        let stream = saying.call.or(self.stream)?;
        let Some(call) = self.calls.get_mut(&stream) else {
            return Some(true);
        };
        let left = saying.len() - saying.said;
        let room = self.window.min(call.window).min(FRAME_BYTES_MAX as i64);
        let len = left.min(usize::try_from(room).unwrap_or(0));
        if len == 0 || !out.has_room() {
            return None;
        }
        if !std::mem::replace(&mut call.is_begun, true) {
            frame::write(
                Kind::Headers,
                frame::WHOLE_HEAD,
                stream,
                ANSWER_HEAD,
                out.own(),
            );
        }
        frame::head(Kind::Data, 0, stream, len, out.own());
        message::write(&saying.message, saying.said..saying.said + len, out);
        saying.said += len;
        call.window -= len as i64;
        self.window -= len as i64;
        if len < left {
            return Some(false);
        }
        match saying.call {
            None => out.told(&saying.message, saying.number),
            Some(_) => {
                end(stream, Status::OK, false, out.own());
                self.calls.remove(&stream);
            }
        }
        Some(true)
    }

    /// Ends calls of which the client says or takes nothing more. True if there were some.
    pub fn give_up_on_late(&mut self, now: Instant, out: &mut Vec<u8>) -> bool {
        let is_late = |since: Instant| now.since(since) >= limits::GRPC_CALL_MAX;
        let calls = self.calls.iter();
        let late = calls.filter(|(_, call)| call.begun_at.is_some_and(is_late));
        let unsaid: Vec<_> = late.map(|(&call, _)| call).collect();
        for &call in &unsaid {
            self.refuse(call, Status::DEADLINE_EXCEEDED, out);
        }
        let late = self.waiting.iter().filter(|it| is_late(it.since));
        let untaken: Vec<_> = late.filter_map(|it| it.call).collect();
        for &call in &untaken {
            frame::reset(call, frame::CANCEL, out);
            self.calls.remove(&call);
        }
        self.waiting
            .retain(|it| it.call.is_none_or(|call| !untaken.contains(&call)));
        !unsaid.is_empty() || !untaken.is_empty()
    }

    fn begin_answer(&mut self, call: u32, out: &mut Vec<u8>) {
        if let Some(call) = self.calls.get_mut(&call) {
            call.is_begun = true;
        }
        frame::write(Kind::Headers, frame::WHOLE_HEAD, call, ANSWER_HEAD, out);
    }

    fn refuse(&mut self, call: u32, status: Status, out: &mut Vec<u8>) {
        if let Some(known) = self.calls.remove(&call) {
            end(call, status, !known.is_begun, out);
        }
    }
}

/// Says what this side wants, as soon as the client has said that it speaks HTTP/2.
fn greet(out: &mut Vec<u8>) {
    let settings = [
        (CALLS_MAX, limits::GRPC_CALLS_MAX),
        (WINDOW_OF_CALL, limits::GRPC_WINDOW_BYTES),
        (HEAD_BYTES_MAX, limits::GRPC_HEAD_BYTES_MAX),
    ];
    let settings = settings.map(|(name, value)| {
        let [v0, v1, v2, v3] = value.to_be_bytes();
        let [n0, n1] = name.to_be_bytes();
        [n0, n1, v0, v1, v2, v3]
    });
    frame::write(Kind::Settings, 0, 0, settings.as_flattened(), out);
    frame::window(0, WINDOW_OF_ALL - WINDOW_FIRST, out);
}

/// Ends a call with its status, behind the head of the answer if that was not said.
fn end(call: u32, status: Status, with_head: bool, out: &mut Vec<u8>) {
    let mut block = Vec::new();
    if with_head {
        block.extend_from_slice(ANSWER_HEAD);
    }
    let status = status.0.to_string();
    block.extend_from_slice(b"\x00\x0bgrpc-status");
    block.push(status.len() as u8);
    block.extend_from_slice(status.as_bytes());
    let flags = frame::WHOLE_HEAD | frame::END;
    frame::write(Kind::Headers, flags, call, &block, out);
}

/// What is said last to a client that does not keep to the protocol.
pub fn farewell(fault: Fault, out: &mut Vec<u8>) {
    let mut last = [0; 8];
    last[4..].copy_from_slice(&fault.number().to_be_bytes());
    frame::write(Kind::GoAway, 0, 0, &last, out);
}
