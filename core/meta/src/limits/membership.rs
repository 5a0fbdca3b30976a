//! Limits for cluster membership and node health.

use std::time::Duration;

/// How long a node that has left stays in the node tables. A Raft voter stays until it is removed.
pub const ABSENT_NODE_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of such nodes. Those that left first make room.
pub const ABSENT_NODES_MAX: usize = 128;
/// Slot handoffs count as a fault when the slot table has not changed for this long.
pub const HANDOFF_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of ended incarnations that the cluster remembers. The oldest is forgotten first,
/// long after its last message has arrived or been lost.
pub const ENDED_INCARNATIONS_MAX: usize = 4_096;
/// Interval at which a node renews its lease with the leader.
pub const LEASE_RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between client counts for balancing the session nodes.
pub const CLIENT_COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// Clients that must move to another node are disconnected gradually over this period.
pub const CLIENT_REBALANCE_WINDOW: Duration = Duration::from_secs(10);
/// The longest pause between two such disconnects on one core.
pub const CLIENT_MOVE_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// A node that has not renewed its lease for this long is considered down.
pub const LEASE_TTL: Duration = Duration::from_millis(1_500);
/// If the leader's lease check runs more than this late, all leases are extended by the delay.
pub const LEASE_CHECK_DELAY_MAX: Duration = Duration::from_millis(200);
/// How long a starting node waits for the cluster's admin settings before it logs that it is still
/// waiting.
pub const META_SYNC_LOG_INTERVAL: Duration = Duration::from_secs(2);
/// The default number of nodes that store each slot.
pub const COPIES_DEFAULT: u8 = 3;
/// The most that a gap between two health checks counts. Checks run at least once a second, so a
/// longer gap means that the process was paused.
pub const HEALTH_CLOCK_STEP_MAX: Duration = Duration::from_millis(1_200);
/// A data core that has not answered a probe for this long is stalled. The largest list takes a core
/// far less.
pub const CORE_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a node that has joined checks whether its data links are up.
pub const LINK_VERIFY_INTERVAL: Duration = Duration::from_millis(25);
/// A data link that has been silent for this long has missed two heartbeats.
pub const LINK_SUSPECT_AFTER: Duration = Duration::from_millis(2_500);
/// The leader removes one end of a data link that has been silent for this long. A relay has had
/// time to replace it, and a node with a stalled core has reported that.
pub const LINK_FAULT_TIMEOUT: Duration = Duration::from_secs(7);
/// A node is unready if a data link has been silent for this long, and the leader has removed
/// neither end.
pub const LINK_UNREADY_TIMEOUT: Duration = Duration::from_secs(10);
/// A meta node whose leader has sent no summary for this long distrusts its own Raft member. It then
/// finds a new leader before its lease expires.
pub const LEADER_SILENCE_MAX: Duration = Duration::from_millis(1_250);
/// Initial wait of a node that was removed for its links before it tries to join again.
pub const REJOIN_BACKOFF_MIN: Duration = Duration::from_secs(5);
/// Maximum of that wait, which doubles with each attempt.
pub const REJOIN_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A meta node whose Raft member lags behind the leader for this long also polls other meta nodes.
pub const RAFT_LAG_MAX: Duration = Duration::from_secs(1);
/// A node that lags behind the leader for this long cannot serve.
pub const TABLE_LAG_MAX: Duration = Duration::from_secs(5);
/// A node is isolated if it has lacked a data node for this long, and no leader can replace that.
pub const ISOLATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Meta nodes that reach each other and have had no leader for this long cannot elect one, as with full disks.
pub const SLOW_ELECTION_MAX: Duration = Duration::from_secs(15);
/// Interval at which an isolated node asks its clients to move. Those that come back reach no other
/// node.
pub const ISOLATED_MOVE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a node without a leader checks whether its silent peers are down.
pub const PORT_PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long an isolated node keeps its clients after a node that was down has opened its ports.
pub const RESTART_WAIT: Duration = Duration::from_secs(15);
/// A node that is unready for another reason keeps its clients this long, which covers a rejoin.
pub const UNREADY_MOVE_DELAY: Duration = Duration::from_secs(3);
/// Interval at which such a node asks its clients to move.
pub const UNREADY_MOVE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time over which a node that cannot serve disconnects its clients.
pub const EVACUATION_WINDOW: Duration = Duration::from_secs(2);
/// The time within which every SDK has dialed its next node after a close. Python first waits up to 10 s for a
/// health check, and the nodes on one side of a partition act up to a second apart.
pub const SLOWEST_RECONNECT: Duration = Duration::from_secs(11);
/// A health report is current for this long, which covers three lost ones.
pub const HEALTH_REPORT_TTL: Duration = Duration::from_secs(2);
/// The leader's summary is used for this long, which covers an election.
pub const HEALTH_SUMMARY_TTL: Duration = Duration::from_secs(5);
/// The time after the removal of a session node within which the owners have counted its publishers, and the
/// leader has passed that on. Until then, the other session nodes reserve what its clients last used.
pub const RETURNING_COUNT_DELAY_MAX: Duration = Duration::from_secs(3);
/// Maximum number of reasons in a health report. The leader passes them on to every node.
pub const HEALTH_REASONS_MAX: usize = 8;
/// Maximum length of one of those reasons.
pub const HEALTH_REASON_BYTES_MAX: usize = 512;
/// Maximum size with its key and arguments. A larger reason is passed on only as its text.
pub const HEALTH_REASON_MEMORY_BYTES_MAX: usize = 2_048;
/// How long the data nodes of a new cluster wait for a leader that sends no summary to name the
/// first of them.
pub const FOUNDER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a leader waits for the reports of all meta nodes before it names the first data node.
/// A node that reports later discards the lists that it restored.
pub const FOUNDER_REPORTS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the nodes of a new cluster wait for an import of settings before they report it.
pub const SLOW_IMPORT_AFTER: Duration = Duration::from_secs(10);
/// How long the first slot moves of a new cluster wait for the nodes that are still joining.
pub const FOUNDING_JOINS_TIMEOUT: Duration = Duration::from_secs(4);
/// They also wait this long after each node that joins beyond the meta nodes.
pub const FOUNDING_JOIN_GAP_MAX: Duration = Duration::from_millis(500);
/// The longest that a node stays unready while a new cluster copies data. The clients of restored
/// publishers must get through a load balancer well within their grace period.
pub const FOUNDING_COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// A cluster starts to commit joins and slot changes in rounds when it has this many nodes.
pub const ROUND_NODES_MIN: usize = 6;
/// The longest that a round waits for the reports about a plan while a node is starved of CPU. It is
/// below [`HANDOFF_STALL_TIMEOUT`].
pub const LOAD_ROUND_DELAY_MAX: Duration = Duration::from_secs(8);
/// Reports that wait for a round are sent to the same leader again after this long.
pub const ROUND_REPORT_RETRY: Duration = Duration::from_secs(2);
/// A new node that no round has added for this long proposes its join itself, and so learns of a refusal.
pub const ROUND_JOIN_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a leader waits for the meta nodes' reports before it records the cluster-wide settings.
pub const SETTING_REPORTS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long all nodes must agree on a new value before a cluster-wide setting changes.
pub const SETTING_CHANGE_DELAY: Duration = Duration::from_secs(2);
/// Pause before a join, a departure or an admin command is proposed again.
pub const PROPOSAL_RETRY: Duration = Duration::from_millis(50);
/// A membership command without a result after this long is given up, and proposed again if needed.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of unanswered commands while standalone admin settings are imported.
pub const IMPORT_COMMANDS_IN_FLIGHT_MAX: usize = 64;
/// How long a meta node that has left keeps answering the polls of nodes without the meta role. They
/// may have no other meta node to learn of its departure from.
pub const FOLLOWER_CATCH_UP: Duration = Duration::from_millis(250);
/// Meanwhile, a node that keeps applying commands may lag behind the leader for this long.
pub const LOAD_TABLE_LAG_MAX: Duration = Duration::from_secs(60);
