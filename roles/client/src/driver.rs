//! The background threads of the blocking client, one for each member of its pool. A thread waits for
//! its socket, its timers and the handles at once.

use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::Arc;
use std::task::Wake;
use std::thread;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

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
    member: usize,
    poll: Poll,
    events: Events,
}

impl ThreadDriver {
    /// Validates the settings and starts the threads.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Registry>, Error> {
        settings.check()?;
        let registry = Registry::new(settings);
        let mut members = 0..registry.settings.pool.size;
        if let Err(error) = members.try_for_each(|member| Self::spawn(&registry, member)) {
            registry.change(|state| state.pool.close());
            return Err(Error::Settings(format!("cannot start the client thread: {error}")));
        }
        Ok(registry)
    }

    fn spawn(registry: &Arc<Registry>, member: usize) -> io::Result<()> {
        let poll = Poll::new()?;
        let waker = Arc::new(PollWaker(mio::Waker::new(poll.registry(), WAKER)?));
        registry.state().members[member].driver = waker.into();
        let driver =
            Self { registry: Arc::clone(registry), member, poll, events: Events::with_capacity(2) };
        let thread = thread::Builder::new().name("rollcall client".to_owned());
        thread.spawn(move || driver.run()).map(drop)
    }

    fn run(mut self) {
        while self.wait_until_needed() {
            let Some(dialed) = dial(&self.registry, self.member).transpose() else {
                continue;
            };
            let Err(why) = dialed.and_then(|socket| self.serve(socket));
            let pause = self.registry.disconnected(self.member, why);
            self.back_off(pause);
        }
    }

    /// Waits until a server is needed. Returns false if the client has shut down.
    fn wait_until_needed(&mut self) -> bool {
        loop {
            let state = self.registry.state();
            if state.pool.has_ended(self.member) {
                return false;
            }
            if state.pool.needs_server(self.member) {
                return true;
            }
            drop(state);
            self.wait(None);
        }
    }

    /// Serves one connection until it ends, and returns the reason.
    fn serve(&mut self, socket: ServerSocket) -> Result<Infallible, String> {
        let ServerSocket { stream, tls_mode, server, endpoints } = socket;
        let mut stream = TcpStream::from_std(stream);
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(&mut stream, SOCKET, interest);
        registered.map_err(|error| error.to_string())?;
        self.registry.connected(self.member, &server, endpoints);
        let mut link = ServerLink::new(Arc::clone(&self.registry), self.member, tls_mode);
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
        while !self.registry.state().pool.has_ended(self.member)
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
