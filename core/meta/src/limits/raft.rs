//! Limits for Raft.

use std::time::Duration;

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
/// Maximum size of the last Raft entries that a meta node keeps in memory. It holds a few of the largest commits.
pub const RAFT_LOG_TAIL_BYTES_MAX: usize = 1 << 20;
/// A larger admin command enters the log in pieces of this size, because heartbeats wait behind an entry
/// on its link. A piece takes 50 ms at 10 Mbit/s.
pub const COMMAND_PIECE_BYTES: usize = 60 << 10;
/// While a node's commits are fast, its pieces and whole commands grow to this size. A follower outside the fast majority still
/// receives one within 200 ms at 10 Mbit/s.
pub const COMMAND_PIECE_BYTES_MAX: usize = 4 * COMMAND_PIECE_BYTES;
/// Pieces shrink if a commit takes longer, and grow if it takes less than half as long.
pub const COMMAND_PIECE_DURATION_MAX: Duration = Duration::from_millis(120);
/// Without a large, fast commit for this long, pieces are small again, because the links may have become slow.
pub const COMMAND_PIECE_SIZE_LIFETIME: Duration = Duration::from_secs(1);
/// Maximum number of commands that one node commits in pieces at a time.
pub const UPLOADS_PER_NODE_MAX: usize = 3;
/// Maximum size of all incomplete commands in the cluster state. The one that has been idle longest makes room.
pub const UPLOADS_BYTES_MAX: usize = 32 << 20;
/// Maximum size of the Raft log that is kept before the latest snapshot, for lagging nodes.
pub const RAFT_LOG_BYTES_MAX: usize = 64 << 20;
/// Maximum size of the Raft log after the latest snapshot, unless a quarter of that snapshot is larger.
/// A restart holds the content that those entries replace, beside the current content.
pub const RAFT_REPLAY_BYTES_MAX: usize = 8 << 20;
/// Maximum size of the commands queued for a consumer that is not polling. Beyond it, the consumer
/// receives a snapshot instead.
pub const CONSENSUS_EVENTS_BYTES_MAX: usize = 16 << 20;
/// A larger snapshot is written in pieces of this size, so that log writes do not wait for all of it.
pub const RAFT_SNAPSHOT_WRITE_BYTES: usize = 2 << 20;
/// Maximum size of one chunk of a Raft snapshot sent to another meta node.
pub const RAFT_SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a Raft snapshot received from another meta node.
pub const RAFT_SNAPSHOT_BYTES_MAX: usize = super::STATE_TRANSFER_BYTES_MAX;
/// Maximum number of unanswered proposals per node.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 1_024;
/// Maximum number of consensus events queued for a consumer that is not polling. Beyond it, the
/// consumer receives a snapshot instead.
pub const CONSENSUS_EVENTS_MAX: usize = 4_096;
/// Maximum number of meta nodes in the configured list.
pub const META_NODES_MAX: usize = 9;
/// How often a meta node checks whether its Raft disk is frozen, or works again.
pub const RAFT_DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The lowest rate at which a working disk writes a snapshot. It counts as stalled only after that time.
pub const RAFT_DISK_BYTES_PER_SECOND_MIN: usize = 16 << 20;
/// Size of the file that a failed disk must write and sync before Raft restarts on it.
pub const RAFT_DISK_PROBE_BYTES: usize = 256 << 10;
/// Longest pause between two attempts to restart Raft after a disk failure.
pub const RAFT_RESTART_DELAY_MAX: Duration = Duration::from_secs(5);
/// How long a meta node tries to join the Raft group before it logs the remedy.
pub const RAFT_JOIN_WARNING_AFTER: Duration = Duration::from_secs(3);
