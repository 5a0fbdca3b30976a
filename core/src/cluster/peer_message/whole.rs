//! The stream encoding of link protocols 1 to 4. Each message is serialized whole with bincode, and
//! sent as a delta from the last similar one.

use std::fmt;

use bincode::Options;
use serde::de::{DeserializeOwned, DeserializeSeed, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::PeerMessage;
use crate::encoding::delta::{ByteDelta, DELTA_BASE_BYTES_MAX, DeltaBase};
use crate::limits;

/// The number of message classes, each with its own delta base.
const KINDS: usize = 6;

/// The sending end of a link.
#[derive(Debug, Default)]
pub(super) struct WholeEncoder {
    bases: [DeltaBase; KINDS],
    bytes: Vec<u8>,
}

/// The receiving end of a link.
#[derive(Debug, Default)]
pub(super) struct WholeDecoder {
    bases: [DeltaBase; KINDS],
}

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

impl WholeEncoder {
    pub(super) fn encode(&mut self, message: &PeerMessage, out: &mut Vec<u8>) {
        self.bytes.clear();
        write_bincode(message, &mut self.bytes);
        let kind = message.content.kind();
        let item = if self.bytes.len() <= DELTA_BASE_BYTES_MAX {
            StreamItem::Delta(kind as u8, self.bases[kind].delta_to(&self.bytes))
        } else {
            StreamItem::Full(&self.bytes)
        };
        write_bincode(&item, out);
        if self.bytes.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    /// Appends the end marker of the frame.
    pub(super) fn end(out: &mut Vec<u8>) {
        write_bincode(&StreamItem::End, out);
    }
}

pub(super) fn write_bincode(it: &impl Serialize, out: &mut Vec<u8>) {
    let written = options().serialize_into(out, it);
    written.expect("writing to a Vec cannot fail");
}

pub(super) fn read_bincode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    options().deserialize(bytes).ok()
}

impl WholeDecoder {
    pub(super) fn decode(
        &mut self,
        frame: &[u8],
        on_message: impl FnMut(PeerMessage),
    ) -> Option<()> {
        let items = StreamVisitor { decoder: self, on_message };
        options().deserialize_seed(items, frame).ok()
    }

    fn decode_item(&mut self, item: StreamItem<'_>) -> Option<PeerMessage> {
        let bytes = match item {
            StreamItem::Delta(kind, edit) => self.bases.get_mut(usize::from(kind))?.apply(edit)?,
            StreamItem::Full(bytes) => bytes,
            StreamItem::End => return None,
        };
        let message: PeerMessage = read_bincode(bytes)?;
        (message.slot.0 < limits::SLOTS).then_some(message)
    }
}

/// Uses variable-length integers.
fn options() -> impl Options {
    bincode::DefaultOptions::new()
}

/// Deserializes messages up to the end of a frame.
struct StreamVisitor<'h, F> {
    decoder: &'h mut WholeDecoder,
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
    use super::*;
    use crate::cluster::exchange::ToData;
    use crate::cluster::peer_message::samples::{decode_frame, encode_frame, message, service};
    use crate::cluster::peer_message::{MalformedPeerFrame, PeerDecoder, PeerEncoder, PeerPayload};
    use crate::cluster::replication::{ReplicationEntry, ToReplica};
    use crate::model::version::DatumVersion;

    fn interest(slot: u16) -> PeerMessage {
        let interest =
            ToData::Interest { data_info_id: service(slot.into()), have: DatumVersion::UNKNOWN };
        message(slot, PeerPayload::ToData(interest))
    }

    #[test]
    fn truncation_and_trailing_bytes_are_errors() {
        let mut bytes = encode_frame(&mut PeerEncoder::new(4), &[interest(7), interest(8)]);

        for length in 0..bytes.len() {
            let decoded = decode_frame(&mut PeerDecoder::new(4), &bytes[..length]);
            assert_eq!(decoded, Err(MalformedPeerFrame));
        }
        bytes.push(0);
        assert_eq!(decode_frame(&mut PeerDecoder::new(4), &bytes), Err(MalformedPeerFrame));
    }

    #[test]
    fn an_invalid_slot_class_or_delta_is_an_error() {
        let no_slot = encode_frame(&mut PeerEncoder::new(4), &[interest(limits::SLOTS)]);
        let edit = ByteDelta { head: 3, ..ByteDelta::default() };
        let made = |kind| {
            let mut bytes = Vec::new();
            write_bincode(&StreamItem::Delta(kind, edit), &mut bytes);
            write_bincode(&StreamItem::End, &mut bytes);
            bytes
        };

        for bytes in [no_slot, made(KINDS as u8), made(0)] {
            assert_eq!(decode_frame(&mut PeerDecoder::new(4), &bytes), Err(MalformedPeerFrame));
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
        write_bincode(&message(7, PeerPayload::ToReplica(part)), &mut message_bytes);
        // Replace the entry count and the absent position after it.
        message_bytes.truncate(message_bytes.len() - 2);
        message_bytes.push(253);
        message_bytes.extend((1_u64 << 50).to_le_bytes());
        message_bytes.push(0);
        let mut bytes = Vec::new();
        write_bincode(&StreamItem::Full(&message_bytes), &mut bytes);
        write_bincode(&StreamItem::End, &mut bytes);

        assert_eq!(decode_frame(&mut PeerDecoder::new(4), &bytes), Err(MalformedPeerFrame));
    }
}
