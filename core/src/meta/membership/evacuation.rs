//! Asks the clients of a node that cannot serve to move to other nodes, and switches an isolated
//! node to degraded mode for the clients that stay or come back.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Turn;
use super::event::Action;
use super::health::{Health, Problem};
use super::lifecycle::Phase;
use super::report::Reporter;
use super::steady_clock::SteadyTime;
use crate::limits;
use crate::meta::cluster::NodeRecord;
use crate::model::names::NodeId;

#[derive(Debug, Default)]
pub(super) struct Evacuation {
    /// The nodes that the cores treat as unreachable.
    unreachable: Vec<NodeId>,
    /// When the clients were last asked to move, since the node was last ready.
    asked_at: Option<SteadyTime>,
    /// The other session nodes that an isolated node has probed.
    probes: BTreeMap<NodeId, PortProbe>,
    /// The node is isolated, and one of those may be up.
    is_cut_off: bool,
}

#[derive(Debug, Default)]
struct PortProbe {
    /// When the probe that is in flight, or else the last one, started.
    started_at: SteadyTime,
    /// The last probe found that the node may be up.
    may_be_up: bool,
    /// When the ports last refused connections.
    closed_at: Option<SteadyTime>,
}

impl Evacuation {
    pub(super) fn on_probed(&mut self, time: SteadyTime, node: NodeId, is_closed: bool) {
        if let Some(probe) = self.probes.get_mut(&node) {
            probe.closed_at = is_closed.then_some(time).or(probe.closed_at);
            // A node that is restarting is about to end the isolation.
            let is_restarting = |at| time.since(at) < limits::RESTART_WAIT;
            probe.may_be_up = !probe.closed_at.is_some_and(is_restarting);
        }
    }

    pub(super) fn advance(
        &mut self,
        turn: &mut Turn<'_>,
        health: &Health,
        reporter: &Reporter,
        phase: Phase,
    ) {
        self.update_unreachable(turn, health);
        if !health.is_isolated() {
            self.probes.clear();
        }
        if health.problem().is_none() {
            self.asked_at = None;
        }
        let is_cut_off = turn.me.roles.session && health.is_isolated() && self.probe(turn, health);
        if std::mem::replace(&mut self.is_cut_off, is_cut_off) != is_cut_off {
            turn.out.push(Action::SetCutOff(is_cut_off));
        }
        // A node that serves its saved data is about to join once it has a leader.
        let is_stuck = phase == Phase::Joining && health.is_isolated() && !turn.has_leader();
        if !turn.me.roles.session || phase != Phase::Active && !is_stuck {
            return;
        }
        let must_move = match health.problem() {
            _ if health.is_isolated() => {
                is_cut_off && self.is_due(turn.time, limits::ISOLATED_MOVE_INTERVAL)
            }
            // The other nodes of the cluster are no better.
            None | Some(Problem::ForeignCluster | Problem::Founding) => false,
            Some(_) => {
                // A joining node may only be waiting for a dead member. That member sends no reports, so
                // the leader does not list it as unready.
                let is_better = |node: &NodeRecord| {
                    reporter.is_ready(node.id) && !health.awaits_links_to(turn.time, node.id)
                };
                health.has_been_unready(turn.time, limits::UNREADY_MOVE_DELAY)
                    && self.is_due(turn.time, limits::UNREADY_MOVE_INTERVAL)
                    && other_sessions(turn).any(is_better)
                    && turn.has_leader()
                    && turn.state().nodes().any(|node| node.roles.data)
            }
        };
        if must_move {
            self.asked_at = Some(turn.time);
            let grace = turn.settings.effective_grace(turn.state().settings());
            turn.out.push(Action::MoveClients((grace / 8).min(limits::EVACUATION_WINDOW)));
        }
    }

    fn is_due(&self, time: SteadyTime, interval: Duration) -> bool {
        self.asked_at.is_none_or(|at| time.since(at) >= interval)
    }

    fn update_unreachable(&mut self, turn: &mut Turn<'_>, health: &Health) {
        let mut unreachable = Vec::new();
        if health.is_isolated() {
            unreachable.extend(health.silent_peers(turn.time).iter().map(|peer| peer.node));
        }
        if unreachable != self.unreachable {
            self.unreachable.clone_from(&unreachable);
            turn.out.push(Action::SetUnreachable(unreachable));
        }
    }

    /// Probes the other session nodes. Returns whether one may serve the clients better. A node that
    /// this one still has links with is isolated too.
    fn probe(&mut self, turn: &mut Turn<'_>, health: &Health) -> bool {
        let (time, mut is_any_up) = (turn.time, false);
        for node in other_sessions(turn).filter(|node| !health.is_linked_to(time, node.id)) {
            let is_new = !self.probes.contains_key(&node.id);
            let probe = self.probes.entry(node.id).or_default();
            is_any_up |= probe.may_be_up;
            if is_new || time.since(probe.started_at) >= limits::PORT_PROBE_INTERVAL {
                probe.started_at = time;
                turn.out.push(Action::ProbePorts(node.id));
            }
        }
        is_any_up
    }
}

fn other_sessions<'a>(turn: &Turn<'a>) -> impl Iterator<Item = &'a NodeRecord> + use<'a> {
    let me = turn.me.id;
    turn.state().nodes().filter(move |node| node.roles.session && node.id != me)
}
