//! Limits for the client library.

use std::time::Duration;

/// The client library sends a heartbeat after this long without a message from its server.
pub const CLIENT_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Number of unanswered heartbeats after which the client library tries another server.
pub const CLIENT_MISSED_HEARTBEATS_MAX: u32 = 3;
/// Interval at which a connected client refreshes its server list, in case its server fails.
pub const CLIENT_DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time that a closing client spends unregistering.
pub const CLIENT_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client waits for the response to a registration before resending it.
pub const CLIENT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that a client yields to other tasks of its runtime before acknowledging a push. The
/// server sends no newer push until then.
pub const CLIENT_ACK_DELAY_MAX: Duration = Duration::from_millis(10);
