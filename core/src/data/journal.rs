//! What a shard writes down so that a restart shows nobody a shorter list: each change of its datums, and the versions it may give.
//!
//! ```text
//! change ──► record in `pending`        one write a turn, while none is under way: what arrives meanwhile goes with the next
//!            write done ──► pushes      a push shows nothing that a crash could lose; an answer never waits
//!            sync, every interval       what a power cut could lose; and ceilings, below which versions are given
//! log > 2 x live ──► snapshot           new segment for changes, all datums in slices, manifest, old segments gone
//! a disk that fails ──► pushes go on    nothing that is written counts until a fresh snapshot, tried again and again, is complete
//! ```
//!
//! It decides and encodes; the disk is whoever performs its operations.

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

/// The start of the machine in which a journal was complete that has a gap.
const IN_NO_START: [u8; 16] = [0; 16];

/// The journal of one shard.
#[derive(Debug)]
pub struct Journal {
    life: Life,
    /// The last start of the machine in which nothing was missing.
    complete_in: [u8; 16],
    gate: Gate,
    ceiling: Ceiling,
    /// The segment that changes are appended to, unless the disk fails.
    live: Option<Live>,
    /// When what is pending is written at the latest.
    write_by: Option<Instant>,
    shelf: Shelf,
    accounts: Accounts,
    step: Option<Step>,
    synced_at: Instant,
    snapshot: Option<Snapshot>,
    /// A snapshot is due whatever the log has come to.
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

    /// A journal that goes on behind what former lives left; `floor` is above all versions they gave.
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

    /// Whether versions may be given: the first are reserved, and if it needs a snapshot, that is complete. A disk that fails is not
    /// waited for.
    pub fn is_ready(&self) -> bool {
        let is_done = self.snapshot.as_ref().is_none_or(Snapshot::is_ready);
        is_done || self.gate.condition.is_failed()
    }

    /// Whether it lacks nothing that was ever shown. After a loss of power it may, and so do later lives until that is made up for.
    pub(super) fn is_complete(&self) -> bool {
        self.complete_in == self.life.boot_id
    }

    /// Whether all that was ever shown is there after a restart.
    pub fn remembers(&self) -> bool {
        self.life.durability != Durability::Off && self.is_complete()
    }

    /// What may have been missing is made up for: the next start need not know.
    pub(super) fn be_complete(&mut self) {
        self.complete_in = self.life.boot_id;
        self.wants_snapshot = true;
    }

    /// What happened to it since this was asked last.
    pub fn take_reports(&mut self) -> impl Iterator<Item = Report> {
        std::mem::take(&mut self.reports).into_iter()
    }

    /// Bytes written in this life.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Bytes of all its segments.
    pub fn disk_bytes(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map_or(0, Snapshot::bytes);
        self.shelf.bytes() + snapshot + self.live.as_ref().map_or(0, Live::len)
    }

    /// What it would take to write down all live publishers.
    pub fn live_bytes(&self) -> u64 {
        self.accounts.bytes()
    }

    /// Bytes that no write has taken yet.
    pub fn pending_bytes(&self) -> usize {
        self.live.as_ref().map_or(0, Live::pending_bytes)
    }

    /// From this version on further ones should be reserved. Until then versions may follow the clock; behind it they are counted, as
    /// half of the reserved ones are left.
    pub(super) fn renew_at(&self) -> DatumVersion {
        match self.gate.condition {
            Condition::Off | Condition::Failed { .. } => DatumVersion::MAX,
            Condition::Healthy | Condition::Behind { .. } => self.ceiling.renew_at(),
        }
    }

    /// Whether pushes may tell of this version.
    pub(super) fn lets_through(&self, version: DatumVersion) -> bool {
        self.gate.lets_through(version)
    }

    /// Whether a turn's changes may be told.
    pub(super) fn is_gate_open(&self) -> bool {
        self.gate.is_open()
    }

    fn is_off(&self) -> bool {
        self.gate.condition == Condition::Off
    }

    /// A publisher was put, in the place of another or of none.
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

    /// A publisher is there that nobody needs to be told of: replayed, or one whose holder or application is another. The next snapshot
    /// tells of it.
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

    /// A publisher is gone.
    pub(super) fn removed(
        &mut self,
        data_info_id: &DataInfoId,
        removed: &Publisher,
        version: DatumVersion,
    ) {
        self.discount(data_info_id, removed);
        self.gone(data_info_id, &removed.register_id, version);
    }

    /// A publisher is not among the datums any more; nothing is written of that.
    pub(super) fn discount(&mut self, data_info_id: &DataInfoId, publisher: &Publisher) {
        if !self.is_off() {
            self.accounts.remove(data_info_id, publisher);
        }
    }

    /// A publisher that was discounted is not in this version.
    pub(super) fn gone(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        version: DatumVersion,
    ) {
        self.append(&Entry::removed(data_info_id, register_id, version), version);
    }

    /// Nothing counts that was written of a service so far. That is not to say that it is empty: other nodes have it.
    pub(super) fn forgotten(&mut self, data_info_id: &DataInfoId) {
        self.renewed(data_info_id, DatumVersion::NOTHING_KNOWN);
    }

    /// A datum has a new version and the publishers it had.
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

    /// Reserves further versions, unless that is under way.
    pub(super) fn reserve(&mut self, reservation: Reservation) {
        if let (Some(live), false) = (&mut self.live, self.ceiling.is_rising()) {
            self.ceiling.raise(reservation, live);
        }
    }

    /// Has the disk do what is to be done: first what pushes wait for. What nobody waits for is written a little later, with more.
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

    /// When to call `work`, if nothing else happens first.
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

    /// When what is pending is written though nobody waits for it: soon, or at once if it is much or something else needs it.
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

    /// The disk has ended an operation; `buffer` had the bytes, and is used again.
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
