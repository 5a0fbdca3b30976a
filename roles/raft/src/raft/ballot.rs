//! This node's part in elections. openraft's metrics show a vote only after its write, which is too late on a slow disk.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::types::{Instant, Vote};

/// The votes and promises of one node.
#[derive(Debug, Default)]
pub(super) struct Ballot {
    /// Has one more reference for each vote that openraft is deciding or writing.
    pending: Rc<()>,
    /// openraft's vote after the latest of those.
    latest: Cell<Vote>,
    /// Until then, the election in which this node voted may still succeed.
    election_ends_at: Cell<Option<Instant>>,
    /// When this node last acknowledged a heartbeat without openraft.
    promised_at: Cell<Option<Instant>>,
}

impl Ballot {
    /// Marks a vote as pending until the result is dropped.
    #[must_use]
    pub(super) fn begin_vote(&self) -> Rc<()> {
        Rc::clone(&self.pending)
    }

    /// Records a vote for this or another node, in an election that may take `duration` more.
    pub(super) fn on_voted(&self, vote: Vote, duration: Duration) {
        if vote > self.latest.get() {
            self.latest.set(vote);
        }
        self.election_ends_at.set(Some(Instant::now() + duration));
    }

    /// The highest vote that this node has cast since its start.
    pub(super) fn latest(&self) -> Vote {
        self.latest.get()
    }

    /// Records that a leader exists.
    pub(super) fn end_election(&self) {
        self.election_ends_at.set(None);
    }

    /// Whether this node takes part in an election, which another campaign would abort.
    pub(super) fn is_in_election(&self) -> bool {
        let ends_at = self.election_ends_at.get();
        self.has_pending_vote() || ends_at.is_some_and(|at| Instant::now() < at)
    }

    /// Promises a leader not to vote for another node. Returns `false` if it may be too late for that.
    pub(super) fn promise_to(&self, leader: Vote) -> bool {
        let can_promise = !self.has_pending_vote() && leader >= self.latest.get();
        if can_promise {
            self.promised_at.set(Some(Instant::now()));
        }
        can_promise
    }

    /// Whether this node made a promise within this time.
    pub(super) fn has_promised_within(&self, period: Duration) -> bool {
        let promised_at = self.promised_at.get();
        promised_at.is_some_and(|at| at.elapsed() < period)
    }

    fn has_pending_vote(&self) -> bool {
        Rc::strong_count(&self.pending) > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_leader_gets_no_promise_during_or_after_a_vote_for_another_node() {
        let (ballot, leader) = (Ballot::default(), Vote::new_committed(1, 1));

        let pending = ballot.begin_vote();
        assert!(!ballot.promise_to(leader));
        ballot.on_voted(Vote::new(2, 2), HOUR);
        drop(pending);

        assert!(!ballot.promise_to(leader));
        assert!(!ballot.has_promised_within(HOUR));
        assert!(ballot.promise_to(Vote::new_committed(2, 2)));
        assert!(ballot.has_promised_within(HOUR));
    }

    #[test]
    fn an_election_lasts_from_the_vote_until_there_is_a_leader() {
        let ballot = Ballot::default();
        assert!(!ballot.is_in_election());

        let pending = ballot.begin_vote();
        assert!(ballot.is_in_election());
        ballot.on_voted(Vote::new(2, 2), HOUR);
        drop(pending);
        assert!(ballot.is_in_election());

        ballot.end_election();
        assert!(!ballot.is_in_election());
    }
}
