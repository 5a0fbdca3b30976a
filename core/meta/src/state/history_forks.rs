//! Keeps the history of config entries the same on all nodes after a recovery.
//!
//! A recovery can lose the last changes, whose numbers later changes then get. A node that has the lost
//! ones must drop exactly those. So the history continues under another random number, and a stored
//! value records where each earlier one was left.

use super::MetaState;
use crate::Effect;
use crate::cluster_settings::history_forks_id;
use crate::limits;
use rollcall_protocol::model::names::mix;

impl MetaState {
    /// Continues the history under a number that derives from `generation`.
    pub(crate) fn fork_history(&mut self, generation: u32) {
        let Some(cursor) = self.configs.cursor() else {
            return;
        };
        let mut forks = self.history_forks();
        forks.insert(0, (cursor.history, cursor.last_id));
        forks.truncate(limits::CONFIG_HISTORY_FORKS_MAX);
        let value = serde_json::json!(forks).to_string();
        self.store_setting(history_forks_id(), 1, value.into(), Effect::Nothing);
        let branch = mix(mix(u64::from(generation)) ^ cursor.last_id);
        self.configs.rename_history(mix(cursor.history ^ branch));
    }

    /// The highest id up to which the history with this number has the same versions as the present one.
    pub fn shared_history(&self, history: u64) -> u64 {
        match self.configs.cursor() {
            Some(cursor) if cursor.history == history => cursor.last_id,
            _ => self.history_forks().iter().find(|it| it.0 == history).map_or(0, |it| it.1),
        }
    }

    /// The number and the last id of each earlier history, newest first.
    fn history_forks(&self) -> Vec<(u64, u64)> {
        let stored = self.value(&history_forks_id());
        stored.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
    }
}
