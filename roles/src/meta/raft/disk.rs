//! Runs Raft's disk I/O on a separate thread, so that the Raft executor never blocks.

use std::cell::Cell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use rollcall_core::limits;

use super::file::{RaftFile, RaftFileError};
use super::status::LatencyTotals;
use super::types::Instant as RaftInstant;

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
}

/// Whether the disk keeps up with its jobs.
#[derive(Debug)]
struct DiskProgress {
    /// Has one more reference for each job that a caller waits for.
    waiting: Rc<()>,
    /// When a job last completed, or was submitted to an idle disk.
    advanced_at: Cell<RaftInstant>,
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
                advanced_at: Cell::new(RaftInstant::now()),
            }),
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
        match self.commands.try_send(RaftDiskCommand::Run(work)) {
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
        }
    }

    /// How long jobs have been waiting without any of them completing.
    pub(crate) fn stalled_for(&self) -> Duration {
        if self.progress.is_idle() {
            return Duration::ZERO;
        }
        self.progress.advanced_at.get().elapsed()
    }

    /// The latency of the jobs so far.
    pub(crate) fn latency(&self) -> LatencyTotals {
        *self.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the file after the submitted jobs.
    pub(crate) async fn close(&self) {
        let (closed, is_closed) = oneshot::channel();
        if self
            .commands
            .try_send(RaftDiskCommand::Close(closed))
            .is_ok()
        {
            // There is no reply if the thread panicked, which also closed the file.
            let _ = is_closed.await;
        }
    }

    fn closed(&self) -> RaftFileError {
        RaftFileError {
            path: self.path.clone(),
            what: "closed, or its writer thread panicked".to_owned(),
        }
    }
}
