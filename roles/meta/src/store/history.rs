//! The versions of configuration entries in the settings file.
//!
//! A version is written in the transaction that changes its entry. Ids have no gaps, so a node that
//! has skipped commands sees which versions it lacks.

use std::io::Read;
use std::ops::RangeInclusive;

use redb::{
    Database, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata, Table,
    TableDefinition, WriteTransaction,
};
use rollcall_core::limits;
use rollcall_core::meta::config_store::{
    ConfigVersion, HistoryCursor, VersionPage, VersionQuery, VersionSummary,
};
use serde::{Deserialize, Serialize};

use crate::database::{METADATA, decode, encode, read_metadata};

type Bytes = &'static [u8];

/// By id and record number: the version, compressed with zstd.
const VERSIONS: TableDefinition<(u64, u32), Bytes> = TableDefinition::new("config_versions");
/// By id: a [`SummaryRow`].
const SUMMARIES: TableDefinition<u64, Bytes> = TableDefinition::new("config_summaries");
/// The encoded key and the id of each version.
const INDEX: TableDefinition<(Bytes, u64), ()> = TableDefinition::new("config_index");
/// The key of the [`Extent`] in the metadata table.
const EXTENT_KEY: &str = "config_history";
/// redb rounds a record and its headers up to a power of two. One record also suits a slow link.
const RECORD_BYTES: usize = (32 << 10) - 256;

/// Which versions a node keeps.
#[derive(Clone, Copy, Debug)]
pub struct HistoryRetention {
    /// Earlier versions have expired. In Unix milliseconds.
    pub since_ms: u64,
    /// The oldest versions are deleted to stay within this size.
    pub bytes_max: u64,
}

/// One record of a stored version, on its way to a node that lacks it.
#[derive(Debug, Serialize, Deserialize)]
pub struct VersionBytes {
    /// The version's id.
    pub id: u64,
    /// The number of the record, from 0.
    pub number: u32,
    /// Whether it is the version's last record.
    pub is_last: bool,
    /// Its content.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

impl VersionBytes {
    /// Decodes the bytes of all records of a version.
    pub fn decode(joined: &[u8]) -> Option<ConfigVersion> {
        let mut encoded = Vec::new();
        let decoder = zstd::Decoder::with_buffer(joined).ok()?;
        decoder.take(limits::CONFIG_VERSION_BYTES_MAX as u64).read_to_end(&mut encoded).ok()?;
        decode(&encoded)
    }
}

/// What the tables hold.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Extent {
    history: u64,
    /// The versions up to this id are deleted for good.
    expired_id: u64,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct SummaryRow {
    /// The disk space of the version.
    bytes: u64,
    summary: VersionSummary,
}

fn damaged() -> redb::Error {
    redb::Error::Corrupted("a version of a config entry cannot be decoded".to_owned())
}

fn row_of(bytes: &[u8]) -> Result<SummaryRow, redb::Error> {
    decode(bytes).ok_or_else(damaged)
}

fn records_of(id: u64) -> RangeInclusive<(u64, u32)> {
    (id, 0)..=(id, u32::MAX)
}

/// Adds versions to the history that ends at `cursor`, and deletes what does not belong to it or is
/// beyond `retention`. Returns whether anything has changed.
pub(super) fn write(
    write: &WriteTransaction,
    cursor: Option<HistoryCursor>,
    versions: impl IntoIterator<Item = ConfigVersion>,
    retention: HistoryRetention,
) -> Result<bool, redb::Error> {
    let mut metadata = write.open_table(METADATA)?;
    let stored = metadata.remove(EXTENT_KEY)?.and_then(|it| decode::<Extent>(it.value()));
    let stored = stored.filter(|it| Some(it.history) == cursor.map(|it| it.history));
    if stored.is_none() {
        write.delete_table(VERSIONS)?;
        write.delete_table(SUMMARIES)?;
        write.delete_table(INDEX)?;
    }
    let Some(HistoryCursor { history, last_id }) = cursor else {
        return Ok(true);
    };
    let mut tables = HistoryWriter {
        extent: stored.unwrap_or(Extent { history, expired_id: 0, bytes: 0 }),
        versions: write.open_table(VERSIONS)?,
        summaries: write.open_table(SUMMARIES)?,
        index: write.open_table(INDEX)?,
    };
    for version in versions {
        tables.insert(&version, retention)?;
    }
    tables.prune(last_id, retention)?;
    metadata.insert(EXTENT_KEY, &*encode(&tables.extent))?;
    Ok(stored != Some(tables.extent))
}

struct HistoryWriter<'a> {
    extent: Extent,
    versions: Table<'a, (u64, u32), Bytes>,
    summaries: Table<'a, u64, Bytes>,
    index: Table<'a, (Bytes, u64), ()>,
}

impl HistoryWriter<'_> {
    fn insert(
        &mut self,
        version: &ConfigVersion,
        retention: HistoryRetention,
    ) -> Result<(), redb::Error> {
        let id = version.id;
        if id <= self.extent.expired_id || retention.bytes_max == 0 {
            return Ok(());
        }
        self.remove(id)?;
        let compressed = zstd::bulk::compress(&encode(version), 1)?;
        let (key, summary) = (encode(&version.key), version.summary());
        let mut bytes =
            limits::CONFIG_VERSION_OVERHEAD_BYTES + 2 * (key.len() + encode(&summary).len());
        for (number, record) in (0..).zip(compressed.chunks(RECORD_BYTES)) {
            self.versions.insert((id, number), record)?;
            bytes += record.len().next_power_of_two();
        }
        let bytes = bytes as u64;
        self.summaries.insert(id, &*encode(&SummaryRow { bytes, summary }))?;
        self.index.insert((&*key, id), ())?;
        self.extent.bytes += bytes;
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Result<(), redb::Error> {
        let Some(row) = self.summaries.remove(id)? else {
            return Ok(());
        };
        let row = row_of(row.value())?;
        self.versions.retain_in(records_of(id), |_, _| false)?;
        self.index.remove((&*encode(&row.summary.key), id))?;
        self.extent.bytes = self.extent.bytes.saturating_sub(row.bytes);
        Ok(())
    }

    fn prune(&mut self, last_id: u64, retention: HistoryRetention) -> Result<(), redb::Error> {
        // The recovery of a cluster can undo its last changes.
        loop {
            let newest = self.summaries.last()?.map_or(0, |(id, _)| id.value());
            if newest <= last_id {
                break;
            }
            self.remove(newest)?;
        }
        self.extent.expired_id = self.extent.expired_id.min(last_id);
        loop {
            let oldest = self.summaries.first()?.map(|(_, row)| row_of(row.value())).transpose()?;
            let is_due = |it: &SummaryRow| {
                self.extent.bytes > retention.bytes_max || it.summary.at_ms < retention.since_ms
            };
            let Some(oldest) = oldest.filter(is_due) else {
                return Ok(());
            };
            self.remove(oldest.summary.id)?;
            self.extent.expired_id = oldest.summary.id;
        }
    }
}

/// The history at one moment. Every call blocks.
pub struct HistoryReader {
    extent: Extent,
    last_id: u64,
    versions: ReadOnlyTable<(u64, u32), Bytes>,
    summaries: ReadOnlyTable<u64, Bytes>,
    index: ReadOnlyTable<(Bytes, u64), ()>,
}

impl HistoryReader {
    pub(super) fn open(
        database: &Database,
        cursor: Option<HistoryCursor>,
    ) -> Result<Option<Self>, redb::Error> {
        let extent = read_metadata(database, EXTENT_KEY)?.and_then(|it| decode::<Extent>(&it));
        let Some((extent, cursor)) = extent.zip(cursor).filter(|(a, b)| a.history == b.history)
        else {
            return Ok(None);
        };
        let read = database.begin_read()?;
        Ok(Some(Self {
            extent,
            last_id: cursor.last_id,
            versions: read.open_table(VERSIONS)?,
            summaries: read.open_table(SUMMARIES)?,
            index: read.open_table(INDEX)?,
        }))
    }

    /// The random number of this history.
    pub fn history(&self) -> u64 {
        self.extent.history
    }

    /// One page of versions.
    pub fn page(&self, query: &VersionQuery) -> Result<VersionPage, redb::Error> {
        let below = query.below.unwrap_or(u64::MAX);
        let limit = query.limit.min(limits::CONFIG_VERSIONS_PAGE_MAX);
        let mut page = VersionPage::default();
        let Some(key) = query.key.as_ref().map(encode) else {
            page.total = usize::try_from(self.summaries.len()?).unwrap_or(usize::MAX);
            for row in self.summaries.range(..below)?.rev().skip(query.skip).take(limit) {
                page.versions.push(row_of(row?.1.value())?.summary);
            }
            return Ok(page);
        };
        let ids_below = |id| self.index.range((&*key, 0)..(&*key, id));
        page.total = ids_below(u64::MAX)?.count();
        for indexed in ids_below(below)?.rev().skip(query.skip).take(limit) {
            let row = self.summaries.get(indexed?.0.value().1)?.ok_or_else(damaged)?;
            page.versions.push(row_of(row.value())?.summary);
        }
        Ok(page)
    }

    /// The version with this id.
    pub fn version(&self, id: u64) -> Result<Option<ConfigVersion>, redb::Error> {
        let mut joined = Vec::new();
        for record in self.versions.range(records_of(id))? {
            joined.extend_from_slice(record?.1.value());
        }
        (!joined.is_empty()).then(|| VersionBytes::decode(&joined).ok_or_else(damaged)).transpose()
    }

    /// The newest ids below `below` that are missing, although they have not expired here.
    pub fn gap(&self, below: u64) -> Result<Option<RangeInclusive<u64>>, redb::Error> {
        let (mut first, mut last) =
            (self.extent.expired_id + 1, self.last_id.min(below.saturating_sub(1)));
        let oldest = self.summaries.first()?.map_or(u64::MAX, |(id, _)| id.value());
        if self.last_id.checked_sub(oldest) == self.summaries.len()?.checked_sub(1) {
            last = last.min(oldest - 1);
        }
        for row in self.summaries.range(..=last)?.rev() {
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
            let id = row?.0.value();
            let first = if id == *ids.end() { number } else { 0 };
            let mut stored = self.versions.range((id, first)..=(id, u32::MAX))?.peekable();
            while let Some(record) = stored.next() {
                let (key, record) = record?;
                bytes += record.value().len() + size_of::<VersionBytes>();
                if id < *ids.start() || bytes > limits::RAFT_APPEND_BYTES_MAX {
                    return Ok(records);
                }
                records.push(VersionBytes {
                    id,
                    number: key.value().1,
                    is_last: stored.peek().is_none(),
                    bytes: record.value().to_vec(),
                });
            }
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests;
