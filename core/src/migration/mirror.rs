//! Decides which instances of Nacos have a placeholder in Rollcall.
//!
//! An instance that leaves Nacos, or turns unhealthy there, may be on its way to Rollcall, so its placeholder stays as it is for
//! a grace period. Only a list of Nacos starts that period, so a slow or unreachable Nacos ends no placeholder. Once a client has
//! registered in Rollcall, the list of Nacos is outdated for its address.
//!
//! Nacos does not show why an instance has left. It has stopped if its service goes on running only in Nacos, and is lost otherwise.
//! A stage of a switch that fails entirely looks like such stops, so both kinds are named.

#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use rollcall_protocol::nacos::{Instance, placeholder};

use crate::limits;

/// A placeholder ends by a short lease, because a deregistration would also end the override of its address.
const LAST_TTL: Duration = Duration::from_secs(1);

/// A request that registers, renews or ends a placeholder.
#[derive(Clone, Debug, PartialEq)]
pub struct PlaceholderLease {
    pub service: DataInfoId,
    /// The provider name.
    pub name: String,
    /// The published instance.
    pub instance: Instance,
    pub ttl: Duration,
}

/// An instance in a list of Rollcall.
#[derive(Clone, Debug)]
pub struct ListedInstance {
    /// The provider name, if it is a placeholder.
    pub placeholder: Option<String>,
    pub instance: Instance,
}

/// How far the instances have moved. The lists are sorted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MoveProgress {
    /// The number of addresses that clients have registered in Rollcall. Persistent instances are copied, and do not count.
    pub moved: usize,
    /// The address of each placeholder.
    pub waiting: Vec<(DataInfoId, InstanceAddress)>,
    /// The addresses that left Nacos, and whose placeholder ended before a client registered them in Rollcall.
    /// Ordinary stops are left out.
    pub lost: Vec<(DataInfoId, InstanceAddress)>,
    /// The addresses that left in the same way while their service went on running only in Nacos.
    pub stopped: Vec<(DataInfoId, InstanceAddress)>,
}

/// The end of an address's last placeholder without a replacement. The lowest is forgotten first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NacosDeparture {
    is_lost: bool,
    at: Instant,
}

#[derive(Debug)]
struct Placeholder {
    address: InstanceAddress,
    instance: Instance,
    /// The end of its grace period. It then turns unhealthy if Nacos lists it, and ends otherwise.
    deadline: Option<Instant>,
    /// Whether the last list of Nacos had it.
    is_listed: bool,
    /// `None` while it has to be sent.
    sent_at: Option<Instant>,
    /// Whether Rollcall may have it.
    was_offered: bool,
    is_replaced: bool,
    /// Whether a provider of its service has started in Nacos since it left, so that no switch has cut it off.
    has_successor: bool,
}

#[derive(Debug, Default)]
struct MirroredService {
    placeholders: BTreeMap<String, Placeholder>,
    /// The addresses that clients have registered in Rollcall.
    moved: BTreeSet<InstanceAddress>,
    /// How many of them have an ephemeral instance.
    ephemeral_count: usize,
    /// When such a registration ended, for as long as Nacos may still list it.
    stopped: BTreeMap<InstanceAddress, Instant>,
    /// The moved or stopped addresses that Nacos has ceased to list as healthy. If it does so again, the client has gone back.
    /// The time is that of the last list at which the address was moved or stopped.
    left: BTreeMap<InstanceAddress, Instant>,
    departed: BTreeMap<InstanceAddress, NacosDeparture>,
}

/// The placeholders of all services.
#[derive(Debug)]
pub struct Mirror {
    grace: Duration,
    services: BTreeMap<DataInfoId, MirroredService>,
}

impl Placeholder {
    fn new(address: InstanceAddress, instance: Instance) -> Self {
        Self {
            address,
            instance,
            deadline: None,
            is_listed: true,
            sent_at: None,
            was_offered: false,
            is_replaced: false,
            has_successor: false,
        }
    }

    fn follow(&mut self, now: Instant, grace: Duration, mut instance: Instance) {
        (self.is_listed, self.is_replaced) = (true, false);
        if instance.healthy {
            (self.deadline, self.has_successor) = (None, false);
        } else if self.instance.healthy {
            // The time that Nacos took to notice the silence is part of the grace period.
            let silence = HeartbeatTimer::Unhealthy.of(&instance) + limits::IMPORT_HEALTH_DELAY;
            let rest = hold(grace).saturating_sub(silence).max(grace / 3);
            self.deadline.get_or_insert(now + rest);
            instance.healthy = true;
        }
        if instance != self.instance {
            (self.instance, self.sent_at) = (instance, None);
        }
    }

    /// Applies the deadline, and returns whether the placeholder has ended.
    fn advance(&mut self, now: Instant) -> bool {
        let is_overdue = self.deadline.is_some_and(|at| at <= now);
        let has_ended = self.is_replaced || (is_overdue && !self.is_listed);
        if has_ended {
            self.sent_at = None;
        } else if is_overdue && self.instance.healthy {
            (self.instance.healthy, self.sent_at) = (false, None);
        }
        has_ended
    }
}

impl MirroredService {
    fn follow(&mut self, now: Instant, grace: Duration, instances: &[Instance]) {
        self.follow_departures(now, instances);
        for it in self.placeholders.values_mut() {
            it.is_listed = false;
        }
        let (mut repeats, mut stale) = (BTreeMap::new(), BTreeSet::new());
        let mut has_new_provider = false;
        for instance in instances.iter().filter(|it| it.ephemeral) {
            let Some(address) = address_of(instance).filter(|it| !self.moved.contains(it)) else {
                continue;
            };
            let expiry = HeartbeatTimer::Removed.of(instance).max(limits::NACOS_HEARTBEAT_EXPIRY);
            let has_left = self.left.contains_key(&address);
            let is_stale =
                |&at: &Instant| !instance.healthy || (!has_left && now.since(at) < expiry);
            if self.stopped.get(&address).is_some_and(is_stale) {
                stale.insert(address);
                continue;
            }
            let is_back = self.departed.remove(&address).is_some();
            let repeat = repeats.entry((address.clone(), &instance.cluster)).or_insert(0);
            let entry = self.placeholders.entry(placeholder::name(instance, *repeat));
            *repeat += 1;
            has_new_provider |= instance.healthy && !is_back && matches!(entry, Entry::Vacant(_));
            let entry = entry.or_insert_with(|| Placeholder::new(address, instance.clone()));
            entry.follow(now, grace, instance.clone());
        }
        self.stopped.retain(|address, _| stale.contains(address));
        for it in self.placeholders.values_mut().filter(|it| !it.is_listed) {
            it.deadline.get_or_insert(now + hold(grace));
        }
        if has_new_provider && self.ephemeral_count == 0 {
            for it in self.departed.values_mut() {
                it.is_lost = false;
            }
            for it in self.placeholders.values_mut() {
                it.has_successor = it.deadline.is_some();
            }
        }
    }

    /// Updates `left`. An entry outlasts the registration in Rollcall, whose end the history reports a second time, and later.
    fn follow_departures(&mut self, now: Instant, instances: &[Instance]) {
        let healthy: BTreeSet<_> =
            instances.iter().filter(|it| it.healthy).filter_map(address_of).collect();
        for address in self.moved.iter().chain(self.stopped.keys()) {
            if !healthy.contains(address) || self.left.contains_key(address) {
                self.left.insert(address.clone(), now);
            }
        }
        self.left.retain(|_, at| now.since(*at) < limits::NACOS_HEARTBEAT_EXPIRY);
    }

    fn mark_replaced(&mut self) {
        let has_arrived = |address: &InstanceAddress| {
            self.moved.contains(address)
                || (self.stopped.contains_key(address) && !self.left.contains_key(address))
        };
        for it in self.placeholders.values_mut() {
            it.is_replaced |= has_arrived(&it.address);
        }
        self.departed.retain(|address, _| !has_arrived(address));
    }

    fn remove(&mut self, now: Instant, name: &str) {
        if let Some(ended) = self.placeholders.remove(name)
            && !ended.is_replaced
            && self.placeholders.values().all(|it| it.address != ended.address)
        {
            let is_lost = !ended.has_successor && !self.runs_only_in_nacos();
            self.departed.insert(ended.address, NacosDeparture { is_lost, at: now });
        }
    }

    fn runs_only_in_nacos(&self) -> bool {
        let is_running =
            |it: &Placeholder| it.instance.healthy && it.deadline.is_none() && !it.is_replaced;
        self.ephemeral_count == 0 && self.placeholders.values().any(is_running)
    }

    fn is_empty(&self) -> bool {
        self.placeholders.is_empty()
            && self.moved.is_empty()
            && self.stopped.is_empty()
            && self.left.is_empty()
            && self.departed.is_empty()
    }
}

impl Mirror {
    /// Creates a mirror without placeholders.
    pub fn new(grace: Duration) -> Self {
        Self { grace, services: BTreeMap::new() }
    }

    /// The number of placeholders.
    pub fn placeholder_count(&self) -> usize {
        self.services.values().map(|it| it.placeholders.len()).sum()
    }

    /// The number of addresses that clients have registered in Rollcall. Persistent instances are copied, and do not count.
    pub fn moved_count(&self) -> usize {
        self.services.values().map(|it| it.ephemeral_count).sum()
    }

    /// The moved, waiting, lost and stopped instances.
    pub fn progress(&self) -> MoveProgress {
        let (mut waiting, mut lost, mut stopped) = (Vec::new(), Vec::new(), Vec::new());
        for (id, service) in &self.services {
            let placeholders = service.placeholders.values();
            waiting.extend(placeholders.map(|it| (id.clone(), it.address.clone())));
            for (address, it) in &service.departed {
                let list = if it.is_lost { &mut lost } else { &mut stopped };
                list.push((id.clone(), address.clone()));
            }
        }
        waiting.sort();
        MoveProgress { moved: self.moved_count(), waiting, lost, stopped }
    }

    /// Takes all lists of Nacos.
    pub fn on_nacos(&mut self, now: Instant, lists: &BTreeMap<&DataInfoId, &[Instance]>) {
        self.on_partial_nacos(now, lists, |_| true);
    }

    /// Takes the lists of Nacos for the services that `is_known` accepts. The placeholders of the others stay as they are.
    pub fn on_partial_nacos(
        &mut self,
        now: Instant,
        lists: &BTreeMap<&DataInfoId, &[Instance]>,
        is_known: impl Fn(&DataInfoId) -> bool,
    ) {
        for &id in lists.keys() {
            self.services.entry(id.clone()).or_default();
        }
        self.services.retain(|id, it| {
            if is_known(id) {
                it.follow(now, self.grace, lists.get(id).copied().unwrap_or_default());
            }
            !it.is_empty()
        });
    }

    /// Takes over the placeholders of an earlier run. Each stays until a list of Nacos starts its grace period.
    pub fn adopt(&mut self, _now: Instant, id: &DataInfoId, listed: &[ListedInstance]) {
        let service = self.services.entry(id.clone()).or_default();
        for it in listed {
            if let (Some(name), Some(address)) = (&it.placeholder, address_of(&it.instance)) {
                let entry = service.placeholders.entry(name.clone());
                entry.or_insert(Placeholder::new(address, it.instance.clone())).was_offered = true;
            }
        }
    }

    /// Takes one list of Rollcall. Returns the addresses whose clients have arrived with another weight, each with that in Nacos.
    pub fn on_rollcall(
        &mut self,
        now: Instant,
        id: &DataInfoId,
        listed: &[ListedInstance],
    ) -> Vec<(InstanceAddress, f64)> {
        let service = self.services.entry(id.clone()).or_default();
        let own = listed.iter().filter(|it| it.placeholder.is_none());
        let ephemeral = own.clone().map(|it| &it.instance).filter(|it| it.ephemeral);
        service.ephemeral_count = BTreeSet::from_iter(ephemeral.filter_map(address_of)).len();
        let weights: BTreeMap<_, _> =
            own.filter_map(|it| Some((address_of(&it.instance)?, it.instance.weight))).collect();
        let before = std::mem::replace(&mut service.moved, weights.keys().cloned().collect());
        service.stopped.extend(before.difference(&service.moved).map(|it| (it.clone(), now)));
        for arrived in service.moved.difference(&before) {
            service.left.remove(arrived);
        }
        let names: BTreeSet<_> = listed.iter().flat_map(|it| &it.placeholder).collect();
        let mut reweighted = Vec::new();
        for (name, it) in &mut service.placeholders {
            it.sent_at = it.sent_at.filter(|_| names.contains(name));
            if !it.is_replaced
                && weights.get(&it.address).is_some_and(|&own| own != it.instance.weight)
            {
                reweighted.push((it.address.clone(), it.instance.weight));
            }
        }
        service.mark_replaced();
        reweighted
    }

    /// Records that a client's registration in Rollcall has ended, even if no list has shown it.
    pub fn on_stopped(&mut self, now: Instant, id: &DataInfoId, address: InstanceAddress) {
        let service = self.services.entry(id.clone()).or_default();
        service.stopped.insert(address, now);
        service.mark_replaced();
    }

    /// The requests to send, the most urgent first. A lease always has a grace period left, in case the command stops.
    pub fn due(&mut self, now: Instant) -> Vec<PlaceholderLease> {
        let renewal = (self.grace / 3).min(limits::PLACEHOLDER_RENEWAL_MAX);
        let mut due = Vec::new();
        for (id, service) in &mut self.services {
            let mut unsent = Vec::new();
            for (name, it) in &mut service.placeholders {
                let has_ended = it.advance(now);
                if has_ended && !it.was_offered {
                    unsent.push(name.clone());
                } else if it.sent_at.is_none_or(|at| now.since(at) >= renewal) {
                    it.was_offered = true;
                    let ttl = if has_ended { LAST_TTL } else { self.grace + renewal };
                    let lease = PlaceholderLease {
                        service: id.clone(),
                        name: name.clone(),
                        instance: it.instance.clone(),
                        ttl,
                    };
                    // A switch replaces thousands of placeholders, which their clients' registrations already hide.
                    let is_hidden = service.moved.contains(&it.address);
                    due.push(((it.sent_at, is_hidden), lease));
                }
            }
            for name in unsent {
                service.remove(now, &name);
            }
        }
        self.limit_departures();
        due.sort_by_key(|(urgency, _)| *urgency);
        due.into_iter().map(|(_, lease)| lease).collect()
    }

    /// Records that a node has answered a request. One without an answer stays due.
    pub fn on_sent(&mut self, now: Instant, lease: &PlaceholderLease) {
        let Some(service) = self.services.get_mut(&lease.service) else {
            return;
        };
        if lease.is_last() {
            service.remove(now, &lease.name);
        } else if let Some(it) = service.placeholders.get_mut(&lease.name) {
            it.sent_at = Some(now);
        }
    }

    fn limit_departures(&mut self) {
        let count: usize = self.services.values().map(|it| it.departed.len()).sum();
        if count <= limits::IMPORT_LOST_INSTANCES_MAX {
            return;
        }
        let mut departed = Vec::new();
        for (id, service) in &self.services {
            departed.extend(
                service.departed.iter().map(|(address, &it)| (it, id.clone(), address.clone())),
            );
        }
        departed.sort();
        for (_, id, address) in departed.iter().rev().skip(limits::IMPORT_LOST_INSTANCES_MAX) {
            if let Some(service) = self.services.get_mut(id) {
                service.departed.remove(address);
            }
        }
    }
}

impl PlaceholderLease {
    /// Whether it ends the placeholder.
    pub fn is_last(&self) -> bool {
        self.ttl == LAST_TTL
    }
}

/// How long a placeholder outlasts its instance in the lists. The rest of the grace period covers the reads and the last lease.
fn hold(grace: Duration) -> Duration {
    grace.saturating_sub((grace / 5).min(limits::PLACEHOLDER_MARGIN_MAX))
}

fn address_of(instance: &Instance) -> Option<InstanceAddress> {
    InstanceAddress::new(&instance.ip, instance.port)
}
