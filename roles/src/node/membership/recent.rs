//! The most recent committed commands, for the nodes that poll this one.

use std::collections::VecDeque;

use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState};
use rollcall_core::meta::consensus::Place;

use super::messages::News;
use crate::meta::database::encode;

/// A bounded tail of the command log.
#[derive(Debug, Default)]
pub(super) struct Recent {
    commands: VecDeque<(Place, ClusterCommand, usize)>,
    /// The total encoded size of the commands.
    bytes: usize,
    /// All commands after this index are present.
    from: Place,
}

impl Recent {
    /// Appends a committed command and evicts the oldest ones beyond the limits.
    pub(super) fn add(&mut self, place: Place, command: ClusterCommand) {
        let bytes = encode(&command).len();
        self.bytes += bytes;
        self.commands.push_back((place, command, bytes));
        while (self.commands.len() > limits::FOLLOWED_COMMANDS_MAX
            || self.bytes > limits::FOLLOWED_BYTES_MAX)
            && let Some((oldest, _, bytes)) = self.commands.pop_front()
        {
            self.bytes -= bytes;
            self.from = oldest;
        }
    }

    /// Restarts at `index`, after the state was replaced as a whole.
    pub(super) fn jump(&mut self, place: Place) {
        self.commands.clear();
        self.bytes = 0;
        self.from = place;
    }

    /// The changes for a follower that has applied up to `after`. `state` is the state at `index`.
    pub(super) fn after(&self, after: Place, place: Place, state: &ClusterState) -> News {
        if after < self.from {
            return News::State(place, Box::new(state.clone()));
        }
        let news = self.commands.iter().filter(|(place, ..)| *place > after);
        let news = news.map(|(place, command, _)| (*place, command.clone()));
        News::Commands(news.collect())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::slots::SlotCount;
    use rollcall_core::meta::cluster::ClusterId;

    use super::*;

    fn command(number: u64) -> ClusterCommand {
        ClusterCommand::Founded {
            cluster: ClusterId(number),
            slots: SlotCount::new(16),
        }
    }

    #[test]
    fn a_follower_gets_the_commands_after_its_place_and_one_far_behind_the_state() {
        let (mut recent, state) = (Recent::default(), ClusterState::default());
        let last = limits::FOLLOWED_COMMANDS_MAX as u64 + 2;
        (1..=last).for_each(|place| recent.add(Place(place), command(place)));

        let near = recent.after(Place(last - 1), Place(last), &state);
        let level = recent.after(Place(last), Place(last), &state);
        let far = recent.after(Place(1), Place(last), &state);
        // The follower polled another meta node before, which was ahead of this one.
        let ahead = recent.after(Place(last + 1), Place(last), &state);

        let News::Commands(near) = near else {
            panic!("{near:?}")
        };
        assert_eq!(near, [(Place(last), command(last))]);
        assert!(matches!(level, News::Commands(none) if none.is_empty()));
        assert!(matches!(far, News::State(place, _) if place == Place(last)));
        assert!(matches!(ahead, News::Commands(none) if none.is_empty()));
    }
}
