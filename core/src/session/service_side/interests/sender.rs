//! Decides which version of each list of a changed service the cores get, and encodes it if they need it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rollcall_cluster::resync::VisibleList;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, DataInfoId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::packed;

use super::InterestAction;
use super::body_cache::BodyCache;
use super::candidate::Audience;
use super::encoder::{ListEncoder, ListRules, encode_remote_list};
use super::entries::{ListEntries, Unfinished};
use super::failover::Failover;
use super::pace::Pace;
use super::ref_times::{RefTimes, is_nacos};
use super::view::DatumView;
use super::watched::{CachedBodies, CachedBody, ListRenewal, WatchedService, merge_delay};
use crate::limits;
use crate::query::topic::Projection;
use crate::session::core_message::{BarrierResult, BodyVersions, ToSocket};

/// The topics that each core has missed while its channel was full.
pub(super) type MissedTopics = BTreeMap<CoreId, BTreeSet<(DataInfoId, Projection)>>;

/// Sends the bodies of one service in one turn.
pub(super) struct BodySender<'a> {
    pub(super) now: Instant,
    pub(super) id: &'a DataInfoId,
    pub(super) rules: ListRules<'a>,
    pub(super) is_degraded: &'a dyn Fn(&DataInfoId) -> bool,
    pub(super) holds_nacos_lists: bool,
    pub(super) cache: &'a mut BodyCache,
    pub(super) congested: &'a mut MissedTopics,
    pub(super) stats: &'a mut Stats,
    pub(super) actions: &'a mut Vec<InterestAction>,
    pub(super) outcome: Outcome,
}

/// What is left to do for a service.
#[derive(Default)]
pub(super) struct Outcome {
    /// When the first list is due that is paced or partly encoded.
    pub(super) resumes_at: Option<Instant>,
    /// A list waits for the end of the merge window.
    pub(super) is_merging: bool,
    encoded_bytes: usize,
    has_sent: bool,
}

/// The parts of a watched service that all of its projections share.
struct Lists<'a> {
    view: &'a DatumView,
    failover: Option<&'a Failover>,
    is_overlay: bool,
    renewal: ListRenewal,
    first_read_floor: DatumVersion,
    is_merging: bool,
    waiting: BTreeSet<(Projection, CoreId)>,
    bodies: &'a mut CachedBodies,
    entries: &'a mut Option<Box<ListEntries>>,
    ref_times: &'a mut RefTimes,
}

impl Lists<'_> {
    fn is_waiting(&self, projection: &Projection, core: CoreId) -> bool {
        !self.waiting.is_empty() && self.waiting.contains(&(projection.clone(), core))
    }
}

impl BodySender<'_> {
    /// Sends each changed projection to all interested cores, and each unchanged one to the cores that requested it.
    pub(super) fn send(mut self, watched: &mut WatchedService) -> Outcome {
        watched.is_changed = false;
        let Some(view) = watched.overlay.as_deref().or(watched.view.as_ref()) else {
            return self.outcome;
        };
        let merges_until = watched.merges_until.filter(|&until| until > self.now);
        let mut lists = Lists {
            view,
            failover: watched.failover.as_deref(),
            renewal: watched.renewal,
            is_overlay: watched.overlay.is_some(),
            first_read_floor: watched.first_read_floor,
            is_merging: merges_until.is_some(),
            waiting: std::mem::take(&mut watched.waiting),
            bodies: &mut watched.bodies,
            entries: &mut watched.entries,
            ref_times: &mut watched.ref_times,
        };
        for (projection, cores) in &watched.interested {
            let is_held = self.holds_nacos_lists && is_nacos(projection)
                || lists.failover.is_some_and(|it| it.holds(projection));
            if is_held || self.send_list(&mut lists, projection, cores).is_err() {
                let waiting = cores.iter().filter(|&&core| lists.is_waiting(projection, core));
                watched.waiting.extend(waiting.map(|&core| (projection.clone(), core)));
            }
        }
        if self.outcome.has_sent {
            let mut delay = merge_delay(self.outcome.encoded_bytes);
            if let Some(at) = self.outcome.resumes_at {
                delay = delay.min(at.since(self.now));
            }
            let delay = delay.max(self.rules.options.push_interval_min);
            watched.merges_until = merges_until.max((!delay.is_zero()).then(|| self.now + delay));
        }
        if let Some(at) = watched.noticed_at {
            watched.noticed_at = self.measure_since(at);
        }
        self.outcome
    }

    /// Records the time from a notice to its first body. Returns the start if that is yet to come.
    #[cold]
    fn measure_since(&mut self, noticed_at: Instant) -> Option<Instant> {
        if self.outcome.has_sent {
            let nanos = self.now.0.saturating_sub(noticed_at.0);
            self.stats.push_notice_to_body.record(nanos);
            return None;
        }
        let is_delayed =
            self.holds_nacos_lists || self.outcome.is_merging || self.outcome.resumes_at.is_some();
        is_delayed.then_some(noticed_at)
    }

    fn send_list(
        &mut self,
        lists: &mut Lists<'_>,
        projection: &Projection,
        cores: &BTreeSet<CoreId>,
    ) -> Result<(), Unfinished> {
        let previous = lists.bodies.get(projection);
        let is_requested = cores.iter().any(|&core| lists.is_waiting(projection, core));
        let newest = lists.view.projection_version(projection);
        let (version, released) = match previous {
            Some(body) => self.choose(lists, projection, body, newest, is_requested),
            None => (newest, newest),
        };
        let is_change = previous.is_some_and(|it| it.released() < released);
        let is_newer = is_change || previous.is_none_or(|it| it.version < version);
        let first_list_at = previous.and_then(|it| it.pace.as_deref()).map(|it| it.first_list_at);
        let mut is_long = first_list_at.is_some();
        if is_newer || is_requested {
            let body = match previous.and_then(|it| it.bytes_of(version)) {
                Some(bytes) => bytes,
                None => {
                    let (bytes, plain_bytes) = self.encode(lists, projection, version)?;
                    // Another data center has paced its lists already.
                    is_long |= projection.center().is_none()
                        && self.rules.options.pacing.applies_to(plain_bytes);
                    let mut body = CachedBody::new(version, bytes.clone(), plain_bytes);
                    body.read_floor = lists.first_read_floor;
                    self.cache.insert(self.id, lists.bodies, projection, body);
                    bytes
                }
            };
            self.outcome.has_sent = true;
            let versions = BodyVersions {
                version,
                changed: lists.view.last_change(projection).min(version),
                released: is_long.then_some(released),
                renews_until_ms: lists.renewal.covered_by(version),
                outdated_until: first_list_at
                    .filter(|&at| version < newest && self.now < at)
                    .unwrap_or_default(),
            };
            for &core in
                cores.iter().filter(|&&core| is_newer || lists.is_waiting(projection, core))
            {
                if let Some(missed) = self.congested.get_mut(&core) {
                    missed.insert((self.id.clone(), projection.clone()));
                    continue;
                }
                let message = ToSocket::Body {
                    data_info_id: self.id.clone(),
                    projection: projection.clone(),
                    versions,
                    body: body.clone(),
                };
                self.actions.push(InterestAction::ToSocket(core, message));
            }
        }
        if is_long && let Some(body) = lists.bodies.get_mut(projection) {
            self.update_pace(body, released, is_change, is_newer);
        }
        Ok(())
    }

    /// The version to send after `previous`, and the version that subscribers must have.
    fn choose(
        &mut self,
        lists: &Lists<'_>,
        projection: &Projection,
        previous: &CachedBody,
        newest: DatumVersion,
        is_requested: bool,
    ) -> (DatumVersion, DatumVersion) {
        // While the changes of a large list are being merged, a requesting core gets the body that the others have.
        let version =
            if lists.is_merging && previous.is_expensive() { previous.version } else { newest };
        self.outcome.is_merging |= version < newest;
        // A degraded list shows a change before its client is answered.
        let is_paced = |pace: &&Pace| {
            self.now < pace.until
                && (previous.read_floor..newest).contains(&pace.released)
                && !lists.is_overlay
                && !(self.is_degraded)(self.id)
        };
        let Some(pace) = previous.pace.as_deref().filter(is_paced) else {
            return (version, version);
        };
        let is_first_list_due = pace.first_list_at <= self.now;
        self.resume_at(if is_first_list_due { pace.until } else { pace.first_list_at });
        // A first push is the only lookup that Bolt has. Other clients name the version that they need in a read.
        let is_bolt = *projection != Projection::Json && !is_nacos(projection);
        let is_looked_up =
            is_requested && (is_bolt && is_first_list_due || previous.bytes.is_none());
        let is_wanted = is_looked_up || pace.is_wanted(self.now, previous.version, version);
        (if is_wanted { version } else { previous.version }, pace.released)
    }

    fn update_pace(
        &mut self,
        body: &mut CachedBody,
        released: DatumVersion,
        is_change: bool,
        is_newer: bool,
    ) {
        let pacing = self.rules.options.pacing;
        let pace = body.pace.get_or_insert_with(|| Box::new(Pace::new(released)));
        for read in
            pace.take_reads(|it| it.floor <= body.version && !self.congested.contains_key(&it.core))
        {
            let message =
                ToSocket::BarrierPassed { number: read.number, result: BarrierResult::ListReady };
            self.actions.push(InterestAction::ToSocket(read.core, message));
        }
        pace.released = released;
        if is_change {
            pace.until = self.now + pacing.interval;
            if !pacing.applies_to(body.uncompressed_bytes) {
                body.pace = None;
            }
        } else if is_newer {
            pace.first_list_at = pace.until.min(self.now + limits::FIRST_LIST_INTERVAL);
        }
    }

    /// Builds a body, and returns it with its size before compression. A compressed body reuses the cached
    /// uncompressed one of the same version.
    fn encode(
        &mut self,
        lists: &mut Lists<'_>,
        projection: &Projection,
        version: DatumVersion,
    ) -> Result<(Bytes, usize), Unfinished> {
        let uncompressed = projection.uncompressed();
        let cached =
            uncompressed.as_ref().and_then(|(it, _)| lists.bodies.get(it)?.bytes_of(version));
        let substitute = lists.failover.and_then(|it| it.substitute(Audience::of(projection)?));
        let bytes = match (cached, substitute) {
            (Some(bytes), _) => bytes,
            (None, Some(substitute)) => {
                let list = VisibleList {
                    data_info_id: self.id.clone(),
                    version: lists.view.version,
                    publishers: substitute.publishers.clone(),
                };
                encode_remote_list(self.rules, &list, projection, self.stats)
            }
            (None, None) => {
                let before = lists.entries.as_ref().map_or(0, |it| it.bytes());
                let encoded = ListEncoder::new(self.rules, self.id).encode(
                    lists.view,
                    projection,
                    lists.entries,
                    self.stats,
                );
                if let Ok(body) = &encoded
                    && !self.keeps_entries(lists, projection, body.len())
                {
                    lists.entries.take_if(|it| it.is_finished());
                }
                self.cache.resize(before, lists.entries.as_ref().map_or(0, |it| it.bytes()));
                let encoded = encoded.inspect_err(|_| self.resume_at(self.now))?;
                self.stats.bodies_encoded += 1;
                Bytes::from(encoded)
            }
        };
        let plain_bytes = bytes.len();
        lists.ref_times.on_encoded(projection, version);
        self.outcome.encoded_bytes += plain_bytes;
        Ok(match uncompressed {
            Some((_, format)) => (packed::compress(bytes, format), plain_bytes),
            None => (bytes, plain_bytes),
        })
    }

    /// Whether the next encoding is likely to need the entries. Most short lists never change.
    fn keeps_entries(&self, lists: &Lists<'_>, encoded: &Projection, bytes: usize) -> bool {
        let is_json = |it: &Projection| is_nacos(it) || *it == Projection::Json;
        lists.entries.is_some()
            && (!lists.bodies.is_empty() || bytes >= self.rules.options.pacing.bytes_min)
            && (lists.bodies.keys().chain([encoded]).any(is_json)
                || ListEncoder::new(self.rules, self.id).is_edited(lists.view))
    }

    fn resume_at(&mut self, at: Instant) {
        self.outcome.resumes_at = Some(self.outcome.resumes_at.map_or(at, |it| it.min(at)));
    }
}
