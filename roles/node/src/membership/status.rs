//! The cluster status that the admin API and the metrics report.

use rollcall_admin::{ClusterFacts, DiscoveryPreference, NodeEntry, RaftFacts, SlotFacts};
use rollcall_cluster::slots::assigner::moving_slots;
use rollcall_cluster::slots::{self, NodeState, Slot, SlotRow, SlotTable};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::drained;
use rollcall_meta_core::membership::lacks_copies;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, NodeId};

use super::member::ClusterMember;

impl ClusterMember {
    /// The cluster as this node knows it.
    pub(crate) fn facts(&self) -> ClusterFacts {
        let (state, identity) = (self.state(), self.local().identity());
        ClusterFacts {
            name: identity.cluster.into(),
            id: state.parameters().map(|founding| founding.cluster.0),
            node: identity.node,
            epoch: state.version(),
            generation: state.generation(),
            log_index: self.last_index().0,
            leader: self.leader(),
            is_up_to_date: self.machine().is_in_sync(),
            nodes: state.nodes().cloned().collect(),
            slots: state.slots().map(|table| self.slot_facts(table)),
            unready: state
                .nodes()
                .map(|node| node.id)
                .filter(|&id| !self.machine().is_peer_ready(id))
                .collect(),
            stopping: self.stopping_nodes(),
            absent: self.machine().absent_nodes().to_vec(),
            has_been_replicated: self.machine().has_been_replicated(),
            health: self.raft_status(),
            commits: self.sources.commit_latency.get(),
            clock_skew_ms: self.clock_skew().map_or(0, |it| it.difference_ms),
            failover_shortfall: self.machine().failover_shortfall(),
            unhealthy: self.machine().unhealthy_nodes().cloned().collect(),
        }
    }

    /// The slot of a service, with its owner and replicas.
    pub(crate) fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, SlotRow)> {
        let state = self.state();
        let table = state.slots()?;
        let slot = table.slot_of(data_info_id);
        Some((slot, table.row(slot).clone()))
    }

    /// A copy of the slot table, which shares its rows.
    pub(crate) fn slot_table(&self) -> Option<SlotTable> {
        self.state().slots().cloned()
    }

    /// Cached for each table, because commands that wait for a change poll often.
    fn slot_facts(&self, table: &SlotTable) -> SlotFacts {
        let mut counted = self.slot_stats.borrow_mut();
        let copies = (self.machine().copies(), self.machine().expected_copies());
        if counted.0 != table.version()
            || (counted.1.replica_count, counted.1.expected_copies) != copies
        {
            *counted = (table.version(), self.count_slots(table));
        }
        let mut facts = counted.1.clone();
        if self.machine().are_handoffs_overdue() {
            facts.unserved = facts.incomplete;
        }
        facts
    }

    fn count_slots(&self, table: &SlotTable) -> SlotFacts {
        let is_leaving = |node: &&slots::SlotTableNode| node.state == NodeState::Leaving;
        let data = || table.nodes().iter().filter(|node| node.roles.data);
        let leaving: Vec<_> = data().filter(is_leaving).map(|node| node.id).collect();
        let (data, replicas) = (data().count() - leaving.len(), self.machine().copies());
        let mut facts = SlotFacts {
            count: table.count().get().into(),
            moving: moving_slots(table, &self.state().zones(), replicas),
            replica_count: replicas,
            expected_copies: self.machine().expected_copies(),
            leaving,
            ..SlotFacts::default()
        };
        for (_, row) in table.rows() {
            facts.incomplete += usize::from(!row.is_complete);
            facts.out_of_sync += usize::from(row.learner().is_some());
            facts.under_replicated += usize::from(row.holders().count() < replicas.min(data));
            facts.unserved += usize::from(row.awaits_sessions());
            facts.lacking_copies += usize::from(lacks_copies(row, facts.expected_copies));
            facts.held.entry(row.owner).or_default().0 += 1;
            for replica in row.holders().skip(1) {
                facts.held.entry(replica).or_default().1 += 1;
            }
        }
        facts
    }

    /// The other nodes, as they are listed for clients and operators. Stopping nodes are left out,
    /// because they refuse connections while they drain, and so are unready ones.
    pub(crate) fn peer_entries(&self) -> Vec<NodeEntry> {
        let (state, me) = (self.state(), self.me());
        let stopping = self.stopping_nodes();
        let others = state.nodes().filter(|node| node.id != me.id);
        let others = others.filter(|node| !stopping.contains(&node.id));
        let others = others.filter(|node| self.machine().is_peer_ready(node.id));
        others.filter_map(|node| self.entry(node)).collect()
    }

    fn stopping_nodes(&self) -> Vec<NodeId> {
        let state = self.state();
        let stopping = |table| drained::stopping_nodes(state.settings(), table);
        state.slots().into_iter().flat_map(stopping).collect()
    }

    /// `None` for a node that advertises no client address.
    fn entry(&self, node: &NodeRecord) -> Option<NodeEntry> {
        let clients = node.advertised.clients.as_deref()?;
        let (host, port) = clients.rsplit_once(':')?;
        Some(NodeEntry {
            roles: node.roles,
            host: host.trim_matches(['[', ']']).to_owned(),
            bolt_port: port.parse().ok()?,
            zone: node.zone.to_string(),
            connections: self.clients.of(node.id),
            preference: self.client_priority(node.id),
        })
    }

    /// The priority of a node in the server list for clients.
    pub(crate) fn client_priority(&self, node: NodeId) -> DiscoveryPreference {
        if self.is_decommissioning(node) {
            DiscoveryPreference::Last
        } else if self.clients.is_underloaded(node) {
            DiscoveryPreference::First
        } else {
            DiscoveryPreference::Normal
        }
    }

    /// Whether the node is stopping, or an operator is draining it.
    pub(super) fn is_decommissioning(&self, node: NodeId) -> bool {
        let state = self.state();
        let listed = state.slots().and_then(|table| table.node(node));
        listed.is_some_and(|listed| listed.state == NodeState::Leaving)
    }

    /// The Raft status for health checks.
    pub(crate) fn raft(&self) -> RaftFacts {
        RaftFacts {
            is_leader: self.is_leader(),
            is_ready: self.leader().is_some() && self.raft_status().is_none_or(|it| it.is_ready()),
        }
    }

    /// Why the node's membership is degraded.
    pub(crate) fn degraded_reasons(&self) -> Vec<Message> {
        let broken = self.raft_status().and_then(|health| health.fatal_error).map(raft_failure);

        let lost = || {
            let is_lost = self.leader().is_none();
            is_lost.then(|| message!("health_no_leader", "no Raft leader: operator settings and membership cannot change, so failed nodes are not replaced and lists may be stale"))
        };
        let differences = self.machine().setting_differences().to_vec();
        broken.or_else(lost).into_iter().chain(differences).collect()
    }
}

pub(super) fn raft_failure(error: String) -> Message {
    message!("raft_failed", "{error}", error)
}
