//! Bugs that somebody could write one day, made in the world by tampering with what the machines say to each other.
//!
//! Each is switched on alone, and the invariants must find it: this is the test of the simulator itself.

use rollcall_core::data::journal::{self, Operation};
use rollcall_core::session::Event;
use rollcall_core::session::lane::{Lane, ToHome};

use crate::disk::Done;
use crate::world::{ConnectionKey, World};

/// One bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planted {
    /// The end of an old connection takes what its client holds on the next.
    LateCloseRemovesNewHolder,
    /// What is said of a connection counts for the next one in its slot.
    ReusedSlot,
    /// A snapshot that comes late replaces what is newer.
    SnapshotAnsweredLate,
    /// Any acknowledgement counts for the newest push.
    OldAcknowledgementCounts,
    /// The end of a connection overtakes its registrations.
    LaneReordersCloseAndRegister,
    /// The end of a connection removes although the node drains.
    DrainRemoves,
    /// A reconnect with an equal version is not noted.
    EqualVersionIgnored,
    /// A notice that does not fit is applied all the same.
    LostNoticeUnnoticed,
    /// An older registration revives what was removed.
    TombstoneMissing,
    /// A removal forbids all that comes later, whatever the clocks say, and nobody is told.
    TombstoneForbidsTooMuch,
    /// The end of a connection takes what another of its session claims.
    SuccessorForgotten,
    /// An old registration that comes twice is applied twice.
    DuplicateAppliedTwice,
    /// A change does not reach the view of a session.
    PushWithoutOnePublisher,
    /// A registration is confirmed that the owner never had.
    AnsweredWithoutOwner,
    /// A push goes to another connection.
    PushToAnother,
    /// A change that reached the owner is told to nobody.
    NoticeNeverSent,
    /// A write of the journal counts before the kernel has it.
    WriteAnsweredEarly,
    /// A start does not know which versions were given.
    CeilingForgotten,
    /// Publishers known from before a restart do not await their client.
    GraceForgotten,
    /// Whoever knows what a client calls its registration can take it back.
    AnybodyTakesBack,
}

impl World {
    pub(crate) fn is_planted(&self, bug: Planted) -> bool {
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

    /// The write counts at once, and is done when the next one comes; until then there is but the file.
    pub(crate) fn answer_early(&mut self, core: usize, number: usize, operation: Operation) {
        let now = self.now.monotonic;
        let mut file_only = operation.clone();
        let mut buffer = Vec::new();
        if let Operation::Write { bytes, .. } = &mut file_only {
            buffer = std::mem::take(bytes);
        }
        let earlier = self.cores[core].unwritten.replace(operation);
        let disk = self.cores[core].disk_mut();
        for done in earlier.into_iter().chain([file_only]) {
            disk.ask(number, now, journal::Lane::Turn, done);
            disk.finish(number);
        }
        self.cores[core].early = Some(Done {
            lane: journal::Lane::Turn,
            result: Ok(()),
            buffer,
        });
    }

    pub(crate) fn tamper_with_event(&mut self, core: usize, mut event: Event) -> Option<Event> {
        if self.is_planted(Planted::DrainRemoves) && matches!(event, Event::Draining) {
            return None;
        }
        if self.is_planted(Planted::ReusedSlot)
            && let Event::Acknowledged { connect_id, .. }
            | Event::Sent { connect_id, .. }
            | Event::Closed { connect_id, .. } = &mut event
        {
            connect_id.generation = self.cores[core].generation(connect_id.slot);
        }
        Some(event)
    }

    pub(crate) fn tamper_with_lane(&mut self, core: usize, message: Lane) -> Lane {
        match message {
            Lane::ToHome(ToHome::Closed {
                mut connect_id,
                ended_by,
            }) if self.is_planted(Planted::LateCloseRemovesNewHolder) => {
                let node = self.node_of(core);
                let key = ConnectionKey { node, connect_id };
                let client = self.connections.get(&key).map(|one| one.client);
                let newest = client.and_then(|client| self.clients[client].connection);
                if let Some(newest) = newest.filter(|newest| newest.node == node) {
                    connect_id = newest.connect_id;
                }
                Lane::ToHome(ToHome::Closed {
                    connect_id,
                    ended_by,
                })
            }
            message => message,
        }
    }

    pub(crate) fn tamper_with_batch(&mut self, mut batch: Vec<Lane>) -> Vec<Lane> {
        if self.is_planted(Planted::LaneReordersCloseAndRegister) {
            let is_close = |lane: &Lane| matches!(lane, Lane::ToHome(ToHome::Closed { .. }));
            batch.sort_by_key(|lane| !is_close(lane));
        }
        batch
    }

    pub(crate) fn tamper_with_target(&mut self, key: ConnectionKey) -> ConnectionKey {
        if !self.is_planted(Planted::PushToAnother) || !self.random.chance(50) {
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
        if !self.is_planted(Planted::OldAcknowledgementCounts) {
            return request_id;
        }
        let connection = self.connections.get(&key);
        let newest = connection.and_then(|connection| connection.sent.last());
        newest.copied().unwrap_or(request_id)
    }
}
