//! A compact sorted set. A node has millions of them, most with few items.

use std::cmp::Ordering;
use std::mem;

use smallvec::SmallVec;

/// Up to this many items, a vector is as fast to search and update as a tree.
const RUN_MAX: usize = 128;

/// A sorted set with little memory overhead. A B-tree of one item is as large as one of eleven, and
/// a large B-tree is one-third empty.
///
/// A lookup takes a function that compares an item with the wanted one, as `binary_search_by` does.
#[derive(Clone, Debug)]
pub struct SmallSet<T> {
    /// Sorted, non-empty runs of items.
    runs: SmallVec<Vec<T>, 1>,
    len: usize,
}

/// The position at which a missing item belongs. It is valid until the set changes.
#[derive(Clone, Copy, Debug)]
pub struct Vacancy {
    run: usize,
    index: usize,
}

impl<T> Default for SmallSet<T> {
    fn default() -> Self {
        Self { runs: SmallVec::new(), len: 0 }
    }
}

impl<T> SmallSet<T> {
    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates over the items in order.
    pub fn iter(&self) -> impl Iterator<Item = &T> + Clone {
        self.runs.iter().flatten()
    }
}

impl<T: Ord> SmallSet<T> {
    /// Returns the wanted item.
    pub fn get(&self, order: impl Fn(&T) -> Ordering) -> Option<&T> {
        let (run, index) = self.search(order);
        index.ok().map(|index| &self.runs[run][index])
    }

    /// Returns the wanted item. The caller must not change its sort order.
    pub fn get_mut(&mut self, order: impl Fn(&T) -> Ordering) -> Option<&mut T> {
        self.find_mut(order).ok()
    }

    /// Like [`Self::get_mut`], but returns the position of a missing item, which saves its insertion a search.
    #[inline]
    pub fn find_mut(&mut self, order: impl Fn(&T) -> Ordering) -> Result<&mut T, Vacancy> {
        match self.search(order) {
            (run, Ok(index)) => Ok(&mut self.runs[run][index]),
            (run, Err(index)) => Err(Vacancy { run, index }),
        }
    }

    /// Inserts an item, and returns the equal item that it replaces.
    pub fn replace(&mut self, item: T) -> Option<T> {
        match self.find_mut(|it| it.cmp(&item)) {
            Ok(equal) => Some(mem::replace(equal, item)),
            Err(vacancy) => {
                self.insert(vacancy, item);
                None
            }
        }
    }

    /// Inserts the item that [`Self::find_mut`] has not found.
    #[inline]
    pub(crate) fn insert(&mut self, Vacancy { run, index }: Vacancy, item: T) {
        if self.is_empty() {
            self.runs.push(Vec::new());
        }
        let items = &mut self.runs[run];
        if items.len() == items.capacity() {
            items.reserve_exact(1 + items.len() / 4);
        }
        items.insert(index, item);
        self.len += 1;
        if items.len() == RUN_MAX {
            let upper_half = items.split_off(RUN_MAX / 2);
            items.shrink_to_fit();
            self.runs.insert(run + 1, upper_half);
        }
    }

    /// Removes and returns the wanted item.
    pub fn take(&mut self, order: impl Fn(&T) -> Ordering) -> Option<T> {
        let (run, index) = self.search(order);
        let items = self.runs.get_mut(run)?;
        let taken = items.remove(index.ok()?);
        self.len -= 1;
        if items.is_empty() {
            self.runs.remove(run);
        } else if items.len() < items.capacity() / 2 {
            items.shrink_to_fit();
        }
        Some(taken)
    }

    /// Iterates over the items after `last`, which need not be in the set, or over all items if it
    /// is `None`.
    pub fn iter_after(&self, last: Option<impl Fn(&T) -> Ordering>) -> impl Iterator<Item = &T> {
        let (run, index) = last.map_or((0, Err(0)), |last| self.search(last));
        let passed = index.map_or_else(|next| next, |own| own + 1);
        self.runs[run..].iter().flatten().skip(passed)
    }

    /// Returns the run that holds or would hold the wanted item, and the search result within it.
    #[inline]
    fn search(&self, order: impl Fn(&T) -> Ordering) -> (usize, Result<usize, usize>) {
        let Some(later) = self.runs.get(1..) else {
            return (0, Err(0));
        };
        let run = later.partition_point(|run| order(&run[0]).is_le());
        (run, self.runs[run].binary_search_by(order))
    }
}

impl<T: Ord> FromIterator<T> for SmallSet<T> {
    /// Uses a short, already sorted input without copying it.
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let items: Vec<_> = items.into_iter().collect();
        let (mut set, len) = (Self::default(), items.len());
        if (1..RUN_MAX).contains(&len) && items.is_sorted_by(|one, next| one < next) {
            return Self { runs: [items].into(), len };
        }
        for item in items {
            set.replace(item);
        }
        set
    }
}

impl<T> IntoIterator for SmallSet<T> {
    type Item = T;
    type IntoIter = std::iter::Flatten<smallvec::IntoIter<Vec<T>, 1>>;

    fn into_iter(self) -> Self::IntoIter {
        self.runs.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn it_behaves_like_a_btree_set() {
        let (mut set, mut expected) = (SmallSet::default(), BTreeSet::new());
        let mut random = 7_u64;
        for step in 0..20_000_u64 {
            random = crate::model::names::mix(random);
            let item = random % 800;
            let order = |it: &u64| it.cmp(&item);
            // Alternate between phases of mostly inserts and mostly removals.
            let is_removal = random >> 32 & 3 != 0;
            if is_removal == (step / 1_000 % 2 == 0) {
                assert_eq!(set.take(order), expected.take(&item));
            } else {
                assert_eq!(set.replace(item), expected.replace(item));
            }
            assert_eq!(set.len(), expected.len());
            assert_eq!(set.get(order), expected.get(&item));
            assert!(set.iter_after(Some(order)).eq(expected.range(item + 1..)));
        }
        assert!(set.iter().eq(&expected));
        assert!(set.into_iter().eq(expected));
    }

    #[test]
    fn it_is_made_of_items_in_any_order() {
        for items in [vec![], vec![1, 2, 3], vec![1, 1, 2], vec![3, 1], (0..500).collect()] {
            let set: SmallSet<u32> = items.iter().copied().collect();

            let expected = BTreeSet::from_iter(items);
            assert!(set.len() == expected.len() && set.into_iter().eq(expected));
        }
    }
}
