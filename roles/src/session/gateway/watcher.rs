//! Whoever on this core reads services as plain JSON: lists are handed to it, and nothing goes over a wire for that.

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::session::request::Request;
use rollcall_io::net::EndedBy;

use super::Gateway;
use super::connection::{Connection, Endpoints};
use super::list::Lists;

/// Somebody who follows any number of services.
pub(crate) struct Follower {
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
}

impl Follower {
    /// One of this core, that is known to operators by an address.
    pub(crate) fn new(
        gateway: &Rc<Gateway>,
        address: SocketAddr,
        lists: Rc<dyn Lists>,
    ) -> Result<Self, String> {
        let connection = gateway.visit(Endpoints::both(address))?;
        connection.reader.replace(Some(lists));
        Ok(Self {
            gateway: Rc::clone(gateway),
            connection,
        })
    }

    /// Begins to follow a service, or ends that.
    pub(crate) fn follow(&self, service: &DataInfoId, id: &RegisterId, registers: bool) {
        let declared = self.gateway.declared(&self.connection, service, id.clone());
        let request = Request::Plain {
            declared,
            registers,
        };
        // Whoever waits for a list that never comes has a bound of its own.
        drop(self.gateway.ask(&self.connection, request));
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.connection.line.cut(EndedBy::Peer);
    }
}
