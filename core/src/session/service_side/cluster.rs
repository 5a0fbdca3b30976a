//! Cluster mode: routes messages to the owner of each slot, and resyncs when the owner changes.
//!
//! All messages to the owner of a slot form one stream, built from the current state at send time.
//! The stream restarts when the slot's epoch changes and after every reconnect. It starts with all
//! local registrations (the resync), followed by the unconfirmed changes and then the interests. An
//! owner that was the first replica gets only a digest, and requests a resync if it differs. Neither
//! is sent for a slot in which this session never had a publisher, unless the owner waits for it.

mod departed;
mod digests;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rollcall_cluster::exchange::{DatumChange, ToData, ToSession};
use rollcall_cluster::fence::{Fence, FenceVerdict};
use rollcall_cluster::history::CauseHint;
use rollcall_cluster::lease::{LeaseDate, SentCall};
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload, RetainedPuts};
use rollcall_cluster::resend;
use rollcall_cluster::resync::{self, Resync, VisibleList};
use rollcall_cluster::slots::{Epoch, Slot, SlotTable, TableVersion};
use rollcall_cluster::stats::Stats;
use rollcall_meta_core::Switch;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeCore, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::{MemoryBudget, RemovalAllowance};
use rollcall_protocol::support::tables::Seed;

use super::degraded::DegradedMode;
use super::interests::Interests;
use super::lease_outbox::LeaseOutbox;
use super::list_requests::{ListRequest, ListRequests};
use super::registrations::SessionRegistrations;
use crate::limits;
use crate::session::context::SessionContext;
use crate::session::core_message::Fallback;
use crate::session::event::Effect;
use departed::{DepartedPublishers, DepartureRecorder};

/// The state that a session has only in cluster mode.
#[derive(Debug)]
pub(super) struct SessionCluster {
    pub(super) table: Arc<SlotTable>,
    /// The result of [`Self::remote_share`] for this table.
    remote_share: OnceCell<f64>,
    /// The newest table version that an owner has used in a message.
    owner_table_version: TableVersion,
    /// The removals that this session made, or that superseded its claims. They are sent to each new owner.
    removed: Tombstones,
    /// The slots in which this session has ever made a removal.
    removed_in: BTreeSet<Slot>,
    /// The publishers that disappeared from this session's views.
    departed: DepartedPublishers,
    /// Messages that wait for a newer slot table.
    held: VecDeque<(NodeId, PeerMessage)>,
    /// The registrations in flight that this node's replicas will need.
    pub(super) retained: RetainedPuts,
    /// The slots whose owners have asked for a resync in this turn.
    resyncs_due: BTreeSet<Slot>,
    pub(super) list_requests: ListRequests,
    digests_due: Instant,
}

/// The work that remains after a slot table is installed.
pub(super) struct InstalledTable {
    /// The slots whose streams were restarted.
    pub(super) restarted: BTreeSet<Slot>,
    /// The messages that waited for a newer table.
    pub(super) released: VecDeque<(NodeId, PeerMessage)>,
}

/// A message for the service side that has passed the fence.
pub(super) enum PeerInput {
    FromOwner(ToSession),
    /// A list from any node that has its slot.
    Copy(Box<VisibleList>),
    LeaseDates(Vec<(Slot, LeaseDate)>),
}

/// Borrows the cluster state for one event. It only reads registrations and interests.
pub(super) struct SessionClusterHandler<'a> {
    pub(super) now: Instant,
    pub(super) cluster: &'a mut SessionCluster,
    pub(super) context: &'a SessionContext,
    pub(super) registrations: &'a SessionRegistrations,
    pub(super) interests: &'a Interests,
    pub(super) outbox: &'a LeaseOutbox,
    pub(super) degraded: &'a DegradedMode,
    pub(super) out: &'a mut Vec<Effect>,
}

impl SessionCluster {
    pub(super) fn new(seed: Seed, table: Arc<SlotTable>, memory: &Arc<MemoryBudget>) -> Self {
        Self {
            table,
            remote_share: OnceCell::new(),
            owner_table_version: TableVersion::default(),
            removed: Tombstones::new(seed, RemovalAllowance::new(memory)),
            removed_in: BTreeSet::new(),
            departed: DepartedPublishers::new(seed, memory),
            held: VecDeque::new(),
            retained: RetainedPuts::default(),
            resyncs_due: BTreeSet::new(),
            list_requests: ListRequests::default(),
            digests_due: Instant::default(),
        }
    }

    /// Tombstones need no timer of their own, because digests are due often enough.
    pub(super) fn next_timeout(&self) -> Instant {
        if self.resyncs_due.is_empty() { self.digests_due } else { Instant::default() }
    }

    pub(super) fn owner_of(&self, id: &DataInfoId) -> NodeId {
        self.table.row(self.table.slot_of(id)).owner
    }

    /// The fraction of the slots that this node does not own, from 0 to 1.
    pub(super) fn remote_share(&self, node: NodeId) -> f64 {
        *self.remote_share.get_or_init(|| {
            let remote = self.table.rows().filter(|(_, row)| row.owner != node);
            remote.count() as f64 / self.table.rows().count().max(1) as f64
        })
    }

    pub(super) fn set_gauges(&self, stats: &mut Stats) {
        stats.removals_forgotten_early =
            self.removed.evicted_early() + self.departed.forgotten_early();
        stats.memory_removals = (self.removed.bytes() + self.departed.bytes()) as u64;
    }
}

impl SessionClusterHandler<'_> {
    /// Installs a table and restarts the affected streams. Returns `None` if the table is ignored.
    pub(super) fn install(&mut self, table: Arc<SlotTable>) -> Option<InstalledTable> {
        let current = &self.cluster.table;
        // The slot count is fixed when the cluster is created, and decides the home core of every
        // service.
        if table.version() <= current.version() || table.count() != current.count() {
            return None;
        }
        self.cluster.remote_share.take();
        let previous = std::mem::replace(&mut self.cluster.table, Arc::clone(&table));
        let released = std::mem::take(&mut self.cluster.held);
        let me = self.context.identity.me.node;
        let restarted = if previous.session(me) == table.session(me) {
            let must_restart = |&slot: &Slot| {
                let (row, before) = (table.row(slot), previous.row(slot));
                // An owner starts to wait for the sessions if its predecessor fails mid-handover.
                row.epoch != before.epoch || row.awaits_sessions() && !before.awaits_sessions()
            };
            let slots = self.local_slots(table.changed_since(&previous).filter(must_restart));
            self.follow_owners(&slots);
            slots
        } else {
            self.resync_all()
        };
        Some(InstalledTable { restarted, released })
    }

    /// Resyncs every slot of this core, and returns these slots.
    pub(super) fn resync_all(&mut self) -> BTreeSet<Slot> {
        let slots = self.local_slots(self.cluster.table.count().slots());
        self.resync_where_needed(&slots);
        slots
    }

    /// Resyncs the slots of this core that `node` owns, and returns these slots.
    pub(super) fn resync_with(&mut self, node: NodeId) -> BTreeSet<Slot> {
        let rows = self.cluster.table.rows();
        let owned = rows.filter(|(_, row)| row.owner == node);
        let slots = self.local_slots(owned.map(|(slot, _)| slot));
        self.resync_where_needed(&slots);
        slots
    }

    /// Restarts the streams of the slots whose owner sends over this link, and returns these slots.
    /// The owner has received everything, so a digest replaces a resync that it may have asked for.
    pub(super) fn follow_link(&mut self, sender: NodeCore) -> BTreeSet<Slot> {
        let table = &self.cluster.table;
        let carried = resend::slots_of_link(table, sender);
        let slots = self.local_slots(carried.filter(|&it| table.row(it).owner == sender.node));
        self.follow_owners(&slots);
        slots
    }

    /// Checks a peer message against the table. Returns its content if it is a current message
    /// about a service.
    pub(super) fn receive(&mut self, node: NodeId, message: PeerMessage) -> Option<PeerInput> {
        let identity = &self.context.identity;
        let fence = Fence {
            table: &self.cluster.table,
            me: identity.me.node,
            incarnation: Incarnation(identity.incarnation),
        };
        match fence.check(node, &message) {
            FenceVerdict::Accepted => match message.content {
                PeerPayload::ToSession(mut content) => {
                    if let ToSession::Done { token, .. } = &mut content {
                        *token = self.cluster.retained.release(*token);
                    }
                    let newest = &mut self.cluster.owner_table_version;
                    *newest = message.table_version.max(*newest);
                    return Some(PeerInput::FromOwner(content));
                }
                PeerPayload::CopyResponse(list) => return Some(PeerInput::Copy(list)),
                PeerPayload::LeaseDates(dates) => return Some(PeerInput::LeaseDates(dates)),
                PeerPayload::ResyncRequest => {
                    self.cluster.resyncs_due.insert(message.slot);
                }
                _ => debug_assert!(
                    false,
                    "{node:?}: a message for an owner reached the session role"
                ),
            },
            // Meta sends every table to every node, so the side that is behind catches up by itself.
            FenceVerdict::Dropped | FenceVerdict::Refused => {}
            // The excess is not missed: the table that makes it valid also restarts its stream.
            FenceVerdict::Held => {
                if self.cluster.held.len() < limits::HELD_PEER_MESSAGES_MAX {
                    self.cluster.held.push_back((node, message));
                }
            }
        }
        None
    }

    /// Sends a message to the owner of its service, and keeps a tombstone of each removal.
    pub(super) fn send_to_owner(&mut self, mut message: ToData) {
        if let ToData::Remove { data_info_id, register_id, removal, .. } = &mut message {
            let slot = self.context.identity.slot(data_info_id);
            self.cluster.removed_in.insert(slot);
            let removed = &mut self.cluster.removed;
            // A resent removal may take out the target of a later one. It uses the higher precedence
            // of the two, so that no older registration can come back in between.
            let highest = removed.insert(self.now, data_info_id, register_id, removal.precedence);
            // `UNCLAIMED` must reach the owner unchanged: it marks a deregistration on a connection
            // that has not registered the instance.
            if removal.precedence != Precedence::UNCLAIMED {
                removal.precedence = highest;
            }
        }
        match &message {
            ToData::Interest { data_info_id, have } if !self.may_ask(data_info_id, *have) => return,
            ToData::NoInterest { data_info_id } => self.cluster.list_requests.cancel(data_info_id),
            _ => {}
        }
        let slot = self.context.identity.slot(message.data_info_id());
        if let ToData::Put { data_info_id, token, publisher } = &mut message {
            let (me, row) = (self.context.identity.me.node, self.cluster.table.row(slot));
            if row.has_replica_on(me) {
                *token = self.cluster.retained.retain(*token, data_info_id, publisher);
            }
        }
        self.send(slot, PeerPayload::ToData(message));
    }

    /// Records a request for a list. Returns false if the same request is under way.
    fn may_ask(&mut self, id: &DataInfoId, have: DatumVersion) -> bool {
        let viewed = self.interests.version(id).unwrap_or(DatumVersion::UNKNOWN);
        let request = ListRequest {
            owner: self.cluster.owner_of(id),
            above: (have > viewed).then_some(have),
            timeout: limits::PEER_RESEND_AFTER,
        };
        self.cluster.list_requests.admit(self.now, id, request)
    }

    /// Asks for copies of a list that its owner has not sent.
    pub(super) fn request_copies(&mut self, id: &DataInfoId, fallback: Fallback) {
        let table = Arc::clone(&self.cluster.table);
        let row = table.row(table.slot_of(id));
        for node in row.holders() {
            let is_due = fallback == Fallback::AnyCopy || row.first_replica == Some(node);
            if is_due && self.cluster.list_requests.admit_copy(self.now, id, node) {
                self.request_copy(id, node);
            }
        }
    }

    /// Asks the other nodes of a slot for their copies of a list, even if its owner owes none.
    pub(super) fn request_remote_copies(&mut self, id: &DataInfoId) {
        let (table, me) = (Arc::clone(&self.cluster.table), self.context.identity.me.node);
        for node in table.row(table.slot_of(id)).holders().filter(|&it| it != me) {
            self.request_copy(id, node);
        }
    }

    /// Asks all nodes of a slot for the list that they had when pushes were stopped.
    pub(super) fn request_pinned_copies(&mut self, id: &DataInfoId) {
        let table = Arc::clone(&self.cluster.table);
        table.row(table.slot_of(id)).holders().for_each(|node| self.request_copy(id, node));
    }

    fn request_copy(&mut self, id: &DataInfoId, node: NodeId) {
        let table = &self.cluster.table;
        let slot = table.slot_of(id);
        let message = Box::new(PeerMessage {
            slot,
            epoch: table.row(slot).epoch,
            incarnation: Incarnation(self.context.identity.incarnation),
            table_version: table.version(),
            content: PeerPayload::CopyRequest(id.clone()),
        });
        self.out.push(Effect::ToNode { node, message });
    }

    /// The owner has answered a request for a list.
    pub(super) fn on_list_answer(&mut self, id: &DataInfoId) {
        let owner = self.cluster.owner_of(id);
        self.cluster.list_requests.on_answer(self.now, id, owner);
    }

    /// Sends the owner of a service the cause of the next message about a registration.
    pub(super) fn send_cause(&mut self, service: &DataInfoId, hint: CauseHint) {
        let slot = self.context.identity.slot(service);
        if self.cluster.table.row(slot).owner == self.context.identity.me.node {
            self.out.push(Effect::Cause(hint));
        } else {
            self.send(slot, PeerPayload::Causes(vec![hint]));
        }
    }

    /// Records the publishers that a notice removes from the view of version `from`. A standalone
    /// node needs no such record, because its owner and its sessions stop together.
    pub(super) fn record_removals(
        &mut self,
        service: &DataInfoId,
        from: DatumVersion,
        changes: &[DatumChange],
    ) {
        let interests = self.interests;
        let is_removal = |it: &DatumChange| matches!(it, DatumChange::Removed(_));
        if changes.iter().any(is_removal)
            && interests.version(service) == Some(from)
            && let Some(view) = interests.publishers(service)
        {
            self.recorder(service).on_notice(view, changes);
        }
    }

    /// Records that the owner has removed a version above that of this session's claim.
    pub(super) fn record_superseded(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
        version: i64,
    ) {
        let floor = resync::floor_at(version.saturating_add(1));
        self.cluster.removed.insert(self.now, service, id, floor);
    }

    /// Records the publishers that a snapshot lacks, unless the view is at least as new.
    pub(super) fn record_missing(
        &mut self,
        service: &DataInfoId,
        version: DatumVersion,
        snapshot: &[Arc<Publisher>],
    ) {
        let interests = self.interests;
        if interests.version(service) < Some(version) {
            let view = interests.publishers(service);
            self.recorder(service).on_snapshot(view, snapshot);
        }
    }

    fn recorder<'a>(&'a mut self, service: &'a DataInfoId) -> DepartureRecorder<'a> {
        let cluster = &mut *self.cluster;
        let is_current = cluster.table.version() >= cluster.owner_table_version;
        DepartureRecorder {
            now: self.now,
            service,
            departed: &mut cluster.departed,
            registrations: self.registrations,
            table: is_current.then_some(&*cluster.table),
        }
    }

    /// Sends the resyncs and digests that are due, and expires the tombstones that an owner would
    /// expire. Returns the slots that were resynced.
    pub(super) fn handle_timeout(&mut self) -> BTreeSet<Slot> {
        let resynced = std::mem::take(&mut self.cluster.resyncs_due);
        self.resync(resynced.iter().copied());
        if self.cluster.digests_due <= self.now {
            self.cluster.digests_due = self.now + limits::DIGEST_INTERVAL;
            self.send_digests();
            let is_unconfirmed = |token| self.registrations.is_unconfirmed(token);
            self.cluster.retained.release_settled(is_unconfirmed);
        }
        self.cluster.removed.expire(self.now);
        self.cluster.departed.expire(self.now);
        resynced
    }

    fn send_digests(&mut self) {
        if self.context.meta.switch(Switch::SessionRenew) == Some(false) {
            return;
        }
        for digests in digests::of_all_slots(self.context, &self.cluster.table, self.registrations)
        {
            self.send(digests.first, PeerPayload::Digests(digests));
        }
    }

    /// Restarts the streams of slots whose owner changed, or lost its predecessor mid-handover.
    fn follow_owners(&mut self, slots: &BTreeSet<Slot>) {
        let context = self.context;
        let (mut resynced, mut digested) = (Vec::new(), Vec::new());
        for &slot in slots {
            let (row, is_used) = (self.cluster.table.row(slot), self.has_used(slot));
            if row.owner == context.identity.me.node
                || row.awaits_sessions() && !(is_used && row.is_clean_takeover)
            {
                resynced.push(slot);
            } else if is_used {
                digested.push(slot);
            }
        }
        self.resync(resynced);
        for slot in digested {
            let digests = digests::of_slot(context, self.registrations, slot);
            self.send(slot, PeerPayload::Digests(digests));
        }
    }

    /// Whether an owner can have claims of this session in a slot.
    fn has_used(&self, slot: Slot) -> bool {
        let hashes = self.cluster.table.count().hashes(slot);
        self.cluster.removed_in.contains(&slot)
            || self.registrations.services_within(hashes.clone()).next().is_some()
            || self.registrations.batches.within(hashes).next().is_some()
    }

    /// Resyncs the slots that this session has used, and those whose owner may wait for it. The
    /// first owner of a cluster does so although the table shows its slots as complete.
    fn resync_where_needed(&mut self, slots: &BTreeSet<Slot>) {
        let table = &self.cluster.table;
        let first = Epoch::first_of(table.version().generation);
        let written =
            BTreeSet::from_iter(self.stored_writes().map(|it| table.slot_of(&it.call.service)));
        let is_needed = |&slot: &Slot| {
            let row = table.row(slot);
            !row.is_complete || row.epoch == first || self.has_used(slot) || written.contains(&slot)
        };
        let needed: Vec<_> = slots.iter().copied().filter(is_needed).collect();
        self.resync(needed);
    }

    /// Selects the slots whose home is this core.
    fn local_slots(&self, slots: impl Iterator<Item = Slot>) -> BTreeSet<Slot> {
        let cores = self.context.identity.cores;
        slots.filter(|slot| self.context.is_local(slot.core(cores))).collect()
    }

    /// Sends all registrations and recent removals of these slots to their owners.
    fn resync(&mut self, slots: impl IntoIterator<Item = Slot>) {
        let slots = slots.into_iter();
        let mut resyncs: BTreeMap<_, _> =
            slots.map(|slot| (slot, self.build_resync(slot))).collect();
        if resyncs.is_empty() {
            return;
        }
        for (data_info_id, register_id, precedence) in self.cluster.removed.all() {
            if let Some(resync) = resyncs.get_mut(&self.cluster.table.slot_of(data_info_id)) {
                let removed = (data_info_id.clone(), register_id.clone(), precedence);
                resync.removed.push(removed);
            }
        }
        for write in self.stored_writes() {
            if let Some(resync) = resyncs.get_mut(&self.cluster.table.slot_of(&write.call.service))
            {
                resync.leases.push(write);
            }
        }
        for (slot, resync) in resyncs {
            self.send(slot, PeerPayload::Resync(resync));
        }
    }

    /// The writes of leases that this session has answered, and that an owner may lack.
    fn stored_writes(&self) -> impl Iterator<Item = SentCall> {
        let held = self.degraded.held_writes(self.now).map(|(_, write)| write);
        self.outbox.stored(self.now).chain(held)
    }

    /// Builds the resync of a slot, without this session's own removals and its writes of leases.
    fn build_resync(&self, slot: Slot) -> Resync {
        let table = &self.cluster.table;
        let hashes = || table.count().hashes(slot);
        let services = self.registrations.services_within(hashes());
        let claims = services.flat_map(|id| {
            let active = self.registrations.active(id);
            active.map(|it| (id.clone(), Arc::clone(it)))
        });
        let mut claims: Vec<_> = claims.collect();
        self.registrations.batches.apply_to_claims(hashes(), &mut claims);
        // Hash tables have no stable order.
        claims.sort_unstable_by(|(a, one), (b, other)| {
            (a, &one.register_id).cmp(&(b, &other.register_id))
        });
        let visible = if table.row(slot).is_clean_takeover {
            Vec::new()
        } else {
            // The owner may lack the registrations of sessions that have died.
            self.interests.visible_lists(hashes())
        };
        let removed = visible.iter().flat_map(|list| self.cluster.departed.removals_for(list));
        Resync { claims, removed: removed.collect(), visible, leases: Vec::new() }
    }

    /// Sends to the owner of a slot, on this node or another. Sends nothing while the table does not
    /// list this incarnation of the session.
    fn send(&mut self, slot: Slot, content: PeerPayload) {
        let (table, identity) = (&self.cluster.table, &self.context.identity);
        let (me, incarnation) = (identity.me.node, Incarnation(identity.incarnation));
        if table.session(me) != Some(incarnation) {
            return;
        }
        let row = table.row(slot);
        self.out.push(match content {
            PeerPayload::ToData(message) if row.owner == me => Effect::ToData { message },
            PeerPayload::Resync(resync) if row.owner == me => {
                Effect::Resync { slot, resync: Box::new(resync) }
            }
            content => Effect::ToNode {
                node: row.owner,
                message: Box::new(PeerMessage {
                    slot,
                    epoch: row.epoch,
                    incarnation,
                    table_version: table.version(),
                    content,
                }),
            },
        });
    }
}
