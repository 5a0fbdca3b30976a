//! The leader's duties besides planning: it removes failed nodes, records the cluster-wide settings,
//! names the first data node, and tells all nodes about the health of the cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::Turn;
use super::board::HealthBoard;
use super::departures::Departures;
use super::event::{Action, Notice};
use super::failover_room::FailoverRoom;
use super::health::Health;
use super::proposals::Purpose;
use super::report::{HealthSummary, UnhealthyNode};
use super::rounds;
use super::slots::has_only_copy;
use super::steady_clock::{SteadyTime, Streak};
use crate::cluster::{ClusterCommand, ClusterState, NodeRecord};
use crate::cluster_settings::ClusterSetting;
use crate::leases::NodeLeases;
use crate::limits;
use rollcall_cluster::load::LoadSigns;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

#[derive(Debug)]
pub(super) struct Leader {
    pub(super) leases: NodeLeases,
    pub(super) board: HealthBoard,
    /// The number of configured meta nodes.
    meta_nodes: usize,
    leading: Streak,
    /// When the machine last acted.
    acted_at: Instant,
    /// No node is removed for its links before this time.
    judges_links_from: SteadyTime,
    /// A node is suspected, and the leases have not been checked since.
    has_new_suspect: bool,
    /// How long all nodes have agreed on a new value of each setting.
    agreements: BTreeMap<ClusterSetting, Streak>,
    summary: HealthSummary,
}

impl Leader {
    pub(super) fn new(meta_nodes: usize) -> Self {
        Self {
            leases: NodeLeases::default(),
            board: HealthBoard::default(),
            meta_nodes,
            leading: Streak::default(),
            acted_at: Instant::default(),
            judges_links_from: SteadyTime::default(),
            has_new_suspect: false,
            agreements: BTreeMap::new(),
            summary: HealthSummary::default(),
        }
    }

    /// Marks an incarnation as dead, because it was seen to exit. The leader removes it at once.
    pub(super) fn suspect(&mut self, state: &ClusterState, node: NodeId, incarnation: u64) {
        self.leases.suspect(node, incarnation);
        self.leases.retain_suspects(|node| state.node(node).is_some());
        self.has_new_suspect = true;
    }

    /// Forgets what this node knew as the leader. Recent reports stay, because other nodes may learn
    /// of an election before its winner has applied the log.
    pub(super) fn step_down(&mut self, turn: &mut Turn<'_>) {
        self.note_pause(turn);
        self.leases.step_down();
        self.board.expire(turn.time, &ClusterState::default());
        self.leading = Streak::default();
        self.agreements.clear();
        turn.proposals.cancel(Purpose::Remove);
    }

    /// Does the leader's work, and returns the health of the cluster.
    pub(super) fn lead(
        &mut self,
        turn: &mut Turn<'_>,
        term: u64,
        health: &Health,
        departures: &Departures,
    ) -> HealthSummary {
        self.note_pause(turn);
        let is_new = !self.leading.has_lasted(turn.time, Duration::ZERO);
        self.leading.update(turn.time, true);
        let is_due = turn.is_tick || is_new;
        if (is_due || self.has_new_suspect) && turn.proposals.is_idle(Purpose::Remove) {
            self.has_new_suspect = false;
            self.remove_failed_nodes(turn, term, health);
        }
        if is_due {
            self.board.expire(turn.time, turn.state());
            self.record_settings(turn, departures);
        }
        if self.board.take_news() || is_due {
            rounds::start_if_large(turn, &self.board);
            self.summary = self.summarize(turn, health, departures);
            let nodes = self.board.recent(turn.time).map(|(node, _)| node);
            let others = nodes.filter(|node| *node != turn.me.id).collect();
            turn.out.push(Action::SendSummary(others, self.summary.clone()));
        }
        self.summary.clone()
    }

    /// The peers of a process that was paused report its links as silent until those are redialed.
    fn note_pause(&mut self, turn: &Turn<'_>) {
        let acted_at = std::mem::replace(&mut self.acted_at, turn.now);
        if turn.now.since(acted_at) > limits::HEALTH_CLOCK_STEP_MAX {
            self.judges_links_from = turn.time + limits::LINK_RETRY_MAX;
        }
    }

    fn remove_failed_nodes(&mut self, turn: &mut Turn<'_>, term: u64, health: &Health) {
        let (state, me) = (turn.state(), turn.me);
        let others = state.nodes().filter(|node| node.id != me.id);
        if turn.load.cluster().is_slow {
            self.leases.extend(turn.now);
        }
        let extended_ttl = limits::LEASE_TTL + limits::LOAD_TIMEOUT_EXTENSION;
        self.leases.set_without_contact(health.peers_without_contact(extended_ttl));
        let expired = self.leases.expired(turn.now, term, others).into_iter();
        let mut failed: Vec<_> = expired.filter_map(|(id, _)| state.node(id)).collect();
        for &node in &failed {
            turn.notify(Notice::RemovingUnresponsive(node.clone()));
        }
        // The leader has no lease, so it removes itself.
        if failed.is_empty() && turn.is_member() && health.should_leave(turn) {
            failed.push(me);
        }
        if failed.is_empty()
            && self.judges_links_from <= turn.time
            && let Some(node) = self.unreachable_node(turn)
        {
            turn.notify(Notice::RemovingUnreachable(node.clone()));
            self.board.on_unreachable(turn.time, node.id);
            failed.push(node);
        }
        let removals = failed
            .into_iter()
            .map(|node| ClusterCommand::NodeLeft { id: node.id, incarnation: node.incarnation });
        turn.proposals.start(Purpose::Remove, removals);
    }

    /// The member whose removal repairs the data links. The choice needs the view of every member,
    /// so there is none while one does not report. Its lease ends soon, and with it the links that it breaks.
    fn unreachable_node<'a>(&self, turn: &Turn<'a>) -> Option<&'a NodeRecord> {
        let state = turn.state();
        if !state.nodes().all(|node| self.board.has_recent_report(turn.time, node)) {
            return None;
        }
        let expendable = |node: &NodeRecord, lost_peers: usize| {
            let is_unready = self.board.of(node).is_some_and(|report| !report.is_ready);
            let is_newcomer = self.board.is_newcomer(turn.time, node.id);
            (
                turn.is_replaceable(node),
                lost_peers,
                is_unready,
                !has_only_copy(state, node.id),
                is_newcomer,
                node.id != turn.me.id,
            )
        };
        let node = self.board.least_reachable(turn.time, state, expendable)?;
        turn.is_replaceable(node).then_some(node)
    }

    /// Whether all meta nodes have reported, or have had the time to.
    fn knows_meta_nodes(&self, turn: &Turn<'_>, timeout: Duration) -> bool {
        let metas = self.board.recent(turn.time).filter(|(_, it)| it.roles.meta);
        metas.count() >= self.meta_nodes || self.leading.has_lasted(turn.time, timeout)
    }

    fn record_settings(&mut self, turn: &mut Turn<'_>, departures: &Departures) {
        let state = turn.state();
        let is_known = self.knows_meta_nodes(turn, limits::SETTING_REPORTS_TIMEOUT)
            && state.nodes().all(|node| self.board.of(node).is_some());
        let mut commands = Vec::new();
        for setting in ClusterSetting::ALL {
            let reports = self.board.recent(turn.time).map(|(_, report)| report);
            let members = state.nodes().filter_map(|node| self.board.of(node));
            let concerned =
                reports.chain(members).filter(|it| is_known && setting.concerns(it.roles));
            let values: Vec<_> = concerned.map(|report| report.settings.get(setting)).collect();
            // If the first nodes differ, more copies and a longer grace period lose nothing.
            let (highest, recorded) =
                (values.iter().max().copied(), setting.recorded(state.settings()));
            let is_agreed = values.iter().all(|value| Some(*value) == highest)
                && !departures.nodes(turn.wall_ms).any(|node| setting.concerns(node.roles));
            let agreement = self.agreements.entry(setting).or_default();
            agreement.update(turn.time, is_agreed && highest.is_some() && highest != recorded);
            if recorded.is_none() || agreement.has_lasted(turn.time, limits::SETTING_CHANGE_DELAY) {
                commands.extend(highest.map(|value| setting.record(state.settings(), value)));
            }
        }
        turn.proposals
            .start(Purpose::RecordSettings, commands.into_iter().map(ClusterCommand::Admin));
    }

    fn summarize(
        &self,
        turn: &Turn<'_>,
        health: &Health,
        departures: &Departures,
    ) -> HealthSummary {
        let failed = departures.failed(&health.status().voters);
        let mut unhealthy: BTreeMap<_, _> = failed.map(|node| (node.id, node)).collect();
        for (id, report) in self.board.recent(turn.time) {
            let node = UnhealthyNode {
                id,
                name: report.name.clone(),
                address: report.address.clone(),
                is_ready: report.is_ready,
                is_down: false,
                reasons: report.reasons.clone(),
            };
            // The last report of a node that has just died says nothing about its death.
            if !node.reasons.is_empty() || !node.is_ready && !unhealthy.contains_key(&id) {
                unhealthy.insert(id, node);
            }
        }
        // An old report counts too, because a slow node's next one may be late.
        let loads =
            turn.state().nodes().filter_map(|node| Some((node.id, self.board.of(node)?.load)));
        // Clients may have registered at a node that was just removed for its links.
        let others =
            self.board.recent(turn.time).filter(|(id, _)| turn.state().node(*id).is_none());
        let others = others.map(|(id, report)| {
            let delays_registrations = report.load.delays_registrations;
            (id, LoadSigns { delays_registrations, ..LoadSigns::default() })
        });
        HealthSummary {
            loads: loads.chain(others).filter(|(_, load)| load.is_any()).collect(),
            failover_room: FailoverRoom::collect(turn.state(), &self.board),
            index: turn.log.last_command(),
            unhealthy: unhealthy.into_values().collect(),
            founder: self.founder(turn),
        }
    }

    /// The data node with the most restored publishers, such as one that ran standalone.
    fn founder(&self, turn: &Turn<'_>) -> Option<NodeId> {
        if turn.state().slots().is_some()
            || !self.knows_meta_nodes(turn, limits::FOUNDER_REPORTS_TIMEOUT)
        {
            return None;
        }
        let data = self.board.recent(turn.time).filter(|(_, it)| it.roles.data);
        let best = data.max_by_key(|(node, report)| (report.restored_publishers, Reverse(*node)));
        best.map(|(node, _)| node)
    }
}
