//! A shard among others: which of its slots this node owns or copies, and what it takes of what other nodes say.
//!
//! A node alone has nothing of this: it owns everything, is always complete, and nobody waits for anybody.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::cluster::exchange::{ToData, ToSession};
use crate::cluster::fence::{Fence, Verdict};
use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::replication::Position;
use crate::cluster::slots::{Complete, Counter, Epoch, Level, Row, Slot, Table};
use crate::limits;
use crate::machine::Now;
use crate::model::names::{CoreId, DataInfoId, Incarnation, Member, NodeId, RegisterId};
use crate::model::version::DatumVersion;

use super::backlog::Backlog;
use super::ownership::{Mode, Ownership, Said, Streams};
use super::replica::Copied;
use crate::data::retention::graces::Graces;
use crate::data::{Data, Effect};

/// Which shard this is, among those of all nodes.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// This core.
    pub me: Member,
    /// This life of the process.
    pub incarnation: Incarnation,
    /// Data cores of this node.
    pub cores: u16,
}

/// What an owner reports to meta: again, until a table shows that it was heard or has no place any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerReport {
    /// It has everything, so that the slot may be moved on.
    Complete(Complete),
    /// A learner has everything, and is waited for: it may become the first replica.
    Level(Level),
}

/// A shard among others.
#[derive(Debug)]
pub(in crate::data) struct Cluster {
    pub(in crate::data) place: Place,
    pub(in crate::data) table: Arc<Table>,
    /// One for each slot of this core.
    standings: Vec<Standing>,
    /// Slots with steps that nobody was sent.
    pub(in crate::data) dirty: BTreeSet<Slot>,
    /// Copies that wait for their turn.
    pub(in crate::data) backlog: Backlog,
    /// What waits for a table that is not known yet.
    held: VecDeque<(NodeId, Parcel)>,
    /// When the claims of sessions go that are down.
    pub(in crate::data) graces: Graces,
    /// Slots whose copies came before the table by which this node gets them.
    pub(in crate::data) early: BTreeSet<Slot>,
    /// Slots of which nothing need be here any more, and something may be.
    pub(in crate::data) released: BTreeSet<Slot>,
    /// Slots whose sessions have not all declared.
    pub(in crate::data) declaring: BTreeSet<Slot>,
    /// Of which sessions said something else last than what is held of them.
    pub(in crate::data) suspected: BTreeSet<(NodeId, Slot)>,
    /// The slot by which it was seen last that this core has not made up for all that a former life may have lost.
    lacking: Option<Slot>,
}

/// What this node is for one slot.
#[derive(Debug, Default)]
pub(in crate::data) struct Standing {
    pub(in crate::data) owned: Option<Ownership>,
    pub(in crate::data) copied: Option<Copied>,
    pub(in crate::data) sealed: Option<SealedBy>,
}

/// The end of an ownership that this node hands over: the next owner gets the rest.
#[derive(Debug)]
pub(in crate::data) struct SealedBy {
    pub(in crate::data) counter: Counter,
    pub(in crate::data) to: NodeId,
    pub(in crate::data) position: Position,
    pub(in crate::data) streams: Streams,
}

impl Cluster {
    /// The slots that belong to this core.
    fn slots(&self) -> impl Iterator<Item = Slot> + use<> {
        let Place { me, cores, .. } = self.place;
        let slots = self.table.count().slots();
        slots.filter(move |slot| slot.core(cores) == me.core)
    }

    /// Whether it is one of them.
    pub(in crate::data) fn is_here(&self, slot: Slot) -> bool {
        let Place { me, cores, .. } = self.place;
        slot.0 < self.table.count().get() && slot.core(cores) == me.core
    }

    pub(in crate::data) fn standing(&self, slot: Slot) -> &Standing {
        &self.standings[slot.index() / usize::from(self.place.cores)]
    }

    pub(in crate::data) fn standing_mut(&mut self, slot: Slot) -> &mut Standing {
        &mut self.standings[slot.index() / usize::from(self.place.cores)]
    }

    /// How much waits for copies.
    pub(in crate::data) fn waiting(&self) -> usize {
        let owned = self.standings.iter().filter_map(|it| it.owned.as_ref());
        owned.map(Ownership::waiting).sum()
    }

    pub(in crate::data) fn owned(&self, slot: Slot) -> Option<&Ownership> {
        self.standing(slot).owned.as_ref()
    }

    pub(in crate::data) fn owned_mut(&mut self, slot: Slot) -> Option<&mut Ownership> {
        self.standing_mut(slot).owned.as_mut()
    }

    /// Others own this slot: what is here of it goes, unless it is a copy, or may be all that is left.
    pub(in crate::data) fn release_unless_needed(&mut self, slot: Slot, row: &Row, is_up: bool) {
        let (me, epoch) = (self.place.me.node, self.table.epoch());
        let standing = self.standing_mut(slot);
        let given_by = standing.copied.as_ref().map(|copied| copied.given_by);
        if is_up && given_by > Some(epoch) {
            self.early.insert(slot);
            return;
        }
        let is_copied = is_up && row.is_copied_by(me);
        if !is_copied && !row.is_kept_by(me) && standing.sealed.is_none() {
            standing.copied = None;
            self.released.insert(slot);
        }
    }

    /// What this node says of a slot.
    pub(in crate::data) fn parcel(
        &self,
        slot: Slot,
        counter: Counter,
        incarnation: Incarnation,
        content: Content,
    ) -> Box<Parcel> {
        Box::new(Parcel {
            slot,
            counter,
            incarnation,
            epoch: self.table.epoch(),
            content,
        })
    }

    /// Asks a session on another node for all that it has to say about a slot.
    pub(in crate::data) fn ask_to_declare(&self, slot: Slot, node: NodeId) -> Option<Effect> {
        let incarnation = self.table.session(node)?;
        let counter = self.table.row(slot).counter;
        Some(Effect::ToNode {
            node,
            parcel: self.parcel(slot, counter, incarnation, Content::DeclareWanted),
        })
    }

    /// What an owner says to a session, on whichever node it is; nothing to one that is down.
    pub(in crate::data) fn to_session(
        &self,
        slot: Slot,
        session: Member,
        message: ToSession,
    ) -> Option<Effect> {
        if session.node == self.place.me.node {
            return Some(Effect::ToSession { session, message });
        }
        let counter = self.owned(slot)?.counter;
        let incarnation = self.table.session(session.node)?;
        let content = Content::ToSession(message);
        Some(Effect::ToNode {
            node: session.node,
            parcel: self.parcel(slot, counter, incarnation, content),
        })
    }
}

impl Data {
    /// The same shard as one of a cluster, in which it has what this table says.
    pub fn join(&mut self, now: Now, place: Place, table: Arc<Table>, out: &mut Vec<Effect>) {
        let slots = usize::from(table.count().get()).div_ceil(usize::from(place.cores));
        self.datums.divide(table.count());
        let cluster = Cluster {
            place,
            table: Arc::clone(&table),
            standings: (0..slots).map(|_| Standing::default()).collect(),
            dirty: BTreeSet::new(),
            backlog: Backlog::default(),
            held: VecDeque::new(),
            graces: Graces::default(),
            early: BTreeSet::new(),
            released: BTreeSet::new(),
            declaring: BTreeSet::new(),
            suspected: BTreeSet::new(),
            lacking: None,
        };
        self.cluster = Some(Box::new(cluster));
        // Who awaits a client does so by slot from here on, and each list gets a version of its own when its slot is complete.
        self.awaiting = None;
        self.renewing = None;
        self.follow_table(now, None, out);
    }

    /// This node was declared gone though it lives, and is another from here on: what it had it has no more, as the next table says.
    pub fn live_anew(&mut self, incarnation: Incarnation) {
        if let Some(cluster) = &mut self.cluster {
            cluster.place.incarnation = incarnation;
        }
    }

    /// Whether this shard owns the service and may speak of it.
    pub fn is_complete(&self, data_info_id: &DataInfoId) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| {
            let owned = cluster.owned(cluster.table.slot_of(data_info_id));
            owned.is_some_and(Ownership::is_complete)
        })
    }

    /// The slot of a service, where there are some.
    pub(in crate::data) fn slot_of(&self, data_info_id: &DataInfoId) -> Option<Slot> {
        let cluster = self.cluster.as_ref()?;
        Some(cluster.table.slot_of(data_info_id))
    }

    /// The counter of the ownership under which a service changes, where there are some.
    pub(in crate::data) fn counter_of(&self, data_info_id: &DataInfoId) -> Option<u64> {
        let cluster = self.cluster.as_ref()?;
        let owned = cluster.owned(cluster.table.slot_of(data_info_id))?;
        Some(owned.counter.0)
    }

    /// Keeps the question for a list that this owner may not show before it is complete. False if it may.
    pub(in crate::data) fn is_asked_early(
        &mut self,
        session: Member,
        data_info_id: &DataInfoId,
        have: DatumVersion,
    ) -> bool {
        let Some(cluster) = &mut self.cluster else {
            return false;
        };
        let slot = cluster.table.slot_of(data_info_id);
        let Some(owned) = cluster.owned_mut(slot).filter(|it| !it.is_complete()) else {
            return false;
        };
        owned
            .asking
            .retain(|(asks, of, _)| (*asks, of) != (session, data_info_id));
        // Bounded by what sessions watch: each asks once.
        owned.asking.push((session, data_info_id.clone(), have));
        true
    }

    /// Who asked before this owner was complete does no more.
    pub(in crate::data) fn is_asked_no_more(&mut self, session: Member, data_info_id: &DataInfoId) {
        let Some(slot) = self.slot_of(data_info_id) else {
            return;
        };
        let cluster = self.cluster.as_mut();
        if let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot)) {
            owned
                .asking
                .retain(|(asks, of, _)| (*asks, of) != (session, data_info_id));
        }
    }

    /// Something is different of a registration, or of a service as a whole: those who copy it are told at the end of the turn.
    pub(in crate::data) fn touch(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: Option<&RegisterId>,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let slot = cluster.table.slot_of(data_info_id);
        let Some(owned) = cluster.owned_mut(slot).filter(|it| it.is_complete()) else {
            return;
        };
        owned
            .dirty
            .insert((data_info_id.clone(), register_id.cloned()));
        cluster.dirty.insert(slot);
    }

    /// Says something to a session, as soon as whoever would take the slot over has what it tells of.
    pub(in crate::data) fn say(
        &mut self,
        slot: Option<Slot>,
        session: Member,
        message: ToSession,
        out: &mut Vec<Effect>,
    ) {
        let (Some(cluster), Some(slot)) = (&mut self.cluster, slot) else {
            return out.push(Effect::ToSession { session, message });
        };
        let Some(owned) = cluster.owned_mut(slot).filter(|it| it.is_complete()) else {
            return;
        };
        match owned.say(session, message) {
            Some(message) => out.extend(cluster.to_session(slot, session, message)),
            None => cluster.backlog.hurry(slot),
        }
    }

    /// Says what waited for a replica that has it.
    pub(in crate::data) fn release_said(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        while let Some((session, message)) = cluster.owned_mut(slot).and_then(Ownership::pop_said) {
            out.extend(cluster.to_session(slot, session, message));
        }
        let Some(owned) = cluster.owned_mut(slot) else {
            return;
        };
        if !owned.has_notice_waiting() {
            // Bounded by the datums: each is either here or untold.
            self.changed.extend(std::mem::take(&mut owned.untold));
        }
        if let Some(level) = owned.find_level(slot) {
            out.push(Effect::ToMeta(OwnerReport::Level(level)));
        }
    }

    /// Whether a change is told later, with what follows, for a notice of its slot waits.
    pub(in crate::data) fn is_told_later(&mut self, data_info_id: &DataInfoId) -> bool {
        let Some(cluster) = &mut self.cluster else {
            return false;
        };
        let slot = cluster.table.slot_of(data_info_id);
        let Some(owned) = cluster.owned_mut(slot).filter(|it| it.has_notice_waiting()) else {
            return false;
        };
        owned.untold.insert(data_info_id.clone());
        true
    }

    /// Another node says something.
    pub(in crate::data) fn on_parcel(
        &mut self,
        now: Now,
        node: NodeId,
        parcel: Parcel,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        if !cluster.is_here(parcel.slot) || !parcel.is_consistent(cluster.table.count()) {
            self.stats.dropped_stale_message += 1;
            return;
        }
        let fence = Fence {
            table: &cluster.table,
            me: cluster.place.me.node,
            incarnation: cluster.place.incarnation,
        };
        match fence.judge(node, &parcel) {
            Verdict::Taken => self.on_taken(now, node, parcel, out),
            // Meta sends every table to every node, so whichever side is behind catches up without being asked.
            Verdict::Dropped | Verdict::Refused => {}
            Verdict::Held => {
                if cluster.held.len() < limits::HELD_PARCELS_MAX {
                    cluster.held.push_back((node, parcel));
                }
            }
        }
    }

    fn on_taken(&mut self, now: Now, node: NodeId, parcel: Parcel, out: &mut Vec<Effect>) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let core = cluster.place.me.core;
        let session = Member { node, core };
        let slot = parcel.slot;
        match parcel.content {
            Content::ToData(message) => {
                self.on_said(now, slot, session, Said::Told(message), out);
            }
            Content::Declare(declare) => {
                self.on_said(now, slot, session, Said::Declared(declare), out);
            }
            Content::Digests(digests) if digests.are_of(slot) => {
                self.on_said(now, slot, session, Said::Summed(digests.of(slot)), out);
            }
            Content::Digests(digests) => self.on_digests(node, &digests, out),
            Content::ToReplica(message) => {
                let of = (slot, parcel.counter, parcel.epoch);
                self.on_copy(now, node, of, message, out);
            }
            Content::Has { attempt, position } => {
                self.on_has(node, slot, attempt, position, out);
            }
            Content::Lost(lost) => self.on_lost(node, slot, lost, out),
            Content::Sealed { position } => self.on_sealed(now, slot, position, out),
            Content::KeptWanted { above } => self.on_kept_wanted(node, slot, above, out),
            Content::Kept(lists) => self.on_kept(now, node, slot, lists, out),
            Content::ToSession(_) | Content::DeclareWanted => {
                debug_assert!(false, "{slot:?}: sessions hear what is said to them");
            }
        }
    }

    /// A session says something to the owner that this node is. What only a complete one takes waits.
    pub(in crate::data) fn on_said(
        &mut self,
        now: Now,
        slot: Slot,
        session: Member,
        said: Said,
        out: &mut Vec<Effect>,
    ) {
        let cluster = self.cluster.as_mut();
        let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot)) else {
            return;
        };
        let is_taken = match (&owned.mode, &said) {
            (Mode::Complete, _)
            | (_, Said::Told(ToData::Interest { .. } | ToData::NoInterest { .. }))
            | (Mode::Declaring { .. }, Said::Declared(_)) => true,
            (Mode::Declaring { .. } | Mode::Following { .. }, _) => false,
        };
        match said {
            said if !is_taken => owned.hold(session, said),
            Said::Told(message) => self.on_told(now, session, message, out),
            Said::Declared(declare) => self.on_declared(now, slot, session, declare, out),
            Said::Summed(digest) => self.on_summed(slot, session.node, digest, out),
        }
    }

    /// A newer table is known. Of the machines of a core this one hears of it first.
    pub(in crate::data) fn on_table(&mut self, now: Now, table: Arc<Table>, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        // The slot count is fixed when the cluster is created, and all per-slot state is sized by it.
        if table.epoch() <= cluster.table.epoch() || table.count() != cluster.table.count() {
            return;
        }
        let former = std::mem::replace(&mut cluster.table, table);
        cluster.suspected.clear();
        self.on_sessions_gone(now.monotonic, &former);
        self.follow_table(now, Some(&former), out);
        let held = self.cluster.as_mut().map(|it| std::mem::take(&mut it.held));
        for (node, parcel) in held.into_iter().flatten() {
            self.on_parcel(now, node, parcel, out);
        }
    }

    fn follow_table(&mut self, now: Now, former: Option<&Table>, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let early = std::mem::take(&mut cluster.early);
        let table = Arc::clone(&cluster.table);
        // Where everybody is who was there, most tables change few slots.
        let same = former.filter(|it| it.nodes() == table.nodes());
        let same = same.filter(|it| it.sessions() == table.sessions());
        let seen = former.map_or_else(Epoch::default, Table::epoch);
        let is_here = |slot: &Slot| cluster.is_here(*slot);
        let mut changed: BTreeSet<_> = match same {
            Some(former) => table.changed_since(former).filter(is_here).collect(),
            None => cluster.slots().collect(),
        };
        changed.extend(early);
        for slot in changed {
            let cluster = self.cluster.as_ref();
            if cluster.is_some_and(|it| it.released.contains(&slot)) {
                self.forget_slot(slot);
            }
            self.follow_row(now, slot, seen, out);
        }
        if !self.journal.is_complete() && self.is_made_up_for() {
            self.journal.be_complete();
        }
    }

    /// Whether nothing is left here of what a former life may have lost the end of.
    fn is_made_up_for(&mut self) -> bool {
        let Some(cluster) = &mut self.cluster else {
            return false;
        };
        let me = cluster.place.me.node;
        let lacks = |slot: &Slot| {
            let row = cluster.table.row(*slot);
            !row.is_complete || row.is_kept_by(me)
        };
        let last = cluster.lacking.filter(lacks);
        cluster.lacking = last.or_else(|| cluster.slots().find(lacks));
        cluster.lacking.is_none()
    }

    /// What was under way between this node and another is lost: what is to be there begins anew.
    pub(in crate::data) fn on_linked(&mut self, node: NodeId, out: &mut Vec<Effect>) {
        let slots = self.cluster.as_ref().map(|cluster| cluster.slots());
        for slot in slots.into_iter().flatten() {
            self.begin_copy(node, slot, out);
        }
    }
}

impl Place {
    /// The core of this node that has this slot.
    pub fn core_of(&self, slot: Slot) -> CoreId {
        slot.core(self.cores)
    }
}
