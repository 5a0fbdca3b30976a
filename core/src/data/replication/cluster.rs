//! The cluster state of a shard: the slot table, and which of this core's slots the node owns or
//! replicates. A single node has none of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hint::black_box;
use std::sync::Arc;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::ToSession;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::{Position, StreamPoint};
use rollcall_cluster::slots::{Epoch, Slot, SlotRow, SlotTable};
use rollcall_protocol::machine::{Instant, earliest};
use rollcall_protocol::model::names::{
    CoreId, DataInfoId, Incarnation, NodeCore, NodeId, RegisterId,
};
use rollcall_protocol::model::publisher::Holder;
use rollcall_protocol::support::budget::MemoryBudget;

use super::backlog::SnapshotBacklog;
use super::gated::GatedSlots;
use super::losses::{DroppedInput, Losses};
use super::memory::ClusterMemory;
use super::outdated::OutdatedLists;
use super::ownership::{OwnerPhase, Ownership, ReplicaStreams};
use super::previous_replicas::{InterruptedWait, OwnCopy};
use super::replica::ReplicaProgress;
use super::returning::ReturningPublishers;
use super::survivors::SurvivorReports;
use crate::data::Effect;
use crate::data::datum::Datum;
use crate::data::outbox::PendingInterest;
use crate::data::retention::Retention;
use crate::data::topology::{ChangePoint, Topology};
use crate::limits;

/// Identifies a shard within the cluster.
#[derive(Clone, Copy, Debug)]
pub struct ShardIdentity {
    pub me: NodeCore,
    /// The incarnation of this process.
    pub incarnation: Incarnation,
    /// The number of data cores on this node.
    pub cores: u16,
}

impl ShardIdentity {
    /// The core of this node that handles a slot.
    pub fn core_of(&self, slot: Slot) -> CoreId {
        slot.core(self.cores)
    }
}

/// The state that a shard has only in a cluster.
#[derive(Debug)]
pub(in crate::data) struct ShardCluster {
    pub(super) identity: ShardIdentity,
    /// The time of the current event or timeout.
    pub(super) now: Instant,
    pub(super) table: Arc<SlotTable>,
    pub(in crate::data) memory: ClusterMemory,
    pub(super) returning: ReturningPublishers,
    /// One entry for each slot of this core.
    roles: Vec<SlotRoles>,
    /// Slots with changes that were not sent to replicas yet.
    pub(super) dirty: BTreeSet<Slot>,
    /// Slots whose replicas need their deadlines.
    pub(super) unsent_deadlines: BTreeSet<Slot>,
    /// Until when the owner of a replicated slot may be withholding lists, because it has recovered them.
    pub(super) owners_withhold_until: Instant,
    /// Snapshots waiting to be sent.
    pub(super) backlog: SnapshotBacklog,
    /// Messages to sessions that wait behind a list that is being journaled.
    pub(super) gated: GatedSlots,
    /// Peer messages that wait for a newer table.
    pub(super) deferred: VecDeque<(NodeId, PeerMessage)>,
    /// What was dropped from a full queue, and has to be asked for again.
    pub(super) losses: Losses,
    /// Slots whose replica data arrived before the table that assigns them to this node.
    pub(super) replicated_early: BTreeSet<Slot>,
    /// Slots that this node does not need any more, but may still have data of.
    pub(super) released: BTreeSet<Slot>,
    /// Slots whose takeover waits for sessions to resync.
    pub(super) resyncing: BTreeSet<Slot>,
    /// Each stays until its slot is complete.
    pub(super) interrupted_waits: BTreeMap<Slot, InterruptedWait>,
    /// Sessions and slots whose last digest did not match the stored claims, and the difference.
    pub(super) mismatched: BTreeMap<(NodeId, Slot), ClaimDigest>,
    /// The lists that need a new version if this node takes them over.
    pub(super) outdated: OutdatedLists,
    /// The slot at which `check_recovered` last failed. It is checked first the next time.
    unrecovered: Option<Slot>,
}

/// This node's roles in one slot. Every slot has this entry, so the large parts are boxed.
#[derive(Debug, Default)]
pub(super) struct SlotRoles {
    pub(super) owned: Option<Box<Ownership>>,
    pub(super) replica: Option<ReplicaProgress>,
    pub(super) handover: Option<Box<SlotHandover>>,
}

/// An ownership that ended in a planned move. The next owner gets the rest of its stream.
#[derive(Debug)]
pub(super) struct SlotHandover {
    /// The epoch that ended.
    pub(super) epoch: Epoch,
    pub(super) next_owner: NodeId,
    /// The end of the stream.
    pub(super) position: Position,
    pub(super) streams: ReplicaStreams,
}

impl SlotRoles {
    /// Whether this process has the whole slot, as some owner has had it.
    fn is_whole(&self) -> bool {
        let is_whole_owner = |it: &Ownership| {
            it.is_complete() || it.is_resyncing() && (it.was_first_replica || it.had_replica)
        };
        self.owned.as_deref().is_some_and(is_whole_owner)
            || self.replica.as_ref().is_some_and(|it| it.point().is_some())
    }

    /// Whether this process has received the whole slot from an owner.
    pub(super) fn has_replica(&self) -> bool {
        let replica = self.replica.as_ref();
        replica.is_some_and(|it| it.progress().is_some())
    }
}

impl ShardCluster {
    pub(in crate::data) fn new(
        identity: ShardIdentity,
        table: Arc<SlotTable>,
        budget: &Arc<MemoryBudget>,
    ) -> Self {
        let slots = usize::from(table.count().get()).div_ceil(usize::from(identity.cores));
        Self {
            identity,
            now: Instant::default(),
            memory: ClusterMemory::new(budget, identity, &table),
            table,
            roles: (0..slots).map(|_| SlotRoles::default()).collect(),
            dirty: BTreeSet::new(),
            unsent_deadlines: BTreeSet::new(),
            owners_withhold_until: Instant::default(),
            backlog: SnapshotBacklog::default(),
            gated: GatedSlots::default(),
            deferred: VecDeque::new(),
            losses: Losses::default(),
            replicated_early: BTreeSet::new(),
            released: BTreeSet::new(),
            resyncing: BTreeSet::new(),
            interrupted_waits: BTreeMap::new(),
            mismatched: BTreeMap::new(),
            outdated: OutdatedLists::default(),
            returning: ReturningPublishers::default(),
            unrecovered: None,
        }
    }

    pub(in crate::data) fn set_incarnation(&mut self, incarnation: Incarnation) {
        self.identity.incarnation = incarnation;
    }

    /// Tells the owners whether this node is full, if that is due.
    pub(in crate::data) fn exchange_memory_status(
        &mut self,
        now: Instant,
        out: &mut Vec<(NodeId, Box<PeerMessage>)>,
    ) {
        self.memory.exchange_status(now, self.identity, out);
    }

    /// Whether this shard has received or owns the whole slot of a service.
    pub(in crate::data) fn has_whole_slot(&self, data_info_id: &DataInfoId) -> bool {
        let slot = self.table.slot_of(data_info_id);
        self.is_local(slot) && self.roles(slot).is_whole()
    }

    /// Whether this shard serves the slot of a service, or follows its current owner from a whole snapshot.
    pub(in crate::data) fn follows_owner(&self, data_info_id: &DataInfoId) -> bool {
        let slot = self.table.slot_of(data_info_id);
        let row = self.table.row(slot);
        let follows =
            |it: &ReplicaProgress| it.follows(row.owner, row.epoch) && it.progress().is_some();
        self.is_local(slot)
            && (self.is_complete_owner(slot)
                || self.roles(slot).replica.as_ref().is_some_and(follows))
    }

    /// Whether this shard owns a service, but does not serve or replicate it yet.
    pub(in crate::data) fn is_taking_over(&self, data_info_id: &DataInfoId) -> bool {
        let slot = self.table.slot_of(data_info_id);
        self.is_local(slot) && self.owned(slot).is_some_and(|it| !it.is_complete())
    }

    /// The slots of this core that it has not wholly received, and does not own.
    pub(in crate::data) fn lacking_slots(&self) -> Vec<Slot> {
        self.local_slots().filter(|&slot| !self.roles(slot).is_whole()).collect()
    }

    /// The number of slots that the table makes this shard a replica of, and that have not arrived.
    pub(in crate::data) fn loading_replica_count(&self) -> usize {
        let lacking = self.local_slots().zip(&self.roles).filter(|(_, it)| !it.has_replica());
        lacking
            .filter(|&(slot, _)| self.table.row(slot).has_replica_on(self.identity.me.node))
            .count()
    }

    /// The number of messages to sessions that wait for a replica.
    pub(in crate::data) fn unreplicated_count(&self) -> usize {
        let owned = self.roles.iter().filter_map(|it| it.owned.as_deref());
        owned.map(Ownership::unreplicated_count).sum()
    }

    /// When replication, a takeover or a grace period next has work.
    pub(in crate::data) fn next_timeout(&self, retention: &Retention) -> Option<Instant> {
        if !self.dirty.is_empty() || !self.released.is_empty() || !self.unsent_deadlines.is_empty()
        {
            return Some(Instant::default());
        }
        earliest([
            self.takeover_timeout(),
            retention.cluster_timeout(),
            self.backlog.next_timeout(),
            self.losses.next_timeout(),
            self.memory.next_timeout(),
        ])
    }

    fn takeover_timeout(&self) -> Option<Instant> {
        if self.resyncing.is_empty() && self.interrupted_waits.is_empty() {
            return None;
        }
        let resyncing = self.resyncing.iter();
        let retries = resyncing.filter_map(|&slot| match self.owned(slot)?.phase {
            OwnerPhase::Resyncing { retry_at, .. } => Some(retry_at),
            OwnerPhase::Following { .. } | OwnerPhase::Complete => None,
        });
        let waits = self.interrupted_waits.values().filter_map(|it| it.reports_at);
        retries.chain(waits).min()
    }

    /// The slots that belong to this core.
    pub(super) fn local_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        let ShardIdentity { me, cores, .. } = self.identity;
        self.table.count().slots_of(me.core, cores)
    }

    /// Whether the slot exists and belongs to this core.
    pub(super) fn is_local(&self, slot: Slot) -> bool {
        let ShardIdentity { me, cores, .. } = self.identity;
        slot.0 < self.table.count().get() && slot.core(cores) == me.core
    }

    /// The slots in which this shard is the complete owner.
    pub(super) fn complete_slots(&self) -> Vec<Slot> {
        let slots = self.local_slots();
        slots.filter(|&slot| self.is_complete_owner(slot)).collect()
    }

    /// The ring hash at which a slot starts. It names the slot among the dates of leases.
    pub(super) fn start_of(&self, slot: Slot) -> u64 {
        *self.table.count().hashes(slot).start()
    }

    pub(super) fn is_complete_owner(&self, slot: Slot) -> bool {
        self.owned(slot).is_some_and(Ownership::is_complete)
    }

    pub(super) fn roles(&self, slot: Slot) -> &SlotRoles {
        &self.roles[slot.index() / usize::from(self.identity.cores)]
    }

    pub(super) fn roles_mut(&mut self, slot: Slot) -> &mut SlotRoles {
        &mut self.roles[slot.index() / usize::from(self.identity.cores)]
    }

    /// Loads the state of these slots into the cache. They need not exist.
    pub(in crate::data) fn prefetch(&self, slots: [Option<Slot>; limits::PREFETCH_BATCH]) {
        let owned = slots.map(|slot| {
            black_box(self.table.find_row(slot?)?.epoch);
            let roles = self.roles.get(slot?.index() / usize::from(self.identity.cores))?;
            black_box(roles.replica.is_some());
            roles.owned.as_deref()
        });
        for owned in owned.into_iter().flatten() {
            black_box((owned.epoch, owned.is_resyncing(), owned.replicated_version));
        }
    }

    pub(super) fn owned(&self, slot: Slot) -> Option<&Ownership> {
        self.roles(slot).owned.as_deref()
    }

    pub(super) fn owned_mut(&mut self, slot: Slot) -> Option<&mut Ownership> {
        self.roles_mut(slot).owned.as_deref_mut()
    }

    /// The reports about a slot whose takeover is in progress, if this node may lack updates.
    pub(super) fn reports_mut(&mut self, slot: Slot) -> Option<&mut SurvivorReports> {
        let owned = self.owned_mut(slot)?;
        (owned.is_resyncing() && !owned.was_first_replica).then_some(&mut owned.reports)
    }

    /// Releases a slot that this incarnation does not own, unless this node replicates it or may have the only
    /// data that is left.
    pub(super) fn release_unless_needed(&mut self, slot: Slot, row: &SlotRow, is_up: bool) {
        let (me, table_version) = (self.identity.me.node, self.table.version());
        let roles = self.roles_mut(slot);
        let assigned_in = roles.replica.as_ref().map(|replica| replica.assigned_in);
        if is_up && assigned_in > Some(table_version) {
            self.replicated_early.insert(slot);
            return;
        }
        let is_replica = is_up && row.has_replica_on(me);
        // The row names a removed owner until a successor joins. A late takeover report clears its previous replicas.
        let may_be_last_copy = row.owner == me || row.has_previous_replica_on(me);
        if !is_replica && !may_be_last_copy && roles.handover.is_none() {
            roles.replica = None;
            self.released.insert(slot);
        }
    }

    /// Whether no slot is left whose last changes an earlier incarnation may have lost.
    pub(super) fn check_recovered(&mut self) -> bool {
        let me = self.identity.me.node;
        let is_unrecovered = |slot: &Slot| {
            let row = self.table.row(*slot);
            !row.is_complete || row.has_previous_replica_on(me)
        };
        let last = self.unrecovered.filter(is_unrecovered);
        self.unrecovered = last.or_else(|| self.local_slots().find(is_unrecovered));
        self.unrecovered.is_none()
    }

    /// Queues a snapshot of the slot for each node. It is urgent if a message waits for a replica.
    pub(super) fn queue_snapshots(&mut self, slot: Slot, nodes: impl IntoIterator<Item = NodeId>) {
        let is_urgent = self.owned(slot).is_some_and(|owned| owned.unreplicated_count() > 0);
        for node in nodes {
            self.backlog.add(node, slot, is_urgent);
        }
    }

    /// A message that carries this node's incarnation.
    pub(super) fn to_peer(
        &self,
        node: NodeId,
        slot: Slot,
        epoch: Epoch,
        content: PeerPayload,
    ) -> Effect {
        self.to_node(node, self.identity.incarnation, slot, epoch, content)
    }

    /// A message that carries the given incarnation, which the receiver's fence checks.
    pub(super) fn to_node(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        slot: Slot,
        epoch: Epoch,
        content: PeerPayload,
    ) -> Effect {
        let message = Box::new(PeerMessage {
            slot,
            epoch,
            incarnation,
            table_version: self.table.version(),
            content,
        });
        Effect::ToNode { node, message }
    }

    /// Asks a session to resync a slot and to repeat its unanswered requests, unless it is down.
    pub(super) fn request_resync(&self, slot: Slot, node: NodeId) -> Option<Effect> {
        let incarnation = self.table.session(node)?;
        let epoch = self.table.row(slot).epoch;
        Some(self.to_node(node, incarnation, slot, epoch, PeerPayload::ResyncRequest))
    }

    /// A message from the slot's owner to a session on any node, unless that session is down.
    pub(super) fn to_session(
        &self,
        slot: Slot,
        session: NodeCore,
        message: ToSession,
    ) -> Option<Effect> {
        if session.node == self.identity.me.node {
            return Some(Effect::ToSession { session, message });
        }
        let epoch = self.owned(slot)?.epoch;
        let incarnation = self.table.session(session.node)?;
        let content = PeerPayload::ToSession(message);
        Some(self.to_node(session.node, incarnation, slot, epoch, content))
    }

    /// Whether a change has reached the lists of the cluster, or was lost when this node was removed. `None`
    /// while that is open.
    pub(in crate::data) fn has_taken_effect(&self, change: ChangePoint) -> Option<bool> {
        if let Some(owned) = self.owned(change.slot).filter(|it| it.epoch == change.point.epoch) {
            return owned.streams.is_replicated(change.point.position).then_some(true);
        }
        let me = self.table.node(self.identity.me.node);
        Some(me.is_some_and(|it| it.incarnation == change.incarnation))
    }
}

impl Topology for ShardCluster {
    const IS_CLUSTER: bool = true;

    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<Slot> {
        Some(self.table.slot_of(data_info_id))
    }

    fn slot_start(&self, data_info_id: &DataInfoId) -> u64 {
        self.start_of(self.table.slot_of(data_info_id))
    }

    fn is_blocked(&self, data_info_id: &DataInfoId, unreachable: &[NodeId]) -> bool {
        let row = self.table.row(self.table.slot_of(data_info_id));
        let mut awaited = row.first_replica.into_iter().chain(row.learner().map(|it| it.node));
        // A node with the session role knows whether the others have exited, and reports that it is cut off otherwise.
        let sessions = self.table.sessions();
        let lacks_session = self.table.session(self.identity.me.node).is_none()
            && sessions.iter().any(|it| unreachable.contains(&it.node));
        sessions.is_empty() || lacks_session || awaited.any(|node| unreachable.contains(&node))
    }

    fn send_at_once(
        &mut self,
        slot: Option<Slot>,
        session: NodeCore,
        message: ToSession,
        out: &mut Vec<Effect>,
    ) {
        out.extend(slot.and_then(|slot| self.to_session(slot, session, message)));
    }

    fn epoch_of(&self, data_info_id: &DataInfoId) -> Option<u64> {
        let owned = self.owned(self.table.slot_of(data_info_id))?;
        Some(owned.epoch.0)
    }

    fn is_complete(&self, data_info_id: &DataInfoId) -> bool {
        self.is_complete_owner(self.table.slot_of(data_info_id))
    }

    fn may_remove(&self, data_info_id: &DataInfoId) -> bool {
        let slot = self.table.slot_of(data_info_id);
        self.is_local(slot) && self.is_complete_owner(slot)
    }

    fn may_be_outdated(&self, data_info_id: &DataInfoId) -> bool {
        if self.resyncing.is_empty() {
            return false;
        }
        let owned = self.owned(self.table.slot_of(data_info_id));
        owned.is_some_and(|owned| owned.is_resyncing() && !owned.was_first_replica)
    }

    /// A list that came from a running node is whole, and is not withheld.
    fn may_lack_last_changes(&self, data_info_id: &DataInfoId, datum: &Datum) -> bool {
        let owned = self.owned(self.table.slot_of(data_info_id));
        let is_uncertain = owned.is_some_and(|it| it.own_copy != OwnCopy::AsRecorded);
        datum.awaited_count > 0
            || is_uncertain && datum.publishers().is_empty() && !datum.has_recovered
    }

    fn exceeded_memory_limit(
        &mut self,
        data_info_id: &DataInfoId,
        client: NodeId,
        added_bytes: usize,
        stored_bytes: usize,
    ) -> Option<usize> {
        let slot = self.table.slot_of(data_info_id);
        self.memory.exceeded_limit(slot, client, added_bytes, stored_bytes)
    }

    fn is_this_node(&self, node: NodeId) -> bool {
        node == self.identity.me.node
    }

    fn session_of(&self, holder: Holder, _: NodeCore) -> Option<NodeCore> {
        let (node, core) = (holder.node, self.identity.me.core);
        let is_up = self.table.session(node) == Some(Incarnation(holder.incarnation));
        is_up.then_some(NodeCore { node, core })
    }

    fn mark_dirty(&mut self, data_info_id: &DataInfoId, register_id: Option<&RegisterId>) {
        let slot = self.table.slot_of(data_info_id);
        // Replicas that continue from the base also need what changes during the takeover.
        let owned = self.owned_mut(slot);
        if let Some(owned) = owned.filter(|it| it.is_complete() || it.base.is_some()) {
            let is_first = owned.dirty.is_empty();
            owned.dirty.insert(data_info_id, register_id);
            if is_first && owned.is_complete() {
                self.dirty.insert(slot);
            }
        }
    }

    fn unreplicated_point(&self, data_info_id: &DataInfoId) -> Option<ChangePoint> {
        let slot = self.table.slot_of(data_info_id);
        let owned = self.owned(slot)?;
        let point = StreamPoint { epoch: owned.epoch, position: owned.latest_position() };
        (!owned.streams.is_replicated(point.position)).then_some(ChangePoint {
            slot,
            point,
            incarnation: self.identity.incarnation,
        })
    }

    fn defer_interest(&mut self, interest: PendingInterest) -> Option<PendingInterest> {
        let slot = self.table.slot_of(&interest.data_info_id);
        let Some(owned) = self.owned_mut(slot).filter(|it| !it.is_complete()) else {
            return Some(interest);
        };
        let pending = &mut owned.pending_interests;
        pending.retain(|it| !it.matches(interest.session, &interest.data_info_id));
        // Bounded by the services that sessions watch: each session has one request per service.
        pending.push(interest);
        None
    }

    fn cancel_interest(&mut self, session: NodeCore, data_info_id: &DataInfoId) {
        if let Some(owned) = self.owned_mut(self.table.slot_of(data_info_id)) {
            owned.pending_interests.retain(|it| !it.matches(session, data_info_id));
        }
    }

    fn defer_notice(&mut self, data_info_id: &DataInfoId) -> bool {
        let slot = self.table.slot_of(data_info_id);
        let Some(owned) = self.owned_mut(slot).filter(|it| it.has_notice_waiting()) else {
            return false;
        };
        owned.deferred_notices.insert(data_info_id.clone());
        true
    }

    fn send(
        &mut self,
        slot: Option<Slot>,
        session: NodeCore,
        message: ToSession,
        out: &mut Vec<Effect>,
    ) {
        let Some(slot) = slot else {
            return out.push(Effect::ToSession { session, message });
        };
        let Some(message) = self.gated.send_or_queue(slot, session, message) else {
            return;
        };
        let Some(owned) = self.owned_mut(slot).filter(|it| it.is_complete()) else {
            return;
        };
        match owned.send_or_queue(session, message) {
            Some(message) => out.extend(self.to_session(slot, session, message)),
            None => {
                if owned.unreplicated_count() >= limits::UNREPLICATED_PER_SLOT_MAX {
                    self.losses.on_dropped(slot, session.node, DroppedInput::default());
                }
                self.backlog.prioritize(slot);
            }
        }
    }

    fn route_all(&mut self, effects: &mut Vec<Effect>, out: &mut Vec<Effect>) {
        let waiting = self.gated.open();
        for effect in std::mem::take(effects) {
            self.route(effect, out);
        }
        for (slot, messages) in waiting {
            for (session, message) in messages {
                self.send(Some(slot), session, message, out);
            }
        }
    }
}
