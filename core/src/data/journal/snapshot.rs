//! Log compaction. A new segment takes the changes while all datums are written to a snapshot in
//! slices. Only when both are fsynced does a new manifest list them, and nothing else.
//!
//! A datum may change while it is written. Its records in the new active segment have higher
//! versions, so they win in a replay.

use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::disk::{DiskOperation, JournalFile};
use rollcall_protocol::model::names::{Name, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::model::version::VersionClock;

use super::active_segment::ActiveSegment;
use super::health::JournalHealth;
use super::manifest::Manifest;
use super::record::JournalEntry;
use super::seal::Seal;
use super::segment::SegmentWriter;
use super::{DataReport, DatumStore, Journal};
use crate::limits;

/// A snapshot in progress, or just the creation of this incarnation's first segment.
#[derive(Debug)]
pub(super) struct JournalSnapshot {
    stage: SnapshotStage,
    /// Only the active segment is new, and the existing segments stay.
    is_first_segment_only: bool,
    /// Some pushed changes are in no log, so later records are valid only together with the
    /// snapshot.
    follows_gap: bool,
    /// The snapshot is faster to fsync than the old log, which is therefore not fsynced any more.
    replaces_sync: bool,
    /// The number of the new active segment.
    active: Option<u64>,
    writer: Option<(u64, SegmentWriter)>,
    written: u64,
    cursor: SnapshotCursor,
    is_complete: bool,
}

/// The step that is next or in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotStage {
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
    AwaitVersionLimit,
    /// Write a manifest that lists only the snapshot and the active segment.
    Replace,
    /// Write a manifest that confirms that this incarnation's first segment exists.
    Confirm,
}

/// The position of the scan over all datums.
#[derive(Clone, Debug, Default)]
struct SnapshotCursor {
    index: usize,
    /// The last publisher written of the datum at this index.
    after: Option<(Name, RegisterId)>,
}

impl JournalSnapshot {
    /// The first job of a new journal: create a segment, and take a snapshot if requested.
    pub(super) fn of_first_segment(with_snapshot: bool) -> Self {
        Self { is_first_segment_only: !with_snapshot, ..Self::new() }
    }

    fn new() -> Self {
        Self {
            stage: SnapshotStage::Announce,
            is_first_segment_only: false,
            follows_gap: false,
            replaces_sync: false,
            active: None,
            writer: None,
            written: 0,
            cursor: SnapshotCursor::default(),
            is_complete: false,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.written
    }

    /// Whether the active segment has yet to be replaced.
    pub(super) fn is_before_rotation(&self) -> bool {
        matches!(self.stage, SnapshotStage::Announce | SnapshotStage::Rotate)
    }

    /// Whether part of the log before the active segment may not be fsynced.
    pub(super) fn has_unsynced_log(&self) -> bool {
        self.replaces_sync || self.follows_gap || matches!(self.stage, SnapshotStage::SyncOld(_))
    }

    /// Whether the snapshot follows a gap and no manifest lists it or its active segment yet. With
    /// only the records after the gap, a restart would serve different content under a version that
    /// was already pushed.
    pub(super) fn closes_gap(&self) -> bool {
        self.follows_gap && self.stage != SnapshotStage::Replace
    }

    /// Whether everything that startup waits for is fsynced.
    pub(super) fn is_ready(&self) -> bool {
        self.stage == SnapshotStage::Confirm
    }

    /// Whether this snapshot is the retry of a failed disk.
    pub(super) fn is_recovery(&self) -> bool {
        self.follows_gap
    }

    fn segment(&self) -> Option<u64> {
        self.writer.as_ref().map(|&(segment, _)| segment)
    }
}

impl Journal {
    /// Whether the snapshot's next step can run.
    pub(super) fn can_advance(&self, snapshot: &JournalSnapshot) -> bool {
        match snapshot.stage {
            SnapshotStage::Rotate => !self.active.as_ref().is_some_and(ActiveSegment::has_pending),
            SnapshotStage::SyncOld(old) => {
                self.gate.in_flight().is_none_or(|turn| turn.segment != old)
            }
            SnapshotStage::AwaitVersionLimit => !self.version_limit.is_pending(),
            SnapshotStage::Announce
            | SnapshotStage::Write
            | SnapshotStage::SyncSnapshot
            | SnapshotStage::Replace
            | SnapshotStage::Confirm => true,
        }
    }

    pub(super) fn begin_snapshot_if_due(&mut self, now: Instant, datums: &DatumStore) {
        if self.snapshot.is_some() {
            return;
        }
        let is_due = match self.gate.health {
            JournalHealth::Failed { retry_at, .. } => retry_at <= now,
            JournalHealth::Healthy => {
                self.wants_snapshot
                    || self.is_log_long()
                    || self.segments.len() > limits::JOURNAL_SEGMENTS_MAX
                    || self.is_sync_due(now) && self.is_snapshot_cheaper()
            }
            JournalHealth::Off | JournalHealth::Slow { .. } => false,
        };
        let is_recovery = self.gate.health.is_failed();
        if is_due && (self.seal == Seal::Open || is_recovery && self.seal == Seal::Requested) {
            self.usage.check(datums);
            self.wants_snapshot = false;
            self.snapshot =
                Some(JournalSnapshot { follows_gap: is_recovery, ..JournalSnapshot::new() });
        }
    }

    fn is_log_long(&self) -> bool {
        let bytes = self.disk_bytes();
        self.usage.is_log_long(bytes, self.options.shards)
    }

    /// Whether a snapshot would be much smaller than the part of the log that is not fsynced.
    pub(super) fn is_snapshot_cheaper(&self) -> bool {
        let unsynced = self.active.as_ref().map_or(0, ActiveSegment::unsynced_bytes);
        self.usage.is_rewrite_cheaper(unsynced)
    }

    /// The operation of the current stage, unless it has to wait.
    pub(super) fn next_snapshot_operation(&mut self, datums: &DatumStore) -> Option<DiskOperation> {
        let mut snapshot = self.snapshot.take()?;
        if !self.can_advance(&snapshot) {
            self.snapshot = Some(snapshot);
            return None;
        }
        if snapshot.stage == SnapshotStage::AwaitVersionLimit {
            snapshot.stage = if snapshot.is_first_segment_only {
                SnapshotStage::Confirm
            } else {
                SnapshotStage::Replace
            };
        }
        let operation = match snapshot.stage {
            SnapshotStage::Announce => {
                let active = self.segments.take_number();
                snapshot.active = Some(active);
                if !snapshot.follows_gap {
                    self.segments.list(active, 0);
                }
                Some(replace(&Manifest {
                    is_last_pending: !snapshot.follows_gap,
                    ..self.segments.manifest()
                }))
            }
            SnapshotStage::Confirm => Some(replace(&self.segments.manifest())),
            SnapshotStage::Rotate | SnapshotStage::AwaitVersionLimit => None,
            SnapshotStage::SyncOld(segment) => Some(sync(segment)),
            SnapshotStage::Write => Some(self.write_slice(&mut snapshot, datums)),
            SnapshotStage::SyncSnapshot => snapshot.segment().map(sync),
            SnapshotStage::Replace => {
                let left = snapshot.segment().into_iter().chain(snapshot.active);
                Some(replace(&self.segments.manifest_of(left)))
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
            SnapshotStage::Announce | SnapshotStage::Rotate => SnapshotStage::Rotate,
            SnapshotStage::SyncOld(_) => SnapshotStage::Write,
            SnapshotStage::Write if !snapshot.is_complete => SnapshotStage::Write,
            SnapshotStage::Write => SnapshotStage::SyncSnapshot,
            SnapshotStage::SyncSnapshot | SnapshotStage::AwaitVersionLimit => {
                SnapshotStage::AwaitVersionLimit
            }
            SnapshotStage::Replace => return self.finish_snapshot(snapshot),
            SnapshotStage::Confirm => return,
        };
        self.snapshot = Some(snapshot);
    }

    /// Switches to the new active segment, once nothing is pending for the old one.
    pub(super) fn rotate_if_due(&mut self, now: Now, versions: &VersionClock) {
        let replaces_sync = self.is_snapshot_cheaper();
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        let has_pending = self.active.as_ref().is_some_and(ActiveSegment::has_pending);
        let (SnapshotStage::Rotate, false, Some(segment)) =
            (snapshot.stage, has_pending, snapshot.active)
        else {
            return;
        };
        let old = self.active.as_ref().map(|active| (active.segment(), active.len()));
        snapshot.stage = match old {
            Some((old, _)) if !replaces_sync => SnapshotStage::SyncOld(old),
            None if snapshot.is_first_segment_only => SnapshotStage::AwaitVersionLimit,
            _ => SnapshotStage::Write,
        };
        snapshot.replaces_sync = replaces_sync;
        if let Some((old, bytes)) = old {
            self.segments.list(old, bytes);
        }
        self.usage.on_log_restarted();
        let mut active = ActiveSegment::new(&self.header(segment), versions.highest());
        // The version limits in the older segments are removed with them.
        self.version_limit.raise(versions.reserve(now), &mut active);
        for (&slot_start, &known) in &self.lease_dates {
            active.append(&JournalEntry::LeaseDate { slot_start, known }, DatumVersion::UNKNOWN);
        }
        self.active = Some(active);
    }

    /// Cleans up a failed snapshot: its file is removed, unless a manifest may list it.
    pub(super) fn abort_snapshot(&mut self, snapshot: JournalSnapshot) {
        match snapshot.segment() {
            Some(segment) if snapshot.stage == SnapshotStage::Replace => {
                self.segments.list(segment, snapshot.written)
            }
            Some(segment) => self.segments.discard(segment),
            None => {}
        }
    }

    fn write_slice(
        &mut self,
        snapshot: &mut JournalSnapshot,
        datums: &DatumStore,
    ) -> DiskOperation {
        let mut bytes = Vec::with_capacity(2 * limits::JOURNAL_SLICE_BYTES);
        let (segment, mut writer) = match snapshot.writer.take() {
            Some(writer) => writer,
            None => {
                let segment = self.segments.take_number();
                (segment, SegmentWriter::new(&self.header(segment), &mut bytes))
            }
        };
        snapshot.is_complete = append_slice(&mut snapshot.cursor, datums, &mut writer, &mut bytes);
        writer.close(&mut bytes);
        snapshot.writer = Some((segment, writer));
        let at = snapshot.written;
        snapshot.written += bytes.len() as u64;
        self.written_bytes += bytes.len() as u64;
        DiskOperation::Write { file: JournalFile::Segment(segment), at, bytes }
    }

    fn finish_snapshot(&mut self, snapshot: JournalSnapshot) {
        let written = snapshot.segment().map(|it| (it, snapshot.written));
        let active = snapshot.active.map(|it| (it, 0));
        self.segments.keep_only(written.into_iter().chain(active).collect());
        if self.gate.health.is_failed() {
            self.gate.health = JournalHealth::Healthy;
            self.reports.push(DataReport::JournalRecovered);
        }
        if self.is_complete() {
            self.gap_marker.clear();
        }
    }
}

fn replace(manifest: &Manifest) -> DiskOperation {
    DiskOperation::Replace { file: JournalFile::Manifest, bytes: manifest.encode() }
}

fn sync(segment: u64) -> DiskOperation {
    DiskOperation::Sync { file: JournalFile::Segment(segment) }
}

/// Appends datums until the slice is full. Returns true if none is left.
fn append_slice(
    cursor: &mut SnapshotCursor,
    datums: &DatumStore,
    writer: &mut SegmentWriter,
    out: &mut Vec<u8>,
) -> bool {
    while let Some((index, data_info_id, datum)) = datums.next_from(cursor.index) {
        let after = cursor.after.take().filter(|_| index == cursor.index);
        cursor.index = index;
        let version = datum.version();
        if datum.publishers().is_empty() && !datum.was_never_published() {
            writer.append(&JournalEntry::empty(data_info_id, version), out);
        }
        for publisher in datum.publishers().iter_after(after.as_ref()) {
            writer.append(&JournalEntry::put(data_info_id, publisher, version), out);
            if out.len() >= limits::JOURNAL_SLICE_BYTES {
                cursor.after = Some((Name::clone(&publisher.zone), publisher.register_id.clone()));
                return false;
            }
        }
        cursor.index = index + 1;
        if out.len() >= limits::JOURNAL_SLICE_BYTES {
            return false;
        }
    }
    true
}
