//! Limits for membership, Raft, slots and replication.

use std::time::Duration;

use super::link::LINK_FRAME_BYTES_MAX;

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
/// Maximum number of commands retained for nodes that follow the meta nodes. A node that is further
/// behind receives a snapshot.
pub const META_BACKLOG_COMMANDS_MAX: usize = 1_024;
/// Maximum total size of those commands, so that they fit in one frame.
pub const META_BACKLOG_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
/// Maximum number of nodes that long-poll one meta node for new commands.
pub const META_FOLLOWERS_MAX: usize = NODES_MAX;
/// Timeout of that long poll. The node then polls again.
pub const META_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a starting node waits for the cluster's admin settings before it logs that it is still
/// waiting.
pub const META_SYNC_LOG_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of a standalone node's state that its cluster adopts. It is sent in one frame.
pub const ADOPTED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
/// Default time without contact with the Raft leader after which the meta nodes elect another.
pub const RAFT_ELECTION_TIMEOUT: Duration = Duration::from_millis(700);
/// Default time that one write of the Raft log may take before the meta node counts as failed. A
/// write has two fsyncs.
pub const RAFT_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of queued Raft disk operations. Raft issues one write at a time, and one read for
/// each other meta node.
pub const RAFT_DISK_QUEUE_MAX: usize = 1_024;
/// Approximate size of a batch of Raft entries sent to another meta node; a larger entry is sent
/// alone.
pub const RAFT_APPEND_BYTES_MAX: usize = 64 << 10;
/// Size of one chunk of a Raft snapshot sent to another meta node.
pub const RAFT_SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a Raft snapshot received from another meta node: twice the stored values, plus
/// the tables.
pub const RAFT_SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// Maximum number of unanswered proposals per node.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 1_024;
/// Maximum number of consensus events queued for a consumer that is not polling. Beyond it, the
/// consumer receives a snapshot instead.
pub const CONSENSUS_EVENTS_MAX: usize = 4_096;
/// Number of slots in a cluster; a power of two. Enough to spread evenly over hundreds of cores,
/// and few enough for the slot table to fit in one message.
pub const SLOTS: u16 = 1 << 14;
/// Maximum number of slots being transferred to one node at a time. Their data sits in its queues,
/// and a failure during the transfer has to wait for them.
pub const SLOT_TRANSFERS_MAX: usize = 512;
/// Maximum number of slots being handed over to one node at a time. All sessions resync these slots
/// with the new owner at once.
pub const SLOT_HANDOFFS_MAX: usize = 128;
/// Maximum number of slots per turn from which a core clears data that it does not need, so that
/// the pause stays short.
pub const SLOTS_CLEARED_PER_TURN: usize = 4;
/// A plan that no slot table reflects after this long is considered lost, and is proposed again.
pub const PLAN_RETRY: Duration = Duration::from_secs(1);
/// An owner's report that no slot table reflects after this long is proposed again.
pub const REPORT_RETRY: Duration = Duration::from_millis(500);
/// Minimum interval between proposed plans or reports; anything sooner joins the next one. Every
/// node scans each new slot table in full.
pub const TABLE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum number of owner reports proposed as one change.
pub const REPORTS_PER_CHANGE_MAX: usize = 1_024;
/// How long a node may be down before its replicas are rebuilt on other nodes, for slots that at
/// least two nodes still have.
pub const REFILL_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of session messages held per slot while its owner is taking over. Sessions resend
/// the excess.
pub const HELD_PER_SLOT_MAX: usize = 4096;
/// Maximum number of peer messages per core that wait for a newer slot table. Senders resend the
/// excess.
pub const HELD_PEER_MESSAGES_MAX: usize = 16 << 10;
/// Maximum number of previous replicas recorded per slot; more than the replica count.
pub const PREVIOUS_REPLICAS_MAX: usize = 4;
/// How long an owner waits for a previous replica with more data to come back. By then, live
/// clients have registered again.
pub const PREVIOUS_REPLICA_TIMEOUT: Duration = Duration::from_secs(10);
/// Membership that has not changed for this long is stable: any node that died with the others has
/// long been detected.
pub const MEMBERSHIP_STABLE_AFTER: Duration = Duration::from_secs(60);
/// Interval at which an owner repeats its resync request to a session that has not responded.
pub const RESYNC_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long an owner that was first replica waits for the resync of a session that is up but
/// silent.
pub const RESYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum bytes of slot snapshots in flight from one core to one node. About 250 publishers,
/// because live changes queue behind them.
pub const SLOT_SNAPSHOTS_IN_FLIGHT_BYTES: usize = 64 << 10;
/// Rate of background slot snapshots from one core to each node. Publishers and subscribers barely
/// notice it, and a joining node receives its share of 300,000 publishers within 40 s.
pub const SLOT_SNAPSHOT_BYTES_PER_SECOND: u64 = 1 << 20;
/// A slot snapshot that has not arrived after this long stops delaying the others.
pub const SLOT_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The size charged for an empty slot snapshot.
pub const SLOT_SNAPSHOT_BYTES_MIN: usize = 512;
/// The size charged for each entry of a slot snapshot, in addition to its published strings.
pub const SLOT_SNAPSHOT_ENTRY_BYTES: usize = 256;
/// Maximum number of entries in one part of a slot snapshot.
pub const SLOT_SNAPSHOT_PART_ENTRIES: usize = 256;
/// A part of a slot snapshot ends when its published strings reach this size.
pub const SLOT_SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// Maximum number of data cores per node.
pub const CORES_MAX: usize = 256;
/// Maximum number of meta nodes in the configured list.
pub const META_NODES_MAX: usize = 9;
