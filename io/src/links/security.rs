//! What protects a link: TLS with certificates, TLS with the cluster secret, or nothing.
//!
//! A dialer tries them in that order, as far as it has and allows them. A node with the secret never
//! uses plaintext, so blocking TLS gains nothing.

use std::io;

use rollcall_cluster::link::{LinkRefusal, LinkRefusalReason, Secret, SecretMismatch, TlsMismatch};
use rustls::Connection;
use rustls::server::{Accepted, Acceptor};

use super::errors::HandshakeFailure;
use crate::sockets::peer_socket::PeerSocket;
use crate::tls::{LinkTls, SecretTls};

/// What protects one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkSecurity {
    Certificate,
    Secret,
    Plaintext,
}

impl LinkSecurity {
    pub(super) fn of(socket: &PeerSocket) -> Self {
        match (socket.is_tls(), socket.has_certificate()) {
            (true, true) => Self::Certificate,
            (true, false) => Self::Secret,
            (false, _) => Self::Plaintext,
        }
    }

    pub fn is_tls(self) -> bool {
        self != Self::Plaintext
    }
}

/// The ways in which a node can protect its links.
#[derive(Debug)]
pub(super) struct SecurityOptions {
    certificates: Option<LinkTls>,
    secret: Option<SecretTls>,
}

impl SecurityOptions {
    pub(super) fn new(secret: Option<&Secret>, certificates: Option<LinkTls>) -> Self {
        let requires_certificates = certificates.as_ref().is_some_and(|it| it.is_required);
        let secret = secret.filter(|_| !requires_certificates).map(SecretTls::new);
        Self { certificates, secret }
    }

    fn requires_certificates(&self) -> bool {
        self.certificates.as_ref().is_some_and(|it| it.is_required)
    }

    pub(super) fn allows(&self, security: LinkSecurity) -> bool {
        match security {
            LinkSecurity::Certificate => self.certificates.is_some(),
            LinkSecurity::Secret => self.secret.is_some(),
            LinkSecurity::Plaintext => !self.requires_certificates() && self.secret.is_none(),
        }
    }

    fn in_order(&self) -> impl Iterator<Item = LinkSecurity> {
        let all = [LinkSecurity::Certificate, LinkSecurity::Secret, LinkSecurity::Plaintext];
        all.into_iter().filter(|it| self.allows(*it))
    }

    /// What a dialer tries first.
    pub(super) fn preferred(&self) -> LinkSecurity {
        self.in_order().next().unwrap_or(LinkSecurity::Plaintext)
    }

    /// What a dialer tries if the peer does not take `refused`.
    pub(super) fn fallback(&self, refused: LinkSecurity) -> Option<LinkSecurity> {
        self.in_order().skip_while(|it| *it != refused).nth(1)
    }

    /// Starts TLS as the dialer. `unread` gets the plaintext that follows its handshake.
    pub(super) async fn dial(
        &self,
        socket: &PeerSocket,
        security: LinkSecurity,
        unread: &mut Vec<u8>,
    ) -> Result<(), HandshakeFailure> {
        match (security, &self.certificates, &self.secret) {
            (LinkSecurity::Certificate, Some(certificates), _) => {
                let (session, trust) = certificates.dial().map_err(failed)?;
                start(socket, security, session, unread).await.map(|()| socket.set_trust(trust))
            }
            (LinkSecurity::Secret, _, Some(secret)) => {
                start(socket, security, secret.dial().map_err(failed)?, unread).await
            }
            _ => Ok(()),
        }
    }

    /// Detects from the dialer's first bytes what it wants, and starts or refuses that.
    pub(super) async fn accept(
        &self,
        socket: &PeerSocket,
        unread: &mut Vec<u8>,
    ) -> Result<LinkSecurity, HandshakeFailure> {
        let Some(accepted) = read_client_hello(socket, unread).await? else {
            if self.requires_certificates() {
                socket.refuse(LinkRefusalReason::Tls);
                return Err(HandshakeFailure::tls(TlsMismatch::PeerHasNone));
            }
            return Ok(LinkSecurity::Plaintext);
        };
        let wants_secret = SecretTls::is_selected_by(&accepted.client_hello());
        let (security, config, trust) = match (wants_secret, &self.secret, &self.certificates) {
            (true, Some(secret), _) => (LinkSecurity::Secret, secret.accept(), None),
            (false, _, Some(certificates)) => {
                let (config, trust) = certificates.accept().map_err(failed)?;
                (LinkSecurity::Certificate, config, Some(trust))
            }
            (true, None, _) if !self.requires_certificates() => {
                return Err(LinkRefusal::Secret(SecretMismatch::LocalHasNone).into());
            }
            (true, None, _) => return Err(HandshakeFailure::tls(TlsMismatch::PeerHasNone)),
            (false, _, None) => return Err(HandshakeFailure::tls(TlsMismatch::LocalHasNone)),
        };
        let session = accepted.into_connection(config).map_err(|(error, _)| failed(error))?;
        start(socket, security, session.into(), unread).await?;
        trust.into_iter().for_each(|trust| socket.set_trust(trust));
        Ok(security)
    }
}

/// Returns `None` if the dialer does not use TLS, and leaves its bytes in `unread`.
async fn read_client_hello(
    socket: &PeerSocket,
    unread: &mut Vec<u8>,
) -> Result<Option<Accepted>, HandshakeFailure> {
    while PeerSocket::is_tls_handshake(unread).is_none() {
        receive(socket, unread).await?;
    }
    if PeerSocket::is_tls_handshake(unread) == Some(false) {
        return Ok(None);
    }
    let mut acceptor = Acceptor::default();
    loop {
        if unread.is_empty() {
            receive(socket, unread).await?;
        }
        let used = acceptor.read_tls(&mut &unread[..]).map_err(failed)?;
        unread.drain(..used);
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| failed(error))? {
            return Ok(Some(accepted));
        }
    }
}

/// Appends the next bytes of a handshake.
pub(super) async fn receive(
    socket: &PeerSocket,
    unread: &mut Vec<u8>,
) -> Result<(), HandshakeFailure> {
    match socket.read(unread).await.map_err(HandshakeFailure::from_io)? {
        0 => Err(HandshakeFailure::Disconnected),
        _ => Ok(()),
    }
}

async fn start(
    socket: &PeerSocket,
    security: LinkSecurity,
    session: Connection,
    unread: &mut Vec<u8>,
) -> Result<(), HandshakeFailure> {
    socket.start_tls(session, unread).await.map_err(|error| classify(&error, security))
}

fn classify(error: &io::Error, security: LinkSecurity) -> HandshakeFailure {
    let cause = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    match (security, cause) {
        (LinkSecurity::Secret, Some(cause)) if SecretTls::is_other_secret(cause) => {
            LinkRefusal::Secret(SecretMismatch::Differs).into()
        }
        (_, Some(cause)) => failed(cause),
        (LinkSecurity::Secret, None) => HandshakeFailure::tls(TlsMismatch::SecretDeclined),
        (_, None) => failed("the peer closed the connection; it probably has no certificate"),
    }
}

fn failed(why: impl ToString) -> HandshakeFailure {
    HandshakeFailure::tls(TlsMismatch::Handshake(why.to_string().into()))
}
