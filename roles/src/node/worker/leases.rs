//! Carries a core's lease messages, and keeps its view of the nodes that can hold leases current.

use rollcall_base::messages::{ClusterTopology, MeshMessage};
use rollcall_core::gateway::homes::{HomeCandidate, Homes};
use rollcall_core::gateway::leases::LeaseEvent;
use rollcall_core::model::names::NodeId;
use rollcall_io::mesh::MeshAddress;
use rollcall_session::gateway::LeaseRoute;

use super::Worker;

impl Worker {
    /// Sends the gateway's lease messages over the mesh and this core's links.
    pub(super) fn send_lease_messages(&mut self) {
        let gateway = &self.frontends.apis.gateway;
        let links = self.transport.links.as_ref();
        let channels = links.and_then(|links| links.channels.as_ref());
        for (route, message) in gateway.take_lease_messages() {
            match route {
                LeaseRoute::Core(core) => {
                    let message = MeshMessage::Lease(message);
                    self.transport.mesh.send(MeshAddress::Core(core), message);
                }
                LeaseRoute::Node(node) => {
                    if !channels.is_some_and(|it| it.send_lease(node, &message)) {
                        gateway.on_lease_event(LeaseEvent::Unsent(message));
                    }
                }
            }
        }
    }

    pub(super) fn set_lease_nodes(&mut self, topology: &ClusterTopology) {
        if let Some(links) = &mut self.transport.links {
            let sessions = topology.table.sessions().iter();
            let sessions = sessions.map(|session| HomeCandidate {
                node: session.node,
                incarnation: session.incarnation,
                is_stopping: topology.stopping.contains(&session.node),
                ..HomeCandidate::default()
            });
            links.sessions = sessions.collect();
        }
        self.update_homes();
    }

    pub(super) fn set_unreachable_for_leases(&mut self, nodes: &[NodeId]) {
        if let Some(links) = &mut self.transport.links {
            links.unreachable = nodes.to_vec();
        }
        self.update_homes();
    }

    /// Gives the lease machine the session nodes, with what the links show of them.
    pub(super) fn update_homes(&self) {
        let nodes = self.transport.links.iter().flat_map(|links| {
            links.sessions.iter().map(move |session| HomeCandidate {
                is_unreachable: links.unreachable.contains(&session.node),
                ..*session
            })
        });
        let cores = u16::try_from(self.transport.mesh.cores()).expect("core numbers fit in u16");
        let homes = Homes::new(self.handler.engine.me(), cores, nodes.collect());
        let gateway = &self.frontends.apis.gateway;
        gateway.on_lease_event(LeaseEvent::Homes(homes));
    }
}
