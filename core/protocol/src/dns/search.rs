//! The search for names that spell no service exactly, because they differ in case, hold a hash, or
//! are only the end of other names. Each node scans all of its services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::names::hash;
use crate::limits;
use crate::model::names::DataInfoId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NameSearch {
    /// A service with this name, ignoring case.
    #[serde(rename = "Letters")]
    IgnoringCase(DataInfoId),
    /// The service with this hash.
    Hash(Box<str>),
}

/// The result of a search. Nodes exchange it as JSON, and older ones omit the optional fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameMatch {
    /// The matching service with publishers. If several match, lower case wins, so that all clients
    /// get the same one as those that lowercase their queries.
    service: Option<DataInfoId>,
    /// The other matching services with publishers, in the same order.
    #[serde(default)]
    others: Vec<DataInfoId>,
    /// The name exists without records: it ends another name, or its service has no publishers.
    #[serde(rename = "ends_others")]
    is_present: bool,
    /// A service that makes the name exist.
    #[serde(default)]
    present_through: Option<DataInfoId>,
    /// A matching service without publishers that may get those of another data center.
    #[serde(default)]
    selected: Option<DataInfoId>,
    /// A data center that may have the name is unreachable. Only the searching node sets this.
    #[serde(skip)]
    pub is_incomplete: bool,
}

impl NameMatch {
    /// The matching services with publishers, the preferred one first, or else one that may fail over.
    pub fn services(&self) -> impl Iterator<Item = &DataInfoId> {
        self.published().chain(self.selected.iter().filter(|_| !self.has_publishers()))
    }

    /// Whether a matching service has publishers.
    pub fn has_publishers(&self) -> bool {
        self.service.is_some()
    }

    fn published(&self) -> impl Iterator<Item = &DataInfoId> {
        self.service.iter().chain(&self.others)
    }

    /// Whether the name exists without records, for a client that sees only some services.
    pub fn is_present(&self, is_visible: impl Fn(&DataInfoId) -> bool) -> bool {
        self.is_present && self.present_through.as_ref().is_none_or(is_visible)
    }

    /// Whether the search found anything.
    pub fn is_hit(&self) -> bool {
        self.service.is_some() || self.is_present
    }

    /// Merges the result from another node.
    pub fn merge(&mut self, other: &Self) {
        self.is_present |= other.is_present;
        if self.present_through.is_none() {
            self.present_through.clone_from(&other.present_through);
        }
        self.selected = self.selected.take().max(other.selected.clone());
        other.published().for_each(|service| self.offer(service));
    }

    /// Keeps the services of an earlier result if this one has none. They have lost their
    /// publishers, and their subscriptions show at once when they get new ones.
    pub fn fall_back_to(&mut self, earlier: Self) {
        if self.service.is_none() {
            (self.service, self.others) = (earlier.service, earlier.others);
        }
    }

    fn offer(&mut self, service: &DataInfoId) {
        let mut all: Vec<_> = self.published().chain([service]).cloned().collect();
        all.sort_by(|a, b| {
            let [a, b] = [a, b].map(|it| (it.data_id(), it.group(), it.instance_id()));
            b.cmp(&a)
        });
        all.dedup();
        let mut all = all.into_iter().take(limits::DNS_SPELLINGS_MAX);
        self.service = all.next();
        self.others = all.collect();
    }

    fn mark_present(&mut self, service: &DataInfoId) {
        self.is_present = true;
        self.present_through.get_or_insert_with(|| service.clone());
    }
}

/// Compares services with a batch of searches. The cost of a service hardly depends on the size of
/// the batch.
#[derive(Debug)]
pub struct NameMatcher {
    /// The positions in the batch, by [`folded`] name and by hash.
    by_name: BTreeMap<Vec<u8>, Vec<usize>>,
    by_hash: BTreeMap<Box<str>, Vec<usize>>,
    found: Vec<NameMatch>,
}

impl NameMatcher {
    /// Prepares a scan for `searches`.
    pub fn new(searches: &[NameSearch]) -> Self {
        let mut matcher = Self {
            by_name: BTreeMap::new(),
            by_hash: BTreeMap::new(),
            found: vec![NameMatch::default(); searches.len()],
        };
        for (position, search) in searches.iter().enumerate() {
            let positions = match search {
                NameSearch::IgnoringCase(name) => matcher.by_name.entry(folded(name)).or_default(),
                NameSearch::Hash(hash) => matcher.by_hash.entry(hash.clone()).or_default(),
            };
            positions.push(position);
        }
        matcher
    }

    /// Compares one service with all searches. Pass only services that DNS clients may see.
    pub fn compare(&mut self, service: &DataInfoId, has_publishers: bool) {
        self.visit(service, |found| match has_publishers {
            true => found.offer(service),
            false => found.mark_present(service),
        });
    }

    /// Like [`Self::compare`], for a service without publishers that is selected for failover.
    pub fn compare_selected(&mut self, service: &DataInfoId) {
        self.visit(service, |found| {
            found.mark_present(service);
            found.selected = found.selected.take().max(Some(service.clone()));
        });
    }

    fn visit(&mut self, service: &DataInfoId, on_match: impl Fn(&mut NameMatch)) {
        let name = folded(service);
        let hash = (!self.by_hash.is_empty()).then(|| hash(service));
        let by_hash = hash.and_then(|hash| self.by_hash.get(hash.as_str()));
        for &position in self.by_name.get(&name).into_iter().chain(by_hash).flatten() {
            on_match(&mut self.found[position]);
        }
        for (dot, _) in service.data_id().match_indices('.') {
            for &position in self.by_name.get(&name[dot + 1..]).into_iter().flatten() {
                self.found[position].mark_present(service);
            }
        }
    }

    /// The results, in the order of the searches.
    pub fn finish(self) -> Vec<NameMatch> {
        self.found
    }
}

/// The parts of a service in lower case, the data id first. The separator never occurs in UTF-8.
fn folded(service: &DataInfoId) -> Vec<u8> {
    let parts = [service.data_id(), service.instance_id(), service.group()];
    let mut name = parts.map(str::as_bytes).join(&0xFF);
    name.make_ascii_lowercase();
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_may_fail_over_counts_only_if_no_spelling_has_publishers() {
        let [lower, upper] = ["shop", "Shop"].map(|name| DataInfoId::new(name, "", ""));
        let matcher = || NameMatcher::new(&[NameSearch::IgnoringCase(lower.clone())]);
        let (mut selected, mut published) = (matcher(), matcher());
        selected.compare_selected(&lower);
        published.compare(&upper, true);
        let mut found = NameMatch::default();

        found.merge(&selected.finish()[0]);
        assert_eq!(found.services().collect::<Vec<_>>(), [&lower]);

        found.merge(&published.finish()[0]);
        assert_eq!(found.services().collect::<Vec<_>>(), [&upper]);
    }

    #[test]
    fn results_are_exchanged_with_nodes_that_know_only_two_fields() {
        #[derive(Serialize, Deserialize)]
        struct TwoFields {
            service: Option<DataInfoId>,
            ends_others: bool,
        }
        let [lower, upper] = ["shop", "Shop"].map(|name| DataInfoId::new(name, "", ""));
        let mut matcher = NameMatcher::new(&[NameSearch::IgnoringCase(upper.clone())]);
        matcher.compare(&upper, true);
        let mut found = matcher.finish().remove(0);
        let theirs = TwoFields { service: Some(lower.clone()), ends_others: true };

        let theirs = serde_json::to_vec(&theirs).unwrap();
        found.merge(&serde_json::from_slice(&theirs).unwrap());

        assert_eq!(found.services().collect::<Vec<_>>(), [&lower, &upper]);
        let ours = serde_json::to_vec(&found).unwrap();
        let ours: TwoFields = serde_json::from_slice(&ours).unwrap();
        assert_eq!((ours.service, ours.ends_others), (Some(lower), true));
    }
}
