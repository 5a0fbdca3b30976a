//! One connection to a server over a non-blocking socket. The thread and the tokio driver share
//! this code.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use crate::dial::look_aside;
use crate::registry::Registry;
use crate::speech::Speech;

/// The most receive buffer capacity kept between frames.
const BUFFER_KEPT_BYTES: usize = 256 << 10;
/// Most bytes of responses that may queue up while the server reads nothing. Beyond it, the client disconnects.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// The most bytes per read.
pub(crate) const READ_BYTES: usize = 16 << 10;

/// The buffers and TLS state of a connection.
pub(crate) struct Conversation {
    registry: Arc<Registry>,
    speech: Speech,
    /// The received part of an incomplete frame.
    heard: Vec<u8>,
    /// Encoded frames. The buffer below holds them, encrypted if needed, until the socket takes
    /// them.
    said: Vec<u8>,
    unsent: Vec<u8>,
    /// Bytes of responses queued since the socket last accepted data.
    unread: usize,
}

impl Conversation {
    pub(crate) fn new(registry: Arc<Registry>, speech: Speech) -> Self {
        Self {
            registry,
            speech,
            heard: Vec::new(),
            said: Vec::new(),
            unsent: Vec::new(),
            unread: 0,
        }
    }

    /// Handles received bytes and wakes the waiting handles. An error is the reason to disconnect.
    pub(crate) fn hear(&mut self, received: &[u8]) -> Result<(), String> {
        let queued = self.said.len();
        self.on_received(received)?;
        self.unread += self.said.len() - queued;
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
        if self.heard.is_empty() && self.speech.is_plain() {
            // Most frames arrive whole and are decoded in place.
            let taken = self.registry.hear(received, &mut self.said)?;
            self.heard.extend_from_slice(&received[taken..]);
            return Ok(());
        }
        let heard = self.speech.hear(received, &mut self.heard);
        heard.map_err(|error| error.to_string())?;
        let taken = self.registry.hear(&self.heard, &mut self.said)?;
        self.heard.drain(..taken);
        if self.heard.is_empty() && self.heard.capacity() > BUFFER_KEPT_BYTES {
            self.heard = Vec::new();
        }
        Ok(())
    }

    /// Whether responses to the server are waiting to be sent.
    pub(crate) fn has_answers(&self) -> bool {
        !self.said.is_empty()
    }

    /// Sends as much pending output as the socket takes. Returns the time until the next timer, or
    /// the reason to disconnect.
    pub(crate) fn speak(&mut self, socket: &mut impl Write) -> Result<Duration, String> {
        let rests = self.registry.speak(&mut self.said)?;
        self.send(socket).map_err(|error| error.to_string())?;
        look_aside(&self.registry);
        Ok(rests)
    }

    fn send(&mut self, socket: &mut impl Write) -> io::Result<()> {
        self.speech.say(&mut self.said, &mut self.unsent)?;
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
    use std::task::Waker;

    use rollcall_core::protocol::bolt::{Head, Protocol};

    use super::*;
    use crate::Settings;

    #[test]
    fn a_server_that_never_reads_its_responses_is_dropped() {
        let registry = Registry::new(Settings::servers(["127.0.0.1:9600"]), Waker::noop().clone());
        let mut conversation = Conversation::new(registry, Speech::Plain);
        let mut heartbeat = Vec::new();
        Head::heartbeat(Protocol::V1, 1).write(&mut heartbeat, |_| {});
        let flood = heartbeat.repeat(UNREAD_BYTES_MAX / heartbeat.len() * 2 / 3);

        assert_eq!(conversation.hear(&flood), Ok(()));
        conversation.send(&mut io::sink()).expect("a sink");
        assert_eq!(conversation.hear(&flood), Ok(()));

        let error = conversation.hear(&flood).expect_err("the limit");
        assert!(error.contains("does not read"), "{error}");
    }
}
