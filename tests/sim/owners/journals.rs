//! The real journal of each shard. In most worlds the disk has no latency, and a killed process
//! returns with what it had written. In others, disks fill up, freeze, tear writes and lose power.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::data::Data;
use rollcall_core::data::journal::replay::{RemovedPublisher, ReplayedService};
use rollcall_core::data::journal::{
    DiskOperation, DiskQueue, ExistingLog, Journal, JournalOptions,
};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, DataInfoId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::support::budget::MemoryBudget;

use super::nodes::ClusterWorld;
use crate::crashes::INTERVAL;
use crate::disk::{DiskResult, SimDisk, Survival};

/// The disk of one shard, which completes operations in order.
#[derive(Default)]
pub(super) struct JournalDisk {
    disk: SimDisk,
    /// The operations in flight: when they complete, and their numbers.
    pending: VecDeque<(Instant, usize)>,
    submitted: usize,
    frozen_until: Instant,
    faulty_until: Instant,
}

impl JournalDisk {
    pub(super) fn submit(&mut self, now: Instant, queue: DiskQueue, operation: DiskOperation) {
        let at = now.max(self.frozen_until);
        self.submitted += 1;
        self.disk.submit(self.submitted, at, queue, operation);
        self.pending.push_back((at, self.submitted));
    }

    pub(super) fn completes_at(&self) -> Option<Instant> {
        self.pending.front().map(|(at, _)| *at)
    }

    pub(super) fn next_result(&mut self, now: Instant) -> Option<DiskResult> {
        let (_, number) = self.pending.pop_front_if(|(at, _)| *at <= now)?;
        Some(self.disk.finish(number))
    }
}

/// The journals that a killed process left behind.
#[derive(Default)]
pub(super) struct SavedJournals {
    shards: Vec<(SimDisk, ExistingLog)>,
    services: Vec<ReplayedService>,
    removed: Vec<RemovedPublisher>,
    highest: Option<DatumVersion>,
    /// Whether some journal may lack what was pushed.
    is_incomplete: bool,
}

impl SavedJournals {
    pub(super) fn has(&self, service: &DataInfoId, register_id: &RegisterId) -> bool {
        let services = self.services.iter().filter(|it| it.data_info_id == *service);
        let mut publishers = services.flat_map(|it| &it.publishers);
        publishers.any(|it| it.register_id == *register_id)
    }

    pub(super) fn publisher_count(&self) -> u64 {
        let services = self.services.iter();
        services.map(|it| it.publishers.len() as u64).sum()
    }
}

impl ClusterWorld {
    /// Creates the shard of one core from its part of the journals.
    pub(super) fn recover(
        &self,
        node: usize,
        core: CoreId,
        cores: u16,
        saved: &mut SavedJournals,
        memory: &Arc<MemoryBudget>,
    ) -> (Data, JournalDisk) {
        let is_resharded = saved.shards.len() != usize::from(cores);
        let (disk, mut former) = if is_resharded {
            Default::default()
        } else {
            std::mem::take(&mut saved.shards[core.index()])
        };
        former.needs_snapshot |= is_resharded;
        former.has_gap |= is_resharded && saved.is_incomplete;
        let incarnation = JournalOptions {
            durability: INTERVAL,
            cluster: 0,
            shard: core.0,
            shards: cores,
            boot_id: self.boot_id(node),
        };
        let floor = saved.highest.unwrap_or(DatumVersion::UNKNOWN);
        let data = Data::new(self.hash_seed, floor, Journal::new(incarnation, former, floor));
        let data = data.with_limits(usize::MAX, Arc::clone(memory));
        let mut data = data.with_protection(limits::LIST_PROTECTION_PERIOD);
        // As with and without a Nacos port.
        if node.is_multiple_of(2) {
            data.keep_versions_punctual();
        }
        let is_here =
            |id: &DataInfoId| self.scenario.slots.slot_of(id.ring_hash()).core(cores) == core;
        let services = saved.services.extract_if(.., |it| is_here(&it.data_info_id)).collect();
        let removed = saved.removed.extract_if(.., |it| is_here(&it.data_info_id)).collect();
        let now = self.now_at(node);
        data.recover(now.monotonic, limits::RESTART_GRACE, services);
        data.recover_removals(now.monotonic, self.hash_seed, removed);
        (data, JournalDisk { disk, ..JournalDisk::default() })
    }

    fn boot_id(&self, node: usize) -> [u8; 16] {
        [1 + self.power_losses[node]; 16]
    }

    /// Fills up or freezes the disk of one core for a while.
    pub(super) fn break_disk(&mut self, node: usize) {
        let (until, is_full) = (self.later(8_000), self.random.chance(500));
        let number = self.random.next();
        let Some(process) = &mut self.processes[node] else {
            return;
        };
        let core = process.accepting_core(number);
        let disk = &mut process.worker(core).disk;
        disk.faulty_until = disk.faulty_until.max(until);
        if is_full {
            disk.disk.fail_until(until);
        } else {
            disk.frozen_until = disk.frozen_until.max(until);
        }
        self.has_lost_writes = true;
        let fault = if is_full { "full" } else { "frozen" };
        self.log(|| format!("the disk of n{} {core:?} is {fault} until {until:?}", node + 1));
    }

    /// Kills a process, and lets its writes complete. A journal without pending records must match
    /// what the shard held.
    pub(super) fn kill(&mut self, node: usize) -> SavedJournals {
        let mut saved = SavedJournals::default();
        for (shard, mut worker) in (0..).zip(self.processes[node].take().expect("it runs").workers)
        {
            let journal = worker.engine.data().journal();
            let is_current = journal.pending_bytes() == 0
                && !journal.is_bypassed()
                && worker.disk.faulty_until + Duration::from_secs(1) < self.now.monotonic;
            worker.disk.disk.lose_process(&mut Survival::Everything);
            let known = saved.services.len();
            self.replay(node, shard, worker.disk.disk, &mut saved);
            if is_current || !self.scenario.has_disk_faults && journal.pending_bytes() == 0 {
                self.compare(node, worker.engine.data(), &saved.services[known..]);
            }
        }
        saved
    }

    /// Kills a process in the middle of its writes, or cuts the power of its host.
    pub(super) fn kill_with_torn_writes(
        &mut self,
        node: usize,
        loses_power: bool,
    ) -> SavedJournals {
        let mut saved = SavedJournals::default();
        self.log(|| format!("n{} tears its writes; loses power: {loses_power}", node + 1));
        self.power_losses[node] += u8::from(loses_power);
        self.has_lost_writes |= loses_power;
        for (shard, worker) in (0..).zip(self.processes[node].take().expect("it runs").workers) {
            let (mut disk, survival) = (worker.disk.disk, &mut Survival::Random(&mut self.random));
            if loses_power {
                disk.lose_power(survival);
            } else {
                disk.lose_process(survival);
            }
            self.replay(node, shard, disk, &mut saved);
        }
        saved
    }

    fn replay(&self, node: usize, shard: u16, mut disk: SimDisk, saved: &mut SavedJournals) {
        disk.fail_until(Instant::default());
        let found = disk.replay(shard, self.hash_seed, 0);
        let has_rebooted = found.former.boot_id.is_some_and(|id| id != self.boot_id(node));
        saved.is_incomplete |= found.former.has_gap || has_rebooted;
        saved.highest = saved.highest.max(Some(found.replayed.highest));
        saved.services.extend(found.replayed.services);
        saved.removed.extend(found.replayed.removed);
        saved.shards.push((disk, found.former));
    }

    fn compare(&mut self, node: usize, data: &Data, replayed: &[ReplayedService]) {
        for id in &self.ids {
            let datum = data.datum(id);
            let held = datum.iter().flat_map(|it| it.publishers().iter());
            let mut held: Vec<_> = held.map(|it| (&it.register_id, &it.boxes)).collect();
            held.sort_by_key(|(register_id, _)| *register_id);
            let service = replayed.iter().find(|it| it.data_info_id == *id);
            let read = service.iter().flat_map(|it| &it.publishers);
            let read: Vec<_> = read.map(|it| (&it.register_id, &it.boxes)).collect();
            let (had, has) = (datum.map(|it| it.version()), service.map(|it| it.version));
            let is_lost = has.is_none() && had > Some(DatumVersion::UNKNOWN);
            if held != read || has > had || is_lost {
                self.violation.get_or_insert(format!(
                    "n{} held {held:?} of {id} at {had:?}, and its journal has {read:?} at {has:?}",
                    node + 1
                ));
            }
        }
    }
}
