//! Non-blocking file I/O for a core.
//!
//! A core starts an operation and collects its result in a later turn. Each disk queue has one
//! operation at a time. Writes and syncs of [`Lane::Turn`], which pushes wait for, use their own
//! ring or thread. Everything else runs on the executor's blocking thread, where a sync may take
//! seconds without delaying clients.
//!
//! Before a core serves, [`Folder`] reads the existing files. [`DataDirectory`] locks other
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

use rollcall_core::data::journal::{File, Lane, Operation};
use rollcall_core::machine::Instant;

pub use error::{DiskError, Trouble};
pub use folder::{Folder, read_if_there, refuse_irregular, replace, set_aside};
pub use lock::{DataDirectory, LockError};

use crate::clock::Clock;
use crate::executor::{Ringer, rt};
use crate::runtime::Runtime;
use blocking::Work;
use ring::FileRing;
use steps::{Ended, Steps};
use thread::FileThread;

/// Beyond this size a file is preallocated in large extents, because allocating page by page takes
/// as long as the writes.
const ALLOCATED_FROM: u64 = 1 << 20;

/// The files of one shard. Lives on its core's executor.
pub struct Directory {
    folder: Folder,
    itself: Arc<OsFile>,
    /// How many bytes to preallocate beyond a write.
    ahead: u64,
    open: BTreeMap<File, Arc<OpenFile>>,
    steps: Box<dyn Steps>,
    /// The operation that `steps` works on.
    in_steps: Option<InSteps>,
    /// The state of each queue's operation on the blocking thread.
    beside: [Rc<RefCell<Beside>>; 2],
    ringer: Ringer,
}

/// A completed operation.
#[derive(Debug)]
pub struct Finished {
    /// The queue that it was started on.
    pub lane: Lane,
    /// The outcome. A failed write may have been partly applied.
    pub result: Result<(), DiskError>,
    /// The write's buffer, for reuse. Empty for operations without one.
    pub buffer: Vec<u8>,
    /// The time from its start until its result was collected.
    pub took: Duration,
}

/// A file that stays open until it is removed.
struct OpenFile {
    file: Arc<OsFile>,
    /// Whether its directory entry is known to be fsynced. False at first, even for an existing
    /// file.
    is_listed: AtomicBool,
    /// The end of the preallocated space, or `u64::MAX` if preallocation failed.
    allocated: AtomicU64,
}

/// A write or sync in progress, one system call at a time.
struct InSteps {
    begun: Instant,
    file: File,
    doing: Doing,
    /// The data to write. Empty while a step owns the buffer.
    bytes: Vec<u8>,
    /// Keeps the file open until the kernel is done with it, even if it is removed.
    held: Option<Arc<OpenFile>>,
}

enum Doing {
    Write { at: u64, written: usize },
    Sync,
    SyncDirectory,
}

/// An operation on the blocking thread.
#[derive(Default)]
enum Beside {
    #[default]
    Idle,
    UnderWay,
    Ended(Finished, Option<(File, Arc<OpenFile>)>),
}

impl OpenFile {
    fn new(file: OsFile) -> Arc<Self> {
        Arc::new(Self {
            file: Arc::new(file),
            is_listed: AtomicBool::new(false),
            allocated: AtomicU64::new(ALLOCATED_FROM),
        })
    }

    fn lacks_room(&self, end: u64) -> bool {
        self.allocated.load(Relaxed) < end
    }
}

impl InSteps {
    fn new(begun: Instant, file: File, doing: Doing, bytes: Vec<u8>) -> Self {
        Self {
            begun,
            file,
            doing,
            bytes,
            held: None,
        }
    }
}

impl Directory {
    /// Opens the directory, creating it if needed. Completions wake the core. Files over 1 MiB are
    /// preallocated `ahead` bytes beyond a write. Blocks, so call it on the core's thread before
    /// the core serves.
    pub fn open(path: &Path, ringer: &Ringer, ahead: u64) -> Result<Self, DiskError> {
        let folder = Folder::new(path);
        folder.make()?;
        let failed = |error| DiskError::new("opening", path, &error);
        Ok(Self {
            itself: Arc::new(OsFile::open(path).map_err(failed)?),
            folder,
            ahead,
            open: BTreeMap::new(),
            steps: match Runtime::current() {
                Runtime::IoUring(_) => {
                    Box::new(FileRing::new(ringer.descriptor()).map_err(failed)?)
                }
                Runtime::Epoll => Box::new(FileThread::new(ringer).map_err(failed)?),
            },
            in_steps: None,
            beside: Default::default(),
            ringer: ringer.clone(),
        })
    }

    /// Starts an operation, whose result [`Self::finished`] returns. The queue must be idle.
    pub fn begin(&mut self, lane: Lane, operation: Operation) {
        let is_idle = matches!(*self.beside[lane as usize].borrow(), Beside::Idle);
        assert!(
            is_idle && (lane != Lane::Turn || self.in_steps.is_none()),
            "{lane:?} has an operation under way"
        );
        let begun = Clock::monotonic();
        match (lane, operation) {
            (Lane::Turn, Operation::Write { file, at, bytes }) => {
                let doing = Doing::Write { at, written: 0 };
                self.step(InSteps::new(begun, file, doing, bytes));
            }
            (Lane::Turn, Operation::Sync { file }) if self.open.contains_key(&file) => {
                self.step(InSteps::new(begun, file, Doing::Sync, Vec::new()));
            }
            (lane, operation) => self.begin_beside(lane, begun, operation),
        }
    }

    /// The operations completed since the last call.
    pub fn finished(&mut self) -> impl Iterator<Item = Finished> + use<> {
        let in_steps = self.poll_steps();
        let [turn, background] = [Lane::Turn, Lane::Background].map(|lane| self.poll_beside(lane));
        [in_steps, turn, background].into_iter().flatten()
    }

    /// Makes the next completion wake the core. Returns false if one is already waiting.
    pub fn prepare_sleep(&mut self) -> bool {
        let has_ended = |beside: &RefCell<Beside>| matches!(*beside.borrow(), Beside::Ended(..));
        !self.beside.iter().any(|beside| has_ended(beside)) && self.steps.prepare_sleep()
    }

    /// Starts the next step.
    fn step(&mut self, mut now: InSteps) {
        let open = self.open.get(&now.file);
        match (&now.doing, open) {
            (_, None) => {
                let name = CString::new(now.file.to_string()).expect("no name of ours has a zero");
                self.steps.open(&self.itself, name);
            }
            (Doing::Write { at, .. }, Some(open))
                if open.lacks_room(at + now.bytes.len() as u64) =>
            {
                let bytes = now.bytes.len() as u64 + self.ahead;
                self.steps.allocate(&open.file, *at, bytes);
            }
            (Doing::Write { at, written }, Some(open)) => {
                let bytes = std::mem::take(&mut now.bytes);
                self.steps
                    .write(&open.file, at + *written as u64, bytes, *written);
            }
            (Doing::Sync, Some(open)) => self.steps.sync(&open.file),
            (Doing::SyncDirectory, Some(_)) => self.steps.sync(&self.itself),
        }
        now.held = open.cloned();
        self.in_steps = Some(now);
    }

    fn poll_steps(&mut self) -> Option<Finished> {
        let ended = self.steps.poll()?;
        let mut now = self
            .in_steps
            .take()
            .expect("a step belongs to an operation");
        match self.is_done(&mut now, ended) {
            Ok(false) => {
                self.step(now);
                None
            }
            result => Some(self.finish(now, result.map(drop))),
        }
    }

    /// Handles the result of a step. Returns whether it was the last.
    fn is_done(&mut self, now: &mut InSteps, ended: Ended) -> io::Result<bool> {
        match ended {
            Ended::Opened(file) => {
                self.open.insert(now.file, OpenFile::new(file?));
                Ok(false)
            }
            Ended::Allocated(result) => {
                if let (Doing::Write { at, .. }, Some(open)) = (&now.doing, &now.held) {
                    // A failure is ignored: the write reports a full disk itself, and not every
                    // file system can preallocate.
                    let end = at + now.bytes.len() as u64 + self.ahead;
                    let end = result.map_or(u64::MAX, |()| end);
                    open.allocated.store(end, Relaxed);
                }
                Ok(false)
            }
            Ended::Written(result, bytes) => {
                now.bytes = bytes;
                let Doing::Write { written, .. } = &mut now.doing else {
                    unreachable!("only a write is written");
                };
                match result {
                    Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(false),
                    Ok(0) if *written < now.bytes.len() => return Err(ErrorKind::WriteZero.into()),
                    result => *written += result?,
                }
                Ok(*written == now.bytes.len())
            }
            Ended::Synced(result) => {
                result?;
                let open = &self.open[&now.file];
                let is_directory = matches!(now.doing, Doing::SyncDirectory);
                now.doing = Doing::SyncDirectory;
                Ok(open.is_listed.fetch_or(is_directory, Relaxed) || is_directory)
            }
        }
    }

    fn finish(&self, now: InSteps, result: io::Result<()>) -> Finished {
        let doing = match now.doing {
            Doing::Write { .. } => "writing",
            Doing::Sync | Doing::SyncDirectory => "syncing",
        };
        let failed = |error| DiskError::new(doing, &self.folder.path_of(now.file), &error);
        Finished {
            lane: Lane::Turn,
            result: result.map_err(failed),
            buffer: now.bytes,
            took: Clock::monotonic().since(now.begun),
        }
    }

    fn begin_beside(&mut self, lane: Lane, begun: Instant, operation: Operation) {
        let slot = Rc::clone(&self.beside[lane as usize]);
        *slot.borrow_mut() = Beside::UnderWay;
        let work = Work::new(&self.folder, &self.itself, &mut self.open, operation);
        let (folder, ringer) = (self.folder.clone(), self.ringer.clone());
        rt::spawn(async move {
            let panicked = |_| blocking::Done::panicked(&folder);
            let done = rt::spawn_blocking(move || work.run()).await;
            let done = done.unwrap_or_else(panicked);
            let finished = Finished {
                lane,
                result: done.result,
                buffer: done.buffer,
                took: Clock::monotonic().since(begun),
            };
            *slot.borrow_mut() = Beside::Ended(finished, done.opened);
            ringer.ring_if_asleep();
        });
    }

    fn poll_beside(&mut self, lane: Lane) -> Option<Finished> {
        let mut slot = self.beside[lane as usize].borrow_mut();
        if !matches!(*slot, Beside::Ended(..)) {
            return None;
        }
        let Beside::Ended(finished, opened) = std::mem::take(&mut *slot) else {
            return None;
        };
        self.open.extend(opened);
        Some(finished)
    }
}
