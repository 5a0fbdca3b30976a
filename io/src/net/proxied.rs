//! The connections of trusted proxies. The service learns of one only when its first bytes have
//! shown whether a PROXY protocol header names another client.

use std::net::{IpAddr, SocketAddr};

use rollcall_cluster::admission::connections::AppPermit;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::proxy::{HeaderProgress, ProxyHeaderError, ProxyHeaderReader};

use super::tls_mode::ConnectionTls;
use super::transport::Chunk;
use super::{Deadline, FrameService, Framing, Net, SocketKey};

/// What only the connection of a trusted proxy has.
#[derive(Debug)]
pub(crate) struct ProxiedSocket {
    /// The address under which the socket was admitted.
    pub(super) proxy: IpAddr,
    /// Present until the client is known.
    pub(super) reader: Option<ProxyHeaderReader>,
    client_permit: Option<AppPermit>,
}

impl ProxiedSocket {
    pub(super) fn new(proxy: IpAddr) -> Box<Self> {
        let reader = Some(ProxyHeaderReader::default());
        Box::new(Self { proxy, reader, client_permit: None })
    }
}

impl<F: Framing> Net<F> {
    /// Removes the bytes of the header from `chunk`. Returns whether others remain to be processed.
    #[cold]
    pub(super) fn read_proxy_header<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        chunk: &mut Chunk,
        service: &mut S,
    ) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let Some(reader) = connection.proxied.as_mut().and_then(|it| it.reader.as_mut()) else {
            return true;
        };
        if reader.held().is_empty() {
            connection.frame_started_at = self.now;
        }
        match reader.read(self.transport.bytes(chunk)) {
            Ok(HeaderProgress::Incomplete) => {
                self.schedule(key, Deadline::Frame);
                false
            }
            Ok(HeaderProgress::Absent) => {
                connection.partial.extend_from_slice(reader.held());
                self.partial_bytes += connection.partial.capacity();
                let may_be_tls = matches!(connection.tls_mode, ConnectionTls::Undetected);
                let first = connection.partial.first().copied().filter(|_| may_be_tls);
                self.open_proxied(key, None, service)
                    && first.is_none_or(|it| self.detect_tls(key, it, service))
            }
            Ok(HeaderProgress::Complete { taken, client }) => {
                chunk.skipped = taken;
                let client = client.unwrap_or(connection.peer);
                self.open_proxied(key, Some(client), service) && taken < chunk.len
            }
            Err(error) => {
                self.refuse_proxy_header(key, error);
                false
            }
        }
    }

    /// Opens a proxy's connection, as that of the `forwarded` client if it had a
    /// header. Returns false if the connection was refused.
    pub(super) fn open_proxied<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        forwarded: Option<SocketAddr>,
        service: &mut S,
    ) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let Some(proxied) = &mut connection.proxied else {
            return true;
        };
        if let Some(client) = forwarded {
            match self.accepting.admission.acquire_forwarded(client.ip()) {
                Ok(permit) => proxied.client_permit = Some(permit),
                Err(refusal) => {
                    self.traffic.refused_of_address += 1;
                    self.accepting.log_refusal(self.now, client, refusal);
                    self.abort(key, SocketEndedBy::Us(CloseReason::Limit));
                    return false;
                }
            }
            connection.peer = client;
        }
        proxied.reader = None;
        if let Some(announcement) = &mut connection.announcement {
            announcement.is_forwarded = forwarded.is_some();
        }
        if self.settings.tls.is_none() {
            self.admit(key, false, service);
        }
        true
    }

    pub(super) fn refuse_proxy_header(&mut self, key: SocketKey, error: ProxyHeaderError) {
        if let Some(connection) = self.slots.find(key) {
            self.traffic.refused_proxy_header += 1;
            self.accepting.log_refusal(self.now, connection.peer, error);
            self.abort(key, SocketEndedBy::Us(CloseReason::BadFrame));
        }
    }
}
