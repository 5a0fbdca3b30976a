//! openraft's log storage. Votes and entries are fsynced before they are acknowledged.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::ops::{Bound, Range, RangeBounds};
use std::rc::Rc;
use std::time::Duration;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, ErrorSubject, ErrorVerb, LogState, RaftLogReader, StorageIOError};
use rollcall_meta_core::limits;

use super::disk::RaftDisk;
use super::file::{RaftFile, RaftFileError};
use super::log_tail::LogTail;
use super::types::{Instant, LogEntry, LogId, StorageError, TypeConfig, Vote};

/// The Raft log of one node.
#[derive(Clone, Debug)]
pub(crate) struct RaftLog {
    disk: RaftDisk,
    tail: Rc<RefCell<LogTail>>,
    /// Saved with the next entries. Nothing waits for it, because the leader resends a lost commit
    /// index.
    committed: Rc<Cell<Option<LogId>>>,
    last_write_duration: Rc<Cell<Duration>>,
    /// Entries are purged only if the stored snapshot includes them. openraft's storage test suite purges without any snapshot.
    pub(super) purges_need_snapshot: bool,
}

impl RaftLog {
    /// The log in the file of `disk`.
    pub(crate) fn new(disk: RaftDisk) -> Self {
        Self {
            disk,
            tail: Rc::default(),
            committed: Rc::default(),
            last_write_duration: Rc::default(),
            purges_need_snapshot: true,
        }
    }

    /// How long the latest write of a vote or of entries took.
    pub(crate) fn last_write_duration(&self) -> Duration {
        self.last_write_duration.get()
    }

    async fn write<R: Send + 'static>(
        &self,
        work: impl FnOnce(&RaftFile) -> Result<R, RaftFileError> + Send + 'static,
    ) -> Result<R, RaftFileError> {
        let started_at = Instant::now();
        let written = self.disk.run(work).await;
        self.last_write_duration.set(started_at.elapsed());
        written
    }

    /// The id of the last entry, even if it was purged.
    pub(crate) async fn last(&self) -> Result<Option<LogId>, RaftFileError> {
        let ends = self.disk.run(|file| Ok((file.purged()?, file.last()?)));
        ends.await.map(|(purged, last)| last.or(purged))
    }

    async fn read(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let range = half_open(range);
        // redb treats an inverted range as an error, while openraft means an empty range.
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.tail.borrow().get(range.clone(), bytes_max) {
            return Ok(entries);
        }
        let entries = self.disk.run(move |file| file.entries(range, bytes_max)).await;
        entries.map_err(storage_error(ErrorSubject::Logs, ErrorVerb::Read))
    }
}

fn half_open(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// Converts a file error for openraft, which then stops.
pub(crate) fn storage_error(
    subject: ErrorSubject<u64>,
    verb: ErrorVerb,
) -> impl FnOnce(RaftFileError) -> StorageError {
    move |error| StorageIOError::new(subject, verb, AnyError::new(&error)).into()
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.read(range, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.read(start..end, limits::RAFT_APPEND_BYTES_MAX).await
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let ends = self.disk.run(|file| Ok((file.purged()?, file.last()?))).await;
        let (purged, last) = ends.map_err(storage_error(ErrorSubject::Logs, ErrorVerb::Read))?;
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        let saved = self.write(move |file| file.save_vote(&vote)).await;
        saved.map_err(storage_error(ErrorSubject::Vote, ErrorVerb::Write))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let vote = self.disk.run(|file| file.vote()).await;
        vote.map_err(storage_error(ErrorSubject::Vote, ErrorVerb::Read))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.committed.set(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        let written = self.disk.run(|file| file.committed()).await;
        let written = written.map_err(storage_error(ErrorSubject::Logs, ErrorVerb::Read))?;
        Ok(written.max(self.committed.get()))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = LogEntry>,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let committed = self.committed.get();
        let written = self.write(move |file| file.append(&entries, committed).map(|()| entries));
        let entries = written.await.map_err(storage_error(ErrorSubject::Logs, ErrorVerb::Write))?;
        self.tail.borrow_mut().append(entries);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        self.tail.borrow_mut().retain(0..from.index);
        let done = self.disk.run(move |file| file.truncate(from.index)).await;
        done.map_err(storage_error(ErrorSubject::Log(from), ErrorVerb::Delete))
    }

    async fn purge(&mut self, to: LogId) -> Result<(), StorageError> {
        self.tail.borrow_mut().retain(to.index.saturating_add(1)..u64::MAX);
        // openraft purges for a leader's snapshot before that is saved. If the save then failed, the file would have neither the entries nor
        // the snapshot. So that purge is left to the transaction that saves the snapshot.
        let needs_snapshot = self.purges_need_snapshot;
        // The purged entries can be as large as the snapshot.
        let done = self.disk.run_on_snapshot(move |file| {
            if needs_snapshot && !file.has_snapshot_of(to)? {
                return Ok(());
            }
            file.purge(to)
        });
        done.await.map_err(storage_error(ErrorSubject::Log(to), ErrorVerb::Delete))
    }
}
