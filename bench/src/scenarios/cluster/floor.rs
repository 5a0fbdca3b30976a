//! The floor for the latency of a change: three processes that pass a message along the hops that a
//! change takes, and do nothing else.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::target::Target;

/// The nodes that a change passes: the publisher's, the owner, the first replica, the owner again
/// with the acknowledgement, and the subscriber's.
const ROUTE: [usize; 5] = [0, 1, 2, 1, 2];
/// The network hops from the publisher to the subscriber.
pub(super) const HOPS: usize = ROUTE.len() + 1;
/// About the size of a change between nodes.
const MESSAGE_BYTES: usize = 300;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The relays, and the two ends of the route.
pub(super) struct Floor {
    publisher: TcpStream,
    subscriber: TcpStream,
    _relays: Vec<Target>,
}

impl Floor {
    /// Starts the relays on the CPUs of the nodes.
    pub(super) fn start(layout: CpuLayout) -> io::Result<Self> {
        let relays = (0..3).map(|_| Target::start(Kind::Relay, layout.shared(), 1));
        let relays = relays.collect::<io::Result<Vec<_>>>()?;
        let end = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket2::SockRef::from(&end).set_read_timeout(Some(TIMEOUT))?;
        let mut publisher = TcpStream::connect(relays[ROUTE[0]].address.socket)?;
        publisher.set_nodelay(true)?;
        let ports = ROUTE[1..].iter().map(|&hop| relays[hop].address.socket.port());
        for port in ports.chain([end.local_addr()?.port()]) {
            publisher.write_all(&port.to_be_bytes())?;
        }
        let (subscriber, _) = end.accept()?;
        subscriber.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self { publisher, subscriber, _relays: relays })
    }

    /// Returns the time that one message takes.
    pub(super) fn send(&mut self) -> io::Result<Duration> {
        let (mut message, start) = ([0; MESSAGE_BYTES], Instant::now());
        self.publisher.write_all(&message)?;
        self.subscriber.read_exact(&mut message)?;
        Ok(start.elapsed())
    }
}
