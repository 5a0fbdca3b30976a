//! A connection's unsent output: private bytes and shared bodies in one sequence, which the
//! transport writes.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_cluster::limits;
use rollcall_protocol::support::shared_body::SharedBody;

use crate::tls::TlsSession;

/// The bytes queued for one connection behind the send in flight. Empty ones go back to the core's pool.
#[derive(Debug, Default)]
pub struct Outgoing {
    pub(crate) waiting: OutputBatch,
    pub(crate) wants_room: bool,
    pub(crate) unsent_bytes_max: usize,
}

impl Outgoing {
    /// The buffer for private bytes. Only append to it, because its contents are already queued.
    pub fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.waiting.own
    }

    /// Appends a body that many connections send. A large one is written from where it is, without a copy.
    pub fn shared(&mut self, body: &Rc<SharedBody>) {
        if body.len() < limits::SHARED_COPY_BELOW {
            self.waiting.own.extend_from_slice(body);
        } else {
            self.waiting.share(Rc::clone(body));
        }
    }

    /// Like [`Self::shared`], for part of a body that the caller counts against the core's limit.
    pub fn shared_uncounted(&mut self, bytes: Bytes) {
        let body = SharedBody::new(bytes);
        // Only the first of the queues that hold a body counts it.
        body.on_queued();
        self.shared(&Rc::new(body));
    }

    /// Calls the service's `sent(tag)` once everything appended so far has reached the kernel.
    pub fn mark(&mut self, tag: u32) {
        let end = self.waiting.len();
        self.waiting.marks.push((end, tag));
    }

    /// Whether more may be queued. If not, the service's `writable` is called when there is room.
    pub fn has_room(&mut self) -> bool {
        let room = self.unsent_bytes() < self.unsent_bytes_max;
        self.wants_room |= !room;
        room
    }

    /// Bytes queued behind the send in flight.
    pub fn unsent_bytes(&self) -> usize {
        self.waiting.len()
    }

    /// The queued bytes without the longest shared body, so that a single list never exceeds a
    /// limit, whatever its length.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.waiting.len() - self.waiting.longest_body
    }
}

/// Private bytes with shared bodies between them.
#[derive(Debug, Default)]
pub(crate) struct OutputBatch {
    own: Vec<u8>,
    /// Bodies and the length of `own` before each.
    shared: Vec<(usize, Rc<SharedBody>)>,
    shared_bytes: usize,
    longest_body: usize,
    /// The part that is counted in the core's total of unsent bytes.
    charged: Charged,
    /// Ends of tagged parts, in bytes from the start.
    marks: Vec<(usize, u32)>,
}

/// The private bytes and the number of bodies already counted.
#[derive(Clone, Copy, Debug, Default)]
struct Charged {
    own: usize,
    bodies: usize,
}

impl OutputBatch {
    /// Adds what was queued since the last call to the core's total. A body that another connection
    /// has queued is already counted.
    pub(crate) fn charge(&mut self, unsent: &mut usize) {
        *unsent += self.own.len() - self.charged.own;
        for (_, body) in &self.shared[self.charged.bodies..] {
            *unsent += if body.on_queued() { body.len() } else { 0 };
        }
        self.charged = Charged { own: self.own.len(), bodies: self.shared.len() };
    }

    /// Removes this batch from the core's total.
    pub(crate) fn discharge(&mut self, unsent: &mut usize) {
        let Charged { own, bodies } = std::mem::take(&mut self.charged);
        *unsent -= own;
        for (_, body) in &self.shared[..bodies] {
            *unsent -= if body.on_written() { body.len() } else { 0 };
        }
    }

    /// The total length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.own.len() + self.shared_bytes
    }

    fn share(&mut self, body: Rc<SharedBody>) {
        self.shared_bytes += body.len();
        self.longest_body = self.longest_body.max(body.len());
        self.shared.push((self.own.len(), body));
    }

    /// The allocated capacity in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let parts = self.shared.capacity() * size_of::<(usize, Rc<SharedBody>)>();
        self.own.capacity() + parts + self.marks.capacity() * size_of::<(usize, u32)>()
    }

    /// Empties the batch, and frees buffers that are too large for the pool.
    pub(crate) fn clear(&mut self) {
        self.own.clear();
        self.shared.clear();
        self.shared_bytes = 0;
        self.longest_body = 0;
        self.marks.clear();
        if self.own.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            self.own = Vec::new();
        }
        if self.shared.capacity() > limits::POOLED_PARTS_MAX {
            self.shared = Vec::new();
        }
        if self.marks.capacity() > limits::POOLED_PARTS_MAX {
            self.marks = Vec::new();
        }
    }
}

/// A batch being sent, with its progress.
#[derive(Debug, Default)]
pub(crate) struct InFlightSend {
    batch: OutputBatch,
    /// Bytes of `batch.own` that are in the kernel.
    own_done: usize,
    /// Shared bodies that are in the kernel.
    shared_done: usize,
    /// Bytes of the next shared body that are in the kernel.
    body_done: usize,
    done: usize,
    marks_done: usize,
    /// The TLS records to send next. Empty for plaintext.
    records: TlsRecords,
}

/// The encrypted form of one part of a batch, at most one send long.
#[derive(Debug, Default)]
struct TlsRecords {
    bytes: Vec<u8>,
    /// How much of it is in the kernel.
    done: usize,
    /// The length of the plaintext.
    plaintext_bytes: usize,
}

impl InFlightSend {
    /// Swaps this empty batch with `waiting`.
    pub(crate) fn load(&mut self, waiting: &mut OutputBatch) {
        std::mem::swap(&mut self.batch, waiting);
    }

    /// The private bytes of a send that has not started, for a sender without an [`Outgoing`].
    pub(crate) fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.batch.own
    }

    /// The bytes that are not in the kernel yet.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.len() - self.done
    }

    /// The allocated capacity in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.batch.held_bytes() + self.records.bytes.capacity()
    }

    /// The total length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.batch.len()
    }

    /// Removes this batch from the core's total of unsent bytes.
    pub(crate) fn discharge(&mut self, unsent: &mut usize) {
        self.batch.discharge(unsent);
    }

    /// Resets it for the next batch.
    pub(crate) fn clear(&mut self) {
        self.batch.clear();
        let batch = std::mem::take(&mut self.batch);
        let mut records = std::mem::take(&mut self.records);
        records.bytes.clear();
        if records.bytes.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            records.bytes = Vec::new();
        }
        *self = Self {
            batch,
            records: TlsRecords { bytes: records.bytes, ..TlsRecords::default() },
            ..Self::default()
        };
    }

    /// Whether every byte is in the kernel.
    pub(crate) fn is_done(&self) -> bool {
        self.done == self.batch.len() && self.records.bytes.is_empty()
    }

    /// Records that the kernel accepted `bytes` more.
    pub(crate) fn advance(&mut self, bytes: usize) {
        let records = &mut self.records;
        if records.bytes.is_empty() {
            return self.advance_text(bytes);
        }
        records.done += bytes;
        if records.done == records.bytes.len() {
            records.bytes.clear();
            records.done = 0;
            let text = std::mem::take(&mut records.plaintext_bytes);
            self.advance_text(text);
        }
    }

    /// Encrypts the next part, after any TLS control records. Does nothing while earlier records
    /// are unsent.
    pub(crate) fn encrypt(&mut self, session: &mut TlsSession, unsent: &mut usize) {
        if !self.records.bytes.is_empty() {
            return;
        }
        let mut bytes = std::mem::take(&mut self.records.bytes);
        session.write_control(&mut bytes);
        let mut plaintext_bytes = 0;
        self.for_each_text(limits::TLS_SEND_BYTES, |part| {
            plaintext_bytes += part.len();
            session.encrypt(part, &mut bytes);
        });
        if self.done + plaintext_bytes == self.batch.len() {
            session.write_close_notify(&mut bytes);
        }
        if self.done == 0 {
            // Only the first records are counted, because later ones reuse their buffer.
            self.batch.charged.own += bytes.len();
            *unsent += bytes.len();
        }
        self.records = TlsRecords { bytes, done: 0, plaintext_bytes };
    }

    /// Whether there are TLS records to send.
    pub(crate) fn has_records(&self) -> bool {
        !self.records.bytes.is_empty()
    }

    fn advance_text(&mut self, bytes: usize) {
        self.done += bytes;
        let mut left = bytes;
        while left > 0 {
            let own = left.min(self.own_end() - self.own_done);
            self.own_done += own;
            left -= own;
            if self.own_done == self.own_end() && self.shared_done < self.batch.shared.len() {
                left -= self.advance_body(left);
            }
        }
    }

    fn advance_body(&mut self, bytes: usize) -> usize {
        let body = self.batch.shared[self.shared_done].1.len();
        let taken = bytes.min(body - self.body_done);
        self.body_done += taken;
        if self.body_done == body {
            self.shared_done += 1;
            self.body_done = 0;
        }
        taken
    }

    /// The end of the run of private bytes that is sent next.
    fn own_end(&self) -> usize {
        let next_body = self.batch.shared.get(self.shared_done);
        next_body.map_or(self.batch.own.len(), |(at, _)| *at)
    }

    /// The length of the next send.
    pub(crate) fn next_bytes(&self) -> usize {
        self.unsent_bytes().min(limits::SEND_BYTES_MAX)
    }

    /// Calls `part` with the next unsent slices in order, up to the count and size limits of one
    /// send.
    pub(crate) fn for_each_part<'a>(&'a self, mut part: impl FnMut(&'a [u8])) {
        match &self.records {
            TlsRecords { bytes, .. } if bytes.is_empty() => {
                self.for_each_text(limits::SEND_BYTES_MAX, part);
            }
            TlsRecords { bytes, done, .. } => part(&bytes[*done..]),
        }
    }

    /// The same for the plaintext, up to `room` bytes.
    fn for_each_text<'a>(&'a self, mut room: usize, mut part: impl FnMut(&'a [u8])) {
        let mut part = |bytes: &'a [u8]| {
            let taken = &bytes[..bytes.len().min(room)];
            room -= taken.len();
            if !taken.is_empty() {
                part(taken);
            }
        };
        let mut left = limits::SEND_PARTS_MAX;
        let mut own = self.own_done;
        let mut body_done = self.body_done;
        for (at, body) in &self.batch.shared[self.shared_done..] {
            if left < 2 {
                return;
            }
            if own < *at {
                part(&self.batch.own[own..*at]);
                left -= 1;
            }
            part(&body[body_done..]);
            left -= 1;
            own = *at;
            body_done = 0;
        }
        if own < self.batch.own.len() && left > 0 {
            part(&self.batch.own[own..]);
        }
    }

    /// The tag of the next mark whose bytes are all in the kernel.
    pub(crate) fn next_sent(&mut self) -> Option<u32> {
        let &(end, tag) = self.batch.marks.get(self.marks_done)?;
        if end > self.done {
            return None;
        }
        self.marks_done += 1;
        Some(tag)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn rest(in_flight: &InFlightSend) -> Vec<u8> {
        let mut bytes = Vec::new();
        in_flight.for_each_part(|part| bytes.extend_from_slice(part));
        bytes
    }

    #[test]
    fn a_send_cut_at_any_byte_goes_on_with_the_next() {
        let body = Rc::new(SharedBody::new(Bytes::from(vec![b'b'; limits::SHARED_COPY_BELOW])));
        let mut out = Outgoing::default();
        let mut expected = Vec::new();
        for prefix in ["one", "", "three"] {
            out.bytes().extend_from_slice(prefix.as_bytes());
            out.shared(&body);
            expected.extend_from_slice(prefix.as_bytes());
            expected.extend_from_slice(&body);
        }
        out.bytes().extend_from_slice(b"end");
        expected.extend_from_slice(b"end");

        for cut in 1..expected.len() {
            let mut in_flight =
                InFlightSend { batch: copy_of(&out.waiting), ..InFlightSend::default() };
            in_flight.advance(cut);

            assert_eq!(rest(&in_flight), &expected[cut..], "cut={cut}");
            in_flight.advance(expected.len() - cut);
            assert!(in_flight.is_done());
        }
    }

    fn copy_of(batch: &OutputBatch) -> OutputBatch {
        OutputBatch {
            own: batch.own.clone(),
            shared: batch.shared.clone(),
            shared_bytes: batch.shared_bytes,
            longest_body: batch.longest_body,
            charged: batch.charged,
            marks: batch.marks.clone(),
        }
    }

    #[test]
    fn a_tag_is_reported_when_its_last_byte_is_sent() {
        let mut out = Outgoing::default();
        out.bytes().extend_from_slice(b"abc");
        out.mark(1);
        out.bytes().extend_from_slice(b"def");
        out.mark(2);
        let mut in_flight = InFlightSend::default();
        in_flight.load(&mut out.waiting);

        in_flight.advance(2);
        assert_eq!(in_flight.next_sent(), None);

        in_flight.advance(1);
        assert_eq!((in_flight.next_sent(), in_flight.next_sent()), (Some(1), None));

        in_flight.advance(3);
        assert_eq!((in_flight.next_sent(), in_flight.next_sent()), (Some(2), None));
    }

    #[test]
    fn one_send_takes_a_bounded_number_of_parts_and_the_next_takes_the_rest() {
        let body = Rc::new(SharedBody::new(Bytes::from(vec![b'b'; limits::SHARED_COPY_BELOW])));
        let mut out = Outgoing::default();
        for _ in 0..limits::SEND_PARTS_MAX {
            out.bytes().push(b'p');
            out.shared(&body);
        }
        let mut in_flight = InFlightSend::default();
        let all = out.unsent_bytes();
        in_flight.load(&mut out.waiting);

        let mut sent = 0;
        while !in_flight.is_done() {
            let mut parts = 0;
            let mut bytes = 0;
            in_flight.for_each_part(|part| {
                parts += 1;
                bytes += part.len();
            });
            assert!(parts <= limits::SEND_PARTS_MAX && bytes > 0);
            in_flight.advance(bytes);
            sent += bytes;
        }

        assert_eq!(sent, all);
    }

    #[test]
    fn the_longest_list_does_not_count_as_backlog() {
        let list = Rc::new(SharedBody::new(Bytes::from(vec![b'l'; 3 * limits::SHARED_COPY_BELOW])));
        let short = Rc::new(SharedBody::new(Bytes::from(vec![b's'; limits::SHARED_COPY_BELOW])));
        let mut out = Outgoing::default();
        out.bytes().extend_from_slice(b"own");
        out.shared(&list);
        assert_eq!(out.backlog_bytes(), 3);

        out.shared(&short);
        assert_eq!(out.backlog_bytes(), 3 + short.len());

        InFlightSend::default().load(&mut out.waiting);
        assert_eq!((out.unsent_bytes(), out.backlog_bytes()), (0, 0));
    }

    #[test]
    fn a_shared_list_counts_once_until_its_last_send() {
        let list = Rc::new(SharedBody::new(Bytes::from(vec![b'l'; limits::SHARED_COPY_BELOW])));
        let (mut first, mut second) = (Outgoing::default(), Outgoing::default());
        let mut unsent = 0;
        for out in [&mut first, &mut second] {
            out.bytes().extend_from_slice(b"own");
            out.waiting.charge(&mut unsent);
            out.shared(&list);
            out.waiting.charge(&mut unsent);
        }
        assert_eq!(unsent, 2 * 3 + list.len());

        let mut in_flight = InFlightSend::default();
        in_flight.load(&mut first.waiting);
        in_flight.discharge(&mut unsent);
        assert_eq!(unsent, 3 + list.len());

        second.waiting.discharge(&mut unsent);
        assert_eq!(unsent, 0);
    }

    #[test]
    fn a_full_queue_remembers_that_room_was_requested() {
        let mut out = Outgoing { unsent_bytes_max: 4, ..Outgoing::default() };
        assert!(out.has_room());

        out.bytes().extend_from_slice(b"1234");

        assert!(!out.has_room());
        assert!(out.wants_room);
    }
}
