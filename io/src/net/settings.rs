//! The options of a connection table. A node takes them from the limits, and tests use smaller
//! values.

use std::time::Duration;

use rollcall_cluster::limits;

use crate::tls::PortTls;

/// The limits and timeouts of one core's connections.
#[derive(Clone, Debug)]
pub struct NetOptions {
    /// A connection that receives nothing for this long is closed.
    pub idle_close: Duration,
    /// The base timeout for completing a frame, and the longest gap within one.
    pub frame_deadline: Duration,
    /// Each multiple of this many received bytes extends the frame timeout by a second.
    pub frame_bytes_per_second_min: usize,
    /// How long a send may make no progress.
    pub write_stall_max: Duration,
    /// How long a closing connection may take to write its queued output.
    pub close_flush_max: Duration,
    /// How long to wait for the peer to close after the write side is closed.
    pub linger_max: Duration,
    /// The most bytes to read and discard during that wait.
    pub linger_bytes_max: usize,
    /// How long a socket that is being closed may wait for the kernel.
    pub release_max: Duration,
    /// The queued bytes at which `has_room` returns false. Reading pauses when the queue reaches
    /// this without its longest body.
    pub unsent_bytes_max: usize,
    /// The queued bytes, without the longest body, above which a connection is aborted.
    pub unsent_bytes_abort: usize,
    /// The limit on the unsent bytes of all connections of this table. The core's
    /// [budget](crate::buffer_budget) may leave it less.
    pub unsent_bytes_per_core_max: usize,
    /// The limit on the memory for all incomplete frames of this table, likewise.
    pub partial_bytes_max: usize,
    /// The receive budget per connection and turn.
    pub receive_bytes_per_turn_max: usize,
    /// Connections of this core; at the limit it stops accepting until one ends.
    pub connections_max: usize,
    /// Buffers shared by all connections of this core; a power of two.
    pub receive_buffers: u16,
    /// Bytes of one such buffer.
    pub receive_buffer_bytes: u32,
    /// How long to pause accepting after the process ran out of descriptors.
    pub accept_retry: Duration,
    /// Whether clients may or must use TLS. `None` means plaintext only.
    pub tls: Option<PortTls>,
}

impl Default for NetOptions {
    fn default() -> Self {
        Self {
            idle_close: limits::IDLE_CLOSE,
            frame_deadline: limits::FRAME_DEADLINE,
            frame_bytes_per_second_min: limits::FRAME_BYTES_PER_SECOND_MIN,
            write_stall_max: limits::WRITE_STALL_MAX,
            close_flush_max: limits::CLOSE_FLUSH_MAX,
            linger_max: limits::LINGER_MAX,
            linger_bytes_max: limits::LINGER_BYTES_MAX,
            release_max: limits::SOCKET_RELEASE_TIMEOUT,
            unsent_bytes_max: limits::SEND_QUEUE_BYTES_MAX,
            unsent_bytes_abort: limits::SEND_QUEUE_CLOSE_BYTES,
            unsent_bytes_per_core_max: limits::SEND_QUEUE_BYTES_PER_CORE_MAX,
            partial_bytes_max: limits::PARTIAL_BYTES_PER_CORE_MAX,
            receive_bytes_per_turn_max: limits::RECEIVE_BYTES_PER_TURN_MAX,
            connections_max: limits::CONNECTIONS_PER_CORE_MAX,
            receive_buffers: limits::RECEIVE_BUFFERS,
            receive_buffer_bytes: limits::RECEIVE_BUFFER_BYTES,
            accept_retry: limits::ACCEPT_RETRY,
            tls: None,
        }
    }
}
