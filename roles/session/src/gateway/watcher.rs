//! A subscriber within the process. It receives lists as JSON, without a socket.

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::gateway::{Grant, ListFormat};
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_io::net::SocketEndedBy;

use super::Gateway;
use super::connection::{Endpoints, GatewayConnection};
use super::list::ListSink;

/// Subscribes to any number of services over one virtual connection, which ends on drop.
pub(crate) struct ListWatcher {
    gateway: Rc<Gateway>,
    connection: Rc<GatewayConnection>,
}

impl ListWatcher {
    /// Creates a watcher that the admin API lists under `address`.
    pub(crate) fn new(
        gateway: &Rc<Gateway>,
        address: SocketAddr,
        sink: Rc<dyn ListSink>,
    ) -> Result<Self, String> {
        let connection = gateway.open_connectionless(Endpoints::both(address))?;
        connection.list_sink.replace(Some(sink));
        Ok(Self {
            gateway: Rc::clone(gateway),
            connection,
        })
    }

    /// Subscribes to a service. If a change of the keys ends the grant, the whole watcher closes.
    pub(crate) fn subscribe(&self, grant: &Grant, id: &RegisterId) {
        // The response is not needed: callers have their own timeout for a list that never comes.
        let format = ListFormat::Json;
        drop(self.gateway.subscribe(&self.connection, grant, id, format));
    }

    /// Ends a subscription.
    pub(crate) fn unsubscribe(&self, service: &DataInfoId, id: &RegisterId) {
        drop(self.gateway.unsubscribe(&self.connection, service, id));
    }
}

impl Drop for ListWatcher {
    fn drop(&mut self) {
        self.connection.outbox.close(SocketEndedBy::Peer);
    }
}
