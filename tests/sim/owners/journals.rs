//! The real journal of each shard on a disk without latency. A killed process returns with what it
//! had written.

use rollcall_core::data::Data;
use rollcall_core::data::journal::replay::ReplayedService;
use rollcall_core::data::journal::{ExistingLog, Journal, JournalOptions};
use rollcall_core::limits;
use rollcall_core::model::names::CoreId;
use rollcall_core::model::version::DatumVersion;

use super::meta::SLOTS;
use super::nodes::ClusterWorld;
use crate::crashes::INTERVAL;
use crate::disk::SimDisk;

/// The journals that a killed process left behind.
#[derive(Default)]
pub(super) struct SavedJournals {
    shards: Vec<(SimDisk, ExistingLog)>,
    services: Vec<ReplayedService>,
    highest: Option<DatumVersion>,
}

impl ClusterWorld {
    /// Creates the shard of one core from its part of the journals.
    pub(super) fn recover(
        &self,
        node: usize,
        core: CoreId,
        cores: u16,
        saved: &mut SavedJournals,
    ) -> (Data, SimDisk) {
        let is_resharded = saved.shards.len() != usize::from(cores);
        let (disk, mut former) = if is_resharded {
            Default::default()
        } else {
            std::mem::take(&mut saved.shards[core.index()])
        };
        former.needs_snapshot |= is_resharded;
        let incarnation = JournalOptions {
            durability: INTERVAL,
            cluster: 0,
            shard: core.0,
            shards: cores,
            boot_id: [1; 16],
        };
        let floor = saved.highest.unwrap_or(DatumVersion::UNKNOWN);
        let data = Data::new(
            self.hash_seed,
            floor,
            Journal::new(incarnation, former, floor),
        );
        let mut data = data.with_protection(limits::LIST_PROTECTION_PERIOD);
        let is_here = |it: &mut ReplayedService| {
            SLOTS.slot_of(it.data_info_id.ring_hash()).core(cores) == core
        };
        let services = saved.services.extract_if(.., is_here).collect();
        let now = self.now_at(node);
        data.recover(now.monotonic, limits::RESTART_GRACE, services);
        (data, disk)
    }

    /// Kills a process and replays its journals. A journal without pending records must match what
    /// the shard held.
    pub(super) fn kill(&mut self, node: usize) -> Option<SavedJournals> {
        let mut saved = SavedJournals::default();
        for (shard, mut worker) in (0..).zip(self.processes[node].take()?.workers) {
            worker.submit_to_disk();
            let found = worker.disk.replay(shard, self.hash_seed, 0);
            if worker.engine.data().journal().pending_bytes() == 0 {
                self.compare(node, worker.engine.data(), &found.replayed.services);
            }
            saved.highest = saved.highest.max(Some(found.replayed.highest));
            saved.services.extend(found.replayed.services);
            saved.shards.push((worker.disk, found.former));
        }
        Some(saved)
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
