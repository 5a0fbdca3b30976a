//! Counts the clients of each node and rebalances them. The leader receives the counts with the
//! lease renewals.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::meta::balance::{Balance, Census};
use rollcall_core::meta::cluster::Node;
use rollcall_core::model::names::{Incarnation, NodeId};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::member::Member;

/// Upper bound for the client count that a peer reports, so that sums over all nodes cannot overflow.
const REPORTED_CLIENTS_MAX: u64 = u32::MAX as u64;

/// The client counts that this node knows.
pub(super) struct Clients {
    /// The clients of this node.
    here: Cell<u64>,
    /// The clients of each node: as reported to the leader, or as last fetched from the leader.
    told: RefCell<BTreeMap<NodeId, u64>>,
    /// `None` if client rebalancing is off.
    balance: Option<RefCell<Balance>>,
}

impl Clients {
    /// The node sheds clients after an imbalance that lasts for `balance_after`. Zero turns that
    /// off.
    pub(super) fn new(me: NodeId, patience: Duration) -> Self {
        // Other nodes may learn of the imbalance this much later, and until then they list the
        // servers in the old order.
        let known_to_all = patience + 2 * limits::CLIENTS_COUNTED_EVERY;
        let balance = (!patience.is_zero()).then(|| RefCell::new(Balance::new(me, known_to_all)));
        Self {
            here: Cell::default(),
            told: RefCell::default(),
            balance,
        }
    }

    pub(super) fn here(&self) -> u64 {
        self.here.get()
    }

    /// Records the count that a node reports.
    pub(super) fn hear(&self, node: NodeId, clients: u64) {
        let clients = clients.min(REPORTED_CLIENTS_MAX);
        self.told.borrow_mut().insert(node, clients);
    }

    /// Replaces all counts with those that the leader reports.
    fn replace(&self, counts: BTreeMap<NodeId, u64>) {
        self.told.take();
        for (node, clients) in counts {
            self.hear(node, clients);
        }
    }

    /// The known count of each node.
    pub(super) fn told(&self) -> BTreeMap<NodeId, u64> {
        self.told.borrow().clone()
    }

    /// The count of one node, if it is known.
    pub(super) fn of(&self, node: NodeId) -> Option<u64> {
        self.told.borrow().get(&node).copied()
    }

    /// Whether a node has too few clients and should be preferred.
    pub(super) fn are_wanted_by(&self, node: NodeId) -> bool {
        let balance = self.balance.as_ref();
        balance.is_some_and(|balance| balance.borrow().wanting().contains(&node))
    }
}

impl Member {
    /// Periodically counts the clients, and sheds some if other nodes have too few.
    pub(super) async fn share_clients(self: Rc<Self>) {
        while !self.is_leaving.get() {
            self.count_clients().await;
            let census = self.census();
            let balance = self.clients.balance.as_ref();
            let round = balance.and_then(|it| it.borrow_mut().look(Clock::monotonic(), &census));
            if let Some(round) = round {
                tracing::info!(
                    target: "rollcall::cluster::clients",
                    clients = self.clients.here(),
                    part = round.part,
                    "rebalancing clients: moving some connections to nodes with fewer clients"
                );
                self.node.shed_clients(round);
            }
            rt::beat(limits::CLIENTS_COUNTED_EVERY).await;
        }
    }

    /// Counts this node's clients and fetches the other counts from the leader.
    async fn count_clients(self: &Rc<Self>) {
        let Some(node) = self.node.admin.upgrade() else {
            return;
        };
        if let Ok(counts) = crate::admin::counts(&*node).await {
            self.clients.here.set(counts.connections);
            let (state, me) = (self.state(), self.me().id);
            self.clients.hear(me, counts.connections);
            let mut told = self.clients.told.borrow_mut();
            told.retain(|&node, _| state.node(node).is_some());
        }
        if let Some(leader) = self.leader().filter(|_| !self.leads())
            && let Some(told) = self.clients_of_all(leader).await
        {
            self.clients.replace(told);
        }
    }

    /// The session nodes of this zone with their counts. Empty unless all counts are known.
    fn census(&self) -> Census {
        let (state, me) = (self.state(), self.me());
        let is_near = |zone: &str| zone.eq_ignore_ascii_case(&me.zone);
        let takes_clients = |node: &&Node| {
            node.roles.session && is_near(&node.zone) && !self.is_leaving_for_good(node.id)
        };
        let near = state.nodes().filter(takes_clients);
        let counted = near.map(|node| {
            let clients = self.clients.of(node.id)?;
            Some((node.id, (Incarnation(node.incarnation), clients)))
        });
        counted.collect::<Option<_>>().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_counts_from_peers_cannot_overflow_their_sum() {
        let clients = Clients::new(NodeId(1), Duration::ZERO);

        clients.replace(BTreeMap::from([(NodeId(1), 7), (NodeId(2), u64::MAX)]));
        clients.hear(NodeId(3), u64::MAX);

        let sum: u64 = clients.told().values().sum();
        assert_eq!(sum, 7 + 2 * REPORTED_CLIENTS_MAX);
    }
}
