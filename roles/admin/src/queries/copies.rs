//! Chooses the node from which a read takes each slot.
//!
//! Clients wait less long than a failover can take, and without a majority there is none. A read therefore
//! turns from a silent owner to the first replica, which has all confirmed changes, and then to the
//! followers. A node answers only for the slots that it has wholly, so no result is partial.

mod unconfirmed;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::Poll;

use rollcall_cluster::slots::{Slot, SlotRow, SlotSet, SlotTable};
use rollcall_core::limits;
use rollcall_core::query::{Query, QueryResult};
use rollcall_io::executor::rt;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use crate::node::{AdminNode, QueryError};
use crate::peer_query::PeerError;
use crate::queries::gather::{cores, unexpected_answer};
use crate::queries::peers::{PeerQuery, PeerResult, ask};

pub(crate) use unconfirmed::OwnPublishers;

/// What one read has learned about the nodes that have copies.
pub(crate) struct CopySources<'a> {
    node: &'a dyn AdminNode,
    me: Option<NodeId>,
    is_isolated: bool,
    /// The number of timeouts of each node.
    timeouts: RefCell<BTreeMap<NodeId, usize>>,
    /// The nodes that cannot answer for a slot.
    excluded: BTreeSet<(NodeId, Slot)>,
}

impl<'a> CopySources<'a> {
    pub(crate) fn new(node: &'a dyn AdminNode) -> Self {
        Self {
            node,
            me: node.cluster().map(|it| it.node),
            is_isolated: node.facts().is_isolated,
            timeouts: RefCell::default(),
            excluded: BTreeSet::new(),
        }
    }

    pub(crate) fn is_local(&self, source: NodeId) -> bool {
        self.me == Some(source)
    }

    /// The best remaining node for a slot.
    pub(crate) fn choose(&self, now: Instant, slot: Slot, row: &SlotRow) -> Option<NodeId> {
        let timeouts = self.timeouts.borrow();
        // A node gets its last attempt only when the other copies of a slot are as late, so the read ends.
        if timeouts.values().any(|&count| count >= limits::READ_ATTEMPT_TIMEOUTS.len()) {
            return None;
        }
        row.holders().filter(|&source| !self.excluded.contains(&(source, slot))).min_by_key(
            |&source| {
                let is_cut_off = self.is_isolated && !self.is_local(source);
                (timeouts.get(&source), self.node.late_peers().late_at(now, source), is_cut_off)
            },
        )
    }

    /// Groups slots by their best remaining node. Returns `None` if one of them has none.
    pub(crate) fn assign(
        &self,
        table: &SlotTable,
        slots: &SlotSet,
    ) -> Option<BTreeMap<NodeId, SlotSet>> {
        let now = self.node.monotonic();
        // The usual case needs no ranking for each of thousands of slots.
        let are_owners_best = !self.is_isolated
            && self.excluded.is_empty()
            && self.timeouts.borrow().is_empty()
            && table.nodes().iter().all(|it| self.node.late_peers().late_at(now, it.id).is_none());
        if are_owners_best {
            let owned =
                table.slots_by_node().iter().map(|(&id, it)| (id, it.owned.intersection(slots)));
            return Some(owned.filter(|(_, slots)| !slots.is_empty()).collect());
        }
        let mut assigned: BTreeMap<_, SlotSet> = BTreeMap::new();
        for slot in slots.to_vec() {
            assigned
                .entry(self.choose(now, slot, table.find_row(slot)?)?)
                .or_default()
                .insert(slot);
        }
        Some(assigned)
    }

    /// Stops choosing a node for these slots.
    pub(crate) fn exclude(&mut self, source: NodeId, slots: impl IntoIterator<Item = Slot>) {
        self.excluded.extend(slots.into_iter().map(|slot| (source, slot)));
    }

    /// Lets the excluded nodes be chosen again.
    pub(crate) fn readmit_all(&mut self) {
        self.excluded.clear();
    }

    /// Sends a query at once. After a timeout, the peer is chosen only if no other node is better.
    pub(crate) fn ask<Q: PeerQuery>(
        &self,
        peer: NodeId,
        query: Q,
    ) -> impl Future<Output = PeerResult<Q>> {
        let attempt = self.timeouts.borrow().get(&peer).copied().unwrap_or_default();
        let timeout = limits::READ_ATTEMPT_TIMEOUTS.get(attempt).copied().unwrap_or_default();
        let deadline = self.node.monotonic() + timeout;
        let mut response = ask(self.node, peer, query);
        async move {
            // A response that has arrived while the caller read other nodes needs no timer.
            let arrived = poll_fn(|context| Poll::Ready(response.as_mut().poll(context))).await;
            let response = match arrived {
                Poll::Ready(response) => Some(response),
                Poll::Pending => rt::timeout(deadline.since(self.node.monotonic()), response).await,
            };
            if let None | Some(Err(PeerError::TimedOut)) = response {
                self.timeouts.borrow_mut().insert(peer, attempt + 1);
                self.node.late_peers().insert(self.node.monotonic(), peer);
            }
            response.unwrap_or(Err(PeerError::TimedOut))
        }
    }
}

/// Those of `slots` of which this node has no whole copy. `None` stands for a standalone node.
pub(crate) async fn lacking_slots(
    node: &dyn AdminNode,
    slots: Option<&SlotSet>,
) -> Result<SlotSet, QueryError> {
    let (Some(slots), Some(table), Some(cluster)) = (slots, node.slot_table(), node.cluster())
    else {
        return Ok(slots.cloned().unwrap_or_default());
    };
    let Some(own) = table.slots_by_node().get(&cluster.node) else {
        return Ok(slots.clone());
    };
    let uncertain = slots.difference(&own.complete);
    let mut lacking = uncertain.difference(&own.held);
    let has_replicas = lacking != uncertain;
    // The table does not show whether a replica has arrived.
    for core in cores(node).filter(|_| has_replicas) {
        match node.query_core(core, Query::LackingSlots).await? {
            QueryResult::LackingSlots(Some(of_core)) => {
                lacking.insert_all(&slots.intersection(&of_core.into()))
            }
            // The node serves the data that it has saved with this table.
            QueryResult::LackingSlots(None) if node.facts().is_isolated => {}
            QueryResult::LackingSlots(None) => return Ok(slots.clone()),
            other => return Err(unexpected_answer(core, &other)),
        }
    }
    Ok(lacking)
}
