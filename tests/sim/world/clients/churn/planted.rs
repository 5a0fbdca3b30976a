//! Plausible bugs that the world plants by tampering with messages. Those between a session and an
//! owner are planted by the shard's observer.
//!
//! One bug is enabled at a time, and an invariant must catch it. This tests the simulator itself.

use rollcall_core::session::Event;
use rollcall_core::session::core_message::{CoreMessage, ToHome};
use rollcall_core::worker::SiblingMessage;
use rollcall_protocol::model::disk::{DiskOperation, DiskQueue};
use rollcall_protocol::model::names::CoreId;

use super::ConnectionKey;
use crate::world::journals::JournalDisk;
use crate::world::nodes::SimWorld;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// Closing an old connection removes what its client registered on the next one.
    LateCloseRemovesNewHolder,
    /// An event of a closed connection is applied to the next connection in its slot.
    ReusedSlot,
    /// A late snapshot replaces newer content.
    SnapshotAnsweredLate,
    /// Every acknowledgement is applied to the latest push.
    OldAcknowledgementCounts,
    /// The close of a connection overtakes its registrations.
    ChannelReordersCloseAndRegister,
    /// Closing a connection removes its publishers although the node is draining.
    DrainRemoves,
    /// A registration of the same version on a new connection is ignored.
    EqualVersionIgnored,
    /// A notice is applied although the one before it was lost.
    LostNoticeUnnoticed,
    /// An older registration revives a removed publisher.
    TombstoneMissing,
    /// A tombstone blocks all later registrations, whatever their timestamps, and the client is not
    /// told.
    TombstoneForbidsTooMuch,
    /// Closing a connection removes a publisher that another connection of the session also claims.
    SuccessorForgotten,
    /// A duplicate of an old registration is applied again.
    DuplicateAppliedTwice,
    /// A notice lacks one of its changes.
    PushWithoutOnePublisher,
    /// A registration is confirmed although the owner never got it.
    AnsweredWithoutOwner,
    /// A push goes to the wrong connection.
    PushToAnother,
    /// The owner sends no notice of a change.
    NoticeNeverSent,
    /// A journal write is reported as done before the kernel has it.
    WriteAnsweredEarly,
    /// Recovery ignores the version limit.
    VersionLimitForgotten,
    /// Recovered publishers get no grace period.
    GraceForgotten,
    /// Any client that knows a registration id can unregister it.
    AnybodyUnregisters,
}

impl SimWorld {
    pub(in crate::world) fn is_planted(&self, bug: PlantedBug) -> bool {
        self.planted == Some(bug)
    }

    /// Delivers the old registrations that a planted bug has scheduled.
    pub(super) fn replay_old_registrations(&mut self) {
        let now = self.now.monotonic;
        for core in self.processes.iter_mut().flatten().flat_map(|it| &mut it.workers) {
            while let Some(observer) = &mut core.engine.observer.shard
                && let Some(index) = observer.replays.iter().position(|(at, _)| *at <= now)
            {
                let (_, event) = observer.replays.remove(index);
                core.wake().engine.handle_data_event(event);
            }
        }
    }

    /// Makes a write only create its file. The data is written with the next write.
    pub(in crate::world) fn withhold_write(
        &mut self,
        node: usize,
        core: CoreId,
        operation: &mut DiskOperation,
    ) {
        let now = self.now.monotonic;
        let JournalDisk { disk, unwritten, .. } = &mut self.core_mut(node, core).disk;
        if let Some(earlier) = unwritten.replace(operation.clone()) {
            disk.submit(0, now, DiskQueue::Foreground, earlier);
            disk.finish(0);
        }
        if let DiskOperation::Write { bytes, .. } = operation {
            bytes.clear();
        }
    }

    pub(super) fn tamper_with_event(&self, node: usize, event: &mut Event) {
        if self.is_planted(PlantedBug::ReusedSlot)
            && let Event::Acknowledged { connect_id, .. }
            | Event::Sent { connect_id, .. }
            | Event::Closed { connect_id, .. } = event
        {
            *connect_id = self.core(node, connect_id.core).bolt.latest_in(connect_id.slot);
        }
    }

    pub(in crate::world) fn tamper_with_core_message(
        &self,
        node: usize,
        message: &mut SiblingMessage,
    ) {
        if self.is_planted(PlantedBug::LateCloseRemovesNewHolder)
            && let SiblingMessage::Session(CoreMessage::ToHome(ToHome::Closed {
                connect_id, ..
            })) = message
            && let Some(closed) =
                self.churn.connections.get(&ConnectionKey { node, connect_id: *connect_id })
            && let Some(newest) =
                self.churn.clients[closed.client].connection.filter(|it| it.node == node)
        {
            *connect_id = newest.connect_id;
        }
    }

    pub(in crate::world) fn tamper_with_batch(&self, batch: &mut [SiblingMessage]) {
        if self.is_planted(PlantedBug::ChannelReordersCloseAndRegister) {
            batch.sort_by_key(|it| {
                !matches!(it, SiblingMessage::Session(CoreMessage::ToHome(ToHome::Closed { .. })))
            });
        }
    }

    pub(super) fn tamper_with_target(&mut self, key: ConnectionKey) -> ConnectionKey {
        if !self.is_planted(PlantedBug::PushToAnother) || !self.random.chance(50) {
            return key;
        }
        let others = self.churn.connections.iter();
        let mut others = others.filter(|(other, one)| **other != key && one.ended.is_none());
        others.next().map_or(key, |(&other, _)| other)
    }

    pub(super) fn tamper_with_acknowledgement(
        &mut self,
        key: ConnectionKey,
        request_id: u32,
    ) -> u32 {
        if !self.is_planted(PlantedBug::OldAcknowledgementCounts) {
            return request_id;
        }
        let connection = self.churn.connections.get(&key);
        let newest = connection.and_then(|connection| connection.sent.last());
        newest.copied().unwrap_or(request_id)
    }
}
