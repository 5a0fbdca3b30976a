//! The search for names that match no service exactly, because they differ in case or hold a hash.
//! Each node scans all of its services.

use std::cell::LazyCell;

use serde::{Deserialize, Serialize};

use super::names::{HASH_SUFFIX, hash};
use crate::model::names::DataInfoId;

/// A name to search for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameSearch {
    /// A service with this name, ignoring case.
    #[serde(rename = "Letters")]
    IgnoringCase(DataInfoId),
    /// The service with this hash.
    Hash(Box<str>),
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameMatch {
    /// The matching service. If several match, the smallest wins, so that all clients get the same
    /// one.
    pub service: Option<DataInfoId>,
    /// The name is a suffix of other services' names. It therefore exists, but has no records.
    #[serde(rename = "ends_others")]
    pub has_subdomains: bool,
}

impl NameSearch {
    /// The search for a service that does not exist under its exact name.
    pub fn of(service: &DataInfoId) -> Self {
        match service.data_id().strip_suffix(HASH_SUFFIX) {
            Some(hash) => Self::Hash(hash.to_ascii_lowercase().into()),
            None => Self::IgnoringCase(service.clone()),
        }
    }
}

/// Compares one service with all searched names, and updates their results.
pub fn match_service(found: &mut [NameMatch], search: &[NameSearch], service: &DataInfoId) {
    let hash = LazyCell::new(|| hash(service));
    for (found, search) in found.iter_mut().zip(search) {
        match search {
            NameSearch::Hash(target) if **target == **hash => found.offer(service),
            NameSearch::Hash(_) => {}
            NameSearch::IgnoringCase(target) => found.compare(target, service),
        }
    }
}

impl NameMatch {
    /// Merges the result from another core or node.
    pub fn merge(&mut self, other: &Self) {
        self.has_subdomains |= other.has_subdomains;
        other.service.iter().for_each(|service| self.offer(service));
    }

    fn compare(&mut self, target: &DataInfoId, service: &DataInfoId) {
        let is_same_group = service.group().eq_ignore_ascii_case(target.group())
            && service
                .instance_id()
                .eq_ignore_ascii_case(target.instance_id());
        let (text, end) = (service.data_id().as_bytes(), target.data_id().as_bytes());
        let begins = text.len().checked_sub(end.len()).filter(|_| is_same_group);
        match begins.filter(|&at| text[at..].eq_ignore_ascii_case(end)) {
            Some(0) => self.offer(service),
            Some(at) => self.has_subdomains |= text[at - 1] == b'.',
            None => {}
        }
    }

    fn offer(&mut self, service: &DataInfoId) {
        if self
            .service
            .as_ref()
            .is_none_or(|current| service < current)
        {
            self.service = Some(service.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(search: NameSearch, services: &[DataInfoId]) -> NameMatch {
        let mut found = [NameMatch::default()];
        for service in services {
            match_service(&mut found, std::slice::from_ref(&search), service);
        }
        let [found] = found;
        found
    }

    #[test]
    fn a_service_is_found_in_any_case_and_by_its_hash() {
        let named = |data_id: &str| DataInfoId::new(data_id, "", "");
        let echo = named("com.example.Echo");
        let services = [
            named("com.example.Echo2"),
            echo.clone(),
            DataInfoId::new("com.example.ECHO", "", "blue"),
            named("éxample.Echo"),
        ];
        let by = |name: &str| found(NameSearch::of(&named(name)), &services);

        let letters = by("COM.example.echo");
        assert_eq!(letters.service.as_ref(), Some(&echo));
        assert!(!letters.has_subdomains);
        let hashed = by(&(hash(&echo).to_uppercase() + "--hash"));
        assert_eq!(hashed.service.as_ref(), Some(&echo));
        let end = by("example.echo");
        assert_eq!((end.service, end.has_subdomains), (None, true));
        assert_eq!(by("xample.echo"), NameMatch::default());

        let mut all = letters;
        all.merge(&hashed);
        assert_eq!(all.service, Some(echo));
    }
}
