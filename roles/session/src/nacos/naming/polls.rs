//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.
//!
//! Any core may get a poll. One with a UDP port goes to the core that its IP address selects, so a
//! client gets each push once, and that core alone enforces the limit per address.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_base::messages::{NacosPoll, PollMessage};
use rollcall_core::access::Grant;
use rollcall_core::limits;
use rollcall_core::virtual_connections::{ClientKind, Reply};
use rollcall_io::executor::rt;
use rollcall_io::sockets::datagrams::ConnectedUdpSocket;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::nacos::{InstanceFilter, datagram};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::NamingHandler;
use crate::gateway::{Call, Endpoints, Gateway, Outlet};

/// The largest acknowledgement datagram.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 256;

type PollersByAddress = RefCell<BTreeMap<SocketAddr, ConnectId>>;

/// The pollers of one core.
#[derive(Default)]
pub(super) struct Pollers {
    /// Those that receive pushes, by their UDP address.
    with_pushes: PollersByAddress,
    /// One for all other clients of an IP address, with port 0.
    without_pushes: PollersByAddress,
    /// The number of polls that await another core.
    forwarded: Cell<usize>,
}

impl Pollers {
    fn at(&self, udp_address: SocketAddr) -> &PollersByAddress {
        match udp_address.port() {
            0 => &self.without_pushes,
            _ => &self.with_pushes,
        }
    }
}

impl NamingHandler {
    /// Returns the current list. With a UDP port, the client also receives changes for a while.
    pub(super) async fn poll(
        &self,
        grant: &Grant,
        endpoints: Endpoints,
        udp_port: u16,
        filter: InstanceFilter,
    ) -> Result<Bytes, Refusal> {
        let udp_port = if endpoints.takes_datagrams() { udp_port } else { 0 };
        let poll = NacosPoll {
            grant: grant.clone(),
            // Datagrams go only to the requester's IP address, so a client cannot direct them at
            // other hosts.
            udp_address: SocketAddr::new(endpoints.peer.ip(), udp_port),
            local: endpoints.local,
            filter,
        };
        let from = self.gateway.core;
        let core = (udp_port != 0).then(|| self.core_of(endpoints.peer.ip()));
        let core = core.filter(|&core| core != from);
        let limit = limits::NACOS_POLLS_FORWARDED_MAX;
        if core.is_some() && self.pollers.forwarded.get() >= limit {
            let reason = format!("too many polls in progress on one core: limit is {limit}; retry");
            return Err(Refusal::new(RefusalKind::Busy, reason));
        }
        let response = self.gateway.calls.expect_response();
        let ticket = response.ticket;
        if let Some(core) = core {
            self.pollers.forwarded.update(|count| count + 1);
            self.gateway.send_poll_message(core, PollMessage::Request { from, poll, ticket });
        } else {
            self.serve_poll(poll, Call::task(ticket));
        }
        response.await.map(Reply::into_list)
    }

    /// Handles a poll that another core forwarded, or the response to one of this core.
    pub(in crate::nacos) fn on_poll_message(&self, message: PollMessage) {
        match message {
            PollMessage::Request { from, poll, ticket } => {
                self.serve_poll(poll, Call::Forwarded(from, ticket))
            }
            PollMessage::Response { list, ticket } => {
                self.pollers.forwarded.update(|count| count - 1);
                self.gateway.respond(Call::task(ticket), list.map(Reply::List));
            }
        }
    }

    fn cores(&self) -> u16 {
        self.gateway.table().cluster().cores.max(1)
    }

    /// The core that pushes to the clients at an address.
    fn core_of(&self, address: IpAddr) -> CoreId {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(address.to_canonical());
        CoreId((hash % u64::from(self.cores())) as u16)
    }

    fn serve_poll(&self, mut poll: NacosPoll, call: Call) {
        if poll.udp_address.port() != 0 && !self.may_push_by_udp(poll.udp_address) {
            poll.udp_address.set_port(0);
        }
        match self.poller(poll.udp_address, poll.local) {
            Ok(id) => self.gateway.update(|table| table.poll(id, &poll.grant, poll.filter, call)),
            Err(refusal) => self.gateway.respond(call, Err(refusal)),
        }
    }

    pub(in crate::nacos) fn forget_ended_pollers(&self) {
        let table = self.gateway.table();
        for pollers in [&self.pollers.with_pushes, &self.pollers.without_pushes] {
            pollers.borrow_mut().retain(|_, id| table.is_open(*id));
        }
    }

    /// Whether the limits allow UDP pushes to this address. Each such poller uses file descriptors,
    /// and each core has an equal share of the node's limit.
    fn may_push_by_udp(&self, peer: SocketAddr) -> bool {
        let pollers = self.pollers.with_pushes.borrow();
        let of_address = SocketAddr::new(peer.ip(), 1)..=SocketAddr::new(peer.ip(), u16::MAX);
        pollers.contains_key(&peer)
            || pollers.len() < limits::NACOS_UDP_CLIENTS_MAX / usize::from(self.cores())
                && pollers.range(of_address).count() < limits::NACOS_UDP_CLIENTS_PER_ADDRESS_MAX
    }

    fn poller(&self, peer: SocketAddr, local: SocketAddr) -> Result<ConnectId, Refusal> {
        let (gateway, pollers) = (&self.gateway, self.pollers.at(peer));
        let existing = pollers.borrow().get(&peer).copied();
        if let Some(id) = existing.filter(|&id| gateway.table().is_open(id)) {
            return Ok(id);
        }
        let socket = (peer.port() != 0).then(|| ConnectedUdpSocket::connect(local.ip(), peer));
        let socket = socket.transpose().inspect_err(|error| {
            tracing::debug!(target: "rollcall::nacos", %peer, %error, "cannot push over UDP");
        });
        let Ok(socket) = socket else {
            // There may be no route to a client behind a proxy. It still gets lists by polling.
            return self.poller(SocketAddr::new(peer.ip(), 0), local);
        };
        let id = gateway.update(|table| table.open(ClientKind::Poller, peer, local))?;
        if let Some(socket) = socket.map(Rc::new) {
            let (running, ended) = oneshot::channel();
            rt::spawn(receive_acknowledgements(Rc::clone(gateway), id, Rc::clone(&socket), ended));
            let outlet = Outlet::Udp { socket, _receiver: Rc::new(running) };
            gateway.update_untimed(|table| table.host.insert(id, outlet));
        }
        pollers.borrow_mut().insert(peer, id);
        Ok(id)
    }
}

/// Receives a poller's UDP acknowledgements until its connection has ended.
async fn receive_acknowledgements(
    gateway: Rc<Gateway>,
    id: ConnectId,
    socket: Rc<ConnectedUdpSocket>,
    mut ended: oneshot::Receiver<()>,
) {
    let mut receive = pin!(async {
        let mut buffer = [0; ACKNOWLEDGEMENT_BYTES_MAX];
        while let Ok(received) = socket.receive(&mut buffer).await {
            if let Some(number) = datagram::decode_acknowledgement(received) {
                gateway.update_untimed(|table| table.on_acknowledged(id, number, true));
            }
        }
        // The client's UDP port is closed.
        gateway.close(id, SocketEndedBy::Peer);
    });
    poll_fn(|context| match Pin::new(&mut ended).poll(context) {
        Poll::Ready(_) => Poll::Ready(()),
        Poll::Pending => receive.as_mut().poll(context),
    })
    .await;
}
