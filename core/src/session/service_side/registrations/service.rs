//! The registrations of one service, indexed by registration id.

use std::sync::Arc;

use ahash::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use thin_vec::ThinVec;

use crate::cluster::exchange::Token;
use crate::limits;
use crate::model::names::{ConnectId, DataInfoId, RegisterId};
use crate::model::publisher::Publisher;
use crate::session::refusal::Refusal;

/// The claims on one registration id of one service. Lookups usually miss the CPU cache, so this is
/// small enough for two to share a cache line.
#[derive(Debug)]
pub(super) struct Registration {
    /// The active claim, which the owner receives. Its id is the key of this entry.
    pub(super) publisher: Arc<Publisher>,
    /// Older claims of other open connections. The highest takes over if the active claim's
    /// connection closes.
    displaced: ThinVec<Arc<Publisher>>,
    /// The token of the latest change sent to the owner. Earlier changes need no resend.
    pub(super) told: Token,
}

/// Marks a claim that the owner rejected. No change has this token.
const REFUSED: Token = Token(u64::MAX);

/// Marks a claim that the owner confirmed, possibly to an earlier incarnation of this session. No
/// change has this token.
const CONFIRMED: Token = Token(0);

/// The registrations of one service, unordered. The ledger passes in one hasher for all services.
#[derive(Debug)]
pub(super) struct Service {
    /// This core's instance of the id. Messages from other cores carry their own instances.
    data_info_id: DataInfoId,
    registrations: HashTable<Registration>,
}

impl Service {
    pub(super) fn new(data_info_id: DataInfoId) -> Self {
        Self {
            data_info_id,
            registrations: HashTable::new(),
        }
    }

    pub(super) fn data_info_id(&self) -> &DataInfoId {
        &self.data_info_id
    }

    pub(super) fn len(&self) -> usize {
        self.registrations.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.registrations.is_empty()
    }

    pub(super) fn get(
        &self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&Registration> {
        let hash = hasher.hash_one(register_id);
        self.registrations
            .find(hash, |registration| registration.has_id(register_id))
    }

    pub(super) fn find_mut(
        &mut self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&mut Registration> {
        let hash = hasher.hash_one(register_id);
        self.registrations
            .find_mut(hash, |registration| registration.has_id(register_id))
    }

    /// The most likely match for an id, found by hash alone so that the record is not read.
    pub(super) fn glance(
        &self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&Arc<Publisher>> {
        let hash = hasher.hash_one(register_id);
        let found = self.registrations.iter_hash(hash).next();
        found.map(|registration| &registration.publisher)
    }

    /// Moves all claims to a new incarnation of this session. Unconfirmed ones are resent under it.
    pub(super) fn live_anew(&mut self, incarnation: u64, is_awaited: impl Fn(Token) -> bool) {
        for registration in &mut self.registrations {
            if registration.is_confirmed(&is_awaited) {
                registration.confirm();
            }
            Publisher::live_anew(&mut registration.publisher, incarnation);
            for displaced in &mut registration.displaced {
                Publisher::live_anew(displaced, incarnation);
            }
        }
    }

    /// Adds a registration whose id is not present.
    pub(super) fn insert(&mut self, hasher: &RandomState, registration: Registration) {
        let hash_of = |it: &Registration| hasher.hash_one(&it.publisher.register_id);
        let hash = hash_of(&registration);
        self.registrations
            .insert_unique(hash, registration, hash_of);
    }

    pub(super) fn remove(
        &mut self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<Registration> {
        let hash_of = |it: &Registration| hasher.hash_one(&it.publisher.register_id);
        let hash = hasher.hash_one(register_id);
        let is_it = |registration: &Registration| registration.has_id(register_id);
        match self.registrations.entry(hash, is_it, hash_of) {
            Entry::Occupied(place) => {
                let (removed, _) = place.remove();
                Some(removed)
            }
            Entry::Vacant(_) => None,
        }
    }

    /// Scans the table from `start`, including vacant positions. A position includes the table's
    /// size, so the scan restarts if the table has grown.
    pub(super) fn places_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<&Arc<Publisher>>)> {
        let size = self.registrations.num_buckets() as u64;
        let start = if start >> 32 == size {
            start & u64::from(u32::MAX)
        } else {
            0
        };
        (start..size).map(move |bucket| {
            let registration = self.registrations.get_bucket(bucket as usize);
            let publisher = registration.map(|registration| &registration.publisher);
            (size << 32 | bucket, publisher)
        })
    }

    pub(super) fn publishers(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.registrations
            .iter()
            .map(|registration| &registration.publisher)
    }
}

impl Registration {
    pub(super) fn new(publisher: Arc<Publisher>, told: Token) -> Self {
        Self {
            publisher,
            displaced: ThinVec::new(),
            told,
        }
    }

    /// Whether the owner rejected the active claim.
    pub(super) fn is_refused(&self) -> bool {
        self.told == REFUSED
    }

    /// Marks the active claim as rejected by the owner.
    pub(super) fn refuse(&mut self) {
        self.told = REFUSED;
    }

    /// Marks the active claim as stored by the owner.
    pub(super) fn confirm(&mut self) {
        self.told = CONFIRMED;
    }

    /// Whether the owner has confirmed the active claim to this incarnation. The owner lists it,
    /// unless it has a newer one.
    pub(super) fn is_confirmed(&self, is_awaited: impl Fn(Token) -> bool) -> bool {
        !matches!(self.told, CONFIRMED | REFUSED) && !is_awaited(self.told)
    }

    fn has_id(&self, register_id: &RegisterId) -> bool {
        self.publisher.register_id == *register_id
    }

    /// All claims, the active one last.
    pub(super) fn declarations(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.displaced.iter().chain([&self.publisher])
    }

    pub(super) fn is_declared_by(&self, connect_id: ConnectId) -> bool {
        self.declarations()
            .any(|publisher| publisher.holder.connect_id == connect_id)
    }

    pub(super) fn forget_displaced(&mut self, connect_id: ConnectId) {
        self.keep_displaced(|other| other.holder.connect_id != connect_id);
    }

    /// Stores an inactive claim, replacing any earlier one of its connection.
    pub(super) fn displace(&mut self, publisher: Arc<Publisher>) {
        self.displaced
            .retain(|other| other.holder != publisher.holder);
        self.displaced.push(publisher);
    }

    /// Checks that one more connection may claim this id.
    pub(super) fn check_claims(&self) -> Result<(), Refusal> {
        if self.displaced.len() + 1 < limits::CLAIMS_PER_REGISTRATION_MAX {
            Ok(())
        } else {
            Err(Refusal::TooManyClaims)
        }
    }

    /// The memory used by all claims.
    pub(super) fn weight(&self) -> usize {
        self.declarations()
            .map(|publisher| publisher.weight())
            .sum()
    }

    /// The memory used by a connection's claim, or zero if it has none.
    pub(super) fn weight_of(&self, connect_id: ConnectId) -> usize {
        let mut declarations = self.declarations();
        let own = declarations.find(|publisher| publisher.holder.connect_id == connect_id);
        own.map_or(0, |publisher| publisher.weight())
    }

    pub(super) fn take_newest_displaced(&mut self) -> Option<Arc<Publisher>> {
        let displaced = self.displaced.iter();
        let newest = displaced.max_by_key(|other| other.order.on_session())?;
        let newest = Arc::clone(newest);
        self.keep_displaced(|other| !Arc::ptr_eq(other, &newest));
        Some(newest)
    }

    fn keep_displaced(&mut self, is_kept: impl Fn(&Arc<Publisher>) -> bool) {
        self.displaced.retain(is_kept);
        if self.displaced.is_empty() {
            // An emptied vector keeps its allocation.
            self.displaced = ThinVec::new();
        }
    }
}
