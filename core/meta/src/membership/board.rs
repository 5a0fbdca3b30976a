//! The latest health report of each node, kept by the leader.
//!
//! The leader removes the node with the most broken links, but none while any member has no current report. That
//! member may be dead, and links to it are not the fault of its peers. Of two nodes with equally many broken links,
//! it removes the one that has also lost another peer within the last minute. If that does not decide, it keeps the
//! node that has the only copy of a slot.

use std::collections::{BTreeMap, BTreeSet};

use super::report::HealthReport;
use super::steady_clock::SteadyTime;
use crate::cluster::{ClusterState, NodeRecord};
use crate::limits;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

#[derive(Debug, Default)]
pub(super) struct HealthBoard {
    reports: BTreeMap<NodeId, (HealthReport, SteadyTime)>,
    /// When each node's current incarnation first reported.
    first_reported_at: BTreeMap<NodeId, SteadyTime>,
    /// The same, or when the node last became ready.
    resumed_at: BTreeMap<NodeId, SteadyTime>,
    /// The broken links that a removal has ended, as the end that stayed and the removed one.
    severed: BTreeMap<(NodeId, NodeId), SteadyTime>,
    /// A report has changed something that the summary shows.
    has_news: bool,
}

impl HealthBoard {
    /// Stores a report, cut to size. Returns whether the summary may have changed.
    pub(super) fn record(
        &mut self,
        time: SteadyTime,
        node: NodeId,
        mut report: HealthReport,
    ) -> bool {
        let previous = self.reports.get(&node).map(|(report, _)| report);
        let is_oversized = report.name.len().max(report.address.len()) > limits::NAME_BYTES_MAX;
        if is_oversized || previous.is_none() && self.reports.len() >= 2 * limits::NODES_MAX {
            return false;
        }
        report.silent_peers.truncate(limits::NODES_MAX);
        report.reasons.truncate(limits::HEALTH_REASONS_MAX);
        for reason in &mut report.reasons {
            let end = reason.floor_char_boundary(limits::HEALTH_REASON_BYTES_MAX);
            if end < reason.len() || reason.memory_bytes() > limits::HEALTH_REASON_MEMORY_BYTES_MAX
            {
                *reason = Message::verbatim(&reason[..end]);
            }
        }
        let is_news = !previous.is_some_and(|it| it.has_same_verdict(&report));
        let previous = previous.filter(|it| it.incarnation == report.incarnation);
        if previous.is_none() {
            self.first_reported_at.insert(node, time);
        }
        if previous.is_none_or(|it| !it.is_ready && report.is_ready) {
            self.resumed_at.insert(node, time);
        }
        self.reports.insert(node, (report, time));
        self.has_news |= is_news;
        is_news
    }

    /// Makes the leader send a summary without waiting for its tick.
    pub(super) fn mark_news(&mut self) {
        self.has_news = true;
    }

    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Forgets the nodes that neither report nor are members.
    pub(super) fn expire(&mut self, time: SteadyTime, state: &ClusterState) {
        self.reports.retain(|&node, (_, at)| is_recent(time, *at) || state.node(node).is_some());
        self.first_reported_at.retain(|node, _| self.reports.contains_key(node));
        self.resumed_at.retain(|node, _| self.reports.contains_key(node));
        self.severed.retain(|_, at| time.since(*at) < limits::REJOIN_BACKOFF_MAX);
    }

    /// Remembers the broken links of a node that is removed for them.
    pub(super) fn on_unreachable(&mut self, time: SteadyTime, removed: NodeId) {
        for (&node, (report, _)) in &self.reports {
            for peer in &report.silent_peers {
                if node == removed {
                    self.severed.insert((peer.node, removed), time);
                } else if peer.node == removed {
                    self.severed.insert((node, removed), time);
                }
            }
        }
    }

    /// Whether a node has joined so recently that its links may never have worked.
    pub(super) fn is_newcomer(&self, time: SteadyTime, node: NodeId) -> bool {
        let first = self.first_reported_at.get(&node);
        first.is_some_and(|at| time.since(*at) < limits::LINK_UNREADY_TIMEOUT)
    }

    /// Whether a node may just have resumed after a stall, or a pause that no leader has seen. Its peers then
    /// still report it as silent, until their next probe and report.
    fn may_have_resumed(&self, time: SteadyTime, node: NodeId) -> bool {
        self.resumed_at.get(&node).is_some_and(|&at| is_recent(time, at))
    }

    /// The recent reports, in id order.
    pub(super) fn recent(&self, time: SteadyTime) -> impl Iterator<Item = (NodeId, &HealthReport)> {
        let recent = self.reports.iter().filter(move |(_, (_, at))| is_recent(time, *at));
        recent.map(|(&node, (report, _))| (node, report))
    }

    /// The last report of a member's current incarnation, however old.
    pub(super) fn of(&self, node: &NodeRecord) -> Option<&HealthReport> {
        let (report, _) = self.reports.get(&node.id)?;
        (report.incarnation == node.incarnation).then_some(report)
    }

    /// Whether a member's current incarnation has reported recently.
    pub(super) fn has_recent_report(&self, time: SteadyTime, node: &NodeRecord) -> bool {
        self.reports.get(&node.id).is_some_and(|(report, at)| {
            report.incarnation == node.incarnation && is_recent(time, *at)
        })
    }

    /// The member to remove so that the others' data links work: the one with the most broken
    /// links. Ties go against the node that is `expendable`, compared as a key. It is given the
    /// number of peers that the node has lost, including those that were removed in its place.
    /// Without that, a faulty node would outlast its peers one at a time.
    ///
    /// Both ends of a link see its fault, but not at the same moment. So a link that has been silent
    /// for long enough only triggers the count, which includes all suspect links.
    pub(super) fn least_reachable<'a, K: Ord>(
        &self,
        time: SteadyTime,
        state: &'a ClusterState,
        expendable: impl Fn(&NodeRecord, usize) -> K,
    ) -> Option<&'a NodeRecord> {
        let is_listed =
            |node, incarnation| state.node(node).is_some_and(|it| it.incarnation == incarnation);
        let mut broken: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        let mut overdue = BTreeSet::new();
        for (node, report) in
            self.recent(time).filter(|(node, it)| is_listed(*node, it.incarnation))
        {
            for peer in report.silent_peers.iter().filter(|it| is_listed(it.node, it.incarnation)) {
                broken.entry(node).or_default().insert(peer.node);
                broken.entry(peer.node).or_default().insert(node);
                if peer.silent_for >= limits::LINK_FAULT_TIMEOUT
                    && !self.may_have_resumed(time, peer.node)
                {
                    overdue.extend([node, peer.node]);
                }
            }
        }
        let candidates = overdue.into_iter().filter_map(|node| state.node(node));
        candidates.max_by_key(|node| {
            let mut peers = broken.remove(&node.id).unwrap_or_default();
            let broken_links = peers.len();
            let severed = self.severed.keys().filter(|(stayed, _)| *stayed == node.id);
            peers.extend(severed.map(|&(_, removed)| removed));
            (broken_links, expendable(node, peers.len()))
        })
    }
}

fn is_recent(time: SteadyTime, reported_at: SteadyTime) -> bool {
    time.since(reported_at) < limits::HEALTH_REPORT_TTL
}
