//! Reassembles the length-prefixed gRPC messages in the DATA frames of a call. Memory grows with
//! the bytes received, never with the announced length.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;

use super::error::CallError;
use super::memory::{GrpcMemory, HeldBytes, ReceivedCharge};

/// The message prefix: a compression flag and a length.
pub(super) const PREFIX_BYTES: usize = 5;

/// Reassembles the messages of one call.
#[derive(Debug)]
pub(super) struct MessageDecoder {
    /// The largest allowed message.
    bytes_max: usize,
    /// Whether the request's headers announced a compression.
    has_encoding: bool,
    prefix: [u8; PREFIX_BYTES],
    prefix_len: u8,
    /// The start of an incomplete message.
    buffer: Vec<u8>,
    charge: ReceivedCharge,
    started_at: Instant,
    received_at: Instant,
}

impl MessageDecoder {
    pub(super) fn new(
        now: Instant,
        bytes_max: usize,
        has_encoding: bool,
        memory: &Rc<GrpcMemory>,
    ) -> Self {
        Self {
            bytes_max,
            has_encoding,
            prefix: [0; PREFIX_BYTES],
            prefix_len: 0,
            buffer: Vec::new(),
            charge: ReceivedCharge::new(memory, 0),
            started_at: now,
            received_at: now,
        }
    }

    /// Consumes `data` up to the end of the next message. Returns `None` if that needs more data.
    pub(super) fn read<'a>(
        &mut self,
        now: Instant,
        data: &mut &'a [u8],
    ) -> Result<Option<Cow<'a, [u8]>>, CallError> {
        if data.is_empty() {
            return Ok(None);
        }
        if !self.is_within_message() {
            self.started_at = now;
        }
        self.received_at = now;
        let lacking = &mut self.prefix[self.prefix_len.into()..];
        let part = take_up_to(lacking.len(), data);
        lacking[..part.len()].copy_from_slice(part);
        self.prefix_len += part.len() as u8;
        if usize::from(self.prefix_len) < PREFIX_BYTES {
            return Ok(None);
        }
        let len = self.checked_len()?;
        let part = take_up_to(len - self.buffer.len(), data);
        // Most messages arrive whole and are passed on without a copy.
        let message = if part.len() == len {
            Some(Cow::Borrowed(part))
        } else {
            self.append(part, len).map(Cow::Owned)
        };
        if message.is_some() {
            self.prefix_len = 0;
        }
        Ok(message)
    }

    fn checked_len(&self) -> Result<usize, CallError> {
        let [flag, len @ ..] = self.prefix;
        let (bytes, limit) = (u32::from_be_bytes(len) as usize, self.bytes_max);
        match flag {
            0 if bytes <= limit => Ok(bytes),
            0 => Err(CallError::TooLarge { bytes, limit }),
            1 if self.has_encoding => Err(CallError::Compressed),
            _ => Err(CallError::CompressionFlag),
        }
    }

    /// Buffers a part of a message of `len` bytes. Returns the message if it is complete.
    fn append(&mut self, part: &[u8], len: usize) -> Option<Vec<u8>> {
        let needed = self.buffer.len() + part.len();
        if needed > self.buffer.capacity() {
            let capacity = (2 * self.buffer.capacity()).clamp(needed, len);
            self.buffer.reserve_exact(capacity - self.buffer.len());
        }
        self.buffer.extend_from_slice(part);
        let message = (needed == len).then(|| std::mem::take(&mut self.buffer));
        self.charge.set(self.buffer.capacity());
        message
    }

    pub(super) fn is_within_message(&self) -> bool {
        self.prefix_len > 0
    }

    /// When the current message times out. It gets the same time as a Bolt frame.
    pub(super) fn deadline(&self) -> Instant {
        let extra_ms = self.buffer.len() * 1_000 / limits::FRAME_BYTES_PER_SECOND_MIN;
        let whole = self.started_at + Duration::from_millis(extra_ms as u64);
        whole.min(self.received_at) + limits::FRAME_DEADLINE
    }

    /// The memory of the incomplete message, if any.
    pub(super) fn held(&self) -> Option<HeldBytes> {
        let (bytes, deadline) = (self.buffer.capacity(), self.deadline());
        (bytes > 0).then_some(HeldBytes { bytes, deadline })
    }

    pub(super) fn restart_timers(&mut self, now: Instant) {
        (self.started_at, self.received_at) = (now, now);
    }
}

fn take_up_to<'a>(len: usize, data: &mut &'a [u8]) -> &'a [u8] {
    let (part, rest) = data.split_at(len.min(data.len()));
    *data = rest;
    part
}
