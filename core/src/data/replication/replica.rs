//! How far the copy of a slot is that this node gets from its owner.
//!
//! What comes in parts counts once all of it is there: until then what there was before stays, for it may be all that is left.

use crate::cluster::replication::{Lost, Position, Step, ToReplica};
use crate::cluster::slots::{Counter, Epoch};
use crate::model::names::NodeId;

/// A copy that follows an owner.
#[derive(Debug)]
pub(super) struct Copied {
    owner: NodeId,
    pub(super) counter: Counter,
    /// The newest table by which the owner has this node copy it: this one may not know it yet.
    pub(super) given_by: Epoch,
    attempt: u64,
    /// Up to where everything is there.
    position: Option<Position>,
    staged: Vec<Step>,
    parts: u32,
}

/// What a message means for a copy.
#[derive(Debug, PartialEq)]
pub(super) enum Received {
    /// There is more to come.
    Nothing,
    /// Everything there is, in the place of what there was.
    Whole(Vec<Step>),
    /// What is different.
    Changes(Vec<Step>),
    /// It is there already.
    Known,
    /// Something is missing.
    Lost(Lost),
}

impl Copied {
    /// A copy of which nothing is there.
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

    /// Whether it follows this ownership.
    pub(super) fn is_of(&self, owner: NodeId, counter: Counter) -> bool {
        (self.owner, self.counter) == (owner, counter)
    }

    /// Which copy, and up to where everything is there.
    pub(super) fn progress(&self) -> Option<(u64, Position)> {
        Some((self.attempt, self.position?))
    }

    /// Whether all up to there is in it.
    pub(super) fn has(&self, position: Position) -> bool {
        self.position >= Some(position)
    }

    /// The owner says something. Gives what is to be kept of it.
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
