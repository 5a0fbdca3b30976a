//! Counts the clients of each node and rebalances them. The leader receives the counts with the
//! lease renewals.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::worker::client_move::ClientMove;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::balance::{ClientBalancer, SessionLoads, ShedRound};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::membership::Phase;
use rollcall_protocol::model::names::{Incarnation, NodeId};

use super::member::ClusterMember;

/// Upper bound for the client count that a peer reports, so that sums over all nodes cannot overflow.
const REPORTED_CLIENTS_MAX: u64 = u32::MAX as u64;

/// The client counts that this node knows.
pub(super) struct ClientCounts {
    /// The clients of this node.
    local: Cell<u64>,
    /// The clients of each node: as reported to the leader, or as last fetched from the leader.
    by_node: RefCell<BTreeMap<NodeId, u64>>,
    /// `None` if client rebalancing is off.
    balance: Option<RefCell<ClientBalancer>>,
}

impl ClientCounts {
    /// The node sheds clients after an imbalance that lasts for `balance_after`. Zero turns that
    /// off.
    pub(super) fn new(me: NodeId, balance_after: Duration) -> Self {
        // Other nodes may learn of the imbalance this much later, and until then they list the
        // servers in the old order.
        let delay = balance_after + 2 * limits::CLIENT_COUNT_INTERVAL;
        let balance =
            (!balance_after.is_zero()).then(|| RefCell::new(ClientBalancer::new(me, delay)));
        Self { local: Cell::default(), by_node: RefCell::default(), balance }
    }

    pub(super) fn local(&self) -> u64 {
        self.local.get()
    }

    /// Records the count that a node reports.
    pub(super) fn record(&self, node: NodeId, clients: u64) {
        let clients = clients.min(REPORTED_CLIENTS_MAX);
        self.by_node.borrow_mut().insert(node, clients);
    }

    /// Replaces all counts with those that the leader reports.
    fn replace(&self, counts: BTreeMap<NodeId, u64>) {
        self.by_node.take();
        for (node, clients) in counts {
            self.record(node, clients);
        }
    }

    /// The known count of each node.
    pub(super) fn by_node(&self) -> BTreeMap<NodeId, u64> {
        self.by_node.borrow().clone()
    }

    /// The count of one node, if it is known.
    pub(super) fn of(&self, node: NodeId) -> Option<u64> {
        self.by_node.borrow().get(&node).copied()
    }

    /// Whether a node has too few clients and should be preferred.
    pub(super) fn is_underloaded(&self, node: NodeId) -> bool {
        let balance = self.balance.as_ref();
        balance.is_some_and(|balance| balance.borrow().underloaded().contains(&node))
    }
}

impl ClusterMember {
    /// Periodically counts the clients, and sheds some if other nodes have too few.
    pub(super) async fn balance_clients(self: Rc<Self>) {
        let mut last_move = None;
        while self.machine().phase() < Phase::Leaving {
            self.count_clients().await;
            if let Some(round) = self.check_balance(last_move.as_ref()) {
                tracing::info!(
                    target: "rollcall::cluster::clients",
                    clients = self.clients.local(),
                    part = round.fraction,
                    "rebalancing clients: moving some connections to nodes with fewer clients"
                );
                last_move = self.shed_clients(&round).await;
            }
            rt::sleep_aligned(limits::CLIENT_COUNT_INTERVAL).await;
        }
    }

    /// Returns the round that is due, and warns when balancing pauses.
    fn check_balance(&self, last_move: Option<&ClientMove>) -> Option<ShedRound> {
        let census = self.census();
        let mut balancer = self.clients.balance.as_ref()?.borrow_mut();
        let was_paused = balancer.unreached().is_some();
        balancer.set_moved(last_move.map(ClientMove::moved).unwrap_or_default());
        let round = balancer.check(Clock::monotonic(), &census);
        if let Some(unreached) = balancer.unreached().filter(|_| !was_paused) {
            let state = self.state();
            let nodes = unreached.iter().filter_map(|&it| state.node(it));
            tracing::warn!(
                target: "rollcall::cluster::clients",
                nodes = Vec::from_iter(nodes.map(|it| it.name.as_str())).join(","),
                "client balancing is paused: moved clients did not arrive at these nodes; check that clients list and can reach them"
            );
        }
        round
    }

    /// Asks some clients to reconnect to other nodes, spread over time.
    async fn shed_clients(&self, round: &ShedRound) -> Option<ClientMove> {
        let node = self.node.admin.upgrade()?;
        let redirects = rollcall_admin::redirects(&*node, &round.transfers, round.clients).await;
        let before = Clock::stamp_of(round.spares_newer_than);
        let request = ClientMove::part(redirects, round.fraction, before);
        node.move_clients(request.clone());
        Some(request)
    }

    /// Counts this node's clients and fetches the other counts from the leader.
    async fn count_clients(self: &Rc<Self>) {
        let Some(node) = self.node.admin.upgrade() else {
            return;
        };
        if let Ok(counts) = rollcall_admin::counts(&*node).await {
            self.clients.local.set(counts.connections);
            let (state, me) = (self.state(), self.me().id);
            self.clients.record(me, counts.connections);
            let mut by_node = self.clients.by_node.borrow_mut();
            by_node.retain(|&node, _| state.node(node).is_some());
        }
        if let Some(leader) = self.leader().filter(|_| !self.is_leader())
            && let Some(by_node) = self.fetch_client_counts(leader).await
        {
            self.clients.replace(by_node);
        }
    }

    /// The ready session nodes of this zone with their counts. Empty unless all counts are known and
    /// current. Also empty while a node is overloaded, because a moved client might fail to register.
    fn census(&self) -> SessionLoads {
        let machine = self.machine();
        if machine.problem().is_some()
            || machine.leader().is_none()
            || machine.cluster_load().is_any()
        {
            return SessionLoads::default();
        }
        let (state, me) = (machine.state(), machine.me());
        let is_same_zone = |zone: &str| zone.eq_ignore_ascii_case(&me.zone);
        let takes_clients = |node: &&NodeRecord| {
            node.roles.session
                && is_same_zone(&node.zone)
                && !self.is_decommissioning(node.id)
                && machine.is_peer_ready(node.id)
        };
        let in_zone = state.nodes().filter(takes_clients);
        let counted = in_zone.map(|node| {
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
        let clients = ClientCounts::new(NodeId(1), Duration::ZERO);

        clients.replace(BTreeMap::from([(NodeId(1), 7), (NodeId(2), u64::MAX)]));
        clients.record(NodeId(3), u64::MAX);

        let sum: u64 = clients.by_node().values().sum();
        assert_eq!(sum, 7 + 2 * REPORTED_CLIENTS_MAX);
    }
}
