//! The metadata of an instance, in two allocations. A Dubbo provider has 20 entries, and a map of strings would
//! take a third of the time of its registration.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

const USUAL_ENTRY_BYTES: usize = 28;

/// Text values by key, in the order of the keys.
#[derive(Clone, Default)]
pub struct MetadataMap {
    /// Each key, followed by its value.
    text: String,
    spans: Vec<Span>,
}

/// Where an entry lies in the text.
#[derive(Clone, Copy)]
struct Span {
    /// The first bytes of the key, which decide most comparisons.
    prefix: u64,
    start: usize,
    value: usize,
    end: usize,
}

impl Span {
    fn key(self, text: &str) -> &[u8] {
        &text.as_bytes()[self.start..self.value]
    }
}

/// Keys with different prefixes are in the order of those.
fn prefix_of(key: &[u8]) -> u64 {
    match key.first_chunk::<8>() {
        Some(&first) => u64::from_be_bytes(first),
        None => key.iter().rfold(0_u64, |later, &byte| (u64::from(byte) << 56) | (later >> 8)),
    }
}

impl MetadataMap {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let span = self.spans.iter().find(|it| it.key(&self.text) == key.as_bytes())?;
        Some(&self.text[span.value..span.end])
    }

    /// The keys with their values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        self.spans.iter().map(|it| (&self.text[it.start..it.value], &self.text[it.value..it.end]))
    }

    /// All keys and values in no order, without separators.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// Collects entries in any order. The last value of a key wins.
#[derive(Default)]
pub(super) struct MetadataBuilder(MetadataMap);

impl MetadataBuilder {
    pub(super) fn push(&mut self, key: &str, value: &str) {
        let MetadataMap { text, spans } = &mut self.0;
        let start = text.len();
        if spans.len() == spans.capacity() {
            // Most instances have either a few entries or about 20.
            let more = if spans.is_empty() { 4 } else { 20 };
            spans.reserve(more);
            text.reserve(more * USUAL_ENTRY_BYTES);
        }
        text.push_str(key);
        text.push_str(value);
        let prefix = prefix_of(key.as_bytes());
        spans.push(Span { prefix, start, value: start + key.len(), end: text.len() });
    }

    /// Whether there are more than `limit` distinct keys. It notices that at twice as many at the latest.
    pub(super) fn is_far_above(&mut self, limit: usize) -> bool {
        if self.0.len() <= 2 * limit {
            return false;
        }
        self.sort();
        self.0.len() > limit
    }

    fn sort(&mut self) {
        let MetadataMap { text, spans } = &mut self.0;
        spans.sort_by(|one, other| {
            one.prefix.cmp(&other.prefix).then_with(|| one.key(text).cmp(other.key(text)))
        });
        spans.dedup_by(|later, earlier| {
            let is_same = later.prefix == earlier.prefix && later.key(text) == earlier.key(text);
            if is_same {
                *earlier = *later;
            }
            is_same
        });
    }

    pub(super) fn finish(mut self) -> MetadataMap {
        self.sort();
        let used: usize = self.0.spans.iter().map(|it| it.end - it.start).sum();
        if used < self.0.text.len() {
            // Replaced values take no memory.
            return self.0.iter().collect();
        }
        self.0
    }
}

impl<K: AsRef<str>, V: AsRef<str>> Extend<(K, V)> for MetadataMap {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        let mut builder = MetadataBuilder(std::mem::take(self));
        for (key, value) in entries {
            builder.push(key.as_ref(), value.as_ref());
        }
        *self = builder.finish();
    }
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for MetadataMap {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        map.extend(entries);
        map
    }
}

impl From<MetadataMap> for BTreeMap<String, String> {
    fn from(map: MetadataMap) -> Self {
        map.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

impl PartialEq for MetadataMap {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for MetadataMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for MetadataMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_entries_and_the_order_of_a_sorted_map_and_keeps_no_replaced_text() {
        let words = ["b", "", "ab", "é", "a", "服务", "B", "a\0", "abcdefgh", "abcdefghi"];
        for count in 0..60 {
            let entries = (0..count).map(|it| (words[it * 3 % 10], words[it % 5]));
            let map = MetadataMap::from_iter(entries.clone());
            let expected = BTreeMap::from_iter(entries);

            assert!(words.iter().all(|it| map.get(it) == expected.get(it).copied()));
            assert!(map.iter().eq(expected));
            assert_eq!(
                map.text().len(),
                map.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
            );
        }
    }
}
