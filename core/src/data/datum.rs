//! A datum: the publishers of one dataInfoId at one version. It lists the winning claim to each id, and records each
//! change of the list for the interested sessions.

mod contested;
mod interested;

use std::num::NonZeroU64;
use std::sync::Arc;

use rollcall_cluster::exchange::{DatumChange, OwnerLimit, Removal, ToSession};
use rollcall_cluster::replication::{ReplicatedClaim, ShortList};
use rollcall_protocol::list_size::{ListMeter, ListScale};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeCore, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, NotReplaced, Precedence, Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use super::Effect;
use super::capacity::ShardCapacity;
use super::claims::{Claim, Claims, ListChange};
use crate::limits;
use contested::ContestedIds;
use interested::InterestedSessions;

/// The authoritative state of one service.
#[derive(Debug)]
pub struct Datum {
    version: DatumVersion,
    /// The version of the last notice. It advances even if no session is interested.
    notified: DatumVersion,
    publishers: Publishers,
    /// The size of all claims, listed or hidden.
    meter: ListMeter,
    interested: InterestedSessions,
    /// The `Instant` at which this empty datum may be dropped, in half the size of its `Option`.
    pub(super) expires_at: Option<NonZeroU64>,
    /// The number of publishers that await their client after a restart.
    pub(super) awaited_count: u32,
    /// The datum had awaited publishers, and none is left.
    pub(super) has_recovered: bool,
    /// It has had a publisher in this process. Any other datum only holds a version for readers.
    pub(super) is_service: bool,
    /// The length of the longest list seen at a recent connection close, and when that was.
    pub(super) peak_len: u32,
    pub(super) peak_at: Instant,
    contested: ContestedIds,
}

impl Default for Datum {
    fn default() -> Self {
        Self {
            version: DatumVersion::UNKNOWN,
            notified: DatumVersion::UNKNOWN,
            publishers: Publishers::default(),
            meter: ListMeter::default(),
            interested: InterestedSessions::default(),
            expires_at: None,
            awaited_count: 0,
            has_recovered: false,
            is_service: false,
            peak_len: 0,
            peak_at: Instant::default(),
            contested: ContestedIds::default(),
        }
    }
}

impl Datum {
    /// The current version. Before the first publisher, it is the version of an unknown service.
    pub fn version(&self) -> DatumVersion {
        self.version
    }

    /// The listed publishers.
    pub fn publishers(&self) -> &Publishers {
        &self.publishers
    }

    /// The listed publisher with this id.
    pub fn find(&self, register_id: &RegisterId) -> Option<&Publisher> {
        self.publishers.find(register_id).map(Arc::as_ref)
    }

    /// Checks that the publisher fits. One that replaces its own registration, or that of its
    /// previous process, needs room only for its growth. Hidden claims count too, because they can
    /// become listed without another check.
    pub(super) fn check_capacity(
        &mut self,
        service: &DataInfoId,
        publisher: &Publisher,
        capacity: &ShardCapacity,
    ) -> Result<(), OwnerLimit> {
        let zones = self.publishers.zones().len();
        if zones >= limits::ZONES_PER_DATUM_MAX && self.publishers.zone(&publisher.zone).is_none() {
            return Err(OwnerLimit::Zones);
        }
        if !self.meter.is_counting() {
            self.meter = ListMeter::new(service, self.claims().map(Arc::as_ref));
        }
        let available = capacity.available_in_list(service);
        if !self.meter.has_ample_room(publisher, available) {
            self.check_list_size(service, publisher, capacity)?;
        }
        if capacity.is_memory_reserved() && !self.replaces_a_claim(publisher) {
            return Err(capacity.memory_bound());
        }
        Ok(())
    }

    #[cold]
    fn check_list_size(
        &mut self,
        service: &DataInfoId,
        publisher: &Publisher,
        capacity: &ShardCapacity,
    ) -> Result<(), OwnerLimit> {
        let scale = ListScale::new(service);
        let added = scale.size(publisher);
        let replaced = self.claims_to(&publisher.register_id);
        let replaced = match replaced.map(|claim| scale.size(claim)).max() {
            Some(largest) => largest,
            None if self.replaces_a_claim(publisher) => added,
            None => 0,
        };
        let mut meter = self.meter;
        let claims = || self.claims().map(Arc::as_ref);
        let (growth, bytes_max) = (added.saturating_sub(replaced), capacity.list_bytes_max);
        let has_room = meter.has_room(service, claims, growth, capacity.available_in_list(service));
        self.meter = meter;
        if has_room || growth == 0 {
            Ok(())
        } else if added > scale.room(bytes_max) {
            Err(OwnerLimit::SinglePublisher { bytes_max })
        } else {
            Err(OwnerLimit::List { bytes_max })
        }
    }

    /// Whether the list stays within `bytes_max` if it grows by `growth_bytes`.
    pub(super) fn has_room(
        &self,
        service: &DataInfoId,
        growth_bytes: usize,
        bytes_max: usize,
    ) -> bool {
        let mut meter = self.meter;
        let claims = || self.claims().map(Arc::as_ref);
        meter.has_room(service, claims, growth_bytes, bytes_max)
    }

    /// Whether the publisher replaces a claim to its id, or one of its previous process.
    pub(super) fn replaces_a_claim(&mut self, publisher: &Publisher) -> bool {
        self.claims_to(&publisher.register_id).next().is_some()
            || self.awaited_count > 0
                && self.contested.find_predecessor(publisher, &self.publishers).is_some()
    }

    /// The claims to an id, listed or hidden.
    pub(super) fn claims_to(
        &self,
        register_id: &RegisterId,
    ) -> impl Iterator<Item = &Arc<Publisher>> + use<'_> {
        let hidden = self.contested.hidden_of(register_id).into_iter().flat_map(Claims::publishers);
        self.publishers.find(register_id).into_iter().chain(hidden)
    }

    /// The claim of the lease with this id, listed or hidden.
    pub(super) fn lease_claim(&self, register_id: &RegisterId) -> Option<&Arc<Publisher>> {
        self.claims_to(register_id).find(|claim| claim.holder == Holder::LEASE)
    }

    pub(super) fn lease_claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.claims().filter(|claim| claim.holder == Holder::LEASE)
    }

    /// Adds a session's claim. Returns the effect on the list, and the tombstone that hides the
    /// claim, if one does.
    pub(super) fn put(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> (ListChange, Option<Precedence>) {
        if tombstone.is_some()
            || self.is_contested(&publisher.register_id)
            || self.meets_lease(&publisher)
        {
            let mut refused = None;
            let register_id = publisher.register_id.clone();
            let list_change = self
                .update_claims(&register_id, |claims| refused = claims.put(publisher, tombstone));
            return (list_change, refused);
        }
        let takes_precedence = |existing: &Publisher| {
            let is_other =
                !existing.awaits_client() && !existing.holder.is_same_node(publisher.holder);
            is_other
                && (existing.precedence, existing.holder) > (publisher.precedence, publisher.holder)
        };
        let list_change = match self.publishers.put_unless(Arc::clone(&publisher), takes_precedence)
        {
            Ok(old) => {
                if let Some(old) = &old
                    && !old.awaits_client()
                    && !old.holder.is_same_node(publisher.holder)
                {
                    self.contested.hide(Arc::clone(old), &mut self.meter);
                }
                self.record_put(old, publisher)
            }
            Err(NotReplaced) => {
                self.contested.hide(publisher, &mut self.meter);
                ListChange::Unchanged
            }
        };
        (list_change, None)
    }

    /// Whether a lease and another claim have this id. Then health has a part in the choice between them.
    #[inline]
    fn meets_lease(&self, publisher: &Publisher) -> bool {
        publisher.holder == Holder::LEASE
            && self.find(&publisher.register_id).is_some_and(|it| it.holder != Holder::LEASE)
    }

    /// Like [`Self::put`], for a claim that a session sends again. It does not replace a later version that
    /// awaits its client.
    pub(super) fn put_resynced(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> (ListChange, Option<Precedence>) {
        let register_id = publisher.register_id.clone();
        let is_outdated = self.find(&register_id).is_some_and(|listed| {
            listed.awaits_client() && listed.precedence.is_later_version_of(publisher.precedence)
        });
        if !is_outdated {
            return self.put(publisher, tombstone);
        }
        let mut refused = None;
        let list_change = self.update_claims(&register_id, |claims| {
            refused = claims.put_outdated(publisher, tombstone);
        });
        (list_change, refused)
    }

    /// Removes a session's claim, or holds it if `is_held`. Returns the effect on the list, and the
    /// tombstone that hides the successor, if one does.
    pub(super) fn remove(
        &mut self,
        register_id: &RegisterId,
        removal: &Removal,
        tombstone: Precedence,
        is_held: bool,
    ) -> (ListChange, Option<Precedence>) {
        let listed = self.find(register_id);
        let is_own = listed.is_some_and(|listed| listed.holder.is_same_session(removal.holder));
        let is_plain = is_own && !is_held && removal.successor.is_none();
        if is_plain && !self.is_contested(register_id) {
            return (self.remove_listed(register_id), None);
        }
        let mut refused = None;
        let list_change = self.update_claims(register_id, |claims| {
            refused = claims.remove(removal, tombstone, is_held);
        });
        (list_change, refused)
    }

    /// Hides the claims that are older than a removal handled elsewhere.
    pub(super) fn apply_tombstone(
        &mut self,
        register_id: &RegisterId,
        tombstone: Precedence,
    ) -> ListChange {
        self.update_claims(register_id, |claims| claims.apply_tombstone(tombstone))
    }

    /// Whether exactly this claim exists and is not held.
    pub(super) fn has_claim(&self, publisher: &Publisher) -> bool {
        let id = &publisher.register_id;
        !self.contested.is_held(id) && self.claims_to(id).any(|claim| **claim == *publisher)
    }

    /// All claims, listed or hidden.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.publishers.iter().chain(self.contested.hidden().flat_map(Claims::publishers))
    }

    /// The claims that sessions still hold, listed or hidden: all but those held after their
    /// connection closed.
    pub(super) fn live_claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let listed =
            self.publishers.iter().filter(|claim| !self.contested.is_held(&claim.register_id));
        listed.chain(self.contested.hidden().flat_map(Claims::live_publishers))
    }

    /// Like [`Self::live_claims`], for one id.
    pub(super) fn live_claims_to(&self, id: &RegisterId) -> impl Iterator<Item = &Arc<Publisher>> {
        let listed = if self.contested.is_held(id) { None } else { self.publishers.find(id) };
        let hidden = self.contested.hidden_of(id).into_iter().flat_map(Claims::live_publishers);
        listed.into_iter().chain(hidden)
    }

    /// The claimed ids, possibly with duplicates.
    pub(super) fn register_ids(&self) -> Vec<RegisterId> {
        self.claims().map(|claim| claim.register_id.clone()).collect()
    }

    /// All claims to an id, for a replica.
    pub(super) fn export_claims(&self, register_id: &RegisterId) -> ShortList<ReplicatedClaim> {
        let mut claims = match self.publishers.find(register_id) {
            Some(listed) => ShortList::from([ReplicatedClaim {
                publisher: Arc::clone(listed),
                is_superseded: false,
                is_held: self.contested.is_held(register_id),
            }]),
            None => ShortList::new(),
        };
        if let Some(hidden) = self.contested.hidden_of(register_id) {
            claims.extend(hidden.export());
        }
        claims
    }

    /// Replaces the claims to an id with replicated ones. Returns the listed publisher before and
    /// after.
    pub(super) fn import_claims(
        &mut self,
        register_id: &RegisterId,
        replicated: ShortList<ReplicatedClaim>,
    ) -> (Option<Arc<Publisher>>, Option<Arc<Publisher>>) {
        // A replica checks no limit. It counts the list if it becomes the owner.
        self.meter = ListMeter::default();
        if let [claim] = &*replicated
            && self.contested.is_empty()
            && self.awaited_count == 0
            && !(claim.is_superseded || claim.is_held || claim.publisher.awaits_client())
        {
            let old = self.publishers.put(Arc::clone(&claim.publisher));
            return (old, replicated.into_iter().next().map(|claim| claim.publisher));
        }
        let old = self.publishers.remove(register_id);
        self.contested.take(register_id, None, &mut self.meter);
        let mut claims = Claims::default();
        for claim in replicated {
            claims.add(Claim::from_replicated(claim));
        }
        let new = self.contested.elect(register_id, claims, &mut self.meter);
        if let Some(new) = &new {
            self.publishers.put(Arc::clone(new));
            self.awaited_count += u32::from(new.awaits_client());
        }
        if let Some(old) = &old {
            self.awaited_count -= u32::from(old.awaits_client());
        }
        (old, new)
    }

    /// Takes the owner's version on a replica, without a notice.
    pub(super) fn set_replicated_version(&mut self, version: DatumVersion) {
        self.version = version;
        self.notified = version;
    }

    /// Drops the interested sessions, the pending changes and the timer of a hold. From here on,
    /// only the next owner changes the list.
    pub(super) fn end_ownership(&mut self) {
        self.contested.stop_hold_timer();
        self.interested = InterestedSessions::default();
        self.notified = self.version;
    }

    /// The ids with hidden or held claims. The end of a hold can change only these.
    pub(super) fn contested_ids(&self) -> Vec<RegisterId> {
        self.contested.ids().cloned().collect()
    }

    /// Whether any claim is held, listed or hidden.
    pub(super) fn has_held(&self) -> bool {
        self.contested.has_held()
    }

    /// Whether removing this session's claim would remove the id from the list.
    pub(super) fn would_lose(&self, register_id: &RegisterId, holder: Holder) -> bool {
        let listed = self.find(register_id);
        let hidden = self.contested.hidden_of(register_id);
        listed.is_some_and(|listed| listed.holder.is_same_session(holder))
            && hidden.is_none_or(|hidden| !hidden.has_other_than(holder))
    }

    /// When the held publishers are removed.
    pub(super) fn held_until(&self) -> Option<Instant> {
        self.contested.held_until()
    }

    pub(super) fn hold_until(&mut self, until: Instant) {
        self.contested.hold_until(until);
    }

    /// Removes all held claims. An id stays listed if another session claims it.
    pub(super) fn end_holds(&mut self) -> Vec<ListChange> {
        let held = self.contested.end_hidden_holds(&mut self.meter);
        let list_changes =
            held.iter().map(|id| self.update_claims(id, Claims::end_holds)).collect();
        self.contested.free_if_empty();
        list_changes
    }

    /// Removes the awaited publisher that the previous process of this client registered under
    /// another id.
    pub(super) fn remove_predecessor(&mut self, publisher: &Publisher) -> ListChange {
        match self.contested.find_predecessor(publisher, &self.publishers) {
            Some(previous) => self.remove_awaited(&previous),
            None => ListChange::Unchanged,
        }
    }

    /// Drops the index of awaited publishers, once none is left.
    pub(super) fn drop_predecessor_index(&mut self) {
        self.contested.drop_predecessor_index();
    }

    /// Removes an awaited publisher. Its id stays listed if a session claims it.
    pub(super) fn remove_awaited(&mut self, register_id: &RegisterId) -> ListChange {
        self.update_claims(register_id, Claims::end_waits)
    }

    /// Replaces the listed claim to an id, and leaves the hidden ones as they are.
    pub(super) fn replace_listed(&mut self, publisher: Arc<Publisher>) -> ListChange {
        let old = self.publishers.put(Arc::clone(&publisher));
        self.record_put(old, publisher)
    }

    /// Removes a publisher that no other session claims.
    fn remove_listed(&mut self, register_id: &RegisterId) -> ListChange {
        match self.publishers.remove(register_id) {
            Some(old) => self.record_removal(old),
            None => ListChange::Unchanged,
        }
    }

    /// Whether this id has hidden claims, or its listed publisher is held.
    pub(super) fn is_contested(&self, register_id: &RegisterId) -> bool {
        self.contested.contains(register_id)
    }

    /// Edits the claims to an id, and lists the one that wins afterwards.
    fn update_claims(
        &mut self,
        register_id: &RegisterId,
        change: impl FnOnce(&mut Claims),
    ) -> ListChange {
        let old = self.publishers.find(register_id).cloned();
        let mut claims = self.contested.take(register_id, old.as_ref(), &mut self.meter);
        change(&mut claims);
        match (old, self.contested.elect(register_id, claims, &mut self.meter)) {
            (None, None) => ListChange::Unchanged,
            (Some(old), Some(new)) if Arc::ptr_eq(&old, &new) => ListChange::Unchanged,
            (Some(old), None) => {
                self.publishers.remove(register_id);
                self.record_removal(old)
            }
            (old, Some(new)) => {
                self.publishers.put(Arc::clone(&new));
                self.record_put(old, new)
            }
        }
    }

    fn record_put(&mut self, old: Option<Arc<Publisher>>, new: Arc<Publisher>) -> ListChange {
        self.meter.add(&new);
        if let Some(old) = &old {
            self.meter.remove(old);
        }
        match old {
            Some(old) if old.looks_the_same_as(&new) => ListChange::HolderMoved { old, new },
            old => {
                self.interested.record(|| DatumChange::Put(Arc::clone(&new)));
                ListChange::Put { old, new }
            }
        }
    }

    fn record_removal(&mut self, old: Arc<Publisher>) -> ListChange {
        self.meter.remove(&old);
        self.interested.record(|| DatumChange::Removed(old.register_id.clone()));
        ListChange::Removed { old }
    }

    /// A datum replayed from the journal. All its publishers await their clients.
    pub(super) fn replayed(version: DatumVersion, publishers: Vec<Arc<Publisher>>) -> Self {
        Self {
            version,
            notified: version,
            awaited_count: u32::try_from(publishers.len())
                .expect("the publisher count fits in u32"),
            publishers: publishers.into_iter().collect(),
            ..Self::default()
        }
    }

    /// The publishers that still await their client.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.publishers.iter().filter(|claim| claim.awaits_client())
    }

    /// Sets the next version. Returns true for the first change since the last notice.
    pub(super) fn advance(&mut self, version: DatumVersion) -> bool {
        let first = self.version == self.notified;
        self.version = version;
        first
    }

    pub(super) fn add_interest(&mut self, session: NodeCore) {
        self.interested.add(session, self.version);
    }

    pub(super) fn remove_interest(&mut self, session: NodeCore) {
        self.interested.retain(|interested| *interested != session);
    }

    /// Unsubscribes all session cores of a node.
    pub(super) fn remove_interest_of(&mut self, node: NodeId) {
        self.interested.retain(|interested| interested.node != node);
    }

    pub(super) fn has_interest(&self) -> bool {
        !self.interested.is_empty()
    }

    pub(super) fn was_never_published(&self) -> bool {
        self.version == DatumVersion::UNKNOWN
    }

    /// Whether the datum has no publisher, no hidden claim and no interested session.
    pub(super) fn is_unused(&self) -> bool {
        self.publishers.is_empty() && !self.contested.has_hidden() && !self.has_interest()
    }

    pub(super) fn can_be_dropped(&self) -> bool {
        self.is_unused() && self.version == self.notified
    }

    /// The response to a session that has version `have`. It includes changes whose notice is still
    /// pending. That notice then starts at a lower version, and the session skips what it already
    /// has.
    pub(super) fn answer_interest(
        &self,
        data_info_id: DataInfoId,
        have: DatumVersion,
    ) -> ToSession {
        let version = self.version;
        if have == version && version != DatumVersion::UNKNOWN {
            return ToSession::Unchanged { data_info_id, version };
        }
        ToSession::Snapshot {
            data_info_id,
            version,
            publishers: self.publishers.iter().map(Arc::clone).collect(),
        }
    }

    /// Emits one notice per interested session, with the changes since the last one.
    pub(super) fn notify(&mut self, data_info_id: &DataInfoId, out: &mut Vec<Effect>) {
        self.notified = self.version;
        self.interested.notify(data_info_id, self.version, out);
    }
}
