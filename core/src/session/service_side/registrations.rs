//! What the clients of this node publish, kept at the home core of each service: the node's word towards the owner shards.
//!
//! A registration is known here before its owner has it, is sent again until the owner says so, and leaves when its client
//! takes it back or its connection ends. A close removes only what that very connection still holds: a reconnect usually
//! arrives before the close of the connection it replaces.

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

/// A client that waits for its answer.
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

/// What the table of contents has to do for the registrations.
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
    /// Connections that we ended, and until when their publishers await their client.
    graces: VecDeque<(Instant, ConnectId)>,
    /// The node is stopping: its clients are on their way to others, nothing of theirs is removed.
    draining: bool,
    /// An owner has confirmed something since timers were looked at.
    has_confirmed: bool,
    /// Owners count as at work until then.
    confirms_until: Instant,
    /// How long the publishers of a connection that we ended await their client.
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

    /// What all that is published takes in memory.
    pub(super) fn bytes(&self) -> usize {
        self.ledger.bytes()
    }

    /// The places for publishers of this service from this one on, each with who is there.
    pub(super) fn of_service_from(
        &self,
        data_info_id: &DataInfoId,
        place: u64,
    ) -> impl Iterator<Item = (u64, Option<&Arc<Publisher>>)> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(move |service| service.places_from(place))
    }

    /// What stands of this service, in no order.
    pub(super) fn standing(
        &self,
        data_info_id: &DataInfoId,
    ) -> impl Iterator<Item = &Arc<Publisher>> {
        let service = self.ledger.service(data_info_id).into_iter();
        service.flat_map(Service::publishers)
    }

    /// How many publishers this service has here.
    pub(super) fn count_of(&self, data_info_id: &DataInfoId) -> usize {
        self.ledger.service(data_info_id).map_or(0, Service::len)
    }

    /// The services that have registrations here in the order of the ring, from this one on.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.ledger.services_from(first)
    }

    /// Those of them whose place on the ring is one of these.
    pub(super) fn services_within(
        &self,
        places: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.ledger.services_within(places)
    }

    /// Publishers whose connections we ended, and which await their clients.
    pub(super) fn in_grace(&self) -> usize {
        let ended = self.graces.iter();
        ended
            .map(|&(_, connect_id)| self.ledger.count_declared(connect_id))
            .sum()
    }

    /// Has the memory fetch what [`Self::register`] will need.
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
            // What stands in its place may be on its way to the owner, and nobody waits for that any more.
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

    /// A client takes a publisher back, whoever holds it, if its word is the newest.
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
            // A newer connection's stands; that of this one goes.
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

    /// The owner has it, or says why it does not show it.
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

    /// The owner has no room for it: nothing is changed by it, and the client may ask again.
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
        // Its client believes it taken and does not ask again. So the owner is told again, as if it had been silent, until it has room.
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

    /// Something that was removed forbids to show it.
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

    /// Nobody waits for the answer, so nobody will ask again: what stands is told as declared after the removal that forbids it.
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

    /// A connection ended. What it still holds goes now, or after a grace if the end was our doing.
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
            // All it declared stays: which of a client's connections is the later cannot be told for certain.
            // Bounded by the publishers that are kept: only who has some is awaited.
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

    /// A client takes back what this connection of it declared; what others declare under the id stays, and takes its place in the same change.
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

    /// What these clients published on connections that we ended goes: they are not awaited any more.
    pub(super) fn expel(&mut self, clients: &Clients, needs: &mut Vec<Need>) {
        let ended = self.graces.iter().map(|&(_, connect_id)| connect_id);
        for connect_id in ended.collect::<Vec<_>>() {
            self.take_off(connect_id, clients, needs);
        }
    }

    /// How many publishers these clients have on connections that we ended.
    pub(super) fn in_grace_of(&self, clients: &Clients) -> usize {
        let ended = self.graces.iter();
        ended
            .map(|&(_, connect_id)| self.ledger.declared_for(connect_id, clients).count())
            .sum()
    }

    /// What this connection published for these clients goes. Says how many publishers.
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

    /// Everything is declared by this session in another life from here on.
    pub(super) fn live_anew(&mut self, incarnation: u64) {
        let is_awaited = |token| self.changes.have(token);
        self.ledger.live_anew(incarnation, is_awaited);
    }

    /// The order of what stands under an id, if its owner has confirmed it to this life of the session.
    pub(super) fn confirmed(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<Order> {
        let standing = self.ledger.find(data_info_id, register_id)?;
        let is_confirmed = standing.is_confirmed(|token| self.changes.have(token));
        is_confirmed.then_some(standing.publisher.order)
    }

    /// The node stops.
    pub(super) fn drain(&mut self) {
        self.draining = true;
        self.graces.clear();
    }

    /// Everything that this connection declared goes: all it holds, and its claims on what others hold.
    fn remove_all_of(&mut self, connect_id: ConnectId, may_return: bool, needs: &mut Vec<Need>) {
        for (register_id, data_info_id) in self.ledger.take_declared(connect_id) {
            self.withdraw(connect_id, data_info_id, register_id, may_return, needs);
        }
    }

    /// What a connection declared under an id counts no more.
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

    /// What owners of these services have not confirmed is told as it stands.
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

    /// The owner has not confirmed it in time: the client is answered, for this session keeps the registration. The owner is told again if none has
    /// confirmed anything lately: else it is at work on much, and would have twice as much. But what was lost is told again however busy all are.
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

    /// A change that its owner has not confirmed, as it stands; nothing if it was taken back, or told again, meanwhile: that is pending on its
    /// own.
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
                // The successor of its first telling may have gone meanwhile, and what was told later must not be taken out.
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
