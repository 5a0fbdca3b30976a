//! A gRPC server on a data core, built on the same connection table as Bolt. A connection stays on
//! the core that accepted it, sends once per turn, and holds no buffer while idle.
//!
//! Requests run as tasks. Their responses, and the messages that the service pushes, wait in the
//! connection's [`GrpcSendQueue`] until the core flushes.

mod send_queue;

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
use rollcall_core::protocol::grpc::{self, GrpcConnection, GrpcEvent, GrpcOutput, Http2Error};
use rollcall_core::protocol::nacos::GrpcMessage;
use rollcall_core::session::pushes::SharedBody;
use rollcall_core::stats::Stats;

use crate::executor::{WakeHandle, rt};
use crate::http::Http2Connection;
use crate::net::{
    self, Admission, CloseReason, Flow, FrameLen, Framing, Net, NetOptions, Outgoing,
    SocketEndedBy, TransportKind,
};
use crate::tls::PeerCertificate;

pub use send_queue::GrpcSendQueue;
use send_queue::{FlushList, PendingGrpcMessage};

/// Handles the gRPC clients of a core.
pub trait GrpcService: 'static {
    /// The service's state for one connection.
    type Connection: 'static;

    /// A client connected. Messages for it go to the given queue.
    fn opened(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        queue: Rc<GrpcSendQueue>,
    ) -> Rc<Self::Connection>;
    /// The client presented a certificate.
    fn on_certificate(&self, _connection: &Self::Connection, _certificate: &PeerCertificate) {}
    /// Answers a unary request.
    fn answer(
        self: Rc<Self>,
        connection: Rc<Self::Connection>,
        message: Bytes,
    ) -> impl Future<Output = GrpcMessage>;
    /// The client sent a message on its stream.
    fn on_stream_message(&self, connection: &Self::Connection, message: &[u8]);
    /// The message tagged with `number` has been sent.
    fn sent(&self, connection: &Self::Connection, number: u32);
    /// A send queue that was full has room again.
    fn on_writable(&self, connection: &Self::Connection);
    /// A connection ended.
    fn closed(&self, connection: &Self::Connection, ended_by: SocketEndedBy);
}

/// HTTP/2 framing.
struct Http2Framing;

impl Framing for Http2Framing {
    type Error = Http2Error;

    fn frame_len(bytes: &[u8]) -> Result<FrameLen, Http2Error> {
        Ok(match grpc::measure(bytes)? {
            Measured::Whole { len } => FrameLen::Complete(len),
            Measured::Incomplete { needed } => FrameLen::Incomplete { needed },
        })
    }
}

/// The gRPC server of one core. The core's event loop polls and flushes it.
pub struct GrpcServer<S: GrpcService> {
    net: Net<Http2Framing>,
    clients: GrpcClients<S>,
}

struct GrpcClients<S: GrpcService> {
    service: Rc<S>,
    /// Indexed by the slot in the connection table.
    open: Vec<Option<Box<GrpcClient<S>>>>,
    flush_list: Rc<FlushList>,
    /// The total bytes of partly received messages.
    partial_bytes: Rc<Cell<usize>>,
    now: Instant,
}

struct GrpcClient<S: GrpcService> {
    id: ConnectId,
    queue: Rc<GrpcSendQueue>,
    connection: Rc<S::Connection>,
    http2: GrpcConnection,
}

impl<S: GrpcService> GrpcServer<S> {
    /// Creates a server that accepts from the first poll on.
    pub fn new(
        core: CoreId,
        listeners: Vec<TcpListener>,
        kind: TransportKind,
        settings: NetOptions,
        wake_handle: &WakeHandle,
        admission: Arc<Admission>,
        service: Rc<S>,
    ) -> io::Result<Self> {
        Ok(Self {
            net: Net::new(core, kind, listeners, wake_handle, admission, settings)?,
            clients: GrpcClients {
                service,
                open: Vec::new(),
                flush_list: Rc::new(FlushList::new(wake_handle.clone())),
                partial_bytes: Rc::default(),
                now: Instant::default(),
            },
        })
    }

    /// Takes over a connection that was accepted on an HTTP/1.1 port.
    pub fn take_over(&mut self, connection: Http2Connection) {
        let Http2Connection { socket, unread } = connection;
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
        for id in clients.flush_list.take() {
            let Some(client) = clients.find(id) else {
                continue;
            };
            client.drain_queue(now);
            if let Some(out) = net.out(id) {
                client.write(out, &service);
            }
            if let Some(ended_by) = client.queue.closed_by() {
                net.close(id, ended_by);
            }
        }
        net.flush();
    }

    /// Ends calls that have timed out.
    pub fn expire_calls(&mut self, now: Instant) {
        let Self { net, clients } = self;
        for client in clients.open.iter_mut().flatten() {
            let mut ends = Vec::new();
            if client.http2.expire_calls(now, &mut ends)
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
    pub fn on_stall(&mut self, now: Now) {
        self.net.on_stall(now);
    }

    /// See [`Net::report_traffic`].
    pub fn report_traffic(&self, stats: &mut Stats) {
        self.net.report_traffic(stats);
    }

    /// See [`Net::prepare_sleep`].
    pub fn prepare_sleep(&mut self, now: Now, deadline: Option<Instant>) -> bool {
        self.clients.flush_list.is_empty() && self.net.prepare_sleep(now, deadline)
    }
}

impl<S: GrpcService> fmt::Debug for GrpcServer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("connections", &self.net.connections())
            .finish_non_exhaustive()
    }
}

impl<S: GrpcService> GrpcClients<S> {
    fn find(&mut self, id: ConnectId) -> Option<&mut GrpcClient<S>> {
        let client = self.open.get_mut(id.slot as usize)?.as_deref_mut();
        client.filter(|client| client.id == id)
    }
}

impl<S: GrpcService> GrpcClient<S> {
    /// Moves the queued messages into the HTTP/2 state.
    fn drain_queue(&mut self, now: Instant) {
        for queued in self.queue.take() {
            match queued {
                PendingGrpcMessage::Stream(message, number) => {
                    self.http2.push(now, message, number)
                }
                PendingGrpcMessage::Response(call, message) => {
                    self.http2.respond(now, call, message)
                }
            }
        }
    }

    fn write(&mut self, out: &mut Outgoing, service: &S) {
        if !self.http2.has_output() {
            return;
        }
        let Self {
            queue,
            connection,
            http2,
            ..
        } = self;
        let mut writer = GrpcWriter {
            out,
            queue,
            has_room_again: false,
        };
        let has_written = http2.write(&mut writer);
        if writer.has_room_again {
            service.on_writable(connection);
        }
        queue.update_blocked(http2.has_output(), has_written);
    }
}

/// Writes a client's HTTP/2 output to its connection.
struct GrpcWriter<'a> {
    out: &'a mut Outgoing,
    queue: &'a GrpcSendQueue,
    has_room_again: bool,
}

impl GrpcOutput for GrpcWriter<'_> {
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
            self.out.shared(&Rc::new(SharedBody::new(bytes)));
        }
    }

    fn on_push_written(&mut self, message: &GrpcMessage, number: Option<u32>) {
        if let Some(number) = number {
            self.out.mark(number);
        }
        self.has_room_again |= self.queue.on_written(message.len());
    }
}

impl<S: GrpcService> net::FrameService<Http2Framing> for GrpcClients<S> {
    fn opened(&mut self, id: ConnectId, peer: SocketAddr, local: SocketAddr) {
        let queue = Rc::new(GrpcSendQueue::new(Rc::clone(&self.flush_list), id));
        let connection = self.service.opened(peer, local, Rc::clone(&queue));
        let slot = id.slot as usize;
        if slot >= self.open.len() {
            self.open.resize_with(slot + 1, || None);
        }
        self.open[slot] = Some(Box::new(GrpcClient {
            id,
            queue,
            connection,
            http2: GrpcConnection::new(Rc::clone(&self.partial_bytes)),
        }));
    }

    fn on_certificate(&mut self, id: ConnectId, certificate: &PeerCertificate) {
        let service = Rc::clone(&self.service);
        if let Some(client) = self.find(id) {
            service.on_certificate(&client.connection, certificate);
        }
    }

    fn frame(&mut self, id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        let (service, now) = (Rc::clone(&self.service), self.now);
        let Some(client) = self.find(id) else {
            return Flow::Close(SocketEndedBy::Us(CloseReason::BadFrame));
        };
        let GrpcClient {
            queue,
            connection,
            http2,
            ..
        } = client;
        let mut is_over = false;
        let mut on_event = |event: GrpcEvent<'_>| match event {
            GrpcEvent::Request { call, message } => {
                let (service, queue) = (Rc::clone(&service), Rc::clone(queue));
                let mut answer = Box::pin(service.answer(Rc::clone(connection), message));
                // The first poll forwards or even answers most requests, so do it in this turn
                // instead of waiting for the task to run.
                match answer
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                {
                    Poll::Ready(message) => queue.respond(call, message),
                    Poll::Pending => {
                        rt::spawn(async move { queue.respond(call, answer.await) });
                    }
                }
            }
            GrpcEvent::StreamOpened => queue.on_stream_opened(),
            GrpcEvent::StreamMessage(message) => service.on_stream_message(connection, message),
            GrpcEvent::StreamEnded => is_over = true,
        };
        if let Err(fault) = http2.on_frame(now, bytes, out.bytes(), &mut on_event) {
            self.bad_frame(id, &fault, out);
            return Flow::Close(SocketEndedBy::Us(CloseReason::BadFrame));
        }
        if is_over {
            // The server cannot push anything without the client's stream.
            return Flow::Close(SocketEndedBy::Peer);
        }
        if http2.has_output() {
            queue.schedule_flush();
        }
        Flow::Continue
    }

    fn bad_frame(&mut self, id: ConnectId, fault: &Http2Error, out: &mut Outgoing) {
        tracing::debug!(target: "rollcall_io::grpc", connection = %id, %fault, "gRPC connection ended");
        grpc::write_go_away(*fault, out.bytes());
    }

    fn sent(&mut self, id: ConnectId, number: u32) {
        let service = Rc::clone(&self.service);
        if let Some(client) = self.find(id) {
            service.sent(&client.connection, number);
        }
    }

    fn writable(&mut self, id: ConnectId) {
        if let Some(client) = self.find(id) {
            client.queue.schedule_flush();
        }
    }

    fn closed(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        if self.find(id).is_none() {
            return;
        }
        if let Some(client) = self.open[id.slot as usize].take() {
            client.queue.close(ended_by);
            self.service.closed(&client.connection, ended_by);
        }
    }
}
