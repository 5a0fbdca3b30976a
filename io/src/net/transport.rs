//! The interface between the connection table and the kernel.
//!
//! It has two implementations: `ring`, with one private io_uring per core, and `plain`, with epoll,
//! for kernels that lack the ring's features. A send owns its bytes while in flight, so nothing can
//! modify what the kernel reads.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;

use rollcall_protocol::machine::Instant;

use super::outgoing::InFlightSend;

/// Identifies a connection in its core's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SocketKey {
    /// The index in the table.
    pub(crate) slot: u32,
    /// How often the slot was used before.
    pub(crate) generation: u32,
}

impl SocketKey {
    pub(super) fn to_number(self) -> u64 {
        u64::from(self.generation) << u32::BITS | u64::from(self.slot)
    }

    pub(super) fn from_number(number: u64) -> Self {
        Self { slot: number as u32, generation: (number >> u32::BITS) as u32 }
    }
}

/// An I/O result from the kernel.
#[derive(Debug)]
pub(crate) enum SocketEvent {
    /// A connection was accepted.
    Accepted(OwnedFd),
    /// Accepting stopped for lack of a resource, until it is enabled again.
    AcceptStopped(io::Error),
    /// Bytes arrived. The chunk must be returned.
    Received(SocketKey, Chunk),
    /// The input has ended, with an error or with `None` for a normal close.
    ReceiveEnded(SocketKey, Option<io::Error>),
    /// A send completed, with the bytes written or an error.
    Sent(SocketKey, Box<InFlightSend>, io::Result<usize>),
    /// The socket is closed and has no operation in flight.
    Released(SocketKey),
    /// The kernel dropped completions of unknown connections.
    Lost,
}

/// Received bytes in the transport's memory.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The buffer's index.
    pub(crate) buffer: u16,
    /// The number of bytes received.
    pub(crate) len: usize,
    /// How many of them were a PROXY protocol header, which [`SocketTransport::bytes`] leaves out.
    pub(crate) skipped: usize,
}

/// The socket operations of a core. Requested operations start with [`SocketTransport::submit`].
pub(crate) trait SocketTransport {
    /// Collects I/O results without blocking.
    fn poll(&mut self, now: Instant);
    /// Input that arrived before about this time has been delivered, except that of sockets which do not
    /// receive. Call it after the last event of a poll.
    fn read_until(&self) -> Instant;
    /// The next collected event.
    fn next_event(&mut self) -> Option<SocketEvent>;
    /// The next event if it is a send that has completed, as most do when they are submitted. Makes no system call.
    fn next_sent(&mut self) -> Option<SocketEvent>;
    /// The bytes of a chunk.
    fn bytes(&self, chunk: &Chunk) -> &[u8];
    /// Returns a chunk's memory.
    fn recycle(&mut self, chunk: Chunk);

    /// Starts or stops accepting.
    fn accept(&mut self, on: bool);
    fn close_listeners(&mut self);
    /// Takes over the socket of a new connection, or closes it and returns the error. Does not
    /// start receiving.
    fn adopt(&mut self, key: SocketKey, socket: OwnedFd) -> io::Result<()>;
    /// Starts or stops receiving. Data already in flight may still arrive.
    fn receive(&mut self, key: SocketKey, on: bool);
    /// Sends the next parts of a batch. One send per connection at a time.
    fn send(&mut self, key: SocketKey, in_flight: Box<InFlightSend>);
    /// Shuts a connection in one or both directions.
    fn shutdown(&mut self, key: SocketKey, how: Shutdown);
    /// Makes closing the connection send a reset.
    fn reset_on_close(&mut self, key: SocketKey);
    /// Cancels all operations and closes the socket. `Released` is its last event.
    fn release(&mut self, key: SocketKey);

    /// Frees a connection whose release takes too long, and leaks memory that the kernel may still
    /// access. `Released` is its last event.
    fn abandon(&mut self, key: SocketKey);

    /// Starts the requested operations.
    fn submit(&mut self);
    /// Makes the next event wake the core, at the latest at `deadline`. Returns false if one is
    /// already waiting.
    fn prepare_sleep(&mut self, now: Instant, deadline: Option<Instant>) -> bool;
    /// The error counters.
    fn errors(&self) -> TransportErrors;
}

/// Whether the error means that this host lacks descriptors or memory, which is not the peer's
/// fault.
pub(crate) fn lacks_resource(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}

/// Counters of events that should be rare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransportErrors {
    /// Completions of connections that were gone.
    pub(crate) stale_completions: u64,
    /// Receives that found no free buffer.
    pub(crate) no_buffers: u64,
    /// Times the completion queue overflowed.
    pub(crate) completion_overflows: u64,
    /// Completions that the kernel dropped for lack of memory.
    pub(crate) lost_completions: u64,
    /// Connections that were freed with operations still in the kernel.
    pub(crate) abandoned: u64,
    /// Calls into the ring that failed and were repeated.
    pub(crate) failed_submits: u64,
}
