//! Hands a connection to the server on another executor that handles its next request.
//!
//! ```text
//! request ──► which server has the path? ──► this one: handled here
//!                    └─► the other: it gets the socket, the TLS state and the request, and keeps them
//! ```
//!
//! One port can thus serve the paths of both servers, and neither proxies for the other.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Write};
use std::net::{IpAddr, TcpStream};

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING};
use rollcall_core::limits;
use rustls::ServerConnection;

use super::RequestHead;
use super::connection::ConnectionOrigin;
use super::transport::HttpStream;
use crate::executor::Mailbox;
use crate::runtime;
use crate::stream::duplicate_socket;

/// One end of a handoff channel. Clones refer to the same end, and one server receives from it.
#[derive(Clone, Debug)]
pub struct HandoffChannel {
    incoming: Mailbox<TransferredConnection>,
    outgoing: Mailbox<TransferredConnection>,
}

impl HandoffChannel {
    /// Creates both ends.
    pub fn new() -> io::Result<[Self; 2]> {
        let incoming = Mailbox::new(limits::HTTP_HANDOFFS_MAX)?;
        let outgoing = Mailbox::new(limits::HTTP_HANDOFFS_MAX)?;
        let other = Self {
            incoming: outgoing.clone(),
            outgoing: incoming.clone(),
        };
        Ok([Self { incoming, outgoing }, other])
    }

    /// Hands a connection and its already read bytes to the other server.
    pub(super) fn send(
        &self,
        stream: HttpStream,
        unread: Bytes,
        origin: ConnectionOrigin,
    ) -> io::Result<()> {
        let (socket, tls_session) = match stream {
            HttpStream::Plain(stream) => (duplicate_socket(&stream)?, None),
            HttpStream::Tls(stream) => {
                let (stream, tls_session) = stream.into_inner();
                (duplicate_socket(&stream)?, Some(Box::new(tls_session)))
            }
        };
        let transferred = TransferredConnection {
            socket: socket.into(),
            tls_session,
            unread,
            origin,
        };
        let given = self.outgoing.put(transferred);
        given.map_err(|_| io::Error::other("the handoff queue is full"))
    }

    pub(super) async fn next(&self) -> VecDeque<TransferredConnection> {
        self.incoming.next().await
    }
}

/// A connection in transit between executors.
pub(super) struct TransferredConnection {
    socket: TcpStream,
    /// The TLS session, if there is one.
    tls_session: Option<Box<ServerConnection>>,
    unread: Bytes,
    origin: ConnectionOrigin,
}

impl TransferredConnection {
    pub(super) fn peer(&self) -> IpAddr {
        self.origin.peer.ip()
    }

    /// Registers the connection with this executor.
    pub(super) async fn attach(self) -> io::Result<(HttpStream, Bytes, ConnectionOrigin)> {
        let Self {
            socket,
            tls_session,
            unread,
            origin,
        } = self;
        let socket = runtime::TcpStream::from_std(socket)?;
        let stream = match (tls_session, &origin.tls) {
            (Some(tls_session), Some(tls)) => {
                // Replace the new TLS session with the established one before it sends anything.
                let accepted = tls
                    .acceptor()
                    .accept_with(socket, |session| *session = *tls_session);
                HttpStream::Tls(Box::new(accepted.await?))
            }
            _ => HttpStream::Plain(socket),
        };
        Ok((stream, unread, origin))
    }

    /// Sends a refusal to a plaintext client, without blocking.
    pub(super) fn refuse(mut self, why: &[u8]) {
        if self.tls_session.is_none() && self.socket.set_nonblocking(true).is_ok() {
            let _ = self.socket.write_all(why);
        }
    }
}

impl fmt::Debug for TransferredConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moving")
            .field("peer", &self.origin.peer)
            .finish_non_exhaustive()
    }
}

/// Serializes a complete request for the other server to parse.
pub(super) fn serialize_request(head: &RequestHead, body: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    let mut append = |parts: [&[u8]; 4]| parts.iter().for_each(|part| text.extend_from_slice(part));
    let first = format!("{} {} {:?}", head.method, head.uri, head.version);
    append([first.as_bytes(), b"\r\n", b"", b""]);
    for (name, value) in &head.headers {
        // The body is already complete, so its framing headers are replaced.
        if ![CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT].contains(name) {
            append([name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    let length = format!("content-length: {}\r\n\r\n", body.len());
    append([length.as_bytes(), body, b"", b""]);
    text
}
