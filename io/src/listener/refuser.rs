//! Refuses connections on ports that are bound but not served yet.
//!
//! The kernel would queue them, and their clients would wait for a timeout instead of trying
//! another node. The cores cannot answer, because they are replaying their journals or waiting for
//! the cluster, so a thread does it.

use std::io;
use std::net::{Shutdown, TcpListener};
use std::os::fd::AsFd;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use socket2::{SockRef, Socket};

use crate::sys;

/// How often the ports are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The most connections that one check refuses on one port, so that a flood cannot delay the stop.
const REFUSALS_PER_CHECK: usize = 256;

/// A port, and how its connections are refused.
#[derive(Debug)]
pub struct RefusedPort {
    listener: Socket,
    /// Sent before the close. Without one, the connection is reset.
    response: Option<Bytes>,
}

impl RefusedPort {
    /// A port whose connections are reset.
    pub fn resetting(listener: &TcpListener) -> io::Result<Self> {
        Self::new(listener, None)
    }

    pub(crate) fn new(listener: &TcpListener, response: Option<Bytes>) -> io::Result<Self> {
        let listener = SockRef::from(listener).try_clone()?;
        // The socket blocks, and its owner may take a connection first.
        listener.set_read_timeout(Some(CHECK_INTERVAL))?;
        Ok(Self { listener, response })
    }

    /// Refuses one waiting connection. Returns false if there is none.
    fn refuse_one(&self) -> bool {
        let accepted = sys::is_readable(self.listener.as_fd()).then(|| self.listener.accept());
        let Some(Ok((socket, _))) = accepted else {
            return false;
        };
        // If any of this fails, the client just sees the close.
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let _ = match &self.response {
            Some(response) => (socket.send_with_flags(response, flags))
                .and_then(|_| socket.shutdown(Shutdown::Both)),
            None => socket.set_linger(Some(Duration::ZERO)),
        };
        true
    }
}

impl Drop for RefusedPort {
    fn drop(&mut self) {
        // This cannot fail for an open socket.
        let _ = self.listener.set_read_timeout(None);
    }
}

/// Refuses connections until it is stopped or dropped.
#[derive(Debug)]
pub struct Refuser {
    /// The thread ends when this is dropped.
    running: mpsc::SyncSender<()>,
    thread: JoinHandle<usize>,
}

impl Refuser {
    /// Starts refusing on these ports.
    pub fn start(ports: Vec<RefusedPort>) -> io::Result<Self> {
        let (running, stopped) = mpsc::sync_channel(0);
        let refuse = move || {
            let mut refused = 0;
            while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for port in &ports {
                    let attempts = 0..REFUSALS_PER_CHECK;
                    refused += attempts.take_while(|_| port.refuse_one()).count();
                }
            }
            refused
        };
        let thread = thread::Builder::new().name("refuser".into());
        let thread = thread.spawn(refuse)?;
        Ok(Self { running, thread })
    }

    /// Leaves all further connections to the owners of the ports. Returns how many were refused.
    pub fn stop(self) -> usize {
        drop(self.running);
        self.thread.join().unwrap_or_default()
    }
}
