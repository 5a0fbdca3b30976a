//! Limits for leases: Nacos instances with HTTP heartbeats, and `/v1` providers.

use std::time::Duration;

use super::REGISTRATION_RESPONSE_TIMEOUT;

/// A lease is checked against its list once in this many renewals.
pub const LEASE_RENEWALS_PER_CHECK: u8 = 2;
/// A check is skipped while this many events of the lease's connection wait for the session.
pub const LEASE_CHECK_BACKLOG_MAX: usize = 1_024;
/// Maximum number of lease requests per core that await another core or node, and of those that
/// await the session. A further request is refused.
pub const LEASE_CALLS_MAX: usize = 64 << 10;
/// Maximum number of lease messages that wait while the channels to other cores are full. A further
/// one is dropped, and its request times out.
pub const LEASE_OUTBOX_MESSAGES_MAX: usize = 2 * LEASE_CALLS_MAX;
/// Timeout for a lease request within a node. It covers a registration and its one retry.
pub const LEASE_LOCAL_TIMEOUT: Duration = REGISTRATION_RESPONSE_TIMEOUT.saturating_mul(2);
/// A node serves the requests for a home that has been silent on a link for this long: two heartbeats.
pub const LEASE_HOME_SILENCE_MAX: Duration = Duration::from_secs(2);
/// The same while a node is overloaded, which delays those heartbeats.
pub const LEASE_HOME_SILENCE_MAX_IN_OVERLOAD: Duration = Duration::from_secs(5);
/// Timeout for a request to a node that is slow but alive. It outlasts that of a registration there.
pub const LEASE_SLOW_NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// A request that has waited this long for its home is refused instead of served elsewhere. Its client
/// may have given up, and made later changes that it would undo.
pub const LEASE_FALLBACK_AGE_MAX: Duration = Duration::from_millis(2_500);
/// Renewals that wait this long on any node are an obstacle.
pub const LEASE_LAG_MIN: Duration = Duration::from_secs(1);
/// Maximum number of lease deadlines and offers that a core handles in one turn.
pub const LEASES_DUE_PER_TURN: usize = 256;
/// Maximum number of a core's unanswered offers of leases to other nodes. The others wait.
pub const LEASE_OFFERS_MAX: usize = 1_024;
/// Initial delay before a lease is offered again. It doubles up to the maximum.
pub const LEASE_OFFER_RETRY_MIN: Duration = Duration::from_millis(100);
/// Maximum delay before a lease is offered again.
pub const LEASE_OFFER_RETRY_MAX: Duration = Duration::from_secs(5);
/// The same if its home has stored it, and has yet to publish it. It is shorter than a heartbeat interval,
/// because each offer makes a Nacos 1.x client register again, which delays the next one's success.
pub const LEASE_HANDOVER_RETRY_MAX: Duration = Duration::from_secs(2);
/// How long a home's publish answers the repeats of an offer: two at the longest delay, with their
/// timeouts.
pub const LEASE_HANDOVER_TIME: Duration = Duration::from_secs(12);
/// How long deregistrations are also sent to a node that has left the cluster. It may return from a
/// partition with its leases.
pub const LEASE_ABSENT_NODE_TIME: Duration = Duration::from_secs(30);
/// Maximum memory per core for copies of other nodes' leases. A further copy is declined, so its
/// lease outlives its home only if the client renews within the grace period.
pub const LEASE_COPIES_BYTES_MAX: usize = 32 << 20;
/// Maximum number of deregistrations that a core remembers. The oldest is forgotten.
pub const LEASES_ENDED_MAX: usize = 16 << 10;
/// How often a deregistration is sent again to a node that does not respond, once a second.
pub const LEASE_END_RESENDS_MAX: u32 = 30;
/// Maximum number of polls per core that await the core which pushes to their address by UDP. A
/// further poll is refused.
pub const NACOS_POLLS_FORWARDED_MAX: usize = 64 << 10;

/// Maximum number of stopped nodes whose return a core's leases expect. The oldest is forgotten.
pub const LEASE_STOPPED_NODES_MAX: usize = 64;
/// How many responses in a row ask a client for a full heartbeat. One of them may be lost.
pub const LEASE_FULL_HEARTBEAT_REQUESTS: u8 = 2;
/// How long the heartbeat of an unknown instance waits for the list that may have it. It then fails.
pub const LEASE_LISTING_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the heartbeats that wait for a list are checked.
pub const LEASE_LISTING_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node that is cut off answers the registration of a known instance with 503, like a heartbeat. Afterwards an
/// application that reaches no other node can restart.
pub const LEASE_SEND_ON_TIME: Duration = Duration::from_secs(20);
/// A registration replaces one that seems newer, and whose node is lost only afterwards, if it is at most this old. Covers a
/// failover and the difference of the clocks.
pub const REPLACEMENT_AGE_MS_MAX: u64 = 4_000;
/// A deregistration also applies to a node that is declared down within this time, or that is silent until then.
pub const DEREGISTERED_CLAIM_TIME: Duration = Duration::from_secs(10);
/// Maximum number of registrations per core that are remembered for that. A further one gets its grace period.
pub const DEREGISTERED_CLAIMS_MAX: usize = 16 << 10;
