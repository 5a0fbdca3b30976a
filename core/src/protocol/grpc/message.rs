//! Length-prefixed gRPC messages in the DATA frames of a call. The length is checked before memory
//! is allocated.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use crate::limits;
use crate::protocol::nacos::GrpcMessage;

use super::{GrpcOutput, GrpcStatus, MESSAGE_PREFIX_BYTES};

/// A message and the bytes after it.
type Split<'a> = (&'a [u8], &'a [u8]);

/// Accounts for the memory of partially received messages.
#[derive(Debug)]
pub(super) struct PartialBudget {
    /// The bytes on this connection.
    connection_bytes: Cell<usize>,
    /// The bytes on all connections of the core, less a free allowance for each. Other clients
    /// cannot use up that allowance.
    core_bytes: Rc<Cell<usize>>,
}

impl PartialBudget {
    pub(super) fn new(core_bytes: Rc<Cell<usize>>) -> Rc<Self> {
        let connection_bytes = Cell::default();
        Rc::new(Self {
            connection_bytes,
            core_bytes,
        })
    }

    /// Replaces `previous` accounted bytes with `bytes`. Returns false if that grows beyond the
    /// limit.
    fn replace(&self, previous: usize, bytes: usize) -> bool {
        let connection_bytes = self.connection_bytes.get() - previous + bytes;
        let counted = |bytes: usize| bytes.saturating_sub(limits::GRPC_RESPONSE_BYTES_MAX);
        let others =
            self.core_bytes.get() - counted(self.connection_bytes.replace(connection_bytes));
        self.core_bytes.set(others + counted(connection_bytes));
        let is_within = counted(connection_bytes) == 0
            || self.core_bytes.get() <= limits::GRPC_PARTIAL_BYTES_MAX;
        is_within || bytes <= previous
    }
}

/// Reassembles the messages of one call.
#[derive(Debug)]
pub(super) struct GrpcMessageDecoder {
    /// The largest allowed message.
    bytes_max: usize,
    /// The start of an incomplete message.
    buffer: Vec<u8>,
    partial: Rc<PartialBudget>,
    /// This call's share of the accounted bytes.
    counted: usize,
}

impl GrpcMessageDecoder {
    pub(super) fn new(bytes_max: usize, partial: Rc<PartialBudget>) -> Self {
        Self {
            bytes_max,
            buffer: Vec::new(),
            partial,
            counted: 0,
        }
    }

    /// Consumes data, and passes each completed message to `emit`.
    pub(super) fn feed(
        &mut self,
        data: &[u8],
        mut emit: impl FnMut(&[u8]),
    ) -> Result<(), GrpcStatus> {
        let mut buffer = std::mem::take(&mut self.buffer);
        // Most messages arrive whole and are passed on without a copy.
        let mut rest = data;
        if !buffer.is_empty() {
            buffer.extend_from_slice(data);
            rest = &buffer;
        }
        while let Some((message, after)) = self.first(rest)? {
            emit(message);
            rest = after;
        }
        // The buffer of a completed message is freed.
        self.buffer = if rest.len() == buffer.len() {
            buffer
        } else {
            rest.to_vec()
        };
        let previous = std::mem::replace(&mut self.counted, self.buffer.len());
        let has_room = self.partial.replace(previous, self.counted);
        has_room.then_some(()).ok_or(GrpcStatus::RESOURCE_EXHAUSTED)
    }

    fn first<'a>(&self, bytes: &'a [u8]) -> Result<Option<Split<'a>>, GrpcStatus> {
        let Some((&[is_compressed, l0, l1, l2, l3], rest)) =
            bytes.split_first_chunk::<MESSAGE_PREFIX_BYTES>()
        else {
            return Ok(None);
        };
        let len = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
        if is_compressed != 0 {
            return Err(GrpcStatus::UNIMPLEMENTED);
        }
        if len > self.bytes_max {
            return Err(GrpcStatus::RESOURCE_EXHAUSTED);
        }
        Ok(rest.split_at_checked(len))
    }
}

impl Drop for GrpcMessageDecoder {
    fn drop(&mut self) {
        self.partial.replace(self.counted, 0);
    }
}

/// Appends the range `part` of a message, counted from the start of its length prefix.
pub(super) fn write(message: &GrpcMessage, part: Range<usize>, out: &mut impl GrpcOutput) {
    let GrpcMessage { own, shared } = message;
    let [l0, l1, l2, l3] = (message.len() as u32).to_be_bytes();
    let head = [0, l0, l1, l2, l3];
    let own_end = MESSAGE_PREFIX_BYTES + own.len();
    let within =
        |from: usize, to: usize| part.start.clamp(from, to) - from..part.end.clamp(from, to) - from;
    let prefix_part = &head[within(0, MESSAGE_PREFIX_BYTES)];
    out.own().extend_from_slice(prefix_part);
    let own_part = &own[within(MESSAGE_PREFIX_BYTES, own_end)];
    out.own().extend_from_slice(own_part);
    let shared_part = within(own_end, own_end + shared.len());
    if !shared_part.is_empty() {
        out.shared(shared.slice(shared_part));
    }
}
