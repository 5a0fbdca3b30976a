//! When each instance is probed. A round visits only the instances that it starts, so its cost does
//! not grow with those that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rollcall_protocol::machine::Instant;

use super::shares::ProbeShares;
use crate::limits;

/// The due times of the probed instances, which are identified by `K`.
#[derive(Debug)]
pub(in crate::persistent) struct ProbeSchedule<K> {
    entries: BTreeMap<K, (IpAddr, Instant)>,
    /// The instances of each host, in the order in which they are due.
    by_host: BTreeMap<IpAddr, BTreeSet<(Instant, K)>>,
    /// The hosts, by their first due time.
    hosts: BTreeSet<(Instant, IpAddr)>,
    running: usize,
    shares: ProbeShares,
}

impl<K> Default for ProbeSchedule<K> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            by_host: BTreeMap::new(),
            hosts: BTreeSet::new(),
            running: 0,
            shares: ProbeShares::default(),
        }
    }
}

impl<K: Ord + Clone> ProbeSchedule<K> {
    pub(in crate::persistent) fn new(shares: ProbeShares) -> Self {
        Self { shares, ..Self::default() }
    }

    pub(in crate::persistent) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Schedules an instance, in place of its previous entry.
    pub(in crate::persistent) fn insert(&mut self, key: K, host: IpAddr, due: Instant) {
        self.shares.add(host);
        self.remove(&key);
        self.entries.insert(key.clone(), (host, due));
        self.change_host(host, |instances| {
            instances.insert((due, key));
        });
    }

    pub(in crate::persistent) fn remove(&mut self, key: &K) {
        if let Some((host, due)) = self.entries.remove(key) {
            self.shares.remove(host);
            self.change_host(host, |instances| {
                instances.remove(&(due, key.clone()));
            });
        }
    }

    /// Offers the due instances to `start`, the longest overdue host first, within the limits of one
    /// round. `start` returns whether it has started a probe.
    pub(in crate::persistent) fn run_round(
        &mut self,
        now: Instant,
        mut start: impl FnMut(&K) -> bool,
    ) {
        let due: Vec<_> = self
            .hosts
            .iter()
            .take_while(|&&(due, _)| due <= now)
            .map(|&(_, host)| host)
            .take(limits::STORED_SCAN_MAX)
            .collect();
        let mut visits = 0..limits::STORED_SCAN_MAX;
        let running_max = self.shares.running_max(self.entries.len());
        for host in due {
            let own = self.by_host.get(&host).map_or(0, BTreeSet::len);
            let started_max = self.shares.per_round_max(host, own);
            let mut started = 0;
            while started < started_max
                && let Some(key) = self.first_due(host, now)
            {
                if self.running >= running_max || visits.next().is_none() {
                    return;
                }
                if start(&key) {
                    started += 1;
                    self.running += 1;
                }
                self.insert(key, host, now + limits::NACOS_HEALTH_CHECK_INTERVAL);
            }
        }
    }

    /// Records that a started probe has ended.
    pub(in crate::persistent) fn on_finished(&mut self) {
        self.running = self.running.saturating_sub(1);
    }

    fn first_due(&self, host: IpAddr, now: Instant) -> Option<K> {
        let (due, key) = self.by_host.get(&host)?.first()?;
        (*due <= now).then(|| key.clone())
    }

    fn change_host(&mut self, host: IpAddr, change: impl FnOnce(&mut BTreeSet<(Instant, K)>)) {
        let mut instances = self.by_host.remove(&host).unwrap_or_default();
        if let Some(&(due, _)) = instances.first() {
            self.hosts.remove(&(due, host));
        }
        change(&mut instances);
        if let Some(&(due, _)) = instances.first() {
            self.hosts.insert((due, host));
            self.by_host.insert(host, instances);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    fn round(schedule: &mut ProbeSchedule<u32>, second: u64) -> Vec<u32> {
        let mut started = Vec::new();
        schedule.run_round(Instant(0) + Duration::from_secs(second), |&key| {
            started.push(key);
            true
        });
        started
    }

    fn host(number: u32) -> IpAddr {
        Ipv4Addr::from(0x0a00_0000 + number).into()
    }

    #[test]
    fn an_instance_is_probed_at_once_and_then_at_intervals_until_it_is_removed() {
        let mut schedule = ProbeSchedule::default();
        schedule.insert(7, host(1), Instant(0));

        let probed = (0..11).filter(|&second| round(&mut schedule, second) == [7]);

        assert_eq!(probed.collect::<Vec<_>>(), [0, 5, 10]);
        schedule.remove(&7);
        assert!(round(&mut schedule, 20).is_empty());
        assert!(schedule.is_empty() && schedule.by_host.is_empty() && schedule.hosts.is_empty());
    }

    #[test]
    fn a_crowded_host_is_probed_in_turn_and_delays_no_other() {
        let mut schedule = ProbeSchedule::default();
        (0..200).for_each(|key| schedule.insert(key, host(1), Instant(0)));
        schedule.insert(200, host(2), Instant(0));

        let rounds: Vec<_> = (0..10).map(|second| round(&mut schedule, second)).collect();

        assert!(rounds[0].contains(&200) && rounds[5].contains(&200));
        let of_first = rounds.concat().into_iter().filter(|&key| key < 200);
        assert!(of_first.eq(0..200));
        assert_eq!(rounds[1].len(), limits::NACOS_HEALTH_CHECKS_PER_HOST_MAX);
    }

    #[test]
    fn the_cores_of_a_node_share_its_limits() {
        for (hosts, expected) in [(1, [15, 5]), (1_000, [192, 64])] {
            let shares = ProbeShares::default();
            let mut cores = [0..750, 750..1_000].map(|keys| {
                let mut schedule = ProbeSchedule::new(shares.clone());
                keys.for_each(|key| schedule.insert(key, host(key % hosts), Instant(0)));
                schedule
            });

            assert_eq!(cores.each_mut().map(|it| round(it, 0).len()), expected);
        }
    }

    #[test]
    fn running_probes_are_limited() {
        let mut schedule = ProbeSchedule::default();
        (0..300).for_each(|key| schedule.insert(key, host(key), Instant(0)));

        let first = round(&mut schedule, 0);
        assert_eq!(first.len(), limits::NACOS_HEALTH_CHECKS_MAX);
        assert!(round(&mut schedule, 1).is_empty());

        schedule.on_finished();
        assert_eq!(round(&mut schedule, 2).len(), 1);
    }
}
