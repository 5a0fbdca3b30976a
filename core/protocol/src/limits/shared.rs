//! Limits that this crate applies, although their subject belongs to another crate.

use std::time::Duration;

/// Maximum number of a service's publishers, of its subscribers, or of an entry's listeners in one
/// response of a node. The console asks again for later ones.
pub const CONSOLE_REGISTRATIONS_MAX: usize = 200;

/// Maximum size of all responses to them that a node is building or sending. It holds about 800,000
/// Prometheus targets with little metadata. A small memory budget lowers it.
pub const CATALOG_RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The reader of such a response is slow if it falls behind this rate. It loses its response when
/// another one needs the memory.
pub const CATALOG_READ_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// How far it may fall behind.
pub const CATALOG_READ_LAG_MAX: Duration = Duration::from_secs(2);

/// The least memory that a node has for each kind of large transfer. It holds three of the largest entries.
pub const TRANSFER_MEMORY_BYTES_MIN: usize = 28 << 20;
/// A smaller transfer counts only toward the buffers of its core.
pub const TRANSFER_COUNTED_BYTES_MIN: usize = 64 << 10;
/// A transfer up to this size can use a reserve that larger ones cannot take.
pub const TRANSFER_SMALL_BYTES_MAX: usize = 2 << 20;
/// Maximum number of entries that one gRPC connection or long poll listens to. Nacos's SDKs open
/// another connection for every 3,000.
pub const CONFIG_LISTENS_PER_CLIENT_MAX: usize = 10_000;
/// A long poll ends this long before the timeout that its client states, as in Nacos.
pub const CONFIG_POLL_MARGIN: Duration = Duration::from_millis(500);
/// The shortest wait of a long poll, as in Nacos.
pub const CONFIG_POLL_WAIT_MIN: Duration = Duration::from_secs(10);
/// The longest wait of a long poll.
pub const CONFIG_POLL_WAIT_MAX: Duration = Duration::from_secs(300);

/// Minimum memory of a node for tombstones, empty datums and its other tables of removals.
pub const REMOVALS_BYTES_MIN: usize = 1 << 20;
/// Maximum memory of one such table, however large the budget is. The oldest entry is evicted first.
pub const REMOVAL_TABLE_BYTES_MAX: usize = 64 << 20;
/// How long a tombstone is retained: longer than the longest half-open connection plus the grace
/// period.
pub const TOMBSTONE_TTL: Duration = Duration::from_secs(300);
/// Maximum number of tombstones. The oldest is evicted first.
pub const TOMBSTONES_MAX: usize = 100_000;
/// Versions are reserved this far ahead of the clock, so that a change never waits for the version
/// limit to be fsynced.
pub const VERSIONS_RESERVED: Duration = Duration::from_secs(60);
/// A node that serves Nacos clients renews that reservation at this interval, also while it is idle.
/// It then needs to reserve only seconds ahead, which keeps `lastRefTime` close to the clock.
pub const VERSIONS_RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
/// Versions that are ahead of the clock gain a millisecond at most this often for the sake of
/// `lastRefTime`. It exceeds a millisecond, so that the clock catches up.
pub const VERSION_STEP_INTERVAL: Duration = Duration::from_millis(2);

/// The heartbeat interval that a Nacos client is given, unless its metadata sets one.
pub const LEASE_INTERVAL_DEFAULT: Duration = Duration::from_secs(5);

/// Time allowed to connect to a node before another node is asked to relay. Tolerates one lost SYN.
pub const LINK_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Initial delay before a node is dialed again. It doubles up to the maximum.
pub const LINK_RETRY_MIN: Duration = Duration::from_millis(50);
/// Maximum delay before a node is dialed again.
pub const LINK_RETRY_MAX: Duration = Duration::from_secs(5);
/// A link that stayed up for this long was healthy, and resets the retry delay.
pub const LINK_HEALTHY_AFTER: Duration = Duration::from_secs(1);
/// Nodes refuse to link if their clocks differ by more than this, because one node's stamps would
/// outrank the others' for too long.
pub const LINK_CLOCK_SKEW_MAX: Duration = Duration::from_secs(600);

/// Maximum number of registrations of all kinds per connection.
pub const REGISTRATIONS_PER_CONNECTION_MAX: usize = 100_000;
/// The largest unit in which a core reserves memory from its node's budget for client registrations.
pub const BUDGET_CHUNK_BYTES: usize = 256 << 10;
/// Lists smaller than this are not compressed, even for clients that accept compression.
pub const LIST_COMPRESS_BYTES_MIN: usize = 4 << 10;
/// Lists larger than this are not compressed. At this size, compression blocks a core for 11 ms,
/// and decompression takes as long.
pub const LIST_COMPRESS_BYTES_MAX: usize = 8 << 20;
