//! The most recent committed commands, for the nodes that poll this one.

use std::collections::VecDeque;

use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState};
use rollcall_core::meta::consensus::LogIndex;

use super::messages::ClusterChanges;
use crate::meta::database::encode;

/// A bounded tail of the command log.
#[derive(Debug, Default)]
pub(super) struct RecentCommands {
    commands: VecDeque<(LogIndex, ClusterCommand, usize)>,
    /// The total encoded size of the commands.
    bytes: usize,
    /// All commands after this index are present.
    from: LogIndex,
}

impl RecentCommands {
    /// Appends a committed command and evicts the oldest ones beyond the limits.
    pub(super) fn add(&mut self, index: LogIndex, command: ClusterCommand) {
        let bytes = encode(&command).len();
        self.bytes += bytes;
        self.commands.push_back((index, command, bytes));
        while (self.commands.len() > limits::META_BACKLOG_COMMANDS_MAX
            || self.bytes > limits::META_BACKLOG_BYTES_MAX)
            && let Some((oldest, _, bytes)) = self.commands.pop_front()
        {
            self.bytes -= bytes;
            self.from = oldest;
        }
    }

    /// Restarts at `index`, after the state was replaced as a whole.
    pub(super) fn reset(&mut self, index: LogIndex) {
        self.commands.clear();
        self.bytes = 0;
        self.from = index;
    }

    /// The changes for a follower that has applied up to `after`. `state` is the state at `index`.
    pub(super) fn changes_after(
        &self,
        after: LogIndex,
        index: LogIndex,
        state: &ClusterState,
    ) -> ClusterChanges {
        if after < self.from {
            return ClusterChanges::State(index, Box::new(state.clone()));
        }
        let newer = self.commands.iter().filter(|(index, ..)| *index > after);
        let newer = newer.map(|(index, command, _)| (*index, command.clone()));
        ClusterChanges::Commands(newer.collect())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::slots::SlotCount;
    use rollcall_core::meta::cluster::ClusterId;

    use super::*;

    fn command(number: u64) -> ClusterCommand {
        ClusterCommand::Bootstrap {
            cluster: ClusterId(number),
            slots: SlotCount::new(16),
        }
    }

    #[test]
    fn a_follower_gets_the_missing_commands_or_the_whole_state() {
        let (mut recent, state) = (RecentCommands::default(), ClusterState::default());
        let last = limits::META_BACKLOG_COMMANDS_MAX as u64 + 2;
        (1..=last).for_each(|index| recent.add(LogIndex(index), command(index)));

        let near = recent.changes_after(LogIndex(last - 1), LogIndex(last), &state);
        let in_sync = recent.changes_after(LogIndex(last), LogIndex(last), &state);
        let far = recent.changes_after(LogIndex(1), LogIndex(last), &state);
        // The follower polled another meta node before, which was ahead of this one.
        let ahead = recent.changes_after(LogIndex(last + 1), LogIndex(last), &state);

        let ClusterChanges::Commands(near) = near else {
            panic!("{near:?}")
        };
        assert_eq!(near, [(LogIndex(last), command(last))]);
        assert!(matches!(in_sync, ClusterChanges::Commands(none) if none.is_empty()));
        assert!(matches!(far, ClusterChanges::State(index, _) if index == LogIndex(last)));
        assert!(matches!(ahead, ClusterChanges::Commands(none) if none.is_empty()));
    }
}
