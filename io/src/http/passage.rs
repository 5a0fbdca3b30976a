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
use super::connection::Origin;
use super::wire::Stream;
use crate::executor::Mailbox;
use crate::runtime;
use crate::stream::another_handle;

/// One end of a handoff channel. Clones refer to the same end, and one server receives from it.
#[derive(Clone, Debug)]
pub struct Passage {
    here: Mailbox<Moving>,
    there: Mailbox<Moving>,
}

impl Passage {
    /// Creates both ends.
    pub fn new() -> io::Result<[Self; 2]> {
        let here = Mailbox::new(limits::HTTP_MOVING_MAX)?;
        let there = Mailbox::new(limits::HTTP_MOVING_MAX)?;
        let other = Self {
            here: there.clone(),
            there: here.clone(),
        };
        Ok([Self { here, there }, other])
    }

    /// Hands a connection and its already read bytes to the other server.
    pub(super) fn give(&self, stream: Stream, unread: Bytes, origin: Origin) -> io::Result<()> {
        let (socket, keys) = match stream {
            Stream::Plain(stream) => (another_handle(&stream)?, None),
            Stream::Tls(stream) => {
                let (stream, keys) = stream.into_inner();
                (another_handle(&stream)?, Some(Box::new(keys)))
            }
        };
        let moving = Moving {
            socket: socket.into(),
            keys,
            unread,
            origin,
        };
        let given = self.there.put(moving);
        given.map_err(|_| io::Error::other("the handoff queue is full"))
    }

    pub(super) async fn next(&self) -> VecDeque<Moving> {
        self.here.next().await
    }
}

/// A connection in transit between executors.
pub(super) struct Moving {
    socket: TcpStream,
    /// The TLS session, if there is one.
    keys: Option<Box<ServerConnection>>,
    unread: Bytes,
    origin: Origin,
}

impl Moving {
    pub(super) fn peer(&self) -> IpAddr {
        self.origin.peer.ip()
    }

    /// Registers the connection with this executor.
    pub(super) async fn arrive(self) -> io::Result<(Stream, Bytes, Origin)> {
        let Self {
            socket,
            keys,
            unread,
            origin,
        } = self;
        let socket = runtime::TcpStream::from_std(socket)?;
        let stream = match (keys, &origin.tls) {
            (Some(keys), Some(tls)) => {
                // Replace the new TLS session with the established one before it sends anything.
                let met = tls.acceptor().accept_with(socket, |begun| *begun = *keys);
                Stream::Tls(Box::new(met.await?))
            }
            _ => Stream::Plain(socket),
        };
        Ok((stream, unread, origin))
    }

    /// Sends a refusal to a plaintext client, without blocking.
    pub(super) fn refuse(mut self, why: &[u8]) {
        if self.keys.is_none() && self.socket.set_nonblocking(true).is_ok() {
            let _ = self.socket.write_all(why);
        }
    }
}

impl fmt::Debug for Moving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moving")
            .field("peer", &self.origin.peer)
            .finish_non_exhaustive()
    }
}

/// Serializes a complete request for the other server to parse.
pub(super) fn written(head: &RequestHead, body: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    let mut say = |parts: [&[u8]; 4]| parts.iter().for_each(|part| text.extend_from_slice(part));
    let first = format!("{} {} {:?}", head.method, head.uri, head.version);
    say([first.as_bytes(), b"\r\n", b"", b""]);
    for (name, value) in &head.headers {
        // The body is already complete, so its framing headers are replaced.
        if ![CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT].contains(name) {
            say([name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    let length = format!("content-length: {}\r\n\r\n", body.len());
    say([length.as_bytes(), body, b"", b""]);
    text
}
