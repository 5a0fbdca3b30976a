//! Limits for cluster membership and node health.

use std::time::Duration;

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 1_024;
/// Maximum number of ended incarnations that the cluster remembers. The oldest is forgotten first,
/// long after its last message has arrived or been lost.
pub const ENDED_INCARNATIONS_MAX: usize = 4_096;
/// Interval at which a node renews its lease with the leader.
pub const LEASE_RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between client counts for balancing the session nodes.
pub const CLIENT_COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// Clients that must move to another node are disconnected gradually over this period.
pub const CLIENT_REBALANCE_WINDOW: Duration = Duration::from_secs(10);
/// A node that has not renewed its lease for this long is considered down.
pub const LEASE_TTL: Duration = Duration::from_millis(1_500);
/// If the leader's lease check runs more than this late, all leases are extended by the delay.
pub const LEASE_CHECK_DELAY_MAX: Duration = Duration::from_millis(200);
/// How long a starting node waits for the cluster's admin settings before it logs that it is still
/// waiting.
pub const META_SYNC_LOG_INTERVAL: Duration = Duration::from_secs(2);
