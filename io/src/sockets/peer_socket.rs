//! A connection to another server, in plaintext or with TLS.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{
    LinkFrame, LinkFrameKind, LinkRefusalReason, NodeIdentity, TlsMismatch,
};
use rustls::Connection;
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};

use crate::runtime::TcpStream;
use crate::sockets::stream::{self, shut_down};
use crate::tls::{CertificateNames, PeerTrust, TrustCheck};

/// The start of a TLS handshake record: its type and major version. As a frame length it would
/// exceed any hello.
const TLS_HANDSHAKE_PREFIX: [u8; 2] = [0x16, 0x03];

/// A connection with one reader and one writer at a time.
#[derive(Debug)]
pub(crate) struct PeerSocket {
    socket: RefCell<TcpStream>,
    tls: RefCell<Option<Box<Connection>>>,
    /// Present if the peer is a node with a certificate.
    trust: RefCell<Option<PeerTrust>>,
}

/// A connection in transit between executors.
#[derive(Debug)]
pub(crate) struct DetachedSocket {
    socket: std::net::TcpStream,
    tls: Option<Box<Connection>>,
    trust: Option<PeerTrust>,
}

impl PeerSocket {
    /// Wraps a socket. Every connection starts in plaintext.
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self { socket: RefCell::new(socket), tls: RefCell::default(), trust: RefCell::default() }
    }

    /// Whether these first bytes start a TLS handshake. `None` if more bytes are needed.
    pub(crate) fn is_tls_handshake(first: &[u8]) -> Option<bool> {
        let [kind, major, minor, ..] = first else {
            return None;
        };
        Some([*kind, *major] == TLS_HANDSHAKE_PREFIX && *minor != 0)
    }

    /// Performs the TLS handshake and encrypts all later traffic. `unread` holds the bytes received
    /// so far, and afterwards the plaintext that followed the handshake.
    pub(crate) async fn start_tls(
        &self,
        mut tls: Connection,
        unread: &mut Vec<u8>,
    ) -> io::Result<()> {
        let mut received = std::mem::take(unread);
        loop {
            let decrypted = decrypt(&mut tls, &received, unread);
            // Send pending records even after an error, so that the peer gets the alert.
            let mut records = Vec::new();
            drain_records(&mut tls, &mut records)?;
            self.write_all(&records).await?;
            decrypted?;
            if !tls.is_handshaking() {
                break;
            }
            received.clear();
            if stream::read(&self.socket, &mut received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.tls.replace(Some(Box::new(tls)));
        Ok(())
    }

    /// Whether the peer is a node that has presented a certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        self.trust.borrow().is_some()
    }

    /// Whether the connection uses TLS.
    pub(crate) fn is_tls(&self) -> bool {
        self.tls.borrow().is_some()
    }

    /// The certificates that the peer has presented.
    pub(crate) fn peer_chain(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.tls.borrow().as_ref()?.peer_certificates().map(<[_]>::to_vec)
    }

    /// Records the check that belongs to the completed TLS handshake.
    pub(crate) fn set_trust(&self, check: TrustCheck) {
        self.trust.replace(check.of_peer(self.peer_chain().as_deref()));
    }

    /// What the owner of a lasting connection must watch.
    pub(crate) fn trust(&self) -> Option<PeerTrust> {
        self.trust.borrow().clone()
    }

    /// The error if the peer has a certificate that is not valid for `node`.
    pub(crate) fn certificate_mismatch(&self, node: &NodeIdentity) -> Option<TlsMismatch> {
        self.trust.borrow().as_ref()?;
        let names = CertificateNames::of(self.tls.borrow().as_ref()?);
        let NodeIdentity { name, cluster, .. } = node;
        (!names.covers(name, cluster)).then(|| TlsMismatch::WrongName {
            subject: names.to_string().into(),
            claimed: format!("{name}.{cluster}").into(),
        })
    }

    /// Appends the next received bytes. Returns 0 at the end of the stream.
    pub(crate) async fn read(&self, into: &mut Vec<u8>) -> io::Result<usize> {
        if !self.is_tls() {
            return stream::read(&self.socket, into).await;
        }
        let (before, mut records) = (into.len(), Vec::new());
        while into.len() == before {
            records.clear();
            if stream::read(&self.socket, &mut records).await? == 0 {
                return Ok(0);
            }
            if let Some(tls) = &mut *self.tls.borrow_mut() {
                decrypt(tls, &records, into)?;
            }
        }
        Ok(into.len() - before)
    }

    /// Writes some of `bytes` and returns how many.
    pub(crate) async fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut records = Vec::new();
        let taken = match &mut *self.tls.borrow_mut() {
            Some(tls) => Some(encrypt(tls, bytes, &mut records)?),
            None => None,
        };
        let Some(taken) = taken else {
            return stream::write(&self.socket, bytes).await;
        };
        self.write_all(&records).await?;
        Ok(taken)
    }

    /// Writes all of `bytes` to the socket, without encrypting them.
    async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut sent = 0;
        while sent < bytes.len() {
            sent += stream::write(&self.socket, &bytes[sent..]).await?;
        }
        Ok(())
    }

    /// Sets the socket options of peer links, on either side. If the kernel lacks one, the link's
    /// own heartbeats suffice.
    pub(crate) fn tune(&self) {
        let socket = self.socket.borrow();
        let socket = SockRef::from(&*socket);
        let tuned = socket.set_tcp_nodelay(true);
        let tuned = tuned.and(socket.set_tcp_notsent_lowat(limits::LINK_UNSENT_BYTES_MAX));
        if let Err(error) = tuned.and(socket.set_tcp_user_timeout(Some(limits::LINK_STALL_TIMEOUT)))
        {
            tracing::debug!(target: "rollcall_io::wire", %error, "cannot set socket options on a peer link");
        }
    }

    /// Has the kernel test a connection that has no heartbeats. The peer's process reads nothing for that.
    pub(crate) fn keep_alive(&self, interval: Duration) {
        let keepalive = TcpKeepalive::new().with_time(interval).with_interval(interval);
        if let Err(error) = SockRef::from(&*self.socket.borrow()).set_tcp_keepalive(&keepalive) {
            tracing::debug!(target: "rollcall_io::wire", %error, "cannot set socket options on a peer link");
        }
    }

    /// Shuts down both directions.
    pub(crate) fn end(&self) {
        shut_down(&self.socket.borrow(), Shutdown::Both);
    }

    /// Sends a refusal and closes.
    pub(crate) fn refuse(&self, reason: LinkRefusalReason) {
        if let Ok(detached) = self.detach() {
            detached.refuse(reason);
        }
    }

    /// Detaches the connection for another executor. Later writes through this value are lost.
    pub(crate) fn detach(&self) -> io::Result<DetachedSocket> {
        Ok(DetachedSocket {
            socket: self.socket.borrow().as_fd().try_clone_to_owned()?.into(),
            tls: self.tls.take(),
            trust: self.trust.take(),
        })
    }

    /// The socket and its TLS state, for a transport of this executor.
    pub(crate) fn into_parts(self) -> io::Result<(OwnedFd, Option<Box<Connection>>)> {
        let socket = stream::duplicate_socket(&self.socket.borrow())?;
        Ok((socket, self.tls.into_inner()))
    }

    /// Drops TLS and continues in plaintext. Both sides must have finished their encrypted
    /// exchange.
    pub(crate) fn end_tls(&self) {
        self.tls.take();
        self.trust.take();
    }
}

impl DetachedSocket {
    /// Registers the connection with this executor.
    pub(crate) fn attach(self) -> io::Result<PeerSocket> {
        Ok(PeerSocket {
            socket: RefCell::new(TcpStream::from_std(self.socket)?),
            tls: RefCell::new(self.tls),
            trust: RefCell::new(self.trust),
        })
    }

    /// Sends a refusal, as far as the socket takes it at once, and closes.
    pub(crate) fn refuse(mut self, reason: LinkRefusalReason) {
        let mut bytes = Vec::new();
        let body = &[reason as u8];
        let bare = LinkFrame::bare(1, LinkFrameKind::Refusal);
        LinkFrame { body, ..bare }.encode(&mut bytes);
        if let Some(tls) = &mut self.tls {
            let text = std::mem::take(&mut bytes);
            let _ = tls.writer().write_all(&text);
            let _ = drain_records(tls, &mut bytes);
        }
        // A new socket has room for this. If not, the peer just sees the close.
        let _ = self.socket.write_all(&bytes);
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

/// Decrypts `records` and appends their plaintext.
pub(crate) fn decrypt(
    tls: &mut Connection,
    mut records: &[u8],
    into: &mut Vec<u8>,
) -> io::Result<()> {
    while !records.is_empty() {
        if tls.read_tls(&mut records)? == 0 {
            // The peer has sent `close_notify`.
            break;
        }
        let state = tls.process_new_packets().map_err(io::Error::other)?;
        let end = into.len();
        into.resize(end + state.plaintext_bytes_to_read(), 0);
        tls.reader().read_exact(&mut into[end..])?;
    }
    Ok(())
}

/// Encrypts the start of `bytes` and appends the records. Returns the length of that plaintext.
pub(crate) fn encrypt(
    tls: &mut Connection,
    bytes: &[u8],
    records: &mut Vec<u8>,
) -> io::Result<usize> {
    let taken = tls.writer().write(bytes)?;
    drain_records(tls, records)?;
    if records.is_empty() && !bytes.is_empty() {
        return Err(io::ErrorKind::WriteZero.into());
    }
    Ok(taken)
}

/// Appends the pending outgoing records.
fn drain_records(tls: &mut Connection, out: &mut Vec<u8>) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(out)?;
    }
    Ok(())
}
