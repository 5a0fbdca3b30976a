//! Limits for the Nacos catalog and for Prometheus service discovery, which read the whole registry.

use std::time::Duration;

/// Maximum number of such reads that one core has in progress. Further ones wait.
pub const CATALOG_SCANS_MAX: usize = 2;
/// How often a request for Prometheus targets tries again while other responses hold that memory.
pub const CATALOG_MEMORY_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time allowed to build one response.
pub const CATALOG_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a read waits for slots that are changing owner.
pub const CATALOG_MOVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a read waits to receive the changes that the Raft leader has. It then uses the stored
/// values that its node has.
pub const CATALOG_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a read waits for a node before it turns to another copy, at each attempt. SDKs wait 3 s, in
/// which the leader and two copies may be silent. The later attempts are for nodes that are only slow.
pub const READ_ATTEMPT_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(500), Duration::from_millis(1_500), Duration::from_secs(5)];
/// How long other reads prefer other nodes after such a timeout. It outlasts a failover.
pub const LATE_PEER_TTL: Duration = Duration::from_secs(3);
/// A relay is probed if a read through it is unanswered for this long, and has as long again to respond.
/// Both fit into the first attempt of the read.
pub const RELAY_LATE_AFTER: Duration = Duration::from_millis(200);
/// How long a core of a cluster node reuses the service names of a group, from the start of their scan. A
/// write through that node ends the reuse at once.
pub const SERVICE_NAMES_TTL: Duration = Duration::from_millis(200);
/// How often a read that waits checks again.
pub const CATALOG_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How long a read occupies the control executor before other tasks run.
pub const CATALOG_WORK_SLICE: Duration = Duration::from_millis(5);
/// Up to this many services are looked up one by one instead of scanning all.
pub const CATALOG_LOOKUPS_MAX: usize = 100;
/// The instances of a service with at least this many publishers are found by an index of their addresses.
pub const ADDRESS_INDEX_PUBLISHERS_MIN: usize = 64;
/// Maximum number of services per core that have such an index.
pub const ADDRESS_INDEXES_MAX: usize = 64;
