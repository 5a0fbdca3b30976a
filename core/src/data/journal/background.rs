//! Schedules the disk work that no push waits for: fsyncs, snapshots and removals. One operation
//! runs at a time, the most urgent first.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::{DiskFailure, DiskOperation, DiskQueue, JournalFile};

use super::snapshot::JournalSnapshot;
use super::{DatumStore, Durability, Effect, Journal, Seal};

/// The background operation in flight.
#[derive(Debug)]
pub(super) enum JournalTask {
    Sync {
        segment: u64,
        end: u64,
    },
    /// The next step of a snapshot, or of creating the first segment of this incarnation.
    Snapshot,
    /// An fsync of a segment from an earlier incarnation.
    SyncInherited,
    /// The removal of segments that no manifest lists.
    Remove,
    /// Setting or clearing the gap marker.
    GapMarker {
        sets: bool,
    },
}

impl Journal {
    /// When the next task is due, unless one is in flight.
    pub(super) fn next_task_at(&self) -> Option<Instant> {
        if self.task.is_some() {
            return None;
        }
        if let Some(at) = self.gap_marker.due_at() {
            return Some(at);
        }
        let can_advance = |snapshot| self.can_advance(snapshot);
        let has_cleanup = self.may_remove() || self.segments.has_unsynced();
        if has_cleanup || self.snapshot.as_ref().is_some_and(can_advance) {
            return Some(Instant::default());
        }
        if self.wants_snapshot && self.snapshot.is_none() && self.gate.is_enforced() {
            return Some(Instant::default());
        }
        if let (Some(retry_at), None) = (self.gate.health.retry_at(), &self.snapshot) {
            return Some(retry_at);
        }
        self.sync_due_at()
    }

    /// Starts the next task, if one is due and none is in flight.
    pub(super) fn poll_background(
        &mut self,
        now: Instant,
        datums: &DatumStore,
        out: &mut Vec<Effect>,
    ) {
        if self.task.is_some() {
            return;
        }
        self.begin_snapshot_if_due(now, datums);
        let operation = if let Some((sets, operation)) = self.gap_marker.next(now) {
            self.task = Some(JournalTask::GapMarker { sets });
            operation
        } else if let (true, Some(active)) = (self.is_sync_due(now), &self.active) {
            let segment = active.segment();
            let end = active.written();
            self.task = Some(JournalTask::Sync { segment, end });
            DiskOperation::Sync { file: JournalFile::Segment(segment) }
        } else if let Some(segment) = self.segments.take_unsynced() {
            self.task = Some(JournalTask::SyncInherited);
            DiskOperation::Sync { file: JournalFile::Segment(segment) }
        } else if self.may_remove() {
            self.task = Some(JournalTask::Remove);
            let orphans = self.segments.take_orphans().into_iter();
            DiskOperation::Remove { files: orphans.map(JournalFile::Segment).collect() }
        } else {
            let Some(operation) = self.next_snapshot_operation(datums) else {
                return;
            };
            self.task = Some(JournalTask::Snapshot);
            operation
        };
        let queue = DiskQueue::Background;
        out.push(Effect::Disk { queue, operation });
    }

    /// The task in flight has succeeded or failed.
    pub(super) fn on_task_ended(&mut self, now: Instant, result: Result<(), DiskFailure>) {
        let task = self.task.take();
        let task = task.expect("a background completion has a task in flight");
        match (result, task) {
            (Ok(()), task) => self.on_task_succeeded(now, task),
            (Err(_), JournalTask::GapMarker { .. }) => self.gap_marker.on_failed(now),
            (Err(failure), _) => self.fail(now, failure),
        }
    }

    fn on_task_succeeded(&mut self, now: Instant, task: JournalTask) {
        match task {
            JournalTask::Sync { segment, end } => self.on_synced(now, segment, end),
            JournalTask::Snapshot => {
                self.on_snapshot_step();
                self.finish_seal();
            }
            JournalTask::GapMarker { sets } => self.gap_marker.on_done(sets),
            JournalTask::SyncInherited | JournalTask::Remove => {}
        }
    }

    /// The segment is fsynced up to offset `end`.
    pub(super) fn on_synced(&mut self, now: Instant, segment: u64, end: u64) {
        self.synced_at = now;
        let Some(active) = &mut self.active else {
            return;
        };
        if active.segment() != segment {
            return;
        }
        active.on_synced(end);
        self.version_limit.on_synced(end);
        self.finish_seal();
    }

    pub(super) fn is_sync_due(&self, now: Instant) -> bool {
        self.sync_due_at().is_some_and(|at| at <= now)
    }

    fn sync_due_at(&self) -> Option<Instant> {
        let active = self.active.as_ref()?;
        let Durability::Interval(interval) = self.options.durability else {
            // With `Durability::Always`, each write is followed by its own fsync.
            return None;
        };
        let is_sealing = self.seal != Seal::Open;
        let snapshot = self.snapshot.as_ref();
        let replaces = |snapshot: &JournalSnapshot| {
            snapshot.is_before_rotation() && self.is_snapshot_cheaper()
        };
        if !is_sealing && snapshot.is_some_and(replaces) {
            return None;
        }
        let is_urgent = is_sealing || (snapshot.is_some() && self.version_limit.is_pending());
        active
            .is_unsynced()
            .then(|| if is_urgent { Instant::default() } else { self.synced_at + interval })
    }

    /// Whether there are orphaned segments, and none of them has a write in flight.
    fn may_remove(&self) -> bool {
        let written = self.gate.in_flight().map(|turn| turn.segment);
        self.segments.has_removable(written)
    }
}
