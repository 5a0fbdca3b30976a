//! The disk of one life of a node: what the node orders is done on the real Raft file, after a while, or never.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::super::super::disk::{Disk, Order};
use super::super::super::file::RaftFile;
use super::executor::Executor;
use super::medium::Medium;

/// How long a write takes, in microseconds.
const WRITE_MICROS: std::ops::Range<u64> = 200..6_000;

/// A disk in use.
pub(super) struct Drive {
    pub(super) medium: Medium,
    /// Nothing once it is closed, or without power.
    pub(super) file: RefCell<Option<RaftFile>>,
    orders: Receiver<Order>,
    is_busy: Cell<bool>,
    /// What each write takes in addition.
    pub(super) stall: Cell<Duration>,
    /// The medium fails as the power does: in the middle of a write.
    pub(super) ends_with_medium: Cell<bool>,
}

impl Drive {
    /// Opens the file on this medium, which must be sound whatever happened to it.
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

    /// The next order, if it is time for one.
    pub(super) fn next(&self) -> Option<Order> {
        let order = (!self.is_busy.get()).then(|| self.orders.try_recv().ok());
        order.flatten().inspect(|_| self.is_busy.set(true))
    }

    /// Does what was ordered, if there is power until then.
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
                // Whoever waits for it may have been killed.
                let _ = closed.send(());
            }
        }
        self.is_busy.set(false);
    }

    /// Whether this life is to end, as the medium did in the middle of a write.
    pub(super) fn has_lost_power(&self) -> bool {
        let is_in_use = self.file.borrow().is_some();
        is_in_use && self.ends_with_medium.get() && self.medium.has_failed()
    }

    /// Takes the power away; gives what a start will find.
    pub(super) fn lose_power(&self, chance: &Executor) -> Medium {
        let left = self.medium.after_power_failure(chance);
        self.file.take();
        left
    }
}
