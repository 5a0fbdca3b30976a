//! The services that this node's cores subscribe to, the session's views of their datums, and the
//! encoded bodies.
//!
//! A view follows the owner through notices that contain the changes. If a notice does not apply to
//! the view's version, the session requests a snapshot. A body is encoded once per version and
//! projection, however many subscribers and cores wait for it.

mod body_cache;
mod candidate;
mod encoder;
mod entries;
mod failover;
mod failovers;
mod idle;
mod pace;
mod queried;
mod ref_times;
mod schedule;
mod sender;
mod view;
mod watched;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use rollcall_cluster::exchange::{DatumChange, ToData};
use rollcall_cluster::resync::VisibleList;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::memory::PublisherTotals;
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name};
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::service_index::ServiceIndex;
use crate::limits;
use crate::query::topic::Projection;
use crate::session::core_message::ToSocket;
use crate::session::options::SessionOptions;
use body_cache::BodyCache;
pub(super) use candidate::{Audience, CenterNews, RemoteList};
pub(super) use encoder::{ListRules, encode_list, encode_remote_list};
pub(super) use failover::{AvailabilityCheck, FailoverWaits, StandIn};
use idle::{Expiry, IdleServices};
pub(super) use pace::WaitingRead;
pub(super) use queried::QueriedList;
use sender::MissedTopics;
use view::DatumView;
pub(super) use watched::ListRenewal;
use watched::WatchedService;

/// Work that the interests leave to the service side.
#[derive(Debug)]
pub(super) enum InterestAction {
    ToOwner(ToData),
    ToSocket(CoreId, ToSocket),
    /// A failover needs the list of a service in this data center.
    Follow(Name, DataInfoId),
    Unfollow(Name, DataInfoId),
    /// That list has not arrived, and another node may have it.
    Seek(Name, DataInfoId),
    /// The remote instances of a service have changed, so its lists need a higher version.
    RenewForFailover(DataInfoId),
    /// A service uses this data center, or the local one again.
    FailoverChanged(DataInfoId, Option<Name>),
}

/// The watched services whose home is this core.
#[derive(Debug)]
pub(super) struct Interests {
    watched: SeededMap<DataInfoId, WatchedService>,
    /// The same services in ring order.
    index: ServiceIndex,
    /// The totals of the publishers in all views.
    viewed: PublisherTotals,
    /// The services with bodies to send at the end of this turn, each listed once.
    changed: VecDeque<DataInfoId>,
    /// The retry times of requests to owners.
    unanswered: VecDeque<(Instant, DataInfoId)>,
    idle: IdleServices,
    cache: BodyCache,
    /// The queried lists that the full cache has left out since it last took one.
    queried_while_full: u32,
    /// The cores whose channel is full, and the topics that they missed. They get the latest bodies
    /// when it has room.
    congested: MissedTopics,
    /// The services with a list that is paced or partly encoded, by the time at which it is due.
    resumed: BTreeSet<(Instant, DataInfoId)>,
    /// The services that changed again too soon, by the time at which their bodies may be sent.
    postponed: BTreeSet<(Instant, DataInfoId)>,
    /// The services whose Nacos lists are held back, by the time of their next check.
    held: BTreeSet<(Instant, DataInfoId)>,
    /// From when the latency of another notice is measured.
    next_sample_at: Instant,
    /// The watched services that have a failover.
    with_failover: BTreeSet<DataInfoId>,
}

impl Interests {
    pub(super) fn new(seed: Seed, options: &SessionOptions) -> Self {
        Self {
            watched: seed.map(),
            index: ServiceIndex::default(),
            viewed: PublisherTotals::default(),
            changed: VecDeque::new(),
            unanswered: VecDeque::new(),
            idle: IdleServices::new(options),
            cache: BodyCache::new(options.body_cache_bytes_max),
            queried_while_full: 0,
            congested: BTreeMap::new(),
            resumed: BTreeSet::new(),
            postponed: BTreeSet::new(),
            held: BTreeSet::new(),
            next_sample_at: Instant::default(),
            with_failover: BTreeSet::new(),
        }
    }

    /// Whether nothing is watched.
    pub(super) fn is_empty(&self) -> bool {
        self.watched.is_empty()
    }

    /// The number of watched services, and the totals of the publishers in their views.
    pub(super) fn totals(&self) -> (usize, PublisherTotals) {
        (self.watched.len(), self.viewed)
    }

    /// The size of the bodies that are cached for late subscribers.
    pub(super) fn cached_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// The projections of a service that have subscribers on this node.
    pub(super) fn projections_of(&self, id: &DataInfoId) -> impl Iterator<Item = &Projection> {
        let watched = self.watched.get(id).into_iter();
        watched.flat_map(|watched| watched.interested.keys())
    }

    /// Whether a list of a service was encoded for Nacos clients.
    pub(super) fn has_nacos_lists(&self, id: &DataInfoId) -> bool {
        self.watched.get(id).is_some_and(|it| it.ref_times.has_encoded())
    }

    /// The watched services in ring order, starting at `first`.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.index.starting_at(first)
    }

    /// The lists that subscribers see of the services in this range of ring hashes, in ring order.
    pub(super) fn visible_lists(&self, hashes: RangeInclusive<u64>) -> Vec<VisibleList> {
        let lists = self.index.within(hashes).filter_map(|id| {
            let view = self.watched.get(id)?.view.as_ref()?;
            Some(VisibleList {
                data_info_id: id.clone(),
                version: view.version,
                publishers: view.publishers(),
            })
        });
        lists.filter(|it| it.version > DatumVersion::UNKNOWN).collect()
    }

    /// The publishers in the view, if the service is watched and has one.
    pub(super) fn publishers(&self, data_info_id: &DataInfoId) -> Option<&Publishers> {
        Some(&self.watched.get(data_info_id)?.view.as_ref()?.publishers)
    }

    /// The version of the view, if the service is watched and has one.
    pub(super) fn version(&self, data_info_id: &DataInfoId) -> Option<DatumVersion> {
        let view = self.watched.get(data_info_id)?.view.as_ref()?;
        Some(view.version)
    }

    /// The watched services in this range of ring hashes.
    pub(super) fn services_within(
        &self,
        hashes: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.index.within(hashes)
    }

    pub(super) fn is_watched(&self, data_info_id: &DataInfoId) -> bool {
        self.watched.contains_key(data_info_id)
    }

    /// Whether a request for the list of a service is unanswered.
    pub(super) fn is_awaiting_owner(&self, data_info_id: &DataInfoId) -> bool {
        let watched = self.watched.get(data_info_id);
        watched.is_some_and(|watched| watched.is_awaiting_owner)
    }

    /// Whether the owner has yet to confirm the view, or is so late that a copy may become the view
    /// before a read asks again.
    pub(super) fn is_unconfirmed(&self, now: Instant, data_info_id: &DataInfoId) -> bool {
        let is_late = |at| now.since(at) >= limits::COPY_REQUEST_AFTER / 2;
        let watched = self.watched.get(data_info_id).filter(|it| it.is_awaiting_owner);
        watched.is_some_and(|it| it.view.is_some() || it.first_asked_at.is_some_and(is_late))
    }

    /// The list that subscribers get: the overlay, or else the view.
    pub(super) fn shown(&self, data_info_id: &DataInfoId) -> Option<&DatumView> {
        self.watched.get(data_info_id)?.shown()
    }

    pub(super) fn overlay(&self, data_info_id: &DataInfoId) -> Option<&DatumView> {
        self.watched.get(data_info_id)?.overlay.as_deref()
    }

    /// Makes the next version of the view apply to every zone.
    pub(super) fn mark_outdated(&mut self, data_info_id: &DataInfoId) {
        let watched = self.watched.get_mut(data_info_id);
        if let Some(view) = watched.and_then(|watched| watched.view.as_mut()) {
            view.is_outdated = true;
        }
    }

    /// Gives subscribers this list instead of the view.
    pub(super) fn set_overlay(
        &mut self,
        data_info_id: &DataInfoId,
        version: DatumVersion,
        publishers: Publishers,
        is_partial: bool,
    ) {
        let overlay = DatumView::of_list(version, publishers, is_partial);
        self.replace_overlay(data_info_id, Some(Box::new(overlay)));
    }

    /// Gives subscribers the view again. Its version must not be below the overlay's.
    pub(super) fn clear_overlay(&mut self, data_info_id: &DataInfoId) {
        self.replace_overlay(data_info_id, None);
    }

    fn replace_overlay(&mut self, data_info_id: &DataInfoId, overlay: Option<Box<DatumView>>) {
        let Some(watched) = self.watched.get_mut(data_info_id) else {
            return;
        };
        if let Some(overlay) = &overlay {
            self.viewed.add(&overlay.publishers);
        }
        if let Some(replaced) = std::mem::replace(&mut watched.overlay, overlay) {
            self.viewed.subtract(&replaced.publishers);
        }
        if let Some(view) = &mut watched.view {
            view.renew_zones();
        }
        self.mark_changed(data_info_id.clone());
    }

    /// Records that a core has subscribers of a topic.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        core: CoreId,
        data_info_id: DataInfoId,
        projection: Projection,
        actions: &mut Vec<InterestAction>,
    ) {
        let is_unknown = !self.watched.contains_key(&data_info_id);
        if is_unknown {
            self.index.add(&data_info_id);
        }
        let watched = self.watched.entry(data_info_id.clone()).or_insert_with(WatchedService::new);
        watched.interested.entry(projection.clone()).or_default().insert(core);
        self.idle.remove(&data_info_id, watched);
        watched.waiting.insert((projection, core));
        // An empty partial list is only for the subscribers that saw its last publisher.
        let is_known = |list: &DatumView| !list.is_partial || !list.publishers.is_empty();
        if is_unknown {
            self.send_interest(now, data_info_id, actions);
        } else if watched.shown().is_some_and(is_known) {
            self.mark_changed(data_info_id);
        }
    }

    /// Records that a core's last subscriber of a topic left. The body stays cached, so a client
    /// that leaves and rejoins causes no encoding.
    pub(super) fn unwatch(
        &mut self,
        now: Instant,
        core: CoreId,
        data_info_id: DataInfoId,
        projection: Projection,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        if let Some(cores) = watched.interested.get_mut(&projection) {
            cores.remove(&core);
            if cores.is_empty() {
                watched.interested.remove(&projection);
                watched.remove_if_unused(&projection);
            }
        }
        watched.waiting.remove(&(projection, core));
        if watched.interested.is_empty() && watched.expiry == Expiry::Never {
            self.idle.insert(now, data_info_id, watched);
        }
    }

    /// Measures the latency of some notices. Measuring all would slow down every change.
    #[inline]
    pub(super) fn sample_notice(
        &mut self,
        now: Now,
        id: &DataInfoId,
        version: DatumVersion,
        stats: &mut Stats,
    ) {
        if now.monotonic >= self.next_sample_at
            && let Some(watched) = self.watched.get_mut(id)
            && let Some(issued_ms) = version.issued_ms()
        {
            self.next_sample_at = now.monotonic + limits::NOTICE_SAMPLE_INTERVAL;
            watched.noticed_at.get_or_insert(now.monotonic);
            let delay_ms = now.wall_ms.saturating_sub(issued_ms);
            stats.push_change_to_notice.record(delay_ms.saturating_mul(1_000_000));
        }
    }

    /// Applies the changes from version `from` to `to`, or requests a snapshot if the view has
    /// another version.
    pub(super) fn on_notice(
        &mut self,
        now: Instant,
        data_info_id: DataInfoId,
        from: DatumVersion,
        to: DatumVersion,
        changes: &[DatumChange],
        actions: &mut Vec<InterestAction>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            cancel_interest(data_info_id, actions);
            return;
        };
        let Some(view) = &mut watched.view else {
            return;
        };
        if to <= view.version {
            return;
        }
        if from != view.version {
            // One request at a time: its response follows this notice, or the request is retried.
            if !watched.is_awaiting_owner {
                self.send_interest(now, data_info_id, actions);
            }
            return;
        }
        self.viewed.subtract(&view.publishers);
        view.apply(to, changes);
        self.viewed.add(&view.publishers);
        self.mark_changed(data_info_id);
    }

    /// Records that a list is being renewed for its new subscribers.
    pub(super) fn set_renewal(&mut self, id: &DataInfoId, renewal: ListRenewal) {
        if let Some(watched) = self.watched.get_mut(id) {
            watched.renewal = renewal;
        }
    }

    /// Gives an unchanged view a version that only new subscribers get. Returns false if all may need it.
    pub(super) fn try_renew(
        &mut self,
        id: &DataInfoId,
        version: DatumVersion,
        is_unchanged: impl FnOnce(&DatumView) -> bool,
    ) -> bool {
        // A new owner renews a list if clients may hold versions that it lacks.
        let watched = self.watched.get_mut(id).filter(|it| !it.is_awaiting_owner);
        let view = watched.and_then(|it| it.view.as_mut());
        let Some(view) = view.filter(|it| it.is_renewable_to(version) && is_unchanged(it)) else {
            return false;
        };
        view.renew(version);
        self.mark_changed(id.clone());
        true
    }

    /// Replaces the view, unless the snapshot is not newer.
    pub(super) fn on_snapshot(
        &mut self,
        data_info_id: DataInfoId,
        version: DatumVersion,
        publishers: Vec<Arc<Publisher>>,
        actions: &mut Vec<InterestAction>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            cancel_interest(data_info_id, actions);
            return;
        };
        watched.is_awaiting_owner = false;
        if watched.view.as_ref().is_some_and(|view| view.version >= version) {
            return;
        }
        let view = DatumView::new(version, publishers);
        self.viewed.add(&view.publishers);
        if let Some(replaced) = watched.view.replace(view) {
            self.viewed.subtract(&replaced.publishers);
        }
        self.mark_changed(data_info_id);
    }

    /// Handles the owner's confirmation that the view is current.
    pub(super) fn on_unchanged(
        &mut self,
        data_info_id: DataInfoId,
        actions: &mut Vec<InterestAction>,
    ) {
        match self.watched.get_mut(&data_info_id) {
            Some(watched) => watched.is_awaiting_owner = false,
            None => cancel_interest(data_info_id, actions),
        }
    }

    /// Sends the interests in this range of ring hashes to their owners, even if a request is
    /// pending.
    pub(super) fn resend_interests(
        &mut self,
        now: Instant,
        hashes: RangeInclusive<u64>,
        actions: &mut Vec<InterestAction>,
    ) {
        let selected: Vec<_> = self.index.within(hashes).cloned().collect();
        for data_info_id in selected {
            self.send_interest(now, data_info_id, actions);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.changed.is_empty() {
            return Some(Instant::default());
        }
        let unanswered = self.unanswered.front().map(|&(at, _)| at);
        let idle = self.idle.next_timeout();
        let postponed = self.postponed.first().map(|&(at, _)| at);
        let held = self.held.first().map(|&(at, _)| at);
        let resumed = self.resumed.first().map(|&(at, _)| at);
        earliest([unanswered, idle, postponed, held, resumed])
    }

    /// Sends the bodies and retries that are due. `is_degraded` selects the services whose owner
    /// cannot answer.
    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        is_degraded: impl Fn(&DataInfoId) -> bool,
        rules: ListRules<'_>,
        stats: &mut Stats,
        actions: &mut Vec<InterestAction>,
    ) {
        self.send_due_bodies(now.monotonic, &is_degraded, rules, stats, actions);
        self.cache.evict(&mut self.watched);
        // In this order, so that no list is requested for a service that is then dropped.
        self.drop_idle(now.monotonic, &is_degraded, actions);
        self.retry_unanswered(now.monotonic, &is_degraded, actions);
    }

    /// Requests the list of a service, in a version that subscribers accept.
    pub(super) fn send_interest(
        &mut self,
        now: Instant,
        data_info_id: DataInfoId,
        actions: &mut Vec<InterestAction>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        let lists = [watched.view.as_ref(), watched.overlay.as_deref()];
        let have =
            lists.into_iter().flatten().map(|it| it.version).max().unwrap_or(DatumVersion::UNKNOWN);
        if !watched.is_awaiting_owner {
            watched.is_awaiting_owner = true;
            watched.first_asked_at.get_or_insert(now);
            // Bounded by the watched services: each has at most one pending request.
            self.unanswered.push_back((now + limits::RESEND_AFTER, data_info_id.clone()));
        }
        let interest = ToData::Interest { data_info_id: data_info_id.clone(), have };
        actions.push(InterestAction::ToOwner(interest));
    }

    fn retry_unanswered(
        &mut self,
        now: Instant,
        is_degraded: impl Fn(&DataInfoId) -> bool,
        actions: &mut Vec<InterestAction>,
    ) {
        // An answered request leaves early, so that its deadline does not wake the core.
        while let Some((at, id)) = self.unanswered.front()
            && (*at <= now || self.watched.get(id).is_none_or(|it| !it.is_awaiting_owner))
        {
            let Some((_, data_info_id)) = self.unanswered.pop_front() else {
                return;
            };
            if let Some(watched) = self.watched.get_mut(&data_info_id)
                && watched.is_awaiting_owner
            {
                if is_degraded(&data_info_id) {
                    // Bounded by the previous length: the request was just taken from this queue.
                    self.unanswered.push_back((now + limits::RESEND_AFTER, data_info_id));
                    continue;
                }
                watched.is_awaiting_owner = false;
                self.send_interest(now, data_info_id, actions);
            }
        }
    }

    fn drop_idle(
        &mut self,
        now: Instant,
        is_degraded: impl Fn(&DataInfoId) -> bool,
        actions: &mut Vec<InterestAction>,
    ) {
        while let Some(data_info_id) = self.idle.pop_due(now) {
            if let Some(watched) = self.watched.get_mut(&data_info_id)
                && self.idle.requeue(&data_info_id, watched)
            {
                continue;
            }
            // A last known list cannot be requested again, and the owner must learn the version of
            // an overlay.
            if self.idle.has_room()
                && let Some(watched) = self.watched.get_mut(&data_info_id)
                && watched.shown().is_some()
                && (watched.overlay.is_some()
                    || is_degraded(&data_info_id)
                    || watched.failover.as_ref().is_some_and(|it| it.serves_last_known()))
            {
                self.idle.insert(now, data_info_id, watched);
                continue;
            }
            self.idle.on_dropped();
            let dropped = self.watched.remove(&data_info_id);
            dropped.iter().for_each(|it| self.cache.on_dropped(it));
            let lists = dropped.iter();
            for view in lists.flat_map(|it| it.view.iter().chain(it.overlay.as_deref())) {
                self.viewed.subtract(&view.publishers);
            }
            if let Some(dropped) = dropped.filter(|it| it.failover.is_some()) {
                self.end_failover(&data_info_id, &dropped, actions);
            }
            self.index.remove(&data_info_id);
            actions.push(InterestAction::ToOwner(ToData::NoInterest { data_info_id }));
        }
    }
}

/// Cancels an interest that the owner has recorded but this session does not have.
fn cancel_interest(data_info_id: DataInfoId, actions: &mut Vec<InterestAction>) {
    actions.push(InterestAction::ToOwner(ToData::NoInterest { data_info_id }));
}
