//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.
//!
//! Any core may get a poll. One with a UDP port goes to the core that its IP address selects, so a
//! client gets each push once, and that core alone enforces the limit per address.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_base::runtime::messages::{NacosPoll, PollMessage};
use rollcall_core::gateway::{Grant, ListCallKind, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, DataInfoId, OwnerTag, RegisterId};
use rollcall_core::protocol::nacos::{InstanceFilter, datagram};
use rollcall_io::clock::Clock;
use rollcall_io::datagrams::ConnectedUdpSocket;
use rollcall_io::executor::rt;
use rollcall_io::net::SocketEndedBy;

use crate::gateway::{Endpoints, GatewayConnection, GatewayEvent};

use super::Nacos;

/// The largest acknowledgement datagram.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 256;

type PollersByAddress = RefCell<BTreeMap<SocketAddr, Rc<NacosPoller>>>;

/// The pollers of one core.
#[derive(Default)]
pub(super) struct Pollers {
    /// Those that receive pushes, by their UDP address.
    with_pushes: PollersByAddress,
    /// One for all other clients of an IP address, with port 0.
    without_pushes: PollersByAddress,
    /// The number of polls that await another core.
    forwarded: Cell<usize>,
    /// The messages that the worker has yet to send. Bounded by the forwarded polls of all cores.
    outgoing: RefCell<Vec<(CoreId, Box<PollMessage>)>>,
}

impl Pollers {
    fn at(&self, udp_address: SocketAddr) -> &PollersByAddress {
        match udp_address.port() {
            0 => &self.without_pushes,
            _ => &self.with_pushes,
        }
    }
}

struct NacosPoller {
    connection: Rc<GatewayConnection>,
    polled_at: Cell<Instant>,
    /// The subscriptions whose changes are pushed by UDP. One key's polls keep no other key's alive.
    subscriptions: RefCell<BTreeMap<SubscriptionKey, PolledSubscription>>,
}

type SubscriptionKey = (DataInfoId, InstanceFilter, Option<OwnerTag>);

struct PolledSubscription {
    register_id: RegisterId,
    polled_at: Instant,
    /// After any change of the access keys, the gateway may have ended the subscription.
    keys_version: u64,
}

impl Nacos {
    /// Returns the current list. With a UDP port, the client also receives changes for a while.
    pub(super) async fn poll(
        self: &Rc<Self>,
        grant: &Grant,
        endpoints: Endpoints,
        udp_port: u16,
        filter: InstanceFilter,
    ) -> Result<Bytes, Refusal> {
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
        let Some(core) = core.filter(|&core| core != from) else {
            return self.serve_poll(poll).await;
        };
        let limit = limits::NACOS_POLLS_FORWARDED_MAX;
        if self.pollers.forwarded.get() >= limit {
            let reason = format!("too many polls in progress on one core: limit is {limit}; retry");
            return Err(Refusal::new(RefusalKind::Busy, reason));
        }
        self.pollers.forwarded.update(|count| count + 1);
        let (reply, list) = oneshot::channel();
        self.send_poll_message(core, PollMessage::Request { from, poll, reply });
        let stopped = |_| {
            Err(Refusal::new(
                RefusalKind::Unavailable,
                "the node is stopping",
            ))
        };
        list.await.unwrap_or_else(stopped)
    }

    /// Handles a poll that another core forwarded, or the response to one of this core.
    pub fn on_poll_message(self: &Rc<Self>, message: PollMessage) {
        match message {
            PollMessage::Request { from, poll, reply } => {
                let nacos = Rc::clone(self);
                rt::spawn(async move {
                    let list = nacos.serve_poll(poll).await;
                    nacos.send_poll_message(from, PollMessage::Response { list, reply });
                });
            }
            PollMessage::Response { list, reply } => {
                self.pollers.forwarded.update(|count| count - 1);
                // The client may have disconnected.
                let _ = reply.send(list);
            }
        }
    }

    pub(crate) fn has_poll_messages(&self) -> bool {
        !self.pollers.outgoing.borrow().is_empty()
    }

    /// Takes the messages that the worker must send to other cores.
    pub fn take_poll_messages(&self) -> Vec<(CoreId, Box<PollMessage>)> {
        self.pollers.outgoing.take()
    }

    fn send_poll_message(&self, core: CoreId, message: PollMessage) {
        self.pollers
            .outgoing
            .borrow_mut()
            .push((core, Box::new(message)));
        self.gateway.wake_handle.wake_if_asleep();
    }

    /// The core that pushes to the clients at an address.
    fn core_of(&self, address: IpAddr) -> CoreId {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(address.to_canonical());
        CoreId((hash % u64::from(self.gateway.cores())) as u16)
    }

    async fn serve_poll(self: &Rc<Self>, poll: NacosPoll) -> Result<Bytes, Refusal> {
        let NacosPoll {
            grant,
            mut udp_address,
            local,
            filter,
        } = poll;
        if udp_address.port() != 0 && !self.may_push_by_udp(udp_address) {
            udp_address.set_port(0);
        }
        let now = Clock::monotonic();
        let poller = self.poller(udp_address, local);
        let poller = poller.map_err(|reason| Refusal::new(RefusalKind::Busy, reason))?;
        // Several processes may share an address, so only the first poll after the ask is refused.
        self.gateway
            .refuse_once_if_moving(poller.polled_at.replace(now))?;
        let connection = &poller.connection;
        let key = (grant.service().clone(), filter.clone(), grant.owner_tag());
        if udp_address.port() == 0 || self.renew_subscription(&poller, &key, now) {
            return self.query(connection, &grant, filter).await;
        }
        let register_id = format!("{}#{}", connection.name, connection.next_number());
        let register_id = RegisterId::new(&register_id);
        let subscription = PolledSubscription {
            register_id: register_id.clone(),
            polled_at: now,
            keys_version: self.gateway.keys_version(),
        };
        let replaced = poller
            .subscriptions
            .borrow_mut()
            .insert(key.clone(), subscription);
        if let Some(replaced) = replaced {
            drop(
                self.gateway
                    .unsubscribe(connection, &key.0, &replaced.register_id),
            );
        }
        let list =
            self.subscribe_and_wait(connection, &grant, &register_id, filter, ListCallKind::Poll);
        let list = list.await;
        if list.is_err() {
            let mut subscriptions = poller.subscriptions.borrow_mut();
            if subscriptions
                .get(&key)
                .is_some_and(|it| it.register_id == register_id)
            {
                subscriptions.remove(&key);
            }
            drop(self.gateway.unsubscribe(connection, &key.0, &register_id));
        }
        list
    }

    /// Returns false if the poller has to subscribe.
    fn renew_subscription(
        &self,
        poller: &NacosPoller,
        key: &SubscriptionKey,
        now: Instant,
    ) -> bool {
        let mut subscriptions = poller.subscriptions.borrow_mut();
        let subscription = subscriptions.get_mut(key);
        let current = subscription.filter(|it| it.keys_version == self.gateway.keys_version());
        current.map(|it| it.polled_at = now).is_some()
    }

    /// Removes the subscriptions and pollers that have not polled recently.
    pub(super) fn expire_pollers(&self, now: Instant) {
        let is_recent = |at: Instant| now.since(at) < limits::NACOS_HTTP_SUBSCRIPTION_TTL;
        let stays = |_: &SocketAddr, poller: &mut Rc<NacosPoller>| {
            let connection = &poller.connection;
            let mut subscriptions = poller.subscriptions.borrow_mut();
            subscriptions.retain(|(service, ..), it| {
                let stays = is_recent(it.polled_at);
                if !stays {
                    drop(
                        self.gateway
                            .unsubscribe(connection, service, &it.register_id),
                    );
                }
                stays
            });
            if !is_recent(poller.polled_at.get()) {
                connection.outbox.close(SocketEndedBy::Peer);
            }
            !connection.outbox.is_closed()
        };
        self.pollers.with_pushes.borrow_mut().retain(stays);
        self.pollers.without_pushes.borrow_mut().retain(stays);
    }

    /// Whether the limits allow UDP pushes to this address. Each such poller uses file descriptors,
    /// and each core has an equal share of the node's limit.
    fn may_push_by_udp(&self, peer: SocketAddr) -> bool {
        let pollers = self.pollers.with_pushes.borrow();
        let of_address = SocketAddr::new(peer.ip(), 1)..=SocketAddr::new(peer.ip(), u16::MAX);
        pollers.contains_key(&peer)
            || pollers.len() < limits::NACOS_UDP_CLIENTS_MAX / usize::from(self.gateway.cores())
                && pollers.range(of_address).count() < limits::NACOS_UDP_CLIENTS_PER_ADDRESS_MAX
    }

    fn poller(
        self: &Rc<Self>,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> Result<Rc<NacosPoller>, String> {
        let mut pollers = self.pollers.at(peer).borrow_mut();
        let existing = pollers.get(&peer);
        if let Some(existing) = existing.filter(|it| !it.connection.outbox.is_closed()) {
            return Ok(Rc::clone(existing));
        }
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
            polled_at: Cell::new(Clock::monotonic()),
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
