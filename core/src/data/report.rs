//! What a data shard reports to the operator and to meta.

use crate::cluster::slots::{Complete, Level};

/// A change in the shard's health that an operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// Pushes have stopped waiting for the disk, for this reason.
    JournalDegraded(String),
    /// Everything is on disk again.
    JournalRecovered,
    /// The restart grace period is extended, because most publishers have not come back.
    ReturnExtended {
        /// The number of publishers still missing.
        missing: usize,
        /// The number of publishers awaited at the start.
        awaited: usize,
    },
    /// The restart grace period has ended.
    ReturnOver {
        /// The number of publishers that did not come back in time.
        removed: usize,
        /// The number of publishers awaited at the start.
        awaited: usize,
    },
}

/// A slot owner's report to meta. It is repeated until a table reflects it or makes it obsolete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerReport {
    /// The owner has all data of the slot, so the slot may be moved again.
    Complete(Complete),
    /// A learner is in sync and the owner waits for it, so it may become the first replica.
    Level(Level),
}
