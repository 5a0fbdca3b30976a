//! Who a session core is and who else there is.

use std::sync::Arc;

use crate::cluster::slots::{Slot, SlotCount, Table};
use crate::model::names::{CoreId, DataInfoId, Member, NodeId};

/// Where a session core is: among the cores of its node, and its node among others.
#[derive(Clone, Debug)]
pub struct Place {
    /// This core.
    pub me: Member,
    /// The random number that this process drew at its start.
    pub incarnation: u64,
    /// Data cores of this node.
    pub cores: u16,
    slots: SlotCount,
    /// Nothing on a node that is alone: it owns every slot, and looks nothing up.
    table: Option<Arc<Table>>,
}

impl Place {
    /// On a node that owns every slot.
    pub fn alone(me: Member, incarnation: u64, cores: u16) -> Self {
        Self {
            me,
            incarnation,
            cores,
            slots: SlotCount::DEFAULT,
            table: None,
        }
    }

    /// The same core, where this table says who owns which slot.
    #[must_use]
    pub fn among(self, table: Arc<Table>) -> Self {
        Self {
            slots: table.count(),
            table: Some(table),
            ..self
        }
    }

    /// A newer table is known.
    pub(super) fn follow(&mut self, table: Arc<Table>) {
        self.slots = table.count();
        self.table = Some(table);
    }

    /// Who owns which slot, unless the node is alone.
    pub(super) fn table(&self) -> Option<&Arc<Table>> {
        self.table.as_ref()
    }

    /// The slot of a service.
    pub fn slot(&self, data_info_id: &DataInfoId) -> Slot {
        self.slots.slot_of(data_info_id.ring_hash())
    }

    /// The core of this node that has everything about a service: as its home, and as its owner if this node is that.
    pub fn home(&self, data_info_id: &DataInfoId) -> CoreId {
        self.home_at(data_info_id.ring_hash())
    }

    /// The same of services with this ring hash.
    pub fn home_at(&self, ring_hash: u64) -> CoreId {
        self.slots.slot_of(ring_hash).core(self.cores)
    }

    /// The node that owns a service. It knows by itself which of its cores that is.
    pub fn owner(&self, data_info_id: &DataInfoId) -> NodeId {
        match &self.table {
            None => self.me.node,
            Some(table) => table.row(self.slot(data_info_id)).owner,
        }
    }

    /// Which part of all slots other nodes own, from 0 to 1.
    pub(super) fn part_of_others(&self) -> f64 {
        let rows = || self.table.iter().flat_map(|table| table.rows());
        let of_others = rows().filter(|(_, row)| row.owner != self.me.node);
        of_others.count() as f64 / rows().count().max(1) as f64
    }

    /// Whether another node may own a service. Asked in every turn, so it looks at two nodes at most.
    pub fn has_other_nodes(&self) -> bool {
        let nodes = self.table.iter().flat_map(|table| table.nodes());
        nodes.map(|node| node.id).any(|id| id != self.me.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::assigner::found;
    use crate::cluster::slots::{Node, NodeState};

    fn node(id: u64) -> Node {
        Node {
            id: NodeId(id),
            incarnation: crate::model::names::Incarnation(id),
            roles: Roles {
                session: true,
                data: true,
                meta: false,
            },
            weight: 3,
            state: NodeState::Working,
            remembers: true,
        }
    }

    fn place(nodes: u64) -> Place {
        let nodes: Vec<_> = (1..=nodes).map(node).collect();
        let wanted = found(&nodes, SlotCount::new(16), 3);
        let table = Table::founded(nodes, Vec::new(), &wanted);
        let me = Member {
            node: NodeId(1),
            core: CoreId(0),
        };
        Place::alone(me, 7, 3).among(Arc::new(table))
    }

    fn services() -> impl Iterator<Item = DataInfoId> {
        (0..1_000).map(|number| DataInfoId::new(&format!("com.example.Service{number}"), "", ""))
    }

    #[test]
    fn a_node_that_is_alone_owns_everything() {
        let alone = Place::alone(Member::default(), 7, 2);

        assert!(!alone.has_other_nodes() && !place(1).has_other_nodes());
        assert!(services().all(|id| alone.owner(&id) == NodeId(0)));
    }

    #[test]
    fn the_table_says_who_owns_a_service_and_the_slot_where_its_home_is() {
        let place = place(3);
        let owners: std::collections::BTreeSet<_> = services().map(|id| place.owner(&id)).collect();

        assert!(place.has_other_nodes());
        assert_eq!(owners.len(), 3);
        for id in services() {
            assert_eq!(place.slot(&id).0, (id.ring_hash() >> 60) as u16);
            assert_eq!(place.home(&id), place.slot(&id).core(3));
        }
    }

    #[test]
    fn cores_share_the_services_about_evenly() {
        let alone = Place::alone(Member::default(), 7, 2);

        let on_first = services().filter(|id| alone.home(id) == CoreId(0)).count();

        assert!((430..570).contains(&on_first), "{on_first}");
    }
}
