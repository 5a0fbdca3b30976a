//! One queued message, and the rules for merging a later message into it.
//!
//! A merge only moves newer state forward. No list falls behind a confirmation that was queued
//! after it, and the result is a message that a peer of any release could have been sent anyway.

use crate::exchange::{ToData, ToSession};
use crate::peer_message::{PeerMessage, PeerPayload};
use crate::replication::ToReplica;
use rollcall_protocol::machine::Instant;

use super::merged::MergedContent;
use super::size::Size;

/// A message in a send queue.
#[derive(Debug)]
pub(super) struct WaitingMessage {
    /// A merge does not change it.
    pub(super) queued_at: Instant,
    /// Zero until the queue measures the message.
    pub(super) size: Size,
    message: Box<PeerMessage>,
    /// The content of `message`, once another has been merged into it.
    merged: Option<Box<MergedContent>>,
}

/// What a later message does to a waiting one about the same subject.
enum Merge {
    /// It adds nothing.
    Repeats,
    /// It takes the place of the waiting one.
    Replaces,
    /// Its changes are added to the waiting one.
    Extends,
    /// Both are sent, although a new link would not need the waiting one.
    Outdates,
    /// Both are needed.
    Follows,
}

impl WaitingMessage {
    pub(super) fn new(queued_at: Instant, message: Box<PeerMessage>) -> Self {
        Self { queued_at, size: Size::default(), message, merged: None }
    }

    /// The message, without its merged content.
    pub(super) fn message(&self) -> &PeerMessage {
        &self.message
    }

    pub(super) fn into_message(mut self) -> Box<PeerMessage> {
        if let Some(merged) = self.merged {
            merged.restore(&mut self.message.content);
        }
        self.message
    }

    /// Merges a later message about the same subject. Returns false if it must be queued too.
    pub(super) fn merge(&mut self, later: &PeerMessage, may_move_registration: bool) -> bool {
        match decide(&self.message, later, may_move_registration) {
            Merge::Repeats => {}
            Merge::Replaces => {
                self.message.content = later.content.clone();
                (self.size, self.merged) = (Size::of_message(later), None);
            }
            Merge::Extends => self.extend(&later.content),
            Merge::Outdates => {
                self.size = self.size.as_obsolete();
                return false;
            }
            Merge::Follows => return false,
        }
        self.message.table_version = self.message.table_version.max(later.table_version);
        true
    }

    fn extend(&mut self, later: &PeerPayload) {
        let (content, size) = (&mut self.message.content, &mut self.size);
        let take = || Box::new(MergedContent::take_from(content, size));
        let merged = self.merged.get_or_insert_with(take);
        match (content, later) {
            (
                PeerPayload::ToSession(list),
                PeerPayload::ToSession(ToSession::Notice { to, changes, .. }),
            ) => {
                merged.add_changes(changes, !list.is_notice(), size);
                if let ToSession::Notice { to: version, .. } | ToSession::Snapshot { version, .. } =
                    list
                {
                    *version = *to;
                }
            }
            (
                PeerPayload::ToReplica(ToReplica::Entries {
                    to: position, lease_dates: dates, ..
                }),
                PeerPayload::ToReplica(ToReplica::Entries { to, entries, lease_dates, .. }),
            ) => {
                merged.add_entries(entries, size);
                *position = *to;
                // A repair has no dates.
                if lease_dates.latest >= dates.latest {
                    *dates = *lease_dates;
                }
            }
            _ => {}
        }
    }
}

fn decide(waiting: &PeerMessage, later: &PeerMessage, may_move_registration: bool) -> Merge {
    use PeerPayload as Payload;

    let is_same_stream = (waiting.epoch, waiting.incarnation) == (later.epoch, later.incarnation);
    match (&waiting.content, &later.content) {
        (Payload::ToSession(_) | Payload::ToData(ToData::Put { .. }), _) if !is_same_stream => {
            Merge::Outdates
        }
        _ if !is_same_stream => Merge::Follows,
        (Payload::ToSession(waiting), Payload::ToSession(later)) => decide_response(waiting, later),
        (Payload::ToReplica(waiting), Payload::ToReplica(later)) => decide_entries(waiting, later),
        // The changes between two resyncs are queued behind the first.
        (Payload::Resync(waiting), Payload::Resync(later)) if waiting.visible == later.visible => {
            Merge::Repeats
        }
        (waiting, later) if waiting == later => Merge::Repeats,
        (Payload::ToData(ToData::Put { publisher, .. }), later) => match later {
            // The session takes the confirmation of the later change for both.
            Payload::ToData(ToData::Put { publisher: newer, .. })
                if may_move_registration && newer.holder == publisher.holder =>
            {
                Merge::Replaces
            }
            _ => Merge::Outdates,
        },
        (Payload::ReplicaAck { attempt, .. }, Payload::ReplicaAck { attempt: later, .. })
            if attempt == later =>
        {
            Merge::Replaces
        }
        _ => Merge::Follows,
    }
}

fn decide_response(waiting: &ToSession, later: &ToSession) -> Merge {
    use ToSession::{Done, Notice, Snapshot, Unchanged};

    match (waiting, later) {
        (Notice { to, .. }, Notice { from, .. }) if to == from => Merge::Extends,
        (Snapshot { version, .. }, Notice { to, .. }) if version == to => Merge::Repeats,
        // A snapshot may already contain the first changes of the next notice.
        (Snapshot { version, .. }, Notice { from, to, .. }) if from <= version && version < to => {
            Merge::Extends
        }
        (
            Snapshot { version, .. } | Unchanged { version, .. },
            Unchanged { version: later, .. },
        ) if version == later => Merge::Repeats,
        (
            Notice { to: version, .. } | Snapshot { version, .. } | Unchanged { version, .. },
            Snapshot { version: later, .. },
        ) if version <= later => Merge::Replaces,
        (Done { .. }, Done { .. }) if waiting == later => Merge::Repeats,
        _ => Merge::Follows,
    }
}

fn decide_entries(waiting: &ToReplica, later: &ToReplica) -> Merge {
    match (waiting, later) {
        (
            ToReplica::Entries { attempt, to, .. },
            ToReplica::Entries { attempt: later, after, .. },
        ) if attempt == later && to == after => Merge::Extends,
        (ToReplica::Entries { .. }, _) => Merge::Outdates,
        _ => Merge::Follows,
    }
}
