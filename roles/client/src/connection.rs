//! One connection to a server over a non-blocking socket. The thread and the tokio driver share
//! this code.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use rollcall_client_core::limits;

use crate::dial::refresh_in_background;
use crate::registry::Registry;
use crate::tls_mode::ClientTlsMode;

/// The most receive buffer capacity kept between frames.
const RETAINED_BUFFER_BYTES: usize = 256 << 10;
/// Most bytes of responses that may queue up while the server reads nothing. Beyond it, the client disconnects.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// The most bytes per read.
pub(crate) const READ_BYTES: usize = 16 << 10;

/// The buffers and TLS state of a connection.
pub(crate) struct ServerLink {
    registry: Arc<Registry>,
    /// The member of the pool that has this connection.
    member: usize,
    tls_mode: ClientTlsMode,
    /// The received part of an incomplete frame.
    partial: Vec<u8>,
    /// Encoded frames. The buffer below holds them, encrypted if needed, until the socket takes
    /// them.
    output: Vec<u8>,
    unsent: Vec<u8>,
    /// Bytes of responses queued since the socket last accepted data.
    unread: usize,
}

impl ServerLink {
    pub(crate) fn new(registry: Arc<Registry>, member: usize, tls_mode: ClientTlsMode) -> Self {
        Self {
            registry,
            member,
            tls_mode,
            partial: Vec::new(),
            output: Vec::new(),
            unsent: Vec::new(),
            unread: 0,
        }
    }

    /// Handles received bytes and wakes the waiting handles. An error is the reason to disconnect.
    pub(crate) fn receive(&mut self, received: &[u8]) -> Result<(), String> {
        let queued = self.output.len();
        self.on_received(received)?;
        self.unread += self.output.len() - queued;
        if self.unread > UNREAD_BYTES_MAX {
            Err("the server sends requests but does not read the responses".to_owned())
        } else {
            Ok(())
        }
    }

    fn on_received(&mut self, received: &[u8]) -> Result<(), String> {
        if received.is_empty() {
            return Err("the server closed the connection".to_owned());
        }
        if self.partial.is_empty() && self.tls_mode.is_plain() {
            // Most frames arrive whole and are decoded in place.
            let taken = self.registry.receive(self.member, received, &mut self.output)?;
            self.partial.extend_from_slice(&received[taken..]);
            return Ok(());
        }
        let decoded = self.tls_mode.decode(received, &mut self.partial);
        decoded.map_err(|error| error.to_string())?;
        let taken = self.registry.receive(self.member, &self.partial, &mut self.output)?;
        self.partial.drain(..taken);
        if self.partial.is_empty() && self.partial.capacity() > RETAINED_BUFFER_BYTES {
            self.partial = Vec::new();
        }
        Ok(())
    }

    /// Whether responses to the server are waiting to be sent.
    #[cfg(feature = "tokio")]
    pub(crate) fn has_responses(&self) -> bool {
        !self.output.is_empty()
    }

    /// Sends as much pending output as the socket takes. Returns the time until the next timer, or
    /// the reason to disconnect.
    pub(crate) fn flush(&mut self, socket: &mut impl Write) -> Result<Duration, String> {
        let was_congested = self.is_congested();
        let idle_for = self.registry.write_due(self.member, was_congested, &mut self.output)?;
        self.send(socket).map_err(|error| error.to_string())?;
        refresh_in_background(&self.registry);
        let has_drained = was_congested && !self.is_congested();
        Ok(if has_drained { Duration::ZERO } else { idle_for })
    }

    /// Whether new requests must wait. Oneway requests have no responses that would slow them down.
    fn is_congested(&self) -> bool {
        self.unsent.len() >= limits::CLIENT_UNSENT_BYTES_MAX || self.tls_mode.is_handshaking()
    }

    fn send(&mut self, socket: &mut impl Write) -> io::Result<()> {
        self.tls_mode.encode(&mut self.output, &mut self.unsent)?;
        let mut sent = 0;
        while sent < self.unsent.len() {
            match socket.write(&self.unsent[sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => sent += len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if sent > 0 {
            self.unread = 0;
        }
        self.unsent.drain(..sent);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::bolt::{Head, Protocol};

    use super::*;
    use crate::Settings;

    #[test]
    fn a_server_that_never_reads_its_responses_is_dropped() {
        let registry = Registry::new(Settings::servers(["127.0.0.1:9600"]));
        let mut link = ServerLink::new(registry, 0, ClientTlsMode::Plain);
        let mut heartbeat = Vec::new();
        Head::heartbeat(Protocol::V1, 1).write(&mut heartbeat, |_| {});
        let flood = heartbeat.repeat(UNREAD_BYTES_MAX / heartbeat.len() * 2 / 3);

        assert_eq!(link.receive(&flood), Ok(()));
        link.send(&mut io::sink()).expect("a sink");
        assert_eq!(link.receive(&flood), Ok(()));

        let error = link.receive(&flood).expect_err("the limit");
        assert!(error.contains("does not read"), "{error}");
    }
}
