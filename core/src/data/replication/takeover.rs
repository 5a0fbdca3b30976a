//! Changes of ownership: what a shard does when the table gives it a slot, takes one away or
//! changes its replicas, and how a new owner becomes complete.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::cluster::peer_message::Content;
use crate::cluster::replication::Position;
use crate::cluster::resync::{Declare, Shown};
use crate::cluster::slots::{Complete, Epoch, OwnerReport, Slot};
use crate::limits;
use crate::machine::Now;
use crate::model::names::{Member, NodeId};
use crate::model::version::DatumVersion;

use super::cluster::{ShardCluster, SlotHandover};
use super::digests::DigestChecker;
use super::ownership::{Mode, Ownership, Said};
use super::reconcile::Reconciler;
use super::streams::StreamSender;
use crate::data::{Effect, ShardState, ShardWriter};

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
        session: Member,
        input: Said,
        out: &mut Vec<Effect>,
    ) {
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let is_admitted = match (&owned.mode, &input) {
            (Mode::Complete, _)
            | (_, Said::Told(ToData::Interest { .. } | ToData::NoInterest { .. }))
            | (Mode::Declaring { .. }, Said::Declared(_)) => true,
            (Mode::Declaring { .. } | Mode::Following { .. }, _) => false,
        };
        match input {
            input if !is_admitted => owned.hold(session, input),
            Said::Told(request) => self.writer().on_request(now, session, request, out),
            Said::Declared(resync) => self.on_resync(now, slot, session.node, resync, out),
            Said::Summed(digest) => {
                let checker = DigestChecker::new(self.state, self.cluster);
                checker.on_slot_digest(slot, session.node, digest, out);
            }
        }
    }

    /// Takes the role that the table assigns in a slot. `previous_version` is that of the table
    /// applied before.
    pub(super) fn apply_row(
        &mut self,
        now: Now,
        slot: Slot,
        previous_version: Epoch,
        out: &mut Vec<Effect>,
    ) {
        let (identity, table) = (self.cluster.identity, Arc::clone(&self.cluster.table));
        let (me, row) = (identity.me.node, table.row(slot));
        let is_up = table
            .node(me)
            .is_some_and(|node| node.incarnation == identity.incarnation);
        let is_owner = is_up && row.owner == me;
        let owned_epoch = self.cluster.owned(slot).map(|owned| owned.counter);
        if owned_epoch.is_some_and(|epoch| !is_owner || epoch != row.counter) {
            self.give_up(slot, out);
        }
        let roles = self.cluster.roles_mut(slot);
        roles
            .handover
            .take_if(|it| row.from != Some(me) || row.counter != it.epoch.next());
        if !is_owner {
            return self.cluster.release_unless_needed(slot, row, is_up);
        }
        let owned = roles.owned.get_or_insert_with(|| {
            let replica = roles.replica.as_ref();
            let has_replica = replica.is_some_and(|replica| replica.progress().is_some());
            let mut owned = Ownership::new(now.monotonic, row, has_replica);
            if !row.is_whole {
                let datums = &self.state.datums;
                let ids = datums.of_slot(slot).into_iter();
                let versions = ids.filter_map(|id| datums.get(&id).map(|it| (id, it.version())));
                owned.inherited = versions.collect();
            }
            owned
        });
        owned.keepers.follow(row);
        let mut queued = VecDeque::new();
        if owned.is_following() && row.from.is_none() {
            // The previous owner failed during the handover. The sessions' resyncs are in flight
            // or queued.
            owned.mode = Mode::declaring(now.monotonic);
            queued = owned.take_held();
        }
        let started = owned.streams.follow(row, &table, previous_version);
        if owned.is_complete() {
            self.cluster
                .backlog
                .keep(slot, |node| row.is_copied_by(node));
            self.cluster.queue_snapshots(slot, started);
            self.sender().release_replicated(slot, out);
        } else if owned.is_declaring() {
            roles.replica = None;
            self.cluster.resyncing.insert(slot);
            self.query_previous_replicas(slot, out);
            for (session, input) in queued {
                self.on_input(now, slot, session, input, out);
            }
            self.complete_if_resynced(now, slot, out);
        }
    }

    /// Ends this node's ownership, because the slot has another owner or epoch. After a planned
    /// move the next owner gets the rest of the stream. Nothing more is sent to anyone else.
    fn give_up(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let (me, row) = (self.cluster.identity.me.node, self.cluster.table.row(slot));
        let next_owner = row.owner;
        let is_handover = self.cluster.owned(slot).is_some_and(|owned| {
            owned.is_complete() && row.from == Some(me) && row.counter == owned.counter.next()
        });
        if is_handover {
            self.sender().send_changes(slot, out);
        }
        self.cluster.dirty.remove(&slot);
        self.cluster.resyncing.remove(&slot);
        self.cluster.backlog.keep(slot, |_| false);
        let roles = self.cluster.roles_mut(slot);
        let Some(owned) = roles.owned.take() else {
            return;
        };
        let has_snapshot = owned.streams.sent().any(|stream| stream.node == next_owner);
        roles.handover = is_handover.then(|| SlotHandover {
            epoch: owned.counter,
            next_owner,
            position: owned.position(),
            streams: owned.streams,
        });
        self.state.outbox.discard_slot(slot, &self.cluster.table);
        for data_info_id in self.state.datums.of_slot(slot) {
            if let Some(datum) = self.state.datums.get_mut(&data_info_id) {
                datum.fall_silent();
            }
        }
        if is_handover && has_snapshot {
            self.sender().send_seal(slot, out);
        } else if is_handover {
            self.sender().restart_stream(next_owner, slot, out);
        }
    }

    /// The previous owner reports the position at which its stream ends.
    pub(super) fn on_sealed(
        &mut self,
        now: Now,
        slot: Slot,
        position: Position,
        out: &mut Vec<Effect>,
    ) {
        if let Some(owned) = self.cluster.owned_mut(slot)
            && let Mode::Following { sealed } = &mut owned.mode
        {
            *sealed = Some(position);
            self.complete_if_handed_over(now, slot, out);
        }
    }

    /// Completes a planned move once the whole stream of the previous owner has arrived.
    pub(super) fn complete_if_handed_over(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let roles = self.cluster.roles(slot);
        if let Some(owned) = &roles.owned
            && let Mode::Following { sealed: Some(end) } = owned.mode
            && roles.replica.as_ref().is_some_and(|it| it.has(end))
        {
            self.complete(now, slot, out);
        }
    }

    fn on_resync(
        &mut self,
        now: Now,
        slot: Slot,
        node: NodeId,
        resync: Declare,
        out: &mut Vec<Effect>,
    ) {
        let Some(incarnation) = self.cluster.table.session(node) else {
            return;
        };
        let lists = self
            .reconciler()
            .apply_resync(now, slot, node, incarnation, resync);
        if let Some(owned) = self.cluster.owned_mut(slot)
            && let Mode::Declaring {
                declared: resynced, ..
            } = &mut owned.mode
        {
            resynced.insert(node, incarnation);
            owned.compare(lists);
            self.complete_if_resynced(now, slot, out);
        }
    }

    /// Asks each previous replica that is up for the lists that are newer than this node's.
    fn query_previous_replicas(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let table = Arc::clone(&self.cluster.table);
        let Some(owned) = self.cluster.owned_mut(slot) else {
            return;
        };
        let epoch = owned.counter;
        let newest = owned.inherited.values().max().copied();
        let above = newest.unwrap_or(DatumVersion::NOTHING_KNOWN);
        for node in owned.keepers.take_unasked(&table) {
            if let Some(incarnation) = table.node(node).map(|node| node.incarnation) {
                let content = Content::KeptWanted { above };
                out.push(
                    self.cluster
                        .to_node(node, incarnation, slot, epoch, content),
                );
            }
        }
    }

    /// A previous replica responds with its newer lists.
    pub(super) fn on_lists(
        &mut self,
        now: Now,
        node: NodeId,
        slot: Slot,
        lists: Vec<Shown>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(owned) = self.cluster.owned_mut(slot)
            && owned.is_declaring()
        {
            owned.compare(lists);
            owned.keepers.hear(node);
            self.complete_if_resynced(now, slot, out);
        }
    }

    fn complete_if_resynced(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let owned = self.cluster.owned(slot);
        if owned.is_some_and(|owned| owned.has_all_there_is(now.monotonic, &self.cluster.table)) {
            self.complete(now, slot, out);
        }
    }

    /// Completes a takeover: gives each list a version of this epoch, restarts the replica
    /// streams, and handles the queued input.
    fn complete(&mut self, now: Now, slot: Slot, out: &mut Vec<Effect>) {
        let owned = self.cluster.owned_mut(slot);
        for (list, inherited) in owned.map_or_else(Vec::new, Ownership::take_shown) {
            self.reconciler().adopt(now, list, inherited);
        }
        for data_info_id in self.state.datums.of_slot(slot) {
            self.writer().renew(now, &data_info_id);
            // The holds of the previous owner get a full interval here.
            if let Some(datum) = self.state.datums.get_mut(&data_info_id)
                && datum.is_held()
            {
                self.state
                    .protection
                    .start_hold(now.monotonic, &data_info_id, datum);
            }
        }
        let (state, cluster) = (&mut *self.state, &mut *self.cluster);
        state
            .retention
            .on_takeover(now.monotonic, slot, &cluster.table, &state.datums);
        cluster.resyncing.remove(&slot);
        let roles = cluster.roles_mut(slot);
        roles.replica = None;
        let Some(owned) = &mut roles.owned else {
            return;
        };
        let queued = owned.complete();
        state.outbox.interests.append(&mut owned.asking);
        let restarted = owned.streams.begin_all();
        let report = Complete {
            slot,
            counter: owned.counter,
        };
        out.push(Effect::ToMeta(OwnerReport::Complete(report)));
        cluster.queue_snapshots(slot, restarted);
        for (session, input) in queued {
            self.on_input(now, slot, session, input, out);
        }
    }

    /// Repeats the requests to sessions and previous replicas that have not responded, and
    /// completes the takeovers that may stop waiting for them.
    pub(super) fn on_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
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
            let Mode::Declaring {
                ask_at: retry_at, ..
            } = &mut owned.mode
            else {
                continue;
            };
            if *retry_at > now.monotonic {
                continue;
            }
            *retry_at = now.monotonic + limits::DECLARE_ASKED_EVERY;
            owned.keepers.ask_again();
            retried.push(slot);
            let owned = cluster.owned(slot).into_iter();
            let pending = owned.flat_map(|owned| owned.mode.undeclared(&cluster.table));
            let remote = pending.filter(|&node| node != cluster.identity.me.node);
            out.extend(remote.filter_map(|node| cluster.request_resync(slot, node)));
        }
        for slot in retried {
            self.query_previous_replicas(slot, out);
            self.complete_if_resynced(now, slot, out);
        }
        for slot in timed_out {
            // The claims of the missing sessions stay. A late resync is applied as a repair.
            self.state.stats.takeovers_without_a_session += 1;
            self.complete(now, slot, out);
        }
    }
}
