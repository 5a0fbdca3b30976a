//! The write-ahead log of a shard, so that no subscriber gets a shorter list after a restart. It
//! records each change of a datum, and the limit of the versions that the shard may issue.
//!
//! ```text
//! change ──► record in `pending`     one write per turn, one in flight; later changes go with the next
//!            write done ──► pushes   a push reveals nothing that a crash could lose; acks never wait
//!            fsync per interval      bounds what a power loss can lose; also persists version limits
//! log > 2 x live ──► snapshot        new segment, all datums in slices, new manifest, old segments removed
//! disk fails ──► pushes continue     nothing written is valid until a retried snapshot completes
//! ```
//!
//! The journal only decides and encodes. The caller performs its disk operations.

mod active_segment;
mod background;
mod disk_speed;
mod failure;
mod gap_marker;
mod gate;
mod health;
pub mod manifest;
mod options;
pub mod record;
pub mod replay;
mod seal;
pub mod segment;
mod segment_set;
mod snapshot;
mod usage;
mod version_limit;

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_cluster::lease::LeaseDate;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::disk::{DiskFailure, DiskOperation, DiskQueue, JournalFile};
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::{DatumVersion, Reservation, VersionClock};

use super::Effect;
use super::report::DataReport;
use super::store::DatumStore;
use crate::leases::KnownDate;
use crate::limits;
use active_segment::ActiveSegment;
use background::JournalTask;
use disk_speed::DiskSpeed;
use gap_marker::GapMarker;
use gate::{InFlightWrite, PushGate};
use health::JournalHealth;
pub use options::{Durability, ExistingLog, JournalOptions};
use record::JournalEntry;
use seal::Seal;
use segment::SegmentHeader;
use segment_set::SegmentSet;
use snapshot::JournalSnapshot;
use usage::JournalUsage;
use version_limit::VersionLimit;

/// The boot id of a journal that has a gap. It matches no real boot.
const NO_BOOT_ID: [u8; 16] = [0; 16];

/// The journal of one shard.
#[derive(Debug)]
pub struct Journal {
    options: JournalOptions,
    /// The last boot of the machine in which nothing was missing.
    complete_in_boot: [u8; 16],
    gate: PushGate,
    speed: DiskSpeed,
    version_limit: VersionLimit,
    /// The segment that changes are appended to. `None` before the first one, and after a disk
    /// failure.
    active: Option<ActiveSegment>,
    /// The deadline for writing the pending records.
    write_by: Option<Instant>,
    /// The shard is in a cluster, where a replica normally has each acknowledged change too.
    is_in_cluster: bool,
    segments: SegmentSet,
    usage: JournalUsage,
    task: Option<JournalTask>,
    synced_at: Instant,
    snapshot: Option<JournalSnapshot>,
    /// A snapshot is due regardless of the size of the log.
    wants_snapshot: bool,
    gap_marker: GapMarker,
    seal: Seal,
    reports: Vec<DataReport>,
    /// The latest date of the leases in each slot. Each new segment starts with them.
    lease_dates: BTreeMap<u64, KnownDate>,
    /// Bytes written so far.
    written_bytes: u64,
}

impl Journal {
    /// A journal that writes nothing.
    pub fn off() -> Self {
        let options = JournalOptions {
            durability: Durability::Off,
            cluster: 0,
            shard: 0,
            shards: 1,
            boot_id: [0; 16],
        };
        Self::new(options, ExistingLog::default(), DatumVersion::UNKNOWN)
    }

    /// Continues the log of earlier incarnations. `floor` is above all versions that they issued.
    pub fn new(options: JournalOptions, existing: ExistingLog, floor: DatumVersion) -> Self {
        let is_off = options.durability == Durability::Off;
        let health = if is_off { JournalHealth::Off } else { JournalHealth::Healthy };
        let first = JournalSnapshot::of_first_segment(existing.needs_snapshot);
        Self {
            complete_in_boot: if existing.has_gap {
                NO_BOOT_ID
            } else {
                existing.boot_id.unwrap_or(options.boot_id)
            },
            options,
            gate: PushGate::new(health, floor),
            speed: DiskSpeed::default(),
            version_limit: VersionLimit::new(floor),
            active: None,
            write_by: None,
            is_in_cluster: false,
            gap_marker: if existing.has_gap { GapMarker::Set } else { GapMarker::None },
            usage: JournalUsage::new(existing.records),
            segments: SegmentSet::new(existing),
            task: None,
            synced_at: Instant::default(),
            snapshot: (!is_off).then_some(first),
            wants_snapshot: false,
            seal: Seal::Open,
            reports: Vec::new(),
            lease_dates: BTreeMap::new(),
            written_bytes: 0,
        }
    }

    /// Sets how long pushes wait for one write before they go out without it.
    #[must_use]
    pub fn with_push_wait(mut self, wait_max: Duration) -> Self {
        self.gate.wait_max = wait_max;
        self
    }

    /// Whether versions may be issued: the first ones are reserved, and any required snapshot is
    /// complete. A failed disk is not waited for.
    pub fn is_ready(&self) -> bool {
        let is_done = self.snapshot.as_ref().is_none_or(JournalSnapshot::is_ready);
        is_done || self.gate.health.is_failed()
    }

    /// Whether the journal has everything that was ever pushed. After a power loss it may not, and
    /// this carries over to later incarnations until the shard has recovered.
    pub(super) fn is_complete(&self) -> bool {
        self.complete_in_boot == self.options.boot_id
    }

    /// Whether the replayed journal may lack more than its last changes, because it was damaged or
    /// writes had failed. A high version of a list then does not prove that the list is whole.
    pub(super) fn has_gap(&self) -> bool {
        !self.is_complete() && self.complete_in_boot == NO_BOOT_ID
    }

    /// Whether the shard starts with the lists of its previous incarnation. Even an incomplete
    /// journal may be the best copy in the cluster.
    pub fn restores_lists(&self) -> bool {
        self.options.durability != Durability::Off
    }

    /// Whether everything that was pushed survives a restart.
    pub fn survives_restart(&self) -> bool {
        self.restores_lists() && self.is_complete()
    }

    /// Records that the shard has recovered what may have been missing, so the next start is a
    /// normal one.
    pub(super) fn mark_complete(&mut self) {
        self.complete_in_boot = self.options.boot_id;
        self.wants_snapshot = true;
    }

    /// Lengthens the batches of the records that no push waits for.
    pub(super) fn enter_cluster(&mut self) {
        self.is_in_cluster = true;
    }

    /// Takes the reports since the last call.
    pub fn take_reports(&mut self) -> impl Iterator<Item = DataReport> {
        std::mem::take(&mut self.reports).into_iter()
    }

    /// The bytes written by this process.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The total size of the segments.
    pub fn disk_bytes(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map_or(0, JournalSnapshot::bytes);
        self.segments.bytes() + snapshot + self.active.as_ref().map_or(0, ActiveSegment::len)
    }

    /// The size that a snapshot of all live publishers would have, without delta encoding.
    pub fn live_bytes(&self) -> u64 {
        self.usage.bytes()
    }

    /// The bytes that no write has taken yet.
    pub fn pending_bytes(&self) -> usize {
        self.active.as_ref().map_or(0, ActiveSegment::pending_bytes)
    }

    /// The bytes that a crash of the process would lose.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        let active = self.active.as_ref();
        active.map_or(0, ActiveSegment::unwritten_bytes)
    }

    /// The version at which more should be reserved. Below it, versions may follow the clock. Above
    /// it they count up by one, because only half of the reserved range is left.
    pub(super) fn renew_at(&self) -> DatumVersion {
        match self.gate.health {
            JournalHealth::Off | JournalHealth::Failed { .. } => DatumVersion::MAX,
            JournalHealth::Healthy | JournalHealth::Slow { .. } => self.version_limit.renew_at(),
        }
    }

    /// Whether this version may be pushed.
    pub(super) fn may_push(&self, version: DatumVersion) -> bool {
        self.gate.may_push(version)
    }

    /// Holds back all lists until the records so far are written. Replicated records can have
    /// versions below those that are written already.
    pub(super) fn hold_lists_until_written(&mut self) {
        let has_pending = self.active.as_ref().is_some_and(ActiveSegment::has_pending);
        self.gate.await_writes(has_pending);
    }

    /// Whether the changes of a turn may be sent.
    pub(super) fn is_gate_open(&self) -> bool {
        self.gate.is_open()
    }

    fn is_off(&self) -> bool {
        self.gate.health == JournalHealth::Off
    }

    /// Records a publisher that was added or that replaces another.
    #[inline]
    pub(super) fn put(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        replaced: Option<&Publisher>,
        version: DatumVersion,
    ) {
        if self.is_off() {
            return;
        }
        self.usage.put(data_info_id, publisher, replaced);
        self.append(&JournalEntry::put(data_info_id, publisher, version), version);
    }

    /// Counts a publisher without writing a record: it was replayed, or only its holder or
    /// application changed. The next snapshot includes it.
    pub(super) fn count_unlogged(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        replaced: Option<&Publisher>,
    ) {
        if !self.is_off() {
            self.usage.put(data_info_id, publisher, replaced);
        }
    }

    /// Records the removal of a publisher.
    pub(super) fn remove(
        &mut self,
        data_info_id: &DataInfoId,
        removed: &Publisher,
        version: DatumVersion,
    ) {
        self.uncount(data_info_id, removed);
        self.append_removal(data_info_id, &removed.register_id, version);
    }

    /// Stops counting a publisher as live, without writing a record.
    pub(super) fn uncount(&mut self, data_info_id: &DataInfoId, publisher: &Publisher) {
        if !self.is_off() {
            self.usage.remove(data_info_id, publisher);
        }
    }

    /// Writes the removal record of a publisher that is not counted any more.
    pub(super) fn append_removal(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        version: DatumVersion,
    ) {
        self.count_gone(data_info_id.len() + register_id.text_bytes() + memory::REMOVAL_BYTES);
        self.append(&JournalEntry::removed(data_info_id, register_id, version), version);
    }

    /// Counts memory that a replay would need for publishers or services that are gone.
    pub(super) fn count_gone(&mut self, bytes: usize) {
        self.usage.gone_bytes += bytes as u64;
    }

    /// Asks for a snapshot if that memory is out of proportion to a table of removals.
    pub(super) fn limit_gone(&mut self, table_bytes_max: usize) {
        if self.usage.has_too_many_gone(table_bytes_max as u64) && !self.is_off() {
            self.usage.gone_bytes = 0;
            self.wants_snapshot = true;
        }
    }

    /// Voids all earlier records of a service. This does not mean that it is empty: other nodes
    /// have it.
    pub(super) fn drop_service(&mut self, data_info_id: &DataInfoId) {
        self.append_version(data_info_id, DatumVersion::UNKNOWN);
    }

    /// Records a new version of a datum whose publishers are unchanged.
    pub(super) fn append_version(&mut self, data_info_id: &DataInfoId, version: DatumVersion) {
        self.append(&JournalEntry::empty(data_info_id, version), version);
    }

    /// Takes a date that was replayed.
    pub(super) fn restore_lease_date(&mut self, slot_start: u64, known: KnownDate) {
        self.lease_dates.insert(slot_start, known);
    }

    /// Records that the journal has all writes of leases in a slot up to this date.
    #[inline]
    pub(super) fn raise_lease_date(&mut self, now_ms: u64, slot_start: u64, date: LeaseDate) {
        if date > self.lease_dates.get(&slot_start).map_or(LeaseDate::LOWEST, |it| it.date) {
            let known = KnownDate { date, since_ms: now_ms };
            self.lease_dates.insert(slot_start, known);
            self.append(&JournalEntry::LeaseDate { slot_start, known }, DatumVersion::UNKNOWN);
        }
    }

    /// Voids the date of a slot.
    pub(super) fn drop_lease_date(&mut self, slot_start: u64) {
        if self.lease_dates.remove(&slot_start).is_some() {
            let known = KnownDate::default();
            self.append(&JournalEntry::LeaseDate { slot_start, known }, DatumVersion::UNKNOWN);
        }
    }

    #[inline]
    fn append(&mut self, entry: &JournalEntry<'_>, version: DatumVersion) {
        if self.seal != Seal::Open && self.seal != Seal::Requested {
            return;
        }
        if let Some(active) = &mut self.active {
            active.append(entry, version);
            self.usage.on_record();
        }
    }

    /// Reserves more versions, unless a reservation is pending.
    pub(super) fn reserve(&mut self, reservation: Reservation) {
        if let (Some(active), false) = (&mut self.active, self.version_limit.is_pending()) {
            self.version_limit.raise(reservation, active);
        }
    }

    /// Like [`Self::reserve`], when no change asks for it. Nothing may follow the seal.
    pub(super) fn renew_reservation(&mut self, reservation: Reservation) {
        if self.seal == Seal::Open && !self.gate.health.is_failed() {
            self.reserve(reservation);
        }
    }

    /// How long a record may wait for its fsync, or `None` if nothing is written.
    pub(super) fn sync_interval(&self) -> Option<Duration> {
        match self.options.durability {
            Durability::Off => None,
            Durability::Interval(interval) => Some(interval),
            Durability::Always => Some(Duration::ZERO),
        }
    }

    /// Emits the disk operations that are due, starting with the write that pushes wait for.
    /// Records that nothing waits for are batched a little longer.
    pub(super) fn poll(
        &mut self,
        now: Now,
        datums: &DatumStore,
        versions: &VersionClock,
        has_waiters: bool,
        out: &mut Vec<Effect>,
    ) {
        if self.is_off() {
            return;
        }
        self.usage.check_if_small(datums);
        self.check_latency(now.monotonic);
        self.write(now.monotonic, has_waiters, out);
        self.rotate_if_due(now, versions);
        self.write(now.monotonic, has_waiters, out);
        self.poll_background(now.monotonic, datums, out);
    }

    /// When to call `poll`, unless an event comes first.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let write = match self.gate.in_flight() {
            Some(_) => None,
            None => self.write_due_at(),
        };
        earliest([self.gate.next_timeout(), self.speed.next_timeout(), write, self.next_task_at()])
    }

    /// When to write pending records that nothing waits for: after a short delay, or at once if
    /// they are many or other work depends on them.
    fn write_due_at(&self) -> Option<Instant> {
        let active = self.active.as_ref()?;
        if self.seal == Seal::Requested {
            return Some(Instant::default());
        }
        let is_due = active.pending_bytes() >= limits::JOURNAL_GATHER_BYTES
            || self.seal != Seal::Open
            || self.snapshot.is_some()
            || self.version_limit.is_pending();
        active.has_pending().then(|| match self.write_by {
            Some(at) if !is_due => at,
            _ => Instant::default(),
        })
    }

    fn batch_ends_at(&self, now: Instant) -> Instant {
        if self.is_in_cluster {
            now.next_multiple_of(limits::CLUSTER_BATCH_PERIOD)
        } else {
            now + limits::JOURNAL_GATHER_MAX
        }
    }

    fn write(&mut self, now: Instant, has_waiters: bool, out: &mut Vec<Effect>) {
        if self.gate.in_flight().is_some() {
            return;
        }
        self.write_by = self.write_by.or_else(|| Some(self.batch_ends_at(now)));
        if !has_waiters && self.write_due_at().is_none_or(|at| at > now) {
            return;
        }
        self.write_by = None;
        self.append_seal();
        let Some(active) = &mut self.active else {
            return;
        };
        if let Some((at, bytes)) = active.take_pending() {
            if !self.gate.health.is_failed() {
                self.speed.begin(now, bytes.len());
            }
            self.gate.begin(InFlightWrite {
                started_at: now,
                segment: active.segment(),
                end: active.len(),
                through: active.newest(),
                is_syncing: false,
            });
            let file = JournalFile::Segment(active.segment());
            out.push(foreground(DiskOperation::Write { file, at, bytes }));
        }
    }

    /// Handles a completed disk operation. `buffer` held the written bytes, and is reused.
    pub(super) fn on_done(
        &mut self,
        now: Now,
        queue: DiskQueue,
        result: Result<(), DiskFailure>,
        buffer: Vec<u8>,
        out: &mut Vec<Effect>,
    ) {
        let now = now.monotonic;
        match queue {
            DiskQueue::Foreground => {
                if let Some(active) = &mut self.active {
                    active.recycle(buffer);
                }
                let write = self.gate.end();
                match result {
                    Ok(()) => self.on_written(now, write, out),
                    Err(failure) => self.fail(now, failure),
                }
            }
            DiskQueue::Background => self.on_task_ended(now, result),
        }
    }

    fn on_written(&mut self, now: Instant, write: InFlightWrite, out: &mut Vec<Effect>) {
        if self.options.durability == Durability::Always && !write.is_syncing {
            let file = JournalFile::Segment(write.segment);
            out.push(foreground(DiskOperation::Sync { file }));
            self.gate.begin(InFlightWrite { is_syncing: true, ..write });
            return;
        }
        self.reports.extend(self.speed.end(now));
        let Some(active) = &mut self.active else {
            return;
        };
        if active.segment() == write.segment {
            self.written_bytes += active.on_written(write.end);
        } else {
            self.segments.set_size(write.segment, write.end);
        }
        self.gate.on_written(now, &write);
        if write.is_syncing {
            self.on_synced(now, write.segment, write.end);
        }
    }

    fn header(&self, segment: u64) -> SegmentHeader {
        SegmentHeader {
            cluster: self.options.cluster,
            shard: self.options.shard,
            segment,
            salt: self.segments.salt(segment),
            boot_id: self.complete_in_boot,
        }
    }
}

fn foreground(operation: DiskOperation) -> Effect {
    let queue = DiskQueue::Foreground;
    Effect::Disk { queue, operation }
}
