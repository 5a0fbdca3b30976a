//! The gray versions that Rollcall has.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::Fallible;
use crate::config_store::entry::EntryName;
use crate::fields::{rows, text};
use crate::job::ImportJob;

/// The rows of the admin API by entry.
pub(crate) struct HeldGrays {
    rows: BTreeMap<EntryName, Vec<Value>>,
    is_supported: bool,
}

impl HeldGrays {
    pub(crate) fn read(job: &ImportJob<'_>) -> Fallible<Self> {
        let list = job.target.find("/api/configs/gray")?;
        let mut held = Self { rows: BTreeMap::new(), is_supported: list.is_some() };
        if let Some(list) = &list {
            for row in rows(&list["configs"])? {
                let name = EntryName::new(text(&row["namespace"]), row);
                held.rows.entry(name).or_default().push(row.clone());
            }
        }
        Ok(held)
    }

    /// Whether the node knows gray releases. Rollcall 0.5.0 does not.
    pub(super) fn is_supported(&self) -> bool {
        self.is_supported
    }

    pub(crate) fn of(&self, name: &EntryName) -> &[Value] {
        self.rows.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&EntryName, &Value)> {
        self.rows.iter().flat_map(|(name, rows)| rows.iter().map(move |row| (name, row)))
    }
}
