//! The encoding of records. Each is a delta against the previous record of its batch.
//!
//! Most records have the same client and service as the previous one, and are slightly later.
//! Client and service are then omitted, numbers are stored as differences, and strings as the bytes
//! that differ. A registration with 64 bytes of data takes 31 bytes instead of 200, which saves
//! time in checksumming, kernel copies, fsync and replay.

mod told;

use std::fmt;

use bincode::Options;
use serde::de::{DeserializeSeed, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{Id, Origin, Published, Record, RecordError, Service};
use crate::encoding::delta::{Before, Edit};
use crate::limits::JOURNAL_RECORD_BYTES_MAX;
use crate::model::version::DatumVersion;
use crate::protocol::sofa::Boxes;
pub use told::Told;

/// A [`Record`] as stored, with `None` for fields that equal the previous record's. `BatchEncoder`
/// writes it.
#[derive(Deserialize)]
enum Line<'a> {
    Put {
        steps: Numbers<i64>,
        #[serde(borrow)]
        service: Option<Service<'a>>,
        #[serde(borrow)]
        origin: Option<Origin<'a>>,
        #[serde(borrow)]
        register_id: Id<'a>,
        box_count: u32,
        #[serde(borrow)]
        boxes: Edit<'a>,
    },
    #[serde(borrow)]
    Next(Next<'a>),
    Removed {
        version: i64,
        #[serde(borrow)]
        service: Option<Service<'a>>,
        #[serde(borrow)]
        register_id: Id<'a>,
    },
    Empty {
        version: i64,
        #[serde(borrow)]
        service: Option<Service<'a>>,
    },
    Ceiling {
        version: u64,
    },
    Sealed,
}

/// The short form of a put, which fits most: the same client and service as the previous record,
/// and small differences in all numbers.
#[derive(Deserialize)]
struct Next<'a> {
    steps: Numbers<i8>,
    box_count: u8,
    #[serde(with = "serde_bytes")]
    register_id: [u8; 16],
    #[serde(borrow)]
    boxes: Edit<'a>,
}

/// The numeric fields of a publisher, or their differences from the previous record.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct Numbers<N> {
    version: N,
    client_version: N,
    registered_ms: N,
    /// Relative to `registered_ms`, because the two are close.
    timestamp: N,
}

/// The values of the previous record in the batch being read.
#[derive(Default)]
struct Known<'a> {
    service: Option<Service<'a>>,
    origin: Option<Origin<'a>>,
    numbers: Numbers<u64>,
    boxes: Before,
}

/// Decodes a batch, and calls the callback with each record. A batch has at least one.
pub fn read(bytes: &[u8], found: impl FnMut(Record<'_>)) -> Result<(), RecordError> {
    let mut error = RecordError::Malformed;
    let lines = Lines {
        known: Known::default(),
        found,
        error: &mut error,
    };
    let limit = JOURNAL_RECORD_BYTES_MAX as u64;
    let read = options().with_limit(limit).deserialize_seed(lines, bytes);
    read.map_err(|_| error)
}

/// Decodes the records of a batch one at a time.
struct Lines<'e, 'a, F> {
    known: Known<'a>,
    found: F,
    /// Receives the specific error, which serde cannot carry.
    error: &'e mut RecordError,
}

impl<'a, F: FnMut(Record<'_>)> DeserializeSeed<'a> for Lines<'_, 'a, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'a, F: FnMut(Record<'_>)> Visitor<'a> for Lines<'_, 'a, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines of a journal")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut lines: A) -> Result<(), A::Error> {
        let mut is_empty = true;
        while let Some(line) = lines.next_element::<Line<'a>>()? {
            let record = self.known.resolve(line).map_err(|error| {
                *self.error = error;
                A::Error::custom(error)
            })?;
            (self.found)(record);
            is_empty = false;
        }
        if is_empty {
            Err(A::Error::invalid_length(0, &self))
        } else {
            Ok(())
        }
    }
}

impl<'a> Known<'a> {
    /// Expands a delta to a whole record. Fails if it omits a field that no earlier record has set.
    fn resolve(&mut self, line: Line<'a>) -> Result<Record<'_>, RecordError> {
        match line {
            Line::Put {
                steps,
                service,
                origin,
                register_id,
                box_count,
                boxes,
            } => {
                self.service = service.or(self.service);
                self.origin = origin.or(self.origin);
                self.put(steps, register_id, box_count, boxes)
            }
            Line::Next(Next {
                steps,
                box_count,
                register_id,
                boxes,
            }) => self.put(steps.into(), Id::Uuid(register_id), box_count.into(), boxes),
            Line::Removed {
                version,
                service,
                register_id,
            } => Ok(Record::Removed {
                version: self.version(version),
                service: self.service(service)?,
                register_id,
            }),
            Line::Empty { version, service } => Ok(Record::Empty {
                version: self.version(version),
                service: self.service(service)?,
            }),
            Line::Ceiling { version } => Ok(Record::Ceiling {
                version: DatumVersion::new(version),
            }),
            Line::Sealed => Ok(Record::Sealed),
        }
    }

    fn put(
        &mut self,
        steps: Numbers<i64>,
        register_id: Id<'a>,
        box_count: u32,
        boxes: Edit<'a>,
    ) -> Result<Record<'_>, RecordError> {
        let service = self.service(None)?;
        let boxes = self.boxes.apply(boxes).ok_or(RecordError::Malformed)?;
        if !Boxes::are_whole(box_count, boxes) {
            return Err(RecordError::Boxes);
        }
        self.numbers = self.numbers.after(steps);
        let timestamp = self
            .numbers
            .registered_ms
            .wrapping_add(self.numbers.timestamp);
        Ok(Record::Put {
            version: DatumVersion::new(self.numbers.version),
            service,
            publisher: Published {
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

    fn version(&mut self, step: i64) -> DatumVersion {
        self.numbers.version = sum(self.numbers.version, step);
        DatumVersion::new(self.numbers.version)
    }

    fn service(&mut self, told: Option<Service<'a>>) -> Result<Service<'a>, RecordError> {
        self.service = told.or(self.service);
        self.service.ok_or(RecordError::Malformed)
    }
}

impl Numbers<u64> {
    fn after(self, steps: Numbers<i64>) -> Self {
        Self {
            version: sum(self.version, steps.version),
            client_version: sum(self.client_version, steps.client_version),
            registered_ms: sum(self.registered_ms, steps.registered_ms),
            timestamp: sum(self.timestamp, steps.timestamp),
        }
    }
}

impl From<Numbers<i8>> for Numbers<i64> {
    fn from(small: Numbers<i8>) -> Self {
        Self {
            version: small.version.into(),
            client_version: small.client_version.into(),
            registered_ms: small.registered_ms.into(),
            timestamp: small.timestamp.into(),
        }
    }
}

/// Applies a delta to a number.
fn sum(from: u64, difference: i64) -> u64 {
    from.wrapping_add_signed(difference)
}

/// Variable-length integers. Most numbers are small, and at eight bytes each a record would be 50
/// bytes longer.
fn options() -> impl Options {
    bincode::DefaultOptions::new()
}
