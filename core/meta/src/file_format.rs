//! The kinds of content that select the format of `raft.redb` and `operators.redb`.

/// What a file must be able to hold. Each kind includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileFormat {
    /// Only operator settings.
    #[default]
    Settings,
    /// Config entries.
    Configs,
    /// [Upgraded](crate::MetaCommand::Upgrade) settings.
    Upgraded,
    /// Config entries that are stored as records.
    Records,
    /// [Rounds](crate::cluster::TableRound).
    Rounds,
    /// Drafts, percentages and approvals.
    ExtendedRecords,
}
