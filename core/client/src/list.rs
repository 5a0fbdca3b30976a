//! Provider lists as a subscriber last received them, and the differences between them.
//!
//! A list is retained while no server is reachable. An older list from a later server is ignored,
//! because versions only increase.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::Name;
use rollcall_protocol::model::version::DatumVersion;

/// One provider of a service: a published string, usually an address such as `10.0.0.7:12200?weight=50`.
///
/// It dereferences to that string. [`address`](Self::address) and [`parameter`](Self::parameter) return its parts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Provider {
    text: Arc<str>,
    zone: Name,
    data_center: Name,
    weight: u32,
}

/// The weight of a provider without a `weight` parameter.
const DEFAULT_WEIGHT: u32 = 100;

impl Provider {
    /// Creates a provider from a published string, its zone and its data center.
    pub fn new(text: &str, zone: &str, data_center: &str) -> Self {
        Self::of(text, zone.into(), data_center.into())
    }

    fn of(text: &str, zone: Name, data_center: Name) -> Self {
        let weight = parameter(text, "weight").and_then(|weight| weight.parse().ok());
        Self { text: text.into(), zone, data_center, weight: weight.unwrap_or(DEFAULT_WEIGHT) }
    }

    /// Returns the provider's zone.
    pub fn zone(&self) -> &str {
        &self.zone
    }

    /// Returns the provider's data center.
    pub fn data_center(&self) -> &str {
        &self.data_center
    }

    /// Returns the address: the published string without its scheme, path and query parameters.
    pub fn address(&self) -> &str {
        let address = self.text.split_once("://");
        let address = address.map_or(&*self.text, |(_, address)| address);
        address.split(['/', '?']).next().unwrap_or_default()
    }

    /// Returns the value of a query parameter, without decoding it. For example, `weight` is `50` in `10.0.0.7:12200?weight=50`.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        parameter(&self.text, name)
    }

    /// Returns the load balancing weight: the `weight` parameter, or 100 if it is missing or not a non-negative integer.
    pub fn weight(&self) -> u32 {
        self.weight
    }
}

fn parameter<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, parameters) = text.split_once('?')?;
    let mut parameters = parameters.split('&').filter_map(|it| it.split_once('='));
    parameters.find_map(|(key, value)| (key == name).then_some(value))
}

impl Deref for Provider {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A snapshot of the providers of a service. Cloning it is cheap.
///
/// It dereferences to a slice of [`Provider`]s. A string that two publishers registered appears twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(Arc<[Provider]>);

impl Deref for List {
    type Target = [Provider];

    fn deref(&self) -> &[Provider] {
        &self.0
    }
}

impl FromIterator<Provider> for List {
    fn from_iter<I: IntoIterator<Item = Provider>>(providers: I) -> Self {
        Self(providers.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a List {
    type Item = &'a Provider;
    type IntoIter = std::slice::Iter<'a, Provider>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// An update of a subscription: the current providers, and the difference from the previous list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// All current providers.
    pub list: List,
    /// The providers that were added.
    pub came: Vec<Provider>,
    /// The providers that were removed.
    pub went: Vec<Provider>,
}

impl Change {
    /// Computes the change from `before` to `list`.
    pub fn between(before: &List, list: List) -> Self {
        Self {
            came: difference(&list, before).cloned().collect(),
            went: difference(before, &list).cloned().collect(),
            list,
        }
    }
}

/// Returns the multiset difference: providers that occur more often in `list` than in `other`.
fn difference<'a>(
    list: &'a [Provider],
    other: &'a [Provider],
) -> impl Iterator<Item = &'a Provider> {
    let (list, other) = trim_common(list, other);
    let mut counts = BTreeMap::<_, usize>::new();
    // If each side has at most one provider left, they differ and need no counting.
    if list.len().max(other.len()) > 1 {
        let others = other.iter();
        others.for_each(|it| *counts.entry(it).or_default() += 1);
    }
    let is_extra = move |provider: &&Provider| match counts.get_mut::<Provider>(provider) {
        Some(count @ 1..) => {
            *count -= 1;
            false
        }
        _ => true,
    };
    list.iter().filter(is_extra)
}

/// Strips the common prefix and suffix. Usually one provider of thousands remains.
fn trim_common<'a>(
    mut one: &'a [Provider],
    mut other: &'a [Provider],
) -> (&'a [Provider], &'a [Provider]) {
    while let ([first, one_rest @ ..], [same, other_rest @ ..]) = (one, other)
        && first == same
    {
        (one, other) = (one_rest, other_rest);
    }
    while let ([one_rest @ .., last], [other_rest @ .., same]) = (one, other)
        && last == same
    {
        (one, other) = (one_rest, other_rest);
    }
    (one, other)
}

fn are_same(one: &List, other: &List) -> bool {
    one.len() == other.len() && difference(one, other).next().is_none()
}

/// A subscriber's view of one service: one list per data center.
#[derive(Debug, Default)]
pub struct ProviderLists {
    centers: BTreeMap<Name, (DatumVersion, List)>,
    all: Option<List>,
}

impl ProviderLists {
    /// Returns the providers of all data centers, or `None` before the first push.
    pub fn all(&self) -> Option<&List> {
        self.all.as_ref()
    }

    /// Applies a push for one data center. Returns the combined list if it changed.
    pub fn apply(
        &mut self,
        data_center: &str,
        version: DatumVersion,
        zones: &[(String, Boxes)],
    ) -> Option<&List> {
        let current = self.centers.get_key_value(data_center);
        if current.is_some_and(|(_, (current, _))| version <= *current) {
            return None;
        }
        let data_center = current.map_or_else(|| data_center.into(), |(name, _)| Name::clone(name));
        let list = List(providers(&data_center, zones).into());
        self.centers.insert(data_center, (version, list));
        let mut lists = self.centers.values().map(|(_, list)| list);
        let all = match (lists.next(), self.centers.len()) {
            (Some(only), 1) => only.clone(),
            (first, _) => first.into_iter().chain(lists).flatten().cloned().collect(),
        };
        // Some servers send the same providers in a different order each time.
        if self.all.as_ref().is_some_and(|current| are_same(current, &all)) {
            return None;
        }
        self.all = Some(all);
        self.all.as_ref()
    }
}

fn providers(data_center: &Name, zones: &[(String, Boxes)]) -> Vec<Provider> {
    let count = zones.iter().map(|(_, boxes)| boxes.count()).sum();
    let mut providers = Vec::with_capacity(count);
    for (zone, boxes) in zones {
        let zone = Name::from(&**zone);
        providers.extend(boxes.texts().flatten().map(|text| {
            let text = text.to_string_lossy();
            Provider::of(&text, Name::clone(&zone), Name::clone(data_center))
        }));
    }
    providers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zones(texts: &[&str]) -> Vec<(String, Boxes)> {
        vec![("zone".to_owned(), texts.iter().copied().collect())]
    }

    fn texts(providers: &[Provider]) -> Vec<&str> {
        providers.iter().map(|provider| &**provider).collect()
    }

    #[test]
    fn a_change_lists_added_and_removed_providers() {
        let mut lists = ProviderLists::default();
        let version = DatumVersion::new;
        assert_eq!(lists.all(), None);
        let first =
            lists.apply("here", version(7), &zones(&["a", "b", "b"])).expect("news").clone();

        let second = lists.apply("here", version(8), &zones(&["c", "b", "a"]));

        let change = Change::between(&first, second.expect("news").clone());
        assert_eq!(texts(&change.list), ["c", "b", "a"]);
        assert_eq!(texts(&change.came), ["c"]);
        assert_eq!(texts(&change.went), ["b"]);
    }

    #[test]
    fn older_and_unknown_versions_are_ignored() {
        let mut lists = ProviderLists::default();
        lists.apply("here", DatumVersion::new(7), &zones(&["a"]));

        assert_eq!(lists.apply("here", DatumVersion::new(7), &zones(&["b"])), None);
        assert_eq!(lists.apply("here", DatumVersion::UNKNOWN, &[]), None);

        assert_eq!(lists.all().map(|list| texts(list)), Some(vec!["a"]));
    }

    #[test]
    fn the_same_in_another_order_is_no_change() {
        let mut lists = ProviderLists::default();
        lists.apply("here", DatumVersion::new(7), &zones(&["a", "b"]));

        assert_eq!(lists.apply("here", DatumVersion::new(8), &zones(&["b", "a"])), None);
        assert!(lists.apply("here", DatumVersion::new(9), &zones(&["b", "b"])).is_some());
    }

    #[test]
    fn data_centers_have_separate_lists_and_an_empty_first_push_counts() {
        let mut lists = ProviderLists::default();
        let empty = lists.apply("here", DatumVersion::UNKNOWN, &[]);
        assert_eq!(empty, Some(&List::default()));

        lists.apply("there", DatumVersion::new(5), &zones(&["far"]));
        let both = lists.apply("here", DatumVersion::new(3), &zones(&["near"]));

        let both = both.expect("news");
        assert_eq!(texts(both), ["near", "far"]);
        let locations = [&both[0], &both[1]].map(|it| (it.data_center(), it.zone()));
        assert_eq!(locations, [("here", "zone"), ("there", "zone")]);
    }

    #[test]
    fn a_provider_is_parsed() {
        let provider = |text| Provider::new(text, "zone", "here");
        let full = provider("bolt://10.0.0.7:12200/path?weight=50&app=pay");
        assert_eq!(full.address(), "10.0.0.7:12200");
        assert_eq!(full.parameter("weight"), Some("50"));
        assert_eq!(full.parameter("zone"), None);
        assert_eq!(provider("10.0.0.7:80").address(), "10.0.0.7:80");
        assert_eq!(provider("10.0.0.7:80").parameter("weight"), None);
    }
}
