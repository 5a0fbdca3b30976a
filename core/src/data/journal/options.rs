//! The inputs of a new journal: its durability, its identity, and the log that earlier incarnations
//! left.

use std::time::Duration;

/// How much a crash of the machine may lose. A crash of the process loses nothing that was pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Nothing is written. After a restart, publishers are unknown until they register again.
    Off,
    /// Writes are fsynced within this interval.
    Interval(Duration),
    /// Changes are fsynced before they are pushed.
    Always,
}

/// The settings and identity of a journal in this process.
#[derive(Clone, Debug)]
pub struct JournalOptions {
    /// How much a crash may lose.
    pub durability: Durability,
    /// The id of the cluster.
    pub cluster: u64,
    /// The index of the shard on this node.
    pub shard: u16,
    /// The number of shards on this node.
    pub shards: u16,
    /// Identifies the current boot of the machine.
    pub boot_id: [u8; 16],
}

/// The log that earlier incarnations left on disk.
#[derive(Clone, Debug, Default)]
pub struct ExistingLog {
    /// The number and size in bytes of each segment, oldest first.
    pub segments: Vec<(u64, u64)>,
    /// The number of records in the segments.
    pub records: u64,
    /// The lowest unused segment number.
    pub next_segment: u64,
    /// The boot in which the segments were written. `None` if a reboot cannot have lost anything:
    /// they are sealed, or there are none.
    pub boot_id: Option<[u8; 16]>,
    /// The manifest's key. For a new directory, a secret random number.
    pub key: u64,
    /// The replayed data is not in these segments, or not safe there: it was written with another
    /// shard count, or is partly damaged.
    pub needs_snapshot: bool,
    /// Pushed changes may be missing from these segments: the gap marker is set, or some data is
    /// lost.
    pub has_gap: bool,
}
