//! Limits for client connections, their buffers and the network ring.

use std::time::Duration;

use super::FRAME_BYTES_MAX;

/// A client connection is closed when it has received nothing for this long.
pub const IDLE_CLOSE: Duration = Duration::from_secs(90);
/// A gap this long between two turns is a stall, since even an idle core runs one turn per second.
/// Time spent in a stall does not count toward any peer's timeout.
pub const STALL_THRESHOLD: Duration = Duration::from_secs(2);
/// After a stall, closed connections are not processed until no client has connected for this long.
pub const CATCH_UP_QUIET: Duration = Duration::from_millis(500);
/// Maximum time that closed connections stay unprocessed after a stall.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// A client's timeouts are extended by the time that its core is behind with reading, up to this much.
pub const INPUT_LAG_EXTENSION_MAX: Duration = Duration::from_secs(60);
/// Base time allowed to receive a partial frame; large frames get more. Also the longest that a
/// partial frame of any size may go without a new byte.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(10);
/// Minimum rate for receiving a large frame: its deadline grows by one second per this many bytes.
pub const FRAME_BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// A connection with queued output is closed when the peer accepts none of it for this long.
pub const WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Maximum bytes processed per connection and turn, so that one connection cannot starve the
/// others.
pub const RECEIVE_BYTES_PER_TURN_MAX: usize = 64 << 10;
/// Maximum total size of the partial frames on one core. Above it, the connections nearest to their
/// deadline are closed, the largest of a few candidates first.
pub const PARTIAL_BYTES_PER_CORE_MAX: usize = 64 << 20;
/// Maximum bytes queued for a slow reader, in addition to the frame being sent.
pub const SEND_QUEUE_BYTES_MAX: usize = 256 << 10;
/// A connection is closed when its send queue reaches this size. The largest queued list is not
/// counted: it was queued while there was room, and a list of any allowed size must reach a client
/// that keeps reading.
pub const SEND_QUEUE_CLOSE_BYTES: usize = SEND_QUEUE_BYTES_MAX + 2 * FRAME_BYTES_MAX;
/// Maximum total size of the send queues on one core; a list shared by many connections counts
/// once. Above it, the connections that have gone longest without reading are closed, the largest
/// of a few candidates first.
pub const SEND_QUEUE_BYTES_PER_CORE_MAX: usize = 512 << 20;
/// A server that holds less unsent output or partial input than this does not charge it to its
/// core's buffer budget. An ordinary turn then needs only one comparison.
pub const BUFFER_CHARGE_BYTES_MIN: usize = 32 << 10;
/// How often the servers of a core look for connections to close while they exceed its buffer budget.
pub const BUFFER_REVIEW_INTERVAL: Duration = Duration::from_millis(5);
/// The server that holds the most of an exceeded buffer budget closes connections, unless another
/// server has one that has been stalled this much longer.
pub const BUFFER_STALL_MARGIN: Duration = Duration::from_secs(1);
/// How long a connection may be stalled while a large message takes its core beyond its share.
pub const BUFFER_STALL_MAX: Duration = Duration::from_secs(5);
/// When memory is short, this many of the slowest connections are compared and the largest is
/// closed.
pub const EVICTION_CANDIDATES: usize = 16;
/// Maximum time for a closing connection to flush its send queue.
pub const CLOSE_FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the peer to close after we shut down a connection, so that a reset does not
/// destroy the last response.
pub const LINGER_MAX: Duration = Duration::from_secs(2);
/// Maximum bytes read and discarded from a connection that we shut down. A peer that sends more is
/// reset.
pub const LINGER_BYTES_MAX: usize = 1 << 20;
/// Maximum time for the kernel to finish the pending operations of a closing socket. After that,
/// its slot is freed anyway.
pub const SOCKET_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before accepting again after the process ran out of file descriptors.
pub const ACCEPT_RETRY: Duration = Duration::from_secs(1);
/// Maximum number of connections per core. A completion carries the connection's slot in 24 bits.
pub const CONNECTIONS_PER_CORE_MAX: usize = 1 << 20;
/// Number of receive buffers shared by all connections of a core; a power of two. Each short
/// message in a turn takes one. With 256, the acknowledgements of a fan-out exhaust them and
/// requests wait three times as long.
pub const RECEIVE_BUFFERS: u16 = 512;
/// Size of one receive buffer. It holds a dozen requests, and all buffers of a core total 4 MiB.
pub const RECEIVE_BUFFER_BYTES: u32 = 8192;
/// Size of a core's io_uring submission queue. Entries that do not fit are submitted by another
/// call.
pub const RING_SUBMISSIONS: u32 = 1024;
/// Size of a core's io_uring completion queue.
pub const RING_COMPLETIONS: u32 = 16 * 1024;
/// Maximum number of completions processed in one turn.
pub const COMPLETIONS_PER_TURN_MAX: usize = 1024;
/// Maximum number of buffers in one vectored send. The rest go with the next send.
pub const SEND_PARTS_MAX: usize = 32;
/// Maximum size of one send; the rest goes with the next. Without it, the kernel would copy
/// megabytes of a long list in one call.
pub const SEND_BYTES_MAX: usize = 256 << 10;
/// Byte budget per turn for long sends. The excess waits for the next turn, behind any short sends.
pub const LONG_SEND_BYTES_PER_TURN: usize = 2 << 20;
/// A send of up to this size is short, and is never deferred.
pub const SHORT_SEND_BYTES: usize = 64 << 10;
/// Maximum plaintext encrypted for one send. Each slow reader holds its own copy of this much,
/// because TLS records cannot be shared.
pub const TLS_SEND_BYTES: usize = 64 << 10;
/// A shared body below this size is copied after its prefix instead of being sent as a separate
/// buffer. On loopback both cost the same up to 4 KiB; a separate buffer saves 8 % of a send at 8
/// KiB and 40 % at 64 KiB. A copy also needs no entry in the vectored send.
pub const SHARED_COPY_BELOW: usize = 4 << 10;
/// Maximum number of buffers of one kind in a core's pool.
pub const POOLED_BUFFERS_MAX: usize = 16 << 10;
/// Maximum total size of the buffers of one kind in a core's pool.
pub const POOLED_BYTES_MAX: usize = 16 << 20;
/// Maximum capacity for shared parts or marks that a pooled send batch retains.
pub const POOLED_PARTS_MAX: usize = 1024;
/// A buffer that grew beyond this size is freed instead of pooled.
pub const POOLED_BUFFER_BYTES_MAX: usize = 64 << 10;
/// The accept backlog of a listener.
pub const LISTEN_BACKLOG: i32 = 4096;
/// Maximum number of jobs that wait for an executor's blocking thread. The tasks of further ones wait and retry.
pub const BLOCKING_JOBS_MAX: usize = 1024;
/// An iteration of the event loop counts as late after this delay, which is the longest kernel tick.
pub const LATE_TURN_THRESHOLD: Duration = Duration::from_millis(10);
/// A core measures the latency of at most one notice in this time.
pub const NOTICE_SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
