//! The Nacos front end of one core: the gRPC and HTTP naming APIs.
//!
//! ```text
//! gRPC call ──► gateway ──► Session ──► Answer ──► gRPC response
//!                              └──────► Push ────► a waiting call, and the client stream
//! ```
//!
//! Clients that use HTTP hold no connection. The gateway gives each a virtual one, which ends when
//! its heartbeats or polls stop.

mod api;
mod beats;
mod calls;
mod home;
mod http;
pub(crate) mod persistent;
mod polls;
mod rights;
mod services;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::protocol::nacos::request::Said;
use rollcall_core::protocol::nacos::{Message, datagram, response, service_info, settings};
use rollcall_core::query::Introduction;
use rollcall_core::session::lane::Slice;
use rollcall_core::session::pushes::BarePush;
use rollcall_core::stats::Stats;
use rollcall_io::clock::Clock;
use rollcall_io::grpc::{self, Line, Server};
use rollcall_io::http::Http2;
use rollcall_io::net::{EndedBy, Reason, Settings, TransportKind};
use rollcall_io::tls::Shown;

use crate::runtime::messages::Neighbours;
use crate::session::gateway::{Connection, Gateway, Heard};
use beats::Providers;
use persistent::Kept;
use polls::Askers;

pub(crate) use http::error_response;

/// The Nacos clients of one core.
pub(crate) struct Nacos {
    gateway: Rc<Gateway>,
    /// The client addresses whose requests are logged.
    traced: Arc<[IpAddr]>,
    /// The other nodes, in cluster mode.
    neighbours: RefCell<Option<Arc<Neighbours>>>,
    server: RefCell<Option<Server<Self>>>,
    providers: Providers,
    askers: Askers,
    kept: Kept,
    /// The stored service settings, by service.
    settings: RefCell<BTreeMap<DataInfoId, settings::Settings>>,
    /// Services whose lists must be pushed again because their settings changed.
    renewed: RefCell<Vec<DataInfoId>>,
}

impl Nacos {
    pub(crate) fn new(gateway: Rc<Gateway>, traced: Arc<[IpAddr]>) -> Self {
        Self {
            gateway,
            traced,
            neighbours: RefCell::default(),
            server: RefCell::default(),
            providers: Providers::default(),
            askers: Askers::default(),
            kept: Kept::default(),
            settings: RefCell::default(),
            renewed: RefCell::default(),
        }
    }

    /// Starts the gRPC server.
    pub(crate) fn serve_grpc(
        self: &Rc<Self>,
        listeners: Vec<TcpListener>,
        transport: TransportKind,
        settings: Settings,
    ) -> std::io::Result<()> {
        let Gateway {
            core,
            ringer,
            admission,
            ..
        } = &*self.gateway;
        let server = Server::new(
            *core,
            listeners,
            transport,
            settings,
            ringer,
            Arc::clone(admission),
            Rc::clone(self),
        )?;
        self.server.replace(Some(server));
        Ok(())
    }

    /// Serves gRPC on a connection that arrived on the HTTP port.
    pub(crate) fn take_over(&self, connection: Http2) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.take_over(connection);
        }
    }

    /// Reads from the gRPC connections. Returns false if there was no input.
    pub(crate) fn hear_calls(&self, now: Now) -> bool {
        let mut server = self.server.borrow_mut();
        server.as_mut().is_some_and(|server| server.poll(now))
    }

    /// Writes the pending output of the gRPC connections.
    pub(crate) fn flush(&self) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.flush();
        }
    }

    /// Adds the traffic of the gRPC connections to `stats`.
    pub(crate) fn tell_traffic(&self, stats: &mut Stats) {
        if let Some(server) = &*self.server.borrow() {
            server.tell_traffic(stats);
        }
    }

    /// Asks a client to reconnect to `host:port`. A client that ignores this is disconnected
    /// shortly afterwards.
    pub(crate) fn redirect(&self, id: ConnectId, to: &str) {
        let (Some(connection), Some((host, port))) = (self.gateway.find(id), to.rsplit_once(':'))
        else {
            return self.gateway.close(id, EndedBy::Us(Reason::Drain));
        };
        let leaves_by = Clock::monotonic() + limits::NACOS_PROBE_MAX;
        connection.leaves_by.set(Some(leaves_by));
        connection.line.say(response::reset(host, port), None);
    }

    /// Sets the peer nodes. Returns true if the home nodes of connectionless clients may have
    /// changed.
    pub(crate) fn be_among(&self, neighbours: Arc<Neighbours>) -> bool {
        let table = Arc::clone(&neighbours.table);
        let former = self.neighbours.replace(Some(neighbours));
        former.is_none_or(|former| former.table.sessions() != table.sessions())
    }

    /// Returns whether the gRPC server lets the core sleep. If it does, any further input wakes the
    /// core.
    pub(crate) fn prepare_sleep(&self, now: Now, deadline: Option<Instant>) -> bool {
        let mut server = self.server.borrow_mut();
        server
            .as_mut()
            .is_none_or(|server| server.prepare_sleep(now, deadline))
    }

    /// Closes the gRPC listeners and leaves the persistent instances to other nodes.
    pub(crate) fn stop_accepting(&self) {
        self.let_go();
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.stop_accepting();
        }
    }

    /// Completes the calls that wait for this list. Also sends it to the client, unless all of them
    /// were one-time queries.
    pub(crate) fn push(&self, connection: &Rc<Connection>, number: u32, push: BarePush) {
        let service = match push.key.slice {
            Slice::Instances(_) => push.body,
            // A client that may not subscribe receives an empty list in the Nacos format.
            _ => service_info::encode_empty(&push.key.data_info_id, push.version).into(),
        };
        if connection.give(&push.register_ids, &service) {
            return self.gateway.settle(connection, number);
        }
        let Some(datagrams) = connection.datagrams.borrow().clone() else {
            let message = response::notify(number, service);
            return connection.line.say(message, Some(number));
        };
        let message = datagram::tell(number, &service_info::alone(&service));
        if message.is_some_and(|message| datagrams.send(&message).is_ok()) {
            self.gateway.note(connection, Heard::Sent(number));
        } else {
            // The client polls again soon.
            self.gateway.settle(connection, number);
        }
    }

    /// Checks gRPC timeouts, expires heartbeats and polls, and starts the health checks that are
    /// due.
    pub(crate) fn sweep(self: &Rc<Self>, now: Instant) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.look(now);
        }
        self.look_at_providers(now);
        self.look_at_askers(now);
        self.look_at_kept(now);
    }

    /// Restarts the gRPC server's timers after a stall of this core.
    pub(crate) fn stood_still(&self, now: Now) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.stood_still(now);
        }
    }
}

impl grpc::Service for Nacos {
    type Connection = Connection;

    fn opened(&self, peer: SocketAddr, local: SocketAddr, line: Rc<Line>) -> Rc<Connection> {
        self.gateway.opened(peer, local, line)
    }

    fn introduced(&self, connection: &Connection, shown: &Shown) {
        connection.who.replace(Some(shown.name.clone()));
    }

    async fn answer(self: Rc<Self>, connection: Rc<Connection>, message: Bytes) -> Message {
        connection.be_heard(Clock::monotonic());
        self.call(&connection, &message).await
    }

    fn heard(&self, connection: &Connection, message: &[u8]) {
        connection.be_heard(Clock::monotonic());
        let said = Said::of(message);
        match said {
            Ok(Said::Setup {
                app,
                client_version,
                labels,
                asks_abilities,
            }) => {
                let mut names = self.gateway.names.borrow_mut();
                let labels = labels.iter();
                let labels = labels.map(|(name, value)| (names.intern(name), names.intern(value)));
                let told = Introduction {
                    labels: labels.collect(),
                    client_version: Some(names.intern(&client_version)),
                    connection: Some(connection.name.as_str().into()),
                };
                connection.told.replace(told);
                connection.app.replace(names.intern(&app));
                if asks_abilities {
                    connection.line.say(response::abilities(), None);
                }
                match self.gateway.admission.place_of_app(&app) {
                    Ok(place) => drop(connection.place.replace(Some(place))),
                    Err(reason) => {
                        tracing::warn!(target: "rollcall::nacos", peer = %connection.peer, %reason, "gRPC connection refused");
                        connection.line.cut(EndedBy::Us(Reason::Limit));
                    }
                }
            }
            Ok(Said::Answer {
                request_id,
                is_taken,
            }) => {
                if let (Ok(number), Some(connection)) =
                    (request_id.parse(), self.gateway.find(connection.id))
                {
                    self.gateway
                        .note(&connection, Heard::Acknowledged { number, is_taken });
                }
            }
            Err(error) => {
                let connection = connection.id;
                tracing::debug!(target: "rollcall::nacos", %connection, %error, "ignoring an unrecognized message on a Nacos client stream");
            }
        }
    }

    fn sent(&self, connection: &Connection, number: u32) {
        if let Some(connection) = self.gateway.find(connection.id) {
            self.gateway.note(&connection, Heard::Sent(number));
        }
    }

    fn has_room(&self, connection: &Connection) {
        if let Some(connection) = self.gateway.find(connection.id) {
            self.gateway.note(&connection, Heard::Writable);
        }
    }

    fn closed(&self, connection: &Connection, ended_by: EndedBy) {
        self.gateway.closed(connection, ended_by);
    }
}
