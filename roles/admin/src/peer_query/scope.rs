//! The services that a key without an admin role may see, and the queries that carry them to a peer.

use std::collections::BTreeMap;

use rollcall_cluster::history::{HistoryFilter, ServiceSelector};
use rollcall_meta_core::auth::Pattern;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

use super::{PageRequest, ScanRequest};

/// A query whose result can hold rows of any service. The peer returns only those in a scope.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ScopedQuery {
    Scan(ScanRequest),
    Page(PageRequest),
    History(HistoryFilter),
    Subscribers(HistoryFilter),
}

/// The patterns of a key for services. The default has none.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceScope {
    publish: PatternIndex,
    subscribe: PatternIndex,
}

impl ServiceScope {
    pub fn new<'a>(
        publish: impl IntoIterator<Item = &'a Pattern>,
        subscribe: impl IntoIterator<Item = &'a Pattern>,
    ) -> Self {
        Self { publish: PatternIndex::new(publish), subscribe: PatternIndex::new(subscribe) }
    }

    /// Whether the key may see the name and the counts of a service.
    pub fn sees_service(&self, id: &DataInfoId) -> bool {
        self.sees_addresses(id) || self.may_publish(id)
    }

    /// Whether it may see the instances, the subscribers and the history of a service.
    pub fn sees_addresses(&self, id: &DataInfoId) -> bool {
        self.subscribe.covers([id.data_id(), id.instance_id(), id.group()])
    }

    pub fn may_publish(&self, id: &DataInfoId) -> bool {
        self.publish.covers([id.data_id(), id.instance_id(), id.group()])
    }

    /// Whether a pattern can match a service with this instance id.
    pub fn reaches_namespace(&self, instance_id: &str) -> bool {
        [&self.publish, &self.subscribe]
            .into_iter()
            .flat_map(|it| it.candidates(instance_id))
            .any(|it| it.reaches_namespace(instance_id))
    }
}

impl ServiceSelector for ServiceScope {
    fn selects(&self, names: [&str; 3]) -> bool {
        self.subscribe.covers(names)
    }
}

/// Patterns by namespace, so that a service is not compared with those of every role of a user.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PatternIndex {
    by_namespace: BTreeMap<Box<str>, Vec<Pattern>>,
    /// Those that can match several namespaces.
    others: Vec<Pattern>,
}

impl PatternIndex {
    fn new<'a>(patterns: impl IntoIterator<Item = &'a Pattern>) -> Self {
        let mut index = Self::default();
        for pattern in patterns {
            let list = match pattern.namespace().filter(|it| !it.contains('*')) {
                Some(namespace) => index.by_namespace.entry(namespace.into()).or_default(),
                None => &mut index.others,
            };
            list.push(pattern.clone());
        }
        index
    }

    fn candidates<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Pattern> + use<'a> {
        self.by_namespace.get(namespace).into_iter().flatten().chain(&self.others)
    }

    fn covers(&self, names: [&str; 3]) -> bool {
        self.candidates(names[1]).any(|it| it.covers_names(names))
    }
}
