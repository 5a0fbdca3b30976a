//! The real journal of each shard on a disk without latency. A killed process returns with what it
//! had written.

use rollcall_core::data::Data;
use rollcall_core::data::journal::replay::ReplayedService;
use rollcall_core::data::journal::{Former, Journal, Life};
use rollcall_core::limits;
use rollcall_core::model::names::CoreId;
use rollcall_core::model::version::DatumVersion;

use super::meta::SLOTS;
use super::nodes::World;
use crate::crashes::INTERVAL;
use crate::disk::Disk;

/// The journals that a killed process left behind.
#[derive(Default)]
pub(super) struct Left {
    shards: Vec<(Disk, Former)>,
    services: Vec<ReplayedService>,
    highest: Option<DatumVersion>,
}

impl World {
    /// Creates the shard of one core from its part of the journals.
    pub(super) fn recover(
        &self,
        node: usize,
        core: CoreId,
        cores: u16,
        left: &mut Left,
    ) -> (Data, Disk) {
        let is_divided_anew = left.shards.len() != usize::from(cores);
        let (disk, mut former) = if is_divided_anew {
            Default::default()
        } else {
            std::mem::take(&mut left.shards[core.index()])
        };
        former.needs_snapshot |= is_divided_anew;
        let life = Life {
            durability: INTERVAL,
            cluster: 0,
            shard: core.0,
            shards: cores,
            boot_id: [1; 16],
        };
        let floor = left.highest.unwrap_or(DatumVersion::NOTHING_KNOWN);
        let data = Data::new(self.tables, floor, Journal::new(life, former, floor));
        let mut data = data.protecting(limits::PROTECT);
        let is_here = |it: &mut ReplayedService| {
            SLOTS.slot_of(it.data_info_id.ring_hash()).core(cores) == core
        };
        let services = left.services.extract_if(.., is_here).collect();
        let now = self.now_at(node);
        data.recover(now.monotonic, limits::RETURN_GRACE, services);
        (data, disk)
    }

    /// Kills a process and replays its journals. A journal without pending records must match what
    /// the shard held.
    pub(super) fn kill(&mut self, node: usize) -> Option<Left> {
        let mut left = Left::default();
        for (shard, mut worker) in (0..).zip(self.processes[node].take()?.workers) {
            worker.submit_to_disk();
            let found = worker.disk.replay(shard, self.tables, 0);
            if worker.engine.data().journal().pending_bytes() == 0 {
                self.compare(node, worker.engine.data(), &found.replayed.services);
            }
            left.highest = left.highest.max(Some(found.replayed.highest));
            left.services.extend(found.replayed.services);
            left.shards.push((worker.disk, found.former));
        }
        Some(left)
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
            let is_lost = has.is_none() && had > Some(DatumVersion::NOTHING_KNOWN);
            if held != read || has > had || is_lost {
                self.broken.get_or_insert(format!(
                    "n{} held {held:?} of {id} at {had:?}, and its journal has {read:?} at {has:?}",
                    node + 1
                ));
            }
        }
    }
}
