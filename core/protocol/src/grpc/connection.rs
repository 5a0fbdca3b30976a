//! One HTTP/2 connection: its preface, header blocks, settings and GOAWAY. The frames of each
//! stream go on to [`Streams`].

use std::rc::Rc;

use crate::limits;
use crate::machine::Instant;
use crate::nacos::GrpcMessage;

use super::GrpcOutput;
use super::calls::Call;
use super::error::{CallError, Http2Error, Http2ErrorCode};
use super::frame::{self, BlockFragment, BlockStart, ClientSettings, Http2Frame};
use super::hpack::HpackDecoder;
use super::memory::{GrpcMemory, HeldBytes, ReceivedCharge};
use super::request::{HeaderList, RequestField};
use super::sender::Purpose;
use super::streams::Streams;

/// The protocol state of one connection. After an error, or when it [is
/// finished](Self::is_finished), the caller sends [GOAWAY](Self::go_away) and closes it.
#[derive(Debug)]
pub struct GrpcConnection {
    phase: ConnectionPhase,
    hpack: HpackDecoder<RequestField>,
    partial_block: Option<Box<PartialBlock>>,
    streams: Streams,
    /// The bytes received since the last window update.
    received_bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
    AwaitingPreface,
    AwaitingSettings,
    Open,
    /// The client has sent GOAWAY. Its calls go on, unless it reported an error.
    ClientLeaving {
        is_error: bool,
    },
    /// The server has sent GOAWAY.
    Closed,
}

/// A header block that awaits CONTINUATION frames.
#[derive(Debug)]
struct PartialBlock {
    start: BlockStart,
    bytes: Vec<u8>,
    charge: ReceivedCharge,
    deadline: Instant,
}

impl GrpcConnection {
    /// Creates the state of a new connection, whose buffers count toward `memory`.
    pub fn new(memory: Rc<GrpcMemory>) -> Self {
        Self {
            phase: ConnectionPhase::AwaitingPreface,
            hpack: HpackDecoder::default(),
            partial_block: None,
            streams: Streams::new(memory),
            received_bytes: 0,
        }
    }

    /// Handles one frame as delimited by [`super::measure`].
    pub fn on_frame(
        &mut self,
        now: Instant,
        bytes: &[u8],
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        match self.phase {
            ConnectionPhase::AwaitingPreface if bytes == frame::PREFACE => {
                self.phase = ConnectionPhase::AwaitingSettings;
                frame::write_settings(out.own());
                return Ok(());
            }
            ConnectionPhase::AwaitingPreface => return Err(Http2Error::Preface),
            ConnectionPhase::Closed => return Ok(()),
            _ => {}
        }
        let frame = Http2Frame::parse(bytes)?;
        match (&frame, self.phase) {
            (Http2Frame::Settings(_), ConnectionPhase::AwaitingSettings) => {
                self.phase = ConnectionPhase::Open;
            }
            (_, ConnectionPhase::AwaitingSettings) => return Err(Http2Error::Preface),
            _ => {}
        }
        self.streams.now = now;
        match &frame {
            Http2Frame::Headers(..) => {}
            Http2Frame::Data(data) if data.ends_stream || !data.data.is_empty() => {}
            _ => self.streams.flood_guard.spend(now),
        }
        match self.partial_block.take() {
            Some(block) => self.continue_block(block, frame, out)?,
            None => self.dispatch(frame, out)?,
        }
        if self.streams.flood_guard.is_exceeded() {
            return Err(Http2Error::Flood);
        }
        Ok(())
    }

    fn dispatch(
        &mut self,
        frame: Http2Frame<'_>,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        match frame {
            Http2Frame::Data(data) => {
                // Data for closed streams counts too.
                self.received_bytes += data.payload_bytes;
                if self.received_bytes >= frame::CONNECTION_WINDOW / 2 {
                    let bytes = std::mem::take(&mut self.received_bytes);
                    frame::write_window_update(0, bytes, out.own());
                }
                self.streams.on_data(&data, out)?;
            }
            Http2Frame::Headers(start, fragment) if fragment.is_last => {
                self.on_block(start, fragment.bytes, out)?;
            }
            Http2Frame::Headers(start, BlockFragment { bytes, .. }) => {
                self.partial_block = Some(Box::new(PartialBlock {
                    start,
                    bytes: bytes.to_vec(),
                    charge: ReceivedCharge::new(&self.streams.memory, bytes.len()),
                    deadline: self.streams.now + limits::FRAME_DEADLINE,
                }));
            }
            Http2Frame::Continuation(..) => {
                return Err(Http2Error::Protocol("CONTINUATION outside a header block"));
            }
            Http2Frame::Invalid(id, error) => {
                self.streams.on_stream_error(id, error.into(), out)?
            }
            Http2Frame::Reset(id) => self.streams.on_reset(id)?,
            Http2Frame::Settings(settings) => self.on_settings(&settings, out.own())?,
            Http2Frame::Ping(data) => frame::write(frame::PING, frame::ACK, 0, &[data], out.own()),
            Http2Frame::GoAway { is_error } => {
                self.phase = ConnectionPhase::ClientLeaving { is_error };
            }
            Http2Frame::WindowUpdate { stream, increment } => match stream {
                0 => self.streams.sender.window.increase(increment)?,
                id => self.streams.on_window_update(id, increment, out)?,
            },
            Http2Frame::Ignored => {}
        }
        Ok(())
    }

    fn continue_block(
        &mut self,
        mut block: Box<PartialBlock>,
        frame: Http2Frame<'_>,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        let fragment = match frame {
            Http2Frame::Continuation(id, fragment) if id == block.start.stream => fragment,
            _ => return Err(Http2Error::Protocol("header block interrupted")),
        };
        if block.bytes.len() + fragment.bytes.len() > limits::GRPC_HEAD_BYTES_MAX as usize {
            return Err(Http2Error::HeadersTooLarge);
        }
        block.bytes.extend_from_slice(fragment.bytes);
        if fragment.is_last {
            return self.on_block(block.start, &block.bytes, out);
        }
        block.charge.set(block.bytes.capacity());
        self.partial_block = Some(block);
        Ok(())
    }

    fn on_block(
        &mut self,
        start: BlockStart,
        block: &[u8],
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        // Every block is decoded, even that of a refused call, because it changes the table.
        let headers = HeaderList::decode(&mut self.hpack, block)?;
        out.on_header_block(block);
        self.streams.on_headers(start, &headers, out)
    }

    fn on_settings(
        &mut self,
        settings: &ClientSettings,
        out: &mut Vec<u8>,
    ) -> Result<(), Http2Error> {
        if let Some(window) = settings.initial_window {
            self.streams.on_initial_window(window)?;
        }
        if let Some(bytes) = settings.table_bytes {
            self.streams.sender.encoder.on_table_limit(bytes);
        }
        frame::write(frame::SETTINGS, frame::ACK, 0, &[], out);
        Ok(())
    }

    /// Queues the response to a request. Each request needs one, even if the client has reset it.
    pub fn respond(
        &mut self,
        now: Instant,
        call: u32,
        message: GrpcMessage,
        out: &mut impl GrpcOutput,
    ) {
        self.streams.now = now;
        self.streams.respond(call, message, out);
    }

    /// Queues a message on the bidirectional stream. [`Self::on_sent`] returns its `number`.
    pub fn push(
        &mut self,
        now: Instant,
        message: GrpcMessage,
        number: Option<u32>,
    ) -> Result<(), Http2Error> {
        if self.streams.sender.queued_messages() >= limits::GRPC_QUEUED_MESSAGES_MAX {
            return Err(Http2Error::Unread);
        }
        self.streams.now = now;
        self.streams.enqueue(Purpose::Push(number), message);
        Ok(())
    }

    /// The total length of the messages that have not been written in full.
    pub fn queued_bytes(&self) -> usize {
        self.streams.sender.queued_bytes()
    }

    /// The part of [`Self::queued_bytes`] that answers calls.
    pub fn queued_response_bytes(&self) -> usize {
        self.streams.sender.queued_response_bytes()
    }

    /// Whether [`Self::write`] must be called again when the compressor has finished a list.
    pub fn awaits_compression(&self) -> bool {
        self.streams.sender.awaits_compression()
    }

    /// Whether there is output to write, including headers that a client waits for.
    pub fn has_output(&self) -> bool {
        self.streams.sender.queued_messages() > 0 || self.streams.call_awaiting_headers().is_some()
    }

    /// Writes as much as flow control and `out` allow. Returns true if a message made progress.
    pub fn write(&mut self, now: Instant, out: &mut impl GrpcOutput) -> bool {
        self.streams.now = now;
        self.streams.write(out)
    }

    /// Handles the oldest [mark](GrpcOutput::mark). Returns the number of the push that ended there.
    pub fn on_sent(&mut self, now: Instant) -> Option<u32> {
        self.streams.sender.on_sent(now)
    }

    /// When [`Self::handle_timeout`] has work, if the connection waits for its client.
    pub fn next_timeout(&self) -> Option<Instant> {
        let block = self.partial_block.as_ref().map(|block| block.deadline);
        let calls = self.streams.calls.iter().filter_map(Call::deadline);
        calls.chain(block).min()
    }

    /// Ends the calls whose request or response has stalled.
    pub fn handle_timeout(
        &mut self,
        now: Instant,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        if self.partial_block.as_ref().is_some_and(|it| it.deadline <= now) {
            return Err(Http2Error::HeadersTimeout);
        }
        self.streams.now = now;
        for id in self.call_ids(|call| call.deadline().is_some_and(|at| at <= now)) {
            self.streams.on_timeout(id, out);
        }
        Ok(())
    }

    /// Restarts the timeouts after a stall, during which the client could not make progress.
    pub fn restart_timers(&mut self, now: Instant) {
        if let Some(block) = &mut self.partial_block {
            block.deadline = now + limits::FRAME_DEADLINE;
        }
        for call in self.streams.calls.iter_mut() {
            call.restart_timers(now);
        }
    }

    /// Frees the capacity that a burst has left.
    pub fn shrink(&mut self) {
        self.streams.calls.shrink();
        self.streams.sender.shrink();
    }

    /// The memory of the incomplete messages and header block, if any.
    pub fn incomplete(&self) -> Option<HeldBytes> {
        let block = self
            .partial_block
            .as_ref()
            .map(|block| HeldBytes { bytes: block.bytes.capacity(), deadline: block.deadline });
        let calls = self.streams.calls.iter().filter_map(Call::held);
        calls.chain(block).reduce(HeldBytes::merge)
    }

    /// The memory of the unsent messages, if any.
    pub fn unsent(&self) -> Option<HeldBytes> {
        self.streams.sender.held()
    }

    /// Frees the [incomplete](Self::incomplete) memory by refusing the calls that hold it.
    pub fn refuse_incomplete(
        &mut self,
        now: Instant,
        out: &mut impl GrpcOutput,
    ) -> Result<(), Http2Error> {
        if self.partial_block.is_some() {
            return Err(Http2Error::Memory);
        }
        self.streams.now = now;
        for id in self.call_ids(|call| call.held().is_some()) {
            self.streams.fail(id, CallError::Memory, out);
        }
        Ok(())
    }

    fn call_ids(&self, is_wanted: impl Fn(&Call) -> bool) -> Vec<u32> {
        let calls = self.streams.calls.iter().filter(|call| is_wanted(call));
        calls.map(|call| call.id).collect()
    }

    /// Whether the client is done: it has sent GOAWAY and its calls have ended, or it has lost its
    /// bidirectional stream, without which the server cannot push.
    pub fn is_finished(&self) -> bool {
        match self.phase {
            _ if self.streams.has_stream_ended => true,
            ConnectionPhase::ClientLeaving { is_error } => {
                is_error || self.streams.calls.is_empty()
            }
            _ => false,
        }
    }

    /// Appends the GOAWAY frame, which tells the client which calls were not processed, and frees
    /// all memory. A peer that has not shown that it speaks HTTP/2 gets no frame.
    pub fn go_away(&mut self, code: Http2ErrorCode, reason: &str, out: &mut Vec<u8>) {
        if !matches!(self.phase, ConnectionPhase::AwaitingPreface | ConnectionPhase::Closed) {
            frame::write_go_away(self.streams.last_id, code, reason, out);
        }
        *self = Self::new(Rc::clone(&self.streams.memory));
        self.phase = ConnectionPhase::Closed;
    }
}
