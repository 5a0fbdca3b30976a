//! The messages that wait to be sent on a connection. They go out in order, as far as flow control
//! allows, and a call with a closed window does not block the others.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use crate::encoding::gzip::GzipTrailer;
use crate::limits;
use crate::machine::Instant;
use crate::nacos::GrpcMessage;

use super::GrpcOutput;
use super::calls::{Call, CallPhase, CallTable, IDLE_CAPACITY, SendWindow};
use super::frame::{self, DATA, END_STREAM, PAYLOAD_BYTES_MAX, WINDOW_INITIAL};
use super::gzip::CompressedList;
use super::memory::{GrpcMemory, HeldBytes, UnsentBytes};
use super::message::PREFIX_BYTES;
use super::response::ResponseEncoder;

/// What a queued message is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The response to this call.
    Response(u32),
    /// The body of a plain HTTP response to this call.
    Text(u32),
    /// A message on the bidirectional stream, with the number to report when it has been sent.
    Push(Option<u32>),
}

#[derive(Debug)]
struct QueuedMessage {
    purpose: Purpose,
    own: UnsentBytes,
    shared: UnsentBytes,
    /// What will replace `shared`.
    compressing: Option<Rc<CompressedList>>,
    /// It follows `shared` in a compressed message.
    trailer: Option<GzipTrailer>,
    /// Counted from the start of the prefix.
    written_bytes: usize,
}

/// Output that has been written but has not reached the kernel yet.
#[derive(Debug)]
struct Mark {
    /// The number of the push that ends here.
    number: Option<u32>,
    /// A written part keeps its whole list alive, so the list stays counted.
    lists: [Option<UnsentBytes>; 2],
}

/// The sending side of one connection.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) window: SendWindow,
    pub(super) encoder: ResponseEncoder,
    pub(super) compresses_pushes: bool,
    queue: VecDeque<QueuedMessage>,
    queued_bytes: usize,
    marks: VecDeque<Mark>,
    /// When the client last took output, or when output began to wait.
    progressed_at: Instant,
}

impl Default for Sender {
    fn default() -> Self {
        Self {
            window: SendWindow::new(WINDOW_INITIAL),
            encoder: ResponseEncoder::default(),
            compresses_pushes: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            marks: VecDeque::new(),
            progressed_at: Instant::default(),
        }
    }
}

impl Sender {
    pub(super) fn enqueue(
        &mut self,
        now: Instant,
        purpose: Purpose,
        message: GrpcMessage,
        memory: &Rc<GrpcMemory>,
    ) {
        if self.queue.is_empty() && self.marks.is_empty() {
            self.progressed_at = now;
        }
        self.queued_bytes += message.len();
        let compresses = match purpose {
            Purpose::Push(_) => self.compresses_pushes,
            Purpose::Response(_) | Purpose::Text(_) => message.has_pushed_list,
        };
        let compressor = compresses.then(|| memory.compressor()).flatten();
        let compressing = compressor.and_then(|mut it| it.request(&message.shared));
        // Bounded by the calls, and by `GRPC_QUEUED_MESSAGES_MAX` for pushes.
        self.queue.push_back(QueuedMessage {
            purpose,
            own: UnsentBytes::new(memory, message.own),
            shared: UnsentBytes::new(memory, message.shared),
            compressing,
            trailer: None,
            written_bytes: 0,
        });
    }

    pub(super) fn queued_messages(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn queued_response_bytes(&self) -> usize {
        let responses = self.queue.iter().filter(|it| !matches!(it.purpose, Purpose::Push(_)));
        responses.map(QueuedMessage::content_bytes).sum()
    }

    /// Whether the queue is at the size at which a Bolt connection is closed. As there, the longest
    /// list does not count, and a shared list counts once.
    pub(super) fn is_overfull(&self) -> bool {
        if self.queued_bytes <= limits::SEND_QUEUE_CLOSE_BYTES {
            return false;
        }
        let mut lists = BTreeSet::new();
        let parts = self.queue.iter().flat_map(|it| [&it.own, &it.shared]);
        let distinct = parts.filter(|part| part.list_id().is_none_or(|id| lists.insert(id)));
        let (total, longest) = distinct.fold((0, 0), |(total, longest), part| {
            (total + part.bytes.len(), part.bytes.len().max(longest))
        });
        total - longest > limits::SEND_QUEUE_CLOSE_BYTES
    }

    /// Drops the messages of a call. Returns true if one of them has been written in part.
    pub(super) fn discard(&mut self, call: u32, stream: Option<u32>) -> bool {
        let mut is_cut = false;
        self.queue.retain(|message| {
            let is_kept = message.call(stream) != Some(call);
            if !is_kept {
                self.queued_bytes -= message.content_bytes();
                is_cut |= message.written_bytes > 0;
            }
            is_kept
        });
        is_cut
    }

    /// Prepares the pushes for another stream. Returns true if one has been written in part.
    pub(super) fn rewind_pushes(&mut self) -> bool {
        let mut messages = self.queue.iter_mut();
        // Pushes are written in order, so only the first can have begun.
        let first = messages.find(|it| matches!(it.purpose, Purpose::Push(_)));
        first.is_some_and(|it| std::mem::take(&mut it.written_bytes) > 0)
    }

    /// Starts the response to a call, unless it has started.
    pub(super) fn write_headers(&mut self, call: &mut Call, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut call.has_sent_headers, true) {
            self.encoder.write_headers(call.id, call.is_gzip, out);
        }
    }

    /// Writes as much as flow control and `out` allow. `stream` is the call that carries pushes.
    /// Returns the number of DATA frames of gRPC messages.
    pub(super) fn write(
        &mut self,
        now: Instant,
        calls: &mut CallTable,
        stream: Option<u32>,
        out: &mut impl GrpcOutput,
    ) -> u64 {
        let (mut index, mut frames) = (0, 0);
        while index < self.queue.len() && self.window.available() > 0 && out.has_room() {
            let purpose = self.queue[index].purpose;
            let call = self.queue[index].call(stream).and_then(|id| calls.find(id));
            let Some(call) = call.filter(|call| call.window.available() > 0) else {
                index += 1;
                continue;
            };
            // The later messages wait too, so that no response overtakes an older list.
            if !self.take_compressed(index) {
                break;
            }
            self.progressed_at = now;
            if let CallPhase::Responding(progressed_at) = &mut call.phase {
                *progressed_at = now;
            }
            frames += u64::from(!matches!(purpose, Purpose::Text(_)));
            if !self.write_frame(index, call, out) {
                continue;
            }
            self.queued_bytes -= self.queue.remove(index).map_or(0, |it| it.content_bytes());
            if let Purpose::Response(id) = purpose {
                self.encoder.write_ok(id, out.own());
            }
            if let Purpose::Response(id) | Purpose::Text(id) = purpose {
                calls.on_response_ended(now, id);
            }
        }
        frames
    }

    /// Replaces a message with its compressed form. Returns false if it must wait for that.
    fn take_compressed(&mut self, index: usize) -> bool {
        let message = &mut self.queue[index];
        if let Some(list) = message.compressing.take_if(|it| it.is_finished())
            && let Some((compressed, trailer)) = list.after(&message.own.bytes)
        {
            self.queued_bytes -= message.content_bytes();
            message.own.replace(compressed.own);
            message.shared.replace(compressed.shared);
            message.trailer = Some(trailer);
            self.queued_bytes += message.content_bytes();
        }
        message.compressing.is_none()
    }

    pub(super) fn awaits_compression(&self) -> bool {
        self.queue.iter().flat_map(|it| &it.compressing).any(|it| !it.is_finished())
    }

    /// Writes one frame of the message at `index`. Returns true if it was the last.
    fn write_frame(&mut self, index: usize, call: &mut Call, out: &mut impl GrpcOutput) -> bool {
        self.write_headers(call, out.own());
        let message = &mut self.queue[index];
        let left = message.prefix_bytes() + message.content_bytes() - message.written_bytes;
        let room = self.window.available().min(call.window.available());
        let len = left.min(room).min(PAYLOAD_BYTES_MAX);
        self.window.consume(len);
        call.window.consume(len);
        let (flags, number) = match message.purpose {
            Purpose::Text(_) if len == left => (END_STREAM, None),
            Purpose::Push(number) if len == left => (0, number),
            _ => (0, None),
        };
        frame::write_header(DATA, flags, call.id, len, out.own());
        let lists = message.write(len, out);
        if number.is_some() || lists.iter().any(Option::is_some) {
            // Bounded by the room in `out`: each mark follows a frame.
            self.marks.push_back(Mark { number, lists });
            out.mark();
        }
        len == left
    }

    /// Handles the oldest mark. Returns the number of the push that ended there.
    pub(super) fn on_sent(&mut self, now: Instant) -> Option<u32> {
        self.progressed_at = now;
        self.marks.pop_front()?.number
    }

    /// The memory of the unsent messages, if any.
    pub(super) fn held(&self) -> Option<HeldBytes> {
        let lists = self.marks.iter().flat_map(|mark| &mark.lists).flatten();
        let longest = lists.map(|list| list.bytes.len()).max().unwrap_or(0);
        let bytes = self.queued_bytes.max(longest);
        let deadline = self.progressed_at + limits::WRITE_STALL_MAX;
        (bytes > 0).then_some(HeldBytes { bytes, deadline })
    }

    /// Frees the capacity that a burst has left.
    pub(super) fn shrink(&mut self) {
        self.queue.shrink_to(IDLE_CAPACITY.max(2 * self.queue.len()));
        self.marks.shrink_to(IDLE_CAPACITY.max(2 * self.marks.len()));
    }
}

impl QueuedMessage {
    /// `None` for a push while the client has no stream.
    fn call(&self, stream: Option<u32>) -> Option<u32> {
        match self.purpose {
            Purpose::Response(call) | Purpose::Text(call) => Some(call),
            Purpose::Push(_) => stream,
        }
    }

    #[inline]
    fn prefix_bytes(&self) -> usize {
        match self.purpose {
            Purpose::Text(_) => 0,
            Purpose::Response(_) | Purpose::Push(_) => PREFIX_BYTES,
        }
    }

    #[inline]
    fn content_bytes(&self) -> usize {
        self.own.bytes.len() + self.shared.bytes.len() + self.trailer.map_or(0, |it| it.len())
    }

    /// Appends the next `len` bytes. Returns the parts that `out` refers to instead of copying.
    fn write(&mut self, len: usize, out: &mut impl GrpcOutput) -> [Option<UnsentBytes>; 2] {
        let mut wanted = self.written_bytes..self.written_bytes + len;
        self.written_bytes += len;
        let [l0, l1, l2, l3] = (self.content_bytes() as u32).to_be_bytes();
        let flag = u8::from(self.trailer.is_some());
        let prefix = &[flag, l0, l1, l2, l3][advance(&mut wanted, self.prefix_bytes())];
        out.own().extend_from_slice(prefix);
        let lists = [&self.own, &self.shared].map(|part| {
            let range = advance(&mut wanted, part.bytes.len());
            if range.len() < limits::SHARED_COPY_BELOW {
                out.own().extend_from_slice(&part.bytes[range]);
                return None;
            }
            out.shared(part.bytes.slice(range));
            Some(part.clone())
        });
        if let Some(trailer) = &self.trailer {
            out.own().extend_from_slice(&trailer[wanted]);
        }
        lists
    }
}

/// Returns what `wanted` covers of a part of `len` bytes, and makes it relative to the next part.
#[inline]
fn advance(wanted: &mut Range<usize>, len: usize) -> Range<usize> {
    let covered = wanted.start.min(len)..wanted.end.min(len);
    *wanted = wanted.start.saturating_sub(len)..wanted.end.saturating_sub(len);
    covered
}
