//! What a data core and those of other nodes say to each other about slots.
//!
//! What comes lands at one core and takes one hop to the core that has its slot; what leaves goes over the links of the core that says it.

use std::sync::Arc;

use rollcall_core::cluster::slots::Slot;
use rollcall_core::model::names::{CoreId, Incarnation};
use rollcall_io::executor::Ringer;
use rollcall_io::links::{Arrival, Direction, Local, Parcels};
use rollcall_io::mesh::Place;

use crate::runtime::messages::{Message, Neighbours, ToControl};

use super::{Driver, place};

/// A core's links to other nodes.
pub(crate) struct Links {
    local: Arc<Local>,
    ringer: Ringer,
    /// From the first table on: what came before would be about nothing.
    parcels: Option<Parcels>,
}

impl Links {
    /// Those of a core that is rung by this, on a node that is this to others.
    pub(crate) fn new(local: Arc<Local>, ringer: Ringer) -> Self {
        Self {
            local,
            ringer,
            parcels: None,
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.parcels.as_ref().is_none_or(Parcels::is_quiet)
    }
}

impl Driver {
    /// This is who has which slot from here on, and where the others are reached.
    pub(super) fn follow(&mut self, neighbours: &Neighbours) {
        let incarnation = Incarnation(neighbours.incarnation);
        self.roles.engine.observer.labels = Arc::clone(&neighbours.labels);
        self.roles
            .engine
            .install_table(incarnation, &neighbours.table);
        let Some(links) = &mut self.transport.links else {
            return;
        };
        let cores =
            u16::try_from(self.transport.mesh.cores()).expect("cores are numbered in 16 bits");
        if links.parcels.is_none() {
            match Parcels::start(&links.local, self.core, cores, links.ringer.clone()) {
                Ok(parcels) => links.parcels = Some(parcels),
                Err(error) => {
                    let core = self.core.0;
                    tracing::error!(target: "rollcall::driver::neighbours", core, %error, "cannot start peer links; retrying with the next slot table");
                    return;
                }
            }
        }
        if let Some(parcels) = &mut links.parcels {
            parcels.keep(neighbours.others.iter().cloned());
        }
    }

    /// Takes up what other nodes say, unless other cores do not keep up.
    pub(super) fn poll_peers(&mut self) -> bool {
        let parcels = self
            .transport
            .links
            .as_mut()
            .and_then(|it| it.parcels.as_mut());
        let Some(parcels) = parcels.filter(|it| !it.is_quiet()) else {
            return false;
        };
        if !self.transport.mesh.has_room() {
            return false;
        }
        for arrival in parcels.take() {
            match arrival {
                // Only what this core says goes out over its links.
                Arrival::Linked(node, Direction::Out) => self.roles.engine.on_linked(node),
                Arrival::Linked(node, Direction::In) => {
                    for index in 0..self.transport.mesh.cores() {
                        self.transport
                            .mesh
                            .send(place(index), Message::Linked(node));
                    }
                }
                Arrival::Parcel(node, parcel) => {
                    let core = self.core_of(parcel.slot);
                    if core == self.core && self.transport.mesh.cores() == 1 {
                        self.roles.engine.on_peer_message(node, parcel);
                    } else {
                        // Also to this core, for which a word on a new link may be on its way.
                        let message = Message::FromNode(node, parcel);
                        self.transport.mesh.send(Place::Core(core), message);
                    }
                }
            }
        }
        true
    }

    /// Sends what this core says to other nodes, and has meta told what it reports.
    pub(super) fn send_to_peers(&mut self) {
        let output = &mut self.roles.engine.output;
        if !output.owner_reports.is_empty() {
            for report in output.owner_reports.drain(..) {
                let report = Message::ToControl(ToControl::Owner(report));
                self.transport.mesh.send(Place::Control, report);
            }
        }
        if output.peers.is_empty() {
            return;
        }
        let links = self
            .transport
            .links
            .as_mut()
            .and_then(|links| links.parcels.as_mut());
        match links {
            Some(links) => {
                for (node, parcel) in output.peers.drain(..) {
                    links.tell(node, parcel);
                }
            }
            // They hear of a link before anything else.
            None => output.peers.clear(),
        }
    }

    fn core_of(&self, slot: Slot) -> CoreId {
        let cores =
            u16::try_from(self.transport.mesh.cores()).expect("cores are numbered in 16 bits");
        slot.core(cores)
    }
}
