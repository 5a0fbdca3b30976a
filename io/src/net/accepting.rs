//! Turns accepted sockets into connections: applies the limits, refuses, and pauses accepting while
//! the table is full.

use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::connections::{Admission, AdmissionError};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use socket2::SockRef;

use super::connection::Announcement;
use super::proxied::ProxiedSocket;
use super::tls_mode::ConnectionTls;
use super::{ConnectionPhase, Deadline, FrameService, Framing, Net, NetConnection, SocketKey};
use crate::listener;
use crate::log_limit::LogLimiter;

/// At most one refusal is logged per interval.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this core is accepting, and the limits that it applies.
pub(super) struct AcceptControl {
    pub(super) admission: Arc<Admission>,
    state: AcceptState,
    refusal_log: LogLimiter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AcceptState {
    Accepting,
    /// The process lacks descriptors or memory. Accepting resumes at `retry_at`, or when a
    /// connection of this core ends.
    OutOfResources {
        retry_at: Instant,
    },
    /// The table is full. Accepting resumes when a connection ends.
    Full,
    Stopped,
}

impl AcceptControl {
    pub(super) fn new(admission: Arc<Admission>) -> Self {
        Self {
            admission,
            state: AcceptState::Accepting,
            refusal_log: LogLimiter::new(1, REFUSAL_LOG_INTERVAL),
        }
    }

    pub(super) fn stop(&mut self) {
        self.state = AcceptState::Stopped;
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        match self.state {
            AcceptState::OutOfResources { retry_at } => Some(retry_at),
            _ => None,
        }
    }

    pub(super) fn log_refusal(&self, now: Instant, peer: SocketAddr, refusal: impl Display) {
        let Some(suppressed) = self.refusal_log.allow_at(now) else {
            return;
        };
        let refused = suppressed + 1;
        tracing::warn!(target: "rollcall_io::net::accepting", %peer, refused, reason = %refusal, "connections refused");
    }
}

impl<F: Framing> Net<F> {
    /// Takes over a connection that was accepted elsewhere, with the bytes already read from it.
    /// `forwarded` is the client of its PROXY protocol header.
    pub fn adopt<S: FrameService<F>>(
        &mut self,
        socket: OwnedFd,
        unread: &[u8],
        forwarded: Option<SocketAddr>,
        service: &mut S,
    ) {
        let Some(key) = self.on_accepted(socket, service) else {
            return;
        };
        if self.open_proxied(key, forwarded, service)
            && let Some(connection) = self.slots.find(key)
        {
            let is_undetected = matches!(connection.tls_mode, ConnectionTls::Undetected);
            connection.partial.extend_from_slice(unread);
            self.partial_bytes += connection.partial.capacity();
            if is_undetected {
                // The previous owner has established that it is plaintext.
                self.admit(key, false, service);
            }
            self.offer_again(key, service);
        }
    }

    pub(super) fn on_accepted<S: FrameService<F>>(
        &mut self,
        socket: OwnedFd,
        service: &mut S,
    ) -> Option<SocketKey> {
        // `None` if the client has already reset it.
        let (peer, local) = addresses(&socket)?;
        self.deferred_closes.note_accepted(self.now);
        if self.slots.is_full() || self.accepting.state == AcceptState::Stopped {
            let limit = self.settings.connections_max;
            self.refuse(&socket, peer, AdmissionError::Connections { limit });
            return None;
        }
        if let Err(refusal) = self.accepting.admission.enter(peer.ip()) {
            self.refuse(&socket, peer, refusal);
            return None;
        }
        let mut connection = NetConnection::new(peer, self.now);
        if self.settings.tls.is_some() {
            connection.tls_mode = ConnectionTls::Undetected;
        }
        let is_proxy = self.accepting.admission.trusted_proxies().contains(peer.ip());
        connection.proxied = is_proxy.then(|| ProxiedSocket::new(peer.ip()));
        connection.announcement = Some(Box::new(Announcement { local, is_forwarded: false }));
        let key = self.slots.insert(connection);
        // This fails only for a dead socket, whose end is reported soon.
        let _ = listener::spread_keepalive(&socket, key.slot as usize);
        if let Err(error) = self.transport.adopt(key, socket) {
            self.slots.remove(key);
            self.accepting.admission.leave(peer.ip());
            tracing::warn!(target: "rollcall_io::net::accepting", %peer, %error, "connection refused: cannot register the socket");
            self.traffic.refused += 1;
            return None;
        }
        self.traffic.opened += 1;
        if !is_proxy && self.settings.tls.is_none() {
            self.admit(key, false, service);
        }
        self.schedule(key, Deadline::Idle);
        self.update_reading(key);
        if self.slots.is_full() {
            self.accepting.state = AcceptState::Full;
            self.transport.accept(false);
            self.finish_stall_recovery();
        }
        Some(key)
    }

    /// Reports a connection to the service, unless the service knows it.
    pub(super) fn announce<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let id = self.id(key);
        if let Some(connection) = self.slots.find(key)
            && let Some(announcement) = connection.announcement.take()
        {
            service.opened(id, connection.peer, announcement.local);
            if announcement.is_forwarded {
                service.on_forwarded(id);
            }
        }
    }

    /// Resets the connections that the service does not know, and so cannot move to another node.
    pub(super) fn refuse_unannounced(&mut self) {
        let unannounced = self
            .slots
            .iter()
            .filter(|(_, it)| it.phase == ConnectionPhase::Open && it.announcement.is_some());
        for key in Vec::from_iter(unannounced.map(|(key, _)| key)) {
            self.traffic.refused_draining += 1;
            self.abort(key, SocketEndedBy::Us(CloseReason::Drain));
        }
    }

    /// Resets the connection, so that the client tries another node at once.
    pub(super) fn refuse(&mut self, socket: &OwnedFd, peer: SocketAddr, refusal: AdmissionError) {
        match refusal {
            _ if self.accepting.state == AcceptState::Stopped => self.traffic.refused_draining += 1,
            AdmissionError::Connections { .. } => self.traffic.refused += 1,
            AdmissionError::PerKey { .. } => self.traffic.refused_of_address += 1,
        }
        self.finish_stall_recovery();
        // If this fails, the client sees a normal close and reacts the same way.
        let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
        self.accepting.log_refusal(self.now, peer, refusal);
    }

    pub(super) fn on_accept_stopped(&mut self, error: &io::Error) {
        if self.accepting.state == AcceptState::Stopped {
            return;
        }
        tracing::warn!(target: "rollcall_io::net::accepting", %error, connections = self.slots.len(), "accepting stopped: raise the limit of open files");
        self.accepting.state =
            AcceptState::OutOfResources { retry_at: self.now + self.settings.accept_retry };
        self.finish_stall_recovery();
    }

    /// Resumes accepting if the reason for the pause may be gone.
    pub(super) fn retry_accepting(&mut self, connection_ended: bool) -> bool {
        let again = match self.accepting.state {
            AcceptState::Accepting | AcceptState::Stopped => false,
            AcceptState::Full => connection_ended && !self.slots.is_full(),
            AcceptState::OutOfResources { retry_at } => connection_ended || retry_at <= self.now,
        };
        if again {
            self.accepting.state = AcceptState::Accepting;
            self.transport.accept(true);
        }
        again
    }

    pub(super) fn on_released(&mut self, key: SocketKey) {
        let Some(connection) = self.slots.remove(key) else {
            return;
        };
        self.traffic.closed += 1;
        let proxy = connection.proxied.as_ref().map(|it| it.proxy);
        self.accepting.admission.leave(proxy.unwrap_or(connection.peer.ip()));
        self.partial_bytes -= connection.partial_bytes();
        let NetConnection { out, partial, .. } = *connection;
        self.pool.recycle_partial(partial);
        if let Some(out) = out {
            self.pool.recycle_outgoing(out);
        }
        self.retry_accepting(true);
    }
}

/// The remote and local address. A dual-stack listener reports IPv4 as `::ffff:a.b.c.d`, which is
/// converted to `a.b.c.d`.
fn addresses(socket: &OwnedFd) -> Option<(SocketAddr, SocketAddr)> {
    let socket = SockRef::from(socket);
    let peer = socket.peer_addr().ok()?.as_socket()?;
    let local = socket.local_addr().ok()?.as_socket()?;
    Some((canonical(peer), canonical(local)))
}

fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())),
        // Keep the scope id.
        IpAddr::V6(_) => address,
    }
}
