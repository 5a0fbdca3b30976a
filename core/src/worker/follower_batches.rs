//! Holds back the changes for asynchronous followers, so that they share a network packet with other messages.
//!
//! Waking a node costs more than applying a change there, and no response or push waits for these followers. Held
//! messages leave with the core's next other [`PeerMessage`] to their node, in their order, or when the period ends.

use std::sync::Arc;

use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::SlotTable;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;
use smallvec::SmallVec;

use crate::limits;

type AddressedMessage = (NodeId, Box<PeerMessage>);

/// The messages that a core has not passed to its links yet.
#[derive(Debug, Default)]
pub(super) struct FollowerBatches {
    table: Option<Arc<SlotTable>>,
    /// At most [`limits::FOLLOWER_BATCH_MESSAGES_MAX`].
    held: Vec<AddressedMessage>,
    period_ends_at: Instant,
    /// Nothing is held before this time.
    paused_until: Instant,
}

impl FollowerBatches {
    /// Takes a slot table, and pauses, because further tables may move slots. A follower that has such a table
    /// drops the late changes of the previous owner, and needs a snapshot instead.
    pub(super) fn set_table(&mut self, now: Instant, table: &Arc<SlotTable>) {
        self.table = Some(Arc::clone(table));
        self.pause(now);
    }

    /// Releases the held messages in this turn, and holds none for a while.
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = now + limits::FOLLOWER_BATCH_PAUSE;
    }

    /// When the held messages must leave.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        (!self.held.is_empty()).then_some(self.period_ends_at)
    }

    /// Removes the messages of a turn that may wait, and adds the held ones that are due.
    ///
    /// The first messages of a period all leave, so a quiet cluster needs no timer.
    pub(super) fn exchange(&mut self, now: Instant, messages: &mut Vec<AddressedMessage>) {
        let count = self.held.len() + messages.len();
        if count == 0 {
            return;
        }
        let is_full = count > limits::FOLLOWER_BATCH_MESSAGES_MAX;
        if self.period_ends_at <= now || is_full || now < self.paused_until {
            self.period_ends_at = now.next_multiple_of(limits::CLUSTER_BATCH_PERIOD);
            messages.splice(..0, self.held.drain(..));
        } else if !messages.is_empty() {
            let urgent = messages.iter().filter(|(node, message)| !self.may_wait(*node, message));
            let woken: SmallVec<NodeId, 8> = urgent.map(|(node, _)| *node).collect();
            self.held.append(messages);
            messages.extend(self.held.extract_if(.., |(node, _)| woken.contains(node)));
        }
    }

    fn may_wait(&self, node: NodeId, message: &PeerMessage) -> bool {
        let is_change = matches!(
            message.content,
            PeerPayload::ToReplica(ToReplica::Entries { .. })
                | PeerPayload::RetainedEntries { .. }
                | PeerPayload::Causes(_)
        );
        let row = self.table.as_ref().and_then(|it| it.find_row(message.slot));
        is_change && row.is_some_and(|it| it.asynchronous_follower(node).is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_cluster::replication::Position;
    use rollcall_cluster::slots::{Epoch, Slot, SlotFollower, SlotRow, TableVersion};
    use rollcall_protocol::model::names::Incarnation;

    use super::*;

    const FIRST_REPLICA: NodeId = NodeId(2);
    const LEARNER: NodeId = NodeId(3);
    const FOLLOWER: NodeId = NodeId(4);
    const START: Instant = Instant(60_000_000_000);

    fn table() -> Arc<SlotTable> {
        let version = TableVersion::default();
        let follower = |node| SlotFollower { node, since: version, is_learner: node == LEARNER };
        let row = SlotRow {
            first_replica: Some(FIRST_REPLICA),
            followers: [LEARNER, FOLLOWER].map(follower).into(),
            ..SlotRow::owned_by(NodeId(1))
        };
        Arc::new(SlotTable::new(version, Vec::new(), Vec::new(), vec![row; 2]))
    }

    /// The number of a message travels as its epoch.
    fn message(node: NodeId, number: u64, content: PeerPayload) -> AddressedMessage {
        let message = PeerMessage {
            incarnation: Incarnation(1),
            table_version: TableVersion::default(),
            epoch: Epoch(number),
            slot: Slot(0),
            content,
        };
        (node, Box::new(message))
    }

    fn change(node: NodeId, number: u64) -> AddressedMessage {
        let (after, to) = (Position(number), Position(number + 1));
        let entries = ToReplica::Entries {
            attempt: 1,
            after,
            to,
            entries: Vec::new(),
            lease_dates: Default::default(),
        };
        message(node, number, PeerPayload::ToReplica(entries))
    }

    fn sent(
        batches: &mut FollowerBatches,
        now: Instant,
        messages: impl IntoIterator<Item = AddressedMessage>,
    ) -> Vec<u64> {
        let mut messages = Vec::from_iter(messages);
        batches.exchange(now, &mut messages);
        messages.iter().map(|(_, it)| it.epoch.0).collect()
    }

    /// A core that has sent change 0 to the follower, and holds change 1.
    fn holding() -> FollowerBatches {
        let mut batches = FollowerBatches::default();
        batches.set_table(Instant::default(), &table());
        assert_eq!(sent(&mut batches, START, [change(FOLLOWER, 0)]), [0]);
        assert_eq!(batches.next_timeout(), None);
        assert!(sent(&mut batches, START, [change(FOLLOWER, 1)]).is_empty());
        batches
    }

    #[test]
    fn changes_wait_until_the_period_ends_unless_the_owner_waits_for_their_node() {
        let mut batches = holding();
        let changes = [change(FIRST_REPLICA, 2), change(FOLLOWER, 3), change(LEARNER, 4)];
        assert_eq!(sent(&mut batches, START, changes), [2, 4]);

        let ends_at = START + limits::CLUSTER_BATCH_PERIOD;
        assert_eq!(batches.next_timeout(), Some(ends_at));
        assert!(sent(&mut batches, ends_at - Duration::from_nanos(1), []).is_empty());
        assert_eq!(sent(&mut batches, ends_at, []), [1, 3]);
        assert_eq!(batches.next_timeout(), None);
    }

    #[test]
    fn another_message_takes_the_changes_for_its_node_along_in_order() {
        let mut batches = holding();
        let messages = [message(FOLLOWER, 2, PeerPayload::ResyncRequest), change(FOLLOWER, 3)];

        assert_eq!(sent(&mut batches, START, messages), [1, 2, 3]);
    }

    #[test]
    fn a_full_batch_leaves_at_once() {
        let mut batches = holding();
        let last = limits::FOLLOWER_BATCH_MESSAGES_MAX as u64 + 1;

        let numbers = sent(&mut batches, START, (2..=last).map(|it| change(FOLLOWER, it)));

        assert_eq!(numbers, Vec::from_iter(1..=last));
    }

    #[test]
    fn nothing_is_held_for_a_while_after_a_new_table() {
        let mut batches = holding();

        batches.set_table(START, &table());

        assert_eq!(sent(&mut batches, START, []), [1]);
        assert_eq!(sent(&mut batches, START, [change(FOLLOWER, 2)]), [2]);
        let later = START + limits::FOLLOWER_BATCH_PAUSE;
        assert_eq!(sent(&mut batches, later, [change(FOLLOWER, 3)]), [3]);
        assert!(sent(&mut batches, later, [change(FOLLOWER, 4)]).is_empty());
    }
}
