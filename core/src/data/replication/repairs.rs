//! Makes up for lost messages: those of a link that was cut, and those that this shard dropped from
//! a full queue. Nothing else is lost, so only the affected slots are repaired.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_cluster::lease::SlotDates;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::{ReplicationGap, StreamResume, ToReplica};
use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::cluster::ShardCluster;
use super::losses::DroppedInput;
use super::streams::StreamSender;
use super::takeover::TakeoverHandler;
use crate::data::{Effect, ShardState};
use crate::limits;

/// Repairs the streams of a shard.
pub(super) struct RepairHandler<'a> {
    state: &'a mut ShardState,
    cluster: &'a mut ShardCluster,
}

impl<'a> RepairHandler<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        Self { state, cluster }
    }

    /// A link to or from a node is up. Earlier messages about these slots may be lost.
    pub(super) fn on_linked(
        &mut self,
        node: NodeId,
        slots: impl Iterator<Item = Slot>,
        out: &mut Vec<Effect>,
    ) {
        for slot in slots {
            if !self.cluster.is_local(slot) {
                continue;
            }
            out.extend(self.resume_again(node, slot));
            match self.probe(node, slot) {
                Some(probe) => out.push(probe),
                None => StreamSender::new(self.state, self.cluster).restart_stream(node, slot, out),
            }
            self.query_again(node, slot, out);
        }
    }

    /// Without its request to continue, a replica that has everything would report a gap.
    fn resume_again(&self, node: NodeId, slot: Slot) -> Option<Effect> {
        let owned = self.cluster.owned(slot)?;
        let content = PeerPayload::Resume(owned.streams.unacknowledged_resume(node)?);
        Some(self.cluster.to_peer(node, slot, owned.epoch, content))
    }

    /// Empty entries at the current position. A replica that has everything acknowledges them, and
    /// any other reports a gap, so only a slot that has lost something gets a snapshot.
    fn probe(&self, node: NodeId, slot: Slot) -> Option<Effect> {
        let owned = self.cluster.owned(slot).filter(|it| it.is_complete())?;
        let stream = owned.streams.active().find(|it| it.node == node)?;
        let content = PeerPayload::ToReplica(ToReplica::Entries {
            lease_dates: SlotDates::default(),
            attempt: stream.attempt,
            after: owned.position(),
            to: owned.position(),
            entries: Vec::new(),
        });
        Some(self.cluster.to_peer(node, slot, owned.epoch, content))
    }

    /// Repeats the query to a previous replica, if a takeover waits for it.
    fn query_again(&mut self, node: NodeId, slot: Slot, out: &mut Vec<Effect>) {
        if let Some(owned) = self.cluster.owned_mut(slot).filter(|it| it.is_resyncing()) {
            owned.previous_replicas.reset_queried(node);
            TakeoverHandler::new(self.state, self.cluster).query_previous_replicas(slot, out);
        }
    }

    /// Holds a message until a newer table arrives. If there is no room, its sender has to repeat
    /// it.
    pub(super) fn hold(&mut self, node: NodeId, message: PeerMessage, out: &mut Vec<Effect>) {
        let cluster = &mut *self.cluster;
        let is_full = cluster.deferred.len() >= limits::HELD_PEER_MESSAGES_MAX;
        let has_reserve = cluster.deferred.len() < 2 * limits::HELD_PEER_MESSAGES_MAX;
        match message.content {
            PeerPayload::ToData(_) | PeerPayload::Resync(_) | PeerPayload::Digests(_)
                if is_full =>
            {
                let dropped =
                    DroppedInput { table_version: message.table_version, has_resync: true };
                cluster.losses.on_dropped(message.slot, node, dropped);
            }
            PeerPayload::ToReplica(
                ToReplica::SnapshotPart { attempt, .. } | ToReplica::Entries { attempt, .. },
            )
            | PeerPayload::Resume(StreamResume { attempt, .. })
                if is_full =>
            {
                let gap = PeerPayload::ReplicaGap(ReplicationGap { attempt });
                out.push(cluster.to_peer(node, message.slot, message.epoch, gap));
            }
            PeerPayload::Causes(_) | PeerPayload::Deadlines(_) if is_full => {}
            // Bounded by the reserve, which has room for a seal or a query per slot.
            _ if has_reserve => cluster.deferred.push_back((node, message)),
            _ => {}
        }
    }

    pub(super) fn on_timeout(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let losses = &mut self.cluster.losses;
        let is_idle = losses.dropped.is_empty() && losses.takeovers.is_empty();
        if now < losses.checks_at || is_idle && self.cluster.resyncing.is_empty() {
            return;
        }
        losses.checks_at = now + limits::LOSS_CHECK_INTERVAL;
        self.request_dropped(out);
        self.watch_takeovers(now, out);
    }

    /// Asks sessions to resend what was dropped, once their slot can take it.
    fn request_dropped(&mut self, out: &mut Vec<Effect>) {
        let mut dropped = std::mem::take(&mut self.cluster.losses.dropped);
        let cluster = &*self.cluster;
        dropped.retain(|&(slot, node), input| {
            if !can_take(cluster, slot, *input) {
                return true;
            }
            if cluster.owned(slot).is_some() {
                out.extend(cluster.request_resync(slot, node));
            }
            false
        });
        self.cluster.losses.dropped = dropped;
    }

    /// Asks again in takeovers that have waited for very long.
    fn watch_takeovers(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let known = std::mem::take(&mut self.cluster.losses.takeovers);
        let mut takeovers = BTreeMap::new();
        let table = Arc::clone(&self.cluster.table);
        for slot in self.cluster.resyncing.clone() {
            let epoch = table.row(slot).epoch;
            let mut asked_at = known.get(&(slot, epoch)).copied().unwrap_or(now);
            if now.since(asked_at) >= limits::TAKEOVER_RESEND_AFTER {
                asked_at = now;
                let owned = self.cluster.owned(slot).into_iter();
                let pending = owned.flat_map(|it| it.phase.pending_sessions(&table));
                out.extend(pending.filter_map(|node| self.cluster.request_resync(slot, node)));
            }
            takeovers.insert((slot, epoch), asked_at);
        }
        self.cluster.losses.takeovers = takeovers;
    }
}

/// Whether input that is sent again would not be dropped again.
fn can_take(cluster: &ShardCluster, slot: Slot, input: DroppedInput) -> bool {
    cluster.table.version() >= input.table_version
        && cluster.owned(slot).is_none_or(|owned| {
            let has_room = owned.unreplicated_count() < limits::UNREPLICATED_PER_SLOT_MAX / 2;
            owned.is_complete() && has_room || owned.is_resyncing() && input.has_resync
        })
}
