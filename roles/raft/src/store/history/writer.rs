//! Adds versions to the history, and decides which are deleted.
//!
//! A version becomes *surplus* when enough later versions of its entry exist. Surplus versions are
//! deleted first, so one busy entry cannot evict the history of the others.

mod deletion;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Bound;

use redb::{Key, ReadableTable, Table, TableDefinition, WriteTransaction};
use rollcall_io::encryption::Cipher;
use rollcall_meta_core::cluster_settings::purges::Purges;
use rollcall_meta_core::config_store::{HistoryCursor, VersionSummary};
use rollcall_meta_core::limits;
use zstd::bulk::Compressor;

use super::latest::{LatestVersions, VersionSize};
use super::{
    Bytes, EXTENT_KEY, Extent, HistoryRetention, INDEX, SUMMARIES, StoredVersion, VERSIONS,
    records_of, summary_row, versions_after,
};
use crate::database::{DEFERRED_KEY, METADATA, decode, encode};

/// The ids of the surplus versions. In a file that release 0.5.0 has used, it may name deleted ones.
pub(super) const SURPLUS: TableDefinition<u64, ()> = TableDefinition::new("config_surplus");
/// redb rounds a record and its headers up to a power of two. One record also suits a slow link.
const RECORD_BYTES: usize = (32 << 10) - 256;

/// What the history is to be after a write.
pub(in crate::store) struct HistoryUpdate<'a> {
    pub(in crate::store) cipher: &'a Cipher,
    /// Its end.
    pub(in crate::store) cursor: Option<HistoryCursor>,
    /// The id up to which the stored versions belong to it, if they are of a history with another number.
    pub(in crate::store) shared: &'a dyn Fn(u64) -> u64,
    pub(in crate::store) retention: HistoryRetention,
    pub(in crate::store) purges: &'a Purges,
    /// Whether the stored versions must be compared with the purges.
    pub(in crate::store) is_purge_due: bool,
    pub(in crate::store) latest: &'a LatestVersions,
    /// Asks to [defer](crate::store::deferred_rows) the rows of the versions after this id.
    pub(in crate::store) defers_after: Option<u64>,
}

/// Adds versions, and deletes what does not belong to the history. Returns whether anything has changed.
pub(in crate::store) fn write(
    write: &WriteTransaction,
    update: HistoryUpdate<'_>,
    versions: impl IntoIterator<Item = StoredVersion>,
) -> Result<bool, redb::Error> {
    let mut metadata = write.open_table(METADATA)?;
    let stored = metadata.remove(EXTENT_KEY)?.and_then(|it| decode::<Extent>(it.value()));
    let deferred_after = metadata.remove(DEFERRED_KEY)?.and_then(|it| decode(it.value()));
    let shared_id = stored.zip(update.cursor).and_then(|(stored, cursor)| {
        match stored.history == cursor.history {
            true => Some(cursor.last_id),
            false => Some((update.shared)(stored.history)).filter(|id| *id > 0),
        }
    });
    if shared_id.is_none() {
        update.latest.clear();
        write.delete_table(VERSIONS.0)?;
        write.delete_table(SUMMARIES.0)?;
        write.delete_table(INDEX)?;
        write.delete_table(SURPLUS)?;
    }
    let Some(HistoryCursor { history, last_id }) = update.cursor else {
        return Ok(true);
    };
    let (expired_id, bytes) = shared_id.and(stored).map_or((0, 0), |it| (it.expired_id, it.bytes));
    let mut tables = HistoryWriter {
        cipher: update.cipher,
        extent: Extent { history, expired_id, bytes },
        retention: update.retention,
        newest_id: 0,
        unindexed_after: deferred_after.or(update.defers_after),
        latest: update.latest,
        new_records: Vec::new(),
        new_summaries: Vec::new(),
        new_surplus: Vec::new(),
        compressor: Compressor::new(1)?,
        versions: write.open_table(VERSIONS.0)?,
        summaries: write.open_table(SUMMARIES.0)?,
        index: write.open_table(INDEX)?,
        surplus: write.open_table(SURPLUS)?,
    };
    if update.defers_after.is_none() {
        tables.index_deferred()?;
    }
    tables.truncate(shared_id.unwrap_or_default())?;
    tables.add(versions, update.purges, last_id)?;
    for (key, last_id) in update.purges.iter().filter(|_| update.is_purge_due) {
        tables.purge(&encode(key), last_id)?;
    }
    tables.prune()?;
    metadata.insert(EXTENT_KEY, &*encode(&tables.extent))?;
    if let Some(id) = tables.unindexed_after {
        metadata.insert(DEFERRED_KEY, &*encode(&id))?;
    }
    Ok(stored != Some(tables.extent))
}

struct HistoryWriter<'a> {
    cipher: &'a Cipher,
    extent: Extent,
    retention: HistoryRetention,
    /// No table has a higher id.
    newest_id: u64,
    /// The later versions are not in the index yet, and not marked as surplus.
    unindexed_after: Option<u64>,
    latest: &'a LatestVersions,
    /// The rows that are not in their tables yet.
    new_records: Vec<((u64, u32), Vec<u8>)>,
    new_summaries: Vec<(u64, Vec<u8>)>,
    new_surplus: Vec<u64>,
    /// Shared by the versions of one transaction, because it clears its tables at the first use.
    compressor: Compressor<'static>,
    versions: Table<'a, (u64, u32), Bytes>,
    summaries: Table<'a, u64, Bytes>,
    index: Table<'a, (Bytes, u64), ()>,
    surplus: Table<'a, u64, ()>,
}

impl HistoryWriter<'_> {
    fn add(
        &mut self,
        versions: impl IntoIterator<Item = StoredVersion>,
        purges: &Purges,
        last_id: u64,
    ) -> Result<(), redb::Error> {
        let mut added = BTreeMap::<_, Vec<_>>::new();
        for version in versions {
            let (summary, whole) = match version {
                StoredVersion::Whole(it) if !purges.covers(&it.key, it.id) => {
                    (it.summary(), Some(encode(&it)))
                }
                StoredVersion::Whole(it) => (it.summary().purged(), None),
                StoredVersion::Purged(it) => (it.purged(), None),
            };
            if summary.id <= last_id && self.retention.bytes_max > 0 {
                let key = encode(&summary.key);
                let size = self.insert(&key, summary, whole)?;
                if self.unindexed_after.is_none() {
                    self.index.insert((&*key, size.id), ())?;
                    added.entry(key).or_default().push(size);
                }
            }
        }
        self.store_rows()?;
        added.into_iter().try_for_each(|(key, sizes)| self.mark_surplus(key, &sizes))?;
        self.store_surplus()
    }

    fn index_deferred(&mut self) -> Result<(), redb::Error> {
        let Some(indexed_id) = self.unindexed_after.take() else {
            return Ok(());
        };
        for (key, sizes) in versions_after(&self.summaries, self.cipher, indexed_id)? {
            for size in &sizes {
                self.index.insert((&*key, size.id), ())?;
            }
            self.mark_surplus(key, &sizes)?;
        }
        self.store_surplus()
    }

    /// `whole` is the encoded version, unless it is purged. The rows of the newest versions wait for [`Self::store_rows`].
    fn insert(
        &mut self,
        key: &[u8],
        summary: VersionSummary,
        whole: Option<Vec<u8>>,
    ) -> Result<VersionSize, redb::Error> {
        let (id, is_newest) = (summary.id, summary.id > self.newest_id);
        if !is_newest {
            self.store_rows()?;
            self.remove(id)?;
            self.latest.take(key);
        }
        self.newest_id = self.newest_id.max(id);
        let compressed = whole.map_or(Ok(Vec::new()), |it| self.compressor.compress(&it))?;
        let mut bytes = 0;
        for (number, record) in (0..).zip(compressed.chunks(RECORD_BYTES)) {
            let key = (id, number);
            self.new_records.push((key, VERSIONS.seal(self.cipher, &key, record.to_vec())));
            bytes += record.len().next_power_of_two();
        }
        let (size, row) = self.charge_summary(key, summary, bytes);
        self.new_summaries.push((id, row));
        if !is_newest {
            self.store_rows()?;
        }
        Ok(size)
    }

    fn store_rows(&mut self) -> Result<(), redb::Error> {
        insert_adjacent(&mut self.versions, take(&mut self.new_records))?;
        insert_adjacent(&mut self.summaries, take(&mut self.new_summaries))
    }

    fn store_surplus(&mut self) -> Result<(), redb::Error> {
        let ids = BTreeSet::from_iter(take(&mut self.new_surplus));
        if ids.is_empty() {
            return Ok(());
        }
        let last = self.surplus.last()?.map_or(0, |(id, _)| id.value());
        for id in ids.range(..=last) {
            self.surplus.insert(id, ())?;
        }
        let mut cursor = self.surplus.upper_bound_mut(Bound::<u64>::Unbounded)?;
        for id in ids.range((Bound::Excluded(last), Bound::Unbounded)) {
            cursor.insert_before(id, ())?;
        }
        Ok(cursor.close()?)
    }

    /// Counts a version whose records take `record_bytes`, and returns the row of its summary.
    fn charge_summary(
        &mut self,
        key: &[u8],
        summary: VersionSummary,
        record_bytes: usize,
    ) -> (VersionSize, Vec<u8>) {
        let (id, is_ordinary) = (summary.id, summary.gray_name.is_empty());
        let encoded = encode(&summary);
        let own_bytes = 2 * (key.len() + encoded.len());
        let bytes = (limits::CONFIG_VERSION_OVERHEAD_BYTES + own_bytes + record_bytes) as u64;
        // The encoding of a `SummaryRow` is that of its fields.
        let mut row = [&encode(&bytes), &encoded, summary.gray_name.as_bytes()].concat();
        if let Some(approval) = &summary.approval {
            row.push(super::APPROVAL_SEPARATOR);
            row.extend(encode(approval));
        }
        self.extent.bytes += bytes;
        (VersionSize { id, bytes, is_ordinary }, SUMMARIES.seal(self.cipher, &id, row))
    }

    /// Deletes the contents of an entry's versions up to an id. Their summaries stay, so the ids have no gaps.
    fn purge(&mut self, key: &[u8], last_id: u64) -> Result<(), redb::Error> {
        let indexed = self.index.range((key, 0)..=(key, last_id))?;
        let ids: Vec<u64> =
            indexed.map(|it| Ok(it?.0.value().1)).collect::<Result<_, redb::Error>>()?;
        for id in ids {
            let row = summary_row(&self.summaries, self.cipher, id)?;
            if !row.summary.is_purged() {
                self.versions.retain_in(records_of(id), |_, _| false)?;
                self.extent.bytes = self.extent.bytes.saturating_sub(row.bytes);
                let (_, purged) = self.charge_summary(key, row.summary.purged(), 0);
                self.summaries.insert(id, &*purged)?;
                self.latest.take(key);
            }
        }
        Ok(())
    }

    /// Marks the versions of an entry that are not among its latest, after some were added. Call it at most
    /// once per entry before [`Self::store_surplus`], which writes the marks.
    fn mark_surplus(&mut self, key: Vec<u8>, added: &[VersionSize]) -> Result<(), redb::Error> {
        let versions = match self.latest.take(&key) {
            Some(earlier) => added.iter().rev().copied().chain(earlier).collect(),
            None => self.read_latest(&key, added)?,
        };
        let (bytes_max, mut bytes) = (self.retention.bytes_max, 0);
        let (mut has_ordinary, mut latest_count) = (false, versions.len());
        for (later, version) in versions.iter().enumerate() {
            bytes += version.bytes;
            // Changes of gray versions must not displace the last change of the ordinary content.
            let is_last_ordinary = !has_ordinary && version.is_ordinary;
            has_ordinary |= is_last_ordinary;
            let is_kept = if later == 0 || is_last_ordinary {
                version.bytes <= bytes_max / 2
            } else {
                later < limits::CONFIG_LATEST_VERSIONS
                    && bytes <= bytes_max / limits::CONFIG_LATEST_VERSIONS_SHARE
            };
            if !is_kept {
                self.new_surplus.push(version.id);
                latest_count = latest_count.min(later);
            }
        }
        self.latest.insert(key, versions[..latest_count].to_vec());
        Ok(())
    }

    /// The versions of an entry that follow its last surplus one, newest first. Marks the `added` ones before that.
    fn read_latest(
        &mut self,
        key: &[u8],
        added: &[VersionSize],
    ) -> Result<Vec<VersionSize>, redb::Error> {
        let mut versions = Vec::new();
        let last_surplus = self.surplus.last()?.map_or(0, |(id, _)| id.value());
        for indexed in self.index.range((key, 0)..=(key, u64::MAX))?.rev() {
            let id = indexed?.0.value().1;
            if id <= last_surplus && self.surplus.get(id)?.is_some() {
                // So are all earlier ones, apart from those that a peer has just sent.
                self.new_surplus.extend(added.iter().map(|it| it.id).filter(|it| *it < id));
                break;
            }
            versions.push(VersionSize::of(&summary_row(&self.summaries, self.cipher, id)?));
        }
        Ok(versions)
    }
}

/// Inserts sorted rows between which the table has none. A cursor is several times faster than single inserts.
fn insert_adjacent<K: for<'a> Key<SelfType<'a> = K> + 'static>(
    table: &mut Table<'_, K, Bytes>,
    rows: Vec<(K, Vec<u8>)>,
) -> Result<(), redb::Error> {
    let Some((first, _)) = rows.first() else {
        return Ok(());
    };
    let mut cursor = table.lower_bound_mut(Bound::Included(first))?;
    for (key, value) in &rows {
        cursor.insert_before(key, &**value)?;
    }
    Ok(cursor.close()?)
}
