//! The ordered, bounded queue of consensus events. A consumer that falls behind receives the whole
//! state instead of single commands.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Founding, Outcome};
use rollcall_core::meta::consensus::{Leadership, NotCommitted, Place, Proposal, Told};

/// The events that the consumer has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    waiting: VecDeque<Told>,
    /// The highest log index that has been queued.
    place: u64,
    /// Results that wait for their command: the leader may reply before the entry reaches this
    /// node.
    early: BTreeMap<u64, Vec<(Proposal, Outcome)>>,
    leadership: Leadership,
    standing: Option<(Founding, u32)>,
    waker: Option<Waker>,
}

impl Feed {
    /// Queues a committed command. `after` is the state with the command applied.
    pub(crate) fn commit(&mut self, index: u64, command: ClusterCommand, after: &ClusterState) {
        if self.waiting.len() >= limits::CONSENSUS_TOLD_MAX {
            return self.jump(index, after);
        }
        self.waiting
            .push_back(Told::Committed(Place(index), command));
        self.reach(index, after);
    }

    /// Queues a whole state, which replaces the queued commands.
    pub(crate) fn jump(&mut self, index: u64, state: &ClusterState) {
        let is_kept = |told: &Told| matches!(told, Told::Leadership(_) | Told::Answered(..));
        self.waiting.retain(is_kept);
        let jumped = Told::Jumped(Place(index), Box::new(state.clone()));
        // Bounded by one, because earlier states were just removed. It goes first because it
        // includes the commands of the queued results.
        self.waiting.push_front(jumped);
        self.reach(index, state);
    }

    /// Queues a change of leadership. Returns whether it is a change.
    pub(crate) fn lead(&mut self, leadership: Leadership) -> bool {
        if self.leadership == leadership {
            return false;
        }
        self.leadership = leadership;
        let is_word = |told: &Told| matches!(told, Told::Leadership(_));
        let first = self.waiting.iter().position(is_word);
        let last = self.waiting.iter().rposition(is_word);
        if let (Some(first), Some(last)) = (first, last)
            && first < last
        {
            self.waiting.remove(last);
            if self.waiting[first] == Told::Leadership(leadership) {
                return true;
            }
        }
        // Bounded by two: the first unread change, which may be a loss of leadership, and the
        // latest.
        self.waiting.push_back(Told::Leadership(leadership));
        self.wake();
        true
    }

    /// Queues the outcome of a proposal that was committed at `index`.
    pub(crate) fn answer(&mut self, index: u64, proposal: Proposal, outcome: Outcome) {
        // Bounded by the pending proposals.
        self.early
            .entry(index)
            .or_default()
            .push((proposal, outcome));
        self.release();
    }

    /// Queues the failure of a proposal that is not known to be committed.
    pub(crate) fn refuse(&mut self, proposal: Proposal, why: NotCommitted) {
        // Bounded by the pending proposals.
        self.waiting.push_back(Told::Answered(proposal, Err(why)));
        self.wake();
    }

    /// Records that commands up to `index` are queued, and releases their results.
    fn reach(&mut self, index: u64, after: &ClusterState) {
        let standing = |founding| (founding, after.generation());
        self.standing = after.founding().map(standing);
        self.place = self.place.max(index);
        self.release();
    }

    /// Takes the next event.
    pub(crate) fn next(&mut self) -> Option<Told> {
        self.waiting.pop_front()
    }

    /// Ready when the queue is not empty.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.waiting.is_empty() {
            return Poll::Ready(());
        }
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// The cluster's founding record and generation, once it is founded.
    pub(crate) fn standing(&self) -> Option<(Founding, u32)> {
        self.standing
    }

    fn release(&mut self) {
        while let Some(first) = self.early.first_entry()
            && *first.key() <= self.place
        {
            for (proposal, outcome) in first.remove() {
                // Bounded by the pending proposals.
                self.waiting
                    .push_back(Told::Answered(proposal, Ok(outcome)));
            }
        }
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::slots::SlotCount;
    use rollcall_core::meta::cluster::ClusterId;
    use rollcall_core::model::names::NodeId;

    use super::*;

    fn command(index: u64) -> ClusterCommand {
        ClusterCommand::Founded {
            cluster: ClusterId(index),
            slots: SlotCount::new(16),
        }
    }

    fn commit(feed: &mut Feed, index: u64) {
        feed.commit(index, command(index), &ClusterState::default());
    }

    fn all(feed: &mut Feed) -> Vec<Told> {
        std::iter::from_fn(|| feed.next()).collect()
    }

    #[test]
    fn an_answer_waits_for_its_command() {
        let mut feed = Feed::default();
        let outcome = ClusterState::default().apply(command(1));

        feed.answer(2, Proposal(7), outcome.clone());
        commit(&mut feed, 1);
        assert_eq!(all(&mut feed), [Told::Committed(Place(1), command(1))]);
        commit(&mut feed, 2);

        let told = [
            Told::Committed(Place(2), command(2)),
            Told::Answered(Proposal(7), Ok(outcome)),
        ];
        assert_eq!(all(&mut feed), told);
    }

    #[test]
    fn who_does_not_listen_jumps_and_keeps_the_answers() {
        let mut feed = Feed::default();
        feed.refuse(Proposal(1), NotCommitted::Busy);
        for index in 1..=limits::CONSENSUS_TOLD_MAX as u64 {
            commit(&mut feed, index);
        }

        let told = all(&mut feed);

        let last = Place(limits::CONSENSUS_TOLD_MAX as u64);
        let jumped = Told::Jumped(last, Box::default());
        let refused = Told::Answered(Proposal(1), Err(NotCommitted::Busy));
        assert_eq!(told, [jumped, refused]);
    }

    #[test]
    fn a_loss_of_leadership_is_told_however_short_it_was() {
        let (mut feed, leads) = (Feed::default(), Leadership::Leads { term: 3 });
        feed.lead(leads);
        assert_eq!(all(&mut feed), [Told::Leadership(leads)]);

        for _ in 0..3 {
            feed.lead(Leadership::Nobody);
            feed.lead(Leadership::Follows(NodeId(1)));
            feed.lead(leads);
        }

        let told = [Leadership::Nobody, leads].map(Told::Leadership);
        assert_eq!(all(&mut feed), told);
    }
}
