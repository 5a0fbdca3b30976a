//! Fencing of peer messages: accept, drop, refuse as stale, or hold until a newer slot table
//! arrives.
//!
//! The decision uses the slot's epoch and the incarnations in the receiver's table. The table
//! version only shows which side is behind. Most tables do not change a given slot, so refusing
//! messages by table version would leave subscribers stale forever.

use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::slots::{Row, Table};
use crate::model::names::{Incarnation, NodeId};

/// What to do with a peer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Process the message.
    Taken,
    /// Discard the message. A replacement is already on its way.
    Dropped,
    /// The sender uses an older slot table, and needs the current one.
    Refused,
    /// Hold the message. It may be valid under a newer slot table.
    Held,
}

/// The receiver's state against which peer messages are checked.
#[derive(Clone, Copy, Debug)]
pub struct Fence<'a> {
    /// The receiver's slot table.
    pub table: &'a Table,
    /// The receiving node.
    pub me: NodeId,
    /// The incarnation of the receiver's session.
    pub incarnation: Incarnation,
}

impl Fence<'_> {
    /// Decides what to do with a message from the node `from`.
    pub fn judge(&self, from: NodeId, parcel: &Parcel) -> Verdict {
        let Some(row) = self.table.find_row(parcel.slot) else {
            return Verdict::Dropped;
        };
        match &parcel.content {
            Content::ToData(_) | Content::Declare(_) => self.at_owner(row, from, parcel),
            Content::Digests(digests) if digests.are_of(parcel.slot) => {
                self.at_owner(row, from, parcel)
            }
            Content::Digests(_) => self.about_digests(from, parcel),
            Content::ToSession(_) | Content::DeclareWanted => self.at_session(row, from, parcel),
            Content::ToReplica(_) => self.at_replica(row, from, parcel),
            Content::Has { .. } | Content::Lost(_) => self.about_copy(row, from, parcel),
            Content::Sealed { .. } => self.about_seal(row, from, parcel),
            Content::KeptWanted { .. } => self.at_keeper(row, from, parcel),
            Content::Kept(_) => self.about_copy(row, from, parcel),
        }
    }

    fn at_owner(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        let is_alive = self.table.session(from) == Some(parcel.incarnation);
        if parcel.counter < row.counter {
            return Verdict::Refused;
        }
        if is_alive && parcel.counter == row.counter && row.owner == self.me {
            Verdict::Taken
        } else if self.is_behind(parcel) {
            Verdict::Held
        } else {
            Verdict::Refused
        }
    }

    /// Digests cover many slots, so they are useful only if both sides have the same table.
    fn about_digests(&self, from: NodeId, parcel: &Parcel) -> Verdict {
        let is_alive = self.table.session(from) == Some(parcel.incarnation);
        if is_alive && parcel.epoch == self.table.epoch() {
            Verdict::Taken
        } else {
            Verdict::Dropped
        }
    }

    fn at_session(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        if parcel.incarnation != self.incarnation || parcel.counter < row.counter {
            return Verdict::Dropped;
        }
        if parcel.counter == row.counter && from == row.owner {
            Verdict::Taken
        } else if self.is_behind(parcel) {
            Verdict::Held
        } else {
            Verdict::Dropped
        }
    }

    fn at_replica(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        let follows =
            parcel.counter == row.counter && from == row.owner && row.is_copied_by(self.me);
        let counts = follows || self.is_of_predecessor(row, from, parcel);
        self.taken_if(counts, row, parcel)
    }

    fn about_copy(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        let node = self.table.node(from);
        let is_alive = node.is_some_and(|node| node.incarnation == parcel.incarnation);
        // In a planned move, the previous owner waits until the new owner has all its data.
        let is_mine = parcel.counter == row.counter && row.owner == self.me
            || parcel.counter.next() == row.counter && row.from == Some(self.me);
        self.taken_if(is_alive && is_mine, row, parcel)
    }

    fn about_seal(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        self.taken_if(self.is_of_predecessor(row, from, parcel), row, parcel)
    }

    fn at_keeper(&self, row: &Row, from: NodeId, parcel: &Parcel) -> Verdict {
        let is_asked = parcel.counter == row.counter && from == row.owner;
        self.taken_if(is_asked && row.is_kept_by(self.me), row, parcel)
    }

    /// Accepts a valid message. An invalid one is held if a newer table could make it valid.
    fn taken_if(&self, counts: bool, row: &Row, parcel: &Parcel) -> Verdict {
        if counts {
            Verdict::Taken
        } else if parcel.counter >= row.counter && self.is_behind(parcel) {
            Verdict::Held
        } else {
            Verdict::Dropped
        }
    }

    fn is_of_predecessor(&self, row: &Row, from: NodeId, parcel: &Parcel) -> bool {
        let is_last = parcel.counter.next() == row.counter;
        is_last && row.owner == self.me && row.from == Some(from)
    }

    /// Returns whether the sender has a newer table than the receiver.
    fn is_behind(&self, parcel: &Parcel) -> bool {
        parcel.epoch > self.table.epoch()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::exchange::{ToSession, Token};
    use crate::cluster::link::Roles;
    use crate::cluster::replication::{Lost, Position, ToReplica};
    use crate::cluster::resync::Declare;
    use crate::cluster::slots::{Counter, Epoch, Follower, Node, NodeState, SessionNode, Slot};

    const ME: NodeId = NodeId(1);
    const OWNER: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);
    /// A slot that `ME` owns, with `OWNER` as first replica.
    const MINE: Slot = Slot(0);
    /// A slot that `OWNER` owns and `ME` replicates.
    const COPIED: Slot = Slot(1);
    /// A slot that `OWNER` owns and `ME` does not replicate.
    const FOREIGN: Slot = Slot(2);
    /// A slot that `OTHER` hands over to `ME`.
    const GIVEN: Slot = Slot(3);
    const COUNTER: Counter = Counter(7);
    const OLDER: Counter = Counter(6);
    const NEWER: Counter = Counter(8);
    const PRESENT: Epoch = epoch(10);
    const LATER: Epoch = epoch(11);
    const EARLIER: Epoch = epoch(9);

    const fn epoch(number: u64) -> Epoch {
        Epoch {
            generation: 0,
            number,
        }
    }

    fn incarnation(node: NodeId) -> Incarnation {
        Incarnation(node.0 * 100)
    }

    fn table() -> Table {
        let nodes = [ME, OWNER, OTHER].map(|id| Node {
            id,
            incarnation: incarnation(id),
            roles: Roles {
                session: true,
                data: true,
                meta: true,
            },
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        });
        let sessions = [ME, OWNER].map(|node| SessionNode {
            node,
            incarnation: incarnation(node),
        });
        let mut rows = [ME, OWNER, OWNER, ME].map(|owner| Row {
            counter: COUNTER,
            ..Row::of(owner)
        });
        rows[0].first_replica = Some(OWNER);
        rows[1].followers.push(Follower {
            node: ME,
            since: PRESENT,
            is_learner: true,
        });
        rows[3].from = Some(OTHER);
        Table::new(PRESENT, nodes.into(), sessions.into(), rows.into())
    }

    fn judged(
        from: NodeId,
        slot: Slot,
        counter: Counter,
        epoch: Epoch,
        content: Content,
    ) -> Verdict {
        judged_of(from, incarnation(from), slot, counter, epoch, content)
    }

    fn judged_of(
        from: NodeId,
        incarnation_said: Incarnation,
        slot: Slot,
        counter: Counter,
        epoch: Epoch,
        content: Content,
    ) -> Verdict {
        let fence = Fence {
            table: &table(),
            me: ME,
            incarnation: incarnation(ME),
        };
        let parcel = Parcel {
            slot,
            counter,
            incarnation: incarnation_said,
            epoch,
            content,
        };
        fence.judge(from, &parcel)
    }

    fn declare() -> Content {
        Content::Declare(Declare::default())
    }

    fn done() -> Content {
        Content::ToSession(ToSession::Done {
            token: Token(1),
            refused: None,
        })
    }

    fn steps() -> Content {
        Content::ToReplica(ToReplica::Steps {
            attempt: 0,
            after: Position(1),
            to: Position(2),
            steps: Vec::new(),
        })
    }

    fn has() -> Content {
        Content::Has {
            attempt: 0,
            position: Position(2),
        }
    }

    fn sealed() -> Content {
        Content::Sealed {
            position: Position(2),
        }
    }

    #[test]
    fn an_owner_takes_the_word_of_a_living_session_whatever_its_epoch() {
        for epoch in [EARLIER, PRESENT, LATER] {
            assert_eq!(
                judged(OWNER, MINE, COUNTER, epoch, declare()),
                Verdict::Taken
            );
        }
    }

    #[test]
    fn a_session_that_is_behind_is_told_so() {
        assert_eq!(
            judged(OWNER, MINE, OLDER, EARLIER, declare()),
            Verdict::Refused
        );
        assert_eq!(
            judged(OWNER, FOREIGN, COUNTER, PRESENT, declare()),
            Verdict::Refused
        );
    }

    #[test]
    fn a_dead_session_is_refused_and_one_that_is_not_known_yet_waits() {
        let dead = Incarnation(5);
        for (epoch, verdict) in [(PRESENT, Verdict::Refused), (LATER, Verdict::Held)] {
            let judged = judged_of(OWNER, dead, MINE, COUNTER, epoch, declare());
            assert_eq!(judged, verdict, "{epoch:?}");
        }
        assert_eq!(
            judged(OTHER, MINE, COUNTER, EARLIER, declare()),
            Verdict::Refused
        );
    }

    #[test]
    fn what_is_said_of_a_later_ownership_waits_for_its_table() {
        for content in [declare(), steps(), has(), sealed()] {
            let verdict = judged(OWNER, MINE, NEWER, LATER, content);
            assert_eq!(verdict, Verdict::Held);
        }
        let answer = judged_of(OWNER, incarnation(ME), COPIED, NEWER, LATER, done());
        assert_eq!(answer, Verdict::Held);
    }

    #[test]
    fn a_session_takes_what_its_owner_answers_to_its_present_life() {
        let said = |counter, life| judged_of(OWNER, life, FOREIGN, counter, EARLIER, done());

        assert_eq!(said(COUNTER, incarnation(ME)), Verdict::Taken);
        assert_eq!(said(OLDER, incarnation(ME)), Verdict::Dropped);
        assert_eq!(said(COUNTER, Incarnation(5)), Verdict::Dropped);
        let other = judged_of(OTHER, incarnation(ME), FOREIGN, COUNTER, PRESENT, done());
        assert_eq!(other, Verdict::Dropped);
    }

    #[test]
    fn a_replica_follows_the_owner_that_it_copies() {
        let said = |slot, counter, epoch| judged(OWNER, slot, counter, epoch, steps());

        assert_eq!(said(COPIED, COUNTER, EARLIER), Verdict::Taken);
        assert_eq!(said(COPIED, OLDER, EARLIER), Verdict::Dropped);
        assert_eq!(said(FOREIGN, COUNTER, PRESENT), Verdict::Dropped);
        assert_eq!(said(FOREIGN, COUNTER, LATER), Verdict::Held);
        assert_eq!(said(MINE, COUNTER, EARLIER), Verdict::Dropped);
    }

    #[test]
    fn the_next_owner_follows_the_last_up_to_its_seal() {
        for content in [steps(), sealed()] {
            let said = |from, counter| judged(from, GIVEN, counter, PRESENT, content.clone());
            assert_eq!(said(OTHER, OLDER), Verdict::Taken);
            assert_eq!(said(OWNER, OLDER), Verdict::Dropped);
            assert_eq!(said(OTHER, COUNTER), Verdict::Dropped);
        }
        assert_eq!(
            judged(OWNER, MINE, OLDER, PRESENT, sealed()),
            Verdict::Dropped
        );
    }

    #[test]
    fn what_a_copy_has_counts_for_the_life_that_has_it() {
        let lost = || Content::Lost(Lost { attempt: 0 });
        for content in [has(), lost()] {
            let said = |life, counter, epoch| {
                judged_of(OWNER, life, MINE, counter, epoch, content.clone())
            };
            assert_eq!(said(incarnation(OWNER), COUNTER, PRESENT), Verdict::Taken);
            assert_eq!(said(incarnation(OWNER), OLDER, PRESENT), Verdict::Dropped);
            assert_eq!(said(Incarnation(5), COUNTER, PRESENT), Verdict::Dropped);
            assert_eq!(said(Incarnation(5), COUNTER, LATER), Verdict::Held);
        }
    }

    #[test]
    fn a_message_about_a_slot_outside_the_table_is_dropped() {
        for slot in [Slot(4), Slot(64), Slot(u16::MAX)] {
            for content in [declare(), done(), steps()] {
                assert_eq!(
                    judged(OWNER, slot, COUNTER, LATER, content),
                    Verdict::Dropped
                );
            }
        }
    }

    #[test]
    fn the_largest_counter_is_not_taken_for_a_predecessor() {
        let largest = Counter(u64::MAX);

        assert_eq!(
            judged(OTHER, GIVEN, largest, PRESENT, steps()),
            Verdict::Dropped
        );
    }
}
