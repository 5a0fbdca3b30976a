//! The buffers and the TLS state between one link and its socket.

use std::io;
use std::rc::Rc;

use rollcall_cluster::limits;
use rustls::Connection;

use super::SocketHandle;
use crate::links::errors::LinkEnd;
use crate::links::link::NodeLink;
use crate::net::InFlightSend;
use crate::sockets::peer_socket::{decrypt, encrypt};

/// One link on the transport.
pub(super) struct LinkConnection {
    pub(super) link: Rc<NodeLink>,
    pub(super) handle: Rc<SocketHandle>,
    pub(super) is_releasing: bool,
    tls: Option<Box<LinkTls>>,
    /// The plaintext that is not handled yet.
    unread: Vec<u8>,
    /// The socket is not read, because the link has no room or is new.
    is_paused: bool,
    /// Why the input has ended, if that was during a pause. The frames before it still count.
    closed: Option<LinkEnd>,
    /// `None` while it is in flight. Otherwise it is empty, or has the rest of a partial send.
    send: Option<Box<InFlightSend>>,
}

/// A batch is encrypted in parts, so that a long one is not held twice.
struct LinkTls {
    session: Box<Connection>,
    batch: Vec<u8>,
    /// How much of the batch has been encrypted.
    encrypted_bytes: usize,
    /// How much of that is in the current send.
    sending_bytes: usize,
}

impl LinkConnection {
    pub(super) fn new(
        link: Rc<NodeLink>,
        handle: Rc<SocketHandle>,
        tls: Option<Box<Connection>>,
        unread: Vec<u8>,
    ) -> Self {
        let tls = tls.map(|session| {
            Box::new(LinkTls { session, batch: Vec::new(), encrypted_bytes: 0, sending_bytes: 0 })
        });
        Self {
            link,
            handle,
            is_releasing: false,
            tls,
            unread,
            is_paused: true,
            closed: None,
            send: Some(Box::default()),
        }
    }

    /// Handles received bytes. Returns whether more may be read.
    pub(super) fn on_received(&mut self, bytes: &[u8]) -> bool {
        if self.link.has_ended() {
            return false;
        }
        self.link.on_received(bytes.len());
        match &mut self.tls {
            Some(tls) => {
                if let Err(error) = decrypt(&mut tls.session, bytes, &mut self.unread) {
                    self.link.end(LinkEnd::Broken(error.to_string()));
                }
            }
            // Whole frames are handled in the receive buffer.
            None if self.unread.is_empty() && !self.is_paused => {
                let handled = self.link.handle_frames(bytes);
                self.unread.extend_from_slice(&bytes[handled.bytes..]);
                self.is_paused = handled.is_paused;
                return !self.is_paused;
            }
            None => self.unread.extend_from_slice(bytes),
        }
        if !self.is_paused {
            self.handle_unread();
        }
        !self.is_paused
    }

    pub(super) fn on_closed(&mut self, end: &LinkEnd) {
        if self.is_paused {
            self.closed = Some(end.clone());
        } else {
            self.link.end(end.clone());
        }
    }

    /// Handles the frames that have waited for room. Returns whether that has ended a pause.
    pub(super) fn resume_reading(&mut self) -> bool {
        if !self.is_paused {
            return false;
        }
        self.handle_unread();
        if let Some(end) = self.closed.take_if(|_| !self.is_paused) {
            self.link.end(end);
        }
        !self.is_paused && !self.link.has_ended()
    }

    fn handle_unread(&mut self) {
        let handled = self.link.handle_frames(&self.unread);
        self.unread.drain(..handled.bytes);
        self.is_paused = handled.is_paused;
        if self.unread.is_empty() && self.unread.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
            self.unread = Vec::new();
        }
    }

    /// The next send, unless one is in flight or the link has no output.
    pub(super) fn next_send(&mut self) -> Option<Box<InFlightSend>> {
        let send = self.send.as_mut()?;
        let has_bytes = !send.is_done()
            || match &mut self.tls {
                Some(tls) => tls.fill(&self.link, send.bytes()),
                None => self.link.fill_batch(send.bytes()),
            };
        self.send.take_if(|_| has_bytes)
    }

    pub(super) fn on_sent(&mut self, mut send: Box<InFlightSend>, result: io::Result<usize>) {
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => return self.link.end(LinkEnd::Broken(error.to_string())),
        };
        send.advance(bytes);
        match &self.tls {
            None => self.link.on_written(bytes, send.unsent_bytes()),
            Some(tls) if send.is_done() => {
                self.link.on_written(tls.sending_bytes, tls.batch.len() - tls.encrypted_bytes);
            }
            Some(_) => {}
        }
        if send.is_done() {
            send.clear();
        }
        self.send = Some(send);
        self.handle.schedule();
    }
}

impl LinkTls {
    /// Appends the records of the next part of the link's output. Returns false if it has none.
    fn fill(&mut self, link: &NodeLink, records: &mut Vec<u8>) -> bool {
        if self.encrypted_bytes == self.batch.len() {
            self.encrypted_bytes = 0;
            self.batch.clear();
            if self.batch.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
                self.batch = Vec::new();
            }
            if !link.fill_batch(&mut self.batch) {
                return false;
            }
        }
        let rest = &self.batch[self.encrypted_bytes..];
        match encrypt(&mut self.session, &rest[..rest.len().min(limits::LINK_BATCH_BYTES)], records)
        {
            Ok(bytes) => {
                self.encrypted_bytes += bytes;
                self.sending_bytes = bytes;
            }
            Err(error) => link.end(LinkEnd::Broken(error.to_string())),
        }
        !link.has_ended()
    }
}
