//! The identity of a session core, and the mapping of services to the cores of its node.

use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeCore};

/// Identifies a session core within its node and the cluster.
#[derive(Clone, Debug)]
pub struct SessionIdentity {
    pub me: NodeCore,
    /// The random number that identifies this run of the process.
    pub incarnation: u64,
    /// The number of data cores of this node.
    pub cores: u16,
    slots: SlotCount,
}

impl SessionIdentity {
    /// Creates an identity with the default slot count, which holds until the session joins a
    /// cluster.
    pub fn new(me: NodeCore, incarnation: u64, cores: u16) -> Self {
        Self { me, incarnation, cores, slots: SlotCount::DEFAULT }
    }

    /// Adopts the slot count of the cluster, which decides the home core of every service.
    pub(super) fn set_slot_count(&mut self, slots: SlotCount) {
        self.slots = slots;
    }

    pub(super) fn slot_count(&self) -> SlotCount {
        self.slots
    }

    /// The slot of a service.
    pub fn slot(&self, data_info_id: &DataInfoId) -> Slot {
        self.slots.slot_of(data_info_id.ring_hash())
    }

    /// The core of this node that holds a service: as its home, and as its owner if this node owns
    /// it.
    pub fn home(&self, data_info_id: &DataInfoId) -> CoreId {
        self.home_of_hash(data_info_id.ring_hash())
    }

    /// The home core of the services with this ring hash.
    pub fn home_of_hash(&self, ring_hash: u64) -> CoreId {
        self.slots.slot_of(ring_hash).core(self.cores)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services() -> impl Iterator<Item = DataInfoId> {
        (0..1_000).map(|number| DataInfoId::new(&format!("com.example.Service{number}"), "", ""))
    }

    #[test]
    fn the_slot_of_a_service_decides_its_home_core() {
        let mut identity = SessionIdentity::new(NodeCore::default(), 7, 3);
        identity.set_slot_count(SlotCount::new(16));

        for id in services() {
            assert_eq!(identity.slot(&id).0, (id.ring_hash() >> 60) as u16);
            assert_eq!(identity.home(&id), identity.slot(&id).core(3));
        }
    }

    #[test]
    fn cores_share_the_services_about_evenly() {
        let identity = SessionIdentity::new(NodeCore::default(), 7, 2);

        let on_first = services().filter(|id| identity.home(id) == CoreId(0)).count();

        assert!((430..570).contains(&on_first), "{on_first}");
    }
}
