//! Bootstraps one cluster from a static list of meta nodes, without guessing.
//!
//! A node that belongs to a cluster stays in it, whatever the list says. An empty node joins as
//! soon as a listed node belongs to a cluster with its name. A new cluster is created only if all
//! listed nodes respond, are empty, and have the same name and list. The node with the lowest id
//! creates it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use rollcall_protocol::model::names::{Name, NodeId};

/// The cluster name and meta node list that a node was started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapConfig {
    /// The cluster name.
    pub name: Name,
    /// The addresses of all meta nodes, sorted so that their configured order does not matter.
    pub listed: Vec<Name>,
}

impl BootstrapConfig {
    /// Creates the configuration for this cluster name and these meta node addresses.
    pub fn new(name: &str, listed: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let sorted: BTreeSet<Name> = listed.into_iter().map(|it| it.as_ref().into()).collect();
        Self { name: name.into(), listed: sorted.into_iter().collect() }
    }
}

/// A meta node's response to another node's bootstrap probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapStatus {
    pub id: NodeId,
    /// The node's bootstrap configuration.
    #[serde(rename = "charter")]
    pub config: BootstrapConfig,
    /// Whether the node belongs to a cluster: it has a log, or has voted.
    #[serde(rename = "belongs")]
    pub is_member: bool,
}

/// The next bootstrap action of an empty node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapStep {
    /// Create a cluster of these nodes, in list order.
    Create(Vec<NodeId>),
    /// Join the cluster that this node belongs to.
    Join(NodeId),
    /// Probe again later.
    Wait(BootstrapWait),
}

/// Why bootstrap has to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapWait {
    /// Some nodes do not respond, and may belong to a cluster.
    NoResponse {
        /// Their addresses.
        addresses: Vec<Name>,
    },
    /// A node has a different bootstrap configuration.
    Differs {
        /// The address of that node.
        address: Name,
        /// That node's configuration.
        config: BootstrapConfig,
    },
    /// One node id responds at two addresses: a data directory was copied, or a node is listed
    /// twice.
    DuplicateNode {
        id: NodeId,
        /// The addresses that lead to it.
        addresses: Vec<Name>,
    },
    /// None of the listed addresses leads to this node.
    NotListed,
    /// All nodes agree, and another node creates the cluster.
    OtherCreates {
        /// The address of that node.
        address: Name,
    },
}

impl fmt::Display for BootstrapWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse { addresses } => {
                write!(f, "no response from {}", addresses.join(", "))
            }
            Self::Differs { address, config } => write!(
                f,
                "the node at {address} was started for cluster {} with the meta nodes {}: give every node the same cluster name and list",
                config.name,
                config.listed.join(",")
            ),
            Self::DuplicateNode { id, addresses } => write!(
                f,
                "{} have the same node id {:016x}: list each node once in [cluster] meta; if one data directory is a copy of the other, empty it",
                addresses.join(" and "),
                id.0
            ),
            Self::NotListed => f.write_str(
                "none of the listed meta addresses leads to this node: check [cluster] meta",
            ),
            Self::OtherCreates { address } => {
                write!(f, "waiting for the node at {address} to create the cluster")
            }
        }
    }
}

/// Decides the next action of a node that does not vote yet, from the response at each listed
/// address, including its own.
pub fn next_step(me: &BootstrapStatus, responses: &[Option<BootstrapStatus>]) -> BootstrapStep {
    let present = || responses.iter().flatten();
    let addresses_of = |id: NodeId| {
        let listed = me.config.listed.iter().zip(responses);
        let found =
            listed.filter(move |(_, response)| response.as_ref().is_some_and(|it| it.id == id));
        found.map(|(address, _)| address.clone())
    };
    let address_of = |id| addresses_of(id).next().unwrap_or_default();
    let same_name = |other: &&BootstrapStatus| other.config.name == me.config.name;
    let mut members = present().filter(same_name).filter(|other| other.is_member);
    if let Some(member) = members.find(|other| other.id != me.id) {
        return BootstrapStep::Join(member.id);
    }
    if let Some(other) = present().find(|other| other.config != me.config) {
        return BootstrapStep::Wait(BootstrapWait::Differs {
            address: address_of(other.id),
            config: other.config.clone(),
        });
    }
    let silent = me.config.listed.iter().zip(responses).filter(|(_, response)| response.is_none());
    let addresses: Vec<_> = silent.map(|(address, _)| address.clone()).collect();
    if !addresses.is_empty() || me.is_member {
        return BootstrapStep::Wait(BootstrapWait::NoResponse { addresses });
    }
    let ids: Vec<_> = present().map(|other| other.id).collect();
    let mut seen = BTreeSet::new();
    if let Some(id) = ids.iter().find(|id| !seen.insert(**id)) {
        return BootstrapStep::Wait(BootstrapWait::DuplicateNode {
            id: *id,
            addresses: addresses_of(*id).collect(),
        });
    }
    match seen.first() {
        _ if !seen.contains(&me.id) => BootstrapStep::Wait(BootstrapWait::NotListed),
        Some(first) if *first != me.id => {
            BootstrapStep::Wait(BootstrapWait::OtherCreates { address: address_of(*first) })
        }
        _ => BootstrapStep::Create(ids),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: [&str; 3] = ["10.0.0.1:9614", "10.0.0.2:9614", "10.0.0.3:9614"];

    fn node(id: u64) -> BootstrapStatus {
        BootstrapStatus {
            id: NodeId(id),
            config: BootstrapConfig::new("prod", LISTED),
            is_member: false,
        }
    }

    fn of_cluster(id: u64, name: &str) -> BootstrapStatus {
        BootstrapStatus {
            config: BootstrapConfig::new(name, ["elsewhere:9614"]),
            is_member: true,
            ..node(id)
        }
    }

    fn step(me: u64, responses: [Option<BootstrapStatus>; 3]) -> BootstrapStep {
        next_step(&node(me), &responses)
    }

    #[test]
    fn the_node_with_the_lowest_id_creates_the_cluster() {
        let all = [30, 10, 20].map(|id| Some(node(id)));

        let ids = [30, 10, 20].map(NodeId).to_vec();
        assert_eq!(step(10, all.clone()), BootstrapStep::Create(ids));
        let founder =
            BootstrapStep::Wait(BootstrapWait::OtherCreates { address: LISTED[1].into() });
        assert_eq!(step(20, all.clone()), founder);
        assert_eq!(step(30, all), founder);
    }

    #[test]
    fn a_partly_joined_node_retries_and_never_creates_a_cluster() {
        let halfway = BootstrapStatus { is_member: true, ..node(10) };
        let alone = [Some(halfway.clone()), Some(node(20)), Some(node(30))];
        let member = [Some(halfway.clone()), None, Some(of_cluster(30, "prod"))];

        let waits = next_step(&halfway, &alone);
        assert!(
            matches!(waits, BootstrapStep::Wait(BootstrapWait::NoResponse { .. })),
            "{waits:?}"
        );
        assert_eq!(next_step(&halfway, &member), BootstrapStep::Join(NodeId(30)));
    }

    #[test]
    fn no_cluster_is_created_while_a_node_is_silent() {
        let responses = [Some(node(10)), None, Some(node(20))];

        let addresses = vec![LISTED[1].into()];
        assert_eq!(
            step(10, responses),
            BootstrapStep::Wait(BootstrapWait::NoResponse { addresses })
        );
    }

    #[test]
    fn an_empty_node_joins_a_cluster_with_its_name_whatever_its_list() {
        let responses = [Some(node(10)), None, Some(of_cluster(20, "prod"))];

        assert_eq!(step(10, responses), BootstrapStep::Join(NodeId(20)));
    }

    #[test]
    fn a_different_name_or_list_is_reported_and_blocks_bootstrap() {
        let mut longer = node(20);
        longer.config = BootstrapConfig::new("prod", LISTED.iter().chain(&["10.0.0.4:9614"]));
        for other in [of_cluster(20, "test"), longer] {
            let responses = [Some(node(10)), Some(other.clone()), Some(node(30))];

            let differs =
                BootstrapWait::Differs { address: LISTED[1].into(), config: other.config };
            assert!(differs.to_string().contains("the node at 10.0.0.2:9614"), "{differs}");
            assert_eq!(step(10, responses), BootstrapStep::Wait(differs));
        }
    }

    #[test]
    fn the_sequence_of_a_list_does_not_matter() {
        let turned = LISTED.iter().rev();

        assert_eq!(BootstrapConfig::new("prod", turned), BootstrapConfig::new("prod", LISTED));
    }

    #[test]
    fn a_copied_directory_or_an_unlisted_node_blocks_bootstrap() {
        let copied = [Some(node(10)), Some(node(10)), Some(node(30))];
        let unlisted = [20, 30, 40].map(|id| Some(node(id)));

        let twice = BootstrapStep::Wait(BootstrapWait::DuplicateNode {
            id: NodeId(10),
            addresses: vec![LISTED[0].into(), LISTED[1].into()],
        });
        assert_eq!(step(10, copied), twice);
        assert_eq!(step(10, unlisted), BootstrapStep::Wait(BootstrapWait::NotListed));
    }
}
