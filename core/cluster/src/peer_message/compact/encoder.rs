//! Writes peer messages in the compact encoding.

use std::sync::Arc;

use bincode::Options;

use super::dictionary::write_similar;
use super::records::write_id;
use super::{Context, envelope, kind, shape};
use crate::exchange::{DatumChange, ToData, ToSession, Token};
use crate::lease::SlotDates;
use crate::limits;
use crate::peer_message::{PeerMessage, PeerPayload};
use crate::replication::{Position, ReplicationEntry, ToReplica};
use crate::resync::{Resync, VisibleList};
use rollcall_protocol::encoding::varint::{write_difference, write_number};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

/// The sending end of a link.
#[derive(Debug, Default)]
pub(in crate::peer_message) struct CompactEncoder {
    context: Context,
    /// The context was cleared, and the decoder has not been told.
    owes_reset: bool,
    scratch: Vec<u8>,
}

/// Appends the parts of one payload.
struct PayloadWriter<'a> {
    context: &'a mut Context,
    scratch: &'a mut Vec<u8>,
    out: &'a mut Vec<u8>,
}

impl CompactEncoder {
    pub(in crate::peer_message) fn encode(&mut self, message: &PeerMessage, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.owes_reset) {
            out.push(kind::RESET);
        }
        let tag_at = out.len();
        out.push(0);
        let fields = self.write_envelope(message, out);
        let mut writer =
            PayloadWriter { context: &mut self.context, scratch: &mut self.scratch, out };
        let kind = writer.payload(&message.content);
        out[tag_at] = fields | kind;
        // The link may discard a long message, so nothing may depend on it.
        if out.len() - tag_at > limits::POOLED_BUFFER_BYTES_MAX {
            *self = Self::default();
            self.owes_reset = true;
        }
    }

    /// Appends the fields that changed, and returns their flags.
    fn write_envelope(&mut self, message: &PeerMessage, out: &mut Vec<u8>) -> u8 {
        let (context, mut fields) = (&mut self.context, 0);
        if update(&mut context.slot, message.slot.0) {
            fields |= envelope::SLOT;
            out.extend_from_slice(&message.slot.0.to_le_bytes());
        }
        if update(&mut context.epoch, message.epoch) {
            fields |= envelope::EPOCH;
            write_number(message.epoch.0, out);
        }
        if update(&mut context.table_version, message.table_version) {
            fields |= envelope::TABLE_VERSION;
            write_number(message.table_version.generation.into(), out);
            write_number(message.table_version.number, out);
        }
        let receiver = usize::from(message.content.is_for_session());
        if update(&mut context.incarnations[receiver], message.incarnation) {
            fields |= envelope::INCARNATION;
            out.extend_from_slice(&message.incarnation.0.to_le_bytes());
        }
        fields
    }
}

impl PayloadWriter<'_> {
    /// Appends a payload, and returns its kind.
    fn payload(&mut self, payload: &PeerPayload) -> u8 {
        match payload {
            PeerPayload::ToData(ToData::Put { data_info_id, token, publisher }) => {
                self.service(data_info_id);
                write_token(*token, &mut self.context.request_generation, self.out);
                self.publisher(publisher);
                kind::PUT
            }
            PeerPayload::ToData(ToData::CheckCopy { data_info_id, token, version }) => {
                self.service(data_info_id);
                write_number(token.0, self.out);
                self.version(*version);
                kind::CHECK_COPY
            }
            PeerPayload::ToSession(message) => match self.session_message(message) {
                Some(kind) => kind,
                None => self.bincode(payload),
            },
            PeerPayload::ToReplica(message) => self.replica_message(message),
            PeerPayload::RetainedEntries { attempt, after, to, entries } => {
                self.range(*attempt, *after, *to);
                self.list(entries.as_slice(), |writer, entry| {
                    let previous = &mut writer.context.response_generation;
                    write_token(entry.token, previous, writer.out);
                    writer.version(entry.version);
                });
                kind::RETAINED_ENTRIES
            }
            PeerPayload::ReplicaAck { attempt, position } => {
                write_number(*attempt, self.out);
                write_number(position.0, self.out);
                kind::REPLICA_ACK
            }
            PeerPayload::Resync(resync) => {
                self.resync(resync);
                kind::RESYNC
            }
            PeerPayload::RecoveryResponse(lists, progress) => {
                self.list(lists, Self::visible_list);
                write_number(progress.version.number(), self.out);
                write_number(progress.lease_date.0, self.out);
                write_number(progress.lease_date_age_ms, self.out);
                kind::RECOVERY_RESPONSE
            }
            _ => self.bincode(payload),
        }
    }

    /// Appends nothing if the message has no kind of its own.
    fn session_message(&mut self, message: &ToSession) -> Option<u8> {
        match message {
            ToSession::Done { token, refused: None } => {
                write_token(*token, &mut self.context.response_generation, self.out);
                Some(kind::DONE)
            }
            ToSession::CopyChecked { token, is_current: true } => {
                write_number(token.0, self.out);
                Some(kind::COPY_IS_CURRENT)
            }
            ToSession::Notice { data_info_id, from, to, changes } => {
                self.service(data_info_id);
                self.version(*from);
                self.version(*to);
                self.list(changes, Self::change);
                Some(kind::NOTICE)
            }
            ToSession::Snapshot { data_info_id, version, publishers } => {
                self.service(data_info_id);
                self.version(*version);
                self.list(publishers, Self::publisher);
                Some(kind::SNAPSHOT)
            }
            _ => None,
        }
    }

    fn replica_message(&mut self, message: &ToReplica) -> u8 {
        match message {
            ToReplica::Entries { attempt, after, to, entries, lease_dates } => {
                self.range(*attempt, *after, *to);
                self.list(entries, Self::entry);
                self.lease_dates(*lease_dates);
                kind::ENTRIES
            }
            ToReplica::SnapshotPart { attempt, number, entries, through, lease_dates } => {
                write_number(*attempt, self.out);
                let has_dates = *lease_dates != SlotDates::default();
                let marks = u64::from(has_dates) << 1 | u64::from(through.is_some());
                write_number(u64::from(*number) << 2 | marks, self.out);
                if let Some(position) = through {
                    write_number(position.0, self.out);
                }
                self.list(entries, Self::entry);
                if has_dates {
                    self.lease_dates(*lease_dates);
                }
                kind::SNAPSHOT_PART
            }
        }
    }

    fn bincode(&mut self, payload: &PeerPayload) -> u8 {
        encode(payload, self.scratch);
        write_similar(self.scratch, &mut self.context.bincode, self.out);
        kind::BINCODE
    }

    fn range(&mut self, attempt: u64, after: Position, to: Position) {
        write_number(attempt, self.out);
        write_number(after.0, self.out);
        write_number(to.0.wrapping_sub(after.0), self.out);
    }

    fn entry(&mut self, entry: &ReplicationEntry) {
        self.service(&entry.data_info_id);
        self.version(entry.version);
        let Some(registration) = &entry.registration else {
            return self.out.push(shape::VERSION_ONLY);
        };
        if let Some(publisher) = registration.sole_publisher() {
            self.out.push(shape::SOLE_PUBLISHER);
            return self.publisher(publisher);
        }
        let tombstone = registration.tombstone;
        let lease_flag = registration.lease.as_ref().map_or(0, |_| shape::LEASE);
        self.out.push(tombstone.map_or(shape::CLAIMS, |_| shape::TOMBSTONE) | lease_flag);
        write_id(&registration.register_id, self.out);
        if let Some(tombstone) = tombstone {
            self.context.publishers.write_precedence(tombstone, self.out);
        }
        self.list(registration.claims.as_slice(), |writer, claim| {
            let flags = u8::from(claim.is_superseded) | u8::from(claim.is_held) << 1;
            writer.out.push(flags);
            writer.publisher(&claim.publisher);
        });
        if let Some(lease) = &registration.lease {
            self.of_lease(lease);
        }
    }

    /// Most slots have no lease.
    fn lease_dates(&mut self, dates: SlotDates) {
        self.out.push(u8::from(dates != SlotDates::default()));
        if dates != SlotDates::default() {
            write_difference(dates.latest.0, &mut self.context.lease_date, self.out);
            write_number(dates.latest.0.wrapping_sub(dates.ended.0), self.out);
            write_number(dates.ended_age_s, self.out);
        }
    }

    fn of_lease(&mut self, value: &impl serde::Serialize) {
        encode(value, self.scratch);
        write_similar(self.scratch, &mut self.context.leases, self.out);
    }

    fn change(&mut self, change: &DatumChange) {
        match change {
            DatumChange::Put(publisher) => {
                self.out.push(0);
                self.publisher(publisher);
            }
            DatumChange::Removed(register_id) => {
                self.out.push(1);
                write_id(register_id, self.out);
            }
        }
    }

    fn resync(&mut self, resync: &Resync) {
        self.list(&resync.claims, |writer, (service, publisher)| {
            writer.service(service);
            writer.publisher(publisher);
        });
        self.list(&resync.removed, |writer, (service, id, precedence)| {
            writer.service(service);
            write_id(id, writer.out);
            let publishers = &mut writer.context.publishers;
            publishers.write_precedence(*precedence, writer.out);
        });
        self.list(&resync.visible, Self::visible_list);
        self.list(&resync.leases, Self::of_lease);
    }

    fn visible_list(&mut self, list: &VisibleList) {
        self.service(&list.data_info_id);
        self.version(list.version);
        self.list(&list.publishers, Self::publisher);
    }

    fn list<T>(&mut self, items: &[T], write: impl Fn(&mut Self, &T)) {
        write_number(items.len() as u64, self.out);
        items.iter().for_each(|item| write(self, item));
    }

    fn service(&mut self, id: &DataInfoId) {
        self.context.services.write(id, self.out);
    }

    fn publisher(&mut self, publisher: &Arc<Publisher>) {
        self.context.publishers.write(publisher, self.out);
    }

    fn version(&mut self, version: DatumVersion) {
        write_difference(version.number(), &mut self.context.version, self.out);
    }
}

/// The upper half of a token is a counter. The lower half is a small index below a mark.
fn write_token(Token(token): Token, generation: &mut u64, out: &mut Vec<u8>) {
    write_difference(token >> 32, generation, out);
    write_number((token as u32).rotate_left(1).into(), out);
}

/// Returns whether the value changed.
fn update<T: Copy + PartialEq>(previous: &mut T, value: T) -> bool {
    std::mem::replace(previous, value) != value
}

fn encode(value: &impl serde::Serialize, scratch: &mut Vec<u8>) {
    scratch.clear();
    let written = bincode::DefaultOptions::new().serialize_into(scratch, value);
    written.expect("writing to a Vec cannot fail");
}
