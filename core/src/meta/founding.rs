//! Bootstraps one cluster from a static list of meta nodes, without guessing.
//!
//! A node that belongs to a cluster stays in it, whatever the list says. An empty node joins as
//! soon as a listed node belongs to a cluster with its name. A new cluster is created only if all
//! listed nodes respond, are empty, and have the same name and list. The node with the lowest id
//! creates it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::names::{Name, NodeId};

/// The cluster name and meta node list that a node was started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    /// The cluster name.
    pub name: Name,
    /// The addresses of all meta nodes, sorted so that their configured order does not matter.
    pub listed: Vec<Name>,
}

impl Charter {
    /// Creates the configuration for this cluster name and these meta node addresses.
    pub fn new(name: &str, listed: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let sorted: BTreeSet<Name> = listed.into_iter().map(|it| it.as_ref().into()).collect();
        Self {
            name: name.into(),
            listed: sorted.into_iter().collect(),
        }
    }
}

/// A meta node's response to another node's bootstrap probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The node id.
    pub id: NodeId,
    /// The node's bootstrap configuration.
    pub charter: Charter,
    /// Whether the node belongs to a cluster: it has a log, or has voted.
    pub belongs: bool,
}

/// The next bootstrap action of an empty node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create a cluster of these nodes, in list order.
    Found(Vec<NodeId>),
    /// Join the cluster that this node belongs to.
    Join(NodeId),
    /// Probe again later.
    Wait(Waiting),
}

/// Why bootstrap has to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// Some nodes do not respond, and may belong to a cluster.
    Silent {
        /// Their addresses.
        addresses: Vec<Name>,
    },
    /// A node has a different bootstrap configuration.
    Differs {
        /// The address of that node.
        address: Name,
        /// That node's configuration.
        charter: Charter,
    },
    /// One node id responds at two addresses: a data directory was copied, or a node is listed
    /// twice.
    Twice {
        /// The node id.
        id: NodeId,
        /// The addresses that lead to it.
        addresses: Vec<Name>,
    },
    /// None of the listed addresses leads to this node.
    NotListed,
    /// All nodes agree, and another node creates the cluster.
    Founder {
        /// The address of that node.
        address: Name,
    },
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent { addresses } => {
                write!(f, "no response from {}", addresses.join(", "))
            }
            Self::Differs { address, charter } => write!(
                f,
                "the node at {address} was started for cluster {} with the meta nodes {}: give every node the same cluster name and list",
                charter.name,
                charter.listed.join(",")
            ),
            Self::Twice { id, addresses } => write!(
                f,
                "{} lead to the same node {:016x}: list it once, or empty the copied data directory",
                addresses.join(" and "),
                id.0
            ),
            Self::NotListed => f.write_str("none of the listed meta addresses leads to this node"),
            Self::Founder { address } => {
                write!(f, "waiting for the node at {address} to create the cluster")
            }
        }
    }
}

/// Decides the next action of a node that does not vote yet, from the response at each listed
/// address, including its own.
pub fn next_step(me: &Introduction, answers: &[Option<Introduction>]) -> Step {
    let present = || answers.iter().flatten();
    let addresses_of = |id: NodeId| {
        let listed = me.charter.listed.iter().zip(answers);
        let found = listed.filter(move |(_, answer)| answer.as_ref().is_some_and(|it| it.id == id));
        found.map(|(address, _)| address.clone())
    };
    let address_of = |id| addresses_of(id).next().unwrap_or_default();
    let same_name = |other: &&Introduction| other.charter.name == me.charter.name;
    let mut members = present().filter(same_name).filter(|other| other.belongs);
    if let Some(member) = members.find(|other| other.id != me.id) {
        return Step::Join(member.id);
    }
    if let Some(other) = present().find(|other| other.charter != me.charter) {
        return Step::Wait(Waiting::Differs {
            address: address_of(other.id),
            charter: other.charter.clone(),
        });
    }
    let silent = me
        .charter
        .listed
        .iter()
        .zip(answers)
        .filter(|(_, answer)| answer.is_none());
    let addresses: Vec<_> = silent.map(|(address, _)| address.clone()).collect();
    if !addresses.is_empty() || me.belongs {
        return Step::Wait(Waiting::Silent { addresses });
    }
    let ids: Vec<_> = present().map(|other| other.id).collect();
    let mut seen = BTreeSet::new();
    if let Some(id) = ids.iter().find(|id| !seen.insert(**id)) {
        return Step::Wait(Waiting::Twice {
            id: *id,
            addresses: addresses_of(*id).collect(),
        });
    }
    match seen.first() {
        _ if !seen.contains(&me.id) => Step::Wait(Waiting::NotListed),
        Some(first) if *first != me.id => Step::Wait(Waiting::Founder {
            address: address_of(*first),
        }),
        _ => Step::Found(ids),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: [&str; 3] = ["10.0.0.1:9614", "10.0.0.2:9614", "10.0.0.3:9614"];

    fn node(id: u64) -> Introduction {
        Introduction {
            id: NodeId(id),
            charter: Charter::new("prod", LISTED),
            belongs: false,
        }
    }

    fn of_cluster(id: u64, name: &str) -> Introduction {
        Introduction {
            charter: Charter::new(name, ["elsewhere:9614"]),
            belongs: true,
            ..node(id)
        }
    }

    fn step(me: u64, answers: [Option<Introduction>; 3]) -> Step {
        next_step(&node(me), &answers)
    }

    #[test]
    fn of_nodes_that_agree_the_one_with_the_lowest_id_begins() {
        let all = [30, 10, 20].map(|id| Some(node(id)));

        let ids = [30, 10, 20].map(NodeId).to_vec();
        assert_eq!(step(10, all.clone()), Step::Found(ids));
        let founder = Step::Wait(Waiting::Founder {
            address: LISTED[1].into(),
        });
        assert_eq!(step(20, all.clone()), founder);
        assert_eq!(step(30, all), founder);
    }

    #[test]
    fn who_was_taken_in_halfway_asks_again_and_never_begins() {
        let halfway = Introduction {
            belongs: true,
            ..node(10)
        };
        let alone = [Some(halfway.clone()), Some(node(20)), Some(node(30))];
        let member = [Some(halfway.clone()), None, Some(of_cluster(30, "prod"))];

        let waits = next_step(&halfway, &alone);
        assert!(
            matches!(waits, Step::Wait(Waiting::Silent { .. })),
            "{waits:?}"
        );
        assert_eq!(next_step(&halfway, &member), Step::Join(NodeId(30)));
    }

    #[test]
    fn nobody_begins_while_one_is_silent() {
        let answers = [Some(node(10)), None, Some(node(20))];

        let addresses = vec![LISTED[1].into()];
        assert_eq!(step(10, answers), Step::Wait(Waiting::Silent { addresses }));
    }

    #[test]
    fn an_empty_node_joins_whoever_belongs_to_a_cluster_of_its_name_whatever_its_list() {
        let answers = [Some(node(10)), None, Some(of_cluster(20, "prod"))];

        assert_eq!(step(10, answers), Step::Join(NodeId(20)));
    }

    #[test]
    fn a_cluster_of_another_name_and_another_list_are_told_and_waited_for() {
        let mut longer = node(20);
        longer.charter = Charter::new("prod", LISTED.iter().chain(&["10.0.0.4:9614"]));
        for other in [of_cluster(20, "test"), longer] {
            let answers = [Some(node(10)), Some(other.clone()), Some(node(30))];

            let differs = Waiting::Differs {
                address: LISTED[1].into(),
                charter: other.charter,
            };
            assert!(
                differs.to_string().contains("the node at 10.0.0.2:9614"),
                "{differs}"
            );
            assert_eq!(step(10, answers), Step::Wait(differs));
        }
    }

    #[test]
    fn the_sequence_of_a_list_does_not_matter() {
        let turned = LISTED.iter().rev();

        assert_eq!(Charter::new("prod", turned), Charter::new("prod", LISTED));
    }

    #[test]
    fn a_copied_directory_and_a_node_that_is_not_listed_begin_nothing() {
        let copied = [Some(node(10)), Some(node(10)), Some(node(30))];
        let strangers = [20, 30, 40].map(|id| Some(node(id)));

        let twice = Step::Wait(Waiting::Twice {
            id: NodeId(10),
            addresses: vec![LISTED[0].into(), LISTED[1].into()],
        });
        assert_eq!(step(10, copied), twice);
        assert_eq!(step(10, strangers), Step::Wait(Waiting::NotListed));
    }
}
