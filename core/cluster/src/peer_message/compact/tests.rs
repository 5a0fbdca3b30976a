//! Tests of the compact encoding, and of the choice of encoding for each protocol version.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{envelope, kind};
use crate::deadlines::TimeLeft;
use crate::exchange::{DatumChange, Denial, OwnerLimit, ToData, ToSession, Token};
use crate::lease::{
    LeaseAction, LeaseCall, LeaseDate, LeaseTerms, LeaseTimers, ReplicatedLease, SentCall,
    SlotDates, Standing,
};
use crate::limits;
use crate::peer_message::samples::{decode_frame, encode_frame, message, publisher, service};
use crate::peer_message::{
    MalformedPeerFrame, PeerDecoder, PeerEncoder, PeerMessage, PeerPayload, RetainedEntry,
};
use crate::replication::{
    Position, ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ToReplica,
};
use crate::resync::{Resync, VisibleList};
use crate::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::caller::{Caller, Principal, Protocol};
use rollcall_protocol::model::lifetime::HeartbeatDigest;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId, mix,
};
use rollcall_protocol::model::proof::Proof;
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

/// Generates messages whose fields often repeat, and often have extreme values.
struct Generator(u64);

impl Generator {
    fn below(&mut self, count: u64) -> u64 {
        self.0 += 1;
        mix(self.0) % count
    }

    fn number(&mut self) -> u64 {
        let any = self.below(u64::MAX);
        [0, 1, 1, 1, 1, 300, 1 << 31, 1 << 63, u64::MAX, any][self.below(10) as usize]
    }

    fn text(&mut self) -> String {
        match self.below(8) {
            0 => String::new(),
            1 => "é#@#".repeat(self.below(300) as usize),
            2 => format!("name-{}-suffix", self.below(1_000)),
            _ => "name".into(),
        }
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| item(self)).collect()
    }

    fn service(&mut self) -> DataInfoId {
        DataInfoId::new(&self.text(), &self.text(), &self.text())
    }

    fn version(&mut self) -> DatumVersion {
        DatumVersion::new(self.number())
    }

    fn id(&mut self) -> RegisterId {
        match self.below(2) {
            0 => RegisterId::new(&self.text()),
            _ => publisher(self.below(100), 0).register_id.clone(),
        }
    }

    fn precedence(&mut self) -> Precedence {
        Precedence {
            version: self.number().cast_signed(),
            timestamp: self.number().cast_signed(),
            stamp: self.number(),
        }
    }

    fn publisher(&mut self) -> Arc<Publisher> {
        if self.below(2) == 0 {
            return publisher(self.below(3), 30);
        }
        let (ip, port) = (self.number(), self.number() as u16);
        let address = match self.below(2) {
            0 => SocketAddr::from(((ip as u32).to_le_bytes(), port)),
            _ => SocketAddr::from((u128::from(ip).to_le_bytes(), port)),
        };
        let texts = self.list(Self::text);
        Arc::new(Publisher {
            register_id: self.id(),
            holder: Holder {
                node: NodeId(self.number()),
                incarnation: self.number(),
                connect_id: ConnectId {
                    core: CoreId(self.number() as u16),
                    slot: self.number() as u32,
                    generation: self.number() as u32,
                },
            },
            precedence: self.precedence(),
            address: address.into(),
            registered: Registered(self.number()),
            boxes: texts.iter().map(String::as_str).collect(),
            zone: self.text().into(),
            app: self.text().into(),
        })
    }

    fn dates(&mut self) -> SlotDates {
        let (latest, ended) = (LeaseDate(self.number()), LeaseDate(self.number()));
        SlotDates { latest, ended, ended_age_s: self.number() }
    }

    fn timers(&mut self) -> LeaseTimers {
        LeaseTimers {
            unhealthy_after: (self.below(2) == 0).then(|| Duration::from_millis(self.number())),
            removed_after: Duration::from_millis(self.number()),
            interval_ms: self.number() as u32,
        }
    }

    fn caller(&mut self) -> Caller {
        let key = Principal::key("shop", self.number()).with_proof(Proof::Secret(self.number()));
        let caller = Caller::new(Some(key.clone()), self.publisher().address.into(), Protocol::V1);
        Caller { login: (self.below(2) == 0).then(|| Arc::new(key)), ..caller }
    }

    fn lease(&mut self) -> Box<ReplicatedLease> {
        Box::new(ReplicatedLease {
            earlier: vec![HeartbeatDigest::UNKNOWN],
            caller: (self.below(2) == 0).then(|| self.caller()),
            timers: self.timers(),
            is_healthy: self.below(2) == 0,
            left: TimeLeft::until(Instant(self.below(1 << 40)), Instant(0)),
            age: Duration::from_secs(9),
            held_over: (self.below(2) == 0).then_some(LeaseDate(7)),
        })
    }

    fn stored_write(&mut self) -> SentCall {
        let Publisher { register_id, boxes, zone, .. } = (*self.publisher()).clone();
        let terms = LeaseTerms { boxes, zone, timers: self.timers(), is_healthy: true };
        let call = Arc::new(LeaseCall {
            id: register_id,
            unscoped_id: (self.below(2) == 0).then(|| self.id()),
            service: self.service(),
            caller: self.caller(),
            action: if self.below(2) == 0 { LeaseAction::Put(terms) } else { LeaseAction::End },
        });
        let (date, age) = (LeaseDate(self.number()), Duration::from_millis(self.number()));
        let standing = match self.below(2) {
            0 => Standing::Held { ticket: date, age, held_for: age },
            _ => Standing::Confirmed { date, version: self.version(), age },
        };
        SentCall { call, standing }
    }

    fn entry(&mut self) -> ReplicationEntry {
        let claim = |it: &mut Self| ReplicatedClaim {
            publisher: it.publisher(),
            is_superseded: it.below(2) == 0,
            is_held: it.below(2) == 0,
        };
        let registration = match self.below(3) {
            0 => None,
            1 => Some(ReplicatedRegistration::of(self.publisher())),
            _ => Some(ReplicatedRegistration {
                register_id: self.id(),
                tombstone: (self.below(2) == 0).then(|| self.precedence()),
                claims: self.list(claim).into(),
                lease: (self.below(2) == 0).then(|| self.lease()),
            }),
        };
        ReplicationEntry { data_info_id: self.service(), version: self.version(), registration }
    }

    fn visible_list(&mut self) -> VisibleList {
        VisibleList {
            data_info_id: self.service(),
            version: self.version(),
            publishers: self.list(Self::publisher),
        }
    }

    fn session_message(&mut self) -> ToSession {
        let (data_info_id, version) = (self.service(), self.version());
        let change = |it: &mut Self| match it.below(2) {
            0 => DatumChange::Put(it.publisher()),
            _ => DatumChange::Removed(it.id()),
        };
        match self.below(4) {
            0 => ToSession::Done {
                token: Token(self.number()),
                refused: (self.below(2) == 0).then_some(Denial::NoRoom(OwnerLimit::Zones)),
            },
            1 => ToSession::Notice {
                data_info_id,
                from: version,
                to: self.version(),
                changes: self.list(change).into(),
            },
            2 => ToSession::Snapshot {
                data_info_id,
                version,
                publishers: self.list(Self::publisher),
            },
            _ => ToSession::Unchanged { data_info_id, version },
        }
    }

    fn payload(&mut self) -> PeerPayload {
        let (attempt, after, to) = (self.number(), self.number(), self.number());
        let (after, to) = (Position(after), Position(to));
        match self.below(13) {
            0 => PeerPayload::ToData(ToData::Put {
                data_info_id: self.service(),
                token: Token(self.number()),
                publisher: self.publisher(),
            }),
            1 => PeerPayload::ToReplica(ToReplica::Entries {
                attempt,
                after,
                to,
                entries: self.list(Self::entry),
                lease_dates: self.dates(),
            }),
            2 => PeerPayload::ToReplica(ToReplica::SnapshotPart {
                attempt,
                number: self.number() as u32,
                entries: self.list(Self::entry),
                lease_dates: self.dates(),
                through: (self.below(2) == 0).then_some(to),
            }),
            3 => PeerPayload::RetainedEntries {
                attempt,
                after,
                to,
                entries: self
                    .list(|it| RetainedEntry { token: Token(it.number()), version: it.version() })
                    .into(),
            },
            4 => PeerPayload::ReplicaAck { attempt, position: to },
            5 => PeerPayload::Resync(Resync {
                claims: self.list(|it| (it.service(), it.publisher())),
                removed: self.list(|it| (it.service(), it.id(), it.precedence())),
                visible: self.list(Self::visible_list),
                leases: self.list(Self::stored_write),
            }),
            6 => PeerPayload::RecoveryResponse(
                self.list(Self::visible_list),
                crate::peer_message::CopyProgress {
                    version: DatumVersion::new(self.number() >> 1),
                    lease_date: LeaseDate(self.number()),
                    lease_date_age_ms: self.number(),
                },
            ),
            7 => PeerPayload::Sealed { position: to },
            8 => {
                let sent = self.stored_write();
                let token = Token(self.number());
                PeerPayload::ToData(ToData::Lease { token, sent })
            }
            9 => PeerPayload::LeaseDates(
                self.list(|it| (Slot(it.number() as u16), LeaseDate(it.number()))),
            ),
            _ => PeerPayload::ToSession(self.session_message()),
        }
    }

    fn message(&mut self) -> PeerMessage {
        PeerMessage {
            incarnation: Incarnation(self.number()),
            table_version: TableVersion { generation: self.number() as u32, number: self.number() },
            epoch: Epoch(self.number()),
            slot: Slot(self.number() as u16 % limits::SLOTS),
            content: self.payload(),
        }
    }
}

fn put(number: u64, bytes: usize) -> PeerMessage {
    let put = ToData::Put {
        data_info_id: service(number),
        token: Token(number << 32),
        publisher: publisher(number, bytes),
    };
    message(7, PeerPayload::ToData(put))
}

#[test]
fn every_message_is_decoded_as_it_was_encoded() {
    let (mut encoder, mut decoder) = (PeerEncoder::default(), PeerDecoder::default());
    let mut generator = Generator(0);
    for _ in 0..2_000 {
        let messages = generator.list(Generator::message);

        let frame = encode_frame(&mut encoder, &messages);

        assert_eq!(decode_frame(&mut decoder, &frame), Ok(messages));
    }
}

#[test]
fn the_layout_never_changes() {
    let mut generator = Generator(0);
    let messages: Vec<_> = (0..500).map(|_| generator.message()).collect();

    let frame = encode_frame(&mut PeerEncoder::default(), &messages);

    assert_eq!((frame.len(), crc32fast::hash(&frame)), (299_395, 3_124_059_484));
}

#[test]
fn a_long_message_may_be_discarded() {
    for is_discarded in [false, true] {
        let (mut encoder, mut decoder) = (PeerEncoder::default(), PeerDecoder::default());
        let long = |number| put(number, limits::POOLED_BUFFER_BYTES_MAX);
        for (is_long, message) in [
            (false, put(1, 20)),
            (true, long(2)),
            (true, long(3)),
            (false, put(3, 20)),
            (false, put(1, 20)),
        ] {
            let messages = vec![message];
            let frame = encode_frame(&mut encoder, &messages);
            if !(is_long && is_discarded) {
                assert_eq!(decode_frame(&mut decoder, &frame), Ok(messages));
            }
        }
    }
}

#[test]
fn a_list_costs_little_more_than_its_ids_and_strings() {
    let snapshot = ToSession::Snapshot {
        data_info_id: service(1),
        version: DatumVersion::UNKNOWN,
        publishers: (0..100).map(|number| publisher(number, 200)).collect(),
    };
    let list = [message(7, PeerPayload::ToSession(snapshot))];

    let bytes = encode_frame(&mut PeerEncoder::default(), &list).len();

    assert!((100 * 216..100 * 240).contains(&bytes), "{bytes}");
}

#[test]
fn a_control_message_takes_a_few_bytes() {
    let (mut encoder, position) = (PeerEncoder::default(), Position(9));
    encode_frame(&mut encoder, &[put(1, 20)]);
    let empty_snapshot = ToReplica::SnapshotPart {
        attempt: 1,
        number: 0,
        entries: Vec::new(),
        through: Some(position),
        lease_dates: SlotDates::default(),
    };
    let payloads = [
        PeerPayload::Sealed { position },
        PeerPayload::Resync(Resync::default()),
        PeerPayload::ToReplica(empty_snapshot),
    ];
    for (slot, payload) in (1_000..).zip(payloads) {
        let frame = encode_frame(&mut encoder, &[message(slot, payload)]);
        assert!(frame.len() <= 7, "{frame:?}");
    }
}

#[test]
fn the_dates_that_follow_earlier_ones_take_three_more_bytes_than_none() {
    let start = LeaseDate::start_of(Epoch::first_of(3));
    let dates =
        |count| SlotDates { latest: LeaseDate(start.0 + count), ended: start, ended_age_s: 9 };
    let mut encoder = PeerEncoder::default();

    let [_, _, without, with] =
        [dates(1), dates(2), SlotDates::default(), dates(3)].map(|lease_dates| {
            let (after, to, entries) = (Position(1), Position(2), Vec::new());
            let entries = ToReplica::Entries { attempt: 1, after, to, entries, lease_dates };
            encode_frame(&mut encoder, &[message(7, PeerPayload::ToReplica(entries))]).len()
        });

    assert_eq!(with, without + 3);
}

#[test]
fn a_truncated_message_is_an_error_and_a_damaged_one_never_panics() {
    let mut generator = Generator(0);
    for _ in 0..300 {
        let mut frame = encode_frame(&mut PeerEncoder::default(), &[generator.message()]);
        for _ in 0..20 {
            let len = 1 + generator.below(frame.len() as u64 - 1) as usize;
            let decoded = decode_frame(&mut PeerDecoder::default(), &frame[..len]);
            assert_eq!(decoded, Err(MalformedPeerFrame));
        }
        let mut decoder = PeerDecoder::default();
        for _ in 0..20 {
            let at = generator.below(frame.len().min(100) as u64) as usize;
            frame[at] = generator.below(256) as u8;
            let _ = decode_frame(&mut decoder, &frame);
        }
    }
}

#[test]
fn an_unknown_kind_slot_or_reference_and_a_false_length_are_errors() {
    let no_slot = [kind::DONE | envelope::SLOT, 0, 0x40, 0, 0];
    let no_service = [kind::SNAPSHOT, 5, 0, 0];
    let false_length = [kind::RECOVERY_RESPONSE, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];

    for frame in [&[kind::MASK][..], &no_slot, &no_service, &false_length] {
        let decoded = decode_frame(&mut PeerDecoder::default(), frame);
        assert_eq!(decoded, Err(MalformedPeerFrame));
    }
}
