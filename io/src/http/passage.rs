//! The way between two servers on different executors, by which a connection goes to the one that answers what it asks next.
//!
//! ```text
//! request ──► whose path is it? ──► ours: answered here
//!                    └─► theirs: socket, keys of TLS, and the request as it came ──► read and answered there, and all that follows
//! ```
//!
//! So a port can have paths of both, and neither carries what the other says.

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

/// One end of the way. Clones are the same end, at which one server takes connections in.
#[derive(Clone, Debug)]
pub struct Passage {
    here: Mailbox<Moving>,
    there: Mailbox<Moving>,
}

impl Passage {
    /// Both ends.
    pub fn new() -> io::Result<[Self; 2]> {
        let here = Mailbox::new(limits::HTTP_MOVING_MAX)?;
        let there = Mailbox::new(limits::HTTP_MOVING_MAX)?;
        let other = Self {
            here: there.clone(),
            there: here.clone(),
        };
        Ok([Self { here, there }, other])
    }

    /// Has the other server go on with a connection, of which these bytes are read.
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

/// A connection between two executors.
pub(super) struct Moving {
    socket: TcpStream,
    /// What was agreed on with a client that speaks TLS.
    keys: Option<Box<ServerConnection>>,
    unread: Bytes,
    origin: Origin,
}

impl Moving {
    pub(super) fn peer(&self) -> IpAddr {
        self.origin.peer.ip()
    }

    /// The same connection on this executor.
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
                // The conversation that begins here gives way to the one that was begun before it has said a word.
                let met = tls.acceptor().accept_with(socket, |begun| *begun = *keys);
                Stream::Tls(Box::new(met.await?))
            }
            _ => Stream::Plain(socket),
        };
        Ok((stream, unread, origin))
    }

    /// Says so much to a client for which there is no place, as far as its socket takes it at once.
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

/// A whole request as whoever answers it reads it.
pub(super) fn written(head: &RequestHead, body: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    let mut say = |parts: [&[u8]; 4]| parts.iter().for_each(|part| text.extend_from_slice(part));
    let first = format!("{} {} {:?}", head.method, head.uri, head.version);
    say([first.as_bytes(), b"\r\n", b"", b""]);
    for (name, value) in &head.headers {
        // The body is whole.
        if ![CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT].contains(name) {
            say([name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    let length = format!("content-length: {}\r\n\r\n", body.len());
    say([length.as_bytes(), body, b"", b""]);
    text
}
