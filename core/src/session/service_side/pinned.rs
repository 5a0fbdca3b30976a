//! The lists that consumers get if they ask while pushes are stopped.
//!
//! A consumer that polls would take the current list in place of its own, and an API gateway drops its list after a
//! failure. So each service is *pinned* to the list that it had at the stop. That list comes from the first of:
//!
//! 1. this node's view at the stop, which its subscribers have;
//! 2. this core's shard at the stop;
//! 3. the shard of another node at the stop;
//! 4. the current view, if all of those are lost. Such a *substitute* is only better than a failure.

use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_cluster::resync::VisibleList;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{CoreId, DataInfoId};

use super::ServiceHandler;
use super::interests::{Audience, Interests, ListRules, encode_list, encode_remote_list};
use super::overrides::HomeOverrides;
use crate::data::Data;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::session::context::SessionContext;
use crate::session::core_message::{BarrierResult, PinnedList, ToSocket};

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

#[derive(Debug, Default)]
struct PushStop {
    views: BTreeMap<DataInfoId, VisibleList>,
    /// The remote lists of the services that had failed over at the stop.
    failed_over: BTreeMap<(DataInfoId, Audience), VisibleList>,
    overrides: HomeOverrides,
    /// Bounded like the cached bodies of subscribers, because clients choose the names and filters.
    cache: BTreeMap<DataInfoId, CachedList>,
    cached_bytes: usize,
}

#[derive(Debug)]
struct CachedList {
    list: Option<VisibleList>,
    is_substitute: bool,
    bodies: BTreeMap<Projection, Bytes>,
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
        for (service, view) in &stop.views {
            for audience in Audience::ALL {
                if let Some(substitute) = interests.substitute(service, audience) {
                    let list =
                        VisibleList { publishers: substitute.publishers.clone(), ..view.clone() };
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
                waits_until,
                asks_at: Instant::default(),
            }
        })
    }

    fn encode(&mut self, topic: &TopicKey, context: &mut SessionContext) -> Option<PinnedList> {
        let cached = self.cache.get_mut(&topic.data_info_id)?;
        let list = cached.list.as_ref()?;
        let body = cached.bodies.entry(topic.projection.clone()).or_insert_with(|| {
            let SessionContext { options, meta, stats, .. } = context;
            let rules = ListRules { options, meta, overrides: Some(&self.overrides) };
            let key = Audience::of(&topic.projection).map(|it| (topic.data_info_id.clone(), it));
            let body = match key.and_then(|it| self.failed_over.get(&it)) {
                Some(remote) => encode_remote_list(rules, remote, &topic.projection, stats),
                None => encode_list(rules, list, &topic.projection, stats),
            };
            self.cached_bytes += memory::TOPIC_BYTES + body.len();
            body
        });
        let is_substitute = cached.is_substitute;
        Some(PinnedList { version: list.version, body: body.clone(), is_substitute })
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
            let stop = self.side.pinned.stop.as_mut();
            let result = match stop.and_then(|it| it.encode(&lookup.topic, self.context)) {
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
