//! Follows the log by polling the meta nodes over links, as nodes without the meta role do, and meta
//! nodes whose own Raft member has failed. It models `roles/node/src/membership/follower`.

use rollcall_core::limits;
use rollcall_meta_core::consensus::LogIndex;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::NODES_MAX;
use super::nodes::{SimWorld, node_index};
use crate::model_log::ModelConsensus;

/// Sets a follower's name in the model log apart from that of its node's Raft member.
const FOLLOWER_BIT: u64 = 1 << 32;

pub(super) struct LinkFollower {
    pub(super) consensus: ModelConsensus,
    reports: LeaderReports,
}

/// What each meta node that answers has reported.
type LeaderReports = [Option<LeaderReport>; NODES_MAX];

#[derive(Clone, Copy)]
struct LeaderReport {
    leader: Option<NodeId>,
    /// When the node first reported this leader.
    since: Instant,
    answered_at: Instant,
}

/// The leader if it answers, or else a node that knows it. What a node reports about itself outranks
/// what others report about it, and a later report outranks an earlier one.
fn nearest_to_leader(reports: &LeaderReports) -> Option<(usize, NodeId)> {
    let named = reports.iter().enumerate().filter_map(|(node, report)| {
        let report = report.as_ref()?;
        Some((node, report.leader?, report.since))
    });
    let is_undisputed =
        |leader| reports[node_index(leader)].is_none_or(|own| own.leader == Some(leader));
    let credible = named.filter(|&(_, leader, _)| is_undisputed(leader));
    let best = credible.max_by_key(|&(node, leader, since)| (node_index(leader) == node, since));
    best.map(|(node, leader, _)| (node, leader))
}

impl SimWorld {
    pub(super) fn start_following(&mut self, node: usize, after: LogIndex) {
        let name = NodeId(self.node_ids[node].0 | FOLLOWER_BIT);
        let follower = LinkFollower {
            consensus: self.meta.log.start_follower(name, after),
            reports: LeaderReports::default(),
        };
        self.process_mut(node).control_mut().follower = Some(follower);
    }

    /// Now and then completes the polls of a node.
    pub(super) fn follow_over_links(&mut self, node: usize) {
        let Some(follower) = &self.process(node).control().follower else {
            return;
        };
        let mut reports = follower.reports;
        if !self.calm && self.random.chance(750) {
            return;
        }
        let metas = || (0..self.scenario.meta_nodes).filter(|&meta| meta != node);
        for meta in metas() {
            reports[meta] = self.poll(node, meta, reports[meta]);
        }
        let nearest = nearest_to_leader(&reports);
        let answers =
            |meta: &usize| reports[*meta].is_some_and(|it| it.answered_at == self.now.monotonic);
        let source =
            nearest.map_or_else(|| metas().find(answers), |(meta, _)| Some(meta).filter(answers));
        let index = source.map(|meta| self.process(meta).control().membership.last_index());
        let follower = self.process_mut(node).control_mut().follower.as_mut().expect("it follows");
        follower.reports = reports;
        follower.consensus.relay(index.unwrap_or_default(), nearest.map(|(_, leader)| leader));
        if source.is_none() {
            follower.consensus.disconnect();
        }
    }

    /// The next report of a meta node. The last one stands while the node is only silent.
    fn poll(&self, node: usize, meta: usize, last: Option<LeaderReport>) -> Option<LeaderReport> {
        let (now, cluster) = (self.now.monotonic, self.process(node).cluster);
        let process = self.processes[meta].as_ref().filter(|it| it.cluster == cluster)?;
        if !self.is_running(meta) || !self.network.is_connected(node, meta) {
            return last.filter(|it| now.since(it.answered_at) < limits::META_POLL_SILENCE_MAX);
        }
        let leader = process.control().membership.raft_leader();
        Some(LeaderReport {
            leader,
            since: last.filter(|it| it.leader == leader).map_or(now, |it| it.since),
            answered_at: now,
        })
    }
}
