//! Deletes the versions that a recovery has undone, that are too old, or that exceed the size limit.

use std::collections::BTreeMap;

use redb::{ReadableTable, ReadableTableMetadata};
use rollcall_meta_core::limits;

use super::HistoryWriter;
use crate::database::encode;
use crate::store::history::{records_of, row_of};

impl HistoryWriter<'_> {
    pub(super) fn remove(&mut self, id: u64) -> Result<(), redb::Error> {
        let is_surplus = self.surplus.remove(id)?.is_some();
        let Some(row) = self.summaries.remove(id)? else {
            return Ok(());
        };
        let row = row_of(self.cipher, id, row.value())?;
        let key = encode(&row.summary.key);
        self.versions.retain_in(records_of(id), |_, _| false)?;
        self.index.remove((&*key, id))?;
        self.extent.bytes = self.extent.bytes.saturating_sub(row.bytes);
        // A deleted surplus version may have hidden an unmarked earlier one, which then only stays longer.
        if !is_surplus {
            self.latest.take(&key);
        }
        Ok(())
    }

    /// Deletes the versions above an id, which the recovery of a cluster has undone.
    pub(super) fn truncate(&mut self, last_id: u64) -> Result<(), redb::Error> {
        self.extent.expired_id = self.extent.expired_id.min(last_id);
        loop {
            let newest = self.summaries.last()?.map_or(0, |(id, _)| id.value());
            if newest <= last_id {
                self.newest_id = newest.max(self.surplus.last()?.map_or(0, |(id, _)| id.value()));
                return Ok(());
            }
            self.latest.clear();
            self.remove(newest)?;
        }
    }

    /// Deletes what exceeds the retention.
    pub(super) fn prune(&mut self) -> Result<(), redb::Error> {
        while let Some((id, is_expired)) = self.oldest()? {
            if !is_expired && self.extent.bytes <= self.retention.bytes_max {
                break;
            }
            if !is_expired && !self.surplus.is_empty()? {
                self.remove_surplus()?;
            } else if self.unindexed_after.is_some() && self.surplus.get(id)?.is_none() {
                // The deferred versions may be surplus, or make others so.
                self.index_deferred()?;
            } else {
                self.remove(id)?;
                self.extent.expired_id = self.extent.expired_id.max(id);
            }
        }
        Ok(())
    }

    /// The id of the oldest version, and whether it is too old.
    fn oldest(&self) -> Result<Option<(u64, bool)>, redb::Error> {
        let Some((id, row)) = self.summaries.first()? else {
            return Ok(None);
        };
        let summary = row_of(self.cipher, id.value(), row.value())?.summary;
        Ok(Some((summary.id, summary.at_ms < self.retention.since_ms)))
    }

    /// Deletes the oldest surplus versions, until there is room for many new ones. Deleting one for each
    /// new one would rewrite a page of the index each time.
    fn remove_surplus(&mut self) -> Result<(), redb::Error> {
        let bytes_max = self.retention.bytes_max;
        let room = limits::CONFIG_PRUNE_BYTES_MAX.min(bytes_max / limits::CONFIG_PRUNE_SHARE);
        let (mut ids, mut by_key) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for marked in self.surplus.iter()? {
            if self.extent.bytes <= bytes_max - room {
                break;
            }
            let id = marked?.0.value();
            ids.push(id);
            if let Some(row) = self.summaries.get(id)? {
                let row = row_of(self.cipher, id, row.value())?;
                self.extent.bytes = self.extent.bytes.saturating_sub(row.bytes);
                by_key.entry(encode(&row.summary.key)).or_default().push(id);
            }
        }
        for run in ids.chunk_by(|id, next| id + 1 == *next) {
            let (first, last) = (run[0], run[run.len() - 1]);
            self.surplus.retain_in(first..=last, |_, ()| false)?;
            self.summaries.retain_in(first..=last, |_, _| false)?;
            self.versions.retain_in((first, 0)..=(last, u32::MAX), |_, _| false)?;
            self.extent.expired_id = self.extent.expired_id.max(last);
        }
        for (key, ids) in by_key {
            let rows = (&*key, ids[0])..=(&*key, ids[ids.len() - 1]);
            self.index.retain_in(rows, |(_, id), ()| ids.binary_search(&id).is_err())?;
        }
        Ok(())
    }
}
