//! Collects what a node reaches of its cluster, as the input of its verdict.
//!
//! A firewall can refuse connections to a node that is up. A peer therefore counts as down only if this
//! node has seen it exit, and its ports still refuse connections.

use std::collections::BTreeMap;

use super::Turn;
use super::absent::AbsentNode;
use super::event::Action;
use super::links::LinkWatch;
use super::steady_clock::{SteadyTime, Streak};
use super::verdict::{Contact, PeerView};
use crate::cluster::NodeRecord;
use crate::limits;
use rollcall_protocol::model::names::NodeId;

/// What a node knows of the others, besides the state of its data links.
#[derive(Debug, Default)]
pub(super) struct ReachWatch {
    /// The nodes to which the control executor has a link.
    pub(super) control_links: Vec<NodeId>,
    /// The silent members, while there is no leader to remove them.
    probes: BTreeMap<NodeId, PortProbe>,
    /// The incarnation with which each member was listed when this node saw it exit.
    exits: BTreeMap<NodeId, u64>,
    without_data_node: Streak,
}

#[derive(Debug, Default)]
struct PortProbe {
    /// When the probe that is in flight, or else the last one, started.
    started_at: Option<SteadyTime>,
    /// The last probe found that the node may be up.
    may_be_up: bool,
    /// When a probe last found that the node is down.
    closed_at: Option<SteadyTime>,
}

impl ReachWatch {
    pub(super) fn on_exited(&mut self, node: NodeId, incarnation: u64) {
        self.exits.insert(node, incarnation);
    }

    pub(super) fn on_linked(&mut self, node: NodeId) {
        self.exits.remove(&node);
    }

    pub(super) fn on_probed(&mut self, time: SteadyTime, node: NodeId, is_refused: bool) {
        let is_closed = is_refused && self.exits.contains_key(&node);
        if let Some(probe) = self.probes.get_mut(&node) {
            probe.closed_at = is_closed.then_some(time).or(probe.closed_at);
            // A node that is restarting is about to end the isolation.
            let is_restarting = |at| time.since(at) < limits::RESTART_WAIT;
            probe.may_be_up = !probe.closed_at.is_some_and(is_restarting);
        }
    }

    /// Probes the ports of the `silent` members when that is due. If there are any, it also probes the meta
    /// nodes that have no link.
    pub(super) fn probe(&mut self, turn: &mut Turn<'_>, silent: &[NodeId]) {
        let metas = turn.state().nodes().filter(|it| it.roles.meta).map(|it| it.id);
        let unlinked = metas.filter(|&id| !silent.is_empty() && !self.is_linked(turn, id));
        let nodes = Vec::from_iter(silent.iter().copied().chain(unlinked));
        self.probes.retain(|node, _| nodes.contains(node));
        self.exits.retain(|&node, &mut incarnation| {
            turn.state().node(node).is_some_and(|it| it.incarnation == incarnation)
        });
        for node in nodes {
            let probe = self.probes.entry(node).or_default();
            if probe.started_at.is_none_or(|at| turn.time.since(at) >= limits::PORT_PROBE_INTERVAL)
            {
                probe.started_at = Some(turn.time);
                turn.out.push(Action::ProbePorts(node));
            }
        }
    }

    /// Whether this node has links to most meta nodes, so that their election is only slow.
    pub(super) fn has_links_to_majority(&self, turn: &Turn<'_>, absent: &[AbsentNode]) -> bool {
        is_majority(turn, absent, |id| self.is_linked(turn, id))
    }

    /// Whether so few meta nodes are known to be down that the rest could elect a leader.
    pub(super) fn majority_may_be_up(&self, turn: &Turn<'_>, absent: &[AbsentNode]) -> bool {
        let is_down = |probe: &PortProbe| probe.closed_at.is_some() && !probe.may_be_up;
        is_majority(turn, absent, |id| !self.probes.get(&id).is_some_and(is_down))
    }

    fn is_linked(&self, turn: &Turn<'_>, node: NodeId) -> bool {
        node == turn.me.id || self.control_links.contains(&node)
    }

    /// Whether a data node has been silent, or the last one gone, for longer than a failover takes.
    pub(super) fn has_waited(&mut self, turn: &Turn<'_>, links: &LinkWatch) -> bool {
        // Clients need most of their grace period to register elsewhere.
        let grace = turn.settings.effective_grace(turn.state().settings());
        let timeout = (grace / 3).clamp(limits::LINK_SUSPECT_AFTER, limits::ISOLATION_TIMEOUT)
            + turn.load.cluster().timeout_extension();
        self.without_data_node.update(turn.time, !turn.has_data_node());
        let is_data_node = |id| turn.state().node(id).is_some_and(|it| it.roles.data);
        self.without_data_node.has_lasted(turn.time, timeout)
            || links.silent(turn.time, timeout).iter().any(|it| is_data_node(it.node))
    }

    /// Describes the other nodes. `silent` are the members without working data links.
    pub(super) fn peers(
        &self,
        turn: &Turn<'_>,
        silent: &[NodeId],
        absent: &[AbsentNode],
        is_ready: impl Fn(NodeId) -> bool,
    ) -> Vec<PeerView> {
        let unlinked = |may_be_up| if may_be_up { Contact::Silent } else { Contact::Down };
        let members = serving_peers(turn).map(|node| PeerView {
            roles: node.roles,
            is_member: true,
            is_ready: is_ready(node.id),
            contact: match silent.contains(&node.id) {
                // No client is sent away before the first probe has its result.
                true => unlinked(self.probes.get(&node.id).is_some_and(|it| it.may_be_up)),
                false => Contact::Linked,
            },
        });
        let former = absent.iter().filter(|it| it.node.id != turn.me.id).map(|it| PeerView {
            roles: it.node.roles,
            is_member: false,
            is_ready: false,
            contact: unlinked(it.is_silent),
        });
        members.chain(former).collect()
    }
}

/// Whether a condition holds for most meta nodes. An absent one keeps its vote.
fn is_majority(turn: &Turn<'_>, absent: &[AbsentNode], holds: impl Fn(NodeId) -> bool) -> bool {
    let nodes = || turn.state().nodes().chain(absent.iter().map(|it| &it.node));
    let metas = || nodes().filter(|it| it.roles.meta);
    2 * metas().filter(|it| holds(it.id)).count() > metas().count()
}

/// The other members with the session or the data role.
pub(super) fn serving_peers<'a>(turn: &Turn<'a>) -> impl Iterator<Item = &'a NodeRecord> + use<'a> {
    let me = turn.me.id;
    turn.state().nodes().filter(move |it| (it.roles.session || it.roles.data) && it.id != me)
}
