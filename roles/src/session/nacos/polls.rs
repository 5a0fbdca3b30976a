//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::gateway::{Grant, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::{InstanceFilter, datagram};
use rollcall_io::clock::Clock;
use rollcall_io::datagrams::ConnectedUdpSocket;
use rollcall_io::net::SocketEndedBy;

use crate::session::gateway::{Endpoints, GatewayConnection, GatewayEvent, HttpError};

use super::Nacos;

/// The largest acknowledgement datagram.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 256;

/// The pollers by their UDP address. The port is 0 for those without UDP pushes.
pub(super) type Pollers = RefCell<BTreeMap<SocketAddr, Rc<NacosPoller>>>;

pub(super) struct NacosPoller {
    connection: Rc<GatewayConnection>,
    polled_at: Cell<Instant>,
    /// The subscriptions whose changes are pushed by UDP.
    subscriptions: RefCell<BTreeMap<(DataInfoId, InstanceFilter), PolledSubscription>>,
}

struct PolledSubscription {
    register_id: RegisterId,
    polled_at: Instant,
}

impl Nacos {
    /// Returns the current list. With a UDP `port`, the client also receives changes for a while.
    pub(super) async fn poll(
        self: &Rc<Self>,
        grant: &Grant,
        endpoints: Endpoints,
        port: u16,
        filter: InstanceFilter,
    ) -> Result<Bytes, Refusal> {
        let Endpoints { peer, local } = endpoints;
        let udp_address = SocketAddr::new(peer.ip(), port);
        let staying = self.check_poller_staying(udp_address);
        staying.map_err(|error| Refusal::new(RefusalKind::Unavailable, error.1))?;
        let udp_address = if self.may_push_by_udp(udp_address) {
            udp_address
        } else {
            SocketAddr::new(peer.ip(), 0)
        };
        let poller = self.poller(udp_address, local);
        let poller = poller.map_err(|reason| Refusal::new(RefusalKind::Busy, reason))?;
        let now = Clock::monotonic();
        poller.polled_at.set(now);
        let key = (grant.service().clone(), filter.clone());
        let subscribed = match poller.subscriptions.borrow_mut().get_mut(&key) {
            Some(subscribed) => {
                subscribed.polled_at = now;
                true
            }
            None => udp_address.port() == 0,
        };
        let connection = &poller.connection;
        if subscribed {
            return self.query(connection, grant, filter).await;
        }
        let register_id = format!("{}#{}", connection.name, connection.next_number());
        let register_id = RegisterId::new(&register_id);
        let subscribed = PolledSubscription {
            register_id: register_id.clone(),
            polled_at: now,
        };
        poller
            .subscriptions
            .borrow_mut()
            .insert(key.clone(), subscribed);
        let list = self.subscribe_and_wait(connection, grant, &register_id, filter, true);
        let list = list.await;
        if list.is_err() {
            poller.subscriptions.borrow_mut().remove(&key);
        }
        list
    }

    /// Refuses a known poller once while clients are asked to move. Several processes may share an
    /// address, so further polls are served.
    fn check_poller_staying(&self, udp_address: SocketAddr) -> Result<(), HttpError> {
        let pollers = self.pollers.borrow();
        pollers.get(&udp_address).map_or(Ok(()), |poller| {
            let previous_at = poller.polled_at.replace(Clock::monotonic());
            self.gateway.check_staying_once(previous_at)
        })
    }

    /// Removes the subscriptions and pollers that have not polled recently.
    pub(super) fn expire_pollers(&self, now: Instant) {
        let is_recent = |at: Instant| now.since(at) < limits::NACOS_HTTP_SUBSCRIPTION_TTL;
        self.pollers.borrow_mut().retain(|_, poller| {
            let NacosPoller {
                connection,
                polled_at,
                subscriptions,
            } = &**poller;
            connection.mark_active(now);
            subscriptions
                .borrow_mut()
                .retain(|(service, _), subscribed| {
                    let stays = is_recent(subscribed.polled_at);
                    if !stays {
                        drop(self.gateway.unsubscribe(
                            connection,
                            service,
                            &subscribed.register_id,
                        ));
                    }
                    stays
                });
            if !is_recent(polled_at.get()) {
                connection.outbox.close(SocketEndedBy::Peer);
            }
            !connection.outbox.is_closed()
        });
    }

    /// Whether the limits allow UDP pushes to this address. Each such poller uses file descriptors.
    fn may_push_by_udp(&self, peer: SocketAddr) -> bool {
        let pollers = self.pollers.borrow();
        let of_address = SocketAddr::new(peer.ip(), 1)..=SocketAddr::new(peer.ip(), u16::MAX);
        let is_known = pollers.contains_key(&peer);
        is_known
            || pollers.len() < limits::NACOS_UDP_CLIENTS_MAX
                && pollers.range(of_address).count() < limits::NACOS_UDP_CLIENTS_PER_ADDRESS_MAX
    }

    fn poller(
        self: &Rc<Self>,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> Result<Rc<NacosPoller>, String> {
        let mut pollers = self.pollers.borrow_mut();
        let existing = pollers.get(&peer);
        if let Some(existing) = existing.filter(|it| !it.connection.outbox.is_closed()) {
            return Ok(Rc::clone(existing));
        }
        // Datagrams go only to the requester's IP address, so a client cannot direct them at other
        // hosts.
        let datagrams = (peer.port() != 0).then(|| ConnectedUdpSocket::connect(local.ip(), peer));
        let datagrams = datagrams.transpose().map_err(|error| error.to_string())?;
        let nacos = Rc::clone(self);
        let serve = async move |connection: &Rc<GatewayConnection>| {
            nacos.receive_acknowledgements(connection).await
        };
        let connection = self
            .gateway
            .open_connectionless_with(Endpoints { peer, local }, serve)?;
        connection.datagrams.replace(datagrams.map(Rc::new));
        let poller = Rc::new(NacosPoller {
            connection,
            polled_at: Cell::default(),
            subscriptions: RefCell::default(),
        });
        pollers.insert(peer, Rc::clone(&poller));
        Ok(poller)
    }

    /// Receives a poller's UDP acknowledgements until its connection ends.
    async fn receive_acknowledgements(&self, connection: &Rc<GatewayConnection>) -> SocketEndedBy {
        let datagrams = connection.datagrams.borrow().clone();
        let mut received = [0; ACKNOWLEDGEMENT_BYTES_MAX];
        loop {
            let received = async {
                match &datagrams {
                    Some(datagrams) => datagrams.receive(&mut received).await,
                    None => std::future::pending().await,
                }
            };
            match connection.outbox.unless_closed(received).await {
                Ok(Ok(received)) => {
                    if let Some(number) = datagram::decode_acknowledgement(received) {
                        let is_accepted = true;
                        self.gateway.queue_event(
                            connection,
                            GatewayEvent::Acknowledged {
                                number,
                                is_accepted,
                            },
                        );
                    }
                }
                // The client's UDP port is closed.
                Ok(Err(_)) => return SocketEndedBy::Peer,
                Err(ended_by) => return ended_by,
            }
        }
    }
}
