//! Runs Raft's disk I/O on a separate thread, so that the Raft executor never blocks.

use std::cell::{Cell, OnceCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use openraft::AsyncRuntime;
use rollcall_meta_core::limits;

use super::file::{RaftFile, RaftFileError};
use super::status::LatencyTotals;
use super::types::{Instant as RaftInstant, Runtime};

/// The retry interval of a close while the queue is full.
const CLOSE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Works on the file, and returns the step that delivers its result. A simulated disk delays that step.
type DiskJob = Box<dyn FnOnce(&RaftFile) -> DiskReply + Send>;
type DiskReply = Box<dyn FnOnce()>;

/// A command for the disk thread.
pub(crate) enum RaftDiskCommand {
    Run(DiskJob),
    /// Close the file, then notify the sender.
    Close(oneshot::Sender<()>),
}

/// A handle to the thread that owns the Raft file. Jobs run in the order of submission.
#[derive(Clone, Debug)]
pub(crate) struct RaftDisk {
    path: PathBuf,
    commands: SyncSender<RaftDiskCommand>,
    latency: Arc<Mutex<LatencyTotals>>,
    progress: Rc<DiskProgress>,
    snapshot_size: SnapshotSize,
}

/// The length of the latest snapshot, which jobs set on the disk thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotSize(Arc<AtomicUsize>);

impl SnapshotSize {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// Whether the disk keeps up with its jobs.
#[derive(Debug)]
struct DiskProgress {
    /// Has one more reference for each job that a caller waits for.
    waiting: Rc<()>,
    /// The same for the jobs that read or write a whole snapshot.
    snapshot_jobs: Rc<()>,
    /// When a job last completed, or was submitted to an idle disk.
    advanced_at: Cell<RaftInstant>,
    /// The cause of all later errors, because redb refuses everything after an I/O error.
    first_error: OnceCell<RaftFileError>,
}

impl DiskProgress {
    fn is_idle(&self) -> bool {
        Rc::strong_count(&self.waiting) == 1
    }
}

impl RaftDisk {
    /// Moves the file to a new thread, which exits on `close` or when the last handle is dropped.
    pub(crate) fn start(file: RaftFile) -> io::Result<Self> {
        let (disk, receiver) = Self::new(file.path().to_owned());
        let latency = Arc::clone(&disk.latency);
        let thread = thread::Builder::new().name("raft-disk".to_owned());
        thread.spawn(move || {
            for command in receiver {
                match command {
                    RaftDiskCommand::Run(work) => {
                        let started_at = Instant::now();
                        work(&file)();
                        let mut times = latency.lock().unwrap_or_else(PoisonError::into_inner);
                        times.add(started_at.elapsed());
                    }
                    RaftDiskCommand::Close(closed) => {
                        drop(file);
                        let _ = closed.send(());
                        return;
                    }
                }
            }
        })?;
        Ok(disk)
    }

    /// Creates a handle without a thread. The caller runs the received commands in order.
    pub(crate) fn new(path: PathBuf) -> (Self, Receiver<RaftDiskCommand>) {
        let (commands, receiver) = sync_channel(limits::RAFT_DISK_QUEUE_MAX);
        let latency = Arc::default();
        let disk = Self {
            path,
            commands,
            latency,
            progress: Rc::new(DiskProgress {
                waiting: Rc::default(),
                snapshot_jobs: Rc::default(),
                advanced_at: Cell::new(RaftInstant::now()),
                first_error: OnceCell::new(),
            }),
            snapshot_size: SnapshotSize::default(),
        };
        (disk, receiver)
    }

    /// Runs a job on the file and waits for its result. A submitted job runs even if the caller is
    /// cancelled.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&RaftFile) -> Result<R, RaftFileError> + Send + 'static,
    ) -> Result<R, RaftFileError> {
        let (done, result) = oneshot::channel();
        let work: DiskJob = Box::new(move |file| {
            let outcome = work(file);
            Box::new(move || drop(done.send(outcome)))
        });
        let result = match self.commands.try_send(RaftDiskCommand::Run(work)) {
            Ok(()) => {
                if self.progress.is_idle() {
                    self.progress.advanced_at.set(RaftInstant::now());
                }
                let _waiting = Rc::clone(&self.progress.waiting);
                let result = result.await;
                self.progress.advanced_at.set(RaftInstant::now());
                result.unwrap_or_else(|_| Err(self.closed()))
            }
            Err(TrySendError::Full(_)) => Err(RaftFileError {
                path: self.path.clone(),
                what: "the disk is too slow: its queue is full".to_owned(),
            }),
            Err(TrySendError::Disconnected(_)) => Err(self.closed()),
        };
        result.inspect_err(|error| {
            self.progress.first_error.get_or_init(|| error.clone());
        })
    }

    /// Runs a job that reads or writes a whole snapshot. The disk does not count as stalled for the time that its size requires.
    pub(crate) async fn run_on_snapshot<R: Send + 'static>(
        &self,
        work: impl FnOnce(&RaftFile) -> Result<R, RaftFileError> + Send + 'static,
    ) -> Result<R, RaftFileError> {
        let _pending = Rc::clone(&self.progress.snapshot_jobs);
        self.run(work).await
    }

    /// The first error of any job.
    pub(crate) fn first_error(&self) -> Option<&RaftFileError> {
        self.progress.first_error.get()
    }

    /// The error for a disk that completes no job.
    pub(crate) fn frozen_error(&self) -> RaftFileError {
        let seconds = self.stalled_for().as_secs();
        RaftFileError {
            path: self.path.clone(),
            what: format!("the disk has not responded for more than {seconds} s"),
        }
    }

    /// The length of the latest snapshot.
    pub(crate) fn snapshot_size(&self) -> &SnapshotSize {
        &self.snapshot_size
    }

    /// How long jobs have been waiting without any of them completing, beyond the time that a snapshot requires.
    pub(crate) fn stalled_for(&self) -> Duration {
        if self.progress.is_idle() {
            return Duration::ZERO;
        }
        let waited = self.progress.advanced_at.get().elapsed();
        if Rc::strong_count(&self.progress.snapshot_jobs) == 1 {
            return waited;
        }
        let seconds = self.snapshot_size.get() / limits::RAFT_DISK_BYTES_PER_SECOND_MIN;
        waited.saturating_sub(Duration::from_secs(seconds as u64))
    }

    /// The latency of the jobs so far.
    pub(crate) fn latency(&self) -> LatencyTotals {
        *self.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the file after the submitted jobs.
    pub(crate) async fn close(&self) {
        let (closed, is_closed) = oneshot::channel();
        let mut close = RaftDiskCommand::Close(closed);
        loop {
            match self.commands.try_send(close) {
                Ok(()) => break,
                Err(TrySendError::Full(back)) => close = back,
                Err(TrySendError::Disconnected(_)) => return,
            }
            Runtime::sleep(CLOSE_RETRY_INTERVAL).await;
        }
        // There is no reply if the thread panicked, which also closed the file.
        let _ = is_closed.await;
    }

    fn closed(&self) -> RaftFileError {
        RaftFileError {
            path: self.path.clone(),
            what: "closed, or its writer thread panicked".to_owned(),
        }
    }
}
