//! The stored instances at one address of a service.
//!
//! Each key has its own instance at an address. The first takes the id that older releases use, so
//! that they can still remove it, and further keys take numbered ids.
//!
//! As in Nacos, the cluster is not part of an instance's identity. It is part of the id, where older
//! releases expect it, so an instance that changes its cluster moves to another id.

use rollcall_meta_core::MetaState;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::PersistentInstance;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::author::Author;
use crate::access::{Guard, KeyChange};
use crate::limits;

/// A stored instance.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct InstanceRecord {
    pub(super) persistent: PersistentInstance,
    /// `None` if an older release stored it.
    pub(super) author: Option<Author>,
}

impl InstanceRecord {
    pub(super) fn load(id: &DataInfoId, meta: &MetaState) -> Option<Self> {
        let (persistent, author) = PersistentInstance::from_stored(id, meta.value(id)?)?;
        Some(Self { persistent, author })
    }

    /// Whether it is not listed, because its key no longer allows it.
    pub(super) fn is_dormant(&self, guard: &Guard) -> bool {
        let service = self.persistent.service.id();
        let author = self.author.as_ref();
        author.is_some_and(|author| !author.may_publish(guard, &service))
    }

    pub(super) fn key_name(&self) -> Option<&str> {
        self.author.as_ref().and_then(Author::name)
    }

    /// Whether a registration with this key at its address takes its place.
    pub(super) fn yields_to(&self, key_name: Option<&str>, guard: &Guard) -> bool {
        self.key_name().is_none() || self.key_name() == key_name || guard.is_open()
    }

    fn is_owned(&self, guard: &Guard) -> bool {
        let service = self.persistent.service.id();
        let author = self.author.as_ref();
        author.is_some_and(|author| author.is_owner(guard, &service))
    }
}

/// The persistent instances that a change of the keys takes out of their lists.
pub fn unlisted_by(change: &KeyChange, meta: &MetaState) -> Vec<(PersistentInstance, Author)> {
    let stored = meta.values_in(PersistentInstance::STORAGE_GROUP);
    let records = stored.filter_map(|(id, _)| InstanceRecord::load(id, meta));
    let ended = records.filter(|it| it.is_dormant(&change.after) && !it.is_dormant(&change.before));
    ended.filter_map(|it| Some((it.persistent, it.author?))).collect()
}

/// What is stored for the service, host and port of an instance.
pub(super) struct AddressRecords {
    records: Vec<(DataInfoId, InstanceRecord)>,
    /// The first id without a value.
    free: Option<DataInfoId>,
}

impl AddressRecords {
    /// The records in the instance's own cluster.
    pub(super) fn load(of: &PersistentInstance, meta: &MetaState) -> Self {
        let (mut records, mut free) = (Vec::new(), None);
        for id in (0..limits::NACOS_PERSISTENT_KEYS_PER_ADDRESS_MAX).map(|number| of.id(number)) {
            if meta.value(&id).is_none() {
                free.get_or_insert(id);
                continue;
            }
            // Names may contain the separators of an id, so this can be another instance.
            let record = InstanceRecord::load(&id, meta);
            let record = record.filter(|it| it.persistent.is_at_same_address(of));
            records.extend(record.map(|record| (id, record)));
        }
        Self { records, free }
    }

    /// The records in all clusters.
    pub(super) fn find(of: &PersistentInstance, meta: &MetaState) -> Self {
        let mut found = Self::load(of, meta);
        found.records.extend(Self::in_other_clusters(of, meta));
        found
    }

    pub(super) fn is_shared(&self) -> bool {
        self.records.len() > 1
    }

    pub(super) fn in_other_clusters(
        of: &PersistentInstance,
        meta: &MetaState,
    ) -> Vec<(DataInfoId, InstanceRecord)> {
        let (ip, port, service) = (&of.instance.ip, of.instance.port, of.service.id());
        let likely = meta.ids_at_address(of);
        let records = likely.filter_map(|id| Some((id.clone(), InstanceRecord::load(id, meta)?)));
        let records = records.filter(|(_, record)| {
            let stored = &record.persistent;
            (&stored.instance.ip, stored.instance.port) == (ip, port)
                && stored.instance.cluster != of.instance.cluster
                && stored.service.id() == service
        });
        records.collect()
    }

    /// The id for a registration: that of the author's own instance, of a keyless one, a free one,
    /// or that of an instance whose key is gone.
    pub(super) fn id_for(&self, author: &Author, guard: &Guard) -> Result<DataInfoId, Refusal> {
        let find = |matches: &dyn Fn(&InstanceRecord) -> bool| {
            let found = self.records.iter().find(|(_, record)| matches(record));
            found.map(|(id, _)| id.clone())
        };
        let id = find(&|record| record.key_name() == author.name())
            .or_else(|| find(&|record| record.yields_to(author.name(), guard)))
            .or_else(|| self.free.clone())
            .or_else(|| find(&|record| !record.is_owned(guard)));
        id.ok_or_else(|| {
            let limit = limits::NACOS_PERSISTENT_KEYS_PER_ADDRESS_MAX;
            let message = format!(
                "too many access keys have a persistent instance at this address: limit is {limit}"
            );
            Refusal::new(RefusalKind::Busy, message)
        })
    }

    /// The instances that `author` may change or remove. Fails if there are only those of other keys.
    pub(super) fn changeable_by(
        mut self,
        author: &Author,
        guard: &Guard,
    ) -> Result<Vec<(DataInfoId, InstanceRecord)>, Refusal> {
        let had_any = !self.records.is_empty();
        self.records.retain(|(_, record)| {
            author.is_operator || record.key_name() == author.name() || !record.is_owned(guard)
        });
        if had_any && self.records.is_empty() {
            let message = "this address was registered with a different access key";
            return Err(Refusal::new(RefusalKind::Denied, message));
        }
        Ok(self.records)
    }
}
