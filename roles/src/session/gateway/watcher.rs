//! A subscriber within the process. It receives lists as JSON, without a socket.

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::session::request::Request;
use rollcall_io::net::EndedBy;

use super::Gateway;
use super::connection::{Connection, Endpoints};
use super::list::Lists;

/// Subscribes to any number of services over one virtual connection, which ends on drop.
pub(crate) struct Follower {
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
}

impl Follower {
    /// Creates a watcher that the admin API lists under `address`.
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

    /// Subscribes to a service, or unsubscribes if `registers` is false.
    pub(crate) fn follow(&self, service: &DataInfoId, id: &RegisterId, registers: bool) {
        let declared = self.gateway.declared(&self.connection, service, id.clone());
        let request = Request::Plain {
            declared,
            registers,
        };
        // The response is not needed: callers have their own timeout for a list that never comes.
        drop(self.gateway.ask(&self.connection, request));
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.connection.line.cut(EndedBy::Peer);
    }
}
