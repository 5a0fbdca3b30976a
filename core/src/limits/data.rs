//! Limits for tombstones and the journal.

use std::time::Duration;

use super::JOURNAL_RECORD_BYTES_MAX;

/// How long the version of a datum without publishers is retained.
pub const EMPTY_DATUM_TTL: Duration = Duration::from_secs(24 * 3600);
/// Maximum data size of one publisher, over any protocol: a journal record minus room for its
/// names. A larger publisher is refused.
pub const PUBLISHER_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX - (64 << 10);
/// How long a list may be withheld after a power loss, because its latest changes may be lost.
pub const WITHHELD_AFTER_POWER_LOSS: Duration = Duration::from_secs(10);
/// Maximum number of services per turn whose expired publishers are removed or whose withheld lists
/// are released.
pub const SERVICES_SETTLED_PER_TURN: usize = 256;
/// Maximum time that pushes wait for a journal write.
pub const JOURNAL_WRITE_MAX: Duration = Duration::from_millis(20);
/// How long journal writes must be slow before the disk is reported.
pub const SLOW_DISK_PERIOD: Duration = Duration::from_secs(3);
/// A write is slow if it takes this much longer than [`JOURNAL_WRITE_MAX`] plus the time for its
/// bytes.
pub const SLOW_DISK_MARGIN: Duration = Duration::from_millis(10);
/// The lowest write rate of a disk that is not slow.
pub const SLOW_DISK_BYTES_PER_SECOND: f64 = 10e6;
/// Slow writes are forgotten after this long without another.
pub const SLOW_DISK_MEMORY: Duration = Duration::from_secs(10);
/// A standalone node batches changes for this long, unless a push waits for them. A write costs 6 µs of
/// CPU however small it is.
pub const JOURNAL_GATHER_MAX: Duration = Duration::from_millis(4);
/// Size of a journal batch. Its records share one checksum, store their common fields once, and are
/// lost together.
pub const JOURNAL_BATCH_BYTES: usize = 4 << 10;
/// Once this many bytes are pending, they are written without waiting for more.
pub const JOURNAL_GATHER_BYTES: usize = 256 << 10;
/// If the log has grown by this multiple of the live size since the last fsync, a snapshot replaces
/// the next fsync. This trades CPU for disk writes: at a ratio of four, the snapshot costs a
/// quarter of what the log's records cost.
pub const JOURNAL_REWRITE_RATIO: u64 = 4;
/// Below this size an fsync is cheaper than writing the manifests of a snapshot.
pub const JOURNAL_REWRITE_BYTES: u64 = 4 << 20;
/// How long a disk must have been fast enough before pushes wait for it again.
pub const JOURNAL_RECOVERY_PERIOD: Duration = Duration::from_secs(1);
/// Maximum bytes of records queued behind a write that has taken a second or more. Beyond it they
/// are dropped, and a snapshot replaces them.
pub const JOURNAL_PENDING_BYTES_MAX: usize = 32 << 20;
/// A disk whose write takes this long is not keeping up with publishers.
pub const JOURNAL_STALL_MAX: Duration = Duration::from_secs(1);
/// Maximum bytes of records queued behind a write that is only late. One turn may produce several
/// records of the maximum size, and so may the next, while a healthy disk writes them.
pub const JOURNAL_STALLED_BYTES_MAX: usize = 8 * JOURNAL_RECORD_BYTES_MAX;
/// A record buffer that grew beyond this size is freed. A busy core fills a megabyte or more before
/// the kernel worker on the same CPU runs, and allocating fresh memory each time costs more than
/// copying into it.
pub const JOURNAL_BUFFER_REUSE_BYTES_MAX: usize = 8 << 20;
/// Initial delay before a snapshot is retried after a disk failure. It doubles up to the maximum.
pub const JOURNAL_RETRY_MIN: Duration = Duration::from_secs(1);
/// Maximum delay between snapshot retries.
pub const JOURNAL_RETRY_MAX: Duration = Duration::from_secs(30);
/// Bytes of a snapshot that are encoded and written per turn.
pub const JOURNAL_SLICE_BYTES: usize = 128 << 10;
/// How far the logs of all shards of a node may exceed twice their live size. Including a
/// replacement snapshot and the writes made meanwhile, the disk holds at most three times the live
/// size plus 64 MiB.
pub const JOURNAL_SLACK_BYTES: u64 = 40 << 20;
/// How many records the logs of all shards of a node may hold beyond two per publisher. Startup
/// replays more than 1.5 million records per second.
pub const JOURNAL_SLACK_RECORDS: u64 = 512 << 10;
/// Disk space preallocated for the logs of all shards of a node. It is part of the 64 MiB in
/// [`JOURNAL_SLACK_BYTES`].
pub const JOURNAL_PREALLOCATE_BYTES: u64 = 8 << 20;
/// Maximum number of journal segments per shard. Each start adds one.
pub const JOURNAL_SEGMENTS_MAX: usize = 64;
/// While providers return from a lost session node, a core pauses this long for each stored publisher before
/// it measures them again. The scans then take about a hundredth of its time.
pub const RETURNING_SCAN_PAUSE_PER_PUBLISHER: Duration = Duration::from_micros(5);

/// The number of registrations whose memory is loaded together, so that their cache misses overlap.
pub const PREFETCH_BATCH: usize = 16;

/// A registration replaces one that seems newer, and whose node is lost only afterwards, if it is at most this old. Covers a
/// failover and the difference of the clocks.
pub const REPLACEMENT_AGE_MS_MAX: u64 = 4_000;
/// A deregistration also applies to a node that is declared down within this time, or that is silent until then.
pub const DEREGISTERED_CLAIM_TIME: Duration = Duration::from_secs(10);
/// Maximum number of registrations per core that are remembered for that. A further one gets its grace period.
pub const DEREGISTERED_CLAIMS_MAX: usize = 16 << 10;
