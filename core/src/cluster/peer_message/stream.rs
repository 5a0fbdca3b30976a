//! The encoding of a link's stream of peer messages. Each is sent as a delta from the last similar
//! one.
//!
//! Most registrations differ only in their ids and timestamps, and each is sent several times: to
//! the owner and to every replica.

use std::fmt;

use bincode::Options;
use serde::de::{DeserializeSeed, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::Parcel;
use crate::encoding::delta::{Before, Edit, KEPT_MAX};
use crate::limits;

/// The number of message classes, each with its own delta base.
const KINDS: usize = 6;

/// The encoder for the peer messages sent over one link.
#[derive(Debug, Default)]
pub struct Told {
    before: [Before; KINDS],
    bytes: Vec<u8>,
}

/// The decoder for the peer messages received over one link.
#[derive(Debug, Default)]
pub struct Heard {
    before: [Before; KINDS],
}

/// A frame of peer messages is truncated, has trailing bytes, or names a slot that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// One peer message on the wire.
#[derive(Serialize, Deserialize)]
enum Line<'a> {
    /// A delta from the last message of this class.
    Like(u8, #[serde(borrow)] Edit<'a>),
    /// The full message, which is too long for a delta to help.
    Whole(#[serde(with = "serde_bytes")] &'a [u8]),
    /// The end of the frame.
    End,
}

impl Told {
    /// Appends a message.
    pub fn put(&mut self, parcel: &Parcel, out: &mut Vec<u8>) {
        self.bytes.clear();
        write(parcel, &mut self.bytes);
        let kind = parcel.content.kind();
        let line = if self.bytes.len() <= KEPT_MAX {
            Line::Like(kind as u8, self.before[kind].edit_to(&self.bytes))
        } else {
            Line::Whole(&self.bytes)
        };
        write(&line, out);
        if self.bytes.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    /// Appends the end marker of the frame.
    pub fn end(&self, out: &mut Vec<u8>) {
        write(&Line::End, out);
    }
}

fn write(it: &impl Serialize, out: &mut Vec<u8>) {
    let written = options().serialize_into(out, it);
    written.expect("memory takes every byte");
}

impl Heard {
    /// Passes each message of a frame to the callback, in order. The length of each string and list
    /// is checked against the input before memory is allocated.
    pub fn read(&mut self, frame: &[u8], found: impl FnMut(Parcel)) -> Result<(), Unreadable> {
        let lines = Lines { heard: self, found };
        let read = options().deserialize_seed(lines, frame);
        read.map_err(|_| Unreadable)
    }

    fn parcel(&mut self, line: Line<'_>) -> Option<Parcel> {
        let bytes = match line {
            Line::Like(kind, edit) => self.before.get_mut(usize::from(kind))?.apply(edit)?,
            Line::Whole(bytes) => bytes,
            Line::End => return None,
        };
        let parcel: Parcel = options().deserialize(bytes).ok()?;
        (parcel.slot.0 < limits::SLOTS).then_some(parcel)
    }
}

/// Uses variable-length integers.
fn options() -> impl Options {
    bincode::DefaultOptions::new()
}

/// Deserializes messages up to the end of a frame.
struct Lines<'h, F> {
    heard: &'h mut Heard,
    found: F,
}

impl<'a, F: FnMut(Parcel)> DeserializeSeed<'a> for Lines<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_tuple(usize::MAX, self)
    }
}

impl<'a, F: FnMut(Parcel)> Visitor<'a> for Lines<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("parcels and an end")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut lines: A) -> Result<(), A::Error> {
        loop {
            let line = lines.next_element::<Line<'a>>()?;
            let line = line.ok_or_else(|| A::Error::custom("no end"))?;
            if matches!(line, Line::End) {
                return Ok(());
            }
            let parcel = self.heard.parcel(line);
            (self.found)(parcel.ok_or_else(|| A::Error::custom("no parcel"))?);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use super::*;
    use crate::cluster::exchange::{ToData, ToSession, Token};
    use crate::cluster::link::HEAD_BYTES;
    use crate::cluster::peer_message::Content;
    use crate::cluster::replication::{CopiedClaim, CopiedRegistration, Position, Step, ToReplica};
    use crate::cluster::slots::{Counter, Epoch, Slot};
    use crate::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId};
    use crate::model::publisher::{Holder, Order, Publisher};
    use crate::model::version::DatumVersion;

    const SESSION: Incarnation = Incarnation(0x9e37_79b9_7f4a_7c15);

    fn parcel(slot: u16, content: Content) -> Parcel {
        Parcel {
            incarnation: SESSION,
            epoch: Epoch {
                generation: 0,
                number: 300,
            },
            counter: Counter(3),
            slot: Slot(slot),
            content,
        }
    }

    fn interest(slot: u16) -> Parcel {
        let interest = ToData::Interest {
            data_info_id: service(slot.into()),
            have: DatumVersion::NOTHING_KNOWN,
        };
        parcel(slot, Content::ToData(interest))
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
            order: Order {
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

    fn told(told: &mut Told, parcels: &[Parcel]) -> Vec<u8> {
        let mut bytes = Vec::new();
        parcels.iter().for_each(|it| told.put(it, &mut bytes));
        told.end(&mut bytes);
        bytes
    }

    fn heard(heard: &mut Heard, frame: &[u8]) -> Result<Vec<Parcel>, Unreadable> {
        let mut parcels = Vec::new();
        heard.read(frame, |parcel| parcels.push(parcel))?;
        Ok(parcels)
    }

    /// Returns the messages that one registration causes, one per link: to the owner, to two
    /// replicas, and their responses.
    fn said_of_registration(number: u64) -> [Parcel; 6] {
        let slot = (number * 7 % 5_000) as u16;
        let publisher = publisher(number, 200);
        let token = Token((1 << 32) | (number % 32));
        let put = ToData::Put {
            data_info_id: service(number),
            token,
            publisher: Arc::clone(&publisher),
        };
        let step = |attempt| {
            let claim = CopiedClaim {
                publisher: Arc::clone(&publisher),
                is_forbidden: false,
                is_held: false,
            };
            let registration = CopiedRegistration {
                register_id: publisher.register_id.clone(),
                tombstone: None,
                claims: vec![claim],
            };
            let step = Step {
                data_info_id: service(number),
                version: DatumVersion::new(publisher.registered_ms << 15),
                registration: Some(registration),
            };
            Content::ToReplica(ToReplica::Steps {
                attempt,
                after: Position(number),
                to: Position(number + 1),
                steps: vec![step],
            })
        };
        let has = Content::Has {
            attempt: 1,
            position: Position(number + 1),
        };
        let done = ToSession::Done {
            token,
            refused: None,
        };
        [
            Content::ToData(put),
            step(1),
            step(2),
            has.clone(),
            has,
            Content::ToSession(done),
        ]
        .map(|content| parcel(slot, content))
    }

    #[test]
    fn round_trip() {
        let (mut telling, mut hearing) = (Told::default(), Heard::default());
        for number in 0..100 {
            let long = ToSession::Snapshot {
                data_info_id: service(number),
                version: DatumVersion::NOTHING_KNOWN,
                publishers: vec![publisher(number, 30 * number as usize)],
            };
            let mut parcels = said_of_registration(number).to_vec();
            parcels.push(parcel(limits::SLOTS - 1, Content::ToSession(long)));
            parcels.push(interest(7));

            let frame = told(&mut telling, &parcels);

            assert_eq!(heard(&mut hearing, &frame), Ok(parcels));
        }
        let nothing = told(&mut telling, &[]);
        assert_eq!(heard(&mut hearing, &nothing), Ok(Vec::new()));
    }

    #[test]
    fn a_registration_costs_little_more_than_what_no_other_has() {
        let mut links: [Told; 6] = Default::default();
        let mut cost = |number| {
            let said = said_of_registration(number);
            let each = links.iter_mut().zip(&said);
            let each =
                each.map(|(link, it)| HEAD_BYTES + told(link, std::slice::from_ref(it)).len());
            each.collect::<Vec<_>>()
        };

        let first = cost(0);
        let next = cost(1);

        let [all_of_first, all_of_next] = [&first, &next].map(|it| it.iter().sum::<usize>());
        println!("first {first:?} = {all_of_first}, next {next:?} = {all_of_next}");
        assert!(all_of_next <= 700, "{next:?}");
    }

    #[test]
    fn every_truncation_is_an_error_and_so_is_what_comes_behind() {
        let mut bytes = told(&mut Told::default(), &[interest(7), interest(8)]);

        for length in 0..bytes.len() {
            let heard = heard(&mut Heard::default(), &bytes[..length]);
            assert_eq!(heard, Err(Unreadable));
        }
        bytes.push(0);
        assert_eq!(heard(&mut Heard::default(), &bytes), Err(Unreadable));
    }

    #[test]
    fn what_is_about_no_slot_of_no_kind_or_like_nothing_is_an_error() {
        let no_slot = told(&mut Told::default(), &[interest(limits::SLOTS)]);
        let edit = Edit {
            head: 3,
            ..Edit::default()
        };
        let made = |kind| {
            let mut bytes = Vec::new();
            write(&Line::Like(kind, edit), &mut bytes);
            write(&Line::End, &mut bytes);
            bytes
        };

        for bytes in [no_slot, made(KINDS as u8), made(0)] {
            assert_eq!(heard(&mut Heard::default(), &bytes), Err(Unreadable));
        }
    }

    #[test]
    fn a_list_that_is_said_to_be_longer_than_what_is_there_is_an_error() {
        let part = ToReplica::Part {
            attempt: 1,
            number: 0,
            steps: Vec::<Step>::new(),
            through: None,
        };
        let mut parcel_bytes = Vec::new();
        write(&parcel(7, Content::ToReplica(part)), &mut parcel_bytes);
        // Replace the entry count and the absent position after it.
        parcel_bytes.truncate(parcel_bytes.len() - 2);
        parcel_bytes.push(253);
        parcel_bytes.extend((1_u64 << 50).to_le_bytes());
        parcel_bytes.push(0);
        let mut bytes = Vec::new();
        write(&Line::Whole(&parcel_bytes), &mut bytes);
        write(&Line::End, &mut bytes);

        assert_eq!(heard(&mut Heard::default(), &bytes), Err(Unreadable));
    }
}
