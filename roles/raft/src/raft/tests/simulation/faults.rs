//! The faults of the simulation. Each ends by itself, regardless of overlapping faults.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::consensus::Leadership;

use super::super::runtime::Runtime;
use super::network::HEALTHY_LATENCY_MICROS;
use super::storage::StorageFault;
use super::world::{NODE_COUNT, World};

/// One fault. A number is the position of a node, from 1.
#[derive(Clone, Copy, Debug)]
enum RaftSimFault {
    PowerFails(u64),
    /// The power fails after this many storage calls.
    PowerFailsInWrite(u64, usize),
    /// The storage fails, and is repaired while the node runs.
    DiskFails(u64, StorageFault),
    /// The disk completes nothing, for up to 9 s.
    DiskFreezes(u64),
    /// The node restarts with its data at another address.
    Moves(u64),
    DiskStalls(u64),
    /// Each fsync takes up to 500 ms.
    SyncsAreSlow(u64),
    DiskIsLost(u64),
    Freezes(u64),
    IsPartitioned(u64),
    /// Messages from the first node to the second are dropped.
    OneWayCut(u64, u64),
    NetworkIsBad,
    /// A round trip takes up to 300 ms.
    LinksAreSlow,
    Stops(u64),
    /// The node takes a snapshot and purges its log.
    PurgesLog(u64),
}

impl World {
    /// Injects a random fault for a random time.
    pub(super) fn inject_fault(self: &Rc<Self>, active_faults: &Rc<Cell<usize>>) {
        let fault = self.random_fault();
        let time = self.executor.time(50_000..3_000_000);
        self.note(format_args!("{fault:?} for {time:?}"));
        active_faults.set(active_faults.get() + 1);
        let (world, active_faults) = (Rc::clone(self), Rc::clone(active_faults));
        self.executor.spawn(async move {
            world.apply_fault(fault, time).await;
            active_faults.set(active_faults.get() - 1);
        });
    }

    fn random_fault(&self) -> RaftSimFault {
        let below = |end| self.executor.below(end);
        let position = || 1 + below(3) as u64;
        match below(18) {
            0 => RaftSimFault::PowerFails(position()),
            1 => RaftSimFault::PowerFailsInWrite(position(), below(60)),
            2 => RaftSimFault::DiskFails(position(), StorageFault::FailsAfter(below(60))),
            3 => RaftSimFault::DiskStalls(position()),
            4 => RaftSimFault::DiskIsLost(position()),
            5 => RaftSimFault::Freezes(position()),
            6 => RaftSimFault::IsPartitioned(position()),
            7 => {
                let from = position();
                RaftSimFault::OneWayCut(from, 1 + (from + below(2) as u64) % NODE_COUNT)
            }
            8 => RaftSimFault::NetworkIsBad,
            9 => RaftSimFault::Stops(position()),
            10 => RaftSimFault::SyncsAreSlow(position()),
            11 => RaftSimFault::LinksAreSlow,
            12 => RaftSimFault::DiskFails(position(), StorageFault::Full),
            13 => RaftSimFault::DiskFails(position(), StorageFault::Tears),
            14 => RaftSimFault::DiskFails(position(), StorageFault::LosesSyncs),
            15 => RaftSimFault::DiskFreezes(position()),
            16 => RaftSimFault::Moves(position()),
            _ => RaftSimFault::PurgesLog(position()),
        }
    }

    async fn apply_fault(self: &Rc<Self>, fault: RaftSimFault, time: Duration) {
        let id = |position: u64| self.node_ids.borrow()[&position];
        let lasts = || Runtime::sleep(time);
        match fault {
            RaftSimFault::PowerFails(position) => {
                self.lose_power(id(position));
                lasts().await;
                self.start(position);
            }
            RaftSimFault::PowerFailsInWrite(position, calls) => {
                if let Some(drive) = self.disk(id(position)) {
                    drive.loses_power_on_failure.set(true);
                    drive.storage.fail_after(calls);
                }
                lasts().await;
                self.lose_power(id(position));
                self.start(position);
            }
            RaftSimFault::DiskFails(position, fault) => {
                self.fail_disk(id(position), fault, time).await
            }
            RaftSimFault::DiskFreezes(position) => self.freeze_disk(id(position), 3 * time).await,
            RaftSimFault::DiskStalls(position) => self.stall_disk(id(position), time).await,
            RaftSimFault::SyncsAreSlow(position) => self.slow_syncs(id(position), time).await,
            RaftSimFault::LinksAreSlow => self.slow_links(time).await,
            RaftSimFault::DiskIsLost(position) if self.may_lose_a_disk() => {
                self.wipe(position);
                lasts().await;
                self.start(position);
            }
            RaftSimFault::Moves(position) if self.may_lose_a_disk() => {
                self.lose_power(id(position));
                self.change_address(position);
                lasts().await;
                self.start(position);
            }
            RaftSimFault::DiskIsLost(_) | RaftSimFault::Moves(_) => {}
            RaftSimFault::Freezes(position) => {
                let id = id(position);
                self.executor.freeze(id, true);
                lasts().await;
                self.executor.freeze(id, false);
            }
            RaftSimFault::IsPartitioned(position) => {
                let directions = (1..=NODE_COUNT).filter(|other| *other != position);
                let directions = directions
                    .flat_map(|other| [(id(position), id(other)), (id(other), id(position))]);
                self.cut(directions.collect(), time).await;
            }
            RaftSimFault::OneWayCut(from, to) => self.cut([(id(from), id(to))].into(), time).await,
            RaftSimFault::NetworkIsBad => self.degrade_network(time).await,
            RaftSimFault::Stops(position) => {
                let id = id(position);
                if let Some(member) = self.member(id) {
                    self.executor.spawn_at(id, async move { member.stop().await });
                }
                lasts().await;
                self.lose_power(id);
                self.start(position);
            }
            RaftSimFault::PurgesLog(position) => self.purge_log(id(position)),
        }
    }

    /// Makes a node take a snapshot and purge its log up to the last applied entry.
    pub(super) fn purge_log(&self, id: u64) {
        self.at_node(id, |node| async move {
            let applied = node.raft.metrics().borrow().last_applied;
            let trigger = node.raft.trigger();
            // Raft may have stopped, or be about to.
            let _ = trigger.snapshot().await;
            let _ = trigger.purge_log(applied.map_or(0, |applied| applied.index)).await;
        });
    }

    async fn fail_disk(&self, id: u64, fault: StorageFault, time: Duration) {
        let Some(drive) = self.disk(id) else { return };
        drive.storage.set_fault(Some(fault));
        Runtime::sleep(time).await;
        drive.storage.set_fault(None);
    }

    async fn freeze_disk(&self, id: u64, time: Duration) {
        let Some(drive) = self.disk(id) else { return };
        drive.is_frozen.set(true);
        Runtime::sleep(time).await;
        drive.is_frozen.set(false);
    }

    async fn stall_disk(&self, id: u64, time: Duration) {
        let Some(drive) = self.disk(id) else { return };
        drive.stall.set(self.executor.time(5_000..800_000));
        Runtime::sleep(time).await;
        drive.stall.take();
    }

    async fn slow_syncs(&self, id: u64, time: Duration) {
        let duration = self.executor.time(100_000..500_000);
        self.sync_durations.borrow_mut().insert(id, duration);
        Runtime::sleep(time).await;
        self.sync_durations.borrow_mut().remove(&id);
    }

    async fn slow_links(&self, time: Duration) {
        self.network.micros.replace(100_000..150_000);
        Runtime::sleep(time).await;
        self.network.micros.replace(HEALTHY_LATENCY_MICROS);
    }

    async fn degrade_network(&self, time: Duration) {
        let network = &self.network;
        network.lost.set(self.executor.below(300));
        network.duplicated.set(self.executor.below(300));
        network.micros.replace(100..self.executor.below(150_000) as u64 + 1_000);
        Runtime::sleep(time).await;
        network.lost.take();
        network.duplicated.take();
        network.micros.replace(HEALTHY_LATENCY_MICROS);
    }

    async fn cut(&self, directions: BTreeSet<(u64, u64)>, time: Duration) {
        self.network.cut.borrow_mut().extend(&directions);
        Runtime::sleep(time).await;
        self.network.cut.borrow_mut().retain(|direction| !directions.contains(direction));
    }

    /// Raft tolerates a lost disk only after the previous one has been replaced.
    fn may_lose_a_disk(&self) -> bool {
        let leads = |id: &u64| {
            let leadership = self.node(*id).map(|node| node.leadership());
            matches!(leadership, Some(Leadership::Leader { .. }))
        };
        self.is_membership_current() && self.node_ids.borrow().values().any(leads)
    }
}
