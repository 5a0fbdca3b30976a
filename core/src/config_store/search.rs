//! Selects the config entries that a client lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use memchr::memmem::Finder;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigStore, DEFAULT_NAMESPACE};
use rollcall_protocol::refusal::Refusal;

use super::kind_of;
use crate::access::check_name;

/// What examining the names of an entry costs, in bytes of content.
const ENTRY_COST_BYTES: usize = 256;
/// A binary search costs about as much as examining this many entries, so small groups are scanned.
const SEEK_COST_ENTRIES: usize = 32;
/// Sorts after every dataId, because none may have this character.
const AFTER_ALL_NAMES: &str = "\u{10FFFF}";

/// The parameters of a search. An empty one matches everything, except for the namespace.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConfigFilter<'a> {
    /// Whether `*` is a wildcard in the namespace, the group and the dataId.
    pub is_blur: bool,
    /// The namespace; empty for the default one.
    pub namespace: &'a str,
    pub group: &'a str,
    /// The dataId.
    pub data_id: &'a str,
    /// The application.
    pub app: &'a str,
    /// Comma-separated formats.
    pub kinds: &'a str,
    /// Comma-separated search labels, of which an entry must have one.
    pub tags: &'a str,
    /// The whole content, with `*` as a wildcard.
    pub content: &'a str,
}

/// A search that is ready to run.
#[derive(Debug)]
pub struct ConfigSearch<'a> {
    filter: ConfigFilter<'a>,
    namespace: Wildcards<'a>,
    group: Wildcards<'a>,
    data_id: Wildcards<'a>,
    content: Wildcards<'a>,
    tags: BTreeSet<&'a str>,
}

impl<'a> ConfigSearch<'a> {
    /// Checks the lengths of the parameters.
    pub fn new(mut filter: ConfigFilter<'a>) -> Result<Self, Refusal> {
        if filter.namespace.trim().is_empty() {
            filter.namespace = DEFAULT_NAMESPACE;
        }
        let parse = |field, text: &'a str, has_wildcards| {
            check_name(field, text).map(|()| Wildcards::new(text, has_wildcards))
        };
        check_name("list of types", filter.kinds)?;
        check_name("list of labels", filter.tags)?;
        Ok(Self {
            namespace: parse("namespace", filter.namespace, filter.is_blur)?,
            group: parse("group", filter.group, filter.is_blur)?,
            data_id: parse("dataId", filter.data_id, filter.is_blur)?,
            content: parse("content pattern", filter.content, true)?,
            tags: labels(filter.tags).collect(),
            filter,
        })
    }

    /// The entries that can match, in the order of their keys.
    pub fn candidates<'s>(
        &'s self,
        store: &'s ConfigStore,
    ) -> Box<dyn Iterator<Item = &'s Arc<ConfigEntry>> + 's> {
        let Some(namespace) = self.namespace.literal() else { return Box::new(store.iter()) };
        let (group, prefix) = (self.group.literal(), self.data_id.prefix());
        let mut entries = store.iter_from([namespace, group.unwrap_or_default(), prefix]);
        if prefix.is_empty() {
            return Box::new(entries.take(self.scope_size(store, namespace)));
        }
        let (is_literal, mut misses) = (self.data_id.literal().is_some(), 0);
        Box::new(std::iter::from_fn(move || {
            let entry = entries.next()?;
            let (key, name) = (entry.key(), entry.key().data_id());
            if key.namespace() != namespace || group.is_some_and(|it| it != key.group()) {
                return None;
            }
            let is_hit = if is_literal { name == prefix } else { name.starts_with(prefix) };
            misses = if is_hit { 0 } else { misses + 1 };
            if misses == SEEK_COST_ENTRIES {
                let start = if name < prefix { prefix } else { AFTER_ALL_NAMES };
                (entries, misses) = (store.iter_from([namespace, key.group(), start]), 0);
            }
            Some(entry)
        }))
    }

    /// The number of matches, if the search selects a whole namespace or group. All candidates match then.
    pub fn known_count(&self, store: &ConfigStore) -> Option<usize> {
        let is_whole = (self.group.matches_all() || self.group.literal().is_some())
            && self.data_id.matches_all()
            && self.content.matches_all()
            && self.filter.app.is_empty()
            && self.filter.kinds.is_empty()
            && self.tags.is_empty();
        self.namespace.literal().filter(|_| is_whole).map(|it| self.scope_size(store, it))
    }

    /// The one namespace that the search covers, unless it has a wildcard.
    pub fn namespace(&self) -> Option<&'a str> {
        self.namespace.literal()
    }

    fn scope_size(&self, store: &ConfigStore, namespace: &str) -> usize {
        match self.group.literal() {
            Some(group) => store.count_in_group(namespace, group),
            None => store.count_in(namespace),
        }
    }

    /// Whether the search selects an entry.
    pub fn matches(&self, entry: &ConfigEntry) -> bool {
        let (key, ConfigFilter { app, kinds, .. }) = (entry.key(), self.filter);
        self.data_id.matches(key.data_id())
            && self.group.matches(key.group())
            && self.namespace.matches(key.namespace())
            && (app.is_empty() || app == entry.app())
            && (kinds.is_empty() || kinds.split(',').any(|it| it == kind_of(entry)))
            && (self.tags.is_empty() || labels(entry.tags()).any(|it| self.tags.contains(it)))
            && self.content.matches(entry.content())
    }

    /// About how many bytes [`Self::matches`] examines.
    pub fn cost_bytes(&self, entry: &ConfigEntry) -> usize {
        ENTRY_COST_BYTES + usize::from(!self.filter.content.is_empty()) * entry.content().len()
    }
}

fn labels(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// A pattern in which `*` stands for any text. Matching takes linear time, because the text can be a megabyte long.
#[derive(Debug)]
enum Wildcards<'a> {
    Literal(&'a str),
    /// The texts before the first wildcard, between wildcards, and after the last.
    Parts(&'a str, Vec<Finder<'a>>, &'a str),
}

impl<'a> Wildcards<'a> {
    fn new(pattern: &'a str, has_wildcards: bool) -> Self {
        if pattern.trim().is_empty() {
            return Self::Parts("", Vec::new(), "");
        }
        let Some((first, rest)) = pattern.split_once('*').filter(|_| has_wildcards) else {
            return Self::Literal(pattern);
        };
        let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
        let middle = middle.split('*').filter(|it| !it.is_empty());
        Self::Parts(first, middle.map(Finder::new).collect(), last)
    }

    /// The only text that matches, if there is no wildcard.
    fn literal(&self) -> Option<&'a str> {
        if let Self::Literal(whole) = *self { Some(whole) } else { None }
    }

    /// What every match begins with.
    fn prefix(&self) -> &'a str {
        let (Self::Literal(prefix) | Self::Parts(prefix, ..)) = *self;
        prefix
    }

    fn matches_all(&self) -> bool {
        matches!(self, Self::Parts("", middle, "") if middle.is_empty())
    }

    fn matches(&self, text: &str) -> bool {
        let (rest, middle) = match self {
            Self::Literal(whole) => return *whole == text,
            // Comparing with an empty text still costs a call.
            Self::Parts("", middle, "") => (Some(text), middle),
            Self::Parts(first, middle, last) => {
                (text.strip_prefix(first).and_then(|it| it.strip_suffix(last)), middle)
            }
        };
        let mut rest = rest.map(str::as_bytes);
        for part in middle {
            rest = rest.and_then(|it| it.get(part.find(it)? + part.needle().len()..));
        }
        rest.is_some()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    const GROUP_ENTRIES: usize = 1_000;

    /// Two namespaces, each with two large groups and a small one between them.
    fn store() -> ConfigStore {
        let groups = [("A", GROUP_ENTRIES), ("AB", 3), ("B", GROUP_ENTRIES)];
        let mut entries = Vec::new();
        for (namespace, (group, count)) in
            ["dev", "dev2"].iter().flat_map(|it| groups.map(|of| (it, of)))
        {
            for number in 0..count {
                let key = ConfigKey::new(namespace, group, &format!("e{number}")).expect("a key");
                let entry = ConfigEntry::new(key, "1".into(), ConfigAttributes::default(), 0);
                entries.push(Arc::new(entry.expect("an entry")));
            }
        }
        entries.into_iter().collect()
    }

    fn search<'a>([namespace, group, data_id]: [&'a str; 3]) -> ConfigSearch<'a> {
        let filter = ConfigFilter { namespace, group, data_id, ..ConfigFilter::default() };
        ConfigSearch::new(ConfigFilter { is_blur: true, ..filter }).expect("short names")
    }

    #[test]
    fn the_candidates_and_the_count_agree_with_a_scan_of_all_entries() {
        let store = store();
        for namespace in ["dev", "dev2", "de", "dev*"] {
            for group in ["", "*", "A", "AB", "A*", "C"] {
                for data_id in ["", "*", "e1", "e1*", "e999", "e5*5", "*7", "a", "f"] {
                    let search = search([namespace, group, data_id]);
                    let all = Vec::from_iter(store.iter().filter(|it| search.matches(it)));

                    let found = search.candidates(&store).filter(|it| search.matches(it));

                    assert!(found.eq(all.iter().copied()), "{search:?}");
                    if let Some(count) = search.known_count(&store) {
                        assert_eq!([count, search.candidates(&store).count()], [all.len(); 2]);
                    }
                }
            }
        }
    }

    #[test]
    fn a_search_by_name_examines_few_entries_and_a_plain_list_none() {
        let store = store();

        assert!(search(["dev", "", "e500"]).candidates(&store).count() < 5 * SEEK_COST_ENTRIES);
        assert_eq!(search(["dev", "B", ""]).known_count(&store), Some(GROUP_ENTRIES));
        assert_eq!(search(["dev", "", "*"]).known_count(&store), Some(2 * GROUP_ENTRIES + 3));
        let filter = ConfigFilter { namespace: "dev", app: "shop", ..ConfigFilter::default() };
        assert_eq!(ConfigSearch::new(filter).expect("short names").known_count(&store), None);
    }

    #[test]
    fn a_wildcard_matches_any_text_and_the_rest_must_be_equal() {
        let matches = |pattern| Wildcards::new(pattern, true).matches("app-dev.yml");

        for pattern in ["", "*", "**", "app-dev.yml", "app*", "*.yml", "a*-*v*l", "*p*p*", "*dev**"]
        {
            assert!(matches(pattern), "{pattern}");
        }
        for pattern in ["app", "dev*", "*dev", "*yml*dev*", "app-dev*dev.yml", "*pp*p*", "*l*l"] {
            assert!(!matches(pattern), "{pattern}");
        }
        assert!(!Wildcards::new("app*", false).matches("app-dev.yml"));
    }
}
