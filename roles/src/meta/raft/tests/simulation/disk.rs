//! The simulated disk thread of one process. It runs jobs on the real Raft file after a delay, or
//! never.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::super::super::disk::{RaftDisk, RaftDiskCommand};
use super::super::super::file::RaftFile;
use super::executor::Executor;
use super::storage::SimStorage;

/// The duration of a write, in microseconds.
const WRITE_MICROS: std::ops::Range<u64> = 200..6_000;

/// The disk of a running node.
pub(super) struct SimRaftDisk {
    pub(super) storage: SimStorage,
    /// `None` after a close or a power loss.
    pub(super) file: RefCell<Option<RaftFile>>,
    commands: Receiver<RaftDiskCommand>,
    is_busy: Cell<bool>,
    /// The extra delay of each write.
    pub(super) stall: Cell<Duration>,
    /// A storage failure also cuts the power, in the middle of a write.
    pub(super) loses_power_on_failure: Cell<bool>,
}

impl SimRaftDisk {
    /// Opens the Raft file, which must be valid after any fault.
    pub(super) fn open(storage: SimStorage, node: u64) -> (RaftDisk, Rc<Self>) {
        let file = RaftFile::open_on(storage.clone(), node);
        let file = file.unwrap_or_else(|what| panic!("the file of node {node}: {what}"));
        let (disk, commands) = RaftDisk::new(file.path().to_owned());
        let drive = Self {
            storage,
            file: RefCell::new(Some(file)),
            commands,
            is_busy: Cell::default(),
            stall: Cell::default(),
            loses_power_on_failure: Cell::default(),
        };
        (disk, Rc::new(drive))
    }

    /// The next command, unless one is running.
    pub(super) fn next(&self) -> Option<RaftDiskCommand> {
        let command = (!self.is_busy.get()).then(|| self.commands.try_recv().ok());
        command.flatten().inspect(|_| self.is_busy.set(true))
    }

    /// Runs a command after its delay, unless the power fails first. Each of its fsyncs delays the result.
    pub(super) async fn execute(
        &self,
        command: RaftDiskCommand,
        sync_duration: Duration,
        executor: &Rc<Executor>,
    ) {
        let delay = self.stall.get() + executor.time(WRITE_MICROS);
        Rc::clone(executor).sleep(delay).await;
        match command {
            RaftDiskCommand::Run(work) => {
                let syncs_before = self.storage.syncs();
                let reply = self.file.borrow().as_ref().map(work);
                let syncing = sync_duration * (self.storage.syncs() - syncs_before);
                if !syncing.is_zero() {
                    Rc::clone(executor).sleep(syncing).await;
                }
                if let Some(reply) = reply {
                    reply();
                }
            }
            RaftDiskCommand::Close(closed) => {
                self.file.take();
                // The waiting task may have been killed.
                let _ = closed.send(());
            }
        }
        self.is_busy.set(false);
    }

    /// Whether the process must end because the power failed during a write.
    pub(super) fn has_lost_power(&self) -> bool {
        let is_in_use = self.file.borrow().is_some();
        is_in_use && self.loses_power_on_failure.get() && self.storage.has_failed()
    }

    /// Cuts the power and returns the storage that the next start finds.
    pub(super) fn lose_power(&self, executor: &Executor) -> SimStorage {
        let left = self.storage.after_power_failure(executor);
        self.file.take();
        left
    }
}
