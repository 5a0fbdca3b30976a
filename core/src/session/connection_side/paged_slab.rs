//! A slab for millions of entries that grows one page at a time.
//!
//! A slab that doubles would stall its core to copy gigabytes, need the memory twice meanwhile, and
//! never release it.

use std::ops::{Index, IndexMut};

use slab::Slab;

/// The number of entries per page.
const PAGE_ENTRIES: usize = 4_096;

/// A table whose entries keep their position until they are removed.
#[derive(Debug)]
pub(super) struct PagedSlab<T> {
    pages: Vec<Slab<T>>,
    /// The pages that are not full. The last is filled first.
    with_room: Vec<usize>,
    len: usize,
}

impl<T> Default for PagedSlab<T> {
    fn default() -> Self {
        Self { pages: Vec::new(), with_room: Vec::new(), len: 0 }
    }
}

impl<T> PagedSlab<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds an entry, and returns its position.
    pub(super) fn insert(&mut self, entry: T) -> usize {
        let number = self.with_room.pop().unwrap_or_else(|| {
            self.pages.push(Slab::new());
            self.pages.len() - 1
        });
        let page = &mut self.pages[number];
        let position = number * PAGE_ENTRIES + page.insert(entry);
        if page.len() < PAGE_ENTRIES {
            self.with_room.push(number);
        }
        self.len += 1;
        position
    }

    /// Removes an existing entry. Every page but the first is freed with its last entry.
    pub(super) fn remove(&mut self, position: usize) -> T {
        let number = position / PAGE_ENTRIES;
        let page = &mut self.pages[number];
        if page.len() == PAGE_ENTRIES {
            self.with_room.push(number);
        }
        let entry = page.remove(position % PAGE_ENTRIES);
        if page.is_empty() && number > 0 {
            *page = Slab::new();
        }
        self.len -= 1;
        entry
    }

    pub(super) fn get(&self, position: usize) -> Option<&T> {
        self.pages.get(position / PAGE_ENTRIES)?.get(position % PAGE_ENTRIES)
    }

    /// Scans the table from `start`, including vacant positions.
    pub(super) fn scan_from(&self, start: u64) -> impl Iterator<Item = (u64, Option<&T>)> {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        let pages = self.pages.split_last();
        let end = pages.map_or(0, |(last, before)| before.len() * PAGE_ENTRIES + last.capacity());
        (start..end).map(|position| (position as u64, self.get(position)))
    }

    /// All entries with their positions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        let positions = self.scan_from(0).enumerate();
        positions.filter_map(|(position, (_, entry))| Some((position, entry?)))
    }
}

impl<T> Index<usize> for PagedSlab<T> {
    type Output = T;

    fn index(&self, position: usize) -> &T {
        &self.pages[position / PAGE_ENTRIES][position % PAGE_ENTRIES]
    }
}

impl<T> IndexMut<usize> for PagedSlab<T> {
    fn index_mut(&mut self, position: usize) -> &mut T {
        &mut self.pages[position / PAGE_ENTRIES][position % PAGE_ENTRIES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(entries: usize) -> PagedSlab<usize> {
        let mut table = PagedSlab::default();
        (0..entries).for_each(|entry| assert_eq!(table.insert(entry), entry));
        table
    }

    #[test]
    fn vacant_positions_are_reused_before_the_slab_grows() {
        let mut table = filled(3 * PAGE_ENTRIES);
        let freed = [7, PAGE_ENTRIES, PAGE_ENTRIES + 1, 3 * PAGE_ENTRIES - 1];

        assert_eq!(freed.map(|position| table.remove(position)), freed);
        let mut taken = freed.map(|entry| table.insert(entry));

        taken.sort_unstable();
        assert_eq!(taken, freed);
        assert_eq!(table.insert(0), 3 * PAGE_ENTRIES);
    }

    #[test]
    fn an_emptied_page_is_freed_and_later_pages_stay_visible() {
        let mut table = filled(2 * PAGE_ENTRIES + 1);

        (PAGE_ENTRIES..2 * PAGE_ENTRIES)
            .for_each(|position| assert_eq!(table.remove(position), position));

        assert_eq!(table.pages[1].capacity(), 0);
        assert_eq!((table.len(), table.iter().count()), (PAGE_ENTRIES + 1, PAGE_ENTRIES + 1));
        assert_eq!(table.iter().last(), Some((2 * PAGE_ENTRIES, &(2 * PAGE_ENTRIES))));
        assert_eq!(table.insert(0), PAGE_ENTRIES);
    }
}
