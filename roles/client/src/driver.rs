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
use crate::conversation::{Conversation, READ_BYTES};
use crate::dial::{Dialled, dial};
use crate::registry::Registry;
use crate::{Error, Settings};

const BELL: Token = Token(0);
const SOCKET: Token = Token(1);

/// Wakes the thread from its poll.
struct Bell(mio::Waker);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        // This fails only if the thread has exited.
        let _ = self.0.wake();
    }
}

pub(crate) struct Driver {
    registry: Arc<Registry>,
    poll: Poll,
    events: Events,
}

impl Driver {
    /// Validates the settings and starts the thread.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Registry>, Error> {
        settings.check()?;
        let started = || -> io::Result<_> {
            let poll = Poll::new()?;
            let bell = Arc::new(Bell(mio::Waker::new(poll.registry(), BELL)?));
            let registry = Registry::new(settings, bell.into());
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
        while self.is_wanted() {
            let Err(why) = dial(&self.registry).and_then(|dialled| self.visit(dialled));
            self.registry.disconnected(why);
            let pause = self.registry.state().servers.pause(random());
            self.rest(pause);
        }
    }

    /// Waits until a server is needed. Returns false if the client has shut down.
    fn is_wanted(&mut self) -> bool {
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
    fn visit(&mut self, dialled: Dialled) -> Result<Infallible, String> {
        let Dialled {
            stream,
            speech,
            server,
        } = dialled;
        let mut stream = TcpStream::from_std(stream);
        let interest = Interest::READABLE | Interest::WRITABLE;
        let heard = self.poll.registry().register(&mut stream, SOCKET, interest);
        heard.map_err(|error| error.to_string())?;
        self.registry.connected(&server);
        let mut conversation = Conversation::new(Arc::clone(&self.registry), speech);
        let mut buffer = [0; READ_BYTES];
        loop {
            loop {
                match stream.read(&mut buffer) {
                    Ok(len) => conversation.hear(&buffer[..len])?,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            let rests = conversation.speak(&mut stream)?;
            self.wait(Some(rests));
        }
    }

    /// Sleeps for `pause`, or until the client shuts down.
    fn rest(&mut self, pause: Duration) {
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
