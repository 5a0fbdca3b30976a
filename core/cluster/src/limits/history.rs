//! Limits of the history of changes.

use std::time::Duration;

/// The default size of a node's history files: several hundred thousand changes.
pub const HISTORY_BYTES_DEFAULT: u64 = 128 << 20;
/// The largest size that can be configured. A search must read it within its timeout.
pub const HISTORY_BYTES_MAX: u64 = 1 << 30;
/// The history takes at most this fraction of its file system, so that it cannot crowd out the
/// journal.
pub const HISTORY_DISK_DIVISOR: u64 = 16;
/// The largest history file. A query holds one file in memory at a time.
pub const HISTORY_FILE_BYTES_MAX: u64 = 2 << 20;
/// The unit in which a core hands changes to the writer thread.
pub const HISTORY_BLOCK_BYTES: usize = 64 << 10;
/// The blocks that a node may have besides two per core, whatever its memory budget. As many are
/// kept for reuse.
pub const HISTORY_BLOCKS_MIN: usize = 16;
/// The most blocks that wait for the disk in a burst. Further changes are not recorded.
pub const HISTORY_BLOCKS_MAX: usize = 1_024;
/// Those blocks take at most this fraction of the memory budget.
pub const HISTORY_MEMORY_DIVISOR: usize = 16;
/// The longest that a change waits for others before it is written. A crash loses about this much.
pub const HISTORY_FLUSH_DELAY: Duration = Duration::from_millis(200);
/// In each such period, a service's first 255 changes are kept apart from those of busy services.
pub const HISTORY_QUOTA_PERIOD: Duration = Duration::from_secs(600);
/// The counters for that quota on one core. Services that hash alike share one.
pub const HISTORY_QUOTA_COUNTERS: usize = 16_384;
/// The values of one publisher that get an entry.
pub const HISTORY_VALUES_MAX: usize = 16;
/// A cause waits for its change at least this long, which outlasts the longest list protection.
pub const HISTORY_CAUSE_TTL: Duration = Duration::from_secs(65);
/// How long the cause of a removal waits for it. It is sent just before, but a takeover can hold the removal back.
pub const HISTORY_REMOVAL_CAUSE_TTL: Duration = Duration::from_secs(15);
/// A core remembers at least this many waiting causes, and at most twice as many.
pub const HISTORY_CAUSES_MAX: usize = 32_768;
/// The rows that a query returns unless it asks for another number.
pub const HISTORY_ROWS_DEFAULT: usize = 1_000;
/// The most rows that one query returns.
pub const HISTORY_ROWS_MAX: usize = 10_000;
/// The queries that wait for a node's history files. Further ones fail.
pub const HISTORY_QUERIES_MAX: usize = 16;
/// How long a node may search a history of this size: the time that a slow disk needs to read it.
pub fn history_query_timeout(bytes_max: u64) -> Duration {
    Duration::from_secs(4 * bytes_max.div_ceil(HISTORY_BYTES_DEFAULT).max(1))
}
/// How long a stopping node waits for its history to be written.
pub const HISTORY_STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the text that describes an override.
pub const HISTORY_DETAIL_BYTES_MAX: usize = 200;
/// How long the entry of an override waits to learn the version that carries the change.
pub const HISTORY_VERSION_TIMEOUT: Duration = Duration::from_millis(300);
/// How far a removal may be from an operator's command to be attributed to it. Clocks differ.
pub const HISTORY_ATTRIBUTION_WINDOW: Duration = Duration::from_secs(5);
/// Maximum size of the changes per core that wait for a replica before they are recorded. A further one is recorded at once.
pub const HISTORY_WAITING_BYTES_MAX: usize = 8 << 20;
