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

mod accounts;
mod background;
mod ceiling;
mod condition;
mod disk;
mod gate;
mod life;
mod live;
pub mod manifest;
mod mark;
pub mod record;
pub mod replay;
mod seal;
pub mod segment;
mod shelf;
mod snapshot;
mod trouble;

use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Publisher;
use crate::model::version::{DatumVersion, Reservation, VersionClock};

use super::Effect;
use super::datums::DatumStore;
use super::report::Report;
use accounts::Accounts;
use background::Step;
use ceiling::Ceiling;
use condition::Condition;
pub use disk::{Failure, File, Lane, Operation};
use gate::{Gate, Turn};
pub use life::{Durability, Former, Life};
use live::Live;
use mark::Mark;
use record::Entry;
use seal::Seal;
use segment::Header;
use shelf::Shelf;
use snapshot::Snapshot;

/// The boot id of a journal that has a gap. It matches no real boot.
const IN_NO_START: [u8; 16] = [0; 16];

/// The journal of one shard.
#[derive(Debug)]
pub struct Journal {
    life: Life,
    /// The last boot of the machine in which nothing was missing.
    complete_in: [u8; 16],
    gate: Gate,
    ceiling: Ceiling,
    /// The segment that changes are appended to. `None` before the first one, and after a disk
    /// failure.
    live: Option<Live>,
    /// The deadline for writing the pending records.
    write_by: Option<Instant>,
    shelf: Shelf,
    accounts: Accounts,
    step: Option<Step>,
    synced_at: Instant,
    snapshot: Option<Snapshot>,
    /// A snapshot is due regardless of the size of the log.
    wants_snapshot: bool,
    mark: Mark,
    seal: Seal,
    reports: Vec<Report>,
    /// Bytes written so far.
    written_bytes: u64,
}

impl Journal {
    /// A journal that writes nothing.
    pub fn off() -> Self {
        let life = Life {
            durability: Durability::Off,
            cluster: 0,
            shard: 0,
            shards: 1,
            boot_id: [0; 16],
        };
        Self::new(life, Former::default(), DatumVersion::NOTHING_KNOWN)
    }

    /// Continues the log of earlier incarnations. `floor` is above all versions that they issued.
    pub fn new(life: Life, former: Former, floor: DatumVersion) -> Self {
        let is_off = life.durability == Durability::Off;
        let condition = if is_off {
            Condition::Off
        } else {
            Condition::Healthy
        };
        let first = Snapshot::of_first_segment(former.needs_snapshot);
        Self {
            complete_in: if former.has_gap {
                IN_NO_START
            } else {
                former.boot_id.unwrap_or(life.boot_id)
            },
            life,
            gate: Gate::new(condition, floor),
            ceiling: Ceiling::new(floor),
            live: None,
            write_by: None,
            mark: if former.has_gap {
                Mark::Set
            } else {
                Mark::None
            },
            accounts: Accounts::new(former.records),
            shelf: Shelf::of(former),
            step: None,
            synced_at: Instant::default(),
            snapshot: (!is_off).then_some(first),
            wants_snapshot: false,
            seal: Seal::Open,
            reports: Vec::new(),
            written_bytes: 0,
        }
    }

    /// Whether versions may be issued: the first ones are reserved, and any required snapshot is
    /// complete. A failed disk is not waited for.
    pub fn is_ready(&self) -> bool {
        let is_done = self.snapshot.as_ref().is_none_or(Snapshot::is_ready);
        is_done || self.gate.condition.is_failed()
    }

    /// Whether the journal has everything that was ever pushed. After a power loss it may not, and
    /// this carries over to later incarnations until the shard has recovered.
    pub(super) fn is_complete(&self) -> bool {
        self.complete_in == self.life.boot_id
    }

    /// Whether everything that was pushed survives a restart.
    pub fn remembers(&self) -> bool {
        self.life.durability != Durability::Off && self.is_complete()
    }

    /// Records that the shard has recovered what may have been missing, so the next start is a
    /// normal one.
    pub(super) fn be_complete(&mut self) {
        self.complete_in = self.life.boot_id;
        self.wants_snapshot = true;
    }

    /// Takes the reports since the last call.
    pub fn take_reports(&mut self) -> impl Iterator<Item = Report> {
        std::mem::take(&mut self.reports).into_iter()
    }

    /// The bytes written by this process.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The total size of the segments.
    pub fn disk_bytes(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map_or(0, Snapshot::bytes);
        self.shelf.bytes() + snapshot + self.live.as_ref().map_or(0, Live::len)
    }

    /// The size that a snapshot of all live publishers would have, without delta encoding.
    pub fn live_bytes(&self) -> u64 {
        self.accounts.bytes()
    }

    /// The bytes that no write has taken yet.
    pub fn pending_bytes(&self) -> usize {
        self.live.as_ref().map_or(0, Live::pending_bytes)
    }

    /// The version at which more should be reserved. Below it, versions may follow the clock. Above
    /// it they count up by one, because only half of the reserved range is left.
    pub(super) fn renew_at(&self) -> DatumVersion {
        match self.gate.condition {
            Condition::Off | Condition::Failed { .. } => DatumVersion::MAX,
            Condition::Healthy | Condition::Behind { .. } => self.ceiling.renew_at(),
        }
    }

    /// Whether this version may be pushed.
    pub(super) fn lets_through(&self, version: DatumVersion) -> bool {
        self.gate.lets_through(version)
    }

    /// Whether the changes of a turn may be sent.
    pub(super) fn is_gate_open(&self) -> bool {
        self.gate.is_open()
    }

    fn is_off(&self) -> bool {
        self.gate.condition == Condition::Off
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
        self.accounts.put(data_info_id, publisher, replaced);
        self.append(&Entry::put(data_info_id, publisher, version), version);
    }

    /// Counts a publisher without writing a record: it was replayed, or only its holder or
    /// application changed. The next snapshot includes it.
    pub(super) fn put_unseen(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        replaced: Option<&Publisher>,
    ) {
        if !self.is_off() {
            self.accounts.put(data_info_id, publisher, replaced);
        }
    }

    /// Records the removal of a publisher.
    pub(super) fn removed(
        &mut self,
        data_info_id: &DataInfoId,
        removed: &Publisher,
        version: DatumVersion,
    ) {
        self.discount(data_info_id, removed);
        self.gone(data_info_id, &removed.register_id, version);
    }

    /// Stops counting a publisher as live, without writing a record.
    pub(super) fn discount(&mut self, data_info_id: &DataInfoId, publisher: &Publisher) {
        if !self.is_off() {
            self.accounts.remove(data_info_id, publisher);
        }
    }

    /// Writes the removal record of a publisher that is not counted any more.
    pub(super) fn gone(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        version: DatumVersion,
    ) {
        self.append(&Entry::removed(data_info_id, register_id, version), version);
    }

    /// Voids all earlier records of a service. This does not mean that it is empty: other nodes
    /// have it.
    pub(super) fn forgotten(&mut self, data_info_id: &DataInfoId) {
        self.renewed(data_info_id, DatumVersion::NOTHING_KNOWN);
    }

    /// Records a new version of a datum whose publishers are unchanged.
    pub(super) fn renewed(&mut self, data_info_id: &DataInfoId, version: DatumVersion) {
        self.append(&Entry::empty(data_info_id, version), version);
    }

    #[inline]
    fn append(&mut self, entry: &Entry<'_>, version: DatumVersion) {
        if self.seal != Seal::Open && self.seal != Seal::Wanted {
            return;
        }
        if let Some(live) = &mut self.live {
            live.append(entry, version);
            self.accounts.on_record();
        }
    }

    /// Reserves more versions, unless a reservation is pending.
    pub(super) fn reserve(&mut self, reservation: Reservation) {
        if let (Some(live), false) = (&mut self.live, self.ceiling.is_rising()) {
            self.ceiling.raise(reservation, live);
        }
    }

    /// Emits the disk operations that are due, starting with the write that pushes wait for.
    /// Records that nothing waits for are batched a little longer.
    pub(super) fn work(
        &mut self,
        now: Now,
        datums: &DatumStore,
        versions: &VersionClock,
        is_waited_for: bool,
        out: &mut Vec<Effect>,
    ) {
        if self.is_off() {
            return;
        }
        self.accounts.check_if_few(datums);
        self.notice_delay(now.monotonic);
        self.write(now.monotonic, is_waited_for, out);
        self.rotate_if_due(now, versions);
        self.write(now.monotonic, is_waited_for, out);
        self.work_in_background(now.monotonic, datums, out);
    }

    /// When to call `poll`, unless an event comes first.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let write = match self.gate.turn() {
            Some(_) => None,
            None => self.write_due_at(),
        };
        [self.gate.next_timeout(), write, self.next_step_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// When to write pending records that nothing waits for: after a short delay, or at once if
    /// they are many or other work depends on them.
    fn write_due_at(&self) -> Option<Instant> {
        let live = self.live.as_ref()?;
        if self.seal == Seal::Wanted {
            return Some(Instant::default());
        }
        let is_due = live.pending_bytes() >= limits::JOURNAL_GATHER_BYTES
            || self.seal != Seal::Open
            || self.snapshot.is_some()
            || self.ceiling.is_rising();
        live.has_pending().then(|| match self.write_by {
            Some(at) if !is_due => at,
            _ => Instant::default(),
        })
    }

    fn write(&mut self, now: Instant, is_waited_for: bool, out: &mut Vec<Effect>) {
        if self.gate.turn().is_some() {
            return;
        }
        self.write_by = self.write_by.or(Some(now + limits::JOURNAL_GATHER_MAX));
        if !is_waited_for && self.write_due_at().is_none_or(|at| at > now) {
            return;
        }
        self.write_by = None;
        self.append_seal();
        let Some(live) = &mut self.live else {
            return;
        };
        if let Some((at, bytes)) = live.take_pending() {
            self.gate.begin(Turn {
                began: now,
                segment: live.segment(),
                end: live.len(),
                through: live.newest(),
                syncs: false,
            });
            let file = File::Segment(live.segment());
            out.push(in_turn(Operation::Write { file, at, bytes }));
        }
    }

    /// Handles a completed disk operation. `buffer` held the written bytes, and is reused.
    pub(super) fn on_done(
        &mut self,
        now: Now,
        lane: Lane,
        result: Result<(), Failure>,
        buffer: Vec<u8>,
        out: &mut Vec<Effect>,
    ) {
        let now = now.monotonic;
        match lane {
            Lane::Turn => {
                if let Some(live) = &mut self.live {
                    live.recycle(buffer);
                }
                let turn = self.gate.end();
                match result {
                    Ok(()) => self.on_written(now, turn, out),
                    Err(failure) => self.fail(now, failure),
                }
            }
            Lane::Background => self.on_step_ended(now, result),
        }
    }

    fn on_written(&mut self, now: Instant, turn: Turn, out: &mut Vec<Effect>) {
        if self.life.durability == Durability::Always && !turn.syncs {
            let file = File::Segment(turn.segment);
            out.push(in_turn(Operation::Sync { file }));
            self.gate.begin(Turn {
                syncs: true,
                ..turn
            });
            return;
        }
        let Some(live) = &mut self.live else {
            return;
        };
        if live.segment() == turn.segment {
            self.written_bytes += live.on_written(turn.end);
        } else {
            self.shelf.measure(turn.segment, turn.end);
        }
        self.gate.on_written(now, &turn);
        if turn.syncs {
            self.on_synced(now, turn.segment, turn.end);
        }
    }

    fn header(&self, segment: u64) -> Header {
        Header {
            cluster: self.life.cluster,
            shard: self.life.shard,
            segment,
            salt: self.shelf.salt(segment),
            boot_id: self.complete_in,
        }
    }
}

fn in_turn(operation: Operation) -> Effect {
    let lane = Lane::Turn;
    Effect::Disk { lane, operation }
}
