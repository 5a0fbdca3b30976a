//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::{Service, Wanted, datagram};
use rollcall_io::clock::Clock;
use rollcall_io::datagrams::Datagrams;
use rollcall_io::net::EndedBy;

use crate::session::gateway::{Connection, Endpoints, Heard};

use super::Nacos;

/// The largest acknowledgement datagram.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 256;

/// The pollers by their UDP address. The port is 0 for those without UDP pushes.
pub(super) type Askers = RefCell<BTreeMap<SocketAddr, Rc<Asker>>>;

pub(super) struct Asker {
    connection: Rc<Connection>,
    asked_at: Cell<Instant>,
    /// The subscriptions whose changes are pushed by UDP.
    follows: RefCell<BTreeMap<(DataInfoId, Wanted), Followed>>,
}

struct Followed {
    service: Service,
    register_id: RegisterId,
    asked_at: Instant,
}

impl Nacos {
    /// Returns the current list. With a UDP `port`, the client also receives changes for a while.
    pub(super) async fn poll(
        self: &Rc<Self>,
        ends: Endpoints,
        port: u16,
        service: &Service,
        wanted: Wanted,
    ) -> Result<Bytes, String> {
        let Endpoints { peer, local } = ends;
        let asks_from = SocketAddr::new(peer.ip(), port);
        let asks_from = if self.may_tell(asks_from) {
            asks_from
        } else {
            SocketAddr::new(peer.ip(), 0)
        };
        let asker = self.asker(asks_from, local)?;
        let now = Clock::monotonic();
        asker.asked_at.set(now);
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let key = (id, wanted.clone());
        let followed = match asker.follows.borrow_mut().get_mut(&key) {
            Some(followed) => {
                followed.asked_at = now;
                true
            }
            None => asks_from.port() == 0,
        };
        let connection = &asker.connection;
        if followed {
            return self.query(connection, service, wanted).await;
        }
        let register_id = format!("{}#{}", connection.name, connection.next_number());
        let register_id = RegisterId::new(&register_id);
        let followed = Followed {
            service: service.clone(),
            register_id: register_id.clone(),
            asked_at: now,
        };
        asker.follows.borrow_mut().insert(key.clone(), followed);
        let list = self.follow(connection, service, register_id, wanted, true);
        let list = list.await;
        if list.is_err() {
            asker.follows.borrow_mut().remove(&key);
        }
        list
    }

    /// Removes the subscriptions and pollers that have not polled recently.
    pub(super) fn look_at_askers(&self, now: Instant) {
        let is_asked = |at: Instant| now.since(at) < limits::NACOS_ASKED_MAX;
        self.askers.borrow_mut().retain(|_, asker| {
            let Asker {
                connection,
                asked_at,
                follows,
            } = &**asker;
            connection.be_heard(now);
            follows.borrow_mut().retain(|(_, wanted), followed| {
                let stays = is_asked(followed.asked_at);
                if !stays {
                    let id = followed.register_id.clone();
                    drop(self.unfollow(connection, &followed.service, id, wanted.clone()));
                }
                stays
            });
            if !is_asked(asked_at.get()) {
                connection.line.cut(EndedBy::Peer);
            }
            !connection.line.is_cut()
        });
    }

    /// Whether the limits allow UDP pushes to this address. Each such poller uses file descriptors.
    fn may_tell(&self, peer: SocketAddr) -> bool {
        let askers = self.askers.borrow();
        let of_address = SocketAddr::new(peer.ip(), 1)..=SocketAddr::new(peer.ip(), u16::MAX);
        let is_known = askers.contains_key(&peer);
        is_known
            || askers.len() < limits::NACOS_TOLD_MAX
                && askers.range(of_address).count() < limits::NACOS_TOLD_PER_ADDRESS_MAX
    }

    fn asker(self: &Rc<Self>, peer: SocketAddr, local: SocketAddr) -> Result<Rc<Asker>, String> {
        let mut askers = self.askers.borrow_mut();
        let known = askers.get(&peer);
        if let Some(known) = known.filter(|it| !it.connection.line.is_cut()) {
            return Ok(Rc::clone(known));
        }
        // Datagrams go only to the requester's IP address, so a client cannot direct them at other
        // hosts.
        let datagrams = (peer.port() != 0).then(|| Datagrams::between(local.ip(), peer));
        let datagrams = datagrams.transpose().map_err(|error| error.to_string())?;
        let nacos = Rc::clone(self);
        let serve = async move |connection: &Rc<Connection>| nacos.attend(connection).await;
        let connection = self.gateway.visit_with(Endpoints { peer, local }, serve)?;
        connection.datagrams.replace(datagrams.map(Rc::new));
        let asker = Rc::new(Asker {
            connection,
            asked_at: Cell::default(),
            follows: RefCell::default(),
        });
        askers.insert(peer, Rc::clone(&asker));
        Ok(asker)
    }

    /// Receives a poller's UDP acknowledgements until its connection ends.
    async fn attend(&self, visitor: &Rc<Connection>) -> EndedBy {
        let datagrams = visitor.datagrams.borrow().clone();
        let mut answer = [0; ACKNOWLEDGEMENT_BYTES_MAX];
        loop {
            let answer = async {
                match &datagrams {
                    Some(datagrams) => datagrams.receive(&mut answer).await,
                    None => std::future::pending().await,
                }
            };
            match visitor.line.unless_cut(answer).await {
                Ok(Ok(answer)) => {
                    if let Some(number) = datagram::taken(answer) {
                        let is_taken = true;
                        self.gateway
                            .note(visitor, Heard::Acknowledged { number, is_taken });
                    }
                }
                // The client's UDP port is closed.
                Ok(Err(_)) => return EndedBy::Peer,
                Err(ended_by) => return ended_by,
            }
        }
    }
}
