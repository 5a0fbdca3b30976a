//! What a sync has copied into one namespace. It tells a change in the source from an edit in the target.
//!
//! The ledger is stored as config entries of that namespace. A sync can then continue on any host, needs no permission outside
//! the namespace, and can write the ledger conditionally. The marks are divided into pages, so that a change rewrites only a few.

use std::collections::BTreeMap;

use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The state of an entry when it was last the same on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SyncMark {
    /// The time of its last change in the source.
    #[serde(rename = "s")]
    pub(super) source_ms: u64,
    /// Its version in the target.
    #[serde(rename = "t")]
    pub(super) target: u64,
}

/// One stored entry of a ledger.
pub(super) struct LedgerPage<M> {
    /// That of the stored content, unless the page is not stored yet.
    pub(super) md5: Option<String>,
    marks: BTreeMap<ConfigKey, M>,
    is_changed: bool,
}

/// The pages, by their numbers.
pub(super) struct SyncLedger<M>(BTreeMap<u64, LedgerPage<M>>);

/// What a ledger stores for each entry.
pub(super) trait LedgerMark: Copy + Serialize + DeserializeOwned {}

impl LedgerMark for SyncMark {}

impl<M> Default for SyncLedger<M> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<M: LedgerMark> LedgerPage<M> {
    pub(super) fn parse(namespace: &str, md5: String, content: &str) -> Option<Self> {
        let stored: BTreeMap<String, M> = serde_json::from_str(content).ok()?;
        let marks = stored.into_iter().map(|(name, mark)| {
            let (group, data_id) = name.split_once('/')?;
            Some((ConfigKey::new(namespace, group, data_id).ok()?, mark))
        });
        Some(Self { md5: Some(md5), marks: marks.collect::<Option<_>>()?, is_changed: false })
    }

    pub(super) fn content(&self) -> String {
        let name = |key: &ConfigKey| format!("{}/{}", key.group(), key.data_id());
        let stored = BTreeMap::from_iter(self.marks.iter().map(|(key, mark)| (name(key), mark)));
        serde_json::to_string(&stored).expect("strings and numbers serialize")
    }

    pub(super) fn on_saved(&mut self, md5: String) {
        (self.md5, self.is_changed) = (Some(md5), false);
    }
}

impl<M: LedgerMark> SyncLedger<M> {
    /// Keeps only the pages that are as stored. `stored` has the MD5 of each page in the target.
    pub(super) fn retain_stored(&mut self, stored: &BTreeMap<u64, &str>) {
        self.0.retain(|number, it| {
            !it.is_changed && it.md5.as_deref() == stored.get(number).copied()
        });
    }

    pub(super) fn has_page(&self, number: u64) -> bool {
        self.0.contains_key(&number)
    }

    pub(super) fn add_page(&mut self, number: u64, page: LedgerPage<M>) {
        self.0.insert(number, page);
    }

    pub(super) fn changed_pages(&mut self) -> impl Iterator<Item = (u64, &mut LedgerPage<M>)> {
        self.0.iter_mut().filter(|(_, it)| it.is_changed).map(|(number, it)| (*number, it))
    }

    pub(super) fn marks(&self) -> BTreeMap<ConfigKey, M> {
        self.0.values().flat_map(|it| &it.marks).map(|(key, mark)| (key.clone(), *mark)).collect()
    }

    /// Sets or removes a mark. Two syncs at once may have put it on two pages.
    pub(super) fn set(&mut self, key: &ConfigKey, mark: Option<M>) {
        let mut former = None;
        for (number, page) in &mut self.0 {
            if page.marks.remove(key).is_some() {
                (page.is_changed, former) = (true, Some(*number));
            }
        }
        let Some(mark) = mark else { return };
        let has_room = |number: &u64| {
            self.0.get(number).is_none_or(|it| it.marks.len() < limits::SYNC_PAGE_MARKS_MAX)
        };
        let number = former.or_else(|| (0..).find(has_room)).unwrap_or_default();
        let empty = || LedgerPage { md5: None, marks: BTreeMap::new(), is_changed: false };
        let page = self.0.entry(number).or_insert_with(empty);
        page.marks.insert(key.clone(), mark);
        page.is_changed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> ConfigKey {
        ConfigKey::new("dev", "G", &format!("e{number}")).expect("a valid key")
    }

    fn save(ledger: &mut SyncLedger<SyncMark>) -> Vec<u64> {
        let saved = ledger.changed_pages().map(|(number, page)| {
            page.on_saved("md5".to_owned());
            number
        });
        saved.collect()
    }

    #[test]
    fn a_stored_page_is_read_and_written_in_one_format() {
        let content = r#"{"G/e1":{"s":1,"t":18446744073709551615}}"#;

        let page =
            LedgerPage::<SyncMark>::parse("dev", String::new(), content).expect("a valid page");

        assert_eq!(page.marks[&key(1)], SyncMark { source_ms: 1, target: u64::MAX });
        assert_eq!(page.content(), content);
        for damaged in ["", "[]", r#"{"e1":{"s":1,"t":2}}"#, r#"{"G/e1":{"s":1}}"#] {
            assert!(
                LedgerPage::<SyncMark>::parse("dev", String::new(), damaged).is_none(),
                "{damaged}"
            );
        }
    }

    #[test]
    fn a_change_rewrites_only_its_page_and_an_unsaved_one_is_read_again() {
        let (mut ledger, mark) = (SyncLedger::default(), SyncMark { source_ms: 1, target: 2 });
        let last = limits::SYNC_PAGE_MARKS_MAX;
        (0..=last).for_each(|it| ledger.set(&key(it), Some(mark)));
        assert_eq!(save(&mut ledger), [0, 1]);

        ledger.set(&key(0), None);
        assert_eq!(save(&mut ledger), [0]);
        ledger.set(&key(last), Some(SyncMark { target: 3, ..mark }));
        ledger.retain_stored(&BTreeMap::from([(0, "md5"), (1, "md5")]));

        assert!(ledger.has_page(0) && !ledger.has_page(1));
        ledger.retain_stored(&BTreeMap::new());
        assert!(ledger.marks().is_empty());
    }
}
