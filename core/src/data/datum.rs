//! A datum: the publishers of one dataInfoId at one version, the sessions interested in it, and the
//! changes that they have not been sent yet.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use crate::cluster::exchange::{DatumChange, OwnerLimit, Removal, ToSession};
use crate::cluster::replication::{ReplicatedClaim, ShortList};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, NodeCore, NodeId, RegisterId};
use crate::model::publisher::{Holder, NotReplaced, Precedence, Publisher, Publishers};
use crate::model::version::DatumVersion;
use crate::protocol::list_size::{ListMeter, ListScale};

use super::Effect;
use super::capacity::ShardCapacity;
use super::claims::{Claim, Claims, ListChange};
use super::previous_processes::PredecessorIndex;

/// The authoritative state of one service.
#[derive(Debug)]
pub struct Datum {
    version: DatumVersion,
    /// The version of the last notice. It advances even if no session is interested.
    notified: DatumVersion,
    publishers: Publishers,
    /// The size of all claims, listed or hidden.
    meter: ListMeter,
    /// `None` while no session is interested.
    interests: Option<Box<DatumInterests>>,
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
    /// State that few datums need, boxed to keep the others small.
    extras: Option<Box<DatumExtras>>,
}

/// The interested sessions, and the changes that they have not been sent yet.
#[derive(Debug)]
struct DatumInterests {
    sessions: Vec<NodeCore>,
    /// The changes between `changes_from` and the current version.
    changes: Vec<DatumChange>,
    changes_from: DatumVersion,
}

/// State that few datums need.
#[derive(Debug, Default)]
struct DatumExtras {
    /// The claims that are not listed, for the ids that have any.
    hidden: BTreeMap<RegisterId, Claims>,
    /// Ids whose connection has closed, and which stay listed until the hold ends.
    held: BTreeSet<RegisterId>,
    /// When all held publishers are removed.
    held_until: Option<Instant>,
    /// An index of the awaited publishers by content.
    predecessors: Option<PredecessorIndex>,
}

impl Default for Datum {
    fn default() -> Self {
        Self {
            version: DatumVersion::UNKNOWN,
            notified: DatumVersion::UNKNOWN,
            publishers: Publishers::default(),
            meter: ListMeter::default(),
            interests: None,
            expires_at: None,
            awaited_count: 0,
            has_recovered: false,
            is_service: false,
            peak_len: 0,
            peak_at: Instant::default(),
            extras: None,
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
            || self.awaited_count > 0 && self.find_predecessor(publisher).is_some()
    }

    /// The claims to an id, listed or hidden.
    pub(super) fn claims_to(
        &self,
        register_id: &RegisterId,
    ) -> impl Iterator<Item = &Arc<Publisher>> + use<'_> {
        let extras = self.extras.as_ref();
        let hidden = extras.and_then(|extras| extras.hidden.get(register_id));
        let hidden = hidden.into_iter().flat_map(Claims::publishers);
        self.publishers.find(register_id).into_iter().chain(hidden)
    }

    /// Adds a session's claim. Returns the effect on the list, and the tombstone that hides the
    /// claim, if one does.
    pub(super) fn put(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> (ListChange, Option<Precedence>) {
        if tombstone.is_some() || self.is_contested(&publisher.register_id) {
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
                    self.hide(Arc::clone(old));
                }
                self.record_put(old, publisher)
            }
            Err(NotReplaced) => {
                self.hide(publisher);
                ListChange::Unchanged
            }
        };
        (list_change, None)
    }

    /// Like [`Self::put`], for a claim that a session sends again. It does not replace a later version that
    /// awaits its client.
    pub(super) fn put_resynced(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> (ListChange, Option<Precedence>) {
        let register_id = publisher.register_id.clone();
        let is_outdated = self.find(&register_id).is_some_and(|it| {
            it.awaits_client() && it.precedence.is_later_version_of(publisher.precedence)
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
        let is_own = listed.is_some_and(|it| it.holder.is_same_session(removal.holder));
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
        let extras = self.extras.as_ref();
        let is_held = extras.is_some_and(|extras| extras.held.contains(&publisher.register_id));
        let mut claims = self.claims_to(&publisher.register_id);
        !is_held && claims.any(|claim| **claim == *publisher)
    }

    /// All claims, listed or hidden.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let hidden = self.extras.iter().flat_map(|extras| extras.hidden.values());
        self.publishers.iter().chain(hidden.flat_map(Claims::publishers))
    }

    /// The claims that sessions still hold, listed or hidden: all but those held after their
    /// connection closed.
    pub(super) fn live_claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let extras = self.extras.as_ref();
        let is_held = move |id: &RegisterId| extras.is_some_and(|extras| extras.held.contains(id));
        let listed = self.publishers.iter().filter(move |it| !is_held(&it.register_id));
        let hidden = extras.into_iter().flat_map(|extras| extras.hidden.values());
        listed.chain(hidden.flat_map(Claims::live_publishers))
    }

    /// Like [`Self::live_claims`], for one id.
    pub(super) fn live_claims_to(&self, id: &RegisterId) -> impl Iterator<Item = &Arc<Publisher>> {
        let is_held = self.extras.as_ref().is_some_and(|extras| extras.held.contains(id));
        let listed = self.publishers.find(id).filter(|_| !is_held);
        let hidden = self.extras.as_ref().and_then(|extras| extras.hidden.get(id));
        listed.into_iter().chain(hidden.into_iter().flat_map(Claims::live_publishers))
    }

    /// The claimed ids, possibly with duplicates.
    pub(super) fn register_ids(&self) -> Vec<RegisterId> {
        self.claims().map(|it| it.register_id.clone()).collect()
    }

    /// All claims to an id, for a replica.
    pub(super) fn export_claims(&self, register_id: &RegisterId) -> ShortList<ReplicatedClaim> {
        let extras = self.extras.as_ref();
        let hidden = extras.and_then(|extras| extras.hidden.get(register_id));
        let listed = self.publishers.find(register_id).map(|listed| ReplicatedClaim {
            publisher: Arc::clone(listed),
            is_superseded: false,
            is_held: extras.is_some_and(|extras| extras.held.contains(register_id)),
        });
        let mut claims = listed.map_or_else(ShortList::new, |it| ShortList::from_buf([it]));
        hidden.into_iter().for_each(|it| claims.extend(it.export()));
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
            && self.extras.is_none()
            && self.awaited_count == 0
            && !(claim.is_superseded || claim.is_held || claim.publisher.awaits_client())
        {
            let old = self.publishers.put(Arc::clone(&claim.publisher));
            return (old, replicated.into_iter().next().map(|it| it.publisher));
        }
        let old = self.publishers.remove(register_id);
        if let Some(extras) = &mut self.extras {
            extras.hidden.remove(register_id);
            extras.held.remove(register_id);
        }
        let mut claims = Claims::default();
        for claim in replicated {
            claims.add(Claim::from_replicated(claim));
        }
        let new = self.elect_and_hide(register_id, claims);
        let new: Option<Arc<Publisher>> = new.map(Arc::from);
        if let Some(new) = &new {
            self.publishers.put(Arc::clone(new));
        }
        let awaits = |it: &Option<Arc<Publisher>>| it.iter().any(|it| it.awaits_client());
        self.awaited_count += u32::from(awaits(&new));
        self.awaited_count -= u32::from(awaits(&old));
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
        if let Some(extras) = &mut self.extras {
            extras.held_until = None;
        }
        self.interests = None;
        self.notified = self.version;
    }

    /// The ids with hidden or held claims. The end of a hold can change only these.
    pub(super) fn contested_ids(&self) -> Vec<RegisterId> {
        let extras = self.extras.iter();
        extras.flat_map(|extras| extras.hidden.keys().chain(&extras.held).cloned()).collect()
    }

    /// Whether any claim is held, listed or hidden.
    pub(super) fn has_held(&self) -> bool {
        let extras = self.extras.as_ref();
        extras.is_some_and(|extras| {
            !extras.held.is_empty() || extras.hidden.values().any(Claims::has_held)
        })
    }

    /// Whether removing this session's claim would remove the id from the list.
    pub(super) fn would_lose(&self, register_id: &RegisterId, holder: Holder) -> bool {
        let listed = self.find(register_id);
        let hidden = self.extras.as_ref().and_then(|extras| extras.hidden.get(register_id));
        listed.is_some_and(|listed| listed.holder.is_same_session(holder))
            && hidden.is_none_or(|hidden| !hidden.has_other_than(holder))
    }

    /// When the held publishers are removed.
    pub(super) fn held_until(&self) -> Option<Instant> {
        self.extras.as_ref().and_then(|extras| extras.held_until)
    }

    pub(super) fn hold_until(&mut self, until: Instant) {
        self.extras().held_until = Some(until);
    }

    /// Removes all held claims. An id stays listed if another session claims it.
    pub(super) fn end_holds(&mut self) -> Vec<ListChange> {
        let Some(extras) = &mut self.extras else {
            return Vec::new();
        };
        extras.held_until = None;
        for claims in extras.hidden.values_mut() {
            claims.publishers().for_each(|it| self.meter.remove(it));
            claims.end_holds();
            claims.publishers().for_each(|it| self.meter.add(it));
        }
        extras.hidden.retain(|_, claims| !claims.is_empty());
        let held = extras.held.clone();
        let list_changes =
            held.iter().map(|id| self.update_claims(id, Claims::end_holds)).collect();
        self.drop_extras_if_empty();
        list_changes
    }

    /// Removes the awaited publisher that the previous process of this client registered under
    /// another id.
    pub(super) fn remove_predecessor(&mut self, publisher: &Publisher) -> ListChange {
        let previous = self.find_predecessor(publisher);
        previous.map_or(ListChange::Unchanged, |previous| self.remove_awaited(&previous))
    }

    fn find_predecessor(&mut self, publisher: &Publisher) -> Option<RegisterId> {
        let mut index = match self.extras().predecessors.take() {
            Some(index) => index,
            None => PredecessorIndex::new(self.awaited()),
        };
        let publishers = &self.publishers;
        let previous = index.find(publisher, |id| publishers.find(id));
        self.extras().predecessors = Some(index);
        previous
    }

    /// Drops the index of awaited publishers, once none is left.
    pub(super) fn drop_predecessor_index(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.predecessors = None;
        }
        self.drop_extras_if_empty();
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

    /// Whether any claim is hidden.
    fn has_hidden(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| !extras.hidden.is_empty())
    }

    fn extras(&mut self) -> &mut DatumExtras {
        self.extras.get_or_insert_default()
    }

    fn drop_extras_if_empty(&mut self) {
        self.extras.take_if(|extras| {
            extras.hidden.is_empty() && extras.held.is_empty() && extras.predecessors.is_none()
        });
    }

    fn hide(&mut self, publisher: Arc<Publisher>) {
        let register_id = publisher.register_id.clone();
        let mut claims = self.take_hidden(&register_id);
        claims.add(Claim::new(publisher, false));
        self.insert_hidden(register_id, claims);
    }

    fn take_hidden(&mut self, register_id: &RegisterId) -> Claims {
        let extras = self.extras.as_mut();
        let claims =
            extras.and_then(|extras| extras.hidden.remove(register_id)).unwrap_or_default();
        claims.publishers().for_each(|it| self.meter.remove(it));
        claims
    }

    fn insert_hidden(&mut self, register_id: RegisterId, claims: Claims) {
        claims.publishers().for_each(|it| self.meter.add(it));
        self.extras().hidden.insert(register_id, claims);
    }

    /// Returns the claim that wins an id, and keeps the others as hidden claims.
    fn elect_and_hide(&mut self, register_id: &RegisterId, mut claims: Claims) -> Option<Claim> {
        let winner = claims.elect();
        if winner.as_ref().is_some_and(|it| it.is_held) {
            self.extras().held.insert(register_id.clone());
        }
        if claims.is_empty() {
            self.drop_extras_if_empty()
        } else {
            self.insert_hidden(register_id.clone(), claims)
        }
        winner
    }

    /// Whether this id has hidden claims, or its listed publisher is held.
    pub(super) fn is_contested(&self, register_id: &RegisterId) -> bool {
        self.extras.as_ref().is_some_and(|extras| {
            extras.hidden.contains_key(register_id) || extras.held.contains(register_id)
        })
    }

    /// Edits the claims to an id, and lists the one that wins afterwards.
    fn update_claims(
        &mut self,
        register_id: &RegisterId,
        change: impl FnOnce(&mut Claims),
    ) -> ListChange {
        let old = self.publishers.find(register_id).cloned();
        let mut claims = self.take_hidden(register_id);
        let extras = self.extras.as_mut();
        let was_held = extras.is_some_and(|extras| extras.held.remove(register_id));
        if let Some(old) = &old {
            claims.add(Claim::new(Arc::clone(old), was_held));
        }
        change(&mut claims);
        let new = self.elect_and_hide(register_id, claims);
        match (old, new.map(Arc::from)) {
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
                self.record_change(|| DatumChange::Put(Arc::clone(&new)));
                ListChange::Put { old, new }
            }
        }
    }

    fn record_removal(&mut self, old: Arc<Publisher>) -> ListChange {
        self.meter.remove(&old);
        self.record_change(|| DatumChange::Removed(old.register_id.clone()));
        ListChange::Removed { old }
    }

    /// Records a change for the next notice, if any session is interested.
    fn record_change(&mut self, change: impl FnOnce() -> DatumChange) {
        if let Some(interests) = &mut self.interests {
            interests.changes.push(change());
        }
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
        self.publishers.iter().filter(|it| it.awaits_client())
    }

    /// Sets the next version. Returns true for the first change since the last notice.
    pub(super) fn advance(&mut self, version: DatumVersion) -> bool {
        let first = self.version == self.notified;
        self.version = version;
        first
    }

    pub(super) fn add_interest(&mut self, session: NodeCore) {
        // The first session gets the whole list, so only later changes need to be recorded.
        let interests = self.interests.get_or_insert_with(|| {
            Box::new(DatumInterests {
                sessions: Vec::with_capacity(1),
                changes: Vec::new(),
                changes_from: self.version,
            })
        });
        if !interests.sessions.contains(&session) {
            interests.sessions.push(session);
        }
    }

    pub(super) fn remove_interest(&mut self, session: NodeCore) {
        self.interests.take_if(|interests| {
            let interested = &mut interests.sessions;
            interested.retain(|interested| *interested != session);
            interested.is_empty()
        });
    }

    /// Unsubscribes all session cores of a node.
    pub(super) fn remove_interest_of(&mut self, node: NodeId) {
        self.interests.take_if(|interests| {
            let interested = &mut interests.sessions;
            interested.retain(|interested| interested.node != node);
            interested.is_empty()
        });
    }

    pub(super) fn has_interest(&self) -> bool {
        self.interests.is_some()
    }

    pub(super) fn was_never_published(&self) -> bool {
        self.version == DatumVersion::UNKNOWN
    }

    /// Whether the datum has no publisher, no hidden claim and no interested session.
    pub(super) fn is_unused(&self) -> bool {
        self.publishers.is_empty() && !self.has_hidden() && !self.has_interest()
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
        let Some(interests) = &mut self.interests else {
            return;
        };
        let from = std::mem::replace(&mut interests.changes_from, self.version);
        let changes: Arc<[DatumChange]> = std::mem::take(&mut interests.changes).into();
        out.extend(interests.sessions.iter().map(|&session| Effect::ToSession {
            session,
            message: ToSession::Notice {
                data_info_id: data_info_id.clone(),
                from,
                to: self.version,
                changes: Arc::clone(&changes),
            },
        }));
    }
}
