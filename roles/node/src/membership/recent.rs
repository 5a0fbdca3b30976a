//! The most recent committed commands, for the nodes that poll this one.

use std::collections::VecDeque;

use rollcall_core::limits;
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::consensus::LogIndex;
use rollcall_raft::database::{decode, encode};

/// What a command counts for beyond its encoded size.
const ENTRY_OVERHEAD_BYTES: usize = 48;

/// A bounded tail of the command log.
#[derive(Debug, Default)]
pub(super) struct RecentCommands {
    /// The encoded commands, in log order.
    commands: VecDeque<(LogIndex, Vec<u8>)>,
    /// The total size of the entries.
    bytes: usize,
    /// All commands after this index are present.
    from: LogIndex,
    /// The larger limit applies, because a follower is catching up.
    is_extended: bool,
    /// Lowers that limit on a node with little memory.
    pub(super) extended_bytes_max: Option<usize>,
}

impl RecentCommands {
    /// Appends a committed command and evicts the oldest ones beyond the limits.
    pub(super) fn add(&mut self, index: LogIndex, command: &ClusterCommand) {
        let encoded = encode(command);
        self.bytes += encoded.len() + ENTRY_OVERHEAD_BYTES;
        // Bounded by `evict`.
        self.commands.push_back((index, encoded));
        self.evict();
    }

    /// Restarts at `index`, after the state was replaced as a whole.
    pub(super) fn reset(&mut self, index: LogIndex) {
        self.commands.clear();
        self.bytes = 0;
        self.from = index;
    }

    /// Switches to the larger limit, or back. Returns the previous setting.
    pub(super) fn set_extended(&mut self, is_extended: bool) -> bool {
        let previous = std::mem::replace(&mut self.is_extended, is_extended);
        if !is_extended {
            self.evict();
            self.commands.shrink_to_fit();
        }
        previous
    }

    /// The index of the last command or snapshot.
    pub(super) fn last_index(&self) -> LogIndex {
        self.commands.back().map_or(self.from, |(index, _)| *index)
    }

    /// Whether all commands after this index are present.
    pub(super) fn has_all_after(&self, index: LogIndex) -> bool {
        index >= self.from
    }

    /// The encoded commands after an index.
    pub(super) fn after(&self, after: LogIndex) -> impl Iterator<Item = (LogIndex, &[u8])> {
        let first = self.commands.partition_point(|(index, _)| *index <= after);
        let newer = self.commands.range(first..);
        newer.map(|(index, encoded)| (*index, encoded.as_slice()))
    }

    /// The encoded command at an index.
    pub(super) fn at(&self, index: LogIndex) -> Option<&[u8]> {
        let found = self.commands.binary_search_by_key(&index, |(at, _)| *at);
        Some(self.commands.get(found.ok()?)?.1.as_slice())
    }

    /// The first command after an index, and as many further ones as fit in `bytes_max` with it.
    pub(super) fn batch(
        &self,
        after: LogIndex,
        bytes_max: usize,
    ) -> Vec<(LogIndex, ClusterCommand)> {
        let mut bytes = 0;
        let fitting = self.after(after).take_while(|(_, encoded)| {
            let is_first = bytes == 0;
            bytes += size_of::<LogIndex>() + encoded.len();
            is_first || bytes <= bytes_max
        });
        let decoded = fitting.map_while(|(index, encoded)| Some((index, decode(encoded)?)));
        decoded.collect()
    }

    fn evict(&mut self) {
        while self.is_over_limit()
            && let Some((oldest, encoded)) = self.commands.pop_front()
        {
            self.bytes -= encoded.len() + ENTRY_OVERHEAD_BYTES;
            self.from = oldest;
        }
    }

    fn is_over_limit(&self) -> bool {
        if self.is_extended {
            let limit = self.extended_bytes_max.unwrap_or(usize::MAX);
            return self.bytes
                > limit.clamp(limits::META_BACKLOG_BYTES_MAX, limits::META_CATCH_UP_BYTES_MAX);
        }
        self.commands.len() > limits::META_BACKLOG_COMMANDS_MAX
            || self.bytes > limits::META_BACKLOG_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::slots::SlotCount;
    use rollcall_meta_core::cluster::ClusterId;

    use super::*;

    const LAST: u64 = limits::META_BACKLOG_COMMANDS_MAX as u64 + 2;

    fn command(number: u64) -> ClusterCommand {
        ClusterCommand::Bootstrap { cluster: ClusterId(number), slots: SlotCount::new(16) }
    }

    fn fill(recent: &mut RecentCommands) {
        (1..=LAST).for_each(|index| recent.add(LogIndex(index), &command(index)));
    }

    #[test]
    fn a_follower_gets_the_missing_commands_unless_they_are_evicted() {
        let mut recent = RecentCommands::default();
        fill(&mut recent);

        let batch = |after| recent.batch(LogIndex(after), usize::MAX);

        assert_eq!(batch(LAST - 1), [(LogIndex(LAST), command(LAST))]);
        assert_eq!(batch(LAST), []);
        // The follower polled another meta node before, which was ahead of this one.
        assert_eq!(batch(LAST + 1), []);
        assert!(recent.has_all_after(LogIndex(2)));
        assert!(!recent.has_all_after(LogIndex(1)));
        assert_eq!(recent.at(LogIndex(3)), Some(&*encode(&command(3))));
        assert_eq!(recent.at(LogIndex(2)), None);
    }

    #[test]
    fn a_batch_is_limited_in_size_but_never_empty() {
        let mut recent = RecentCommands::default();
        fill(&mut recent);
        let entry_bytes = encode(&(LogIndex(1), command(1))).len();

        assert_eq!(recent.batch(LogIndex(5), 4 * entry_bytes - 1).len(), 3);
        assert_eq!(recent.batch(LogIndex(5), 0), [(LogIndex(6), command(6))]);
    }

    #[test]
    fn more_commands_are_retained_while_a_follower_catches_up() {
        let mut recent = RecentCommands::default();
        recent.set_extended(true);

        fill(&mut recent);

        assert!(recent.has_all_after(LogIndex(0)));
        recent.set_extended(false);
        assert!(!recent.has_all_after(LogIndex(1)));
        assert_eq!(recent.last_index(), LogIndex(LAST));
    }
}
