//! Decides whether the Nacos and JSON consumers of one service get the instances of another data center.
//!
//! The decision is made before each encoding, so the version that removes the last local instance already has
//! the remote ones. All versions come from the local owner, which keeps them in order on every node. If the
//! lists change without a local change, the owner is asked for a higher version.
//!
//! ```text
//! Local    a local instance is available, or the local list may be incomplete
//! Held     none is available, and a center has yet to answer; no list is sent
//! Unseen   none is available, and the list of a center is missing; the other nodes are asked, and no list is sent
//! Remote   consumers get the list of the first center that has an available instance
//! Nowhere  no center has one
//! ```

use std::sync::Arc;

use rollcall_meta_core::overrides::{effective_instances, listed_instances};
use rollcall_protocol::instance_text::{Edits, InstanceAddress, available};
use rollcall_protocol::machine::{Instant, earliest};
use rollcall_protocol::model::boxes::BoxEdit;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use super::candidate::{Audience, Candidate, CenterNews, Shortage};
use super::encoder::ListRules;
use super::view::DatumView;
use crate::limits;
use crate::query::topic::Projection;

/// The metadata key under which a remote instance names its data center.
const CENTER_KEY: &str = "rollcall.center";

/// A remote list that consumers get.
#[derive(Clone, Debug)]
pub(in crate::session::service_side) struct Substitute {
    pub(in crate::session::service_side) center: Name,
    /// The list as the center has sent it.
    received: Vec<Arc<Publisher>>,
    /// The same with the name of the center in each instance.
    pub(in crate::session::service_side) publishers: Vec<Arc<Publisher>>,
}

enum Route {
    /// A local instance is available, or may be.
    Local,
    /// No center has one, so consumers get the local list.
    Nowhere,
    Held,
    Unseen,
    /// The index of the candidate.
    Remote(usize),
}

/// What consumers get in place of a list from the time when pushes were stopped.
pub(in crate::session::service_side) enum StandIn {
    Remote(Vec<Arc<Publisher>>),
    /// No center has an available instance.
    Nothing,
    NotKnownYet,
}

/// The search for missing remote lists among the other nodes.
#[derive(Clone, Copy, Debug)]
struct Search {
    began_at: Instant,
    asks_at: Instant,
}

/// The times that limit the waits of a service.
#[derive(Clone, Copy, Debug)]
pub(in crate::session::service_side) struct FailoverWaits {
    /// When the other centers were asked.
    pub(in crate::session::service_side) asked_at: Instant,
    /// The end of the wait for the providers of an unknown service, after a start without a journal.
    pub(in crate::session::service_side) providers_until: Instant,
}

/// What a decision requires.
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The lists have changed, and the local version has not.
    pub(super) needs_version: bool,
    /// The center in use has changed.
    pub(super) has_switched: bool,
    /// When a wait ends that has affected it.
    pub(super) repeats_at: Option<Instant>,
    /// The centers whose lists the other nodes must be asked for.
    pub(super) sought: Vec<Name>,
}

/// What one audience gets.
#[derive(Debug, Default)]
struct Served {
    substitute: Option<Substitute>,
    is_held: bool,
    /// Until the first decision with current lists, an earlier process may have served other
    /// instances under the same version.
    is_settled: bool,
    had_instances: bool,
}

/// The failover of one watched service.
#[derive(Debug)]
pub(super) struct Failover {
    /// In the order of preference.
    candidates: Vec<Candidate>,
    waits: FailoverWaits,
    /// By audience. `None` until it has had a consumer.
    served: [Option<Served>; 2],
    /// The owner was asked for a version above this one, and lists wait for it until this time.
    outdated: Option<(DatumVersion, Instant)>,
    /// The version of the last local change, at the previous decision.
    decided_at: Option<DatumVersion>,
    search: Option<Search>,
}

impl Failover {
    pub(super) fn new(waits: FailoverWaits) -> Self {
        Self {
            candidates: Vec::new(),
            waits,
            served: [None, None],
            outdated: None,
            decided_at: None,
            search: None,
        }
    }

    pub(super) fn centers(&self) -> impl Iterator<Item = &Name> {
        self.candidates.iter().map(|it| &it.center)
    }

    /// Sets the candidates. Those that stay keep their lists.
    pub(super) fn set_centers(&mut self, centers: &[Name], waits: FailoverWaits) {
        let mut previous = std::mem::take(&mut self.candidates);
        for center in centers {
            let candidate = match previous.iter().position(|it| it.center == *center) {
                Some(at) => previous.swap_remove(at),
                None => {
                    self.waits.asked_at = waits.asked_at;
                    Candidate::new(Name::clone(center))
                }
            };
            self.candidates.push(candidate);
        }
    }

    /// Returns false if the center is not a candidate.
    pub(super) fn on_news(&mut self, center: &Name, news: CenterNews<'_>) -> bool {
        let candidate = self.candidates.iter_mut().find(|it| it.center == *center);
        candidate.map(|it| it.on_news(news)).is_some()
    }

    /// Whether no center is selected or in use any more.
    pub(super) fn is_unused(&self) -> bool {
        self.candidates.is_empty() && self.in_use().is_none()
    }

    pub(super) fn substitute(&self, audience: Audience) -> Option<&Substitute> {
        self.served[audience as usize].as_ref()?.substitute.as_ref()
    }

    /// The remote list that any consumers get.
    pub(super) fn in_use(&self) -> Option<&Substitute> {
        Audience::ALL.into_iter().find_map(|it| self.substitute(it))
    }

    /// Whether consumers get a list that cannot be requested again at present.
    pub(super) fn serves_last_known(&self) -> bool {
        let center = self.in_use().map(|it| &it.center);
        let used = self.candidates.iter().find(|it| Some(&it.center) == center);
        used.and_then(|it| it.list.as_ref()).is_some_and(|it| !it.is_current)
    }

    pub(super) fn holds(&self, projection: &Projection) -> bool {
        let served = Audience::of(projection).and_then(|it| self.served[it as usize].as_ref());
        served.is_some_and(|it| it.is_held)
    }

    /// Notes that a projection has consumers.
    pub(super) fn serve(&mut self, projection: &Projection) {
        if let Some(audience) = Audience::of(projection) {
            self.served[audience as usize].get_or_insert_default();
        }
    }

    /// The memory that the remote lists take.
    pub(super) fn bytes(&self) -> usize {
        let lists = self.candidates.iter().filter_map(|it| it.list.as_ref());
        let received =
            lists.flat_map(|it| it.nacos_publishers.iter().flatten().chain(&it.publishers));
        let labelled = Audience::ALL.into_iter().filter_map(|it| self.substitute(it));
        let publishers = received.chain(labelled.flat_map(|it| &it.publishers));
        size_of::<Self>() + publishers.map(|it| it.weight()).sum::<usize>()
    }

    /// Decides which lists go with this local one.
    #[cold]
    pub(super) fn decide(
        &mut self,
        now: Instant,
        local: &DatumView,
        check: AvailabilityCheck<'_>,
    ) -> Decision {
        let center_before = self.in_use().map(|it| Name::clone(&it.center));
        let changed_at = local.last_change(&Projection::Json);
        let is_new_version = self.decided_at.replace(changed_at).is_some_and(|it| it < changed_at);
        // Consumers ignore the empty list of an unknown service. Any other may replace a remote one.
        let is_unknown = local.version == DatumVersion::UNKNOWN;
        let awaits_providers = is_unknown && now < self.waits.providers_until;
        let waits_until = self.waits_until(is_unknown);
        let searched_at =
            self.search.map_or(now, |it| it.began_at) + limits::FAILOVER_SEARCH_TIMEOUT;
        self.outdated.take_if(|(version, _)| *version < local.version);
        let (mut decision, mut lacks_instances) = (Decision::default(), false);
        for audience in Audience::ALL {
            let Some(mut served) = self.served[audience as usize].take() else {
                continue;
            };
            let route = if local.is_partial || awaits_providers {
                Route::Local
            } else if check.has_local(local.publishers.iter(), audience) {
                served.had_instances = true;
                Route::Local
            } else {
                let shortage = Shortage {
                    audience,
                    is_unknown,
                    may_wait: now < waits_until && served.substitute.is_none(),
                    has_searched: searched_at <= now,
                    had_instances: served.had_instances,
                };
                self.choose_center(shortage, check)
            };
            lacks_instances |= !matches!(route, Route::Local | Route::Remote(_));
            if self.take_route(&mut served, audience, &route, is_unknown) && !is_new_version {
                decision.needs_version = true;
                self.outdated.get_or_insert((local.version, now + limits::FAILOVER_ANSWER_TIMEOUT));
            }
            let held_until = match route {
                Route::Local => None,
                Route::Held => Some(waits_until),
                Route::Unseen => {
                    [searched_at, waits_until].into_iter().filter(|it| now < *it).min()
                }
                // A consumer may hold other instances under the present version.
                Route::Nowhere | Route::Remote(_) => {
                    self.outdated.map(|(_, until)| until).filter(|it| now < *it)
                }
            };
            served.is_held = held_until.is_some() || matches!(route, Route::Unseen);
            decision.repeats_at = earliest([decision.repeats_at, held_until]);
            self.served[audience as usize] = Some(served);
        }
        if awaits_providers {
            decision.repeats_at = Some(self.waits.providers_until);
        }
        if lacks_instances && self.candidates.iter().any(|it| it.is_sought(is_unknown)) {
            self.continue_search(now, is_unknown, &mut decision);
        } else {
            self.search = None;
        }
        decision.has_switched = self.in_use().map(|it| &it.center) != center_before.as_ref();
        decision
    }

    /// The remote instances for a list of this version that has no available local one.
    pub(super) fn stand_in(
        &self,
        now: Instant,
        version: DatumVersion,
        audience: Audience,
        check: AvailabilityCheck<'_>,
    ) -> StandIn {
        let is_unknown = version == DatumVersion::UNKNOWN;
        let shortage = Shortage {
            audience,
            is_unknown,
            may_wait: now < self.waits_until(is_unknown),
            has_searched: true,
            had_instances: false,
        };
        match self.choose_center(shortage, check) {
            Route::Held | Route::Unseen => StandIn::NotKnownYet,
            Route::Local | Route::Nowhere => StandIn::Nothing,
            Route::Remote(index) => {
                let Candidate { center, list, .. } = &self.candidates[index];
                let received = list.iter().flat_map(|it| it.for_audience(audience));
                StandIn::Remote(received.map(|it| Arc::new(labelled(it, center))).collect())
            }
        }
    }

    /// When the first answer of a center is overdue.
    fn waits_until(&self, is_unknown: bool) -> Instant {
        self.waits.asked_at
            + if is_unknown {
                limits::FAILOVER_ANSWER_TIMEOUT
            } else {
                limits::FAILOVER_KNOWN_ANSWER_TIMEOUT
            }
    }

    /// Asks the other nodes for the missing lists, if that is due.
    fn continue_search(&mut self, now: Instant, is_unknown: bool, decision: &mut Decision) {
        let (min, max) =
            (limits::FAILOVER_SEARCH_INTERVAL_MIN, limits::FAILOVER_SEARCH_INTERVAL_MAX);
        let sought = self.candidates.iter().filter(|it| it.is_sought(is_unknown));
        let search = self.search.get_or_insert(Search { began_at: now, asks_at: now });
        let mut due_at = search.asks_at;
        if sought.clone().all(Candidate::is_awaited) {
            due_at = due_at.max(self.waits.asked_at + min);
        }
        if due_at <= now {
            decision.sought = sought.map(|it| Name::clone(&it.center)).collect();
            due_at = now + now.since(search.began_at).clamp(min, max);
            search.asks_at = due_at;
        }
        decision.repeats_at = earliest([decision.repeats_at, Some(due_at)]);
    }

    /// A current list is preferred to a last known one, whose center may be gone with its providers.
    fn choose_center(&self, shortage: Shortage, check: AvailabilityCheck<'_>) -> Route {
        let (mut last_known, mut otherwise) = (None, Route::Nowhere);
        for (index, candidate) in self.candidates.iter().enumerate() {
            match &candidate.list {
                None if shortage.may_wait && candidate.is_awaited() => return Route::Held,
                None if !candidate.counts_as_empty(shortage) => otherwise = Route::Unseen,
                Some(list)
                    if check.has_any(
                        list.for_audience(shortage.audience).iter(),
                        shortage.audience,
                    ) =>
                {
                    if list.is_current {
                        return Route::Remote(index);
                    }
                    last_known.get_or_insert(index);
                }
                _ => {}
            }
        }
        last_known.map_or(otherwise, Route::Remote)
    }

    /// Returns whether the audience may get other instances than before.
    fn take_route(
        &self,
        served: &mut Served,
        audience: Audience,
        route: &Route,
        is_unknown: bool,
    ) -> bool {
        match *route {
            Route::Held | Route::Unseen => false,
            Route::Local => {
                served.is_settled |= !is_unknown;
                served.substitute.take().is_some()
            }
            Route::Nowhere => {
                let mut lists = self.candidates.iter().map(|it| it.list.as_ref());
                let is_certain = lists.all(|it| it.is_some_and(|it| it.is_current));
                let is_first = is_certain && !std::mem::replace(&mut served.is_settled, true);
                served.substitute.take().is_some() || is_first && !is_unknown
            }
            Route::Remote(index) => {
                (served.is_settled, served.had_instances) = (true, true);
                let Candidate { center, list, .. } = &self.candidates[index];
                let received = list.as_ref().map_or(&[][..], |it| it.for_audience(audience));
                Substitute::update(&mut served.substitute, center, received)
            }
        }
    }
}

impl Substitute {
    /// Returns whether the content has changed. A version alone must not count: each renewal here is
    /// pushed to the other site, which may fail over too.
    fn update(held: &mut Option<Self>, center: &Name, received: &[Arc<Publisher>]) -> bool {
        let is_same = |(one, other): (&Arc<Publisher>, &Arc<Publisher>)| {
            Arc::ptr_eq(one, other) || one.zone == other.zone && one.boxes == other.boxes
        };
        if let Some(held) = held.as_mut().filter(|it| it.center == *center)
            && held.received.len() == received.len()
            && held.received.iter().zip(received).all(is_same)
        {
            held.received.clone_from_slice(received);
            return false;
        }
        let publishers = received.iter().map(|it| Arc::new(labelled(it, center))).collect();
        *held = Some(Self { center: Name::clone(center), received: received.to_vec(), publishers });
        true
    }
}

/// Adds the name of the center to the metadata of each instance. Other values stay as they are.
fn labelled(publisher: &Publisher, center: &str) -> Publisher {
    let metadata = [(CENTER_KEY.to_owned(), Some(center.to_owned()))].into();
    let edits = Edits { metadata, ..Edits::default() };
    let boxes = publisher.boxes.edited(|text| {
        let edited = InstanceAddress::of_text(&text.to_string_lossy())
            .and_then(|_| edits.apply(&Vec::from_iter(text.utf16()), true));
        edited.map_or(BoxEdit::Keep, BoxEdit::Replace)
    });
    publisher.with_boxes(boxes.unwrap_or_else(|| publisher.boxes.clone()))
}

/// Finds out whether a list has an instance that is healthy and enabled, after the local overrides.
#[derive(Clone, Copy)]
pub(in crate::session::service_side) struct AvailabilityCheck<'a> {
    pub(in crate::session::service_side) service: &'a DataInfoId,
    pub(in crate::session::service_side) rules: ListRules<'a>,
}

impl AvailabilityCheck<'_> {
    pub(in crate::session::service_side) fn has_local<'p>(
        self,
        publishers: impl Iterator<Item = &'p Arc<Publisher>>,
        audience: Audience,
    ) -> bool {
        let (visibility, is_nacos) = (self.rules.options.visibility, audience == Audience::Nacos);
        self.has_any(
            publishers.filter(|it| visibility.is_visible(&it.register_id, is_nacos)),
            audience,
        )
    }

    fn has_any<'p>(
        self,
        mut publishers: impl Iterator<Item = &'p Arc<Publisher>>,
        audience: Audience,
    ) -> bool {
        if audience == Audience::Json {
            return publishers.any(|it| self.has_value(it));
        }
        // Nacos clients see only the newest registration of an address. With many usable ones,
        // not all are replaced, and the rest of a long list need not be read.
        let (mut instances, mut usable) = (Vec::new(), 0);
        for it in publishers.flat_map(|it| effective_instances(self.rules.meta, self.service, it)) {
            usable += usize::from(it.instance.healthy && it.instance.enabled);
            if usable > limits::FAILOVER_INSTANCES_COMPARED_MAX {
                return true;
            }
            instances.push(it);
        }
        listed_instances(instances).iter().any(|it| it.instance.healthy && it.instance.enabled)
    }

    /// Whether a publisher leaves any value in a JSON list, apart from the protect threshold.
    fn has_value(self, publisher: &Arc<Publisher>) -> bool {
        let overrides = self.rules.overrides.and_then(|it| it.of(self.service));
        let one = std::slice::from_ref(publisher);
        let overridden = overrides.and_then(|it| it.apply(one, false, usize::MAX)?.pop());
        let publisher = overridden.as_deref().unwrap_or(publisher);
        let remaining = available(publisher, false);
        remaining.as_ref().unwrap_or(publisher).boxes.texts().flatten().next().is_some()
    }
}
