//! Log compaction. A new segment takes the changes while all datums are written to a snapshot in
//! slices. Only when both are fsynced does a new manifest list them, and nothing else.
//!
//! A datum may change while it is written. Its records in the new active segment have higher
//! versions, so they win in a replay.

use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{Name, RegisterId};
use crate::model::version::VersionClock;

use super::condition::Condition;
use super::live::Live;
use super::manifest::Manifest;
use super::record::Entry;
use super::seal::Seal;
use super::segment::SegmentWriter;
use super::{DatumStore, File, Journal, Operation, Report};

/// A snapshot in progress, or just the creation of this incarnation's first segment.
#[derive(Debug)]
pub(super) struct Snapshot {
    stage: Stage,
    /// Only the active segment is new, and the existing segments stay.
    is_first_segment_only: bool,
    /// Some pushed changes are in no log, so later records are valid only together with the
    /// snapshot.
    follows_gap: bool,
    /// The snapshot is faster to fsync than the old log, which is therefore not fsynced any more.
    replaces_sync: bool,
    /// The number of the new active segment.
    live: Option<u64>,
    writer: Option<(u64, SegmentWriter)>,
    written: u64,
    cursor: Cursor,
    is_complete: bool,
}

/// The step that is next or in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Write a manifest that lists the new active segment, or only reserves its number.
    Announce,
    /// Switch to the new segment as soon as nothing is pending for the old one.
    Rotate,
    /// Fsync the old segment.
    SyncOld(u64),
    /// Write all datums, slice by slice.
    Write,
    /// Fsync the snapshot.
    SyncSnapshot,
    /// Wait until the regular fsync has covered the version limit in the active segment.
    AwaitCeiling,
    /// Write a manifest that lists only the snapshot and the active segment.
    Replace,
    /// Write a manifest that confirms that this incarnation's first segment exists.
    Confirm,
}

/// The position of the scan over all datums.
#[derive(Clone, Debug, Default)]
struct Cursor {
    place: usize,
    /// The last publisher written of the datum at this index.
    after: Option<(Name, RegisterId)>,
}

impl Snapshot {
    /// The first job of a new journal: create a segment, and take a snapshot if requested.
    pub(super) fn of_first_segment(with_snapshot: bool) -> Self {
        Self {
            is_first_segment_only: !with_snapshot,
            ..Self::new()
        }
    }

    fn new() -> Self {
        Self {
            stage: Stage::Announce,
            is_first_segment_only: false,
            follows_gap: false,
            replaces_sync: false,
            live: None,
            writer: None,
            written: 0,
            cursor: Cursor::default(),
            is_complete: false,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.written
    }

    /// Whether the active segment has yet to be replaced.
    pub(super) fn is_before_rotation(&self) -> bool {
        matches!(self.stage, Stage::Announce | Stage::Rotate)
    }

    /// Whether part of the log before the active segment may not be fsynced.
    pub(super) fn awaits_medium(&self) -> bool {
        self.replaces_sync || self.follows_gap || matches!(self.stage, Stage::SyncOld(_))
    }

    /// Whether the snapshot follows a gap and no manifest lists it or its active segment yet. With
    /// only the records after the gap, a restart would serve different content under a version that
    /// was already pushed.
    pub(super) fn closes_gap(&self) -> bool {
        self.follows_gap && self.stage != Stage::Replace
    }

    /// Whether everything that startup waits for is fsynced.
    pub(super) fn is_ready(&self) -> bool {
        self.stage == Stage::Confirm
    }

    /// Whether this snapshot is the retry of a failed disk.
    pub(super) fn makes_up(&self) -> bool {
        self.follows_gap
    }

    fn segment(&self) -> Option<u64> {
        self.writer.as_ref().map(|&(segment, _)| segment)
    }
}

impl Journal {
    /// Whether the snapshot's next step can run.
    pub(super) fn may_go_on(&self, snapshot: &Snapshot) -> bool {
        match snapshot.stage {
            Stage::Rotate => !self.live.as_ref().is_some_and(Live::has_pending),
            Stage::SyncOld(old) => self.gate.turn().is_none_or(|turn| turn.segment != old),
            Stage::AwaitCeiling => !self.ceiling.is_rising(),
            Stage::Announce
            | Stage::Write
            | Stage::SyncSnapshot
            | Stage::Replace
            | Stage::Confirm => true,
        }
    }

    pub(super) fn begin_snapshot_if_due(&mut self, now: Instant, datums: &DatumStore) {
        if self.snapshot.is_some() {
            return;
        }
        let is_due = match self.gate.condition {
            Condition::Failed { retry_at, .. } => retry_at <= now,
            Condition::Healthy => {
                self.wants_snapshot
                    || self.is_log_long()
                    || self.shelf.len() > limits::JOURNAL_SEGMENTS_MAX
                    || self.is_sync_due(now) && self.is_snapshot_cheaper()
            }
            Condition::Off | Condition::Behind { .. } => false,
        };
        let makes_up = self.gate.condition.is_failed();
        if is_due && (self.seal == Seal::Open || makes_up && self.seal == Seal::Wanted) {
            self.accounts.check(datums);
            self.wants_snapshot = false;
            self.snapshot = Some(Snapshot {
                follows_gap: makes_up,
                ..Snapshot::new()
            });
        }
    }

    fn is_log_long(&self) -> bool {
        let bytes = self.disk_bytes();
        self.accounts.is_log_long(bytes, self.life.shards)
    }

    /// Whether a snapshot would be much smaller than the part of the log that is not fsynced.
    pub(super) fn is_snapshot_cheaper(&self) -> bool {
        let unsynced = self.live.as_ref().map_or(0, Live::unsynced_bytes);
        self.accounts.is_rewrite_cheaper(unsynced)
    }

    /// The operation of the current stage, unless it has to wait.
    pub(super) fn next_of_snapshot(&mut self, datums: &DatumStore) -> Option<Operation> {
        let mut snapshot = self.snapshot.take()?;
        if !self.may_go_on(&snapshot) {
            self.snapshot = Some(snapshot);
            return None;
        }
        if snapshot.stage == Stage::AwaitCeiling {
            snapshot.stage = if snapshot.is_first_segment_only {
                Stage::Confirm
            } else {
                Stage::Replace
            };
        }
        let operation = match snapshot.stage {
            Stage::Announce => {
                let live = self.shelf.take_number();
                snapshot.live = Some(live);
                if !snapshot.follows_gap {
                    self.shelf.name(live, 0);
                }
                Some(replace(&Manifest {
                    is_last_to_begin: !snapshot.follows_gap,
                    ..self.shelf.manifest()
                }))
            }
            Stage::Confirm => Some(replace(&self.shelf.manifest())),
            Stage::Rotate | Stage::AwaitCeiling => None,
            Stage::SyncOld(segment) => Some(sync(segment)),
            Stage::Write => Some(self.write_slice(&mut snapshot, datums)),
            Stage::SyncSnapshot => snapshot.segment().map(sync),
            Stage::Replace => {
                let left = snapshot.segment().into_iter().chain(snapshot.live);
                Some(replace(&self.shelf.manifest_of(left)))
            }
        };
        self.snapshot = Some(snapshot);
        operation
    }

    /// Advances to the next stage after an operation has succeeded.
    pub(super) fn on_snapshot_step(&mut self) {
        let Some(mut snapshot) = self.snapshot.take() else {
            // The snapshot was aborted meanwhile.
            return;
        };
        snapshot.stage = match snapshot.stage {
            Stage::Announce | Stage::Rotate => Stage::Rotate,
            Stage::SyncOld(_) => Stage::Write,
            Stage::Write if !snapshot.is_complete => Stage::Write,
            Stage::Write => Stage::SyncSnapshot,
            Stage::SyncSnapshot | Stage::AwaitCeiling => Stage::AwaitCeiling,
            Stage::Replace => return self.finish_snapshot(snapshot),
            Stage::Confirm => return,
        };
        self.snapshot = Some(snapshot);
    }

    /// Switches to the new active segment, once nothing is pending for the old one.
    pub(super) fn rotate_if_due(&mut self, now: Now, versions: &VersionClock) {
        let replaces_sync = self.is_snapshot_cheaper();
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        let has_pending = self.live.as_ref().is_some_and(Live::has_pending);
        let (Stage::Rotate, false, Some(segment)) = (snapshot.stage, has_pending, snapshot.live)
        else {
            return;
        };
        let old = self.live.as_ref().map(|live| (live.segment(), live.len()));
        snapshot.stage = match old {
            Some((old, _)) if !replaces_sync => Stage::SyncOld(old),
            None if snapshot.is_first_segment_only => Stage::AwaitCeiling,
            _ => Stage::Write,
        };
        snapshot.replaces_sync = replaces_sync;
        if let Some((old, bytes)) = old {
            self.shelf.name(old, bytes);
        }
        self.accounts.on_log_begun();
        let mut live = Live::new(&self.header(segment), versions.highest());
        // The version limits in the older segments are removed with them.
        self.ceiling.raise(versions.reserve(now), &mut live);
        self.live = Some(live);
    }

    /// Cleans up a failed snapshot: its file is removed, unless a manifest may list it.
    pub(super) fn give_up(&mut self, snapshot: Snapshot) {
        match snapshot.segment() {
            Some(segment) if snapshot.stage == Stage::Replace => {
                self.shelf.name(segment, snapshot.written)
            }
            Some(segment) => self.shelf.discard(segment),
            None => {}
        }
    }

    fn write_slice(&mut self, snapshot: &mut Snapshot, datums: &DatumStore) -> Operation {
        let mut bytes = Vec::with_capacity(2 * limits::JOURNAL_SLICE_BYTES);
        let (segment, mut writer) = match snapshot.writer.take() {
            Some(writer) => writer,
            None => {
                let segment = self.shelf.take_number();
                (
                    segment,
                    SegmentWriter::new(&self.header(segment), &mut bytes),
                )
            }
        };
        snapshot.is_complete = append_slice(&mut snapshot.cursor, datums, &mut writer, &mut bytes);
        writer.close(&mut bytes);
        snapshot.writer = Some((segment, writer));
        let at = snapshot.written;
        snapshot.written += bytes.len() as u64;
        self.written_bytes += bytes.len() as u64;
        Operation::Write {
            file: File::Segment(segment),
            at,
            bytes,
        }
    }

    fn finish_snapshot(&mut self, snapshot: Snapshot) {
        let written = snapshot.segment().map(|it| (it, snapshot.written));
        let live = snapshot.live.map(|it| (it, 0));
        self.shelf
            .keep_only(written.into_iter().chain(live).collect());
        if self.gate.condition.is_failed() {
            self.gate.condition = Condition::Healthy;
            self.reports.push(Report::JournalRecovered);
        }
        if self.is_complete() {
            self.mark.fade();
        }
    }
}

fn replace(manifest: &Manifest) -> Operation {
    Operation::Replace {
        file: File::Manifest,
        bytes: manifest.encode(),
    }
}

fn sync(segment: u64) -> Operation {
    Operation::Sync {
        file: File::Segment(segment),
    }
}

/// Appends datums until the slice is full. Returns true if none is left.
fn append_slice(
    cursor: &mut Cursor,
    datums: &DatumStore,
    writer: &mut SegmentWriter,
    out: &mut Vec<u8>,
) -> bool {
    while let Some((place, data_info_id, datum)) = datums.next_from(cursor.place) {
        let after = cursor.after.take().filter(|_| place == cursor.place);
        cursor.place = place;
        let version = datum.version();
        if datum.publishers().is_empty() && !datum.was_never_published() {
            writer.append(&Entry::empty(data_info_id, version), out);
        }
        for publisher in datum.publishers().behind(after.as_ref()) {
            writer.append(&Entry::put(data_info_id, publisher, version), out);
            if out.len() >= limits::JOURNAL_SLICE_BYTES {
                cursor.after = Some((Name::clone(&publisher.zone), publisher.register_id.clone()));
                return false;
            }
        }
        cursor.place = place + 1;
        if out.len() >= limits::JOURNAL_SLICE_BYTES {
            return false;
        }
    }
    true
}
