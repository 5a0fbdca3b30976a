//! Where the lists of each virtual connection go: a gRPC stream, a UDP socket, or this process.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use rollcall_cluster::admission::connections::{Admission, ConnectionlessPermit};
use rollcall_core::virtual_connections::{ListUpdate, TableHost};
use rollcall_io::http::{HttpRequest, ViaProxy};
use rollcall_io::sockets::datagrams::ConnectedUdpSocket;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::calls::Call;
use super::calls::WaitingCalls;
use super::grpc_client::GrpcClient;

/// The two addresses of a client connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints {
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The address of this node that the client connected to.
    pub(crate) local: SocketAddr,
    /// Whether a trusted proxy has named `peer`.
    pub(crate) is_forwarded: bool,
}

impl Endpoints {
    /// Whether this node may and can send datagrams to the client. A forwarded address must not
    /// direct them at this host.
    pub(crate) fn takes_datagrams(self) -> bool {
        let (peer, local) = (self.peer.ip(), self.local.ip());
        let is_remote = !peer.is_loopback() && peer != local;
        !self.is_forwarded || is_remote && !local.is_loopback() && peer.is_ipv4() == local.is_ipv4()
    }

    /// The endpoints of the connection that carried an HTTP request.
    pub(crate) fn of(request: &HttpRequest) -> Self {
        Self {
            peer: request.peer,
            local: request.local,
            is_forwarded: request.head.extensions.get::<ViaProxy>().is_some(),
        }
    }
}

/// Receives the lists of a connection within the process.
pub(crate) trait ListSink {
    /// Receives the newest list of a service. Returns true to acknowledge it at once, so that the
    /// next one can follow.
    fn on_list(&self, list: ListUpdate) -> bool;
    /// Called when the connection has ended and no more lists will come.
    fn on_closed(&self);
}

#[derive(Clone)]
pub(crate) enum Outlet {
    Grpc(Rc<GrpcClient>),
    Udp {
        socket: Rc<ConnectedUdpSocket>,
        /// Its drop ends the task that receives the acknowledgements.
        _receiver: Rc<oneshot::Sender<()>>,
    },
    Sink(Rc<dyn ListSink>),
}

/// The outlets of the connections that have one.
pub(crate) struct Outlets {
    admission: Arc<Admission>,
    calls: Rc<WaitingCalls>,
    pub(super) by_id: SeededMap<ConnectId, Outlet>,
}

impl Outlets {
    pub(super) fn new(admission: Arc<Admission>, calls: Rc<WaitingCalls>, seed: Seed) -> Self {
        Self { admission, calls, by_id: seed.map() }
    }

    pub(crate) fn insert(&mut self, id: ConnectId, outlet: Outlet) {
        self.by_id.insert(id, outlet);
    }

    pub(super) fn grpc(&self, id: ConnectId) -> Option<&Rc<GrpcClient>> {
        match self.by_id.get(&id)? {
            Outlet::Grpc(client) => Some(client),
            Outlet::Udp { .. } | Outlet::Sink(_) => None,
        }
    }

    pub(crate) fn grpc_clients(&self) -> impl Iterator<Item = &Rc<GrpcClient>> {
        self.by_id.keys().filter_map(|&id| self.grpc(id))
    }
}

impl TableHost for Outlets {
    type Call = Call;
    type Permit = ConnectionlessPermit;

    fn admit(&self, address: Option<IpAddr>, holds_file: bool) -> Result<Self::Permit, String> {
        ConnectionlessPermit::acquire(&self.admission, address, holds_file)
            .map_err(|it| it.to_string())
    }

    fn is_waiting(&self, call: &Call) -> bool {
        matches!(*call, Call::Task(ticket, client) if self.calls.is_waiting(ticket) && !client.has_given_up())
    }

    fn has_room_for_response(&self, id: ConnectId) -> bool {
        self.grpc(id).is_none_or(|it| it.outbox.has_room_for_response())
    }

    fn has_room_for_push(&self, id: ConnectId) -> bool {
        self.grpc(id).is_none_or(|it| it.outbox.has_room())
    }
}
