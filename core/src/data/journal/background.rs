//! Schedules the disk work that no push waits for: fsyncs, snapshots and removals. One operation
//! runs at a time, the most urgent first.

use crate::machine::Instant;

use super::snapshot::Snapshot;
use super::{DatumStore, Durability, Effect, Failure, File, Journal, Lane, Operation, Seal};

/// The background operation in flight.
#[derive(Debug)]
pub(super) enum Step {
    Sync {
        segment: u64,
        end: u64,
    },
    /// The next step of a snapshot, or of creating the first segment of this incarnation.
    Snapshot,
    /// An fsync of a segment from an earlier incarnation.
    SyncFormer,
    /// The removal of segments that no manifest lists.
    Remove,
    /// Setting or clearing the gap marker.
    Mark {
        comes: bool,
    },
}

impl Journal {
    /// When the next task is due, unless one is in flight.
    pub(super) fn next_step_at(&self) -> Option<Instant> {
        if self.step.is_some() {
            return None;
        }
        if let Some(at) = self.mark.due_at() {
            return Some(at);
        }
        let may_go_on = |snapshot| self.may_go_on(snapshot);
        let has_chores = self.may_remove() || self.shelf.has_unsynced();
        if has_chores || self.snapshot.as_ref().is_some_and(may_go_on) {
            return Some(Instant::default());
        }
        if self.wants_snapshot && self.snapshot.is_none() && self.gate.is_in_force() {
            return Some(Instant::default());
        }
        if let (Some(retry_at), None) = (self.gate.condition.retry_at(), &self.snapshot) {
            return Some(retry_at);
        }
        self.sync_due_at()
    }

    /// Starts the next task, if one is due and none is in flight.
    pub(super) fn work_in_background(
        &mut self,
        now: Instant,
        datums: &DatumStore,
        out: &mut Vec<Effect>,
    ) {
        if self.step.is_some() {
            return;
        }
        self.begin_snapshot_if_due(now, datums);
        let operation = if let Some((comes, operation)) = self.mark.next(now) {
            self.step = Some(Step::Mark { comes });
            operation
        } else if let (true, Some(live)) = (self.is_sync_due(now), &self.live) {
            let segment = live.segment();
            let end = live.written();
            self.step = Some(Step::Sync { segment, end });
            Operation::Sync {
                file: File::Segment(segment),
            }
        } else if let Some(segment) = self.shelf.take_unsynced() {
            self.step = Some(Step::SyncFormer);
            Operation::Sync {
                file: File::Segment(segment),
            }
        } else if self.may_remove() {
            self.step = Some(Step::Remove);
            let strays = self.shelf.take_strays().into_iter();
            Operation::Remove {
                files: strays.map(File::Segment).collect(),
            }
        } else {
            let Some(operation) = self.next_of_snapshot(datums) else {
                return;
            };
            self.step = Some(Step::Snapshot);
            operation
        };
        let lane = Lane::Background;
        out.push(Effect::Disk { lane, operation });
    }

    /// The task in flight has succeeded or failed.
    pub(super) fn on_step_ended(&mut self, now: Instant, result: Result<(), Failure>) {
        let step = self.step.take();
        let step = step.expect("the background lane ends only what it began");
        match (result, step) {
            (Ok(()), step) => self.on_step(now, step),
            (Err(_), Step::Mark { .. }) => self.mark.on_failed(now),
            (Err(failure), _) => self.fail(now, failure),
        }
    }

    fn on_step(&mut self, now: Instant, step: Step) {
        match step {
            Step::Sync { segment, end } => self.on_synced(now, segment, end),
            Step::Snapshot => {
                self.on_snapshot_step();
                self.finish_seal();
            }
            Step::Mark { comes } => self.mark.on_done(comes),
            Step::SyncFormer | Step::Remove => {}
        }
    }

    /// The segment is fsynced up to offset `end`.
    pub(super) fn on_synced(&mut self, now: Instant, segment: u64, end: u64) {
        self.synced_at = now;
        let Some(live) = &mut self.live else {
            return;
        };
        if live.segment() != segment {
            return;
        }
        live.on_synced(end);
        self.ceiling.on_synced(end);
        self.finish_seal();
    }

    pub(super) fn is_sync_due(&self, now: Instant) -> bool {
        self.sync_due_at().is_some_and(|at| at <= now)
    }

    fn sync_due_at(&self) -> Option<Instant> {
        let live = self.live.as_ref()?;
        let Durability::Interval(interval) = self.life.durability else {
            // With `Durability::Always`, each write is followed by its own fsync.
            return None;
        };
        let is_sealing = self.seal != Seal::Open;
        let snapshot = self.snapshot.as_ref();
        let replaces =
            |snapshot: &Snapshot| snapshot.is_before_rotation() && self.is_snapshot_cheaper();
        if !is_sealing && snapshot.is_some_and(replaces) {
            return None;
        }
        let is_urgent = is_sealing || (snapshot.is_some() && self.ceiling.is_rising());
        live.is_unsynced().then(|| {
            if is_urgent {
                Instant::default()
            } else {
                self.synced_at + interval
            }
        })
    }

    /// Whether there are orphaned segments, and none of them has a write in flight.
    fn may_remove(&self) -> bool {
        let written = self.gate.turn().map(|turn| turn.segment);
        self.shelf.has_removable(written)
    }
}
