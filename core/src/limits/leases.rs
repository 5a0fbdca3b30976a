//! Limits for leases: Nacos instances with HTTP heartbeats, and `/v1` providers.

use std::time::Duration;

/// Maximum number of lease requests in progress per core. A further one is refused.
pub const LEASE_CALLS_MAX: usize = 64 << 10;
/// A date is a ticket for a request that was read at most this long before the date arrived. It covers the way between two cores.
pub const LEASE_TICKET_DELAY_MS_MAX: u64 = 100;
/// A stale write gets a new ticket only until it is this old. Later, its client may have left unnoticed, and made changes
/// that the write would undo.
pub const LEASE_RETRY_AGE_MS_MAX: u64 = 2_500;
/// A heartbeat that its owner has not answered in this time is reported as a success. Renewals that wait this long are an obstacle.
pub const LEASE_LAG_MIN: Duration = Duration::from_secs(1);
/// While a node is starved of CPU, a link that is silent for this long is an obstacle: renewals may wait for a slow failover.
pub const LEASE_LINK_SILENCE_MAX: Duration = Duration::from_secs(2);
/// How often an owner announces its latest dates to the session nodes that do not replicate their slots.
pub const LEASE_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// How often, and for how long, a Nacos 1 SDK is asked for a full heartbeat, which shows a lost registration.
pub const LEASE_DESCRIPTION_PERIOD_AND_WINDOW_MS: (u64, u64) = (15_000, 5_500);
/// A node with a copy answers heartbeats itself for this long after the owner has answered a call in time.
pub const LEASE_PREDICTION_TIME: Duration = Duration::from_secs(5);
/// Maximum number of values that an instance remembers between two full heartbeats. Beyond it, the next one changes nothing.
pub const LEASE_EARLIER_VALUES_MAX: usize = 16;
/// How long a session keeps a confirmed write, unless it is isolated. It covers two failovers in a row.
pub const LEASE_OUTBOX_TIME: Duration = Duration::from_secs(30);
/// Maximum memory per core for the writes that an isolated node holds. A further one is refused.
pub const LEASE_HELD_BYTES_MAX: usize = 32 << 20;
/// Maximum number of recent changes of the keys, and of revocations of certificates, that a core applies to late requests.
pub const LEASE_BANS_MAX: usize = 16;
/// The memory of a lease besides its publisher and its names.
pub const LEASE_BYTES: usize = 400;
/// Maximum number of lease deadlines that a core handles in one turn.
pub const LEASES_DUE_PER_TURN: usize = 256;
/// Maximum number of tombstones of leases per core. The older half is forgotten, which raises the floors of their slots.
pub const LEASE_TOMBSTONES_MAX: usize = 16 << 10;
/// How long a node that is cut off answers an unchanged registration of a known instance with 503, like a heartbeat. Afterwards an
/// application that reaches no other node can restart.
pub const LEASE_SEND_ON_TIME: Duration = Duration::from_secs(20);
