//! The health reports that nodes send to the leader, and the summary that it returns.
//!
//! Leases do not depend on them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Turn;
use super::event::Action;
use super::failover_room::{FailoverRoom, NodeMemory};
use super::health::Health;
use super::steady_clock::{SteadyTime, Streak};
use crate::cluster::{ClusterState, NodeRecord};
use crate::cluster_settings::ConfiguredSettings;
use crate::consensus::LogIndex;
use crate::limits;
use crate::planner::NodeCondition;
use rollcall_cluster::link::Roles;
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::slots::StoredAmount;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, Name, NodeId};

/// A node's description of its health. A node that is not a member sends it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The sender's incarnation.
    pub incarnation: u64,
    pub name: Name,
    /// Its advertised cluster address.
    pub address: Box<str>,
    pub roles: Roles,
    /// Whether it can serve.
    pub is_ready: bool,
    /// Why it is unready or degraded. Empty while it is joining in the ordinary way.
    #[serde(with = "rollcall_protocol::message::keyed")]
    pub reasons: Vec<Message>,
    /// The peers that its data links do not reach.
    pub silent_peers: Vec<SilentPeer>,
    /// Its values of the cluster-wide settings.
    pub settings: ConfiguredSettings,
    /// The number of publishers that it restored from its journals.
    pub restored_publishers: u64,
    /// What the planner needs to know.
    pub condition: Option<NodeCondition>,
    /// Its signs of overload.
    pub load: LoadSigns,
    /// Its memory figures.
    pub memory: NodeMemory,
}

impl HealthReport {
    /// Whether two reports differ in nothing that the leader acts on at once.
    pub(super) fn has_same_verdict(&self, other: &Self) -> bool {
        let is_linked = |report: &Self| report.condition.map(|it| it.is_linked);
        self.is_ready == other.is_ready
            && self.reasons == other.reasons
            && self.load == other.load
            && is_linked(self) == is_linked(other)
    }
}

/// A peer whose data links are silent in at least one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentPeer {
    /// The peer.
    pub node: NodeId,
    pub incarnation: u64,
    /// The time since all links last worked.
    pub silent_for: Duration,
}

/// The health of the cluster, as the leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthSummary {
    /// The index of the last command that the leader has applied.
    pub index: LogIndex,
    /// The nodes that are unready, degraded or lost.
    pub unhealthy: Vec<UnhealthyNode>,
    /// The data node that must join first, while the cluster has no slot table.
    pub founder: Option<NodeId>,
    /// The nodes with signs of overload.
    pub loads: Vec<(NodeId, LoadSigns)>,
    /// The members' memory figures.
    pub failover_room: FailoverRoom,
}

/// A node that is unready, degraded or lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnhealthyNode {
    pub id: NodeId,
    pub name: Name,
    /// Its advertised cluster address.
    pub address: Box<str>,
    /// Whether it serves nevertheless.
    pub is_ready: bool,
    /// Whether it was removed as dead, and sends no reports.
    pub is_down: bool,
    /// What is wrong.
    #[serde(with = "rollcall_protocol::message::keyed")]
    pub reasons: Vec<Message>,
}

impl UnhealthyNode {
    /// The entry of a former member that is down.
    pub fn down(node: &NodeRecord) -> Self {
        Self {
            id: node.id,
            name: node.name.clone(),
            address: node.advertised.links.clone(),
            is_ready: false,
            is_down: true,
            reasons: vec![message!("down", "down")],
        }
    }
}

/// This node's side of the exchange.
#[derive(Debug)]
pub(super) struct Reporter {
    restored_publishers: u64,
    /// Empty until the cores have been probed.
    stored: BTreeMap<CoreId, StoredAmount>,
    /// The leader that received the last report, and that report.
    sent: Option<(NodeId, HealthReport)>,
    summary: HealthSummary,
    has_summary: bool,
    received_at: SteadyTime,
    without_founder: Streak,
}

impl Reporter {
    pub(super) fn new(restored_publishers: u64) -> Self {
        Self {
            restored_publishers,
            stored: BTreeMap::new(),
            sent: None,
            summary: HealthSummary::default(),
            has_summary: false,
            received_at: SteadyTime::default(),
            without_founder: Streak::default(),
        }
    }

    pub(super) fn set_stored(&mut self, core: CoreId, amount: StoredAmount) {
        self.stored.insert(core, amount);
    }

    /// How much this node stores. Each restored publisher may have a service of its own.
    pub(super) fn stored(&self) -> StoredAmount {
        if self.stored.is_empty() {
            return StoredAmount {
                services: self.restored_publishers,
                publishers: self.restored_publishers,
            };
        }
        self.stored.values().copied().sum()
    }

    /// When the last summary arrived.
    pub(super) fn received_at(&self) -> SteadyTime {
        self.received_at
    }

    pub(super) fn unhealthy_nodes(&self) -> &[UnhealthyNode] {
        &self.summary.unhealthy
    }

    pub(super) fn failover_room(&self) -> &FailoverRoom {
        &self.summary.failover_room
    }

    pub(super) fn is_ready(&self, node: NodeId) -> bool {
        let mut unhealthy = self.summary.unhealthy.iter();
        !unhealthy.any(|it| it.id == node && !it.is_ready)
    }

    /// The signs of overload of the selected nodes together.
    pub(super) fn load_where(&self, is_selected: impl Fn(NodeId) -> bool) -> LoadSigns {
        let selected = self.summary.loads.iter().filter(|(node, _)| is_selected(*node));
        selected.fold(LoadSigns::default(), |all, (_, load)| all.union(*load))
    }

    /// Returns whether the summary is the first, or has another founder or other loads.
    pub(super) fn on_summary(&mut self, time: SteadyTime, summary: HealthSummary) -> bool {
        self.received_at = time;
        // A leader that sends summaries names a founder in the end.
        self.without_founder = Streak::default();
        let previous = std::mem::replace(&mut self.summary, summary);
        let is_first = !std::mem::replace(&mut self.has_summary, true);
        is_first || previous.founder != self.summary.founder || previous.loads != self.summary.loads
    }

    /// Whether a leader has sent a summary lately, which shows that it receives this node's messages.
    pub(super) fn has_summary(&self) -> bool {
        self.has_summary
    }

    /// The number of nodes that wait to join, and have no fault.
    pub(super) fn joining_nodes(&self, state: &ClusterState) -> usize {
        let unready = self.summary.unhealthy.iter();
        unready.filter(|it| it.reasons.is_empty() && state.node(it.id).is_none()).count()
    }

    /// Whether the leader collects joins: the cluster is large, counting the nodes that want to join.
    pub(super) fn are_joins_collected(&self, state: &ClusterState) -> bool {
        let joining =
            self.summary.unhealthy.iter().filter(|it| !it.is_down && state.node(it.id).is_none());
        self.has_summary() && state.nodes().count() + joining.count() >= limits::ROUND_NODES_MIN
    }

    /// Whether this node may propose to join. The first data node to join owns all slots, and the
    /// others discard their data, so they wait for the node that the leader names.
    pub(super) fn may_join(&mut self, turn: &Turn<'_>) -> bool {
        let state = turn.state();
        let is_founded = turn.has_leader() && state.parameters().is_some();
        let founder = self.summary.founder;
        self.without_founder.update(turn.time, is_founded && founder.is_none());
        // If the leader's summaries do not arrive, the node joins without knowing the founder.
        let has_waited = self.without_founder.has_lasted(turn.time, limits::FOUNDER_TIMEOUT);
        let is_first = founder == Some(turn.me.id) || has_waited;
        is_founded && (state.slots().is_some() || !turn.me.roles.data || is_first)
    }

    /// Sends a report on every tick, and at once when the verdict changes. Returns the report.
    pub(super) fn advance(
        &mut self,
        turn: &mut Turn<'_>,
        health: &Health,
        memory: NodeMemory,
    ) -> HealthReport {
        let ttl = limits::HEALTH_SUMMARY_TTL + turn.load.cluster().timeout_extension();
        if turn.time.since(self.received_at) >= ttl {
            (self.summary, self.has_summary) = (HealthSummary::default(), false);
        }
        let report = self.describe(turn, health, memory);
        if let Some(leader) = turn.log.followed_leader() {
            let is_known = |(to, sent): &(NodeId, HealthReport)| {
                *to == leader && sent.has_same_verdict(&report)
            };
            if turn.is_tick || !self.sent.as_ref().is_some_and(is_known) {
                self.sent = Some((leader, report.clone()));
                turn.out.push(Action::SendReport(leader, report.clone()));
            }
        }
        report
    }

    fn describe(&self, turn: &Turn<'_>, health: &Health, memory: NodeMemory) -> HealthReport {
        let problem = health.problem();
        let fault = problem.filter(|it| !it.is_routine());
        let warnings = health.status().warnings.iter();
        let warnings = warnings.chain(health.setting_differences()).cloned();
        HealthReport {
            incarnation: turn.me.incarnation,
            name: turn.me.name.clone(),
            address: turn.me.advertised.links.clone(),
            roles: turn.me.roles,
            is_ready: problem.is_none(),
            reasons: fault.map(ToMessage::to_message).into_iter().chain(warnings).collect(),
            // A node that is rejoining has only the silences of its previous incarnation.
            silent_peers: if turn.is_member() {
                health.faulty_peers(turn.time, limits::LINK_SUSPECT_AFTER)
            } else {
                Vec::new()
            },
            settings: turn.settings,
            memory,
            restored_publishers: self.restored_publishers,
            load: turn.load.own().union(LoadSigns {
                delays_registrations: health.delays_registrations(turn),
                ..LoadSigns::default()
            }),
            condition: Some(NodeCondition {
                stored: self.stored(),
                is_linked: health.is_linked(turn.time),
            }),
        }
    }
}
