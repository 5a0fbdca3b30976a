//! The state of a data shard, which `Data` lends to its handlers.

use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory::{self, PublisherTotals};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::model::version::{DatumVersion, VersionClock};
use rollcall_protocol::support::budget::RemovalAllowance;
use rollcall_protocol::support::tables::Seed;

use super::capacity::ShardCapacity;
use super::claim_sums::ClaimSums;
use super::deregistered::RecentDeregistrations;
use super::history::ShardHistory;
use super::journal::Journal;
use super::leases::LeaseTable;
use super::memory::GrownPublishers;
use super::outbox::SessionOutbox;
use super::persistent::PersistentInstances;
use super::pinned::PinnedDatums;
use super::recent_changes::RecentChanges;
use super::retention::Retention;
use super::retention::empty_datums::EmptyDatums;
use super::retention::protection::ListProtection;
use super::store::DatumStore;

/// The state that a shard has both on a single node and in a cluster.
#[derive(Debug)]
pub(super) struct ShardState {
    pub(super) datums: DatumStore,
    pub(super) sums: ClaimSums,
    pub(super) versions: VersionClock,
    pub(super) recent_changes: RecentChanges,
    pub(super) outbox: SessionOutbox,
    pub(super) tombstones: Tombstones,
    /// The publishers that were removed before the restart. Their clients may have started again at version one, so
    /// they count only against the earlier claims in a resync.
    pub(super) replayed_removals: Option<Box<Tombstones>>,
    pub(super) deregistered: RecentDeregistrations,
    pub(super) empty_datums: EmptyDatums,
    pub(super) protection: ListProtection,
    pub(super) retention: Retention,
    pub(super) persistent: PersistentInstances,
    pub(super) leases: LeaseTable,
    /// `None` unless pushes are stopped.
    pub(super) pinned: Option<Box<PinnedDatums>>,
    /// The number and size of the listed publishers.
    pub(super) stored: PublisherTotals,
    pub(super) capacity: ShardCapacity,
    pub(super) grown: GrownPublishers,
    pub(super) journal: Journal,
    pub(super) history: ShardHistory,
    pub(super) stats: Stats,
}

impl ShardState {
    pub(super) fn new(seed: Seed, floor: DatumVersion, journal: Journal) -> Self {
        Self {
            datums: DatumStore::new(seed),
            sums: ClaimSums::new(seed),
            versions: VersionClock::new(floor, 0),
            recent_changes: RecentChanges::default(),
            outbox: SessionOutbox::default(),
            tombstones: Tombstones::new(seed, RemovalAllowance::default()),
            replayed_removals: None,
            deregistered: RecentDeregistrations::default(),
            empty_datums: EmptyDatums::default(),
            protection: ListProtection::default(),
            retention: Retention::default(),
            persistent: PersistentInstances::default(),
            leases: LeaseTable::new(seed),
            pinned: None,
            stored: PublisherTotals::default(),
            capacity: ShardCapacity::default(),
            grown: GrownPublishers::new(),
            journal,
            history: ShardHistory::default(),
            stats: Stats::default(),
        }
    }

    /// Makes `stored` count names, which no session counts for the publishers of other nodes.
    pub(super) fn count_names(&mut self) {
        self.stored = PublisherTotals::with_names();
        for (_, datum) in self.datums.iter() {
            self.stored.add(datum.publishers());
        }
    }

    /// The memory of the lists that a cluster node owns or replicates. Empty lists and tombstones
    /// have a limit of their own, so a removal always makes room.
    pub(super) fn stored_bytes(&self) -> usize {
        let (empty, empty_name_bytes) = self.empty_datums.totals();
        let services = self.datums.len().saturating_sub(empty) * memory::SERVICE_BYTES;
        let names = self.datums.name_bytes().saturating_sub(empty_name_bytes);
        let publishers = self.stored.record_bytes() + self.stored.list_entry_bytes();
        services + names + publishers + self.leases.bytes()
    }

    /// Whether exactly this claim is listed, and not merely held.
    pub(super) fn is_listed(&self, service: &DataInfoId, claim: &Publisher) -> bool {
        let datum = self.datums.get(service);
        datum.is_some_and(|it| it.find(&claim.register_id) == Some(claim) && it.has_claim(claim))
    }

    /// Whether a service may be unknown only because its version was evicted.
    pub(super) fn may_have_evicted(&self, now: Instant, service: &DataInfoId) -> bool {
        self.empty_datums.may_have_evicted(now, service)
            && self.datums.get(service).is_none_or(|it| it.was_never_published())
    }

    /// Drops a datum that existed only for hidden claims or for interested sessions. If it was
    /// ever published, schedules its expiry instead.
    pub(super) fn release_if_unused(&mut self, now: Instant, data_info_id: &DataInfoId) {
        let Some(datum) = self.datums.get(data_info_id) else {
            return;
        };
        if datum.was_never_published() && datum.is_unused() {
            self.cancel_expiry(data_info_id);
            self.datums.remove(data_info_id);
        } else if datum.expires_at.is_none() {
            self.schedule_expiry(now, data_info_id);
        }
    }

    /// If the datum is empty, restarts the period for which its version is remembered.
    pub(super) fn schedule_expiry(&mut self, now: Instant, data_info_id: &DataInfoId) {
        if let Some(datum) = self.datums.get_mut(data_info_id) {
            self.empty_datums.schedule(now, data_info_id, datum);
        }
    }

    pub(super) fn cancel_expiry(&mut self, data_info_id: &DataInfoId) {
        if let Some(datum) = self.datums.get_mut(data_info_id) {
            self.empty_datums.cancel(data_info_id, datum);
        }
    }
}
