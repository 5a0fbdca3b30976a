//! Decides which entries of an uploaded export are stored, with the policies of Nacos.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigEntry, ConfigKey, ConfigStore, KeptAttributes, in_batches,
};

/// What an import does with an entry that exists, even with the same content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportPolicy {
    /// The import stops at the conflicting entry. The entries before it are stored.
    Abort,
    /// The import keeps the existing entry.
    Skip,
    /// The import replaces the existing entry.
    Overwrite,
}

impl ImportPolicy {
    /// The policy with this name, in upper or lower case.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [("abort", Self::Abort), ("skip", Self::Skip), ("overwrite", Self::Overwrite)];
        all.into_iter().find_map(|(it, policy)| it.eq_ignore_ascii_case(name).then_some(policy))
    }
}

/// The writes of an import, and the entries that it leaves out.
#[derive(Debug, Default)]
pub struct ImportPlan {
    /// The commands that replace whatever exists, each with the attributes that its entries omit.
    pub overwrites: Vec<(ConfigCommand, KeptAttributes)>,
    /// The entries that are written only if they are still missing, in batches.
    pub creations: VecDeque<Vec<Arc<ConfigEntry>>>,
    /// The entry at which the import is aborted.
    pub failed: Option<ConfigKey>,
    /// The other entries that are not written.
    pub skipped: Vec<ConfigKey>,
    is_aborted_early: bool,
}

impl ImportPlan {
    /// Compares the entries of an export, in its order, with the store.
    pub fn new(
        store: &ConfigStore,
        entries: Vec<ConfigEntry>,
        policy: ImportPolicy,
        now_ms: u64,
    ) -> Self {
        let (mut plan, mut written) = (Self::default(), Vec::new());
        for entry in entries {
            let exists = store.get(entry.key()).is_some();
            if plan.failed.is_some() || exists && policy == ImportPolicy::Skip {
                plan.skipped.push(entry.key().clone());
            } else if exists && policy == ImportPolicy::Abort {
                plan.failed = Some(entry.key().clone());
            } else {
                written.push(Arc::new(entry.with_times(now_ms, now_ms)));
            }
        }
        if policy != ImportPolicy::Overwrite {
            return Self { creations: in_batches(written).into(), ..plan };
        }
        for (app, tags) in [(true, true), (true, false), (false, true), (false, false)] {
            let kept = KeptAttributes { app, tags, ..KeptAttributes::default() };
            let alike = written
                .iter()
                .filter(|it| (it.app().is_empty(), it.tags().is_empty()) == (app, tags));
            let commands = ConfigCommand::put_all(alike.cloned(), true);
            plan.overwrites.extend(commands.into_iter().map(|it| (it, kept)));
        }
        plan
    }

    /// Records that another write has created an entry first.
    pub fn on_exists(&mut self, key: ConfigKey, policy: ImportPolicy) {
        if policy != ImportPolicy::Abort {
            return self.skipped.push(key);
        }
        // The first conflict aborts the import, and the planned one comes after all creations.
        match self.is_aborted_early {
            true => self.skipped.push(key),
            false => self.skipped.extend(self.failed.replace(key)),
        }
        self.is_aborted_early = true;
        let unwritten = self.creations.drain(..).flatten();
        self.skipped.extend(unwritten.map(|it| it.key().clone()));
    }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    fn entry(data_id: &str, content: &str) -> Arc<ConfigEntry> {
        let key = ConfigKey::new("", "DEFAULT_GROUP", data_id).unwrap();
        Arc::new(ConfigEntry::new(key, content.into(), ConfigAttributes::default(), 1).unwrap())
    }

    #[test]
    fn the_policy_decides_about_an_existing_entry_and_those_after_it() {
        let store: ConfigStore = [entry("b", "old")].into_iter().collect();

        for (policy, expected) in
            [("ABORT", ["a", "b", "c"]), ("skip", ["ac", "", "b"]), ("Overwrite", ["abc", "", ""])]
        {
            let entries = ["a", "b", "c"].map(|it| Arc::unwrap_or_clone(entry(it, "new")));
            let plan = ImportPlan::new(
                &store,
                entries.into(),
                ImportPolicy::parse(policy).expect(policy),
                1,
            );

            let created = plan.creations.iter().flatten().map(|it| it.key());
            let written = plan.overwrites.iter().flat_map(|(it, _)| it.keys()).chain(created);
            let names: [String; 3] = [
                written.map(ConfigKey::data_id).collect(),
                plan.failed.iter().map(ConfigKey::data_id).collect(),
                plan.skipped.iter().map(ConfigKey::data_id).collect(),
            ];
            assert_eq!(names, expected, "{policy}");
        }
    }

    #[test]
    fn an_entry_that_appears_meanwhile_aborts_the_rest() {
        let store: ConfigStore = [entry("last", "old")].into_iter().collect();
        let names = (0..300).map(|it| it.to_string()).chain(["last".to_owned()]);
        let entries = names.map(|it| Arc::unwrap_or_clone(entry(&it, "new"))).collect();
        let mut plan = ImportPlan::new(&store, entries, ImportPolicy::Abort, 1);
        let sent = plan.creations.pop_front().expect("a batch");

        for entry in &sent[..2] {
            plan.on_exists(entry.key().clone(), ImportPolicy::Abort);
        }

        assert_eq!(plan.failed.as_ref().map(ConfigKey::data_id), Some("0"));
        assert_eq!((plan.creations.len(), plan.skipped.len()), (0, 300 - sent.len() + 2));
    }
}
