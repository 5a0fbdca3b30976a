//! The nodes that have left the member list and may return. Every node tracks them, so that a new
//! leader knows them too, and the leader stores those that operators should see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Turn;
use super::absent::{self, AbsentNode};
use super::proposals::Purpose;
use super::report::UnhealthyNode;
use super::steady_clock::SteadyTime;
use crate::cluster::{ClusterCommand, ClusterState, NodeRecord};
use crate::cluster_settings::absent_nodes_id;
use crate::drained;
use crate::leases::NodeLeases;
use crate::limits;
use rollcall_cluster::slots::NodeState;
use rollcall_protocol::model::names::NodeId;

#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The departures whose replicas are not rebuilt yet.
    recent: BTreeMap<NodeId, Departure>,
    /// The stored value, and the nodes in it.
    stored_text: Option<Arc<str>>,
    stored: Vec<AbsentNode>,
    /// The stored nodes that are still expected back.
    absent: Vec<AbsentNode>,
    /// The recent or stored nodes whose name a new node has.
    replaced: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Departure {
    node: NodeRecord,
    at: SteadyTime,
    /// The Unix time of the departure, from the first turn after it.
    at_ms: Option<u64>,
    /// This process saw the node go, and did not replay that from the log.
    is_witnessed: bool,
    /// It was also neither stopping nor drained.
    is_failure: bool,
    /// The stored value has had this departure.
    was_stored: bool,
}

impl Departures {
    /// Takes note of a command before it is applied to `state`. Until the node `is_in_sync`, it
    /// replays commands of unknown age.
    pub(super) fn before(
        &mut self,
        time: SteadyTime,
        command: &ClusterCommand,
        state: &ClusterState,
        is_in_sync: bool,
    ) {
        match command {
            ClusterCommand::NodeLeft { id, incarnation } => {
                if let Some(node) = state.node(*id).filter(|it| it.incarnation == *incarnation) {
                    self.on_left(time, node, state, is_in_sync);
                }
            }
            _ => command.joins().iter().for_each(|joined| self.on_joined(joined, state)),
        }
    }

    /// Takes note of the changes that a snapshot stands for.
    pub(super) fn on_snapshot(
        &mut self,
        time: SteadyTime,
        previous: &ClusterState,
        state: &ClusterState,
        is_in_sync: bool,
    ) {
        for node in previous.nodes().filter(|it| state.node(it.id).is_none()) {
            self.on_left(time, node, previous, is_in_sync);
        }
        state.nodes().for_each(|node| self.on_joined(node, previous));
    }

    fn on_joined(&mut self, joined: &NodeRecord, before: &ClusterState) {
        self.reload(before);
        let recent = self.recent.values().map(|it| &it.node);
        let gone = recent.chain(self.stored.iter().map(|it| &it.node));
        // Nodes on one host may share a name, so only a new node is a successor.
        if before.node(joined.id).is_none() && gone.clone().all(|it| it.id != joined.id) {
            let namesakes = gone.filter(|it| it.name == joined.name);
            self.replaced.extend(namesakes.map(|it| it.id));
        }
        self.replaced.remove(&joined.id);
    }

    fn on_left(
        &mut self,
        time: SteadyTime,
        node: &NodeRecord,
        before: &ClusterState,
        is_in_sync: bool,
    ) {
        let in_table = before.slots().and_then(|table| table.node(node.id));
        let departure = Departure {
            node: node.clone(),
            at: time,
            at_ms: None,
            is_witnessed: is_in_sync,
            is_failure: is_in_sync && in_table.is_some_and(|it| it.state != NodeState::Leaving),
            was_stored: false,
        };
        self.replaced.remove(&node.id);
        if self.recent.len() < limits::NODES_MAX {
            self.recent.insert(node.id, departure);
        }
    }

    fn reload(&mut self, state: &ClusterState) {
        let provided = state.settings().provided(&absent_nodes_id());
        let text = provided.and_then(|it| it.value.clone());
        if text != self.stored_text {
            (self.stored_text, self.stored) = (text, absent::load(state.settings()));
        }
    }

    /// Forgets the nodes that have returned, were replaced or removed, or have been gone for long.
    /// Returns those that are known not to return. `voters` is empty unless this is a meta node.
    pub(super) fn update(&mut self, turn: &Turn<'_>, voters: &[NodeId]) -> Vec<NodeId> {
        let state = turn.state();
        self.reload(state);
        let is_replaced = |node: &NodeRecord| {
            let mut members = state.nodes();
            self.replaced.contains(&node.id)
                || members.any(|it| it.advertised.links == node.advertised.links)
        };
        let mut gone_for_good = Vec::new();
        self.recent.retain(|&id, departure| {
            if state.node(id).is_some() || turn.time.since(departure.at) >= limits::REFILL_AFTER {
                return false;
            }
            departure.at_ms.get_or_insert(turn.wall_ms);
            let is_stored = self.stored.iter().any(|it| it.node == departure.node);
            let was_stored = std::mem::replace(&mut departure.was_stored, is_stored);
            let is_gone = was_stored && !is_stored || is_replaced(&departure.node);
            gone_for_good.extend(is_gone.then_some(id));
            !is_gone
        });
        let is_expected = |it: &&AbsentNode| {
            let age = Duration::from_millis(turn.wall_ms.saturating_sub(it.since_ms));
            let is_current = if it.node.roles.meta {
                voters.is_empty() || voters.contains(&it.node.id)
            } else {
                age < limits::ABSENT_NODE_TTL
            };
            is_current && state.node(it.node.id).is_none() && !is_replaced(&it.node)
        };
        self.absent = self.stored.iter().filter(is_expected).cloned().collect();
        self.replaced.retain(|id| self.stored.iter().any(|it| it.node.id == *id));
        gone_for_good
    }

    /// Brings the stored value up to date. Only the leader does.
    pub(super) fn store(&self, turn: &mut Turn<'_>, voters: &[NodeId], leases: &NodeLeases) {
        if !turn.is_tick || !turn.is_member() {
            return;
        }
        let settings = turn.state().settings();
        let mut wanted = self.absent.clone();
        for departure in self.recent.values() {
            let node = &departure.node;
            // An orderly stop of any other node takes nothing from the cluster.
            let is_missed = if node.roles.meta {
                voters.contains(&node.id)
            } else {
                departure.is_failure || node.roles.data && !drained::is_drained(settings, node.id)
            };
            if is_missed && departure.is_witnessed && !departure.was_stored {
                wanted.retain(|it| it.node.id != node.id);
                wanted.push(AbsentNode {
                    node: node.clone(),
                    since_ms: departure.at_ms.unwrap_or(turn.wall_ms),
                    has_failed: departure.is_failure,
                    is_silent: leases.fell_silent(node),
                });
            }
        }
        wanted.sort_by_key(|it| (!it.node.roles.meta, u64::MAX - it.since_ms, it.node.id));
        wanted.truncate(limits::ABSENT_NODES_MAX);
        if wanted != self.stored {
            let command = ClusterCommand::Admin(absent::store(settings, &wanted));
            turn.proposals.start(Purpose::RecordAbsent, [command]);
        }
    }

    /// The nodes that have left recently and may return. A process that has started from a snapshot
    /// knows them only from the stored value.
    pub(super) fn nodes(&self, wall_ms: u64) -> impl Iterator<Item = &NodeRecord> {
        let stored = self
            .absent
            .iter()
            .filter(move |it| {
                Duration::from_millis(wall_ms.saturating_sub(it.since_ms)) < limits::REFILL_AFTER
            })
            .map(|it| &it.node);
        self.recent.values().map(|departure| &departure.node).chain(stored)
    }

    /// Whether a node has recently left without stopping or being drained.
    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.recent.get(&node).is_some_and(|departure| departure.is_failure)
    }

    /// The stored nodes that are expected back.
    pub(super) fn absent(&self) -> &[AbsentNode] {
        &self.absent
    }

    /// The nodes that failed recently. A meta node that an operator has removed from the `voters` is
    /// gone for good.
    pub(super) fn failed<'a>(
        &'a self,
        voters: &'a [NodeId],
    ) -> impl Iterator<Item = UnhealthyNode> + 'a {
        let failed = self.recent.values().filter(|it| it.is_failure);
        let failed = failed.map(|it| &it.node);
        let expected = failed.filter(|node| !node.roles.meta || voters.contains(&node.id));
        expected.map(UnhealthyNode::down)
    }
}
