//! A gRPC server on a data core, built on the same connection table as Bolt. A connection stays on
//! the core that accepted it, sends once per turn, and holds no buffer while idle.
//!
//! Requests run as tasks. Their responses, and the messages that the service pushes, wait in the
//! connection's [`Line`] until the core flushes.

mod line;

use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, CoreId};
use rollcall_core::protocol::bolt::Measured;
use rollcall_core::protocol::grpc::{self, Conversation, Fault, Heard, Out};
use rollcall_core::protocol::nacos::Message;
use rollcall_core::session::pushes::Body;
use rollcall_core::stats::Stats;

use crate::executor::{Ringer, rt};
use crate::http::Http2;
use crate::net::{
    self, Admission, EndedBy, Flow, FrameLen, Framing, Net, Outgoing, Reason, Settings,
    TransportKind,
};
use crate::tls::Shown;

pub use line::Line;
use line::{Agenda, Word};

/// Handles the gRPC clients of a core.
pub trait Service: 'static {
    /// The service's state for one connection.
    type Connection: 'static;

    /// A client connected. Messages for it go to the given queue.
    fn opened(&self, peer: SocketAddr, local: SocketAddr, line: Rc<Line>) -> Rc<Self::Connection>;
    /// The client presented a certificate.
    fn introduced(&self, _connection: &Self::Connection, _shown: &Shown) {}
    /// Answers a unary request.
    fn answer(
        self: Rc<Self>,
        connection: Rc<Self::Connection>,
        message: Bytes,
    ) -> impl Future<Output = Message>;
    /// The client sent a message on its stream.
    fn heard(&self, connection: &Self::Connection, message: &[u8]);
    /// The message tagged with `number` has been sent.
    fn sent(&self, connection: &Self::Connection, number: u32);
    /// A send queue that was full has room again.
    fn has_room(&self, connection: &Self::Connection);
    /// A connection ended.
    fn closed(&self, connection: &Self::Connection, ended_by: EndedBy);
}

/// HTTP/2 framing.
struct Frames;

impl Framing for Frames {
    type Error = Fault;

    fn frame_len(bytes: &[u8]) -> Result<FrameLen, Fault> {
        Ok(match grpc::measure(bytes)? {
            Measured::Whole { len } => FrameLen::Complete(len),
            Measured::Incomplete { needed } => FrameLen::Incomplete { needed },
        })
    }
}

/// The gRPC server of one core. The core's event loop polls and flushes it.
pub struct Server<S: Service> {
    net: Net<Frames>,
    clients: Clients<S>,
}

struct Clients<S: Service> {
    service: Rc<S>,
    /// Indexed by the slot in the connection table.
    open: Vec<Option<Box<Client<S>>>>,
    agenda: Rc<Agenda>,
    /// The total bytes of partly received messages.
    begun: Rc<Cell<usize>>,
    now: Instant,
}

struct Client<S: Service> {
    id: ConnectId,
    line: Rc<Line>,
    connection: Rc<S::Connection>,
    conversation: Conversation,
}

impl<S: Service> Server<S> {
    /// Creates a server that accepts from the first poll on.
    pub fn new(
        core: CoreId,
        listeners: Vec<TcpListener>,
        kind: TransportKind,
        settings: Settings,
        ringer: &Ringer,
        admission: Arc<Admission>,
        service: Rc<S>,
    ) -> io::Result<Self> {
        Ok(Self {
            net: Net::new(core, kind, listeners, ringer, admission, settings)?,
            clients: Clients {
                service,
                open: Vec::new(),
                agenda: Rc::new(Agenda::new(ringer.clone())),
                begun: Rc::default(),
                now: Instant::default(),
            },
        })
    }

    /// Takes over a connection that was accepted on an HTTP/1.1 port.
    pub fn take_over(&mut self, connection: Http2) {
        let Http2 { socket, unread } = connection;
        self.net.adopt(socket, &unread, &mut self.clients);
    }

    /// Handles pending input. Returns false if there was none.
    pub fn poll(&mut self, now: Now) -> bool {
        self.clients.now = now.monotonic;
        self.net.poll(now, &mut self.clients)
    }

    /// Sends the queued messages, and closes the connections marked for closing.
    pub fn flush(&mut self) {
        let Self { net, clients } = self;
        let (service, now) = (Rc::clone(&clients.service), clients.now);
        for id in clients.agenda.take() {
            let Some(client) = clients.find(id) else {
                continue;
            };
            client.take_up(now);
            if let Some(out) = net.out(id) {
                client.write(out, &service);
            }
            if let Some(ended_by) = client.line.cut_by() {
                net.close(id, ended_by);
            }
        }
        net.flush();
    }

    /// Ends calls that have timed out.
    pub fn look(&mut self, now: Instant) {
        let Self { net, clients } = self;
        for client in clients.open.iter_mut().flatten() {
            let mut ends = Vec::new();
            if client.conversation.give_up_on_late(now, &mut ends)
                && let Some(out) = net.out(client.id)
            {
                out.bytes().extend_from_slice(&ends);
            }
        }
    }

    /// Stops accepting. Open connections stay open.
    pub fn stop_accepting(&mut self) {
        self.net.stop_accepting();
    }

    /// Resets the idle timers after a stall, during which this core could not receive.
    pub fn stood_still(&mut self, now: Now) {
        self.net.stood_still(now);
    }

    /// See [`Net::tell_traffic`].
    pub fn tell_traffic(&self, stats: &mut Stats) {
        self.net.tell_traffic(stats);
    }

    /// See [`Net::prepare_sleep`].
    pub fn prepare_sleep(&mut self, now: Now, deadline: Option<Instant>) -> bool {
        self.clients.agenda.is_empty() && self.net.prepare_sleep(now, deadline)
    }
}

impl<S: Service> fmt::Debug for Server<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("connections", &self.net.connections())
            .finish_non_exhaustive()
    }
}

impl<S: Service> Clients<S> {
    fn find(&mut self, id: ConnectId) -> Option<&mut Client<S>> {
        let client = self.open.get_mut(id.slot as usize)?.as_deref_mut();
        client.filter(|client| client.id == id)
    }
}

impl<S: Service> Client<S> {
    /// Moves the queued messages into the HTTP/2 state.
    fn take_up(&mut self, now: Instant) {
        for word in self.line.take() {
            match word {
                Word::Told(message, number) => self.conversation.say(now, message, number),
                Word::Answered(call, message) => self.conversation.answer(now, call, message),
            }
        }
    }

    fn write(&mut self, out: &mut Outgoing, service: &S) {
        if !self.conversation.owes() {
            return;
        }
        let Self {
            line,
            connection,
            conversation,
            ..
        } = self;
        let mut way = Way {
            out,
            line,
            has_room_again: false,
        };
        let has_taken = conversation.write(&mut way);
        if way.has_room_again {
            service.has_room(connection);
        }
        line.waits(conversation.owes(), has_taken);
    }
}

/// Writes a client's HTTP/2 output to its connection.
struct Way<'a> {
    out: &'a mut Outgoing,
    line: &'a Line,
    has_room_again: bool,
}

impl Out for Way<'_> {
    fn has_room(&mut self) -> bool {
        self.out.has_room()
    }

    fn own(&mut self) -> &mut Vec<u8> {
        self.out.bytes()
    }

    fn shared(&mut self, bytes: Bytes) {
        if bytes.len() < limits::SHARED_COPY_BELOW {
            self.out.bytes().extend_from_slice(&bytes);
        } else {
            self.out.shared(&Rc::new(Body::new(bytes)));
        }
    }

    fn told(&mut self, message: &Message, number: Option<u32>) {
        if let Some(number) = number {
            self.out.mark(number);
        }
        self.has_room_again |= self.line.took(message.len());
    }
}

impl<S: Service> net::Service<Frames> for Clients<S> {
    fn opened(&mut self, id: ConnectId, peer: SocketAddr, local: SocketAddr) {
        let line = Rc::new(Line::new(Rc::clone(&self.agenda), id));
        let connection = self.service.opened(peer, local, Rc::clone(&line));
        let slot = id.slot as usize;
        if slot >= self.open.len() {
            self.open.resize_with(slot + 1, || None);
        }
        self.open[slot] = Some(Box::new(Client {
            id,
            line,
            connection,
            conversation: Conversation::new(Rc::clone(&self.begun)),
        }));
    }

    fn introduced(&mut self, id: ConnectId, shown: &Shown) {
        let service = Rc::clone(&self.service);
        if let Some(client) = self.find(id) {
            service.introduced(&client.connection, shown);
        }
    }

    fn frame(&mut self, id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        let (service, now) = (Rc::clone(&self.service), self.now);
        let Some(client) = self.find(id) else {
            return Flow::Close(EndedBy::Us(Reason::BadFrame));
        };
        let Client {
            line,
            connection,
            conversation,
            ..
        } = client;
        let mut is_over = false;
        let mut tell = |heard: Heard<'_>| match heard {
            Heard::Asked { call, message } => {
                let (service, line) = (Rc::clone(&service), Rc::clone(line));
                let mut answer = Box::pin(service.answer(Rc::clone(connection), message));
                // The first poll forwards or even answers most requests, so do it in this turn
                // instead of waiting for the task to run.
                match answer
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                {
                    Poll::Ready(message) => line.answer(call, message),
                    Poll::Pending => {
                        rt::spawn(async move { line.answer(call, answer.await) });
                    }
                }
            }
            Heard::Said(message) => service.heard(connection, message),
            Heard::Over => is_over = true,
        };
        if let Err(fault) = conversation.hear(now, bytes, out.bytes(), &mut tell) {
            self.bad_frame(id, &fault, out);
            return Flow::Close(EndedBy::Us(Reason::BadFrame));
        }
        if is_over {
            // The server cannot push anything without the client's stream.
            return Flow::Close(EndedBy::Peer);
        }
        if conversation.owes() {
            line.list();
        }
        Flow::Continue
    }

    fn bad_frame(&mut self, id: ConnectId, fault: &Fault, out: &mut Outgoing) {
        tracing::debug!(target: "rollcall_io::grpc", connection = %id, %fault, "gRPC connection ended");
        grpc::farewell(*fault, out.bytes());
    }

    fn sent(&mut self, id: ConnectId, number: u32) {
        let service = Rc::clone(&self.service);
        if let Some(client) = self.find(id) {
            service.sent(&client.connection, number);
        }
    }

    fn writable(&mut self, id: ConnectId) {
        if let Some(client) = self.find(id) {
            client.line.list();
        }
    }

    fn closed(&mut self, id: ConnectId, ended_by: EndedBy) {
        if self.find(id).is_none() {
            return;
        }
        if let Some(client) = self.open[id.slot as usize].take() {
            client.line.cut(ended_by);
            self.service.closed(&client.connection, ended_by);
        }
    }
}
