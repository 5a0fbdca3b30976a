//! What a shard does when the table gives it a slot, takes one, or changes who copies it; and when a session is down.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::cluster::exchange::Removal;
use crate::cluster::peer_message::Content;
use crate::cluster::replication::{CopiedClaim, CopiedRegistration, Position, Step};
use crate::cluster::resync::{Declare, Shown};
use crate::cluster::slots::{Complete, Epoch, Slot};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, Incarnation, Member, RegisterId};
use crate::model::publisher::{Holder, Order, Publisher};

use super::cluster::{OwnerReport, SealedBy};
use super::ownership::{Mode, Ownership};
use crate::data::{Data, Datum, DatumVersion, Effect};

impl Data {
    /// Becomes what the table says about a slot, after the one that was seen before.
    pub(in crate::data) fn follow_row(
        &mut self,
        now: Now,
        slot: Slot,
        seen: Epoch,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let place = cluster.place;
        let me = place.me.node;
        let row = cluster.table.row(slot).clone();
        let node = cluster.table.node(me);
        let is_up = node.is_some_and(|node| node.incarnation == place.incarnation);
        let is_mine = is_up && row.owner == me;
        let owned = cluster.owned(slot).map(|owned| owned.counter);
        if owned.is_some_and(|counter| !is_mine || counter != row.counter) {
            self.give_up(slot, out);
        }
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let table = Arc::clone(&cluster.table);
        let standing = cluster.standing_mut(slot);
        standing
            .sealed
            .take_if(|it| row.from != Some(me) || row.counter != it.counter.next());
        if !is_mine {
            return cluster.release_unless_needed(slot, &row, is_up);
        }
        if standing.owned.is_none() {
            let copied = standing.copied.as_ref();
            let has_copy = copied.is_some_and(|copied| copied.progress().is_some());
            let mut owned = Ownership::new(now.monotonic, &row, has_copy);
            if !row.is_whole {
                let version = |id: &DataInfoId| self.datums.get(id).map(Datum::version);
                let ids = self.datums.of_slot(slot).into_iter();
                let versions = ids.filter_map(|id| Some((id.clone(), version(&id)?)));
                owned.inherited = versions.collect();
            }
            standing.owned = Some(owned);
        }
        let owned = standing.owned.as_mut().expect("it is there from here on");
        owned.keepers.follow(&row);
        let mut held = VecDeque::new();
        if owned.is_following() && row.from.is_none() {
            // Whoever handed the slot over is down. What sessions declare is under way, or was held.
            owned.mode = Mode::declaring(now.monotonic);
            held = owned.take_held();
        }
        let begun = owned.streams.follow(&row, &table, seen);
        if owned.is_complete() {
            let holds = |node| row.is_copied_by(node);
            if let Some(cluster) = &mut self.cluster {
                cluster.backlog.keep(slot, holds);
            }
            self.await_turn(slot, begun);
            self.release_said(slot, out);
        }
        if self.is_declaring(slot) {
            self.note_declaring(slot);
            self.ask_keepers(slot, out);
            for (session, said) in held {
                self.on_said(now, slot, session, said, out);
            }
            self.complete_if_declared(now, slot, out);
        }
    }

    fn is_declaring(&self, slot: Slot) -> bool {
        let cluster = self.cluster.as_ref();
        let owned = cluster.and_then(|cluster| cluster.owned(slot));
        owned.is_some_and(Ownership::is_declaring)
    }

    /// The version for a change of a list that may be outdated, as this owner has not heard everybody yet: the least that is higher. Nobody is
    /// told of it. By the clock, the list would be the newest of all journals after another kill, and what was shown last would be lost.
    pub(in crate::data) fn version_while_declaring(
        &mut self,
        id: &DataInfoId,
    ) -> Option<DatumVersion> {
        let cluster = self.cluster.as_ref();
        let cluster = cluster.filter(|it| !it.declaring.is_empty())?;
        let owned = cluster.owned(cluster.table.slot_of(id))?;
        if !owned.is_declaring() || owned.is_whole {
            return None;
        }
        let version = self.datums.get(id)?.version().successor();
        self.versions.raise(version);
        Some(version)
    }

    fn note_declaring(&mut self, slot: Slot) {
        if let Some(cluster) = &mut self.cluster {
            cluster.standing_mut(slot).copied = None;
            cluster.declaring.insert(slot);
        }
    }

    /// The slot is no longer this node's, or is so anew. If it was moved, the next owner gets the rest; nobody else is told anything any more.
    fn give_up(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let me = cluster.place.me.node;
        let (to, from, counter) = {
            let row = cluster.table.row(slot);
            (row.owner, row.from, row.counter)
        };
        let owned = cluster.owned(slot);
        let seals = owned.is_some_and(|owned| {
            owned.is_complete() && from == Some(me) && counter == owned.counter.next()
        });
        if seals {
            self.stream_slot(slot, out);
        }
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        cluster.dirty.remove(&slot);
        cluster.declaring.remove(&slot);
        cluster.backlog.keep(slot, |_| false);
        let standing = cluster.standing_mut(slot);
        let Some(owned) = standing.owned.take() else {
            return;
        };
        let follows = owned.streams.sent().any(|stream| stream.node == to);
        standing.sealed = seals.then(|| SealedBy {
            counter: owned.counter,
            to,
            position: owned.position(),
            streams: owned.streams,
        });
        let table = Arc::clone(&cluster.table);
        self.changed.retain(|id| table.slot_of(id) != slot);
        self.asking.retain(|(_, id, _)| table.slot_of(id) != slot);
        self.gated.retain(|effect| !effect.is_about(slot, &table));
        for data_info_id in self.datums.of_slot(slot) {
            if let Some(datum) = self.datums.get_mut(&data_info_id) {
                datum.fall_silent();
            }
        }
        match seals {
            true if follows => self.send_seal(slot, out),
            // Its copy had not had its turn.
            true => self.begin_copy(to, slot, out),
            false => {}
        }
    }

    /// Tells the next owner where the stream ends.
    pub(in crate::data) fn send_seal(&self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let Some(sealed) = &cluster.standing(slot).sealed else {
            return;
        };
        let position = sealed.position;
        let content = Content::Sealed { position };
        let incarnation = cluster.place.incarnation;
        out.push(Effect::ToNode {
            node: sealed.to,
            parcel: cluster.parcel(slot, sealed.counter, incarnation, content),
        });
    }

    /// The last owner says where its stream ends.
    pub(in crate::data) fn on_sealed(
        &mut self,
        now: Now,
        slot: Slot,
        position: Position,
        out: &mut Vec<Effect>,
    ) {
        let cluster = self.cluster.as_mut();
        if let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot))
            && let Mode::Following { sealed } = &mut owned.mode
        {
            *sealed = Some(position);
            self.complete_if_followed(now, slot, out);
        }
    }

    /// Completes what was moved here if all of it has come.
    pub(in crate::data) fn complete_if_followed(
        &mut self,
        now: Now,
        slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let standing = cluster.standing(slot);
        let is_there = match standing.owned.as_ref().map(|owned| &owned.mode) {
            Some(&Mode::Following {
                sealed: Some(position),
            }) => standing.copied.as_ref().is_some_and(|it| it.has(position)),
            _ => false,
        };
        if is_there {
            self.complete(now, slot, out);
        }
    }

    /// A session says everything it has to say about a slot.
    pub(in crate::data) fn on_declared(
        &mut self,
        now: Now,
        slot: Slot,
        session: Member,
        declare: Declare,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let Some(incarnation) = cluster.table.session(session.node) else {
            return;
        };
        for (data_info_id, register_id, order) in declare.removed {
            self.on_removed_elsewhere(now, &data_info_id, &register_id, order);
        }
        let mut declared = BTreeSet::new();
        for (data_info_id, publisher) in declare.claims {
            declared.insert((data_info_id.clone(), publisher.register_id.clone()));
            let datum = self.datums.get(&data_info_id);
            if !datum.is_some_and(|datum| datum.has_claim(&publisher)) {
                self.on_put(now, data_info_id, publisher);
            }
        }
        let is_its =
            |holder: Holder| (holder.node, holder.incarnation) == (session.node, incarnation.0);
        for (data_info_id, register_id, removal) in self.claims_in(slot, is_its, true) {
            if !declared.contains(&(data_info_id.clone(), register_id.clone())) {
                self.on_remove(now, data_info_id, register_id, &removal);
            }
        }
        let cluster = self.cluster.as_mut();
        if let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot))
            && let Mode::Declaring { declared, .. } = &mut owned.mode
        {
            declared.insert(session.node, incarnation);
            owned.compare(declare.shown);
            self.complete_if_declared(now, slot, out);
        }
    }

    fn on_removed_elsewhere(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        order: Order,
    ) {
        if self.tombstones.find(data_info_id, register_id) >= Some(order) {
            return;
        }
        let tombstones = &mut self.tombstones;
        let highest = tombstones.bury(now.monotonic, data_info_id, register_id, order);
        self.touch(data_info_id, Some(register_id));
        if let Some(datum) = self.datums.get_mut(data_info_id) {
            let shift = datum.forbid(register_id, highest);
            self.on_shift(now, data_info_id, shift);
        }
    }

    /// What certain holders claim in a slot, each with the word that takes it back.
    pub(in crate::data) fn claims_in(
        &self,
        slot: Slot,
        is_meant: impl Fn(Holder) -> bool,
        may_return: bool,
    ) -> Vec<(DataInfoId, RegisterId, Removal)> {
        let mut claims = Vec::new();
        for data_info_id in self.datums.of_slot(slot) {
            let datum = self.datums.get(&data_info_id);
            let publishers = datum.into_iter().flat_map(crate::data::Datum::claims);
            claims.extend(
                publishers
                    .filter(|it| is_meant(it.holder))
                    .map(|publisher| {
                        let removal = Removal {
                            holder: publisher.holder,
                            order: publisher.order,
                            may_return,
                            successor: None,
                        };
                        (data_info_id.clone(), publisher.register_id.clone(), removal)
                    }),
            );
        }
        claims
    }

    pub(in crate::data) fn complete_if_declared(
        &mut self,
        now: Now,
        slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let owned = cluster.owned(slot);
        if owned.is_some_and(|owned| owned.has_all_there_is(now.monotonic, &cluster.table)) {
            self.complete(now, slot, out);
        }
    }

    /// Makes up from what subscribers are shown for what this node lacks: dead sessions may have said it, or their clients may be on their way.
    fn adopt(&mut self, now: Now, shown: Shown, had: DatumVersion) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let Shown {
            data_info_id,
            version,
            publishers,
        } = shown;
        let table = Arc::clone(&cluster.table);
        let is_alive =
            |holder: Holder| table.session(holder.node) == Some(Incarnation(holder.incarnation));
        if had > version {
            return;
        }
        // Who holds a list must be told if nobody of it is left: it is known, and perhaps empty.
        let known = Step {
            data_info_id: data_info_id.clone(),
            version,
            registration: None,
        };
        self.apply(now.monotonic, known);
        let datum = self.datums.get(&data_info_id);
        let listed: BTreeSet<_> = publishers.iter().map(|it| &it.register_id).collect();
        let outdated = datum.into_iter().flat_map(Datum::claims);
        let outdated = outdated.filter(|it| !is_alive(it.holder));
        let outdated = outdated.filter(|it| !listed.contains(&it.register_id));
        let outdated: Vec<_> = outdated.map(|it| it.register_id.clone()).collect();
        for register_id in outdated.into_iter().filter(|_| had < version) {
            self.claim(now, &data_info_id, register_id, |claims| {
                claims.retain(|claim| is_alive(claim.publisher.holder));
            });
        }
        for publisher in publishers {
            let tombstone = self.tombstones.find(&data_info_id, &publisher.register_id);
            if tombstone.is_some_and(|it| it.forbids_version_of(publisher.order)) {
                continue;
            }
            let publisher = match is_alive(publisher.holder) {
                true => Arc::new(Publisher {
                    holder: Holder::SOMEBODY,
                    ..Publisher::clone(&publisher)
                }),
                false => publisher,
            };
            let register_id = publisher.register_id.clone();
            self.claim(now, &data_info_id, register_id, |claims| {
                let is_its = |it: &CopiedClaim| {
                    let holder = it.publisher.holder;
                    holder.is_of_same_session(publisher.holder)
                };
                let is_known = |it: &CopiedClaim| {
                    let is_newer = it.publisher.order >= publisher.order;
                    is_newer && (is_its(it) || publisher.awaits_client())
                };
                if !claims.iter().any(is_known) {
                    claims.retain(|it| !it.publisher.awaits_client() && !is_its(it));
                    claims.push(CopiedClaim {
                        publisher,
                        is_forbidden: false,
                        is_held: false,
                    });
                }
            });
        }
    }

    /// Changes who claims a registration id without telling anybody: the service gets a version of its own soon.
    fn claim(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
        change: impl FnOnce(&mut Vec<CopiedClaim>),
    ) {
        let datum = self.datums.get_or_insert(data_info_id);
        let mut claims = datum.copy_claims(&register_id);
        change(&mut claims);
        let registration = CopiedRegistration {
            register_id,
            tombstone: None,
            claims,
        };
        let step = Step {
            data_info_id: data_info_id.clone(),
            // In the journal it must stand above what sessions have declared meanwhile.
            version: self.next_version(now, data_info_id),
            registration: Some(registration),
        };
        self.apply(now.monotonic, step);
    }

    /// This node has everything that there is of a slot: each list gets a version of this ownership, copies begin anew, and what waited is heard.
    fn complete(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let cluster = self.cluster.as_mut();
        let owned = cluster.and_then(|cluster| cluster.owned_mut(slot));
        for (shown, had) in owned.map_or_else(Vec::new, Ownership::take_shown) {
            self.adopt(now, shown, had);
        }
        for data_info_id in self.datums.of_slot(slot) {
            self.renew(now, &data_info_id);
            self.hold_anew(now.monotonic, &data_info_id);
        }
        self.begin_graces_in(now.monotonic, slot);
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        cluster.declaring.remove(&slot);
        let standing = cluster.standing_mut(slot);
        standing.copied = None;
        let Some(owned) = &mut standing.owned else {
            return;
        };
        let held = owned.complete();
        self.asking.append(&mut owned.asking);
        let begun = owned.streams.begin_all();
        let counter = owned.counter;
        out.push(Effect::ToMeta(OwnerReport::Complete(Complete {
            slot,
            counter,
        })));
        self.await_turn(slot, begun);
        for (session, said) in held {
            self.on_said(now, slot, session, said, out);
        }
    }

    /// Asks those who have not declared for their word.
    pub(in crate::data) fn ask_for_declares(&mut self, now: Now, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let (mut late, mut looked_at) = (Vec::new(), Vec::new());
        for slot in cluster.declaring.clone() {
            let Some(owned) = cluster.owned_mut(slot) else {
                continue;
            };
            if owned.has_waited_enough(now.monotonic) {
                late.push(slot);
                continue;
            }
            let Mode::Declaring { ask_at, .. } = &mut owned.mode else {
                continue;
            };
            if *ask_at > now.monotonic {
                continue;
            }
            *ask_at = now.monotonic + limits::DECLARE_ASKED_EVERY;
            owned.keepers.ask_again();
            looked_at.push(slot);
            let asked = cluster
                .owned(slot)
                .map_or_else(Vec::new, |owned| owned.mode.undeclared(&cluster.table));
            let asked = asked.into_iter();
            let others = asked.filter(|&node| node != cluster.place.me.node);
            out.extend(others.filter_map(|node| cluster.ask_to_declare(slot, node)));
        }
        for slot in looked_at {
            self.ask_keepers(slot, out);
            self.complete_if_declared(now, slot, out);
        }
        for slot in late {
            // What they claim stays, and what they say later is heard as a repair.
            self.stats.takeovers_without_a_session += 1;
            self.complete(now, slot, out);
        }
    }

    /// When something of this is due.
    pub(in crate::data) fn cluster_timeout(&self) -> Option<Instant> {
        let cluster = self.cluster.as_ref()?;
        if !cluster.dirty.is_empty() || !cluster.released.is_empty() {
            return Some(Instant::default());
        }
        let copies = cluster.backlog.next_timeout();
        let asks = cluster
            .declaring
            .iter()
            .filter_map(|&slot| match cluster.owned(slot)?.mode {
                Mode::Declaring { ask_at, .. } => Some(ask_at),
                Mode::Following { .. } | Mode::Complete => None,
            });
        let graces = cluster.graces.next_timeout();
        let graces = graces.filter(|_| !self.graces_are_held);
        asks.chain(graces).chain(copies).min()
    }
}
