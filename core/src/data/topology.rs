//! The points at which the write path of a cluster differs from that of a single node.

use rollcall_cluster::exchange::ToSession;
use rollcall_cluster::replication::StreamPoint;
use rollcall_cluster::slots::Slot;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeCore, NodeId, RegisterId};
use rollcall_protocol::model::publisher::Holder;

use super::Effect;
use super::datum::Datum;
use super::outbox::PendingInterest;

/// Where a change is in the replication stream of its slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangePoint {
    pub(super) slot: Slot,
    pub(super) point: StreamPoint,
    /// The incarnation of this node.
    pub(super) incarnation: Incarnation,
}

/// What the write path needs to know about ownership and replicas.
pub(super) trait Topology {
    const IS_CLUSTER: bool;

    /// The slot of a service. A single node has no slots.
    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<Slot>;

    /// The ring hash at which the slot of a service starts.
    fn slot_start(&self, _: &DataInfoId) -> u64 {
        0
    }

    /// Whether some clients cannot be heard, or no change of a service can take effect because a replica is unreachable.
    fn is_blocked(&self, _: &DataInfoId, _unreachable: &[NodeId]) -> bool {
        false
    }

    /// The ownership epoch under which a service changes, if this node owns its slot.
    fn epoch_of(&self, data_info_id: &DataInfoId) -> Option<u64>;

    /// Whether this shard may serve the list of a service that belongs to its core.
    fn is_complete(&self, data_info_id: &DataInfoId) -> bool;

    /// Whether the service belongs to this core, and this shard decides who publishes it.
    fn may_remove(&self, data_info_id: &DataInfoId) -> bool;

    /// Whether the list may lack updates, because this node was not the first replica and its
    /// takeover is in progress.
    fn may_be_outdated(&self, data_info_id: &DataInfoId) -> bool;

    /// Whether a power loss may have taken changes from this list. On a single node that includes
    /// an unknown service, which may have been lost entirely.
    fn may_lack_last_changes(&self, _: &DataInfoId, datum: &Datum) -> bool {
        !datum.has_recovered
    }

    /// The memory limit of a node that has no room for more bytes from a client of the given node, while
    /// this shard stores `stored_bytes`. On a single node, the session has already checked that.
    fn exceeded_memory_limit(
        &mut self,
        _: &DataInfoId,
        _client: NodeId,
        _added_bytes: usize,
        _stored_bytes: usize,
    ) -> Option<usize> {
        None
    }

    fn is_this_node(&self, _: NodeId) -> bool {
        true
    }

    /// Where to reach the session of a claim, unless it is down. On a single node, that is the
    /// session that sent the current request.
    fn session_of(&self, _: Holder, sender: NodeCore) -> Option<NodeCore> {
        Some(sender)
    }

    /// Marks a registration, or with `None` the version of a service, for replication at the end
    /// of the turn.
    fn mark_dirty(&mut self, data_info_id: &DataInfoId, register_id: Option<&RegisterId>);

    /// The point that a replica must reach for the latest change of a service to count, if there is a replica.
    fn unreplicated_point(&self, _: &DataInfoId) -> Option<ChangePoint> {
        None
    }

    /// Queues a request until the owner is complete. Returns the request if it need not wait.
    fn defer_interest(&mut self, interest: PendingInterest) -> Option<PendingInterest>;

    /// Drops a request queued by `defer_interest`.
    fn cancel_interest(&mut self, session: NodeCore, data_info_id: &DataInfoId);

    /// Defers a notice while an earlier notice of its slot waits for a replica, so that later
    /// changes merge into it. Returns whether it did.
    fn defer_notice(&mut self, data_info_id: &DataInfoId) -> bool;

    /// Sends a message to a session once the slot's next owner has the changes that it reveals.
    fn send(
        &mut self,
        slot: Option<Slot>,
        session: NodeCore,
        message: ToSession,
        out: &mut Vec<Effect>,
    );

    /// Sends a message that reveals no change.
    fn send_at_once(
        &mut self,
        slot: Option<Slot>,
        session: NodeCore,
        message: ToSession,
        out: &mut Vec<Effect>,
    ) {
        self.send(slot, session, message, out);
    }

    /// Emits an effect. A message about a service goes through `send`.
    fn route(&mut self, effect: Effect, out: &mut Vec<Effect>) {
        match effect {
            Effect::ToSession { session, message } => {
                let slot = message.data_info_id().and_then(|id| self.slot_of(id));
                self.send(slot, session, message, out);
            }
            effect => out.push(effect),
        }
    }

    /// Drains `effects` through `route`.
    fn route_all(&mut self, effects: &mut Vec<Effect>, out: &mut Vec<Effect>) {
        for effect in std::mem::take(effects) {
            self.route(effect, out);
        }
    }
}

/// The topology of a single node. It owns every service, is always complete and waits for no
/// replica, so these methods compile to almost nothing.
pub(super) struct Standalone;

impl Topology for Standalone {
    const IS_CLUSTER: bool = false;

    fn slot_of(&self, _: &DataInfoId) -> Option<Slot> {
        None
    }

    fn epoch_of(&self, _: &DataInfoId) -> Option<u64> {
        None
    }

    fn is_complete(&self, _: &DataInfoId) -> bool {
        true
    }

    fn may_remove(&self, _: &DataInfoId) -> bool {
        true
    }

    fn may_be_outdated(&self, _: &DataInfoId) -> bool {
        false
    }

    fn mark_dirty(&mut self, _: &DataInfoId, _: Option<&RegisterId>) {}

    fn defer_interest(&mut self, interest: PendingInterest) -> Option<PendingInterest> {
        Some(interest)
    }

    fn cancel_interest(&mut self, _: NodeCore, _: &DataInfoId) {}

    fn defer_notice(&mut self, _: &DataInfoId) -> bool {
        false
    }

    fn send(
        &mut self,
        _: Option<Slot>,
        session: NodeCore,
        message: ToSession,
        out: &mut Vec<Effect>,
    ) {
        out.push(Effect::ToSession { session, message });
    }

    fn route_all(&mut self, effects: &mut Vec<Effect>, out: &mut Vec<Effect>) {
        out.append(effects);
    }
}
