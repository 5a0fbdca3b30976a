//! Decides which instances of Nacos have a placeholder in Rollcall.
//!
//! An instance that leaves Nacos, or turns unhealthy there, may be on its way to Rollcall, so its placeholder stays as it is for
//! a grace period. Once its client has registered in Rollcall, the list of Nacos is outdated for that address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::DataInfoId;
use crate::protocol::instance_text::InstanceAddress;
use crate::protocol::nacos::timers::HeartbeatTimer;
use crate::protocol::nacos::{Instance, placeholder};

/// A placeholder ends by a short lease, because a deregistration would also end the override of its address.
const LAST_TTL: Duration = Duration::from_secs(1);

/// A request that registers, renews or ends a placeholder.
#[derive(Clone, Debug, PartialEq)]
pub struct PlaceholderLease {
    /// The service.
    pub service: DataInfoId,
    /// The provider name.
    pub name: String,
    /// The published instance.
    pub instance: Instance,
    /// The duration of the lease.
    pub ttl: Duration,
}

/// An instance in a list of Rollcall.
#[derive(Clone, Debug)]
pub struct ListedInstance {
    /// The provider name, if it is a placeholder.
    pub placeholder: Option<String>,
    /// The instance.
    pub instance: Instance,
}

#[derive(Debug)]
struct Placeholder {
    address: InstanceAddress,
    instance: Instance,
    seen_at: Instant,
    /// When Nacos last listed it as healthy.
    healthy_at: Option<Instant>,
    /// `None` while it has to be sent.
    sent_at: Option<Instant>,
    /// Whether Rollcall may have it.
    was_offered: bool,
    is_replaced: bool,
}

#[derive(Debug, Default)]
struct MirroredService {
    placeholders: BTreeMap<String, Placeholder>,
    /// The addresses that clients have registered in Rollcall.
    moved: BTreeSet<InstanceAddress>,
    /// When such a registration ended, for as long as Nacos may still list it.
    stopped: BTreeMap<InstanceAddress, Instant>,
}

/// The placeholders of all services.
#[derive(Debug)]
pub struct Mirror {
    grace: Duration,
    services: BTreeMap<DataInfoId, MirroredService>,
}

impl Placeholder {
    fn new(now: Instant, address: InstanceAddress, instance: Instance) -> Self {
        Self {
            address,
            seen_at: now,
            healthy_at: instance.healthy.then_some(now),
            instance,
            sent_at: None,
            was_offered: false,
            is_replaced: false,
        }
    }

    fn follow(&mut self, now: Instant, grace: Duration, mut instance: Instance) {
        (self.seen_at, self.is_replaced) = (now, false);
        self.healthy_at = instance.healthy.then_some(now).or(self.healthy_at);
        instance.healthy = self.healthy_at.is_some_and(|at| now.since(at) < grace);
        if instance != self.instance {
            (self.instance, self.sent_at) = (instance, None);
        }
    }
}

impl MirroredService {
    fn follow(&mut self, now: Instant, grace: Duration, instances: &[Instance]) {
        let (mut repeats, mut stale) = (BTreeMap::new(), BTreeSet::new());
        for instance in instances.iter().filter(|it| it.ephemeral) {
            let Some(address) = address_of(instance).filter(|it| !self.moved.contains(it)) else {
                continue;
            };
            let expiry = HeartbeatTimer::Removed
                .of(instance)
                .max(limits::NACOS_HEARTBEAT_EXPIRY);
            let is_stale = |&at: &Instant| !instance.healthy || now.since(at) < expiry;
            if self.stopped.get(&address).is_some_and(is_stale) {
                stale.insert(address);
                continue;
            }
            let repeat = repeats
                .entry((address.clone(), &instance.cluster))
                .or_insert(0);
            let entry = self
                .placeholders
                .entry(placeholder::name(instance, *repeat));
            *repeat += 1;
            let entry = entry.or_insert_with(|| Placeholder::new(now, address, instance.clone()));
            entry.follow(now, grace, instance.clone());
        }
        self.stopped.retain(|address, _| stale.contains(address));
    }

    fn mark_replaced(&mut self) {
        for it in self.placeholders.values_mut() {
            it.is_replaced |=
                self.moved.contains(&it.address) || self.stopped.contains_key(&it.address);
        }
    }
}

impl Mirror {
    /// Creates a mirror without placeholders.
    pub fn new(grace: Duration) -> Self {
        Self {
            grace,
            services: BTreeMap::new(),
        }
    }

    /// The number of placeholders.
    pub fn placeholder_count(&self) -> usize {
        self.services.values().map(|it| it.placeholders.len()).sum()
    }

    /// The number of addresses that clients have registered in Rollcall.
    pub fn moved_count(&self) -> usize {
        self.services.values().map(|it| it.moved.len()).sum()
    }

    /// Takes all lists of Nacos.
    pub fn on_nacos(&mut self, now: Instant, lists: &BTreeMap<&DataInfoId, &[Instance]>) {
        for &id in lists.keys() {
            self.services.entry(id.clone()).or_default();
        }
        self.services.retain(|id, it| {
            it.follow(now, self.grace, lists.get(id).copied().unwrap_or_default());
            it.placeholders.len() + it.moved.len() + it.stopped.len() > 0
        });
    }

    /// Takes over the placeholders of an earlier run, each with a new grace period.
    pub fn adopt(&mut self, now: Instant, id: &DataInfoId, listed: &[ListedInstance]) {
        let service = self.services.entry(id.clone()).or_default();
        for it in listed {
            if let (Some(name), Some(address)) = (&it.placeholder, address_of(&it.instance)) {
                let entry = service.placeholders.entry(name.clone());
                entry
                    .or_insert(Placeholder::new(now, address, it.instance.clone()))
                    .was_offered = true;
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
        let weights: BTreeMap<_, _> = own
            .filter_map(|it| Some((address_of(&it.instance)?, it.instance.weight)))
            .collect();
        let before = std::mem::replace(&mut service.moved, weights.keys().cloned().collect());
        service.stopped.extend(
            before
                .difference(&service.moved)
                .map(|it| (it.clone(), now)),
        );
        let names: BTreeSet<_> = listed.iter().flat_map(|it| &it.placeholder).collect();
        let mut reweighted = Vec::new();
        for (name, it) in &mut service.placeholders {
            it.sent_at = it.sent_at.filter(|_| names.contains(name));
            if !it.is_replaced
                && weights
                    .get(&it.address)
                    .is_some_and(|&own| own != it.instance.weight)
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
            service.placeholders.retain(|name, it| {
                let has_ended = it.is_replaced || now.since(it.seen_at) >= self.grace;
                if has_ended && !it.was_offered {
                    return false;
                }
                it.sent_at = it.sent_at.filter(|_| !has_ended);
                if it.sent_at.is_none_or(|at| now.since(at) >= renewal) {
                    it.was_offered = true;
                    let ttl = if has_ended {
                        LAST_TTL
                    } else {
                        self.grace + renewal
                    };
                    let lease = PlaceholderLease {
                        service: id.clone(),
                        name: name.clone(),
                        instance: it.instance.clone(),
                        ttl,
                    };
                    due.push((it.sent_at, lease));
                }
                true
            });
        }
        due.sort_by_key(|(sent_at, _)| *sent_at);
        due.into_iter().map(|(_, lease)| lease).collect()
    }

    /// Records that a node has answered a request. One without an answer stays due.
    pub fn on_sent(&mut self, now: Instant, lease: &PlaceholderLease) {
        let Some(service) = self.services.get_mut(&lease.service) else {
            return;
        };
        if lease.is_last() {
            service.placeholders.remove(&lease.name);
        } else if let Some(it) = service.placeholders.get_mut(&lease.name) {
            it.sent_at = Some(now);
        }
    }
}

impl PlaceholderLease {
    /// Whether it ends the placeholder.
    pub fn is_last(&self) -> bool {
        self.ttl == LAST_TTL
    }
}

fn address_of(instance: &Instance) -> Option<InstanceAddress> {
    InstanceAddress::new(&instance.ip, instance.port)
}
