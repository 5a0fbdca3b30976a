//! The simulated disk thread of one process. It runs jobs on the real Raft file after a delay, or
//! never.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::super::super::disk::{Disk, Order};
use super::super::super::file::RaftFile;
use super::executor::Executor;
use super::medium::Medium;

/// The duration of a write, in microseconds.
const WRITE_MICROS: std::ops::Range<u64> = 200..6_000;

/// The disk of a running node.
pub(super) struct Drive {
    pub(super) medium: Medium,
    /// `None` after a close or a power loss.
    pub(super) file: RefCell<Option<RaftFile>>,
    orders: Receiver<Order>,
    is_busy: Cell<bool>,
    /// The extra delay of each write.
    pub(super) stall: Cell<Duration>,
    /// A storage failure also cuts the power, in the middle of a write.
    pub(super) ends_with_medium: Cell<bool>,
}

impl Drive {
    /// Opens the Raft file, which must be valid after any fault.
    pub(super) fn open(medium: Medium, node: u64) -> (Disk, Rc<Self>) {
        let file = RaftFile::on(medium.clone(), node);
        let file = file.unwrap_or_else(|what| panic!("the file of node {node}: {what}"));
        let (disk, orders) = Disk::new(file.path().to_owned());
        let drive = Self {
            medium,
            file: RefCell::new(Some(file)),
            orders,
            is_busy: Cell::default(),
            stall: Cell::default(),
            ends_with_medium: Cell::default(),
        };
        (disk, Rc::new(drive))
    }

    /// The next command, unless one is running.
    pub(super) fn next(&self) -> Option<Order> {
        let order = (!self.is_busy.get()).then(|| self.orders.try_recv().ok());
        order.flatten().inspect(|_| self.is_busy.set(true))
    }

    /// Runs a command after its delay, unless the power fails first.
    pub(super) async fn carry_out(&self, order: Order, executor: &Rc<Executor>) {
        let takes = self.stall.get() + executor.time(WRITE_MICROS);
        Rc::clone(executor).sleep(takes).await;
        match order {
            Order::Do(work) => {
                if let Some(file) = &*self.file.borrow() {
                    work(file);
                }
            }
            Order::Close(closed) => {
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
        is_in_use && self.ends_with_medium.get() && self.medium.has_failed()
    }

    /// Cuts the power and returns the storage that the next start finds.
    pub(super) fn lose_power(&self, chance: &Executor) -> Medium {
        let left = self.medium.after_power_failure(chance);
        self.file.take();
        left
    }
}
