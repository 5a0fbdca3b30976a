//! The encoding of records. Each is a delta against the previous record of its batch.
//!
//! Most records have the same client and service as the previous one, and are slightly later.
//! Client and service are then omitted, numbers are stored as differences, and strings as the bytes
//! that differ. A registration with 64 bytes of data takes 31 bytes instead of 200, which saves
//! time in checksumming, kernel copies, fsync and replay.

mod encoder;

use std::fmt;

use bincode::Options;
use rollcall_cluster::lease::LeaseDate;
use rollcall_protocol::encoding::delta::{ByteDelta, DeltaBase};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::version::DatumVersion;
use serde::de::{DeserializeSeed, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{PublisherOrigin, PublisherRecord, Record, RecordError, RegisterIdRef, ServiceParts};
use crate::leases::KnownDate;
use crate::limits::JOURNAL_RECORD_BYTES_MAX;
pub use encoder::BatchEncoder;

/// A [`Record`] as stored, with `None` for fields that equal the previous record's. `BatchEncoder`
/// writes it.
#[derive(Deserialize)]
enum EncodedRecord<'a> {
    Put {
        deltas: RecordNumbers<i64>,
        #[serde(borrow)]
        service: Option<ServiceParts<'a>>,
        #[serde(borrow)]
        origin: Option<PublisherOrigin<'a>>,
        #[serde(borrow)]
        register_id: RegisterIdRef<'a>,
        box_count: u32,
        #[serde(borrow)]
        boxes: ByteDelta<'a>,
    },
    #[serde(borrow)]
    ShortPut(ShortPut<'a>),
    Removed {
        version: i64,
        #[serde(borrow)]
        service: Option<ServiceParts<'a>>,
        #[serde(borrow)]
        register_id: RegisterIdRef<'a>,
    },
    Empty {
        version: i64,
        #[serde(borrow)]
        service: Option<ServiceParts<'a>>,
    },
    VersionLimit {
        version: u64,
    },
    Sealed,
    LeaseDate {
        slot_start: u64,
        date: LeaseDate,
        since_ms: u64,
    },
}

/// The short form of a put, which fits most: the same client and service as the previous record,
/// and small differences in all numbers.
#[derive(Deserialize)]
struct ShortPut<'a> {
    deltas: RecordNumbers<i8>,
    box_count: u8,
    #[serde(with = "serde_bytes")]
    register_id: [u8; 16],
    #[serde(borrow)]
    boxes: ByteDelta<'a>,
}

/// The numeric fields of a publisher, or their differences from the previous record.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct RecordNumbers<N> {
    version: N,
    client_version: N,
    registered_ms: N,
    /// Relative to `registered_ms`, because the two are close.
    timestamp: N,
}

/// The values of the previous record in the batch being read.
#[derive(Default)]
struct BatchDecoder<'a> {
    service: Option<ServiceParts<'a>>,
    origin: Option<PublisherOrigin<'a>>,
    numbers: RecordNumbers<u64>,
    boxes: DeltaBase,
}

/// Decodes a batch, and calls the callback with each record. A batch has at least one.
pub fn read(bytes: &[u8], on_record: impl FnMut(Record<'_>)) -> Result<(), RecordError> {
    let mut error = RecordError::Malformed;
    let records = BatchVisitor { decoder: BatchDecoder::default(), on_record, error: &mut error };
    let limit = JOURNAL_RECORD_BYTES_MAX as u64;
    let read = options().with_limit(limit).deserialize_seed(records, bytes);
    read.map_err(|_| error)
}

/// Decodes the records of a batch one at a time.
struct BatchVisitor<'e, 'a, F> {
    decoder: BatchDecoder<'a>,
    on_record: F,
    /// Receives the specific error, which serde cannot carry.
    error: &'e mut RecordError,
}

impl<'a, F: FnMut(Record<'_>)> DeserializeSeed<'a> for BatchVisitor<'_, 'a, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'a, F: FnMut(Record<'_>)> Visitor<'a> for BatchVisitor<'_, 'a, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines of a journal")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut records: A) -> Result<(), A::Error> {
        let mut is_empty = true;
        while let Some(encoded) = records.next_element::<EncodedRecord<'a>>()? {
            let record = self.decoder.resolve(encoded).map_err(|error| {
                *self.error = error;
                A::Error::custom(error)
            })?;
            (self.on_record)(record);
            is_empty = false;
        }
        if is_empty { Err(A::Error::invalid_length(0, &self)) } else { Ok(()) }
    }
}

impl<'a> BatchDecoder<'a> {
    /// Expands a delta to a whole record. Fails if it omits a field that no earlier record has set.
    fn resolve(&mut self, encoded: EncodedRecord<'a>) -> Result<Record<'_>, RecordError> {
        match encoded {
            EncodedRecord::Put { deltas, service, origin, register_id, box_count, boxes } => {
                self.service = service.or(self.service);
                self.origin = origin.or(self.origin);
                self.put(deltas, register_id, box_count, boxes)
            }
            EncodedRecord::ShortPut(ShortPut { deltas, box_count, register_id, boxes }) => {
                self.put(deltas.into(), RegisterIdRef::Uuid(register_id), box_count.into(), boxes)
            }
            EncodedRecord::Removed { version, service, register_id } => Ok(Record::Removed {
                version: self.version(version),
                service: self.service(service)?,
                register_id,
            }),
            EncodedRecord::Empty { version, service } => Ok(Record::Empty {
                version: self.version(version),
                service: self.service(service)?,
            }),
            EncodedRecord::VersionLimit { version } => {
                Ok(Record::VersionLimit { version: DatumVersion::new(version) })
            }
            EncodedRecord::Sealed => Ok(Record::Sealed),
            EncodedRecord::LeaseDate { slot_start, date, since_ms } => {
                Ok(Record::LeaseDate { slot_start, known: KnownDate { date, since_ms } })
            }
        }
    }

    fn put(
        &mut self,
        deltas: RecordNumbers<i64>,
        register_id: RegisterIdRef<'a>,
        box_count: u32,
        boxes: ByteDelta<'a>,
    ) -> Result<Record<'_>, RecordError> {
        let service = self.service(None)?;
        let boxes = self.boxes.apply(boxes).ok_or(RecordError::Malformed)?;
        if !Boxes::is_valid_encoding(box_count, boxes) {
            return Err(RecordError::Boxes);
        }
        self.numbers = self.numbers.after(deltas);
        let timestamp = self.numbers.registered_ms.wrapping_add(self.numbers.timestamp);
        Ok(Record::Put {
            version: DatumVersion::new(self.numbers.version),
            service,
            publisher: PublisherRecord {
                client_version: self.numbers.client_version.cast_signed(),
                timestamp: timestamp.cast_signed(),
                registered_ms: self.numbers.registered_ms,
                register_id,
                origin: self.origin.ok_or(RecordError::Malformed)?,
                box_count,
                boxes,
            },
        })
    }

    fn version(&mut self, delta: i64) -> DatumVersion {
        self.numbers.version = apply_delta(self.numbers.version, delta);
        DatumVersion::new(self.numbers.version)
    }

    fn service(
        &mut self,
        encoded: Option<ServiceParts<'a>>,
    ) -> Result<ServiceParts<'a>, RecordError> {
        self.service = encoded.or(self.service);
        self.service.ok_or(RecordError::Malformed)
    }
}

impl RecordNumbers<u64> {
    fn after(self, deltas: RecordNumbers<i64>) -> Self {
        Self {
            version: apply_delta(self.version, deltas.version),
            client_version: apply_delta(self.client_version, deltas.client_version),
            registered_ms: apply_delta(self.registered_ms, deltas.registered_ms),
            timestamp: apply_delta(self.timestamp, deltas.timestamp),
        }
    }
}

impl From<RecordNumbers<i8>> for RecordNumbers<i64> {
    fn from(small: RecordNumbers<i8>) -> Self {
        Self {
            version: small.version.into(),
            client_version: small.client_version.into(),
            registered_ms: small.registered_ms.into(),
            timestamp: small.timestamp.into(),
        }
    }
}

/// Applies a delta to a number.
fn apply_delta(from: u64, difference: i64) -> u64 {
    from.wrapping_add_signed(difference)
}

/// Variable-length integers. Most numbers are small, and at eight bytes each a record would be 50
/// bytes longer.
fn options() -> impl Options {
    bincode::DefaultOptions::new()
}
