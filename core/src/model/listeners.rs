//! The clients that listen to one configuration entry, as operators see them.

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
}

/// The listeners on a core, a node or a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerList {
    /// Their number.
    pub count: usize,
    /// Up to [`limits::CONSOLE_REGISTRATIONS_MAX`] of them.
    pub listeners: Vec<ListenerRow>,
}

impl ListenerList {
    /// Adds the listeners of another core or node.
    pub fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.listeners.extend(other.listeners);
        self.listeners.sort_by_key(|it| (it.state, it.address));
        self.listeners.truncate(limits::CONSOLE_REGISTRATIONS_MAX);
    }
}
