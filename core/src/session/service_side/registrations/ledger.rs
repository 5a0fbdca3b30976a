//! The claims of this node's connections on each registration id, and the memory that they use.
//!
//! One claim per id is *active*: the latest one within a connection, and the highest (version,
//! stamp) among connections. The others are kept, and the highest takes over when the active
//! claim's connection closes. That is needed because a reconnect may be accepted before the
//! connection that it replaces. An update on an older connection [can take over too](super::updates).

mod budget;
mod prefetch;
mod rejections;

use std::collections::hash_map::Entry;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ahash::RandomState;
use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::Token;
use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::replacement::ReplacedRoom;
use rollcall_protocol::support::budget::BudgetShare;
use rollcall_protocol::support::sets::SmallSet;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::service::{RegistrationClaims, ServiceRegistrations};
use super::sums::SumsBySlot;
use crate::limits;
use crate::session::core_message::CountChange;
use crate::session::refusal::RefusalReason;
use crate::session::service_side::service_index::ServiceIndex;
use budget::{Allowance, check_count, check_room, check_update, service_bytes};
pub(in crate::session) use prefetch::PrefetchTarget;
pub(super) use rejections::Rollback;

/// The claims of one connection. The registration id comes first, because it is stored inline and
/// compared first.
type ClaimSet = SmallSet<(RegisterId, DataInfoId)>;

/// The result of recording a claim.
#[derive(Debug)]
pub(super) struct ClaimOutcome {
    /// Whether the claim is active, and so must be sent to the owner.
    pub(super) is_active: bool,
    /// Whether the connection has one more publisher.
    pub(super) count_change: CountChange,
    /// Whether another connection had the active claim.
    pub(super) is_contested: bool,
    /// The connection's previous claim, and the token that it was sent with.
    pub(super) previous: Option<(Arc<Publisher>, Token)>,
}

/// An active claim that was withdrawn.
#[derive(Debug)]
pub(super) struct WithdrawnClaim {
    pub(super) holder: Holder,
    pub(super) precedence: Precedence,
    /// The claim that takes over, and the token of its latest change.
    pub(super) successor: Option<(Arc<Publisher>, Token)>,
}

/// The claims on the services whose home is this core.
#[derive(Debug)]
pub(super) struct ClaimLedger {
    services: SeededMap<DataInfoId, ServiceRegistrations>,
    /// The same services in ring order.
    index: ServiceIndex,
    by_connection: SeededMap<ConnectId, ClaimSet>,
    /// The ledger's share of the node's memory budget.
    share: BudgetShare,
    count: usize,
    sums: SumsBySlot,
    /// Hashes the registration ids of all services.
    hasher: RandomState,
}

impl ClaimLedger {
    pub(super) fn new(seed: Seed, share: BudgetShare) -> Self {
        Self {
            services: seed.map(),
            index: ServiceIndex::default(),
            by_connection: seed.map(),
            share,
            count: 0,
            sums: SumsBySlot::new(seed),
            hasher: seed.hasher(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The memory used by all services and claims.
    pub(super) fn bytes(&self) -> usize {
        self.share.used()
    }

    pub(super) fn service(&self, data_info_id: &DataInfoId) -> Option<&ServiceRegistrations> {
        self.services.get(data_info_id)
    }

    /// The services with registrations in ring order, starting at `first`.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.index.starting_at(first)
    }

    /// The services with registrations in this range of ring hashes.
    pub(super) fn services_within(
        &self,
        hashes: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.index.within(hashes)
    }

    pub(super) fn find(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<&RegistrationClaims> {
        self.services.get(data_info_id)?.get(&self.hasher, register_id)
    }

    /// The number of claims of a connection.
    pub(super) fn claim_count(&self, connect_id: ConnectId) -> usize {
        let claims = self.by_connection.get(&connect_id);
        claims.map_or(0, ClaimSet::len)
    }

    /// The claims of a connection.
    pub(super) fn claims_of(
        &self,
        connect_id: ConnectId,
    ) -> impl Iterator<Item = &(RegisterId, DataInfoId)> {
        let claims = self.by_connection.get(&connect_id).into_iter();
        claims.flat_map(ClaimSet::iter)
    }

    /// The connections that hold claims, in no particular order.
    pub(super) fn connections(&self) -> impl Iterator<Item = ConnectId> {
        self.by_connection.keys().copied()
    }

    /// The claims that a connection holds for these clients.
    pub(super) fn claims_for(
        &self,
        connect_id: ConnectId,
        clients: &ClientSelector,
    ) -> impl Iterator<Item = &(RegisterId, DataInfoId)> {
        let claims = self.by_connection.get(&connect_id).into_iter().flat_map(ClaimSet::iter);
        let claim_of = move |(register_id, data_info_id): &(_, _)| {
            let mut all_claims = self.find(data_info_id, register_id)?.claims();
            all_claims.find(|publisher| publisher.holder.connect_id == connect_id)
        };
        // All claims of a connection have the same address, so the first can rule out the rest.
        let first = claims.clone().next().and_then(claim_of);
        let may_match = first.is_some_and(|first| clients.may_match(first.address.into()));
        claims.filter(move |claims| {
            let publisher = claim_of(claims).filter(|_| may_match);
            publisher.is_some_and(|it| clients.matches(it.address.into(), &it.app))
        })
    }

    /// Records a claim. If it becomes active, it must be sent to the owner with `token`. A claim
    /// that exceeds a limit is not recorded. One that `is_admitted` with its batch needs no room.
    ///
    /// Replaces `data_info_id` with this core's instance, so that later comparisons need only the
    /// pointer.
    #[inline]
    pub(super) fn claim(
        &mut self,
        data_info_id: &mut DataInfoId,
        publisher: &Arc<Publisher>,
        token: Token,
        is_admitted: bool,
    ) -> Result<ClaimOutcome, RefusalReason> {
        self.try_claim(data_info_id, publisher, token, Allowance::default()).or_else(|refusal| {
            if is_admitted {
                return self.try_claim(data_info_id, publisher, token, Allowance::UNLIMITED);
            }
            let service = self.services.get(data_info_id).ok_or(refusal)?;
            let unused = |size: fn(&Publisher) -> usize| {
                ReplacedRoom::measure(publisher, service.claims(), size).unused()
            };
            let allowance = Allowance { claims: unused(|_| 1), bytes: unused(Publisher::weight) };
            self.try_claim(data_info_id, publisher, token, allowance)
        })
    }

    #[inline]
    fn try_claim(
        &mut self,
        data_info_id: &mut DataInfoId,
        publisher: &Arc<Publisher>,
        token: Token,
        allowance: Allowance,
    ) -> Result<ClaimOutcome, RefusalReason> {
        let connect_id = publisher.holder.connect_id;
        let service = self.services.get_mut(data_info_id);
        if let Some(service) = &service
            && !service.data_info_id().is_same_copy(data_info_id)
        {
            *data_info_id = service.data_info_id().clone();
        }
        let Some(registration) =
            service.and_then(|service| service.find_mut(&self.hasher, &publisher.register_id))
        else {
            check_count(&self.by_connection, connect_id, allowance)?;
            self.add(data_info_id, publisher, token, allowance)?;
            let count_change = self.index_claim(connect_id, data_info_id, &publisher.register_id);
            return Ok(ClaimOutcome::active(count_change, None));
        };
        let bytes = publisher.weight();
        let same_holder = registration.publisher.holder == publisher.holder;
        if same_holder {
            let active_bytes = registration.publisher.weight();
            check_update(&mut self.share, &registration.publisher, publisher, allowance)?;
            self.share.replace(active_bytes, bytes);
            let previous_token = std::mem::replace(&mut registration.last_token, token);
            self.sums.replace(data_info_id, Some(&registration.publisher), Some(publisher));
            let previous = std::mem::replace(&mut registration.publisher, Arc::clone(publisher));
            return Ok(ClaimOutcome::active(
                CountChange::Unchanged,
                Some((previous, previous_token)),
            ));
        }
        if !registration.is_claimed_by(connect_id) {
            check_count(&self.by_connection, connect_id, allowance)?;
            registration.check_claims()?;
        }
        match registration.claims().find(|it| it.holder.connect_id == connect_id) {
            Some(own) => check_update(&mut self.share, own, publisher, allowance)?,
            None => check_room(&mut self.share, allowance.bytes, bytes)?,
        }
        let before = registration.memory_bytes();
        let active = registration.yields_to(publisher);
        let previous = registration.take_displaced(connect_id);
        if active {
            let other_token = std::mem::replace(&mut registration.last_token, token);
            self.sums.replace(data_info_id, Some(&registration.publisher), Some(publisher));
            let other = std::mem::replace(&mut registration.publisher, Arc::clone(publisher));
            registration.displace(other, other_token);
        } else {
            registration.displace(Arc::clone(publisher), token);
        }
        self.share.replace(before, registration.memory_bytes());
        let count_change = self.index_claim(connect_id, data_info_id, &publisher.register_id);
        Ok(ClaimOutcome { is_active: active, count_change, is_contested: true, previous })
    }

    /// Removes a connection's claim on an id. Returns `None` unless it was the active claim.
    pub(super) fn withdraw(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<WithdrawnClaim> {
        let registration =
            self.services.get_mut(data_info_id)?.find_mut(&self.hasher, register_id)?;
        let before = registration.memory_bytes();
        registration.take_displaced(connect_id);
        if registration.publisher.holder.connect_id != connect_id {
            self.share.replace(before, registration.memory_bytes());
            return None;
        }
        let Publisher { holder, precedence, .. } = *registration.publisher;
        let successor = registration.take_newest_displaced();
        if let Some((successor, _)) = &successor {
            self.sums.replace(data_info_id, Some(&registration.publisher), Some(successor));
            registration.publisher = Arc::clone(successor);
        }
        self.share.replace(before, registration.memory_bytes());
        if successor.is_none() {
            self.drop_registration(data_info_id, register_id);
        }
        Some(WithdrawnClaim { holder, precedence, successor })
    }

    /// Makes the inactive claim with this token active. It takes the stamp of the claim that it
    /// displaces, so that it keeps that rank among the connections.
    pub(super) fn activate(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        token: Token,
    ) -> Option<()> {
        let registration = self.services.get_mut(service)?.find_mut(&self.hasher, id)?;
        let connection = registration.claim_with(token)?.holder.connect_id;
        let (claim, _) = registration.take_displaced(connection)?;
        let claim = Arc::new(claim.restamped(registration.publisher.precedence.stamp));
        self.sums.replace(service, Some(&registration.publisher), Some(&claim));
        let other = std::mem::replace(&mut registration.publisher, claim);
        let other_token = std::mem::replace(&mut registration.last_token, token);
        registration.displace(other, other_token);
        Some(())
    }

    /// Records the token that the active claim was sent with.
    pub(super) fn record_sent(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
    ) {
        if let Some(registration) = self.find_mut(data_info_id, register_id) {
            registration.last_token = token;
        }
    }

    fn find_mut(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<&mut RegistrationClaims> {
        self.services.get_mut(data_info_id)?.find_mut(&self.hasher, register_id)
    }

    /// Moves all claims to a new incarnation of this session, with `rejoin`.
    pub(super) fn set_incarnation(
        &mut self,
        rejoin: impl Fn(&mut Arc<Publisher>),
        is_unconfirmed: impl Fn(Token) -> bool,
    ) {
        let services = self.services.values_mut();
        services.for_each(|service| service.set_incarnation(&rejoin, &is_unconfirmed));
        if let Some(count) = self.sums.slot_count() {
            self.sum_by_slot(count);
        }
    }

    /// Computes the digest of each slot, and maintains it from then on.
    pub(super) fn sum_by_slot(&mut self, count: SlotCount) {
        self.sums.reset(count);
        for id in self.index.starting_at(None) {
            let claims =
                self.services.get(id).into_iter().flat_map(ServiceRegistrations::publishers);
            claims.for_each(|it| self.sums.replace(id, None, Some(it)));
        }
    }

    /// The ring hashes of a slot. `None` on a standalone node.
    pub(super) fn hashes(&self, slot: Slot) -> Option<RangeInclusive<u64>> {
        Some(self.sums.slot_count()?.hashes(slot))
    }

    /// The digest of the active claims in a slot.
    pub(super) fn digest(&self, slot: Slot) -> ClaimDigest {
        let digest = self.sums.get(slot);
        if cfg!(debug_assertions)
            && let Some(count) = self.sums.slot_count()
        {
            let services =
                self.services_within(count.hashes(slot)).filter_map(|it| self.service(it));
            let scanned: ClaimDigest =
                services.flat_map(ServiceRegistrations::publishers).map(Arc::as_ref).collect();
            assert_eq!(digest, scanned, "the running sum of {slot:?} differs from its claims");
        }
        digest
    }

    /// Removes a registration with all its claims.
    pub(super) fn remove_all_claims(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) {
        let service = self.services.get(data_info_id);
        let Some(registration) = service.and_then(|service| service.get(&self.hasher, register_id))
        else {
            return;
        };
        let key = (register_id.clone(), data_info_id.clone());
        for publisher in registration.claims() {
            remove_from_index(&mut self.by_connection, publisher.holder.connect_id, &key);
        }
        self.drop_registration(data_info_id, register_id);
    }

    /// Removes a claim from the connection's index.
    pub(super) fn unindex_claim(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) {
        let key = (register_id.clone(), data_info_id.clone());
        remove_from_index(&mut self.by_connection, connect_id, &key);
    }

    /// Removes a connection from the index, and returns its claims.
    pub(super) fn take_claims(
        &mut self,
        connect_id: ConnectId,
    ) -> impl Iterator<Item = (RegisterId, DataInfoId)> + use<> {
        let claims = self.by_connection.remove(&connect_id);
        claims.unwrap_or_default().into_iter()
    }

    /// Adds a new registration.
    fn add(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Arc<Publisher>,
        token: Token,
        allowance: Allowance,
    ) -> Result<(), RefusalReason> {
        let services = self.services.len();
        let bytes = publisher.weight();
        let service = match self.services.entry(data_info_id.clone()) {
            Entry::Occupied(service) => {
                check_room(&mut self.share, allowance.bytes, bytes)?;
                service.into_mut()
            }
            Entry::Vacant(_) if services >= limits::SERVICES_PER_CORE_MAX => {
                return Err(RefusalReason::TooManyServices);
            }
            Entry::Vacant(entry) => {
                let data_info_id = entry.key().clone();
                let of_service = service_bytes(&data_info_id);
                check_room(&mut self.share, allowance.bytes, of_service + bytes)?;
                self.share.replace(0, of_service);
                self.index.add(&data_info_id);
                entry.insert(ServiceRegistrations::new(data_info_id))
            }
        };
        service.insert(&self.hasher, RegistrationClaims::new(Arc::clone(publisher), token));
        self.sums.replace(data_info_id, None, Some(publisher));
        self.count += 1;
        self.share.replace(0, bytes);
        Ok(())
    }

    fn index_claim(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> CountChange {
        let claims = self.by_connection.entry(connect_id).or_default();
        let key = (register_id.clone(), data_info_id.clone());
        match claims.replace(key) {
            None => CountChange::Added,
            Some(_) => CountChange::Unchanged,
        }
    }

    fn drop_registration(&mut self, data_info_id: &DataInfoId, register_id: &RegisterId) {
        let Some(service) = self.services.get_mut(data_info_id) else {
            return;
        };
        if let Some(registration) = service.remove(&self.hasher, register_id) {
            self.sums.replace(data_info_id, Some(&registration.publisher), None);
            self.count -= 1;
            self.share.replace(registration.memory_bytes(), 0);
        }
        if service.is_empty() {
            self.share.replace(service_bytes(data_info_id), 0);
            self.services.remove(data_info_id);
            self.index.remove(data_info_id);
        }
    }
}

fn remove_from_index(
    claims: &mut SeededMap<ConnectId, ClaimSet>,
    connect_id: ConnectId,
    key: &(RegisterId, DataInfoId),
) {
    if let Some(of_connection) = claims.get_mut(&connect_id) {
        of_connection.take(|it| it.cmp(key));
        if of_connection.is_empty() {
            claims.remove(&connect_id);
        }
    }
}

impl ClaimOutcome {
    fn active(count_change: CountChange, previous: Option<(Arc<Publisher>, Token)>) -> Self {
        Self { is_active: true, count_change, is_contested: false, previous }
    }
}
