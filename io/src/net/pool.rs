//! A core's pool of reusable buffers, so that a busy core allocates nothing and an idle connection
//! holds nothing.

use rollcall_cluster::limits;

use super::outgoing::{InFlightSend, Outgoing};
use crate::tls::TlsSession;

/// Empty buffers by kind, bounded in number and in bytes.
#[derive(Default)]
pub(crate) struct Pool {
    outgoing: FreeList<Box<Outgoing>>,
    sends: FreeList<Box<InFlightSend>>,
    partials: FreeList<Vec<u8>>,
    /// The bytes in all output queues and sends in flight.
    unsent_bytes: usize,
}

impl Pool {
    /// An empty queue.
    pub(crate) fn outgoing(&mut self, unsent_bytes_max: usize) -> Box<Outgoing> {
        let mut out = self.outgoing.take();
        out.unsent_bytes_max = unsent_bytes_max;
        out
    }

    /// The unsent bytes of all connections, as of their last `charge`.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// The bytes of the pooled buffers.
    pub(crate) fn pooled_bytes(&self) -> usize {
        self.outgoing.bytes + self.sends.bytes + self.partials.bytes
    }

    /// Counts newly queued output.
    pub(crate) fn charge(&mut self, out: &mut Outgoing) {
        out.waiting.charge(&mut self.unsent_bytes);
    }

    /// Returns a queue to the pool.
    pub(crate) fn recycle_outgoing(&mut self, mut out: Box<Outgoing>) {
        out.waiting.discharge(&mut self.unsent_bytes);
        out.waiting.clear();
        out.wants_room = false;
        self.outgoing.put(out);
    }

    pub(crate) fn empty_send(&mut self) -> Box<InFlightSend> {
        self.sends.take()
    }

    /// Encrypts the next part of a send, unless earlier records are unsent.
    pub(crate) fn encrypt(&mut self, in_flight: &mut InFlightSend, session: &mut TlsSession) {
        in_flight.encrypt(session, &mut self.unsent_bytes);
    }

    pub(crate) fn recycle_send(&mut self, mut in_flight: Box<InFlightSend>) {
        in_flight.discharge(&mut self.unsent_bytes);
        in_flight.clear();
        self.sends.put(in_flight);
    }

    /// An empty buffer for an incomplete frame.
    pub(crate) fn partial(&mut self) -> Vec<u8> {
        self.partials.take()
    }

    /// Returns a frame buffer to the pool.
    pub(crate) fn recycle_partial(&mut self, mut partial: Vec<u8>) {
        partial.clear();
        if partial.capacity() > 0 && partial.capacity() <= limits::POOLED_BUFFER_BYTES_MAX {
            self.partials.put(partial);
        }
    }
}

/// A buffer that keeps its capacity while empty.
trait Reusable: Default {
    fn held_bytes(&self) -> usize;
}

impl Reusable for Box<Outgoing> {
    fn held_bytes(&self) -> usize {
        self.waiting.held_bytes()
    }
}

impl Reusable for Box<InFlightSend> {
    fn held_bytes(&self) -> usize {
        InFlightSend::held_bytes(self)
    }
}

impl Reusable for Vec<u8> {
    fn held_bytes(&self) -> usize {
        self.capacity()
    }
}

/// Buffers of one kind.
#[derive(Default)]
struct FreeList<T> {
    buffers: Vec<T>,
    bytes: usize,
}

impl<T: Reusable> FreeList<T> {
    fn take(&mut self) -> T {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.bytes = self.bytes.saturating_sub(buffer.held_bytes());
        buffer
    }

    fn put(&mut self, buffer: T) {
        let bytes = self.bytes + buffer.held_bytes();
        if self.buffers.len() < limits::POOLED_BUFFERS_MAX && bytes <= limits::POOLED_BYTES_MAX {
            self.bytes = bytes;
            self.buffers.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_with_its_memory() {
        let mut pool = Pool::default();
        let mut out = pool.outgoing(10);
        out.bytes().extend_from_slice(&[1; 1_000]);
        pool.recycle_outgoing(out);

        let mut again = pool.outgoing(20);

        assert_eq!((again.unsent_bytes(), again.unsent_bytes_max), (0, 20));
        assert!(again.bytes().capacity() >= 1_000);
    }

    #[test]
    fn a_storm_leaves_a_bounded_amount_of_memory() {
        let mut pool = Pool::default();
        let large = || Vec::with_capacity(limits::POOLED_BUFFER_BYTES_MAX);

        (0..limits::POOLED_BUFFERS_MAX).for_each(|_| pool.recycle_partial(large()));
        pool.recycle_partial(Vec::with_capacity(limits::POOLED_BUFFER_BYTES_MAX + 1));

        assert!(pool.partials.bytes <= limits::POOLED_BYTES_MAX);
        let held: usize = pool.partials.buffers.iter().map(Vec::capacity).sum();
        assert_eq!(held, pool.partials.bytes);
    }
}
