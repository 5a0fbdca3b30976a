//! What the meta nodes that answer report about the leader, and which of them to follow.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// How long other nodes are preferred to one that failed to send changes.
const FAILURE_PENALTY: Duration = Duration::from_secs(5);

/// The meta nodes that answer polls.
#[derive(Debug, Default)]
pub(super) struct MetaSources {
    reports: BTreeMap<NodeId, SourceReport>,
    /// How often any report has changed.
    changes: u64,
}

#[derive(Debug, Default)]
struct SourceReport {
    leader: Option<NodeId>,
    /// The value of `changes` when the node first reported this leader.
    since: u64,
    failed_at: Option<Instant>,
}

/// How likely a node is to deliver the latest changes, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SourceRank {
    Failed,
    WithoutLeader,
    WithLeader,
    Leader,
}

impl MetaSources {
    pub(super) fn on_report(&mut self, node: NodeId, leader: Option<NodeId>) {
        let report = self.reports.entry(node).or_default();
        if report.leader != leader {
            self.changes += 1;
            (report.leader, report.since) = (leader, self.changes);
        }
    }

    /// Records that a node did not send the changes that it was asked for.
    pub(super) fn on_failure(&mut self, now: Instant, node: NodeId) {
        if let Some(report) = self.reports.get_mut(&node) {
            report.failed_at = Some(now);
        }
    }

    /// Forgets a node that no longer answers.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.reports.remove(&node);
    }

    pub(super) fn leader_known_to(&self, node: NodeId) -> Option<NodeId> {
        self.reports.get(&node)?.leader
    }

    /// The leader. What a node reports about itself outranks what others report about it, and a
    /// later report outranks an earlier one.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leader_known_to(self.nearest_to_leader()?)
    }

    /// The leader if it answers, or else a node that knows it.
    pub(super) fn nearest_to_leader(&self) -> Option<NodeId> {
        let is_undisputed = |leader| {
            let own = self.reports.get(&leader);
            own.is_none_or(|own| own.leader == Some(leader))
        };
        let reports = self.reports.iter();
        let credible = reports.filter(|(_, report)| report.leader.is_some_and(is_undisputed));
        let best =
            credible.max_by_key(|(node, report)| (report.leader == Some(**node), report.since));
        best.map(|(node, _)| *node)
    }

    /// The best node to fetch changes from. Among equals it is `first`, or the next in id order.
    pub(super) fn best(&self, now: Instant, first: NodeId) -> Option<NodeId> {
        let nodes = self.reports.range(first..).chain(self.reports.range(..first));
        // The maximum is the last of equal elements.
        let nodes = nodes.rev().map(|(node, _)| *node);
        nodes.max_by_key(|node| self.rank(now, *node))
    }

    fn rank(&self, now: Instant, node: NodeId) -> Option<SourceRank> {
        let report = self.reports.get(&node)?;
        let failed_at = report.failed_at;
        let has_failed = failed_at.is_some_and(|at| now.since(at) < FAILURE_PENALTY);
        let leader = self.leader();
        Some(if has_failed {
            SourceRank::Failed
        } else if leader == Some(node) {
            SourceRank::Leader
        } else if leader.is_some() && report.leader == leader {
            SourceRank::WithLeader
        } else {
            SourceRank::WithoutLeader
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn sources(reports: &[(NodeId, Option<NodeId>)]) -> MetaSources {
        let mut sources = MetaSources::default();
        for &(node, leader) in reports {
            sources.on_report(node, leader);
        }
        sources
    }

    #[test]
    fn a_new_leader_replaces_one_that_is_frozen() {
        let mut sources = sources(&[(A, Some(A)), (B, Some(A)), (C, Some(A))]);

        sources.on_report(B, Some(B));

        assert_eq!(sources.leader(), Some(B));
        assert_eq!(sources.best(Instant::default(), A), Some(B));
    }

    #[test]
    fn a_stale_report_does_not_outrank_the_node_that_it_names() {
        let mut sources = sources(&[(B, Some(B)), (C, Some(A))]);
        assert_eq!(sources.leader(), Some(B));

        sources.on_report(B, None);
        sources.on_report(C, Some(B));

        assert_eq!(sources.leader(), None);
    }

    #[test]
    fn a_leader_without_a_link_is_followed_through_each_node_that_knows_it() {
        let leader = Some(NodeId(9));
        let mut sources = sources(&[(A, leader), (B, None), (C, leader)]);
        let best = |first| sources.best(Instant::default(), first);

        assert_eq!([A, B, C, NodeId(4)].map(best), [A, C, C, A].map(Some));
        assert_eq!(sources.leader(), leader);

        sources.remove(A);
        sources.remove(C);
        assert_eq!(sources.leader(), None);
    }

    #[test]
    fn a_node_that_failed_is_avoided_for_a_while_unless_it_is_the_only_one() {
        let (mut sources, now) = (sources(&[(A, Some(A)), (B, None)]), Instant::default());

        sources.on_failure(now, A);

        assert_eq!(sources.best(now, A), Some(B));
        assert_eq!(sources.best(now + FAILURE_PENALTY, B), Some(A));
        sources.remove(B);
        assert_eq!(sources.best(now, B), Some(A));
    }
}
