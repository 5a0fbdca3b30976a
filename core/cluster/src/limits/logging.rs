//! Limits for log output.

use std::time::Duration;

/// Maximum number of TLS failures that one core logs per [`TLS_ERROR_LOG_WINDOW`].
pub const TLS_ERROR_LOG_BURST: u32 = 10;
/// The window for [`TLS_ERROR_LOG_BURST`].
pub const TLS_ERROR_LOG_WINDOW: Duration = Duration::from_secs(60);
/// Minimum interval between log lines about bad frames from one address. Each line includes the
/// count.
pub const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of (address, reason) pairs that a core tracks for log rate limiting.
pub const REFUSAL_LOG_KEYS_MAX: usize = 1024;
/// Maximum number of change trace lines per core and second. Further lines are only counted.
pub const CHANGE_TRACE_LINES_MAX: u32 = 1_000;
/// Maximum number of log lines queued for a slow reader of standard error. Further lines are
/// dropped and counted.
pub const LOG_QUEUE_LINES_MAX: usize = 8_192;
/// Maximum number of unanswered Bolt requests that one core traces. The responses to further
/// requests are not traced.
pub const TRACED_REQUESTS_MAX: usize = 65_536;
/// The audit log has what an application repeats once in this time.
pub const AUDIT_PERIOD: Duration = Duration::from_secs(3_600);
/// The combinations of key, address and entry that a node remembers for that, in 8 bytes each.
pub const AUDIT_REMEMBERED_MAX: usize = 1 << 19;
/// The audit lines per second for refused clients, and for reads that the node cannot remember.
pub const AUDIT_UNBOUNDED_LINES_MAX: u32 = 100;
