//! Divides a node's limits on probes among its cores, in proportion to the instances that each probes.
//!
//! With equal parts, the core of one large service would get only a fraction of a limit. With a common
//! pool, the core whose round comes first could take all of it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::limits;

/// Counts the instances that the cores of a node probe. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ProbeShares(Arc<Mutex<TargetCounts>>);

#[derive(Debug, Default)]
struct TargetCounts {
    total: usize,
    by_host: BTreeMap<IpAddr, usize>,
}

impl ProbeShares {
    pub(super) fn add(&self, host: IpAddr) {
        let mut counts = self.lock();
        counts.total += 1;
        *counts.by_host.entry(host).or_default() += 1;
    }

    /// Reverses [`Self::add`].
    pub(super) fn remove(&self, host: IpAddr) {
        let mut counts = self.lock();
        counts.total -= 1;
        if let Some(count @ 2..) = counts.by_host.remove(&host) {
            counts.by_host.insert(host, count - 1);
        }
    }

    /// How many probes a core with `own` instances may run at a time.
    pub(super) fn running_max(&self, own: usize) -> usize {
        share(limits::NACOS_HEALTH_CHECKS_MAX, own, self.lock().total)
    }

    /// How many probes of a host a core may start in a round, if it has `own` instances there.
    pub(super) fn per_round_max(&self, host: IpAddr, own: usize) -> usize {
        let total = self.lock().by_host.get(&host).copied().unwrap_or(own);
        share(limits::NACOS_HEALTH_CHECKS_PER_HOST_MAX, own, total)
    }

    fn lock(&self) -> MutexGuard<'_, TargetCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn share(limit: usize, own: usize, total: usize) -> usize {
    (limit * own / total.max(1)).max(1)
}
