//! The services that this node's cores subscribe to, the session's views of their datums, and the
//! encoded bodies.
//!
//! A view follows the owner through notices that contain the changes. If a notice does not apply to
//! the view's version, the session requests a snapshot. A body is encoded once per version and
//! projection, however many subscribers and cores wait for it.

mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::exchange::{Change, ToData};
use crate::cluster::resync::Shown;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::MetaState;
use crate::model::memory::Stock;
use crate::model::names::{CoreId, DataInfoId};
use crate::model::publisher::{Publisher, Publishers};
use crate::model::version::DatumVersion;
use crate::protocol::nacos::Worlds;
use crate::protocol::sofa::packed;
use crate::stats::Stats;
use crate::support::tables::{Seed, Table};

use super::roster::Roster;
use crate::query::topic::Slice;
use crate::session::options::Rules;
use view::View;

/// A service with subscribers on this node.
#[derive(Debug)]
struct Watched {
    view: Option<View>,
    interested: BTreeMap<Slice, BTreeSet<CoreId>>,
    bodies: BTreeMap<Slice, Body>,
    /// The cores that wait for a first body, or for one that they dropped.
    asking: BTreeSet<(Slice, CoreId)>,
    changed: bool,
    /// Changes are merged until this time, because of the minimum push interval or the size of the
    /// last bodies.
    rests_until: Option<Instant>,
    /// The service changed again too soon. Its bodies are sent at this time, unless a core requests
    /// one earlier.
    postponed_until: Option<Instant>,
    /// A request to the owner is unanswered.
    asked_owner: bool,
    /// When the entry expires, if it has no subscribers.
    dropped_at: Option<Instant>,
}

#[derive(Debug)]
struct Body {
    version: DatumVersion,
    /// `None` after eviction. The entry stays to record that this version was already sent.
    bytes: Option<Bytes>,
    /// The size before compression.
    made_of: usize,
}

/// Work that the interests leave to the service side.
#[derive(Debug)]
pub(super) enum Need {
    Tell(ToData),
    Body {
        core: CoreId,
        data_info_id: DataInfoId,
        slice: Slice,
        version: DatumVersion,
        body: Bytes,
    },
}

/// The watched services whose home is this core.
#[derive(Debug)]
pub(super) struct Interests {
    watched: Table<DataInfoId, Watched>,
    /// The same services in ring order.
    roster: Roster,
    /// The totals of the publishers in all views.
    viewed: Stock,
    /// The services with bodies to send at the end of this turn, each listed once.
    changed: VecDeque<DataInfoId>,
    /// The retry times of requests to owners.
    unanswered: VecDeque<(Instant, DataInfoId)>,
    /// The services without subscribers, by the time at which the interest is cancelled.
    idle: BTreeSet<(Instant, DataInfoId)>,
    /// The cached bodies in eviction order, oldest first. Some entries refer to replaced bodies.
    cached: VecDeque<(DataInfoId, Slice, DatumVersion)>,
    /// The total size of the cached bodies.
    cached_bytes: usize,
    cached_bytes_max: usize,
    /// The cores whose channel is full, and the topics that they missed. They get the latest bodies
    /// when it has room.
    congested: BTreeMap<CoreId, BTreeSet<(DataInfoId, Slice)>>,
    /// The minimum time between two change pushes of one service. Changes in between are merged.
    floor: Duration,
    /// The services that changed again too soon, by the time at which their bodies may be sent.
    postponed: BTreeSet<(Instant, DataInfoId)>,
    worlds: Worlds,
}

impl Interests {
    pub(super) fn new(seed: Seed, rules: &Rules) -> Self {
        Self {
            watched: seed.table(),
            roster: Roster::default(),
            viewed: Stock::default(),
            changed: VecDeque::new(),
            unanswered: VecDeque::new(),
            idle: BTreeSet::new(),
            cached: VecDeque::new(),
            cached_bytes: 0,
            cached_bytes_max: rules.bodies_bytes_max,
            congested: BTreeMap::new(),
            floor: rules.push_floor,
            postponed: BTreeSet::new(),
            worlds: rules.worlds,
        }
    }

    /// Whether nothing is watched.
    pub(super) fn are_none(&self) -> bool {
        self.watched.is_empty()
    }

    /// The number of watched services, and the totals of the publishers in their views.
    pub(super) fn stock(&self) -> (usize, Stock) {
        (self.watched.len(), self.viewed)
    }

    /// The size of the bodies that are cached for late subscribers.
    pub(super) fn held_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// The projections of a service that have subscribers on this node.
    pub(super) fn parts_of(&self, id: &DataInfoId) -> impl Iterator<Item = &Slice> {
        let watched = self.watched.get(id).into_iter();
        watched.flat_map(|watched| watched.interested.keys())
    }

    /// The watched services in ring order, starting at `first`.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.roster.from(first)
    }

    /// The lists that subscribers see of the services in this range of ring hashes, in ring order.
    pub(super) fn shown(&self, places: RangeInclusive<u64>) -> Vec<Shown> {
        let shown = self.roster.within(places).filter_map(|id| {
            let view = self.watched.get(id)?.view.as_ref()?;
            Some(Shown {
                data_info_id: id.clone(),
                version: view.version,
                publishers: view.publishers(),
            })
        });
        shown
            .filter(|it| it.version > DatumVersion::NOTHING_KNOWN)
            .collect()
    }

    /// The publishers in the view, if the service is watched and has one.
    pub(super) fn listed(&self, data_info_id: &DataInfoId) -> Option<&Publishers> {
        Some(&self.watched.get(data_info_id)?.view.as_ref()?.publishers)
    }

    /// The version of the view, if the service is watched and has one.
    pub(super) fn version(&self, data_info_id: &DataInfoId) -> Option<DatumVersion> {
        let view = self.watched.get(data_info_id)?.view.as_ref()?;
        Some(view.version)
    }

    /// Records that a core has subscribers of a topic.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        core: CoreId,
        data_info_id: DataInfoId,
        slice: Slice,
        needs: &mut Vec<Need>,
    ) {
        let is_unknown = !self.watched.contains_key(&data_info_id);
        if is_unknown {
            self.roster.add(&data_info_id);
        }
        let watched = self
            .watched
            .entry(data_info_id.clone())
            .or_insert_with(Watched::new);
        watched
            .interested
            .entry(slice.clone())
            .or_default()
            .insert(core);
        if let Some(until) = watched.dropped_at.take() {
            self.idle.remove(&(until, data_info_id.clone()));
        }
        watched.asking.insert((slice, core));
        if is_unknown {
            self.ask_owner(now, data_info_id, needs);
        } else if watched.view.is_some() {
            self.mark_changed(data_info_id);
        }
    }

    /// Schedules a body for a core that dropped it.
    pub(super) fn body_wanted(&mut self, core: CoreId, data_info_id: DataInfoId, slice: Slice) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        watched.asking.insert((slice, core));
        if watched.view.is_some() {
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
        slice: Slice,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        if let Some(cores) = watched.interested.get_mut(&slice) {
            cores.remove(&core);
            if cores.is_empty() {
                watched.interested.remove(&slice);
                watched.forget_unwanted(&slice);
            }
        }
        watched.asking.remove(&(slice, core));
        if watched.interested.is_empty() && watched.dropped_at.is_none() {
            let until = now + limits::INTEREST_KEPT;
            watched.dropped_at = Some(until);
            self.idle.insert((until, data_info_id));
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
        changes: &[Change],
        needs: &mut Vec<Need>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            tell_no_interest(data_info_id, needs);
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
            if !watched.asked_owner {
                self.ask_owner(now, data_info_id, needs);
            }
            return;
        }
        self.viewed.take(&view.publishers);
        view.apply(to, changes);
        self.viewed.add(&view.publishers);
        self.mark_changed(data_info_id);
    }

    /// Replaces the view, unless the snapshot is not newer.
    pub(super) fn on_snapshot(
        &mut self,
        data_info_id: DataInfoId,
        version: DatumVersion,
        publishers: Vec<Arc<Publisher>>,
        needs: &mut Vec<Need>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            tell_no_interest(data_info_id, needs);
            return;
        };
        watched.asked_owner = false;
        if watched
            .view
            .as_ref()
            .is_some_and(|view| view.version >= version)
        {
            return;
        }
        let view = View::new(version, publishers);
        self.viewed.add(&view.publishers);
        if let Some(former) = watched.view.replace(view) {
            self.viewed.take(&former.publishers);
        }
        self.mark_changed(data_info_id);
    }

    /// Handles the owner's confirmation that the view is current.
    pub(super) fn on_unchanged(&mut self, data_info_id: DataInfoId, needs: &mut Vec<Need>) {
        match self.watched.get_mut(&data_info_id) {
            Some(watched) => watched.asked_owner = false,
            None => tell_no_interest(data_info_id, needs),
        }
    }

    /// Holds back the bodies for a core whose channel is full.
    pub(super) fn on_congested(&mut self, core: CoreId) {
        self.congested.entry(core).or_default();
    }

    /// Schedules the bodies that a core missed while its channel was full.
    pub(super) fn on_uncongested(&mut self, core: CoreId) {
        for (data_info_id, slice) in self.congested.remove(&core).into_iter().flatten() {
            self.body_wanted(core, data_info_id, slice);
        }
    }

    /// Sends the interests in this range of ring hashes to their owners, even if a request is
    /// pending.
    pub(super) fn ask_anew(
        &mut self,
        now: Instant,
        places: RangeInclusive<u64>,
        needs: &mut Vec<Need>,
    ) {
        let meant: Vec<_> = self.roster.within(places).cloned().collect();
        for data_info_id in meant {
            self.ask_owner(now, data_info_id, needs);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.changed.is_empty() || self.idle.len() > limits::IDLE_INTERESTS_MAX {
            return Some(Instant::default());
        }
        let unanswered = self.unanswered.front().map(|&(at, _)| at);
        let idle = self.idle.first().map(|&(at, _)| at);
        let postponed = self.postponed.first().map(|&(at, _)| at);
        [unanswered, idle, postponed].into_iter().flatten().min()
    }

    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        operators: &MetaState,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        while let Some((at, _)) = self.postponed.first()
            && *at <= now.monotonic
            && let Some((_, data_info_id)) = self.postponed.pop_first()
        {
            if let Some(watched) = self.watched.get_mut(&data_info_id) {
                watched.postponed_until = None;
            }
            // Bounded by the watched services: each is in `changed` or `postponed` at most once.
            self.changed.push_back(data_info_id);
        }
        while let Some(data_info_id) = self.changed.pop_front() {
            if !self.postpone(now.monotonic, &data_info_id) {
                self.hand_out(now.monotonic, data_info_id, operators, stats, needs);
            }
        }
        self.evict();
        self.ask_again(now.monotonic, needs);
        self.drop_idle(now.monotonic, needs);
    }

    /// Postpones a service whose bodies were sent too recently, unless a core is waiting for one.
    /// Returns whether it did.
    fn postpone(&mut self, now: Instant, data_info_id: &DataInfoId) -> bool {
        let Some(watched) = self.watched.get_mut(data_info_id) else {
            return false;
        };
        let until = watched.rests_until.filter(|until| *until > now);
        let until = until.filter(|_| watched.asking.is_empty());
        if let Some(until) = until {
            watched.postponed_until = Some(until);
            self.postponed.insert((until, data_info_id.clone()));
        }
        until.is_some()
    }

    fn ask_owner(&mut self, now: Instant, data_info_id: DataInfoId, needs: &mut Vec<Need>) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        let have = watched
            .view
            .as_ref()
            .map_or(DatumVersion::NOTHING_KNOWN, |view| view.version);
        if !watched.asked_owner {
            watched.asked_owner = true;
            // Bounded by the watched services: each has at most one pending request.
            self.unanswered
                .push_back((now + limits::RESEND_AFTER, data_info_id.clone()));
        }
        let interest = ToData::Interest {
            data_info_id: data_info_id.clone(),
            have,
        };
        needs.push(Need::Tell(interest));
    }

    fn mark_changed(&mut self, data_info_id: DataInfoId) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        // Bounded by the watched services: each is in `changed` or `postponed` at most once.
        if !std::mem::replace(&mut watched.changed, true) {
            self.changed.push_back(data_info_id);
        } else if !watched.asking.is_empty()
            && let Some(at) = watched.postponed_until.take()
        {
            self.postponed.remove(&(at, data_info_id.clone()));
            self.changed.push_back(data_info_id);
        }
    }

    /// Sends each changed projection to all interested cores, and each unchanged one to the cores
    /// that requested it.
    ///
    /// While the changes of a large list are being merged, a requesting core gets the body that the
    /// others already have, and the next one together with them.
    fn hand_out(
        &mut self,
        now: Instant,
        data_info_id: DataInfoId,
        operators: &MetaState,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        let Some(watched) = self.watched.get_mut(&data_info_id) else {
            return;
        };
        watched.changed = false;
        let Some(view) = &watched.view else {
            return;
        };
        let asking = std::mem::take(&mut watched.asking);
        let rests_until = watched.rests_until.filter(|until| *until > now);
        let (mut encoded_bytes, mut is_behind) = (0, false);
        for (slice, cores) in &watched.interested {
            let held = watched.bodies.get(slice);
            let merged = held.filter(|held| rests_until.is_some() && held.costs_much());
            let newest = view.slice_version(slice);
            let version = merged.map_or(newest, |held| held.version);
            is_behind |= version < newest;
            let is_newer = held.is_none_or(|held| held.version < version);
            let wants = |core: &CoreId| is_newer || asking.contains(&(slice.clone(), *core));
            if !cores.iter().any(wants) {
                continue;
            }
            let cached = held.filter(|body| body.version == version);
            let body = match cached.and_then(|body| body.bytes.clone()) {
                Some(bytes) => bytes,
                None => {
                    let (bytes, made_of) = watched.body_of(slice, version, || {
                        stats.bodies_encoded += 1;
                        view.encode(&data_info_id, slice, self.worlds, operators)
                    });
                    encoded_bytes += made_of;
                    self.cached_bytes += bytes.len();
                    // Bounded by `evict` at the end of the turn.
                    self.cached
                        .push_back((data_info_id.clone(), slice.clone(), version));
                    let body = Body::new(version, bytes.clone(), made_of);
                    let former = watched.bodies.insert(slice.clone(), body);
                    self.cached_bytes -= former.map_or(0, |body| body.len());
                    bytes
                }
            };
            for &core in cores.iter().filter(|core| wants(core)) {
                if let Some(missed) = self.congested.get_mut(&core) {
                    missed.insert((data_info_id.clone(), slice.clone()));
                    continue;
                }
                needs.push(Need::Body {
                    core,
                    data_info_id: data_info_id.clone(),
                    slice: slice.clone(),
                    version,
                    body: body.clone(),
                });
            }
        }
        let pause = self.floor.max(pause_after(encoded_bytes));
        watched.rests_until = rests_until.max((!pause.is_zero()).then(|| now + pause));
        if let Some(until) = watched.rests_until.filter(|_| is_behind) {
            watched.changed = true;
            watched.postponed_until = Some(until);
            self.postponed.insert((until, data_info_id));
        }
    }

    fn evict(&mut self) {
        while self.cached.len() > 1 && self.cached_bytes > self.cached_bytes_max
            || self.cached.len() > limits::BODY_CACHE_ENTRIES_MAX
        {
            let Some((data_info_id, slice, version)) = self.cached.pop_front() else {
                return;
            };
            let Some(watched) = self.watched.get_mut(&data_info_id) else {
                continue;
            };
            if let Some(body) = watched.bodies.get_mut(&slice)
                && body.version == version
            {
                self.cached_bytes -= body.len();
                body.bytes = None;
                watched.forget_unwanted(&slice);
            }
        }
    }

    fn ask_again(&mut self, now: Instant, needs: &mut Vec<Need>) {
        while let Some((at, _)) = self.unanswered.front()
            && *at <= now
        {
            let Some((_, data_info_id)) = self.unanswered.pop_front() else {
                return;
            };
            if let Some(watched) = self.watched.get_mut(&data_info_id)
                && watched.asked_owner
            {
                watched.asked_owner = false;
                self.ask_owner(now, data_info_id, needs);
            }
        }
    }

    fn drop_idle(&mut self, now: Instant, needs: &mut Vec<Need>) {
        while let Some((at, _)) = self.idle.first()
            && (*at <= now || self.idle.len() > limits::IDLE_INTERESTS_MAX)
            && let Some((_, data_info_id)) = self.idle.pop_first()
        {
            let dropped = self.watched.remove(&data_info_id);
            let bodies = dropped.iter().flat_map(|watched| watched.bodies.values());
            self.cached_bytes -= bodies.map(Body::len).sum::<usize>();
            if let Some(view) = dropped.and_then(|watched| watched.view) {
                self.viewed.take(&view.publishers);
            }
            self.roster.remove(&data_info_id);
            needs.push(Need::Tell(ToData::NoInterest { data_info_id }));
        }
    }
}

impl Body {
    fn new(version: DatumVersion, bytes: Bytes, made_of: usize) -> Self {
        Self {
            version,
            bytes: Some(bytes),
            made_of,
        }
    }

    /// Whether the body is cached, and large enough to delay encoding its successor.
    fn costs_much(&self) -> bool {
        self.bytes.is_some() && !pause_after(self.made_of).is_zero()
    }

    fn len(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }
}

/// How long the changes of a list are merged after this many bytes of it were encoded.
fn pause_after(bytes: usize) -> Duration {
    Duration::from_millis((bytes / limits::LIST_BYTES_PER_MS) as u64)
}

/// Cancels an interest that the owner has recorded but this session does not have.
fn tell_no_interest(data_info_id: DataInfoId, needs: &mut Vec<Need>) {
    needs.push(Need::Tell(ToData::NoInterest { data_info_id }));
}

impl Watched {
    /// Builds a body, and returns it with its size before compression. A compressed body reuses the
    /// cached uncompressed one of the same version.
    fn body_of(
        &self,
        slice: &Slice,
        version: DatumVersion,
        encode: impl FnOnce() -> Bytes,
    ) -> (Bytes, usize) {
        let Some(unpacked) = slice.unpacked() else {
            let bytes = encode();
            return (bytes.clone(), bytes.len());
        };
        let told = self.bodies.get(&unpacked);
        let told = told.filter(|body| body.version == version);
        let bytes = told.and_then(|body| body.bytes.clone());
        let bytes = bytes.unwrap_or_else(encode);
        (packed::pack(bytes.clone()), bytes.len())
    }

    /// Removes the entry of a projection that has neither subscribers nor a cached body.
    fn forget_unwanted(&mut self, slice: &Slice) {
        let is_gone = |body: &Body| body.bytes.is_none();
        if !self.interested.contains_key(slice) && self.bodies.get(slice).is_some_and(is_gone) {
            self.bodies.remove(slice);
        }
    }

    fn new() -> Self {
        Self {
            view: None,
            interested: BTreeMap::new(),
            bodies: BTreeMap::new(),
            asking: BTreeSet::new(),
            changed: false,
            rests_until: None,
            postponed_until: None,
            asked_owner: false,
            dropped_at: None,
        }
    }
}
