//! The publishers of this node's clients, stored on the home core of each service and forwarded to
//! its owner.
//!
//! A registration is recorded here first, and is resent until the owner confirms it. It is removed
//! when the client unregisters or its connection closes. A close removes only what that connection
//! still holds, because a reconnect usually arrives before the close of the old connection.

mod ledger;
mod service;
mod unconfirmed;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::exchange::{Bound, Denial, Removal, ToData, Token};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::clients::Clients;
use crate::model::names::{ConnectId, DataInfoId, RegisterId};
use crate::model::publisher::{Holder, Order, Publisher};
use crate::stats::Stats;
use crate::support::tables::Seed;

use crate::session::lane::{Asked, Denied, EndedBy, Tally};
use crate::session::options::Rules;
use crate::session::refusal::Refusal;
pub(super) use ledger::{LOOKED_AT, Publish};
use ledger::{Ledger, Noted, Withdrawn};
use service::Service;
use unconfirmed::{Change, Changes, Unconfirmed};

/// A request that has not been answered yet.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) asked: Asked,
    pub(super) register_id: RegisterId,
    pub(super) version: i64,
    pub(super) tally: Tally,
}

impl Waiting {
    pub(super) fn new(asked: Asked, register_id: RegisterId, version: i64) -> Self {
        Self {
            asked,
            register_id,
            version,
            tally: Tally::Same,
        }
    }

    fn taken(self) -> Need {
        let outcome = Ok(self.tally);
        Need::Answer {
            waiting: self,
            outcome,
        }
    }

    fn refused(self, data_info_id: DataInfoId, refusal: Refusal) -> Need {
        let denied = Denied {
            data_info_id,
            refusal,
        };
        Need::Answer {
            waiting: self,
            outcome: Err(Box::new(denied)),
        }
    }
}

/// Work that the registrations leave to the service side.
#[derive(Debug)]
pub(super) enum Need {
    Answer {
        waiting: Waiting,
        outcome: Result<Tally, Box<Denied>>,
    },
    Tell(ToData),
}

/// The registrations of the services whose home is this core.
#[derive(Debug)]
pub(super) struct Registrations {
    ledger: Ledger,
    changes: Changes,
    /// The connections that the server closed, by the end of their grace period.
    graces: VecDeque<(Instant, ConnectId)>,
    /// The node is shutting down. Its clients move to other nodes, so their publishers stay.
    draining: bool,
    /// An owner has confirmed a change since the timers last ran.
    has_confirmed: bool,
    /// Owners count as making progress until this time.
    confirms_until: Instant,
    /// How long publishers stay after the server closes their connection.
    grace: Duration,
}

impl Registrations {
    pub(super) fn new(seed: Seed, rules: &Rules) -> Self {
        Self {
            ledger: Ledger::new(seed, rules.memory.share()),
            changes: Changes::default(),
            graces: VecDeque::new(),
            draining: false,
            has_confirmed: false,
            confirms_until: Instant::default(),
            grace: rules.grace,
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
    pub(super) fn of_service_from(
        &self,
        data_info_id: &DataInfoId,
        place: u64,
    ) -> impl Iterator<Item = (u64, Option<&Arc<Publisher>>)> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(move |service| service.places_from(place))
    }

    /// The active publishers of a service, in no particular order.
    pub(super) fn standing(
        &self,
        data_info_id: &DataInfoId,
    ) -> impl Iterator<Item = &Arc<Publisher>> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(Service::publishers)
    }

    /// The number of publishers of a service on this node.
    pub(super) fn count_of(&self, data_info_id: &DataInfoId) -> usize {
        self.ledger.service(data_info_id).map_or(0, Service::len)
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
        places: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.ledger.services_within(places)
    }

    /// The number of publishers in a grace period.
    pub(super) fn in_grace(&self) -> usize {
        let ended = self.graces.iter();
        ended
            .map(|&(_, connect_id)| self.ledger.count_declared(connect_id))
            .sum()
    }

    /// Prefetches the memory that [`Self::register`] will need.
    pub(super) fn look_at(&self, publishes: [Option<Publish<'_>>; LOOKED_AT]) {
        self.ledger.look_at(publishes);
    }

    /// Records a publish. Returns the token to send it to the owner with, or `None` if it is refused
    /// or stale.
    pub(super) fn register(
        &mut self,
        mut waiting: Waiting,
        data_info_id: &mut DataInfoId,
        publisher: &Arc<Publisher>,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) -> Option<Token> {
        let token = self.changes.next_token();
        let noted = match self.ledger.declare(data_info_id, publisher, token) {
            Ok(noted) => noted,
            Err(refusal) => {
                needs.push(waiting.refused(data_info_id.clone(), refusal));
                return None;
            }
        };
        let Noted {
            stands,
            tally,
            former,
        } = noted;
        waiting.tally = tally;
        if !stands {
            stats.registrations_stale += 1;
            let standing = self.ledger.find(data_info_id, &publisher.register_id);
            // The active claim may be unconfirmed with no request waiting for it. Then this request
            // waits.
            let told = standing.and_then(|it| self.changes.find(it.told));
            match told.filter(|change| change.waiting.is_none()) {
                Some(change) => change.waiting = Some(waiting),
                None => needs.push(waiting.taken()),
            }
            return None;
        }
        let former = former.map(|(former, told)| {
            if let Some(before) = self.changes.find(told) {
                before.next = Some(token);
            }
            former
        });
        let register_id = publisher.register_id.clone();
        self.changes.await_done(
            token,
            data_info_id,
            register_id,
            Change::Put(former),
            Some(waiting),
        );
        Some(token)
    }

    /// Unregisters a publisher, whichever connection holds it, unless the active claim outranks the
    /// request.
    pub(super) fn unregister(
        &mut self,
        mut waiting: Waiting,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        holder: Holder,
        order: Order,
        needs: &mut Vec<Need>,
    ) {
        let connect_id = holder.connect_id;
        let declared = self.ledger.count_declared(connect_id);
        let standing = self.ledger.find(&data_info_id, &register_id);
        let is_newest = standing.is_none_or(|standing| {
            let publisher = &standing.publisher;
            publisher.holder == holder || publisher.order.on_session() <= order.on_session()
        });
        if is_newest {
            self.ledger.strike_out(&data_info_id, &register_id);
        } else {
            // The claim of a newer connection stays. Only this connection's claim is removed.
            self.ledger
                .withdraw(connect_id, &data_info_id, &register_id);
            self.ledger
                .forget_declared(connect_id, &data_info_id, &register_id);
        }
        if self.ledger.count_declared(connect_id) < declared {
            waiting.tally = Tally::Removed;
        }
        if !is_newest {
            needs.push(waiting.taken());
            return;
        }
        let removal = Removal {
            holder,
            order,
            may_return: false,
            successor: None,
        };
        self.tell_removed(data_info_id, register_id, removal, Some(waiting), needs);
    }

    /// Handles the owner's confirmation or rejection of a change.
    pub(super) fn on_done(&mut self, token: Token, refused: Option<Denial>, needs: &mut Vec<Need>) {
        self.has_confirmed = true;
        let Some(change) = self.changes.take(token) else {
            return;
        };
        match refused {
            None => needs.extend(change.waiting.map(Waiting::taken)),
            Some(Denial::Removed(removed)) => self.on_forbidden(token, change, removed, needs),
            Some(Denial::NoRoom(bound)) => self.on_no_room(token, change, bound, needs),
        }
    }

    /// The owner hit a limit. The change is rolled back, and the client may retry.
    fn on_no_room(
        &mut self,
        token: Token,
        change: Unconfirmed,
        bound: Bound,
        needs: &mut Vec<Need>,
    ) {
        let (data_info_id, register_id) = (change.data_info_id, change.register_id);
        if let (Some(waiting), Change::Put(former)) = (change.waiting, change.change) {
            match change.next.and_then(|next| self.changes.find(next)) {
                Some(next) => next.follow(former, waiting.tally),
                None => self.ledger.undo(&data_info_id, &register_id, token, former),
            }
            needs.push(waiting.refused(data_info_id, bound.into()));
            return;
        }
        // The client was already answered and will not retry. So the change is resent as after a
        // timeout, until the owner has room.
        let again = self.changes.next_token();
        if self
            .ledger
            .tell_later(&data_info_id, &register_id, token, again)
        {
            let change = Change::Put(None);
            self.changes
                .await_done(again, &data_info_id, register_id, change, None);
        }
    }

    /// The owner rejected the registration because of a tombstone.
    fn on_forbidden(
        &mut self,
        token: Token,
        change: Unconfirmed,
        removed: Order,
        needs: &mut Vec<Need>,
    ) {
        let (data_info_id, register_id) = (change.data_info_id, change.register_id);
        let stands = self.ledger.note_refused(&data_info_id, &register_id, token);
        match change.waiting {
            Some(waiting) => {
                let refusal = Refusal::Superseded { by: removed };
                needs.push(waiting.refused(data_info_id, refusal));
            }
            None if stands => self.tell_again(data_info_id, register_id, removed, needs),
            None => {}
        }
    }

    /// Resends the active claim with a precedence above the tombstone. The client was already
    /// answered, so it will not retry.
    fn tell_again(
        &mut self,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removed: Order,
        needs: &mut Vec<Need>,
    ) {
        let token = self.changes.next_token();
        let raised = self
            .ledger
            .raise_above(&data_info_id, &register_id, removed, token);
        if let Some(publisher) = raised {
            self.changes
                .await_done(token, &data_info_id, register_id, Change::Put(None), None);
            needs.push(Need::Tell(ToData::Put {
                data_info_id,
                publisher,
                token,
            }));
        }
    }

    /// Removes the claims of a closed connection: at once, or after a grace period if the server
    /// closed it.
    pub(super) fn on_closed(
        &mut self,
        now: Instant,
        connect_id: ConnectId,
        ended_by: EndedBy,
        needs: &mut Vec<Need>,
    ) {
        match ended_by {
            _ if self.draining => {}
            EndedBy::Peer | EndedBy::Silence => self.remove_all_of(connect_id, true, needs),
            EndedBy::Us if self.ledger.count_declared(connect_id) == 0 => {}
            // All its claims stay, because it is not certain which of a client's connections is the
            // newer.
            // Bounded by the stored publishers: only a connection that has some gets a grace
            // period.
            EndedBy::Us => {
                let grace = if connect_id.is_foreign() {
                    self.grace.max(limits::NACOS_GRACE_MIN)
                } else {
                    self.grace
                };
                let ends_at = now + grace;
                let place = self.graces.partition_point(|&(at, _)| at <= ends_at);
                self.graces.insert(place, (ends_at, connect_id));
            }
        }
    }

    /// Withdraws one connection's claim on an id. A claim of another connection takes over in the
    /// same change.
    pub(super) fn take_back(
        &mut self,
        mut waiting: Waiting,
        data_info_id: DataInfoId,
        needs: &mut Vec<Need>,
    ) {
        let connect_id = waiting.asked.connect_id;
        let register_id = waiting.register_id.clone();
        let declared = self.ledger.count_declared(connect_id);
        self.ledger
            .forget_declared(connect_id, &data_info_id, &register_id);
        if self.ledger.count_declared(connect_id) < declared {
            waiting.tally = Tally::Removed;
        }
        needs.push(waiting.taken());
        self.withdraw(connect_id, data_info_id, register_id, false, needs);
    }

    /// Removes the publishers of these clients that are in a grace period.
    pub(super) fn expel(&mut self, clients: &Clients, needs: &mut Vec<Need>) {
        let ended = self.graces.iter().map(|&(_, connect_id)| connect_id);
        for connect_id in ended.collect::<Vec<_>>() {
            self.take_off(connect_id, clients, needs);
        }
    }

    /// Counts the publishers of these clients that are in a grace period.
    pub(super) fn in_grace_of(&self, clients: &Clients) -> usize {
        let ended = self.graces.iter();
        ended
            .map(|&(_, connect_id)| self.ledger.declared_for(connect_id, clients).count())
            .sum()
    }

    /// Removes the publishers that a connection holds for these clients. Returns their number.
    pub(super) fn take_off(
        &mut self,
        connect_id: ConnectId,
        clients: &Clients,
        needs: &mut Vec<Need>,
    ) -> usize {
        let declared = self.ledger.declared_for(connect_id, clients);
        let declared: Vec<_> = declared.cloned().collect();
        let count = declared.len();
        for (register_id, data_info_id) in declared {
            self.ledger
                .forget_declared(connect_id, &data_info_id, &register_id);
            self.withdraw(connect_id, data_info_id, register_id, false, needs);
        }
        count
    }

    /// Moves all claims to a new incarnation of this session.
    pub(super) fn live_anew(&mut self, incarnation: u64) {
        let is_awaited = |token| self.changes.have(token);
        self.ledger.live_anew(incarnation, is_awaited);
    }

    /// The precedence of the active claim, if the owner has confirmed it to this incarnation.
    pub(super) fn confirmed(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<Order> {
        let standing = self.ledger.find(data_info_id, register_id)?;
        let is_confirmed = standing.is_confirmed(|token| self.changes.have(token));
        is_confirmed.then_some(standing.publisher.order)
    }

    /// Stops removing the publishers of closed connections, because the node is shutting down.
    pub(super) fn drain(&mut self) {
        self.draining = true;
        self.graces.clear();
    }

    /// Removes all claims of a connection, active or not.
    fn remove_all_of(&mut self, connect_id: ConnectId, may_return: bool, needs: &mut Vec<Need>) {
        for (register_id, data_info_id) in self.ledger.take_declared(connect_id) {
            self.withdraw(connect_id, data_info_id, register_id, may_return, needs);
        }
    }

    /// Removes a connection's claim, and notifies the owner if it was the active one.
    fn withdraw(
        &mut self,
        connect_id: ConnectId,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        may_return: bool,
        needs: &mut Vec<Need>,
    ) {
        let withdrawn = self
            .ledger
            .withdraw(connect_id, &data_info_id, &register_id);
        if let Some(Withdrawn {
            holder,
            order,
            successor,
        }) = withdrawn
        {
            let removal = Removal {
                holder,
                order,
                may_return,
                successor,
            };
            self.tell_removed(data_info_id, register_id, removal, None, needs);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let grace = self.graces.front().map(|&(at, _)| at);
        [self.changes.next_timeout(), grace]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn handle_timeout(&mut self, now: Now, needs: &mut Vec<Need>) {
        let now = now.monotonic;
        if std::mem::take(&mut self.has_confirmed) {
            self.confirms_until = now + limits::RESEND_AFTER;
        }
        self.changes.end_turn(now);
        while let Some(token) = self.changes.pop_overdue(now) {
            self.resend(now, token, needs);
        }
        while let Some(&(at, connect_id)) = self.graces.front()
            && at <= now
        {
            self.graces.pop_front();
            self.remove_all_of(connect_id, false, needs);
        }
    }

    fn tell_removed(
        &mut self,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: Removal,
        waiting: Option<Waiting>,
        needs: &mut Vec<Need>,
    ) {
        let removal = Box::new(removal);
        let change = Change::Remove(removal.clone());
        let token = self.changes.next_token();
        if removal.successor.is_some() {
            self.ledger.note_told(&data_info_id, &register_id, token);
        }
        self.changes
            .await_done(token, &data_info_id, register_id.clone(), change, waiting);
        needs.push(Need::Tell(ToData::Remove {
            data_info_id,
            register_id,
            removal,
            token,
        }));
    }

    /// Resends the unconfirmed changes of the selected services, built from the current state.
    pub(super) fn tell_anew(
        &mut self,
        is_meant: impl Fn(&DataInfoId) -> bool,
        needs: &mut Vec<Need>,
    ) {
        for token in self.changes.of(is_meant) {
            if let Some(message) = self.word_on(token) {
                needs.push(Need::Tell(message));
            }
        }
    }

    /// Handles a change that the owner has not confirmed in time.
    ///
    /// The client is answered, because this session keeps the registration. The change is resent
    /// only if no owner has confirmed anything recently: resending to a busy owner would double its
    /// load. After `OVERDUE_MAX` timeouts it is resent anyway, in case it was lost.
    fn resend(&mut self, now: Instant, token: Token, needs: &mut Vec<Need>) {
        let Some(unconfirmed) = self.changes.find(token) else {
            return;
        };
        if let Some(waiting) = unconfirmed.waiting.take() {
            needs.push(waiting.taken());
        }
        unconfirmed.overdue += 1;
        let is_due = now >= self.confirms_until || unconfirmed.overdue >= limits::OVERDUE_MAX;
        if is_due {
            unconfirmed.overdue = 0;
        }
        match self.word_on(token) {
            Some(message) => {
                self.changes.retry_at(now + limits::RESEND_AFTER, token);
                if is_due {
                    needs.push(Need::Tell(message));
                }
            }
            None => drop(self.changes.take(token)),
        }
    }

    /// Rebuilds the message of an unconfirmed change from the current state. Returns `None` if the
    /// registration was removed or resent meanwhile, which is a pending change of its own.
    fn word_on(&mut self, token: Token) -> Option<ToData> {
        let unconfirmed = self.changes.find(token)?;
        let data_info_id = unconfirmed.data_info_id.clone();
        let register_id = unconfirmed.register_id.clone();
        let standing = self.ledger.find(&data_info_id, &register_id);
        match &unconfirmed.change {
            Change::Put(_) => {
                let standing = standing.filter(|standing| standing.told == token)?;
                Some(ToData::Put {
                    publisher: Arc::clone(&standing.publisher),
                    data_info_id,
                    token,
                })
            }
            Change::Remove(removal) => {
                let mut removal = removal.clone();
                // The original successor may be gone, and a later registration must not be removed.
                removal.successor = standing.map(|standing| Arc::clone(&standing.publisher));
                Some(ToData::Remove {
                    data_info_id,
                    register_id,
                    removal,
                    token,
                })
            }
        }
    }
}
