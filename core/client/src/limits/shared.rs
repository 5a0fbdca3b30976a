//! Limits that this crate applies, although their subject belongs to another crate.

use std::time::Duration;

/// The highest list size limit that the configuration may set.
pub const LIST_BYTES_CONFIGURABLE_MAX: usize = 1 << 30;
/// Time allowed for a client to acknowledge a push once the kernel has it. Also sent as the frame's
/// timeout.
pub const PUSH_TIMEOUT: Duration = Duration::from_secs(4);
