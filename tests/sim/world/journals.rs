//! The real journal of each shard. In most worlds the disk has no latency, and a killed process
//! returns with what it had written. In others, disks fill up, freeze, tear writes and lose power.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::data::Data;
use rollcall_core::data::journal::replay::{RemovedPublisher, ReplayedService};
use rollcall_core::data::journal::{Durability, ExistingLog, Journal, JournalOptions};
use rollcall_core::leases::KnownDate;
use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::{DiskOperation, DiskQueue};
use rollcall_protocol::model::names::{CoreId, DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;

use super::clients::churn::{OperationStage, PlantedBug};
use super::cores::SimCore;
use super::nodes::SimWorld;
use super::scenario::Scenario;
use super::{NEVER, TICK};
use crate::disk::{SimDisk, Survival};
use crate::random::Random;

/// The shard count that the journals of a churning world are given. It is so large that a log is
/// compacted once it exceeds twice the live data by 640 bytes.
const COMPACTING_SHARDS: u16 = u16::MAX;

/// The disk of one running shard.
#[derive(Default)]
pub(super) struct JournalDisk {
    pub(super) disk: SimDisk,
    /// No time passes while a process starts, so every operation is due at once.
    pub(super) is_starting: bool,
    /// The numbers of the operations whose results the current turn has read.
    completed: Vec<usize>,
    frozen_until: Instant,
    faulty_until: Instant,
    /// Whether recovery found a gap: something may have been pushed that the journal lacks.
    pub(super) has_gap: bool,
    /// Whether recovery missed a log segment, and with it the version limits.
    pub(super) lacks_log: bool,
    /// When pushes were last seen to go ahead of the disk, in a churning world.
    pub(super) bypassed_at: Option<Instant>,
    /// The write that a planted bug has reported as done. The disk gets it with the next one.
    pub(super) unwritten: Option<DiskOperation>,
}

impl JournalDisk {
    pub(super) fn completes_at(&self) -> Option<Instant> {
        self.disk.completes_at()
    }
}

/// The disk of one shard whose process has exited.
#[derive(Default)]
struct SavedShard {
    disk: SimDisk,
    log: ExistingLog,
    highest: Option<DatumVersion>,
    lacks_log: bool,
}

/// The journals that a killed process left behind.
#[derive(Default)]
pub(super) struct SavedJournals {
    shards: Vec<SavedShard>,
    services: Vec<ReplayedService>,
    removed: Vec<RemovedPublisher>,
    lease_dates: Vec<(u64, KnownDate)>,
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

impl SimWorld {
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
        let SavedShard { disk, mut log, highest, lacks_log } = if is_resharded {
            SavedShard { highest: saved.highest, ..SavedShard::default() }
        } else {
            std::mem::take(&mut saved.shards[core.index()])
        };
        log.needs_snapshot |= is_resharded;
        log.has_gap |= is_resharded && saved.is_incomplete;
        let disk = JournalDisk {
            disk,
            is_starting: true,
            has_gap: log.has_gap,
            lacks_log,
            ..JournalDisk::default()
        };
        let Scenario { durability, is_churning, .. } = self.scenario;
        let options = JournalOptions {
            durability,
            cluster: 0,
            shard: core.0,
            shards: if is_churning { COMPACTING_SHARDS } else { cores },
            boot_id: self.boot_id(node),
        };
        let floor = highest
            .filter(|_| !self.is_planted(PlantedBug::VersionLimitForgotten))
            .unwrap_or(DatumVersion::UNKNOWN);
        let journal = if durability == Durability::Off {
            Journal::off()
        } else {
            Journal::new(options, log, floor)
        };
        let mut data = Data::new(self.hash_seed, floor, journal)
            .with_limits(self.list_bytes_max, Arc::clone(memory))
            .with_protection(limits::LIST_PROTECTION_PERIOD);
        // As with and without a Nacos port.
        let number = if is_churning { core.index() } else { node };
        if self.scenario.has_fleet || number.is_multiple_of(2) {
            data.keep_versions_punctual();
        }
        let is_here =
            |id: &DataInfoId| self.scenario.slots.slot_of(id.ring_hash()).core(cores) == core;
        let services = saved.services.extract_if(.., |it| is_here(&it.data_info_id)).collect();
        let removed = saved.removed.extract_if(.., |it| is_here(&it.data_info_id)).collect();
        let now = self.now_at(node);
        let grace = if self.is_planted(PlantedBug::GraceForgotten) {
            Duration::ZERO
        } else {
            limits::RESTART_GRACE
        };
        data.recover(now.monotonic, grace, services);
        let is_local = |start: u64| self.scenario.slots.slot_of(start).core(cores) == core;
        data.recover_lease_dates(
            now,
            saved.lease_dates.extract_if(.., |&mut (start, _)| is_local(start)),
        );
        if !self.scenario.is_standalone {
            data.recover_removals(now.monotonic, self.hash_seed, removed);
        }
        (data, disk)
    }

    fn boot_id(&self, node: usize) -> [u8; 16] {
        [1 + self.power_losses[node]; 16]
    }

    /// Starts the disk operations of a core's engine.
    pub(super) fn submit_to_disk(&mut self, node: usize, core: CoreId) {
        while !self.crash_trigger.is_down && !self.core(node, core).engine.output.disk.is_empty() {
            let (queue, mut operation) = self.core_mut(node, core).engine.output.disk.remove(0);
            if let DiskOperation::Write { bytes, .. } = &operation {
                self.digest_effect(bytes);
            }
            if self.is_planted(PlantedBug::WriteAnsweredEarly) && queue == DiskQueue::Foreground {
                self.withhold_write(node, core, &mut operation);
            }
            let disk = &mut self.processes[node].as_mut().expect("it runs").worker(core).disk;
            let mut at = self.now.monotonic.max(disk.frozen_until);
            if self.scenario.is_churning {
                at = at + disk.disk.delay(&mut self.random);
            }
            let number = self.crash_trigger.next();
            disk.disk.submit(number, at, queue, operation);
            self.crash_trigger.pass(number, OperationStage::Submitted);
        }
    }

    /// Gives a shard the results of its disk operations. Returns whether there was one.
    pub(super) fn poll_disk(&mut self, node: usize, core: CoreId) -> bool {
        let SimCore { disk, engine, .. } =
            self.processes[node].as_mut().expect("it runs").worker(core);
        let until = if disk.is_starting { NEVER } else { self.now.monotonic };
        while let Some(number) = disk.disk.next_due(until)
            && !self.crash_trigger.pass(number, OperationStage::Due)
        {
            engine.handle_data_event(disk.disk.finish(number).into());
            disk.completed.push(number);
        }
        !disk.completed.is_empty()
    }

    /// Marks the point at which a core has sent what waited for its disk.
    pub(super) fn note_results_handled(&mut self, node: usize, core: CoreId) {
        while let Some(number) = self.core_mut(node, core).disk.completed.pop() {
            self.crash_trigger.pass(number, OperationStage::Handled);
        }
    }

    /// Whether a disk has a result, and would seem slow if that waited for the end of a long tick.
    pub(super) fn is_disk_result_urgent(&self, node: usize, core: CoreId) -> bool {
        self.step > TICK && self.core(node, core).disk.disk.next_due(self.now.monotonic).is_some()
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
        self.note_lost_writes(node, until);
        let fault = if is_full { "full" } else { "frozen" };
        self.log(|| format!("the disk of n{} {core:?} is {fault} until {until:?}", node + 1));
    }

    /// Kills a process, and lets its writes complete. A journal without pending records must match
    /// what the shard held.
    pub(super) fn kill(&mut self, node: usize) -> SavedJournals {
        for core in self.cores_of(node) {
            // The write of an unfinished turn has left the journal, but has not reached the disk.
            if self.core(node, core).is_in_turn() {
                self.submit_to_disk(node, core);
            }
        }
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
        let mut random = Random::new(self.random.next());
        self.kill_with_survival(node, loses_power, &mut Survival::Random(&mut random))
    }

    /// The same, where `survival` decides what remains of the writes at risk.
    pub(super) fn kill_with_survival(
        &mut self,
        node: usize,
        loses_power: bool,
        survival: &mut Survival<'_>,
    ) -> SavedJournals {
        let mut saved = SavedJournals::default();
        self.log(|| format!("n{} tears its writes; loses power: {loses_power}", node + 1));
        self.power_losses[node] += u8::from(loses_power);
        if loses_power {
            self.note_lost_writes(node, self.now.monotonic);
        }
        for (shard, worker) in (0..).zip(self.processes[node].take().expect("it runs").workers) {
            let mut disk = worker.disk.disk;
            if loses_power {
                disk.lose_power(survival);
            } else {
                disk.lose_process(survival);
            }
            self.replay(node, shard, disk, &mut saved);
        }
        saved
    }

    /// Reads the disk of one shard into `saved`.
    pub(super) fn replay(
        &self,
        node: usize,
        shard: u16,
        mut disk: SimDisk,
        saved: &mut SavedJournals,
    ) {
        disk.fail_until(Instant::default());
        let found = disk.replay(shard, self.hash_seed, self.last_number);
        let has_rebooted = found.former.boot_id.is_some_and(|id| id != self.boot_id(node));
        saved.is_incomplete |= found.former.has_gap || has_rebooted;
        saved.highest = saved.highest.max(Some(found.replayed.highest));
        saved.services.extend(found.replayed.services);
        saved.removed.extend(found.replayed.removed);
        saved.lease_dates.extend(found.replayed.lease_dates);
        saved.shards.push(SavedShard {
            disk,
            log: found.former,
            highest: Some(found.replayed.highest),
            lacks_log: found.lacks_log,
        });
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
