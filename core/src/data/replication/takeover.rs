//! Changes of ownership: what a shard does when the table gives it a slot, takes one away or
//! changes its replicas, and how a new owner becomes complete.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::ToData;
use rollcall_cluster::peer_message::CopyProgress;
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::replication::Position;
use rollcall_cluster::resync::{Resync, VisibleList};
use rollcall_cluster::slots::{OwnerReport, Slot, TableVersion, TakeoverReport};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{NodeCore, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::cluster::{ShardCluster, SlotHandover};
use super::digests::DigestChecker;
use super::inheritance::VersionKeeper;
use super::losses::DroppedInput;
use super::ownership::{OwnerPhase, Ownership, SessionInput};
use super::previous_replicas::{InterruptedWait, OwnCopy};
use super::reconcile::Reconciler;
use super::replica::ReplicaProgress;
use super::streams::StreamSender;
use crate::data::leases::{Inheritance, Succession};
use crate::data::persistent::PersistentWriter;
use crate::data::{Effect, ShardState, ShardWriter};
use crate::limits;

/// Moves the slots of a shard through the phases of ownership.
pub(super) struct TakeoverHandler<'a> {
    state: &'a mut ShardState,
    cluster: &'a mut ShardCluster,
}

impl<'a> TakeoverHandler<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        Self { state, cluster }
    }

    fn writer(&mut self) -> ShardWriter<'_, ShardCluster> {
        ShardWriter::new(self.state, self.cluster)
    }

    fn sender(&mut self) -> StreamSender<'_> {
        StreamSender::new(self.state, self.cluster)
    }

    fn reconciler(&mut self) -> Reconciler<'_> {
        Reconciler::new(self.state, self.cluster)
    }

    /// Handles input from a session, or queues it if the owner's phase does not admit it yet.
    pub(super) fn on_input(
        &mut self,
        now: Now,
        slot: Slot,
        session: NodeCore,
        input: SessionInput,
        out: &mut Vec<Effect>,
    ) {
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let is_admitted = match (&owned.phase, &input) {
            (OwnerPhase::Complete, _)
            | (
                _,
                SessionInput::Request(
                    ToData::Interest { .. }
                    | ToData::NoInterest { .. }
                    | ToData::Version { .. }
                    | ToData::CheckCopy { .. },
                ),
            )
            | (OwnerPhase::Resyncing { .. }, SessionInput::Resync(_)) => true,
            (OwnerPhase::Resyncing { .. }, SessionInput::Digest(_)) => owned.was_first_replica,
            (OwnerPhase::Resyncing { .. } | OwnerPhase::Following { .. }, _) => false,
        };
        match input {
            input if !is_admitted && owned.is_input_full() => {
                let dropped = DroppedInput {
                    has_resync: owned.is_following() && !matches!(input, SessionInput::Request(_)),
                    ..DroppedInput::default()
                };
                self.cluster.losses.on_dropped(slot, session.node, dropped);
            }
            input if !is_admitted => owned.queue_input(now.monotonic, session, input),
            SessionInput::Request(request) => self.writer().on_request(now, session, request, out),
            SessionInput::Resync(resync) => self.on_resync(now, slot, session.node, resync, out),
            SessionInput::Digest(digest) => self.on_digest(now, slot, session.node, digest, out),
        }
    }

    /// Takes the role that the table assigns in a slot. `previous_version` is that of the table
    /// applied before.
    pub(super) fn apply_row(
        &mut self,
        now: Now,
        slot: Slot,
        previous_version: TableVersion,
        out: &mut Vec<Effect>,
    ) {
        let (identity, table) = (self.cluster.identity, Arc::clone(&self.cluster.table));
        let (me, row) = (identity.me.node, table.row(slot));
        let is_up = table.node(me).is_some_and(|node| node.incarnation == identity.incarnation);
        let is_owner = is_up && row.owner == me;
        let owned_epoch = self.cluster.owned(slot).map(|owned| owned.epoch);
        if owned_epoch.is_some_and(|epoch| !is_owner || epoch != row.epoch) {
            self.give_up(now, slot, out);
        }
        let wait = self.take_interrupted_wait(now, slot, is_owner || !row.awaits_sessions());
        let roles = self.cluster.roles_mut(slot);
        roles.handover.take_if(|it| row.handoff_from != Some(me) || row.epoch != it.epoch.next());
        if !is_owner {
            return self.cluster.release_unless_needed(slot, row, is_up);
        }
        let has_replica = roles.has_replica();
        let owned = roles.owned.get_or_insert_with(|| {
            let mut owned = Ownership::new(now.monotonic, row, has_replica);
            owned.replicated_version = self.state.versions.highest();
            if !row.is_clean_takeover {
                let datums = &self.state.datums;
                let ids = datums.ids_in_slot(slot).into_iter();
                let versions = ids.filter_map(|id| datums.get(&id).map(|it| (id, it.version())));
                owned.inherited = versions.collect();
                owned.own_copy = OwnCopy::of(&self.state.journal, has_replica);
            }
            Box::new(owned)
        });
        owned.previous_replicas.apply_row(row, owned.own_copy);
        if let Some(InterruptedWait { deadline, .. }) = wait {
            owned.previous_replicas.stop_waiting_for_absent_nodes(deadline);
        }
        let mut queued = VecDeque::new();
        if owned.is_following() && row.handoff_from.is_none() {
            // The previous owner failed during the handover. The sessions' resyncs are in flight
            // or queued.
            owned.phase = OwnerPhase::resyncing(now.monotonic);
            queued = owned.take_queued_input(now.monotonic);
        }
        if owned.is_complete() {
            return self.update_streams(slot, previous_version, out);
        }
        owned.streams.apply_row(row, &table, previous_version);
        if owned.is_resyncing() {
            if let Some(replica) = roles.replica.take().filter(|_| owned.was_first_replica) {
                owned.base = replica.point();
            }
            self.cluster.resyncing.insert(slot);
            self.query_previous_replicas(slot, out);
            for (session, input) in queued {
                self.on_input(now, slot, session, input, out);
            }
            self.complete_if_resynced(now, slot, out);
        }
    }

    /// A wait that goes on is reported again, because the slot may have yet another owner.
    fn take_interrupted_wait(
        &mut self,
        now: Now,
        slot: Slot,
        has_ended: bool,
    ) -> Option<InterruptedWait> {
        let waits = &mut self.cluster.interrupted_waits;
        waits.get_mut(&slot)?.reports_at.get_or_insert(now.monotonic + limits::LINK_SUSPECT_AFTER);
        has_ended.then(|| waits.remove(&slot))?
    }

    /// Adapts the streams of a complete owner to the table. A replica that may have dropped its
    /// data in a table that this node has skipped usually still has it.
    fn update_streams(
        &mut self,
        slot: Slot,
        previous_version: TableVersion,
        out: &mut Vec<Effect>,
    ) {
        let table = Arc::clone(&self.cluster.table);
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let (row, point) = (table.row(slot), owned.point());
        let active: Vec<_> = owned.streams.active().map(|it| it.node).collect();
        let started = owned.streams.apply_row(row, &table, previous_version);
        let backlog = &mut self.cluster.backlog;
        backlog.retain(slot, |node| row.has_replica_on(node));
        for node in started {
            let from = active.contains(&node).then_some(point);
            self.sender().start_stream(node, slot, from, out);
        }
        self.sender().release_replicated(slot, out);
    }

    /// Ends this node's ownership, because the slot has another owner or epoch. After a planned
    /// move the next owner gets the rest of the stream. Nothing more is sent to anyone else.
    fn give_up(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let (me, row) = (self.cluster.identity.me.node, self.cluster.table.row(slot));
        let next_owner = row.owner;
        let is_handover = self.cluster.owned(slot).is_some_and(|owned| {
            owned.is_complete() && row.handoff_from == Some(me) && row.epoch == owned.epoch.next()
        });
        let services = self.state.datums.ids_in_slot(slot);
        if is_handover {
            self.writer().leases(now).mark_dirty(&services);
            self.sender().send_changes(slot, out);
        }
        self.cluster.dirty.remove(&slot);
        self.cluster.gated.discard(slot);
        self.cluster.resyncing.remove(&slot);
        self.cluster.backlog.retain(slot, |_| false);
        let roles = self.cluster.roles_mut(slot);
        let Some(owned) = roles.owned.take() else {
            return;
        };
        let deadline = owned.previous_replicas.pending_deadline(now.monotonic);
        let deadline = deadline.filter(|_| owned.is_resyncing());
        let has_snapshot = owned.streams.active().any(|stream| stream.node == next_owner);
        if is_handover {
            roles.replica = Some(ReplicaProgress::new(me, owned.epoch, Some(owned.point())));
        }
        roles.handover = is_handover.then(|| {
            Box::new(SlotHandover {
                epoch: owned.epoch,
                next_owner,
                position: owned.position(),
                streams: owned.streams,
            })
        });
        if let Some(deadline) = deadline {
            // The link to a node that has just returned may not be up yet.
            let reports_at = Some(deadline.max(now.monotonic + limits::LINK_SUSPECT_AFTER));
            let wait = InterruptedWait { deadline, reports_at };
            self.cluster.interrupted_waits.insert(slot, wait);
        }
        self.state.outbox.discard_slot(slot, &self.cluster.table);
        self.writer().leases(now).give_up(&services);
        for data_info_id in services {
            if let Some(datum) = self.state.datums.get_mut(&data_info_id) {
                datum.end_ownership();
            }
            self.state.release_if_unused(now.monotonic, &data_info_id);
        }
        if is_handover && has_snapshot {
            self.sender().send_seal(slot, out);
        } else if is_handover {
            self.sender().restart_stream(next_owner, slot, out);
        }
    }

    /// A previous owner reports the position at which its stream ends, or the end of its wait.
    pub(super) fn on_sealed(
        &mut self,
        now: Now,
        slot: Slot,
        position: Position,
        out: &mut Vec<Effect>,
    ) {
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        if let OwnerPhase::Following { sealed } = &mut owned.phase {
            *sealed = Some(position);
            self.complete_if_handed_over(now, slot, out);
        } else {
            owned.previous_replicas.stop_waiting_for_absent_nodes(now.monotonic);
            self.complete_if_resynced(now, slot, out);
        }
    }

    /// Completes a planned move once the whole stream of the previous owner has arrived.
    pub(super) fn complete_if_handed_over(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let roles = self.cluster.roles_mut(slot);
        if let Some(owned) = &mut roles.owned
            && let OwnerPhase::Following { sealed: Some(end) } = owned.phase
            && let Some(replica) = roles.replica.take_if(|it| it.has_reached(end))
        {
            owned.base = replica.point().filter(|_| owned.was_first_replica);
            self.complete(now, slot, out);
        }
    }

    /// A session sends a digest instead of its claims. If it matches, it counts as a resync.
    fn on_digest(
        &mut self,
        now: Now,
        slot: Slot,
        node: NodeId,
        digest: ClaimDigest,
        out: &mut Vec<Effect>,
    ) {
        let mut checker = DigestChecker::new(self.state, self.cluster);
        if let Some(incarnation) = checker.on_slot_digest(slot, node, digest, out)
            && let Some(owned) = self.cluster.owned_mut(slot)
            && let OwnerPhase::Resyncing { resynced, .. } = &mut owned.phase
        {
            resynced.insert(node, incarnation);
            self.complete_if_resynced(now, slot, out);
        }
    }

    fn on_resync(
        &mut self,
        now: Now,
        slot: Slot,
        node: NodeId,
        mut resync: Resync,
        out: &mut Vec<Effect>,
    ) {
        let Some(incarnation) = self.cluster.table.session(node) else {
            return;
        };
        if let Some(reports) = self.cluster.reports_mut(slot) {
            reports.add_departures(&resync);
        }
        let session = NodeCore { node, ..self.cluster.identity.me };
        let writes =
            std::mem::take(&mut resync.leases).into_iter().map(|it| (session, it, now.monotonic));
        let lists = self.reconciler().apply_resync(now, slot, node, incarnation, resync);
        if let Some(owned) = self.cluster.owned_mut(slot)
            && let OwnerPhase::Resyncing { resynced, .. } = &mut owned.phase
        {
            resynced.insert(node, incarnation);
            owned.reports.add_lists(lists);
            owned.leases.writes.retain(|(sender, ..)| *sender != session);
            owned.leases.writes.extend(writes);
            self.complete_if_resynced(now, slot, out);
        } else {
            let late = Inheritance { writes: writes.collect(), ..Inheritance::default() };
            self.writer().leases(now).apply_stored(late, out);
        }
    }

    /// Asks each previous replica that is up for the lists that are newer than this node's.
    pub(super) fn query_previous_replicas(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let table = Arc::clone(&self.cluster.table);
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let epoch = owned.epoch;
        let newest = owned.inherited.values().max().copied();
        // An incomplete journal can have a later change of one service and lack that of another.
        let newest = newest.filter(|_| owned.own_copy == OwnCopy::AsRecorded);
        let above = newest.unwrap_or(DatumVersion::UNKNOWN);
        for node in owned.previous_replicas.take_unqueried(&table) {
            if let Some(incarnation) = table.node(node).map(|node| node.incarnation) {
                let content = PeerPayload::RecoveryRequest { above };
                out.push(self.cluster.to_node(node, incarnation, slot, epoch, content));
            }
        }
    }

    /// A previous replica responds with its newer lists.
    pub(super) fn on_lists(
        &mut self,
        now: Now,
        node: NodeId,
        slot: Slot,
        lists: Vec<VisibleList>,
        progress: CopyProgress,
        out: &mut Vec<Effect>,
    ) {
        if let Some(owned) = self.cluster.owned_mut(slot)
            && owned.is_resyncing()
        {
            owned.reports.add_lists(lists);
            let since_ms = now.wall_ms.saturating_sub(progress.lease_date_age_ms);
            owned.leases.latest.raise(since_ms, progress.lease_date);
            self.state.versions.raise(progress.version);
            owned.previous_replicas.on_response(node);
            self.complete_if_resynced(now, slot, out);
        }
    }

    fn complete_if_resynced(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let owned = self.cluster.owned(slot);
        if owned.is_some_and(|owned| owned.has_all_responses(now.monotonic, &self.cluster.table)) {
            self.complete(now, slot, out);
        }
    }

    /// Completes a takeover: settles the versions of the lists, starts the replica streams, and
    /// handles the queued input.
    fn complete(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let (reports, own_copy) = (std::mem::take(&mut owned.reports), owned.own_copy);
        let inherited = std::mem::take(&mut owned.inherited);
        let mut leases = std::mem::take(&mut owned.leases);
        let succession = match owned.base {
            Some(_) if owned.is_following() => Succession::Handover,
            Some(_) => Succession::Failover,
            None => Succession::Recovery,
        };
        leases.adopted = self.reconciler().apply_reports(now, reports, &inherited, own_copy);
        VersionKeeper::new(self.state, self.cluster).on_takeover(now, slot);
        for data_info_id in self.state.datums.ids_in_slot(slot) {
            if let Some(datum) = self.state.datums.get_mut(&data_info_id)
                && datum.has_held()
            {
                let inherited =
                    self.state.retention.lost_sessions.inherited_hold(slot, &data_info_id);
                self.state.protection.continue_hold(now.monotonic, inherited, &data_info_id, datum);
            }
        }
        let (state, cluster) = (&mut *self.state, &mut *self.cluster);
        state.retention.on_takeover(now.monotonic, slot, &cluster.table, &state.datums);
        cluster.resyncing.remove(&slot);
        let Some(owned) = cluster.owned_mut(slot) else {
            return;
        };
        let queued = owned.complete(now.monotonic);
        let interests = std::mem::take(&mut owned.pending_interests);
        let (base, restarted) = (owned.base, owned.streams.restart_all());
        let report = TakeoverReport { slot, epoch: owned.epoch };
        out.push(Effect::ToMeta(OwnerReport::Complete(report)));
        if !owned.dirty.is_empty() {
            cluster.dirty.insert(slot);
        }
        for node in restarted {
            self.sender().start_stream(node, slot, base, out);
        }
        let hashes = self.cluster.table.count().hashes(slot);
        let inherited = self.state.datums.ids_in_slot(slot);
        self.writer().leases(now).take_over(*hashes.start(), &inherited, succession, leases.latest);
        self.writer().leases(now).apply_stored(leases, out);
        PersistentWriter(self.writer()).take_over(now, hashes, inherited);
        for (session, input) in queued {
            self.on_input(now, slot, session, input, out);
        }
        // These go last, so that their lists include the queued changes.
        for interest in interests {
            self.writer().interests().on_interest(now, interest, out);
        }
    }

    /// Keeps the wait for a node that stays down from starting again at each node that returns.
    fn end_interrupted_waits(&mut self, now: Now, out: &mut Vec<Effect>) {
        let waits = self.cluster.interrupted_waits.iter_mut();
        let due = waits.filter_map(|(&slot, it)| {
            it.reports_at.take_if(|at| *at <= now.monotonic).and(Some(slot))
        });
        for slot in Vec::from_iter(due) {
            let (row, position) = (self.cluster.table.row(slot), Position::default());
            let content = PeerPayload::Sealed { position };
            out.push(self.cluster.to_peer(row.owner, slot, row.epoch, content));
        }
    }

    /// Completes the takeovers that may stop waiting for sessions and previous replicas.
    pub(super) fn on_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        if !self.cluster.interrupted_waits.is_empty() {
            self.end_interrupted_waits(now, out);
        }
        let cluster = &mut *self.cluster;
        let (mut timed_out, mut retried) = (Vec::new(), Vec::new());
        for slot in cluster.resyncing.clone() {
            let Some(owned) = cluster.owned_mut(slot) else {
                continue;
            };
            if owned.has_waited_enough(now.monotonic) {
                timed_out.push(slot);
                continue;
            }
            let OwnerPhase::Resyncing { retry_at, .. } = &mut owned.phase else {
                continue;
            };
            if *retry_at > now.monotonic {
                continue;
            }
            *retry_at = now.monotonic + limits::RESYNC_REQUEST_INTERVAL;
            retried.push(slot);
        }
        for slot in retried {
            self.complete_if_resynced(now, slot, out);
        }
        for slot in timed_out {
            // The claims of the missing sessions stay. A late resync is applied as a repair.
            self.state.stats.takeovers_without_a_session += 1;
            self.complete(now, slot, out);
        }
    }
}
