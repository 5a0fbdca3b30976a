//! Passes the new connections of a port with TLS through its [`HandshakeQueue`].
//!
//! In a storm of reconnects most clients give up before their turn. A waiting connection therefore has no
//! task, and is not read. On a port without TLS, a connection costs no more than a request, and does not wait.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;

use rollcall_cluster::admission::{AdmissionDecision, HandshakeQueue};
use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use slab::Slab;

use super::permits::HttpPermit;
use super::transport::{ConnectionOrigin, is_abandoned};
use crate::clock::Clock;
use crate::executor::rt;
use crate::net::new_handshake_queue;
use crate::runtime::{self, TcpStream};
use crate::tls::PortTls;

/// The rounds of the executor's tasks that count as a turn. A connection's task needs several rounds for
/// each round trip, so new starts in every round would make all clients too late.
const ROUNDS_PER_TURN: usize = 4;

/// An accepted connection that has no task yet.
pub(super) struct AcceptedConnection {
    pub(super) stream: TcpStream,
    pub(super) tls: Option<PortTls>,
    pub(super) permit: HttpPermit,
    pub(super) origin: ConnectionOrigin,
}

/// The connections of one server that wait for their handshake.
pub(super) struct HttpHandshakes {
    queue: RefCell<HandshakeQueue>,
    /// With the times of their arrival. Each holds a permit, which bounds their number.
    waiting: RefCell<Slab<(AcceptedConnection, Instant)>>,
    turn: Cell<u64>,
    is_dispatching: Cell<bool>,
    serve: Box<dyn Fn(AcceptedConnection)>,
}

impl HttpHandshakes {
    pub(super) fn new(serve: Box<dyn Fn(AcceptedConnection)>) -> Rc<Self> {
        Rc::new(Self {
            queue: RefCell::new(new_handshake_queue()),
            waiting: RefCell::default(),
            turn: Cell::default(),
            is_dispatching: Cell::default(),
            serve,
        })
    }

    pub(super) fn queue(&self) -> Ref<'_, HandshakeQueue> {
        self.queue.borrow()
    }

    /// Serves a connection, at once or in its turn.
    pub(super) fn admit(self: &Rc<Self>, connection: AcceptedConnection) {
        if connection.tls.is_none() {
            return (self.serve)(connection);
        }
        let (now, peer) = (Clock::monotonic(), connection.origin.peer.ip());
        let key = self.waiting.borrow_mut().insert((connection, now)) as u64;
        if self.queue.borrow_mut().admit(now, self.turn.get(), peer, key) {
            (self.serve)(self.take(key));
        }
        if !self.is_dispatching.replace(true) {
            rt::spawn(Rc::clone(self).dispatch());
        }
    }

    /// Closes the waiting connections that match. `matches` also gets the time of their arrival.
    pub(super) fn close_if(&self, matches: &dyn Fn(&AcceptedConnection, Instant) -> bool) {
        self.waiting.borrow_mut().retain(|key, (connection, arrived_at)| {
            let is_closed = matches(connection, *arrived_at);
            if is_closed {
                let peer = connection.origin.peer.ip();
                self.queue.borrow_mut().withdraw(peer, *arrived_at, key as u64);
            }
            !is_closed
        });
    }

    fn take(&self, key: u64) -> AcceptedConnection {
        let (connection, _) = self.waiting.borrow_mut().remove(key as usize);
        // The wait was not the client's fault.
        connection.permit.progress.restart_timer();
        connection
    }

    /// Counts the turns, and serves the connections of each, until none waits.
    async fn dispatch(self: Rc<Self>) {
        let mut swept_at = Clock::monotonic();
        loop {
            for _ in 0..ROUNDS_PER_TURN {
                runtime::yield_to_io().await;
            }
            self.turn.update(|turn| turn + 1);
            if self.waiting.borrow().is_empty() {
                break;
            }
            let now = Clock::monotonic();
            let decisions = self.queue.borrow_mut().release(now, self.turn.get());
            for decision in decisions {
                match decision {
                    AdmissionDecision::Start(key) => (self.serve)(self.take(key)),
                    AdmissionDecision::Refuse(key) => drop(self.take(key)),
                }
            }
            if now >= swept_at + limits::ADMISSION_WAIT_MAX {
                self.close_if(&|it, arrived_at| {
                    it.permit.is_evicted() || arrived_at <= swept_at && is_abandoned(&it.stream)
                });
                swept_at = now;
            }
            let paused_until = self.queue().next_timeout().filter(|&at| at > now);
            if let Some(at) = paused_until {
                rt::sleep(at.since(now)).await;
            }
        }
        self.waiting.take();
        self.is_dispatching.set(false);
    }
}
