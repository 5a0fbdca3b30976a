//! Length-prefixed gRPC messages in the DATA frames of a call. The length is checked before memory
//! is allocated.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use crate::limits;
use crate::protocol::nacos::Message;

use super::{MESSAGE_HEAD_BYTES, Out, Status};

/// A message and the bytes after it.
type Split<'a> = (&'a [u8], &'a [u8]);

/// Accounts for the memory of partially received messages.
#[derive(Debug)]
pub(super) struct Partial {
    /// The bytes on this connection.
    here: Cell<usize>,
    /// The bytes on all connections of the core, less a free allowance for each. Other clients
    /// cannot use up that allowance.
    all: Rc<Cell<usize>>,
}

impl Partial {
    pub(super) fn new(all: Rc<Cell<usize>>) -> Rc<Self> {
        let here = Cell::default();
        Rc::new(Self { here, all })
    }

    /// Replaces `previous` accounted bytes with `bytes`. Returns false if that grows beyond the
    /// limit.
    fn replace(&self, former: usize, bytes: usize) -> bool {
        let here = self.here.get() - former + bytes;
        let counted = |bytes: usize| bytes.saturating_sub(limits::GRPC_ANSWER_BYTES_MAX);
        let others = self.all.get() - counted(self.here.replace(here));
        self.all.set(others + counted(here));
        let is_within = counted(here) == 0 || self.all.get() <= limits::GRPC_PARTIAL_BYTES_MAX;
        is_within || bytes <= former
    }
}

/// Reassembles the messages of one call.
#[derive(Debug)]
pub(super) struct Coming {
    /// The largest allowed message.
    bytes_max: usize,
    /// The start of an incomplete message.
    begun: Vec<u8>,
    partial: Rc<Partial>,
    /// This call's share of the accounted bytes.
    counted: usize,
}

impl Coming {
    pub(super) fn new(bytes_max: usize, partial: Rc<Partial>) -> Self {
        Self {
            bytes_max,
            begun: Vec::new(),
            partial,
            counted: 0,
        }
    }

    /// Consumes data, and passes each completed message to `emit`.
    pub(super) fn take(&mut self, data: &[u8], mut tell: impl FnMut(&[u8])) -> Result<(), Status> {
        let mut begun = std::mem::take(&mut self.begun);
        // Most messages arrive whole and are passed on without a copy.
        let mut rest = data;
        if !begun.is_empty() {
            begun.extend_from_slice(data);
            rest = &begun;
        }
        while let Some((message, behind)) = self.first(rest)? {
            tell(message);
            rest = behind;
        }
        // The buffer of a completed message is freed.
        self.begun = if rest.len() == begun.len() {
            begun
        } else {
            rest.to_vec()
        };
        let former = std::mem::replace(&mut self.counted, self.begun.len());
        let is_room = self.partial.replace(former, self.counted);
        is_room.then_some(()).ok_or(Status::RESOURCE_EXHAUSTED)
    }

    fn first<'a>(&self, bytes: &'a [u8]) -> Result<Option<Split<'a>>, Status> {
        let Some((&[is_compressed, l0, l1, l2, l3], rest)) =
            bytes.split_first_chunk::<MESSAGE_HEAD_BYTES>()
        else {
            return Ok(None);
        };
        let len = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
        if is_compressed != 0 {
            return Err(Status::UNIMPLEMENTED);
        }
        if len > self.bytes_max {
            return Err(Status::RESOURCE_EXHAUSTED);
        }
        Ok(rest.split_at_checked(len))
    }
}

impl Drop for Coming {
    fn drop(&mut self) {
        self.partial.replace(self.counted, 0);
    }
}

/// Appends the range `part` of a message, counted from the start of its length prefix.
pub(super) fn write(message: &Message, part: Range<usize>, out: &mut impl Out) {
    let Message { own, shared } = message;
    let [l0, l1, l2, l3] = (message.len() as u32).to_be_bytes();
    let head = [0, l0, l1, l2, l3];
    let own_end = MESSAGE_HEAD_BYTES + own.len();
    let within =
        |from: usize, to: usize| part.start.clamp(from, to) - from..part.end.clamp(from, to) - from;
    let in_front = &head[within(0, MESSAGE_HEAD_BYTES)];
    out.own().extend_from_slice(in_front);
    let of_own = &own[within(MESSAGE_HEAD_BYTES, own_end)];
    out.own().extend_from_slice(of_own);
    let of_all = within(own_end, own_end + shared.len());
    if !of_all.is_empty() {
        out.shared(shared.slice(of_all));
    }
}
