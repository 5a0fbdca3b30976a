//! A node's recent history for the console: load samples, cluster events and admin changes.
//!
//! It is kept in memory and starts empty with the process. It serves a quick look after an
//! incident; the log holds more.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::NodeId;
use rollcall_core::stats::Stats;
use rollcall_io::executor::rt;

use super::figures;
use crate::admin::auth::audit::Changed;
use crate::admin::gather::stats;
use crate::admin::node::{ClusterFacts, Node, Phase, label};

/// The recent history. Each queue is bounded and drops its oldest entry first.
#[derive(Default)]
pub(crate) struct Chronicle {
    pub(in crate::admin) samples: VecDeque<Sample>,
    pub(in crate::admin) events: VecDeque<Event>,
    pub(in crate::admin) changes: VecDeque<Changed>,
    seen: Option<Seen>,
}

/// Counters at one moment.
#[derive(Clone, Copy, Debug)]
pub(in crate::admin) struct Sample {
    pub(in crate::admin) at: Instant,
    pub(in crate::admin) published: u64,
    pub(in crate::admin) pushed: u64,
    pub(in crate::admin) connections: u64,
}

impl Sample {
    pub(in crate::admin) fn of(at: Instant, stats: &Stats) -> Self {
        Self {
            at,
            published: stats.requests_publish + stats.requests_unpublish,
            pushed: stats.pushes_sent,
            connections: stats.connections,
        }
    }
}

/// A change in the cluster, as this node observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::admin) struct Event {
    pub(in crate::admin) at_ms: u64,
    pub(in crate::admin) what: String,
}

impl Chronicle {
    pub(crate) fn add_change(&mut self, change: Changed) {
        if self.changes.len() >= limits::CONSOLE_EVENTS_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
    }

    fn add_sample(&mut self, sample: Sample) {
        if self.samples.len() >= limits::CONSOLE_SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Records the differences from the previous observation as events.
    fn look(&mut self, at_ms: u64, seen: Seen) {
        let before = self.seen.replace(seen);
        let (Some(before), Some(seen)) = (before, &self.seen) else {
            return;
        };
        for what in before.until(seen) {
            if self.events.len() >= limits::CONSOLE_EVENTS_MAX {
                self.events.pop_front();
            }
            self.events.push_back(Event { at_ms, what });
        }
    }
}

/// Samples the node periodically. Never returns.
pub(crate) async fn keep(chronicle: Rc<RefCell<Chronicle>>, node: Rc<dyn Node>) {
    loop {
        let facts = node.facts();
        let seen = Seen::of(node.cluster().as_ref(), facts.phase, facts.troubles);
        chronicle.borrow_mut().look(node.wall_ms(), seen);
        if let Ok(stats) = stats(&*node).await {
            let sample = Sample::of(node.monotonic(), &sum(&stats));
            chronicle.borrow_mut().add_sample(sample);
        }
        rt::beat(limits::CONSOLE_SAMPLE_EVERY).await;
    }
}

/// Sums the counters of all cores.
pub(in crate::admin) fn sum(cores: &[Stats]) -> Stats {
    let mut total = Stats::default();
    cores.iter().for_each(|stats| total.add(stats));
    total
}

/// The state whose changes become events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen {
    nodes: BTreeMap<NodeId, String>,
    leaving: BTreeSet<NodeId>,
    leader: Option<NodeId>,
    moving: usize,
    is_draining: bool,
    troubles: BTreeSet<String>,
}

impl Seen {
    fn of(cluster: Option<&ClusterFacts>, phase: Phase, troubles: Vec<String>) -> Self {
        let alone = Self {
            is_draining: phase == Phase::Draining,
            troubles: troubles.into_iter().collect(),
            ..Self::default()
        };
        let Some(cluster) = cluster else {
            return alone;
        };
        let nodes = cluster.nodes.iter();
        let slots = cluster.slots.as_ref();
        Self {
            nodes: nodes.map(|node| (node.id, label(node))).collect(),
            leaving: slots.map_or_else(BTreeSet::new, |it| it.leaving.iter().copied().collect()),
            leader: cluster.leader,
            moving: slots.map_or(0, |slots| slots.moving),
            ..alone
        }
    }

    /// Describes each difference between this state and `later` in one sentence.
    fn until(&self, later: &Self) -> Vec<String> {
        let mut happened = Vec::new();
        let name = |id: &NodeId| {
            let known = later.nodes.get(id).or_else(|| self.nodes.get(id));
            known.map_or_else(|| format!("with id {:016x}", id.0), String::clone)
        };
        let come = later.nodes.keys().filter(|id| !self.nodes.contains_key(id));
        happened.extend(come.map(|id| format!("Node {} joined", name(id))));
        let gone = self.nodes.keys().filter(|id| !later.nodes.contains_key(id));
        happened.extend(gone.map(|id| format!("Node {} left", name(id))));
        let drained = later.leaving.difference(&self.leaving);
        happened.extend(drained.map(|id| format!("Node {} is draining", name(id))));
        // A missing leader is reported as a degraded reason instead.
        if let Some(leader) = later.leader.filter(|_| later.leader != self.leader) {
            happened.push(format!("Node {} is the Raft leader", name(&leader)));
        }
        match (self.moving, later.moving) {
            (0, 1..) => happened.push(format!(
                "Rebalancing started: {} slots to move",
                figures::count(later.moving as u64)
            )),
            (1.., 0) => happened.push("Rebalancing finished".to_owned()),
            _ => {}
        }
        if later.is_draining && !self.is_draining {
            happened.push("This node is stopping and moving its clients to other nodes".to_owned());
        }
        let begun = later.troubles.difference(&self.troubles);
        happened.extend(begun.cloned());
        let over = self.troubles.difference(&later.troubles);
        happened.extend(over.map(|trouble| format!("Resolved: {trouble}")));
        happened
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(nodes: &[(u64, &str)], leader: Option<u64>, moving: usize) -> Seen {
        let nodes = nodes.iter();
        Seen {
            nodes: nodes
                .map(|(id, name)| (NodeId(*id), (*name).into()))
                .collect(),
            leader: leader.map(NodeId),
            moving,
            ..Seen::default()
        }
    }

    #[test]
    fn what_changed_between_two_looks_is_told_and_nothing_else() {
        let mut chronicle = Chronicle::default();
        let both = [(1, "n1"), (2, "n2")];

        chronicle.look(1, seen(&both[..1], Some(1), 0));
        chronicle.look(2, seen(&both, Some(1), 7));
        chronicle.look(3, seen(&both, Some(1), 3));
        chronicle.look(4, seen(&both[1..], Some(2), 0));

        let told = chronicle.events.iter();
        let told: Vec<_> = told.map(|event| (event.at_ms, &*event.what)).collect();
        let expected = [
            (2, "Node n2 joined"),
            (2, "Rebalancing started: 7 slots to move"),
            (4, "Node n1 left"),
            (4, "Node n2 is the Raft leader"),
            (4, "Rebalancing finished"),
        ];
        assert_eq!(told, expected);
    }

    #[test]
    fn the_oldest_is_forgotten() {
        let mut chronicle = Chronicle::default();
        let changed = |at_ms| Changed {
            at_ms,
            path: "/shutdown/update".into(),
            asked: String::new(),
            by: "token".into(),
            refused: None,
        };

        (0..1_000).for_each(|at_ms| chronicle.add_change(changed(at_ms)));

        assert_eq!(chronicle.changes.len(), limits::CONSOLE_EVENTS_MAX);
        assert_eq!(chronicle.changes.back(), Some(&changed(999)));
    }
}
