//! Limits for log output.

use std::time::Duration;

/// Maximum number of TLS failures that one core logs per [`TLS_ERROR_LOG_WINDOW`].
pub const TLS_FAULTS_TOLD: u32 = 10;
/// The window for [`TLS_ERROR_LOG_BURST`].
pub const TLS_FAULTS_TOLD_IN: Duration = Duration::from_secs(60);
/// Minimum interval between log lines about bad frames from one address. Each line includes the
/// count.
pub const COMPLAINTS_TOLD_APART: Duration = Duration::from_secs(600);
/// Maximum number of (address, reason) pairs that a core tracks for log rate limiting.
pub const COMPLAINTS_MAX: usize = 1024;
/// Maximum number of change trace lines per core and second. Further lines are only counted.
pub const TRAIL_LINES_MAX: u32 = 1_000;
/// Maximum number of log lines queued for a slow reader of standard error. Further lines are
/// dropped and counted.
pub const LOG_LINES_WAITING_MAX: usize = 8_192;
