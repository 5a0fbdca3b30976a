//! Messages in the data of a call: each has its length in front, which is checked before memory is taken.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use crate::limits;
use crate::protocol::nacos::Message;

use super::{MESSAGE_HEAD_BYTES, Out, Status};

/// A message, and what is behind it.
type Split<'a> = (&'a [u8], &'a [u8]);

/// Bytes of messages that clients have begun.
#[derive(Debug)]
pub(super) struct Partial {
    /// On this connection.
    here: Cell<usize>,
    /// On all of the core, but for the first of each connection: nobody can keep these from others.
    all: Rc<Cell<usize>>,
}

impl Partial {
    pub(super) fn new(all: Rc<Cell<usize>>) -> Rc<Self> {
        let here = Cell::default();
        Rc::new(Self { here, all })
    }

    /// So many bytes take the place of others. False if that is more than there may be.
    fn replace(&self, former: usize, bytes: usize) -> bool {
        let here = self.here.get() - former + bytes;
        let counted = |bytes: usize| bytes.saturating_sub(limits::GRPC_ANSWER_BYTES_MAX);
        let others = self.all.get() - counted(self.here.replace(here));
        self.all.set(others + counted(here));
        let is_within = counted(here) == 0 || self.all.get() <= limits::GRPC_PARTIAL_BYTES_MAX;
        is_within || bytes <= former
    }
}

/// What comes on a call.
#[derive(Debug)]
pub(super) struct Coming {
    /// The longest message that may come.
    bytes_max: usize,
    /// A message that is begun.
    begun: Vec<u8>,
    partial: Rc<Partial>,
    /// What is counted there of this call.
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

    /// Takes data, and tells each message that is whole by that.
    pub(super) fn take(&mut self, data: &[u8], mut tell: impl FnMut(&[u8])) -> Result<(), Status> {
        let mut begun = std::mem::take(&mut self.begun);
        // Most come whole, and are told from where they are.
        let mut rest = data;
        if !begun.is_empty() {
            begun.extend_from_slice(data);
            rest = &begun;
        }
        while let Some((message, behind)) = self.first(rest)? {
            tell(message);
            rest = behind;
        }
        // The memory of a message that is told goes with it.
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

/// Appends a part of a message, whose length stands in front of it.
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
