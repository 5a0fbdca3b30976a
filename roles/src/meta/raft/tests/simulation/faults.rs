//! The faults of the simulation. Each ends by itself, regardless of overlapping faults.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_core::meta::consensus::Leadership;

use super::super::runtime::Runtime;
use super::network::QUIET;
use super::world::{SEATS, World};

/// One fault. A number is the position of a node, from 1.
#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerFails(u64),
    /// The power fails after this many storage calls.
    PowerFailsInWrite(u64, usize),
    /// The storage fails after this many calls, and the node runs on until it is restarted.
    DiskFails(u64, usize),
    DiskStalls(u64),
    DiskIsLost(u64),
    Freezes(u64),
    IsCutOff(u64),
    /// Messages from the first node to the second are dropped.
    OneWayCut(u64, u64),
    NetworkIsBad,
    Stops(u64),
    /// The node takes a snapshot and purges its log.
    Forgets(u64),
}

impl World {
    /// Injects a random fault for a random time.
    pub(super) fn trouble(self: &Rc<Self>, under_way: &Rc<Cell<usize>>) {
        let fault = self.draw_fault();
        let time = self.executor.time(50_000..3_000_000);
        self.note(format_args!("{fault:?} for {time:?}"));
        under_way.set(under_way.get() + 1);
        let (world, under_way) = (Rc::clone(self), Rc::clone(under_way));
        self.executor.spawn(async move {
            world.suffer(fault, time).await;
            under_way.set(under_way.get() - 1);
        });
    }

    fn draw_fault(&self) -> Fault {
        let below = |end| self.executor.below(end);
        let seat = || 1 + below(3) as u64;
        match below(11) {
            0 => Fault::PowerFails(seat()),
            1 => Fault::PowerFailsInWrite(seat(), below(60)),
            2 => Fault::DiskFails(seat(), below(60)),
            3 => Fault::DiskStalls(seat()),
            4 => Fault::DiskIsLost(seat()),
            5 => Fault::Freezes(seat()),
            6 => Fault::IsCutOff(seat()),
            7 => {
                let from = seat();
                Fault::OneWayCut(from, 1 + (from + below(2) as u64) % SEATS)
            }
            8 => Fault::NetworkIsBad,
            9 => Fault::Stops(seat()),
            _ => Fault::Forgets(seat()),
        }
    }

    async fn suffer(self: &Rc<Self>, fault: Fault, time: Duration) {
        let id = |seat: u64| self.seats.borrow()[&seat];
        let lasts = || Runtime::sleep(time);
        match fault {
            Fault::PowerFails(seat) => {
                self.lose_power(id(seat));
                lasts().await;
                self.start(seat);
            }
            Fault::PowerFailsInWrite(seat, calls) | Fault::DiskFails(seat, calls) => {
                if let Some(life) = self.lives.borrow().get(&id(seat)) {
                    let is_power = matches!(fault, Fault::PowerFailsInWrite(..));
                    life.drive.ends_with_medium.set(is_power);
                    life.drive.medium.fail_after(calls);
                }
                lasts().await;
                self.lose_power(id(seat));
                self.start(seat);
            }
            Fault::DiskStalls(seat) => {
                let life = self
                    .lives
                    .borrow()
                    .get(&id(seat))
                    .map(|it| Rc::clone(&it.drive));
                let Some(drive) = life else { return };
                drive.stall.set(self.executor.time(5_000..800_000));
                lasts().await;
                drive.stall.take();
            }
            Fault::DiskIsLost(seat) if self.may_lose_a_disk() => {
                self.wipe(seat);
                lasts().await;
                self.start(seat);
            }
            Fault::DiskIsLost(_) => {}
            Fault::Freezes(seat) => {
                let id = id(seat);
                self.executor.freeze(id, true);
                lasts().await;
                self.executor.freeze(id, false);
            }
            Fault::IsCutOff(seat) => {
                let ways = (1..=SEATS).filter(|other| *other != seat);
                let ways = ways.flat_map(|other| [(id(seat), id(other)), (id(other), id(seat))]);
                self.cut(ways.collect(), time).await;
            }
            Fault::OneWayCut(from, to) => self.cut([(id(from), id(to))].into(), time).await,
            Fault::NetworkIsBad => self.spoil_network(time).await,
            Fault::Stops(seat) => {
                let id = id(seat);
                self.at_node(id, |node| async move {
                    node.step_down().await;
                    node.stop().await;
                });
                lasts().await;
                self.lose_power(id);
                self.start(seat);
            }
            Fault::Forgets(seat) => self.at_node(id(seat), |node| async move {
                let applied = node.raft.metrics().borrow().last_applied;
                let trigger = node.raft.trigger();
                // Raft may have stopped, or be about to.
                let _ = trigger.snapshot().await;
                let _ = trigger
                    .purge_log(applied.map_or(0, |applied| applied.index))
                    .await;
            }),
        }
    }

    async fn spoil_network(&self, time: Duration) {
        let network = &self.network;
        network.lost.set(self.executor.below(300));
        network.doubled.set(self.executor.below(300));
        network
            .micros
            .replace(100..self.executor.below(150_000) as u64 + 1_000);
        Runtime::sleep(time).await;
        network.lost.take();
        network.doubled.take();
        network.micros.replace(QUIET);
    }

    async fn cut(&self, ways: BTreeSet<(u64, u64)>, time: Duration) {
        self.network.cut.borrow_mut().extend(&ways);
        Runtime::sleep(time).await;
        self.network
            .cut
            .borrow_mut()
            .retain(|way| !ways.contains(way));
    }

    /// Raft tolerates a lost disk only after the previous one has been replaced.
    fn may_lose_a_disk(&self) -> bool {
        let present: BTreeSet<_> = self.seats.borrow().values().copied().collect();
        let lives = self.lives.borrow();
        let mut nodes = lives.values().filter_map(|life| life.node.as_ref());
        let all_vote = nodes.clone().all(|node| {
            let metrics = node.raft.metrics();
            let known = metrics.borrow().membership_config.clone();
            *known.membership().get_joint_config() == [present.clone()]
        });
        let is_led = nodes.any(|node| matches!(node.leadership(), Leadership::Leads { .. }));
        all_vote && is_led && lives.len() == present.len()
    }
}
