//! Who listens to an entry, or what an address listens to, as the Nacos API lists it.

use std::ops::Bound::{Excluded, Unbounded};

use rollcall_meta_core::config_store::{ClientAddress, ConfigKey};
use rollcall_protocol::model::listeners::ListenerState;
use rollcall_protocol::model::names::Name;
use serde::{Deserialize, Serialize};

use super::{ConfigListeners, ListenKey, Listener, ListenerId, Spelling, md5_for};
use crate::limits;

/// The listens to list. It is serialized on peer links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListenSelection {
    Entry(ConfigKey),
    /// Those of the clients that declare this address, or else connect from it.
    Address(Name),
}

/// One entry that an address listens to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenStatus {
    pub address: Name,
    pub key: ConfigKey,
    /// The MD5 of the version that the client gets. It is empty if there is none, if the client may not
    /// read it, and until the client has acknowledged it.
    pub md5: Name,
}

/// A part of the listens of a core.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenSlice {
    pub rows: Vec<ListenStatus>,
    /// The last listener that was examined, if more follow.
    pub last: Option<ListenerId>,
}

impl ConfigListeners {
    /// The selected listens of some listeners that follow `after`.
    pub fn statuses(&self, selection: &ListenSelection, after: Option<ListenerId>) -> ListenSlice {
        let (key, address) = match selection {
            ListenSelection::Entry(key) => (Some(key), None),
            ListenSelection::Address(text) => (None, Some(ClientAddress::parse(text))),
        };
        let first = key.map(|key| ListenKey { key: key.clone(), spelling: Spelling::AsStored });
        let listeners = self.listeners.range((after.map_or(Unbounded, Excluded), Unbounded));
        let mut rows = Vec::new();
        for ((&id, listener), examined) in listeners.zip(1..) {
            if let Some(first) = &first {
                let spellings = listener.listens.range(first..).map(|(it, _)| it);
                let spellings = spellings.take_while(|it| it.key == first.key);
                rows.extend(spellings.map(|it| self.status(listener, it)));
            } else if address.as_ref() == Some(&listener.client.address) {
                rows.extend(listener.listens.keys().map(|it| self.status(listener, it)));
            }
            if examined + rows.len() >= limits::QUERY_SCAN_ENTRIES_MAX {
                return ListenSlice { rows, last: Some(id) };
            }
        }
        ListenSlice { rows, last: None }
    }

    fn status(&self, listener: &Listener, key: &ListenKey) -> ListenStatus {
        let is_notified = listener.state(key) == Some(ListenerState::Notified);
        let topic = self.topics.get(&key.key).filter(|_| is_notified);
        ListenStatus {
            address: listener.client.address.to_string().into(),
            key: key.key.clone(),
            md5: topic.map_or("", |it| md5_for(&listener.client, &it.versions)).into(),
        }
    }
}
