//! Which nodes shed load, are at their connection limit, or are throttled. No data core is queried, so
//! an overloaded node can answer.

use std::collections::BTreeMap;

use rollcall_cluster::pressure::NodePressure;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

use crate::node::AdminNode;
use crate::peer_query::Survey;
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    PressureQuery -> json(NodePressure) = Console(Survey::Pressure);
}

/// The reports of this node and of the members that sent one.
#[derive(Default)]
pub struct ClusterPressure {
    /// Empty on a standalone node.
    pub by_node: BTreeMap<NodeId, NodePressure>,
    /// One sentence for each limit of each node.
    pub notices: Vec<Message>,
}

impl ClusterPressure {
    /// The queries are sent before the future is polled.
    pub fn gather(node: &dyn AdminNode) -> impl Future<Output = Self> {
        let others = ask_all(node, |_| true, PressureQuery);
        async move {
            let (mut all, own) = (Self::default(), node.facts().pressure);
            let listed = node
                .cluster()
                .and_then(|cluster| cluster.nodes.into_iter().find(|it| it.id == cluster.node));
            if listed.is_none() {
                all.add_notices(super::this_node(), own);
            }
            let reports = listed.map(|it| (it, Ok(own))).into_iter().chain(others.await);
            for (member, report) in reports {
                if let Ok(report) = report {
                    all.by_node.insert(member.id, report);
                    all.add_notices(message!("node", "node {name}", name = member.label()), report);
                }
            }
            all
        }
    }

    fn add_notices(&mut self, subject: Message, report: NodePressure) {
        self.notices.extend(
            report
                .phrases()
                .iter()
                .map(|phrase| message!("pressure", "{subject} {phrase}", subject, phrase)),
        );
    }
}
