//! The ordered, bounded queue of consensus events. A consumer that falls behind receives the whole
//! state instead of single commands. A node that restarts applies its log again, and the queue drops
//! what it has had.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use rollcall_meta_core::cluster::{ClusterCommand, ClusterParameters, ClusterState, CommandResult};
use rollcall_meta_core::consensus::{
    ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_meta_core::limits;

/// The events that the consumer has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct ConsensusEventQueue {
    events: VecDeque<ConsensusEvent>,
    /// The size of the commands among them, apart from the replayed ones.
    command_bytes: usize,
    /// The end of the log when the member started. The commands up to it are replayed.
    replay_end: Option<u64>,
    /// The number of replayed commands among the events.
    replayed: usize,
    /// The index up to which the consumer has saved the config history, if it keeps one.
    pub(super) saved_index: Option<Arc<AtomicU64>>,
    /// The highest log index that has been queued.
    last_index: u64,
    /// Results that wait for their command: the leader may reply before the entry reaches this
    /// node.
    early_results: BTreeMap<u64, Vec<(ProposalId, CommandResult)>>,
    leadership: Leadership,
    founding: Option<(ClusterParameters, u32)>,
    waker: Option<Waker>,
}

impl ConsensusEventQueue {
    /// Exempts the log that the member starts with from the limits. The consumer recovers its history
    /// from those commands, and they are queued before it can take any.
    pub(crate) fn on_log_opened(&mut self, last_index: u64) {
        self.replay_end.get_or_insert(last_index);
    }

    fn is_replayed(&self, index: u64) -> bool {
        self.replay_end.is_some_and(|end| index <= end)
    }

    /// The highest log index that has been queued.
    pub(crate) fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Whether the consumer could do without the commands up to `index` after a crash.
    pub(crate) fn is_saved(&self, index: u64) -> bool {
        self.saved_index.as_ref().is_none_or(|it| it.load(Ordering::Acquire) >= index)
    }

    /// Queues a committed command. `after` is the state with the command applied.
    pub(crate) fn commit(&mut self, index: u64, command: ClusterCommand, after: &ClusterState) {
        if index <= self.last_index {
            return;
        }
        if self.is_replayed(index) {
            // Bounded by the log since the last snapshot.
            self.replayed += 1;
        } else {
            self.command_bytes += size_of_command(&command);
        }
        if self.events.len() >= limits::CONSENSUS_EVENTS_MAX + self.replayed
            || self.command_bytes > limits::CONSENSUS_EVENTS_BYTES_MAX
        {
            return self.replace_state(index, after);
        }
        self.events.push_back(ConsensusEvent::Committed(LogIndex(index), command));
        self.advance(index, after);
    }

    /// Queues a whole state, which replaces the queued commands.
    pub(crate) fn replace_state(&mut self, index: u64, state: &ClusterState) {
        if index <= self.last_index {
            return;
        }
        let is_retained = |event: &ConsensusEvent| {
            matches!(event, ConsensusEvent::Leadership(_) | ConsensusEvent::ProposalResult(..))
        };
        self.events.retain(is_retained);
        (self.command_bytes, self.replayed) = (0, 0);
        let jumped = ConsensusEvent::Snapshot(LogIndex(index), Box::new(state.clone()));
        // Bounded by one, because earlier states were just removed. It goes first because it
        // includes the commands of the queued results.
        self.events.push_front(jumped);
        self.advance(index, state);
    }

    /// Queues a change of leadership. Returns whether it is a change.
    pub(crate) fn set_leadership(&mut self, leadership: Leadership) -> bool {
        if self.leadership == leadership {
            return false;
        }
        self.leadership = leadership;
        let is_leadership = |event: &ConsensusEvent| matches!(event, ConsensusEvent::Leadership(_));
        let first = self.events.iter().position(is_leadership);
        let last = self.events.iter().rposition(is_leadership);
        if let (Some(first), Some(last)) = (first, last)
            && first < last
        {
            self.events.remove(last);
            if self.events[first] == ConsensusEvent::Leadership(leadership) {
                return true;
            }
        }
        // Bounded by two: the first unread change, which may be a loss of leadership, and the
        // latest.
        self.events.push_back(ConsensusEvent::Leadership(leadership));
        self.wake();
        true
    }

    /// Queues the outcome of a proposal that was committed at `index`.
    pub(crate) fn complete(&mut self, index: u64, proposal: ProposalId, outcome: CommandResult) {
        // Bounded by the pending proposals.
        self.early_results.entry(index).or_default().push((proposal, outcome));
        self.release();
    }

    /// Queues the failure of a proposal that is not known to be committed.
    pub(crate) fn refuse(&mut self, proposal: ProposalId, why: NotCommitted) {
        // Bounded by the pending proposals.
        self.events.push_back(ConsensusEvent::ProposalResult(proposal, Err(why)));
        self.wake();
    }

    /// Reports the proposals that wait for their command as unknown, because this node cannot deliver it.
    pub(crate) fn abandon_early_results(&mut self) {
        let waiting = std::mem::take(&mut self.early_results);
        for (proposal, _) in waiting.into_values().flatten() {
            self.refuse(proposal, NotCommitted::Unknown);
        }
    }

    /// Records that commands up to `index` are queued, and releases their results.
    fn advance(&mut self, index: u64, after: &ClusterState) {
        let with_generation = |founding| (founding, after.generation());
        self.founding = after.parameters().map(with_generation);
        self.last_index = index;
        self.release();
    }

    /// Takes the next event.
    pub(crate) fn next(&mut self) -> Option<ConsensusEvent> {
        let event = self.events.pop_front()?;
        if let ConsensusEvent::Committed(index, command) = &event {
            if self.is_replayed(index.0) {
                self.replayed -= 1;
            } else {
                self.command_bytes -= size_of_command(command);
            }
        }
        Some(event)
    }

    /// Ready when the queue is not empty.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.events.is_empty() {
            return Poll::Ready(());
        }
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// The cluster's founding record and generation, once it is founded.
    pub(crate) fn founding(&self) -> Option<(ClusterParameters, u32)> {
        self.founding
    }

    fn release(&mut self) {
        while let Some(first) = self.early_results.first_entry()
            && *first.key() <= self.last_index
        {
            for (proposal, outcome) in first.remove() {
                // Bounded by the pending proposals.
                self.events.push_back(ConsensusEvent::ProposalResult(proposal, Ok(outcome)));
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

fn size_of_command(command: &ClusterCommand) -> usize {
    let bytes = bincode::serialized_size(command).unwrap_or_default();
    usize::try_from(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::slots::SlotCount;
    use rollcall_meta_core::cluster::ClusterId;
    use rollcall_protocol::model::names::NodeId;

    use super::*;

    fn command(index: u64) -> ClusterCommand {
        ClusterCommand::Bootstrap { cluster: ClusterId(index), slots: SlotCount::new(16) }
    }

    fn commit(queue: &mut ConsensusEventQueue, index: u64) {
        queue.commit(index, command(index), &ClusterState::default());
    }

    fn all(queue: &mut ConsensusEventQueue) -> Vec<ConsensusEvent> {
        std::iter::from_fn(|| queue.next()).collect()
    }

    #[test]
    fn a_result_waits_for_its_command() {
        let mut queue = ConsensusEventQueue::default();
        let outcome = ClusterState::default().apply(command(1));

        queue.complete(2, ProposalId(7), outcome.clone());
        commit(&mut queue, 1);
        assert_eq!(all(&mut queue), [ConsensusEvent::Committed(LogIndex(1), command(1))]);
        commit(&mut queue, 2);

        let event = [
            ConsensusEvent::Committed(LogIndex(2), command(2)),
            ConsensusEvent::ProposalResult(ProposalId(7), Ok(outcome)),
        ];
        assert_eq!(all(&mut queue), event);
    }

    #[test]
    fn a_log_that_is_applied_again_is_not_delivered_again() {
        let mut queue = ConsensusEventQueue::default();
        (1..=3).for_each(|index| commit(&mut queue, index));

        queue.replace_state(2, &ClusterState::default());
        (3..=4).for_each(|index| commit(&mut queue, index));

        let committed = |index| ConsensusEvent::Committed(LogIndex(index), command(index));
        assert_eq!(all(&mut queue), [1, 2, 3, 4].map(committed));
    }

    #[test]
    fn a_long_log_is_replayed_command_by_command() {
        let (mut queue, end) = (ConsensusEventQueue::default(), 2 * limits::CONSENSUS_EVENTS_MAX);
        queue.on_log_opened(end as u64);

        (1..=end + 1).for_each(|index| commit(&mut queue, index as u64));

        assert_eq!(all(&mut queue).len(), end + 1);
    }

    #[test]
    fn an_abandoned_proposal_has_one_result() {
        let mut queue = ConsensusEventQueue::default();
        queue.complete(1, ProposalId(7), ClusterState::default().apply(command(1)));

        queue.abandon_early_results();
        commit(&mut queue, 1);

        let events = [
            ConsensusEvent::ProposalResult(ProposalId(7), Err(NotCommitted::Unknown)),
            ConsensusEvent::Committed(LogIndex(1), command(1)),
        ];
        assert_eq!(all(&mut queue), events);
    }

    #[test]
    fn a_slow_consumer_gets_the_whole_state_and_all_results() {
        let mut queue = ConsensusEventQueue::default();
        queue.refuse(ProposalId(1), NotCommitted::Busy);
        for index in 1..=limits::CONSENSUS_EVENTS_MAX as u64 {
            commit(&mut queue, index);
        }

        let event = all(&mut queue);

        let last = LogIndex(limits::CONSENSUS_EVENTS_MAX as u64);
        let jumped = ConsensusEvent::Snapshot(last, Box::default());
        let refused = ConsensusEvent::ProposalResult(ProposalId(1), Err(NotCommitted::Busy));
        assert_eq!(event, [jumped, refused]);
    }

    #[test]
    fn even_a_short_loss_of_leadership_is_reported() {
        let (mut queue, leads) = (ConsensusEventQueue::default(), Leadership::Leader { term: 3 });
        queue.set_leadership(leads);
        assert_eq!(all(&mut queue), [ConsensusEvent::Leadership(leads)]);

        for _ in 0..3 {
            queue.set_leadership(Leadership::NoLeader);
            queue.set_leadership(Leadership::Follower(NodeId(1)));
            queue.set_leadership(leads);
        }

        let event = [Leadership::NoLeader, leads].map(ConsensusEvent::Leadership);
        assert_eq!(all(&mut queue), event);
    }
}
