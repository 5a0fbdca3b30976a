//! The encoding of a link's stream of peer messages. Each is sent as a delta from the last similar
//! one.
//!
//! Most registrations differ only in their ids and timestamps, and each is sent several times: to
//! the owner and to every replica.

use std::fmt;

use bincode::Options;
use serde::de::{DeserializeSeed, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::PeerMessage;
use crate::cluster::link::ProtocolRange;
use crate::encoding::delta::{ByteDelta, DELTA_BASE_BYTES_MAX, DeltaBase};
use crate::limits;

/// The number of message classes, each with its own delta base.
const KINDS: usize = 6;

/// The encoder for the peer messages sent over one link.
#[derive(Debug)]
pub struct PeerEncoder {
    protocol: u8,
    bases: [DeltaBase; KINDS],
    bytes: Vec<u8>,
}

/// The decoder for the peer messages received over one link.
#[derive(Debug, Default)]
pub struct PeerDecoder {
    bases: [DeltaBase; KINDS],
}

/// A frame of peer messages is truncated, has trailing bytes, or names a slot that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedPeerFrame;

/// One peer message on the wire.
#[derive(Serialize, Deserialize)]
enum StreamItem<'a> {
    /// A delta from the last message of this class.
    Delta(u8, #[serde(borrow)] ByteDelta<'a>),
    /// The full message, which is too long for a delta to help.
    Full(#[serde(with = "serde_bytes")] &'a [u8]),
    /// The end of the frame.
    End,
}

impl Default for PeerEncoder {
    fn default() -> Self {
        Self::new(ProtocolRange::SUPPORTED.highest)
    }
}

impl PeerEncoder {
    /// Creates the encoder for a link with this protocol version.
    pub fn new(protocol: u8) -> Self {
        Self {
            protocol,
            bases: Default::default(),
            bytes: Vec::new(),
        }
    }

    /// Appends a message. If the link's protocol lacks it, appends its older form or nothing.
    pub fn encode(&mut self, message: &PeerMessage, out: &mut Vec<u8>) {
        if message.content.protocol() > self.protocol {
            if let Some(content) = message.content.older_form() {
                let older = PeerMessage {
                    content,
                    ..*message
                };
                self.encode(&older, out);
            }
            return;
        }
        self.bytes.clear();
        write(message, &mut self.bytes);
        let kind = message.content.kind();
        let item = if self.bytes.len() <= DELTA_BASE_BYTES_MAX {
            StreamItem::Delta(kind as u8, self.bases[kind].delta_to(&self.bytes))
        } else {
            StreamItem::Full(&self.bytes)
        };
        write(&item, out);
        if self.bytes.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    /// Appends the end marker of the frame.
    pub fn end(&self, out: &mut Vec<u8>) {
        write(&StreamItem::End, out);
    }
}

fn write(it: &impl Serialize, out: &mut Vec<u8>) {
    let written = options().serialize_into(out, it);
    written.expect("writing to a Vec cannot fail");
}

impl PeerDecoder {
    /// Creates the decoder for a link with this protocol version.
    pub fn new(_protocol: u8) -> Self {
        Self::default()
    }

    /// Passes each message of a frame to the callback, in order. The length of each string and list
    /// is checked against the input before memory is allocated.
    pub fn decode(
        &mut self,
        frame: &[u8],
        on_message: impl FnMut(PeerMessage),
    ) -> Result<(), MalformedPeerFrame> {
        let items = StreamVisitor {
            decoder: self,
            on_message,
        };
        let read = options().deserialize_seed(items, frame);
        read.map_err(|_| MalformedPeerFrame)
    }

    fn decode_item(&mut self, item: StreamItem<'_>) -> Option<PeerMessage> {
        let bytes = match item {
            StreamItem::Delta(kind, edit) => self.bases.get_mut(usize::from(kind))?.apply(edit)?,
            StreamItem::Full(bytes) => bytes,
            StreamItem::End => return None,
        };
        let message: PeerMessage = options().deserialize(bytes).ok()?;
        (message.slot.0 < limits::SLOTS).then_some(message)
    }
}

/// Uses variable-length integers.
fn options() -> impl Options {
    bincode::DefaultOptions::new()
}

/// Deserializes messages up to the end of a frame.
struct StreamVisitor<'h, F> {
    decoder: &'h mut PeerDecoder,
    on_message: F,
}

impl<'a, F: FnMut(PeerMessage)> DeserializeSeed<'a> for StreamVisitor<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_tuple(usize::MAX, self)
    }
}

impl<'a, F: FnMut(PeerMessage)> Visitor<'a> for StreamVisitor<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("parcels and an end")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<(), A::Error> {
        loop {
            let item = items.next_element::<StreamItem<'a>>()?;
            let item = item.ok_or_else(|| A::Error::custom("no end"))?;
            if matches!(item, StreamItem::End) {
                return Ok(());
            }
            let message = self.decoder.decode_item(item);
            (self.on_message)(message.ok_or_else(|| A::Error::custom("no parcel"))?);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use super::*;
    use crate::cluster::exchange::{ToData, ToSession, Token};
    use crate::cluster::link::HEADER_BYTES;
    use crate::cluster::peer_message::PeerPayload;
    use crate::cluster::replication::{
        Position, ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ToReplica,
    };
    use crate::cluster::slots::{Epoch, Slot, TableVersion};
    use crate::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId};
    use crate::model::publisher::{Holder, Precedence, Publisher};
    use crate::model::version::DatumVersion;

    const SESSION: Incarnation = Incarnation(0x9e37_79b9_7f4a_7c15);

    fn message(slot: u16, content: PeerPayload) -> PeerMessage {
        PeerMessage {
            incarnation: SESSION,
            table_version: TableVersion {
                generation: 0,
                number: 300,
            },
            epoch: Epoch(3),
            slot: Slot(slot),
            content,
        }
    }

    fn interest(slot: u16) -> PeerMessage {
        let interest = ToData::Interest {
            data_info_id: service(slot.into()),
            have: DatumVersion::UNKNOWN,
        };
        message(slot, PeerPayload::ToData(interest))
    }

    fn service(number: u64) -> DataInfoId {
        DataInfoId::new(&format!("com.example.Service{number}"), "", "")
    }

    /// Returns a typical publisher with a string of this length.
    fn publisher(number: u64, bytes: usize) -> Arc<Publisher> {
        let at = 1_800_000_000_000 + number * 1_000_003;
        let random = crate::model::names::mix(number);
        let id = format!("{:08x}-0000-4000-8000-{:012x}", random >> 32, random >> 16);
        let text = format!("10.0.{}.{}:12200?p=1&v=4.0&", number % 250, random % 250);
        Arc::new(Publisher {
            register_id: RegisterId::new(&id),
            holder: Holder {
                node: NodeId(0x1234_5678_9abc_def0),
                incarnation: SESSION.0,
                connect_id: ConnectId {
                    core: CoreId(1),
                    slot: (random % 3_000) as u32,
                    generation: 1,
                },
            },
            precedence: Precedence {
                version: 1,
                timestamp: at as i64 - 7,
                stamp: at << 16,
            },
            address: SocketAddr::from(([10, 0, 0, 7], 40_000 + (random % 9_999) as u16)).into(),
            registered_ms: at,
            zone: "DEFAULT_ZONE".into(),
            app: "orders".into(),
            boxes: [&*format!("{text:x<bytes$}")].into_iter().collect(),
        })
    }

    fn encode_frame(encoder: &mut PeerEncoder, messages: &[PeerMessage]) -> Vec<u8> {
        let mut bytes = Vec::new();
        messages
            .iter()
            .for_each(|it| encoder.encode(it, &mut bytes));
        encoder.end(&mut bytes);
        bytes
    }

    fn decode_frame(
        decoder: &mut PeerDecoder,
        frame: &[u8],
    ) -> Result<Vec<PeerMessage>, MalformedPeerFrame> {
        let mut messages = Vec::new();
        decoder.decode(frame, |message| messages.push(message))?;
        Ok(messages)
    }

    /// Returns the messages that one registration causes, one per link: to the owner, to two
    /// replicas, and their responses.
    fn messages_of_registration(number: u64) -> [PeerMessage; 6] {
        let slot = (number * 7 % 5_000) as u16;
        let publisher = publisher(number, 200);
        let token = Token((1 << 32) | (number % 32));
        let put = ToData::Put {
            data_info_id: service(number),
            token,
            publisher: Arc::clone(&publisher),
        };
        let step = |attempt| {
            let claim = ReplicatedClaim {
                publisher: Arc::clone(&publisher),
                is_superseded: false,
                is_held: false,
            };
            let registration = ReplicatedRegistration {
                register_id: publisher.register_id.clone(),
                tombstone: None,
                claims: vec![claim],
            };
            let step = ReplicationEntry {
                data_info_id: service(number),
                version: DatumVersion::new(publisher.registered_ms << 15),
                registration: Some(registration),
            };
            PeerPayload::ToReplica(ToReplica::Entries {
                attempt,
                after: Position(number),
                to: Position(number + 1),
                entries: vec![step],
            })
        };
        let ack = PeerPayload::ReplicaAck {
            attempt: 1,
            position: Position(number + 1),
        };
        let done = ToSession::Done {
            token,
            refused: None,
        };
        [
            PeerPayload::ToData(put),
            step(1),
            step(2),
            ack.clone(),
            ack,
            PeerPayload::ToSession(done),
        ]
        .map(|content| message(slot, content))
    }

    #[test]
    fn round_trip() {
        let (mut encoder, mut decoder) = (PeerEncoder::default(), PeerDecoder::default());
        for number in 0..100 {
            let long = ToSession::Snapshot {
                data_info_id: service(number),
                version: DatumVersion::UNKNOWN,
                publishers: vec![publisher(number, 30 * number as usize)],
            };
            let mut messages = messages_of_registration(number).to_vec();
            messages.push(message(limits::SLOTS - 1, PeerPayload::ToSession(long)));
            messages.push(interest(7));

            let frame = encode_frame(&mut encoder, &messages);

            assert_eq!(decode_frame(&mut decoder, &frame), Ok(messages));
        }
        let nothing = encode_frame(&mut encoder, &[]);
        assert_eq!(decode_frame(&mut decoder, &nothing), Ok(Vec::new()));
    }

    #[test]
    fn a_registration_costs_little_more_than_its_unique_bytes() {
        let mut links: [PeerEncoder; 6] = Default::default();
        let mut cost = |number| {
            let messages = messages_of_registration(number);
            let each = links.iter_mut().zip(&messages);
            let each = each.map(|(link, it)| {
                HEADER_BYTES + encode_frame(link, std::slice::from_ref(it)).len()
            });
            each.collect::<Vec<_>>()
        };

        let first = cost(0);
        let next = cost(1);

        let [all_of_first, all_of_next] = [&first, &next].map(|it| it.iter().sum::<usize>());
        println!("first {first:?} = {all_of_first}, next {next:?} = {all_of_next}");
        assert!(all_of_next <= 700, "{next:?}");
    }

    #[test]
    fn truncation_and_trailing_bytes_are_errors() {
        let mut bytes = encode_frame(&mut PeerEncoder::default(), &[interest(7), interest(8)]);

        for length in 0..bytes.len() {
            let decoded = decode_frame(&mut PeerDecoder::default(), &bytes[..length]);
            assert_eq!(decoded, Err(MalformedPeerFrame));
        }
        bytes.push(0);
        assert_eq!(
            decode_frame(&mut PeerDecoder::default(), &bytes),
            Err(MalformedPeerFrame)
        );
    }

    #[test]
    fn an_invalid_slot_class_or_delta_is_an_error() {
        let no_slot = encode_frame(&mut PeerEncoder::default(), &[interest(limits::SLOTS)]);
        let edit = ByteDelta {
            head: 3,
            ..ByteDelta::default()
        };
        let made = |kind| {
            let mut bytes = Vec::new();
            write(&StreamItem::Delta(kind, edit), &mut bytes);
            write(&StreamItem::End, &mut bytes);
            bytes
        };

        for bytes in [no_slot, made(KINDS as u8), made(0)] {
            assert_eq!(
                decode_frame(&mut PeerDecoder::default(), &bytes),
                Err(MalformedPeerFrame)
            );
        }
    }

    #[test]
    fn a_list_length_beyond_the_input_is_an_error() {
        let part = ToReplica::SnapshotPart {
            attempt: 1,
            number: 0,
            entries: Vec::<ReplicationEntry>::new(),
            through: None,
        };
        let mut message_bytes = Vec::new();
        write(
            &message(7, PeerPayload::ToReplica(part)),
            &mut message_bytes,
        );
        // Replace the entry count and the absent position after it.
        message_bytes.truncate(message_bytes.len() - 2);
        message_bytes.push(253);
        message_bytes.extend((1_u64 << 50).to_le_bytes());
        message_bytes.push(0);
        let mut bytes = Vec::new();
        write(&StreamItem::Full(&message_bytes), &mut bytes);
        write(&StreamItem::End, &mut bytes);

        assert_eq!(
            decode_frame(&mut PeerDecoder::default(), &bytes),
            Err(MalformedPeerFrame)
        );
    }
}
