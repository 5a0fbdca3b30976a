//! A gRPC connection from a trusted proxy that has sent no PROXY protocol header.
//!
//! A Nacos connection belongs to one client, so `X-Forwarded-For` of its first call names the client
//! of all calls.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::admission::connections::{Admission, AppPermit};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::proxy::forwarded_grpc_client;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{GrpcSendQueue, GrpcService};
use crate::tls::PeerCertificate;

pub(super) struct ProxiedGrpc {
    admission: Arc<Admission>,
    /// Present until the first call.
    proxy: Option<SocketAddr>,
    local: SocketAddr,
    pub(super) certificate: Option<PeerCertificate>,
    client_permit: Option<AppPermit>,
    /// Whether the client's address is at its limit, so that the connection must close.
    pub(super) is_refused: bool,
}

impl ProxiedGrpc {
    /// Returns `None` unless `peer` is a trusted proxy.
    pub(super) fn of(
        admission: &Arc<Admission>,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> Option<Box<Self>> {
        admission.trusted_proxies().contains(peer.ip()).then(|| {
            Box::new(Self {
                admission: Arc::clone(admission),
                proxy: Some(peer),
                local,
                certificate: None,
                client_permit: None,
                is_refused: false,
            })
        })
    }

    /// Replaces the service's connection, which is still unused, if the first block names a client.
    pub(super) fn on_header_block<S: GrpcService>(
        &mut self,
        block: &[u8],
        service: &Rc<S>,
        queue: &Rc<GrpcSendQueue>,
        connection: &mut Rc<S::Connection>,
    ) {
        let (trusted, proxy) = (self.admission.trusted_proxies(), self.proxy.take());
        let Some(client) = proxy.and_then(|it| forwarded_grpc_client(trusted, it, block)) else {
            return;
        };
        service.closed(connection, SocketEndedBy::Peer);
        *connection = service.opened(client, self.local, Rc::clone(queue));
        service.on_forwarded(connection);
        if let Some(certificate) = self.certificate.take() {
            service.on_certificate(connection, &certificate);
        }
        match self.admission.acquire_forwarded(client.ip()) {
            Ok(permit) => self.client_permit = Some(permit),
            Err(error) => {
                service.on_refused(connection, &Refusal::new(RefusalKind::Busy, error.to_string()));
                self.is_refused = true;
            }
        }
    }
}
