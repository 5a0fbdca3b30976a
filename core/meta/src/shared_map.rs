//! An ordered map whose copies share their memory.
//!
//! Each core keeps the access keys before and after a change. With this map, a copy takes one pointer, a change
//! copies one chunk and the list of chunks, and a comparison skips the chunks that both maps share.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// A larger chunk is split in two. It is about the square root of the number of keys that a cluster may have.
const CHUNK_ITEMS_MAX: usize = 128;

type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// Keys and values must be cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedMap<K, V> {
    /// None is empty.
    chunks: Arc<Vec<Chunk<K, V>>>,
}

/// The place of an item, or the end of the map.
#[derive(Clone, Copy, Default)]
struct ItemPosition {
    chunk: usize,
    offset: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { chunks: Arc::default() }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K, V> SharedMap<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Whether one map is a copy of the other, and neither has changed since.
    pub(crate) fn is_same_copy(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.iter_from(|_| false)
    }

    /// Iterates from the first key that `is_before` rejects.
    pub(crate) fn iter_from(
        &self,
        is_before: impl Fn(&K) -> bool,
    ) -> impl Iterator<Item = (&K, &V)> {
        let mut position = self.seek(is_before);
        std::iter::from_fn(move || {
            let (key, value) = self.at(position)?;
            position = self.after(position);
            Some((key, value))
        })
    }

    #[inline]
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let chunk = self.chunks.get(self.chunk_for(|it| it.borrow() < key))?;
        let (key, value) = &chunk[chunk.binary_search_by(|(it, _)| it.borrow().cmp(key)).ok()?];
        Some((key, value))
    }

    /// The chunk with the first key that `is_before` rejects, or else the last one.
    #[inline]
    fn chunk_for(&self, is_before: impl Fn(&K) -> bool) -> usize {
        let others = &self.chunks[..self.chunks.len().saturating_sub(1)];
        others.partition_point(|chunk| chunk.last().is_some_and(|(last, _)| is_before(last)))
    }

    fn seek(&self, is_before: impl Fn(&K) -> bool) -> ItemPosition {
        let chunk = self.chunk_for(&is_before);
        let items = self.chunks.get(chunk);
        let offset = items.map_or(0, |it| it.partition_point(|(key, _)| is_before(key)));
        ItemPosition { chunk, offset }
    }

    fn at(&self, position: ItemPosition) -> Option<&(K, V)> {
        self.chunks.get(position.chunk)?.get(position.offset)
    }

    /// The position after that of an item.
    fn after(&self, ItemPosition { chunk, offset }: ItemPosition) -> ItemPosition {
        match offset + 1 < self.chunks[chunk].len() {
            true => ItemPosition { chunk, offset: offset + 1 },
            false => ItemPosition { chunk: chunk + 1, offset: 0 },
        }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Stores a value, or removes the key if that is `None`. Returns the previous value.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) -> Option<V> {
        let position = self.seek(|it| *it < key);
        let exists = self.at(position).is_some_and(|(it, _)| *it == key);
        if !exists && value.is_none() {
            return None;
        }
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            chunks.push(Chunk::default());
        }
        let chunk = Arc::make_mut(&mut chunks[position.chunk]);
        let previous = exists.then(|| chunk.remove(position.offset).1);
        if let Some(value) = value {
            chunk.insert(position.offset, (key, value));
        }
        if chunk.is_empty() {
            chunks.remove(position.chunk);
        } else if chunk.len() > CHUNK_ITEMS_MAX {
            let upper = chunk.split_off(chunk.len() / 2);
            chunk.shrink_to_fit();
            chunks.insert(position.chunk + 1, Arc::new(upper));
        }
        previous
    }
}

impl<K: Ord, V: PartialEq> SharedMap<K, V> {
    /// The keys that only one of both maps has, or whose values differ.
    pub(crate) fn differing_keys<'a>(&'a self, other: &'a Self) -> Vec<&'a K> {
        let (mut own, mut theirs) = (ItemPosition::default(), ItemPosition::default());
        let mut keys = Vec::new();
        loop {
            let order = match (self.at(own), other.at(theirs)) {
                (None, None) => return keys,
                (Some(left), Some(right)) if std::ptr::eq(left, right) => {
                    own = ItemPosition { chunk: own.chunk + 1, offset: 0 };
                    theirs = ItemPosition { chunk: theirs.chunk + 1, offset: 0 };
                    continue;
                }
                (Some((left, _)), Some((right, _))) => left.cmp(right),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let left = self.at(own).filter(|_| order.is_le());
            let right = other.at(theirs).filter(|_| order.is_ge());
            if left != right {
                keys.extend(left.or(right).map(|(key, _)| key));
            }
            own = left.map_or(own, |_| self.after(own));
            theirs = right.map_or(theirs, |_| other.after(theirs));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn it_equals_an_ordinary_map_and_earlier_copies_stay_as_they_are() {
        let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
        for round in 0..40_u32 {
            let (earlier, earlier_model) = (map.clone(), model.clone());
            for step in 0..round * 10 {
                let key = (round * 389 + step * 7) % 1_000;
                let value = (round < 30 && step % 4 != 0).then_some(round % 3);
                let previous = match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
                assert_eq!(map.set(key, value), previous);
            }

            assert!(map.iter().eq(&model) && earlier.iter().eq(&earlier_model));
            assert!((0..1_000).all(|key| map.get(&key) == model.get(&key)));
            assert!(map.iter_from(|&it| it < 500).eq(model.range(500..)));
            assert_eq!(map.is_empty(), model.is_empty());
            let all = BTreeSet::from_iter(model.keys().chain(earlier_model.keys()));
            let differing = all.into_iter().filter(|it| model.get(it) != earlier_model.get(it));
            assert_eq!(map.differing_keys(&earlier), Vec::from_iter(differing));
        }
    }

    /// Counts how often it is cloned or compared.
    struct Counted<'a>(&'a Cell<usize>);

    impl Clone for Counted<'_> {
        fn clone(&self) -> Self {
            self.0.update(|count| count + 1);
            Self(self.0)
        }
    }

    impl PartialEq for Counted<'_> {
        fn eq(&self, _: &Self) -> bool {
            self.0.update(|count| count + 1);
            true
        }
    }

    #[test]
    fn a_change_of_a_copy_touches_the_values_of_one_chunk() {
        let (touched, mut map) = (Cell::new(0), SharedMap::default());
        for key in 0..10_000 {
            map.set(2 * key, Some(Counted(&touched)));
        }
        let mut copy = map.clone();

        copy.set(7_777, Some(Counted(&touched)));

        assert_eq!(copy.differing_keys(&map), [&7_777]);
        assert!(touched.get() <= 2 * CHUNK_ITEMS_MAX, "{touched:?}");
    }
}
