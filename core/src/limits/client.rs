//! Limits for the client library.

use std::time::Duration;

/// The client library sends a heartbeat after this long without a message from its server.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(15);
/// Number of unanswered heartbeats after which the client library tries another server.
pub const CLIENT_BEATS_MISSED_MAX: u32 = 3;
/// Interval at which a connected client refreshes its server list, in case its server fails.
pub const CLIENT_LOOKS_EVERY: Duration = Duration::from_secs(30);
/// Maximum time that a closing client spends unregistering.
pub const CLIENT_GOODBYE_MAX: Duration = Duration::from_secs(1);
/// How long a client waits for the response to a registration before resending it.
pub const CLIENT_ANSWER_MAX: Duration = Duration::from_secs(10);
/// Maximum time that a client yields to other tasks of its runtime before acknowledging a push. The
/// server sends no newer push until then.
pub const CLIENT_COURTESY_MAX: Duration = Duration::from_millis(10);
