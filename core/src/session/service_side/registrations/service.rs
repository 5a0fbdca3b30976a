//! The registrations of one service, indexed by registration id.

use std::sync::Arc;

use ahash::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use rollcall_cluster::exchange::Token;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;
use thin_vec::ThinVec;

use crate::limits;
use crate::session::refusal::RefusalReason;

/// The claims on one registration id of one service. Lookups usually miss the CPU cache, so this is
/// small enough for two to share a cache line.
#[derive(Debug)]
pub(super) struct RegistrationClaims {
    /// The active claim, which the owner receives. Its id is the key of this entry.
    pub(super) publisher: Arc<Publisher>,
    /// Older claims of other open connections. The highest takes over if the active claim's
    /// connection closes.
    displaced: ThinVec<DisplacedClaim>,
    /// The token of the latest change sent to the owner. Earlier changes need no resend.
    pub(super) last_token: Token,
}

/// A claim that is not active, and the token of its latest change.
#[derive(Debug)]
struct DisplacedClaim {
    publisher: Arc<Publisher>,
    token: Token,
}

/// Marks a claim that the owner rejected. No change has this token.
const REFUSED: Token = Token(u64::MAX);

/// Marks a claim that the owner confirmed, possibly to an earlier incarnation of this session. No
/// change has this token.
pub(super) const CONFIRMED: Token = Token(0);

/// The registrations of one service, unordered. The ledger passes in one hasher for all services.
#[derive(Debug)]
pub(super) struct ServiceRegistrations {
    /// This core's instance of the id. Messages from other cores carry their own instances.
    data_info_id: DataInfoId,
    registrations: HashTable<RegistrationClaims>,
}

impl ServiceRegistrations {
    pub(super) fn new(data_info_id: DataInfoId) -> Self {
        Self { data_info_id, registrations: HashTable::new() }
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
    ) -> Option<&RegistrationClaims> {
        let hash = hasher.hash_one(register_id);
        self.registrations.find(hash, |registration| registration.has_id(register_id))
    }

    pub(super) fn find_mut(
        &mut self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&mut RegistrationClaims> {
        let hash = hasher.hash_one(register_id);
        self.registrations.find_mut(hash, |registration| registration.has_id(register_id))
    }

    /// The most likely match for an id, found by hash alone so that the record is not read.
    pub(super) fn find_by_hash(
        &self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<&Arc<Publisher>> {
        let hash = hasher.hash_one(register_id);
        let found = self.registrations.iter_hash(hash).next();
        found.map(|registration| &registration.publisher)
    }

    /// Moves all claims to a new incarnation of this session, with `rejoin`. Unconfirmed ones are resent under it.
    pub(super) fn set_incarnation(
        &mut self,
        rejoin: impl Fn(&mut Arc<Publisher>),
        is_unconfirmed: impl Fn(Token) -> bool,
    ) {
        for registration in &mut self.registrations {
            if registration.is_confirmed(&is_unconfirmed) {
                registration.confirm();
            }
            rejoin(&mut registration.publisher);
            registration.displaced.iter_mut().for_each(|it| rejoin(&mut it.publisher));
        }
    }

    /// Adds a registration whose id is not present.
    pub(super) fn insert(&mut self, hasher: &RandomState, registration: RegistrationClaims) {
        let hash_of = |it: &RegistrationClaims| hasher.hash_one(&it.publisher.register_id);
        let hash = hash_of(&registration);
        self.registrations.insert_unique(hash, registration, hash_of);
    }

    pub(super) fn remove(
        &mut self,
        hasher: &RandomState,
        register_id: &RegisterId,
    ) -> Option<RegistrationClaims> {
        let hash_of = |it: &RegistrationClaims| hasher.hash_one(&it.publisher.register_id);
        let hash = hasher.hash_one(register_id);
        let is_match = |registration: &RegistrationClaims| registration.has_id(register_id);
        match self.registrations.entry(hash, is_match, hash_of) {
            Entry::Occupied(entry) => {
                let (removed, _) = entry.remove();
                Some(removed)
            }
            Entry::Vacant(_) => None,
        }
    }

    /// Scans the table from `start`, including vacant positions. A position includes the table's
    /// size, so the scan restarts if the table has grown.
    pub(super) fn scan_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<&Arc<Publisher>>)> {
        let size = self.registrations.num_buckets() as u64;
        let start = if start >> 32 == size { start & u64::from(u32::MAX) } else { 0 };
        (start..size).map(move |bucket| {
            let registration = self.registrations.get_bucket(bucket as usize);
            let publisher = registration.map(|registration| &registration.publisher);
            (size << 32 | bucket, publisher)
        })
    }

    /// The active claims that the owner has not rejected.
    pub(super) fn listable(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let listable = self.registrations.iter().filter(|it| !it.is_refused());
        listable.map(|registration| &registration.publisher)
    }

    /// All claims, active or not.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Publisher> {
        self.registrations.iter().flat_map(RegistrationClaims::claims).map(Arc::as_ref)
    }

    pub(super) fn publishers(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.registrations.iter().map(|registration| &registration.publisher)
    }
}

impl RegistrationClaims {
    pub(super) fn new(publisher: Arc<Publisher>, token: Token) -> Self {
        Self { publisher, displaced: ThinVec::new(), last_token: token }
    }

    /// Whether the owner rejected the active claim.
    pub(super) fn is_refused(&self) -> bool {
        self.last_token == REFUSED
    }

    /// Marks the active claim as rejected by the owner.
    pub(super) fn refuse(&mut self) {
        self.last_token = REFUSED;
    }

    /// Marks the active claim as stored by the owner.
    pub(super) fn confirm(&mut self) {
        self.last_token = CONFIRMED;
    }

    /// Whether the owner has confirmed the active claim to this incarnation. The owner lists it,
    /// unless it has a newer one.
    pub(super) fn is_confirmed(&self, is_unconfirmed: impl Fn(Token) -> bool) -> bool {
        !matches!(self.last_token, CONFIRMED | REFUSED) && !is_unconfirmed(self.last_token)
    }

    /// Whether the claim of another connection becomes the active one.
    #[inline]
    pub(super) fn yields_to(&self, claim: &Publisher) -> bool {
        self.is_refused()
            || self.publisher.precedence.session_key() <= claim.precedence.session_key()
    }

    fn has_id(&self, register_id: &RegisterId) -> bool {
        self.publisher.register_id == *register_id
    }

    /// All claims, the active one last.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.displaced.iter().map(|it| &it.publisher).chain([&self.publisher])
    }

    pub(super) fn is_claimed_by(&self, connect_id: ConnectId) -> bool {
        self.claims().any(|publisher| publisher.holder.connect_id == connect_id)
    }

    /// Removes a connection's inactive claim, and returns it with its token.
    pub(super) fn take_displaced(
        &mut self,
        connect_id: ConnectId,
    ) -> Option<(Arc<Publisher>, Token)> {
        let index =
            self.displaced.iter().position(|it| it.publisher.holder.connect_id == connect_id)?;
        let DisplacedClaim { publisher, token } = self.displaced.remove(index);
        if self.displaced.is_empty() {
            // An emptied vector keeps its allocation.
            self.displaced = ThinVec::new();
        }
        Some((publisher, token))
    }

    /// Stores an inactive claim of a connection that has no other.
    pub(super) fn displace(&mut self, publisher: Arc<Publisher>, token: Token) {
        self.displaced.push(DisplacedClaim { publisher, token });
    }

    /// The claim whose latest change has this token.
    pub(super) fn claim_with(&self, token: Token) -> Option<&Arc<Publisher>> {
        let displaced = self.displaced.iter().find(|it| it.token == token).map(|it| &it.publisher);
        displaced.or((self.last_token == token).then_some(&self.publisher))
    }

    /// Checks that one more connection may claim this id.
    pub(super) fn check_claims(&self) -> Result<(), RefusalReason> {
        if self.displaced.len() + 1 < limits::CLAIMS_PER_REGISTRATION_MAX {
            Ok(())
        } else {
            Err(RefusalReason::TooManyClaims)
        }
    }

    /// The memory used by all claims.
    pub(super) fn memory_bytes(&self) -> usize {
        self.claims().map(|publisher| publisher.weight()).sum()
    }

    pub(super) fn take_newest_displaced(&mut self) -> Option<(Arc<Publisher>, Token)> {
        let newest =
            self.displaced.iter().max_by_key(|it| it.publisher.precedence.session_key())?;
        self.take_displaced(newest.publisher.holder.connect_id)
    }
}
