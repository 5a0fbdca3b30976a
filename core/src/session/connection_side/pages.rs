//! A slab for millions of entries that grows one page at a time.
//!
//! A slab that doubles would stall its core to copy gigabytes, need the memory twice meanwhile, and
//! never release it.

use std::ops::{Index, IndexMut};

use slab::Slab;

/// The number of entries per page.
const PAGE: usize = 4_096;

/// A table whose entries keep their position until they are removed.
#[derive(Debug)]
pub(super) struct Pages<T> {
    pages: Vec<Slab<T>>,
    /// The pages that are not full. The last is filled first.
    with_room: Vec<usize>,
    len: usize,
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Self {
            pages: Vec::new(),
            with_room: Vec::new(),
            len: 0,
        }
    }
}

impl<T> Pages<T> {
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
        let place = number * PAGE + page.insert(entry);
        if page.len() < PAGE {
            self.with_room.push(number);
        }
        self.len += 1;
        place
    }

    /// Removes an existing entry. Every page but the first is freed with its last entry.
    pub(super) fn remove(&mut self, place: usize) -> T {
        let number = place / PAGE;
        let page = &mut self.pages[number];
        if page.len() == PAGE {
            self.with_room.push(number);
        }
        let entry = page.remove(place % PAGE);
        if page.is_empty() && number > 0 {
            *page = Slab::new();
        }
        self.len -= 1;
        entry
    }

    pub(super) fn get(&self, place: usize) -> Option<&T> {
        self.pages.get(place / PAGE)?.get(place % PAGE)
    }

    /// Scans the table from `start`, including vacant positions.
    pub(super) fn places_from(&self, start: u64) -> impl Iterator<Item = (u64, Option<&T>)> {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        let pages = self.pages.split_last();
        let end = pages.map_or(0, |(last, before)| before.len() * PAGE + last.capacity());
        (start..end).map(|place| (place as u64, self.get(place)))
    }

    /// All entries with their positions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        let places = self.places_from(0).enumerate();
        places.filter_map(|(place, (_, entry))| Some((place, entry?)))
    }
}

impl<T> Index<usize> for Pages<T> {
    type Output = T;

    fn index(&self, place: usize) -> &T {
        &self.pages[place / PAGE][place % PAGE]
    }
}

impl<T> IndexMut<usize> for Pages<T> {
    fn index_mut(&mut self, place: usize) -> &mut T {
        &mut self.pages[place / PAGE][place % PAGE]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(entries: usize) -> Pages<usize> {
        let mut table = Pages::default();
        (0..entries).for_each(|entry| assert_eq!(table.insert(entry), entry));
        table
    }

    #[test]
    fn free_places_of_any_page_are_taken_before_it_grows() {
        let mut table = filled(3 * PAGE);
        let freed = [7, PAGE, PAGE + 1, 3 * PAGE - 1];

        assert_eq!(freed.map(|place| table.remove(place)), freed);
        let mut taken = freed.map(|entry| table.insert(entry));

        taken.sort_unstable();
        assert_eq!(taken, freed);
        assert_eq!(table.insert(0), 3 * PAGE);
    }

    #[test]
    fn an_emptied_page_holds_no_memory_and_hides_nothing_behind_it() {
        let mut table = filled(2 * PAGE + 1);

        (PAGE..2 * PAGE).for_each(|place| assert_eq!(table.remove(place), place));

        assert_eq!(table.pages[1].capacity(), 0);
        assert_eq!((table.len(), table.iter().count()), (PAGE + 1, PAGE + 1));
        assert_eq!(table.iter().last(), Some((2 * PAGE, &(2 * PAGE))));
        assert_eq!(table.insert(0), PAGE);
    }
}
