//! The cluster status that the admin API and the metrics report.

use rollcall_core::cluster::slots::assigner::assign;
use rollcall_core::cluster::slots::{self, NodeState, Row, Slot, Table};
use rollcall_core::meta::cluster::Node;
use rollcall_core::model::names::{DataInfoId, NodeId};

use super::member::Member;
use crate::admin::{ClusterFacts, NodeEntry, RaftFacts, SlotFacts, Welcome};

impl Member {
    /// The cluster as this node knows it.
    pub(crate) fn facts(&self) -> ClusterFacts {
        let (state, identity) = (self.state(), self.local().identity());
        ClusterFacts {
            name: identity.cluster.into(),
            id: state.founding().map(|founding| founding.cluster.0),
            node: identity.node,
            epoch: state.epoch(),
            generation: state.generation(),
            place: self.place().0,
            leader: self.leader(),
            is_in_step: self.is_in_step(),
            nodes: state.nodes().cloned().collect(),
            slots: state.slots().map(|table| self.slot_facts(table)),
            health: self.health(),
            commits: self.commits(),
        }
    }

    /// The slot of a service, with its owner and replicas.
    pub(crate) fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, Row)> {
        let state = self.state();
        let table = state.slots()?;
        let slot = table.slot_of(data_info_id);
        Some((slot, table.row(slot).clone()))
    }

    /// Cached for each table, because commands that wait for a change poll often.
    fn slot_facts(&self, table: &Table) -> SlotFacts {
        let mut counted = self.slots.counted.borrow_mut();
        if counted.0 != table.epoch() || counted.1.copies != self.copies() {
            *counted = (table.epoch(), self.count_slots(table));
        }
        counted.1.clone()
    }

    fn count_slots(&self, table: &Table) -> SlotFacts {
        let is_leaving = |node: &&slots::Node| node.state == NodeState::Leaving;
        let data = || table.nodes().iter().filter(|node| node.roles.data);
        let leaving: Vec<_> = data().filter(is_leaving).map(|node| node.id).collect();
        let (data, copies) = (data().count() - leaving.len(), self.copies());
        let wanted = assign(table, copies);
        let mut facts = SlotFacts {
            count: wanted.len(),
            copies,
            leaving,
            ..SlotFacts::default()
        };
        for ((_, row), wanted) in table.rows().zip(wanted) {
            facts.moving += usize::from(row.from.is_some() || row.owner != wanted.owner);
            facts.incomplete += usize::from(!row.is_complete);
            facts.not_level += usize::from(row.learner().is_some());
            facts.short += usize::from(row.holders().count() < copies.min(data));
            facts.held.entry(row.owner).or_default().0 += 1;
            for copy in row.holders().skip(1) {
                facts.held.entry(copy).or_default().1 += 1;
            }
        }
        facts
    }

    /// The other nodes, as they are listed for clients and operators.
    pub(crate) fn others(&self) -> Vec<NodeEntry> {
        let (state, me) = (self.state(), self.me());
        let others = state.nodes().filter(|node| node.id != me.id);
        others.filter_map(|node| self.entry(node)).collect()
    }

    /// `None` for a node that advertises no client address.
    fn entry(&self, node: &Node) -> Option<NodeEntry> {
        let clients = node.advertised.clients.as_deref()?;
        let (host, port) = clients.rsplit_once(':')?;
        Some(NodeEntry {
            roles: node.roles,
            host: host.trim_matches(['[', ']']).to_owned(),
            bolt_port: port.parse().ok()?,
            zone: node.zone.to_string(),
            connections: self.clients.of(node.id),
            welcome: self.welcome(node.id),
        })
    }

    /// The priority of a node in the server list for clients.
    pub(crate) fn welcome(&self, node: NodeId) -> Welcome {
        match self.clients.are_wanted_by(node) {
            _ if self.is_leaving_for_good(node) => Welcome::Last,
            true => Welcome::First,
            false => Welcome::AsOthers,
        }
    }

    /// Whether an operator is draining the node.
    pub(super) fn is_leaving_for_good(&self, node: NodeId) -> bool {
        let state = self.state();
        let listed = state.slots().and_then(|table| table.node(node));
        listed.is_some_and(|listed| listed.state == NodeState::Leaving)
    }

    /// The Raft status for health checks.
    pub(crate) fn raft(&self) -> RaftFacts {
        RaftFacts {
            leads: self.leads(),
            is_ready: match self.health() {
                Some(health) => health.is_ready(),
                None => self.leader().is_some(),
            },
        }
    }

    /// Why the node's membership is degraded, if it is.
    pub(crate) fn trouble(&self) -> Option<String> {
        let broken = self.health().and_then(|health| health.trouble);
        let lost = || {
            let is_lost = self.leader().is_none();
            is_lost.then(|| "no Raft leader: admin settings and membership cannot change; nodes keep serving with the last known cluster state".to_owned())
        };
        broken.or_else(lost)
    }
}
