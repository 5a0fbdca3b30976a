//! Up to which version the history of a config entry is purged.
//!
//! Each node keeps the history on its own disk. The record lets one that was down purge it later, and
//! keeps a node from storing such a version again when it replays its log or asks a peer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::table::{Table, row_key};
use crate::config_store::{ConfigKey, HistoryCursor};
use crate::{MetaCommand, MetaState, UnfilteredConfigs, limits};

pub(super) const TABLE: Table<Purge> = Table::new("config.purges.");

#[derive(Serialize, Deserialize)]
pub(super) struct Purge {
    key: ConfigKey,
    until: HistoryCursor,
    /// In Unix milliseconds.
    at_ms: u64,
}

/// The last purged version of each entry that has one.
#[derive(Clone, Debug, Default)]
pub struct Purges {
    last_ids: BTreeMap<ConfigKey, u64>,
    /// The number of the history, and a number that changes with the record.
    read_from: (Option<u64>, i64),
}

/// A recovery gives the ids after the part that it keeps to other versions.
fn last_id(settings: &MetaState, until: HistoryCursor) -> u64 {
    until.last_id.min(settings.shared_history(until.history))
}

impl Purges {
    /// The command that purges all versions of an entry up to this one, unless they are purged.
    pub fn command(
        settings: &MetaState,
        key: &ConfigKey,
        until: HistoryCursor,
        at_ms: u64,
    ) -> Option<MetaCommand> {
        let name = key.to_string();
        let done = TABLE.row(settings, &name).map(|it| last_id(settings, it.until));
        (done < Some(until.last_id)).then_some(())?;
        Some(TABLE.change(settings, &name, |rows| {
            rows.remove(&row_key(&name));
            if rows.len() >= limits::PURGES_PER_PART_MAX
                && let Some((&oldest, _)) = rows.iter().min_by_key(|(_, it)| it.at_ms)
            {
                rows.remove(&oldest);
            }
            rows.insert(row_key(&name), Purge { key: key.clone(), until, at_ms });
        }))
    }

    /// The purges of `settings`, unless these are they. That is cheap to tell.
    pub fn if_changed(&self, settings: &MetaState) -> Option<Self> {
        let history = settings.configs().cursor().map(|it| it.history);
        let read_from = (history, TABLE.version(settings));
        (read_from != self.read_from).then(|| {
            let rows = TABLE.all(settings).into_values();
            Self {
                last_ids: rows.map(|it| (it.key, last_id(settings, it.until))).collect(),
                read_from,
            }
        })
    }

    pub fn covers(&self, key: &ConfigKey, id: u64) -> bool {
        self.last_ids.get(key).is_some_and(|last_id| id <= *last_id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ConfigKey, u64)> {
        self.last_ids.iter().map(|(key, last_id)| (key, *last_id))
    }
}
