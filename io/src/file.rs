//! Non-blocking file I/O for a core.
//!
//! A core starts an operation and collects its result in a later turn. Each disk queue has one
//! operation at a time. Writes and syncs of [`DiskQueue::Foreground`], which pushes wait for, use their own
//! ring or thread. Everything else runs on the executor's blocking thread, where a sync may take
//! seconds without delaying clients.
//!
//! Before a core serves, [`JournalFolder`] reads the existing files. [`DataDirectory`] locks other
//! processes out.

mod blocking;
mod error;
mod folder;
mod lock;
mod ring;
mod steps;
#[cfg(test)]
mod tests;
mod thread;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::File as OsFile;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::{DiskOperation, DiskQueue, JournalFile};

pub use error::{DiskError, DiskErrorKind};
pub use folder::{JournalFolder, check_regular_file, read_if_exists, replace, set_aside};
pub use lock::{DataDirectory, LockError};

use crate::clock::Clock;
use crate::executor::{WakeHandle, rt};
use crate::runtime::RuntimeBackend;
use blocking::BlockingJob;
use ring::FileRing;
use steps::{FileSteps, StepResult};
use thread::FileThread;

/// Beyond this size a file is preallocated in large extents, because allocating page by page takes
/// as long as the writes.
const PREALLOCATE_FROM_BYTES: u64 = 1 << 20;

/// The files of one shard. Lives on its core's executor.
pub struct AsyncDirectory {
    folder: JournalFolder,
    handle: Arc<OsFile>,
    /// How many bytes to preallocate beyond a write.
    preallocate_bytes: u64,
    open: BTreeMap<JournalFile, Arc<OpenFile>>,
    steps: Box<dyn FileSteps>,
    /// The operation that `steps` works on.
    stepped: Option<SteppedOperation>,
    /// The state of each queue's operation on the blocking thread.
    blocking: [Rc<RefCell<BlockingState>>; 2],
    wake_handle: WakeHandle,
}

/// A completed operation.
#[derive(Debug)]
pub struct DiskCompletion {
    /// The queue that it was started on.
    pub queue: DiskQueue,
    /// The outcome. A failed write may have been partly applied.
    pub result: Result<(), DiskError>,
    /// The write's buffer, for reuse. Empty for operations without one.
    pub buffer: Vec<u8>,
    /// The time from its start until its result was collected.
    pub duration: Duration,
}

/// A file that stays open until it is removed.
struct OpenFile {
    file: Arc<OsFile>,
    /// Whether its directory entry is known to be fsynced. False at first, even for an existing
    /// file.
    is_entry_synced: AtomicBool,
    /// The end of the preallocated space, or `u64::MAX` if preallocation failed.
    allocated: AtomicU64,
}

/// A write or sync in progress, one system call at a time.
struct SteppedOperation {
    started_at: Instant,
    file: JournalFile,
    action: StepAction,
    /// The data to write. Empty while a step owns the buffer.
    bytes: Vec<u8>,
    /// Keeps the file open until the kernel is done with it, even if it is removed.
    held: Option<Arc<OpenFile>>,
}

enum StepAction {
    Write { at: u64, written: usize },
    Sync,
    SyncDirectory,
}

/// An operation on the blocking thread.
#[derive(Default)]
enum BlockingState {
    #[default]
    Idle,
    Running,
    Ended(DiskCompletion, Option<(JournalFile, Arc<OpenFile>)>),
}

impl OpenFile {
    fn new(file: OsFile) -> Arc<Self> {
        Arc::new(Self {
            file: Arc::new(file),
            is_entry_synced: AtomicBool::new(false),
            allocated: AtomicU64::new(PREALLOCATE_FROM_BYTES),
        })
    }

    fn needs_allocation(&self, end: u64) -> bool {
        self.allocated.load(Relaxed) < end
    }
}

impl SteppedOperation {
    fn new(started_at: Instant, file: JournalFile, action: StepAction, bytes: Vec<u8>) -> Self {
        Self { started_at, file, action, bytes, held: None }
    }
}

impl AsyncDirectory {
    /// Opens the directory, creating it if needed. Completions wake the core. Files over 1 MiB are
    /// preallocated `preallocate_bytes` beyond a write. Blocks, so call it on the core's thread before
    /// the core serves.
    pub fn open(
        path: &Path,
        wake_handle: &WakeHandle,
        preallocate_bytes: u64,
    ) -> Result<Self, DiskError> {
        let folder = JournalFolder::new(path);
        folder.create()?;
        let failed = |error| DiskError::new("opening", path, &error);
        Ok(Self {
            handle: Arc::new(OsFile::open(path).map_err(failed)?),
            folder,
            preallocate_bytes,
            open: BTreeMap::new(),
            steps: match RuntimeBackend::current() {
                RuntimeBackend::IoUring(_) => {
                    Box::new(FileRing::new(wake_handle.descriptor()).map_err(failed)?)
                }
                RuntimeBackend::Epoll => Box::new(FileThread::new(wake_handle).map_err(failed)?),
            },
            stepped: None,
            blocking: Default::default(),
            wake_handle: wake_handle.clone(),
        })
    }

    /// Starts an operation, whose result [`Self::finished`] returns. The queue must be idle.
    pub fn begin(&mut self, queue: DiskQueue, operation: DiskOperation) {
        let is_idle = matches!(*self.blocking[queue as usize].borrow(), BlockingState::Idle);
        assert!(
            is_idle && (queue != DiskQueue::Foreground || self.stepped.is_none()),
            "{queue:?} already has an operation in flight"
        );
        let started_at = Clock::monotonic();
        match (queue, operation) {
            (DiskQueue::Foreground, DiskOperation::Write { file, at, bytes }) => {
                let action = StepAction::Write { at, written: 0 };
                self.step(SteppedOperation::new(started_at, file, action, bytes));
            }
            (DiskQueue::Foreground, DiskOperation::Sync { file })
                if self.open.contains_key(&file) =>
            {
                self.step(SteppedOperation::new(started_at, file, StepAction::Sync, Vec::new()));
            }
            (queue, operation) => self.begin_blocking(queue, started_at, operation),
        }
    }

    /// Takes the completed operations, one at a time.
    #[inline]
    pub fn finished(&mut self) -> impl Iterator<Item = DiskCompletion> {
        std::iter::from_fn(move || self.next_finished())
    }

    fn next_finished(&mut self) -> Option<DiskCompletion> {
        self.poll_steps()
            .or_else(|| self.poll_blocking(DiskQueue::Foreground))
            .or_else(|| self.poll_blocking(DiskQueue::Background))
    }

    /// Makes the next completion wake the core. Returns false if one is already waiting.
    pub fn prepare_sleep(&mut self) -> bool {
        let has_ended =
            |state: &RefCell<BlockingState>| matches!(*state.borrow(), BlockingState::Ended(..));
        !self.blocking.iter().any(|state| has_ended(state))
            && (self.stepped.is_none() || self.steps.prepare_sleep())
    }

    /// Starts the next step.
    fn step(&mut self, mut current: SteppedOperation) {
        let open = self.open.get(&current.file);
        match (&current.action, open) {
            (_, None) => {
                let name = CString::new(current.file.to_string())
                    .expect("journal file names contain no NUL");
                self.steps.open(&self.handle, name);
            }
            (StepAction::Write { at, .. }, Some(open))
                if open.needs_allocation(at + current.bytes.len() as u64) =>
            {
                let bytes = current.bytes.len() as u64 + self.preallocate_bytes;
                self.steps.allocate(&open.file, *at, bytes);
            }
            (StepAction::Write { at, written }, Some(open)) => {
                let bytes = std::mem::take(&mut current.bytes);
                self.steps.write(&open.file, at + *written as u64, bytes, *written);
            }
            (StepAction::Sync, Some(open)) => self.steps.sync(&open.file),
            (StepAction::SyncDirectory, Some(_)) => self.steps.sync(&self.handle),
        }
        current.held = open.cloned();
        self.stepped = Some(current);
    }

    fn poll_steps(&mut self) -> Option<DiskCompletion> {
        self.stepped.as_ref()?;
        let ended = self.steps.poll()?;
        let mut current = self.stepped.take().expect("a completed step has a current operation");
        match self.on_step_result(&mut current, ended) {
            Ok(false) => {
                self.step(current);
                None
            }
            result => Some(self.finish(current, result.map(drop))),
        }
    }

    /// Handles the result of a step. Returns whether it was the last.
    fn on_step_result(
        &mut self,
        current: &mut SteppedOperation,
        ended: StepResult,
    ) -> io::Result<bool> {
        match ended {
            StepResult::Opened(file) => {
                self.open.insert(current.file, OpenFile::new(file?));
                Ok(false)
            }
            StepResult::Allocated(result) => {
                if let (StepAction::Write { at, .. }, Some(open)) = (&current.action, &current.held)
                {
                    // A failure is ignored: the write reports a full disk itself, and not every
                    // file system can preallocate.
                    let end = at + current.bytes.len() as u64 + self.preallocate_bytes;
                    let end = result.map_or(u64::MAX, |()| end);
                    open.allocated.store(end, Relaxed);
                }
                Ok(false)
            }
            StepResult::Written(result, bytes) => {
                current.bytes = bytes;
                let StepAction::Write { written, .. } = &mut current.action else {
                    unreachable!("only a write operation has a write step");
                };
                match result {
                    Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(false),
                    Ok(0) if *written < current.bytes.len() => {
                        return Err(ErrorKind::WriteZero.into());
                    }
                    result => *written += result?,
                }
                Ok(*written == current.bytes.len())
            }
            StepResult::Synced(result) => {
                result?;
                let open = &self.open[&current.file];
                let is_directory = matches!(current.action, StepAction::SyncDirectory);
                current.action = StepAction::SyncDirectory;
                Ok(open.is_entry_synced.fetch_or(is_directory, Relaxed) || is_directory)
            }
        }
    }

    fn finish(&self, current: SteppedOperation, result: io::Result<()>) -> DiskCompletion {
        let action = match current.action {
            StepAction::Write { .. } => "writing",
            StepAction::Sync | StepAction::SyncDirectory => "syncing",
        };
        let failed = |error| DiskError::new(action, &self.folder.path_of(current.file), &error);
        DiskCompletion {
            queue: DiskQueue::Foreground,
            result: result.map_err(failed),
            buffer: current.bytes,
            duration: Clock::monotonic().since(current.started_at),
        }
    }

    fn begin_blocking(&mut self, queue: DiskQueue, started_at: Instant, operation: DiskOperation) {
        let slot = Rc::clone(&self.blocking[queue as usize]);
        *slot.borrow_mut() = BlockingState::Running;
        let work = BlockingJob::new(&self.folder, &self.handle, &mut self.open, operation);
        let (folder, wake_handle) = (self.folder.clone(), self.wake_handle.clone());
        rt::spawn(async move {
            let panicked = |_| blocking::BlockingOutcome::panicked(&folder);
            let done = rt::spawn_blocking(move || work.run()).await;
            let done = done.unwrap_or_else(panicked);
            let finished = DiskCompletion {
                queue,
                result: done.result,
                buffer: done.buffer,
                duration: Clock::monotonic().since(started_at),
            };
            *slot.borrow_mut() = BlockingState::Ended(finished, done.opened);
            wake_handle.wake_if_asleep();
        });
    }

    fn poll_blocking(&mut self, queue: DiskQueue) -> Option<DiskCompletion> {
        let mut slot = self.blocking[queue as usize].borrow_mut();
        if !matches!(*slot, BlockingState::Ended(..)) {
            return None;
        }
        let BlockingState::Ended(finished, opened) = std::mem::take(&mut *slot) else {
            return None;
        };
        self.open.extend(opened);
        Some(finished)
    }
}
