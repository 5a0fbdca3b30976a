//! How the latest drafts have ended, so that their authors learn it. The config store keeps only those that wait.

use rollcall_protocol::model::names::Name;
use serde::{Deserialize, Serialize};

use super::table::{Table, row_key};
use crate::config_store::ConfigKey;
use crate::{MetaCommand, MetaState, limits};

pub(super) const TABLE: Table<DraftEnd> = Table::new("config.draft_ends.");

/// The end of an author's last draft for an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DraftEnd {
    pub key: ConfigKey,
    pub author: Name,
    /// Otherwise it was withdrawn.
    pub is_approved: bool,
    /// Who has approved or withdrawn it.
    pub by: Name,
    /// In Unix milliseconds.
    pub at_ms: u64,
}

impl DraftEnd {
    pub fn find(settings: &MetaState, key: &ConfigKey, author: &str) -> Option<Self> {
        TABLE.row(settings, &row_name(key, author))
    }

    /// Those of an author since a time, the latest first.
    pub fn of_author(settings: &MetaState, author: &str, since_ms: u64) -> Vec<Self> {
        let all = TABLE.all(settings).into_values();
        let mut own = Vec::from_iter(all.filter(|it| it.author == author && it.at_ms >= since_ms));
        own.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
        own
    }

    /// The command that records it. Older ends make room.
    pub fn command(&self, settings: &MetaState) -> MetaCommand {
        let name = row_name(&self.key, &self.author);
        TABLE.change(settings, &name, |rows| {
            rows.retain(|_, it| self.at_ms.saturating_sub(it.at_ms) < limits::DRAFT_END_KEPT_MS);
            let oldest = rows.iter().min_by_key(|(_, it)| it.at_ms).map(|(key, _)| *key);
            if let Some(oldest) = oldest.filter(|_| rows.len() >= limits::DRAFT_ENDS_PER_PART_MAX) {
                rows.remove(&oldest);
            }
            rows.insert(row_key(&name), self.clone());
        })
    }
}

/// A key has no space.
fn row_name(key: &ConfigKey, author: &str) -> String {
    format!("{key} {author}")
}
