//! Up to which version the history of a config entry is purged.
//!
//! Each node keeps the history on its own disk. The record lets one that was down purge it later, and
//! keeps a node from storing such a version again when it replays its log or asks a peer.

use std::collections::BTreeMap;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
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
    ) -> Result<Option<MetaCommand>, Message> {
        let name = key.to_string();
        if TABLE.row(settings, &name).is_some_and(|it| last_id(settings, it.until) >= until.last_id)
        {
            return Ok(None);
        }
        let mut has_room = false;
        let command = TABLE.change(settings, &name, |rows| {
            rows.insert(row_key(&name), Purge { key: key.clone(), until, at_ms });
            if rows.len() > limits::PURGES_PER_PART_MAX {
                rows.retain(|_, it| at_ms.saturating_sub(it.at_ms) < limits::PURGE_KEPT_MS);
            }
            has_room = rows.len() <= limits::PURGES_PER_PART_MAX;
        });
        let why = message!(
            "purge_limit",
            "too many entries have been purged within 90 days; nothing was purged"
        );
        has_room.then_some(Some(command)).ok_or(why)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_record_refuses_a_purge_and_forgets_only_old_ones() {
        let (mut state, until) = (MetaState::default(), HistoryCursor { history: 1, last_id: 1 });
        let part_of = |key: &ConfigKey| row_key(&key.to_string()) % limits::RECORD_TABLE_PARTS;
        let keys = (0..).map(|it| ConfigKey::new("", "G", &it.to_string()).expect("a valid key"));
        let mut keys = keys.filter(|it| part_of(it) == 0);
        for key in keys.by_ref().take(limits::PURGES_PER_PART_MAX) {
            let command = Purges::command(&state, &key, until, 0).expect("room");
            state.apply(command.expect("a new purge")).expect("a new value");
        }
        let key = keys.next().expect("the keys do not end");

        assert!(Purges::command(&state, &key, until, limits::PURGE_KEPT_MS - 1).is_err());
        assert!(Purges::command(&state, &key, until, limits::PURGE_KEPT_MS).is_ok());
    }
}
