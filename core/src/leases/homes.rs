//! Chooses the node and the core that hold a lease: its home.
//!
//! Nodes are ranked for each lease by rendezvous hashing. Every node computes the same order, and a
//! node that joins or leaves moves only its own share of the leases. When the home leaves, the
//! next node in the order takes its place, so that node is the one that keeps a copy.

use std::sync::Arc;

use rollcall_protocol::model::names::{CoreId, DataInfoId, Incarnation, NodeCore, NodeId, mix};
use serde::{Deserialize, Serialize};

/// What a client keeps alive. All leases of one subject have the same home.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LeaseSubject {
    /// The Nacos instances at one address, in any service and cluster.
    Instance {
        /// The host, as the client wrote it.
        ip: Arc<str>,
        port: u16,
    },
    /// A provider of the `/v1` API.
    Provider {
        service: DataInfoId,
        /// The provider's name.
        name: Arc<str>,
    },
}

impl LeaseSubject {
    /// The hash that places the subject. It must never change, because all nodes have to agree.
    fn placement_hash(&self) -> u64 {
        let (seed, text) = match self {
            Self::Instance { ip, port } => (u64::from(*port), ip),
            Self::Provider { service, name } => (service.ring_hash(), name),
        };
        let bytes = text.bytes();
        bytes.fold(mix(seed), |hash, byte| mix(hash ^ u64::from(byte)))
    }
}

/// A session node, as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HomeCandidate {
    pub node: NodeId,
    /// Its incarnation. A node that has restarted has lost its leases.
    pub incarnation: Incarnation,
    /// It is in an orderly stop, so it is a home only if all nodes are.
    pub is_stopping: bool,
    /// This node is isolated and cannot reach it.
    pub is_unreachable: bool,
}

/// One core's view of the nodes that can be homes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Homes {
    me: NodeCore,
    cores: u16,
    nodes: Vec<HomeCandidate>,
}

/// Where the leases of a subject belong, seen from one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// This node is the first among those that it can reach.
    pub is_home: bool,
    /// This node is the first of all, so it is the home for the rest of the cluster too.
    pub is_first: bool,
    /// Two reachable nodes rank above this one, so it would get no updates of a copy.
    pub is_bystander: bool,
    /// The first of the other reachable nodes: the home, or else the node that keeps the copy.
    pub partner: Option<HomeCandidate>,
}

impl Homes {
    /// The view of core `me`, one of `cores`. A standalone node has no `nodes`.
    pub fn new(me: NodeCore, cores: u16, nodes: Vec<HomeCandidate>) -> Self {
        let cores = cores.max(1);
        Self { me, cores, nodes }
    }

    /// The core whose view this is.
    pub fn me(&self) -> NodeCore {
        self.me
    }

    /// The number of cores of this node.
    pub fn cores(&self) -> u16 {
        self.cores
    }

    /// The core of this node that holds the leases of a subject, if this node holds them.
    pub fn core_of(&self, subject: &LeaseSubject) -> CoreId {
        CoreId((subject.placement_hash() % u64::from(self.cores)) as u16)
    }

    /// Whether this node is isolated from some of the others.
    pub(crate) fn has_unreachable_nodes(&self) -> bool {
        self.nodes.iter().any(|it| it.is_unreachable)
    }

    /// Ranks the nodes for a subject.
    pub fn place(&self, subject: &LeaseSubject) -> Placement {
        let hash = subject.placement_hash();
        let rank = |candidate: &HomeCandidate| {
            let score = mix(hash ^ mix(candidate.node.0));
            (!candidate.is_stopping, score, candidate.node)
        };
        let (mut own, mut best_other, mut runner_up) = (None, None, None);
        let mut partner: Option<(_, HomeCandidate)> = None;
        for candidate in &self.nodes {
            let rank = rank(candidate);
            if candidate.node == self.me.node {
                own = Some(rank);
                continue;
            }
            best_other = best_other.max(Some(rank));
            if candidate.is_unreachable {
                continue;
            }
            runner_up = runner_up.max(partner.map(|(best, _)| rank.min(best)));
            if partner.is_none_or(|(best, _)| rank > best) {
                partner = Some((rank, *candidate));
            }
        }
        Placement {
            is_home: own >= partner.map(|(rank, _)| rank),
            is_first: own >= best_other,
            is_bystander: own < runner_up,
            partner: partner.map(|(_, candidate)| candidate),
        }
    }

    /// The other nodes that can be asked about a lease.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes
            .iter()
            .filter(|it| it.node != self.me.node && !it.is_unreachable)
            .map(|it| it.node)
    }

    /// Whether a node is one of [`Self::peers`].
    pub(crate) fn has_peer(&self, node: NodeId) -> bool {
        self.peers().any(|peer| peer == node)
    }

    /// The reachable nodes that `other` does not reach in the same incarnation.
    pub(crate) fn missing_in<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a HomeCandidate> {
        let reachable = |homes: &'a Self| homes.nodes.iter().filter(|it| !it.is_unreachable);
        reachable(self).filter(move |one| {
            !reachable(other).any(|it| (it.node, it.incarnation) == (one.node, one.incarnation))
        })
    }

    /// Whether a node is in an orderly stop.
    pub(crate) fn is_stopping(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|it| it.node == node && it.is_stopping)
    }

    /// The incarnation under which this node is a member.
    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        let me = self.nodes.iter().find(|it| it.node == self.me.node);
        me.map(|it| it.incarnation)
    }

    /// Whether this node belongs to a cluster.
    pub fn is_cluster(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Whether this node is cut off from the cluster.
    pub fn is_isolated(&self) -> bool {
        self.nodes.iter().any(|it| it.is_unreachable)
    }
}

impl Placement {
    /// The home, unless it is this node.
    pub fn remote_home(&self) -> Option<HomeCandidate> {
        self.partner.filter(|_| !self.is_home)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn candidates(count: u64) -> Vec<HomeCandidate> {
        let candidate =
            |number| HomeCandidate { node: NodeId(mix(number)), ..HomeCandidate::default() };
        (1..=count).map(candidate).collect()
    }

    fn view(of: usize, nodes: &[HomeCandidate]) -> Homes {
        let (node, core) = (nodes[of].node, CoreId(0));
        Homes::new(NodeCore { node, core }, 4, nodes.to_vec())
    }

    fn home(homes: &Homes, subject: &LeaseSubject) -> NodeId {
        let remote = homes.place(subject).remote_home();
        remote.map_or(homes.me.node, |it| it.node)
    }

    fn instance(ip: &str, port: u16) -> LeaseSubject {
        let ip = ip.into();
        LeaseSubject::Instance { ip, port }
    }

    fn provider(service: &str, name: &str) -> LeaseSubject {
        let (service, name) = (DataInfoId::new(service, "", ""), name.into());
        LeaseSubject::Provider { service, name }
    }

    fn hosts(count: u16) -> impl Iterator<Item = LeaseSubject> {
        (0..count).map(|it| instance(&format!("10.0.{}.{}", it / 250, it % 250), 8080))
    }

    #[test]
    fn homes_are_spread_evenly_over_nodes_and_cores() {
        const COUNT: u16 = 20_000;
        let populations: [Vec<_>; 4] = [
            hosts(COUNT).collect(),
            (0..COUNT).map(|it| instance("10.0.0.7", it)).collect(),
            Vec::from_iter((0..COUNT).map(|it| provider("shop", &format!("echo-{it}")))),
            Vec::from_iter((0..COUNT).map(|it| provider(&format!("shop-{it}"), "echo"))),
        ];
        for (subjects, nodes) in populations.iter().flat_map(|it| [(it, 3), (it, 5)]) {
            let homes = view(0, &candidates(nodes));
            let mut counts = BTreeMap::<_, u64>::new();
            for subject in subjects {
                let at = (home(&homes, subject), homes.core_of(subject));
                *counts.entry(at).or_default() += 1;
            }

            let fair = u64::from(COUNT) / (4 * nodes);
            assert_eq!(counts.len() as u64, 4 * nodes);
            let is_fair = |count: &u64| count.abs_diff(fair) < fair / 8;
            assert!(counts.values().all(is_fair), "{counts:?}");
        }
    }

    #[test]
    fn the_node_with_the_copy_succeeds_the_home_and_no_other_lease_moves() {
        let nodes = candidates(5);
        let (leaving, before, after) = (view(0, &nodes), view(1, &nodes), view(0, &nodes[1..]));

        for subject in hosts(1_000) {
            assert_eq!(home(&leaving, &subject), home(&before, &subject));
            let partner = leaving.place(&subject).partner.expect("other nodes");
            assert_eq!(home(&after, &subject), partner.node);
        }
    }

    #[test]
    fn a_stopping_node_is_a_home_only_if_all_are_stopping() {
        let mut nodes = candidates(2);
        nodes[0].is_stopping = true;
        assert!(hosts(100).all(|it| !view(0, &nodes).place(&it).is_home));

        nodes[1].is_stopping = true;
        assert!(hosts(100).any(|it| view(0, &nodes).place(&it).is_home));
    }

    #[test]
    fn an_isolated_node_is_the_home_of_everything_but_only_for_itself() {
        let mut nodes = candidates(3);
        nodes[1..].iter_mut().for_each(|it| it.is_unreachable = true);
        let homes = view(0, &nodes);

        assert!(hosts(100).all(|it| homes.place(&it).is_home));
        assert!(hosts(100).any(|it| !homes.place(&it).is_first));
        assert_eq!(homes.peers().count(), 0);
    }

    #[test]
    fn the_placement_hash_never_changes() {
        assert_eq!(instance("10.0.0.7", 8080).placement_hash(), 0x6c6c_7d42_25fd_3f31);
        assert_eq!(provider("shop", "echo").placement_hash(), 0x7c5_9ee8_fef9_b35d);
    }
}
