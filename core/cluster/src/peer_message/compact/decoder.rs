//! Reads peer messages in the compact encoding. Each function returns `None` for invalid input.

use std::sync::Arc;

use bincode::Options;

use super::dictionary::read_similar;
use super::records::read_id;
use super::{Context, envelope, kind, shape};
use crate::exchange::{DatumChange, ToData, ToSession, Token};
use crate::lease::{LeaseDate, SlotDates};
use crate::limits;
use crate::peer_message::CopyProgress;
use crate::peer_message::{PeerMessage, PeerPayload, RetainedEntry};
use crate::replication::{
    Position, ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ShortList, ToReplica,
};
use crate::resync::{Resync, VisibleList};
use crate::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::encoding::varint::ByteReader;
use rollcall_protocol::model::names::{DataInfoId, Incarnation};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

/// The most items that a list has room for before they are read.
const RESERVED_ITEMS_MAX: usize = 1 << 10;

/// The receiving end of a link.
#[derive(Debug, Default)]
pub(in crate::peer_message) struct CompactDecoder(Context);

/// Reads the messages of one frame.
struct FrameReader<'a> {
    context: &'a mut Context,
    input: ByteReader<'a>,
}

impl CompactDecoder {
    pub(in crate::peer_message) fn decode(
        &mut self,
        frame: &[u8],
        mut on_message: impl FnMut(PeerMessage),
    ) -> Option<()> {
        let mut reader = FrameReader { context: &mut self.0, input: ByteReader(frame) };
        while let Some(tag) = reader.input.byte() {
            if tag == kind::RESET {
                *reader.context = Context::default();
            } else {
                on_message(reader.message(tag)?);
            }
        }
        Some(())
    }
}

impl FrameReader<'_> {
    fn message(&mut self, tag: u8) -> Option<PeerMessage> {
        let (context, input) = (&mut *self.context, &mut self.input);
        if tag & envelope::SLOT != 0 {
            let slot = u16::from_le_bytes(input.array()?);
            context.slot = (slot < limits::SLOTS).then_some(slot)?;
        }
        if tag & envelope::EPOCH != 0 {
            context.epoch = Epoch(input.number()?);
        }
        if tag & envelope::TABLE_VERSION != 0 {
            context.table_version =
                TableVersion { generation: input.number()?, number: input.number()? };
        }
        let incarnation = match tag & envelope::INCARNATION {
            0 => None,
            _ => Some(Incarnation(u64::from_le_bytes(input.array()?))),
        };
        let content = self.payload(tag & kind::MASK)?;
        let previous = &mut self.context.incarnations[usize::from(content.is_for_session())];
        *previous = incarnation.unwrap_or(*previous);
        Some(PeerMessage {
            incarnation: *previous,
            table_version: self.context.table_version,
            epoch: self.context.epoch,
            slot: Slot(self.context.slot),
            content,
        })
    }

    fn payload(&mut self, kind: u8) -> Option<PeerPayload> {
        Some(match kind {
            kind::BINCODE => {
                let bytes = read_similar(&mut self.input, &mut self.context.bincode)?;
                bincode::DefaultOptions::new().deserialize(bytes).ok()?
            }
            kind::PUT => PeerPayload::ToData(ToData::Put {
                data_info_id: self.service()?,
                token: read_token(&mut self.input, &mut self.context.request_generation)?,
                publisher: self.publisher()?,
            }),
            kind::DONE => PeerPayload::ToSession(ToSession::Done {
                token: self.returned_token()?,
                refused: None,
            }),
            kind::CHECK_COPY => PeerPayload::ToData(ToData::CheckCopy {
                data_info_id: self.service()?,
                token: Token(self.input.number()?),
                version: self.version()?,
            }),
            kind::COPY_IS_CURRENT => PeerPayload::ToSession(ToSession::CopyChecked {
                token: Token(self.input.number()?),
                is_current: true,
            }),
            kind::NOTICE => PeerPayload::ToSession(ToSession::Notice {
                data_info_id: self.service()?,
                from: self.version()?,
                to: self.version()?,
                changes: self.list(Self::change)?.into(),
            }),
            kind::SNAPSHOT => PeerPayload::ToSession(ToSession::Snapshot {
                data_info_id: self.service()?,
                version: self.version()?,
                publishers: self.list(Self::publisher)?,
            }),
            kind::ENTRIES => {
                let (attempt, after, to) = self.range()?;
                PeerPayload::ToReplica(ToReplica::Entries {
                    attempt,
                    after,
                    to,
                    entries: self.list(Self::entry)?,
                    lease_dates: self.lease_dates()?,
                })
            }
            kind::RETAINED_ENTRIES => {
                let (attempt, after, to) = self.range()?;
                PeerPayload::RetainedEntries {
                    attempt,
                    after,
                    to,
                    entries: self.short_list(Self::retained_entry)?,
                }
            }
            kind::SNAPSHOT_PART => PeerPayload::ToReplica(self.snapshot_part()?),
            kind::REPLICA_ACK => PeerPayload::ReplicaAck {
                attempt: self.input.number()?,
                position: Position(self.input.number()?),
            },
            kind::RESYNC => PeerPayload::Resync(self.resync()?),
            kind::RECOVERY_RESPONSE => {
                PeerPayload::RecoveryResponse(self.list(Self::visible_list)?, self.progress()?)
            }
            _ => return None,
        })
    }

    fn progress(&mut self) -> Option<CopyProgress> {
        Some(CopyProgress {
            version: DatumVersion::new(self.input.number()?),
            lease_date: LeaseDate(self.input.number()?),
            lease_date_age_ms: self.input.number()?,
        })
    }

    fn range(&mut self) -> Option<(u64, Position, Position)> {
        let (attempt, after): (u64, u64) = (self.input.number()?, self.input.number()?);
        let to = after.wrapping_add(self.input.number()?);
        Some((attempt, Position(after), Position(to)))
    }

    fn snapshot_part(&mut self) -> Option<ToReplica> {
        let (attempt, marked_number): (u64, u64) = (self.input.number()?, self.input.number()?);
        let through = match marked_number & 1 {
            0 => None,
            _ => Some(Position(self.input.number()?)),
        };
        Some(ToReplica::SnapshotPart {
            attempt,
            number: u32::try_from(marked_number >> 2).ok()?,
            entries: self.list(Self::entry)?,
            through,
            lease_dates: match marked_number & 2 {
                0 => SlotDates::default(),
                _ => self.lease_dates()?,
            },
        })
    }

    fn entry(&mut self) -> Option<ReplicationEntry> {
        let (data_info_id, version) = (self.service()?, self.version()?);
        let registration = match self.input.byte()? {
            shape::VERSION_ONLY => None,
            shape::SOLE_PUBLISHER => Some(ReplicatedRegistration::of(self.publisher()?)),
            shape if matches!(shape & !shape::LEASE, shape::CLAIMS | shape::TOMBSTONE) => {
                Some(ReplicatedRegistration {
                    register_id: read_id(&mut self.input)?,
                    tombstone: match shape & !shape::LEASE {
                        shape::CLAIMS => None,
                        _ => Some(self.context.publishers.read_precedence(&mut self.input)?),
                    },
                    claims: self.short_list(Self::claim)?,
                    lease: match shape & shape::LEASE {
                        0 => None,
                        _ => Some(self.of_lease()?),
                    },
                })
            }
            _ => return None,
        };
        Some(ReplicationEntry { data_info_id, version, registration })
    }

    fn claim(&mut self) -> Option<ReplicatedClaim> {
        let flags = self.input.byte()?;
        Some(ReplicatedClaim {
            publisher: self.publisher()?,
            is_superseded: flags & 1 != 0,
            is_held: flags & 2 != 0,
        })
    }

    fn retained_entry(&mut self) -> Option<RetainedEntry> {
        Some(RetainedEntry { token: self.returned_token()?, version: self.version()? })
    }

    fn change(&mut self) -> Option<DatumChange> {
        match self.input.byte()? {
            0 => self.publisher().map(DatumChange::Put),
            1 => read_id(&mut self.input).map(DatumChange::Removed),
            _ => None,
        }
    }

    fn lease_dates(&mut self) -> Option<SlotDates> {
        if self.input.byte()? == 0 {
            return Some(SlotDates::default());
        }
        let latest = self.input.difference(&mut self.context.lease_date)?;
        let ended = latest.wrapping_sub(self.input.number()?);
        let ended_age_s = self.input.number()?;
        Some(SlotDates { latest: LeaseDate(latest), ended: LeaseDate(ended), ended_age_s })
    }

    fn of_lease<T: serde::de::DeserializeOwned>(&mut self) -> Option<T> {
        let bytes = read_similar(&mut self.input, &mut self.context.leases)?;
        bincode::DefaultOptions::new().deserialize(bytes).ok()
    }

    fn resync(&mut self) -> Option<Resync> {
        Some(Resync {
            claims: self.list(|it| Some((it.service()?, it.publisher()?)))?,
            removed: self.list(|it| {
                let (service, id) = (it.service()?, read_id(&mut it.input)?);
                let precedence = it.context.publishers.read_precedence(&mut it.input)?;
                Some((service, id, precedence))
            })?,
            visible: self.list(Self::visible_list)?,
            leases: self.list(Self::of_lease)?,
        })
    }

    fn visible_list(&mut self) -> Option<VisibleList> {
        Some(VisibleList {
            data_info_id: self.service()?,
            version: self.version()?,
            publishers: self.list(Self::publisher)?,
        })
    }

    /// Every item takes at least one byte, so a false length ends with the input.
    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let len: usize = self.input.number()?;
        let mut items = Vec::with_capacity(len.min(RESERVED_ITEMS_MAX));
        for _ in 0..len {
            items.push(read(self)?);
        }
        Some(items)
    }

    fn short_list<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<ShortList<T>> {
        let Some(rest) = self.input.0.strip_prefix(&[1_u8]) else {
            return self.list(read).map(ShortList::from_vec);
        };
        self.input.0 = rest;
        Some(ShortList::from([read(self)?]))
    }

    fn service(&mut self) -> Option<DataInfoId> {
        self.context.services.read(&mut self.input)
    }

    fn publisher(&mut self) -> Option<Arc<Publisher>> {
        self.context.publishers.read(&mut self.input)
    }

    fn version(&mut self) -> Option<DatumVersion> {
        let number = self.input.difference(&mut self.context.version);
        number.map(DatumVersion::new)
    }

    fn returned_token(&mut self) -> Option<Token> {
        read_token(&mut self.input, &mut self.context.response_generation)
    }
}

fn read_token(input: &mut ByteReader<'_>, generation: &mut u64) -> Option<Token> {
    let upper = input.difference(generation)?;
    let lower = input.number::<u32>()?.rotate_right(1);
    Some(Token(upper << 32 | u64::from(lower)))
}
