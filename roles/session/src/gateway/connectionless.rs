//! Virtual connections for clients that hold no connection of their own.
//!
//! The session ties registrations to connections, so each such client gets one for as long as its
//! front end keeps it alive. They count against the node's connection limits, and against a limit
//! per address.

use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;

use rollcall_io::executor::rt;
use rollcall_io::net::{ConnectionPermit, SocketEndedBy};

use super::Gateway;
use super::connection::{Endpoints, GatewayConnection};

impl Gateway {
    /// Opens a virtual connection that lasts until it is cut.
    pub(crate) fn open_connectionless(
        self: &Rc<Self>,
        endpoints: Endpoints,
    ) -> Result<Rc<GatewayConnection>, String> {
        self.open_connectionless_with(endpoints, async |connection: &Rc<GatewayConnection>| {
            let Err(ended_by) = connection
                .outbox
                .unless_closed(pending::<Infallible>())
                .await;
            ended_by
        })
    }

    /// Opens a virtual connection that ends when `serve` returns. `serve` must return once the
    /// connection is cut.
    pub(crate) fn open_connectionless_with(
        self: &Rc<Self>,
        endpoints: Endpoints,
        serve: impl AsyncFnOnce(&Rc<GatewayConnection>) -> SocketEndedBy + 'static,
    ) -> Result<Rc<GatewayConnection>, String> {
        let Endpoints { peer, local } = endpoints;
        let permit =
            ConnectionPermit::acquire(&self.admission, peer.ip()).map_err(|it| it.to_string())?;
        let of_address = self.admission.acquire_connectionless(peer.ip());
        let of_address = of_address.map_err(|it| it.to_string())?;
        let connection = self.opened(peer, local, None);
        connection.notices_close.set(false);
        let (gateway, client) = (Rc::clone(self), Rc::clone(&connection));
        rt::spawn(async move {
            let ended_by = serve(&client).await;
            client.outbox.close(ended_by);
            gateway.on_closed(&client, ended_by);
            drop((permit, of_address));
        });
        Ok(connection)
    }
}
