//! The voting members of the Raft group, as any node can report them.

use rollcall_protocol::model::names::NodeId;
use serde::{Deserialize, Serialize};

use crate::faults;
use crate::node::{AdminNode, ClusterFacts};
use crate::peer_query::OperatorQuery;
use crate::queries::peers::{ask, peer_queries};

peer_queries! {
    Voters -> json(Vec<Voter>) = Operator(OperatorQuery::Voters);
}

/// A voting member of the Raft group. It may be down.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Voter {
    pub(super) id: NodeId,
    /// Its peer address.
    pub(super) address: String,
}

/// The voters, if this node has the meta role.
pub(super) fn of_this_node(cluster: &ClusterFacts) -> Option<Vec<Voter>> {
    let voters = cluster.health.as_ref()?.voters.iter().map(|&id| {
        let member = cluster.nodes.iter().find(|it| it.id == id);
        let address = member.map(|it| it.advertised.links.to_string());
        let address = address.unwrap_or_else(|| faults::voter_address(cluster, id));
        Voter { id, address }
    });
    Some(voters.collect())
}

/// The voters. A node without the meta role asks the leader, and without an answer it knows only
/// the voters that are running.
pub(super) async fn current(node: &dyn AdminNode, cluster: &ClusterFacts) -> Vec<Voter> {
    if let Some(voters) = of_this_node(cluster) {
        return voters;
    }
    if let Some(leader) = cluster.leader
        && let Ok(voters) = ask(node, leader, Voters).await
    {
        return voters;
    }
    let metas = cluster.nodes.iter().filter(|member| member.roles.meta);
    let voters =
        metas.map(|member| Voter { id: member.id, address: member.advertised.links.to_string() });
    voters.collect()
}
