//! Outbound TCP: name resolution, health probes and client connections.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::{Rc, Weak};
use std::time::Duration;

use rollcall_protocol::http::{STATUS_PREFIX_BYTES, parse_status};
use rollcall_protocol::model::probe::ProbeResult;

use crate::executor::rt;
use crate::runtime::TcpStream;
use crate::sockets::peer_socket::PeerSocket;
use crate::tls::{Distrust, ServerTrust, TlsClientFiles};

/// Connects to `address`, and closes the connection at once.
pub async fn probe_tcp(address: SocketAddr, timeout: Duration) -> ProbeResult {
    let connected = TcpStream::connect_timeout(address, timeout).await;
    connected.map_or_else(|error| probe_failure(&error), |_| ProbeResult::Passed)
}

/// Sends a GET of `path` with the header `Host: host`, and judges its status. Redirects are not followed.
///
/// The request is made for a client, so it is marked as forwarded: a server that trusts its own
/// host, as the admin ports do, must not trust it.
pub async fn probe_http(
    address: SocketAddr,
    host: &str,
    path: &str,
    timeout: Duration,
) -> ProbeResult {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nForwarded: for=unknown\r\n\r\n");
    let exchange = async {
        let connection = OutboundConnection::connect(&address.to_string(), timeout).await?;
        connection.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        while response.len() < STATUS_PREFIX_BYTES && connection.read(&mut response).await? > 0 {}
        io::Result::Ok(response)
    };
    match rt::timeout(timeout, exchange).await {
        Some(Ok(response)) => ProbeResult::of_status(parse_status(&response)),
        Some(Err(error)) => probe_failure(&error),
        None => ProbeResult::Failed,
    }
}

fn probe_failure(error: &io::Error) -> ProbeResult {
    match error.kind() {
        ErrorKind::ConnectionRefused => ProbeResult::Refused,
        _ => ProbeResult::Failed,
    }
}

/// Resolves `host:port`, without caching. A lookup can be slow, so it runs on its own thread.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let name = address.to_owned();
    let resolved = rt::on_thread(move || name.to_socket_addrs().map(Vec::from_iter)).await;
    let not_done = || io::Error::other("the host name lookup failed");
    resolved.unwrap_or_else(|| Err(not_done()))
}

/// An outbound connection, closed on drop. One task may read while another writes.
#[derive(Debug)]
pub struct OutboundConnection(Rc<OutboundState>);

#[derive(Debug)]
struct OutboundState {
    socket: PeerSocket,
    /// Why this side has closed it.
    distrust: Cell<Option<Distrust>>,
}

impl OutboundConnection {
    /// Connects to the first address of `host:port` that accepts. The timeout applies to each
    /// address.
    pub async fn connect(address: &str, timeout: Duration) -> io::Result<Self> {
        let mut last = io::Error::new(ErrorKind::NotFound, "the host name has no address");
        for address in resolve(address).await? {
            match TcpStream::connect_timeout(address, timeout).await {
                Ok(stream) => {
                    // Otherwise small messages would wait for the acknowledgement of earlier ones.
                    stream.set_nodelay(true)?;
                    let socket = PeerSocket::new(stream);
                    return Ok(Self(Rc::new(OutboundState { socket, distrust: Cell::default() })));
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Upgrades the connection to TLS. Fails unless the server's certificate is valid for `host`.
    /// The connection ends when the authority's file revokes that certificate, or no longer trusts it.
    pub async fn start_tls(&self, trust: &TlsClientFiles, host: &str) -> io::Result<()> {
        let (files, host) = (trust.clone(), host.to_owned());
        // This reads files, so it must not run on the executor.
        let tls = rt::on_thread(move || files.connection(&host)).await;
        let tls =
            tls.unwrap_or_else(|| Err(io::Error::other("the TLS files could not be read")))?;
        self.0.socket.start_tls(tls.into(), &mut Vec::new()).await?;
        let server = ServerTrust::new(trust, self.0.socket.peer_chain().unwrap_or_default());
        if let Some(distrust) = server.check().await {
            return Err(io::Error::other(distrust));
        }
        rt::spawn(close_when_distrusted(Rc::downgrade(&self.0), server));
        Ok(())
    }

    /// Appends the next received bytes. Returns 0 at the end of the stream.
    pub async fn read(&self, into: &mut Vec<u8>) -> io::Result<usize> {
        let read = self.0.socket.read(into).await;
        self.0.distrust.get().map_or(read, |distrust| Err(io::Error::other(distrust)))
    }

    /// Writes all of `bytes`.
    pub async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut written = 0;
        while written < bytes.len() {
            written += self.0.socket.write(&bytes[written..]).await?;
        }
        Ok(())
    }
}

impl Drop for OutboundConnection {
    fn drop(&mut self) {
        self.0.socket.end();
    }
}

async fn close_when_distrusted(connection: Weak<OutboundState>, mut server: ServerTrust) {
    while connection.strong_count() > 0 {
        if let Some(distrust) = server.poll().await
            && let Some(connection) = connection.upgrade()
        {
            connection.distrust.set(Some(distrust));
            return connection.socket.end();
        }
    }
}
