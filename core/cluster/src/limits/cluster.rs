//! Limits for slots and replication.

use std::time::Duration;

/// Number of slots in a cluster; a power of two. Enough to spread evenly over hundreds of cores,
/// and few enough for the slot table to fit in one message.
pub const SLOTS: u16 = 1 << 14;
/// A slot counts as full with one service or this many publishers. Emptier slots move in larger
/// batches.
pub const FULL_SLOT_PUBLISHERS: u64 = 16;
/// Maximum number of full slots being transferred to one node at a time. Their data sits in its
/// queues, and a failure during the transfer has to wait for them.
pub const SLOT_TRANSFERS_MAX: usize = 512;
/// Maximum number of full slots being handed over to one node at a time. All sessions resync these
/// slots with the new owner at once.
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
/// Maximum number of owner reports proposed as one change: one for each slot.
pub const REPORTS_PER_CHANGE_MAX: usize = SLOTS as usize;
/// An owner's reports stop waiting for the rest of their batch when none has arrived for this long.
pub const REPORT_BATCH_GAP_MAX: Duration = Duration::from_millis(500);
/// The longest that a report waits for the rest of its batch.
pub const REPORT_BATCH_DELAY_MAX: Duration = Duration::from_secs(3);
/// How long a node may be down before its replicas are rebuilt on other nodes, for slots that at
/// least two nodes still have.
pub const REFILL_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of session messages held per slot while its owner is taking over. The owner asks
/// for the excess again.
pub const HELD_PER_SLOT_MAX: usize = 4096;
/// Maximum number of responses per slot that wait for the first replica. The owner asks for the
/// requests of the excess again.
pub const UNREPLICATED_PER_SLOT_MAX: usize = 64 << 10;
/// From this number of waiting responses on, a slot drops those that repeat another. A replica that
/// is up rarely lets so many accumulate.
pub const UNREPLICATED_COMPACTION_MIN: usize = 128;
/// Maximum number of peer messages per core that wait for a newer slot table. The excess is asked
/// for again.
pub const HELD_PEER_MESSAGES_MAX: usize = 16 << 10;
/// Maximum number of previous replicas recorded per slot; more than the replica count.
pub const PREVIOUS_REPLICAS_MAX: usize = 4;
/// How long an owner waits for a previous replica with more data to come back. By then, live
/// clients have registered again.
pub const PREVIOUS_REPLICA_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that restarts and finds no leader for this long serves its saved data. The nodes of an
/// ordinary restart return within [`PREVIOUS_REPLICA_TIMEOUT`], and then need an election.
pub const SAVED_DATA_DELAY: Duration = Duration::from_secs(12);
/// How far the version of a saved list advances with its first change. Each degraded list of the
/// previous process may have used up a millisecond.
pub const SAVED_VERSION_STEP_MS: u64 = 10_000;
/// A node that was down for longer does not serve its saved data. The cluster may have run without it.
pub const SAVED_DATA_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Membership that has not changed for this long is stable: any node that died with the others has
/// long been detected.
pub const MEMBERSHIP_STABLE_AFTER: Duration = Duration::from_secs(60);
/// Interval at which an owner that waits for resyncs checks its deadlines.
pub const RESYNC_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long an owner that was first replica waits for the resync of a session that is up but
/// silent.
pub const RESYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum bytes of slot snapshots in flight from one core to one node. About 250 publishers,
/// because live changes queue behind them.
pub const SLOT_SNAPSHOTS_IN_FLIGHT_BYTES: usize = 64 << 10;
/// Rate of background slot snapshots from one core to each node. A higher rate shortens a join,
/// and raises the latency of pushes meanwhile.
pub const SLOT_SNAPSHOT_BYTES_PER_SECOND: u64 = 4 << 20;
/// A slot snapshot that has not arrived after this long stops delaying the others.
pub const SLOT_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The size charged for an empty slot snapshot. It counts as in flight, but is not paced.
pub const SLOT_SNAPSHOT_BYTES_MIN: usize = 128;
/// The size charged for each entry of a slot snapshot, in addition to its published strings.
pub const SLOT_SNAPSHOT_ENTRY_BYTES: usize = 256;
/// Maximum number of entries in one part of a slot snapshot.
pub const SLOT_SNAPSHOT_PART_ENTRIES: usize = 256;
/// A part of a slot snapshot ends when its published strings reach this size.
pub const SLOT_SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// Maximum number of unconfirmed registrations that a session core retains for its node's replicas.
/// The owner sends the records of further ones back in full.
pub const RETAINED_PUTS_MAX: usize = 1 << 14;
/// A read that has no list after this long asks the slot's first replica. It asks the other nodes that
/// have the slot at its next check, which is still well within the 2 s that a DNS query waits.
pub const COPY_REQUEST_AFTER: Duration = Duration::from_secs(1);
/// How often a session may ask one node for its copy of one list.
pub const COPY_REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of data cores per node.
pub const CORES_MAX: usize = 256;
/// How often a node whose memory budget is full tells the owners so. They accept new publishers again
/// at most this long after it has room.
pub const MEMORY_STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// How long an owner believes that a node is full, if it gets no further status.
pub const MEMORY_STATUS_TTL: Duration = Duration::from_secs(5);
/// How much a publisher may grow in total while a memory budget is full. A change of its weight or
/// address fits. Its health does not count.
pub const GROWTH_WHEN_FULL_BYTES_MAX: usize = 256;
