//! A node's recent history for the console: load samples and cluster events.
//!
//! It is kept in memory and starts empty with the process. It serves a quick look after an
//! incident; the log holds more.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use rollcall_admin::faults;
use rollcall_admin::node::{AdminNode, ClusterFacts, NodePhase, label};
use rollcall_admin::queries::gather::stats;
use rollcall_base::admin_api::services::ServiceTotals;
use rollcall_cluster::stats::Stats;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;

use super::figures;

/// The recent history. Each queue is bounded and drops its oldest entry first.
#[derive(Default)]
pub struct RecentHistory {
    pub(crate) samples: VecDeque<LoadSample>,
    pub(crate) events: VecDeque<ClusterEvent>,
    /// The totals of all services, and until when pages use them.
    pub(crate) service_totals: Option<(ServiceTotals, Instant)>,
    last: Option<ObservedState>,
}

/// Counters at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadSample {
    pub at: Instant,
    pub(crate) published: u64,
    pub(crate) pushed: u64,
    pub connections: u64,
    /// The services that this node stores.
    pub(crate) datums: u64,
}

impl LoadSample {
    pub(crate) fn new(at: Instant, stats: &Stats) -> Self {
        Self {
            at,
            published: stats.requests_publish + stats.requests_unpublish,
            pushed: stats.pushes_sent,
            connections: stats.connections,
            datums: stats.datums,
        }
    }
}

/// A change in the cluster, as this node observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterEvent {
    pub at_ms: u64,
    pub description: Message,
}

impl RecentHistory {
    fn add_sample(&mut self, sample: LoadSample) {
        if self.samples.len() >= limits::CONSOLE_SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Records the differences from the previous observation as events.
    fn observe(&mut self, at_ms: u64, observation: ObservedState) {
        let before = self.last.replace(observation);
        let (Some(before), Some(observation)) = (before, &self.last) else {
            return;
        };
        for description in before.changes_until(observation) {
            if self.events.len() >= limits::CONSOLE_EVENTS_MAX {
                self.events.pop_front();
            }
            self.events.push_back(ClusterEvent { at_ms, description });
        }
    }
}

/// Samples the node periodically. Never returns.
pub async fn record_history(history: Rc<RefCell<RecentHistory>>, node: Rc<dyn AdminNode>) {
    loop {
        let facts = node.facts();
        let observation =
            ObservedState::new(node.cluster().as_ref(), facts.phase, faults::own_reasons(&facts));
        history.borrow_mut().observe(node.wall_ms(), observation);
        if let Ok(stats) = stats(&*node).await {
            let sample = LoadSample::new(node.monotonic(), &sum(&stats));
            history.borrow_mut().add_sample(sample);
        }
        rt::sleep_aligned(limits::CONSOLE_SAMPLE_INTERVAL).await;
    }
}

/// Sums the counters of all cores.
pub(crate) fn sum(cores: &[Stats]) -> Stats {
    let mut total = Stats::default();
    cores.iter().for_each(|stats| total.add(stats));
    total
}

/// The state whose changes become events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ObservedState {
    nodes: BTreeMap<NodeId, String>,
    leaving: BTreeSet<NodeId>,
    leader: Option<NodeId>,
    moving: usize,
    is_draining: bool,
    degraded_reasons: BTreeSet<Message>,
}

impl ObservedState {
    fn new(
        cluster: Option<&ClusterFacts>,
        phase: NodePhase,
        degraded_reasons: Vec<Message>,
    ) -> Self {
        let standalone = Self {
            is_draining: phase == NodePhase::Draining,
            degraded_reasons: degraded_reasons.into_iter().collect(),
            ..Self::default()
        };
        let Some(cluster) = cluster else {
            return standalone;
        };
        let nodes = cluster.nodes.iter();
        let slots = cluster.slots.as_ref();
        Self {
            nodes: nodes.map(|node| (node.id, label(node))).collect(),
            leaving: slots.map_or_else(BTreeSet::new, |it| it.leaving.iter().copied().collect()),
            leader: cluster.leader,
            moving: slots.map_or(0, |slots| slots.moving),
            ..standalone
        }
    }

    /// Describes each difference between this state and `later` in one sentence.
    fn changes_until(&self, later: &Self) -> Vec<Message> {
        let mut events = Vec::new();
        let name = |id: &NodeId| {
            let label = later.nodes.get(id).or_else(|| self.nodes.get(id));
            label.map_or_else(
                || message!("node_with_id", "with id {id}", id = format_args!("{:016x}", id.0)),
                ToMessage::to_message,
            )
        };
        let joined = later.nodes.keys().filter(|id| !self.nodes.contains_key(id));
        events.extend(
            joined.map(|id| message!("event_joined", "Node {node} joined", node = name(id))),
        );
        let left = self.nodes.keys().filter(|id| !later.nodes.contains_key(id));
        events.extend(left.map(|id| message!("event_left", "Node {node} left", node = name(id))));
        let drained = later.leaving.difference(&self.leaving);
        events.extend(
            drained
                .map(|id| message!("event_draining", "Node {node} is draining", node = name(id))),
        );
        // A missing leader is reported as a degraded reason instead.
        if let Some(leader) = later.leader.filter(|_| later.leader != self.leader) {
            events.push(message!(
                "event_leader",
                "Node {node} is the Raft leader",
                node = name(&leader)
            ));
        }
        match (self.moving, later.moving) {
            (0, 1..) => events.push(message!(
                "event_rebalancing",
                "Rebalancing started: {count} slots to move",
                count = figures::count(later.moving as u64)
            )),
            (1.., 0) => events.push(message!("event_rebalanced", "Rebalancing finished")),
            _ => {}
        }
        if later.is_draining && !self.is_draining {
            events.push(message!(
                "event_stopping",
                "This node is stopping and moving its clients to other nodes"
            ));
        }
        let appeared = later.degraded_reasons.difference(&self.degraded_reasons);
        events.extend(appeared.cloned());
        let resolved = self.degraded_reasons.difference(&later.degraded_reasons);
        events.extend(
            resolved.map(|reason| message!("event_resolved", "Resolved: {reason}", reason)),
        );
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(nodes: &[(u64, &str)], leader: Option<u64>, moving: usize) -> ObservedState {
        let nodes = nodes.iter();
        ObservedState {
            nodes: nodes.map(|(id, name)| (NodeId(*id), (*name).into())).collect(),
            leader: leader.map(NodeId),
            moving,
            ..ObservedState::default()
        }
    }

    #[test]
    fn only_changes_between_observations_become_events() {
        let mut history = RecentHistory::default();
        let both = [(1, "n1"), (2, "n2")];

        history.observe(1, observation(&both[..1], Some(1), 0));
        history.observe(2, observation(&both, Some(1), 7));
        history.observe(3, observation(&both, Some(1), 3));
        history.observe(4, observation(&both[1..], Some(2), 0));

        let events = history.events.iter();
        let events: Vec<_> = events.map(|event| (event.at_ms, &*event.description)).collect();
        let expected = [
            (2, "Node n2 joined"),
            (2, "Rebalancing started: 7 slots to move"),
            (4, "Node n1 left"),
            (4, "Node n2 is the Raft leader"),
            (4, "Rebalancing finished"),
        ];
        assert_eq!(events, expected);
    }
}
