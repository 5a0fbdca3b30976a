//! The simulated disk thread of one process. It runs jobs on the real Raft file after a delay, or
//! never.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::super::super::disk::{RaftDisk, RaftDiskCommand};
use super::super::super::file::RaftFile;
use super::super::super::storage::RaftStorage;
use super::executor::Executor;
use super::storage::SimStorage;
use super::world::World;

/// The duration of a write, in microseconds.
const WRITE_MICROS: std::ops::Range<u64> = 200..6_000;
/// How often a frozen disk checks whether it still is.
const THAW_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The disk of a running node.
pub(super) struct SimRaftDisk {
    pub(super) storage: SimStorage,
    /// `None` after a close or a power loss.
    pub(super) file: RefCell<Option<RaftFile>>,
    commands: RefCell<Option<Receiver<RaftDiskCommand>>>,
    is_busy: Cell<bool>,
    /// No job completes.
    pub(super) is_frozen: Cell<bool>,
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
            commands: RefCell::new(Some(commands)),
            is_frozen: Cell::default(),
            is_busy: Cell::default(),
            stall: Cell::default(),
            loses_power_on_failure: Cell::default(),
        };
        (disk, Rc::new(drive))
    }

    /// The next command, unless one is running.
    pub(super) fn next(&self) -> Option<RaftDiskCommand> {
        let commands = self.commands.borrow();
        let commands = commands.as_ref().filter(|_| !self.is_busy.get())?;
        commands.try_recv().ok().inspect(|_| self.is_busy.set(true))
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
        while self.is_frozen.get() {
            Rc::clone(executor).sleep(THAW_CHECK_INTERVAL).await;
        }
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
                self.commands.take();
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

/// The storage of the running node with this id.
pub(super) struct SimRaftStorage(pub(super) u64, pub(super) Rc<World>);

impl RaftStorage for SimRaftStorage {
    async fn reopen(&self) -> Result<RaftDisk, String> {
        let Self(id, world) = self;
        let drive = world.disk(*id).expect("a running node");
        assert!(drive.file.borrow().is_none(), "the file is still open");
        let file = RaftFile::open_on(drive.storage.clone(), *id);
        if !drive.storage.is_faulty() {
            let file = file.as_ref().expect("a repaired disk has a valid file");
            world.invariants.borrow_mut().check_start(*id, file);
        }
        world.note(format_args!("{id} reopens: {:?}", file.as_ref().err()));
        let file = file?;
        // Like the probe of a real directory.
        if drive.storage.is_full() {
            return Err("the disk is full".to_owned());
        }
        let (disk, commands) = RaftDisk::new(file.path().to_owned());
        drive.file.replace(Some(file));
        drive.commands.replace(Some(commands));
        Ok(disk)
    }
}
