//! Degraded mode: how an isolated node serves the slots whose owner cannot answer.
//!
//! Subscribers get an *overlay*: the last known list with the changes of this node's clients. The
//! view underneath stays the owner's list, so no owner ever adopts a degraded one.
//!
//! ```text
//! slot is degraded:   the overlay is rebuilt after each change, and clients are answered
//! slot has healed:    the overlay is frozen, and changes wait for the owner as usual
//! owner caught up:    its list has a higher version and the local changes; the overlay ends
//! ```
//!
//! Without any copy of a list, the node sends nothing until it has a provider. The node's listings include its own
//! clients' registrations, and can still show those removed since the isolation.

mod leases;
mod list;
mod slots;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{OwnerLimit, ToData, Token};
use rollcall_cluster::lease::{LeaseAction, LeaseOutcome, LeaseResponse, SentCall};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::model::version::{DatumVersion, DegradedIssuer};
use rollcall_protocol::refusal::RefusalKind;

use super::interests::{InterestAction, Interests};
use super::registrations::{RegistrationAction, SessionRegistrations};
use crate::data::Data;
use crate::limits;
use crate::session::identity::SessionIdentity;
pub(super) use leases::LocalCall;
use leases::LocalLeases;
use list::{DegradedList, ListSource, look_the_same};
use slots::{DegradedSlots, SlotChanges};

/// The degraded services whose home is this core. It is empty in a healthy cluster.
#[derive(Debug, Default)]
pub(super) struct DegradedMode {
    pub(super) slots: DegradedSlots,
    /// The services of degraded slots that are watched or have changed, and the services that
    /// still have an overlay.
    services: BTreeMap<DataInfoId, DegradedService>,
    /// The services to refresh, each listed once.
    due: BTreeSet<(Instant, DataInfoId)>,
    next_scan: Instant,
    /// The services for which other nodes must be asked for their copies.
    pub(super) wanted_copies: Vec<(DataInfoId, WantedCopy)>,
    /// When each wait for a newer copy ends, in order.
    copy_deadlines: VecDeque<(Instant, DataInfoId)>,
    /// The held writes of leases that the lists show, or have left out because of this limit.
    pub(super) visible_leases: Vec<(Token, Option<OwnerLimit>)>,
    /// The memory of all held writes at the last scan, and of those since.
    pub(super) held_bytes: usize,
    /// Since when this node is known to be the only session node that runs.
    alone_since: Option<Instant>,
}

/// Why other nodes are asked for their copies of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WantedCopy {
    /// This node has no list.
    Missing,
    /// No copy has arrived since the first request.
    StillMissing,
    /// This node has a list, but may have missed changes before its owner became unreachable.
    Newer,
}

/// Whether the last known list has been compared with the copy of another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Comparison {
    #[default]
    Due,
    /// The copies are requested. No list is built meanwhile, and so no client is answered.
    Waiting,
    /// A copy has arrived, or the wait has timed out.
    Done,
}

#[derive(Debug, Default)]
pub(super) struct DegradedService {
    list: DegradedList,
    pub(super) leases: LocalLeases,
    /// The changes whose clients are answered after the next rebuild.
    waiting: Vec<Token>,
    is_scheduled: bool,
    /// Changes are merged until this time.
    merges_until: Instant,
    /// The overlay has differed from the last known list, so its versions follow the clock.
    is_edited: bool,
    /// The overlay needs a new version even if its content is unchanged.
    needs_renewal: bool,
    /// The last rebuild was not shown, because the node had just restarted or was waiting for a copy.
    is_withheld: bool,
    /// When other nodes were first asked for their copies. The request is repeated until one arrives.
    asked_at: Option<Instant>,
    comparison: Comparison,
    /// When the owner first answered with a version above the overlay's.
    answered_at: Option<Instant>,
}

/// Borrows what degraded mode reads and changes, for one round of timeouts.
pub(super) struct DegradedHandler<'a> {
    pub(super) now: Now,
    pub(super) mode: &'a mut DegradedMode,
    pub(super) identity: &'a SessionIdentity,
    pub(super) shard: &'a Data,
    pub(super) registrations: &'a mut SessionRegistrations,
    pub(super) interests: &'a mut Interests,
    pub(super) registration_actions: &'a mut Vec<RegistrationAction>,
    pub(super) interest_actions: &'a mut Vec<InterestAction>,
    pub(super) is_cut_off: bool,
}

impl DegradedMode {
    /// The number of watched services that are not served from their owner's current list.
    pub(super) fn served_count(&self, interests: &Interests) -> usize {
        let services = self.services.keys();
        services.filter(|id| interests.is_watched(id)).count()
    }

    /// Starts to serve the slots that have become degraded.
    pub(super) fn update_slots(
        &mut self,
        identity: &SessionIdentity,
        registrations: &mut SessionRegistrations,
        interests: &Interests,
    ) -> SlotChanges {
        let SlotChanges { degraded, healed } = self.slots.update(identity);
        if self.slots.unreachable.is_empty() {
            self.alone_since = None;
        }
        if degraded.is_empty() {
            return SlotChanges { degraded, healed };
        }
        for &slot in &degraded {
            for id in interests.services_within(identity.slot_count().hashes(slot)) {
                self.schedule(id);
            }
        }
        // The changes since the owner fell silent. They are only recorded, not sent.
        let mut changes = Vec::new();
        registrations.resend_unconfirmed(|id| degraded.contains(&identity.slot(id)), &mut changes);
        for change in changes {
            if let RegistrationAction::ToOwner(message) = change {
                self.on_request(&message);
            }
        }
        SlotChanges { degraded, healed }
    }

    /// Holds a write of a lease until the next rebuild, and continues with its outcome. Any other call ends at once.
    pub(super) fn on_lease_call(
        &mut self,
        now: Now,
        local: LocalCall<'_>,
    ) -> ControlFlow<LeaseOutcome, LeaseOutcome> {
        let (call, bytes) = (local.call, limits::LEASE_BYTES + local.call.text_bytes());
        let is_full = call.action != LeaseAction::Heartbeat(None)
            && self.held_bytes + bytes > limits::LEASE_HELD_BYTES_MAX;
        if is_full
            && !self.services.get(&call.service).is_some_and(|it| it.leases.has_room_for(call))
            || matches!(call.action, LeaseAction::Retime(_))
        {
            let reason = "this node is isolated, and cannot take this change; use another node";
            return ControlFlow::Break(LeaseOutcome::refused(RefusalKind::Unavailable, reason));
        }
        let service = self.schedule(&call.service);
        let list = local.list.or(service.list.base());
        let outcome = service.leases.hold(now, LocalCall { list, ..local })?;
        self.held_bytes += bytes;
        ControlFlow::Continue(outcome)
    }

    /// Takes an owner's response. Returns the held write that it concerns, if that must be sent again.
    pub(super) fn on_decided(
        &mut self,
        now: Instant,
        token: Token,
        response: &LeaseResponse,
    ) -> Option<(Token, SentCall)> {
        let service = &response.held.as_ref()?.call.service;
        self.services.get(service)?;
        self.schedule(service).leases.on_decided(now, token, response)
    }

    pub(super) fn on_stall(&mut self, length: Duration) {
        self.services.values_mut().for_each(|it| it.leases.on_stall(length));
    }

    /// The writes of leases that this node has answered alone.
    pub(super) fn held_writes(&self, now: Instant) -> impl Iterator<Item = (Token, SentCall)> {
        self.services.values().flat_map(move |it| it.leases.held(now))
    }

    /// The claims of the registrations among those.
    pub(super) fn held_claims(&self) -> impl Iterator<Item = (&DataInfoId, &Arc<Publisher>)> {
        self.services.iter().flat_map(|(id, it)| it.leases.held_claims().map(move |it| (id, it)))
    }

    /// Records a message to the owner of a degraded slot.
    pub(super) fn on_request(&mut self, message: &ToData) {
        let id = message.data_info_id();
        match message {
            ToData::Put { publisher, token, .. } => {
                let service = self.schedule(id);
                service.list.on_registered(publisher);
                service.waiting.push(*token);
            }
            ToData::Remove { register_id, removal, token, .. } => {
                let service = self.schedule(id);
                service.list.on_removed(register_id, removal);
                service.waiting.push(*token);
            }
            ToData::Interest { .. } => {
                self.schedule(id);
            }
            ToData::NoInterest { .. }
            | ToData::Version { .. }
            | ToData::Batch { .. }
            | ToData::Lease { .. }
            | ToData::CheckCopy { .. } => {}
        }
    }

    /// Has the client of a change answered once the list of its service is rebuilt.
    pub(super) fn answer_when_visible(&mut self, id: &DataInfoId, token: Token) {
        // Bounded by the changes of one merge interval, and by the requests that wait.
        self.schedule(id).waiting.push(token);
    }

    /// Offers another node's copy as the last known list.
    pub(super) fn on_copy(&mut self, id: &DataInfoId, version: DatumVersion, copy: &Publishers) {
        let service = self.schedule(id);
        service.list.offer(ListSource::View, version, copy);
        service.comparison = Comparison::Done;
    }

    /// Notes that an owner sent something about a service.
    pub(super) fn on_owner_message(&mut self, id: &DataInfoId) {
        if self.services.contains_key(id) {
            self.schedule(id);
        }
    }

    /// Gives an overlay a new version, if it has local changes. Otherwise a list that a new
    /// subscriber holds from another node is at least as good.
    pub(super) fn renew(&mut self, id: &DataInfoId) {
        if self.services.get(id).is_some_and(|it| it.is_edited) {
            self.refresh(id);
        }
    }

    /// Gives the list of a service a new version, even if its publishers are the same.
    pub(super) fn refresh(&mut self, id: &DataInfoId) {
        self.schedule(id).needs_renewal = true;
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.services.is_empty() {
            return None;
        }
        let due = self.due.first().map(|&(at, _)| at);
        let copy_deadline = self.copy_deadlines.front().map(|&(at, _)| at);
        [due, copy_deadline, Some(self.next_scan)].into_iter().flatten().min()
    }

    /// Ends the waits for newer copies that have timed out.
    fn end_overdue_comparisons(&mut self, now: Instant) {
        while self.copy_deadlines.front().is_some_and(|&(at, _)| at <= now)
            && let Some((_, id)) = self.copy_deadlines.pop_front()
        {
            if self.services.get(&id).is_some_and(|it| it.comparison == Comparison::Waiting) {
                self.schedule(&id).comparison = Comparison::Done;
            }
        }
    }

    pub(super) fn schedule(&mut self, id: &DataInfoId) -> &mut DegradedService {
        // Bounded by the services that are watched, were changed since the last scan, or have a
        // history, which the known lists bound.
        let service = self.services.entry(id.clone()).or_default();
        if !std::mem::replace(&mut service.is_scheduled, true) {
            self.due.insert((service.merges_until, id.clone()));
        }
        service
    }
}

impl DegradedHandler<'_> {
    pub(super) fn handle_timeout(&mut self) {
        let now = self.now.monotonic;
        if self.mode.next_scan <= now {
            self.mode.next_scan = now + limits::DEGRADED_SCAN_INTERVAL;
            self.scan();
        }
        self.mode.end_overdue_comparisons(now);
        let mut work = 0;
        while work < limits::DEGRADED_PUBLISHERS_PER_TURN
            && self.mode.due.first().is_some_and(|&(at, _)| at <= now)
            && let Some((_, id)) = self.mode.due.pop_first()
            && let Some(mut service) = self.mode.services.remove(&id)
        {
            let is_needed = match self.mode.slots.issuer(&id, self.identity, self.shard.is_frozen())
            {
                Some(issuer) => {
                    self.rebuild(&id, &mut service, issuer);
                    true
                }
                None => {
                    !self.try_end(&id, &mut service) || service.leases.held(now).next().is_some()
                }
            };
            work += 1 + service.list.len() + self.registrations.count_of(&id);
            if is_needed {
                service.is_scheduled = false;
                self.mode.services.insert(id, service);
            } else if self.mode.services.is_empty() {
                self.mode.held_bytes = 0;
            }
        }
    }

    /// Finds the work that no event announces: the shard's copy has changed, a slot has healed, or
    /// a service is not needed any more.
    fn scan(&mut self) {
        let may_show = !self.are_lists_withheld();
        let now = self.now.monotonic;
        let held = self.mode.held_writes(now);
        self.mode.held_bytes = held.map(|(_, it)| limits::LEASE_BYTES + it.call.text_bytes()).sum();
        let DegradedMode { slots, services, alone_since, .. } = &mut *self.mode;
        let is_alone = !self.is_cut_off && slots.is_only_session(self.identity.me.node);
        *alone_since = is_alone.then(|| alone_since.unwrap_or(now));
        let mut changed = Vec::new();
        services.retain(|id, service| {
            let is_watched = self.interests.is_watched(id);
            let copy = self
                .shard
                .datum(id)
                .map(|it| it.version())
                .filter(|&it| is_watched && it > DatumVersion::UNKNOWN);
            let timed_since = alone_since.filter(|_| slots.contains(id));
            let is_due = timed_since.is_some_and(|since| service.leases.expire(now, since))
                || service.is_withheld && may_show
                || service.asked_at.is_some();
            if !slots.contains(id) || is_due || copy > service.list.base_version() {
                changed.push(id.clone());
                return true;
            }
            is_watched
                || service.is_scheduled
                || service.comparison == Comparison::Waiting
                || service.list.has_history()
                || !service.leases.is_empty()
        });
        for id in changed {
            self.mode.schedule(&id);
        }
    }

    fn are_lists_withheld(&self) -> bool {
        Some(self.now.monotonic) < self.shard.withheld_until()
    }

    /// Applies the local changes to the last known list, shows it, and answers the clients.
    fn rebuild(&mut self, id: &DataInfoId, service: &mut DegradedService, issuer: DegradedIssuer) {
        self.update_base(id, &mut service.list);
        if self.awaits_newer_copy(id, service) {
            return;
        }
        service.leases.on_base(service.list.base_version().unwrap_or(DatumVersion::UNKNOWN));
        let mut merged = self.merge(id, service);
        let send = |request| self.registration_actions.push(RegistrationAction::ToOwner(request));
        let decided = service.leases.take_waiting(self.now.monotonic, &merged.omitted, send);
        if decided.iter().any(|(_, has_room)| !has_room) {
            merged = self.merge(id, service);
        }
        let limit = OwnerLimit::List { bytes_max: self.shard.list_bytes_max() };
        let answers = decided.into_iter().map(|(token, ok)| (token, (!ok).then_some(limit)));
        self.mode.visible_leases.extend(answers);
        for token in std::mem::take(&mut service.waiting) {
            self.registrations.answer_unless(token, &merged.omitted, self.registration_actions);
        }
        service.answered_at = None;
        service.merges_until = self.now.monotonic + list::merge_interval(&merged.publishers);
        service.is_withheld = self.are_lists_withheld() || self.awaits_copy(id, service);
        if self.interests.is_watched(id) && !service.is_withheld {
            self.show(id, service, merged.publishers, issuer);
        }
    }

    fn merge(&self, id: &DataInfoId, service: &mut DegradedService) -> list::MergedList {
        let mut claims = self.shard.persistent_updates(id, service.list.base());
        claims.extend(self.registrations.listable(id).cloned());
        service.list.merge(claims, &service.leases, self.identity, id, self.shard.list_bytes_max())
    }

    /// Asks once for the copies of a watched list that this node has. Returns whether it waits for them.
    fn awaits_newer_copy(&mut self, id: &DataInfoId, service: &mut DegradedService) -> bool {
        if service.comparison == Comparison::Due
            && service.list.base().is_some()
            && self.interests.is_watched(id)
            && self.mode.slots.reaches_copy(id, self.identity)
        {
            service.comparison = Comparison::Waiting;
            self.mode.wanted_copies.push((id.clone(), WantedCopy::Newer));
            let deadline = self.now.monotonic + limits::DEGRADED_COPY_TIMEOUT;
            // Bounded by the watched services: each waits once while its slot is degraded.
            self.mode.copy_deadlines.push_back((deadline, id.clone()));
        }
        service.comparison == Comparison::Waiting
    }

    /// Asks for the copies of a watched list that this node lacks. Returns whether one may still arrive.
    fn awaits_copy(&mut self, id: &DataInfoId, service: &mut DegradedService) -> bool {
        let is_missing = service.list.base().is_none() && self.interests.is_watched(id);
        if !is_missing || !self.mode.slots.reaches_copy(id, self.identity) {
            service.asked_at = None;
            return false;
        }
        let wanted = service.asked_at.map_or(WantedCopy::Missing, |_| WantedCopy::StillMissing);
        self.mode.wanted_copies.push((id.clone(), wanted));
        let asked_at = *service.asked_at.get_or_insert(self.now.monotonic);
        // A node that has just restarted withholds its copy for up to this long.
        self.now.monotonic.since(asked_at) < limits::WITHHELD_AFTER_POWER_LOSS
    }

    /// Offers the session's view and the shard's copy as the last known list.
    fn update_base(&self, id: &DataInfoId, list: &mut DegradedList) {
        let datum = self.shard.datum(id);
        match datum.filter(|it| it.version() > DatumVersion::UNKNOWN) {
            Some(datum) => list.offer(ListSource::Shard, datum.version(), datum.publishers()),
            None if self.shard.has_whole_slot(id) => {
                list.offer(ListSource::Shard, DatumVersion::UNKNOWN, &Publishers::default());
            }
            None => {}
        }
        if let Some((version, publishers)) = self.view(id) {
            list.offer(ListSource::View, version, publishers);
        }
    }

    /// Makes a list the overlay, unless subscribers have the same list already. A client that
    /// leaves an unchanged list therefore holds a version that the other nodes know.
    fn show(
        &mut self,
        id: &DataInfoId,
        service: &mut DegradedService,
        publishers: Publishers,
        issuer: DegradedIssuer,
    ) {
        let base = service.list.base_version();
        let is_partial = base.is_none();
        let shown = self.interests.shown(id);
        let is_unchanged = shown.map_or(is_partial && publishers.is_empty(), |shown| {
            shown.is_partial == is_partial && look_the_same(&shown.publishers, &publishers)
        });
        if is_unchanged && !(std::mem::take(&mut service.needs_renewal) && shown.is_some()) {
            return;
        }
        service.needs_renewal = false;
        service.is_edited |= !service.list.has_base_like(&publishers);
        let previous = shown.map(|it| it.version).max(base).unwrap_or(DatumVersion::UNKNOWN);
        let version = if is_partial {
            issuer.partial(previous, self.now)
        } else if service.is_edited {
            issuer.edited(previous.max(self.edit_floor(base, issuer)), self.now)
        } else if previous == DatumVersion::UNKNOWN {
            // The service was never published, and its owner would answer the same.
            previous
        } else {
            issuer.unedited(previous)
        };
        self.interests.set_overlay(id, version, publishers, is_partial);
    }

    /// The version that an edited list must exceed. While versions are ahead of the clock, each
    /// process of this node counts from the same base, and none may reuse a version of another.
    fn edit_floor(&self, base: Option<DatumVersion>, issuer: DegradedIssuer) -> DatumVersion {
        let base = base.unwrap_or(DatumVersion::UNKNOWN);
        if self.shard.is_frozen() {
            base.later_by_ms(limits::SAVED_VERSION_STEP_MS)
        } else {
            issuer.unedited(base)
        }
    }

    /// Ends the overlay of a healed slot once the owner's list can replace it. Returns whether the
    /// service is served normally again.
    fn try_end(&mut self, id: &DataInfoId, service: &mut DegradedService) -> bool {
        let now = self.now.monotonic;
        service.waiting.clear();
        service.comparison = Comparison::Due;
        let Some(overlay) = self.interests.overlay(id) else {
            return true;
        };
        let is_answered = !self.interests.is_awaiting_owner(id);
        let Some((version, view)) = self.view(id).filter(|&(it, _)| it >= overlay.version) else {
            if is_answered {
                // The request carries the overlay's version, which the owner then exceeds.
                self.interests.send_interest(now, id.clone(), self.interest_actions);
                service.merges_until = now + limits::DEGRADED_MERGE_INTERVAL;
            }
            return false;
        };
        if is_answered {
            service.answered_at.get_or_insert(now);
        }
        // An owner may never agree, for example about a client that has unregistered elsewhere.
        let has_waited = service
            .answered_at
            .is_some_and(|at| now.since(at) >= limits::DEGRADED_AGREEMENT_TIMEOUT);
        let claims = Vec::from_iter(self.registrations.listable(id).cloned());
        // Another node that was cut off may rejoin a moment after this one, with changes that the owner lacks.
        let awaits_peer = overlay.publishers.iter().any(|it| {
            self.identity.me.node != { it.holder.node }
                && self.mode.slots.was_removed(it.holder)
                && view.find(&it.register_id).is_none_or(|listed| {
                    listed.precedence < it.precedence && !listed.looks_the_same_as(it)
                })
        });
        let agrees = service.list.agrees(view, &overlay.publishers, &claims)
            && service.leases.are_applied_in(version);
        if !has_waited && (awaits_peer || !agrees) {
            return false;
        }
        self.interests.clear_overlay(id);
        true
    }

    /// The owner's list as this session last received it.
    fn view(&self, id: &DataInfoId) -> Option<(DatumVersion, &Publishers)> {
        self.interests.version(id).zip(self.interests.publishers(id))
    }
}
