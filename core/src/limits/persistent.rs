//! Limits for persistent instances, their health probes, and the requests that wait for the control
//! executor.

use std::time::Duration;

/// Maximum number of requests of one kind that wait for their turn on one core.
pub const QUEUED_REQUESTS_MAX: usize = 8_192;
/// Maximum number of those from one client address.
pub const QUEUED_REQUESTS_PER_ADDRESS_MAX: usize = 2_048;
/// How long a request waits for its turn. Most clients have given up by then.
pub const QUEUED_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of keys that store a persistent instance at one address of a service.
pub const NACOS_PERSISTENT_KEYS_PER_ADDRESS_MAX: usize = 8;
/// Maximum number of commands for one change of a setting or of a persistent instance: one for
/// each instance that makes room, and for each concurrent write of the same value that wins.
pub const STORED_WRITE_STEPS_MAX: usize = 256;
/// Interval between the rounds in which health probes start.
pub const PROBE_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long the addresses of an instance's host name are used before it is looked up again.
pub const PROBED_NAME_TTL: Duration = Duration::from_secs(10);
/// How long they are kept after the last probe that needed them.
pub const PROBED_NAME_IDLE_MAX: Duration = Duration::from_secs(600);
/// Maximum number of those lookups that a core runs at a time. Each has a thread.
pub const PROBED_NAME_LOOKUPS_MAX: usize = 4;
/// Maximum number of addresses of one host name that are probed.
pub const PROBED_NAME_ADDRESSES_MAX: usize = 4;
/// Maximum number of log lines about persistent instances that are not probed or not published, per
/// interval of refusal logs.
pub const PROBE_LOG_LINES_MAX: u32 = 60;
/// How long the addresses and ports of the nodes are cached, unless the members change.
pub const NODE_PORTS_TTL: Duration = Duration::from_secs(10);
/// Time allowed for a node to report its ports, and for the lookup of its host name.
pub const NODE_PORTS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long probes avoid the ports of a node that is no longer a member.
pub const DEPARTED_NODE_PORTS_TTL: Duration = Duration::from_secs(3_600);
/// Maximum number of stored values that a core reloads in one turn, and of instances that it reviews.
pub const STORED_RELOAD_SLICE_MAX: usize = 256;
/// Maximum number of persistent instances that one round of probes visits, and that one
/// write searches for an instance to evict.
pub const STORED_SCAN_MAX: usize = 10_000;
