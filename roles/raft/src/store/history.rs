//! The versions of config entries in the settings file.
//!
//! A version is written in the transaction that changes its entry. Ids have no gaps, so a node that
//! has skipped commands sees which versions it lacks. Below the highest id that it has deleted, gaps
//! are normal, because the latest versions of each entry are deleted last.
//!
//! After a crash, a node recovers its unsaved versions from the Raft log. A snapshot replaces that log, so it waits
//! until they are saved, however slow the disk is. It does not wait for a file whose writes fail.

mod latest;
mod writer;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::{Range, RangeInclusive};

use redb::{
    Database, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition,
};
use rollcall_io::encryption::Cipher;
use rollcall_meta_core::cluster_settings::deleted_namespaces::DeletedNamespaces;
use rollcall_meta_core::config_store::{
    ConfigKey, ConfigVersion, HistoryCursor, VersionPage, VersionQuery, VersionSummary,
};
use rollcall_meta_core::limits;
use serde::{Deserialize, Serialize};

use crate::database::{DEFERRED_KEY, SecretTable, TableWalk, decode, encode, read_metadata};

pub(super) use latest::LatestVersions;
use latest::VersionSize;
pub(super) use writer::{HistoryUpdate, write};

type Bytes = &'static [u8];

/// By id and record number: the version, compressed with zstd. A purged version has no records.
const VERSIONS: SecretTable<(u64, u32)> = SecretTable::new("config_versions");
/// By id: a [`SummaryRow`].
const SUMMARIES: SecretTable<u64> = SecretTable::new("config_summaries");
/// The encoded key and the id of each version.
const INDEX: TableDefinition<(Bytes, u64), ()> = TableDefinition::new("config_index");
/// The key of the [`Extent`] in the metadata table.
const EXTENT_KEY: &str = "config_history";

pub(super) fn visit_tables(walk: &mut TableWalk<'_>) -> Result<(), redb::Error> {
    walk.secret(&VERSIONS)?;
    walk.secret(&SUMMARIES)?;
    walk.plain(INDEX)?;
    walk.plain(writer::SURPLUS)
}

/// Which versions a node keeps.
#[derive(Clone, Copy, Debug)]
pub struct HistoryRetention {
    /// Earlier versions have expired. In Unix milliseconds.
    pub since_ms: u64,
    /// Versions are deleted to stay within this size.
    pub bytes_max: u64,
}

impl HistoryRetention {
    /// Keeps every version.
    pub const ALL: Self = Self { since_ms: 0, bytes_max: u64::MAX };
}

/// One record of a stored version, on its way to a node that lacks it.
#[derive(Debug, Serialize, Deserialize)]
pub struct VersionBytes {
    pub id: u64,
    /// The number of the record, from 0.
    pub number: u32,
    /// Whether it is the version's last record.
    pub is_last: bool,
    /// Its content.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// A purged version is sent as one record: this byte, which begins no zstd frame, and its summary row.
const PURGED_MARK: u8 = 0;

/// What the history has of a version.
#[derive(Debug, PartialEq)]
pub enum StoredVersion {
    Whole(ConfigVersion),
    Purged(Box<VersionSummary>),
}

impl VersionBytes {
    /// Decodes the bytes of all records of a version.
    pub fn decode(joined: &[u8]) -> Option<StoredVersion> {
        match joined.strip_prefix(&[PURGED_MARK]) {
            Some(row) => Some(StoredVersion::Purged(parse_row(row).ok()?.summary.into())),
            None => decompress(joined).map(StoredVersion::Whole),
        }
    }
}

fn decompress(joined: &[u8]) -> Option<ConfigVersion> {
    let mut encoded = Vec::new();
    let decoder = zstd::Decoder::with_buffer(joined).ok()?;
    decoder.take(limits::CONFIG_VERSION_BYTES_MAX as u64).read_to_end(&mut encoded).ok()?;
    decode(&encoded)
}

/// What the tables hold.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Extent {
    history: u64,
    /// The highest id that was deleted. Missing versions up to it are not asked for.
    expired_id: u64,
    bytes: u64,
}

/// The name of a gray version follows its encoding.
#[derive(Serialize, Deserialize)]
struct SummaryRow {
    /// The disk space of the version.
    bytes: u64,
    summary: VersionSummary,
}

fn damaged() -> redb::Error {
    redb::Error::Corrupted("a version of a config entry cannot be decoded".to_owned())
}

/// The stored summary of a version that the index or another table names.
fn summary_row(
    summaries: &impl ReadableTable<u64, Bytes>,
    cipher: &Cipher,
    id: u64,
) -> Result<SummaryRow, redb::Error> {
    row_of(cipher, id, summaries.get(id)?.ok_or_else(damaged)?.value())
}

fn row_of(cipher: &Cipher, id: u64, stored: &[u8]) -> Result<SummaryRow, redb::Error> {
    parse_row(&SUMMARIES.open(cipher, &id, stored)?)
}

/// The versions after an id, oldest first, by the encoded key of their entry.
fn versions_after(
    summaries: &impl ReadableTable<u64, Bytes>,
    cipher: &Cipher,
    id: u64,
) -> Result<BTreeMap<Vec<u8>, Vec<VersionSize>>, redb::Error> {
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    for row in summaries.range(id.saturating_add(1)..)? {
        let (id, row) = row?;
        let row = row_of(cipher, id.value(), row.value())?;
        versions.entry(encode(&row.summary.key)).or_default().push(VersionSize::of(&row));
    }
    Ok(versions)
}

fn parse_row(bytes: &[u8]) -> Result<SummaryRow, redb::Error> {
    let mut row: SummaryRow = decode(bytes).ok_or_else(damaged)?;
    let used = bincode::serialized_size(&row).ok().and_then(|it| usize::try_from(it).ok());
    let rest = used.and_then(|used| bytes.get(used..)).ok_or_else(damaged)?;
    let mut parts = rest.splitn(2, |byte| *byte == APPROVAL_SEPARATOR);
    let gray_name = parts.next().unwrap_or_default();
    row.summary.approval = parts.next().map(|it| decode(it).ok_or_else(damaged)).transpose()?;
    row.summary.gray_name = str::from_utf8(gray_name).map_err(|_| damaged())?.into();
    Ok(row)
}

/// Precedes the approval in a summary's row, after the gray name. UTF-8 never contains it.
const APPROVAL_SEPARATOR: u8 = 0xff;

fn records_of(id: u64) -> RangeInclusive<(u64, u32)> {
    (id, 0)..=(id, u32::MAX)
}

/// The history at one moment. Every call blocks.
pub struct HistoryReader {
    cipher: Cipher,
    extent: Extent,
    last_id: u64,
    versions: ReadOnlyTable<(u64, u32), Bytes>,
    summaries: ReadOnlyTable<u64, Bytes>,
    index: ReadOnlyTable<(Bytes, u64), ()>,
    /// The versions whose rows in the index are [deferred](super::deferred_rows).
    unindexed: BTreeMap<Vec<u8>, Vec<VersionSize>>,
}

impl HistoryReader {
    pub(super) fn open(
        database: &Database,
        cipher: &Cipher,
        cursor: Option<HistoryCursor>,
    ) -> Result<Option<Self>, redb::Error> {
        let extent = read_metadata(database, EXTENT_KEY)?.and_then(|it| decode::<Extent>(&it));
        let Some((extent, cursor)) = extent.zip(cursor).filter(|(a, b)| a.history == b.history)
        else {
            return Ok(None);
        };
        let read = database.begin_read()?;
        let summaries = read.open_table(SUMMARIES.0)?;
        let indexed_id = read_metadata(database, DEFERRED_KEY)?.and_then(|it| decode(&it));
        Ok(Some(Self {
            cipher: cipher.clone(),
            extent,
            last_id: cursor.last_id,
            versions: read.open_table(VERSIONS.0)?,
            index: read.open_table(INDEX)?,
            unindexed: versions_after(&summaries, cipher, indexed_id.unwrap_or(u64::MAX))?,
            summaries,
        }))
    }

    /// A failed write may have left versions from this id on.
    fn end_id(&self) -> u64 {
        self.last_id.saturating_add(1)
    }

    /// The number of versions before [`Self::end_id`].
    fn count(&self) -> Result<u64, redb::Error> {
        let refused = self.summaries.range(self.end_id()..)?.count();
        Ok(self.summaries.len()?.saturating_sub(refused as u64))
    }

    /// The ids of an entry's versions within a range, in ascending order.
    fn ids_of(
        &self,
        key: &ConfigKey,
        ids: Range<u64>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<u64, redb::Error>>, redb::Error> {
        let end = ids.end.min(self.end_id());
        let (key, ids) = (encode(key), ids.start.min(end)..end);
        let indexed = self.index.range((&*key, ids.start)..(&*key, ids.end))?;
        let later = self.unindexed.get(&key).into_iter().flatten().map(|it| it.id);
        let later = later.filter(move |id| ids.contains(id)).map(Ok);
        Ok(indexed.map(|it| Ok(it?.0.value().1)).chain(later))
    }

    /// The random number of this history.
    pub fn history(&self) -> u64 {
        self.extent.history
    }

    /// One page of versions, without those from before the deletion of their namespace.
    pub fn page(
        &self,
        query: &VersionQuery,
        deleted: &DeletedNamespaces,
    ) -> Result<VersionPage, redb::Error> {
        let below = query.below.unwrap_or(u64::MAX).min(self.end_id());
        let limit = query.limit.min(limits::CONFIG_VERSIONS_PAGE_MAX);
        let mut page = VersionPage::default();
        let Some(key) = &query.key else {
            page.total = usize::try_from(self.count()?).unwrap_or(usize::MAX);
            let mut first_ids = BTreeMap::new();
            for row in self.summaries.range(..below)?.rev().skip(query.skip) {
                if page.versions.len() == limit {
                    break;
                }
                let (id, row) = row?;
                let summary = row_of(&self.cipher, id.value(), row.value())?.summary;
                let first_id = match first_ids.entry(summary.key.clone()) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(new) => *new.insert(self.first_id(&summary.key, deleted)?),
                };
                page.versions.extend((summary.id >= first_id).then_some(summary));
            }
            return Ok(page);
        };
        let first_id = self.first_id(key, deleted)?;
        let ids_below = |id: u64| self.ids_of(key, first_id..id);
        page.total = ids_below(u64::MAX)?.count();
        for id in ids_below(below)?.rev().skip(query.skip).take(limit) {
            page.versions.push(summary_row(&self.summaries, &self.cipher, id?)?.summary);
        }
        if let Some(first) = page.versions.first().filter(|_| query.checks_gaps) {
            page.may_lack_later = self.gap(below)?.is_some_and(|it| *it.end() > first.id);
        }
        Ok(page)
    }

    /// Those of the `keys` that have no version. Unless the history is whole, any entry may have had one.
    pub fn never_stored(
        &self,
        keys: BTreeSet<ConfigKey>,
    ) -> Result<BTreeSet<ConfigKey>, redb::Error> {
        let mut found = BTreeSet::new();
        if self.count()? < self.last_id {
            return Ok(found);
        }
        for key in keys {
            if self.ids_of(&key, 0..u64::MAX)?.next().is_none() {
                found.insert(key);
            }
        }
        Ok(found)
    }

    /// The lowest id that a version of this entry needs to be shown.
    fn first_id(&self, key: &ConfigKey, deleted: &DeletedNamespaces) -> Result<u64, redb::Error> {
        let Some(cut) = deleted.cut(key.namespace()) else {
            return Ok(0);
        };
        let first_id = cut.last_id.saturating_add(1);
        if !cut.has_leftovers {
            return Ok(first_id);
        }
        for id in self.ids_of(key, first_id..u64::MAX)? {
            let version = summary_row(&self.summaries, &self.cipher, id?)?.summary;
            match (&version.before, &version.after) {
                _ if !version.gray_name.is_empty() => (),
                // The entry was created after the cut.
                (None, _) => break,
                (_, None) => return Ok(version.id + 1),
                _ => (),
            }
        }
        Ok(first_id)
    }

    /// The version with this id, which [`Self::page`] has returned.
    pub fn version(&self, id: u64) -> Result<Option<ConfigVersion>, redb::Error> {
        let mut joined = Vec::new();
        for record in self.versions.range(records_of(id))? {
            let (key, record) = record?;
            joined.extend_from_slice(&VERSIONS.open(&self.cipher, &key.value(), record.value())?);
        }
        (!joined.is_empty()).then(|| decompress(&joined).ok_or_else(damaged)).transpose()
    }

    /// The newest ids below `below` that are missing, although they have not expired here.
    pub fn gap(&self, below: u64) -> Result<Option<RangeInclusive<u64>>, redb::Error> {
        let (mut first, mut last) =
            (self.extent.expired_id + 1, self.last_id.min(below.saturating_sub(1)));
        let mut later = self.summaries.range(first..)?;
        let oldest = later.next().transpose()?.map_or(u64::MAX, |(id, _)| id.value());
        let earlier = self.summaries.range(..first)?.count() as u64;
        let count = self.summaries.len()?.saturating_sub(earlier);
        if self.last_id.checked_sub(oldest) == count.checked_sub(1) {
            last = last.min(oldest - 1);
        }
        if first > last {
            return Ok(None);
        }
        for row in self.summaries.range(first..=last)?.rev() {
            let id = row?.0.value();
            if id < last {
                first = id + 1;
                break;
            }
            last -= 1;
        }
        Ok((first <= last).then_some(first..=last))
    }

    /// The next few records of the versions in `ids`, newest first. They begin with record `number`
    /// of the last id.
    pub fn records(
        &self,
        ids: RangeInclusive<u64>,
        number: u32,
    ) -> Result<Vec<VersionBytes>, redb::Error> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for row in self.summaries.range(..=*ids.end())?.rev() {
            let (id, row) = row?;
            let id = id.value();
            let mut add = |number, is_last, record: Vec<u8>| {
                bytes += record.len() + size_of::<VersionBytes>();
                let is_wanted = id >= *ids.start() && bytes <= limits::RAFT_APPEND_BYTES_MAX;
                records.extend(is_wanted.then_some(VersionBytes {
                    id,
                    number,
                    is_last,
                    bytes: record,
                }));
                is_wanted
            };
            let first = if id == *ids.end() { number } else { 0 };
            let mut stored = self.versions.range((id, first)..=(id, u32::MAX))?.peekable();
            if first == 0 && stored.peek().is_none() {
                let row = SUMMARIES.open(&self.cipher, &id, row.value())?;
                if !add(0, true, [&[PURGED_MARK], &*row].concat()) {
                    break;
                }
            }
            while let Some(record) = stored.next() {
                let (key, record) = record?;
                let record = VERSIONS.open(&self.cipher, &key.value(), record.value())?;
                if !add(key.value().1, stored.peek().is_none(), record.into_owned()) {
                    return Ok(records);
                }
            }
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests;
