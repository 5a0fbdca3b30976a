//! Fencing of peer messages: accept, drop, refuse as stale, or hold until a newer slot table
//! arrives.
//!
//! The decision uses the slot's epoch and the incarnations in the receiver's table. The table
//! version only shows which side is behind. Most tables do not change a given slot, so refusing
//! messages by table version would leave subscribers stale forever.

use crate::peer_message::{PeerMessage, PeerPayload};
use crate::slots::{SlotRow, SlotTable};
use rollcall_protocol::model::names::{Incarnation, NodeId};

/// What to do with a peer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceVerdict {
    /// Process the message.
    Accepted,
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
    pub table: &'a SlotTable,
    /// The receiving node.
    pub me: NodeId,
    /// The incarnation of the receiver's session.
    pub incarnation: Incarnation,
}

impl Fence<'_> {
    /// Decides what to do with a message from the node `from`.
    pub fn check(&self, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        let Some(row) = self.table.find_row(message.slot) else {
            return FenceVerdict::Dropped;
        };
        match &message.content {
            PeerPayload::ToData(_) | PeerPayload::Resync(_) => {
                self.check_at_owner(row, from, message)
            }
            PeerPayload::Digests(digests) if digests.is_only_for(message.slot) => {
                self.check_at_owner(row, from, message)
            }
            PeerPayload::Digests(_) => self.check_digests(from, message),
            PeerPayload::ToSession(_) | PeerPayload::ResyncRequest => {
                self.check_at_session(row, from, message)
            }
            PeerPayload::MemoryStatus { .. } => self.check_member(from, message),
            PeerPayload::ToReplica(_) | PeerPayload::Resume(_) | PeerPayload::Deadlines(_) => {
                self.check_at_replica(row, from, message)
            }
            PeerPayload::ReplicaAck { .. } | PeerPayload::ReplicaGap(_) => {
                self.check_from_replica(row, from, message)
            }
            // They change no list, but must not overtake the entries that a replica holds.
            PeerPayload::Causes(_)
                if row.owner != self.me
                    && self.check_at_replica(row, from, message) == FenceVerdict::Held =>
            {
                FenceVerdict::Held
            }
            PeerPayload::Causes(_) => FenceVerdict::Accepted,
            PeerPayload::Sealed { .. } => self.check_seal(row, from, message),
            PeerPayload::RecoveryRequest { .. } => {
                self.check_at_previous_replica(row, from, message)
            }
            PeerPayload::RecoveryResponse(..) => self.check_from_replica(row, from, message),
            // It changes nothing, and the session fences the response.
            PeerPayload::CopyRequest(_) => FenceVerdict::Accepted,
            PeerPayload::CopyResponse(list)
                if self.table.slot_of(&list.data_info_id) != message.slot =>
            {
                FenceVerdict::Dropped
            }
            PeerPayload::CopyResponse(_) => self.check_copy(row, from, message),
            // A date is a ticket whichever owner has issued it.
            PeerPayload::LeaseDates(_) => FenceVerdict::Accepted,
            // The engine expands these before they get here.
            PeerPayload::RetainedEntries { .. } => FenceVerdict::Dropped,
        }
    }

    fn check_at_owner(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        let is_alive = self.table.session(from) == Some(message.incarnation);
        if message.epoch < row.epoch {
            return FenceVerdict::Refused;
        }
        if is_alive && message.epoch == row.epoch && row.owner == self.me {
            FenceVerdict::Accepted
        } else if self.is_behind(message) {
            FenceVerdict::Held
        } else {
            FenceVerdict::Refused
        }
    }

    /// Digests cover many slots, so they are useful only if both sides have the same table.
    fn check_digests(&self, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        let is_alive = self.table.session(from) == Some(message.incarnation);
        if is_alive && message.table_version == self.table.version() {
            FenceVerdict::Accepted
        } else {
            FenceVerdict::Dropped
        }
    }

    /// A message about its sender needs no epoch.
    fn check_member(&self, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        match self.table.node(from) {
            Some(node) if node.incarnation == message.incarnation => FenceVerdict::Accepted,
            _ => FenceVerdict::Dropped,
        }
    }

    fn check_at_session(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        if message.incarnation != self.incarnation || message.epoch < row.epoch {
            return FenceVerdict::Dropped;
        }
        if message.epoch == row.epoch && from == row.owner {
            FenceVerdict::Accepted
        } else if self.is_behind(message) {
            FenceVerdict::Held
        } else {
            FenceVerdict::Dropped
        }
    }

    /// A node that lags behind the slot's epoch may have missed changes.
    fn check_copy(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        let is_current = message.incarnation == self.incarnation && message.epoch >= row.epoch;
        if is_current && row.holders().any(|node| node == from) {
            FenceVerdict::Accepted
        } else {
            FenceVerdict::Dropped
        }
    }

    fn check_at_replica(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        let follows =
            message.epoch == row.epoch && from == row.owner && row.has_replica_on(self.me);
        let is_valid = follows || self.is_from_previous_owner(row, from, message);
        self.accept_if(is_valid, row, message)
    }

    fn check_from_replica(
        &self,
        row: &SlotRow,
        from: NodeId,
        message: &PeerMessage,
    ) -> FenceVerdict {
        let node = self.table.node(from);
        let is_alive = node.is_some_and(|node| node.incarnation == message.incarnation);
        // In a planned move, the previous owner waits until the new owner has all its data.
        let is_mine = message.epoch == row.epoch && row.owner == self.me
            || message.epoch.next() == row.epoch && row.handoff_from == Some(self.me);
        self.accept_if(is_alive && is_mine, row, message)
    }

    fn check_seal(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> FenceVerdict {
        if row.awaits_sessions() && message.epoch == row.epoch {
            return self.check_from_replica(row, from, message);
        }
        self.accept_if(self.is_from_previous_owner(row, from, message), row, message)
    }

    fn check_at_previous_replica(
        &self,
        row: &SlotRow,
        from: NodeId,
        message: &PeerMessage,
    ) -> FenceVerdict {
        let is_from_owner = message.epoch == row.epoch && from == row.owner;
        self.accept_if(is_from_owner && row.has_previous_replica_on(self.me), row, message)
    }

    /// Accepts a valid message. An invalid one is held if a newer table could make it valid.
    fn accept_if(&self, is_valid: bool, row: &SlotRow, message: &PeerMessage) -> FenceVerdict {
        if is_valid {
            FenceVerdict::Accepted
        } else if message.epoch >= row.epoch && self.is_behind(message) {
            FenceVerdict::Held
        } else {
            FenceVerdict::Dropped
        }
    }

    fn is_from_previous_owner(&self, row: &SlotRow, from: NodeId, message: &PeerMessage) -> bool {
        let is_last = message.epoch.next() == row.epoch;
        is_last && row.owner == self.me && row.handoff_from == Some(from)
    }

    /// Returns whether the sender has a newer table than the receiver.
    fn is_behind(&self, message: &PeerMessage) -> bool {
        message.table_version > self.table.version()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::{ToSession, Token};
    use crate::link::Roles;
    use crate::replication::{Position, ReplicationGap, ToReplica};
    use crate::resync::Resync;
    use crate::slots::{
        Epoch, NodeState, SessionNode, Slot, SlotFollower, SlotTableNode, TableVersion,
    };

    const ME: NodeId = NodeId(1);
    const OWNER: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);
    /// A slot that `ME` owns, with `OWNER` as first replica.
    const MINE: Slot = Slot(0);
    /// A slot that `OWNER` owns and `ME` replicates.
    const REPLICATED: Slot = Slot(1);
    /// A slot that `OWNER` owns and `ME` does not replicate.
    const UNRELATED: Slot = Slot(2);
    /// A slot that `OTHER` hands over to `ME`.
    const HANDED_OVER: Slot = Slot(3);
    const EPOCH: Epoch = Epoch(7);
    const OLDER: Epoch = Epoch(6);
    const NEWER: Epoch = Epoch(8);
    const PRESENT: TableVersion = table_version(10);
    const LATER: TableVersion = table_version(11);
    const EARLIER: TableVersion = table_version(9);

    const fn table_version(number: u64) -> TableVersion {
        TableVersion { generation: 0, number }
    }

    fn incarnation(node: NodeId) -> Incarnation {
        Incarnation(node.0 * 100)
    }

    fn table() -> SlotTable {
        let nodes = [ME, OWNER, OTHER].map(|id| SlotTableNode {
            id,
            incarnation: incarnation(id),
            roles: Roles { session: true, data: true, meta: true },
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        });
        let sessions = [ME, OWNER].map(|node| SessionNode { node, incarnation: incarnation(node) });
        let mut rows = [ME, OWNER, OWNER, ME]
            .map(|owner| SlotRow { epoch: EPOCH, ..SlotRow::owned_by(owner) });
        rows[0].first_replica = Some(OWNER);
        rows[1].followers.push(SlotFollower { node: ME, since: PRESENT, is_learner: true });
        rows[3].handoff_from = Some(OTHER);
        SlotTable::new(PRESENT, nodes.into(), sessions.into(), rows.into())
    }

    fn verdict_for(
        from: NodeId,
        slot: Slot,
        slot_epoch: Epoch,
        version: TableVersion,
        content: PeerPayload,
    ) -> FenceVerdict {
        verdict_for_incarnation(from, incarnation(from), slot, slot_epoch, version, content)
    }

    fn verdict_for_incarnation(
        from: NodeId,
        sender_incarnation: Incarnation,
        slot: Slot,
        slot_epoch: Epoch,
        version: TableVersion,
        content: PeerPayload,
    ) -> FenceVerdict {
        let fence = Fence { table: &table(), me: ME, incarnation: incarnation(ME) };
        let message = PeerMessage {
            slot,
            epoch: slot_epoch,
            incarnation: sender_incarnation,
            table_version: version,
            content,
        };
        fence.check(from, &message)
    }

    fn resync() -> PeerPayload {
        PeerPayload::Resync(Resync::default())
    }

    fn done() -> PeerPayload {
        PeerPayload::ToSession(ToSession::Done { token: Token(1), refused: None })
    }

    fn entries() -> PeerPayload {
        PeerPayload::ToReplica(ToReplica::Entries {
            attempt: 0,
            after: Position(1),
            to: Position(2),
            entries: Vec::new(),
            lease_dates: crate::lease::SlotDates::default(),
        })
    }

    fn ack() -> PeerPayload {
        PeerPayload::ReplicaAck { attempt: 0, position: Position(2) }
    }

    fn sealed() -> PeerPayload {
        PeerPayload::Sealed { position: Position(2) }
    }

    #[test]
    fn an_owner_accepts_a_live_session_whatever_its_table_version() {
        for version in [EARLIER, PRESENT, LATER] {
            assert_eq!(verdict_for(OWNER, MINE, EPOCH, version, resync()), FenceVerdict::Accepted);
        }
    }

    #[test]
    fn a_session_that_is_behind_is_refused() {
        assert_eq!(verdict_for(OWNER, MINE, OLDER, EARLIER, resync()), FenceVerdict::Refused);
        assert_eq!(verdict_for(OWNER, UNRELATED, EPOCH, PRESENT, resync()), FenceVerdict::Refused);
    }

    #[test]
    fn a_dead_session_is_refused_and_one_that_is_not_known_yet_waits() {
        let dead = Incarnation(5);
        for (version, verdict) in [(PRESENT, FenceVerdict::Refused), (LATER, FenceVerdict::Held)] {
            let actual = verdict_for_incarnation(OWNER, dead, MINE, EPOCH, version, resync());
            assert_eq!(actual, verdict, "{version:?}");
        }
        assert_eq!(verdict_for(OTHER, MINE, EPOCH, EARLIER, resync()), FenceVerdict::Refused);
    }

    #[test]
    fn a_message_of_a_later_epoch_waits_for_its_table() {
        for content in [resync(), entries(), ack(), sealed()] {
            let verdict = verdict_for(OWNER, MINE, NEWER, LATER, content);
            assert_eq!(verdict, FenceVerdict::Held);
        }
        let answer =
            verdict_for_incarnation(OWNER, incarnation(ME), REPLICATED, NEWER, LATER, done());
        assert_eq!(answer, FenceVerdict::Held);
    }

    #[test]
    fn a_session_accepts_its_owners_responses_to_its_current_incarnation() {
        let check = |epoch, sender| {
            verdict_for_incarnation(OWNER, sender, UNRELATED, epoch, EARLIER, done())
        };

        assert_eq!(check(EPOCH, incarnation(ME)), FenceVerdict::Accepted);
        assert_eq!(check(OLDER, incarnation(ME)), FenceVerdict::Dropped);
        assert_eq!(check(EPOCH, Incarnation(5)), FenceVerdict::Dropped);
        let other =
            verdict_for_incarnation(OTHER, incarnation(ME), UNRELATED, EPOCH, PRESENT, done());
        assert_eq!(other, FenceVerdict::Dropped);
    }

    #[test]
    fn a_replica_accepts_only_its_slots_owner() {
        let check =
            |slot, slot_epoch, version| verdict_for(OWNER, slot, slot_epoch, version, entries());

        assert_eq!(check(REPLICATED, EPOCH, EARLIER), FenceVerdict::Accepted);
        assert_eq!(check(REPLICATED, OLDER, EARLIER), FenceVerdict::Dropped);
        assert_eq!(check(UNRELATED, EPOCH, PRESENT), FenceVerdict::Dropped);
        assert_eq!(check(UNRELATED, EPOCH, LATER), FenceVerdict::Held);
        assert_eq!(check(MINE, EPOCH, EARLIER), FenceVerdict::Dropped);
    }

    #[test]
    fn the_next_owner_follows_the_last_up_to_its_seal() {
        for content in [entries(), sealed()] {
            let check =
                |from, epoch| verdict_for(from, HANDED_OVER, epoch, PRESENT, content.clone());
            assert_eq!(check(OTHER, OLDER), FenceVerdict::Accepted);
            assert_eq!(check(OWNER, OLDER), FenceVerdict::Dropped);
            assert_eq!(check(OTHER, EPOCH), FenceVerdict::Dropped);
        }
        assert_eq!(verdict_for(OWNER, MINE, OLDER, PRESENT, sealed()), FenceVerdict::Dropped);
    }

    #[test]
    fn a_replicas_messages_count_only_for_its_current_incarnation() {
        let lost = || PeerPayload::ReplicaGap(ReplicationGap { attempt: 0 });
        for content in [ack(), lost()] {
            let check = |sender, slot_epoch, version| {
                verdict_for_incarnation(OWNER, sender, MINE, slot_epoch, version, content.clone())
            };
            assert_eq!(check(incarnation(OWNER), EPOCH, PRESENT), FenceVerdict::Accepted);
            assert_eq!(check(incarnation(OWNER), OLDER, PRESENT), FenceVerdict::Dropped);
            assert_eq!(check(Incarnation(5), EPOCH, PRESENT), FenceVerdict::Dropped);
            assert_eq!(check(Incarnation(5), EPOCH, LATER), FenceVerdict::Held);
        }
    }

    #[test]
    fn a_message_about_a_slot_outside_the_table_is_dropped() {
        for slot in [Slot(4), Slot(64), Slot(u16::MAX)] {
            for content in [resync(), done(), entries()] {
                assert_eq!(verdict_for(OWNER, slot, EPOCH, LATER, content), FenceVerdict::Dropped);
            }
        }
    }

    #[test]
    fn the_largest_epoch_is_not_mistaken_for_a_predecessor() {
        let largest = Epoch(u64::MAX);

        assert_eq!(
            verdict_for(OTHER, HANDED_OVER, largest, PRESENT, entries()),
            FenceVerdict::Dropped
        );
    }
}
