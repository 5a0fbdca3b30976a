//! A gRPC server on a data core, built on the same connection table as Bolt. A connection stays on
//! the core that accepted it, sends once per turn, and holds no buffer while idle.
//!
//! Responses, and the messages that the service pushes, wait in the
//! connection's [`GrpcSendQueue`] until the core flushes.

mod client;
mod closing;
mod memory;
mod proxied;
mod send_queue;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rollcall_cluster::admission::HandshakeQueue;
use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::bolt::Measured;
use rollcall_protocol::grpc::{self, GrpcConnection, GrpcMemory, Http2Error};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::refusal::Refusal;

use crate::buffer_budget::{BufferAccount, BufferKind};
use crate::executor::WakeHandle;
use crate::http::Http2Connection;
use crate::net::{
    self, Flow, FrameLen, Framing, Net, NetOptions, Outgoing, SocketBacklog, TransportKind,
};
use crate::tls::PeerCertificate;
use client::GrpcClient;
use closing::Closing;
use proxied::ProxiedGrpc;
use send_queue::FlushList;
pub use send_queue::GrpcSendQueue;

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
    /// Whether long pushes are compressed for the clients that accept gzip.
    fn compresses_pushes(&self) -> bool {
        false
    }

    /// A trusted proxy has named the client, which is not local whatever its address.
    fn on_forwarded(&self, _connection: &Self::Connection) {}
    /// The client presented a certificate.
    fn on_certificate(&self, _connection: &Self::Connection, _certificate: &PeerCertificate) {}
    /// Takes a unary request. It must get one [`GrpcSendQueue::respond`], at once or later.
    fn on_request(
        self: &Rc<Self>,
        connection: &Rc<Self::Connection>,
        call: u32,
        message: Cow<'_, [u8]>,
    );
    /// The client sent a message on its stream.
    fn on_stream_message(&self, connection: &Self::Connection, message: &[u8]);
    /// The transport has refused a call or the whole connection, and has told the client.
    fn on_refused(&self, _connection: &Self::Connection, _refusal: &Refusal) {}
    /// The message tagged with `number` has been sent.
    fn sent(&self, connection: &Self::Connection, number: u32);
    /// A send queue that was full has room again.
    fn on_writable(&self, connection: &Self::Connection);
    /// A connection ended.
    fn closed(self: &Rc<Self>, connection: &Self::Connection, ended_by: SocketEndedBy);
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
    /// The server's own limits. They cover the connection table's buffers and the messages together.
    partial_bytes_max: usize,
    unsent_bytes_max: usize,
    /// Charges the messages to the budget of the core.
    account: BufferAccount,
    /// The connections that wait for the compressor.
    compressing: BTreeSet<ConnectId>,
}

struct GrpcClients<S: GrpcService> {
    service: Rc<S>,
    admission: Arc<Admission>,
    /// Indexed by the slot in the connection table.
    open: Vec<Option<Box<GrpcClient<S>>>>,
    flush_list: Rc<FlushList>,
    memory: Rc<GrpcMemory>,
    now: Instant,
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
        let memory = service.compresses_pushes().then(GrpcMemory::with_compressor);
        Ok(Self {
            partial_bytes_max: settings.partial_bytes_max,
            unsent_bytes_max: settings.unsent_bytes_per_core_max,
            account: BufferAccount::open(),
            compressing: BTreeSet::new(),
            net: Net::new(core, kind, listeners, wake_handle, Arc::clone(&admission), settings)?,
            clients: GrpcClients {
                service,
                admission,
                open: Vec::new(),
                flush_list: Rc::new(FlushList::new(wake_handle.clone())),
                memory: Rc::new(memory.unwrap_or_default()),
                now: Instant::default(),
            },
        })
    }

    /// Takes over a connection that was accepted on an HTTP/1.1 port.
    pub fn take_over(&mut self, connection: Http2Connection) {
        let Http2Connection { socket, unread, forwarded } = connection;
        self.net.adopt(socket, &unread, forwarded, &mut self.clients);
    }

    /// Handles pending input. Returns false if there was none.
    pub fn poll(&mut self, now: Now) -> bool {
        self.clients.now = now.monotonic;
        let has_worked = self.net.poll(now, &mut self.clients);
        self.limit(BufferKind::Partial);
        has_worked
    }

    /// Sends the queued messages, and closes the connections marked for closing.
    pub fn flush(&mut self) {
        let scheduled = self.clients.flush_list.take();
        for &id in &scheduled {
            self.flush_client(id);
        }
        self.clients.flush_list.recycle(scheduled);
        if self.clients.memory.compressor().is_some_and(|mut it| it.advance()) {
            for id in std::mem::take(&mut self.compressing) {
                self.flush_client(id);
            }
        }
        self.limit(BufferKind::Unsent);
        if self.charge() {
            self.review(BufferKind::Unsent);
            self.review(BufferKind::Partial);
        }
        self.net.flush();
        self.net.finish_sends(&mut self.clients);
    }

    fn flush_client(&mut self, id: ConnectId) {
        let now = self.clients.now;
        self.with_client(id, |client, out| client.flush(now, out));
        if self.clients.find(id).is_some_and(|it| it.http2.awaits_compression()) {
            self.compressing.insert(id);
        }
    }

    /// Ends calls that have timed out, and frees what a burst has left.
    pub fn expire_calls(&mut self, now: Instant) {
        if let Some(mut compressor) = self.clients.memory.compressor() {
            compressor.forget_finished();
        }
        // The rest of a message may have arrived and be unread.
        let expired_until = now - self.net.backlog().input_lag;
        let mut late = Vec::new();
        for client in self.clients.open.iter_mut().flatten() {
            client.http2.shrink();
            if client.http2.next_timeout().is_some_and(|at| at <= expired_until) {
                late.push(client.id);
            }
        }
        for id in late {
            self.with_client(id, |client, out| {
                client.handle(out, |http2, out| http2.handle_timeout(now, out))
            });
        }
    }

    /// Runs `work` on an open connection, and closes the connection if `work` asks for that.
    fn with_client(
        &mut self,
        id: ConnectId,
        work: impl FnOnce(&mut GrpcClient<S>, &mut Outgoing) -> Result<(), Closing>,
    ) {
        if let (Some(client), Some(out)) = (self.clients.find(id), self.net.out(id))
            && let Err(closing) = work(client, out)
        {
            let mut notice = Vec::new();
            let ended_by = client.go_away(closing, &mut notice);
            self.net.close_with_notice(id, ended_by, &notice);
        }
    }

    /// See [`Net::backlog`].
    pub fn backlog(&self) -> SocketBacklog {
        self.net.backlog()
    }

    /// See [`Net::input_lag`].
    pub fn input_lag(&self, now: Instant) -> Duration {
        self.net.input_lag(now)
    }

    /// See [`Net::handshakes`].
    pub fn handshakes(&self) -> &HandshakeQueue {
        self.net.handshakes()
    }

    /// The same queue, for setting its pace.
    pub fn handshakes_mut(&mut self) -> &mut HandshakeQueue {
        self.net.handshakes_mut()
    }

    /// Stops accepting. Open connections stay open.
    pub fn stop_accepting(&mut self) {
        self.net.stop_accepting();
    }

    /// Restarts all timers after a stall, during which this core could not receive.
    pub fn on_stall(&mut self, now: Now) {
        self.net.on_stall(now);
        for client in self.clients.open.iter_mut().flatten() {
            client.http2.restart_timers(now.monotonic);
            client.queue.restart_timer();
        }
    }

    /// The bytes of the connection that has this send queue.
    pub fn traffic_of(&mut self, queue: &GrpcSendQueue) -> Option<ClientTraffic> {
        self.net.traffic_of(queue.connection)
    }

    /// See [`Net::report_traffic`].
    pub fn report_traffic(&self, stats: &mut Stats) {
        self.net.report_traffic(stats);
        let memory = &self.clients.memory;
        stats.queue_partial_bytes += memory.received_bytes() as u64;
        stats.queue_write_bytes += memory.unsent_bytes() as u64;
        stats.memory_buffers += memory.compressor().map_or(0, |it| it.bytes()) as u64;
        stats.memory_buffers += (memory.received_bytes() + memory.unsent_bytes()) as u64;
    }

    /// See [`Net::prepare_sleep`].
    pub fn prepare_sleep(&mut self, now: Now, deadline: Option<Instant>) -> bool {
        self.clients.flush_list.is_empty()
            && self.clients.memory.compressor().is_none_or(|it| it.is_idle())
            && self.net.prepare_sleep(now, deadline)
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
            service: Rc::clone(&self.service),
            queue,
            connection,
            proxied: ProxiedGrpc::of(&self.admission, peer, local),
            http2: GrpcConnection::new(Rc::clone(&self.memory)),
        }));
    }

    fn on_forwarded(&mut self, id: ConnectId) {
        if let Some(client) = self.find(id) {
            client.proxied = None;
            client.service.on_forwarded(&client.connection);
        }
    }

    fn on_certificate(&mut self, id: ConnectId, certificate: &PeerCertificate) {
        if let Some(client) = self.find(id) {
            if let Some(proxied) = &mut client.proxied {
                proxied.certificate = Some(certificate.clone());
            }
            client.service.on_certificate(&client.connection, certificate);
        }
    }

    fn frame(&mut self, id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        let now = self.now;
        let Some(client) = self.find(id) else {
            return Flow::Close(SocketEndedBy::Us(CloseReason::BadFrame));
        };
        match client.handle(out, |http2, out| http2.on_frame(now, bytes, out)) {
            Ok(()) => Flow::Continue,
            Err(closing) => Flow::Close(client.go_away(closing, out.bytes())),
        }
    }

    fn bad_frame(&mut self, id: ConnectId, error: &Http2Error, out: &mut Outgoing) {
        if let Some(client) = self.find(id) {
            client.go_away(Closing::Error(*error), out.bytes());
        }
    }

    fn close_notice(&mut self, id: ConnectId, ended_by: SocketEndedBy) -> Option<Vec<u8>> {
        let mut notice = Vec::new();
        self.find(id)?.go_away(Closing::Ended(ended_by), &mut notice);
        Some(notice)
    }

    fn sent(&mut self, id: ConnectId, _: u32) {
        let now = self.now;
        if let Some(client) = self.find(id)
            && let Some(number) = client.http2.on_sent(now)
        {
            client.service.sent(&client.connection, number);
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
