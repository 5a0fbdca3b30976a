//! Connects a cluster node's shard to the memory budget: what it charges, and which changes need
//! room.

use crate::cluster::exchange::OwnerLimit;
use crate::cluster::peer_message::PeerMessage;
use crate::limits;
use crate::machine::Instant;
use crate::model::memory::SessionMemory;
use crate::model::names::{DataInfoId, NodeId};
use crate::model::publisher::Publisher;

use super::Data;
use super::datum::Datum;
use super::state::ShardState;
use super::topology::Topology;

impl Data {
    /// Charges what this core stores and watches.
    pub(crate) fn charge_memory(&mut self, session: SessionMemory) {
        if let Some(cluster) = &mut self.cluster {
            cluster.memory.update(self.state.stored_bytes(), session);
        }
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
) -> Result<(), OwnerLimit> {
    let Some(limit) = topology.exceeded_memory_limit(service, publisher, state.stored_bytes())
    else {
        return Ok(());
    };
    let datum = state.datums.get_mut(service);
    if datum.is_some_and(|datum| is_renewal(datum, publisher)) {
        Ok(())
    } else {
        Err(OwnerLimit::Memory { limit })
    }
}

fn is_renewal(datum: &mut Datum, publisher: &Publisher) -> bool {
    let claims = datum.claims_to(&publisher.register_id);
    match claims.map(|claim| claim.weight()).max() {
        Some(replaced) => publisher.weight() <= replaced + limits::GROWTH_WHEN_FULL_BYTES_MAX,
        None => datum.replaces_a_claim(publisher),
    }
}
