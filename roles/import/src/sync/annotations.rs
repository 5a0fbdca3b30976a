//! Tells whether someone has edited only attributes of an entry that its file leaves as they are. That is no conflict.

use rollcall_base::admin_api::config_store::{EntryDescription, VersionRow};
use rollcall_meta_core::config_store::ConfigKey;

use super::job::SyncJob;
use super::ledger::SyncMark;
use super::listing::EntryState;
use super::plan::ComparedEntry;
use super::store::key_query;
use crate::Fallible;

/// The mark for an entry of a folder that has only had such edits since its last one.
pub(super) fn renewed_mark(
    job: &SyncJob,
    key: &ConfigKey,
    entry: ComparedEntry<'_>,
) -> Fallible<Option<SyncMark>> {
    let (Some(copy), Some(mark), Some(file)) = (entry.target, entry.mark, job.source.find(key)?)
    else {
        return Ok(None);
    };
    if job.target.find(key)?.is_none_or(|it| attributes(&it) != attributes(&file)) {
        return Ok(None);
    }
    let mut edits = Vec::new();
    job.target.find_version(&key_query(key), |row: &VersionRow| {
        let sides = [&row.before, &row.after];
        let keeps_content =
            sides.iter().all(|it| it.as_ref().is_some_and(|it| *it.md5 == *copy.md5));
        edits.extend(keeps_content.then_some(row.change.version));
        !keeps_content
    })?;
    for version in edits {
        let before = job.target.entry_before(key, version)?;
        if before.is_some_and(|it| EntryState::of(&it).version() == mark.target) {
            return Ok(Some(SyncMark { target: copy.version(), ..mark }));
        }
    }
    Ok(None)
}

fn attributes(entry: &EntryDescription) -> [&str; 4] {
    [&entry.kind, &entry.app, &entry.description, &entry.tags]
}
