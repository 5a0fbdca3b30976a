//! The gray versions that Rollcall has.

use std::collections::BTreeMap;

use rollcall_base::admin_api::config_store::GrayList;

use crate::Fallible;
use crate::config_store::entry::EntryName;
use crate::config_store::record::VersionRecord;
use crate::job::ImportJob;

/// The rows of the admin API by entry.
pub(crate) struct HeldGrays {
    rows: BTreeMap<EntryName, Vec<VersionRecord>>,
}

impl HeldGrays {
    pub(crate) fn read(job: &ImportJob<'_>) -> Fallible<Self> {
        let list: GrayList = job.target.get("/api/configs/gray")?;
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for row in list.configs {
            let name = EntryName::new(&row.namespace, &row.group, &row.data_id);
            rows.entry(name).or_default().push(row.into());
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
