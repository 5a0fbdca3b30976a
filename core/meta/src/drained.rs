//! Drained nodes, stored in the admin settings. A drained node that restarts gets no slots until an
//! operator enables it again. A node that is leaving without such a mark is in an orderly stop.

use rollcall_cluster::slots::{NodeState, SlotTable, TableChange};
use rollcall_protocol::model::names::{DataInfoId, NodeId};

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

/// Returns the nodes that are in an orderly stop.
pub fn stopping_nodes(settings: &MetaState, table: &SlotTable) -> impl Iterator<Item = NodeId> {
    let nodes = table.nodes().iter();
    let leaving = nodes.filter(|node| node.state == NodeState::Leaving);
    leaving.map(|node| node.id).filter(|&node| !is_drained(settings, node))
}

/// Returns whether a node owns or is handing over a slot, and another node can take it.
pub fn has_slots_to_hand_over(table: &SlotTable, node: NodeId) -> bool {
    let mut others = table.nodes().iter().filter(|other| other.id != node);
    let mut rows = table.rows();
    others.any(|other| other.roles.data && other.state != NodeState::Leaving)
        && rows.any(|(_, row)| row.owner == node || row.handoff_from == Some(node))
}

/// Returns the changes that mark rejoined drained nodes as leaving. The leader proposes them before
/// any other plan.
pub fn redrain_changes(settings: &MetaState, table: &SlotTable) -> Vec<TableChange> {
    let nodes = table.nodes().iter();
    let active = nodes.filter(|node| node.roles.data && node.state != NodeState::Leaving);
    active
        .filter(|node| is_drained(settings, node.id))
        .map(|node| TableChange::State { node: node.id, state: NodeState::Leaving })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use rollcall_cluster::link::Roles;
    use rollcall_cluster::slots::{SlotCount, SlotTableNode, assigner};
    use rollcall_protocol::model::names::Incarnation;

    fn table_of_two() -> SlotTable {
        let nodes = [1, 2].map(|id| SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: false,
        });
        let targets = assigner::assign_initial(&nodes, SlotCount::new(8), 2);
        SlotTable::from_targets(nodes.into(), Vec::new(), &targets)
    }

    #[test]
    fn a_stopping_node_hands_over_slots_only_while_another_can_take_them() {
        let (mut table, settings) = (table_of_two(), MetaState::default());
        let stop = |table: &mut SlotTable, id| {
            let (node, state) = (NodeId(id), NodeState::Leaving);
            table.apply(&TableChange::State { node, state }, table.version().next());
        };

        stop(&mut table, 1);
        assert!(stopping_nodes(&settings, &table).eq([NodeId(1)]));
        assert!(has_slots_to_hand_over(&table, NodeId(1)));

        stop(&mut table, 2);
        assert!(!has_slots_to_hand_over(&table, NodeId(1)));
    }

    #[test]
    fn a_drained_node_that_rejoins_is_marked_leaving_once() {
        let mut table = table_of_two();
        let mut settings = MetaState::default();
        assert_eq!(redrain_changes(&settings, &table), []);

        let drained =
            MetaCommand::Put { data_info_id: id(NodeId(2)), version: 1, value: "true".into() };
        settings.apply(drained).expect("there is room");

        let changes = redrain_changes(&settings, &table);
        let [leaves] = &changes[..] else { panic!("{changes:?}") };
        let version = table.version().next();
        assert!(table.apply(leaves, version));
        assert_eq!(stopping_nodes(&settings, &table).count(), 0);
        assert_eq!(redrain_changes(&settings, &table), []);
    }
}
