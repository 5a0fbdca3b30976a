//! Drained nodes, stored in the admin settings. A drained node that restarts gets no slots until an
//! operator enables it again.

use crate::cluster::slots::{NodeState, SlotTable, TableChange};
use crate::model::names::{DataInfoId, NodeId};

use super::MetaState;

/// The group under which drained nodes are stored in the admin settings.
const STORE_GROUP: &str = "DRAINED_NODE";

/// Returns the id under which a node's drained mark is stored.
pub fn id(node: NodeId) -> DataInfoId {
    DataInfoId::new(&format!("{:016x}", node.0), "", STORE_GROUP)
}

/// Returns whether operators have drained a node.
pub fn is_drained(settings: &MetaState, node: NodeId) -> bool {
    let stored = settings.provided(&id(node));
    stored.is_some_and(|stored| stored.value.is_some())
}

/// Returns the changes that mark rejoined drained nodes as leaving. The leader proposes them before
/// any other plan.
pub fn redrain_changes(settings: &MetaState, table: &SlotTable) -> Vec<TableChange> {
    let nodes = table.nodes().iter();
    let active = nodes.filter(|node| node.roles.data && node.state != NodeState::Leaving);
    active
        .filter(|node| is_drained(settings, node.id))
        .map(|node| TableChange::State {
            node: node.id,
            state: NodeState::Leaving,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{SlotCount, SlotTableNode, assigner};
    use crate::meta::MetaCommand;
    use crate::model::names::Incarnation;

    #[test]
    fn a_drained_node_that_rejoins_is_marked_leaving_once() {
        let nodes = [1, 2].map(|id| SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: false,
        });
        let targets = assigner::assign_initial(&nodes, SlotCount::new(8), 2);
        let mut table = SlotTable::from_targets(nodes.into(), Vec::new(), &targets);
        let mut settings = MetaState::default();
        assert_eq!(redrain_changes(&settings, &table), []);

        let drained = MetaCommand::Put {
            data_info_id: id(NodeId(2)),
            version: 1,
            value: "true".into(),
        };
        settings.apply(drained).expect("there is room");

        let changes = redrain_changes(&settings, &table);
        let [leaves] = &changes[..] else {
            panic!("{changes:?}")
        };
        let version = table.version().next();
        assert!(table.apply(leaves, version));
        assert_eq!(redrain_changes(&settings, &table), []);
    }
}
