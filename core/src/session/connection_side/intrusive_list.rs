//! An intrusive FIFO list over the entries of a table. It never allocates, holds each entry at most
//! once, and removes any entry in constant time.

use std::ops::IndexMut;

use super::index::TableIndex;

/// An entry that can be in a list.
pub(super) trait ListEntry<I> {
    fn link(&mut self) -> &mut ListLinks<I>;
}

/// The list pointers inside an entry.
#[derive(Debug)]
pub(super) struct ListLinks<I> {
    is_listed: bool,
    previous: Option<I>,
    next: Option<I>,
}

/// A FIFO list. Every call must be given the same table.
#[derive(Debug)]
pub(super) struct IntrusiveList<I> {
    first: Option<I>,
    last: Option<I>,
    len: u32,
}

impl<I> Default for ListLinks<I> {
    fn default() -> Self {
        Self { is_listed: false, previous: None, next: None }
    }
}

impl<I: Copy> ListLinks<I> {
    /// The following entry.
    pub(super) fn next(&self) -> Option<I> {
        self.next
    }
}

impl<I> Default for IntrusiveList<I> {
    fn default() -> Self {
        Self { first: None, last: None, len: 0 }
    }
}

impl<I: TableIndex> IntrusiveList<I> {
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn first(&self) -> Option<I> {
        self.first
    }

    /// Appends an entry, unless it is already in the list.
    pub(super) fn push(
        &mut self,
        table: &mut impl IndexMut<usize, Output: ListEntry<I>>,
        index: I,
    ) {
        let link = table[index.position()].link();
        if link.is_listed {
            return;
        }
        *link = ListLinks { is_listed: true, previous: self.last, next: None };
        match self.last.replace(index) {
            Some(last) => table[last.position()].link().next = Some(index),
            None => self.first = Some(index),
        }
        self.len += 1;
    }

    /// Removes the first entry.
    pub(super) fn pop(
        &mut self,
        table: &mut impl IndexMut<usize, Output: ListEntry<I>>,
    ) -> Option<I> {
        let first = self.first?;
        self.remove(table, first);
        Some(first)
    }

    /// Removes an entry, if it is in the list.
    pub(super) fn remove(
        &mut self,
        table: &mut impl IndexMut<usize, Output: ListEntry<I>>,
        index: I,
    ) {
        let link = std::mem::take(table[index.position()].link());
        if !link.is_listed {
            return;
        }
        match link.previous {
            Some(previous) => table[previous.position()].link().next = link.next,
            None => self.first = link.next,
        }
        match link.next {
            Some(next) => table[next.position()].link().previous = link.previous,
            None => self.last = link.previous,
        }
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use slab::Slab;

    use super::*;

    impl TableIndex for usize {
        fn position(self) -> usize {
            self
        }
    }

    #[derive(Default)]
    struct TestListEntry(ListLinks<usize>);

    impl ListEntry<usize> for TestListEntry {
        fn link(&mut self) -> &mut ListLinks<usize> {
            &mut self.0
        }
    }

    fn table(entries: usize) -> Slab<TestListEntry> {
        let mut table = Slab::new();
        for _ in 0..entries {
            table.insert(TestListEntry::default());
        }
        table
    }

    fn drained(list: &mut IntrusiveList<usize>, table: &mut Slab<TestListEntry>) -> Vec<usize> {
        std::iter::from_fn(|| list.pop(table)).collect()
    }

    #[test]
    fn the_list_is_fifo_and_holds_each_entry_once() {
        let (mut table, mut list) = (table(3), IntrusiveList::default());

        for index in [2, 0, 2, 1, 0] {
            list.push(&mut table, index);
        }

        assert_eq!(list.len(), 3);
        assert_eq!(drained(&mut list, &mut table), [2, 0, 1]);
        assert!(list.is_empty());
    }

    #[test]
    fn an_entry_can_be_removed_from_any_position_and_added_again() {
        for leaving in 0..4 {
            let (mut table, mut list) = (table(4), IntrusiveList::default());
            (0..4).for_each(|index| list.push(&mut table, index));

            list.remove(&mut table, leaving);
            list.remove(&mut table, leaving);
            assert_eq!(list.len(), 3);
            list.push(&mut table, leaving);

            let mut expected: Vec<_> = (0..4).filter(|&index| index != leaving).collect();
            expected.push(leaving);
            assert_eq!(drained(&mut list, &mut table), expected);
        }
    }
}
