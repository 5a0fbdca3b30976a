//! Ends the grace period of a registration that its client has removed over a newer connection.
//!
//! A Bolt client does that with a higher version. The other protocols have no versions, and two live
//! clients may register the same instance, so only the claims without a connection end. The same applies
//! to a claim that hides its own replacement, because the clock of its node was ahead.
//!
//! No session requests these messages, so the owner repeats the recent ones when a link is up again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{ClaimEvent, Removal, ToSession};
use rollcall_cluster::history::Cause;
use rollcall_cluster::slots::SlotTable;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeCore, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

use crate::data::store::DatumStore;
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter};
use crate::limits;

/// A client's own removal of a claim that has no versions.
pub(in crate::data) struct Deregistration {
    service: DataInfoId,
    id: RegisterId,
    precedence: Precedence,
    holder: Holder,
}

impl Deregistration {
    #[inline]
    pub(in crate::data) fn of(
        service: &DataInfoId,
        id: &RegisterId,
        removal: &Removal,
        cause: Cause,
    ) -> Option<Self> {
        // With a successor, the client has registered again, and may have moved since.
        let is_final = cause == Cause::Deregistered && removal.successor.is_none();
        if !removal.holder.connect_id.is_virtual() || !is_final {
            return None;
        }
        Some(Self {
            service: service.clone(),
            id: id.clone(),
            precedence: removal.precedence,
            holder: removal.holder,
        })
    }

    /// Hides what the client has registered at a node that is cut off, when that node returns.
    fn hide_claims_before<T: Topology>(
        &self,
        wall_ms: u64,
        writer: &mut ShardWriter<'_, T>,
        now: Now,
    ) {
        writer.state.tombstones.insert(
            now.monotonic,
            &self.service,
            &self.id,
            Precedence::unversioned_at(wall_ms),
        );
    }

    /// The same for a claim that only the clock skew makes newer than the removed one.
    fn hide_skewed_claims<T: Topology>(&self, writer: &mut ShardWriter<'_, T>, now: Now) {
        if self.is_grpc()
            && now.monotonic < writer.state.retention.lost_sessions.return_expected_until
            && self.is_gone(writer)
        {
            self.hide_claims_before(
                now.wall_ms.min(self.latest_timestamp().unsigned_abs()),
                writer,
                now,
            );
        }
    }

    fn is_grpc(&self) -> bool {
        self.holder.connect_id.is_grpc()
    }

    /// The highest timestamp that an earlier claim can have.
    fn latest_timestamp(&self) -> i64 {
        self.precedence.timestamp.saturating_add(limits::DEREGISTRATION_SKEW_MS)
    }

    fn is_gone<T: Topology>(&self, writer: &ShardWriter<'_, T>) -> bool {
        claims_to(&writer.state.datums, &self.service, &self.id).next().is_none()
    }

    /// The claims that may be from before it. A persistent instance at the same address stays.
    fn older_claims<T: Topology>(&self, writer: &ShardWriter<'_, T>) -> Vec<(Holder, Precedence)> {
        let is_unclaimed = self.precedence == Precedence::UNCLAIMED;
        let mut older = Vec::new();
        for claim in claims_to(&writer.state.datums, &self.service, &self.id) {
            let may_be_older =
                is_unclaimed || claim.precedence.timestamp <= self.latest_timestamp();
            if !claim.holder.is_owner() && may_be_older {
                older.push((claim.holder, claim.precedence));
            }
        }
        older
    }

    /// Removes the claims of sessions that are down. Any other session knows its connections, and decides itself.
    pub(in crate::data) fn end_older_claims<T: Topology>(
        self,
        writer: &mut ShardWriter<'_, T>,
        now: Now,
        sender: NodeCore,
        out: &mut Vec<Effect>,
    ) {
        let is_unclaimed = self.precedence == Precedence::UNCLAIMED;
        // A session has ended a claim because of an earlier deregistration. Its client may have registered since.
        if !is_unclaimed && writer.state.retention.deregistered.has_reported(&self) {
            return;
        }
        if T::IS_CLUSTER && is_unclaimed {
            self.hide_claims_before(now.wall_ms, writer, now);
        }
        for (holder, precedence) in self.older_claims(writer) {
            let claim = DeregisteredClaim {
                service: self.service.clone(),
                id: self.id.clone(),
                holder,
                precedence,
                replaced_by: None,
                waited_ms: 0,
                is_reported: is_unclaimed || precedence <= self.precedence,
                ends_with_session: true,
            };
            let Some(session) = writer.topology.session_of(holder, sender) else {
                claim.end(writer, now);
                continue;
            };
            claim.report(writer.topology, session, out);
            if session.node != sender.node {
                writer.state.retention.deregistered.push(now.monotonic, claim);
            }
        }
        if T::IS_CLUSTER && !is_unclaimed {
            self.hide_skewed_claims(writer, now);
        }
        if is_unclaimed {
            self.report_if_gone(writer, sender, out);
        }
    }

    /// Only the owner knows that the instance is gone everywhere, so that its overrides can end.
    pub(in crate::data) fn report_if_gone<T: Topology>(
        self,
        writer: &mut ShardWriter<'_, T>,
        sender: NodeCore,
        out: &mut Vec<Effect>,
    ) {
        if self.is_gone(writer) {
            let message = ToSession::report(self.service, self.id, ClaimEvent::Gone);
            writer.topology.route(Effect::ToSession { session: sender, message }, out);
        }
    }
}

/// Ends the claims of lost sessions and closed connections that hide a new registration without a version. They would
/// otherwise keep its previous content listed for their whole grace period, and outlast its deregistration.
#[cold]
pub(in crate::data) fn end_outdated_claims<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Now,
    service: &DataInfoId,
    hidden: &Publisher,
    out: &mut Vec<Effect>,
) {
    if !hidden.holder.connect_id.is_grpc() {
        return;
    }
    // A session backdates a request that has waited for the end of a stall or a partition. Its client may have
    // moved on since, so the other claim can be the newer one, unless it was registered before that wait. Its session knows
    // that, or was lost before the wait.
    let backdated_ms =
        hidden.registered.wall_ms().cast_signed().saturating_sub(hidden.precedence.timestamp);
    let (retention, slot) = (&writer.state.retention, writer.topology.slot_of(service));
    let lost_for = |holder| {
        retention.lost_sessions.elapsed(now.monotonic, slot?, holder, retention.session_grace)
    };
    let is_older = |holder| {
        backdated_ms < limits::DEREGISTRATION_SKEW_MS
            || lost_for(holder) > Some(Duration::from_millis(backdated_ms.unsigned_abs()))
    };
    let mut outdated = Vec::new();
    for claim in claims_to(&writer.state.datums, service, &hidden.register_id) {
        if !claim.holder.is_owner() && claim.precedence > hidden.precedence {
            let waited_ms = if is_older(claim.holder) { 0 } else { backdated_ms.unsigned_abs() };
            let looks_the_same = claim.looks_the_same_as(hidden);
            outdated.push((claim.holder, claim.precedence, waited_ms, looks_the_same));
        }
    }
    let sender = NodeCore { node: hidden.holder.node, core: hidden.holder.connect_id.core };
    // A request that has waited for a link is not backdated, and its client may be connected to the other session by now.
    let age_ms = now.wall_ms.saturating_sub(hidden.precedence.timestamp.unsigned_abs());
    for (holder, precedence, waited_ms, looks_the_same) in outdated {
        let claim = DeregisteredClaim {
            service: service.clone(),
            id: hidden.register_id.clone(),
            holder,
            precedence,
            replaced_by: Some(hidden.holder),
            waited_ms,
            is_reported: sender.node != { holder.node } && !looks_the_same,
            ends_with_session: age_ms <= limits::REPLACEMENT_AGE_MS_MAX,
        };
        let Some(session) = writer.topology.session_of(holder, sender) else {
            if waited_ms == 0 {
                claim.end(writer, now);
            }
            continue;
        };
        claim.report(writer.topology, session, out);
        // With each delay, a younger claim would look older to its session.
        if waited_ms == 0 && (claim.is_reported || claim.ends_with_session) {
            writer.state.retention.deregistered.push(now.monotonic, claim);
        }
    }
}

/// Repeats the reports that the broken link to a node may have lost.
#[cold]
pub(in crate::data) fn report_again<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Instant,
    session: NodeCore,
    out: &mut Vec<Effect>,
) {
    writer.state.retention.deregistered.expire(now);
    for LeftClaim { claim, .. } in &writer.state.retention.deregistered.0 {
        if session.node == { claim.holder.node } && claim.is_pending(&writer.state.datums) {
            claim.report(writer.topology, session, out);
        }
    }
}

/// Informs the sessions whose half-open connections have a lower version of a removed registration.
/// They report that to the next owner, in case every copy of the tombstone is lost.
pub(in crate::data) fn report_superseded<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    (service, id): (&DataInfoId, &RegisterId),
    removal: Precedence,
    sender: NodeCore,
    out: &mut Vec<Effect>,
) {
    for claim in claims_to(&writer.state.datums, service, id) {
        if sender.node != { claim.holder.node }
            && removal.supersedes_version_of(claim.precedence)
            && let Some(session) = writer.topology.session_of(claim.holder, sender)
        {
            let event = ClaimEvent::Superseded { version: claim.precedence.version };
            let message = ToSession::report(service.clone(), id.clone(), event);
            writer.topology.route(Effect::ToSession { session, message }, out);
        }
    }
}

fn claims_to<'a>(
    datums: &'a DatumStore,
    service: &DataInfoId,
    id: &'a RegisterId,
) -> impl Iterator<Item = &'a Arc<Publisher>> + use<'a> {
    datums.get(service).into_iter().flat_map(move |datum| datum.claims_to(id))
}

/// A claim that ends with a deregistration or a replacement, if it has no connection.
#[derive(Debug)]
pub(in crate::data) struct DeregisteredClaim {
    pub(in crate::data) service: DataInfoId,
    id: RegisterId,
    holder: Holder,
    precedence: Precedence,
    /// The connection with the newer registration. The claim ends only while that exists.
    replaced_by: Option<Holder>,
    /// How long that registration may have waited to be read. 0 if this claim is known to be older.
    waited_ms: u64,
    /// Its session is asked to end it.
    is_reported: bool,
    /// It also ends if its session is declared down soon.
    ends_with_session: bool,
}

impl DeregisteredClaim {
    /// Whether it still exists unchanged, and so does its replacement.
    fn is_pending(&self, datums: &DatumStore) -> bool {
        let claims = || claims_to(datums, &self.service, &self.id);
        claims().any(|claim| (claim.holder, claim.precedence) == (self.holder, self.precedence))
            && self.replaced_by.is_none_or(|holder| claims().any(|claim| claim.holder == holder))
    }

    fn report(&self, topology: &mut impl Topology, session: NodeCore, out: &mut Vec<Effect>) {
        if !self.is_reported {
            return;
        }
        let (data_info_id, register_id) = (self.service.clone(), self.id.clone());
        let precedence = self.precedence;
        let message = if self.replaced_by.is_some() {
            let event = ClaimEvent::Replaced { claim: precedence, waited_ms: self.waited_ms };
            ToSession::report(data_info_id, register_id, event)
        } else {
            ToSession::Deregistered { data_info_id, register_id, precedence }
        };
        topology.route(Effect::ToSession { session, message }, out);
    }

    /// Removes it, unless its client has registered again. Its session is down.
    pub(in crate::data) fn end<T: Topology>(self, writer: &mut ShardWriter<'_, T>, now: Now) {
        if !self.is_pending(&writer.state.datums) {
            return;
        }
        let (precedence, cause) = match self.replaced_by {
            // No tombstone may hide the replacement, or a later connection of its client.
            Some(_) => (Precedence::UNCLAIMED, Cause::GraceExpired),
            // A node that was only cut off sends the claim again when it rejoins, unchanged if its connection has closed.
            None => (self.precedence.lowest_superseding(), Cause::Deregistered),
        };
        let removal =
            Removal { holder: self.holder, precedence, may_return: false, successor: None };
        writer.remove(now, self.service, self.id, &removal, cause);
    }
}

/// The claims that were left to their sessions. A session may be down although the table still has it: without a Raft
/// majority, for any length of time. So a claim is forgotten only once its session has shown that it runs.
#[derive(Debug, Default)]
pub(in crate::data) struct DeregisteredClaims(VecDeque<LeftClaim>);

#[derive(Debug)]
struct LeftClaim {
    claim: DeregisteredClaim,
    since: Instant,
    until: Instant,
}

impl DeregisteredClaims {
    fn push(&mut self, now: Instant, claim: DeregisteredClaim) {
        while self.0.pop_front_if(|it| it.until <= now).is_some() {}
        if self.0.len() < limits::DEREGISTERED_CLAIMS_MAX {
            // A replacement is ordered by the clocks, which say less and less.
            let time = match claim.replaced_by {
                Some(_) => limits::DEREGISTERED_CLAIM_TIME,
                None => limits::MISSING_NODE_TTL,
            };
            self.0.push_back(LeftClaim { claim, since: now, until: now + time });
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|it| now < it.until);
    }

    /// Whether this owner has asked for the removal.
    fn has_reported(&self, removal: &Deregistration) -> bool {
        self.0.iter().any(|LeftClaim { claim, .. }| {
            (claim.precedence, claim.holder) == (removal.precedence, removal.holder)
                && claim.is_reported
                && claim.replaced_by.is_none()
                && (&claim.id, &claim.service) == (&removal.id, &removal.service)
        })
    }

    /// Notes the periodic digests of a session.
    pub(in crate::data) fn on_session_alive(&mut self, now: Instant, node: NodeId) {
        for left in self.0.iter_mut().filter(|it| node == { it.claim.holder.node }) {
            // Digests that were on their way prove nothing.
            if now.since(left.since) >= limits::NACOS_FORWARD_TIMEOUT {
                left.until = left.until.min(left.since + limits::DEREGISTERED_CLAIM_TIME);
            }
        }
        self.expire(now);
    }

    /// Takes those whose sessions are not in `table`.
    pub(in crate::data) fn take_lost(
        &mut self,
        now: Instant,
        table: &SlotTable,
    ) -> impl Iterator<Item = DeregisteredClaim> + use<> {
        self.expire(now);
        let is_up =
            |holder: Holder| table.session(holder.node) == Some(Incarnation(holder.incarnation));
        let lost: VecDeque<_>;
        (self.0, lost) = self.0.drain(..).partition(|it| is_up(it.claim.holder));
        lost.into_iter().map(|it| it.claim).filter(|claim| claim.ends_with_session)
    }
}
