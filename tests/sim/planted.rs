//! Plausible bugs that the world plants by tampering with messages. Those between a session and an
//! owner are planted by the shard's observer.
//!
//! One bug is enabled at a time, and an invariant must catch it. This tests the simulator itself.

use rollcall_core::data::journal::{self, DiskOperation};
use rollcall_core::session::Event;
use rollcall_core::session::core_message::{CoreMessage, ToHome};

use crate::disk::DiskResult;
use crate::world::{ConnectionKey, SimWorld};

/// A planted bug.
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
    pub(crate) fn is_planted(&self, bug: PlantedBug) -> bool {
        self.planted == Some(bug)
    }

    /// Delivers the old registrations that a planted bug has scheduled for this core.
    pub(crate) fn replay(&mut self, core: usize) {
        let now = self.now.monotonic;
        let engine = self.engine(core);
        let replays = &mut engine.observer.replays;
        let due: Vec<_> = replays.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, event) in due {
            engine.handle_data_event(event);
        }
    }

    /// Reports a write as done at once, but only creates the file. The data is written with the
    /// next write.
    pub(crate) fn answer_early(&mut self, core: usize, number: usize, operation: DiskOperation) {
        let now = self.now.monotonic;
        let mut file_only = operation.clone();
        let mut buffer = Vec::new();
        if let DiskOperation::Write { bytes, .. } = &mut file_only {
            buffer = std::mem::take(bytes);
        }
        let earlier = self.cores[core].unwritten.replace(operation);
        let disk = self.cores[core].disk_mut();
        for done in earlier.into_iter().chain([file_only]) {
            disk.submit(number, now, journal::DiskQueue::Foreground, done);
            disk.finish(number);
        }
        self.cores[core].early_result =
            Some(DiskResult { queue: journal::DiskQueue::Foreground, result: Ok(()), buffer });
    }

    pub(crate) fn tamper_with_event(&mut self, core: usize, mut event: Event) -> Option<Event> {
        if self.is_planted(PlantedBug::DrainRemoves) && matches!(event, Event::Draining) {
            return None;
        }
        if self.is_planted(PlantedBug::ReusedSlot)
            && let Event::Acknowledged { connect_id, .. }
            | Event::Sent { connect_id, .. }
            | Event::Closed { connect_id, .. } = &mut event
        {
            connect_id.generation = self.cores[core].generation(connect_id.slot);
        }
        Some(event)
    }

    pub(crate) fn tamper_with_core_message(
        &mut self,
        core: usize,
        message: CoreMessage,
    ) -> CoreMessage {
        match message {
            CoreMessage::ToHome(ToHome::Closed { mut connect_id, closed_by })
                if self.is_planted(PlantedBug::LateCloseRemovesNewHolder) =>
            {
                let node = self.node_of(core);
                let key = ConnectionKey { node, connect_id };
                let client = self.connections.get(&key).map(|one| one.client);
                let newest = client.and_then(|client| self.clients[client].connection);
                if let Some(newest) = newest.filter(|newest| newest.node == node) {
                    connect_id = newest.connect_id;
                }
                CoreMessage::ToHome(ToHome::Closed { connect_id, closed_by })
            }
            message => message,
        }
    }

    pub(crate) fn tamper_with_batch(&mut self, mut batch: Vec<CoreMessage>) -> Vec<CoreMessage> {
        if self.is_planted(PlantedBug::ChannelReordersCloseAndRegister) {
            let is_close = |message: &CoreMessage| {
                matches!(message, CoreMessage::ToHome(ToHome::Closed { .. }))
            };
            batch.sort_by_key(|message| !is_close(message));
        }
        batch
    }

    pub(crate) fn tamper_with_target(&mut self, key: ConnectionKey) -> ConnectionKey {
        if !self.is_planted(PlantedBug::PushToAnother) || !self.random.chance(50) {
            return key;
        }
        let others = self.connections.iter();
        let mut others = others.filter(|(other, one)| **other != key && one.ended.is_none());
        others.next().map_or(key, |(&other, _)| other)
    }

    pub(crate) fn tamper_with_acknowledgement(
        &mut self,
        key: ConnectionKey,
        request_id: u32,
    ) -> u32 {
        if !self.is_planted(PlantedBug::OldAcknowledgementCounts) {
            return request_id;
        }
        let connection = self.connections.get(&key);
        let newest = connection.and_then(|connection| connection.sent.last());
        newest.copied().unwrap_or(request_id)
    }
}
