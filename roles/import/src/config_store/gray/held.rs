//! The gray versions that Rollcall has.

use std::collections::BTreeMap;

use crate::Fallible;
use crate::config_store::entry::EntryName;
use crate::job::ImportJob;
use crate::response::admin::{VersionRecord, VersionRecordPage};

/// The rows of the admin API by entry.
pub(crate) struct HeldGrays {
    rows: BTreeMap<EntryName, Vec<VersionRecord>>,
}

impl HeldGrays {
    pub(crate) fn read(job: &ImportJob<'_>) -> Fallible<Self> {
        let list: VersionRecordPage = job.target.get("/api/configs/gray")?;
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for row in list.configs {
            let name = EntryName::new(&row.namespace, &row.group, &row.data_id);
            rows.entry(name).or_default().push(row);
        }
        Ok(Self { rows })
    }

    pub(crate) fn of(&self, name: &EntryName) -> &[VersionRecord] {
        self.rows.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&EntryName, &VersionRecord)> {
        self.rows.iter().flat_map(|(name, rows)| rows.iter().map(move |row| (name, row)))
    }
}
