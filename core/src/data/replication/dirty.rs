//! The registrations and service versions of a slot that changed since its last position.

use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::peer_message::RetainedEntry;
use rollcall_cluster::replication::{ReplicationEntry, ShortList};
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

/// The length below which repeated entries are removed only when the list is taken.
const COMPACTION_MIN: usize = 1 << 10;

/// The changed entries of a slot. A list is cheaper than a set, because few entries repeat.
#[derive(Debug, Default)]
pub(super) struct DirtyEntries(Vec<DirtyEntry>);

/// A changed registration, or without an id the version of a service.
#[derive(Debug)]
pub(super) struct DirtyEntry {
    pub(super) data_info_id: DataInfoId,
    pub(super) register_id: Option<RegisterId>,
    /// The request that caused the change, if its sender retains it.
    pub(super) retained: Option<RetainedPut>,
}

/// A `Put` whose publisher stays with the sender until it gets the response.
#[derive(Debug)]
pub(super) struct RetainedPut {
    token: Token,
    publisher: Arc<Publisher>,
}

/// The entries of one message that a single session retains.
#[derive(Debug, Default)]
pub(super) struct RetainedEntries {
    session: (NodeId, Incarnation),
    entries: ShortList<RetainedEntry>,
}

impl DirtyEntries {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, data_info_id: &DataInfoId, register_id: Option<&RegisterId>) {
        let last = self.0.last();
        if last.is_some_and(|it| it.key() == (data_info_id, register_id)) {
            return;
        }
        if self.0.len() >= self.0.capacity().max(COMPACTION_MIN) {
            self.compact();
            self.0.reserve(self.0.len());
        }
        // Bounded by a multiple of the slot's registrations.
        self.0.push(DirtyEntry {
            data_info_id: data_info_id.clone(),
            register_id: register_id.cloned(),
            retained: None,
        });
    }

    /// Attaches the request that has just been applied to its entry.
    pub(super) fn attach(&mut self, put: RetainedPut) {
        if let Some(last) = self.0.last_mut() {
            last.retained = Some(put);
        }
    }

    /// Takes all entries, each once, in the order of their ids.
    pub(super) fn take(&mut self) -> Vec<DirtyEntry> {
        self.compact();
        std::mem::take(&mut self.0)
    }

    fn compact(&mut self) {
        self.0.sort_by(|one, other| one.key().cmp(&other.key()));
        self.0.dedup_by(|later, earlier| {
            let is_repeated = later.key() == earlier.key();
            if is_repeated {
                earlier.retained = later.retained.take();
            }
            is_repeated
        });
    }
}

impl DirtyEntry {
    fn key(&self) -> (&DataInfoId, Option<&RegisterId>) {
        (&self.data_info_id, self.register_id.as_ref())
    }
}

impl RetainedPut {
    /// Returns the request of a session if that session retains it.
    pub(super) fn of(sender: NodeId, request: &ToData) -> Option<Self> {
        let ToData::Put { token, publisher, .. } = request else {
            return None;
        };
        let holder = publisher.holder.node;
        (token.is_retained() && holder == sender)
            .then(|| Self { token: *token, publisher: Arc::clone(publisher) })
    }

    /// Whether the entry consists of nothing but this request's publisher.
    fn is_all_of(&self, entry: &ReplicationEntry) -> bool {
        let publisher = entry.registration.as_ref().and_then(|it| it.sole_publisher());
        publisher.is_some_and(|it| Arc::ptr_eq(it, &self.publisher))
    }
}

impl RetainedEntries {
    /// Adds an entry if its request is enough to rebuild it.
    pub(super) fn add(&mut self, put: &RetainedPut, entry: &ReplicationEntry) {
        let holder = put.publisher.holder;
        let session = (holder.node, Incarnation(holder.incarnation));
        if put.is_all_of(entry) && (self.entries.is_empty() || self.session == session) {
            self.session = session;
            self.entries.push(RetainedEntry { token: put.token, version: entry.version });
        }
    }

    /// Takes the entries if this replica retains all `count` entries of the message.
    pub(super) fn take_for(
        &mut self,
        replica: (NodeId, Incarnation),
        count: usize,
    ) -> Option<ShortList<RetainedEntry>> {
        let has_all = self.session == replica && self.entries.len() == count;
        has_all.then(|| std::mem::take(&mut self.entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_entries_are_taken_once_and_do_not_pile_up() {
        let service = DataInfoId::new("service", "", "");
        let ids = ["b", "a"].map(RegisterId::new);
        let mut dirty = DirtyEntries::default();
        for _ in 0..10 * COMPACTION_MIN {
            ids.iter().for_each(|id| dirty.insert(&service, Some(id)));
            dirty.insert(&service, None);
        }
        assert!(dirty.0.len() <= 2 * COMPACTION_MIN);

        let taken: Vec<_> = dirty.take().into_iter().map(|it| it.register_id).collect();

        let [b, a] = ids.map(Some);
        assert_eq!(taken, [None, a, b]);
        assert!(dirty.is_empty());
    }
}
