//! The lists that consumers get if they ask while pushes are stopped.
//!
//! A consumer that polls would take the current list in place of its own, and an API gateway drops its list after a
//! failure. So each service is *pinned* to the list that it had at the stop. That list comes from the first of:
//!
//! 1. this node's view at the stop, which its subscribers have;
//! 2. this core's shard at the stop;
//! 3. the shard of another node at the stop;
//! 4. the current view, if all of those are lost. Such a *substitute* is only better than a failure.
//!
//! If that list has no available instance and the service may fail over, the remote instances are those that this
//! node served at the stop, or else those that another node serves, or else the current ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_cluster::resync::VisibleList;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use super::ServiceHandler;
use super::interests::{
    Audience, AvailabilityCheck, Interests, ListRules, StandIn, encode_list, encode_remote_list,
};
use super::overrides::HomeOverrides;
use crate::data::Data;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::session::context::SessionContext;
use crate::session::core_message::{BarrierResult, PinnedList, ToSocket};
use crate::session::event::{Effect, ListFinding};

/// The pinned lists of the services whose home is this core.
#[derive(Debug, Default)]
pub(super) struct PinnedLists {
    /// `None` unless pushes are stopped.
    stop: Option<Box<PushStop>>,
    /// What this core's shard has yet to do.
    shard_change: Option<ShardChange>,
    /// Bounded by the calls of `PINNED_COPY_TIMEOUT`.
    lookups: Vec<Lookup>,
    due_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum ShardChange {
    Pin,
    PinNothing,
    Unpin,
}

#[derive(Debug)]
struct Lookup {
    core: CoreId,
    number: u32,
    topic: TopicKey,
}

/// A data center, and its instances of a service.
type RemoteInstances = (Name, Vec<Arc<Publisher>>);

#[derive(Debug, Default)]
struct PushStop {
    views: BTreeMap<DataInfoId, VisibleList>,
    /// The data centers and instances of the services that had failed over at the stop.
    failed_over: BTreeMap<(DataInfoId, Audience), RemoteInstances>,
    overrides: HomeOverrides,
    /// Bounded like the cached bodies of subscribers, because clients choose the names and filters.
    cache: BTreeMap<DataInfoId, CachedList>,
    cached_bytes: usize,
}

#[derive(Debug)]
struct CachedList {
    list: Option<VisibleList>,
    is_substitute: bool,
    bodies: BTreeMap<Projection, (DatumVersion, Bytes)>,
    /// Until when lookups wait for the remote instances of other nodes. `None` until those are asked.
    seeks_until: Option<Instant>,
    /// The remote instances that another node serves.
    found: Option<Vec<Arc<Publisher>>>,
    /// Until then, lookups wait for the copy of another node.
    waits_until: Instant,
    /// When the other nodes may be asked again.
    asks_at: Instant,
}

impl PinnedLists {
    /// Pins the lists that subscribers have.
    pub(super) fn begin(&mut self, interests: &Interests, has_shard: bool) {
        let views = interests.services_from(None).filter_map(|service| {
            let view = interests.shown(service).filter(|it| !it.is_partial)?;
            let list = VisibleList {
                data_info_id: service.clone(),
                version: view.version,
                publishers: view.publishers.iter().cloned().collect(),
            };
            Some((service.clone(), list))
        });
        let mut stop = PushStop { views: views.collect(), ..PushStop::default() };
        for service in stop.views.keys() {
            for audience in Audience::ALL {
                if let Some(substitute) = interests.substitute(service, audience) {
                    let list = (Name::clone(&substitute.center), substitute.publishers.clone());
                    stop.failed_over.insert((service.clone(), audience), list);
                }
            }
        }
        self.stop = Some(Box::new(stop));
        self.change_shard(if has_shard { ShardChange::Pin } else { ShardChange::PinNothing });
    }

    /// Pins the overrides, which may end or change while the instances stay in their pinned lists.
    pub(super) fn set_overrides(&mut self, overrides: &HomeOverrides) {
        if let Some(stop) = &mut self.stop {
            stop.overrides = overrides.snapshot();
        }
    }

    pub(super) fn end(&mut self) {
        self.stop = None;
        self.change_shard(ShardChange::Unpin);
    }

    fn change_shard(&mut self, change: ShardChange) {
        (self.shard_change, self.due_at) = (Some(change), Some(Instant::default()));
    }

    pub(super) fn is_active(&self) -> bool {
        self.stop.is_some()
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.due_at
    }

    pub(super) fn look_up(&mut self, core: CoreId, number: u32, topic: TopicKey) {
        self.lookups.push(Lookup { core, number, topic });
        self.due_at = Some(Instant::default());
    }

    /// The data center and the instances of a service that had failed over at the stop.
    pub(super) fn failover_of(&self, service: &DataInfoId) -> Option<(&Name, &[Arc<Publisher>])> {
        let stop = self.stop.as_ref()?;
        let mut lists = Audience::ALL.into_iter();
        let (center, publishers) =
            lists.find_map(|it| stop.failed_over.get(&(service.clone(), it)))?;
        Some((center, publishers.as_slice()))
    }

    /// Takes the answer of the other nodes about the remote instances of a service.
    pub(super) fn on_finding(&mut self, service: &DataInfoId, finding: &ListFinding) {
        if let Some(stop) = &mut self.stop
            && let Some(cached) = stop.cache.get_mut(service)
            && let Some(until) = &mut cached.seeks_until
        {
            *until = Instant::default();
            if let (ListFinding::Served(publishers), None) = (finding, &cached.found) {
                stop.cached_bytes += publishers.iter().map(|it| it.weight()).sum::<usize>();
                cached.found = Some(publishers.clone());
            }
        }
    }

    /// Takes the pinned list of another node's shard.
    pub(super) fn on_copy(&mut self, list: VisibleList) {
        if let Some(stop) = &mut self.stop
            && let Some(cached) = stop.cache.get_mut(&list.data_info_id)
            && cached.lacks_original()
        {
            stop.cached_bytes += cached.set(list, false);
            self.due_at = Some(Instant::default());
        }
    }
}

impl PushStop {
    /// The entry of a service, with the list from this node if it has one.
    fn entry(
        &mut self,
        service: &DataInfoId,
        shard: &Data,
        waits_until: Instant,
    ) -> &mut CachedList {
        self.cache.entry(service.clone()).or_insert_with(|| {
            let list = self.views.get(service).cloned().or_else(|| shard.pinned_list(service));
            let entries = list.as_ref().map_or(0, |it| size_of_val(&*it.publishers));
            self.cached_bytes += memory::WATCHED_BYTES + service.len() + entries;
            CachedList {
                list,
                is_substitute: false,
                bodies: BTreeMap::new(),
                seeks_until: None,
                found: None,
                waits_until,
                asks_at: Instant::default(),
            }
        })
    }

    /// Encodes and caches the list of a service, or these remote instances in its place.
    fn encode(
        &mut self,
        topic: &TopicKey,
        remote: Option<Vec<Arc<Publisher>>>,
        context: &mut SessionContext,
    ) -> Option<(DatumVersion, Bytes)> {
        let cached = self.cache.get_mut(&topic.data_info_id)?;
        let list = cached.list.as_ref()?;
        let SessionContext { options, meta, stats, .. } = context;
        let rules = ListRules { options, meta, overrides: Some(&self.overrides) };
        let encoded = match remote {
            Some(publishers) => {
                // Consumers ignore the list of an unknown service. Every issued version is higher.
                let version = list.version.max(DatumVersion::UNKNOWN.successor());
                let list =
                    VisibleList { data_info_id: topic.data_info_id.clone(), version, publishers };
                (version, encode_remote_list(rules, &list, &topic.projection, stats))
            }
            None => (list.version, encode_list(rules, list, &topic.projection, stats)),
        };
        self.cached_bytes += memory::TOPIC_BYTES + encoded.1.len();
        cached.bodies.insert(topic.projection.clone(), encoded.clone());
        Some(encoded)
    }
}

impl CachedList {
    fn lacks_original(&self) -> bool {
        self.list.is_none() || self.is_substitute
    }

    /// Returns the size of the list.
    fn set(&mut self, list: VisibleList, is_substitute: bool) -> usize {
        let bytes = list.publishers.iter().map(|it| it.weight()).sum();
        (self.list, self.is_substitute) = (Some(list), is_substitute);
        self.bodies.clear();
        bytes
    }
}

impl ServiceHandler<'_> {
    /// Has the shard follow the stop-push switch, and answers the lookups that need not wait.
    pub(in crate::session) fn serve_pinned(&mut self, shard: &mut Data) {
        let pinned = &mut self.side.pinned;
        if pinned.due_at.take_if(|at| *at <= self.now.monotonic).is_none() {
            return;
        }
        match pinned.shard_change.take() {
            Some(ShardChange::Pin) => shard.pin_lists(),
            Some(ShardChange::PinNothing) => shard.pin_no_lists(),
            Some(ShardChange::Unpin) => shard.unpin_lists(),
            None => {}
        }
        for lookup in std::mem::take(&mut pinned.lookups) {
            if let Some(until) = self.find_pinned(&lookup.topic.data_info_id, shard) {
                let pinned = &mut self.side.pinned;
                pinned.due_at = Some(pinned.due_at.map_or(until, |at| at.min(until)));
                pinned.lookups.push(lookup);
                continue;
            }
            let result = match self.pinned_body(&lookup.topic) {
                Some(list) => BarrierResult::Pinned(Box::new(list)),
                None => BarrierResult::LookedUp(None),
            };
            let number = lookup.number;
            self.send_to_socket(lookup.core, ToSocket::BarrierPassed { number, result });
        }
        if let Some(stop) = &mut self.side.pinned.stop
            && stop.cached_bytes > self.context.options.body_cache_bytes_max
        {
            // A lookup that waits must not start over.
            let now = self.now.monotonic;
            stop.cache.retain(|_, it| it.list.is_none() && now < it.asks_at);
            stop.cached_bytes = 0;
        }
    }

    /// The encoded list of a service in the cache. Without one, the lookup subscribes and is repeated.
    fn pinned_body(&mut self, topic: &TopicKey) -> Option<PinnedList> {
        let cached = self.side.pinned.stop.as_ref()?.cache.get(&topic.data_info_id)?;
        let is_substitute = cached.is_substitute;
        let (version, body) = match cached.bodies.get(&topic.projection) {
            Some(encoded) => encoded.clone(),
            None => {
                let remote = match self.pinned_stand_in(topic)? {
                    StandIn::Remote(publishers) => Some(publishers),
                    StandIn::Nothing => None,
                    StandIn::NotKnownYet => return None,
                };
                self.side.pinned.stop.as_mut()?.encode(topic, remote, self.context)?
            }
        };
        Some(PinnedList { version, body, is_substitute })
    }

    /// The remote instances that replace those of a cached list. Returns `None` if there is no such list.
    fn pinned_stand_in(&mut self, topic: &TopicKey) -> Option<StandIn> {
        let (now, side, service) = (self.now.monotonic, &mut *self.side, &topic.data_info_id);
        let stop = side.pinned.stop.as_deref_mut()?;
        let cached = stop.cache.get_mut(service)?;
        let list = cached.list.as_ref()?;
        let Some(audience) = Audience::of(&topic.projection) else {
            return Some(StandIn::Nothing);
        };
        if let Some((_, publishers)) = stop.failed_over.get(&(service.clone(), audience)) {
            return Some(StandIn::Remote(publishers.clone()));
        }
        let SessionContext { options, meta, .. } = &*self.context;
        let rules = ListRules { options, meta, overrides: Some(&stop.overrides) };
        let check = AvailabilityCheck { service, rules };
        let centers = side.failover_centers.iter().filter(|it| it.is_failover_for(service));
        if centers.clone().count() == 0 || check.has_local(list.publishers.iter(), audience) {
            return Some(StandIn::Nothing);
        }
        // At the stop, this node may have had consumers of only another protocol.
        let mut served =
            Audience::ALL.into_iter().filter_map(|it| stop.failed_over.get(&(service.clone(), it)));
        if let Some((_, publishers)) = served.next() {
            return Some(StandIn::Remote(publishers.clone()));
        }
        // A service without a version had not failed over anywhere.
        if side.cluster.is_some() && list.version > DatumVersion::UNKNOWN {
            let until = *cached.seeks_until.get_or_insert_with(|| {
                self.out.extend(centers.map(|it| Effect::Seek(it.name.clone(), service.clone())));
                now + limits::FAILOVER_KNOWN_ANSWER_TIMEOUT
            });
            if now < until {
                return Some(StandIn::NotKnownYet);
            }
        }
        Some(match &cached.found {
            Some(publishers) => StandIn::Remote(publishers.clone()),
            None => side.interests.stand_in(now, list.version, audience, check),
        })
    }

    /// Puts the best list of a service into the cache. Returns a time if a better one may arrive until then.
    fn find_pinned(&mut self, service: &DataInfoId, shard: &Data) -> Option<Instant> {
        let (now, side) = (self.now.monotonic, &mut *self.side);
        let waits_until = now + limits::PINNED_COPY_TIMEOUT * u32::from(side.cluster.is_some());
        let stop = side.pinned.stop.as_mut()?;
        let cached = stop.entry(service, shard, waits_until);
        if !cached.lacks_original() {
            return None;
        }
        let asks = cached.asks_at <= now;
        if asks {
            cached.asks_at = now + limits::COPY_REQUEST_INTERVAL;
        }
        let waits_until = Some(cached.waits_until).filter(|&until| now < until);
        if waits_until.is_none()
            && cached.list.is_none()
            && let Some(view) = side.interests.shown(service)
            && !view.publishers.is_empty()
        {
            let list = VisibleList {
                data_info_id: service.clone(),
                version: view.version,
                publishers: view.publishers.iter().cloned().collect(),
            };
            let bytes = cached.set(list, true);
            stop.cached_bytes += bytes;
        }
        if asks && let Some(mut cluster) = self.cluster() {
            cluster.request_pinned_copies(service);
        }
        waits_until
    }
}
