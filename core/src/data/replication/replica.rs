//! Tracks how much of an owner's replication stream this node has received.
//!
//! A snapshot is applied only when all its parts have arrived. Until then the old data stays,
//! because it may be the only data left.

use crate::cluster::replication::{Lost, Position, Step, ToReplica};
use crate::cluster::slots::{Counter, Epoch};
use crate::model::names::NodeId;

/// A replica's progress in the stream of one owner.
#[derive(Debug)]
pub(super) struct Copied {
    owner: NodeId,
    pub(super) counter: Counter,
    /// The newest table version in which the owner saw this node as a replica. This node may not
    /// have that table yet.
    pub(super) given_by: Epoch,
    attempt: u64,
    /// The position up to which everything has arrived.
    position: Option<Position>,
    staged: Vec<Step>,
    parts: u32,
}

/// The result of receiving a replication message.
#[derive(Debug, PartialEq)]
pub(super) enum Received {
    /// There is nothing to apply: the message is stale, or more parts follow.
    Nothing,
    /// A complete snapshot, which replaces the slot.
    Whole(Vec<Step>),
    /// Changes to apply.
    Changes(Vec<Step>),
    /// The changes were applied before.
    Known,
    /// The stream has a gap.
    Lost(Lost),
}

impl Copied {
    /// Starts with nothing received.
    pub(super) fn new(owner: NodeId, counter: Counter) -> Self {
        Self {
            owner,
            counter,
            given_by: Epoch::default(),
            attempt: 0,
            position: None,
            staged: Vec::new(),
            parts: 0,
        }
    }

    /// Whether this is the stream of this owner and epoch.
    pub(super) fn is_of(&self, owner: NodeId, counter: Counter) -> bool {
        (self.owner, self.counter) == (owner, counter)
    }

    /// The attempt and the position reached, once a snapshot is complete.
    pub(super) fn progress(&self) -> Option<(u64, Position)> {
        Some((self.attempt, self.position?))
    }

    /// Whether everything up to this position has arrived.
    pub(super) fn has(&self, position: Position) -> bool {
        self.position >= Some(position)
    }

    /// Handles a message from the owner, and returns what to apply.
    pub(super) fn receive(&mut self, message: ToReplica) -> Received {
        match message {
            ToReplica::Part {
                attempt,
                number,
                steps,
                through,
            } => {
                if attempt < self.attempt {
                    return Received::Nothing;
                }
                if number == 0 {
                    self.attempt = attempt;
                    self.position = None;
                    self.staged.clear();
                    self.parts = 0;
                }
                if (attempt, number) != (self.attempt, self.parts) {
                    return Received::Lost(Lost { attempt });
                }
                self.parts += 1;
                self.staged.extend(steps);
                self.position = through;
                match through {
                    Some(_) => Received::Whole(std::mem::take(&mut self.staged)),
                    None => Received::Nothing,
                }
            }
            ToReplica::Steps {
                attempt,
                after,
                to,
                steps,
            } => match self.position {
                _ if attempt < self.attempt => Received::Nothing,
                Some(position) if attempt == self.attempt && to <= position => Received::Known,
                Some(position) if attempt == self.attempt && after <= position => {
                    self.position = Some(to);
                    Received::Changes(steps)
                }
                _ => Received::Lost(Lost { attempt }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy() -> Copied {
        Copied::new(NodeId(1), Counter(1))
    }

    fn part(attempt: u64, number: u32, through: Option<u64>) -> ToReplica {
        ToReplica::Part {
            attempt,
            number,
            steps: Vec::new(),
            through: through.map(Position),
        }
    }

    fn steps(attempt: u64, after: u64, to: u64) -> ToReplica {
        ToReplica::Steps {
            attempt,
            after: Position(after),
            to: Position(to),
            steps: Vec::new(),
        }
    }

    #[test]
    fn a_copy_counts_once_all_of_it_is_there() {
        let mut copy = copy();

        assert_eq!(copy.receive(part(1, 0, None)), Received::Nothing);
        assert_eq!(copy.progress(), None);
        assert_eq!(
            copy.receive(part(1, 1, Some(5))),
            Received::Whole(Vec::new())
        );

        assert_eq!(copy.progress(), Some((1, Position(5))));
        assert_eq!(copy.receive(steps(1, 5, 6)), Received::Changes(Vec::new()));
        assert!(copy.has(Position(6)) && !copy.has(Position(7)));
    }

    #[test]
    fn what_does_not_fit_is_lost_and_what_is_known_is_known() {
        let mut copy = copy();
        let lost = |attempt| Received::Lost(Lost { attempt });
        assert_eq!(copy.receive(steps(1, 0, 1)), lost(1));
        assert_eq!(copy.receive(part(1, 1, Some(5))), lost(1));
        copy.receive(part(2, 0, Some(5)));

        assert_eq!(copy.receive(steps(2, 6, 7)), lost(2));
        assert_eq!(copy.receive(steps(2, 4, 5)), Received::Known);
        assert_eq!(copy.receive(steps(1, 5, 6)), Received::Nothing);
        assert_eq!(copy.progress(), Some((2, Position(5))));
    }

    #[test]
    fn a_copy_that_begins_anew_has_nothing_until_it_is_whole() {
        let mut copy = copy();
        copy.receive(part(1, 0, Some(5)));

        copy.receive(part(2, 0, None));

        assert_eq!(copy.progress(), None);
        assert_eq!(copy.receive(part(1, 0, Some(9))), Received::Nothing);
    }
}
