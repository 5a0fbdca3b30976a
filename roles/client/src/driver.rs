//! The background thread of the blocking client. It waits for its socket, its timers and its
//! handles at once.

use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::Arc;
use std::task::Wake;
use std::thread;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::clock::random;
use crate::connection::{READ_BYTES, ServerLink};
use crate::dial::{ServerSocket, dial};
use crate::registry::Registry;
use crate::{Error, Settings};

const WAKER: Token = Token(0);
const SOCKET: Token = Token(1);

/// Wakes the thread from its poll.
struct PollWaker(mio::Waker);

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        // This fails only if the thread has exited.
        let _ = self.0.wake();
    }
}

pub(crate) struct ThreadDriver {
    registry: Arc<Registry>,
    poll: Poll,
    events: Events,
}

impl ThreadDriver {
    /// Validates the settings and starts the thread.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Registry>, Error> {
        settings.check()?;
        let started = || -> io::Result<_> {
            let poll = Poll::new()?;
            let waker = Arc::new(PollWaker(mio::Waker::new(poll.registry(), WAKER)?));
            let registry = Registry::new(settings, waker.into());
            let driver = Self {
                registry: Arc::clone(&registry),
                poll,
                events: Events::with_capacity(2),
            };
            let thread = thread::Builder::new().name("rollcall client".to_owned());
            thread.spawn(move || driver.run())?;
            Ok(registry)
        };
        started()
            .map_err(|error| Error::Settings(format!("cannot start the client thread: {error}")))
    }

    fn run(mut self) {
        while self.wait_until_needed() {
            let Err(why) = dial(&self.registry).and_then(|socket| self.serve(socket));
            self.registry.disconnected(why);
            let pause = self.registry.state().servers.retry_delay(random());
            self.back_off(pause);
        }
    }

    /// Waits until a server is needed. Returns false if the client has shut down.
    fn wait_until_needed(&mut self) -> bool {
        loop {
            let state = self.registry.state();
            if state.has_ended() {
                return false;
            }
            if state.needs_server() {
                return true;
            }
            drop(state);
            self.wait(None);
        }
    }

    /// Serves one connection until it ends, and returns the reason.
    fn serve(&mut self, socket: ServerSocket) -> Result<Infallible, String> {
        let ServerSocket {
            stream,
            tls_mode,
            server,
        } = socket;
        let mut stream = TcpStream::from_std(stream);
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(&mut stream, SOCKET, interest);
        registered.map_err(|error| error.to_string())?;
        self.registry.connected(&server);
        let mut link = ServerLink::new(Arc::clone(&self.registry), tls_mode);
        let mut buffer = [0; READ_BYTES];
        loop {
            loop {
                match stream.read(&mut buffer) {
                    Ok(len) => link.receive(&buffer[..len])?,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            let idle_for = link.flush(&mut stream)?;
            self.wait(Some(idle_for));
        }
    }

    /// Sleeps for `pause`, or until the client shuts down.
    fn back_off(&mut self, pause: Duration) {
        let end = Instant::now() + pause;
        while !self.registry.state().has_ended()
            && let Some(left) = end.checked_duration_since(Instant::now())
        {
            self.wait(Some(left));
        }
    }

    fn wait(&mut self, time: Option<Duration>) {
        // If a signal interrupts the poll, the caller's loop repeats it.
        let _ = self.poll.poll(&mut self.events, time);
    }
}
