//! The background tasks of the async client, the counterparts of the blocking client's threads.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use ::tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use ::tokio::net::TcpStream;
use ::tokio::runtime::Handle;
use ::tokio::sync::oneshot;
use ::tokio::time::{Instant, Sleep, sleep, timeout};

use super::ack_delay::delay_ack;
use crate::connection::{READ_BYTES, ServerLink};
use crate::dial::{ServerSocket, dial};
use crate::registry::{Registry, RegistryState};
use crate::{Error, Settings};

struct TaskDriver {
    registry: Arc<Registry>,
    member: usize,
}

/// Validates the settings and spawns a task for each member of the pool on the current runtime.
pub(super) fn start(settings: Settings) -> Result<Arc<Registry>, Error> {
    settings.check()?;
    let runtime = Handle::try_current().map_err(|_| {
        let text = "no tokio runtime is running: connect inside one, or use the blocking rollcall_client::Client";
        Error::Settings(text.to_owned())
    })?;
    let registry = Registry::new(settings);
    for member in 0..registry.settings.pool.size {
        let registry = Arc::clone(&registry);
        runtime.spawn(TaskDriver { registry, member }.run());
    }
    Ok(registry)
}

impl TaskDriver {
    async fn run(self) {
        while self.wait_until_needed().await {
            let Some(dialed) = self.dial().await.transpose() else {
                continue;
            };
            let served = async { self.serve(dialed?).await };
            let Err(why) = served.await;
            let pause = self.registry.disconnected(self.member, why);
            let ended = self.until(|state| state.pool.has_ended(self.member).then_some(()));
            // Either way, the loop tries another server if one is still needed.
            let _ = timeout(pause, ended).await;
        }
    }

    /// Waits until a server is needed. Returns false if the client has shut down.
    async fn wait_until_needed(&self) -> bool {
        self.until(|state| {
            if state.pool.has_ended(self.member) {
                Some(false)
            } else {
                state.pool.needs_server(self.member).then_some(true)
            }
        })
        .await
    }

    /// Waits until the closure returns a value. From the first call on, every change for this member
    /// wakes this task.
    async fn until<T>(&self, check: impl Fn(&RegistryState) -> Option<T>) -> T {
        poll_fn(|context| {
            let mut state = self.registry.state();
            state.members[self.member].driver.clone_from(context.waker());
            check(&state).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Connects on a dedicated thread, because the runtime's shutdown would wait for one of its
    /// own.
    async fn dial(&self) -> Result<Option<ServerSocket>, String> {
        let (registry, member) = (Arc::clone(&self.registry), self.member);
        let (sender, receiver) = oneshot::channel();
        let thread = thread::Builder::new().name("rollcall dial".to_owned());
        let spawned = thread.spawn(move || drop(sender.send(dial(&registry, member))));
        spawned.map_err(|error| error.to_string())?;
        receiver.await.map_err(|error| error.to_string())?
    }

    /// Serves one connection until it ends, and returns the reason.
    async fn serve(&self, socket: ServerSocket) -> Result<Infallible, String> {
        let mut stream = TcpStream::from_std(socket.stream).map_err(|error| error.to_string())?;
        self.registry.connected(self.member, &socket.server, socket.endpoints);
        let mut link = ServerLink::new(Arc::clone(&self.registry), self.member, socket.tls_mode);
        let mut alarm = pin!(sleep(Duration::ZERO));
        loop {
            let mut has_yielded = false;
            while poll_fn(|context| receive(&mut stream, &mut link, context)).await? {
                if link.has_responses() && !std::mem::replace(&mut has_yielded, true) {
                    delay_ack().await;
                }
            }
            let idle_for = poll_fn(|context| {
                let stream = &mut stream;
                Poll::Ready(link.flush(&mut PollWriter { stream, context }))
            })
            .await?;
            // A timer that fires early is cheaper than resetting it after every read.
            let until = Instant::now() + idle_for;
            if alarm.is_elapsed() || until < alarm.deadline() {
                alarm.as_mut().reset(until);
            }
            wait_for_wake(alarm.as_mut()).await;
        }
    }
}

/// Reads once without waiting. Returns whether there may be more. If not, new input wakes this
/// task.
fn receive(
    stream: &mut TcpStream,
    link: &mut ServerLink,
    context: &mut Context<'_>,
) -> Poll<Result<bool, String>> {
    // The stack is in the CPU cache. With many clients, a per-client buffer would not be.
    let mut buffer = [const { MaybeUninit::uninit() }; READ_BYTES];
    let mut buffer = ReadBuf::uninit(&mut buffer);
    let outcome = match Pin::new(stream).poll_read(context, &mut buffer) {
        Poll::Ready(Ok(())) => link.receive(buffer.filled()).map(|()| true),
        Poll::Ready(Err(error)) => Err(error.to_string()),
        Poll::Pending => Ok(false),
    };
    Poll::Ready(outcome)
}

/// Waits until the timer, a handle or the drained socket wakes this task.
async fn wait_for_wake(mut alarm: Pin<&mut Sleep>) {
    let mut is_woken = false;
    poll_fn(|context| {
        let was_woken = std::mem::replace(&mut is_woken, true);
        if was_woken || alarm.as_mut().poll(context).is_ready() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// A non-blocking writer that wakes this task when the socket has room again.
struct PollWriter<'a, 'b> {
    stream: &'a mut TcpStream,
    context: &'a mut Context<'b>,
}

impl Write for PollWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match Pin::new(&mut *self.stream).poll_write(self.context, bytes) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{self, TcpListener};

    use ::tokio::runtime::Builder;
    use ::tokio::task::yield_now;
    use rollcall_protocol::bolt::{Decoded, Head, Protocol, decode};
    use rollcall_protocol::model::names::{DataInfoId, Scope};
    use rollcall_protocol::sofa::received_data::{self, Prefix};

    use super::super::Client;
    use super::*;

    /// The request ids of the client's next `count` frames.
    fn receive(socket: &mut net::TcpStream, count: usize) -> Vec<u32> {
        let (mut frame, mut numbers) = (Vec::new(), Vec::new());
        while numbers.len() < count {
            let mut byte = [0];
            socket.read_exact(&mut byte).expect("a client that lives");
            frame.extend(byte);
            if let Ok(Decoded::Frame { frame: whole, .. }) = decode(&frame) {
                numbers.push(whole.request_id);
                frame.clear();
            }
        }
        numbers
    }

    /// Pushes a list of `number` providers of `echo`, with `number` as the request id.
    fn push(socket: &mut net::TcpStream, number: u32) {
        let prefix = Prefix {
            data_info_id: &DataInfoId::new("echo", "", ""),
            segment: "here",
            scope: Scope::DataCenter,
            version: number.into(),
            local_zone: "zone",
        };
        let providers = (0..number).map(|_| "10.0.0.7:12200").collect();
        let zones = [("zone", std::iter::once(&providers))];
        let mut push = Vec::new();
        Head::request(Protocol::V1, number, 100, received_data::CLASS).write(&mut push, |out| {
            received_data::write_prefix(out, &prefix, [].iter());
            out.extend(received_data::encode_body(zones.into_iter()));
        });
        socket.write_all(&push).expect("a client that listens");
    }

    #[test]
    fn a_subscriber_gets_a_push_before_it_is_acknowledged() {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let server = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = server.local_addr().expect("it is bound").to_string();
        let client = {
            let _inside = runtime.enter();
            Client::connect(Settings::servers([address])).expect("an address")
        };
        let mut subscriber = client.subscribe("echo").expect("a name");
        let serves = thread::spawn(move || {
            let (mut socket, _) = server.accept().expect("a client");
            receive(&mut socket, 1);
            push(&mut socket, 1);
            socket
        });

        let first = runtime.block_on(subscriber.next());
        let mut socket = serves.join().expect("it has served");
        socket.set_nonblocking(true).expect("a socket");
        let answer = socket.read(&mut [0]).map_err(|error| error.kind());

        assert_eq!(first.map(|change| change.list.len()), Some(1));
        assert_eq!(answer, Err(io::ErrorKind::WouldBlock));

        // A push that arrives before the first acknowledgement is sent is handled, and acknowledged
        // after it.
        push(&mut socket, 2);
        socket.set_nonblocking(false).expect("a socket");
        let second = runtime.block_on(subscriber.next());
        let answers = thread::spawn(move || receive(&mut socket, 2));
        runtime.block_on(async {
            while !answers.is_finished() {
                yield_now().await;
            }
        });

        assert_eq!(second.map(|change| change.list.len()), Some(2));
        assert_eq!(answers.join().expect("a client that lives"), [1, 2]);
    }
}
