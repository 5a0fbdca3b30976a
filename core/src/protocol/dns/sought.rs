//! The search for names that match no service exactly, because they differ in case or hold a hash.
//! Each node scans all of its services.

use std::cell::LazyCell;

use serde::{Deserialize, Serialize};

use super::names::{OF_HASH, hash};
use crate::model::names::DataInfoId;

/// A name to search for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sought {
    /// A service with this name, ignoring case.
    Letters(DataInfoId),
    /// The service with this hash.
    Hash(Box<str>),
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The matching service. If several match, the smallest wins, so that all clients get the same
    /// one.
    pub service: Option<DataInfoId>,
    /// The name is a suffix of other services' names. It therefore exists, but has no records.
    pub ends_others: bool,
}

impl Sought {
    /// The search for a service that does not exist under its exact name.
    pub fn of(service: &DataInfoId) -> Self {
        match service.data_id().strip_suffix(OF_HASH) {
            Some(hash) => Self::Hash(hash.to_ascii_lowercase().into()),
            None => Self::Letters(service.clone()),
        }
    }
}

/// Compares one service with all searched names, and updates their results.
pub fn look(found: &mut [Found], sought: &[Sought], service: &DataInfoId) {
    let hash = LazyCell::new(|| hash(service));
    for (found, sought) in found.iter_mut().zip(sought) {
        match sought {
            Sought::Hash(wanted) if **wanted == **hash => found.take(service),
            Sought::Hash(_) => {}
            Sought::Letters(wanted) => found.compare(wanted, service),
        }
    }
}

impl Found {
    /// Merges the result from another core or node.
    pub fn add(&mut self, other: &Self) {
        self.ends_others |= other.ends_others;
        other.service.iter().for_each(|service| self.take(service));
    }

    fn compare(&mut self, wanted: &DataInfoId, service: &DataInfoId) {
        let is_near = service.group().eq_ignore_ascii_case(wanted.group())
            && service
                .instance_id()
                .eq_ignore_ascii_case(wanted.instance_id());
        let (text, end) = (service.data_id().as_bytes(), wanted.data_id().as_bytes());
        let begins = text.len().checked_sub(end.len()).filter(|_| is_near);
        match begins.filter(|&at| text[at..].eq_ignore_ascii_case(end)) {
            Some(0) => self.take(service),
            Some(at) => self.ends_others |= text[at - 1] == b'.',
            None => {}
        }
    }

    fn take(&mut self, service: &DataInfoId) {
        if self.service.as_ref().is_none_or(|taken| service < taken) {
            self.service = Some(service.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(sought: Sought, services: &[DataInfoId]) -> Found {
        let mut found = [Found::default()];
        for service in services {
            look(&mut found, std::slice::from_ref(&sought), service);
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
        let by = |name: &str| found(Sought::of(&named(name)), &services);

        let letters = by("COM.example.echo");
        assert_eq!(letters.service.as_ref(), Some(&echo));
        assert!(!letters.ends_others);
        let hashed = by(&(hash(&echo).to_uppercase() + "--hash"));
        assert_eq!(hashed.service.as_ref(), Some(&echo));
        let end = by("example.echo");
        assert_eq!((end.service, end.ends_others), (None, true));
        assert_eq!(by("xample.echo"), Found::default());

        let mut all = letters;
        all.add(&hashed);
        assert_eq!(all.service, Some(echo));
    }
}
