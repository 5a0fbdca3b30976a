//! Lets `ureq` send one request on a connection that is already open.
//!
//! `ureq` does not connect by itself, because the local token depends on both addresses of the socket.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Mutex;
use std::{fmt, mem};

use ureq::Agent;
use ureq::http::HeaderValue;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

const BUFFER_BYTES: usize = 128 << 10;

/// A TCP or TLS stream with its own timeouts.
pub(super) trait Stream: Read + Write + Send + Sync {}

impl<T: Read + Write + Send + Sync> Stream for T {}

/// A failure before the first byte of the response is a `ureq::Error::Other` with an `io::Error`.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    authorization: Option<HeaderValue>,
    buffers: LazyBuffers,
    /// The request, which is sent in one write.
    unsent: Vec<u8>,
    has_response: bool,
}

impl Connection {
    /// An agent for one request, which uses no proxy and follows no redirect.
    pub(super) fn agent(stream: Box<dyn Stream>, authorization: Option<HeaderValue>) -> Agent {
        let buffers = LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES);
        let connection =
            Self { stream, authorization, buffers, unsent: Vec::new(), has_response: false };
        let config = Agent::config_builder().proxy(None).max_redirects(0);
        let config = config.http_status_as_error(false).user_agent("").accept("").build();
        Agent::with_parts(config, Opened(Mutex::new(Some(connection))), DefaultResolver::default())
    }

    fn receive(&mut self) -> io::Result<usize> {
        let mut request = mem::take(&mut self.unsent);
        // `ureq` refuses this header unless it is ASCII, and a name or a password need not be.
        if let Some(value) = self.authorization.take() {
            let at = request.iter().position(|it| *it == b'\n').map_or(0, |end| end + 1);
            request.splice(at..at, [b"Authorization: ", value.as_bytes(), b"\r\n"].concat());
        }
        self.stream.write_all(&request)?;
        loop {
            match self.stream.read(self.buffers.input_append_buf()) {
                Ok(0) if !self.has_response => {
                    let why = "connection closed without a response";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, why));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), ureq::Error> {
        self.unsent.extend_from_slice(&self.buffers.output()[..amount]);
        Ok(())
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, ureq::Error> {
        let count = self.receive().map_err(|error| match error.kind() {
            // With its own kind, a reset would pass as the end of a body.
            _ if self.has_response => ureq::Error::Io(io::Error::other(error)),
            // A socket reports its timeout as "resource temporarily unavailable".
            ErrorKind::WouldBlock => {
                ureq::Error::Other(io::Error::new(ErrorKind::TimedOut, "request timed out").into())
            }
            _ => ureq::Error::Other(error.into()),
        })?;
        self.has_response = true;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        false
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connection")
    }
}

#[derive(Debug)]
struct Opened(Mutex<Option<Connection>>);

impl Connector for Opened {
    type Out = Connection;

    fn connect(
        &self,
        _: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Connection>, ureq::Error> {
        Ok(self.0.lock().ok().and_then(|mut it| it.take()))
    }
}
