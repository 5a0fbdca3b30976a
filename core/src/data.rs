//! The owner of a shard: the one place where a datum changes and gets its next version.
//!
//! What arrives in one turn is merged: each changed datum costs one notice per interested session, however many publishers
//! moved. A removal leaves a tombstone, so that an older registration that comes late cannot revive what is gone.
//!
//! Notices and answers tell only what the journal has written; while a write is under way, changes gather for the next.

mod claims;
pub mod datum;
mod datums;
pub mod journal;
mod lately;
mod previous_processes;
mod questions;
mod replication;
mod retention;
mod room;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::exchange::{Denial, Removal, ToData, ToSession, Token};
use crate::cluster::peer_message::Parcel;
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Slot, Table};
use crate::limits;
use crate::machine::{Instant, Machine, Now};
use crate::model::clients::Clients;
use crate::model::memory::Stock;
use crate::model::names::{DataInfoId, Member, NodeId, RegisterId};
use crate::model::publisher::{Order, Publisher};
use crate::model::tombstones::Tombstones;
use crate::model::version::{DatumVersion, VersionClock};
use crate::stats::Stats;
use crate::support::budget::Budget;
use crate::support::tables::Seed;

use datum::{Datum, Shift};
use datums::DatumStore;
use journal::{Failure, Journal, Lane, Operation};
use lately::Lately;
use replication::cluster::Cluster;
pub use replication::cluster::{OwnerReport, Place};
use replication::ownership::Said;
use retention::awaiting::Awaiting;
use retention::emptied::Emptied;
use room::Room;

/// What can happen to an owner shard.
#[derive(Debug)]
pub enum Event {
    /// A session core says something.
    FromSession {
        /// Which one; answers and notices go there.
        session: Member,
        /// What it says.
        message: ToData,
    },
    /// A session core of this node says all it has to say about a slot.
    Declared {
        /// Which one.
        session: Member,
        /// Of which slot.
        slot: Slot,
        /// All of it.
        declare: Box<Declare>,
    },
    /// Another node says something about a slot of this core.
    FromNode {
        /// Which one.
        node: NodeId,
        /// What it says.
        parcel: Box<Parcel>,
    },
    /// A newer table is known. A core's owner shard hears of it before its session.
    Table(Arc<Table>),
    /// What was under way between this node and another may be lost.
    Linked(NodeId),
    /// The disk has ended what it was asked to do last in this lane.
    Disk {
        /// Which lane.
        lane: Lane,
        /// Why it was not done, in words.
        result: Result<(), Failure>,
        /// The buffer that was written.
        buffer: Vec<u8>,
    },
    /// These clients are not awaited any more.
    Expel(Clients),
    /// Whether operators want publishers to stay whose sessions are gone, or whose clients did not come back.
    HoldGraces(bool),
    /// What is told with a list has changed: it goes out again, under a new version.
    Renew(DataInfoId),
    /// The node ends in order: nothing follows.
    Seal,
}

/// What an owner shard may do.
#[derive(Debug)]
pub enum Effect {
    /// Say something to a session core.
    ToSession {
        /// To which.
        session: Member,
        /// What.
        message: ToSession,
    },
    /// Say something to another node.
    ToNode {
        /// To which.
        node: NodeId,
        /// What.
        parcel: Box<Parcel>,
    },
    /// Tell meta how far an ownership is.
    ToMeta(OwnerReport),
    /// Have the disk do something; its end is an event.
    Disk {
        /// In which lane; the last operation there has ended.
        lane: Lane,
        /// What.
        operation: Operation,
    },
    /// Tell the operator.
    Report(Report),
}

/// What an operator would act on, or be glad to hear.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// Pushes no longer wait for the disk; says why.
    JournalDegraded(String),
    /// All is on the disk again.
    JournalRecovered,
    /// Most publishers from before the restart have not come back: they are awaited for longer.
    ReturnExtended {
        /// How many are missing.
        missing: usize,
        /// Of how many.
        awaited: usize,
    },
    /// Nobody from before the restart is awaited any more.
    ReturnOver {
        /// How many did not come back in time.
        removed: usize,
        /// Of how many.
        awaited: usize,
    },
}

/// The datums of one shard.
#[derive(Debug)]
pub struct Data {
    datums: DatumStore,
    versions: VersionClock,
    lately: Lately,
    /// Changed since the last notice, each once, in the order of their first change.
    changed: VecDeque<DataInfoId>,
    /// What waits at the journal's gate: it may be said once the write that is under way is done.
    gated: Vec<Effect>,
    /// Who asked for a datum whose last change is not written.
    asking: Vec<(Member, DataInfoId, DatumVersion)>,
    tombstones: Tombstones,
    /// Datums without publishers.
    emptied: Emptied,
    /// How long publishers are held whose connections ended, where a list would lose most of its own; zero is not at all.
    protect: Duration,
    /// Datums with publishers that are held, by when these go.
    holds: BTreeSet<(Instant, DataInfoId)>,
    stored: Stock,
    room: Room,
    awaiting: Option<Awaiting>,
    /// Publishers that are shown and await their client.
    awaited: usize,
    /// How long they do.
    return_grace: Duration,
    removed_awaiting: usize,
    /// Operators want nobody to go because a grace is over.
    graces_are_held: bool,
    /// Up to this version something may have been shown that is lost.
    unsure: DatumVersion,
    /// Where the walk is that gives such lists versions of their own.
    renewing: Option<usize>,
    journal: Journal,
    /// Nothing while the node is alone.
    cluster: Option<Box<Cluster>>,
    stats: Stats,
}

impl Effect {
    /// Whether it tells a session of a service in this slot.
    fn is_about(&self, slot: Slot, table: &Table) -> bool {
        match self {
            Self::ToSession { message, .. } => message
                .data_info_id()
                .is_some_and(|id| table.slot_of(id) == slot),
            _ => false,
        }
    }
}

impl Data {
    /// An empty shard that gives no version at or below `floor`.
    pub fn new(seed: Seed, floor: DatumVersion, journal: Journal) -> Self {
        Self {
            datums: DatumStore::new(seed),
            versions: VersionClock::new(floor, 0),
            lately: Lately::default(),
            changed: VecDeque::new(),
            gated: Vec::new(),
            asking: Vec::new(),
            tombstones: Tombstones::new(seed),
            emptied: Emptied::default(),
            protect: Duration::ZERO,
            holds: BTreeSet::new(),
            stored: Stock::default(),
            room: Room::default(),
            awaiting: None,
            awaited: 0,
            return_grace: limits::RETURN_GRACE,
            removed_awaiting: 0,
            graces_are_held: false,
            unsure: DatumVersion::new(0),
            renewing: None,
            journal,
            cluster: None,
            stats: Stats::default(),
        }
    }

    /// The same shard, whose lists may come to so many bytes in a push, on a node with so much memory for what clients register.
    #[must_use]
    pub fn within(self, list_bytes_max: usize, memory: Arc<Budget>) -> Self {
        Self {
            room: Room::new(list_bytes_max, memory),
            ..self
        }
    }

    /// How its journal does.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// One datum.
    pub fn datum(&self, data_info_id: &DataInfoId) -> Option<&Datum> {
        self.datums.get(data_info_id)
    }

    /// A session declares what an owner has taken before: there is room for it.
    fn on_put(&mut self, now: Now, data_info_id: DataInfoId, publisher: Arc<Publisher>) {
        self.put(now, data_info_id, publisher, false);
    }

    /// Gives why it is not shown, if it is not.
    fn put(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        publisher: Arc<Publisher>,
        needs_room: bool,
    ) -> Option<Denial> {
        self.touch(&data_info_id, Some(&publisher.register_id));
        let tombstone = self.tombstones.find(&data_info_id, &publisher.register_id);
        let datum = self.datums.get_or_insert(&data_info_id);
        if needs_room && let Err(bound) = datum.check_room(&publisher, &self.room) {
            self.rest(now.monotonic, &data_info_id);
            return Some(Denial::NoRoom(bound));
        }
        let (shift, refused) = datum.put(Arc::clone(&publisher), tombstone);
        let former_life = match shift {
            Shift::Shown { was: None, .. } if datum.awaiting > 0 => {
                datum.take_former_life(&publisher)
            }
            _ => Shift::Unseen,
        };
        self.stats.registrations_stale += u64::from(matches!(shift, Shift::Unseen));
        self.on_shift(now, &data_info_id, shift);
        self.on_shift(now, &data_info_id, former_life);
        refused.map(Denial::Removed)
    }

    /// Takes the successor out of a removal for which there is no room, and gives why.
    fn drop_too_much(
        &mut self,
        data_info_id: &DataInfoId,
        removal: &mut Removal,
    ) -> Option<Denial> {
        let successor = removal.successor.as_ref()?;
        let datum = self.datums.get_mut(data_info_id)?;
        let bound = datum.check_room(successor, &self.room).err()?;
        removal.successor = None;
        Some(Denial::NoRoom(bound))
    }

    /// Gives the removal that forbids to show the successor, if one does.
    fn on_remove(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: &Removal,
    ) -> Option<Order> {
        self.touch(&data_info_id, Some(&register_id));
        let (at, order) = (now.monotonic, removal.order);
        let tombstone = self.tombstones.bury(at, &data_info_id, &register_id, order);
        let is_held = self.must_hold(now.monotonic, &data_info_id, &register_id, removal);
        let datum = self.datums.get_mut(&data_info_id)?;
        let (shift, refused) = datum.remove(&register_id, removal, tombstone, is_held);
        let is_unseen = matches!(shift, Shift::Unseen);
        self.on_shift(now, &data_info_id, shift);
        if is_unseen && !is_held {
            self.rest(now.monotonic, &data_info_id);
        }
        refused
    }

    /// What is shown may have changed: counts it, writes it down, and has it told.
    fn on_shift(&mut self, now: Now, data_info_id: &DataInfoId, shift: Shift) {
        let was = match shift {
            Shift::Unseen => return,
            Shift::HolderMoved { was, is } => {
                self.count_if_awaited(data_info_id, &is);
                self.touch(data_info_id, Some(&is.register_id));
                self.journal.put_unseen(data_info_id, &is, Some(&was));
                Some(was)
            }
            Shift::Shown { was, is } => {
                self.count_if_awaited(data_info_id, &is);
                self.stored.replace(was.as_deref(), Some(&is));
                if was.is_none() {
                    self.keep(data_info_id);
                }
                let version = self.mark_changed(now, data_info_id);
                self.touch(data_info_id, Some(&is.register_id));
                self.journal.put(data_info_id, &is, was.as_deref(), version);
                was
            }
            Shift::Gone { was } => {
                self.stored.replace(Some(&was), None);
                let version = self.mark_changed(now, data_info_id);
                self.touch(data_info_id, Some(&was.register_id));
                self.journal.removed(data_info_id, &was, version);
                self.forget_later(now.monotonic, data_info_id);
                Some(was)
            }
        };
        if let Some(was) = was.filter(|was| was.awaits_client()) {
            self.room.settle(was.weight());
            self.on_returned(now, data_info_id);
        }
    }

    /// Lets a datum go that was kept for claims which were never shown.
    fn rest(&mut self, now: Instant, data_info_id: &DataInfoId) {
        let Some(datum) = self.datums.get(data_info_id) else {
            return;
        };
        if datum.was_never_published() && datum.is_unused() {
            self.datums.remove(data_info_id);
        } else if datum.kept_until.is_none() {
            self.forget_later(now, data_info_id);
        }
    }

    /// If the datum is empty: its version is remembered for a while from here on.
    fn forget_later(&mut self, now: Instant, data_info_id: &DataInfoId) {
        self.keep(data_info_id);
        let Some(datum) = self.datums.get_mut(data_info_id) else {
            return;
        };
        if datum.publishers().is_empty() && !datum.was_never_published() {
            let until = now + limits::EMPTY_DATUM_KEPT;
            datum.kept_until = Some(until);
            self.emptied.insert(until, data_info_id);
        }
    }

    fn keep(&mut self, data_info_id: &DataInfoId) {
        let datum = self.datums.get_mut(data_info_id);
        if let Some(until) = datum.and_then(|datum| datum.kept_until.take()) {
            self.emptied.remove(until, data_info_id);
        }
    }

    /// A version for the datum, above all that this shard has given or heard of.
    fn next_version(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
        let renew_at = self.journal.renew_at();
        let version = match self.counter_of(data_info_id) {
            Some(counter) => self.versions.next_of(counter, now, renew_at),
            None => self.versions.next(now, renew_at),
        };
        if self.versions.is_at(now, renew_at) {
            self.journal.reserve(self.versions.reserve(now));
        }
        version
    }

    /// Gives the datum its next version, and has it told.
    fn mark_changed(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
        let version = self.version_while_declaring(data_info_id);
        let version = version.unwrap_or_else(|| self.next_version(now, data_info_id));
        self.advance(now, data_info_id, version);
        version
    }

    fn advance(&mut self, now: Now, data_info_id: &DataInfoId, version: DatumVersion) {
        self.stats.datum_versions += 1;
        let found = self.datums.find_mut(data_info_id);
        let (place, datum) = found.expect("the caller has just changed it");
        self.lately.note(now.monotonic, place, data_info_id);
        if datum.advance(version) {
            // Bounded by the datums: each is in it once until it was told.
            self.changed.push_back(data_info_id.clone());
        }
    }

    /// The same list under a new version.
    fn renew(&mut self, now: Now, data_info_id: &DataInfoId) {
        let version = self.next_version(now, data_info_id);
        self.advance(now, data_info_id, version);
        self.touch(data_info_id, None);
        self.journal.renewed(data_info_id, version);
        self.forget_later(now.monotonic, data_info_id);
    }

    fn on_interest(
        &mut self,
        now: Now,
        session: Member,
        data_info_id: DataInfoId,
        have: DatumVersion,
        out: &mut Vec<Effect>,
    ) {
        if have > self.versions.highest() {
            // The session saw a former life of this shard: what is given from here on must be above it.
            self.versions.raise(have);
        }
        if self.is_asked_early(session, &data_info_id, have) {
            return;
        }
        let datum = self.datums.get_or_insert(&data_info_id);
        if let Some(awaiting) = &mut self.awaiting
            && awaiting.withholds(datum)
        {
            awaiting.withhold_answer(session, data_info_id, have);
            return;
        }
        if have > datum.version() && (!datum.was_never_published() || self.cluster.is_some()) {
            // Somebody was shown a higher version: the same list again, above it. A lone node that knows of none may have lost it.
            self.renew(now, &data_info_id);
        }
        self.renew_if_unsure(now, &data_info_id);
        let datum = self.datums.get(&data_info_id);
        if datum.is_some_and(|datum| self.journal.lets_through(datum.version())) {
            let answer = self.answer_interest(session, data_info_id, have);
            answer.into_iter().for_each(|it| self.route(it, out));
        } else {
            self.asking.push((session, data_info_id, have));
        }
    }

    fn answer_interest(
        &mut self,
        session: Member,
        data_info_id: DataInfoId,
        have: DatumVersion,
    ) -> Option<Effect> {
        let datum = self.datums.get_mut(&data_info_id)?;
        datum.add_interest(session);
        let message = datum.answer_interest(data_info_id, have);
        Some(Effect::ToSession { session, message })
    }

    fn on_no_interest(&mut self, now: Instant, session: Member, data_info_id: &DataInfoId) {
        self.asking
            .retain(|(asks, of, _)| (*asks, of) != (session, data_info_id));
        if let Some(awaiting) = &mut self.awaiting {
            awaiting.no_answer(session, data_info_id);
        }
        self.is_asked_no_more(session, data_info_id);
        let Some(datum) = self.datums.get_mut(data_info_id) else {
            return;
        };
        datum.remove_interest(session);
        if !datum.has_interest() {
            self.rest(now, data_info_id);
        }
    }

    /// Says what changed, as soon as that is written; what changes meanwhile is said later.
    fn tell(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.stream(now, out);
        if self.journal.is_gate_open() {
            self.say_gated(out);
            let mut gated = std::mem::take(&mut self.gated);
            for (session, data_info_id, have) in std::mem::take(&mut self.asking) {
                gated.extend(self.answer_interest(session, data_info_id, have));
            }
            self.notify(&mut gated);
            self.gated = gated;
        }
        let is_waited_for = !self.gated.is_empty();
        let (datums, versions) = (&self.datums, &self.versions);
        self.journal.work(now, datums, versions, is_waited_for, out);
        self.release(out);
    }

    /// Says what waited for a write that is done, or is not waited for any more.
    fn release(&mut self, out: &mut Vec<Effect>) {
        if self.journal.is_gate_open() {
            self.say_gated(out);
        }
        out.extend(self.journal.take_reports().map(Effect::Report));
    }

    fn say_gated(&mut self, out: &mut Vec<Effect>) {
        if self.cluster.is_none() {
            return out.append(&mut self.gated);
        }
        for effect in std::mem::take(&mut self.gated) {
            self.route(effect, out);
        }
    }

    /// What tells of a service in a slot is said once its copies are as new.
    fn route(&mut self, effect: Effect, out: &mut Vec<Effect>) {
        match effect {
            Effect::ToSession { session, message } => {
                let slot = message.data_info_id().and_then(|id| self.slot_of(id));
                self.say(slot, session, message, out);
            }
            effect => out.push(effect),
        }
    }

    fn notify(&mut self, out: &mut Vec<Effect>) {
        while let Some(data_info_id) = self.changed.pop_front() {
            if self.is_told_later(&data_info_id) {
                continue;
            }
            // An unused datum whose version cannot grow looks unchanged, and may be gone already.
            if let Some(datum) = self.datums.get_mut(&data_info_id) {
                datum.notify(&data_info_id, out);
            }
        }
    }

    /// A session says something that this shard takes.
    fn on_told(&mut self, now: Now, session: Member, message: ToData, out: &mut Vec<Effect>) {
        let slot = self.slot_of(message.data_info_id());
        let (token, refused): (Token, Option<Denial>) = match message {
            ToData::Put {
                data_info_id,
                publisher,
                token,
            } => (token, self.put(now, data_info_id, publisher, true)),
            ToData::Remove {
                data_info_id,
                register_id,
                mut removal,
                token,
            } => {
                let too_much = self.drop_too_much(&data_info_id, &mut removal);
                let forbidden = self.on_remove(now, data_info_id, register_id, &removal);
                (token, forbidden.map(Denial::Removed).or(too_much))
            }
            ToData::Interest { data_info_id, have } => {
                return self.on_interest(now, session, data_info_id, have, out);
            }
            ToData::NoInterest { data_info_id } => {
                return self.on_no_interest(now.monotonic, session, &data_info_id);
            }
        };
        self.say(slot, session, ToSession::Done { token, refused }, out);
    }

    fn forget_empty(&mut self, now: Instant) {
        while let Some(data_info_id) = self.emptied.pop_due(now) {
            let datum = self.datums.get_mut(&data_info_id);
            if datum.is_some_and(|datum| {
                datum.kept_until = None;
                datum.is_forgettable()
            }) {
                self.datums.remove(&data_info_id);
            }
        }
    }
}

impl Machine for Data {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::FromSession { session, message } => match self.slot_of(message.data_info_id()) {
                Some(slot) => self.on_said(now, slot, session, Said::Told(message), out),
                None => self.on_told(now, session, message, out),
            },
            Event::Declared {
                session,
                slot,
                declare,
            } => self.on_said(now, slot, session, Said::Declared(*declare), out),
            Event::FromNode { node, parcel } => self.on_parcel(now, node, *parcel, out),
            Event::Table(table) => self.on_table(now, table, out),
            Event::Linked(node) => self.on_linked(node, out),
            Event::Disk {
                lane,
                result,
                buffer,
            } => {
                self.journal.on_done(now, lane, result, buffer, out);
                self.release(out);
            }
            Event::Expel(clients) => self.expel(now, &clients),
            Event::HoldGraces(is_on) => self.graces_are_held = is_on,
            Event::Renew(data_info_id) => {
                // Whoever is not complete yet gives it a new version then.
                if self.datums.get(&data_info_id).is_some() && self.is_complete(&data_info_id) {
                    self.renew(now, &data_info_id);
                }
            }
            Event::Seal => self.journal.seal(),
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let is_untold = !self.changed.is_empty() || !self.asking.is_empty();
        if is_untold && self.journal.is_gate_open() || self.is_renewing() {
            return Some(Instant::default());
        }
        let emptied = self.emptied.next_timeout();
        let ends = |it: &&Awaiting| it.withholds_any() || !self.graces_are_held;
        let awaiting = self.awaiting.as_ref().filter(ends);
        let awaiting = awaiting.and_then(Awaiting::next_timeout);
        let holds = self.holds.first().map(|&(until, _)| until);
        let journal = self.journal.next_timeout();
        let tombstones = self.tombstones.next_timeout();
        let cluster = self.cluster_timeout();
        [cluster, emptied, awaiting, holds, journal, tombstones]
            .into_iter()
            .flatten()
            .min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.settle_returning(now, out);
        self.end_graces(now, out);
        self.ask_for_declares(now, out);
        self.end_holds(now);
        self.renew_unsure(now);
        self.tell(now, out);
        self.forget_released();
        self.forget_empty(now.monotonic);
        self.tombstones.expire(now.monotonic);
    }
}

#[cfg(test)]
mod tests;
