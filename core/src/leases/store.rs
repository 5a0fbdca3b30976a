//! The leases of one core, indexed by key, by client and by deadline. Finding what is due does not
//! depend on how many leases are held.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::OwnerTag;

use super::key::{LeaseClient, LeaseKey};
use super::lease::Lease;

/// The memory of a lease besides its text and names.
const LEASE_OVERHEAD_BYTES: usize = 512;

type Deadlines = BTreeSet<(Instant, Arc<LeaseKey>)>;

#[derive(Debug, Default)]
pub(super) struct LeaseStore {
    leases: BTreeMap<Arc<LeaseKey>, Box<Lease>>,
    indexes: Indexes,
}

#[derive(Debug, Default)]
struct Indexes {
    due: Deadlines,
    offers: Deadlines,
    /// The leases that each client's connection publishes.
    published: BTreeMap<LeaseClient, BTreeSet<Arc<LeaseKey>>>,
    /// The memory of the copies. That of published leases counts in the session's budget.
    copy_bytes: usize,
    /// The memory of all leases.
    bytes: usize,
}

/// What the indexes hold for one lease. The default is that of an absent lease.
#[derive(Clone, Copy, Default)]
struct Indexed {
    due_at: Option<Instant>,
    offer_at: Option<Instant>,
    is_published: bool,
    bytes: usize,
    copy_bytes: usize,
}

impl Indexed {
    fn of(key: &LeaseKey, lease: &Lease) -> Self {
        let bytes = LEASE_OVERHEAD_BYTES + key.bytes() + lease.terms.text.len();
        Self {
            due_at: lease.due_at(),
            offer_at: lease.offer_at(),
            is_published: !lease.is_copy(),
            bytes,
            copy_bytes: if lease.is_copy() { bytes } else { 0 },
        }
    }
}

impl Indexes {
    fn update(&mut self, key: &Arc<LeaseKey>, before: Indexed, after: Indexed) {
        reschedule(&mut self.due, key, before.due_at, after.due_at);
        reschedule(&mut self.offers, key, before.offer_at, after.offer_at);
        self.copy_bytes = self.copy_bytes + after.copy_bytes - before.copy_bytes;
        self.bytes = self.bytes + after.bytes - before.bytes;
        if after.is_published && !before.is_published {
            let of_client = self.published.entry(key.client.clone()).or_default();
            of_client.insert(Arc::clone(key));
        } else if before.is_published
            && !after.is_published
            && let Some(of_client) = self.published.get_mut(&key.client)
        {
            of_client.remove(key);
            if of_client.is_empty() {
                self.published.remove(&key.client);
            }
        }
    }
}

fn reschedule(
    set: &mut Deadlines,
    key: &Arc<LeaseKey>,
    from: Option<Instant>,
    to: Option<Instant>,
) {
    if from == to {
        return;
    }
    if let Some(from) = from {
        set.remove(&(from, Arc::clone(key)));
    }
    set.extend(to.map(|to| (to, Arc::clone(key))));
}

impl LeaseStore {
    pub(super) fn bytes(&self) -> usize {
        self.indexes.bytes
    }

    pub(super) fn get(&self, key: &LeaseKey) -> Option<&Lease> {
        self.leases.get(key).map(Box::as_ref)
    }

    /// The stored key that equals `key`.
    pub(super) fn find(&self, key: &LeaseKey) -> Option<Arc<LeaseKey>> {
        self.leases.get_key_value(key).map(|(key, _)| Arc::clone(key))
    }

    /// The keys that differ from `key` at most in the cluster.
    pub(super) fn find_in_any_cluster(&self, key: LeaseKey) -> Vec<Arc<LeaseKey>> {
        self.in_any_cluster(key).map(|(it, _)| Arc::clone(it)).collect()
    }

    /// The owner under which the user of `key` has registered its subject before its key existed:
    /// a certificate, or else none.
    pub(super) fn former_owner(&self, key: &LeaseKey) -> Option<OwnerTag> {
        let keyless = LeaseClient { subject: key.client.subject.clone(), owner: None };
        let clients = self.indexes.published.range(&keyless..).map(|(client, _)| client);
        let owners = clients.take_while(|it| it.subject == keyless.subject).map(|it| it.owner);
        let mut others = owners.flatten().filter(|&it| Some(it) != key.client.owner);
        others.find(|&owner| {
            let mut former = key.clone();
            former.client.owner = Some(owner);
            self.in_any_cluster(former).any(|(_, it)| it.has_login_of(key.client.owner))
        })
    }

    /// The highest stamp of the leases that differ from `key` at most in the cluster, or 0.
    pub(super) fn highest_stamp_in_any_cluster(&self, key: LeaseKey) -> u64 {
        self.in_any_cluster(key).fold(0, |highest, (_, it)| highest.max(it.stamp))
    }

    fn in_any_cluster(&self, mut key: LeaseKey) -> impl Iterator<Item = (&Arc<LeaseKey>, &Lease)> {
        key.cluster = Arc::default();
        let following = self.leases.range::<LeaseKey, _>(&key..);
        let found = following
            .take_while(move |(it, _)| it.client == key.client && it.service == key.service);
        found.map(|(key, lease)| (key, &**lease))
    }

    /// The stored key that equals `key`, after adding the lease if there is none.
    pub(super) fn find_or_insert(
        &mut self,
        key: LeaseKey,
        create: impl FnOnce() -> Lease,
    ) -> Arc<LeaseKey> {
        self.find(&key).unwrap_or_else(|| {
            let (key, lease) = (Arc::new(key), Box::new(create()));
            let indexed = Indexed::of(&key, &lease);
            self.indexes.update(&key, Indexed::default(), indexed);
            self.leases.insert(Arc::clone(&key), lease);
            key
        })
    }

    /// Changes a lease, if it exists, and updates the indexes.
    pub(super) fn update<R>(
        &mut self,
        key: &Arc<LeaseKey>,
        change: impl FnOnce(&mut Lease) -> R,
    ) -> Option<R> {
        let lease = self.leases.get_mut(key)?;
        let before = Indexed::of(key, lease);
        let result = change(lease);
        self.indexes.update(key, before, Indexed::of(key, lease));
        Some(result)
    }

    /// Changes the lease with this key, or those that differ from it at most in the cluster, with one
    /// search. Returns false if there is none.
    pub(super) fn update_matching(
        &mut self,
        mut wanted: LeaseKey,
        in_any_cluster: bool,
        mut change: impl FnMut(&Arc<LeaseKey>, &mut Lease),
    ) -> bool {
        if in_any_cluster {
            wanted.cluster = Arc::default();
        }
        let mut is_found = false;
        for (key, lease) in self.leases.range_mut::<LeaseKey, _>(&wanted..) {
            let is_match = key.client == wanted.client
                && key.service == wanted.service
                && (in_any_cluster || key.cluster == wanted.cluster);
            if !is_match {
                break;
            }
            let before = Indexed::of(key, lease);
            change(key, lease);
            self.indexes.update(key, before, Indexed::of(key, lease));
            is_found = true;
        }
        is_found
    }

    /// Changes every lease.
    pub(super) fn update_all(&mut self, mut change: impl FnMut(&LeaseKey, &mut Lease)) {
        for (key, lease) in &mut self.leases {
            let before = Indexed::of(key, lease);
            change(key, lease);
            self.indexes.update(key, before, Indexed::of(key, lease));
        }
    }

    pub(super) fn remove(&mut self, key: &LeaseKey) -> Option<Box<Lease>> {
        let (key, lease) = self.leases.remove_entry(key)?;
        let indexed = Indexed::of(&key, &lease);
        self.indexes.update(&key, indexed, Indexed::default());
        Some(lease)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<LeaseKey>, &Lease)> {
        self.leases.iter().map(|(key, lease)| (key, &**lease))
    }

    /// The leases that a client's connection publishes.
    pub(super) fn published_by(&self, client: &LeaseClient) -> Option<&BTreeSet<Arc<LeaseKey>>> {
        self.indexes.published.get(client)
    }

    pub(super) fn next_due(&self) -> Option<&(Instant, Arc<LeaseKey>)> {
        self.indexes.due.first()
    }

    pub(super) fn next_offer(&self) -> Option<&(Instant, Arc<LeaseKey>)> {
        self.indexes.offers.first()
    }

    pub(super) fn copy_bytes(&self) -> usize {
        self.indexes.copy_bytes
    }

    /// Checks that the indexes hold what the leases require, and nothing else.
    pub(super) fn check_indexes(&self) -> Result<(), &'static str> {
        let indexes = &self.indexes;
        let (mut entries, mut bytes, mut copy_bytes) = (0, 0, 0);
        for (key, lease) in self.iter() {
            let indexed = Indexed::of(key, lease);
            for (index, at) in [(&indexes.due, indexed.due_at), (&indexes.offers, indexed.offer_at)]
            {
                if let Some(at) = at {
                    entries += 1;
                    if !index.contains(&(at, Arc::clone(key))) {
                        return Err("a deadline or an offer is not scheduled");
                    }
                }
            }
            entries += usize::from(indexed.is_published);
            bytes += indexed.bytes;
            copy_bytes += indexed.copy_bytes;
        }
        let published: usize = indexes.published.values().map(BTreeSet::len).sum();
        if entries != indexes.due.len() + indexes.offers.len() + published {
            return Err("the indexes of the leases have too many or too few entries");
        }
        if (bytes, copy_bytes) != (indexes.bytes, indexes.copy_bytes) {
            return Err("the memory of the leases is miscounted");
        }
        Ok(())
    }
}
