//! Selects the config entries that a client lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigEntry, ConfigStore, DEFAULT_NAMESPACE};
use rollcall_protocol::refusal::Refusal;

use super::kind_of;
use crate::access::check_name;

/// What examining the names of an entry costs, in bytes of content.
const ENTRY_COST_BYTES: usize = 256;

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
        match self.namespace.0[..] {
            [namespace] => Box::new(store.iter_namespace(namespace)),
            _ => Box::new(store.iter()),
        }
    }

    /// Whether the search selects an entry.
    pub fn matches(&self, entry: &ConfigEntry) -> bool {
        let (key, ConfigFilter { app, kinds, .. }) = (entry.key(), self.filter);
        self.namespace.matches(key.namespace())
            && self.group.matches(key.group())
            && self.data_id.matches(key.data_id())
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

/// The texts between the wildcards of a pattern. Matching takes linear time, because the text can
/// be a megabyte long.
#[derive(Debug)]
struct Wildcards<'a>(Vec<&'a str>);

impl<'a> Wildcards<'a> {
    fn new(pattern: &'a str, has_wildcards: bool) -> Self {
        Self(match pattern.trim() {
            "" => Vec::new(),
            _ if has_wildcards => pattern.split('*').collect(),
            _ => vec![pattern],
        })
    }

    fn matches(&self, text: &str) -> bool {
        match self.0[..] {
            [] => true,
            [whole] => whole == text,
            [first, ref middle @ .., last] => {
                let rest = text.strip_prefix(first).and_then(|it| it.strip_suffix(last));
                let mut middle = middle.iter().filter(|it| !it.is_empty());
                let rest = rest.and_then(|rest| {
                    middle.try_fold(rest, |rest, part| Some(rest.split_once(*part)?.1))
                });
                rest.is_some()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_any_text_and_the_rest_must_be_equal() {
        let matches = |pattern| Wildcards::new(pattern, true).matches("app-dev.yml");

        for pattern in ["", "*", "**", "app-dev.yml", "app*", "*.yml", "a*-*v*l"] {
            assert!(matches(pattern), "{pattern}");
        }
        for pattern in ["app", "dev*", "*dev", "*yml*dev*", "app-dev*dev.yml"] {
            assert!(!matches(pattern), "{pattern}");
        }
        assert!(!Wildcards::new("app*", false).matches("app-dev.yml"));
    }
}
