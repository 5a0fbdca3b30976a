//! What a sync has copied into one namespace. It tells a change in the source from an edit in the target.
//!
//! The ledger is stored as config entries of that namespace. A sync can then continue on any host, needs no permission outside
//! the namespace, and can write the ledger conditionally. The marks are divided into pages, so that a change rewrites only a few.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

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

/// The marks of one namespace.
pub(super) struct SyncLedger<M> {
    /// By their numbers.
    pages: BTreeMap<u64, LedgerPage<M>>,
    /// The pages that have a mark for each entry. Two syncs at once may have put it on two.
    places: BTreeMap<ConfigKey, Vec<u64>>,
    /// No page with a lower number has room.
    full_below: u64,
}

/// What a ledger stores for each entry.
pub(super) trait LedgerMark: Copy + Serialize + DeserializeOwned {}

impl LedgerMark for SyncMark {}

impl<M> Default for SyncLedger<M> {
    fn default() -> Self {
        Self { pages: BTreeMap::new(), places: BTreeMap::new(), full_below: 0 }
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
        let is_outdated = |number: &u64, page: &mut LedgerPage<M>| {
            page.is_changed || page.md5.as_deref() != stored.get(number).copied()
        };
        for (number, page) in self.pages.extract_if(.., is_outdated) {
            self.full_below = self.full_below.min(number);
            for key in page.marks.into_keys() {
                if let Entry::Occupied(mut places) = self.places.entry(key) {
                    places.get_mut().retain(|it| *it != number);
                    if places.get().is_empty() {
                        places.remove();
                    }
                }
            }
        }
    }

    pub(super) fn has_page(&self, number: u64) -> bool {
        self.pages.contains_key(&number)
    }

    /// Adds a page that the ledger lacks.
    pub(super) fn add_page(&mut self, number: u64, page: LedgerPage<M>) {
        for key in page.marks.keys() {
            self.places.entry(key.clone()).or_default().push(number);
        }
        self.pages.insert(number, page);
    }

    pub(super) fn changed_pages(&mut self) -> impl Iterator<Item = (u64, &mut LedgerPage<M>)> {
        self.pages.iter_mut().filter(|(_, it)| it.is_changed).map(|(number, it)| (*number, it))
    }

    /// The entries that have a mark.
    pub(super) fn keys(&self) -> impl Iterator<Item = &ConfigKey> {
        self.places.keys()
    }

    /// Of several marks for an entry, that on the last page counts.
    pub(super) fn get(&self, key: &ConfigKey) -> Option<M> {
        self.pages.get(self.places.get(key)?.iter().max()?)?.marks.get(key).copied()
    }

    /// Sets or removes a mark.
    pub(super) fn set(&mut self, key: &ConfigKey, mark: Option<M>) {
        let former = self.places.remove(key).unwrap_or_default();
        for number in &former {
            if let Some(page) = self.pages.get_mut(number) {
                page.marks.remove(key);
                page.is_changed = true;
            }
            self.full_below = self.full_below.min(*number);
        }
        let Some(mark) = mark else { return };
        let number = former.into_iter().max().unwrap_or_else(|| self.first_with_room());
        let empty = || LedgerPage { md5: None, marks: BTreeMap::new(), is_changed: false };
        let page = self.pages.entry(number).or_insert_with(empty);
        page.marks.insert(key.clone(), mark);
        page.is_changed = true;
        self.places.insert(key.clone(), vec![number]);
    }

    fn first_with_room(&mut self) -> u64 {
        let is_full = |page: &LedgerPage<M>| page.marks.len() >= limits::SYNC_PAGE_MARKS_MAX;
        while self.pages.get(&self.full_below).is_some_and(is_full) {
            self.full_below += 1;
        }
        self.full_below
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
        assert_eq!(ledger.keys().count(), 0);
    }

    #[test]
    fn a_mark_on_two_pages_ends_on_one_and_freed_room_is_used_again() {
        let (mut ledger, mark) = (SyncLedger::default(), SyncMark { source_ms: 1, target: 2 });
        let next = limits::SYNC_PAGE_MARKS_MAX;
        (0..=next).for_each(|it| ledger.set(&key(it), Some(mark)));
        save(&mut ledger);
        let page = LedgerPage::parse("dev", String::new(), r#"{"G/e0":{"s":1,"t":3}}"#);
        ledger.add_page(2, page.expect("a valid page"));
        assert_eq!(ledger.get(&key(0)), Some(SyncMark { target: 3, ..mark }));

        ledger.set(&key(0), Some(mark));
        assert_eq!((save(&mut ledger), ledger.get(&key(0))), (vec![0, 2], Some(mark)));
        ledger.set(&key(next + 1), Some(mark));

        assert_eq!(save(&mut ledger), [0]);
    }
}
