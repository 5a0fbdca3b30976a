//! The difference between two lists of a service, and a cache that computes it once for all streams
//! of a core.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_protocol::json::{JsonList, JsonProvider};
use serde::Serialize;

/// Longer lists are sent whole, because comparing them would block the core.
pub(super) const COMPARED_BYTES_MAX: usize = 256 << 10;

/// Caches the most recent result together with its inputs.
#[derive(Default)]
pub(super) struct LastResultCache(RefCell<Option<(Vec<Bytes>, Option<Bytes>)>>);

impl LastResultCache {
    /// Returns the cached result if the inputs are the same buffers, and calls `make` otherwise.
    pub(super) fn get_or_make(
        &self,
        inputs: &[&Bytes],
        make: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        // Address and length identify a shared buffer, because the cache keeps it alive.
        let is_same = |cached: &Vec<Bytes>| {
            let identity = |bytes: &Bytes| (bytes.as_ptr(), bytes.len());
            cached.iter().map(identity).eq(inputs.iter().map(|it| identity(it)))
        };
        let mut last = self.0.borrow_mut();
        if let Some((_, made)) = last.as_ref().filter(|(cached, _)| is_same(cached)) {
            return made.clone();
        }
        let made = make();
        let inputs = inputs.iter().map(|&it| it.clone()).collect();
        *last = Some((inputs, made.clone()));
        made
    }

    /// Drops the entry, so that lists that are not requested again do not hold memory.
    pub(super) fn clear(&self) {
        self.0.take();
    }
}

/// The providers that were added and removed between two versions.
#[derive(Serialize)]
struct ListDiff<'a> {
    version: &'a str,
    after: &'a str,
    came: Vec<&'a JsonProvider<'a>>,
    gone: Vec<&'a JsonProvider<'a>>,
}

/// The difference between two lists as JSON, or `None` if they are too long to compare.
pub(super) fn diff(before: &Bytes, now: &Bytes) -> Option<Bytes> {
    if before.len().max(now.len()) > COMPARED_BYTES_MAX {
        return None;
    }
    let (before, now) = (JsonList::decode(before)?, JsonList::decode(now)?);
    let mut change = ListDiff {
        version: &now.version,
        after: &before.version,
        came: Vec::new(),
        gone: Vec::new(),
    };
    // A list may contain the same provider several times.
    let mut counts: BTreeMap<&JsonProvider<'_>, i64> = BTreeMap::new();
    for provider in &before.providers {
        *counts.entry(provider).or_default() += 1;
    }
    for provider in &now.providers {
        let left = counts.entry(provider).or_default();
        *left -= 1;
        if *left < 0 {
            change.came.push(provider);
        }
    }
    for provider in &before.providers {
        let left = counts.entry(provider).or_default();
        if *left > 0 {
            *left -= 1;
            change.gone.push(provider);
        }
    }
    Some(serde_json::to_vec(&change).ok()?.into())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn list(version: u32, values: &[&str]) -> Bytes {
        let providers = values.iter();
        let providers =
            providers.map(|value| format!(r#"{{"value":"{value}","zone":"z","app":""}}"#));
        let providers = providers.collect::<Vec<_>>().join(",");
        let service = r#""service":"shop","instanceId":"i","group":"g""#;
        format!(r#"{{{service},"version":"{version}","providers":[{providers}]}}"#).into()
    }

    #[test]
    fn a_diff_lists_added_and_removed_providers_with_duplicates() {
        let change = |before: &[&str], now: &[&str]| {
            let json = diff(&list(1, before), &list(2, now)).expect("short lists");
            String::from_utf8(json.to_vec()).expect("text")
        };

        assert_eq!(
            change(&["a", "b", "b"], &["b", "c"]),
            r#"{"version":"2","after":"1","came":[{"value":"c","zone":"z","app":""}],"gone":[{"value":"a","zone":"z","app":""},{"value":"b","zone":"z","app":""}]}"#
        );
        assert_eq!(
            change(&["a"], &["a", "a"]),
            r#"{"version":"2","after":"1","came":[{"value":"a","zone":"z","app":""}],"gone":[]}"#
        );
        let long = "x".repeat(COMPARED_BYTES_MAX);
        assert_eq!(diff(&list(1, &[]), &list(2, &[&long])), None);
    }

    #[test]
    fn the_cache_computes_once_for_the_same_buffers() {
        let (one, other) = (list(1, &["a"]), list(1, &["a"]));
        let (cache, made) = (LastResultCache::default(), Cell::new(0));
        let make = || {
            made.set(made.get() + 1);
            Some(Bytes::new())
        };

        cache.get_or_make(&[&one], make);
        cache.get_or_make(&[&one.clone()], make);
        assert_eq!(made.get(), 1);

        cache.get_or_make(&[&other], make);
        cache.get_or_make(&[&other, &one], make);
        cache.clear();
        cache.get_or_make(&[&other, &one], make);
        assert_eq!(made.get(), 4);
    }
}
