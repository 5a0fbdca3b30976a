//! Queries for the sorted names of services, whose cost follows the page and not the registry.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use rollcall_cluster::slots::SlotSet;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

/// A service, ordered by namespace, group and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByName(pub DataInfoId);

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        let [one, other] =
            [&self.0, &other.0].map(|it| (it.instance_id(), it.group(), it.data_id()));
        one.cmp(&other)
    }
}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What a service has. Each kind implies those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceContent {
    Publisher,
    /// A value with an address.
    Instance,
    /// Such a value from a Nacos client.
    NacosInstance,
}

/// Selects the first names of a namespace or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameQuery {
    /// The namespace.
    pub instance_id: String,
    /// `None` selects all groups.
    pub group: Option<String>,
    /// What the services must have.
    pub content: ServiceContent,
    /// The slots to read; `None` on a standalone node.
    pub slots: Option<SlotSet>,
    /// Services that the caller counts itself.
    pub uncounted: Vec<DataInfoId>,
    /// The page starts after this service.
    pub after: Option<ByName>,
    /// The most names that each core returns.
    pub names_max: usize,
}

impl NameQuery {
    /// Selects all services of a namespace or group that have publishers.
    pub fn new(instance_id: &str, group: Option<&str>) -> Self {
        Self {
            instance_id: instance_id.to_owned(),
            group: group.map(str::to_owned),
            content: ServiceContent::Publisher,
            slots: None,
            uncounted: Vec::new(),
            after: None,
            names_max: usize::MAX,
        }
    }

    /// A name that precedes all services of the namespace and group.
    pub(crate) fn first(&self) -> ByName {
        // An empty group would stand for the default one.
        ByName(DataInfoId::new("", &self.instance_id, self.group.as_deref().unwrap_or("\0")))
    }

    /// Whether a service is in the namespace and group.
    pub fn covers(&self, id: &DataInfoId) -> bool {
        id.instance_id() == self.instance_id
            && self.group.as_ref().is_none_or(|it| it == id.group())
    }
}

/// The result of a [`NameQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamePage {
    /// The number of services on all pages.
    pub count: usize,
    /// All selected services up to `end`, sorted.
    pub names: Vec<ByName>,
    /// Where the page ends, unless it is the last.
    pub end: Option<ByName>,
}

/// A core's next position, and each changed service with whether it has publishers. `None` after a gap.
pub type CoreChanges = (u64, Option<Vec<(DataInfoId, bool)>>);

/// Asks for the services that have appeared or left.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NameFollow {
    /// Those of the previous [`NameChanges`].
    pub cursors: BTreeMap<u64, u64>,
    pub instance_ids: BTreeSet<String>,
}

/// The result of a [`NameFollow`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NameChanges {
    /// The position in each log that was read.
    pub cursors: BTreeMap<u64, u64>,
    /// Each service, and whether it has publishers now.
    pub changes: Vec<(DataInfoId, bool)>,
    /// Whether changes are missing.
    pub has_gap: bool,
}

impl NameChanges {
    /// Adds those of other slots.
    pub fn merge(&mut self, other: Self) {
        self.cursors.extend(other.cursors);
        self.changes.extend(other.changes);
        self.has_gap |= other.has_gap;
    }
}

impl NamePage {
    /// Adds the page of other slots. The result ends where the shorter one does.
    pub fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.end = self.end.take().into_iter().chain(other.end).min();
        self.names.extend(other.names);
        self.names.sort();
        if let Some(end) = &self.end {
            self.names.truncate(self.names.partition_point(|it| it <= end));
        }
    }

    /// Ends the page with the name that exceeds this size.
    pub fn truncate(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        let is_over = |it: &ByName| {
            bytes += it.0.len() + 3 * size_of::<u64>();
            bytes > bytes_max
        };
        if let Some(last) = self.names.iter().position(is_over) {
            self.names.truncate(last + 1);
            self.end = self.names.last().cloned();
        }
    }
}
