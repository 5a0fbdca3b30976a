//! What a data shard reports to the operator.

use rollcall_protocol::message::Message;

/// A change in the shard's health that an operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataReport {
    /// The disk has failed or is persistently slow, for this reason. Pushes do not wait for it.
    JournalDegraded(Message),
    /// Everything is on disk again.
    JournalRecovered,
    /// The restart grace period is extended, because most publishers have not come back.
    RestartGraceExtended {
        /// The number of publishers still missing.
        missing: usize,
        /// The number of publishers awaited at the start.
        awaited: usize,
    },
    /// The restart grace period has ended.
    RestartGraceEnded {
        /// The number of publishers that did not come back in time.
        removed: usize,
        /// The number of publishers awaited at the start.
        awaited: usize,
    },
}
