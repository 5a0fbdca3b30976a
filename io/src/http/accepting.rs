//! The listening sockets of an HTTP port, and the tasks that accept or refuse its connections.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::connections::{Admission, ConnectionPermit};
use rollcall_cluster::limits;
use socket2::SockRef;

use super::handshakes::AcceptedConnection;
use super::permits::{HttpPermit, HttpPermits};
use super::transport::{ConnectionOrigin, PeerKind};
use super::{HandoffChannel, HttpRefusal, HttpServerState, HttpService, connection};
use crate::executor::rt::{sleep, spawn};
use crate::listener::{ListenError, RefusedPort, bind_all, bind_exclusive};
use crate::runtime::{self, TcpStream};
use crate::sockets::stream::canonical;
use crate::tls::PortTls;

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A bound port that is not served yet. Bind all ports before serving the first.
#[derive(Debug)]
pub struct HttpListener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<PortTls>,
    admission: Option<Arc<Admission>>,
}

impl HttpListener {
    /// Binds a port for one server. A port in use is an error.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let backlog = i32::try_from(limits::HTTP_CONNECTIONS_MAX).unwrap_or(i32::MAX);
        Self::new(bind_exclusive(address, backlog)?)
    }

    /// Binds a port with one listener per core, over which the kernel spreads the connections.
    pub fn bind_for_cores(address: SocketAddr, cores: usize) -> Result<Vec<Self>, ListenError> {
        let sockets = bind_all(address, cores)?.listeners.into_iter();
        let listeners = sockets.map(Self::new).collect::<io::Result<_>>();
        listeners.map_err(|error| ListenError::Kernel { address, error })
    }

    fn new(socket: TcpListener) -> io::Result<Self> {
        // Accepted sockets inherit this limit. It keeps kernel buffering from counting as progress
        // of a client that reads nothing.
        SockRef::from(&socket).set_send_buffer_size(limits::HTTP_SEND_BUFFER_BYTES)?;
        Ok(Self { address: socket.local_addr()?, socket, tls: None, admission: None })
    }

    /// Allows or requires TLS on this port.
    #[must_use]
    pub fn with_tls(self, tls: Option<PortTls>) -> Self {
        Self { tls, ..self }
    }

    /// Counts the connections of this port against the limits of `admission`.
    #[must_use]
    pub fn with_admission(self, admission: &Arc<Admission>) -> Self {
        let admission = Some(Arc::clone(admission));
        Self { admission, ..self }
    }

    /// The bound address, with the actual port if the system chose it.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// This port, for refusing its clients with status 503. `message` must need no escaping in JSON.
    pub fn refused_with(&self, message: &str) -> io::Result<RefusedPort> {
        RefusedPort::new(&self.socket, Some(HttpRefusal::busy(message).serialize()))
    }

    /// Registers a second handle of the socket with this executor.
    pub(super) fn acceptor(&self) -> io::Result<Acceptor> {
        Ok(Acceptor {
            listener: runtime::TcpListener::from_std(self.socket.try_clone()?)?,
            tls: self.tls.clone(),
            admission: self.admission.clone(),
        })
    }

    /// Wakes the pending accept with an error. Dropping it would lose a connection and its
    /// descriptor.
    pub(super) fn shut_down(&self) {
        if let Err(error) = SockRef::from(&self.socket).shutdown(Shutdown::Both) {
            tracing::warn!(target: "rollcall_io::http", %error, address = %self.address, "cannot shut the HTTP listener down");
        }
    }
}

/// Accepts the connections of one listener.
pub(super) struct Acceptor {
    listener: runtime::TcpListener,
    tls: Option<PortTls>,
    admission: Option<Arc<Admission>>,
}

impl Acceptor {
    /// Accepts until the server stops. The pending accept is never dropped.
    pub(super) async fn run<S: HttpService>(self, server: &HttpServerState, service: &S) {
        let permits = &server.permits;
        let (mut has_failed, mut accepted) = (false, 0);
        while !permits.is_stopping() {
            match self.listener.accept().await {
                Ok(stream) => {
                    has_failed = false;
                    accepted += 1;
                    // Near a limit, an evicted connection must release its descriptor before the next accept.
                    let has_room = self.on_accepted(stream, server, service);
                    if !has_room {
                        server.handshakes.close_if(&|it, _| it.permit.is_evicted());
                    }
                    if !has_room || accepted >= permits.pacer.batch_size() {
                        accepted = 0;
                        runtime::yield_to_io().await;
                    }
                }
                Err(_) if permits.is_stopping() => break,
                Err(error) => {
                    // The usual cause is a lack of descriptors. Wait for others to close instead of
                    // spinning.
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(target: "rollcall_io::http", %error, "cannot accept HTTP connections");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Returns whether the port has room for more connections like this one.
    fn on_accepted<S: HttpService>(
        &self,
        stream: TcpStream,
        server: &HttpServerState,
        service: &S,
    ) -> bool {
        let permits = &server.permits;
        // Both fail only if the client has already disconnected.
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            return true;
        };
        let peer = canonical(peer);
        match self.admit(peer, canonical(local), permits) {
            Ok((permit, origin)) => {
                let tls = self.tls.clone();
                server.handshakes.admit(AcceptedConnection { stream, tls, permit, origin });
            }
            Err(refusal) => {
                service.on_refused(peer, &refusal);
                refusal.send_and_shut_down(&stream);
            }
        }
        permits.has_spare_room(peer.ip())
    }

    fn admit(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        permits: &Rc<HttpPermits>,
    ) -> Result<(HttpPermit, ConnectionOrigin), HttpRefusal> {
        let admission = self.admission.as_ref();
        let admitted = admission.map(|it| ConnectionPermit::acquire(it, peer.ip())).transpose();
        let of_proxy = admission.filter(|it| it.trusted_proxies().contains(peer.ip()));
        let origin = ConnectionOrigin {
            peer,
            kind: of_proxy.cloned().map_or(PeerKind::Client, PeerKind::Proxy),
            local,
            tls: None,
            certificate: None,
            trust: None,
            _admitted: admitted.map_err(|error| HttpRefusal::busy(error.to_string()))?,
        };
        Ok((permits.acquire(peer.ip(), origin.is_proxy())?, origin))
    }
}

/// Receives handed-off connections for as long as this executor runs. After the server has stopped,
/// they are closed at once.
pub(super) async fn receive_handoffs<S: HttpService>(
    handoff: HandoffChannel,
    permits: Rc<HttpPermits>,
    service: Rc<S>,
) {
    loop {
        for transferred in handoff.next().await {
            match permits.acquire(transferred.peer().ip(), transferred.origin.is_proxy()) {
                Ok(permit) => {
                    spawn(connection::resume(transferred, permit, Rc::clone(&service)));
                }
                Err(refusal) => {
                    service.on_refused(transferred.peer(), &refusal);
                    transferred.refuse(&refusal);
                }
            }
        }
    }
}
