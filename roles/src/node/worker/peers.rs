//! Exchanges slot messages between a data core and the cores of other nodes.
//!
//! An incoming message arrives on one core and takes one hop to the core that has its slot. An
//! outgoing message uses the links of the sending core.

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
    /// Started with the first slot table, because earlier messages could not be handled.
    parcels: Option<Parcels>,
}

impl Links {
    /// `wake_handle` wakes the core when a message arrives.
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
    /// Installs a slot table and keeps links to the listed peers.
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

    /// Handles the messages of other nodes, unless the channels to other cores are full.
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
                // An outgoing link carries only this core's messages.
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
                        // Messages for this core take the channel too, to stay behind a pending
                        // `Linked` notice.
                        let message = Message::FromNode(node, parcel);
                        self.transport.mesh.send(Place::Core(core), message);
                    }
                }
            }
        }
        true
    }

    /// Sends the owners' reports to the control executor, and the peer messages over the links.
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
            // A new link triggers a resync, which covers these messages.
            None => output.peers.clear(),
        }
    }

    fn core_of(&self, slot: Slot) -> CoreId {
        let cores =
            u16::try_from(self.transport.mesh.cores()).expect("cores are numbered in 16 bits");
        slot.core(cores)
    }
}
