//! Where the history of each deleted namespace ends, so that the next user of its id cannot read it.
//!
//! Each node keeps the history on its own disk until it expires. Every read obeys this record.

use serde::{Deserialize, Serialize};

use super::table::{Rows, Table, row_key};
use crate::{MetaCommand, MetaState, UnfilteredConfigs, limits};
use rollcall_protocol::model::names::DataInfoId;

pub(super) const TABLE: Table<HistoryCut> = Table::new("namespaces.deleted.");

/// The end of the hidden part of a namespace's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCut {
    /// The id of the last hidden version of a config entry.
    pub last_id: u64,
    /// The time of the last hidden change of a service, in Unix milliseconds.
    pub at_ms: u64,
    /// The namespace was deleted with entries, and has not been created again. The deletion of such an
    /// entry records its content, so it hides the entry's versions too.
    pub has_leftovers: bool,
}

/// The cuts of all namespaces.
#[derive(Debug, Default)]
pub struct DeletedNamespaces(Rows<HistoryCut>);

impl DeletedNamespaces {
    pub fn of(settings: &MetaState) -> Self {
        Self(TABLE.all(settings))
    }

    pub fn cut(&self, namespace: &str) -> Option<HistoryCut> {
        if self.0.is_empty() { None } else { self.0.get(&row_key(namespace)).copied() }
    }

    /// The command that must precede the removal of a namespace.
    pub fn before_removal(settings: &MetaState, namespace: &str, now_ms: u64) -> MetaCommand {
        cut_command(settings, namespace, now_ms, settings.configs().has_namespace(namespace))
    }

    /// The command that must precede the creation of the namespace with this stored id, if it was deleted.
    /// Clients may have used it since.
    pub fn before_creation(
        settings: &MetaState,
        id: &DataInfoId,
        now_ms: u64,
    ) -> Option<MetaCommand> {
        let namespace = id.data_id();
        let was_deleted = match settings.provided(id) {
            Some(stored) => stored.value.is_none(),
            None => TABLE.row(settings, namespace).is_some(),
        };
        was_deleted.then(|| cut_command(settings, namespace, now_ms, false))
    }
}

fn cut_command(
    settings: &MetaState,
    namespace: &str,
    at_ms: u64,
    has_leftovers: bool,
) -> MetaCommand {
    let last_id = settings.configs().cursor().map_or(0, |it| it.last_id);
    TABLE.change(settings, namespace, |rows| {
        let key = row_key(namespace);
        rows.remove(&key);
        if rows.len() >= limits::DELETED_NAMESPACES_PER_PART_MAX
            && let Some((&oldest, _)) = rows.iter().min_by_key(|(_, it)| it.at_ms)
        {
            rows.remove(&oldest);
        }
        rows.insert(key, HistoryCut { last_id, at_ms, has_leftovers });
    })
}
