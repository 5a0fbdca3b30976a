//! The content of a message that later ones were merged into. It is indexed by registration id, so
//! that a merge costs only the size of the later message.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exchange::{DatumChange, ToSession};
use crate::peer_message::PeerPayload;
use crate::replication::{ReplicatedRegistration, ReplicationEntry, ToReplica};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;

use super::size::Size;

/// The last state of each registration in a list or in replication entries.
#[derive(Debug, Default)]
pub(super) struct MergedContent {
    changes: BTreeMap<RegisterId, DatumChange>,
    services: BTreeMap<DataInfoId, ReplicatedService>,
}

/// The replication entries of one service.
#[derive(Debug)]
struct ReplicatedService {
    version: DatumVersion,
    registrations: BTreeMap<Option<RegisterId>, Option<ReplicatedRegistration>>,
}

impl MergedContent {
    /// Moves the content out of a payload, and removes from `size` what it repeats.
    pub(super) fn take_from(payload: &mut PeerPayload, size: &mut Size) -> Self {
        let mut merged = Self::default();
        match payload {
            PeerPayload::ToSession(ToSession::Notice { changes, .. }) => {
                for change in std::mem::replace(changes, Arc::new([])).iter() {
                    *size -= merged.insert_change(change.clone());
                }
            }
            PeerPayload::ToSession(ToSession::Snapshot { publishers, .. }) => {
                for publisher in std::mem::take(publishers) {
                    *size -= merged.insert_change(DatumChange::Put(publisher));
                }
            }
            PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => {
                for entry in std::mem::take(entries) {
                    *size -= merged.insert_entry(entry);
                }
            }
            _ => {}
        }
        merged
    }

    /// Moves the content back into the payload that it came from.
    pub(super) fn restore(self, payload: &mut PeerPayload) {
        match payload {
            PeerPayload::ToSession(ToSession::Notice { changes, .. }) => {
                *changes = self.changes.into_values().collect();
            }
            PeerPayload::ToSession(ToSession::Snapshot { publishers, .. }) => {
                publishers.extend(self.changes.into_values().filter_map(|it| match it {
                    DatumChange::Put(publisher) => Some(publisher),
                    DatumChange::Removed(_) => None,
                }));
            }
            PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => {
                for (data_info_id, service) in self.services {
                    let registrations = service.registrations.into_values();
                    entries.extend(registrations.map(|registration| ReplicationEntry {
                        data_info_id: data_info_id.clone(),
                        version: service.version,
                        registration,
                    }));
                }
            }
            _ => {}
        }
    }

    /// Adds later changes of a list. A snapshot needs no record of a removal.
    pub(super) fn add_changes(
        &mut self,
        changes: &[DatumChange],
        is_snapshot: bool,
        size: &mut Size,
    ) {
        for change in changes {
            if is_snapshot && let DatumChange::Removed(id) = change {
                *size -= self.changes.remove(id).iter().map(Size::of_change).sum();
            } else {
                *size += Size::of_change(change);
                *size -= self.insert_change(change.clone());
            }
        }
    }

    /// Adds later replication entries.
    pub(super) fn add_entries(&mut self, entries: &[ReplicationEntry], size: &mut Size) {
        for entry in entries {
            *size += Size::of_entry(entry.registration.as_ref());
            *size -= self.insert_entry(entry.clone());
        }
    }

    /// Returns the size of the change that this one replaces.
    fn insert_change(&mut self, change: DatumChange) -> Size {
        let id = match &change {
            DatumChange::Put(publisher) => publisher.register_id.clone(),
            DatumChange::Removed(id) => id.clone(),
        };
        let replaced = self.changes.insert(id, change);
        replaced.iter().map(Size::of_change).sum()
    }

    /// Returns the size of the entry that this one replaces.
    fn insert_entry(&mut self, entry: ReplicationEntry) -> Size {
        let service = self.services.entry(entry.data_info_id);
        let service = service.or_insert_with(|| ReplicatedService {
            version: entry.version,
            registrations: BTreeMap::new(),
        });
        service.version = entry.version;
        let id = entry.registration.as_ref().map(|it| it.register_id.clone());
        let replaced = service.registrations.insert(id, entry.registration);
        replaced.map_or_else(Size::default, |it| Size::of_entry(it.as_ref()))
    }
}
