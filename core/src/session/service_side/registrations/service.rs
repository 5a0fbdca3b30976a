//! The registrations of one service, found by their id.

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

/// One registration id of one service. Small, for every registration looks for one that nobody has looked at for long: two share a cache line.
#[derive(Debug)]
pub(super) struct Registration {
    /// The newest declaration: what the owner is told. Its id is that of the registration.
    pub(super) publisher: Arc<Publisher>,
    /// Older declarations of the same id by connections that are still there: the newest of them stands again if the holder closes.
    displaced: ThinVec<Arc<Publisher>>,
    /// The last time that the owner was told: what was told before need not be told again.
    pub(super) told: Token,
}

/// The owner was told, and does not show it. No change has this token.
const REFUSED: Token = Token(u64::MAX);

/// The owner was told, and has answered, perhaps to a former life of this session. No change has this token.
const CONFIRMED: Token = Token(0);

/// All of one service, in no order. Who has the services has the one hasher for all.
#[derive(Debug)]
pub(super) struct Service {
    /// This core's own copy: what another core sends has that core's.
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

    /// What most likely has this id, found without a look at it.
    pub(super) fn glance(
        &self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&Arc<Publisher>> {
        let hash = hasher.hash_one(register_id);
        let found = self.registrations.iter_hash(hash).next();
        found.map(|registration| &registration.publisher)
    }

    /// All of it is declared by this session in another life from here on. What is awaited is told anew in that.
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

    /// Adds one whose id is not there.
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

    /// Each place of the table from this one on, with who is there. A place names the size of the table too: when that has grown
    /// since, the walk begins anew.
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

    /// Whether the owner does not show what stands.
    pub(super) fn is_refused(&self) -> bool {
        self.told == REFUSED
    }

    /// The owner does not show it.
    pub(super) fn refuse(&mut self) {
        self.told = REFUSED;
    }

    /// The owner has what stands.
    pub(super) fn confirm(&mut self) {
        self.told = CONFIRMED;
    }

    /// Whether the owner has answered this life of the session that it shows what stands, or would if nothing newer did.
    pub(super) fn is_confirmed(&self, is_awaited: impl Fn(Token) -> bool) -> bool {
        !matches!(self.told, CONFIRMED | REFUSED) && !is_awaited(self.told)
    }

    fn has_id(&self, register_id: &RegisterId) -> bool {
        self.publisher.register_id == *register_id
    }

    /// All declarations, that of the holder last.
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

    /// Keeps an older declaration in the place of what its connection had declared.
    pub(super) fn displace(&mut self, publisher: Arc<Publisher>) {
        self.displaced
            .retain(|other| other.holder != publisher.holder);
        self.displaced.push(publisher);
    }

    /// Whether one more connection may declare it.
    pub(super) fn check_claims(&self) -> Result<(), Refusal> {
        if self.displaced.len() + 1 < limits::CLAIMS_PER_REGISTRATION_MAX {
            Ok(())
        } else {
            Err(Refusal::TooManyClaims)
        }
    }

    /// What all its declarations take in memory.
    pub(super) fn weight(&self) -> usize {
        self.declarations()
            .map(|publisher| publisher.weight())
            .sum()
    }

    /// What the declaration of this connection takes, if there is one.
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
            // What was emptied keeps memory.
            self.displaced = ThinVec::new();
        }
    }
}
