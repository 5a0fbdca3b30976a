//! Limits for `rollcall import-nacos` and `rollcall config sync`.

use std::time::Duration;

/// The pause between two reads of Nacos, and between two reviews of the placeholders.
pub const IMPORT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often users and service settings are read, and an item that was not copied is tried again.
pub const IMPORT_REVIEW_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of concurrent requests for one kind of data.
pub const IMPORT_REQUESTS_MAX: usize = 8;
/// Timeout for a connection or a short request. A renewal can then try another node in time.
pub const IMPORT_SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for any other request.
pub const IMPORT_LONG_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response of Nacos. The largest has all instances of a namespace.
pub const IMPORT_RESPONSE_BYTES_MAX: u64 = 512 << 20;
/// Maximum number of rows in a list of Nacos.
pub const IMPORT_ROWS_MAX: usize = 1_000_000;
/// Number of config entries, or of stored values, that are read or written together.
pub const IMPORT_BATCH_ITEMS: usize = 50;
/// Number of stored values that hold the ledger. With full stores, each stays far below a request's size.
pub const IMPORT_LEDGER_SHARDS: u64 = 64;
/// The shortest grace period of a placeholder, which covers a few reads of Nacos.
pub const PLACEHOLDER_GRACE_MIN: Duration = Duration::from_secs(5);
/// The longest one. The lease is a little longer, and must not exceed an hour.
pub const PLACEHOLDER_GRACE_MAX: Duration = Duration::from_secs(3_000);
/// Maximum time between two renewals of a placeholder. A restarted node waits twice as long for them.
pub const PLACEHOLDER_RENEWAL_MAX: Duration = Duration::from_secs(20);
/// Maximum number of placeholder requests between two reviews of the lists.
pub const PLACEHOLDER_REQUESTS_PER_ROUND: usize = 5_000;
/// Maximum part of a grace period that is set aside for noticing that an instance is gone, and for ending its placeholder.
pub const PLACEHOLDER_MARGIN_MAX: Duration = Duration::from_secs(12);
/// How long after a heartbeat timeout Nacos may still list an instance as healthy.
pub const IMPORT_HEALTH_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of lost and stopped instances that the command names. Beyond it, the oldest are forgotten, stopped ones first.
pub const IMPORT_LOST_INSTANCES_MAX: usize = 10_000;
/// Maximum number of marks in one page of the ledger of a sync. The config history keeps each version of a page.
pub const SYNC_PAGE_MARKS_MAX: usize = 256;
/// Maximum number of changed entries that a following sync reads one by one. For more, it lists their namespace.
pub const SYNC_REREAD_ENTRIES_MAX: usize = 32;
/// The number of recent versions that it requests first, before it tries a full page of the history.
pub const SYNC_RECENT_VERSIONS: usize = 8;
/// Maximum number of entries that a sync deletes from one namespace without a confirmation.
pub const SYNC_DELETES_MAX: usize = 10;
/// The syncs that follow a source count their deletions of this period together.
pub const SYNC_DELETE_WINDOW: Duration = Duration::from_secs(600);
/// It deletes only after no further deletion has appeared for this long, which is more than one round.
pub const SYNC_DELETE_DELAY: Duration = Duration::from_millis(1_500);
/// How often it repeats that it is paused.
pub const SYNC_PAUSE_REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of lines of one kind that it prints for one round.
pub const SYNC_REPORT_LINES_MAX: usize = 50;
