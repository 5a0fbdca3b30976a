//! The thread that waits for the disk, so that the executor of Raft never does.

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

/// What the thread is to do.
pub(crate) enum Order {
    Do(Work),
    /// Close the file, and say so.
    Close(oneshot::Sender<()>),
}

/// The Raft file on a thread of its own. Work is done in the sequence in which it was given.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    orders: SyncSender<Order>,
    times: Arc<Mutex<Times>>,
}

impl Disk {
    /// Hands the file to a thread, which ends with the last of these at the latest.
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

    /// A disk for whoever does, one after the other, what is given here.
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

    /// Does something with the file, and waits for it. Work that was given is done even if nobody waits any more.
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

    /// How long the work took so far.
    pub(crate) fn times(&self) -> Times {
        *self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the file after what was given so far.
    pub(crate) async fn close(&self) {
        let (closed, is_closed) = oneshot::channel();
        if self.orders.try_send(Order::Close(closed)).is_ok() {
            // Nobody answers if the thread has panicked, and closed the file by that.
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
