//! The owner's side of replication: each replica gets a snapshot of the slot, then the changes of
//! every turn. Acknowledgements release the messages to sessions that waited for the replica.

use std::collections::VecDeque;
use std::iter;

use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::replication::{
    Position, ReplicatedRegistration, ReplicationEntry, ReplicationGap, ShortList, StreamPoint,
    StreamResume, ToReplica,
};
use rollcall_cluster::slots::{Epoch, OwnerReport, Slot};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeId, RegisterId};
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::model::version::DatumVersion;
use smallvec::SmallVec;

use super::cluster::ShardCluster;
use super::dirty::RetainedEntries;
use super::ownership::{Ownership, ReplicaStream};
use crate::data::datum::Datum;
use crate::data::history::ShardHistory;
use crate::data::leases::{LeaseTable, key_of};
use crate::data::retention::Retention;
use crate::data::store::DatumStore;
use crate::data::{Effect, ShardState};
use crate::limits;

/// Sends the replication streams of a shard. It only reads the datums.
pub(super) struct StreamSender<'a> {
    now: Instant,
    cluster: &'a mut ShardCluster,
    datums: &'a DatumStore,
    tombstones: &'a Tombstones,
    retention: &'a Retention,
    leases: &'a LeaseTable,
    history: &'a mut ShardHistory,
    /// The queue of datums that need a notice. Deferred notices return to it.
    changed: &'a mut VecDeque<DataInfoId>,
}

impl<'a> StreamSender<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        Self {
            now: cluster.now,
            leases: &state.leases,
            cluster,
            datums: &state.datums,
            tombstones: &state.tombstones,
            retention: &state.retention,
            history: &mut state.history,
            changed: &mut state.outbox.changed,
        }
    }

    /// Sends this turn's changes to the replicas, then the snapshots that are due.
    pub(super) fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while let Some(slot) = self.cluster.unsent_deadlines.pop_first() {
            let streams = self.cluster.owned(slot).into_iter().flat_map(|it| it.streams.active());
            self.send_deadlines(now, slot, streams.map(|it| it.node), out);
        }
        // An emptied set keeps a node for the next turn.
        while let Some(slot) = self.cluster.dirty.pop_first() {
            self.send_changes(slot, out);
            self.release_replicated(slot, out);
        }
        while let Some((node, slot)) = self.cluster.backlog.pop_ready(now) {
            let Some(owned) = self.cluster.owned_mut(slot).filter(|it| it.is_complete()) else {
                continue;
            };
            let (epoch, through) = (owned.epoch, owned.position());
            if let Some(stream) = owned.streams.mark_snapshot_sent(node) {
                self.send_deadlines(now, slot, [node], out);
                let bytes = self.send_snapshot(slot, epoch, through, stream, out);
                self.cluster.backlog.on_sent(now, node, slot, stream.attempt, bytes);
            }
        }
    }

    /// Sends the deadlines of a slot that this node serves, if it has any.
    fn send_deadlines(
        &self,
        now: Instant,
        slot: Slot,
        nodes: impl IntoIterator<Item = NodeId>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(owned) = self.cluster.owned(slot).filter(|it| it.is_complete())
            && let Some(deadlines) =
                self.retention.export(now, slot, &self.cluster.table, self.datums)
        {
            for node in nodes {
                let content = PeerPayload::Deadlines(Box::new(deadlines.clone()));
                out.push(self.cluster.to_peer(node, slot, owned.epoch, content));
            }
        }
    }

    /// Advances the slot's position, and sends its changes to each replica that has been sent a
    /// snapshot.
    pub(super) fn send_changes(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(owned) = self.cluster.owned_mut(slot).filter(|it| !it.dirty.is_empty()) else {
            return;
        };
        let (after, dirty) = owned.advance();
        let (to, epoch) = (owned.position(), owned.epoch);
        let streams: SmallVec<ReplicaStream, 4> = owned.streams.active().copied().collect();
        if streams.is_empty() {
            return;
        }
        let (count, mut retained) = (dirty.len(), RetainedEntries::default());
        let mut entries = Vec::with_capacity(count);
        for changed in dirty {
            let entry = self.export(changed.data_info_id, changed.register_id);
            if let Some(put) = &changed.retained {
                retained.add(put, &entry);
            }
            entries.push(entry);
        }
        let hints = self.history.take_for_replicas(&entries);
        let lease_dates = self.leases.dates.export(self.now, self.cluster.start_of(slot));
        let mut in_full = SmallVec::<ReplicaStream, 4>::new();
        for stream in streams {
            if !hints.is_empty() {
                let content = PeerPayload::Causes(hints.clone());
                out.push(self.cluster.to_peer(stream.node, slot, epoch, content));
            }
            let Some(entries) = retained.take_for((stream.node, stream.incarnation), count) else {
                in_full.push(stream);
                continue;
            };
            let content =
                PeerPayload::RetainedEntries { attempt: stream.attempt, after, to, entries };
            out.push(self.cluster.to_peer(stream.node, slot, epoch, content));
        }
        for (stream, entries) in in_full.iter().zip(iter::repeat_n(entries, in_full.len())) {
            let content = PeerPayload::ToReplica(ToReplica::Entries {
                attempt: stream.attempt,
                after,
                to,
                entries,
                lease_dates,
            });
            out.push(self.cluster.to_peer(stream.node, slot, epoch, content));
        }
    }

    /// Sends the messages to sessions whose changes the replicas have, and reports a learner that
    /// has caught up.
    pub(super) fn release_replicated(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let cluster = &mut *self.cluster;
        while let Some((session, message)) =
            cluster.owned_mut(slot).and_then(Ownership::pop_replicated)
        {
            out.extend(cluster.to_session(slot, session, message));
        }
        let Some(owned) = cluster.owned_mut(slot) else {
            return;
        };
        if !owned.deferred_notices.is_empty() && !owned.has_notice_waiting() {
            // Bounded by the datums: each is either queued or deferred.
            self.changed.extend(std::mem::take(&mut owned.deferred_notices));
        }
        if let Some(in_sync) = owned.poll_learner_in_sync(slot) {
            out.push(Effect::ToMeta(OwnerReport::InSync(in_sync)));
        }
    }

    /// A replica acknowledges a position.
    pub(super) fn on_ack(
        &mut self,
        node: NodeId,
        slot: Slot,
        attempt: u64,
        position: Position,
        out: &mut Vec<Effect>,
    ) {
        self.cluster.backlog.on_ack(node, slot, attempt);
        if let Some(owned) = self.cluster.owned_mut(slot) {
            owned.streams.on_ack(node, attempt, position);
            self.release_replicated(slot, out);
        }
    }

    /// A replica reports a gap in its stream.
    pub(super) fn on_gap(
        &mut self,
        node: NodeId,
        slot: Slot,
        gap: ReplicationGap,
        out: &mut Vec<Effect>,
    ) {
        let roles = self.cluster.roles(slot);
        let owned = roles.owned.as_ref().filter(|owned| owned.is_complete());
        let handed_over = roles.handover.as_ref().map(|handover| &handover.streams);
        let streams = owned.map(|owned| &owned.streams).or(handed_over);
        let stream = streams.and_then(|streams| streams.find(node));
        if stream.is_some_and(|stream| stream.attempt == gap.attempt) {
            self.restart_stream(node, slot, out);
        }
    }

    /// Restarts the stream to a node from a snapshot, if there is one. The snapshot for a handover
    /// bypasses the backlog.
    pub(super) fn restart_stream(&mut self, node: NodeId, slot: Slot, out: &mut Vec<Effect>) {
        let roles = self.cluster.roles_mut(slot);
        if let Some(owned) = &mut roles.owned
            && owned.is_complete()
        {
            let restarted = owned.streams.restart(node);
            self.cluster.queue_snapshots(slot, restarted);
        } else if let Some(handover) = &mut roles.handover
            && handover.next_owner == node
        {
            let (epoch, through) = (handover.epoch, handover.position);
            handover.streams.restart(node);
            if let Some(stream) = handover.streams.mark_snapshot_sent(node) {
                self.send_snapshot(slot, epoch, through, stream, out);
            }
            self.send_seal(slot, out);
        }
    }

    /// Starts the restarted stream to a node. If the node may be at the point `from`, which equals
    /// the current position, it is asked to continue from there. Otherwise it gets a snapshot.
    pub(super) fn start_stream(
        &mut self,
        node: NodeId,
        slot: Slot,
        from: Option<StreamPoint>,
        out: &mut Vec<Effect>,
    ) {
        let cluster = &mut *self.cluster;
        let Some(from) = from else {
            return cluster.queue_snapshots(slot, [node]);
        };
        if let Some(owned) = cluster.owned_mut(slot)
            && let Some(stream) = owned.streams.mark_snapshot_sent(node)
        {
            let StreamPoint { epoch, position } = owned.point();
            let resume = StreamResume { attempt: stream.attempt, from, position };
            owned.streams.on_resume_sent(resume);
            let content = PeerPayload::Resume(resume);
            cluster.unsent_deadlines.insert(slot);
            cluster.backlog.retain(slot, |other| other != node);
            out.push(cluster.to_peer(node, slot, epoch, content));
        }
    }

    /// Sends the next owner the position at which the stream ends.
    pub(super) fn send_seal(&self, slot: Slot, out: &mut Vec<Effect>) {
        if let Some(handover) = &self.cluster.roles(slot).handover {
            let (node, position) = (handover.next_owner, handover.position);
            let content = PeerPayload::Sealed { position };
            out.push(self.cluster.to_peer(node, slot, handover.epoch, content));
        }
    }

    /// Sends the whole slot, and returns its cost in bytes.
    fn send_snapshot(
        &self,
        slot: Slot,
        epoch: Epoch,
        through: Position,
        stream: ReplicaStream,
        out: &mut Vec<Effect>,
    ) -> usize {
        let (mut parts, bytes) = self.snapshot_parts(slot);
        let last = parts.pop().unwrap_or_default();
        let parts = parts.into_iter().map(|entries| (entries, None));
        let parts = parts.chain([(last, Some(through))]);
        for (number, (entries, through)) in (0..).zip(parts) {
            let content = PeerPayload::ToReplica(ToReplica::SnapshotPart {
                attempt: stream.attempt,
                number,
                entries,
                through,
                lease_dates: self.leases.dates.export(self.now, self.cluster.start_of(slot)),
            });
            out.push(self.cluster.to_peer(stream.node, slot, epoch, content));
        }
        bytes
    }

    /// Splits the slot into parts of bounded length and size. Also returns the total cost in bytes.
    fn snapshot_parts(&self, slot: Slot) -> (Vec<Vec<ReplicationEntry>>, usize) {
        let mut parts = vec![Vec::new()];
        let (mut part_bytes, mut total_bytes) = (0, limits::SLOT_SNAPSHOT_BYTES_MIN);
        for data_info_id in self.datums.ids_in_slot(slot) {
            let ids = self.register_ids_of(&data_info_id);
            for register_id in [None].into_iter().chain(ids.into_iter().map(Some)) {
                let step = self.export(data_info_id.clone(), register_id);
                let claims = step.registration.iter().flat_map(|it| &it.claims);
                let bytes: usize = claims.map(|it| it.publisher.pushed_bytes()).sum();
                part_bytes += bytes;
                total_bytes += bytes + limits::SLOT_SNAPSHOT_ENTRY_BYTES;
                let part = parts.last_mut().expect("the list starts with one part");
                part.push(step);
                if part.len() >= limits::SLOT_SNAPSHOT_PART_ENTRIES
                    || part_bytes >= limits::SLOT_SNAPSHOT_PART_BYTES
                {
                    parts.push(Vec::new());
                    part_bytes = 0;
                }
            }
        }
        (parts, total_bytes)
    }

    /// The registration ids of a service that have a claim or a tombstone.
    fn register_ids_of(&self, data_info_id: &DataInfoId) -> Vec<RegisterId> {
        let datum = self.datums.get(data_info_id);
        let mut ids = datum.map_or_else(Vec::new, Datum::register_ids);
        ids.extend(self.tombstones.ids_of(data_info_id).cloned());
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// The current state of a registration, or with `None` only the version of its service.
    fn export(
        &self,
        data_info_id: DataInfoId,
        register_id: Option<RegisterId>,
    ) -> ReplicationEntry {
        let datum = self.datums.get(&data_info_id);
        let registration = register_id.map(|register_id| ReplicatedRegistration {
            tombstone: self.tombstones.find(&data_info_id, &register_id),
            claims: datum.map_or_else(ShortList::new, |datum| datum.export_claims(&register_id)),
            lease: datum
                .filter(|it| !self.leases.is_empty() && it.lease_claim(&register_id).is_some())
                .and_then(|_| self.leases.get(&key_of(&data_info_id, &register_id)))
                .map(|lease| Box::new(lease.export(self.now))),
            register_id,
        });
        ReplicationEntry {
            version: datum.map_or(DatumVersion::UNKNOWN, Datum::version),
            data_info_id,
            registration,
        }
    }
}
