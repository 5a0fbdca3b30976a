//! Limits that this crate applies, although their subject belongs to another crate.

use std::time::Duration;

use super::FRAME_BYTES_MAX;

/// How long a node reports its connection limit or CPU throttling after it last observed them.
pub const PRESSURE_REPORT_TTL: Duration = Duration::from_secs(10);
/// How often a node reads its CPU quotas. While it lacks CPU, it reads them at every health check.
pub const CPU_QUOTA_READ_INTERVAL: Duration = Duration::from_secs(5);
/// A quota throttles a node if it runs out in this percentage of its periods. One burst is below that.
pub const CPU_THROTTLED_PERCENT_MIN: u32 = 20;

/// How many times a request body or a written entry is in memory while it is handled.
pub const TRANSFER_COPIES: usize = 3;
/// How long a transfer waits for memory. It is below the time allowed for a request body.
pub const TRANSFER_MEMORY_WAIT: Duration = Duration::from_secs(8);
/// How often it tries meanwhile.
pub const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum size of a journal record. A frame, its strings repeated through references, and a header
/// per string total less than three frames.
pub const JOURNAL_RECORD_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;

/// A deregistration also ends the grace period of a lost node's registration that seems this much newer, because the clocks of
/// nodes differ.
pub const DEREGISTRATION_SKEW_MS: i64 = 2_000;

/// Maximum number of nodes in a cluster. `DATA_LINKS_MAX` allows fewer if they have over eight cores.
pub const NODES_MAX: usize = 1_024;
/// A node reports a sign of overload for this long after it last saw it.
pub const LOAD_SIGN_TTL: Duration = Duration::from_secs(5);
/// The shortest time over which a thread's wait for a CPU is judged.
pub const CPU_WAIT_PERIOD_MIN: Duration = Duration::from_millis(400);
/// While a node is starved of CPU, every timeout that takes silence for a failure is this much longer.
pub const LOAD_TIMEOUT_EXTENSION: Duration = Duration::from_secs(5);

/// Capacity of the channel between two cores, in batches.
pub const CORE_CHANNEL_SLOTS: usize = 4;
/// Maximum number of services per core, as their home core or because one of its connections
/// subscribes.
pub const SERVICES_PER_CORE_MAX: usize = 4_000_000;
/// An inter-core batch that grew beyond this many messages is not reused.
pub const CORE_BATCH_REUSE_MAX: usize = 4096;
/// Maximum number of messages queued for one other core. Beyond it, the requests of clients and peers
/// that need that core wait, and admin queries are not sent to it.
pub const OUTBOX_MESSAGES_MAX: usize = 64 << 10;
/// Some messages cannot wait, such as those about closed connections. If they fill an outbox this far,
/// the core stops reading all clients.
pub const OUTBOX_MESSAGES_HARD_MAX: usize = 2 * OUTBOX_MESSAGES_MAX;

/// Size of the first piece that a node requests, and of all pieces on the slowest links.
pub const STATE_PIECE_BYTES_MIN: usize = 8 << 10;
/// Maximum size of a piece, or of a batch of commands.
pub const STATE_PIECE_BYTES_MAX: usize = 1 << 20;
/// Pieces shrink if one takes this much longer than the fastest, because other messages on the link
/// wait behind it.
pub const STATE_PIECE_DELAY_MAX: Duration = Duration::from_millis(100);
/// Pieces also shrink if one takes this long in all, which is more than the round trip of any
/// supported link.
pub const STATE_PIECE_DURATION_MAX: Duration = Duration::from_millis(500);
