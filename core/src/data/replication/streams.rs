//! What an owner sends to those who copy its slots, and what they make of it.

use std::collections::BTreeMap;

use crate::cluster::peer_message::Content;
use crate::cluster::replication::{CopiedRegistration, Lost, Position, Step, ToReplica};
use crate::cluster::slots::{Counter, Epoch, Slot};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, NodeId, RegisterId};

use super::ownership::{Ownership, Stream};
use super::replica::{Copied, Received};
use crate::data::{Data, Datum, Effect};

impl Data {
    /// Sends what became different in this turn to all who copy it, and then the copies whose turn it is.
    pub(in crate::data) fn stream(&mut self, now: Now, out: &mut Vec<Effect>) {
        let cluster = self.cluster.as_mut();
        let dirty = cluster.map(|cluster| std::mem::take(&mut cluster.dirty));
        for slot in dirty.into_iter().flatten() {
            self.stream_slot(slot, out);
            self.release_said(slot, out);
        }
        while let Some(cluster) = &mut self.cluster
            && let Some((node, slot)) = cluster.backlog.next(now.monotonic)
        {
            let Some(owned) = cluster.owned_mut(slot).filter(|it| it.is_complete()) else {
                continue;
            };
            let (counter, through) = (owned.counter, owned.position());
            if let Some(stream) = owned.streams.send(node) {
                let bytes = self.send_whole(slot, counter, through, stream, out);
                if let Some(cluster) = &mut self.cluster {
                    let backlog = &mut cluster.backlog;
                    backlog.sent(now.monotonic, (node, slot), stream.attempt, bytes);
                }
            }
        }
    }

    /// These nodes get a copy when it is their turn.
    pub(in crate::data) fn await_turn(&mut self, slot: Slot, nodes: Vec<NodeId>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let is_urgent = cluster.owned(slot).is_some_and(|owned| owned.waiting() > 0);
        for node in nodes {
            cluster.backlog.add(node, slot, is_urgent);
        }
    }

    pub(in crate::data) fn stream_slot(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let cluster = self.cluster.as_mut();
        let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot)) else {
            return;
        };
        if owned.dirty.is_empty() {
            return;
        }
        let (after, dirty) = owned.step();
        let (to, counter) = (owned.position(), owned.counter);
        let streams: Vec<Stream> = owned.streams.sent().copied().collect();
        if streams.is_empty() {
            return;
        }
        let steps: Vec<Step> = dirty
            .into_iter()
            .map(|(data_info_id, register_id)| self.step_of(data_info_id, register_id))
            .collect();
        for stream in streams {
            let message = ToReplica::Steps {
                attempt: stream.attempt,
                after,
                to,
                steps: steps.clone(),
            };
            self.send_copy(slot, counter, stream, message, out);
        }
    }

    /// The copy of this node begins anew, if it gets one.
    pub(in crate::data) fn begin_copy(&mut self, node: NodeId, slot: Slot, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let standing = cluster.standing_mut(slot);
        if let Some(owned) = &mut standing.owned
            && owned.is_complete()
        {
            let begun = owned.streams.begin(node);
            self.await_turn(slot, begun.into_iter().collect());
        } else if let Some(sealed) = &mut standing.sealed
            && sealed.to == node
        {
            let (counter, through) = (sealed.counter, sealed.position);
            sealed.streams.begin(node);
            if let Some(stream) = sealed.streams.send(node) {
                self.send_whole(slot, counter, through, stream, out);
            }
            self.send_seal(slot, out);
        }
    }

    /// Copies everything there is; tells what that costs, in bytes.
    fn send_whole(
        &mut self,
        slot: Slot,
        counter: Counter,
        through: Position,
        stream: Stream,
        out: &mut Vec<Effect>,
    ) -> usize {
        let (mut parts, bytes) = self.parts_of(slot);
        let last = parts.pop().unwrap_or_default();
        let parts = parts.into_iter().map(|steps| (steps, None));
        let parts = parts.chain([(last, Some(through))]);
        for (number, (steps, through)) in (0..).zip(parts) {
            let message = ToReplica::Part {
                attempt: stream.attempt,
                number,
                steps,
                through,
            };
            self.send_copy(slot, counter, stream, message, out);
        }
        bytes
    }

    fn send_copy(
        &self,
        slot: Slot,
        counter: Counter,
        stream: Stream,
        message: ToReplica,
        out: &mut Vec<Effect>,
    ) {
        let content = Content::ToReplica(message);
        out.extend(self.cluster.as_ref().map(|cluster| Effect::ToNode {
            node: stream.node,
            parcel: cluster.parcel(slot, counter, cluster.place.incarnation, content),
        }));
    }

    /// All there is of a slot, in parts that are neither many steps nor long, and what it costs.
    fn parts_of(&self, slot: Slot) -> (Vec<Vec<Step>>, usize) {
        let mut parts = vec![Vec::new()];
        let (mut bytes, mut whole) = (0, limits::COPY_BYTES_MIN);
        for data_info_id in self.datums.of_slot(slot) {
            let ids = self.register_ids_of(&data_info_id);
            for register_id in [None].into_iter().chain(ids.into_iter().map(Some)) {
                let step = self.step_of(data_info_id.clone(), register_id);
                let claims = step.registration.iter().flat_map(|it| &it.claims);
                let pushed: usize = claims.map(|it| it.publisher.pushed_bytes()).sum();
                bytes += pushed;
                whole += pushed + limits::COPY_STEP_BYTES;
                let part = parts.last_mut().expect("there is one from the beginning");
                part.push(step);
                if part.len() >= limits::COPY_PART_STEPS || bytes >= limits::COPY_PART_BYTES {
                    parts.push(Vec::new());
                    bytes = 0;
                }
            }
        }
        (parts, whole)
    }

    /// The registrations of which there is something: a claim, or that one was removed.
    fn register_ids_of(&self, data_info_id: &DataInfoId) -> Vec<RegisterId> {
        let datum = self.datums.get(data_info_id);
        let mut ids = datum.map_or_else(Vec::new, Datum::register_ids);
        ids.extend(self.tombstones.of(data_info_id).cloned());
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    fn step_of(&self, data_info_id: DataInfoId, register_id: Option<RegisterId>) -> Step {
        let datum = self.datums.get(&data_info_id);
        let registration = register_id.map(|register_id| CopiedRegistration {
            tombstone: self.tombstones.find(&data_info_id, &register_id),
            claims: datum.map_or_else(Vec::new, |datum| datum.copy_claims(&register_id)),
            register_id,
        });
        Step {
            version: datum.map_or(crate::data::DatumVersion::NOTHING_KNOWN, Datum::version),
            data_info_id,
            registration,
        }
    }

    /// A copy says how far it is.
    pub(in crate::data) fn on_has(
        &mut self,
        node: NodeId,
        slot: Slot,
        attempt: u64,
        position: Position,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        cluster.backlog.arrived(node, slot, attempt);
        if let Some(owned) = cluster.owned_mut(slot) {
            owned.streams.on_has(node, attempt, position);
            self.release_said(slot, out);
        }
    }

    /// A copy lacks something.
    pub(in crate::data) fn on_lost(
        &mut self,
        node: NodeId,
        slot: Slot,
        lost: Lost,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let standing = cluster.standing(slot);
        let owned = standing.owned.as_ref().map(|owned| &owned.streams);
        let sealed = standing.sealed.as_ref().map(|sealed| &sealed.streams);
        let streams = owned.filter(|_| standing.owned.as_ref().is_some_and(Ownership::is_complete));
        let stream = streams.or(sealed).and_then(|streams| streams.find(node));
        if stream.is_some_and(|stream| stream.attempt == lost.attempt) {
            self.begin_copy(node, slot, out);
        }
    }

    /// The owner of a slot that is copied here says something.
    pub(in crate::data) fn on_copy(
        &mut self,
        now: Now,
        owner: NodeId,
        (slot, counter, epoch): (Slot, Counter, Epoch),
        message: ToReplica,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let standing = cluster.standing_mut(slot);
        if standing
            .owned
            .as_ref()
            .is_some_and(|owned| !owned.is_following())
        {
            return;
        }
        let copied = standing
            .copied
            .take_if(|copied| copied.is_of(owner, counter));
        let mut copied = copied.unwrap_or_else(|| Copied::new(owner, counter));
        copied.given_by = copied.given_by.max(epoch);
        let received = copied.receive(message);
        let progress = copied.progress();
        standing.copied = Some(copied);
        let content = match received {
            Received::Nothing => return,
            Received::Lost(lost) => Content::Lost(lost),
            Received::Known => progress_of(progress),
            Received::Whole(steps) => {
                self.replace_slot(now.monotonic, slot, steps);
                progress_of(progress)
            }
            Received::Changes(steps) => {
                steps
                    .into_iter()
                    .for_each(|step| self.apply(now.monotonic, step));
                progress_of(progress)
            }
        };
        out.extend(self.cluster.as_ref().map(|cluster| Effect::ToNode {
            node: owner,
            parcel: cluster.parcel(slot, counter, cluster.place.incarnation, content),
        }));
        self.complete_if_followed(now, slot, out);
    }

    /// Forgets some of what need not be here any more.
    pub(in crate::data) fn forget_released(&mut self) {
        let mut cleared = 0;
        while cleared < limits::SLOTS_CLEARED_PER_TURN
            && let Some(cluster) = &mut self.cluster
            && let Some(slot) = cluster.released.pop_first()
        {
            // Most are empty where there are many nodes.
            cleared += usize::from(self.datums.in_slot(slot).next().is_some());
            self.forget_slot(slot);
        }
    }

    /// Nothing of a slot is here any more.
    pub(in crate::data) fn forget_slot(&mut self, slot: Slot) {
        for (data_info_id, _) in self.take_slot(slot) {
            self.journal.forgotten(&data_info_id);
        }
    }

    /// A whole copy takes the place of what is here.
    ///
    /// The journal is told who came and who went, so that a write cut short loses nobody who stays. Only a service that goes back in its version,
    /// as one may that this node owned, is forgotten first.
    fn replace_slot(&mut self, now: Instant, slot: Slot, steps: Vec<Step>) {
        let version_of = |step: &Step| (step.data_info_id.clone(), step.version);
        let versions: BTreeMap<_, _> = steps.iter().map(version_of).collect();
        let mut continued = Vec::new();
        for (data_info_id, was) in self.take_slot(slot) {
            match versions.get(&data_info_id) {
                Some(&version) if version >= was.version() => continued.push((data_info_id, was)),
                _ => self.journal.forgotten(&data_info_id),
            }
        }
        steps.into_iter().for_each(|step| self.apply(now, step));
        for (data_info_id, was) in continued {
            let is = self.datums.get_or_insert(&data_info_id);
            let listed = was.publishers().iter().map(|it| &it.register_id);
            for gone in listed.filter(|id| is.find(id).is_none()) {
                self.journal.gone(&data_info_id, gone, is.version());
            }
        }
    }

    /// Takes the datums of a slot out. What is written of them stays.
    fn take_slot(&mut self, slot: Slot) -> Vec<(DataInfoId, Datum)> {
        if let Some(cluster) = &mut self.cluster {
            cluster.released.remove(&slot);
        }
        let mut taken = Vec::new();
        for data_info_id in self.datums.of_slot(slot) {
            self.keep(&data_info_id);
            let Some(datum) = self.datums.remove(&data_info_id) else {
                continue;
            };
            self.stored.take(datum.publishers());
            self.awaited -= datum.awaiting as usize;
            datum.awaited().for_each(|it| self.room.settle(it.weight()));
            for publisher in datum.publishers().iter() {
                self.journal.discount(&data_info_id, publisher);
            }
            taken.push((data_info_id, datum));
        }
        taken
    }

    /// Makes the copy what the owner has.
    pub(in crate::data) fn apply(&mut self, now: Instant, step: Step) {
        let Step {
            data_info_id,
            version,
            registration,
        } = step;
        self.versions.raise(version);
        let datum = self.datums.get_or_insert(&data_info_id);
        // No publisher may ever tell the journal of it. Unknown after a restart, it would get a version that subscribers ignore.
        if datum.publishers().is_empty() && version > datum.version() {
            self.journal.renewed(&data_info_id, version);
        }
        datum.follow(version);
        if let Some(registration) = registration {
            let register_id = registration.register_id;
            let (was, is) = datum.paste_claims(&register_id, registration.claims);
            self.stored.replace(was.as_deref(), is.as_deref());
            if let Some(is) = is.as_ref().filter(|it| it.awaits_client()) {
                self.awaited += 1;
                self.room.await_back(is.weight());
            }
            if let Some(was) = was.as_ref().filter(|it| it.awaits_client()) {
                self.awaited -= 1;
                self.room.settle(was.weight());
            }
            match (was, is) {
                (was, Some(is)) => self
                    .journal
                    .put(&data_info_id, &is, was.as_deref(), version),
                (Some(was), None) => self.journal.removed(&data_info_id, &was, version),
                (None, None) => {}
            }
            if let Some(order) = registration.tombstone {
                self.tombstones
                    .bury(now, &data_info_id, &register_id, order);
            }
        }
        self.forget_later(now, &data_info_id);
    }
}

fn progress_of(progress: Option<(u64, Position)>) -> Content {
    let (attempt, position) = progress.expect("what was taken in is there up to somewhere");
    Content::Has { attempt, position }
}
