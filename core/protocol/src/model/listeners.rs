//! The clients that listen to one config entry, as operators see them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::model::names::Name;

/// Whether a listener knows of the last change. Those that need attention sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ListenerState {
    /// It may not read the entry, so it is not notified.
    Denied,
    /// It has not acknowledged the last notification.
    Pending,
    /// No notification is outstanding.
    Notified,
}

/// One listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerRow {
    /// The client's address.
    pub address: SocketAddr,
    /// False for a gRPC connection.
    pub is_long_poll: bool,
    /// Whether it knows of the last change.
    pub state: ListenerState,
    /// The application, if the client has named one.
    pub app: Name,
    /// The name and version of the client library, if known.
    pub client: Name,
    /// The node that it is connected to. Empty outside a cluster.
    pub node: Name,
    /// The name of the gray version that it gets. Empty for the ordinary version.
    #[serde(default)]
    pub gray: Name,
    /// The address by which a beta selects it. A client can declare another than that of its connection.
    #[serde(default)]
    pub beta_address: Name,
    /// Its tag for gray releases, if it has one.
    #[serde(default)]
    pub tag: Name,
}

/// The listeners that get gray versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GrayListeners {
    /// Their number for each gray version that has any.
    pub counts: BTreeMap<Name, usize>,
    /// The addresses of the beta at which there is a listener.
    pub beta_addresses: BTreeSet<Name>,
}

impl GrayListeners {
    /// Counts listeners of a gray version.
    pub fn add(&mut self, name: &str, count: usize) {
        match self.counts.get_mut(name) {
            Some(total) => *total = total.saturating_add(count),
            None => drop(self.counts.insert(name.into(), count)),
        }
    }
}

/// The listeners on a core, a node or a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerList {
    /// Their number.
    pub count: usize,
    /// Up to [`limits::CONSOLE_REGISTRATIONS_MAX`] of them.
    pub listeners: Vec<ListenerRow>,
    /// Counts all listeners, also those that are not in the list.
    #[serde(default)]
    pub gray: GrayListeners,
}

impl ListenerList {
    /// Adds the listeners of another core or node.
    pub fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        other.gray.counts.iter().for_each(|(name, count)| self.gray.add(name, *count));
        self.gray.beta_addresses.extend(other.gray.beta_addresses);
        self.listeners.extend(other.listeners);
        self.listeners.sort_by_key(|it| (it.state, it.address));
        self.listeners.truncate(limits::CONSOLE_REGISTRATIONS_MAX);
    }
}
