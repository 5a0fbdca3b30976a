//! Journal records: the state of one publisher or service at one version.
//!
//! Each record carries the version of its datum, so replay does not depend on order or repetition.
//! Both forms borrow their data: a `JournalEntry` is written, and a [`Record`] is read.

mod encoding;
#[cfg(test)]
pub(crate) mod samples;

use std::sync::Arc;

pub use encoding::{BatchEncoder, read};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    CompactAddress, DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Interner, RegisterId, Uuid,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use crate::leases::KnownDate;
use serde::Deserialize;

/// A journal record to be written.
#[derive(Clone, Copy, Debug)]
pub enum JournalEntry<'a> {
    /// The state of a publisher from this version of its datum on.
    Put {
        /// The version of the datum that includes the publisher.
        version: DatumVersion,
        data_info_id: &'a DataInfoId,
        /// The registration.
        publisher: &'a Publisher,
    },
    /// A publisher is removed from this version of its datum on.
    Removed {
        /// The version of the datum without the publisher.
        version: DatumVersion,
        data_info_id: &'a DataInfoId,
        /// The removed publisher.
        register_id: &'a RegisterId,
    },
    /// The version of a service. Its publishers, if it has any, are in other records.
    ///
    /// With the version of an unknown service, the shard has dropped the service and all earlier
    /// records of it are void. This is the only case in which order matters.
    Empty { version: DatumVersion, data_info_id: &'a DataInfoId },
    /// No higher version is issued until a higher limit is fsynced.
    VersionLimit {
        /// The highest version that may be issued.
        version: DatumVersion,
    },
    /// The last record of a clean shutdown.
    Sealed,
    /// The latest date of the leases in the slot that starts at this ring hash. The lowest date voids the earlier records.
    LeaseDate { slot_start: u64, known: KnownDate },
}

/// A journal record that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub enum Record<'a> {
    /// The state of a publisher from this version of its datum on.
    Put {
        /// The version of the datum that includes the publisher.
        version: DatumVersion,
        service: ServiceParts<'a>,
        /// The registration.
        publisher: PublisherRecord<'a>,
    },
    /// A publisher is removed from this version of its datum on.
    Removed {
        /// The version of the datum without the publisher.
        version: DatumVersion,
        service: ServiceParts<'a>,
        /// The removed publisher.
        register_id: RegisterIdRef<'a>,
    },
    /// The version of a service. Its publishers, if it has any, are in other records.
    Empty { version: DatumVersion, service: ServiceParts<'a> },
    /// No higher version is issued until a higher limit is fsynced.
    VersionLimit {
        /// The highest version that may be issued.
        version: DatumVersion,
    },
    /// The last record of a clean shutdown.
    Sealed,
    /// The latest date of the leases in the slot that starts at this ring hash. The lowest date voids the earlier records.
    LeaseDate { slot_start: u64, known: KnownDate },
}

/// The three parts of a dataInfoId. The default instance id and group, which most services use, are
/// stored as empty strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct ServiceParts<'a> {
    /// The name that the application chose.
    pub data_id: &'a str,
    /// The tenant.
    pub instance_id: &'a str,
    pub group: &'a str,
}

/// A borrowed registration id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub enum RegisterIdRef<'a> {
    /// A lower-case hyphenated UUID.
    Uuid(#[serde(with = "serde_bytes")] [u8; 16]),
    /// Any other text.
    Text(&'a str),
}

/// The persistent part of a publisher: everything but its session and connection.
///
/// Values are ordered from older to newer, as far as that is known without the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(Hash))]
pub struct PublisherRecord<'a> {
    client_version: i64,
    timestamp: i64,
    registered_ms: u64,
    register_id: RegisterIdRef<'a>,
    origin: PublisherOrigin<'a>,
    box_count: u32,
    boxes: &'a [u8],
}

/// The client of a publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct PublisherOrigin<'a> {
    zone: &'a str,
    app: &'a str,
    address: CompactAddress,
}

/// Why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is too short or too long, or has an invalid field.
    #[error("malformed record with a valid checksum")]
    Malformed,
    /// The published strings are invalid, or their count is wrong.
    #[error("malformed publisher data in a record with a valid checksum")]
    Boxes,
}

impl<'a> JournalEntry<'a> {
    /// The record of an added or changed publisher.
    pub fn put(
        data_info_id: &'a DataInfoId,
        publisher: &'a Publisher,
        version: DatumVersion,
    ) -> Self {
        Self::Put { version, data_info_id, publisher }
    }

    /// The record of a removed publisher.
    pub fn removed(
        data_info_id: &'a DataInfoId,
        register_id: &'a RegisterId,
        version: DatumVersion,
    ) -> Self {
        Self::Removed { version, data_info_id, register_id }
    }

    /// The record of a version alone.
    pub fn empty(data_info_id: &'a DataInfoId, version: DatumVersion) -> Self {
        Self::Empty { version, data_info_id }
    }

    /// Estimates the size of a publisher's record without delta encoding. Default names are counted
    /// although they are not written, which offsets some numeric fields.
    pub fn put_len(data_info_id: &DataInfoId, publisher: &Publisher) -> usize {
        let id = match &publisher.register_id {
            RegisterId::Uuid(_) => 16,
            RegisterId::Text(text) => text.len(),
        };
        data_info_id.len() + id + Self::changing_len(publisher) + PUT_BYTES
    }

    /// The part of `put_len` that can differ between two states of one registration.
    #[inline]
    pub(super) fn changing_len(publisher: &Publisher) -> usize {
        publisher.zone.len() + publisher.app.len() + publisher.boxes.bytes().len()
    }

    /// The record that a reader decodes from this entry.
    pub fn to_record(self) -> Record<'a> {
        match self {
            Self::Put { version, data_info_id, publisher } => Record::Put {
                version,
                service: ServiceParts::of(data_info_id),
                publisher: PublisherRecord::of(publisher),
            },
            Self::Removed { version, data_info_id, register_id } => Record::Removed {
                version,
                service: ServiceParts::of(data_info_id),
                register_id: RegisterIdRef::of(register_id),
            },
            Self::Empty { version, data_info_id } => {
                Record::Empty { version, service: ServiceParts::of(data_info_id) }
            }
            Self::VersionLimit { version } => Record::VersionLimit { version },
            Self::Sealed => Record::Sealed,
            Self::LeaseDate { slot_start, known } => Record::LeaseDate { slot_start, known },
        }
    }
}

impl Record<'_> {
    /// The record's version, if it has one.
    pub fn version(&self) -> Option<DatumVersion> {
        match *self {
            Self::Put { version, .. }
            | Self::Removed { version, .. }
            | Self::Empty { version, .. }
            | Self::VersionLimit { version } => Some(version),
            Self::Sealed | Self::LeaseDate { .. } => None,
        }
    }
}

/// The size of a publisher's record apart from its strings: the address, and numbers that are
/// mostly small.
const PUT_BYTES: usize = 20;

impl<'a> ServiceParts<'a> {
    /// Splits an id into its parts.
    pub fn of(data_info_id: &'a DataInfoId) -> Self {
        let unless = |default, text| if text == default { "" } else { text };
        Self {
            data_id: data_info_id.data_id(),
            instance_id: unless(DEFAULT_INSTANCE_ID, data_info_id.instance_id()),
            group: unless(DEFAULT_GROUP, data_info_id.group()),
        }
    }

    /// Joins the parts into an id.
    pub fn to_data_info_id(self, names: &mut Interner) -> DataInfoId {
        names.data_info_id(self.data_id, self.instance_id, self.group)
    }
}

impl<'a> RegisterIdRef<'a> {
    /// Borrows an id.
    pub fn of(register_id: &'a RegisterId) -> Self {
        match register_id {
            RegisterId::Uuid(uuid) => Self::Uuid(uuid.to_bytes()),
            RegisterId::Text(text) => Self::Text(text),
        }
    }

    /// Converts to an owned id.
    pub fn to_register_id(self) -> RegisterId {
        match self {
            Self::Uuid(uuid) => RegisterId::Uuid(Uuid::from_bytes(uuid)),
            Self::Text(text) => RegisterId::Text(text.into()),
        }
    }
}

impl<'a> PublisherOrigin<'a> {
    fn of(publisher: &'a Publisher) -> Self {
        Self { zone: &publisher.zone, app: &publisher.app, address: publisher.address }
    }
}

impl<'a> PublisherRecord<'a> {
    /// The persistent part of a publisher.
    pub fn of(publisher: &'a Publisher) -> Self {
        Self {
            client_version: publisher.precedence.version,
            timestamp: publisher.precedence.timestamp,
            registered_ms: publisher.registered.0,
            register_id: RegisterIdRef::of(&publisher.register_id),
            origin: PublisherOrigin::of(publisher),
            box_count: publisher.boxes.raw_count(),
            boxes: publisher.boxes.bytes(),
        }
    }

    /// The registration id.
    pub fn register_id(&self) -> RegisterIdRef<'a> {
        self.register_id
    }

    /// Builds the publisher. It has no holder until its client comes back.
    pub fn to_publisher(&self, names: &mut Interner) -> Arc<Publisher> {
        Arc::new(Publisher {
            register_id: self.register_id.to_register_id(),
            holder: Holder::RESTORED,
            precedence: Precedence {
                version: self.client_version,
                stamp: 0,
                timestamp: self.timestamp,
            },
            zone: names.intern(self.origin.zone),
            app: names.intern(self.origin.app),
            address: self.origin.address,
            registered: Registered(self.registered_ms),
            boxes: Boxes::from_encoded(self.box_count, self.boxes),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use rollcall_protocol::model::names::Name;
    use rollcall_protocol::support::tables::Seed;

    use super::samples::{self, Random};
    use super::*;
    use crate::data::journal::segment::FRAGMENT_HEAD_BYTES;

    /// Encodes the entries as one batch.
    fn encoded(entries: &[JournalEntry<'_>]) -> Vec<u8> {
        let mut bytes = vec![u8::try_from(entries.len()).unwrap()];
        let mut encoder = BatchEncoder::default();
        for entry in entries {
            entry.encode(&mut encoder, &mut bytes);
        }
        bytes
    }

    /// Decodes a batch to the debug text of each record.
    fn decoded(bytes: &[u8]) -> Result<Vec<String>, RecordError> {
        let mut records = Vec::new();
        read(bytes, |record| records.push(format!("{record:?}")))?;
        Ok(records)
    }

    fn texts(entries: &[JournalEntry<'_>]) -> Vec<String> {
        let text = |entry: &JournalEntry<'_>| format!("{:?}", entry.to_record());
        entries.iter().map(text).collect()
    }

    fn put<'a>(
        service: &'a DataInfoId,
        publisher: &'a Publisher,
        version: u64,
    ) -> JournalEntry<'a> {
        JournalEntry::put(service, publisher, DatumVersion::new(version))
    }

    fn one_of_each<'a>(
        service: &'a DataInfoId,
        publisher: &'a Publisher,
        version: u64,
    ) -> [JournalEntry<'a>; 6] {
        let put = put(service, publisher, version);
        let version = DatumVersion::new(version);
        [
            put,
            JournalEntry::removed(service, &publisher.register_id, version),
            JournalEntry::empty(service, version),
            JournalEntry::VersionLimit { version },
            JournalEntry::Sealed,
            JournalEntry::LeaseDate {
                slot_start: version.number(),
                known: KnownDate {
                    date: rollcall_cluster::lease::LeaseDate(300),
                    since_ms: 1 << 40,
                },
            },
        ]
    }

    #[test]
    fn round_trip() {
        let mut random = Random(1);
        let mut names = Interner::new(Seed(1));
        for number in 0..200 {
            let service = samples::service(number);
            let publisher = samples::publisher(&mut random, number, 3_000);
            for entry in one_of_each(&service, &publisher, random.next()) {
                let bytes = encoded(&[entry]);

                let mut found = 0;
                let read = read(&bytes, |read| {
                    found += 1;
                    assert_eq!(read, entry.to_record());
                    let Record::Put { service: read_service, publisher: read_publisher, .. } = read
                    else {
                        return;
                    };
                    assert_eq!(read_service.to_data_info_id(&mut names), service);
                    assert_eq!(*read_publisher.to_publisher(&mut names), publisher);
                });

                assert_eq!((read, found), (Ok(()), 1));
            }
        }
    }

    #[test]
    fn golden_bytes() {
        let service = DataInfoId::new("a", "b", "c");
        let publisher = Publisher {
            register_id: RegisterId::new("6ed653d2-e57c-4947-a14d-f8d1319bf4d4"),
            holder: Holder::RESTORED,
            precedence: Precedence { version: 2, stamp: 0, timestamp: 0x0192_0000_0000 },
            zone: "z".into(),
            app: "app".into(),
            address: SocketAddr::from(([127, 0, 0, 1], 12_200)).into(),
            registered: Registered(0x0193_0000_0000),
            boxes: ["x", ""].into_iter().collect(),
        };
        let version = 0x0123_4567_89ab_cdef;
        let [put, removed, empty, limit, sealed, date] = one_of_each(&service, &publisher, version);

        let number = b"\xfd\xde\x9b\x57\x13\xcf\x8a\x46\x02";
        let name = b"\x01\x01a\x01b\x01c";
        let id = b"\x10\x6e\xd6\x53\xd2\xe5\x7c\x49\x47\xa1\x4d\xf8\xd1\x31\x9b\xf4\xd4";
        let numbers = b"\x04\xfd\0\0\0\0\x26\x03\0\0\xfd\xff\xff\xff\xff\x01\0\0\0";
        let origin = b"\x01\x01z\x03app\0\x7f\0\0\x01\xfb\xa8\x2f";
        let boxes = b"\0\0\x07o\x91\x01xo\x91\0";
        let whole = [number, &numbers[..], name, origin, &[0], id, &[2], boxes].concat();
        assert_eq!(encoded(&[put]), [&[1, 0][..], &whole].concat());
        let next = [&[1, 0, 0, 0, 0, 2][..], id, &[7, 0, 0]].concat();
        assert_eq!(encoded(&[put, put]), [&[2, 0][..], &whole, &next].concat());
        let gone = [number, &name[..], &[0], id].concat();
        assert_eq!(encoded(&[removed]), [&[1, 2][..], &gone].concat());
        assert_eq!(encoded(&[empty]), [&[1, 3][..], number, name].concat());
        let encoded_limit = b"\x01\x04\xfd\xef\xcd\xab\x89\x67\x45\x23\x01";
        assert_eq!(encoded(&[limit]), encoded_limit);
        assert_eq!(encoded(&[sealed]), [1, 5]);
        assert_eq!(
            encoded(&[date]),
            b"\x01\x06\xfd\xef\xcd\xab\x89\x67\x45\x23\x01\xfb\x2c\x01\xfd\0\0\0\0\0\x01\0\0"
        );
    }

    #[test]
    fn repeated_fields_are_omitted_and_restored() {
        let service = DataInfoId::new("a", "b", "c");
        let mut names = Interner::new(Seed(1));
        let mut publisher = |client_version: i64, timestamp: i64, registered_ms: i64| {
            let base = samples::publisher(&mut Random(5), 1, 300);
            Publisher {
                zone: names.intern(&base.zone),
                app: names.intern(&base.app),
                precedence: Precedence {
                    version: base.precedence.version.wrapping_add(client_version),
                    stamp: 0,
                    timestamp: base.precedence.timestamp.wrapping_add(timestamp),
                },
                registered: Registered(base.registered.0.wrapping_add_signed(registered_ms)),
                ..base
            }
        };
        let steps = [0, 1, 127, -2, -128, 128, -129, i64::MAX, i64::MIN];
        let publishers: Vec<_> = steps
            .into_iter()
            .flat_map(|step| [[0; 3], [step, 0, 0], [0, step, 0], [0, 0, step]])
            .map(|[one, two, three]| publisher(one, two, three))
            .collect();
        let versions = [1 << 58, (1 << 58) + 1, 7, (1 << 58) + 128];
        let entries: Vec<_> = publishers
            .iter()
            .zip(versions.into_iter().cycle())
            .map(|(publisher, version)| put(&service, publisher, version))
            .collect();

        let batch = encoded(&entries);

        assert_eq!(decoded(&batch), Ok(texts(&entries)));
        let first = encoded(&entries[..1]);
        assert!(batch.starts_with(&[&[entries.len() as u8][..], &first[1..]].concat()));
        let second = encoded(&entries[..2]).len() - first.len();
        assert!(second < 30, "{second}");
        let by_itself = [&[1], &encoded(&entries[..2])[first.len()..]].concat();
        assert_eq!(decoded(&by_itself), Err(RecordError::Malformed));
    }

    #[test]
    fn a_record_that_does_not_fit_the_short_form_uses_the_long_one() {
        let service = samples::service(1);
        let publisher = samples::publisher(&mut Random(6), 1, 10);
        let like_it = || Publisher {
            zone: Name::clone(&publisher.zone),
            app: Name::clone(&publisher.app),
            ..samples::publisher(&mut Random(6), 1, 10)
        };
        let by_text = Publisher { register_id: RegisterId::new("not a UUID"), ..like_it() };
        let crowded = Publisher { boxes: std::iter::repeat_n("", 256).collect(), ..like_it() };
        let long = [247, 248, 249].map(|len| Publisher {
            boxes: ["x".repeat(len)].iter().map(String::as_str).collect(),
            ..like_it()
        });
        let [fits, fits_just, fits_not] = &long;
        let entries = [
            &publisher, &by_text, &crowded, &publisher, fits, &publisher, fits_just, &publisher,
            fits_not, &publisher,
        ]
        .map(|one| put(&service, one, 7));

        let batch = encoded(&entries);

        assert_eq!(decoded(&batch), Ok(texts(&entries)));
    }

    #[test]
    fn every_truncation_and_every_appended_byte_is_an_error() {
        let service = samples::service(1);
        let publisher = samples::publisher(&mut Random(2), 1, 300);
        let entries = one_of_each(&service, &publisher, 1 << 50);
        for entries in [&entries[..], &[entries[0]; 2]] {
            let bytes = encoded(entries);

            for len in 0..bytes.len() {
                assert!(decoded(&bytes[..len]).is_err(), "{len} bytes");
            }
            assert!(decoded(&[&bytes[..], &[0]].concat()).is_err());
        }
        assert_eq!(decoded(&[0]), Err(RecordError::Malformed), "none at all");
    }

    #[test]
    fn a_publisher_with_malformed_strings_is_rejected() {
        let service = samples::service(1);
        let publisher = Publisher {
            boxes: ["one", "two"].into_iter().collect(),
            ..samples::publisher(&mut Random(3), 1, 10)
        };
        let intact = encoded(&[put(&service, &publisher, 7)]);
        let boxes = publisher.boxes.bytes();
        let count_at = intact.len() - boxes.len() - 4;
        assert_eq!(intact[count_at..][..4], [2, 0, 0, boxes.len() as u8]);

        for (at, wrong) in [(count_at, 1), (count_at, 3), (intact.len() - 4, 4)] {
            let mut bytes = intact.clone();
            bytes[at] = wrong;
            assert_eq!(decoded(&bytes), Err(RecordError::Boxes), "byte {at}");
        }
    }

    #[test]
    fn a_registration_takes_by_itself_at_most_64_bytes_beyond_its_own_data() {
        let service = DataInfoId::new("com.example.Service:1.0@DEFAULT", "", "SOFA");
        let text = "x".repeat(200);
        let publisher = Publisher {
            precedence: Precedence { version: 1, stamp: 0, timestamp: 1_795_322_736_982 },
            registered: Registered(1_795_322_736_990),
            boxes: [&text[..]].into_iter().collect(),
            ..samples::publisher(&mut Random(4), 2, 10)
        };
        let names = [service.data_id(), service.group(), &publisher.zone, &publisher.app];
        let id_and_address = 16 + 4 + 2;
        let own = names.iter().map(|name| name.len()).sum::<usize>()
            + id_and_address
            + publisher.boxes.bytes().len();

        let batch = encoded(&[put(&service, &publisher, 1 << 58)]);

        assert_eq!(FRAGMENT_HEAD_BYTES + batch.len() - own, 44);
        let estimate = JournalEntry::put_len(&service, &publisher);
        assert!(estimate.abs_diff(batch.len()) < 8, "{estimate}");
    }
}
