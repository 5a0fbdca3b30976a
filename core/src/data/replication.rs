//! Slot ownership and replication: how a shard takes over a slot and keeps its replicas in sync.
//!
//! `Replicator` is the entry point of a shard in cluster mode. It fences peer messages and passes
//! each event to the handler for its concern:
//!
//! | Handler | Job |
//! |---|---|
//! | `TakeoverHandler` | gains and gives up slots, and admits session input once the owner may take it |
//! | `VersionKeeper` | keeps or renews the versions of the lists that a new owner inherits |
//! | `Reconciler` | merges resyncs and newer lists from other nodes into the datums |
//! | `StreamSender` | sends snapshots and changes to replicas |
//! | `ReplicaWriter` | applies an owner's snapshots and changes |
//! | `RepairHandler` | makes up for the messages that a cut link or a full queue has lost |
//! | `DigestChecker` | detects divergence between a session and the owner |

mod acks;
mod apply;
mod backlog;
pub(super) mod cluster;
mod copies;
mod digests;
mod dirty;
mod gated;
mod inheritance;
mod losses;
mod memory;
mod outdated;
mod ownership;
mod previous_replicas;
mod reconcile;
mod repairs;
mod replica;
mod returning;
mod streams;
mod survivors;
mod takeover;
mod unreplicated;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::deadlines::SlotDeadlines;
use rollcall_cluster::exchange::ToData;
use rollcall_cluster::fence::{Fence, FenceVerdict};
use rollcall_cluster::lease::SlotDates;
use rollcall_cluster::peer_message::{CopyProgress, PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::resend;
use rollcall_cluster::resync::VisibleList;
use rollcall_cluster::slots::{Epoch, Slot, SlotTable, TableVersion};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DataInfoId, NodeCore, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::event::Event;
use super::retention::deregistration::report_again;
use super::retention::{expiry, protection};
use super::topology::Topology;
use super::{Effect, ShardState, ShardWriter};
use crate::limits;
use apply::ReplicaWriter;
use cluster::ShardCluster;
use digests::DigestChecker;
use dirty::RetainedPut;
use inheritance::VersionKeeper;
use ownership::SessionInput;
use previous_replicas::OwnCopy;
use repairs::RepairHandler;
use replica::{ReplicaProgress, ReplicaUpdate};
use streams::StreamSender;
use takeover::TakeoverHandler;

/// Handles one event or timeout of a shard in cluster mode.
pub(super) struct Replicator<'a> {
    state: &'a mut ShardState,
    cluster: &'a mut ShardCluster,
}

/// The origin of a replication message.
struct StreamSource {
    owner: NodeId,
    slot: Slot,
    epoch: Epoch,
    /// The version of the table that the owner had.
    table_version: TableVersion,
}

impl<'a> Replicator<'a> {
    pub(super) fn new(now: Now, state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        cluster.now = now.monotonic;
        Self { state, cluster }
    }

    fn writer(&mut self) -> ShardWriter<'_, ShardCluster> {
        ShardWriter::new(self.state, self.cluster)
    }

    fn takeover(&mut self) -> TakeoverHandler<'_> {
        TakeoverHandler::new(self.state, self.cluster)
    }

    fn sender(&mut self) -> StreamSender<'_> {
        StreamSender::new(self.state, self.cluster)
    }

    fn repairs(&mut self) -> RepairHandler<'_> {
        RepairHandler::new(self.state, self.cluster)
    }

    fn replica(&mut self) -> ReplicaWriter<'_> {
        ReplicaWriter::new(self.state)
    }

    pub(super) fn on_event(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::FromSession { session, message } => {
                let slot = self.cluster.table.slot_of(message.data_info_id());
                self.takeover().on_input(now, slot, session, SessionInput::Request(message), out);
            }
            Event::Resync { session, slot, resync } => {
                self.takeover().on_input(now, slot, session, SessionInput::Resync(*resync), out);
            }
            Event::FromNode { node, message } => self.on_peer_message(now, node, *message, out),
            Event::Table(table) => self.on_table(now, table, out),
            Event::Linked(node) => {
                let slots = self.cluster.local_slots();
                self.repairs().on_linked(node, slots, out);
                self.state.leases.dates.announce_all();
                let session = NodeCore { node, ..self.cluster.identity.me };
                report_again(&mut self.writer(), now.monotonic, session, out);
            }
            Event::LinkedFrom(sender) => {
                let slots = resend::slots_of_link(&self.cluster.table, sender);
                self.repairs().on_linked(sender.node, slots, out);
            }
            Event::Renew(service) | Event::IssueVersion(service)
                if !self.cluster.is_complete(&service) =>
            {
                let (outdated, datums) = (&mut self.cluster.outdated, &self.state.datums);
                outdated.insert(now.monotonic, service, datums);
            }
            event => self.writer().on_event(now, event, out),
        }
    }

    /// Ends the turn: the steps of `ShardWriter::on_timeout`, with the cluster's in between.
    pub(super) fn on_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.writer().restart().release_withheld(now);
        if expiry::expire_awaited(&mut self.writer(), now, out) {
            let slots = self.cluster.complete_slots();
            self.cluster.unsent_deadlines.extend(slots);
        }
        self.end_grace_periods(now);
        self.takeover().on_timeout(now, out);
        self.repairs().on_timeout(now.monotonic, out);
        let held = self.state.protection.started.iter().map(|it| self.cluster.table.slot_of(it));
        self.cluster.unsent_deadlines.extend(held);
        protection::end_holds(&mut self.writer(), now);
        self.writer().leases(now).on_timeout();
        self.announce_lease_dates(now, out);
        self.writer().restart().renew_uncertain(now);
        VersionKeeper::new(self.state, self.cluster).retain_watched_empty_lists(now.monotonic);
        self.sender().flush(now.monotonic, out);
        let builds_notices = self.state.journal.is_gate_open();
        self.writer().flush(now, out);
        if builds_notices {
            let ShardCluster { gated, table, .. } = &mut *self.cluster;
            gated.close_for(&self.state.outbox.gated, table);
        }
        self.drop_released_slots();
    }

    fn on_peer_message(
        &mut self,
        now: Now,
        node: NodeId,
        message: PeerMessage,
        out: &mut Vec<Effect>,
    ) {
        let cluster = &mut *self.cluster;
        if !cluster.is_local(message.slot) || !message.is_consistent(cluster.table.count()) {
            self.state.stats.dropped_stale_message += 1;
            return;
        }
        let fence = Fence {
            table: &cluster.table,
            me: cluster.identity.me.node,
            incarnation: cluster.identity.incarnation,
        };
        match fence.check(node, &message) {
            FenceVerdict::Accepted => self.dispatch(now, node, message, out),
            // Meta sends every table to every node, so the side that is behind catches up unasked.
            FenceVerdict::Dropped | FenceVerdict::Refused => {}
            FenceVerdict::Held => self.repairs().hold(node, message, out),
        }
    }

    /// Handles a peer message that has passed the fence.
    fn dispatch(&mut self, now: Now, node: NodeId, message: PeerMessage, out: &mut Vec<Effect>) {
        let (slot, core) = (message.slot, self.cluster.identity.me.core);
        let session = NodeCore { node, core };
        let source = StreamSource {
            owner: node,
            slot,
            epoch: message.epoch,
            table_version: message.table_version,
        };
        match message.content {
            PeerPayload::ToData(request) => self.on_request(now, slot, session, request, out),
            PeerPayload::Resync(resync) => {
                self.takeover().on_input(now, slot, session, SessionInput::Resync(resync), out);
            }
            PeerPayload::Digests(digests) if digests.is_only_for(slot) => {
                let digest = SessionInput::Digest(digests.get(slot));
                self.takeover().on_input(now, slot, session, digest, out);
            }
            PeerPayload::Digests(digests) => {
                self.state.retention.deregistered.on_session_alive(now.monotonic, node);
                DigestChecker::new(self.state, self.cluster).on_digests(node, &digests, out);
            }
            PeerPayload::ToReplica(update) => {
                let (ToReplica::SnapshotPart { lease_dates, .. }
                | ToReplica::Entries { lease_dates, .. }) = update;
                self.on_replication(now, source, lease_dates, |it| it.receive(update), out);
            }
            PeerPayload::Resume(resume) => {
                self.on_replication(now, source, SlotDates::default(), |it| it.resume(resume), out);
            }
            PeerPayload::ReplicaAck { attempt, position } => {
                self.sender().on_ack(node, slot, attempt, position, out);
                if let Some(owned) = self.cluster.owned_mut(slot) {
                    owned.note_replicated(self.state.versions.highest());
                }
            }
            PeerPayload::Causes(hints) => {
                for hint in hints {
                    self.state.history.on_hint(now.monotonic, hint);
                }
            }
            PeerPayload::ReplicaGap(gap) => self.sender().on_gap(node, slot, gap, out),
            PeerPayload::Sealed { position } => self.takeover().on_sealed(now, slot, position, out),
            PeerPayload::RecoveryRequest { above } => {
                self.on_lists_request(now, node, slot, above, out)
            }
            PeerPayload::RecoveryResponse(lists, progress) => {
                self.takeover().on_lists(now, node, slot, lists, progress, out)
            }
            PeerPayload::MemoryStatus { exceeded_limit } => {
                let memory = &mut self.cluster.memory;
                memory.on_status(now.monotonic, node, message.incarnation, exceeded_limit);
            }
            PeerPayload::Deadlines(deadlines) => self.on_deadlines(now, slot, *deadlines),
            PeerPayload::CopyRequest(service) => self.on_copy_request(now, node, service, out),
            // The fence drops these.
            PeerPayload::RetainedEntries { .. } => {}
            PeerPayload::ToSession(_)
            | PeerPayload::ResyncRequest
            | PeerPayload::LeaseDates(_)
            | PeerPayload::CopyResponse(_) => {
                debug_assert!(false, "{slot:?}: a message for a session reached the data role");
            }
        }
    }

    /// Stores the deadlines of a slot, unless this node has taken it over already.
    fn on_deadlines(&mut self, now: Now, slot: Slot, deadlines: SlotDeadlines) {
        if !self.cluster.is_complete_owner(slot) {
            self.state.retention.lost_sessions.import(now.monotonic, slot, deadlines);
        }
    }

    fn on_copy_request(&self, now: Now, node: NodeId, service: DataInfoId, out: &mut Vec<Effect>) {
        let table = &self.cluster.table;
        let slot = table.slot_of(&service);
        let list = match &self.state.pinned {
            Some(pinned) => pinned.get(&service),
            None => copies::usable_copy(self.state, self.cluster, now.monotonic, service),
        };
        if let Some((incarnation, list)) = table.session(node).zip(list) {
            let content = PeerPayload::CopyResponse(Box::new(list));
            out.push(self.cluster.to_node(node, incarnation, slot, table.row(slot).epoch, content));
        }
    }

    /// Handles the request of a session on another node.
    fn on_request(
        &mut self,
        now: Now,
        slot: Slot,
        session: NodeCore,
        request: ToData,
        out: &mut Vec<Effect>,
    ) {
        let retained = RetainedPut::of(session.node, &request);
        self.takeover().on_input(now, slot, session, SessionInput::Request(request), out);
        if let Some(put) = retained
            && let Some(owned) = self.cluster.owned_mut(slot)
        {
            owned.on_retained(put);
        }
    }

    /// Applies a message from the owner of a slot that this node replicates, and acknowledges it.
    fn on_replication(
        &mut self,
        now: Now,
        source: StreamSource,
        lease_dates: SlotDates,
        receive: impl FnOnce(&mut ReplicaProgress) -> ReplicaUpdate,
        out: &mut Vec<Effect>,
    ) {
        let StreamSource { owner, slot, epoch, table_version } = source;
        let slot_start = self.cluster.start_of(slot);
        let roles = self.cluster.roles_mut(slot);
        if roles.owned.as_ref().is_some_and(|it| !it.is_following()) {
            return;
        }
        let replica = roles.replica.take_if(|replica| replica.follows(owner, epoch));
        let replica = replica.unwrap_or_else(|| {
            let earlier = roles.replica.as_ref().and_then(ReplicaProgress::point);
            ReplicaProgress::new(owner, epoch, earlier)
        });
        let replica = roles.replica.insert(replica);
        replica.assigned_in = replica.assigned_in.max(table_version);
        let received = receive(replica);
        let progress = replica.progress();
        let ack = || {
            let (attempt, position) =
                progress.expect("a replica that accepted a message has a position");
            PeerPayload::ReplicaAck { attempt, position }
        };
        let response = match received {
            ReplicaUpdate::Nothing => return,
            ReplicaUpdate::Gap(gap) => PeerPayload::ReplicaGap(gap),
            ReplicaUpdate::Duplicate => ack(),
            ReplicaUpdate::Snapshot(steps) => {
                self.cluster.released.remove(&slot);
                copies::on_snapshot(self.cluster, now.monotonic, slot);
                self.replica().drop_lease_dates(slot_start);
                self.replica().replace_slot(now.monotonic, slot, steps);
                self.replica().apply_lease_dates(now, slot_start, lease_dates);
                ack()
            }
            ReplicaUpdate::Changes(steps) => {
                for step in steps {
                    self.replica().apply_change(now, step);
                }
                self.replica().apply_lease_dates(now, slot_start, lease_dates);
                if !acks::is_awaited(self.cluster, slot, epoch, table_version) {
                    return;
                }
                ack()
            }
        };
        out.push(self.cluster.to_peer(owner, slot, epoch, response));
        self.takeover().complete_if_handed_over(now, slot, out);
    }

    /// Sends the new owner of a slot the lists that this node has above a version.
    fn on_lists_request(
        &self,
        now: Now,
        owner: NodeId,
        slot: Slot,
        above: DatumVersion,
        out: &mut Vec<Effect>,
    ) {
        let (datums, has_replica) = (&self.state.datums, self.cluster.roles(slot).has_replica());
        // A damaged list must not replace an intact one, so it gets the lowest version.
        let version_max = match OwnCopy::of(&self.state.journal, has_replica) {
            OwnCopy::Damaged => DatumVersion::UNKNOWN.successor(),
            OwnCopy::AsRecorded | OwnCopy::Unsynced => DatumVersion::MAX,
        };
        let services = datums.ids_in_slot(slot);
        let versions = services.iter().filter_map(|it| Some(datums.get(it)?.version()));
        let known = self.state.leases.dates.known(self.cluster.start_of(slot));
        let progress = CopyProgress {
            version: versions.max().unwrap_or(DatumVersion::UNKNOWN),
            lease_date: known.date,
            lease_date_age_ms: now.wall_ms.saturating_sub(known.since_ms),
        };
        let lists = services.into_iter().filter_map(|data_info_id| {
            let datum = datums.get(&data_info_id).filter(|it| it.version() > above)?;
            Some(VisibleList {
                data_info_id,
                version: datum.version().min(version_max),
                publishers: datum.publishers().iter().cloned().collect(),
            })
        });
        let epoch = self.cluster.table.row(slot).epoch;
        let content = PeerPayload::RecoveryResponse(lists.collect(), progress);
        out.push(self.cluster.to_peer(owner, slot, epoch, content));
    }

    /// Installs a newer table, then retries the peer messages that waited for one.
    fn on_table(&mut self, now: Now, table: Arc<SlotTable>, out: &mut Vec<Effect>) {
        let current = &self.cluster.table;
        // The slot count is fixed when the cluster is created, and all per-slot state is sized by it.
        if table.version() <= current.version() || table.count() != current.count() {
            return;
        }
        self.end_deregistered_claims(now, &table);
        let (state, cluster) = (&mut *self.state, &mut *self.cluster);
        let previous = std::mem::replace(&mut cluster.table, table);
        cluster.mismatched.clear();
        cluster.memory.on_table(cluster.identity, &cluster.table);
        state.retention.on_table(now.monotonic, &previous, &cluster.table, &mut state.datums);
        if previous.sessions() != cluster.table.sessions() {
            state.leases.dates.announce_all();
            let conditions = &mut state.leases.conditions;
            if previous.sessions().is_empty() {
                conditions.outage_end = Some((now.monotonic, state.retention.return_grace()));
            } else if previous.sessions().iter().any(|it| !cluster.table.sessions().contains(it)) {
                conditions.lost_at = Some(now.monotonic);
                conditions.linked.retain(|it| cluster.table.node(it.node).is_some());
            }
        }
        self.apply_table(now, Some(&previous), out);
        for (node, message) in std::mem::take(&mut self.cluster.deferred) {
            self.on_peer_message(now, node, message, out);
        }
    }

    /// Gives no grace period to what was deregistered between the loss of a session and its removal.
    ///
    /// It runs before the `next` table is installed, because that may also move the slot to a node that
    /// does not know of the deregistration.
    fn end_deregistered_claims(&mut self, now: Now, next: &SlotTable) {
        for claim in self.state.retention.deregistered.take_lost(now.monotonic, next) {
            if self.cluster.is_complete_owner(next.slot_of(&claim.service)) {
                claim.end(&mut self.writer(), now);
            }
        }
    }

    /// Takes the roles that the current table assigns, in each slot that may differ from `previous`.
    pub(super) fn apply_table(
        &mut self,
        now: Now,
        previous: Option<&SlotTable>,
        out: &mut Vec<Effect>,
    ) {
        let early = std::mem::take(&mut self.cluster.replicated_early);
        let (cluster, table) = (&*self.cluster, &self.cluster.table);
        // With the same members, most tables change only a few slots.
        let comparable = previous.filter(|it| it.nodes() == table.nodes());
        let comparable = comparable.filter(|it| it.sessions() == table.sessions());
        let is_local = |slot: &Slot| cluster.is_local(*slot);
        let mut changed: BTreeSet<_> = match comparable {
            Some(previous) => table.changed_since(previous).filter(is_local).collect(),
            None => cluster.local_slots().collect(),
        };
        changed.extend(early);
        let previous_version = previous.map_or_else(TableVersion::default, SlotTable::version);
        for slot in changed {
            if self.cluster.released.remove(&slot) {
                self.drop_slot(slot);
            }
            self.takeover().apply_row(now, slot, previous_version, out);
            out.extend(previous.and_then(|it| acks::after_promotion(self.cluster, slot, it)));
        }
        if !self.state.journal.is_complete() && self.cluster.check_recovered() {
            self.state.journal.mark_complete();
        }
    }

    /// Removes the claims of sessions whose grace period has ended.
    fn end_grace_periods(&mut self, now: Now) {
        let retention = &mut self.state.retention;
        if retention.cluster_timeout().is_none_or(|at| now.monotonic < at) {
            return;
        }
        let due = retention.lost_sessions.take_due_slots(now.monotonic, retention.obstacles);
        for slot in due.unwrap_or_else(|| self.cluster.complete_slots()) {
            if self.cluster.is_complete_owner(slot) {
                expiry::expire_sessions(&mut self.writer(), now, slot);
            }
        }
    }

    /// Sends the latest dates of leases to the session nodes that no stream brings them to.
    fn announce_lease_dates(&mut self, now: Now, out: &mut Vec<Effect>) {
        let (cluster, dates) = (&*self.cluster, &mut self.state.leases.dates);
        let mut by_session = BTreeMap::<_, Vec<_>>::new();
        for start in dates.take_unannounced(now.monotonic) {
            let slot = cluster.table.count().slot_of(start);
            if !cluster.is_local(slot) || !cluster.is_complete_owner(slot) {
                continue;
            }
            let (row, date) = (cluster.table.row(slot), dates.known(start).date);
            for session in cluster.table.sessions() {
                if row.holders().all(|node| node != session.node) {
                    by_session
                        .entry((session.node, session.incarnation))
                        .or_default()
                        .push((slot, date));
                }
            }
        }
        for ((node, incarnation), dates) in by_session {
            let (slot, _) = dates[0];
            let epoch = cluster.table.row(slot).epoch;
            out.push(cluster.to_node(
                node,
                incarnation,
                slot,
                epoch,
                PeerPayload::LeaseDates(dates),
            ));
        }
    }

    fn drop_slot(&mut self, slot: Slot) {
        let slot_start = self.cluster.start_of(slot);
        self.replica().drop_slot(slot, slot_start);
    }

    /// Drops the data of a batch of slots that this node does not need any more.
    fn drop_released_slots(&mut self) {
        let mut cleared = 0;
        while cleared < limits::SLOTS_CLEARED_PER_TURN
            && let Some(slot) = self.cluster.released.pop_first()
        {
            // Empty slots do not count: in a large cluster, most are empty.
            cleared += usize::from(self.state.datums.in_slot(slot).next().is_some());
            self.drop_slot(slot);
        }
    }
}
