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
/// Maximum number of connections in a client's pool. Each has a thread or task of its own.
pub const CLIENT_CONNECTIONS_MAX: usize = 64;
/// A connection with this many unsent bytes takes no further requests until its socket drains.
pub const CLIENT_UNSENT_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the general Bolt requests that wait for a connection. Further ones are refused.
pub const CLIENT_QUEUED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of a client's callbacks that have not returned yet. Further calls are refused.
pub const CLIENT_CALLBACKS_MAX: usize = 65_536;
/// Maximum number of callbacks that run at once. Further ones wait for a thread.
pub const CLIENT_CALLBACK_THREADS_MAX: usize = 256;
/// A client's timer thread or callback thread exits after this long without work.
pub const CLIENT_THREAD_IDLE_MAX: Duration = Duration::from_secs(5);
