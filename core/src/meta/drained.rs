//! Drained nodes, stored in the admin settings. A drained node that restarts gets no slots until an
//! operator enables it again.

use crate::cluster::slots::{Change, NodeState, Table};
use crate::model::names::{DataInfoId, NodeId};

use super::MetaState;

/// The group under which drained nodes are stored in the admin settings.
const STORED: &str = "DRAINED_NODE";

/// Returns the id under which a node's drained mark is stored.
pub fn id(node: NodeId) -> DataInfoId {
    DataInfoId::new(&format!("{:016x}", node.0), "", STORED)
}

/// Returns whether operators have drained a node.
pub fn is_drained(operators: &MetaState, node: NodeId) -> bool {
    let stored = operators.provided(&id(node));
    stored.is_some_and(|stored| stored.value.is_some())
}

/// Returns the changes that mark rejoined drained nodes as leaving. The leader proposes them before
/// any other plan.
pub fn returned(operators: &MetaState, table: &Table) -> Vec<Change> {
    let nodes = table.nodes().iter();
    let takes_part = nodes.filter(|node| node.roles.data && node.state != NodeState::Leaving);
    takes_part
        .filter(|node| is_drained(operators, node.id))
        .map(|node| Change::State {
            node: node.id,
            state: NodeState::Leaving,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{Node, SlotCount, assigner};
    use crate::meta::MetaCommand;
    use crate::model::names::Incarnation;

    #[test]
    fn a_drained_node_that_is_back_is_told_once_to_keep_nothing() {
        let nodes = [1, 2].map(|id| Node {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: false,
        });
        let wanted = assigner::found(&nodes, SlotCount::new(8), 2);
        let mut table = Table::founded(nodes.into(), Vec::new(), &wanted);
        let mut operators = MetaState::default();
        assert_eq!(returned(&operators, &table), []);

        let drained = MetaCommand::Put {
            data_info_id: id(NodeId(2)),
            version: 1,
            value: "true".into(),
        };
        operators.apply(drained).expect("there is room");

        let changes = returned(&operators, &table);
        let [leaves] = &changes[..] else {
            panic!("{changes:?}")
        };
        let epoch = table.epoch().next();
        assert!(table.apply(leaves, epoch));
        assert_eq!(returned(&operators, &table), []);
    }
}
