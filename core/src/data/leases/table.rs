//! What a shard knows of each lease besides its claim, and the order in which those that it serves are due.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::connections::{Admission, AdmissionError, SharedPermit};
use rollcall_cluster::deadlines::TimeLeft;
use rollcall_cluster::lease::{LeaseCall, LeaseDate, LeaseTimers, ReplicatedLease};
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::placeholder;
use rollcall_protocol::support::budget::{BudgetShare, MemoryBudget, RemovalAllowance};
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::bans::Bans;
use super::dates::LeaseDates;
use super::descriptions::Descriptions;
use super::expiry::RenewalConditions;
use crate::access::Caller;
use crate::access::cut_offs::LeaseClientId;
use crate::leases::{KnownDate, LeaseKey, first_timeout, has_login_of, terms_of};
use crate::limits;

pub(in crate::data) type TableKey = (DataInfoId, LeaseKey);

/// The latest time at which a write can have been read, in nanoseconds of this core's clock. That may be before its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WrittenAt(i128);

impl WrittenAt {
    pub(super) fn before(now: Instant, age: Duration) -> Self {
        Self(i128::from(now.0) - age.as_nanos().cast_signed())
    }

    /// When a date has reached the node that reports it.
    pub(super) fn of(now: Now, KnownDate { since_ms, .. }: KnownDate) -> Self {
        Self::before(now.monotonic, Duration::from_millis(now.wall_ms.saturating_sub(since_ms)))
    }

    pub(super) fn age(self, now: Instant) -> Duration {
        Duration::from_nanos((i128::from(now.0) - self.0).try_into().unwrap_or(0))
    }
}

#[derive(Debug)]
pub(in crate::data) struct Lease {
    /// The id of its claim.
    pub(super) id: RegisterId,
    /// `None` if it was rebuilt from a list, and its client has sent nothing since.
    pub(super) caller: Option<Caller>,
    pub(super) timers: LeaseTimers,
    pub(super) is_healthy: bool,
    /// When it becomes unhealthy or is removed.
    pub(super) deadline: Instant,
    /// When this owner has last received a request for it.
    pub(super) renewed_at: Option<Instant>,
    pub(super) written_at: WrittenAt,
    /// If an isolated node has held its latest write, the latest date before the held ones. They do not make each other stale.
    pub(super) held_over: Option<LeaseDate>,
    pub(super) descriptions: Descriptions,
    /// The loss of a node has postponed the deadline since then.
    pub(super) is_extended: bool,
    /// Its entry among the deadlines, if this shard serves it. A renewal leaves that early entry where it is.
    pub(super) scheduled_at: Option<Instant>,
    /// Counts its client, if this shard serves it.
    pub(super) permit: Option<Arc<SharedPermit>>,
    /// What a single node has charged for it.
    pub(super) charged_bytes: usize,
}

impl Lease {
    /// A lease whose timers start now.
    pub(super) fn new(now: Instant, id: RegisterId, timers: LeaseTimers, is_healthy: bool) -> Self {
        Self {
            id,
            caller: None,
            timers,
            is_healthy,
            deadline: now + first_timeout(timers, is_healthy),
            renewed_at: None,
            written_at: WrittenAt::before(now, Duration::ZERO),
            held_over: None,
            descriptions: Descriptions::default(),
            is_extended: false,
            scheduled_at: None,
            permit: None,
            charged_bytes: 0,
        }
    }

    /// The same for a lease of which only the claim is left.
    pub(super) fn of_claim(now: Instant, claim: &Publisher) -> Self {
        let (id, terms) = (claim.register_id.clone(), terms_of(claim));
        let lease = Self::new(now, id, terms.timers, terms.is_healthy);
        Self { descriptions: Descriptions::of(claim), ..lease }
    }

    pub(in crate::data) fn of_replica(
        now: Instant,
        id: &RegisterId,
        sent: ReplicatedLease,
    ) -> Self {
        let ReplicatedLease { caller, timers, is_healthy, earlier, left, age, held_over } = sent;
        let (deadline, descriptions) = (left.deadline(now), Descriptions::after(earlier));
        let written_at = WrittenAt::before(now, age);
        let lease = Self::new(now, id.clone(), timers, is_healthy);
        Self { caller, deadline, descriptions, written_at, held_over, ..lease }
    }

    /// What a replica needs beside the claim.
    pub(in crate::data) fn export(&self, now: Instant) -> ReplicatedLease {
        let (caller, earlier) = (self.caller.clone(), self.descriptions.earlier.clone());
        let Self { timers, is_healthy, deadline, held_over, written_at, .. } = *self;
        let (left, age) = (TimeLeft::until(deadline, now), written_at.age(now));
        ReplicatedLease { caller, timers, is_healthy, earlier, left, age, held_over }
    }

    pub(super) fn extend_to(&mut self, deadline: Instant) {
        self.deadline = self.deadline.max(deadline);
    }
}

/// The leases that a shard serves or replicates.
#[derive(Debug)]
pub(in crate::data) struct LeaseTable {
    pub(super) leases: SeededMap<TableKey, Box<Lease>>,
    /// One entry for each lease that this shard serves.
    pub(in crate::data) deadlines: BTreeSet<(Instant, TableKey)>,
    /// The leases of certificates that have a login. Their ids do not show the key that their client may use next.
    with_logins: BTreeMap<DataInfoId, BTreeSet<LeaseKey>>,
    pub(in crate::data) dates: LeaseDates,
    pub(in crate::data) conditions: RenewalConditions,
    pub(super) admission: Option<Arc<Admission>>,
    /// A cluster node charges its leases with all else that it stores.
    pub(in crate::data) share: Option<BudgetShare>,
    pub(in crate::data) bans: Bans,
}

impl LeaseTable {
    pub(in crate::data) fn new(seed: Seed) -> Self {
        Self {
            leases: seed.map(),
            deadlines: BTreeSet::new(),
            with_logins: BTreeMap::new(),
            dates: LeaseDates::default(),
            conditions: RenewalConditions::default(),
            admission: None,
            share: None,
            bans: Bans::default(),
        }
    }

    pub(in crate::data) fn set_budget(&mut self, memory: &Arc<MemoryBudget>) {
        self.share = Some(memory.share());
        self.dates.allowance = RemovalAllowance::new(memory);
    }

    pub(in crate::data) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The memory of the leases, without their claims.
    pub(in crate::data) fn bytes(&self) -> usize {
        self.leases.len() * limits::LEASE_BYTES
    }

    pub(in crate::data) fn get(&self, key: &TableKey) -> Option<&Lease> {
        self.leases.get(key).map(Box::as_ref)
    }

    /// After a change that brings the deadline forward, [`Self::schedule`] must follow.
    pub(super) fn get_mut(&mut self, key: &TableKey) -> Option<&mut Lease> {
        self.leases.get_mut(key).map(Box::as_mut)
    }

    pub(in crate::data) fn caller_of(&self, key: &TableKey) -> Option<&Caller> {
        self.get(key)?.caller.as_ref()
    }

    /// The lease that the sender of a call has registered with a certificate, before its key existed.
    pub(super) fn find_by_login(&self, call: &LeaseCall) -> Option<TableKey> {
        let (unscoped, keys) = (call.unscoped_id.as_ref()?, self.with_logins.get(&call.service)?);
        let is_same = |key: &&LeaseKey| key.matches(&unscoped.scoped_to(key.0.owner()));
        let mut keys = keys.iter().filter(is_same).map(|key| (call.service.clone(), key.clone()));
        keys.find(|key| has_login_of(self.caller_of(key), &call.caller))
    }

    /// Counts the client of a lease toward the limits of the node and of its address.
    pub(super) fn count_client(
        &self,
        service: &DataInfoId,
        claim: &Publisher,
        lease: &mut Lease,
    ) -> Result<(), AdmissionError> {
        // One address sends the placeholders of all hosts.
        let is_importer = |it: &Caller| it.is_operator || it.user() == placeholder::KEY;
        let is_import = placeholder::name_in(&lease.id).is_some()
            && lease.caller.as_ref().is_none_or(is_importer);
        if let Some(admission) = self.admission.as_ref().filter(|_| !is_import) {
            let (client, address) =
                (LeaseClientId::of(service, claim), SocketAddr::from(claim.address));
            lease.permit = Some(SharedPermit::acquire(admission, client.0, address.ip())?);
        }
        Ok(())
    }

    /// Serves a lease that another process has accepted. If its address is over its limit, it stays uncounted.
    pub(super) fn inherit(&mut self, key: &TableKey, claim: &Publisher, mut lease: Lease) {
        let _ = self.count_client(&key.0, claim, &mut lease);
        self.serve(key, lease);
    }

    /// Adds a lease and times it. It keeps the entry of the one that it replaces, if that is early enough.
    pub(super) fn serve(&mut self, key: &TableKey, mut lease: Lease) {
        lease.scheduled_at = self.get_mut(key).and_then(|it| it.scheduled_at.take());
        self.insert(key.clone(), lease);
        self.schedule(key);
    }

    /// Adds a lease, in place of the one with this key.
    pub(in crate::data) fn insert(&mut self, key: TableKey, lease: Lease) {
        self.remove(&key);
        if lease.caller.as_ref().is_some_and(|it| it.principal.is_some() && it.login.is_some()) {
            self.with_logins.entry(key.0.clone()).or_default().insert(key.1.clone());
        }
        self.share.iter_mut().for_each(|share| share.replace(0, lease.charged_bytes));
        self.leases.insert(key, Box::new(lease));
    }

    pub(super) fn remove(&mut self, key: &TableKey) {
        self.stop_serving(key);
        let Some(lease) = self.leases.remove(key) else {
            return;
        };
        if self.with_logins.get_mut(&key.0).is_some_and(|it| it.remove(&key.1) && it.is_empty()) {
            self.with_logins.remove(&key.0);
        }
        self.share.iter_mut().for_each(|share| share.replace(lease.charged_bytes, 0));
        if self.leases.capacity() / 8 > self.leases.len().max(1_024) {
            self.leases.shrink_to(2 * self.leases.len());
        }
    }

    /// Makes sure that a lease is examined by its deadline.
    pub(super) fn schedule(&mut self, key: &TableKey) {
        if let Some(lease) = self.leases.get_mut(key)
            && lease.scheduled_at.is_none_or(|at| lease.deadline < at)
        {
            if let Some(at) = lease.scheduled_at.replace(lease.deadline) {
                self.deadlines.remove(&(at, key.clone()));
            }
            self.deadlines.insert((lease.deadline, key.clone()));
        }
    }

    pub(super) fn stop_serving(&mut self, key: &TableKey) {
        if let Some(lease) = self.leases.get_mut(key)
            && let Some(at) = lease.scheduled_at.take()
        {
            lease.permit = None;
            self.deadlines.remove(&(at, key.clone()));
        }
    }

    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        let due_at = self.deadlines.first().map(|&(at, _)| self.conditions.due_at(at));
        earliest([due_at, self.dates.next_timeout()])
    }

    /// Takes a lease whose entry is due. It must be scheduled again, or removed.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<TableKey> {
        self.deadlines.first().filter(|&&(at, _)| self.conditions.due_at(at) <= now)?;
        let (_, key) = self.deadlines.pop_first()?;
        self.leases.get_mut(&key)?.scheduled_at = None;
        Some(key)
    }

    /// Drops the lease whose claim with this id has left the shard.
    pub(in crate::data) fn on_claim_removed(&mut self, service: &DataInfoId, id: &RegisterId) {
        let key = key_of(service, id);
        if self.get(&key).is_some_and(|lease| lease.id == *id) {
            self.remove(&key);
        }
    }

    /// Checks that exactly the leases with these claims are served. For the simulator and tests.
    pub(in crate::data) fn check_served<'a>(
        &self,
        claims: impl Iterator<Item = (&'a DataInfoId, &'a RegisterId)>,
    ) -> Result<(), String> {
        let mut served = BTreeSet::new();
        for (service, id) in claims {
            let key = key_of(service, id);
            let lease = self.get(&key).filter(|lease| lease.id == *id);
            let is_timed =
                |lease: &Lease| lease.scheduled_at.is_some_and(|at| at <= lease.deadline);
            if !lease.is_some_and(is_timed) || !served.insert(key) {
                return Err(format!("the lease {id} of {service} has no timer of its own"));
            }
        }
        let unserved = self.deadlines.iter().find(|(_, key)| !served.contains(key));
        unserved.map_or(Ok(()), |(_, key)| Err(format!("{key:?} has a timer, but is not served")))
    }
}

pub(in crate::data) fn key_of(service: &DataInfoId, id: &RegisterId) -> TableKey {
    (service.clone(), LeaseKey::of(id))
}
