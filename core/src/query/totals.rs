//! Queries for the numbers of services and instances, whose cost follows the changes and not the registry.

use rollcall_cluster::slots::SlotSet;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::nacos::Visibility;
use serde::{Deserialize, Serialize};

/// Selects what to count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalsQuery {
    /// Decides which publishers are instances.
    pub visibility: Visibility,
    /// The slots to read; `None` on a standalone node.
    pub slots: Option<SlotSet>,
    /// Services that the caller counts itself. Their instances are included.
    pub uncounted: Vec<DataInfoId>,
}

/// The result of a [`TotalsQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryTotals {
    /// The services that have publishers.
    pub services: usize,
    /// The instances that Nacos clients would get if all were enabled.
    pub instances: usize,
    /// The [hash](Self::hash_of) of each persistent instance's address. Services can share addresses.
    pub persistent: Vec<u64>,
}

impl RegistryTotals {
    /// A hash that is the same on all nodes.
    pub fn hash_of(address: &InstanceAddress) -> u64 {
        RegisterId::new(&address.to_string()).digest()
    }

    /// Adds the totals of other services.
    pub fn merge(&mut self, other: Self) {
        self.services = self.services.saturating_add(other.services);
        self.instances = self.instances.saturating_add(other.instances);
        self.persistent.extend(other.persistent);
    }

    /// The number of different addresses that have a persistent instance.
    pub fn into_persistent_count(mut self) -> usize {
        self.persistent.sort_unstable();
        self.persistent.dedup();
        self.persistent.len()
    }
}
