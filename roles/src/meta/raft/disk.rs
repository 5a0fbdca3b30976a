//! Runs Raft's disk I/O on a separate thread, so that the Raft executor never blocks.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use futures_channel::oneshot;
use rollcall_core::limits;

use super::file::{FileError, RaftFile};
use super::health::Times;

type Work = Box<dyn FnOnce(&RaftFile) + Send>;

/// A command for the disk thread.
pub(crate) enum Order {
    Do(Work),
    /// Close the file, then notify the sender.
    Close(oneshot::Sender<()>),
}

/// A handle to the thread that owns the Raft file. Jobs run in the order of submission.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    orders: SyncSender<Order>,
    times: Arc<Mutex<Times>>,
}

impl Disk {
    /// Moves the file to a new thread, which exits on `close` or when the last handle is dropped.
    pub(crate) fn start(file: RaftFile) -> io::Result<Self> {
        let (disk, given) = Self::new(file.path().to_owned());
        let told = Arc::clone(&disk.times);
        let thread = thread::Builder::new().name("raft-disk".to_owned());
        thread.spawn(move || {
            for order in given {
                match order {
                    Order::Do(work) => {
                        let begun = Instant::now();
                        work(&file);
                        let mut times = told.lock().unwrap_or_else(PoisonError::into_inner);
                        times.add(begun.elapsed());
                    }
                    Order::Close(closed) => {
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
    pub(crate) fn new(path: PathBuf) -> (Self, Receiver<Order>) {
        let (orders, given) = sync_channel(limits::RAFT_DISK_WORK_MAX);
        let times = Arc::default();
        let disk = Self {
            path,
            orders,
            times,
        };
        (disk, given)
    }

    /// Runs a job on the file and waits for its result. A submitted job runs even if the caller is
    /// cancelled.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&RaftFile) -> Result<R, FileError> + Send + 'static,
    ) -> Result<R, FileError> {
        let (done, result) = oneshot::channel();
        let work: Work = Box::new(move |file| drop(done.send(work(file))));
        match self.orders.try_send(Order::Do(work)) {
            Ok(()) => result.await.unwrap_or_else(|_| Err(self.closed())),
            Err(TrySendError::Full(_)) => Err(FileError {
                path: self.path.clone(),
                what: "the disk is too slow: its queue is full".to_owned(),
            }),
            Err(TrySendError::Disconnected(_)) => Err(self.closed()),
        }
    }

    /// The latency of the jobs so far.
    pub(crate) fn times(&self) -> Times {
        *self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the file after the submitted jobs.
    pub(crate) async fn close(&self) {
        let (closed, is_closed) = oneshot::channel();
        if self.orders.try_send(Order::Close(closed)).is_ok() {
            // There is no reply if the thread panicked, which also closed the file.
            let _ = is_closed.await;
        }
    }

    fn closed(&self) -> FileError {
        FileError {
            path: self.path.clone(),
            what: "closed, or its writer thread panicked".to_owned(),
        }
    }
}
