//! The server side of gRPC over HTTP/2 (RFC 9113), without I/O. Nacos clients call one unary method
//! and keep one bidirectional stream open.
//!
//! ```text
//! frame ──► on_frame ──► a request or a stream message      write ◄── responses and pushes
//!               └──────► HTTP/2 replies: settings, pings, window updates
//! ```
//!
//! A long message for many clients is shared, not copied. All memory that a client can make the
//! server hold is bounded: headers, calls and partial messages.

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

/// The paths of the two gRPC methods.
const CALL: &[u8] = b"/Request/request";
const STREAM: &[u8] = b"/BiRequestStream/requestBiStream";

/// The largest frame that every HTTP/2 peer must accept.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The largest flow-control window.
const WINDOW_MAX: i64 = (1 << 31) - 1;
/// The initial flow-control window, until settings change it.
const WINDOW_FIRST: u32 = (1 << 16) - 1;
/// The receive window of the whole connection.
const WINDOW_OF_ALL: u32 = 4 * limits::GRPC_WINDOW_BYTES;
/// The message prefix: a compression flag and a length.
const MESSAGE_HEAD_BYTES: usize = 5;

/// The identifiers of the HTTP/2 settings in use.
const CALLS_MAX: u16 = 3;
const WINDOW_OF_CALL: u16 = 4;
const HEAD_BYTES_MAX: u16 = 6;

/// The HPACK encoding of `:status: 200` and `content-type: application/grpc`.
const ANSWER_HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";

/// A gRPC status code.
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

/// Something that a client sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard<'a> {
    /// A unary request, to be answered on the same call.
    Asked {
        /// The HTTP/2 stream id of the call.
        call: u32,
        /// The request message.
        message: Bytes,
    },
    /// A message on the bidirectional stream.
    Said(&'a [u8]),
    /// The bidirectional stream ended, so the client cannot receive pushes.
    Over,
}

/// A batch of output for one connection.
pub trait Out {
    /// Whether more bytes may be appended.
    fn has_room(&mut self) -> bool;
    /// The buffer for bytes that are specific to this connection.
    fn own(&mut self) -> &mut Vec<u8>;
    /// Appends bytes that other connections send too.
    fn shared(&mut self, bytes: Bytes);
    /// Called when a push has been appended in full, with the number it was queued under.
    fn told(&mut self, message: &Message, number: Option<u32>);
}

/// The protocol state of one connection.
#[derive(Debug)]
pub struct Conversation {
    heads: Heads,
    calls: BTreeMap<u32, Call>,
    /// The highest stream id so far.
    last: u32,
    /// A header block that awaits CONTINUATION frames.
    begun: Option<Begun>,
    /// The id of the bidirectional stream.
    stream: Option<u32>,
    /// The send window of the connection, and the initial send window of each call.
    window: i64,
    window_of_call: i64,
    /// The bytes received since the last window update.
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
    /// When the request started, until it is complete.
    begun_at: Option<Instant>,
    /// The client reset the call and wants no response.
    is_given_up: bool,
    /// The response headers have been sent.
    is_begun: bool,
}

/// A header block that may span several frames.
#[derive(Debug)]
struct Begun {
    call: u32,
    ends: bool,
    block: Vec<u8>,
}

/// A message that waits to be sent.
#[derive(Debug)]
struct Saying {
    /// The call that it answers, or `None` for the bidirectional stream.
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
    /// Creates the state of a new connection. `partial_bytes` counts the bytes of partial messages
    /// on all connections of the core.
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

    /// Handles one frame as delimited by [`measure`]. Passes its messages to `emit`, and appends
    /// HTTP/2 replies to `out`. After an error the connection must be closed.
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
            // After GOAWAY the client closes the connection itself.
            Kind::GoAway | Kind::Other => Ok(()),
        }
    }

    /// Handles a fragment of a header block.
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
            // A second header block is valid only as trailers.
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
            // The call was refused or reset while this frame was in flight.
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
            // A unary call has only one request.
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

    /// Handles the end of the client's side of a call.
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
            // The call counts against the limit until it is answered, so resets cannot buy more
            // concurrent requests.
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
        // The last value wins.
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

    /// Queues the response to a call.
    pub fn answer(&mut self, now: Instant, call: u32, message: Message) {
        match self.calls.get(&call) {
            Some(known) if known.is_given_up => drop(self.calls.remove(&call)),
            Some(_) => self.wait(now, Some(call), message, None),
            None => {}
        }
    }

    /// Queues a message on the bidirectional stream.
    pub fn say(&mut self, now: Instant, message: Message, number: Option<u32>) {
        self.wait(now, None, message, number);
    }

    fn wait(&mut self, since: Instant, call: Option<u32>, message: Message, number: Option<u32>) {
        // Bounded by the calls, and by the caller, which checks for room before it pushes.
        self.waiting.push_back(Saying {
            call,
            message,
            number,
            said: 0,
            since,
        });
    }

    /// Whether there is output to write, including headers that a client waits for.
    pub fn owes(&self) -> bool {
        !self.waiting.is_empty() || self.is_waited_for()
    }

    /// Whether the newest call has sent only its headers. Some clients use Nagle's algorithm and
    /// hold back the request until TCP has acknowledged those.
    fn is_waited_for(&self) -> bool {
        let newest = self.calls.get(&self.last);
        newest.is_some_and(|call| call.begun_at.is_some() && !call.is_begun)
    }

    /// Writes as much as flow control and `out` allow. Returns true if a queued message made
    /// progress.
    pub fn write(&mut self, out: &mut impl Out) -> bool {
        if self.is_waited_for() {
            // The response headers carry the TCP acknowledgement, which would otherwise be delayed.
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

    /// Writes one frame of the queued message at `index`. Returns whether the message is complete,
    /// or `None` if there is no room.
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

    /// Ends the calls whose request or response has stalled. Returns true if there were any.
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

/// Sends the server's settings, in response to the connection preface.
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

/// Ends a call with a status. `with_headers` prepends the response headers, if they were not sent.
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

/// Appends the GOAWAY frame for a client that violated the protocol.
pub fn farewell(fault: Fault, out: &mut Vec<u8>) {
    let mut last = [0; 8];
    last[4..].copy_from_slice(&fault.number().to_be_bytes());
    frame::write(Kind::GoAway, 0, 0, &last, out);
}
