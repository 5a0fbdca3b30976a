//! An ordered map of entries whose copies share their memory.
//!
//! The state is copied for each core, snapshot and file write. The entries are therefore kept in
//! shared chunks: a copy takes one pointer per chunk, and a change copies at most the chunks that it
//! touches.

use std::cmp::Ordering;
use std::sync::Arc;

use super::entry::ConfigEntry;
use super::key::ConfigKey;
use super::sharing::shared;

/// A larger chunk is split in two.
const CHUNK_ENTRIES_MAX: usize = 512;

type Chunk = Arc<Vec<Arc<ConfigEntry>>>;

/// The entries in the order of [`ConfigEntry::id`].
#[derive(Clone, Default)]
pub(super) struct EntryMap {
    /// None is empty.
    chunks: Vec<Chunk>,
    len: usize,
    totals: Totals,
}

/// Sums over all entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) content_bytes: usize,
    pub(super) memory_bytes: usize,
}

impl Totals {
    pub(super) fn add(&mut self, entry: &ConfigEntry) {
        self.content_bytes += entry.content_bytes();
        self.memory_bytes += entry.memory_bytes();
    }

    pub(super) fn remove(&mut self, entry: &ConfigEntry) {
        self.content_bytes -= entry.content_bytes();
        self.memory_bytes -= entry.memory_bytes();
    }
}

/// The place of an entry, or the end of the map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    chunk: usize,
    offset: usize,
}

/// One difference between two stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigChange<'a> {
    /// This entry was added, or replaced another.
    Stored(&'a ConfigEntry),
    /// This entry was removed.
    Removed(&'a ConfigEntry),
}

impl EntryMap {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    /// The position of the first key that `is_before` rejects.
    pub(super) fn seek(&self, is_before: impl Fn(&ConfigKey) -> bool) -> Position {
        self.seek_entry(|entry| is_before(entry.key()))
    }

    fn seek_entry(&self, is_before: impl Fn(&ConfigEntry) -> bool) -> Position {
        let is_passed = |chunk: &Chunk| chunk.last().is_none_or(|last| is_before(last));
        let chunk = self.chunks.partition_point(is_passed);
        let entries = self.chunks.get(chunk);
        let offset = entries.map_or(0, |it| it.partition_point(|entry| is_before(entry)));
        Position { chunk, offset }
    }

    pub(super) fn at(&self, position: Position) -> Option<&Arc<ConfigEntry>> {
        self.chunks.get(position.chunk)?.get(position.offset)
    }

    pub(super) fn get(&self, key: &ConfigKey) -> Option<&Arc<ConfigEntry>> {
        let found = self.at(self.seek(|other| other < key));
        found.filter(|entry| entry.key() == key)
    }

    /// All entries with this key, in the order of their gray names.
    pub(super) fn all_of<'a>(
        &'a self,
        key: &ConfigKey,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        let mut position = self.seek(|other| other < key);
        let found = self.at(position).map(|it| it.key()).filter(|it| *it == key);
        std::iter::from_fn(move || {
            let key = found?;
            self.take(&mut position).filter(|it| it.key() == key)
        })
    }

    pub(super) fn iter_from(&self, start: Position) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let chunks = self.chunks.iter().skip(start.chunk);
        chunks.flat_map(|chunk| chunk.iter()).skip(start.offset)
    }

    /// The number of entries from `start` up to `end`, which is not before it.
    pub(super) fn count_between(&self, start: Position, end: Position) -> usize {
        let passed = self.chunks[start.chunk..end.chunk].iter();
        passed.map(|chunk| chunk.len()).sum::<usize>() + end.offset - start.offset
    }

    /// Adds an entry, or replaces the one with its id. Returns the [shared] entry that it stores.
    pub(super) fn insert(&mut self, entry: Arc<ConfigEntry>) -> Arc<ConfigEntry> {
        let entry = shared(entry);
        self.totals.add(&entry);
        let mut position = self.seek_entry(|other| other.id() < entry.id());
        if position.chunk == self.chunks.len() {
            if self.chunks.is_empty() {
                self.chunks.push(Chunk::default());
            }
            position.chunk = self.chunks.len() - 1;
            position.offset = self.chunks[position.chunk].len();
        }
        let chunk = Arc::make_mut(&mut self.chunks[position.chunk]);
        if let Some(stored) = chunk.get_mut(position.offset)
            && stored.id() == entry.id()
        {
            self.totals.remove(stored);
            *stored = Arc::clone(&entry);
            return entry;
        }
        chunk.insert(position.offset, Arc::clone(&entry));
        self.len += 1;
        if chunk.len() > CHUNK_ENTRIES_MAX {
            let upper = chunk.split_off(chunk.len() / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(position.chunk + 1, Arc::new(upper));
        }
        entry
    }

    /// Removes the entry with this id, and returns whether there was one.
    pub(super) fn remove(&mut self, id: (&ConfigKey, &str)) -> bool {
        let position = self.seek_entry(|other| other.id() < id);
        if self.at(position).is_none_or(|entry| entry.id() != id) {
            return false;
        }
        let chunk = Arc::make_mut(&mut self.chunks[position.chunk]);
        self.totals.remove(&chunk.remove(position.offset));
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(position.chunk);
        } else {
            self.merge_with_next(position.chunk);
        }
        self.merge_with_next(position.chunk.saturating_sub(1));
        true
    }

    /// Joins two small neighbors, so that removals cannot leave a chunk for each entry.
    fn merge_with_next(&mut self, index: usize) {
        if let Some([first, second]) = self.chunks.get(index..index + 2)
            && first.len() + second.len() <= CHUNK_ENTRIES_MAX / 2
        {
            let second = self.chunks.remove(index + 1);
            Arc::make_mut(&mut self.chunks[index]).extend(second.iter().cloned());
        }
    }

    /// The changes that lead from this map to `after`, in key order. Shared chunks are not read.
    pub(super) fn changes_to<'a>(
        &'a self,
        after: &'a Self,
    ) -> impl Iterator<Item = ConfigChange<'a>> {
        let (mut old, mut new) = (Position::default(), Position::default());
        std::iter::from_fn(move || {
            loop {
                while let (Some(one), Some(other)) =
                    (self.chunks.get(old.chunk), after.chunks.get(new.chunk))
                    && (old.offset, new.offset) == (0, 0)
                    && Arc::ptr_eq(one, other)
                {
                    old.chunk += 1;
                    new.chunk += 1;
                }
                let order = match (self.at(old), after.at(new)) {
                    (Some(one), Some(other)) if Arc::ptr_eq(one, other) => Ordering::Equal,
                    (Some(one), Some(other)) => one.id().cmp(&other.id()),
                    (Some(_), None) => Ordering::Less,
                    (None, _) => Ordering::Greater,
                };
                match order {
                    Ordering::Less => {
                        return Some(ConfigChange::Removed(self.take(&mut old)?));
                    }
                    Ordering::Greater => return Some(ConfigChange::Stored(after.take(&mut new)?)),
                    Ordering::Equal => {
                        let (one, other) = (self.take(&mut old)?, after.take(&mut new)?);
                        if !Arc::ptr_eq(one, other) && one != other {
                            return Some(ConfigChange::Stored(other));
                        }
                    }
                }
            }
        })
    }

    /// Returns the entry at a position, and moves the position past it.
    fn take(&self, position: &mut Position) -> Option<&Arc<ConfigEntry>> {
        let entry = self.at(*position)?;
        position.offset += 1;
        if self.at(*position).is_none() {
            (position.chunk, position.offset) = (position.chunk + 1, 0);
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config_store::tests::entry;
    use rollcall_protocol::model::names::mix;

    type Model = BTreeMap<ConfigKey, Arc<ConfigEntry>>;

    fn assert_changes_lead_to(map: &EntryMap, earlier: &(EntryMap, Model), model: &Model) {
        let mut replayed = earlier.1.clone();
        for change in earlier.0.changes_to(map) {
            match change {
                ConfigChange::Stored(entry) => {
                    let replaced = replayed.insert(entry.key().clone(), Arc::new(entry.clone()));
                    assert_ne!(replaced.as_deref(), Some(entry));
                }
                ConfigChange::Removed(entry) => assert!(replayed.remove(entry.key()).is_some()),
            }
        }
        assert_eq!(&replayed, model);
    }

    #[test]
    fn the_map_and_its_copies_behave_like_ordered_maps() {
        let (mut map, mut model) = (EntryMap::default(), Model::new());
        let mut earlier = (map.clone(), model.clone());
        for step in 0..30_000_u64 {
            let random = mix(step + 1);
            let content = "x".repeat(usize::from(random.to_le_bytes()[7] % 3));
            let entry = entry(&(random % 3_000).to_string(), &content);
            let key = entry.key().clone();
            // The map grows for the first third, and then shrinks to a few entries.
            if step < 10_000 || (random >> 32).is_multiple_of(50) {
                map.insert(Arc::clone(&entry));
                model.insert(key.clone(), entry);
            } else {
                assert_eq!(map.remove((&key, "")), model.remove(&key).is_some());
            }
            assert_eq!(map.get(&key), model.get(&key));
            if step % 1_000 < 3 {
                assert!(map.iter_from(Position::default()).eq(model.values()));
                let bytes = model.values().map(|it| it.content().len()).sum();
                assert_eq!((map.len(), map.totals().content_bytes), (model.len(), bytes));
                assert!(map.chunks.len() <= 1 + 4 * map.len() / CHUNK_ENTRIES_MAX);
                assert_changes_lead_to(&map, &earlier, &model);
                earlier = (map.clone(), model.clone());
            }
        }
    }

    #[test]
    fn a_change_copies_one_chunk() {
        let mut map = EntryMap::default();
        (0..5_000).for_each(|number| drop(map.insert(entry(&number.to_string(), "old"))));
        let copy = map.clone();

        map.insert(entry("2500", "new"));

        let pairs = map.chunks.iter().zip(&copy.chunks);
        let copied = pairs.filter(|(one, other)| !Arc::ptr_eq(one, other));
        assert_eq!(copied.count(), 1);
        assert_eq!(copy.changes_to(&map).count(), 1);
    }
}
