//! Virtual connections for clients that hold no connection of their own.
//!
//! The session ties registrations to connections, so each such client gets one for as long as its
//! front end keeps it alive. They count against the node's connection limits, and against a limit
//! per address.

use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::net::{EndedBy, Place};

use super::Gateway;
use super::connection::{Connection, Endpoints};

impl Gateway {
    /// Opens a virtual connection that lasts until it is cut.
    pub(crate) fn visit(self: &Rc<Self>, ends: Endpoints) -> Result<Rc<Connection>, String> {
        self.visit_with(ends, async |connection: &Rc<Connection>| {
            let Err(ended_by) = connection.line.unless_cut(pending::<Infallible>()).await;
            ended_by
        })
    }

    /// Opens a virtual connection that ends when `serve` returns. `serve` must return once the
    /// connection is cut.
    pub(crate) fn visit_with(
        self: &Rc<Self>,
        ends: Endpoints,
        serve: impl AsyncFnOnce(&Rc<Connection>) -> EndedBy + 'static,
    ) -> Result<Rc<Connection>, String> {
        let Endpoints { peer, local } = ends;
        let place = Place::take(&self.admission, peer.ip()).map_err(|it| it.to_string())?;
        {
            let mut visitors = self.visitors.borrow_mut();
            let of_address = visitors.entry(peer.ip()).or_default();
            if *of_address >= limits::NACOS_VISITORS_PER_ADDRESS_MAX {
                return Err(format!(
                    "too many HTTP clients from {}: limit is {of_address}",
                    peer.ip()
                ));
            }
            *of_address += 1;
        }
        let connection = self.opened(peer, local, Rc::default());
        let (gateway, visitor) = (Rc::clone(self), Rc::clone(&connection));
        rt::spawn(async move {
            let ended_by = serve(&visitor).await;
            visitor.line.cut(ended_by);
            gateway.closed(&visitor, ended_by);
            gateway.forget(peer.ip());
            drop(place);
        });
        Ok(connection)
    }

    fn forget(&self, address: IpAddr) {
        let mut visitors = self.visitors.borrow_mut();
        if let Entry::Occupied(mut of_address) = visitors.entry(address) {
            *of_address.get_mut() -= 1;
            if *of_address.get() == 0 {
                of_address.remove();
            }
        }
    }
}
