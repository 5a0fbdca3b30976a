//! The publishers of this node's clients, stored on the home core of each service and forwarded to
//! its owner.
//!
//! A registration is recorded here first, and is resent until the owner confirms it. It is removed
//! when the client unregisters or its connection closes. A close removes only what that connection
//! still holds, because a reconnect usually arrives before the close of the old connection.
//!
//! A client gets a success only when the owner has its change, or a degraded list shows it.

mod answers;
mod batch_plans;
mod batches;
mod checks;
mod ending;
mod graces;
mod ledger;
mod pending;
mod resends;
mod revocation;
mod sent_away;
mod service;
mod sums;
mod unconfirmed;
mod updates;
mod withdrawals;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::{Removal, ToData, Token};
use rollcall_cluster::history::Cause;
use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::support::tables::Seed;

use crate::limits;
use crate::session::core_message::{ClosedBy, CountChange};
use crate::session::options::SessionOptions;
use batches::ProposedBatches;
pub(super) use batches::{InstanceRole, ProposedBatch};
use checks::RejoinCheck;
use ending::ClaimEnding;
use graces::ClosedConnections;
pub(super) use ledger::PrefetchTarget;
use ledger::{ClaimLedger, ClaimOutcome, WithdrawnClaim};
pub(super) use pending::{PendingResponse, RegistrationAction, ResponseKind};
use sent_away::SentAway;
use service::ServiceRegistrations;
use unconfirmed::{ChangeKind, Exposure, PutState, RemovalReason, UnconfirmedChanges};

/// The registrations of the services whose home is this core.
#[derive(Debug)]
pub(super) struct SessionRegistrations {
    ledger: ClaimLedger,
    changes: UnconfirmedChanges,
    pub(super) batches: ProposedBatches,
    graces: ClosedConnections,
    /// `None` unless the node is isolated.
    sent_away: Option<SentAway>,
    rejoin_check: Option<RejoinCheck>,
    /// An owner has confirmed a change since the timers last ran.
    has_confirmed: bool,
    /// Owners count as making progress until this time.
    busy_until: Instant,
}

impl SessionRegistrations {
    pub(super) fn new(seed: Seed, options: &SessionOptions) -> Self {
        Self {
            ledger: ClaimLedger::new(seed, options.memory.share()),
            changes: UnconfirmedChanges::default(),
            batches: ProposedBatches::default(),
            graces: ClosedConnections::new(options.grace_period),
            sent_away: None,
            rejoin_check: None,
            has_confirmed: false,
            busy_until: Instant::default(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.ledger.count()
    }

    /// The memory used by all publishers.
    pub(super) fn bytes(&self) -> usize {
        self.ledger.bytes()
    }

    /// Scans the publishers of a service from a position, including vacant positions.
    pub(super) fn scan_from(
        &self,
        data_info_id: &DataInfoId,
        position: u64,
    ) -> impl Iterator<Item = (u64, Option<&Arc<Publisher>>)> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(move |service| service.scan_from(position))
    }

    /// The active publishers of a service, in no particular order.
    pub(super) fn active(
        &self,
        data_info_id: &DataInfoId,
    ) -> impl Iterator<Item = &Arc<Publisher>> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(ServiceRegistrations::publishers)
    }

    /// The active publishers of a service that the owner has not rejected, in no particular order.
    pub(super) fn listable(
        &self,
        data_info_id: &DataInfoId,
    ) -> impl Iterator<Item = &Arc<Publisher>> + use<'_> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(ServiceRegistrations::listable)
    }

    /// The active claim to an id.
    pub(super) fn find(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<&Arc<Publisher>> {
        Some(&self.ledger.find(data_info_id, register_id)?.publisher)
    }

    /// The number of publishers of a service on this node.
    pub(super) fn count_of(&self, data_info_id: &DataInfoId) -> usize {
        self.ledger.service(data_info_id).map_or(0, ServiceRegistrations::len)
    }

    /// The services with registrations in ring order, starting at `first`.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.ledger.services_from(first)
    }

    /// The services with registrations in this range of ring hashes.
    pub(super) fn services_within(
        &self,
        hashes: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.ledger.services_within(hashes)
    }

    /// Starts keeping the digest of each slot.
    pub(super) fn sum_by_slot(&mut self, count: SlotCount) {
        self.ledger.sum_by_slot(count);
    }

    /// The digest of the active publishers in a slot, with the proposed batches.
    pub(super) fn digest(&self, slot: Slot) -> ClaimDigest {
        let mut digest = self.ledger.digest(slot);
        if !self.batches.is_empty()
            && let Some(hashes) = self.ledger.hashes(slot)
        {
            self.apply_batches(hashes, &mut digest);
        }
        digest
    }

    pub(super) fn set_obstacle(&mut self, now: Instant, is_ongoing: bool) {
        self.graces.obstacles.set_ongoing(now, is_ongoing);
    }

    /// The number of publishers in a grace period.
    pub(super) fn in_grace(&self) -> usize {
        let closed = self.graces.running();
        closed.map(|connect_id| self.ledger.claim_count(connect_id)).sum()
    }

    /// Prefetches the memory that [`Self::register`] will need.
    pub(super) fn prefetch(&self, publishes: [Option<PrefetchTarget<'_>>; limits::PREFETCH_BATCH]) {
        self.ledger.prefetch(publishes);
    }

    /// Records a publish. Returns the token to send it to the owner with, or `None` if it is refused
    /// or stale.
    #[inline(always)]
    pub(super) fn register(
        &mut self,
        mut pending: PendingResponse,
        data_info_id: &mut DataInfoId,
        publisher: &Arc<Publisher>,
        stats: &mut Stats,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        let token = self.changes.next_token();
        let is_admitted = pending.kind == ResponseKind::BatchPart;
        let outcome = match self.ledger.claim(data_info_id, publisher, token, is_admitted) {
            Ok(outcome) => outcome,
            Err(refusal) => {
                actions.push(pending.refused(data_info_id.clone(), refusal));
                return None;
            }
        };
        let ClaimOutcome { is_active, count_change, is_contested, previous } = outcome;
        pending.count_change = count_change;
        let mut predecessor = None;
        let previous = previous.map(|(previous, sent)| {
            if let Some(before) = self.changes.find(sent) {
                before.next = Some(token);
                predecessor = Some(sent);
            }
            previous
        });
        let register_id = publisher.register_id.clone();
        let state = if is_active { PutState::Sent } else { PutState::Withheld };
        let kind = ChangeKind::Put { previous, state };
        self.changes.insert(token, data_info_id, register_id, kind, Some(pending));
        if (predecessor.is_some() || is_contested)
            && let Some(change) = self.changes.find(token)
        {
            change.predecessor = predecessor;
            if is_contested {
                change.exposure = Exposure::Earlier;
            }
        }
        if !is_active {
            stats.registrations_stale += 1;
            // The change is sent only if its claim becomes active. It waits for an unconfirmed active claim.
            let active = self.ledger.find(data_info_id, &publisher.register_id);
            if active.is_none_or(|it| !self.changes.contains(it.last_token))
                && !self.is_newer_update(token)
            {
                let pending = self.changes.take(token).and_then(|it| it.pending);
                actions.extend(pending.map(PendingResponse::accepted));
            }
            return None;
        }
        // The batch of a connection that was sent away can be recorded after the close.
        if let Some(sent_away) = &self.sent_away
            && !self.graces.contains(publisher.holder.connect_id)
        {
            sent_away.on_registered(&mut self.ledger, data_info_id, &publisher.register_id);
        }
        Some(token)
    }

    /// Unregisters a publisher, whichever connection holds it, unless the active claim outranks the
    /// request.
    pub(super) fn unregister(
        &mut self,
        mut pending: PendingResponse,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        holder: Holder,
        precedence: Precedence,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let connect_id = holder.connect_id;
        let claims = self.ledger.claim_count(connect_id);
        let active = self.ledger.find(&data_info_id, &register_id);
        let is_newest = active.is_none_or(|active| {
            let publisher = &active.publisher;
            publisher.holder == holder
                || publisher.precedence.session_key() <= precedence.session_key()
        });
        if is_newest {
            self.ledger.remove_all_claims(&data_info_id, &register_id);
        } else {
            // The claim of a newer connection stays. Only this connection's claim is removed.
            self.ledger.withdraw(connect_id, &data_info_id, &register_id);
            self.ledger.unindex_claim(connect_id, &data_info_id, &register_id);
        }
        if self.ledger.claim_count(connect_id) < claims {
            pending.count_change = CountChange::Removed;
        }
        if !is_newest {
            actions.push(pending.accepted());
            return;
        }
        let removal = Removal { holder, precedence, may_return: false, successor: None };
        let reason = RemovalReason::Plain;
        self.send_removal(data_info_id, register_id, removal, reason, Some(pending), actions);
    }

    /// Answers the client of a change after a degraded list was built, unless the list omits its
    /// registration. The change stays unconfirmed.
    pub(super) fn answer_unless(
        &mut self,
        token: Token,
        omitted: &BTreeSet<RegisterId>,
        actions: &mut Vec<RegistrationAction>,
    ) {
        if self.changes.find(token).is_some_and(|change| !omitted.contains(&change.register_id)) {
            self.answer_early(token, actions);
        }
    }

    /// Accepts the request that waits for a change. The change stays unconfirmed.
    pub(super) fn answer_early(&mut self, token: Token, actions: &mut Vec<RegistrationAction>) {
        if let Some(change) = self.changes.find(token) {
            actions.extend(change.pending.take().map(PendingResponse::accepted));
        }
    }

    /// The token of the next change.
    pub(super) fn next_token(&self) -> Token {
        self.changes.next_token()
    }

    /// Removes the claims of a closed connection: at once, or after a grace period if the server
    /// closed it.
    pub(super) fn on_closed(
        &mut self,
        now: Instant,
        connect_id: ConnectId,
        closed_by: ClosedBy,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let is_draining = self.graces.is_draining();
        match closed_by {
            ClosedBy::Client if !is_draining => {
                self.remove_all_of(connect_id, ClaimEnding::CLOSED, actions)
            }
            ClosedBy::IdleTimeout if !is_draining => {
                self.remove_all_of(connect_id, ClaimEnding::SILENT, actions)
            }
            // All its claims stay, because it is not certain which of a client's connections is the
            // newer.
            _ if self.ledger.claim_count(connect_id) > 0
                || self.batches.iter().any(|batch| batch.origin.connect_id == connect_id) =>
            {
                self.graces.begin(now, connect_id);
                if let (Some(sent_away), ClosedBy::Redirect) = (&mut self.sent_away, closed_by) {
                    sent_away.insert(connect_id);
                }
            }
            _ => {}
        }
    }

    /// The end of an isolation also ends the grace periods that it has extended. A provider that has stopped
    /// meanwhile must not be listed again.
    pub(super) fn set_isolated(
        &mut self,
        is_isolated: bool,
        actions: &mut Vec<RegistrationAction>,
    ) {
        if is_isolated {
            self.sent_away.get_or_insert_with(|| SentAway::new(self.graces.running()));
            return;
        }
        for connect_id in self.sent_away.take().into_iter().flat_map(SentAway::into_extended) {
            self.remove_all_of(connect_id, Cause::GraceExpired.into(), actions);
        }
    }

    /// Removes the publishers of these clients that are in a grace period.
    pub(super) fn expel(
        &mut self,
        clients: &ClientSelector,
        actions: &mut Vec<RegistrationAction>,
    ) {
        for connect_id in Vec::from_iter(self.graces.running()) {
            self.drop_publishers(connect_id, clients, actions);
        }
    }

    /// Counts the publishers of these clients that are in a grace period.
    pub(super) fn in_grace_of(&self, clients: &ClientSelector) -> usize {
        let closed = self.graces.running();
        closed.map(|connect_id| self.ledger.claims_for(connect_id, clients).count()).sum()
    }

    /// Removes the publishers that a connection holds for these clients. Returns their number.
    pub(super) fn drop_publishers(
        &mut self,
        connect_id: ConnectId,
        clients: &ClientSelector,
        actions: &mut Vec<RegistrationAction>,
    ) -> usize {
        let ending = Cause::Operator.into();
        self.batches.end_instances(
            ending,
            |connection| connection == connect_id,
            |_, instance| clients.matches(instance.address.into(), &instance.app),
        );
        let claims: Vec<_> = self.ledger.claims_for(connect_id, clients).cloned().collect();
        let count = claims.len();
        for (register_id, data_info_id) in claims {
            self.ledger.unindex_claim(connect_id, &data_info_id, &register_id);
            self.remove_claim(connect_id, data_info_id, register_id, ending, actions);
        }
        count
    }

    /// The service of a change.
    pub(super) fn awaited_service(&mut self, token: Token) -> Option<&DataInfoId> {
        let change = self.changes.find(token)?;
        Some(&change.data_info_id)
    }

    /// The service and the age of each change whose confirmation is overdue.
    pub(super) fn late_changes(&self) -> impl Iterator<Item = (&DataInfoId, Duration)> {
        let late = self
            .changes
            .iter()
            .filter(|change| change.timeouts > 0 && !change.is_in(PutState::AwaitingRoom));
        let batches = self.batches.iter().filter(|batch| !batch.waited.is_zero());
        late.map(|change| (&change.data_info_id, limits::RESEND_AFTER * change.timeouts))
            .chain(batches.map(|batch| (&batch.service, batch.waited)))
    }

    pub(super) fn check_invariants(&self) -> Result<(), String> {
        self.changes.check_invariants()
    }

    pub(super) fn is_unconfirmed(&self, token: Token) -> bool {
        self.changes.contains(token)
    }

    /// Moves all claims to a new incarnation of this session. Those that have neither a version nor a connected
    /// client must not outrank what other nodes have confirmed, whatever the clocks show.
    pub(super) fn set_incarnation(&mut self, incarnation: u64) {
        // Their clients may have registered or deregistered elsewhere while the cluster ran without this node.
        self.changes.confine();
        let is_unconfirmed = |token| self.changes.contains(token);
        let rejoin = |claim: &mut Arc<Publisher>| {
            Publisher::set_incarnation(claim, incarnation);
            let (connection, backdated) = (claim.holder.connect_id, claim.precedence.backdated());
            if connection.is_grpc() && self.graces.contains(connection) {
                Arc::make_mut(claim).precedence = backdated;
            }
        };
        self.batches.set_incarnation(incarnation, rejoin);
        self.ledger.set_incarnation(rejoin, is_unconfirmed);
        self.rejoin_check = Some(RejoinCheck::Unscheduled);
    }

    /// The precedence of the active claim, if the owner has confirmed it to this incarnation.
    pub(super) fn confirmed(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<Precedence> {
        let active = self.ledger.find(data_info_id, register_id)?;
        let is_confirmed = active.is_confirmed(|token| self.changes.contains(token));
        is_confirmed.then_some(active.publisher.precedence)
    }

    /// Stops removing the publishers of closed connections, because the node is shutting down.
    pub(super) fn drain(&mut self) {
        self.graces.drain();
    }

    /// Removes all claims of a connection, active or not.
    fn remove_all_of(
        &mut self,
        connect_id: ConnectId,
        ending: ClaimEnding,
        actions: &mut Vec<RegistrationAction>,
    ) {
        self.batches.end_instances(ending, |connection| connection == connect_id, |_, _| true);
        for (register_id, data_info_id) in self.ledger.take_claims(connect_id) {
            self.remove_claim(connect_id, data_info_id, register_id, ending, actions);
        }
    }

    /// Removes a connection's claim, and notifies the owner if it was the active one. Returns that change.
    fn remove_claim(
        &mut self,
        connect_id: ConnectId,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        ending: ClaimEnding,
        actions: &mut Vec<RegistrationAction>,
    ) -> Option<Token> {
        let WithdrawnClaim { holder, precedence, successor } =
            self.ledger.withdraw(connect_id, &data_info_id, &register_id)?;
        let (successor, promoted) = successor.unzip();
        actions.extend(ending.explain(&data_info_id, &register_id));
        let removal = Removal {
            holder,
            precedence: ending.tombstone(precedence),
            may_return: ending.may_return,
            successor,
        };
        let token = self.changes.next_token();
        let reason = RemovalReason::Ended(ending);
        self.send_removal(data_info_id, register_id, removal, reason, None, actions);
        if let Some(promoted) = promoted {
            self.ask_again(promoted, actions);
        }
        Some(token)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        earliest([
            self.changes.next_timeout(),
            self.batches.next_timeout(),
            self.graces.next_timeout(),
            self.rejoin_check.map(RejoinCheck::due_at),
        ])
    }

    /// Handles overdue changes and ends grace periods. `is_degraded` selects the services whose
    /// owner cannot answer, and `resend_after` is the time after which a change counts as lost.
    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        is_degraded: impl Fn(&DataInfoId) -> bool,
        resend_after: Duration,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let now = now.monotonic;
        if std::mem::take(&mut self.has_confirmed) {
            self.busy_until = now + limits::RESEND_AFTER;
        }
        if self.rejoin_check.is_some() {
            self.check_after_rejoin(now, actions);
        }
        self.changes.end_turn(now);
        while let Some(token) = self.changes.pop_overdue(now) {
            self.on_overdue(now, token, &is_degraded, resend_after, actions);
        }
        while let Some(connect_id) = self.graces.pop_expired(now) {
            if self.sent_away.as_mut().is_some_and(|it| it.try_extend(&self.ledger, connect_id)) {
                self.graces.begin(now + limits::DEGRADED_SCAN_INTERVAL, connect_id);
            } else {
                self.remove_all_of(connect_id, Cause::GraceExpired.into(), actions);
            }
        }
    }

    fn send_removal(
        &mut self,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: Removal,
        reason: RemovalReason,
        pending: Option<PendingResponse>,
        actions: &mut Vec<RegistrationAction>,
    ) {
        let removal = Box::new(removal);
        let change = ChangeKind::Remove { removal: removal.clone(), reason };
        let token = self.changes.next_token();
        if removal.successor.is_some() {
            self.ledger.record_sent(&data_info_id, &register_id, token);
        }
        self.changes.insert(token, &data_info_id, register_id.clone(), change, pending);
        actions.push(RegistrationAction::ToOwner(ToData::Remove {
            data_info_id,
            register_id,
            removal,
            token,
        }));
    }
}
