//! Encodes records as the bytes that bincode decodes. It is written by hand because bincode's
//! serializer makes a call for each number.

use bincode::Options;
use rollcall_protocol::encoding::delta::{self, ByteDelta, DeltaBase};
use rollcall_protocol::model::names::{CompactAddress, DataInfoId, Name, RegisterId, Uuid};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use super::{RecordNumbers, options};
use crate::data::journal::record::{JournalEntry, ServiceParts};

/// The variant tags of an encoded record.
const PUT: u8 = 0;
const SHORT_PUT: u8 = 1;
const REMOVED: u8 = 2;
const EMPTY: u8 = 3;
const VERSION_LIMIT: u8 = 4;
const SEALED: u8 = 5;
const LEASE_DATE: u8 = 6;

/// The size of the short form without its data bytes.
const SHORT_PUT_BYTES: usize = 26;

/// The highest number that bincode stores in one byte. The next three values announce two, four or
/// eight bytes.
const BYTE_MAX: u8 = 250;

/// The values of the previous record in the batch being written. Names are compared by pointer,
/// because equal names are nearly always interned.
#[derive(Debug, Default)]
pub struct BatchEncoder {
    service: Option<DataInfoId>,
    origin: Option<(Name, Name, CompactAddress)>,
    numbers: RecordNumbers<u64>,
    boxes: DeltaBase,
}

impl JournalEntry<'_> {
    /// Appends the entry to `out`, as a delta against the encoder's previous record.
    #[inline(always)]
    pub fn encode(&self, encoder: &mut BatchEncoder, out: &mut Vec<u8>) {
        match *self {
            Self::Put { version, data_info_id, publisher } => {
                encoder.put(version, data_info_id, publisher, out)
            }
            Self::Removed { version, data_info_id, register_id } => {
                encoder.change(REMOVED, version, data_info_id, out);
                write_id(register_id, out);
            }
            Self::Empty { version, data_info_id } => {
                encoder.change(EMPTY, version, data_info_id, out)
            }
            Self::VersionLimit { version } => {
                out.push(VERSION_LIMIT);
                write_number(version.number(), out);
            }
            Self::Sealed => out.push(SEALED),
            Self::LeaseDate { slot_start, known } => {
                out.push(LEASE_DATE);
                write_number(slot_start, out);
                write_number(known.date.0, out);
                write_number(known.since_ms, out);
            }
        }
    }
}

impl BatchEncoder {
    #[inline(always)]
    fn put(
        &mut self,
        version: DatumVersion,
        service: &DataInfoId,
        publisher: &Publisher,
        out: &mut Vec<u8>,
    ) {
        let deltas = self.deltas_to(version, publisher);
        let bytes = publisher.boxes.bytes();
        let boxes = self.boxes.delta_to(bytes);
        if self.has_same_service(service)
            && self.has_same_origin(publisher)
            && let RegisterId::Uuid(uuid) = &publisher.register_id
            && let Ok(box_count) = u8::try_from(publisher.boxes.raw_count())
            && deltas.iter().all(|&difference| i8::try_from(difference).is_ok())
            && boxes.between.len() <= usize::from(BYTE_MAX)
        {
            let deltas = deltas.map(|difference| difference as u8);
            write_short_put(deltas, box_count, *uuid, boxes, bytes, out);
        } else {
            self.put_long(deltas, service, publisher, boxes, out);
        }
    }

    #[inline(never)]
    fn put_long(
        &mut self,
        deltas: [i64; 4],
        service: &DataInfoId,
        publisher: &Publisher,
        boxes: ByteDelta<'_>,
        out: &mut Vec<u8>,
    ) {
        out.push(PUT);
        deltas.into_iter().for_each(|difference| write_delta(difference, out));
        self.service(service, out);
        self.origin(publisher, out);
        write_id(&publisher.register_id, out);
        write_number(publisher.boxes.raw_count().into(), out);
        out.extend([boxes.head, boxes.tail]);
        write_bytes(boxes.between, out);
    }

    /// Writes the common start of the records that have no publisher.
    fn change(
        &mut self,
        variant: u8,
        version: DatumVersion,
        service: &DataInfoId,
        out: &mut Vec<u8>,
    ) {
        out.push(variant);
        write_delta(advance(&mut self.numbers.version, version.number()), out);
        self.service(service, out);
    }

    /// The differences from the previous numbers to this publisher's, in encoding order.
    #[inline(always)]
    fn deltas_to(&mut self, version: DatumVersion, publisher: &Publisher) -> [i64; 4] {
        let (previous, precedence) = (&mut self.numbers, publisher.precedence);
        let timestamp = precedence.timestamp.cast_unsigned();
        let timestamp = timestamp.wrapping_sub(publisher.registered.0);
        [
            advance(&mut previous.version, version.number()),
            advance(&mut previous.client_version, precedence.version.cast_unsigned()),
            advance(&mut previous.registered_ms, publisher.registered.0),
            advance(&mut previous.timestamp, timestamp),
        ]
    }

    fn service(&mut self, service: &DataInfoId, out: &mut Vec<u8>) {
        let is_other = !self.has_same_service(service);
        out.push(is_other.into());
        if is_other {
            self.service = Some(service.clone());
            let parts = ServiceParts::of(service);
            for part in [parts.data_id, parts.instance_id, parts.group] {
                write_bytes(part.as_bytes(), out);
            }
        }
    }

    fn origin(&mut self, publisher: &Publisher, out: &mut Vec<u8>) {
        let is_other = !self.has_same_origin(publisher);
        out.push(is_other.into());
        if is_other {
            let Publisher { zone, app, address, .. } = publisher;
            self.origin = Some((Name::clone(zone), Name::clone(app), *address));
            write_bytes(zone.as_bytes(), out);
            write_bytes(app.as_bytes(), out);
            let written = options().serialize_into(out, address);
            written.expect("writing to a Vec cannot fail");
        }
    }

    #[inline]
    fn has_same_service(&self, service: &DataInfoId) -> bool {
        let previous = self.service.as_ref();
        previous.is_some_and(|previous| previous.is_same_copy(service))
    }

    #[inline]
    fn has_same_origin(&self, publisher: &Publisher) -> bool {
        self.origin.as_ref().is_some_and(|(zone, app, address)| {
            Name::ptr_eq(zone, &publisher.zone)
                && Name::ptr_eq(app, &publisher.app)
                && *address == publisher.address
        })
    }
}

/// Advances a number and returns the difference. It wraps, so any two numbers have one.
#[inline]
fn advance(previous: &mut u64, next: u64) -> i64 {
    next.wrapping_sub(std::mem::replace(previous, next)).cast_signed()
}

/// Writes the short form of a put. If this were inlined behind all its conditions, the compiler
/// would treat it as a cold path.
#[inline(never)]
fn write_short_put(
    [v, c, r, t]: [u8; 4],
    box_count: u8,
    id: Uuid,
    boxes: ByteDelta<'_>,
    bytes: &[u8],
    out: &mut Vec<u8>,
) {
    let (start, between) = (out.len(), boxes.between.len());
    // Fill the bytes in place. Copying a buffer just assembled byte by byte would stall on each
    // store.
    out.extend_from_slice(&[0; SHORT_PUT_BYTES + delta::STEP]);
    let (line, rest) = out[start..][..SHORT_PUT_BYTES + delta::STEP].split_at_mut(SHORT_PUT_BYTES);
    line[..7].copy_from_slice(&[SHORT_PUT, v, c, r, t, box_count, 16]);
    line[7..23].copy_from_slice(&id.to_bytes());
    line[23..].copy_from_slice(&[boxes.head, boxes.tail, between as u8]);
    if let Some(word) = delta::word_of(&bytes[boxes.head.into()..], between) {
        rest.copy_from_slice(word);
        out.truncate(start + SHORT_PUT_BYTES + between);
    } else {
        out.truncate(start + SHORT_PUT_BYTES);
        out.extend_from_slice(boxes.between);
    }
}

fn write_id(register_id: &RegisterId, out: &mut Vec<u8>) {
    out.push((!register_id.is_uuid()).into());
    match register_id {
        RegisterId::Uuid(uuid) => write_bytes(&uuid.to_bytes(), out),
        RegisterId::Text(text) => write_bytes(text.as_bytes(), out),
    }
}

#[inline]
fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Zigzag encoding: the sign is in the lowest bit.
#[inline]
fn write_delta(difference: i64, out: &mut Vec<u8>) {
    write_number((difference << 1 ^ difference >> 63).cast_unsigned(), out);
}

#[inline]
fn write_number(number: u64, out: &mut Vec<u8>) {
    if number <= BYTE_MAX.into() {
        out.push(number as u8);
    } else {
        write_wide_number(number, out);
    }
}

#[inline(never)]
fn write_wide_number(number: u64, out: &mut Vec<u8>) {
    if let Ok(number) = u16::try_from(number) {
        out.push(BYTE_MAX + 1);
        out.extend(number.to_le_bytes());
    } else if let Ok(number) = u32::try_from(number) {
        out.push(BYTE_MAX + 2);
        out.extend(number.to_le_bytes());
    } else {
        out.push(BYTE_MAX + 3);
        out.extend(number.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_deltas_are_written_as_bincode_writes_them() {
        let powers = (0..64).map(|bit| 1_u64 << bit);
        let edges = powers.flat_map(|it| [it - 1, it, it.wrapping_neg(), !it]);
        for number in edges.chain(0..300) {
            let (mut ours, difference) = (Vec::new(), number.cast_signed());

            write_number(number, &mut ours);
            write_delta(difference, &mut ours);

            assert_eq!(ours, options().serialize(&(number, difference)).unwrap());
        }
    }
}
