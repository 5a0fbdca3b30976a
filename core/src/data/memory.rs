//! Connects a cluster node's shard to the memory budget: what it charges, and which changes need
//! room.

use std::collections::BTreeMap;

use rollcall_cluster::exchange::OwnerLimit;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_meta_core::membership::ClientMemory;
use rollcall_protocol::instance_text::bytes_without_health;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory::SessionMemory;
use rollcall_protocol::model::names::{DataInfoId, NodeId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use super::replacement::frees_memory;
use super::topology::Topology;
use super::{Data, ShardState};
use crate::limits;

/// The publishers that have grown while a node was full, with their sizes before that.
pub(super) type GrownPublishers = BTreeMap<(DataInfoId, RegisterId), usize>;

impl Data {
    /// Charges what this core stores and watches.
    pub(crate) fn charge_memory(&mut self, session: SessionMemory) {
        if let Some(cluster) = &mut self.cluster {
            cluster.memory.update(self.state.stored_bytes(), session);
            if !self.state.grown.is_empty() && !cluster.memory.is_any_node_full() {
                self.state.grown.clear();
            }
        }
    }

    /// The node's budget, and the part that its own clients use.
    pub(crate) fn client_memory(&self) -> ClientMemory {
        let budget = self.state.capacity.memory();
        ClientMemory {
            used_bytes: budget.client_bytes() as u64,
            limit_bytes: budget.limit() as u64,
        }
    }

    /// Sets the memory that the providers of lost session nodes will need on this node.
    pub(crate) fn reserve_for_returning(&self, bytes: u64) {
        self.state.capacity.memory().reserve_for_returning(bytes);
    }

    /// Tells the owners whether this node is full, if that is due.
    pub(crate) fn exchange_memory_status(
        &mut self,
        now: Instant,
        out: &mut Vec<(NodeId, Box<PeerMessage>)>,
    ) {
        if let Some(cluster) = &mut self.cluster {
            cluster.exchange_memory_status(now, out);
        }
    }
}

/// Checks that every node that would hold a publisher has room for it. One that replaces a claim of
/// about its size needs none, so that clients can always renew, reconnect and move.
pub(super) fn check_room(
    state: &mut ShardState,
    topology: &mut impl Topology,
    service: &DataInfoId,
    publisher: &Publisher,
    client: NodeId,
) -> Result<(), OwnerLimit> {
    let added_bytes = publisher.pushed_bytes();
    let Some(limit) =
        topology.exceeded_memory_limit(service, client, added_bytes, state.stored_bytes())
    else {
        return Ok(());
    };
    if admit_renewal(state, service, publisher)
        || state.datums.get(service).is_some_and(|datum| frees_memory(datum, publisher))
    {
        Ok(())
    } else {
        Err(OwnerLimit::Memory { limit })
    }
}

#[cold]
pub(super) fn admit_renewal(
    state: &mut ShardState,
    service: &DataInfoId,
    publisher: &Publisher,
) -> bool {
    let Some(datum) = state.datums.get_mut(service) else {
        return false;
    };
    let claims = datum.claims_to(&publisher.register_id);
    let Some(replaced) = claims.map(|claim| bytes_without_health(claim)).max() else {
        return datum.replaces_a_claim(publisher);
    };
    let bytes = bytes_without_health(publisher);
    if bytes <= replaced {
        return true;
    }
    if state.grown.len() > 2 * state.stored.count {
        let datums = &state.datums;
        state
            .grown
            .retain(|(service, id), _| datums.get(service).is_some_and(|it| it.find(id).is_some()));
    }
    let key = (service.clone(), publisher.register_id.clone());
    bytes <= *state.grown.entry(key).or_insert(replaced) + limits::GROWTH_WHEN_FULL_BYTES_MAX
}
